"""A user's own workload: reads and checks its files, and prepares the clusters for it."""

import hashlib
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from copy import replace
from pathlib import Path

from orchestration.config.application import listening_address
from orchestration.config.cluster import ClusterRequest
from orchestration.config.custom_workload import (
    CustomRequest,
    CustomWorkload,
    locustfiles_beside,
    parse_host,
    script_beside,
    split_weight,
)
from orchestration.config.request import SweepRequest
from orchestration.config.scenario import Scenario
from orchestration.engines.background import lookup
from orchestration.engines.interface import registry
from orchestration.engines.interface.address import split_single_host
from orchestration.engines.interface.capabilities import DropsTestTable, HasSearchPath, RunsScripts
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.protocol import Cluster
from orchestration.errors import UsageError
from orchestration.input_files import INIT_SCRIPT, FileKind, read_chunks, why_unreadable
from orchestration.load.contract.connection_check import CLOSED_PORT_VARIABLE
from orchestration.load.contract.locustfile import URL_VARIABLE, Locustfile, UserClass
from orchestration.load.contract.passwords import mask_secrets
from orchestration.runner.clusters import differing_option
from orchestration.system.network import HOST, is_same_port
from orchestration.system.terminal import print_note, print_problem
from orchestration.text import series
from orchestration.workload import pgbench, sql
from orchestration.workload.init_objects import UsedObjects, used_objects
from orchestration.workload.inspection import inspect_locustfile


def read_workload(request: SweepRequest) -> tuple[CustomWorkload | None, ClusterRequest]:
    """Return the user's own workload, if the request has one, and the cluster to run it on.

    Raises:
        UsageError: A file cannot be used, or an option does not fit the workload.
    """
    options = request.custom
    options.check()
    cluster = request.cluster
    if not options.option:
        return None, cluster
    if options.init_file is not None:
        _check_init(request)
    if options.app is not None:
        _check_app(request)
    if options.locustfile is None:
        custom = _read_scripts(request)
    else:
        custom, cluster = _read_locustfile(options.locustfile, request)
    return with_digests(custom, options.init_file), cluster


def with_digests(custom: CustomWorkload, init_file: Path | None) -> CustomWorkload:
    """Complete a workload with its SQL file, and with the digests of all its files."""
    custom = replace(custom, digest=_digest(custom.files, custom.file_kind))
    if init_file is None:
        return custom
    init = str(init_file.absolute())
    return replace(custom, init=init, init_digest=_digest([init], INIT_SCRIPT))


def _check_init(request: SweepRequest) -> None:
    if request.cluster.attach_url is not None:
        raise UsageError(
            "--init cannot be used with --attach, because Quorumeter does not create or replace "
            "your tables in an existing cluster. Run the file yourself, and omit --init."
        )
    _require_sql("--init", request)


def _check_app(request: SweepRequest) -> None:
    if request.cluster.attach_url is not None:
        raise UsageError(
            "--app cannot be used with --attach, because it would give the application an "
            "administrator's login. Start the application yourself, and omit --app."
        )
    _require_sql("--app", request)


def _require_sql(subject: str, request: SweepRequest) -> None:
    engine = request.cluster.selected_engine
    if not engine.has_sql:
        names = [name for name, other in registry.all_engines().items() if other.has_sql]
        raise UsageError(
            f"{subject} requires a SQL database, which {engine.display_name} is not. Choose "
            f"{series(names, 'or')} with --engine."
        )


def _read_scripts(request: SweepRequest) -> CustomWorkload:
    if request.worker_options is not None:
        raise UsageError(
            "--workers and --expect-workers cannot be used with --pgbench, because they are "
            "workers of Locust. Use --processes to set the number of pgbench's threads."
        )
    if request.load.get("arrivals") == "constant":
        raise UsageError(
            "--arrivals constant cannot be used with --pgbench, because pgbench always starts "
            "transactions at random times (poisson). Omit --arrivals."
        )
    options = request.custom
    scripts = tuple(script_beside(script, Path()) for script in options.pgbench)
    return CustomWorkload(
        kind="pgbench",
        path=split_weight(scripts[0])[0],
        scripts=scripts,
        scale=options.scale,
        arguments=options.pgbench_options or (),
    )


