"""Runs ``quorumeter failover`` and ``watch``."""

import random
import time
from collections.abc import Sequence
from contextlib import AbstractContextManager

import click
from rich.console import Console
from rich.text import Text

from orchestration.cluster.output import print_candidates, print_document, print_line
from orchestration.config.cluster import ClusterRequest
from orchestration.engines.background import lookup
from orchestration.engines.interface.administration import (
    Administration,
    FailoverRequest,
    FailoverResult,
    LeaderMissing,
    LeaderPresent,
    NothingToDo,
    Proposal,
    Refusal,
    administer,
)
from orchestration.engines.interface.context import ClusterContext
from orchestration.errors import ClusterError, ExitCode, OutcomeUnknownError
from orchestration.system.interrupt import SignalGuard
from orchestration.system.messages import print_message, print_unbroken
from orchestration.system.terminal import make_console, print_problem, wrapped

WATCH_POLL_S = 0.5


def failover(
    urls: Sequence[str],
    to: str | None,
    quorum: int | None,
    *,
    force: bool,
    is_agreed: bool,
    is_dry_run: bool,
    is_json: bool,
) -> int:
    """Promote a node and test it with a write; exit code 2 if that write or a restart fails."""
    console = make_console(stderr=is_json)
    result = None
    problem = ""
    with _administer(urls) as cluster, SignalGuard():
        plan = cluster.plan_failover(FailoverRequest(target=to, quorum=quorum, is_forced=force))
        print_candidates(console, plan.nodes)
        for line in plan.explanation:
            print_line(line, console)
        match plan.decision:
            case NothingToDo(reason):
                print_line(reason, console)
            case Refusal(reason):
                problem = reason
            case Proposal() as proposal:
                if proposal.risk:
                    print_line(f"This forced promotion may lose data: {proposal.risk}.", console)
                if is_dry_run:
                    outcome = f"Without --dry-run, {proposal.target} would be promoted."
                    print_line(f"{outcome} Nothing was changed.", console)
                elif is_agreed or not (problem := _ask(proposal.question)):
                    result = proposal.execute()
                    _print_result(console, result)
                    problem = "" if result.accepts_writes else result.write_problem
                    problem = f"{result.restart_problem} {problem}".strip()
    if is_json:
        print_document({**plan.document, "promotion": result.document if result else None})
    if problem:
        print_problem(problem)
    return ExitCode.UNKNOWN if problem else ExitCode.OK


def _administer(urls: Sequence[str]) -> AbstractContextManager[Administration]:
    if not urls:
        alternative = "pass the URL of a node in an existing cluster with --node"
        return lookup.current(alternative).administer()
    if background := lookup.serving(urls[0]):
        return background.administer()
    request = ClusterRequest(attach_url=urls[0], follower_urls=tuple(urls[1:]))
    return administer(request.to_spec(), ClusterContext())


def _ask(question: str) -> str:
    """Ask for confirmation. Return "" for yes, else a message that nothing was changed."""
    try:
        return "" if click.confirm(question, err=True) else "Nothing was changed."
    except click.Abort, RuntimeError:  # stdin has ended, or is closed; Ctrl-C is `Interrupted`
        click.echo(err=True)  # ends the line of the question
        return "Nothing was changed, because there was no input. Pass --yes to skip the question."


def _print_result(console: Console, result: FailoverResult) -> None:
    text = Text(wrapped(" ".join([result.headline, *result.details]), console))
    text.stylize("bold green", end=len(result.headline))
    print_unbroken(console, text)
    for warning, style in ((result.write_problem, "red"), (result.data_loss, "bold red")):
        if warning:
            print_message(console, warning, style)


def watch(urls: Sequence[str], after_s: float, *, is_once: bool) -> int:
    """Promote a node whenever no leader was seen for ``after_s``, until a stop signal.

    With ``is_once``, the exit code is 2 if the new leader did not acknowledge a test write.
    """
    watcher = _Watcher()
    seen_s = time.monotonic()
    with _administer(urls) as cluster, SignalGuard():
        while not (is_once and watcher.has_promoted):
            try:
                leadership = cluster.check_leader()
            except ClusterError as error:
                watcher.say(str(error))
            else:
                if isinstance(leadership, LeaderPresent):
                    watcher.observe(leadership)
                    seen_s = time.monotonic()
                elif time.monotonic() - seen_s >= after_s:
                    watcher.replace_leader(leadership)
                    seen_s = time.monotonic()
            if not (is_once and watcher.has_promoted):
                time.sleep(WATCH_POLL_S * random.uniform(0.5, 1.5))  # noqa: S311 - avoids lockstep
    return ExitCode.OK if watcher.accepts_writes else ExitCode.UNKNOWN


class _Watcher:
    def __init__(self) -> None:
        self.has_promoted = False
        self.accepts_writes = True
        self._console = make_console()
        self._last_message = ""
        self._unconfirmed: str | None = None  # the node whose promotion has an unknown outcome

    def say(self, message: str) -> None:
        """Print a message only if it differs from the last one."""
        if message != self._last_message:
            print_line(message, self._console)
        self._last_message = message

    def observe(self, leader: LeaderPresent) -> None:
        self.say(leader.description)
        self.has_promoted |= leader.name == self._unconfirmed

    def replace_leader(self, missing: LeaderMissing) -> None:
        target = self._unconfirmed = None
        try:
            decision = missing.propose()
            if isinstance(decision, Refusal):
                self.say(decision.reason)
                return
            target = decision.target
            result = decision.execute()
        except OutcomeUnknownError as error:
            self._unconfirmed = target
            self.say(str(error))
        except ClusterError as error:
            self.say(f"{missing.description} Could not promote {target or 'a node'}: {error}")
        else:
            self.has_promoted, self.accepts_writes = True, result.accepts_writes
            self.say(f"{missing.description} {result.leader} was promoted.")
            _print_result(self._console, result)
