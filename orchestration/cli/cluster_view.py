"""Runs the commands on a cluster, and prints their results."""

import json
import random
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import click
import msgspec
from rich import box
from rich.console import Console
from rich.table import Column, Table
from rich.text import Text

from orchestration.config import limits
from orchestration.config.cluster import ClusterRequest
from orchestration.engines.context import ClusterContext
from orchestration.engines.kv import kept, promotion
from orchestration.engines.kv.client import NodeClient
from orchestration.engines.kv.promotion import (
    ClusterView,
    NodeStatus,
    PromotionPreview,
    has_channel,
    named,
)
from orchestration.engines.replica_check import Parity
from orchestration.engines.spec import Local
from orchestration.engines.state import noted
from orchestration.errors import OF_PARITY, ClusterError, ExitCode, OutcomeUnknownError, UsageError
from orchestration.system import terminal
from orchestration.system.interrupt import SignalGuard
from orchestration.system.terminal import make_console, one_line, print_json, print_whole, tell
from orchestration.text import count, exact, ms, series

# --------------------------------------------------------------------------------------------------
# ``up``, ``down``, ``status`` and ``parity``; each returns its exit code.


def up(
    request: ClusterRequest,
    *,
    quorum: int | None,
    port: int | None,
    data_dir: Path | None,
    is_json: bool,
) -> int:
    spec = request.to_spec()
    if not request.selected_engine.is_own or spec.attached:
        raise UsageError(f"quorumeter up cannot run {spec.engine} as a background cluster.")
    if spec.place == "local":
        spec = replace(spec, location=Local(port))
    elif port is not None or data_dir is not None:
        raise UsageError(
            "--port and --data-dir cannot be used with --in compose, because docker-compose.yml "
            "defines these settings."
        )
    if quorum is not None:
        limits.whole(0, spec.followers).check(quorum, "--k")
    with SignalGuard(watch_parent=True) as guard:
        cluster = kept.keep(spec, ClusterContext(initial_quorum=quorum, data_dir=data_dir), guard)
    urls = list(cluster.follower_urls.values())
    if is_json:
        _print_json({"leader_url": cluster.leader_url, "follower_urls": urls})
    else:
        stdout = make_console()
        stdout.print(f"Leader    {cluster.leader_url}", soft_wrap=True)
        stdout.print(f"Followers {' '.join(urls) or 'none'}", soft_wrap=True)
        stdout.print("The cluster is running in the background. Stop it with: quorumeter down")
    return 0


def down() -> int:
    with SignalGuard() as guard, guard.held(), NodeClient.from_environment() as control:
        message = kept.end_kept(control)
    make_console().print(message, soft_wrap=True)
    return 0


def status(attach_url: str | None, *, is_json: bool) -> int:
    """Print the nodes of a cluster; exit code 2 if a node is unreachable or a link is down."""
    try:
        with NodeClient.from_environment() as control:
            found = kept.describe_target(kept.find_target(attach_url, control), control)
    except ClusterError:
        if not is_json:
            _show_reachable(attach_url)
        raise
    if is_json:
        _print_json(found)
    else:
        stdout = make_console()
        print_whole(stdout, _status_table(found))
        inner = [node["url"] for node in found["nodes"] if "unreachable" in node]
        if inner:
            stdout.print(
                f"This machine cannot reach {series(inner)}, probably because the nodes are on a "
                "private network. The table shows what the leader last saw of these followers.",
                soft_wrap=True,
            )
    troubles = [trouble for node in found["nodes"] if (trouble := _trouble(node))]
    for trouble in troubles:
        tell(trouble)
    return ExitCode.UNKNOWN if troubles else ExitCode.OK


def _show_reachable(attach_url: str | None) -> None:
    """Show the reachable nodes, if any, when no leader can report on the whole cluster."""
    with suppress(ClusterError), NodeClient.from_environment() as control:
        view = promotion.inspect(control, [attach_url] if attach_url else kept_urls())
        _show_nodes(make_console(), view, view.leader)