def _read_locustfile(path: Path, request: SweepRequest) -> tuple[CustomWorkload, ClusterRequest]:
    cluster, options = request.cluster, request.custom
    locustfile = _inspect(path, options, cluster)
    if request.users is None and locustfile.kind == "key-value" and len(locustfile.classes) > 1:
        names = series([user_class.name for user_class in locustfile.classes])
        raise UsageError(
            f"A fixed rate can run only one of the classes {names} in {path}. Combine their "
            "requests in one class, name one class in --locust-options, or pass --users."
        )
    is_scheduled = request.rate_per_s is not None
    custom = _workload_of(
        locustfile,
        path,
        options,
        cluster,
        may_load_leader=True,
        is_scheduled=is_scheduled,
    )
    if options.app is not None:
        if custom.kind != "locust":
            raise UsageError(
                f"--app cannot be used with {path}, whose users connect directly to the cluster. "
                "Omit --app."
            )
        listening_address(custom.host)  # or raise an error
        custom = replace(custom, app=options.app, app_folder=str(options.app_folder or Path.cwd()))
    if custom.kind == "sql":
        _require_sql(f"The SqlUser in {path}", request)
    if custom.kind == "locust" and cluster.attach_url is None and not custom.app:
        hosts = [user_class.host for user_class in locustfile.classes if user_class.host]
        cluster = _background_at(hosts, cluster) or cluster
        if cluster.attach_url is None:
            require_new_cluster(custom, cluster.selected_engine, hosts)
    return custom, cluster


def _background_at(hosts: Sequence[str], request: ClusterRequest) -> ClusterRequest | None:
    """Return the request for the cluster of ``up``, if the users send their requests to it."""
    for host in hosts:
        background = lookup.with_node(host)
        if background is None or background.owner is not None:
            continue
        if option := differing_option(request, background.spec):
            raise UsageError(
                f"{mask_secrets(host)} belongs to the background cluster, and {option} does not "
                "match that cluster. Omit the option, or remove the host to measure a new cluster."
            )
        print_note("That is the background cluster. The sweep uses it, and restores k afterward.")
        url = next(url for url in background.urls if is_same_port(url, host))
        attached = ClusterRequest(attach_url=url, engine=background.spec.engine)
        return replace(attached.over(request), links=request.links)
    return None


def require_new_cluster(custom: CustomWorkload, engine: Engine, hosts: Sequence[str] = ()) -> None:
    """Refuse an ordinary locustfile whose requests would not reach the local cluster."""
    if custom.finds_new_cluster():
        return
    host = mask_secrets(next(iter(hosts), custom.host))
    ways = [
        "For a running application, pass --attach with the URL of its database.",
        "To start it on a new SQL cluster, pass --engine postgres and --app COMMAND.",
    ]
    if engine.serves_http_users:
        ways = [
            "To measure a new cluster of the built-in store, remove the host.",
            f"If the built-in store runs at that host, add `--attach {host or 'URL'}`.",
            *ways,
        ]
    problem = (
        f"The users of {custom.name} send their requests to {host or 'their own host'}, and not to "
        "the new cluster that Quorumeter would start, so k would have no effect."
    )
    raise UsageError("\n- ".join([problem, *ways]))


def read_locustfile(
    path: Path,
    options: CustomRequest,
    cluster: ClusterRequest,
    *,
    may_load_leader: bool = False,
    is_scheduled: bool = False,
) -> CustomWorkload:
    """Import a locustfile, check its options, and say how they were understood.

    Args:
        may_load_leader: whether users without a host get the leader, if the engine permits it.
        is_scheduled: whether an ordinary locustfile will run at a fixed rate.
    """
    locustfile = _inspect(path, options, cluster)
    return _workload_of(
        locustfile,
        path,
        options,
        cluster,
        may_load_leader=may_load_leader,
        is_scheduled=is_scheduled,
    )


