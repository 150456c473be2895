"""Reports a simulated sweep of a custom workload."""

from orchestration.commands.sweep import report
from orchestration.commands.sweep.results import summarise
from orchestration.runs.records import read_run
from tests.orchestration.report.simulated_custom import (
    LOCUSTFILE,
    write_run,
)


def reported(folder, rows, custom=LOCUSTFILE, **settings):
    run = read_run(write_run(folder, rows, custom, **settings))
    summary = summarise(run)
    return run, summary, report.document(run, summary)
