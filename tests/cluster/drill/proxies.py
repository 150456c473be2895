"""Runs proxies and poolers on loopback. A test asks for one with `require_program(*HAPROXY)`."""

import csv
import os
import shutil
import signal
import socket
import sys
import tempfile
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil

from orchestration.engines.base.ownership import give, unprivileged
from orchestration.system import processes
from orchestration.system.network import HOST, free_ports
from tests.cluster.drill.drills import TIMEOUT_S, wait_for

# Debian installs these where only root's PATH leads.
HAPROXY = ("haproxy", "/usr/sbin/haproxy")
PGBOUNCER = ("pgbouncer", "/usr/sbin/pgbouncer")
PGPOOL = ("pgpool", "/usr/sbin/pgpool")

HAPROXY_CONFIG = """\
global
    maxconn 500
    nbthread 1
    stats socket {control} level admin
defaults
    mode tcp
    timeout connect 4s
    timeout client 30m
    timeout server 30m
    timeout check 5s
listen database
    bind {host}:{port}
    default-server inter 250ms fall 2 rise 1 on-marked-down shutdown-sessions
    {lines}
"""


@dataclass(frozen=True)
class HAProxy:
    port: int
    backends: tuple[int, ...]
    control: Path

    def command(self, line):
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(TIMEOUT_S)
            connection.connect(str(self.control))
            connection.sendall(f"{line}\n".encode())
            with connection.makefile() as reply:
                return reply.read().strip()

    def usable_backends(self):
        """The ports to which new connections can go."""
        rows = csv.DictReader(self.command("show stat -1 4 -1").splitlines())
        return [int(row["svname"]) for row in rows if row["status"].startswith(("UP", "no check"))]

    def switch_to(self, backend, *, closes_connections=True):
        """Sends new connections only to the server at this port; with None, to no server."""
        commands = []
        for port in set(self.backends) - {backend}:
            commands.append(f"set server database/{port} state drain")
            if closes_connections:
                commands.append(f"shutdown sessions server database/{port}")
        if backend is not None:
            commands.append(f"set server database/{backend} state ready")
        problem = self.command(";".join(commands))
        assert not problem, problem


@contextmanager
def running_haproxy(backends, *, check=None, check_ports=None):
    """Balances TCP connections among the servers at the ports in `backends`.

    Args:
        check: a health check, such as "option httpchk GET /primary". Without one, connections go to
            the first backend until `switch_to` is called.
        check_ports: for each backend, the port to check, if that is not the backend's own.
    """
    lines = [check] if check else []
    for port, check_port in zip(backends, check_ports or backends, strict=True):
        line = f"server {port} {HOST}:{port}"
        if check:
            line += f" check port {check_port}"
        lines.append(line)
    with tempfile.TemporaryDirectory(prefix="haproxy-") as name:
        config = Path(name, "haproxy.cfg")
        proxy = HAProxy(*free_ports(1), tuple(backends), Path(name, "control"))
        config.write_text(
            HAPROXY_CONFIG.format(
                control=proxy.control, host=HOST, port=proxy.port, lines="\n    ".join(lines)
            )
        )
        with _running(HAPROXY, ["-db", "-f", config], config.parent, proxy.port):
            wait_for(proxy.control.exists, "HAProxy's control socket")
            if not check:
                proxy.switch_to(backends[0])
            yield proxy


@dataclass(frozen=True)
class PgBouncer:
    port: int
    user: str
    password: str

    def command(self, line):
        """Runs a command of the admin console, such as PAUSE, and returns any rows."""
        import psycopg  # noqa: PLC0415 - an optional dependency

        login = {"user": self.user, "password": self.password, "dbname": "pgbouncer"}
        with psycopg.connect(host=HOST, port=self.port, autocommit=True, **login) as console:
            cursor = console.execute(line)
            return cursor.fetchall() if cursor.description else []


@contextmanager
def running_pgbouncer(backend, user, password, **settings):
    """Pools transactions for the database "postgres", also named "alias", at the port `backend`."""
    with tempfile.TemporaryDirectory(prefix="pgbouncer-") as name:
        config, users = Path(name, "pgbouncer.ini"), Path(name, "users.txt")
        pooler = PgBouncer(*free_ports(1), user, password)
        settings = {
            "listen_addr": HOST,
            "listen_port": pooler.port,
            "unix_socket_dir": "",
            "pool_mode": "transaction",
            "auth_type": "scram-sha-256",
            "auth_file": users,
            "admin_users": user,
            "max_client_conn": 300,
            "log_connections": 0,
            "log_disconnections": 0,
            **settings,
        }
        server = f"host={HOST} port={backend} dbname=postgres"
        lines = ["[databases]", f"postgres = {server}", f"alias = {server}", "[pgbouncer]"]
        lines += [f"{setting} = {value}" for setting, value in settings.items()]
        config.write_text("\n".join([*lines, ""]))
        users.write_text(f'"{user}" "{password}"\n')
        account = unprivileged()  # PgBouncer refuses to run as root
        give(config.parent, account)
        with _running(PGBOUNCER, [config], config.parent, pooler.port, account):
            yield pooler


@contextmanager
def running_pgpool(primary, standby, user, password):
    """Yields the port of a Pgpool-II that sends every query that it may balance to the standby."""
    with tempfile.TemporaryDirectory(prefix="pgpool-") as name:
        folder, (port, control_port) = Path(name), free_ports(2)
        settings = {
            "backend_clustering_mode": "streaming_replication",
            "port": port,
            "pcp_port": control_port,
            "pid_file_name": folder / "pid",
            "num_init_children": 14,
            "sr_check_user": user,
            "sr_check_password": password,
            **dict.fromkeys(("listen_addresses", "pcp_listen_addresses"), HOST),
            **dict.fromkeys(("socket_dir", "pcp_socket_dir", "logdir"), folder),
        }
        for index, backend in enumerate((primary, standby)):
            values = {"hostname": HOST, "port": backend, "weight": index}
            settings |= {f"backend_{key}{index}": value for key, value in values.items()}
        config, admins = folder / "pgpool.conf", folder / "pcp.conf"
        config.write_text("".join(f"{key} = '{value}'\n" for key, value in settings.items()))
        admins.touch()
        (folder / "pool_passwd").write_text(f"{user}:TEXT{password}\n")
        with _running(PGPOOL, ["-n", "-f", config, "-F", admins], folder, port) as child:
            try:
                yield port
            finally:
                child.send_signal(signal.SIGINT)  # also ends its workers, and frees shared memory
                child.wait(TIMEOUT_S)


@contextmanager
def _running(names, arguments, folder, port, account=None):
    program, log = next(filter(None, map(shutil.which, names))), folder / "log"
    child = processes.spawn([program, *map(str, arguments)], os.environ, log, account=account)

    def is_listening():
        assert child.poll() is None, f"{program} has exited:\n{log.read_text()}"
        # A connection would reach a backend, which logs it or counts it as an error.
        sockets = psutil.Process(child.pid).net_connections()
        return any(bound.laddr.port == port for bound in sockets if bound.status == "LISTEN")

    try:
        wait_for(is_listening, f"{program} to listen")
        yield child
    finally:
        child.kill()
        child.wait()
        sys.stdout.write(processes.tail(log))  # pytest shows it if the test fails
