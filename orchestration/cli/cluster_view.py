"""Runs the commands on a cluster, and prints their results."""

import json
import random
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Any

import click
import msgspec
from rich import box
from rich.console import Console
from rich.table import Column, Table
from rich.text import Text

from orchestration.analysis.links import Link
from orchestration.engines import registry
from orchestration.engines.cluster import ClusterOrder, Parity
from orchestration.engines.kv import kept, promotion
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.promotion import (
    ClusterView,
    NodeStatus,
    PromotionPreview,
    has_channel,
    named,
)
from orchestration.engines.registry import DelayModel, Place
from orchestration.engines.state import noted
from orchestration.errors import OF_PARITY, ClusterError, ExitCode, OutcomeUnknownError, UsageError
from orchestration.spec import limits
from orchestration.spec.links import delays_of, followers_of
from orchestration.system import terminal
from orchestration.system.interrupt import SignalGuard
from orchestration.system.terminal import make_console, one_line, print_json, print_whole, tell
from orchestration.text import count

# --------------------------------------------------------------------------------------------------
# ``up``, ``down``, ``status`` and ``parity``; each returns its exit code.


def up(
    *,
    engine: str | None,
    place: Place | None,
    followers: int | None,
    links: tuple[Link, ...] | None,
    delay_model: DelayModel | None,
    quorum: int | None,
    port: int | None,
    data_dir: Path | None,
    is_json: bool,
) -> int:
    store, where = registry.find(engine), registry.place_of(engine, place)
    if not store.is_kept or where == "attached":
        raise UsageError(
            f"quorumeter up cannot keep {store.name} ({where}) running: use quorumeter sweep, "
            "which starts and stops its own cluster."
        )
    delay_ms, differing = delays_of(links)
    order = ClusterOrder(
        place=where,
        followers=followers_of(links, followers, registry.DEFAULT_FOLLOWERS),
        delay_ms=delay_ms or store.delay_ms or (0.0, 0.0),
        links=differing,
        delay_model=delay_model or registry.DELAY_MODELS[0],
        write_quorum=quorum,
        port=port,
        data_dir=data_dir,
    )
    if quorum is not None:
        limits.whole(0, order.followers).check(quorum, "--k")
    with SignalGuard(watch_parent=True) as guard:
        cluster = kept.keep(order, guard)
    urls = list(cluster.follower_urls.values())
    if is_json:
        _print_json({"leader_url": cluster.leader_url, "follower_urls": urls})
    else:
        stdout = make_console()
        stdout.print(f"Leader    {cluster.leader_url}", soft_wrap=True)
        stdout.print(f"Followers {' '.join(urls) or 'none'}", soft_wrap=True)
        stdout.print("End it with: quorumeter down")
    return 0


def down() -> int:
    with SignalGuard() as guard, guard.held(), NodeClient.from_environment() as control:
        message = kept.end_kept(control)
    make_console().print(message, soft_wrap=True)
    return 0


def status(attach_url: str | None, *, is_json: bool) -> int:
    """Print the nodes of a cluster; exit code 2 if a node does not answer, or a link is down."""
    try:
        with NodeClient.from_environment() as control:
            found = kept.describe_target(kept.find_target(attach_url, control), control)
    except ClusterError:
        if not is_json:
            _show_answering([attach_url] if attach_url else kept_urls())
        raise
    if is_json:
        _print_json(found)
    else:
        stdout = make_console()
        print_whole(stdout, _status_table(found))
        inner = [node["url"] for node in found["nodes"] if "unreachable" in node]
        if inner:
            stdout.print(
                f"{', '.join(inner)} cannot be reached from here: their rows show what the leader "
                "reports, whose links to them are up.",
                soft_wrap=True,
            )
    troubles = [trouble for node in found["nodes"] if (trouble := _trouble(node))]
    if troubles:
        tell(" ".join(troubles))
    return ExitCode.UNKNOWN if troubles else ExitCode.OK


def _show_answering(urls: Sequence[str]) -> None:
    """Show the nodes that answer, when no leader can report on all."""
    with suppress(ClusterError), NodeClient.from_environment() as control:
        view = promotion.inspect(control, urls)
        _show_nodes(make_console(), view, view.leader)


def _trouble(node: Mapping[str, Any]) -> str:
    """Describe what is wrong with a node, in sentences.

    A link that is down counts too: followers that were all given the same name answer here, but no
    write is acknowledged.
    """
    name = node["node_id"] or "?"
    sentences = [f"{name}: {node['error'].rstrip('.')}."] if "error" in node else []
    if not node["connected"]:
        why = f" ({node['detail']})" if node.get("detail") else ""
        sentences.append(f"The leader's link to {name} ({node['url']}) is down{why}.")
    return " ".join(sentences)


