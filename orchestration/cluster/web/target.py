"""Chooses the page's cluster: an existing one, that of ``quorumeter up``, or a new one."""

import secrets
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from copy import replace
from typing import NamedTuple

from orchestration.cluster.web.controller import Controller
from orchestration.config.cluster import ClusterRequest
from orchestration.engines.background import lookup
from orchestration.engines.base.programs import availability
from orchestration.engines.interface.capabilities import SetsLinks
from orchestration.engines.interface.context import ClusterContext
from orchestration.engines.interface.protocol import Cluster
from orchestration.engines.interface.registry import find
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.lifecycle import open_cluster
from orchestration.errors import ClusterError, UsageError
from orchestration.runner.clusters import (
    ask_consent,
    differing_option,
    password_of,
    resolve_cluster,
)
from orchestration.system import processes


class Target(NamedTuple):
    """A running cluster.

    Attributes:
        secret: its password; empty if it has none.
        keeps_running: whether it outlives the command.
    """

    spec: ClusterSpec
    cluster: Cluster
    controller: Controller
    secret: str
    keeps_running: bool


@contextmanager
def open_target(
    request: ClusterRequest, context: ClusterContext, *, may_borrow: bool, own_workload: str = ""
) -> Iterator[Target]:
    """On exit, stop a new cluster, or restore any other."""
    with ExitStack() as stack:
        borrowed = _borrow_background(request, context, stack) if may_borrow else None
        yield borrowed or _open(request, context, stack, own_workload)


def _open(
    request: ClusterRequest, context: ClusterContext, stack: ExitStack, own_workload: str
) -> Target:
    spec, _, only_quorums = resolve_cluster(request, context=context)
    engine = find(spec.engine)
    is_attached = spec.attached is not None
    if engine.quorum_is_of == "client" and (only_quorums or request.quorum_command):
        option = "--set-quorum" if request.quorum_command else "--ack"
        raise UsageError(
            f"The live page cannot use {option} with an existing {engine.display_name} cluster. "
            "Omit the option, or use quorumeter sweep."
        )
    engine.check_installation(spec)
    if not is_attached and (why_not := availability(engine).why_not):
        raise ClusterError(why_not)
    ask_consent(spec, request, context, own_workload=own_workload)
    context = replace(
        context,
        data_dir=context.data_dir if engine.uses_disk(spec.ack) else None,
        secret=password_of(spec, request.password_file),
        delay_seed=secrets.randbits(32),
    )
    # Not for a background cluster: it would stop the nodes that a click has started again.
    stack.enter_context(processes.no_child_left())
    cluster = stack.enter_context(
        (open_cluster if is_attached else lookup.open_shared)(spec, context)
    )
    controller = Controller(cluster, engine, spec.link_per_follower, may_inject=not is_attached)
    return Target(spec, cluster, controller, context.secret, keeps_running=is_attached)


def _borrow_background(
    request: ClusterRequest, context: ClusterContext, stack: ExitStack
) -> Target | None:
    """Return None if there is none, the options describe another cluster, or it cannot be used."""
    if request.attach_url is not None:
        return None
    try:
        background = lookup.running()
        if background is None:
            return None
        if option := differing_option(request, background.spec):
            context.say(
                f"A new cluster is started, because {option} does not match the background cluster."
            )
            return None
        spec = replace(background.spec, links=request.links or background.spec.links)
        with ExitStack() as borrowed:
            lent = replace(context, secret=background.secret, data_dir=None)
            cluster = borrowed.enter_context(background.borrow(lent))
            if request.links and isinstance(cluster, SetsLinks):
                cluster.set_links(request.links)
            controller = Controller(cluster, find(spec.engine), spec.link_per_follower)
            stack.push(borrowed.pop_all())
    except ClusterError as problem:
        context.say(
            "Cannot use the background cluster of `quorumeter up`, so a new cluster is started. "
            f"{problem}"
        )
        return None

    def undo_faults() -> None:
        with context.held():
            controller.undo_faults()

    stack.callback(undo_faults)
    return Target(spec, cluster, controller, background.secret, keeps_running=True)
