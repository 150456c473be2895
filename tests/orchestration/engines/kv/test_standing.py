"""The background cluster of `up`: how it is found, described and forgotten."""

import json
import os
import sys
from copy import replace

import httpx
import psutil
import pytest

from orchestration.cluster import status as status_command
from orchestration.engines.kv import background, description
from orchestration.engines.kv.client import LOOK_TIMEOUT_S, NodeClient
from orchestration.engines.kv.state_file import ClusterRecord, KvStateFile, NodeRecord
from orchestration.errors import ClusterError
from orchestration.system import processes
from orchestration.system.processes import ProcessMark
from orchestration.system.terminal import one_line
from tests.cluster.nodes import wait_until
from tests.orchestration.engines.kv.fake_nodes import FakeNodes

LEADER, FOLLOWER, DEAD = "http://leader", "http://reached", "http://dead"
# No process has this pid: it is beyond what any system gives out.
NOBODY = ProcessMark(pid=2**30, started=1)
START_ID = "of this test"
HERE = processes.here()
# A follower's own status.
FOLLOWERS_STATUS: dict[str, object] = {
    "url": "http://known", "node_id": "f1", "incarnation": "i", "role": "follower",
    "epoch": 1, "base_epoch": 1, "base_leader": "leader", "founders": {}, "leader_url": LEADER,
    "is_led": False, "is_open": False, "contiguous": 4, "max_seq": 5, "holes": 1,
    "write_quorum": 1, "floor": 1, "wanted": 1, "config_epoch": 0, "config_seq": 0,
    "isolated": False,
    "members": [{"node_id": "leader", "url": LEADER}, {"node_id": "f1", "url": "http://known"}],
}  # fmt: skip
SLEEP = [sys.executable, "-c", "import time; print(flush=True); time.sleep(60)"]


@pytest.fixture
def state(tmp_path, monkeypatch):
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path))
    return KvStateFile(tmp_path)


def keep(state, process, *, place=HERE, engine="local"):
    """Note a cluster whose nodes have this process, started at a place."""
    nodes = tuple(NodeRecord(n, u, process) for n, u in (("leader", LEADER), ("f1", FOLLOWER)))
    state.write(
        ClusterRecord(
            engine=engine,
            nodes=nodes,
            known_urls=("http://known",),
            project="p",
            start_id=START_ID,
            place=place,
        )
    )


def start_sleeper(log, **variables):
    child = processes.spawn(SLEEP, os.environ | variables, log)
    # Its environment is empty during each exec, and `spawn` may start it through another program.
    wait_until(log.read_text, "the process runs")
    return child


@pytest.fixture
def node(tmp_path):
    """A process that was started as a node is, though it is none."""
    child = start_sleeper(tmp_path / "node.log", START_ID=START_ID)
    yield processes.mark(child.pid)
    child.kill()
    child.wait()


def answer(request):
    """A leader with one follower that is reachable at another URL, and one that is down."""
    if request.url.host == "dead":
        raise httpx.ConnectError("refused", request=request)
    link = {"epoch": 0, "contiguous": 4, "holes": 1, "learner": False}
    bodies: dict[str, dict[str, object]] = {
        "/health": {"node_id": request.url.host, "role": "leader", "epoch": 1, "start_id": "s"},
        "/admin/quorum": {"write_quorum": 1, "followers": 2},
        "/admin/status": {"url": LEADER},
        "/admin/delays": {"min_delay_ms": 0, "max_delay_ms": 9, "delay_model": "fifo"},
        "/admin/links": {
            "epoch": 1,
            "last_seq": 5,
            "stable_seq": 4,
            "links": {
                "http://known": {"node_id": "f1", "connected": True, **link},
                DEAD: {"node_id": "f2", "connected": False, **link},
            },
        },
    }
    return httpx.Response(200, json=bodies[request.url.path])


def control():
    return NodeClient(transport=httpx.MockTransport(answer))


def test_the_background_cluster_is_found_with_its_own_urls(state):
    """Commands address it by the URLs that `up` noted."""
    keep(state, NOBODY)
    target = description.recorded_target(state.read(), control())
    assert target == description.Target(LEADER, {"http://known": FOLLOWER})


