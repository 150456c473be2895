"""PostgreSQL servers with default settings, behind an address that a test can switch."""

import socket
import threading
from contextlib import ExitStack, contextmanager, suppress

from orchestration.engines.base.faults import injection
from orchestration.engines.interface.registry import find
from tests.cluster.drill.drills import running_drill, wait_for
from tests.orchestration.clusters import described
from tests.orchestration.engines.runbooks.stock import HOST, SECRET, StockPostgres


class Forwarder:
    """Forwards each new connection to the port `target`. Open connections stay where they are."""

    def __init__(self, target):
        self.target = target
        self._listener = socket.create_server((HOST, 0))
        self.port = self._listener.getsockname()[1]
        self._sockets, self._is_cut = set(), False
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self):
        """Closes all connections, and refuses new ones."""
        self._is_cut = True
        for connection in [self._listener, *self._sockets]:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self):
        while not self._is_cut:
            with suppress(OSError):
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client):
        with client, suppress(OSError), socket.create_connection((HOST, self.target)) as server:
            self._sockets |= {client, server}
            responses = threading.Thread(target=self._copy, args=(server, client), daemon=True)
            responses.start()
            self._copy(client, server)
            responses.join()
            self._sockets -= {client, server}

    def _copy(self, source, sink):
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := source.recv(65_536)) and not self._is_cut:
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


class Chain(StockPostgres):
    """Server 0 is the primary, and each other server streams from the one before it.

    Attributes:
        links: for each standby, the forwarder that it streams through.
        front: the forwarder at `address`, which initially leads to the primary.
    """

    def launch(self, ports):
        self.links = {index: self.forward(port) for index, port in enumerate(ports[:-1], 1)}
        self.front = self.forward(ports[0])
        super().launch(ports)

    def forward(self, port):
        forwarder = Forwarder(port)
        self.cleanup.callback(forwarder.cut)
        return forwarder

    def link_to_leader(self, index, _leader_port):
        return self.links[index].port

    def _command(self, index, port):
        # A standby that starts before its primary would otherwise wait for 5 s.
        return [*super()._command(index, port), "-c", "wal_retrieve_retry_interval=50ms"]

    def is_ready(self):
        streaming = "SELECT 1 FROM pg_stat_replication WHERE flush_lsn IS NOT NULL"
        if not all(self.query(index - 1, streaming) for index in self.links):
            return False
        self.ensure_table()
        return self.answers(0)

    def query(self, index, statement):
        return self._ask(self.url(index), statement)

    @property
    def address(self):
        return self.url(0).replace(f":{self.port(0)}/", f":{self.front.port}/")

    @property
    def multi_host_address(self):
        hosts = ",".join(f"{HOST}:{self.port(index)}" for index in range(len(self.nodes)))
        address = self.url(0).replace(f"{HOST}:{self.port(0)}", hosts)
        return f"{address}?target_session_attrs=read-write"

    def configure(self, index, name, value):
        self.query(index, f"ALTER SYSTEM SET {name} = '{value}'")
        self.query(index, "SELECT pg_reload_conf()")
        wait_for(lambda: self.query(index, f"SHOW {name}") == [(value,)], f"{name} = {value}")

    def make_synchronous(self):
        self.configure(0, "synchronous_standby_names", f'ANY 1 ("{self.name_of(1)}")')
        states = "SELECT sync_state FROM pg_stat_replication"
        wait_for(lambda: self.query(0, states) == [("quorum",)], "a synchronous standby")

    def crash(self, index):
        self._forget(self.url(index))
        # A frozen server cannot start a process that would escape.
        self.freeze(index)
        super().crash(index)

    def boot(self, index, *, as_standby=False):
        if as_standby:
            (self.home / str(index) / "standby.signal").touch()
        super().boot(index)

    def freeze(self, index):
        # The second time reaches the processes that were started during the first.
        for _ in range(2):
            injection.begin("pause", self, self.nodes[index])

    def thaw(self, index):
        injection.end("pause", self, self.nodes[index])

    def promote_standby(self, index):
        """Promotes a standby, and points the address at it."""
        assert self.query(index, "SELECT pg_promote()") == [(True,)]
        self.front.target = self.port(index)

    def has(self, index, table):
        return self.query(index, f"SELECT to_regclass('{table}')") != [(None,)]

    def rows(self, index, table):
        if not self.has(index, table):
            return set()
        return {number for (number,) in self.query(index, f"SELECT n FROM {table}")}  # noqa: S608

    def wait_for_replication(self, drill, index=1):
        """Waits until a standby has the writes that have been acknowledged so far."""
        drill.wait_for_writes(5)
        numbers = {write["key"] for write in drill.acknowledged()[-5:]}
        wait_for(lambda: numbers <= self.rows(index, drill.table), "replication")

    def drill(self, *arguments):
        variables = {"QUORUMETER_PASSWORD": SECRET}
        return running_drill(self.folder.parent / "drill", *arguments, variables=variables)


@contextmanager
def running_chain(folder, standbys=1):
    spec, context = described(
        "postgres",
        followers=standbys,
        log_dir=folder / "nodes",
        data_dir=folder / "data",
        ack="fsync",
        secret=SECRET,
    )
    servers = Chain(find("postgres"), spec, context)
    with ExitStack() as servers.cleanup:
        servers.cleanup.callback(servers.stop)
        servers.start()
        try:
            yield servers
        finally:
            for index, node in enumerate(servers.nodes):
                if node.process_state == "frozen":
                    servers.thaw(index)


def reported_lost(drill):
    """The numbers that the final check found missing."""
    (check,) = (event for event in drill.lines("events.jsonl") if event.get("is_final"))
    return {number for first, end in check["lost"] for number in range(first, end)}


def unanswered(drill):
    """The writes whose response never arrived."""
    return {write["key"] for write in drill.lines("history.jsonl") if write["outcome"] == "unknown"}


def failovers(drill):
    return [outage for outage in drill.summary["outages"] if outage["new_server"]]
