"""The engine etcd."""

from typing import Final

from orchestration.engines.interface.engine import OWN_RULE, Engine, Manual, Program

ETCD: Final = Engine(
    name="etcd",
    title="etcd, majority quorum",
    module="orchestration.engines.etcd.cluster",
    reads=("leader", "followers"),
    has_one_thread=False,
    places={"local": 3.0, "attached": 0.0},
    axis="size",
    acks={"fsync": "the member has flushed the write to disk"},
    waits_for="{fastest} and the leader's own disk",
    promise=(
        "An acknowledged write survives the failure of any minority of the members. Every later "
        "linearizable read reflects it."
    ),
    program=Program("etcd", package="etcd-server", conda="etcd", oldest="3.4"),
    needs_disk=True,
    delay_ms=(0.0, 0.0),
    has_linearizable_reads=True,
    promotes=(OWN_RULE,),
    keeps_acknowledged=True,
    manual=Manual(
        setting="members: {members}",
        at_k0="members: 1",
        change="`etcdctl member remove` removes one member at a time.",
        too_few="writes fail",
        next_leader="The members elect a new leader automatically.",
    ),
)
