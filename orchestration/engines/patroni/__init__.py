"""The engine patroni: PostgreSQL, with Patroni as its failover manager."""

from copy import replace
from typing import Final

from orchestration.engines.etcd import ETCD
from orchestration.engines.interface.engine import OWN_RULE, Manual, Program
from orchestration.engines.postgres import POSTGRES

SERVER: Final = replace(
    POSTGRES.program, tools=(*POSTGRES.program.tools, "pg_ctl", "pg_controldata", "pg_isready")
)
PATRONI: Final = replace(
    POSTGRES,
    name="patroni",
    title="PostgreSQL with Patroni failover",
    module="orchestration.engines.patroni.cluster",
    client="postgres",
    places={"local": 12.0},
    schemes=(),
    observer="",
    promise=(
        "In synchronous mode, Patroni promotes only a standby that has every acknowledged "
        "commit. Unless strict mode is on, commits stop waiting when no standby is left."
    ),
    program=Program("patroni", pypi="patroni[etcd3]", oldest="4.1"),
    companions=(SERVER, ETCD.program),
    agent_of=POSTGRES.name,
    settings={
        "synchronous_mode": {
            "quorum": "a commit waits for any k standbys",
            "quorum-strict": "a commit waits for any k standbys, and blocks if no standby is left",
            "on": "a commit waits for k standbys that Patroni chooses",
            "strict": (
                "a commit waits for k standbys that Patroni chooses, and blocks if no standby is "
                "left"
            ),
        }
    },
    promotes=(OWN_RULE,),
    election_s=20.0,
    runbook="orchestration.engines.patroni.runbook",
    can_name_followers=False,
    fallback_s=5.0,
    manual=Manual(
        too_few="Patroni lowers k (to no less than 1 if `synchronous_mode_strict` is on)",
        next_leader="Patroni promotes a standby automatically.",
    ),
    priority_settings=frozenset({"synchronous_mode=on", "synchronous_mode=strict"}),
)
