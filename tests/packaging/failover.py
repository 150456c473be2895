"""A primary and its replica, with a shell command that fails over as an operator's script would."""

from contextlib import contextmanager
from urllib.parse import urlsplit

from orchestration import shell
from tests.orchestration.clusters import cluster_of

PASSWORD = "the-applications-secret"


@contextmanager
def mariadb_to_drill(folder):
    """Yields the variables URL, TRIGGER and QUORUMETER_PASSWORD."""
    cluster = cluster_of(
        "mariadb", followers=1, log_dir=folder / "nodes", data_dir=folder / "data", secret=PASSWORD
    )
    try:
        cluster.start()
        primary, replica = (urlsplit(node.url) for node in cluster.nodes)
        for statement in (
            "CREATE DATABASE shop",
            f"CREATE USER app IDENTIFIED BY '{PASSWORD}'",
            "GRANT ALL ON shop.* TO app",
        ):
            cluster._ask(primary.geturl(), statement)
        cluster._ask(replica.geturl(), "SET GLOBAL read_only = ON")
        script = folder / "switchover.sh"
        script.write_text(f"""
            export MYSQL_PWD=$QUORUMETER_PASSWORD
            sql() {{ mariadb --no-defaults -N -h 127.0.0.1 -u quorumeter -P "$1" -e "$2"; }}
            last=$(sql {primary.port} "SET GLOBAL read_only = ON; SELECT @@gtid_binlog_pos")
            sql {replica.port} "DO MASTER_GTID_WAIT('$last'); STOP SLAVE"
            sql {primary.port} SHUTDOWN
            # A login that skipped a read-only host would leave the downtime without an upper bound.
            while sql {primary.port} "DO 0" 2>/dev/null; do :; done
            sql {replica.port} "SET GLOBAL read_only = 0"
        """)
        yield {
            "URL": f"mariadb://app@127.0.0.1:{primary.port},127.0.0.1:{replica.port}/shop",
            "TRIGGER": shell.join(["sh", "-e", script]),
            "QUORUMETER_PASSWORD": PASSWORD,
        }
    finally:
        cluster.stop()
