"""Recommends a write quorum from its measured latency, data loss and throughput.

1. `sources` chooses one subject, and then its runs. Only this stage reads files.
2. `observations` turns each run into intervals, which `evidence.py` combines per quantity and k,
   and into facts, such as a failed consistency check.
3. `choice` compares them with the requirements, and gives the badge and the exit code.
   `results.py` fills in one `Advice`, from which `advice_file.py` writes ``advice.json``.
4. `wording` turns the same `Advice` into the memo, with the steps of the engine's ``runbook.py``.

`choice/requirements.py` and `choice/decision.py` read only observations and facts, never the
results of a run. The tests in ``test_laws.py`` check that.
"""
