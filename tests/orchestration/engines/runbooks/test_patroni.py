"""The memo for Patroni, applied with patronictl to a cluster with Patroni's default timing."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml

from orchestration.cli.main import run
from orchestration.engines.patroni import PATRONI
from tests.cluster.nodes import wait_until
from tests.orchestration.engines.runbooks.memos import Memo, memo_for
from tests.orchestration.engines.runbooks.stock import SECRET, blocked
from tests.orchestration.engines.runbooks.test_postgres import SETTINGS, synchronous

CYCLES_S = 90


def test_memo_works_from_configuration_to_rollback(start_stock, require_server, tmp_path):
    control_program = Path(require_server("patroni")).with_name("patronictl")
    servers = start_stock("patroni", control_program=control_program)
    memo = memo_for("patroni")
    strict = memo_for("patroni", settings=["synchronous_mode=strict"])
    original = servers.sql(0, SETTINGS)

    def apply(pasted):
        (tmp_path / "memo.yml").write_text(*pasted)
        servers.patronictl("edit-config", "--apply", tmp_path / "memo.yml", "--force")

    apply(memo.code("Change"))
    servers.patronictl("restart", "quorumeter", "--force")
    wait_until(lambda: len(synchronous(servers, 0, memo)) == 2, "both standbys count", CYCLES_S)
    # Patroni promotes only a standby that it has recorded as synchronous.
    wait_until(
        lambda: (
            [m["role"] for m in servers._api("GET", "cluster")["members"]].count("quorum_standby")
            == 2
        ),
        "Patroni knows its quorum",
        CYCLES_S,
    )
    acknowledged = [f"key {number}" for number in range(50)]
    servers.write(0, *acknowledged)

    servers.crash(0)
    new = [node.url for node in servers.nodes].index(servers.promote("own").leader_url)
    servers.write(new, "one standby")
    assert servers.contents(servers.url(new)).keys() == {*acknowledged, "one standby"}

    assert "commits succeed on the primary alone" in memo["Data loss (RPO)"]
    servers.crash(3 - new)
    servers.write(new, "alone")

    assert "If no standby is reachable, commits block" in strict.results["New risk"]
    apply(strict.code("Change"))
    wait_until(lambda: servers.sql(new, SETTINGS) != original, "strict mode is on", CYCLES_S)
    with blocked(servers.write, new, "strict"):
        apply(strict.code("Undo"))
    assert servers.sql(new, SETTINGS) == original


def test_memo_for_an_existing_cluster_makes_commits_wait(
    start_stock, require_server, tmp_path, monkeypatch
):
    control_program = Path(require_server("patroni")).with_name("patronictl")
    servers = start_stock("patroni", control_program=control_program)
    servers.patronictl("edit-config", "--set", "loop_wait=1", "--force")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("QUORUMETER_PASSWORD", SECRET)
    commits = "SELECT pg_logical_emit_message(true, '', ''), pg_sleep(0.02);"
    with ThreadPoolExecutor(1) as pool:
        traffic = pool.submit(servers.sql, 0, commits * 500)
        assert run(["estimate", servers.url(0), "--duration", "5s"]) == 0
        traffic.result()
    assert run(["advise"]) == 0
    memo = Memo(Path("reports", "advice", "summary.md").read_text("utf-8"))

    def apply(heading):
        Path("memo.yml").write_text(*memo.code(heading))
        servers.patronictl("edit-config", "--apply", tmp_path / "memo.yml", "--force")

    apply("Change")
    wait_until(lambda: len(synchronous(servers, 0, memo)) == 2, "both standbys count", CYCLES_S)
    servers.shut_down(1)
    servers.write(0, "one standby")
    servers.shut_down(2)
    wait_until(lambda: "*" in servers.sql(0, SETTINGS)[0][0], "Patroni has no standby", CYCLES_S)
    with blocked(servers.write, 0, "no standby"):
        assert servers.sql(0, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
        apply("Undo")


@pytest.mark.parametrize("mode", PATRONI.settings["synchronous_mode"])
def test_every_mode_is_valid_yaml_with_a_value_that_patroni_knows(mode):
    (code,) = memo_for("patroni", settings=[f"synchronous_mode={mode}"]).code("Change")
    assert yaml.safe_load(code) == {
        "synchronous_mode": "quorum" if "quorum" in mode else True,
        "synchronous_mode_strict": "strict" in mode,
        "synchronous_node_count": 1,
        "postgresql": {"parameters": {"synchronous_commit": "on"}},
    }
