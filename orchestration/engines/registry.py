"""The engines (stores) that can be measured, and what each supports, as plain data.

An engine is a replicated store. Adding one takes a module beside this one, which starts it, a
driver of the same name in ``orchestration.load.drivers``, and an entry here. The entries import
no client libraries, so that ``--help`` is fast.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from importlib.util import find_spec
from typing import Final, Literal, get_args

from orchestration.analysis.links import Link
from orchestration.errors import UsageError

Place = Literal["local", "compose", "attached"]
"""Nodes are started as processes of this machine or as containers, or they run already."""
Ack = Literal["memory", "fsync", "apply", "waitaof", "majority", ""]
"""When nodes acknowledge a write; "" for an existing cluster, which has its own setting."""
DelayModel = Literal["independent", "fifo"]
"""With independent delays an entry can overtake another one on its link; with fifo none does."""

DELAY_MODELS: Final[tuple[DelayModel, ...]] = get_args(DelayModel)
DEFAULT_FOLLOWERS: Final = 5
OWN_RULE: Final = "own"
"""The promotion rule of engines whose nodes elect their leader."""
FORCED: Final = "forced"
"""No rule for users: "quorum" without its refusal, though acknowledged writes may be missing."""


@dataclass(frozen=True, slots=True)
class Program:
    """A server's program, and how to get it.

    Attributes:
        name: the name of its file.
        places: glob patterns of its path, for systems that install it outside the PATH.
        package: Debian's package; empty if there is none.
        conda: conda-forge's package; empty if there is none.
        pypi: the package as pip takes it; empty if there is none.
        licence: named beside the packages, if it is not one of free software.
        says: a word in the output of ``--version``, if another program has the same name.
        unless: a word there that only the other program has.
        oldest: the first version that can be measured; empty if all can.
    """

    name: str
    places: tuple[str, ...] = ()
    package: str = ""
    conda: str = ""
    says: str = ""
    oldest: str = ""
    unless: str = ""
    pypi: str = ""
    licence: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Manual:
    """What the operators of an engine have to know about k, in the engine's own words.

    An engine with an `Engine.runbook` needs only ``too_few`` and ``next_leader``.

    Attributes:
        setting: the line that sets k; {names} are the followers that count, and the engine's other
            settings can stand in it, too.
        names: what operators have to put in place of these, as a sentence.
        at_k0: the same for k=0.
        by_ack: the lines beside it, by when nodes acknowledge.
        change: how a running cluster takes another k, as a sentence.
        too_few: what happens while fewer than k followers are up, as a clause.
        next_leader: what makes which node the next leader, as a sentence.
    """

    setting: str = "k = {k}"
    names: str = ""
    at_k0: str = "k = 0"
    by_ack: Mapping[str, str] = field(default_factory=dict)
    change: str = ""
    too_few: str = "writes stop"
    next_leader: str = "Promote the follower that has received most."


@dataclass(frozen=True, slots=True, kw_only=True)
class Engine:
    """What an engine is and can do.

    Attributes:
        name: the value of ``--engine``.
        title: what it is, for ``--help``.
        module: has ``make_cluster``, see `orchestration.engines.cluster`.
        client: the driver in ``orchestration.load.drivers``; empty if it has the engine's name.
        places: where its nodes can run, each with about how many seconds they take to start; the
            first is the default.
        fixed_followers: n, for places where it cannot be chosen.
        schemes: URL schemes of this engine, by which ``--attach`` recognises it.
        axis: what a sweep varies. "k": the write quorum of one cluster. "size": the number of
            members m, of which always a majority acknowledges, so that k = (m - 1) / 2 followers.
        quorum_is_of: where k is set: in the "cluster", or by each "client" with its writes.
        acks: when local nodes can acknowledge a write, each with its meaning as a clause; the first
            is the default.
        largest_k: the largest write quorum that its servers support; 0 is n.
        largest_size: the most members that a cluster can have; 0 is no limit.
        library: the Python package that its client needs, as pip takes it; empty if none.
        waits_for: which followers a write waits for, as a clause; {k} stands for the write quorum.
        promise: what its makers promise for acknowledged writes, in a sentence.
        program: the server's program; our own store has none.
        companions: further programs that its nodes need.
        agent_of: the engine whose servers this one starts and promotes; empty if there is none.
        has_one_thread: whether a node does its work in one thread.
        has_password: whether clients of local nodes log in with a password.
        password_variable: from which the engine's own clients read a password.
        needs_disk: whether its nodes write to disk even if they acknowledge from memory.
        settings: further settings of local nodes by name: each value with a clause on what it does;
            the first is the default.
        delay_ms: the default range of link delays; None if links cannot have any.
        delay_models: those that its links can have; the first is the default.
        reads: which nodes answer reads.
        is_idempotent: whether a write that is sent twice with one idempotency key counts once.
        has_linearizable_reads: whether clients can ask for reads that miss no acknowledged write.
        promotes: the rules by which the leader can be replaced, the first is the default; empty if
            the tool cannot replace it.
        election_s: about how long its nodes take by themselves to replace a leader that is gone.
        keeps_acknowledged: whether its default rule loses no write that k followers acknowledged;
            else that depends on which node is promoted.
        is_kept: whether ``quorumeter up`` can start a cluster that outlives the command.
        manual: what its operators have to know about k.
        runbook: the module with its configuration and procedures, see
            `orchestration.engines.runbooks.base`; if empty, advice is made from ``manual``.
        leader_noun: what its documentation calls the leader.
        follower_noun: what it calls a follower.
        default_ack: its own default, if that is stronger than the first of ``acks``. Advice never
            recommends less.
        needs_majority: whether the leader steps down without a majority of the members, and a write
            that fewer have can be rolled back.
        can_name_followers: whether its configuration can name the followers that count.
        largest_followers: the most followers that a cluster can have; 0 is no limit.
        fallback_s: how long the leader of a local cluster waits for missing followers before it
            acknowledges writes without them; None if it never does.
        has_row_locks: whether a write holds its row locks while it waits for followers.
        url_parameters: the query parameters that ``--attach`` honours, each with its permitted
            values, or none if any value is; None if the engine's client checks them itself.
    """

    name: str
    title: str
    module: str
    client: str = ""
    places: Mapping[Place, float]
    fixed_followers: Mapping[Place, int] = field(default_factory=dict)
    schemes: tuple[str, ...] = ()
    axis: Literal["k", "size"] = "k"
    quorum_is_of: Literal["cluster", "client"] = "cluster"
    acks: Mapping[Ack, str]
    largest_k: int = 0
    largest_size: int = 0
    library: str = ""
    waits_for: str = "the {k} fastest of all followers"
    promise: str = ""
    program: Program = Program("")
    companions: tuple[Program, ...] = ()
    agent_of: str = ""
    has_one_thread: bool = True
    has_password: bool = False
    password_variable: str = ""
    needs_disk: bool = False
    settings: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    delay_ms: tuple[float, float] | None = None
    delay_models: tuple[DelayModel, ...] = ("fifo",)
    reads: tuple[Literal["leader", "followers"], ...] = ("leader",)
    is_idempotent: bool = False
    has_linearizable_reads: bool = False
    promotes: tuple[str, ...] = ()
    election_s: float = 0.0
    keeps_acknowledged: bool = False
    is_kept: bool = False
    manual: Manual = Manual()
    runbook: str = ""
    leader_noun: str = "leader"
    follower_noun: str = "follower"
    default_ack: Ack = ""
    needs_majority: bool = False
    can_name_followers: bool = False
    largest_followers: int = 0
    fallback_s: float | None = None
    has_row_locks: bool = False
    url_parameters: Mapping[str, tuple[str, ...]] | None = None

    @property
    def takes_names(self) -> bool:
        """Like ``can_name_followers``; an engine that has only a ``manual`` says it there."""
        return self.can_name_followers or "{names}" in self.manual.setting

    def tolerated_failures(self, followers: int, k: int) -> int:
        """How many followers can fail while writes continue with this k."""
        return min(followers - k, followers // 2) if self.needs_majority else followers - k

    def check_followers(self, followers: int) -> None:
        if self.largest_followers and followers > self.largest_followers:
            raise UsageError(
                f"--followers: {self.name} supports at most {self.largest_followers} voting "
                f"{self.follower_noun} members."
            )

    def quorums(self, followers: int, acks: Iterable[str] = ()) -> range:
        """The k that can be chosen; a majority of 3 members is the leader and k=1."""
        if "majority" in acks:
            return range((followers + 1) // 2, (followers + 1) // 2 + 1)
        return range(min(followers, self.largest_k or followers) + 1)

    def who_counts(self, k: int | str, settings: Iterable[str] = ()) -> str:
        """Which followers a write waits for with these values of ``--set``, as a clause."""
        if not k:
            return "nobody"
        text = "the first {k} of the list" if waits_for_first(settings) else self.waits_for
        return text.format(k=k).replace(" 1 ", " ")

    def missing_client(self) -> str:
        """How to install the client package, if it is missing."""
        if not self.library or find_spec(self.library.partition("[")[0]):
            return ""
        return f"The client of {self.name} is missing: pip install '{self.library}'."

    @property
    def is_own(self) -> bool:
        return self.name == KV.name

    @property
    def place(self) -> Place:
        """Where its nodes run by default."""
        return next(iter(self.places))


KV: Final = Engine(
    name="kv",
    title="this project's own store",
    module="orchestration.engines.kv",
    places={"local": 3.0, "compose": 45.0, "attached": 0.0},
    fixed_followers={"compose": 5},  # those that docker-compose.yml declares
    acks={
        "memory": "the follower holds the write in memory; a power loss takes it",
        "fsync": "the follower has the write on disk (fsync), and so has the leader",
    },
    promise="An acknowledged write survives the loss of any k nodes if a promotion finds enough of "
    "the others; quorumeter failover refuses without them.",
    delay_ms=(0.0, 100.0),
    delay_models=DELAY_MODELS,
    reads=("leader", "followers"),
    is_idempotent=True,
    has_linearizable_reads=True,
    promotes=("quorum", "most-received"),
    keeps_acknowledged=True,
    is_kept=True,
    runbook="orchestration.engines.runbooks.kv",
    manual=Manual(
        too_few="the leader refuses writes",
        next_leader="You have to promote a node with `quorumeter failover`, unless `quorumeter "
        "watch` runs, which does it by itself.",
    ),
)
VALKEY: Final = Engine(
    name="valkey",
    title="Valkey with WAIT k",
    module="orchestration.engines.valkey",
    reads=("leader", "followers"),
    places={"local": 1.5, "attached": 0.0},
    schemes=("valkey",),
    quorum_is_of="client",
    acks={
        "memory": "the replica holds the write in memory; a power loss takes it",
        "fsync": "the replica has the write in its append-only file, synced (appendfsync always), "
        "and so has the primary; its makers do not promise that",
        "waitaof": "the replica says that the write is synced to its append-only file "
        "(WAITAOF 1 k), and so does the primary",
    },
    promise="WAIT makes the loss of a write less likely, and replicas are still no consistent "
    "store: a failover can lose acknowledged writes (documentation of WAIT).",
    program=Program("valkey-server", package="valkey-server", conda="valkey-server"),
    password_variable="REDISCLI_AUTH",  # noqa: S106 - a name
    delay_ms=(0.0, 0.0),
    promotes=("quorum", "most-received", "most-applied", "first"),
    runbook="orchestration.engines.runbooks.valkey",
    leader_noun="primary",
    follower_noun="replica",
    url_parameters={"wait": ("aof",)},
    manual=Manual(
        too_few="`WAIT` returns less than k",
        next_leader="You or Sentinel have to promote a replica.",
    ),
)
REDIS: Final = replace(
    VALKEY,
    name="redis",
    title="Redis with WAIT k",
    client="valkey",
    schemes=("redis",),
    acks={kind: VALKEY.acks[kind] for kind in ("memory", "fsync")},
    program=Program(
        "redis-server", package="redis-server", conda="redis-server", says="Redis", oldest="7.0"
    ),
)
# All that libpq takes, except those with a secret, "replication", and "load_balance_hosts".
LIBPQ_PARAMETERS: Final = (
    *("host", "hostaddr", "port", "dbname", "user", "passfile", "service", "options"),
    *("application_name", "fallback_application_name", "client_encoding", "target_session_attrs"),
    *("connect_timeout", "tcp_user_timeout", "min_protocol_version", "max_protocol_version"),
    *("keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count"),
    *("ssl", "sslmode", "requiressl", "sslnegotiation", "sslcompression", "sslsni", "sslcertmode"),
    *("sslcert", "sslkey", "sslrootcert", "sslcrl", "sslcrldir", "sslkeylogfile"),
    *("ssl_min_protocol_version", "ssl_max_protocol_version", "channel_binding", "require_auth"),
    *("requirepeer", "gssencmode", "krbsrvname", "gsslib", "gssdelegation"),
)
POSTGRES: Final = Engine(
    name="postgres",
    title="PostgreSQL with ANY k",
    module="orchestration.engines.postgres",
    has_one_thread=False,
    places={"local": 4.0, "attached": 0.0},
    schemes=("postgresql", "postgres"),
    acks={
        "memory": "the standby's system has the write (remote_write), and the primary has "
        "synced it",
        "fsync": "the standby has the write on disk (synchronous_commit on), and so has the "
        "primary",
        "apply": "the standby has the write on disk and shows it to readers (remote_apply)",
    },
    library="psycopg[binary]",
    promise="A commit that waited for its standbys survives the loss of the primary if one of them "
    "is promoted.",
    program=Program(
        "postgres",
        places=("/usr/lib/postgresql/*/bin/postgres",),
        package="postgresql",
        conda="postgresql",
        oldest="14",
    ),
    has_password=True,
    needs_disk=True,
    settings={
        "synchronous_standbys": {
            "ANY": "a commit waits for any k standbys",
            "FIRST": "a commit waits for k certain standbys, the first that are connected",
        }
    },
    delay_ms=(0.0, 0.0),
    promotes=("quorum", "most-received", "most-applied"),
    runbook="orchestration.engines.runbooks.postgres",
    leader_noun="primary",
    follower_noun="standby",
    default_ack="fsync",
    can_name_followers=True,
    has_row_locks=True,
    url_parameters=dict.fromkeys(LIBPQ_PARAMETERS, ()),
    manual=Manual(
        too_few="commits wait",
        next_leader="You or a tool such as Patroni have to promote a standby.",
    ),
)
ETCD: Final = Engine(
    name="etcd",
    title="etcd, a majority of its members",
    module="orchestration.engines.etcd",
    reads=("leader", "followers"),
    has_one_thread=False,
    places={"local": 3.0, "attached": 0.0},
    axis="size",
    acks={"fsync": "the member has the write on disk"},
    waits_for="the {k} fastest of all followers, and for the leader's own disk",
    promise="An acknowledged write survives the loss of any minority, and every read shows it "
    "(linearizable).",
    program=Program("etcd", package="etcd-server", conda="etcd", oldest="3.4"),
    needs_disk=True,
    delay_ms=(0.0, 0.0),
    has_linearizable_reads=True,
    promotes=(OWN_RULE,),
    keeps_acknowledged=True,
    manual=Manual(
        setting="members: {members}",
        at_k0="members: 1",
        change="`etcdctl member remove` takes out one member at a time.",
        too_few="writes fail",
        next_leader="The members elect the next leader themselves.",
    ),
)
NATS: Final = Engine(
    name="nats",
    title="NATS JetStream, a majority of a stream's replicas",
    module="orchestration.engines.nats",
    has_one_thread=False,
    places={"local": 3.0},
    schemes=("nats",),
    axis="size",
    acks={
        "memory": "the server has passed the write to its system, which syncs it every two minutes",
        "fsync": "the server has the write on disk (sync_interval always)",
    },
    largest_size=5,  # replicas of a stream
    waits_for="the {k} fastest of all followers, and for the leader's own file",
    promise="An acknowledged message survives the loss of any minority of processes; with the "
    "default sync_interval the crash of one machine's system can take it, if another one is slow "
    "just then (jepsen.io/analyses/nats-2.12.1).",
    program=Program("nats-server", package="nats-server"),
    needs_disk=True,
    delay_ms=(0.0, 0.0),
    promotes=(OWN_RULE,),
    election_s=7.0,
    keeps_acknowledged=True,
    manual=Manual(
        setting="num_replicas: {members}",
        at_k0="num_replicas: 1",
        by_ack={"fsync": "sync_interval: always"},
        change="`nats stream edit --replicas` does that without a restart.",
        too_few="writes fail",
        next_leader="The servers elect the next leader themselves.",
    ),
)
MARIADB: Final = Engine(
    name="mariadb",
    title="MariaDB, semi-synchronous (k is 0 or 1)",
    module="orchestration.engines.mariadb",
    has_one_thread=False,
    places={"local": 8.0, "attached": 0.0},
    schemes=("mysql", "mariadb"),
    reads=("leader", "followers"),
    acks={
        "memory": "a replica's system has the write in the relay log, not yet synced",
        "fsync": "a replica has the write on disk in its relay log, and so has the primary",
    },
    largest_k=1,
    library="pymysql[rsa]",
    waits_for="the fastest of all followers",
    promise="A commit that waited for a replica survives the loss of the primary if that replica "
    "is promoted; after a timeout commits stop waiting, and only a status variable tells.",
    program=Program(
        "mariadbd",
        places=("/usr/sbin/mariadbd", "/usr/sbin/mysqld"),
        package="mariadb-server",
        says="MariaDB",  # MySQL has a mysqld, too
    ),
    has_password=True,
    password_variable="MYSQL_PWD",  # noqa: S106 - a name
    needs_disk=True,
    settings={
        "rpl_semi_sync_master_wait_point": {
            "AFTER_SYNC": "a write is visible only once a replica has it",
            "AFTER_COMMIT": "a write is visible while its client still waits",
        },
        "rpl_semi_sync_master_timeout": {
            # Shorter than the default of 10 s, at which the load generator gives up.
            "5000": "a commit waits for 5 s, then replication becomes asynchronous",
            "4294967295": "a commit waits for 49 days",
        },
    },
    delay_ms=(0.0, 0.0),
    promotes=("quorum", "most-received", "most-applied"),
    runbook="orchestration.engines.runbooks.semisync",
    leader_noun="primary",
    follower_noun="replica",
    default_ack="fsync",
    fallback_s=5.0,
    has_row_locks=True,
    url_parameters={"ssl-mode": ("DISABLED",), "charset": ("utf8mb4",)},
    manual=Manual(
        too_few="commits wait for `rpl_semi_sync_master_timeout`, then succeed without a replica",
        next_leader="You or a tool such as MaxScale have to promote a replica.",
    ),
)
MYSQL: Final = replace(
    MARIADB,
    name="mysql",
    title="MySQL, semi-synchronous",
    module="orchestration.engines.mysql",
    client="mariadb",
    places={"local": 15.0, "attached": 0.0},
    schemes=("mysql",),
    largest_k=0,
    waits_for=KV.waits_for,
    promise="A commit that waited for its replicas survives the loss of the source if one of them "
    "is promoted; after a timeout commits stop waiting, and only a status variable tells.",
    program=Program(
        "mysqld",
        places=("/usr/sbin/mysqld",),
        conda="mysql-server mysql-client",
        unless="MariaDB",
        oldest="8.0.30",
    ),
    settings={
        name.replace("master", "source"): values for name, values in MARIADB.settings.items()
    },
    leader_noun="source",
    manual=Manual(
        too_few="commits wait for `rpl_semi_sync_source_timeout`, then succeed without a replica",
        next_leader="You or a tool such as Orchestrator have to promote a replica.",
    ),
)
# Those that the client applies as they are given.
MONGODB_OPTIONS: Final = (
    *("replicaSet", "authSource", "authMechanism", "appName", "journal", "readConcernLevel"),
    *("tls", "ssl", "tlsCAFile", "tlsCertificateKeyFile", "tlsCRLFile", "tlsInsecure"),
    *("tlsAllowInvalidCertificates", "tlsAllowInvalidHostnames", "tlsDisableOCSPEndpointCheck"),
    *("connectTimeoutMS", "serverSelectionTimeoutMS", "heartbeatFrequencyMS", "maxIdleTimeMS"),
    *("maxPoolSize", "maxConnecting", "waitQueueTimeoutMS", "compressors", "zlibCompressionLevel"),
)
MONGODB: Final = Engine(
    name="mongodb",
    title="MongoDB with w = k + 1",
    module="orchestration.engines.mongodb",
    reads=("leader", "followers"),
    has_one_thread=False,
    places={"local": 8.0, "attached": 0.0},
    schemes=("mongodb",),
    quorum_is_of="client",
    acks={
        "memory": "the member has applied the write in memory (j: false)",
        "fsync": "the member has the write on disk in its journal, and so has the primary "
        "(j: true)",
        "majority": "a majority of the members has the write on disk in its journal "
        '(w: "majority")',
    },
    library="pymongo",
    promise="A write that a majority has acknowledged survives the loss of the primary; with "
    "fewer members it can be rolled back.",
    program=Program("mongod", conda="mongodb", oldest="5.0", licence="SSPL"),
    has_password=True,
    needs_disk=True,
    settings={
        "electionTimeoutMillis": {
            "10000": "the members elect another primary after 10 s without one, the default",
            "1000": "they do so after 1 s",
        }
    },
    delay_ms=(0.0, 0.0),
    promotes=(OWN_RULE,),
    election_s=10.0,
    runbook="orchestration.engines.runbooks.mongodb",
    leader_noun="primary",
    follower_noun="secondary",
    default_ack="majority",
    needs_majority=True,
    largest_followers=6,
    url_parameters={
        **dict.fromkeys(MONGODB_OPTIONS, ()),
        "w": ("majority",),  # --k sets any other
        "wtimeoutMS": ("5000",),
        "directConnection": ("true",),
        "readPreference": ("primary",),
        "retryWrites": ("false",),  # a retry would hide an error
        "retryReads": ("false",),
    },
    manual=Manual(
        too_few="writes stay on the primary, and report a `wtimeout`",
        next_leader="The members elect the next primary themselves.",
    ),
)
PATRONI: Final = replace(
    POSTGRES,
    name="patroni",
    title="PostgreSQL, promoted by Patroni",
    module="orchestration.engines.patroni",
    client="postgres",
    places={"local": 12.0},
    schemes=(),
    promise="In a synchronous mode Patroni promotes only a standby that has all acknowledged "
    "commits; unless the mode is strict, commits stop waiting when no standby is left.",
    program=Program("patroni", pypi="patroni[etcd3]", oldest="4.1"),
    companions=(POSTGRES.program, ETCD.program),
    agent_of=POSTGRES.name,
    settings={
        "synchronous_mode": {
            "quorum": "a commit waits for any k standbys",
            "quorum-strict": "as quorum, and commits wait even if no standby is left",
            "on": "a commit waits for k standbys that Patroni chooses",
            "strict": "as on, and commits wait even if no standby is left",
        }
    },
    promotes=(OWN_RULE,),
    election_s=20.0,
    runbook="orchestration.engines.runbooks.patroni",
    can_name_followers=False,
    fallback_s=5.0,
    manual=Manual(
        too_few="Patroni lowers k; with `synchronous_mode_strict` not below 1",
        next_leader="Patroni promotes a standby by itself.",
    ),
)
ENGINES: Final[dict[str, Engine]] = {
    engine.name: engine
    for engine in (KV, VALKEY, REDIS, POSTGRES, ETCD, NATS, MARIADB, MYSQL, MONGODB, PATRONI)
}

# Before there were other engines, --engine said where the nodes of kv run: old scenario files and
# manifests still do.
ALIASES: Final[Mapping[str, Place]] = {"local": "local", "compose": "compose"}


def choices() -> list[str]:
    """The values of ``--engine``."""
    return [*ENGINES, *ALIASES]


def find(name: str | None) -> Engine:
    """The engine that a name stands for; None is the default, ``kv``.

    Raises:
        UsageError: There is no such engine.
    """
    if name is None or name in get_args(Place):
        return KV
    if name not in ENGINES:
        raise UsageError(f"There is no engine {name!r}: choose one of {', '.join(choices())}.")
    return ENGINES[name]


def promoted_by(name: str | None, promoter: str | None) -> Engine:
    """The engine for ``--engine`` and ``--promoter``.

    Raises:
        UsageError: The promoter is for another engine.
    """
    if promoter is None:
        return find(name)
    agent = find(promoter)
    if name not in {None, agent.agent_of, agent.name}:
        raise UsageError(f"--promoter {promoter} is for {agent.agent_of}: give that --engine.")
    return agent


def known(kind: str) -> Engine | None:
    """The engine that a manifest names; None if it is unknown."""
    return KV if kind in {"", *get_args(Place)} else ENGINES.get(kind)


def keeps_acknowledged(kind: str) -> bool:
    """See `Engine.keeps_acknowledged`; false for an unknown engine in a manifest."""
    engine = known(kind)
    return engine is not None and engine.keeps_acknowledged


def settings_of(engine: Engine, texts: Sequence[str]) -> dict[str, str]:
    """Parse the values of ``--set``, such as "synchronous_standbys=FIRST".

    Raises:
        UsageError: The engine has no such setting or value, or a setting is given twice.
    """
    found: dict[str, str] = {}
    for text in texts:
        name, _, value = (part.strip() for part in text.partition("="))
        values = engine.settings.get(name)
        if values is None:
            has = f"it has {', '.join(engine.settings)}" if engine.settings else "it has none"
            raise UsageError(f"--set {text}: {engine.name} has no setting {name!r}; {has}.")
        if value not in values:
            raise UsageError(f"--set {text}: {name} is {' or '.join(values)}.")
        if name in found:
            raise UsageError(f"--set {text}: {name} is given twice.")
        found[name] = value
    return found


def waits_for_first(settings: Iterable[str]) -> bool:
    """Whether a write waits for certain followers with these values of ``--set``."""
    certain = {"synchronous_standbys=FIRST", "synchronous_mode=on", "synchronous_mode=strict"}
    return any(text.replace(" ", "") in certain for text in settings)


def counted(links: tuple[Link, ...], k: int, settings: Iterable[str]) -> tuple[Link, ...]:
    """Return the links of the followers that can confirm a write with these values of ``--set``."""
    return links[:k] if waits_for_first(settings) else links


def place_of(name: str | None, place: Place | None) -> Place:
    """Where the nodes run, from the values of ``--engine`` and ``--in``.

    Raises:
        UsageError: The engine cannot run there, or its name means another place.
    """
    engine, said = find(name), ALIASES.get(name or "")
    if said is not None and place not in {None, said}:
        raise UsageError(f"--engine {name} means kv in {said}: leave it out, or --in {place}.")
    found = place or said or engine.place
    if found not in engine.places:
        raise UsageError(
            f"{engine.name} cannot be measured in this place ({found}): choose "
            f"{' or '.join(engine.places)}."
        )
    return found