def parity(attach_url: str | None, *, is_json: bool) -> int:
    """Compare all replicas; exit code 1 if a replica differs, 2 if one could not be compared."""
    found = kept.compare(
        attach_url, lambda text: make_console(stderr=True).print(text, soft_wrap=True)
    )
    if is_json:
        _print_json(msgspec.to_builtins(found))
    else:
        print_whole(make_console(), _parity_table(found))
    code = OF_PARITY[found.status]
    if code != ExitCode.OK:
        urls = [replica.url for replica in found.replicas if replica.status == found.status]
        what = "differ from the leader" if code is ExitCode.VIOLATED else "could not be compared"
        tell(f"These replicas {what}: {', '.join(urls)}.")
    return code


def _status_table(found: dict[str, Any]) -> Table:
    low, high = found["delay_ms"]
    table = Table(
        "node",
        "role",
        Column("url", no_wrap=True),
        "epoch",
        "position",
        "holes",
        "link",
        title=f"k={found['write_quorum']} of {found['followers']} followers, "
        f"link delays {low:g} to {high:g} ms ({found['delay_model']})",
        title_justify="left",
        box=box.SIMPLE_HEAD,
        pad_edge=False,
        collapse_padding=True,
    )
    for node in found["nodes"]:
        table.add_row(
            node["node_id"] or "?",
            node.get("role", "no answer"),
            node["url"],
            str(node.get("epoch", "")),
            str(node["position"]),
            str(node["holes"]),
            "up" if node["connected"] else "down",
        )
    return table


def _parity_table(found: Parity) -> Table:
    url = Column("replica", no_wrap=True)
    table = Table(url, "status", "differs", "extra", "detail", box=box.SIMPLE_HEAD)
    for replica in found.replicas:
        table.add_row(
            replica.url,
            replica.status,
            " ".join(map(one_line, replica.mismatch_keys or ())),
            " ".join(map(one_line, replica.extra_keys or ())),
            replica.detail,
        )
    return table


def _print_json(value: object) -> None:
    print_json(f"{json.dumps(value, indent=2)}\n")


# --------------------------------------------------------------------------------------------------
# ``failover`` and ``watch``.

WATCH_POLL_S = 0.5
REFUSED = ExitCode.UNKNOWN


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
    """Promote a node and test it with a write; exit code 2 if it did not acknowledge that write."""
    console = make_console(stderr=is_json)
    with NodeClient.from_environment() as control, SignalGuard():
        view = promotion.inspect(control, urls or kept_urls())
        target = _target(view, to)
        _show_nodes(console, view, target)
        preview = promotion.preview(control, view, target, quorum, force=force)
        _explain(console, view, preview)
        found = {**asdict(view), **asdict(preview)}
        if target is not None and target is view.leader:
            console.print(f"{target.node_id} leads epoch {target.epoch}: there is nothing to do.")
            _print_promotion(is_json, found, None)
            return 0
        obstacle = _obstacle(view, preview, target, is_chosen=to is not None, force=force)
        if obstacle or target is None:
            _print_promotion(is_json, found, None)
            terminal.tell(obstacle)
            return REFUSED
        if is_dry_run:
            _print_promotion(is_json, found, None)
            return 0
        if not is_agreed and (refusal := _ask(_question(view, preview, target))):
            _print_promotion(is_json, found, None)
            terminal.tell(refusal)
            return REFUSED
        done = promotion.promote(control, target, quorum, force=force)
    show_promotion(console, done)
    _print_promotion(is_json, found, done)
    if done["first_write_ms"] is None:
        terminal.tell(done["write_problem"])
        return REFUSED
    return ExitCode.OK


def watch(urls: Sequence[str], after_s: float, *, is_once: bool) -> int:
    """Promote a node whenever no leader was seen for `after_s`, until a stop signal."""
    news = _News(make_console())
    seen_s = time.monotonic()
    known = tuple(urls or kept_urls())
    # The node whose promotion has an unknown outcome.
    doubted: NodeStatus | None = None
    with NodeClient.from_environment() as control, SignalGuard():
        while True:
            try:
                view = promotion.inspect(control, known)
            except ClusterError as error:
                news.say(str(error))
                time.sleep(WATCH_POLL_S)
                continue
            known = tuple(dict.fromkeys([*known, *view.nodes]))
            if view.leader is not None:
                seen_s = time.monotonic()
                leader = view.leader
                news.say(f"{leader.node_id} leads epoch {leader.epoch}.")
                if is_once and doubted is not None and leader.node_id == doubted.node_id:
                    return 0
            elif view.led is not None:
                seen_s = time.monotonic()
                news.say(f"{_who_leads(view, view.led)}.")
            elif time.monotonic() - seen_s >= after_s:
                doubted = view.candidate
                try:
                    if _promote_candidate(news, control, view) and is_once:
                        return 0
                except OutcomeUnknownError as error:
                    news.say(str(error))
                else:
                    doubted = None
                seen_s = time.monotonic()
            time.sleep(WATCH_POLL_S * random.uniform(0.5, 1.5))  # noqa: S311 - avoids lockstep


