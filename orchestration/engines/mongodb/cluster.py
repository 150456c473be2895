"""MongoDB: a local replica set, or an existing one.

Clients specify with each write how many members must acknowledge it, so no setting is changed. The
members elect their primary. A member that rejoins with writes that the others lack rolls them back.
"""

import secrets
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from copy import replace
from datetime import UTC, datetime
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, ClassVar
from urllib.parse import urlencode, urlsplit

from orchestration.engines.base.attached import AttachedCluster, Replica
from orchestration.engines.base.cluster import by_location
from orchestration.engines.base.connections import ConnectedCluster, close_all
from orchestration.engines.base.local import ElectingCluster
from orchestration.engines.base.ownership import write_secret
from orchestration.engines.interface.probe import TABLE_PREFIX
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.server import Server
from orchestration.engines.interface.status import FollowerPosition, Positions, Quorum, Written
from orchestration.engines.mongodb import MONGODB, runbook
from orchestration.engines.mongodb.address import ConnectionString, w_of
from orchestration.engines.mongodb.client import create_client, find_primary, translated_errors
from orchestration.engines.mongodb.privileges import grant, missing_roles
from orchestration.engines.mongodb.revealed import reveal
from orchestration.engines.mongodb.server import server_from
from orchestration.errors import ClusterError, RefusedError, UsageError
from orchestration.load.connections.mongodb import (
    CLIENT_ADDRESS_TAG,
    CONNECT_TIMEOUT_MS,
    DATABASE,
    NO_RETRIES,
    UNAUTHORIZED,
    reply_of,
)
from orchestration.system.network import HOST
from orchestration.system.polling import wait_until
from orchestration.text import count

if TYPE_CHECKING:
    from pymongo import MongoClient

COLLECTION = "kv"
# Our own writes wait for no secondary. By default, they would wait for a majority.
ALONE = {"writeConcern": {"w": 1}}
# For each option, the only value that the load honors, and why.
REPLACED_OPTIONS = {
    "readPreference": ("primary", "--read-from selects the members"),
    **dict.fromkeys(NO_RETRIES, ("false", "a retry would hide an error")),
}
COMPARISON_HINT = "To compare w=1 with w=majority, use sweep with --ack majority."
PRIMARY, SECONDARY = 1, 2  # states of a member


class MongoServers(ConnectedCluster["MongoClient[Any]"]):
    """Commands that local and existing MongoDB replica sets share."""

    connect_timeout_ms: ClassVar[int] = CONNECT_TIMEOUT_MS

    def positions(self) -> Positions:
        """The time in ms, by the primary's clock, of the last write applied by each member."""
        members = self._status(self.leader_url)["members"]
        applied_ms = {
            member["name"]: _applied_ms(member)
            for member in members
            if member["stateStr"] != "ARBITER"
        }
        (own_name,) = (member["name"] for member in members if member.get("self"))
        leader = applied_ms.pop(own_name) or 0
        return Positions(leader, tuple(FollowerPosition(*pair) for pair in applied_ms.items()))

    def written(self) -> Written:
        """The writes to our collection since the primary started."""
        with self._client(self.leader_url) as client:
            (stats,) = client[DATABASE][COLLECTION].aggregate(
                [{"$collStats": {"latencyStats": {}}}]
            )
        start = self._ask(self.leader_url, {"hello": 1})["topologyVersion"]["processId"]
        return Written(str(start), stats["latencyStats"]["writes"]["ops"])

    def check(self) -> None:
        self._ask(self.leader_url, {"ping": 1})

    def contents(self, url: str) -> Mapping[str, str]:
        with self._client(url) as client:
            return {
                document["_id"]: document["value"]
                for document in client[DATABASE][COLLECTION].find()
            }

    def make_place(self) -> None:
        create = partial(self._ask, self.leader_url, {"create": COLLECTION, **ALONE}, DATABASE)
        try:
            create()
        except ClusterError:
            # The server may still be executing it, and could finish only after the cleanup.
            with suppress(ClusterError):
                create()
            raise

    def _status(self, url: str) -> dict[str, Any]:
        return self._ask(url, {"replSetGetStatus": 1})

    def _ask(self, url: str, command: dict[str, Any], database: str = "admin") -> dict[str, Any]:
        with self._client(url) as client:
            return dict(client[database].command(command))

    @contextmanager
    def _client(self, url: str, secret: str = "") -> Iterator[MongoClient[Any]]:
        """The client of a member; its errors become a ClusterError."""
        self.refuse_if_frozen(url)
        try:
            with translated_errors(url):
                if url not in self._connections:
                    self._connections[url] = create_client(
                        url, secret or self.secret, self.connect_timeout_ms, is_direct=True
                    )
                yield self._connections[url]
        except RefusedError as error:
            # A login that was made during the member's startup can be lost.
            if reply_of(error.__cause__).get("code") == UNAUTHORIZED:
                self._forget(url)
            raise


