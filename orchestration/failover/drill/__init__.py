"""Measures the downtime and data loss of a failover that the user causes.

A drill knows only an application's address, so it uses the engine's `Probe` and opens no `Cluster`.
The load generator's drivers would not do, because they are told which server is the leader. A drill
must find the leader as an application does, work through poolers, and open new connections while
earlier ones hang. At its low rate, threads and blocking client libraries are sufficient.
"""
