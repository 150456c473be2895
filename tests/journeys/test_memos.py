"""Every engine and manager, with one and two followers, from a run to the steps of its memo."""

import pytest

from orchestration.engines.interface.managers import MANAGERS
from tests.orchestration.engines.runbooks.following import check_memo
from tests.orchestration.engines.runbooks.sites import SITES

IMITATED = [
    *(("postgres", manager) for manager in (*MANAGERS, "aurora")),
    ("mysql", "rds"),
    *(("mariadb", manager) for manager in ("rds", "cloudsql", "azure")),
]
# Only a local NATS can be measured, and that has an odd number of members.
CASES = [
    pytest.param(
        engine, manager, n, id=f"{f'imitated-{manager}' if manager else 'stock'}-{engine}-{n}"
    )
    for engine, manager in (*((engine, "") for engine in SITES), *IMITATED)
    for n in ((2,) if engine == "nats" else (1, 2))
]


@pytest.mark.parametrize(("engine", "manager", "followers"), CASES)
def test_memo_states_its_risk_and_its_commands_are_accepted(
    engine, manager, followers, require_server, tmp_path
):
    if engine != "kv":
        require_server(engine)
    check_memo(engine, manager, followers, tmp_path)
