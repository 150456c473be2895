"""Runs ``quorumeter status`` and ``parity``."""

from contextlib import AbstractContextManager
from pathlib import Path

import msgspec
from rich import box
from rich.table import Column, Table

from orchestration.cluster.output import (
    print_candidates,
    print_document,
    print_line,
    print_overview,
)
from orchestration.config.cluster import ClusterRequest
from orchestration.engines.background import lookup
from orchestration.engines.interface.administration import Administration, administer
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.replica_check import Parity
from orchestration.errors import OF_PARITY, ClusterError, ExitCode, UsageError
from orchestration.report.markup import plain
from orchestration.report.parity import all_of, detail_of, full_name, grouped, predicate_of
from orchestration.runner.clusters import identify_cluster, password_of, report_leftover
from orchestration.system.terminal import (
    make_console,
    one_line,
    print_note,
    print_problem,
    print_whole,
)
from orchestration.text import count


def status(
    attach_url: str | None,
    *,
    is_json: bool,
    engine: str | None = None,
    password_file: Path | None = None,
) -> int:
    """Print the nodes of a cluster; exit code 2 if a node or link is down, or a node lags."""
    with _administer(attach_url, engine, password_file) as cluster:
        try:
            is_changed = report_leftover(cluster.leftover())
            report = cluster.report_status()
        except ClusterError:
            if not is_json and (nodes := cluster.reachable_nodes()):
                print_candidates(make_console(), nodes)
            raise
    if is_json:
        print_document(report.document)
    else:
        print_overview(report.nodes)
        for note in report.notes:
            print_line(note)
    for problem in report.problems:
        print_problem(problem)
    return ExitCode.UNKNOWN if report.problems or is_changed else ExitCode.OK


def parity(
    attach_url: str | None,
    *,
    is_json: bool,
    engine: str | None = None,
    password_file: Path | None = None,
) -> int:
    """Compare all replicas; exit code 1 if a replica differs, 2 if one is behind or unchecked."""
    with _administer(attach_url, engine, password_file) as cluster:
        is_changed = report_leftover(cluster.leftover())
        result = cluster.compare(print_note)
    if is_json:
        print_document(msgspec.to_builtins(result))
    else:
        print_whole(make_console(), _parity_table(result))
        if result.status == "match" and result.replicas:
            print_line(_describe_match(result))
    code = OF_PARITY[result.status]
    if code != ExitCode.OK:
        clauses = grouped(
            (full_name(check.url, check.node_id), predicate_of(check.state, "leader"))
            for check in result.replicas
            if check.status != "match"
        )
        print_problem(plain(f"{'; '.join(clauses)}."))
    return ExitCode.UNKNOWN if is_changed and code == ExitCode.OK else code


def _administer(
    url: str | None, engine: str | None, password_file: Path | None
) -> AbstractContextManager[Administration]:
    if url is None:
        if engine is not None or password_file is not None:
            raise UsageError(
                "--engine and --password-file apply only to an existing cluster. Pass its URL with "
                "--attach, or omit them."
            )
        return lookup.current("pass the URL of an existing cluster with --attach").administer()
    if background := lookup.serving(url):
        return background.administer()
    spec = identify_cluster(
        ClusterRequest(attach_url=url, engine=engine, password_file=password_file)
    )
    return administer(spec, ClusterContext(secret=password_of(spec, password_file), say=print_note))


def _describe_match(result: Parity) -> str:
    followers = all_of(len(result.replicas), "follower").capitalize()
    if result.key_count is None:
        return f"{followers} caught up with the leader. No data was compared."
    return f"{followers} {predicate_of('match', 'leader')}."


def _parity_table(result: Parity) -> Table:
    replica = Column("replica", no_wrap=True)
    table = Table(replica, "status", Column("detail", overflow="fold"), box=box.SIMPLE_HEAD)
    for check in result.replicas:
        detail = check.detail
        if check.status != "match":
            detail = plain(detail_of(check))
        elif result.key_count is not None:
            detail = count(result.key_count, "key")
        table.add_row(one_line(full_name(check.url, check.node_id)), check.state, detail)
    return table
