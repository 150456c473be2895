"""Writes the timeline of a simulated run."""

import json

from orchestration.latency.records.timeline import gather_timelines
from orchestration.runs.truncation import LENGTHS_FIELD, record_lengths


def write_timeline(folder, seconds=3, *, has_p95=True):
    """Two trials of k=0 and 3. A p50 is 10 k and the second; the second second has no answer."""
    for name, k in ((f"block{block}-k{k}", k) for block in (0, 1) for k in (0, 3)):
        lines = ["t_s,and,so,on"]
        for at in (*range(1, seconds + 1), seconds + 0.1):
            ms = 10 * k + at
            successes = 0 if at == 2 else 9
            line = f"{at},9,9,{successes},0,0,0,{ms},{3 * ms},{4 * ms}"
            lines.append(f"{line},,{2 * ms}" if has_p95 else line)
        (trial := folder / "trials" / name).mkdir(parents=True)
        (trial / "timeline-0.csv").write_text("\n".join([*lines, ""]))
    gather_timelines(folder)
    # The timeline is shorter than the simulated trials, and must not count as truncated.
    path = folder / "manifest.json"
    manifest = json.loads(path.read_text()) | {LENGTHS_FIELD: record_lengths(folder)}
    path.write_text(json.dumps(manifest))
