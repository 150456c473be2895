"""Describes the conditions of a run, and names its configurations."""

import math
from collections import Counter
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final

from orchestration.config.limits import format_quorums, shown_spelling
from orchestration.engines.base.local_target import is_on_this_machine
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.interface.unknown import UNKNOWN_ACK, HiddenQuorum, SeenQuorum
from orchestration.report.settings import ack_in_short, ack_meaning, machine_line
from orchestration.runs.engines import recorded_engine
from orchestration.text import count, decimals_for, exact, fixed, plural, shortened

if TYPE_CHECKING:
    from orchestration.latency.records.run import ConfigurationKey, Manifest, Run, TrialRow
    from orchestration.latency.results.configurations import Configuration, ThroughputChange

# The statuses of a distorted trial, in the words of the console.
SHORT_CAUSES: Final = {"machine-bound": "busy machine", "generator-bound": "load generator lagged"}


# --------------------------------------------------------------------------------------------------
# The conditions of a run in words: settings, machine, what an acknowledgment means.


def engine_of(manifest: Manifest) -> Engine:
    return recorded_engine(manifest.cluster.engine)


def hidden_quorum(manifest: Manifest) -> HiddenQuorum | None:
    """Return None if the run's k is known. It is if the run could also set another one."""
    if any(manifest.settings.quorums):
        return None
    return engine_of(manifest).hidden_quorum(manifest.revealed)


def seen_quorum(manifest: Manifest, k: int) -> SeenQuorum:
    """Return what a stored k says about the cluster."""
    return k or hidden_quorum(manifest) or 0


def as_seen(manifest: Manifest, label: str) -> str:
    """Return a label such as "k=0, fsync", without calling a hidden k zero."""
    return label.replace("k=0", "the cluster's own k") if hidden_quorum(manifest) else label


def members(manifest: Manifest, k: int) -> str:
    """Return the size of a cluster whose quorum is a majority. An existing one can be even."""
    return count(manifest.followers + 1 if manifest.cluster.attached else 2 * k + 1, "member")


def ack_meaning_in(manifest: Manifest, ack: str = "") -> str:
    if hidden_quorum(manifest):
        return "unknown, because the server does not show what a write waits for"
    return ack_meaning(ack or manifest.ack, manifest.engine)


def fixed_rate(rate_per_s: float, unit: str, arrivals: str, *details: str) -> str:
    """Return "12 tasks/s (random arrivals)". Those queue more than evenly spaced ones."""
    if arrivals == "poisson":
        details = (*details, "random arrivals")
    return f"{exact(rate_per_s)} {unit}" + (f" ({', '.join(details)})" if details else "")


def load(row: TrialRow, noun: str = "request", *details_of_rate: str) -> str:
    """Return how the load was offered: "100 requests/s"."""
    if row.rate is not None:
        unit = f"{plural('task' if row.tasks else noun)}/s"
        return fixed_rate(row.rate, unit, row.arrivals, *details_of_rate)
    if row.users is not None:
        return f"{count(row.users, 'client')} (closed loop)"
    return "closed loop"


def workload(manifest: Manifest) -> str:
    """Return "the locustfile shop.py against http://shop", or "the built-in workload writes"."""
    custom = manifest.custom
    if custom is None:
        return f"the built-in workload {shown_spelling(manifest.settings.workload)}"
    if custom.kind == "pgbench":
        return f"the pgbench script {custom.name}"
    if custom.host:
        return f"the locustfile {custom.name} against {custom.host}"
    return f"the locustfile {custom.name}"


def request_noun(manifest: Manifest) -> str:
    """Return what one timed unit of a workload is called: "request" or "transaction"."""
    custom = manifest.custom
    return "transaction" if custom and custom.kind in {"sql", "pgbench"} else "request"


def rate_noun(manifest: Manifest) -> str:
    """Return what the rate of an open loop counts."""
    custom = manifest.custom
    return "task" if custom and custom.kind == "locust" else request_noun(manifest)


def piloted_options(manifest: Manifest) -> dict[str, str]:
    """Return the options that repeat the load which a pilot chose; none if the run had no pilot."""
    return load_options(manifest) if manifest.pilot and manifest.pilot.rate_per_s else {}


def load_options(manifest: Manifest) -> dict[str, str]:
    """Return the rate and the trial duration of an open loop as options."""
    values = {"--rate": manifest.settings.rate_per_s, "--duration": manifest.settings.duration_s}
    return {option: exact(value).replace(",", "") for option, value in values.items() if value}