def _inspect(path: Path, options: CustomRequest, cluster: ClusterRequest) -> Locustfile:
    variables = {URL_VARIABLE: _url_before_start(cluster)}
    if options.app and options.host:
        with suppress(UsageError):  # an unusable host is reported once the users are known
            variables[CLOSED_PORT_VARIABLE] = str(listening_address(options.host)[1])
    locustfile = inspect_locustfile(
        locustfiles_beside(path, Path()),
        options.locust_options or (),
        variables,
        host=options.host or "",
    )
    for note in locustfile.notes:
        print_problem(note)
    return locustfile


def _url_before_start(cluster: ClusterRequest) -> str:
    """A file may read the leader's URL when it is imported, but a local cluster has no port yet."""
    scheme = next(iter(cluster.selected_engine.schemes), "http")
    return cluster.attach_url or f"{scheme}://{HOST}:0"


def _workload_of(
    locustfile: Locustfile,
    path: Path,
    options: CustomRequest,
    cluster: ClusterRequest,
    *,
    may_load_leader: bool,
    is_scheduled: bool,
) -> CustomWorkload:
    host, loads_leader = "", False
    if is_scheduled and locustfile.why_unschedulable:
        raise UsageError(
            f"{path} cannot run at a fixed rate, because {locustfile.why_unschedulable}. Change "
            "that, or run sweep without --rate."
        )
    if locustfile.kind == "locust":
        if locustfile.host:
            host = parse_host(locustfile.host, "The host in Locust's settings")
        classes, leader_url = locustfile.classes, _url_before_start(cluster)
        # Locust gives a host to all classes or to none.
        has_host = any(user_class.host for user_class in classes)
        if may_load_leader and cluster.selected_engine.serves_http_users and not has_host:
            loads_leader = True
            classes = tuple(replace(user, host=leader_url) for user in classes)
        _announce(path, classes, leader_url, is_scheduled=is_scheduled)
        _warn_of_localhost(path, classes)
    elif options.host is not None:
        raise UsageError(
            f"--host cannot be used with {path}, whose users connect directly to the cluster. "
            "Omit --host. To measure an existing cluster, pass its URL with --attach."
        )
    return CustomWorkload(
        kind=locustfile.kind,
        path=str(locustfiles_beside(path, Path())),
        scripts=locustfile.files,
        host=host,
        loads_leader=loads_leader,
        arguments=options.locust_options or (),
    )


def _announce(
    path: Path, classes: Sequence[UserClass], leader_url: str, *, is_scheduled: bool
) -> None:
    """Say how an ordinary locustfile will run, and which hosts it declares.

    It lists no classes, because the file's listeners can still choose among them.
    """
    hosts = []
    for user_class in classes:
        if user_class.host is None:
            raise UsageError(
                f"{user_class.name} in {path} does not say where to send its requests. Pass the "
                "address of your application with --host."
            )
        if user_class.host == leader_url:
            hosts.append("the cluster's leader")
        elif user_class.host:
            hosts.append(mask_secrets(user_class.host))
    lines = [f"The users of {path} form a closed loop, so slower responses mean fewer requests."]
    if is_scheduled:
        lines = [f"The users of {path} take their tasks from a schedule, so the rate counts tasks."]
        if any(user_class.is_fixed for user_class in classes):
            lines.append("Those with a fixed_count keep their own pace.")
    lines += [f"  Host: {host}" for host in dict.fromkeys(hosts)]
    print_note("\n".join(lines))


def _warn_of_localhost(path: Path, classes: Iterable[UserClass]) -> None:
    """Windows tries ::1 first, and takes 2 s to refuse it. Our own clients pay that only once."""
    is_slow = sys.platform == "win32"
    if is_slow and any(_is_localhost(user_class.host or "") for user_class in classes):
        print_problem(
            f"The users of {path} connect to localhost. On Windows, that adds about 2 s to each "
            "new connection if the server listens only on IPv4, and the results include that "
            f"time. Use {HOST} instead."
        )


def _is_localhost(host: str) -> bool:
    parts = split_single_host(host if "://" in host else f"//{host}")
    return parts is not None and parts.hostname == "localhost"


def _digest(paths: Iterable[str], kind: FileKind) -> str:
    """Return the SHA-256 of a file, or of the digests of several files; "" for none."""
    digests = []
    for path in paths:
        digest = hashlib.sha256()
        try:
            for chunk in read_chunks(Path(path), kind):
                digest.update(chunk)
        except OSError as problem:
            raise UsageError(why_unreadable(path, problem)) from problem
        digests.append(digest.hexdigest())
    joined = "".join(digests)
    return hashlib.sha256(joined.encode()).hexdigest() if len(digests) > 1 else joined