def test_a_description_covers_every_node_including_a_dead_one():
    """Write quorum, delays, positions; a node that is silent has an error and its name."""
    document = description.describe_target(
        description.Target(LEADER, {"http://known": FOLLOWER}), control()
    )
    assert (document["write_quorum"], document["followers"], document["last_seq"]) == (1, 2, 5)
    assert (document["delay_ms"], document["delay_model"]) == ([0.0, 9.0], "fifo")
    leader, alive, dead = document["nodes"]
    assert (leader["url"], leader["position"], leader["connected"]) == (LEADER, 5, True)
    assert (alive["url"], alive["position"], alive["holes"]) == (FOLLOWER, 4, 1)
    assert (dead["node_id"], dead["connected"]) == ("f2", False)
    assert "did not respond" in dead["error"]


def test_status_with_a_dead_node_is_unknown(monkeypatch, capsys):
    """Exit code 2, and the JSON says which node it is."""
    monkeypatch.setattr(NodeClient, "from_environment", control)
    assert status_command.status(LEADER, is_json=True) == 2
    assert json.loads(capsys.readouterr().out)["nodes"][2]["node_id"] == "f2"
    assert status_command.status(LEADER, is_json=False) == 2
    told = capsys.readouterr()
    assert "k=1 of 2 followers" in told.out
    assert "unreachable" in told.out
    assert "The leader's link to f2 (http://dead) is down." in told.err


def test_status_with_a_learner_is_unknown(monkeypatch, capsys):
    nodes = FakeNodes()
    nodes.learners = {"f2"}
    monkeypatch.setattr(NodeClient, "from_environment", nodes.control)
    assert status_command.status(LEADER, is_json=True) == 2
    told = capsys.readouterr()
    assert json.loads(told.out)["nodes"][2]["learner"]
    assert "does not count toward k yet" in told.err


def test_status_without_a_leader_shows_who_is_left(monkeypatch, state, capsys):
    """The table of `failover`, beside the error; programs get the error alone, as ever."""

    def led_by_none(request):
        if request.url.host == "leader":
            raise httpx.ConnectError("refused", request=request)
        return httpx.Response(200, json=FOLLOWERS_STATUS | {"start_id": "s"})

    def control():
        return NodeClient(transport=httpx.MockTransport(led_by_none))

    keep(state, None)
    monkeypatch.setattr(NodeClient, "from_environment", control)
    for is_json in (False, True):
        with pytest.raises(ClusterError, match="http://leader did not respond"):
            status_command.status(None, is_json=is_json)
        told = capsys.readouterr().out
        assert (FOLLOWER in told, "unreachable" in told) == (not is_json,) * 2


@pytest.mark.usefixtures("state")
@pytest.mark.parametrize("is_json", [False, True])
def test_status_without_a_cluster_names_an_option_that_it_has(is_json):
    with pytest.raises(ClusterError, match=r"No background cluster .* with --attach\.$"):
        status_command.status(None, is_json=is_json)


@pytest.mark.parametrize("name", ["rack[a1]", "db:key:1", "n[/b]", "\x1b[2J", "a\nb"])
def test_status_shows_names_and_urls_as_they_are(monkeypatch, capsys, name):
    """Rich would read some of them as markup or emoji, a terminal others as orders."""
    far = f"http://[fd00::{'9' * 4}]:9203"

    def named(request):
        request.url = request.url.copy_with(host="leader")
        body = answer(request).json()
        if "node_id" in body:
            body["node_id"] = name
        if "links" in body:
            link = body["links"]["http://known"] | {"node_id": name}
            body["links"] = {far: link}
        return httpx.Response(200, json=body)

    def control():
        return NodeClient(transport=httpx.MockTransport(named))

    monkeypatch.setattr(NodeClient, "from_environment", control)
    assert status_command.status(LEADER, is_json=False) == 0
    told = capsys.readouterr().out
    assert told.count(one_line(name)) == 2
    assert far in told
    assert "\x1b" not in told


def test_status_with_every_link_down_is_unknown(monkeypatch, capsys):
    """All nodes are reachable, but no write can be acknowledged; the leader's reason is shown."""

    def apart(request):
        request.url = request.url.copy_with(host="leader")
        body = answer(request).json()
        for link in body.get("links", {}).values():
            link |= {"connected": False, "detail": "it has the name of another"}
        return httpx.Response(200, json=body)

    def control():
        return NodeClient(transport=httpx.MockTransport(apart))

    monkeypatch.setattr(NodeClient, "from_environment", control)
    assert status_command.status(LEADER, is_json=True) == 2
    told = capsys.readouterr()
    assert json.loads(told.out)["nodes"][1]["detail"] == "it has the name of another"
    assert "link to leader (http://known) is down: it has the name of another." in told.err


