"""The probe of MongoDB. Each session has its own client, which discovers the members.

Each client has a socket per member. The actions ``find``, ``insert``, ``update`` and
``dropCollection`` are sufficient.

Writes use the URL's write concern, except that ``w=0`` becomes ``w=1``. After a write concern
error, the outcome of a write is unknown. ``readPreference`` and ``readConcernLevel`` apply only to
a reader. ``socketTimeoutMS`` limits the wait for a write, but not for a check. ``retryWrites``,
``retryReads``, pool sizes and other client timeouts except ``connectTimeoutMS`` have no effect.

Without the role ``clusterMonitor``, the default write concern cannot be read. The k of
``w=majority`` then follows from the members that are not hidden, and is unknown if one of them has
priority 0.
"""

import json
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from copy import replace
from typing import Any, Final
from urllib.parse import unquote_plus

import pymongo
from pymongo import errors
from pymongo.server_description import ServerDescription

from orchestration.engines.interface.address import join_host
from orchestration.engines.interface.probe import (
    CONNECT_TIMEOUT_S,
    RESPONSE_TIMEOUT_S,
    TABLE_PREFIX,
    Probe,
    ProbeError,
    Replication,
    ServerInfo,
    Session,
    Symptom,
)
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.server import Server
from orchestration.engines.mongodb import MONGODB
from orchestration.engines.mongodb.address import ConnectionString
from orchestration.engines.mongodb.client import (
    NO_MEMBER,
    TLS_ADVICE,
    create_client,
    reason_of,
    resolve_seeds,
    state_of,
)
from orchestration.engines.mongodb.revealed import W, reveal
from orchestration.engines.mongodb.server import server_from
from orchestration.load.connections.mongodb import (
    DATABASE,
    NO_RETRIES,
    NOT_WRITABLE_PRIMARY,
    had_no_effect,
    reply_of,
)
from orchestration.system.polling import holds_within

_CLOSE_TIMEOUT_S: Final = 1.0
_DISCOVERY_TIMEOUT_S: Final = 1.0
_UNKNOWN_QUORUM: Final = (
    "This user cannot read how many secondaries the drill's writes wait for, so the drill cannot "
    "support a recommendation. Grant it the role clusterMonitor, or add w to a URL that lacks it."
)
_MIN_PAUSE_S: Final = 0.001
# These replace the options of the URL.
_OVERRIDES: Final[Mapping[str, Any]] = {
    **NO_RETRIES,
    "serverSelectionTimeoutMS": 0,  # only the login waits for a member
    "serverMonitoringMode": "poll",  # streaming takes two threads and two sockets per member
    "maxPoolSize": 1,
}
# With the read concern majority, a check would take a write with w=1 for lost until it replicates.
_WRITER_OVERRIDES: Final[Mapping[str, Any]] = {
    "read_preference": pymongo.ReadPreference.PRIMARY,
    "readConcernLevel": "local",
}
# OpenSSL's code. PyMongo keeps only the text of a failed TLS handshake.
_CERTIFICATE_ERROR: Final = "CERTIFICATE_VERIFY_FAILED"
_NAMESPACE_EXISTS: Final = 48
_SYMPTOM_OF_CODE: Final = {
    91: Symptom.REFUSED,  # ShutdownInProgress
    11_600: Symptom.REFUSED,  # InterruptedAtShutdown
    189: Symptom.READ_ONLY,  # PrimarySteppedDown
    11_602: Symptom.READ_ONLY,  # InterruptedDueToReplStateChange
    NOT_WRITABLE_PRIMARY: Symptom.READ_ONLY,
}