def _trouble(node: Mapping[str, Any]) -> str:
    """Describe what is wrong with a node; return "" if nothing is.

    A link that is down counts too. For example, followers that share one NODE_ID are reachable, but
    acknowledge no writes.
    """
    name = node["node_id"] or "a follower"
    sentences = [f"Cannot reach {name}: {node['error'].rstrip('.')}."] if "error" in node else []
    if not node["connected"]:
        why = f": {node['detail']}" if node.get("detail") else ""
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
        "gaps",
        "link",
        title=f"Write quorum k={found['write_quorum']} of {count(found['followers'], 'follower')}, "
        f"link delay {exact(low)} to {exact(high)} ms ({found['delay_model']})",
        title_justify="left",
        box=box.SIMPLE_HEAD,
        pad_edge=False,
        collapse_padding=True,
    )
    for node in found["nodes"]:
        table.add_row(
            node["node_id"] or "?",
            node.get("role", "unreachable"),
            node["url"],
            str(node.get("epoch", "")),
            str(node["position"]),
            str(node["holes"]),
            "up" if node["connected"] else "down",
        )
    return table


def _parity_table(found: Parity) -> Table:
    url = Column("replica", no_wrap=True)
    table = Table(url, "status", "differing keys", "extra keys", "detail", box=box.SIMPLE_HEAD)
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
        found = {**asdict(view), **asdict(preview)}
        if target is not None and target is view.leader:
            console.print(
                f"Node {target.node_id} is already the leader (epoch {target.epoch}), so there is "
                "nothing to do. To make another node the leader, name it with --to.",
                soft_wrap=True,
            )
            _print_promotion(is_json, found, None)
            return 0
        _explain(console, view, preview)
        obstacle = _obstacle(view, preview, target, is_chosen=to is not None, force=force)
        if obstacle or target is None:
            _print_promotion(is_json, found, None)
            terminal.tell(obstacle)
            return REFUSED
        if preview.reason:
            console.print(f"This forced promotion may lose data: {preview.reason}.", soft_wrap=True)
        if is_dry_run:
            console.print(
                f"Without --dry-run, {target.node_id} would be promoted. Nothing was changed.",
                soft_wrap=True,
            )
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
                news.say(f"Current leader: {leader.node_id} (epoch {leader.epoch}).")
                if is_once and doubted is not None and leader.node_id == doubted.node_id:
                    return 0
            elif view.led is not None:
                seen_s = time.monotonic()
                news.say(_who_leads(view, view.led))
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
    """Promote the candidate, print the outcome, and return whether it is now the leader."""
    target = view.candidate
    problem = "No leader is available."
    if view.cut_off is not None:
        problem = _how_cut_off(view, view.cut_off)
    try:
        preview = promotion.preview(control, view, target, None, force=False)
        if target is not None and preview.unseen_leader:
            news.say(f"{_who_leads_unseen(preview, target)} {_how_to_see_all(view)}")
            return False
        if preview.reason or target is None:
            advice = f" {_how_to_see_all(view)}" if view.inside else ""
            news.say(f"{problem} Cannot fail over safely: {preview.reason}.{advice}")
            return False
        done = promotion.promote(control, target, None, force=False)
    except OutcomeUnknownError:
        raise
    except ClusterError as error:
        name = "a node" if target is None else target.node_id
        news.say(f"{problem} Could not promote {name}: {error}")
        return False
    news.say(f"{problem} {target.node_id} was promoted.")
    show_promotion(news.console, done)
    return True


def kept_urls() -> tuple[str, ...]:
    """The URLs of the nodes that `quorumeter up` started."""
    cluster = noted().read()
    if cluster is None:
        raise ClusterError(
            "No background cluster is running. Start one with quorumeter up, or pass the URL of a "
            "node in an existing cluster with --node."
        )
    return tuple(node.url for node in cluster.nodes)


def _target(view: ClusterView, to: str | None) -> NodeStatus | None:
    if to is None:
        return view.leader or view.candidate
    target = named(to, view.nodes)
    if target is None:
        known = ", ".join(f"{node.node_id} ({url})" for url, node in view.nodes.items())
        raise UsageError(f"--to {to} does not match a reachable node. Reachable nodes: {known}.")
    return target


