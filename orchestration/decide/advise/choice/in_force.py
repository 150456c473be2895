"""Relates the advice to the write quorum that the user's cluster has today; pure."""

from collections.abc import Iterator, Sequence

from orchestration.decide.advise.sources.selection import Subject
from orchestration.decide.advise.sources.stored import origin_of
from orchestration.decide.advise.summary import MISSED, UNKNOWN, Advice, Option
from orchestration.decide.estimate.sentences import not_waiting, shortage
from orchestration.report.markup import code, literal
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, series


def least_quorum(options: Sequence[Option], advice: Advice) -> int:
    """Only a requirement or a measured overload permits a lower k than is in force."""
    may_lower = advice.conditions.requirements and not advice.conditions.only_thresholds
    for option in options:
        if option.k == advice.in_force:
            return 0 if may_lower or option.sustains == MISSED else option.k
    return 0


def is_eligible(option: Option, advice: Advice) -> bool:
    return option.k >= least_quorum(advice.options, advice)


def is_open(advice: Advice) -> bool:
    """Whether another run may show that a further k meets all requirements."""
    options = advice.options
    if advice.conditions.only_thresholds:
        options = [option for option in options if is_eligible(option, advice)]
    return not options or any(option.answer == UNKNOWN for option in options)


def production_warnings(subject: Subject, k: int) -> Iterator[str]:
    """A sweep in staging outranks an estimate of production, but must not hide what that saw.

    If the newest estimate is of another address than the sweep, warn of a setting that the memo
    could weaken, and of too few connections. The latter warning also applies to an estimate of the
    same address, if it is newer than the sweep.
    """
    if not (subject.sweep and (estimate := subject.unused_estimate)):
        return
    name, seen = literal(estimate.run), estimate.revealed
    production, swept = origin_of(estimate), origin_of(subject.sweep)
    is_elsewhere = production.identity.address != swept.identity.address
    if is_elsewhere and seen.quorum and (k < seen.quorum or k != swept.readings[0].quorum):
        yield (
            f"{name} saw k={seen.quorum} in force at another address, and this memo's steps can "
            "weaken that setting. For that cluster's memo, pass the estimate's folder."
        )
    if production not in subject.history and (evidence := not_waiting(estimate.estimate)):
        yield f"{name}, of another cluster: {evidence}"
    attached = subject.sweep.manifest.cluster.attached
    if estimate.replica_names and not (attached and attached.replica_names):
        yield (
            f"{name} counted only {series(map(code, estimate.replica_names))}, but this memo can "
            "let other standbys acknowledge commits. Repeat the sweep with `--replica`."
        )
    if is_elsewhere or production.timestamp > swept.timestamp:
        for quorum in estimate.estimate.quorums:
            if quorum.k == k and (text := shortage(k, quorum.consequences.demand)):
                yield f"{name}: {text}"


def replaced_quorum(option: Option, advice: Advice) -> tuple[int, str]:
    """Return the k that this one replaces, and its name. Staging may already have the new one."""
    if advice.in_force != option.k:
        return advice.in_force or 0, f"today's k={advice.in_force}"
    return advice.first_k or 0, f"the former k={advice.first_k}"


def given_up(option: Option, advice: Advice) -> str:
    """Return what a lower k than the one that it replaces no longer survives, or ""."""
    replaced_k, name = replaced_quorum(option, advice)
    if option.k >= replaced_k:
        return ""
    engine = recorded_engine(option.engine)
    failure = f"the {engine.leader_noun} fails"
    if option.k:
        failure += f" together with {count(option.k, engine.follower_noun)}"
    return f"k={option.k} is weaker than {name}: writes can be lost if {failure}."
