"""The engines, which are the replicated stores that can be measured, and their clusters.

1. `cli/cluster_options.py` and `config/cluster.py` turn options into a frozen `ClusterSpec`, which
   `Engine.check` validates and every manifest stores.
2. For an existing cluster, `runner/clusters.py` asks it for its followers, and its owner for
   consent.
3. ``with open_cluster(spec, context)`` starts the cluster or attaches to it, and cleans up. The
   `ClusterContext` has what is not stored: folders, the password and callbacks.
4. ``cluster.set_quorum(k)`` configures k, which is not in the spec because runs vary it. It uses
   the settings of the engine's ``runbook.py``, which ``advise`` recommends.

An engine's ``__init__.py`` defines its `Engine`, and imports no client library. Its
``parse_address`` translates or refuses each parameter of an address, and drops only those that tune
a driver. An address with several hosts is resolved once to `Cluster.leader_url`. The load generator
receives only that URL, so it measures the server that the tool configures.
"""