class MongoSession:
    def __init__(
        self, client: pymongo.MongoClient[Any], parts: ConnectionString, table: str
    ) -> None:
        self._client, self._parts = client, parts
        concern = client.write_concern
        self._collection = client.get_database(
            _database_of(parts),
            write_concern=concern if concern.acknowledged else pymongo.WriteConcern(w=1),
        )[table]
        self.identity, self._election_id = Server(), None

    def log_in(self, *, for_writes: bool) -> list[str]:
        """Return the members that can become the primary."""
        with _probe_errors(self._client, is_definite=True):
            waited_s = self._wait_for_member()
            with pymongo.timeout(max(CONNECT_TIMEOUT_S - waited_s, _MIN_PAUSE_S)):
                hello = self._identify()
            if "setName" not in hello and not hello.get("isreplicaset"):
                detail = "the server is a mongos or a standalone server, and not in a replica set"
                raise ProbeError(Symptom.ERROR, detail, is_definite=True)
            if hello["isWritablePrimary"] or (hello["secondary"] and not for_writes):
                return list(hello["hosts"])
            if hello["secondary"]:
                detail = f"{self.identity.name} is a secondary"
                if self._parts.is_direct:
                    detail += (
                        f". To find the primary, pass the URL parameter replicaSet="
                        f"{hello['setName']} without directConnection"
                    )
                raise ProbeError(Symptom.READ_ONLY, detail, is_definite=True)
            detail = f"{self.identity.name} is neither the primary nor a secondary"
            raise ProbeError(Symptom.REFUSED, detail, is_definite=True)

    def describe(self) -> ServerInfo:
        with _probe_errors(self._client):
            version = self._command("buildInfo")["version"]
            revealed = self._reveal()
            w = revealed.settings.get(W)
            if w == "0":
                w = "1"
            notes = [f"write concern {self._write_concern(w)}"]
            if self._parts.options.get("retrywrites") != "false":
                notes.append("retryWrites is turned off, because a retry would hide an error")
            if self._parts.is_direct:
                notes.append("only the URL's host is used, without discovery of other members")
        # The primary alone may satisfy a custom write concern.
        replication: Replication | None = None
        if w == "majority" or revealed.quorum is not None:
            replication = "asynchronous" if revealed.quorum == 0 else "synchronous"
        return ServerInfo(
            MONGODB.name,
            f"MongoDB {version}",
            "; ".join(notes),
            replication=replication,
            revealed=revealed,
            caveat=_UNKNOWN_QUORUM if w in {None, "majority"} and revealed.quorum is None else "",
            client_setting="the server's default w" if w is None else f"w={w}",
        )

    def why_unsafe(self, _planned_bytes: int, /) -> str:
        return ""

    def create(self) -> None:
        # MongoDB applies a command even if its write concern can never be met. An update that
        # matches nothing reveals that before there is a collection to leave behind.
        with _probe_errors(self._client, is_definite=True):
            self._collection.replace_one({"_id": -1}, {})
        with _probe_errors(self._client):
            try:
                self._collection.database.create_collection(
                    self._collection.name, check_exists=False
                )
            except errors.OperationFailure as error:
                if error.code != _NAMESPACE_EXISTS:
                    raise

    def write(self, number: int) -> None:
        with _probe_errors(self._client):
            reply = self._collection.replace_one({"_id": number}, {}, upsert=True).raw_result
        # The client reconnects silently. Behind a load balancer, even the address stays the same.
        if reply and reply.get("electionId") != self._election_id:
            with _probe_errors(self._client, is_definite=False):
                self._identify()

    def read(self, first: int, end: int) -> Collection[int]:
        with _probe_errors(self._client):
            query = {"_id": {"$gte": first, "$lt": end}}
            cursor = self._collection.find(query, batch_size=end - first + 1)
            numbers = {document["_id"] for document in cursor}
        if cursor.address and not self._parts.is_direct:
            # A read preference chooses a member for each read.
            member = self._client.topology_description.server_descriptions().get(cursor.address)
            if member and member.is_server_type_known:
                self.identity = server_from(_last_hello(member), join_host(*cursor.address))
        return numbers

    def drill_tables(self) -> Collection[str]:
        with _probe_errors(self._client):
            query = {"name": {"$regex": f"^{TABLE_PREFIX}"}}
            return self._collection.database.list_collection_names(filter=query)

    def drop(self) -> None:
        with _probe_errors(self._client):
            self._collection.drop()

    def close(self) -> None:
        # The client first ends its sessions on a member, which may never respond.
        with suppress(Exception), pymongo.timeout(_CLOSE_TIMEOUT_S):
            self._client.close()

    def _wait_for_member(self) -> float:
        """Wait for a suitable member, and return how much of the timeout that has used.

        Unlike PyMongo, give up once every member has responded. Attempts would otherwise pile up
        during an election, and its last seconds would look like a timeout.

        Only the planned pauses count toward the timeout. Other threads ask the members, and cannot
        do so while this process collects garbage or waits for a core.
        """
        waited_s = 0.0
        while True:
            topology = self._client.topology_description
            if topology.has_readable_server(self._client.read_preference):
                return waited_s
            members = topology.server_descriptions().values()
            if waited_s > CONNECT_TIMEOUT_S or all(map(_has_responded, members)):
                raise _error_of_members(self._client, members)
            time.sleep(pause_s := max(waited_s / 10, _MIN_PAUSE_S))
            waited_s += pause_s

    def _identify(self) -> Mapping[str, Any]:
        hello = self._command("hello")
        self.identity = server_from(hello, self._parts.hosts)
        self._election_id = hello.get("electionId")
        return hello

    def _write_concern(self, w: object) -> str:
        concern = self._client.write_concern.document
        if concern.get("w") == 0:
            return "w=1 in place of w=0, which acknowledges nothing"
        text = f"w={w}" if "w" in concern else f"w={w} by the server's default"
        if w is None:
            text = "with the server's default w, which this user cannot read"
        names = {"j": "journal", "wtimeout": "wtimeoutMS"}
        others = [f"{names[key]}={json.dumps(concern[key])}" for key in names if key in concern]
        return ", ".join([text, *others])

    def _reveal(self) -> Revealed:
        revealed = reveal(_probe_errors()(self._command), self._parts)
        if revealed.followers is not None or self._parts.is_direct:
            return revealed

        def have_all_responded() -> bool:
            members = self._client.topology_description.server_descriptions().values()
            return all(map(_has_responded, members))

        holds_within(_DISCOVERY_TIMEOUT_S, have_all_responded)
        # A secondary that this machine cannot reach may still replicate, so 0 would prove nothing.
        return replace(revealed, followers=len(self._client.secondaries) or None)

    def _command(self, name: str) -> Mapping[str, Any]:
        return self._client.admin.command(name, read_preference=self._client.read_preference)


