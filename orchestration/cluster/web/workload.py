"""The load of the live page: the built-in writes, or a user's locustfile."""

import sys
from pathlib import Path

from orchestration.cluster.web.target import Target
from orchestration.config.cluster import ClusterRequest
from orchestration.config.custom_workload import CustomRequest, CustomWorkload
from orchestration.config.target import PASSWORD_VARIABLE
from orchestration.engines.base.attached import AttachedCluster
from orchestration.engines.interface.capabilities import RunsScripts
from orchestration.engines.interface.registry import find
from orchestration.errors import UsageError
from orchestration.load.contract.locustfile import PROGRAM, URL_VARIABLE
from orchestration.workload.locust import SECRET_VARIABLE, locustfile_path
from orchestration.workload.preparation import make_room_for, read_locustfile, require_new_cluster


def read_workload(options: CustomRequest, request: ClusterRequest) -> CustomWorkload | None:
    """Return the user's locustfile, if there is one. No cluster is contacted."""
    options.check()
    if options.locustfile is None:
        return None
    if options.init_file is not None and request.attach_url is not None:
        raise UsageError("--init cannot be used with --attach. Run the file yourself.")
    custom = read_locustfile(options.locustfile, options, request, may_load_leader=True)
    custom.check_quorum_applies(request.selected_engine)
    return custom


def prepare(custom: CustomWorkload, init_file: Path | None, target: Target) -> None:
    """Check that the workload fits the cluster, and create its tables."""
    engine = find(target.spec.engine)
    custom.check_quorum_applies(engine)  # a background cluster can have another engine
    if custom.kind == "sql" and not engine.has_sql:
        raise UsageError(
            f"The SqlUser in {custom.name} requires a SQL database, which {engine.display_name} "
            "is not. Choose one with --engine."
        )
    if custom.loads_leader and not engine.serves_http_users:
        raise UsageError(
            f"{custom.name} does not say where to send its requests, and the background cluster is "
            f"one of {engine.display_name}. Pass the address of your application with --host."
        )
    if not target.keeps_running:
        require_new_cluster(custom, engine)
        make_room_for(custom, str(init_file or ""), target.cluster)
    if init_file is not None:
        if not isinstance(target.cluster, RunsScripts):
            raise UsageError("This cluster cannot run SQL scripts. Omit --init.")
        target.cluster.run_script(init_file)


def leader_address(custom: CustomWorkload | None, target: Target, leader_url: str) -> str:
    """Return the leader's address in the form that the workload's users need."""
    if custom is None or custom.kind == "key-value":
        return leader_url
    return find(target.spec.engine).sql_url(target.spec, leader_url)


def locust_command(
    custom: CustomWorkload | None, target: Target, web_host: str, port: int
) -> list[str]:
    driver = find(target.spec.engine).driver
    options = [f"--web-host={web_host}", f"--web-port={port}", f"--engine={driver}"]
    host = leader_address(custom, target, target.cluster.leader_url)
    if custom is not None and custom.kind == "locust" and not custom.loads_leader:
        host = custom.host
    options += [f"--host={host}"] if host else []
    if isinstance(target.cluster, AttachedCluster) and target.cluster.key_prefix:
        options.append(f"--load-key-prefix={target.cluster.key_prefix}")
    if custom is None:
        return [sys.executable, "-m", "locust", "-f", str(locustfile_path("writes")), *options]
    return [*PROGRAM, f"--locustfile={custom.path}", *options, "--", *custom.arguments]


def load_variables(custom: CustomWorkload | None, target: Target) -> dict[str, str]:
    """Return the environment variables that tell Locust how to reach the cluster."""
    if custom is None or custom.kind != "locust":
        return {SECRET_VARIABLE: target.secret} if target.secret else {}
    variables = {URL_VARIABLE: leader_address(custom, target, target.cluster.leader_url)}
    if target.secret and target.spec.place == "local":
        variables[PASSWORD_VARIABLE] = target.secret
    return variables
