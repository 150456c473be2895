"""A user's own workload: reads and checks its files, and prepares the clusters for it."""

import hashlib
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path

from orchestration.config.application import listening_address
from orchestration.config.cluster import ClusterRequest
from orchestration.config.custom_workload import (
    URL_VARIABLE,
    CustomRequest,
    CustomWorkload,
    locustfiles_beside,
    parse_host,
    script_beside,
    split_weight,
)
from orchestration.config.request import LOCUST_USERS, SweepRequest
from orchestration.config.scenario import Scenario
from orchestration.engines.interface import registry
from orchestration.engines.interface.capabilities import RunsScripts
from orchestration.engines.interface.protocol import Cluster
from orchestration.errors import UsageError
from orchestration.input_files import INIT_SCRIPT, FileKind, read_chunks, why_unreadable
from orchestration.load.contract.locustfile import UserClass
from orchestration.load.contract.passwords import mask_urls
from orchestration.system.network import HOST
from orchestration.system.terminal import print_note, print_problem
from orchestration.text import count, series
from orchestration.trials import pgbench, sql
from orchestration.trials.inspection import inspect_locustfile


def read_workload(request: SweepRequest) -> CustomWorkload | None:
    """Return the user's own workload, if the request has one. No cluster is contacted.

    Raises:
        UsageError: A file cannot be used, or an option does not fit the workload.
    """
    options = request.custom
    options.check()
    if not options.option:
        return None
    if options.init_file is not None:
        _check_init(request)
    if options.app is not None:
        _check_app(request)
    if options.locustfile is None:
        custom = _read_scripts(request)
    else:
        custom = _read_locustfile(options.locustfile, request)
    return with_digests(custom, options.init_file)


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


def _read_locustfile(path: Path, request: SweepRequest) -> CustomWorkload:
    users, has_rate = request.users or LOCUST_USERS, request.users is None
    custom = read_locustfile(path, request.custom, request.cluster, users, has_rate=has_rate)
    if request.custom.app is not None:
        if custom.kind != "locust":
            raise UsageError(
                f"--app cannot be used with {path}, whose users connect directly to the cluster. "
                "Omit --app."
            )
        listening_address(custom.host)  # or raise an error
        custom = replace(custom, app=request.custom.app, app_folder=str(Path.cwd()))
    if request.cluster.attach_url is None and not custom.finds_new_cluster():
        raise UsageError(
            f"Without --attach, Quorumeter starts a new cluster, which the application behind "
            f"{path} does not use, so k would have no effect. Pass --attach with the URL of the "
            "application's database. To use a new cluster, pass --app with the command that starts "
            f"the application, or read {URL_VARIABLE} in the locustfile."
        )
    if custom.kind == "sql":
        _require_sql(f"The SqlUser in {path}", request)
    return custom


def read_locustfile(
    path: Path,
    options: CustomRequest,
    cluster: ClusterRequest,
    users: int | None = None,
    *,
    has_rate: bool = False,
) -> CustomWorkload:
    """Import a locustfile, check its options, and say how they were understood.

    Args:
        users: how many plain Locust users will run; None if that is chosen later.
        has_rate: whether a `KvUser` will run in an open loop.
    """
    arguments = options.locust_options or ()
    absolute = locustfiles_beside(path, Path())
    # A file may read the variable when it is imported, but a local cluster has no port yet.
    scheme = next(iter(cluster.selected_engine.schemes), "http")
    url = cluster.attach_url or f"{scheme}://{HOST}:0"
    locustfile = inspect_locustfile(
        absolute, arguments, {URL_VARIABLE: url}, host=options.host or "", users=users or 1
    )
    for note in locustfile.notes:
        print_problem(note)
    if has_rate and locustfile.kind == "key-value" and len(locustfile.classes) > 1:
        names = series([user_class.name for user_class in locustfile.classes])
        print_problem(
            f"At a fixed rate, each load process runs only one of the classes {names} in {path}. "
            "Combine their requests in one class, or name one class in --locust-options."
        )
    host = ""
    if locustfile.kind == "locust":
        if locustfile.host:
            host = parse_host(locustfile.host, "The host in Locust's settings")
        _announce(path, locustfile.classes, url, has_counts=users is not None)
    elif options.host is not None:
        raise UsageError(
            f"--host cannot be used with {path}, whose users connect directly to the cluster. "
            "Omit --host. To measure an existing cluster, pass its URL with --attach."
        )
    return CustomWorkload(
        kind=locustfile.kind,
        path=str(absolute),
        scripts=locustfile.files,
        host=host,
        arguments=arguments,
    )


def _announce(
    path: Path, classes: Iterable[UserClass], leader_url: str, *, has_counts: bool
) -> None:
    """Say which plain Locust users will run, and where they will send their requests."""
    lines = [f"The users of {path} form a closed loop, so slower responses mean fewer requests:"]
    for user_class in classes:
        if user_class.host is None:
            raise UsageError(
                f"{path} does not say where to send its requests. Pass the address of your "
                "application with --host."
            )
        users = count(user_class.users, "user") if user_class.users else "no users (raise --users)"
        host = "the cluster" if user_class.host == leader_url else mask_urls(user_class.host)
        facts = (users if has_counts else "", host or "no host")
        lines.append(f"  {user_class.name}: {', '.join(filter(None, facts))}")
    print_note("\n".join(lines))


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
        options = CustomRequest(host=custom.host, locust_options=custom.arguments)
        cluster = ClusterRequest(
            engine=scenario.engine.name, attach_url=attached.url if attached else None
        )
        if read_locustfile(Path(custom.path), options, cluster, scenario.users).host != custom.host:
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
    if custom.kind == "pgbench":
        pgbench.create_tables(scenario, cluster, secret)
    if custom.init:
        if not isinstance(cluster, RunsScripts):
            raise UsageError("This cluster cannot run SQL scripts. Omit --init.")
        say(f"Running {Path(custom.init).name}.")
        cluster.run_script(Path(custom.init))
    if custom.kind == "pgbench":
        pgbench.rehearse(scenario, cluster, secret)
    elif custom.kind == "sql":
        sql.rehearse(scenario, cluster, secret)
