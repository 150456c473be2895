"""Crashes the node of Patroni's leader under two drills, and checks their loss counts.

One drill writes through PgBouncer and HAProxy, and the other one to a list of hosts. With k=0, the
leader stops sending its log shortly before the crash. The rows that were lost are those in the old
leader's files that the new leader lacks. With k=1, no acknowledged write may be among them.
"""

import time
from contextlib import ExitStack, redirect_stdout
from io import StringIO

import psutil

from orchestration.engines.base.faults import injection
from orchestration.system import processes
from tests.campaigns.campaign import Violation, parser_of, removed, run_campaign
from tests.cluster.drill.drills import running_drill
from tests.cluster.drill.patroni import running_patroni

ROUNDS = 3


def recovered_rows(cluster, index, tables):
    """Recovers a crashed member's files without Patroni, and returns the numbers in each table."""
    cluster.pid_file_of(index).unlink()
    script = cluster.home / "copy.sql"
    script.write_text("".join(f"COPY {name} TO '{cluster.home / name}'\n" for name in tables))
    with script.open("rb") as statements:
        data = cluster.pid_file_of(index).parent
        cluster.run(cluster._server, "--single", "-D", data, "postgres", stdin=statements)
    return [set(map(int, (cluster.home / name).read_text().split())) for name in tables]


def crash_leader(stage, folder, k):
    # The drills and the proxies print their logs when they end.
    with redirect_stdout(StringIO()), running_patroni(folder, k) as patroni, ExitStack() as stack:
        cluster = patroni.cluster
        urls = {"behind proxies": patroni.pooled_url, "by a list of hosts": patroni.hosts_url}
        drills = [
            stack.enter_context(running_drill(folder / name, url, variables=patroni.variables))
            for name, url in urls.items()
        ]
        for drill in drills:
            drill.wait_for_writes(100)
        if k == 0:
            senders = patroni.sql("SELECT pid FROM pg_stat_replication")
            processes.freeze([psutil.Process(pid) for (pid,) in senders])
            drills[0].wait_for_writes(stage.random.randint(20, 100))
        injection.begin("crash", cluster, cluster.nodes[0])
        crashed_s = time.monotonic()
        cluster.promote("own")
        promotion_s = time.monotonic() - crashed_s
        for drill in drills:
            drill.wait_for_writes(100)
        tables = [drill.table for drill in drills]
        new_rows = [{number for (number,) in patroni.sql(f"TABLE {name}")} for name in tables]
        exit_codes = [drill.finish() for drill in drills]
        old_rows = recovered_rows(cluster, 0, tables)

    stage.say(f"k={k}: a standby was promoted after {promotion_s:.1f} s")
    for name, drill, old, new, code in zip(
        urls, drills, old_rows, new_rows, exit_codes, strict=True
    ):
        lost = (old - new) & {write["key"] for write in drill.acknowledged()}
        summary = drill.summary
        stage.say(f"  {name}: {len(lost)} lost according to the servers. {summary['sentence']}")
        if bool(lost) != (k == 0):
            raise Violation(f"With k={k}, the servers lost {len(lost)} acknowledged writes.")
        failovers = [outage["lost"] for outage in summary["outages"] if outage["new_server"]]
        if (summary["lost"], failovers, code) != (len(lost), [len(lost)], int(bool(lost))):
            raise Violation(
                f"The servers lost {len(lost)} writes in one failover. The drill {name} reported "
                f"{summary['lost']} (by failover: {failovers}), and exited with code {code}.",
                drill.output.splitlines(),
            )


def campaign(stage):
    quorums = [0] if stage.options.short else [0, 1] * ROUNDS
    for number, k in enumerate(quorums, 1):
        with removed(folder := stage.room(f"crash-{number}")):
            crash_leader(stage, folder, k)
    return f"The loss count was exact in all {2 * len(quorums)} drills."


if __name__ == "__main__":
    run_campaign(parser_of("patroni_drills", __doc__), campaign)
