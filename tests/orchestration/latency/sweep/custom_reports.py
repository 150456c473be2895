"""Reports a simulated sweep of a custom workload."""

from orchestration.latency.records.run import read_run
from orchestration.latency.sweep import report
from orchestration.latency.sweep.results import summarise
from tests.orchestration.report.simulated_custom import LOCUSTFILE, write_run


def reported(folder, rows, custom=LOCUSTFILE, **settings):
    run = read_run(write_run(folder, rows, custom, **settings))
    summary = summarise(run)
    return run, summary, report.document(run, summary)
