"""Checks, prepares and starts what sends the load: Locust, pgbench and the user's application.

`preparation.py` reads a user's workload, decides where its requests go, and prepares each cluster.
`locust.py` or `pgbench.py` then runs it.

With ``--app``, the database is emptied first. `application.py` starts the application under
`system/keeper.py`, so that none of its processes outlives the run, and `connection_check.py` holds
back the load until the application has connected.
"""
