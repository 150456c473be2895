"""A leader (0) and a follower (1) of each engine that has drills, with the same operations."""

from contextlib import closing

from orchestration.system.network import HOST
from tests.cluster.drill import advice, stock_mongodb, stock_valkey
from tests.cluster.drill.drills import wait_for
from tests.cluster.drill.stock_postgres import running_chain
from tests.cluster.nodes import http_client
from tests.features import require_disk
from tests.orchestration.engines.runbooks.stock import SECRET, stock_servers


class Pair:
    secret = ""

    def second_address(self):
        """An address of the leader that bypasses the test's proxy."""
        return self.url(self.ports[0])

    def crash(self, index):
        self.servers.crash(index)

    def boot(self, index):
        self.servers.boot(index)

    def revive_as_leader(self):
        """Starts the former leader, which does not learn of its successor."""
        self.boot(0)


class Postgres(Pair):
    secret = SECRET

    def __init__(self, _engine, _request, folder, stack):
        servers = self.servers = stack.enter_context(running_chain(folder))
        self.ports = [servers.port(0), servers.port(1)]
        servers.query(0, f"CREATE USER app PASSWORD '{SECRET}'; {advice.POSTGRES_PRIVILEGES}")
        servers._commands[0] = [*servers._commands[0], "-k", servers.home]
        servers.reboot(0)

    def url(self, port):
        return f"postgresql://app@{HOST}:{port}/postgres"

    def second_address(self):
        return f"postgresql://app@/postgres?port={self.ports[0]}&host={self.servers.home}"

    def promote(self, index):
        self.servers.promote_standby(index)


class Mysql(Pair):
    secret = SECRET

    def __init__(self, engine, _request, folder, stack):
        servers = self.servers = stack.enter_context(stock_servers(engine, folder, followers=1))
        self.ports = [servers.port(0), servers.port(1)]
        account = f"CREATE USER app IDENTIFIED BY '{SECRET}'; {advice.MYSQL_PRIVILEGES}"
        servers.sql(0, f"{account}; CREATE DATABASE shop")
        wait_for(lambda: ["shop"] in servers.sql(1, "SHOW DATABASES"), "replication")

    def url(self, port):
        return f"mysql://app@{HOST}:{port}/shop"

    def promote(self, index):
        self.servers.sql(index, "STOP REPLICA; RESET REPLICA ALL; SET GLOBAL read_only = OFF")


class Valkey(Pair):
    def __init__(self, engine, request, folder, stack):
        servers = stock_valkey.Servers(request.getfixturevalue("require_server"), folder, stack)
        leader = servers.start("appendonly yes", "appendfsync always", engine=engine)
        self.nodes = [leader, servers.start(f"replicaof {HOST} {leader.port}", engine=engine)]
        self.ports = [node.port for node in self.nodes]

    def url(self, port):
        return f"redis://{HOST}:{port}"

    def crash(self, index):
        self.nodes[index].crash()

    def boot(self, index):
        self.nodes[index].boot()

    def promote(self, index):
        self.nodes[index].ask("REPLICAOF NO ONE")


class Mongodb(Pair):
    """The follower has no vote, so the leader is elected again after its restart."""

    def __init__(self, engine, request, folder, stack):
        program = request.getfixturevalue("require_server")(engine)
        self.servers = stack.enter_context(closing(stock_mongodb.Members(program, folder)))
        self.ports = self.servers.ports[:2]
        self.boot(0)
        self.boot(1)
        members = [self._member(0), self._member(1) | {"votes": 0, "priority": 0}]
        self._command(0, "replSetInitiate", {"_id": "rs0", "members": members})
        self._wait_for(0, "isWritablePrimary")
        self._wait_for(1, "secondary")

    def url(self, port):
        return f"mongodb://{HOST}:{port}/shop?directConnection=true"

    def crash(self, index):
        self.servers.crash(self.ports[index])

    def boot(self, index):
        self.servers.boot(self.ports[index])
        self._wait_for(index, "ok")

    def promote(self, index):
        config = {"_id": "rs0", "version": 100, "members": [self._member(index)]}
        self._command(index, "replSetReconfig", config, force=True)
        self._wait_for(index, "isWritablePrimary")

    def revive_as_leader(self):
        self.crash(1)
        self.boot(0)
        self._wait_for(0, "isWritablePrimary")
        self.promote(0)
        self.boot(1)
        self._wait_for(1, "isWritablePrimary")

    def _member(self, index):
        return {"_id": index, "host": f"{HOST}:{self.ports[index]}"}

    def _command(self, index, *command, **options):
        self.servers.clients[self.ports[index]].admin.command(*command, **options)

    def _wait_for(self, index, state):
        wait_for(lambda: self.servers._hello(self.ports[index]).get(state), state)


class Kv(Pair):
    def __init__(self, _engine, request, folder, _stack):
        require_disk()
        cluster = self.cluster = request.getfixturevalue("make_cluster")(1, 0)
        cluster.stop()
        cluster.client = http_client(timeout_s=20)
        self.names, self.nodes = [*cluster.nodes], [*cluster.nodes.values()]
        for name, node in cluster.nodes.items():
            node.environment["DATA_DIR"] = str(folder / name)
        cluster.start(*self.names)
        cluster.wait_connected()
        self.ports = [int(node.environment["PORT"]) for node in self.nodes]

    def url(self, port):
        return f"http://{HOST}:{port}"

    def crash(self, index):
        self.nodes[index].kill()

    def boot(self, index):
        self.cluster.start(self.names[index])

    def promote(self, index):
        self._post(index, "promote", force=True, members=[self.nodes[index].url])

    def revive_as_leader(self):
        self._post(1, "isolation", isolated=True)
        self.boot(0)
        self.promote(0)

    def _post(self, index, path, **body):
        response = self.cluster.client.post(f"{self.nodes[index].url}/admin/{path}", json=body)
        assert response.is_success, response.text


PAIRS = {
    "kv": Kv,
    "postgres": Postgres,
    "mariadb": Mysql,
    "mysql": Mysql,
    "mongodb": Mongodb,
    "valkey": Valkey,
    "redis": Valkey,
}
