"""The replica checks of a whole sweep: its parity line, and a table with a row per follower."""

from collections.abc import Iterable, Iterator, Sequence

from orchestration.engines.interface.replica_check import ParityStatus, ReplicaParity, worst_check
from orchestration.latency.records.run import Run, TrialRow
from orchestration.latency.results import blocks, wording
from orchestration.latency.sweep.derived import trials_run
from orchestration.report.document import Column, Judgement, Table, Tone, words
from orchestration.report.markup import literal
from orchestration.report.parity import (
    all_of,
    describe_problem,
    detail_of,
    full_name,
    grouped,
    predicate_of,
)
from orchestration.text import count, plural


def parity_line(run: Run) -> Judgement:
    """Return whether the followers had the leader's data after each trial."""
    trials = [row for row in trials_run(run) if row.parity.status != "none"]
    tone: Tone = "doubtful"
    if not trials:
        clauses = [f"not checked, because {_why_unchecked(run)}"]
    elif all(row.parity.status == "match" for row in trials):
        clauses = [_describe_match(run, trials)]
        if any(len(row.parity.replicas) < _followers(row) for row in trials):
            clauses.append("to compare the others, name them with --follower")
        else:
            tone = "good"
    else:
        clauses = [
            *_problems(run, trials, "mismatch", "trial"),
            *_problems(run, trials, "error", "trial"),
        ]
    # Later trials may have overwritten the keys that differed after a burn-in.
    if not any(row.parity.status == "mismatch" for row in trials):
        clauses.extend(_problems(run, run.set_aside, "mismatch", "discarded trial"))
    if run.has_mismatch:
        tone = "bad"
    return Judgement("Parity", f"{'; '.join(clauses)}.", tone)


def parity_table(run: Run) -> Table:
    """Return a row for each follower, with the worst of its checks."""
    checks = _by_follower(trials_run(run))
    worst = [*map(worst_check, checks.values())]
    matches = [
        f"{sum(check.status == 'match' for check in node_checks)} of {len(node_checks)}"
        for node_checks in checks.values()
    ]
    engine = wording.engine_of(run.manifest)
    columns = [
        words(engine.follower_noun, [literal(name) for name in checks], is_key=True),
        words("result", [check.state for check in worst], tones=blocks.STATUS_TONES),
        Column("matching trials", matches),
    ]
    details = ["" if check.status == "match" else detail_of(check) for check in worst]
    if any(details):
        columns.append(words("detail", details))
    method = "key by key" if _compares_keys(run) else "by log position only"
    caption = (
        "After each trial, Quorumeter waited for these to catch up, and compared them with the "
        f"{engine.leader_noun} {method}."
    )
    return Table(heading="Parity", columns=columns, caption=caption, look="named")


def _why_unchecked(run: Run) -> str:
    followers = plural(wording.engine_of(run.manifest).follower_noun)
    if not run.rows:
        return "no trial was completed"
    if not any(row.followers for row in run.rows):
        return f"the cluster reports no {followers}"
    if _has_own_data(run):
        return f"the workload has its own data, and the {followers} report no log positions"
    return f"the addresses of the {followers} are unknown. Name them with --follower"


def _describe_match(run: Run, trials: Sequence[TrialRow]) -> str:
    engine = wording.engine_of(run.manifest)
    who = _compared(trials, engine.follower_noun)
    when = _after(len(trials), len(trials), "trial")
    if not _compares_keys(run):
        if not _has_own_data(run):
            why = "that requires --follower"
        elif engine.serves_http_users and wording.is_attached(run.manifest):
            why = "other clients may have been writing"
        else:
            why = "the workload does not use the test keys"
        return (
            f"{who} reached the {engine.leader_noun}'s log position {when} (no data was "
            f"compared, because {why})"
        )
    extent = count(len(trials), "trial")
    if (key_count := trials[-1].parity.key_count) is not None:
        extent += f", {count(key_count, 'key')}"
    return f"{who} {predicate_of('match', engine.leader_noun)} ({extent})"


def _compared(trials: Sequence[TrialRow], noun: str) -> str:
    """Return "all 5 followers", or "1 of 5 followers" if the others were not compared."""
    for row in trials:
        if len(row.parity.replicas) < _followers(row):
            return f"{len(row.parity.replicas)} of {count(_followers(row), noun)}"
    size, *other_sizes = {len(row.parity.replicas) for row in trials}
    if other_sizes:
        return f"all {plural(noun)}"
    return all_of(size, noun)


def _followers(row: TrialRow) -> int:
    """Return the number of followers, including those that do not count toward k."""
    return max(row.followers, row.parity.connected or 0)


def _problems(
    run: Run, trials: Sequence[TrialRow], status: ParityStatus, trial_noun: str
) -> Iterator[str]:
    """Yield a clause for each group of followers that had this status for the same reason."""
    engine = wording.engine_of(run.manifest)
    predicates = []
    for name, checks in _by_follower(trials).items():
        for state in dict.fromkeys(check.state for check in checks if check.status == status):
            failed = [check for check in checks if check.state == state]
            when = _after(len(failed), len(trials), trial_noun)
            predicate = describe_problem(worst_check(failed), engine.leader_noun, when)
            predicates.append((name, predicate))
    yield from grouped(predicates)
    if unnamed := sum(row.parity.status == status and not row.parity.replicas for row in trials):
        predicate = predicate_of(status, engine.leader_noun)
        yield f"a {engine.follower_noun} {predicate} {_after(unnamed, len(trials), trial_noun)}"


def _after(times: int, trials: int, noun: str) -> str:
    if trials == 1:
        return f"after the {noun}"
    return f"after {'each' if times == trials else times} of {count(trials, noun)}"


def _by_follower(trials: Iterable[TrialRow]) -> dict[str, list[ReplicaParity]]:
    checks: dict[str, list[ReplicaParity]] = {}
    node_ids: dict[str, str] = {}
    for row in trials:
        node_ids |= row.node_ids
        for replica in row.parity.replicas:
            checks.setdefault(replica.url, []).append(replica)
            if replica.node_id:
                node_ids[replica.url] = replica.node_id
    return {full_name(url, node_ids.get(url)): checks[url] for url in checks}


def _has_own_data(run: Run) -> bool:
    return run.manifest.custom is not None and run.manifest.custom.kind != "key-value"


def _compares_keys(run: Run) -> bool:
    if _has_own_data(run):  # each trial may have fallen back to log positions
        matches = [row.parity for row in run.rows if row.parity.status == "match"]
        has_keys = any(row.parity.key_count is not None for row in run.rows)
        return has_keys and all(parity.key_count is not None for parity in matches)
    if any(row.parity.key_count is not None for row in run.rows):
        return True
    # Versions up to 0.4 stored no count.
    manifest = run.manifest
    return (
        not wording.is_attached(manifest)
        or wording.engine_of(manifest).discovers_followers
        or bool(manifest.attach.get("reached_urls"))
    )
