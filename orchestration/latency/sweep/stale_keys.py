"""The keys that differed right after the last write of the lab workload, and in the end."""

import math
from collections.abc import Sequence

from orchestration.engines.interface.replica_check import Parity
from orchestration.latency.records.run import Run
from orchestration.latency.results.configurations import Configuration
from orchestration.latency.results.wording import labeled
from orchestration.latency.sweep.tables import key_columns
from orchestration.report.document import Column, Table, words
from orchestration.report.markup import literal
from orchestration.report.parity import detail_of
from orchestration.text import ABSENT


def counts_table(run: Run, configurations: Sequence[Configuration]) -> Table | None:
    delays_ms = [row.last_write.after_ms for row in run.rows if row.last_write]
    if not delays_ms:
        return None
    within_ms = math.ceil(max(delays_ms))
    at_once, in_the_end = [], []
    for configuration in configurations:
        trials = [row for row in run.rows if configuration.has(row) and not row.is_derived]
        early = [row.last_write.parity for row in trials if row.last_write]
        at_once.append(_copies(early, run.manifest.followers))
        in_the_end.append(_copies([row.parity for row in trials], run.manifest.followers))
    return Table(
        heading="Copies of keys on the followers that differed from the leader's",
        columns=[
            *key_columns(configurations),
            Column(f"right after the last write\n(read within {within_ms:,} ms)", at_once),
            Column("after waiting\nfor the followers", in_the_end),
        ],
        caption="The first count includes writes that were on their way, and affects no verdict.",
    )


def _copies(checks: Sequence[Parity], followers: int) -> str:
    """Return "22 of 50", or "22 of 40 (10 not read)"."""
    differing = total = unread = 0
    for check in checks:
        keys = check.key_count or 0
        counts = [replica.differing_keys or 0 for replica in check.replicas if replica.was_read]
        differing += sum(counts)
        total += sum(max(keys, count) for count in counts)  # a follower can have extra keys
        unread += keys * (followers - len(counts))
    if not total:
        return ABSENT
    text = f"{differing:,} of {total:,}"
    return f"{text} ({unread:,} not read)" if unread else text


def keys_table(run: Run, configurations: Sequence[Configuration]) -> Table:
    rows = [
        (label, str(row.block + 1), literal(row.name_of(check)), detail_of(check))
        for label, configuration in labeled(configurations)
        for row in run.rows
        if configuration.has(row) and row.last_write
        for check in row.last_write.parity.replicas
        if check.status != "match"
    ]
    columns = [
        words(heading, [row[index] for row in rows])
        for index, heading in enumerate(["quorum", "trial", "follower", "keys"])
    ]
    heading = "Keys that differed right after the last write"
    return Table(heading=heading, columns=columns, look="words")
