"""The tool that measures what a write quorum costs: ``sweep``, ``saturate`` and ``worker``.

1. `config/request.py` turns options and files into a `Scenario`.
2. `measuring/benchmark.py` opens the clusters. `sweep` or `saturate` chooses each next trial, and
   `measuring/measurement.py` sets k and has `workload` run Locust or pgbench.
3. `trials` watches the machine and the store, and `trials/audit.py` decides the trial's status.
   Every kind of workload yields the same row, so all later steps are shared.
4. `records` reads the stored rows, and `results` computes the figures of each k. A percentile is
   that of all requests of a configuration (`results/pooled.py`).
5. The command's ``outcome.py`` decides the outcome, which its ``report.py`` shows.

Steps 4 and 5 need only the run's folder, so ``quorumeter report`` can repeat them.
"""
