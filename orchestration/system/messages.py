"""Prints a command's messages, so that a terminal never breaks a word, a path or a command.

`terminal.wrapped` has the rule: a command to copy goes in a code span or on an indented line.
"""

from rich.console import Console
from rich.text import Text

from orchestration.system.terminal import wrapped


def print_message(console: Console, text: str, style: str = "") -> None:
    """Print sentences, which break at spaces on a terminal, and stay whole in a log."""
    print_unbroken(console, Text(wrapped(text, console), style))


def print_unbroken(console: Console, text: Text) -> None:
    """Print a path or a command without a line break of ours, which would be copied with it."""
    console.print(text, soft_wrap=True)
