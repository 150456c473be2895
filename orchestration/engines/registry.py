"""The engines (stores) that can be measured, and what each supports, as plain data.

An engine is a replicated store. Adding one takes a module beside this one, which starts it, a
driver of the same name in ``orchestration.load.drivers``, and an entry here. The entries import
no client libraries, so that ``--help`` is fast.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from importlib.util import find_spec
from typing import Final, Literal, get_args

from orchestration.analysis.guarantees import Layout, guarantees
from orchestration.analysis.links import Link
from orchestration.errors import UsageError
from orchestration.installation import command_to_install
from orchestration.text import plural, series

Place = Literal["local", "compose", "attached"]
"""Where nodes run: as local processes, in containers, or in an existing cluster."""
Ack = Literal["memory", "fsync", "apply", "waitaof", "majority", ""]
"""When nodes acknowledge a write; "" for an existing cluster, which has its own setting."""
DelayModel = Literal["independent", "fifo"]
"""With independent delays an entry can overtake another one on its link; with fifo none does."""

DELAY_MODELS: Final[tuple[DelayModel, ...]] = get_args(DelayModel)
DEFAULT_FOLLOWERS: Final = 5
OWN_RULE: Final = "own"
"""The promotion rule of engines whose nodes elect their leader."""
FORCED: Final = "forced"
"""An internal promotion rule: like "quorum", but it promotes even if that can lose data."""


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
        change: how to change k in a running cluster, as a sentence.
        too_few: what happens while fewer than k followers are up, as a clause.
        next_leader: who chooses the next leader, as a sentence.
    """

    setting: str = "k = {k}"
    names: str = ""
    at_k0: str = "k = 0"
    by_ack: Mapping[str, str] = field(default_factory=dict)
    change: str = ""
    too_few: str = "writes stop"
    next_leader: str = "Promote the follower that has received the most writes."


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
        waits_for: which followers a write waits for, as a noun phrase. {k} stands for the write
            quorum, and {fastest} for a phrase such as "the 2 fastest standbys".
        promise: what the engine guarantees for acknowledged writes, in full sentences.
        program: the server's program; the built-in store has none.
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
    waits_for: str = "{fastest}"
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
        layout = Layout([""] * followers, needs_majority=self.needs_majority)
        return guarantees(layout, k).failures_without_blocking

    def check_followers(self, followers: int) -> None:
        if self.largest_followers and followers > self.largest_followers:
            raise UsageError(
                f"--followers is too large: {self.name} supports at most "
                f"{self.largest_followers} voting {plural(self.follower_noun)}."
            )

    def quorums(self, followers: int, acks: Iterable[str] = ()) -> range:
        """The k that can be chosen; a majority of 3 members is the leader and k=1."""
        if "majority" in acks:
            return range((followers + 1) // 2, (followers + 1) // 2 + 1)
        return range(min(followers, self.largest_k or followers) + 1)

    def who_counts(self, k: int | str, settings: Iterable[str] = ()) -> str:
        """Return which followers a write waits for with these values of ``--set``.

        The result is a noun phrase, such as "the 2 fastest standbys". k may be the letter "k".
        """
        noun = self.follower_noun
        if not k:
            return f"no {noun}"
        is_one = 1 in {k, self.largest_k}
        if waits_for_first(settings):
            first = f"first {noun}" if is_one else f"first {k} {plural(noun)}"
            return f"the {first} in priority order"
        fastest = f"the fastest {noun}" if is_one else f"the {k} fastest {plural(noun)}"
        return self.waits_for.format(k=k, fastest=fastest)

    def missing_client(self) -> str:
        """Return how to install the client library; "" if it is installed."""
        if not self.library or find_spec(self.library.partition("[")[0]):
            return ""
        return (
            f"The client library for {self.name} is not installed. Install it with: "
            f"{command_to_install(self.library)}"
        )

    @property
    def is_own(self) -> bool:
        return self.name == KV.name

    @property
    def place(self) -> Place:
        """Where its nodes run by default."""
        return next(iter(self.places))


KV: Final = Engine(
    name="kv",
    title="The built-in key-value store",
    module="orchestration.engines.kv",
    places={"local": 3.0, "compose": 45.0, "attached": 0.0},
    fixed_followers={"compose": 5},  # those that docker-compose.yml declares
    acks={
        "memory": "the follower has the write in memory, where a power failure can erase it",
        "fsync": "the follower and the leader have both flushed the write to disk (fsync)",
    },
    promise=(
        "An acknowledged write survives the failure of any k nodes, provided that enough of the "
        "other nodes are reachable during the failover. Otherwise, quorumeter failover refuses "
        "to promote a node."
    ),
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
        too_few="the leader rejects writes",
        next_leader=(
            "Failover is manual (`quorumeter failover`) unless `quorumeter watch` is running."
        ),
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
        "memory": "the replica has the write in memory, where a power failure can erase it",
        "fsync": (
            "the replica and the primary have both flushed the write to their append-only files "
            "(appendfsync always), although WAIT does not guarantee this"
        ),
        "waitaof": (
            "the replica and the primary both report that they have flushed the write to their "
            "append-only files (WAITAOF 1 k)"
        ),
    },
    promise=(
        "WAIT makes data loss less likely, but it does not make the store strongly consistent. "
        "According to the documentation of WAIT, a failover can still lose acknowledged writes."
    ),
    program=Program("valkey-server", package="valkey-server", conda="valkey-server"),
    password_variable="REDISCLI_AUTH",  # noqa: S106 - a name
    delay_ms=(0.0, 0.0),
    promotes=("quorum", "most-received", "most-applied", "first"),
    runbook="orchestration.engines.runbooks.valkey",
    leader_noun="primary",
    follower_noun="replica",
    url_parameters={"wait": ("aof",)},
    manual=Manual(
        too_few="`WAIT` times out and returns a number below k",
        next_leader="Promote a replica manually, or use Sentinel to automate failover.",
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
    title="PostgreSQL, synchronous replication",
    module="orchestration.engines.postgres",
    has_one_thread=False,
    places={"local": 4.0, "attached": 0.0},
    schemes=("postgresql", "postgres"),
    acks={
        "memory": (
            "the standby has passed the write to its operating system (remote_write), and the "
            "primary has flushed it to disk"
        ),
        "fsync": (
            "the standby and the primary have both flushed the write to disk (synchronous_commit "
            "= on)"
        ),
        "apply": (
            "the standby has flushed the write to disk and made it visible to queries "
            "(remote_apply)"
        ),
    },
    library="psycopg[binary]",
    promise=(
        "A synchronous commit survives the failure of the primary, provided that one of the "
        "standbys that acknowledged it is promoted."
    ),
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
            "FIRST": "a commit waits for the first k connected standbys, in priority order",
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
        too_few="commits block",
        next_leader=(
            "Promote a standby manually, or use a tool such as Patroni to automate failover."
        ),
    ),
)
ETCD: Final = Engine(
    name="etcd",
    title="etcd, majority quorum",
    module="orchestration.engines.etcd",
    reads=("leader", "followers"),
    has_one_thread=False,
    places={"local": 3.0, "attached": 0.0},
    axis="size",
    acks={"fsync": "the member has flushed the write to disk"},
    waits_for="{fastest} and the leader's own disk",
    promise=(
        "An acknowledged write survives the failure of any minority of the members. Every later "
        "linearizable read reflects it."
    ),
    program=Program("etcd", package="etcd-server", conda="etcd", oldest="3.4"),
    needs_disk=True,
    delay_ms=(0.0, 0.0),
    has_linearizable_reads=True,
    promotes=(OWN_RULE,),
    keeps_acknowledged=True,
    manual=Manual(
        setting="members: {members}",
        at_k0="members: 1",
        change="`etcdctl member remove` removes one member at a time.",
        too_few="writes fail",
        next_leader="The members elect a new leader automatically.",
    ),
)
NATS: Final = Engine(
    name="nats",
    title="NATS JetStream, majority quorum",
    module="orchestration.engines.nats",
    has_one_thread=False,
    places={"local": 3.0},
    schemes=("nats",),
    axis="size",
    acks={
        "memory": (
            "the server has passed the write to its operating system, and flushes it to disk "
            "within two minutes"
        ),
        "fsync": "the server has flushed the write to disk (sync_interval: always)",
    },
    largest_size=5,  # replicas of a stream
    waits_for="{fastest} and the leader's own file write",
    promise=(
        "An acknowledged message survives the failure of any minority of the server processes. "
        "With the default sync_interval, an operating system crash on one machine can lose it if "
        "another server is slow at the same time (jepsen.io/analyses/nats-2.12.1)."
    ),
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
        change="`nats stream edit --replicas` changes the number of replicas without a restart.",
        too_few="writes fail",
        next_leader="The servers elect a new leader automatically.",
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
        "memory": (
            "the replica has appended the write to its relay log, but has not flushed it to disk"
        ),
        "fsync": (
            "the replica has flushed the write to its relay log, and the primary has flushed it "
            "to disk"
        ),
    },
    largest_k=1,
    library="pymysql[rsa]",
    promise=(
        "A commit that a replica acknowledged survives the failure of the primary, provided that "
        "this replica is promoted. After a timeout, replication becomes asynchronous. Clients "
        "get no error; only a status variable shows the change."
    ),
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
            "AFTER_SYNC": "a write becomes visible only after a replica has acknowledged it",
            "AFTER_COMMIT": "a write becomes visible before a replica has acknowledged it",
        },
        "rpl_semi_sync_master_timeout": {
            # Shorter than the default of 10 s, at which the load generator gives up.
            "5000": "a commit waits up to 5 s, and then replication becomes asynchronous",
            "4294967295": "a commit waits up to 49 days",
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
        too_few=(
            "commits block until `rpl_semi_sync_master_timeout` expires, and then succeed "
            "without waiting for a replica"
        ),
        next_leader=(
            "Promote a replica manually, or use a tool such as MaxScale to automate failover."
        ),
    ),
)
MYSQL: Final = replace(
    MARIADB,
    name="mysql",
    title="MySQL, semi-synchronous",
    module="orchestration.engines.mysql",
    client="mariadb",
    places={"local": 15.0, "attached": 0.0},
    acks={
        **MARIADB.acks,
        "fsync": "the replica has flushed the write to its relay log, and the source has flushed "
        "it to disk",
    },
    schemes=("mysql",),
    largest_k=0,
    promise=(
        "A commit that replicas acknowledged survives the failure of the source, provided that "
        "one of those replicas is promoted. After a timeout, replication becomes asynchronous. "
        "Clients get no error; only a status variable shows the change."
    ),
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
        too_few=(
            "commits block until `rpl_semi_sync_source_timeout` expires, and then succeed "
            "without waiting for a replica"
        ),
        next_leader=(
            "Promote a replica manually, or use a tool such as Orchestrator to automate failover."
        ),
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
        "memory": "the secondary has applied the write in memory (j: false)",
        "fsync": (
            "the secondary and the primary have both flushed the write to their journals (j: true)"
        ),
        "majority": (
            'a majority of the members have flushed the write to their journals (w: "majority")'
        ),
    },
    library="pymongo",
    promise=(
        "A write that a majority of the members acknowledged survives the failure of the "
        "primary. A write that fewer members acknowledged can be rolled back."
    ),
    program=Program("mongod", conda="mongodb", oldest="5.0", licence="SSPL"),
    has_password=True,
    needs_disk=True,
    settings={
        "electionTimeoutMillis": {
            "10000": "the members elect a new primary after 10 s without one (MongoDB's default)",
            "1000": "the members elect a new primary after 1 s without one",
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
        too_few="writes report a `wtimeout` error, but remain on the primary",
        next_leader="The members elect a new primary automatically.",
    ),
)
PATRONI: Final = replace(
    POSTGRES,
    name="patroni",
    title="PostgreSQL with Patroni failover",
    module="orchestration.engines.patroni",
    client="postgres",
    places={"local": 12.0},
    schemes=(),
    promise=(
        "In synchronous mode, Patroni promotes only a standby that has every acknowledged "
        "commit. Unless strict mode is on, commits stop waiting when no standby is left."
    ),
    program=Program("patroni", pypi="patroni[etcd3]", oldest="4.1"),
    companions=(POSTGRES.program, ETCD.program),
    agent_of=POSTGRES.name,
    settings={
        "synchronous_mode": {
            "quorum": "a commit waits for any k standbys",
            "quorum-strict": "a commit waits for any k standbys, and blocks if no standby is left",
            "on": "a commit waits for k standbys that Patroni chooses",
            "strict": (
                "a commit waits for k standbys that Patroni chooses, and blocks if no standby is "
                "left"
            ),
        }
    },
    promotes=(OWN_RULE,),
    election_s=20.0,
    runbook="orchestration.engines.runbooks.patroni",
    can_name_followers=False,
    fallback_s=5.0,
    manual=Manual(
        too_few="Patroni lowers k (to no less than 1 if `synchronous_mode_strict` is on)",
        next_leader="Patroni promotes a standby automatically.",
    ),
)
ENGINES: Final[dict[str, Engine]] = {
    engine.name: engine
    for engine in (KV, VALKEY, REDIS, POSTGRES, ETCD, NATS, MARIADB, MYSQL, MONGODB, PATRONI)
}