def _last_hello(member: ServerDescription) -> dict[str, Any]:
    """Return what the client remembers of a member's last heartbeat."""
    return {
        "me": join_host(*member.me) if member.me else "",
        "isWritablePrimary": member.is_writable,
        "secondary": member.server_type_name == "RSSecondary",
        "topologyVersion": member.topology_version or {},
    }


def _has_responded(member: ServerDescription) -> bool:
    return member.is_server_type_known or member.error is not None


def _error_of_members(
    client: pymongo.MongoClient[Any], members: Collection[ServerDescription]
) -> ProbeError:
    needs_primary = client.read_preference == pymongo.ReadPreference.PRIMARY
    unfit = "is not the primary" if needs_primary else "does not match the read preference"
    detail = "; ".join(sorted(state_of(member, unfit) for member in members)) or NO_MEMBER
    symptom = Symptom.first_of(map(_symptom_of_member, members))
    if _CERTIFICATE_ERROR in detail:
        symptom, detail = Symptom.ERROR, f"{detail}. {TLS_ADVICE}"
    return ProbeError(symptom, detail, is_definite=True)


def _symptom_of_member(member: ServerDescription) -> Symptom:
    if member.error is not None:
        return _symptom_of(member.error)
    if not member.is_server_type_known:
        return Symptom.TIMED_OUT
    is_healthy = member.server_type_name in {"RSSecondary", "RSArbiter"}
    return Symptom.READ_ONLY if is_healthy else Symptom.REFUSED