def _applied_ms(member: Mapping[str, Any]) -> int | None:
    if member["state"] not in {PRIMARY, SECONDARY}:
        return None
    applied_at: datetime = member["lastAppliedWallTime"]
    return round(1_000 * applied_at.replace(tzinfo=UTC).timestamp())


# --------------------------------------------------------------------------------------------------
# MongoDB on this machine.

USER = "quorumeter"
# Members log in to each other under this name, with the key as their password.
SYSTEM_URL = "mongodb://__system@{address}/?authSource=local"
HEARTBEATS = 5  # per election timeout, as in the default configuration


class MongoCluster(MongoServers, ElectingCluster):
    """Members on this machine; the first member is the initial primary."""

    stop_signal = "SIGKILL"  # a clean shutdown waits 15 s for clients
    connect_timeout_ms = 1_000  # a killed member must not delay polling the others

    def launch(self, ports: Sequence[int]) -> None:
        self._key, self._is_set_up = secrets.token_hex(16), False
        self._hosts = [self.address_of(index, port) for index, port in enumerate(ports)]
        key_file = write_secret(self.home / "key", self._key, self.account)
        concern = runbook.parameters(self.policy(0))
        if concern["w"] != "majority":
            del concern["w"]  # it changes from trial to trial, so the load generator adds it
        for index, port in enumerate(ports):
            (folder := self.home / self.name_of(index)).mkdir()
            options = {
                "replSet": DATABASE,
                "dbpath": folder,
                "bind_ip": HOST,
                "port": port,
                "keyFile": key_file,
                "oplogSize": 1_024,  # MB; by default a twentieth of the disk
                "slowms": 60_000,  # otherwise a busy member logs every write
                "wiredTigerCacheSizeGB": 0.25,
                "setParameter": "enableLocalhostAuthBypass=false",
            }
            words = [f"--{name}={value}" for name, value in options.items()]
            if sys.platform != "win32":  # there, the option does not exist
                words.append("--nounixsocket")
            url = f"mongodb://{USER}@{HOST}:{port}/?{urlencode(concern)}"
            self.spawn([self.program, *words, "--quiet"], url)

    def is_ready(self) -> bool:
        """Whether the primary sees all others as secondaries that have a write from its term."""
        if not self._is_set_up and not self._set_up():
            return False
        statuses = {node.url: self._status(node.url) for node in self.nodes}
        leaders = [url for url, status in statuses.items() if status["myState"] == PRIMARY]
        if len(leaders) != 1:
            return False
        self.lead(leaders[0])
        primary = statuses.pop(self.leader_url)
        wanted = SECONDARY, primary["term"]
        secondaries = sum(member["state"] == SECONDARY for member in primary["members"])
        return secondaries == len(statuses) and all(
            (status["myState"], status["optimes"]["appliedOpTime"]["t"]) == wanted
            for status in statuses.values()
        )

    def _set_up(self) -> bool:
        """Run the next step of creating the replica set and our user; return whether it is done."""
        addresses = [urlsplit(node.url).netloc.partition("@")[2] for node in self.nodes]
        urls = [SYSTEM_URL.format(address=address) for address in addresses]
        hellos = []
        for url in urls:
            with self._client(url, self._key) as client:
                hellos.append(client.admin.command("hello"))
        if "setName" not in hellos[0]:
            self._ask(urls[0], {"replSetInitiate": self._config(addresses)})
        elif not hellos[0]["isWritablePrimary"]:
            self._ask(urls[0], {"replSetStepUp": 1})  # without waiting for the election timeout
        elif all(hello["secondary"] for hello in hellos[1:]):
            everywhere = {"writeConcern": {"w": len(urls)}}
            self._ask(urls[0], {"create": COLLECTION}, DATABASE)
            # On a busy machine, an earlier attempt may have timed out after creating the user.
            exists = self._ask(urls[0], {"usersInfo": USER})["users"]
            command = "updateUser" if exists else "createUser"
            self._ask(urls[0], {command: USER, "pwd": self.secret, "roles": ["root"], **everywhere})
            self._is_set_up = True
            close_all(self._connections)
        return self._is_set_up

    def _config(self, addresses: Sequence[str]) -> dict[str, Any]:
        timeout_ms = int(self.setting("electionTimeoutMillis"))
        members = [
            {"_id": index, "host": host, "tags": {CLIENT_ADDRESS_TAG: address}}
            for index, (host, address) in enumerate(zip(self._hosts, addresses, strict=True))
        ]
        settings = {
            "electionTimeoutMillis": timeout_ms,
            "heartbeatIntervalMillis": timeout_ms // HEARTBEATS,
            "chainingAllowed": False,  # a secondary must not replicate from another, over two links
        }
        return {"_id": DATABASE, "members": members, "settings": settings}

    def leads(self, url: str) -> bool:
        return bool(self._ask(url, {"hello": 1})["isWritablePrimary"])

    def set_quorum(self, k: int) -> None:
        """Also find the primary. With a member down, the others may be unable to elect one."""
        super().set_quorum(k)
        urls = [self.leader_url, *(node.url for node in self.nodes)]
        wait_until(lambda: self.is_degraded() or self.has_leader(urls), "there is no primary")

    def quorum(self) -> Quorum:
        if self.spec.ack != "majority":
            return super().quorum()
        (k,) = MONGODB.quorums(self.spec.followers, ["majority"])
        return Quorum(k, self.spec.followers, is_fixed=True)

    def positions(self) -> Positions:
        names = dict(zip(self._hosts, (node.node_id for node in self.nodes), strict=True))
        leader, followers = super().positions()
        return Positions(
            leader, tuple(follower._replace(name=names[follower.name]) for follower in followers)
        )


