"""Puts a run's conditions, the names of its cells, and numbers into words."""

from __future__ import annotations

import re
from collections import Counter
from typing import TYPE_CHECKING, Any, TypeVar

from orchestration.engines.registry import KV, known
from orchestration.spec.scenario import BURN_IN
from orchestration.text import ABSENT, count, fixed

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from orchestration.analysis.stats import Estimate
    from orchestration.runs.records import CellKey, Manifest, Run, TrialRow
    from orchestration.spec.scenario import Scenario


# --------------------------------------------------------------------------------------------------
# The conditions of a run in words: settings, machine, what an acknowledgment means.

ACK_MEANINGS: Mapping[str, str] = {
    **{str(ack): meaning for ack, meaning in KV.acks.items()},
    "memory and fsync": "the follower has the write in memory, or on disk; both were measured",
    "mixed": "some nodes have the write on disk (fsync), others in memory",
    "unknown": "not known, since the cluster did not start",
}


def ack_meaning(ack: str, engine: str = KV.name) -> str:
    """Return what an acknowledgment guarantees about a follower, as a clause."""
    of = known(engine)
    if of is KV or of is None:
        return ACK_MEANINGS.get(ack, f"as the engine defines it ({ack})")
    meanings = {str(name): meaning for name, meaning in of.acks.items()}
    texts = [meanings.get(one, ACK_MEANINGS.get(one, one)) for one in ack.split(" and ")]
    return texts[0] if len(texts) == 1 else f"one of these, all measured: {'; or '.join(texts)}"


def load(row: TrialRow) -> str:
    """Return how the load was offered: "100 operations/s, open loop"."""
    if row.rate is not None:
        return f"{row.rate:g} operations/s, open loop"
    if row.users is not None:
        return f"{count(row.users, 'client')} back to back, closed loop"
    return "closed loop"


def delays(of: TrialRow | Scenario) -> str:
    """Return the links' delays: "link delays 0 to 100 ms, uniform, independent"."""
    if of.delay_ms is None:
        return "link delays as the cluster has them"
    low, high = of.delay_ms
    if high == 0:
        return "no link delays"
    model = f", {of.delay_model}" if of.delay_model else ""
    kind = "one for each follower" if len({*of.links}) > 1 else "as measured"
    return f"link delays {low:g} to {high:g} ms, {kind if of.links else 'uniform'}{model}"


def network(run: Run) -> str:
    """Return the sentences on where the delays between the nodes came from."""
    manifest = run.manifest
    has_delays = any(row.delay_ms and max(row.delay_ms) for row in run.rows)
    if is_attached(manifest):
        added = ", plus the link delays that the leader injected" if has_delays else ""
        return f"The results include the cluster's own network as it was during this run{added}."
    if not has_delays:
        return "No link delays were injected, so the results do not include a real network."
    injector = "The leader" if known(manifest.engine) is KV else "A TCP relay"
    ends = "containers" if manifest.engine == "compose" else "processes on one machine"
    return (
        f"{injector} injected the link delays between {ends}. The results show the effect of the "
        "quorum, not of a real network, where delays are correlated and have long tails."
    )


def is_attached(manifest: Manifest) -> bool:
    return "attached" in {manifest.engine, manifest.scenario.get("place")}


def cores(manifest: Manifest) -> str:
    """Return a sentence on which processes shared cores."""
    if manifest.scenario.get("is_pinned"):
        if manifest.machine.get("physical_cores") == 1:
            return (
                "Nodes and load generator ran on separate threads of one core: each may have "
                "slowed the other."
            )
        return "Nodes and load generator ran on separate cores of one machine."
    if is_attached(manifest):
        return "The load generator ran on this machine; where the nodes ran is not known."
    return (
        "Nodes and load generator shared the cores of one machine: each may have slowed the other. "
        "--pin gives local nodes separate cores."
    )


def trials(rows: Sequence[TrialRow]) -> str:
    """Return "3 trials of 4 s per k", or "3 trials per k" if a number of writes ended them."""
    per_cell = Counter(row.key for row in rows).values()
    fewest, most = min(per_cell), max(per_cell)
    number = count(most, "trial") if fewest == most else f"{fewest} to {most} trials"
    length = f" of {duration_s:g} s" if (duration_s := rows[0].duration_s) else ""
    return f"{number}{length} per k"


def measured_again(run: Run) -> list[str]:
    """Return a sentence on trials that were repeated after the generator or machine spoilt them."""
    disturbed = {(row.key, row.block): row for row in run.set_aside if row.attempt != BURN_IN}
    if not disturbed:
        return []
    keys = list(dict.fromkeys(row.key for row in [*run.rows, *disturbed.values()]))
    names = dict(zip(keys, labels(keys), strict=True))
    found = merge_similar(
        (f"{row.stamp}, {row.reason}", names[key]) for (key, _), row in disturbed.items()
    )
    cells = "; ".join(f"{', '.join(dict.fromkeys(of))} ({why})" for why, of in found.items())
    were = "was" if len(disturbed) == 1 else "were"
    again = f"{count(len(disturbed), 'trial')} {were} measured again"
    return [f"{again}, disturbed by the load generator or the machine: {cells}."]


def machine_line(known: Mapping[str, Any]) -> str:
    """Return processor, cores, memory and kernel in a line; empty if unknown."""
    cores = known.get("cores")
    memory = known.get("memory_gib")
    parts = [
        str(known.get("cpu") or ""),
        count(int(cores), "core") if cores else "",
        f"of which {quota:g} may be used" if (quota := known.get("cpu_quota")) else "",
        f"{memory:.0f} GiB" if memory else "",
        str(known.get("kernel") or ""),
    ]
    return ", ".join(part for part in parts if part)