def test_a_frozen_node_is_waited_for_once_and_shortly(monkeypatch, state, capsys):
    """`status` and `parity` query all nodes concurrently, and do not retry unreachable ones."""
    waited_s: list[float] = []

    def frozen(request):
        if request.url.host == "reached":
            waited_s.append(request.extensions["timeout"]["read"])
            raise httpx.ReadTimeout("late", request=request)
        if request.url.path == "/digest":
            return httpx.Response(200, json={"max_seq": 5, "buckets": [], "versions": {}})
        if request.url.path == "/admin/digests":
            return httpx.Response(200, json={})
        body = answer(request).json()
        if "links" in body:
            del body["links"][DEAD]
            body["links"]["http://known"]["contiguous"] = 5
            body["stable_seq"] = 5
        return httpx.Response(200, json=body)

    def control():
        return NodeClient(transport=httpx.MockTransport(frozen))

    keep(state, None)
    monkeypatch.setattr(NodeClient, "from_environment", control)
    assert status_command.status(None, is_json=False) == 2
    assert status_command.parity(None, is_json=False) == 2
    assert waited_s == [LOOK_TIMEOUT_S] * 2
    told = capsys.readouterr().err
    assert "Cannot reach http://reached from this machine. Requesting the data" in told
    assert "http://reached could not be reached" in told


@pytest.mark.parametrize(
    ("inner_url", "is_connected", "code"),
    [("http://inner", True, 0), ("http://inner", False, 2), (LEADER, True, 2)],
)
def test_status_at_a_published_port_shows_what_the_leader_knows(
    monkeypatch, capsys, *, inner_url, is_connected, code
):
    """A follower whose link is up is well, unless its URL should work from here as the leader's."""

    def leader_only(request):
        if request.url.host != "leader":
            raise httpx.ConnectError("no such host", request=request)
        body = answer(request).json()
        if request.url.path == "/admin/status":
            body["url"] = inner_url
        if "links" in body:
            body["links"]["http://known"]["connected"] = is_connected
            del body["links"][DEAD]
        return httpx.Response(200, json=body)

    def control():
        return NodeClient(transport=httpx.MockTransport(leader_only))

    monkeypatch.setattr(NodeClient, "from_environment", control)
    assert status_command.status(LEADER, is_json=False) == code
    told = capsys.readouterr().out
    assert ("unreachable" in told) is (code == 2)
    assert ("This machine cannot reach http://known" in told) is (code == 0)
    assert status_command.status(LEADER, is_json=True) == code
    follower = json.loads(capsys.readouterr().out)["nodes"][1]
    assert (follower["node_id"], follower["position"]) == ("f1", 4)
    assert follower.get("epoch") == (None if code else 1)
    assert ("error" in follower) is (code == 2)


def test_a_second_up_says_that_one_runs(state, node):
    """A background cluster whose processes are alive is not replaced."""
    keep(state, node)
    with pytest.raises(ClusterError, match="quorumeter down"):
        background.forget_if_stopped(state, control())


def test_what_is_left_of_a_dead_cluster_is_forgotten(state):
    """After a reboot `up` works at once."""
    keep(state, NOBODY)
    background.forget_if_stopped(state, control())
    assert state.read() is None


@pytest.mark.parametrize("place", [HERE, replace(HERE, boot="an earlier one", pids="pid:[0]")])
def test_down_tolerates_nodes_that_already_exited(state, place):
    """They exited on their own or in a reboot; the command says so, and forgets the cluster."""
    keep(state, NOBODY, place=place)
    with control() as client:
        assert background.stop_nodes(state, client) == "Stopped 0 of 2 nodes; 2 had already exited."
    assert state.read() is None


def test_down_ends_the_processes_that_up_started(state, node):
    """And forgets the cluster then."""
    keep(state, node)
    assert background.stop_nodes(state, control()) == "Stopped 2 of 2 nodes."
    assert (processes.find(node), state.read()) == (None, None)


