"""What ``quorumeter web`` prints when it ends: the table, risky failovers and parity."""

from orchestration.cluster.web.page import PageModel
from orchestration.report.document import Caution, Column, Document, Judgement, Table, words
from orchestration.report.markup import literal
from orchestration.text import ABSENT


def document(model: PageModel, parity: Judgement) -> Document:
    results, parity = model.results(), model.with_earlier_mismatch(parity)
    # A terminal is read from the top, so the newest row is last.
    rows = [part for row in reversed(results["rows"]) for part in (row, *row["requests"])]
    warnings = [
        Caution(literal(failover["text"]))
        for failover in reversed(model.failovers())
        if failover["tone"] in {"lost", "at-risk"}
    ]
    if not rows:
        return Document(
            name="web", sentence="No load was measured.", check=parity, warnings=warnings
        )

    def column(heading: str, name: str) -> Column:
        return Column(heading, [row[name] for row in rows])

    names = [literal(row["name"] if "requests" in row else f"  {row['name']}") for row in rows]
    columns = [
        words("configuration", names, is_key=True),
        column("p50\n(ms)", "p50"),
        column("p99\n(ms)", "p99"),
        column("max\n(ms)", "max"),
    ]
    if model.kind:
        columns += [column("succeeded", "acknowledged"), column("failed", "failed")]
    else:
        columns += [
            column("acknowledged", "acknowledged"),
            column("unknown", "unknown"),
            column("refused", "refused"),
        ]
    if any(row["lost"] != ABSENT for row in rows):
        columns.append(column("lost", "lost"))
    shared = f" ({literal(results['shared'])})" if results["shared"] else ""
    return Document(
        name="web",
        sentence=f"Results by configuration{shared}, without the seconds around each change:",
        table=Table(columns=columns),
        check=parity,
        warnings=warnings,
    )