def _obstacle(
    view: ClusterView,
    preview: PromotionPreview,
    target: NodeStatus | None,
    *,
    is_chosen: bool,
    force: bool,
) -> str:
    """Return why the node cannot be promoted and what to do instead, or "" if it can."""
    if target is None:
        return (
            "Cannot fail over, because no reachable node has data. Start a node that has the "
            "cluster's data, or start a new cluster."
        )
    if target.isolated:
        return (
            f"Cannot promote {target.node_id}, because it is isolated from all other nodes. Choose "
            f"another node with --to, or run quorumeter node reconnect {target.node_id}."
        )
    leads = ""
    if view.led is not None:
        leads = _who_leads(view, view.led)
    elif preview.unseen_leader:
        leads = _who_leads_unseen(preview, target)
    if leads and not is_chosen:
        # --force does not help: this leader may be healthy, so the user has to name the new one.
        return f"{leads} Nothing was changed. To replace that leader, name the new one with --to."
    if target is view.cut_off and not force:
        return (
            f"Node {target.node_id} is already the leader, but it is partitioned from its "
            "followers. Choose another node with --to."
        )
    if not preview.reason or force:
        return ""
    advice = _how_to_see_all(view) if view.inside else _how_to_restore(preview)
    if not (view.inside or leads or view.leader):
        advice += (
            f" If the data cannot be recovered, pass --force to promote {target.node_id} and "
            "accept the risk of data loss."
        )
    return f"Cannot fail over safely: {preview.reason}.\n{advice}"


def _how_to_restore(preview: PromotionPreview) -> str:
    nodes = "node" if len(preview.missing) == 1 else "nodes"
    names = f" ({', '.join(preview.missing)})" if preview.missing else ""
    return (
        f"Reconnect the missing {nodes}{names}, and run this command again. Restarting a node "
        "recovers its data only if it was started with DATA_DIR, which stores the data on disk."
    )


def _how_to_see_all(view: ClusterView) -> str:
    return (
        f"{series(view.inside or view.silent)} may be reachable only from the cluster's own "
        "network. Pass each node with --node, using a URL that works from this machine, such as a "
        "published port."
    )


def _who_leads(view: ClusterView, follower: NodeStatus) -> str:
    waiting = named(follower.leader_url or "", view.nodes)
    if waiting is not None:
        return (
            f"{waiting.node_id} is becoming the leader, and is waiting for the other nodes to "
            "receive its log."
        )
    leader = f"The leader ({follower.leader_url})" if follower.leader_url else "The leader"
    return f"{leader} is unreachable from this machine, but is connected to {follower.node_id}."


def _who_leads_unseen(preview: PromotionPreview, target: NodeStatus) -> str:
    return (
        f"The leader ({preview.unseen_leader}) is unreachable from this machine, but "
        f"{target.node_id} can reach it."
    )


def _how_cut_off(view: ClusterView, leader: NodeStatus) -> str:
    why = "is not connected to any reachable follower"
    if leader.isolated:
        why = "is isolated from all other nodes"
    elif has_channel(leader, view.nodes):
        why = "is out of date, because most reachable nodes have moved to a newer epoch"
    return f"The leader ({leader.node_id}, epoch {leader.epoch}) {why}."


def _question(view: ClusterView, preview: PromotionPreview, target: NodeStatus) -> str:
    replaced = ""
    if view.leader is not None:
        replaced = f" to replace the current leader ({view.leader.node_id})"
    elif view.led is not None:
        replaced = f" to replace the leader that is still connected to {view.led.node_id}"
    elif view.cut_off is not None:
        replaced = f" to replace the partitioned leader ({view.cut_off.node_id})"
    elif preview.unseen_leader:
        replaced = f" to replace {preview.unseen_leader}, which may still be the leader"
    return f"Promote {target.node_id} ({target.url}){replaced}?"


def _ask(question: str) -> str:
    """Ask for confirmation. Return "" for yes, else a message that nothing was changed."""
    try:
        return "" if click.confirm(question, err=True) else "Nothing was changed."
    except (click.Abort, RuntimeError):  # stdin has ended, or is closed; Ctrl-C is `Interrupted`
        click.echo(err=True)  # ends the line of the question
        return "Nothing was changed, because there was no input. Pass --yes to skip the question."


NODE_LEGEND = (
    "The epoch increases with each failover. A lower log epoch means that the node has not caught "
    "up with the latest failover. A node has all log entries up to its position. Newest is its "
    "highest entry, and gaps counts the entries that it is missing below that."
)


