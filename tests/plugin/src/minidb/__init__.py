"""Describes minidb to Quorumeter. This module must not import the cluster or the driver."""

from orchestration.engines.interface.engine import Engine, Manual, Program

MINIDB = Engine(
    name="minidb",
    title="An example of an engine in another package",
    module="minidb.cluster",
    client="minidb.driver",
    program=Program("minidb-server"),
    places={"local": 0.5},
    acks={"memory": "the mirror has the write in memory, where a power failure can erase it"},
    delay_ms=(0.0, 0.0),
    promotes=("quorum", "most-received"),
    keeps_acknowledged=True,
    promise="An acknowledged write survives the failure of any k nodes.",
    leader_noun="origin",
    follower_noun="mirror",
    manual=Manual(
        setting='{{"op": "set_quorum", "k": {k}}}',
        at_k0='{"op": "set_quorum", "k": 0}',
        too_few="writes time out",
        next_leader="Promote the mirror with the highest position.",
    ),
)