WAIT_DOUBTS = {
    "no-wait": "the workload does not seem to wait for the quorum",
    "noisy": "noise hides whether the workload waits for the quorum",
}
CHECK_WAIT = "check that it writes to this cluster and commits synchronously, then repeat the sweep"


def percent_change(change: ThroughputChange) -> tuple[str, str]:
    """Return "-78%" and "-80% to -76%"; the second is empty for a single trial."""
    decimals = min(1, decimals_for([change.percent, *(change.ci95 or ())], digits=2))
    ends: tuple[float, ...] = ()
    if change.ci95:
        # The ends are rounded outward, because "-78% to -78%" would claim no uncertainty.
        (low, high), scale = change.ci95, 10**decimals
        ends = math.floor(low * scale) / scale, math.ceil(high * scale) / scale
    percent, *interval = (f"{fixed(end, decimals, sign=True)}%" for end in (change.percent, *ends))
    return percent, " to ".join(interval)


def delays(source: TrialRow | ClusterSpec) -> str:
    """Return the link delays: "simulated link delays of 0 to 100 ms"."""
    if source.delay_ms is None:
        return "the cluster's own link delays"
    low, high = (exact(round(end, 3)) for end in source.delay_ms)
    if not source.delay_ms[1]:
        return "no link delays"
    span = low if low == high else f"{low} to {high}"
    text = f"simulated link delays of {span} ms"
    if len({*source.links}) > 1:
        text += ", depending on the link"
    if source.delay_model == "fifo":
        text += " (FIFO)"
    return text


def network(run: Run) -> str:
    """Return the sentences on where the delays between the nodes came from."""
    manifest = run.manifest
    has_delays = any(row.delay_ms and max(row.delay_ms) for row in run.rows)
    # An existing cluster has a relay only if it is the background cluster.
    has_relay = has_delays and not engine_of(manifest).delays_own_links
    if is_attached(manifest) and not has_relay:
        added = ", plus the link delays that the leader injected" if has_delays else ""
        return f"The results include the cluster's own network as it was during this run{added}."
    if not has_delays:
        return "No link delays were injected, so the results do not include a real network."
    return (
        "The link delays were simulated. On a real network, delays are correlated and have long "
        "tails, which these results do not show."
    )


def is_attached(manifest: Manifest) -> bool:
    return manifest.cluster.place == "attached"


def server_warnings(run: Run) -> list[str]:
    """Return the settings and known defects of the server that affect the run's latencies."""
    manifest, warnings = run.manifest, []
    if manifest.cached_flush_setting:
        warnings.append(
            f"With `{manifest.cached_flush_setting}` on this server's system, flushed writes can "
            f"stay in the drive's cache, so {manifest.cluster.engine} may look faster than with "
            "durable writes."
        )
    defect = engine_of(manifest).quorum_warning(manifest.engine_version)
    if defect and any(row.k for row in run.rows):
        warnings.append(defect)
    return warnings


def cores(manifest: Manifest) -> str:
    """Return a sentence on which processes shared cores."""
    if manifest.settings.is_pinned:
        if manifest.machine.get("physical_cores") == 1:
            return (
                "The nodes and the load generator ran on separate threads of one core, so they "
                "may have slowed each other down."
            )
        return "The nodes and the load generator ran on separate cores of one machine."
    if is_attached(manifest):
        if is_on_this_machine(manifest.leader_url):
            return (
                "The cluster's address is on the machine of the load generator, so they may have "
                "slowed each other down."
            )
        return "The load generator ran on this machine. The cluster's hardware is not known."
    return (
        "The nodes and the load generator shared the cores of one machine, so they may have slowed "
        "each other down. Pass --pin to give local nodes their own cores."
    )


def trials(rows: Sequence[TrialRow]) -> str:
    """Return "3 trials of 4 s per k", or "3 trials per k" if a number of writes ended them."""
    trial_counts = Counter(row.key for row in rows).values()
    fewest, most = min(trial_counts), max(trial_counts)
    number = count(most, "trial") if fewest == most else f"{fewest} to {most} trials"
    length = f" of {exact(duration_s)} s" if (duration_s := rows[0].duration_s) else ""
    return f"{number}{length} per k"


def missing(run: Run, lacking: str) -> str | None:
    """Return sentences on missing trials, with the clause `lacking`; None if none is missing."""
    planned = run.manifest.planned_trials
    done = len(run.rows)
    status = run.manifest.status
    has_all = not run.manifest.skipped_quorums and (planned is None or done >= planned)
    if status == "complete" and not run.lost_line and has_all:
        return None
    lost = " The last line of trials.jsonl is incomplete and was ignored." if run.lost_line else ""
    text = f"{', '.join(filter(None, [_progress(run), lacking]))}.{lost}"
    if skipped := run.manifest.skipped_quorums:
        text += f" It skipped k={format_quorums(skipped)}, because {why_skipped(run.manifest)}."
    return text


