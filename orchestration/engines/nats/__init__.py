"""The engine nats."""

from typing import Final

from orchestration.engines.interface.engine import OWN_RULE, Engine, Manual, Program

NATS: Final = Engine(
    name="nats",
    title="NATS JetStream, majority quorum",
    module="orchestration.engines.nats.cluster",
    has_one_thread=False,
    places={"local": 3.0},
    schemes=("nats",),
    axis="size",
    acks={
        "memory": (
            "the server has passed the write to its operating system, and flushes it to disk "
            "within two minutes"
        ),
        "fsync": "the server has flushed the write to disk (sync_interval: always)",
    },
    largest_size=5,  # replicas of a stream
    waits_for="{fastest} and the leader's own file write",
    promise=(
        "An acknowledged message survives the failure of any minority of the server processes. "
        "With the default sync_interval, an operating system crash on one machine can lose it if "
        "another server is slow at the same time (jepsen.io/analyses/nats-2.12.1)."
    ),
    program=Program("nats-server", places=("/usr/sbin/nats-server",), package="nats-server"),
    needs_disk=True,
    delay_ms=(0.0, 0.0),
    promotes=(OWN_RULE,),
    election_s=7.0,
    keeps_acknowledged=True,
    manual=Manual(
        setting="num_replicas: {members}",
        at_k0="num_replicas: 1",
        by_ack={"fsync": "sync_interval: always"},
        change="`nats stream edit --replicas` changes the number of replicas without a restart.",
        too_few="writes fail",
        next_leader="The servers elect a new leader automatically.",
    ),
)
