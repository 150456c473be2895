"""``quorumeter web``: the live page, which controls a cluster under load.

`coordinator.py` polls the cluster twice per second, and `page.py` derives the page's state.
Locust's process serves that state as a file (`load/integration/cluster_page.py`), so viewers cause
no requests to the nodes. It sends their clicks and its own results back (`load/contract/live.py`).
`report/templates/cluster.js` draws the state. The routes under ``/cluster/`` are not public.

The cluster owns the leader and k, and the coordinator reports each change to Locust.
`load/integration/shared_load.py` owns whether a load runs, its rate and its users. The buttons of
the live page and Locust's forms both go through these owners.
"""