# --------------------------------------------------------------------------------------------------
# An existing replica set.


class AttachedMongo(MongoServers, AttachedCluster):
    """An existing replica set. The URL has the write concern, apart from what k changes."""

    place = "the database quorumeter"

    @cached_property
    def leader_url(self) -> str:
        """The primary at the first use, so that the load and the commands go to one server."""
        return find_primary(self.location.url, self.secret)

    @property
    def journal_key(self) -> str:
        """The address with its seeds in order, because the collection outlives a failover."""
        hosts = ConnectionString.split(self.location.url).hosts
        return self.location.url.replace(hosts, ",".join(sorted(hosts.split(","))), 1)

    def server_at(self, url: str) -> Server:
        return server_from(self._ask(url, {"hello": 1}), url)

    def has_place(self) -> bool:
        with self._client(self.leader_url) as client:
            names = client[DATABASE].list_collection_names()
        return any(not name.startswith(TABLE_PREFIX) for name in names)  # a drill may be running

    def remove_place(self) -> None:
        """Drop our collection. A database disappears with its last collection."""
        self._ask(self.leader_url, {"drop": COLLECTION, **ALONE}, DATABASE)

    def examine(self) -> None:
        """Name all missing roles at once."""
        command = {"connectionStatus": 1, "showPrivileges": True}
        login = self._ask(self.leader_url, command)["authInfo"]
        # Without a user, any other command fails, unless authentication is disabled.
        if not login["authenticatedUsers"]:
            return
        user = login["authenticatedUsers"][0]
        if roles := missing_roles(login["authenticatedUserPrivileges"]):
            raise RefusedError(
                f"Cannot measure {self.leader_url}: the user lacks privileges. As an "
                f"administrator, run this in mongosh:\n  {grant(user['db'], user['user'], roles)}"
            )

    def quorum(self) -> Quorum:
        """The secondaries; k is 0, since clients send it, unless the URL asks for a majority."""
        hello = self._ask(self.leader_url, {"hello": 1})
        if "setName" not in hello:
            raise ClusterError(
                f"{self.leader_url} is a mongos or a standalone server. Use the URL of the "
                "primary of a replica set."
            )
        if not hello["isWritablePrimary"]:
            role = "an arbiter" if hello.get("arbiterOnly") else "a secondary"
            advice = "The replica set has no primary. Try again after it has elected one."
            if "primary" in hello:
                advice = f"Use the URL of its primary, {hello['primary']}."
            if "primary" in hello and ConnectionString.split(self.location.url).is_direct:
                advice += (
                    f" To find it automatically, pass the URL parameter replicaSet="
                    f"{hello['setName']} without directConnection."
                )
            raise ClusterError(f"{self.leader_url} is {role}. {advice}")
        try:
            status, counted = self._status(self.leader_url), self.counted()
        except RefusedError:
            self.examine()  # its message says what to do
            raise
        followers = sum(m["state"] == SECONDARY and m["name"] in counted for m in status["members"])
        if self.why_fixed():
            k = status["writeMajorityCount"] - 1
            self._refuse_too_few(k, followers)
            return Quorum(k, followers, is_fixed=True)
        return Quorum(0, followers)

    @property
    def _compares_majority(self) -> bool:
        return self.spec.ack == "majority"

    def _majority_quorum(self) -> int:
        k: int = self._status(self.leader_url)["writeMajorityCount"] - 1
        if not k:
            self.refuse_for("the primary alone is a majority. Add a voting secondary")
        self._refuse_too_few(k, self.quorum().followers)
        return k

    def _refuse_too_few(self, k: int, followers: int) -> None:
        if k > followers:
            self.refuse_for(
                f"w=majority waits for {count(k, 'secondary')}, but the run can count on "
                f"{followers}. Start those that are down, or include excluded ones with --replica"
            )

    def only_quorums(self) -> tuple[int, ...]:
        return (0, self._majority_quorum()) if self._compares_majority else ()

    def set_quorum(self, k: int) -> None:
        super().set_quorum(k)
        if self._compares_majority:
            # The load generator sends w = k + 1 unless its URL has w=majority.
            address = ConnectionString.split(self.leader_url)
            self.leader_url = address.with_options({"w": w_of(k, self.spec.ack)})

    def declared_quorum(self) -> int:
        w = ConnectionString.split(self.location.url).options.get("w")
        if w not in {"1", "majority"}:
            raise UsageError(
                "--set-quorum must restore your application's write concern, which Quorumeter "
                "cannot see. State it in the URL of --attach, as w=1 or w=majority."
            )
        return self._majority_quorum() if w == "majority" else 0

    def client_waits(self) -> int:
        metrics = self._ask(self.leader_url, {"serverStatus": 1})["metrics"]
        return int(metrics["getLastError"]["wtime"]["num"])

    def replicas(self) -> list[Replica]:
        configs, status = self._configs(), self._status(self.leader_url)
        secondaries = [configs[m["name"]] for m in status["members"] if m["state"] == SECONDARY]
        # If the others are too few for the URL's w=majority, writes wait for unfit members too.
        fit = sum(not _why_unfit(member) for member in secondaries)
        needs_voters = self.why_fixed() and fit < status["writeMajorityCount"] - 1
        return [
            Replica(member["host"], "" if needs_voters and member["votes"] else _why_unfit(member))
            for member in secondaries
        ]

    def _configs(self) -> dict[str, Any]:
        members = self._ask(self.leader_url, {"replSetGetConfig": 1})["config"]["members"]
        return {member["host"]: member for member in members}

    def caveats(self) -> list[str]:
        sentences = []
        if self.leader_url != self.location.url:
            sentences.append(
                f"{ConnectionString.split(self.leader_url).hosts} is the current primary of "
                f"{self.location.url}. The load does not follow a failover."
            )
        options = ConnectionString.split(self.leader_url).options
        sentences += [
            f"The load does not use the URL's {name}, because {reason}."
            for name, (honored, reason) in REPLACED_OPTIONS.items()
            if options.get(name.lower(), honored) != honored
        ]
        if self._compares_majority:
            sentences.append(f"k=0 stands for w=1, and k={self._majority_quorum()} for w=majority.")
        elif not self.why_fixed():
            sentences.append(f"Each trial sets w = k + 1. {COMPARISON_HINT}")
        if len(self.replicas()) > len(self.counted()):
            sentences.append(
                "With a numeric w, any secondary can acknowledge a write, even an excluded one."
            )
        return sentences

    def positions(self) -> Positions:
        positions = super().positions()
        if not self.is_in_run:
            return positions
        counted = self.counted()
        followers = (follower for follower in positions.followers if follower.name in counted)
        return positions._replace(followers=tuple(followers))

    def revealed(self) -> Revealed:
        """Each trial sends its own w, unless the URL fixes it."""
        address = ConnectionString.split(self.location.url)
        revealed = reveal(lambda name: self._ask(self.leader_url, {name: 1}), address)
        return revealed if self.why_fixed() else replace(revealed, quorum=None)

    def why_fixed(self) -> str:
        is_fixed = not self._compares_majority and self.ack() == "majority"
        return "the URL specifies w=majority" if is_fixed else ""

    def how_to_vary(self) -> str:
        return COMPARISON_HINT

    def ack(self) -> str:
        with self._client(self.leader_url) as client:
            concern = client.write_concern.document
        if self._compares_majority or concern.get("w") == "majority":
            return "majority"
        return "fsync" if concern.get("j") else "memory"

    def by_hand(self, setting: Mapping[str, str]) -> str:
        del setting
        return f'db.getSiblingDB("{DATABASE}").{COLLECTION}.drop()'

    def reconnect(self) -> None:
        self.disconnect()
        # After a failover, only the new primary can drop the collection.
        with suppress(ClusterError):
            self.leader_url = find_primary(self.location.url, self.secret)


def _why_unfit(member: Mapping[str, Any]) -> str:
    if delay_s := member.get("secondaryDelaySecs") or member.get("slaveDelay"):
        return f"it is delayed by {delay_s} s"
    return "" if member["priority"] else "its priority is 0, so it cannot become the primary"


create_cluster = by_location(MongoCluster, AttachedMongo)