def why_skipped(manifest: Manifest) -> str:
    return f"too few {plural(engine_of(manifest).follower_noun)} could acknowledge writes"


def _progress(run: Run) -> str:
    """Return "The run was interrupted after 8 of 18 trials"."""
    planned = run.manifest.planned_trials
    done = len(run.rows)
    noun = "result" if run.manifest.settings.is_quick else "trial"  # most of these are derived
    finished = count(done, noun) if planned is None else f"{done} of {count(planned, noun)}"
    endings = {
        "interrupted": "was interrupted after",
        "failed": "failed after",
        "running": "is still running or was killed after",
    }
    return f"The run {endings.get(run.manifest.status, 'has results for')} {finished}"


def footnote(run: Run, how: str = "") -> str:
    """Return a report's footnote on the conditions; ``how`` replaces the load and the trials."""
    manifest = run.manifest
    labeled = {"Machine": machine_line(manifest.machine), "Run": manifest.run}
    where = " ".join(f"{label}: {text}." for label, text in labeled.items() if text)
    ack = f"Acknowledgment: {ack_meaning_in(manifest)}."
    return "\n".join(line for line in (what_was_measured(run, how), ack, where) if line)


def what_was_measured(run: Run, how: str = "") -> str:
    """Return sentences on the cluster and the load; ``how`` replaces the load and the trials."""
    manifest = run.manifest
    sentences = [unfinished(run)]
    if run.rows:
        first = run.rows[0]
        how = how or f"Load: {load(first, request_noun(manifest))}, {trials(run.rows)}"
        sentences.append(f"Measured on {cluster(run)}. {how}.")
    if manifest.custom:
        sentences.append(f"Workload: {workload(manifest)}.")
    return " ".join(filter(None, sentences))


def cluster(run: Run) -> str:
    """Return "postgres with 2 standbys and no link delays", for a run with a trial."""
    sizes = sorted({row.followers for row in run.rows})
    engine = engine_of(run.manifest)
    followers = count(sizes[-1], engine.follower_noun)
    if len(sizes) > 1:
        followers = f"up to {followers}"
    if hidden_quorum(run.manifest):
        followers = count(sizes[-1], f"visible {engine.follower_noun}")
    return f"{engine.display_name} with {followers} and {delays(run.rows[0])}"


def caption(run: Run, how: str = "") -> list[str]:
    """Return the two lines below a chart; ``how`` replaces the load and the trials."""
    if not run.rows:
        return []
    manifest = run.manifest
    how = how or f"{load(run.rows[0], request_noun(manifest))}, {trials(run.rows)}"
    if manifest.custom:
        how = f"{shortened(manifest.custom.name)}, {how}"
    ack = UNKNOWN_ACK if hidden_quorum(manifest) else manifest.ack
    return [f"Cluster: {cluster(run)}.", f"{ack_in_short(ack)} Load: {how}."]


def unfinished(run: Run) -> str:
    """Return a sentence on how far the run got, or "" if it is complete."""
    return "" if run.manifest.status == "complete" else f"{_progress(run)}."


# --------------------------------------------------------------------------------------------------
# Names of configurations, as short as possible within one run.


def labels(keys: Sequence[ConfigurationKey]) -> list[str]:
    """Return "k=3" for each configuration, or "k=3, fsync" if they differ in more than k."""
    parts = [
        [f"k={key.k}" for key in keys],
        [key.scenario for key in keys],
        [key.ack for key in keys],
        ["" if key.rate is None else f"{exact(key.rate)}/s" for key in keys],
        ["" if key.users is None else count(key.users, "client") for key in keys],
    ]
    distinct = [texts for index, texts in enumerate(parts) if not index or len(set(texts)) > 1]
    return [", ".join(filter(None, texts)) for texts in zip(*distinct, strict=True)]


def labeled(configurations: Sequence[Configuration]) -> list[tuple[str, Configuration]]:
    keys = [configuration.key for configuration in configurations]
    return list(zip(labels(keys), configurations, strict=True))


def listed(named: Collection[ConfigurationKey], *, among: Sequence[ConfigurationKey]) -> str:
    """Name some configurations of a run: "k=1, 2", or "k=1, memory; k=2, fsync"."""
    if len({(key.scenario, key.ack, key.rate, key.users) for key in among}) == 1:
        return f"k={', '.join(str(key.k) for key in among if key in named)}"
    names = zip(among, labels(among), strict=True)
    return "; ".join(name for key, name in names if key in named)