def _symptom_of(error: Exception) -> Symptom:
    if isinstance(error, errors.PyMongoError) and error.timeout:
        return Symptom.TIMED_OUT
    otherwise = Symptom.REFUSED if isinstance(error, errors.ConnectionFailure) else Symptom.ERROR
    return _SYMPTOM_OF_CODE.get(reply_of(error).get("code", 0), otherwise)


@contextmanager
def _probe_errors(
    client: pymongo.MongoClient[Any] | None = None, *, is_definite: bool | None = None
) -> Iterator[None]:
    """Raise any error as a `ProbeError`. By default, the error decides whether that is definite."""
    try:
        yield
    except ProbeError:
        raise
    except Exception as error:  # PyMongo also lets errors of DNS, TLS, BSON and threads escape
        reply = reply_of(error)
        problem = ProbeError(
            _symptom_of(error),
            reply.get("errmsg") or reason_of(error),
            is_definite=had_no_effect(error),
        )
        if client is not None and isinstance(error, errors.ConnectionFailure) and not reply:
            members = client.topology_description.server_descriptions().values()
            is_unsent = isinstance(error, errors.ServerSelectionTimeoutError)
            # The client cancels its operations on a member whose heartbeat has timed out.
            if is_unsent or any(isinstance(peer.error, errors.NetworkTimeout) for peer in members):
                problem = _error_of_members(client, members)
                problem.is_definite = is_unsent
        if is_definite is not None:
            problem.is_definite = is_definite
        raise problem from error


def _database_of(parts: ConnectionString) -> str:
    # As in PyMongo, the path can also name a collection.
    return unquote_plus(parts.database).partition(".")[0] or DATABASE


class MongoProbe(Probe):
    bytes_per_write = 40
    is_created_by_writes = True

    def __init__(self, url: str, secret: str, table: str) -> None:
        super().__init__(url, secret, table)
        self._parts = ConnectionString.split(url)
        self.follows_leader = not self._parts.is_direct
        database = _database_of(self._parts)
        self.place = f"the collection {database}.{table}"
        self.by_hand = f"db.getSiblingDB({json.dumps(database)}).{table}.drop()"
        # A running application knows these too, so it outlives the failure of all of its seeds.
        self._members: list[str] = []

    def connect(self, *, for_writes: bool) -> Session:
        return self._connect(RESPONSE_TIMEOUT_S, for_writes=for_writes)

    def connect_as_application(self) -> Session:
        timeout_s = float(self._parts.options.get("sockettimeoutms", 0)) / 1_000
        return self._connect(timeout_s or RESPONSE_TIMEOUT_S, for_writes=True)

    def _connect(self, timeout_s: float, *, for_writes: bool) -> Session:
        is_direct = self._parts.is_direct
        overrides = {**_OVERRIDES, **(_WRITER_OVERRIDES if for_writes else {})}
        overrides["socketTimeoutMS"] = timeout_s * 1_000
        with _probe_errors(is_definite=True):
            url = self.url if is_direct else self._seed_list()
            client = create_client(url, self.secret, 0, is_direct=is_direct, **overrides)
            session = MongoSession(client, self._parts, self.table)
        try:
            self._members = session.log_in(for_writes=for_writes)
        except ProbeError:
            session.close()
            raise
        return session

    def _seed_list(self) -> str:
        """A client that resolved an SRV name itself would leave a thread behind for 10 s."""
        seeds = resolve_seeds(self.url, CONNECT_TIMEOUT_S)
        return seeds.with_hosts(",".join([seeds.hosts, *self._members]), {})


PROBE = MongoProbe
