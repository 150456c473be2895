"""The configuration that an option stands for; pure."""

from collections.abc import Mapping
from copy import replace

from orchestration.analysis.guarantees import Layout, guarantees, majority_quorum
from orchestration.decide.advise.summary import Advice, ExistingCluster, Option
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.runbook import Policy, runbook_of
from orchestration.report.markup import code
from orchestration.runs.engines import recorded_engine


def policy_of(option: Option, advice: Advice) -> Policy:
    """Return the policy of the runs, raised to the engine's default if that is stronger."""
    engine = recorded_engine(option.engine)
    cluster = advice.existing
    nouns = {"leader": engine.leader_noun, "follower": engine.follower_noun}

    def in_own_words(name: str) -> str:
        role = name.rstrip("0123456789")
        return nouns[role] + name.removeprefix(role)

    numbered = (f"follower{number}" for number in range(1, option.followers + 1))
    zones = advice.zones
    # Zones are known only for the servers of local runs, which cannot be matched to the real ones.
    seen_names = () if zones else advice.follower_names
    return Policy(
        engine=configured_engine(option.engine, cluster),
        k=option.k,
        followers=option.followers,
        ack=recommended_ack(engine, option.ack, option.k, option.followers),
        blocks=advice.blocks,
        settings=engine.parse_settings(advice.settings),
        names=seen_names or tuple(map(in_own_words, ["leader", *numbered])),
        has_real_names=bool(seen_names),
        has_chosen_names=cluster is not None and cluster.has_chosen_followers,
        left_out=advice.left_out_names,
        zones={in_own_words(name): zone for name, zone in zones.items()},
        is_existing=cluster is not None,
        is_by_priority=cluster is not None and cluster.is_by_priority,
        url=cluster.url if cluster else "",
        readings=(*cluster.readings,) if cluster else (),
        initial_readings=(*cluster.initial_readings,) if cluster else (),
        tested=advice.tested_settings.get(option.k, {}),
    )


def k_with_same_cost(option: Option, advice: Advice) -> int:
    """Return the k of a sweep that takes as long as the configuration of this option.

    To wait for k followers in other zones takes as long as to wait for those k and all nearer ones.
    """
    policy = policy_of(option, advice)
    return option.k + (surplus_candidates(option, advice) or policy.followers - policy.candidates)


def surplus_candidates(option: Option, advice: Advice) -> int:
    """Return how many followers counted when the cost was measured, but do not in the setting.

    A sweep of several k above 0 waits for the fastest of all followers, but the user's setting can
    list fewer, or use ``FIRST``. It is not known whether the others are the nearer ones, so the
    cost of a higher k is an upper bound. That bound can show that a limit is met, but not that it
    is missed.
    """
    if not (option.k and option.has_cost and advice.existing):
        return 0
    in_setting = runbook_of(policy_of(option, advice)).candidates or option.followers
    return max((option.candidates or option.followers) - in_setting, 0)


def option_with_same_cost(option: Option, advice: Advice) -> Option | None:
    return advice.option_at(k_with_same_cost(option, advice))


def is_measured_differently(option: Option, advice: Advice) -> bool:
    """Whether the cost is that of another acknowledgment level than the change sets."""
    policy = policy_of(option, advice)
    if not option.k or option.ack is None or option.ack == policy.ack:
        return False
    if not policy.is_existing or option.ack not in policy.engine.all_acks:
        return True
    measured = replace(policy, ack=option.ack)
    return runbook_of(measured).configuration != runbook_of(policy).configuration


def last_seen_setting(engine: str, cluster: ExistingCluster) -> str:
    """Return the runbook's sentence on the present state, which is the same for any k."""
    configured = configured_engine(engine, cluster)
    policy = Policy(
        engine=configured,
        k=0,
        followers=max(reading.followers or 0 for reading in cluster.readings),
        ack=next(iter(configured.acks), ""),
        is_existing=True,
        readings=(*cluster.readings,),
        initial_readings=(*cluster.initial_readings,),
    )
    return runbook_of(policy).now


def setting_name(option: Option, advice: Advice) -> str:
    """Return "`WAIT 1` (k=1)" where clients choose k, and otherwise "k=1"."""
    policy = policy_of(option, advice)
    if setting := policy.engine.client_setting(option.k, policy.ack):
        return f"{code(setting)} (k={option.k})"
    return f"k={option.k}"


def leaving_zone(engine: Engine, zones: Mapping[str, str], ack: str | None) -> int:
    """Return the least k at which a follower outside the leader's zone acknowledges each write.

    Return 0 if there is none, if the engine has no such k, or if it can name such a follower.

    Args:
        zones: of each node, by its name.
    """
    others = [zone for name, zone in zones.items() if name != "leader"]
    layout = Layout(others, zones.get("leader", ""))
    failures = ((k, guarantees(layout, k).leader_zone) for k in range(1, len(others) + 1))
    k = next((k for k, failure in failures if failure and failure.keeps_writes), 0)
    return (
        k if k in engine.quorums(len(others), filter(None, [ack])) and not engine.takes_names else 0
    )


def configured_engine(name: str, cluster: ExistingCluster | None) -> Engine:
    """Return the engine whose settings apply: that of the cluster's manager, if there is one."""
    manager = recorded_engine(cluster.manager if cluster and cluster.manager else name)
    return manager if manager.agent_of == name else recorded_engine(name)


def recommended_ack(engine: Engine, measured: str | None, k: int, followers: int) -> str:
    """Return the ack of the runs, or the engine's own default if that is stronger."""
    if engine.needs_majority:
        return "majority" if measured == "majority" or k <= majority_quorum(followers) else "fsync"
    weakest_first: list[str] = [*engine.all_acks]
    if not weakest_first:  # the engine is not installed
        return measured or ""
    enough = weakest_first[weakest_first.index(engine.default_ack or weakest_first[0]) :]
    return measured if measured and measured in enough else enough[0]