def missing(run: Run, lacking: str) -> str | None:
    """Return a sentence on trials that are missing, with the clause `lacking`; None if none is."""
    planned, done, status = run.manifest.planned_trials, len(run.rows), run.manifest.status
    if status == "complete" and not run.lost_line and (planned is None or done >= planned):
        return None
    finished = count(done, "trial") if planned is None else f"{done} of {planned} trials"
    lost = "and a last line that was cut off is left out" if run.lost_line else ""
    return ", ".join(filter(None, [f"Run {status}: {finished} finished", lacking, lost])) + "."


def footnote(run: Run, how: str = "") -> str:
    """Return the conditions for below a chart; ``how`` replaces the words on load and trials."""
    manifest = run.manifest
    done = []
    if manifest.status != "complete":
        planned = f" of {manifest.planned_trials}" if manifest.planned_trials else ""
        done.append(f"Run {manifest.status}: {len(run.rows)}{planned} trials.")
    if run.rows:
        first = run.rows[0]
        done.append(
            f"{count(first.followers, 'follower')} ({manifest.engine}), {delays(first)}. "
            f"{how or f'{load(first)}, {trials(run.rows)}'}."
        )
    where = " · ".join(filter(None, [machine_line(manifest.machine), manifest.run]))
    ack = f"An ack means: {ack_meaning(manifest.ack, manifest.engine)}."
    return "\n".join(line for line in (" ".join(done), ack, where) if line)


def differing(
    one: Mapping[str, Any], other: Mapping[str, Any], free: Collection[str] = ()
) -> dict[str, tuple[str, str]]:
    """Return the settings that differ, {"delay_ms": ("0:50", "0:100")}, but not those in ``free``.

    A setting that only one of them has does not count.
    """
    both = {name: (_text(one[name]), _text(other[name])) for name in one if name in other}
    return {name: texts for name, texts in both.items() if name not in free and len({*texts}) > 1}


def _text(value: Any) -> str:
    if isinstance(value, (list, tuple)):
        return ":".join(_text(part) for part in value)
    if isinstance(value, (int, float)) and not isinstance(value, bool):
        return f"{value:.12g}"
    return "none" if value is None else str(value)


# --------------------------------------------------------------------------------------------------
# Names of cells, as short as possible within one run.


def labels(cells: Sequence[CellKey]) -> list[str]:
    """Return "k=3" for each cell, or "k=3, fsync" where they differ in more than k."""
    parts = [
        [f"k={cell.k}" for cell in cells],
        [cell.scenario for cell in cells],
        [cell.ack for cell in cells],
        ["" if cell.rate is None else f"{cell.rate:,g}/s" for cell in cells],
        ["" if cell.users is None else count(cell.users, "client") for cell in cells],
    ]
    distinct = [texts for index, texts in enumerate(parts) if not index or len(set(texts)) > 1]
    return [", ".join(filter(None, texts)) for texts in zip(*distinct, strict=True)]


def listed(named: Collection[CellKey], *, among: Sequence[CellKey]) -> str:
    """Return some of the cells of a run: "k=1, 2", or "k=1, memory; k=2, fsync"."""
    if len({(cell.scenario, cell.ack, cell.rate, cell.users) for cell in among}) == 1:
        return f"k={', '.join(str(cell.k) for cell in among if cell in named)}"
    names = zip(among, labels(among), strict=True)
    return "; ".join(name for cell, name in names if cell in named)


# --------------------------------------------------------------------------------------------------
# Numbers as people read them: as many digits as carry meaning.

# A quantity, or a span of them: "32", "1,000" or "32 to 43"; but not "p99" or "k=3", nor a part of
# an address or of a version.
_NUMBER = r"\d+(?:,\d{3})*(?:\.\d+)?(?![.,]?\d)"
_QUANTITY = re.compile(rf"(?<![\w.,=:/]){_NUMBER}(?: to {_NUMBER})?")

T = TypeVar("T")


def with_interval(found: Estimate | None, decimals: int, *, sign: bool = False) -> str:
    """Return "50.2 ±1.3"; without the interval for one trial, a dash for None.

    An interval that was cut off at 0 is not symmetric: "23.7 (0.0 to 59.8)".
    """
    if found is None:
        return ABSENT
    text = fixed(found.value, decimals, sign=sign)
    half = found.half_width
    if found.interval is None or half is None:
        return text
    low, high = found.interval
    if low == 0.0 and found.value < half:
        return f"{text} ({fixed(low, decimals)} to {fixed(high, decimals)})"
    return f"{text} ±{fixed(half, decimals)}"


def merge_similar(texts: Iterable[tuple[str, T]]) -> dict[str, list[T]]:
    """Merge texts that differ only in quantities, each with its subjects.

    "waited 32% of the time" and "waited 43% of the time" become "waited 32 to 43% of the time".
    """
    groups: dict[str, list[tuple[str, T]]] = {}
    for text, about in texts:
        groups.setdefault(_QUANTITY.sub("#", text), []).append((text, about))
    return {
        _as_one([text for text, _ in group]): [about for _, about in group]
        for group in groups.values()
    }


def _as_one(texts: list[str]) -> str:
    places = iter(zip(*(_QUANTITY.findall(text) for text in texts), strict=True))

    def span(_: re.Match[str]) -> str:
        ends = [end for quantity in next(places) for end in quantity.split(" to ")]
        ends.sort(key=lambda end: float(end.replace(",", "")))
        return ends[0] if ends[0] == ends[-1] else f"{ends[0]} to {ends[-1]}"

    return _QUANTITY.sub(span, texts[0])