@pytest.mark.parametrize(
    ("place", "words"),
    [
        (replace(HERE, host="another", boot="another"), "started on another"),
        pytest.param(
            replace(HERE, pids="pid:[0]"),
            "started in another container",
            marks=pytest.mark.skipif(not HERE.pids, reason="only Linux has PID namespaces"),
        ),
    ],
)
def test_nodes_that_may_run_elsewhere_are_not_forgotten(state, place, words):
    """A process that is not visible here may still be running, because the folder may be shared."""
    keep(state, NOBODY, place=place)
    for act in (
        lambda: background.stop_nodes(state, control()),
        lambda: background.forget_if_stopped(state, control()),
    ):
        with pytest.raises(ClusterError, match=words) as told:
            act()
        assert str(state.path) in str(told.value)
        assert state.read() is not None


def test_a_node_that_still_answers_is_not_forgotten(state):
    """A node that responds with the recorded start ID is alive, whatever the state file says."""
    keep(state, NOBODY)

    def alive(_):
        body = {"node_id": "n", "role": "leader", "epoch": 1, "start_id": START_ID}
        return httpx.Response(200, json=body)

    client = NodeClient(transport=httpx.MockTransport(alive))
    with pytest.raises(ClusterError, match="it still responds at http://leader"):
        background.stop_nodes(state, client)
    assert state.read() is not None


def test_down_ends_no_process_that_up_did_not_start(state, tmp_path):
    """A note may be forged, or older than the machine's numbering: the process itself decides."""
    child = start_sleeper(tmp_path / "log")
    keep(state, processes.mark(child.pid))
    with pytest.raises(ClusterError, match="is not the node that was started"):
        background.stop_nodes(state, control())
    assert child.poll() is None
    assert state.read() is not None
    child.kill()
    child.wait()


def test_nodes_of_another_user_are_not_forgotten(state, node, monkeypatch):
    """After `sudo quorumeter up` a plain `down` says whose they are."""

    def refuse(*_):
        raise psutil.AccessDenied(node.pid)

    keep(state, node)
    monkeypatch.setattr(processes, "has_variable", refuse)
    with pytest.raises(ClusterError, match="belongs to another user"):
        background.stop_nodes(state, control())
    assert state.read() is not None


@pytest.mark.parametrize("is_denied", [False, True])
def test_a_node_that_is_exiting_counts_as_ended(state, node, monkeypatch, is_denied):
    """Its variables go first: root then reads none, and Linux refuses any other user."""

    def exit_meanwhile(process, *_):
        process.kill()
        if is_denied:
            raise psutil.AccessDenied(process.pid)
        return False

    keep(state, node)
    monkeypatch.setattr(processes, "has_variable", exit_meanwhile)
    assert background.stop_nodes(state, control()) == "Stopped 0 of 2 nodes; 2 had already exited."
    assert state.read() is None


def test_background_cluster_is_found_at_its_new_leader_after_a_failover(state):
    """The first node may be down, or believe that it is still the leader of an older epoch."""
    keep(state, None)

    def after(request):
        if request.url.path == "/health":
            epoch = 2 if request.url.host == "reached" else 1
            name = "f1" if request.url.host == "reached" else "leader"
            body = {"node_id": name, "role": "leader", "epoch": epoch, "start_id": "s"}
            return httpx.Response(200, json=body)
        link = {"node_id": "leader", "epoch": 2, "contiguous": 1, "holes": 0}
        links = {"http://inside:1": {**link, "connected": True, "learner": False}}
        body = {"epoch": 2, "last_seq": 1, "stable_seq": 1, "links": links}
        return httpx.Response(200, json=body)

    target = description.recorded_target(
        state.read(), NodeClient(transport=httpx.MockTransport(after))
    )
    assert target.leader_url == FOLLOWER
    assert target.follower_urls == {"http://inside:1": LEADER}


def test_a_description_includes_the_delays_of_single_links():
    def with_slow_link(request):
        body = answer(request).json()
        if request.url.path == "/admin/delays":
            body["links"] = {"http://known": {"delay_ms": [[0, 40], [1, 50]]}}
        return httpx.Response(200, json=body)

    document = description.describe_target(
        description.Target(LEADER, {"http://known": FOLLOWER}),
        NodeClient(transport=httpx.MockTransport(with_slow_link)),
    )
    assert document["delay_ms"] == [0, 50]