def _show_nodes(console: Console, view: ClusterView, target: NodeStatus | None) -> None:
    table = Table(box=None, pad_edge=False, header_style="bold")
    for heading in ("node", "url", "role", "epoch", "log epoch", "position", "newest", "gaps"):
        is_number = heading not in {"node", "url", "role"}
        table.add_column(heading, justify="right" if is_number else "left", no_wrap=True)
    for url, node in view.nodes.items():
        role = "leader" if node.is_open else "learner" if not node.base_epoch else node.role
        numbers = (node.epoch, node.base_epoch, node.contiguous, node.max_seq, node.holes)
        name = Text(node.node_id, style="bold" if node is target else "")
        table.add_row(name, url, role, *map(str, numbers))
    for url in view.silent:
        known_name = promotion.name_of(url, view.nodes)
        shown_name = "?" if known_name == one_line(url) else known_name
        table.add_row(shown_name, url, Text("unreachable", style="red"), *[""] * 5)
    print_whole(console, table)
    console.print(NODE_LEGEND, style="dim")
    console.print()


def _explain(console: Console, view: ClusterView, preview: PromotionPreview) -> None:
    """Show which nodes a promotion requires, and what the new write quorum guarantees."""
    lines = _requirements(preview) if preview.electors else []
    if view.cut_off is not None:
        effect = "It cannot acknowledge writes."
        if not view.cut_off.write_quorum:
            effect = "With k=0 it may still acknowledge writes, which a failover will lose."
        lines.append(f"{_how_cut_off(view, view.cut_off)} {effect}")
    if not preview.reason:
        lines.append(
            f"After the failover, k={preview.next_quorum}. {_durability(preview.next_quorum)}"
        )
    for line in lines:
        console.print(line, soft_wrap=True)


def _requirements(preview: PromotionPreview) -> list[str]:
    reachable = f"{preview.answering} of {preview.electors}"
    # With an even number of nodes, the first leader does not count toward the majority.
    which = ", not counting the first leader" * (preview.electors == preview.followers)
    lines = [
        "A safe failover requires a majority of the nodes, and a copy of every acknowledged write.",
        f"Reachable nodes{which}: {reachable} ({preview.majority} required).",
    ]
    if preview.is_old_leader_here:
        return [*lines, "The old leader is reachable and has its data."]
    # With k=0, the formula n - k + 1 exceeds n: no number of followers can replace the leader.
    is_possible = preview.required <= preview.followers
    required = f" ({preview.required} required)" if is_possible else ""
    return [
        *lines,
        f"Reachable followers: {preview.survivors} of {preview.followers}{required}.",
        "The old leader's data is not available.",
    ]


def _durability(k: int) -> str:
    if k == 0:
        return "A leader failure can then lose acknowledged writes."
    followers = f" and {count(k - 1, 'follower')}" if k > 1 else ""
    return f"Each write acknowledged from then on survives the failure of the leader{followers}."


def show_promotion(console: Console, done: dict[str, Any]) -> None:
    """Print the result of `promotion.promote`."""
    leader, k = one_line(done["leader"]), done["write_quorum"]
    headline = f"New leader: {leader} (epoch {done['epoch']}, k={k})."
    details = [f"Its log has {count(done['entries'], 'entry')}."]
    if filled := done["holes_filled"]:
        details.append(f"It skipped {count(filled, 'entry')} that no reachable node had.")
    details.append(f"The promotion took {ms(done['open_ms'])}.")
    if done["first_write_ms"] is not None:
        details.append(
            f"A test write was acknowledged {ms(done['first_write_ms'])} after the promotion began."
        )
    console.print(Text.assemble((headline, "bold green"), " ", " ".join(details)), soft_wrap=True)
    if done["write_problem"]:
        console.print(Text(done["write_problem"], style="red"), soft_wrap=True)
    if done["may_have_lost"]:
        console.print(Text(one_line(done["may_have_lost"]), style="bold red"), soft_wrap=True)


def _print_promotion(is_json: bool, found: dict[str, Any], done: dict[str, Any] | None) -> None:  # noqa: FBT001
    if is_json:
        print_json(f"{json.dumps({**found, 'promotion': done}, indent=2)}\n")
