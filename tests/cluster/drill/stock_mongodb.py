"""A replica set of three members without authentication, built without Quorumeter."""

import subprocess
from contextlib import suppress

import pymongo

from orchestration.system.network import HOST, free_ports
from tests.cluster.drill.drills import wait_for


class Members:
    """Use it with `contextlib.closing`. `public_port` maps a port to that in the configuration."""

    def __init__(self, program, folder, public_port=lambda port: port):
        self._program, self._folder, self._processes = program, folder, {}
        self.ports = free_ports(3)
        self._hosts = [f"{HOST}:{public_port(port)}" for port in self.ports]
        self.url = f"mongodb://{','.join(self._hosts)}/shop?replicaSet=rs0"
        self.clients = {
            port: pymongo.MongoClient(
                HOST, port, directConnection=True, serverSelectionTimeoutMS=2_000
            )
            for port in self.ports
        }

    def start(self, arbiters=0, **settings):
        for port in self.ports:
            self.boot(port)
        wait_for(lambda: all(map(self._hello, self.ports)), "the servers")
        members = [
            {"_id": index, "host": host, "arbiterOnly": index >= len(self.ports) - arbiters}
            for index, host in enumerate(self._hosts)
        ]
        config = {"_id": "rs0", "members": members, "settings": settings}
        self.clients[self.ports[0]].admin.command("replSetInitiate", config)
        self.wait_for_replication(len(members) - arbiters)

    def wait_for_replication(self, copies=3):
        def is_replicated():
            client = self.clients[self.primary()]
            concern = pymongo.WriteConcern(w=copies, wtimeout=2_000)
            with suppress(pymongo.errors.PyMongoError):
                client.get_database("shop", write_concern=concern).markers.insert_one({})
                members = client.admin.command("replSetGetStatus")["members"]
                config = client.admin.command("replSetGetConfig", commitmentStatus=True)
                secondaries = sum(member["stateStr"] == "SECONDARY" for member in members)
                return secondaries == copies - 1 and config["commitmentStatus"]
            return False

        # On a busy machine, recovery and rollback after a crash take minutes.
        wait_for(is_replicated, "replication", timeout_s=280)

    def boot(self, port):
        (folder := self._folder / str(port)).mkdir(exist_ok=True)
        options = ["--replSet=rs0", f"--bind_ip={HOST}", f"--port={port}", f"--dbpath={folder}"]
        options += ["--nounixsocket", "--wiredTigerCacheSizeGB=0.25", "--oplogSize=1024"]
        options.append("--setParameter=diagnosticDataCollectionEnabled=false")  # saves CPU time
        with (self._folder / f"{port}.log").open("a") as log:
            self._processes[port] = subprocess.Popen([self._program, *options], stdout=log)

    def crash(self, port):
        process = self._processes.pop(port)
        process.kill()
        process.wait()

    def primary(self):
        """Waits for one, and returns its port."""

        def primaries():
            return [port for port in self._processes if self._hello(port).get("isWritablePrimary")]

        return wait_for(primaries, "a primary")[0]

    def close(self):
        for client in self.clients.values():
            client.close()
        for port in [*self._processes]:
            self.crash(port)

    def _hello(self, port):
        with suppress(pymongo.errors.PyMongoError):
            return self.clients[port].admin.command("hello")
        return {}