class _News:
    """Prints a message only if it differs from the last one."""

    def __init__(self, console: Console) -> None:
        self.console = console
        self._last = ""

    def say(self, text: str) -> None:
        if text != self._last:
            self.console.print(text, soft_wrap=True)
        self._last = text


def _promote_candidate(news: _News, control: NodeClient, view: ClusterView) -> bool:
    """Promote the candidate, print the outcome, and return whether it leads now."""
    target = view.candidate
    problem = "No leader" if view.cut_off is None else _how_cut_off(view, view.cut_off)
    try:
        preview = promotion.preview(control, view, target, None, force=False)
        if target is not None and preview.unseen_leader:
            news.say(f"{_who_leads_unseen(preview, target)}. {_how_to_see_all(view)}")
            return False
        if preview.reason or target is None:
            advice = f" {_how_to_see_all(view)}" if view.inside else ""
            news.say(f"{problem}, and a promotion would be refused: {preview.reason}.{advice}")
            return False
        done = promotion.promote(control, target, None, force=False)
    except OutcomeUnknownError:
        raise
    except ClusterError as error:
        name = "a node" if target is None else target.node_id
        news.say(f"{problem}, and {name} was not promoted: {error}")
        return False
    news.say(f"{problem}: {target.node_id} is promoted.")
    show_promotion(news.console, done)
    return True


def kept_urls() -> tuple[str, ...]:
    """The URLs of the nodes that `quorumeter up` started."""
    cluster = noted().read()
    if cluster is None:
        raise ClusterError(
            "No cluster is kept: start one with quorumeter up, or name a node of another by --node."
        )
    return tuple(node.url for node in cluster.nodes)


def _target(view: ClusterView, to: str | None) -> NodeStatus | None:
    if to is None:
        return view.leader or view.candidate
    target = named(to, view.nodes)
    if target is None:
        known = ", ".join(f"{node.node_id} ({url})" for url, node in view.nodes.items())
        raise UsageError(f"--to {to}: no node of that name answers; these do: {known}.")
    return target


def _obstacle(
    view: ClusterView,
    preview: PromotionPreview,
    target: NodeStatus | None,
    *,
    is_chosen: bool,
    force: bool,
) -> str:
    """Why no node is promoted, and what to do instead; "" if nothing prevents the promotion."""
    if target is None:
        return "No node that answers has data: start one that has, or start a new cluster."
    if target.isolated:
        return (
            f"{target.node_id} is isolated from all other nodes and cannot be promoted: name "
            f"another node with --to, or run quorumeter node reconnect {target.node_id}."
        )
    leads = ""
    if view.led is not None:
        leads = _who_leads(view, view.led)
    elif preview.unseen_leader:
        leads = _who_leads_unseen(preview, target)
    if leads and not is_chosen:
        # --force does not help: this leader may be healthy, so the user has to name the new one.
        return f"{leads}: nothing is done. To replace that leader, name the new one with --to."
    if target is view.cut_off and not force:
        return f"{target.node_id} leads already, but is cut off: name another node with --to."
    if not preview.reason or force:
        return ""
    or_force = "" if leads or view.leader else ", or use --force if they are gone for good"
    advice = f"Bring back {', '.join(preview.missing) or 'more nodes'}{or_force}."
    if view.inside:
        advice = _how_to_see_all(view)
    return f"A promotion would be refused: {preview.reason}. {advice}"


def _how_to_see_all(view: ClusterView) -> str:
    return (
        f"{', '.join(view.inside or view.silent)} may work only between the nodes: name every node "
        "with --node by a URL that works from here, such as one with its published port."
    )


def _who_leads(view: ClusterView, led: NodeStatus) -> str:
    waiting = named(led.leader_url or "", view.nodes)
    if waiting is not None:
        return f"{waiting.node_id} is about to lead, and waits for other nodes to hold its base"
    leader = led.leader_url or "whose URL is not known"
    return f"A leader, {leader}, does not answer here but has a channel to {led.node_id}"


def _who_leads_unseen(preview: PromotionPreview, target: NodeStatus) -> str:
    return f"A leader, {preview.unseen_leader}, does not answer here but answers {target.node_id}"


