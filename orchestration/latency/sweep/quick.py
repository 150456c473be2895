"""The schedule of a quick sweep, which runs trials only at k=0, and derives every other k.

It has no burn-in and repeats no trials, because it is as easy to run all of it again. All rows of a
block share one replica check. With a YCSB workload, the waits are those after the first second, in
which the records are loaded.
"""

from copy import replace

from orchestration.analysis.pilot import Choice, decide
from orchestration.config.limits import format_quorums
from orchestration.config.scenario import BURN_IN, PlannedTrial, expected_measuring_s, plan
from orchestration.errors import TooFewFollowersError
from orchestration.latency.measuring.measurement import Measurement
from orchestration.latency.measuring.pilot import probes_of, rates_of, run_pilot, strain_of
from orchestration.latency.results.plan_warnings import link_waits
from orchestration.runs.pilot import Pilot


def measure_quickly(measurement: Measurement) -> None:
    """Run the missing trials, and store a row for each k of each."""
    scenario, progress = measurement.scenario, measurement.progress
    total = len({scenario.run_of(trial) for trial in plan(scenario)})
    missing: dict[PlannedTrial, list[PlannedTrial]] = {}
    for trial in plan(scenario):
        if trial not in measurement.done:
            missing.setdefault(scenario.run_of(trial), []).append(trial)
    expected_s = expected_measuring_s(scenario, measurement.done)
    with progress.running(total, expected_s, done=total - len(missing)):
        if (pilot := measurement.pilot) and pilot.rate_per_s is None:
            _choose_rate(measurement, pilot)
        for trial, results in missing.items():
            row = measurement.run(trial)
            for result in results:
                try:
                    measurement.keep(row if result == trial else measurement.run(result))
                except TooFewFollowersError:
                    measurement.skip(result)
            progress.trial_ended(trial, row)
            measurement.check_leader()
    if derived := [k for k in scenario.quorums if k and k not in measurement.skipped]:
        progress.say(f"Derived k={format_quorums(derived)} from the times of the acknowledgments.")


def _choose_rate(measurement: Measurement, pilot: Pilot) -> None:
    """Run the first block at the default rate. Only if that is too high is a pilot needed."""
    scenario = measurement.scenario
    trials = [replace(probe, attempt=1) for probe in probes_of(scenario)]
    waits_ms = [wait.mean_ms for wait in link_waits(scenario)]
    added_ms = [wait_ms - waits_ms[0] for wait_ms in waits_ms[1:]]
    rows = [measurement.run(trial) for trial in trials]
    strains = [strain_of(row, added_ms) for row in rows]
    choice = decide(rates_of(scenario, pilot), len(trials), strains)
    if isinstance(choice, Choice):
        measurement.adopt(scenario, replace(pilot, rate_per_s=choice.rate_per_s))
        return
    for trial, row in zip(trials, rows, strict=True):
        measurement.set_aside(replace(trial, attempt=BURN_IN), replace(row, attempt=BURN_IN))
    measurement.check_leader()
    measurement.progress.say("The rate may be too high, so a pilot chooses it. This takes longer.")
    run_pilot(measurement, pilot)
