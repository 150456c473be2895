"""What the memo says of a cluster that hides its k: measurements, but no setting; pure.

Such a memo omits an application's three answers, and skips the runs on local clusters. If a service
does show its k, the memo is the usual one, but recommends no other k, and does not count the
service's read replicas.
"""

from collections.abc import Iterable, Iterator
from typing import cast

from orchestration.decide.advise.choice.reasons import latency_in_words
from orchestration.decide.advise.observations import load
from orchestration.decide.advise.observations.facts import facts_of
from orchestration.decide.advise.summary import Advice, ExistingCluster, Option
from orchestration.decide.advise.wording import drills
from orchestration.engines.interface.unknown import HiddenQuorum
from orchestration.report.document import Caution
from orchestration.runs.engines import recorded_engine
from orchestration.text import series


def lines(k: HiddenQuorum, option: Option, advice: Advice) -> dict[str, Iterable[str]]:
    cluster, engine = cast("ExistingCluster", advice.existing), recorded_engine(option.engine)
    risk = (
        f"With synchronous replication, writes can block while a {engine.follower_noun} is "
        f"unreachable. Without it, a failure of the {engine.leader_noun} can lose acknowledged "
        "writes."
    )
    return {
        "Latency": _latency(k, option, advice),
        "Data loss": [*drills.losses(cluster.observations, advice)]
        or ["No drill has decided that."],
        "Downtime": drills.downtimes(cluster.observations, advice, None),
        "Connections": drills.delays(cluster, option.engine),
        "Risk": [risk, k.how_to_find_out],
    }


def _latency(k: HiddenQuorum, option: Option, advice: Advice) -> Iterator[str]:
    if option.latency is None:
        yield "Not measured." if k.can_sweep else "Not measured, because no sweep can run there."
        return
    latencies = facts_of(option, advice).latencies
    figures = [
        f"{name} was {latency_in_words(latencies[statistic], advice)}"
        for statistic, name in {"mean": "the mean", "p99": "p99"}.items()
        if statistic in latencies
    ]
    if not figures:
        yield "The sweep has no clear result; see its report."
        return
    yield f"At {load.load_in_words(option, advice.workload)}, {series(figures)}."
    if any(latencies[name].mark for name in latencies.keys() & {"mean", "p99"}):
        yield "The sweep's report explains the marks."
    yield "It is not known how much of that is due to replication."


def warnings(k: HiddenQuorum, option: Option, advice: Advice) -> Iterator[Caution]:
    if option.latency is None and k.can_sweep:
        yield Caution("No latency was measured.", "Run `quorumeter sweep --attach URL`.")
    if k.setting and len(advice.runs) > 1:
        yield Caution(
            f"The runs cannot show whether {k.setting} changed between them.",
            "Use one folder for each of its values.",
        )
    if not option.drills:
        yield Caution("No failover was measured.", "In staging, cause one during a drill.")
