"""The blocks that the reports of sweeps and searches share."""

import math
import shlex
from collections.abc import Mapping, Sequence
from pathlib import PureWindowsPath
from typing import Any

from orchestration.latency.records.run import Manifest, Run, TrialSecond
from orchestration.latency.results import wording
from orchestration.latency.results.configurations import PARITIES, Configuration
from orchestration.latency.results.outcomes import Conclusion
from orchestration.latency.results.validity import TRIAL_STATUSES
from orchestration.load.contract.passwords import shown_command
from orchestration.report.charts import quorum_colour
from orchestration.report.document import (
    ClusterInfo,
    Column,
    Curves,
    Judgement,
    Point,
    Prose,
    Table,
    Tone,
    words,
)
from orchestration.report.markup import code, literal
from orchestration.report.sections import PERCENTILES, facts
from orchestration.report.settings import KEY_VALUE_SETTINGS, digest_text
from orchestration.runs.folder import LOCUST_PAGE
from orchestration.text import ABSENT, fixed, plural


def badge(conclusion: Conclusion, reason: str, status: str) -> Judgement:
    """Return the badge of a measurement, which also says if the run was stopped.

    Thresholds do not matter here: a valid measurement can show that a threshold was breached.
    """
    text = f"{conclusion} ({reason})" if reason else conclusion
    tone: Tone = "bad" if conclusion in {"overload", "violated"} else "doubtful"
    if status != "complete":
        joint = ", but" if conclusion == "valid" else ","
        return Judgement("Measurement", f"{text}{joint} incomplete ({status})", tone)
    return Judgement("Measurement", text, "good" if text == "valid" else tone)


def acknowledgment(run: Run) -> Prose:
    """Return what an acknowledgment means in this run."""
    manifest = run.manifest
    engine = wording.engine_of(manifest)
    text = (
        f"With write quorum k, a write succeeds once k synchronous "
        f"{plural(engine.follower_noun)} have acknowledged it. The "
        f"{engine.leader_noun} does not count toward k. Meaning of an acknowledgment in this run: "
        f"{wording.ack_meaning_in(manifest)}."
    )
    return Prose(
        heading="What an acknowledgment means",
        paragraphs=[text, *_engine(run)],
    )


def _engine(run: Run) -> list[str]:
    """Return a paragraph on the server, if it is installed separately: its quorum and version."""
    manifest = run.manifest
    engine = wording.engine_of(manifest)
    if not engine.program.name:
        return []
    waits_for = engine.who_counts("k", manifest.cluster.assignments)
    if any(row.quorum_setting for row in run.rows):
        waits_for = f"k of the {plural(engine.follower_noun)} that its setting names"
    program = f" ({code(manifest.engine_program)})" if manifest.engine_program else ""
    text = (
        f"With k above 0, a write on {engine.name} waits for {waits_for}. This run used "
        f"{literal(manifest.engine_version or engine.name)}{program}."
    )
    return [f"{text} Documented guarantee: {engine.promise}" if engine.promise else text]


def settings(run: Run, **changes: Any) -> ClusterInfo:
    """Return the settings of a run; `changes` adds some, or hides those that are None."""
    manifest = run.manifest
    values = {
        "engine": manifest.engine,
        "engine_version": manifest.engine_version,
        "engine_program": manifest.engine_program,
        **{name: value for name, value in flattened(manifest).items() if name != "engine"},
        "followers": manifest.followers,
        "relay_ms": None if manifest.relay_ms is None else round(manifest.relay_ms, 2),
        "leader_url": manifest.leader_url if wording.is_attached(manifest) else "",
        "seed": manifest.seed,
    }
    if not any(name.startswith("read") for row in run.rows for name in row.operations):
        values |= {"read_share": None, "read_from": None}
    return facts(manifest, values | changes)


def flattened(manifest: Manifest) -> dict[str, Any]:
    """Return a run's settings, with a setting for each part of a custom workload.

    Files are given by name and digest, because their folder differs between checkouts.
    """
    settings = {name: value for name, value in manifest.scenario.items() if name != "custom"}
    if (custom := manifest.custom) is None:
        return settings
    if custom.kind != "key-value":
        settings |= dict.fromkeys(settings.keys() & KEY_VALUE_SETTINGS)
    return settings | {
        "workload_file": custom.name,
        "workload_digest": digest_text(custom.digest),
        "workload_options": shown_command(shlex.join(custom.arguments)),
        "host": custom.host,
        "app": shown_command(custom.app),
        "init_file": PureWindowsPath(custom.init).name,  # splits at both kinds of slashes
        "init_digest": digest_text(custom.init_digest),
    }


