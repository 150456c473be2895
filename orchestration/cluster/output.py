"""Prints tables of nodes, sentences and JSON documents."""

import json

from rich import box
from rich.console import Console
from rich.table import Column, Table
from rich.text import Text

from orchestration.engines.interface.administration import NodeTable
from orchestration.system.messages import print_message
from orchestration.system.terminal import make_console, print_json, print_whole


def print_line(text: str, console: Console | None = None) -> None:
    print_message(console or make_console(), text)


def print_document(value: object) -> None:
    print_json(f"{json.dumps(value, indent=2)}\n")


def print_overview(nodes: NodeTable) -> None:
    """Print the table of ``status``."""
    table = Table(
        *(Column(heading, no_wrap=heading == "url") for heading in nodes.headings),
        title=nodes.title,
        title_justify="left",
        box=box.SIMPLE_HEAD,
        pad_edge=False,
        collapse_padding=True,
    )
    for row in nodes.rows:
        table.add_row(*row)
    print_whole(make_console(), table)


def print_candidates(console: Console, nodes: NodeTable) -> None:
    """Print the table of ``failover``, in which the nodes' positions can be compared."""
    # With single spaces and one word per line of a heading, a local cluster fits 80 columns.
    table = Table(box=None, pad_edge=False, padding=(0, 1, 0, 0), header_style="bold")
    for index, heading in enumerate(nodes.headings):
        is_numeric = all(row[index].isdecimal() for row in nodes.rows if row[index])
        words = heading.replace(" ", "\n") if console.file.isatty() else heading
        table.add_column(words, justify="right" if is_numeric else "left", no_wrap=True)
    for name, *cells in nodes.rows:
        table.add_row(
            Text(name, style="bold" if name == nodes.candidate else ""),
            *(Text(cell, style="red") if cell == "unreachable" else cell for cell in cells),
        )
    print_whole(console, table)
    if nodes.legend:
        console.print(nodes.legend, style="dim")
    console.print()