def check_unchanged(custom: CustomWorkload) -> None:
    """Refuse to continue a run after the files of its workload have changed."""
    init = (custom.init,) if custom.init else ()
    for paths, kind, digest in (
        (custom.files, custom.file_kind, custom.digest),
        (init, INIT_SCRIPT, custom.init_digest),
    ):
        if _digest(paths, kind) != digest:
            raise UsageError(
                f"{series(paths, 'or')} has changed since the run began, so further trials would "
                "measure another workload. Restore the file and resume the run, or start a new run."
            )


def check_generator(scenario: Scenario) -> None:
    """Refuse a workload that its load generator cannot run. No cluster is needed."""
    if scenario.custom is not None and scenario.custom.kind == "pgbench":
        pgbench.check(scenario)


def check_same_host(scenario: Scenario) -> None:
    """Show the users of a run that is resumed, and refuse to send them to another host."""
    custom, attached = scenario.custom, scenario.cluster.attached
    if custom is not None and custom.kind == "locust":
        options = CustomRequest(
            host=custom.host, app=custom.app or None, locust_options=custom.arguments
        )
        cluster = ClusterRequest(
            engine=scenario.engine.name, attach_url=attached.url if attached else None
        )
        now = read_locustfile(
            Path(custom.path),
            options,
            cluster,
            may_load_leader=custom.loads_leader,
            is_scheduled=scenario.schedules_tasks,
        )
        if (now.host, now.loads_leader) != (custom.host, custom.loads_leader):
            raise UsageError(
                "The run used the host in its locustfile, which LOCUST_HOST or a configuration "
                "file of Locust now overrides. Remove that setting, or start a new run."
            )


def prepare(scenario: Scenario, secret: str, cluster: Cluster, say: Callable[[str], None]) -> None:
    """Create the workload's tables on a started cluster, and try the workload before it counts.

    Raises:
        UsageError: A statement has failed; the message names its file and line.
    """
    custom = scenario.custom
    if custom is None:
        return
    if not custom.app:
        make_room_for(custom, custom.init, cluster)
    if custom.kind == "pgbench":
        pgbench.create_tables(scenario, cluster, secret)
    if custom.init:
        say(f"Running {Path(custom.init).name}.")
    initialize_database(cluster, custom.init, say, is_for_application=bool(custom.app))
    if custom.kind == "pgbench":
        pgbench.try_scripts(scenario, cluster, secret)
    elif custom.kind == "sql":
        sql.try_tasks(scenario, cluster, secret)


def make_room_for(custom: CustomWorkload, init: str, cluster: Cluster) -> None:
    """Keep the test table of a new cluster from hiding a workload's own table ``kv``."""
    if isinstance(cluster, HasSearchPath):
        if custom.kind == "key-value":  # its ``init`` can only be meant for the test table
            cluster.reset_search_path()
        return
    # Without schemas, the two tables would have the same name.
    has_own_table = custom.kind != "key-value" and init and used_objects(Path(init)).own_table
    if has_own_table and isinstance(cluster, DropsTestTable):
        cluster.drop_test_table(keeps_schema=True)


def initialize_database(
    cluster: Cluster, init: str, say: Callable[[str], None], *, is_for_application: bool
) -> None:
    """Run the script ``init``, if there is one. For an application, first empty the database."""
    if is_for_application and isinstance(cluster, HasSearchPath):
        cluster.reset_search_path()
    if is_for_application and isinstance(cluster, DropsTestTable):
        used = used_objects(Path(init)) if init else UsedObjects()
        if used.table:
            say("The table quorumeter.kv stays in the database, because --init names it.")
        else:
            if used.schema:
                say("The default schema is quorumeter, because --init names it.")
            cluster.drop_test_table(keeps_schema=used.schema)
    if init:
        if not isinstance(cluster, RunsScripts):
            raise UsageError("This cluster cannot run SQL scripts. Omit --init.")
        cluster.run_script(Path(init))
