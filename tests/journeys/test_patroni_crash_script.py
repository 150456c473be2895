"""docs/examples/crash.sh on a real Patroni."""

from orchestration import shell
from orchestration.engines.base.faults import injection
from tests.cluster.drill.drills import running_drill
from tests.cluster.drill.hosts import KILL, SCRIPT, START, STOP, Hosts
from tests.cluster.drill.patroni import running_patroni
from tests.cluster.drill.proxies import HAPROXY, PGBOUNCER


def test_two_crashes_of_patroni_and_an_interrupted_third(require_server, require_program, tmp_path):
    require_server("patroni")
    for names in (HAPROXY, PGBOUNCER, ["setsid"]):
        require_program(*names)
    with running_patroni(tmp_path, k=1) as patroni:
        cluster = patroni.cluster

        def carry_out(member, action):
            index = cluster.index_of(member)
            if action == KILL:
                injection.begin("crash", cluster, cluster.nodes[index])
            elif action == START:
                cluster._children[index].wait()
                cluster.rejoin(index)

        hosts = Hosts(tmp_path, patroni.variables, carry_out)
        options = (patroni.hosts_url, "--trigger", shell.quote(SCRIPT), "--times", 2, "--settle", 3)
        options += ("--expect", "failover")
        with running_drill(tmp_path / "drill", *options, variables=hosts.variables) as drill:
            hosts.serve_until(lambda: drill.process.poll() is not None, "the end of the drill")
            assert (drill.wait(), drill.summary["failovers"], drill.summary["lost"]) == (0, 2, 0)
        assert hosts.actions == [KILL, STOP, START] * 2
        assert patroni.sql("SELECT state FROM pg_stat_replication") == [("streaming",)] * 2

        hosts.calls.clear()
        with running_drill(tmp_path / "interrupted", *options, variables=hosts.variables) as drill:
            hosts.serve_until(lambda: STOP in hosts.actions, "the crash")
            drill.interrupt()
            hosts.serve_until(lambda: START in hosts.actions, "the restart")
            drill.wait_until((drill.folder / "trigger-1.log").exists, "the trigger's end")
            rounds = [event for event in drill.lines("events.jsonl") if event["type"] == "round"]
            assert [event.get("exit_code") for event in rounds] == [None]