# Before there were other engines, --engine said where the nodes of kv run: old scenario files and
# manifests still do.
ALIASES: Final[Mapping[str, Place]] = {"local": "local", "compose": "compose"}
_PLACE_PHRASES: Final[Mapping[Place, str]] = {
    "local": "as local processes (--in local)",
    "compose": "in Docker Compose (--in compose)",
    "attached": "as an existing cluster (--attach)",
}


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
        raise UsageError(f"Unknown engine {name!r}. Choose one of: {', '.join(choices())}.")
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
        raise UsageError(
            f"--promoter {promoter} works only with {agent.agent_of}. Pass --engine "
            f"{agent.agent_of}, or omit --promoter."
        )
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
            names = series(engine.settings, "or")
            hint = f"Use {names}." if names else "This engine does not support --set."
            raise UsageError(f"--set {text}: {engine.name} has no setting {name!r}. {hint}")
        if value not in values:
            raise UsageError(f"--set {text}: the value of {name} must be {series(values, 'or')}.")
        if name in found:
            raise UsageError(f"--set {text}: {name} was specified more than once. Keep one value.")
        found[name] = value
    return found


def waits_for_first(settings: Iterable[str]) -> bool:
    """Whether a write waits for certain followers with these values of ``--set``."""
    certain = {"synchronous_standbys=FIRST", "synchronous_mode=on", "synchronous_mode=strict"}
    return any(text.replace(" ", "") in certain for text in settings)


def counted(links: tuple[Link, ...], k: int, settings: Iterable[str]) -> tuple[Link, ...]:
    """Return the links of the followers that can acknowledge a write, given ``--set``."""
    return links[:k] if waits_for_first(settings) else links


def place_of(name: str | None, place: Place | None) -> Place:
    """Where the nodes run, from the values of ``--engine`` and ``--in``.

    Raises:
        UsageError: The engine cannot run there, or its name means another place.
    """
    engine, said = find(name), ALIASES.get(name or "")
    if said is not None and place not in {None, said}:
        raise UsageError(
            f"--engine {name} conflicts with --in {place}, because it is short for --engine kv "
            f"--in {said}. Omit one of the two options."
        )
    chosen = place or said or engine.place
    if chosen not in engine.places:
        supported = series((_PLACE_PHRASES[each] for each in engine.places), "or")
        raise UsageError(
            f"{engine.name} cannot be measured {_PLACE_PHRASES[chosen]}. It can be measured only "
            f"{supported}."
        )
    return chosen
