"""The tool that measures what a write quorum buys: less data loss and downtime in a failover.

`chaos` starts a local cluster for each k, injects faults while clients record their operations,
and checks that history for lost writes. `reproduce` uses it to show known failures, and `check`
checks a history from a file.

A `drill` watches a failover that the user causes. Its `live` clients write through the
application's address and record what they see. Its `analysis` finds outages and lost writes in
those records, and `verdict.py` compares them with the limits.

A `rehearsal` runs one drill per fault, each on a new local cluster with the user's application.
The application connects through `address.py`, `faults.py` causes the fault, `watch.py` follows the
recovery, and `writes.py` then searches the database for the application's own writes.
"""