def _how_cut_off(view: ClusterView, leader: NodeStatus) -> str:
    why = "no follower that answers has a channel to it"
    if leader.isolated:
        why = "is isolated from all other nodes"
    elif has_channel(leader, view.nodes):
        why = "most nodes that answer have promised a newer epoch"
    return f"{leader.node_id} leads epoch {leader.epoch}, but {why}"


def _question(view: ClusterView, preview: PromotionPreview, target: NodeStatus) -> str:
    instead = ""
    if view.leader is not None:
        instead = f" in place of {view.leader.node_id}, which leads"
    elif view.led is not None:
        instead = f" in place of the leader that has a channel to {view.led.node_id}"
    elif view.cut_off is not None:
        instead = f" in place of {view.cut_off.node_id}, which is cut off"
    elif preview.unseen_leader:
        instead = f" in place of {preview.unseen_leader}, which may lead"
    return f"Promote {target.node_id} ({target.url}){instead}?"


def _ask(question: str) -> str:
    """Ask the user; return "" for yes, else a sentence that nothing was changed."""
    try:
        return "" if click.confirm(question, err=True) else "Nothing was changed."
    except (click.Abort, RuntimeError):  # stdin has ended, or is closed; Ctrl-C is `Interrupted`
        click.echo(err=True)  # ends the line of the question
        return "Nothing was changed, since the question got no answer: --yes promotes unasked."


def _show_nodes(console: Console, view: ClusterView, target: NodeStatus | None) -> None:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for heading in ("node", "url", "role", "epoch", "base", "holds", "newest", "holes"):
        is_number = heading not in {"node", "url", "role"}
        table.add_column(heading, justify="right" if is_number else "left", no_wrap=True)
    for url, node in view.nodes.items():
        role = "leader" if node.is_open else "learner" if not node.base_epoch else node.role
        numbers = (node.epoch, node.base_epoch, node.contiguous, node.max_seq, node.holes)
        name = Text(node.node_id, style="bold" if node is target else "")
        table.add_row(name, url, role, *map(str, numbers))
    for url in view.silent:
        table.add_row("?", url, Text("silent", style="red"), *[""] * 5)
    print_whole(console, table)
    console.print()


def _explain(console: Console, view: ClusterView, preview: PromotionPreview) -> None:
    """Show how many nodes a promotion needs, and which losses writes survive after it."""
    if preview.electors:
        old = "answers" if preview.is_old_leader_here else "does not answer with its data"
        console.print(
            f"{preview.answering} of {preview.electors} electors answer, {preview.majority} are "
            f"needed. The last leader {old}; without it {preview.required} of {preview.followers} "
            f"followers are needed, {preview.survivors} answer.",
            soft_wrap=True,
        )
    if view.cut_off is not None:
        effect = (
            "it acknowledges no write" if view.cut_off.write_quorum else "only it has new writes"
        )
        console.print(f"{_how_cut_off(view, view.cut_off)}: {effect}.", soft_wrap=True)
    if not preview.reason:
        console.print(
            f"Afterwards k={preview.next_quorum}: acknowledged writes survive "
            f"{_losses(preview.next_quorum)}.",
            soft_wrap=True,
        )


def _losses(k: int) -> str:
    followers = f" and {count(k - 1, 'follower')}" if k > 1 else ""
    return f"the loss of the leader{followers}" if k else "no loss of the leader"


def show_promotion(console: Console, done: dict[str, Any]) -> None:
    filled, entries = done["holes_filled"], done["entries"]
    what = "entry" if entries == 1 else "entries"
    write = "no write acknowledged"
    if done["first_write_ms"] is not None:
        write = f"first write acknowledged after {done['first_write_ms']:g} ms"
    holes = f", {filled} holes closed" if filled else ""
    leads = f"{one_line(done['leader'])} leads epoch {done['epoch']}"
    console.print(
        Text.assemble(
            (leads, "bold green"),
            f" with k={done['write_quorum']}: {entries} {what}{holes}; open after "
            f"{done['open_ms']:g} ms, {write}.",
        ),
        soft_wrap=True,
    )
    if done["write_problem"]:
        console.print(Text(done["write_problem"], style="red"), soft_wrap=True)
    if done["may_have_lost"]:
        console.print(Text(one_line(done["may_have_lost"]), style="bold red"), soft_wrap=True)


def _print_promotion(is_json: bool, found: dict[str, Any], done: dict[str, Any] | None) -> None:  # noqa: FBT001
    if is_json:
        print_json(f"{json.dumps({**found, 'promotion': done}, indent=2)}\n")