def every_trial(run: Run) -> Table:
    rows, custom = run.rows, run.manifest.custom
    has_event_loop = custom is None or custom.kind != "pgbench"
    columns = [
        Column("block", [str(row.block) for row in rows]),
        Column("ack", [row.ack or run.manifest.ack for row in rows]),
        Column("k", [str(row.k) for row in rows]),
        Column("offered/s", [fixed(row.offered_rate, 1) for row in rows]),
        Column("achieved/s", [fixed(row.achieved_rate, 1) for row in rows]),
        Column("dropped", [f"{row.dropped:,}" for row in rows]),
        Column("p99 scheduling lag (ms)", [fixed(row.send_delay_ms.p99, 2) for row in rows]),
    ]
    if has_event_loop:
        lags = [fixed(row.generator_lag_ms, 2) for row in rows]
        columns.append(Column("p99 event loop lag (ms)", lags))
    columns += [
        Column(
            "load generator CPU",
            [ABSENT if (cpu := row.generator_cpu_share) is None else f"{cpu:.0%}" for row in rows],
        ),
        words("status", [row.status for row in rows]),
        words("reason", [row.reason for row in rows]),
    ]
    if not any(pages := [run.locust_page(row) for row in rows]):
        return Table(heading="All trials", columns=columns)
    texts = [LOCUST_PAGE if page else ABSENT for page in pages]
    columns.insert(3, words("Locust's report", texts, links=pages))
    return Table(
        heading="All trials, with Locust's own reports",
        columns=columns,
        caption="Locust's reports include the warm-up, and round latencies to milliseconds.",
    )


def margin_note(columns: Sequence[Column]) -> str:
    """Return a sentence to append to a caption, if a value has a margin."""
    has_margin = any("±" in text for column in columns for text in column.texts)
    return " The value after ± is the margin of the 95% confidence interval." if has_margin else ""


STATUS_TONES: Mapping[str, Tone] = {
    status: "good" if status in {"ok", "match"} else "bad"
    for status in (*TRIAL_STATUSES, *PARITIES, "behind", "unreachable")
}


def errors(configuration: Configuration) -> str:
    """Return "5 dropped, 2 outcome_unknown", or 0."""
    dropped = {"dropped": configuration.dropped} if configuration.dropped else {}
    return counted(configuration.errors | dropped)


def counted(errors: Mapping[str, int]) -> str:
    return (
        ", ".join(f"{number:,} {literal(name)}" for name, number in sorted(errors.items())) or "0"
    )


# The limit per line, which keeps the page of a long run small.
MOST_POINTS = 600


def over_time(run: Run) -> Curves:
    """Return a line for each k: its trials one after the other, with a gap between them."""
    by_quorum: dict[tuple[str, int], dict[str, list[TrialSecond]]] = {}
    for second in run.timeline:
        by_quorum.setdefault((second.ack, second.k), {}).setdefault(second.trial, []).append(second)
    acks = sorted({ack for ack, _ in by_quorum}, reverse=True)  # memory before fsync
    trials = {}
    colours = {}
    dashed = set()
    for ack, k in sorted(by_quorum):
        name = f"k={k}, {ack}" if len(acks) > 1 else f"k={k}"
        trials[name] = by_quorum[ack, k]
        colours[name] = quorum_colour(k, run.manifest.followers)
        if ack in acks[1:]:
            dashed.add(name)
    # All trials get the same width, so that the trials of one block are aligned.
    slot_s = math.ceil(max((second.t_s for second in run.timeline), default=0))
    warmup_s = max((row.warmup_s for row in run.rows), default=0)

    def line(seconds_by_trial: Mapping[str, Sequence[TrialSecond]], percentile: str) -> list[Point]:
        field = f"response_{percentile}_ms"
        points: list[Point] = []
        for index, seconds in enumerate(seconds_by_trial.values()):
            points.append((index * slot_s, None))
            # The last row has only the requests that were open at the end: the slow ones.
            for second in seconds[:-1] or seconds:
                latency_ms = getattr(second, field)
                is_known = second.ok and not math.isnan(latency_ms)
                points.append((index * slot_s + second.t_s, latency_ms if is_known else None))
        return [(round(at_s, 1), latency_ms) for at_s, latency_ms in _thinned(points)]

    starts = [index * slot_s for index in range(max(map(len, trials.values()), default=0))]
    return Curves(
        heading="Latency over time",
        caption="Each point is one second of `timeline.csv`, so a stall appears as a peak. The "
        "trials of each k are drawn one after another, including those that are not valid. Shaded "
        "areas are warm-up periods.",
        views={
            percentile: {
                name: line(seconds_by_trial, percentile)
                for name, seconds_by_trial in trials.items()
            }
            for percentile in PERCENTILES
        },
        x_label="seconds",
        shades=[(start, start + warmup_s) for start in starts],
        colours=colours,
        dashed=sorted(dashed),
    )


def _thinned(points: Sequence[Point]) -> list[Point]:
    """Keep the worst of neighboring points: a gap if there is one, otherwise the highest."""
    step = math.ceil(len(points) / MOST_POINTS)
    return [
        max(
            points[first : first + step],
            key=lambda point: math.inf if point[1] is None else point[1],
        )
        for first in range(0, len(points), step)
    ]
