"""The added latency of each k, estimated from simulated, recorded and live snapshots."""

import itertools
import json
import lzma
import re
import shlex
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from urllib.parse import urlsplit

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.cli.main import run
from orchestration.config.links import parse_links
from orchestration.decide.estimate import command, results
from orchestration.decide.estimate.clients import Pool
from orchestration.decide.estimate.report import EstimateRun, document
from orchestration.decide.estimate.results import Activity, Waits, estimate_costs, waits
from orchestration.engines.base.faults import injection
from orchestration.engines.interface.observer import Client, Listing, Selection, SessionGroup
from orchestration.engines.interface.revealed import Revealed
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.engines.postgres import POSTGRES
from orchestration.engines.postgres import attached as postgres
from orchestration.engines.postgres.observer import SESSIONS, WatchedPostgres
from orchestration.engines.postgres.state import StandbyState, State
from orchestration.errors import UsageError
from orchestration.system.polling import wait_until
from tests.orchestration.clusters import cluster_of, described

UNKNOWN = Activity(ids_per_s=0.0)
RECORDED = Path(__file__).parent / "looks"


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def page_of(estimate):
    stored = EstimateRun(
        run="",
        clusters=(ClusterSpec(engine="postgres"),),
        revealed=Revealed(),
        estimate=estimate,
        quorum_in_force=0,
        assumed="",
        notes=[],
    )
    return document(stored, estimate)


def recorded(name):
    """Return the snapshots in a file, whose first lines describe its content."""
    with lzma.open(RECORDED / f"{name}.csv.xz", "rt") as file:
        since_us, grown, *columns = np.loadtxt(file, delimiter=",", unpack=True)
    at_s, primary = since_us.cumsum() / 1e6, grown.cumsum()
    standbys = zip(columns[::3], columns[1::3], columns[2::3], strict=True)
    return np.array(
        [
            np.transpose([at_s, primary, primary - unwritten, primary - unflushed, lag_us / 1e6])
            for unwritten, unflushed, lag_us in standbys
        ]
    )


@pytest.mark.parametrize(
    ("name", "measured_ms"),
    [("random-100", [18.9, 21.8, 24.3, 27.2]), ("stalls-100", [2.2, 4.9, 5.2, 8.5])],
)
def test_estimate_is_what_a_sweep_measured(name, measured_ms):
    """A sweep of the recorded clusters: the p50 at k less that at k=0."""
    estimated_waits = estimate_costs(
        waits(recorded(name)), ["s1", "s2", "s3", "s4"], "fsync", UNKNOWN
    )
    estimated = [quorum.wait_ms["p50"] for quorum in estimated_waits.quorums]
    assert estimated == pytest.approx(measured_ms, rel=0.1, abs=0.5)


def test_more_commits_per_flush_than_sessions_suggest_asynchronous_commits():
    observed = waits(recorded("random-100"))
    rarely_flushed = observed._replace(measured_s=len(observed.at_s) / 10)

    def warnings(sessions, commits_per_s=100.0):
        activity = Activity(100.0, commits_per_s, sessions=sessions)
        costs = estimate_costs(rarely_flushed, ["s1", "s2", "s3", "s4"], "fsync", activity)
        return " ".join(costs.warnings)

    assert "synchronous_commit = off" in warnings(sessions=2)
    assert "synchronous_commit" not in warnings(sessions=20)
    assert "synchronous_commit" not in warnings(sessions=2, commits_per_s=10), "savepoints"


def test_stalls_that_all_links_share_are_in_every_estimate():
    """They stopped for 60 ms once a second, which PostgreSQL's own statistics do not show."""
    looks = recorded("stalls-100")
    wait_ms = 1_000 * np.sort(waits(looks).wait_s, axis=0)
    assert (np.quantile(wait_ms, 0.99, axis=1) > 50).all()
    assert 1_000 * np.nanquantile(looks[0, :, 4], 0.99) < 20


# --------------------------------------------------------------------------------------------------
# A cluster of which all is known.

STEP = 100  # bytes of each commit
us = st.integers(1, 40_000)


@st.composite
def clusters(draw):
    """When each commit was, when each standby had it, and when somebody looked, in us."""
    count, standbys = draw(st.integers(1, 20)), draw(st.integers(1, 4))
    commits = np.cumsum(draw(st.lists(us, min_size=count, max_size=count)))
    delays = draw(
        st.lists(st.lists(us, min_size=count, max_size=count), min_size=standbys, max_size=standbys)
    )
    # A log keeps its order: what is late holds up all behind it.
    answers = np.maximum.accumulate(commits + np.array(delays), axis=1)
    gaps = draw(st.lists(st.integers(1, 9_000), min_size=2, max_size=200))
    until = int(answers.max()) + 1
    looks = [0, *(at for at in np.cumsum(gaps).tolist() if at < until), until]
    return commits, answers, [*looks, until + 2_000_000]


def look(commits, answers, at):
    """What a standby's row shows at a moment: its lag is the wait for the latest acknowledgment."""
    written = (commits + answers) // 2
    done, newest = int((answers <= at).sum()), int((answers <= at).sum()) - 1
    wait_us = answers[newest] - commits[newest] if done else np.nan
    if (written <= at).sum() > done:
        wait_us = 7  # about a position that is on its way
    row = (at / 1e6, (commits <= at).sum(), (written <= at).sum(), done, wait_us / 1e6)
    return [row[0], *(STEP * position for position in row[1:4]), row[4]]


@given(clusters())
def test_every_wait_is_known_as_well_as_the_looks_allow(cluster):
    """And exactly, where nothing else was on its way when the answer was seen."""
    commits, answers, moments = cluster
    looks = np.array([[look(commits, each, at) for at in moments] for each in answers])
    observed = waits(looks)
    seen = [sum(commits <= at) for at in moments]
    last = [now - 1 for before, now in pairwise(seen) if now > before]
    assert observed.wait_s.shape == (len(answers), len(last))
    for standby, wait_s in enumerate(observed.wait_s):
        for commit, estimated_s in zip(last, wait_s, strict=True):
            at, answered = int(commits[commit]), int(answers[standby][commit])
            after = next(i for i, moment in enumerate(moments) if moment >= answered)
            shown = next(i for i, moment in enumerate(moments) if moment >= at)
            blind_us = moments[after] - moments[after - 1] + moments[shown] - moments[shown - 1]
            row = looks[standby, after]
            is_exact = row[2] == row[3] == STEP * (commit + 1)
            allowed_s = 1e-9 if is_exact else blind_us / 2e6 + 1e-9
            assert estimated_s == pytest.approx((answered - at) / 1e6, abs=allowed_s)


@given(clusters())
def test_wait_is_that_of_the_kth_acknowledgment_of_each_commit(cluster):
    """The slow way: sort the standbys at every commit."""
    commits, answers, _ = cluster
    answers = answers + 0.5  # at no commit's own moment
    at_s, wait_s = commits / 1e6, (answers - commits) / 1e6
    names = [f"s{number}" for number in range(len(answers))]
    estimated_waits = estimate_costs(
        Waits(10.0, at_s, wait_s, [False] * len(names)), names, "fsync", UNKNOWN
    )
    for quorum in estimated_waits.quorums:
        kth_ms = [sorted(column)[quorum.k - 1] * 1_000 for column in wait_s.T]
        assert quorum.wait_ms["mean"] == pytest.approx(np.mean(kth_ms), rel=0.002)
        assert quorum.wait_ms["max"] == pytest.approx(max(kth_ms), rel=0.002)
        assert quorum.commits_per_s_per_client == pytest.approx(1_000 / np.mean(kth_ms), rel=0.002)
    for standby, answers_us in zip(estimated_waits.standbys, answers, strict=True):
        lacking = [int(((commits <= at) & (answers_us > at)).sum()) for at in commits]
        assert standby.waiting_most == max(lacking)
        assert standby.waiting_mean == pytest.approx((answers_us - commits).sum() / 1e7)


def test_wake_up_of_the_sender_is_part_of_the_wait():
    """PostgreSQL's lag starts 0.4 ms after the commit, so it does not measure the wait."""
    commits = np.arange(10_000, 4_000_000, 10_000)
    moments = np.random.default_rng(1).integers(500, 1_500, 4_000).cumsum()
    looks = np.array([[look(commits, commits + 2_000, at) for at in moments]])
    looks[:, :, 4] -= 0.0004
    assert np.median(waits(looks).wait_s) == pytest.approx(0.002, abs=0.0001)


@pytest.mark.parametrize(("is_weakest", "wait_s"), [(True, 0.03), (False, 0.01)])
def test_least_wait_is_that_of_the_weakest_level(is_weakest, wait_s):
    """The standby reaches the stage before its acknowledgment after 10 ms, and that after 30."""
    at_s = np.arange(0, 3, 0.001)
    positions = [at_s >= 1 + delay_s for delay_s in (0, 0.01, 0.03)]
    polls = np.array([np.column_stack([at_s, *positions, np.full_like(at_s, np.nan)])])
    least = results.least_waits(polls, ["near"], Listing(1, ("near",)), is_weakest=is_weakest)
    assert least.tolist() == [pytest.approx(wait_s, abs=0.002)]


def test_each_k_names_the_standby_that_usually_completes_it():
    """Standby b takes 5 ms. Standby a takes 2 ms, but 9 ms for every fourth commit."""
    wait_s = np.tile([[0.002, 0.002, 0.002, 0.009], [0.005] * 4], 100)
    observed = Waits(40.0, np.arange(400) / 10, wait_s, [False, False])
    estimated = estimate_costs(observed, ["a", "b"], "fsync", UNKNOWN)
    rates = [quorum.commits_per_s_per_client for quorum in estimated.quorums]
    assert rates == pytest.approx([1 / 0.00275, 1 / 0.006])
    page = page_of(estimated)
    assert page.table.columns[-1].texts[:2] == ["a (75%)", "b (75%)"]


def test_standby_without_an_acknowledgment_has_no_estimate():
    """The others have one; k that need it hang."""
    commits = np.arange(10_000, 9_000_000, 10_000)
    moments = range(0, 10_000_000, 1_000)
    never = np.full(len(commits), 99_000_000)
    looks = np.array(
        [[look(commits, acks, at) for at in moments] for acks in (commits + 2_000, never)]
    )
    estimated_waits = estimate_costs(waits(looks), ["near", "gone"], "fsync", UNKNOWN)
    assert [quorum.hangs for quorum in estimated_waits.quorums] == [False, True]
    assert estimated_waits.quorums[1].wait_ms["p50"] is None
    assert re.search(r"k=1.* 2\.0 ms.*k=2.* gone", estimated_waits.sentence)
    page = page_of(estimated_waits)
    assert page.table.columns[1].texts == ["2.0", "blocks"] * 2  # each k, then each standby
    nobody = estimate_costs(waits(looks[1:]), ["gone"], "fsync", UNKNOWN)
    assert nobody.sentence.startswith("With k=1 or more, commits would block")


@pytest.mark.parametrize(("share", "warnings"), [(0.5, 1), (0.002, 0), (None, 0)])
def test_wait_is_related_to_connections_and_rows(share, warnings):
    timed = Waits(10.0, np.arange(100) / 10, np.full((1, 100), 0.025), [False])
    page = page_of(estimate_costs(timed, ["s1"], "fsync", Activity(900, 120, share)))
    assert re.search("At 120 commits/s, 3 more connections.* at most 40 ", page.results[0].value)
    assert ["50.0%" in warning.cause for warning in page.warnings] == [True] * warnings


def costs_of(waits_ms, activity=UNKNOWN, selection=None):
    """1,000 flushes in 10 s; each standby repeats its own waits."""
    wait_s = np.array([np.resize(each, 1_000) for each in waits_ms.values()]) / 1_000
    timed = Waits(10.0, np.arange(1_000) / 100, wait_s, [False] * len(waits_ms))
    return estimate_costs(timed, [*waits_ms], "fsync", activity, selection)


@pytest.mark.parametrize(("waiting", "has_figures"), [(0.1, True), (1.0, False)])
def test_headline_has_only_figures_that_show_a_shortfall(waiting, has_figures):
    """The setting of a role is evidence too, and its commits may be missing from the rate."""
    listing = Listing(1, ("near",))
    activity = Activity(40, 40, commits_wait=False, sessions_waiting=waiting)
    page = page_of(costs_of({"near": [25]}, activity, Selection([listing], listing)))
    assert page.sentence.startswith("Some commits do not wait for standbys")
    assert ("would keep 1 waiting" in page.sentence) == has_figures


@pytest.mark.parametrize(("waiting", "is_observed"), [(0.03, None), (0.9, True)])
def test_few_waiting_sessions_do_not_show_that_commits_wait(waiting, is_observed):
    listing = Listing(1, ("near",))
    activity = Activity(40, 40, commits_wait=True, sessions_waiting=waiting)
    prices = costs_of({"near": [25]}, activity, Selection([listing], listing))
    assert prices.commits_wait is is_observed


def test_table_has_each_k_and_each_standby_and_the_lag_is_that_of_the_nearest():
    listings = [Listing(k, ("far", "near")) for k in (1, 2)]
    waits_ms = {"far": [55] * 980 + [75] * 19 + [95], "near": [25]}
    page = page_of(costs_of(waits_ms, Activity(200), Selection(listings, listings[1])))
    assert {column.heading: column.texts for column in page.table.columns} == {
        "waiting for": ["k=1", "k=2 (current)", "only far", "only near"],
        "added\np50 (ms)": ["25.0", "55.0", "55.0", "25.0"],
        "added\nmean (ms)": ["25.0", "55.4", "55.4", "25.0"],
        "added\np99 (ms)": ["25.0", "75.0", "75.0", "25.0"],
        "added\nmax (ms)": ["25.0", "95.0", "95.0", "25.0"],
        "usually last": ["near (100%)", "far (100%)", "", ""],
    }
    _, capacity, _, lag = (result.value for result in page.results)
    assert re.search(r"^Not measured .* at most 18 times per second.* NOTIFY", capacity)
    assert lag.startswith("Up to 6 commits.")


@pytest.mark.parametrize(
    ("median", "longest", "is_named"),
    [(100, 290, False), (100, 310, True), (10, 105, False), (10, 115, True)],
)
def test_stall_is_three_times_the_median_and_100_ms_longer(median, longest, is_named):
    page = page_of(costs_of({"s1": [median] * 9 + [longest]}))
    assert ("With stalls" in page.sentence) == is_named


@pytest.mark.parametrize(
    ("near", "far", "is_named"), [(10, 19, False), (10, 21, True), (1, 2.9, False), (1, 3.1, True)]
)
def test_second_standby_is_named_if_it_takes_twice_as_long_and_2_ms_longer(near, far, is_named):
    page = page_of(costs_of({"far": [far], "near": [near]}))
    assert ("If `near` fails" in page.sentence) == is_named


@pytest.mark.parametrize(
    ("connections", "is_short", "is_tight"),
    [(6, True, False), (7, False, True), (9, False, True), (10, False, False)],
)
def test_pool_needs_its_busy_connections_and_those_that_wait(connections, is_short, is_tight):
    client = {"role": "app", "database": "shop", "busy": 1.5}
    pools = [
        Pool(**client, application="web", connections=50, commits_per_s=300),
        Pool(**client, application="jobs", connections=connections, commits_per_s=100),
    ]
    page = page_of(costs_of({"s1": [20, 20, 20, 140]}, Activity(400, 400, pools=pools)))
    assert ("`jobs` (role `app`) would need 6.5 connections" in page.sentence) == is_short
    assert ("Requests may queue, because `jobs`" in page.results[0].value) == is_tight


def test_stall_is_in_the_headline():
    timed = Waits(10.0, np.arange(100) / 10, np.array([[0.03] * 90 + [2.5] * 10]), [False])
    page = page_of(estimate_costs(timed, ["s1"], "fsync", UNKNOWN))
    assert re.search(r"30\.0 ms.* up to 2\.50 s, the mean was 277 ms", page.sentence)


@pytest.mark.parametrize(
    ("listing", "words"),
    [
        (Listing(1, ("c",)), r"for c \(k=1, as today\) costs at least 80\.\d ms per commit\.$"),
        (Listing(1, ("b", "c")), r"1 of b and c .* 20\.0 ms.* If `b` fails, it is at least 80"),
        (Listing(1, ("b", "c", "a"), is_by_priority=True), r"for b .* 20\.0 ms.*`b` fails.* 80"),
        (Listing(1, ("b", "a", "c"), is_by_priority=True), r"for b .* 20\.0 ms per commit\.$"),
        (Listing(2, ("a", "b", "c")), r"the 2 fastest standbys .* 20\.0 ms.*`a` or `b` fails.* 80"),
    ],
)
def test_headline_is_about_the_setting_in_force(listing, words):
    timed = Waits(10.0, np.arange(100) / 10, np.tile([[0.001], [0.02], [0.08]], 100), [False] * 3)
    proposed = [listing if k == listing.k else Listing(k, ("a", "b", "c")) for k in (1, 2, 3)]
    estimated = estimate_costs(
        timed, ["a", "b", "c"], "fsync", UNKNOWN, Selection(proposed, listing)
    )
    assert re.search(words, page_of(estimated).sentence)


@pytest.mark.parametrize(
    ("setting", "level", "standbys", "archivers", "words"),
    [
        ("", "on", "async async", "", "Commits wait for no standby"),
        ("ANY 1 (*)", "local", "quorum quorum", "", "Commits wait for no standby"),
        ("ANY 1 (*)", "on", "quorum quorum", "", "continue if 1 of the synchronous standbys fails"),
        ("FIRST 1 (*)", "on", "sync async", "", "commits block, unless"),
        ("ANY 2 (*)", "on", "quorum async", "", "requires 2 synchronous standbys, but 1 is"),
        ("ANY 1 (*)", "on", "quorum", "quorum", "other than a standby can acknowledge"),
        ("ANY 2 (*)", "on", "quorum quorum", "quorum", "is on at least 1 standby"),
    ],
)
def test_state_says_what_the_cluster_survives(setting, level, standbys, archivers, words):
    state = State(
        synchronous_standby_names=setting,
        synchronous_commit=level,
        standbys=[StandbyState(name="s", sync_state=sync_state) for sync_state in standbys.split()],
        other_receivers=[
            StandbyState(name="a", sync_state=sync_state) for sync_state in archivers.split()
        ],
    )
    assert words in state.describe()[-1]


def test_state_takes_the_levels_of_other_roles_into_account():
    def state(level, override, *standbys):
        return State(
            synchronous_standby_names="ANY 1 (*)",
            synchronous_commit=level,
            overrides=[f"{override} for role app"],
            override_levels=[override],
            standbys=[StandbyState(name=name, sync_state="quorum") for name in standbys],
        )

    for spelling in ("off", "LOCAL", "false", "no", "0"):
        assert "off or local wait for no standby" in state("on", spelling, "s1").describe()[-1]
    assert state("local", "on").is_blocked


@pytest.mark.parametrize(
    ("setting", "is_by_priority"),
    [("any 1 (a, b)", False), ("anya, b", True), ('"ANY 1", b', True), ("1 (a)", True)],
)
def test_standby_name_is_not_read_as_the_keyword_any(setting, is_by_priority):
    state = State(synchronous_standby_names=setting, synchronous_commit="on", standbys=[])
    assert state.is_by_priority == is_by_priority


# --------------------------------------------------------------------------------------------------
# Real servers, whose links hold back what the primary sends.

SECRET = "their-own-secret"
DELAY_MS = 20.0
DELAYS_MS = {"follower1": 40.0, "follower2": 60.0, "follower3": DELAY_MS}
FOLLOWERS = len(DELAYS_MS)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, require_server):
    """A primary with three standbys and k=0, which logs every statement."""
    require_server("postgres")
    folder = tmp_path_factory.mktemp("estimate")
    options = {
        "followers": FOLLOWERS,
        "log_dir": folder / "nodes",
        "data_dir": folder / "data",
        "ack": "fsync",
        "links": parse_links(",".join(map(str, DELAYS_MS.values())), "--delay"),
        "secret": SECRET,
    }
    cluster = cluster_of("postgres", **options)
    try:
        cluster.start()
        cluster._set("SET log_line_prefix = '%a|'")
        cluster._set("SET log_statement = 'all'")
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture
def writer(cluster):
    """Another client, which commits all the time."""
    import psycopg  # noqa: PLC0415 - slow to import

    is_over = threading.Event()

    def write():
        url = f"{cluster.leader_url}?application_name=writer"
        with psycopg.connect(url, password=SECRET, autocommit=True) as connection:
            while not is_over.wait(0.01):
                connection.execute("INSERT INTO quorumeter.kv VALUES (gen_random_uuid(), '')")

    thread = threading.Thread(target=write)
    thread.start()
    yield
    is_over.set()
    thread.join()


@pytest.fixture
def estimate(cluster, monkeypatch, capfd):
    """Runs the command, and returns its exit code, its result, and its stderr."""
    wait_until(cluster.is_whole, "a standby is still cut off")

    def estimate(*options, url=cluster.leader_url):
        monkeypatch.setenv("QUORUMETER_PASSWORD", SECRET)
        code = run(["estimate", url, "--json", "--duration", "4s", *options])
        out, err = capfd.readouterr()
        return code, json.loads(out) if out else None, " ".join(err.split())

    return estimate


@pytest.mark.usefixtures("writer")
@pytest.mark.parametrize("ack", [*POSTGRES.acks])
def test_every_k_waits_for_the_links(estimate, ack, tmp_path):
    """However quick the standbys are, whatever they have to do."""
    code, estimated_waits, _ = estimate("--ack", ack, "--out", "mine")
    assert code == 0
    assert 2 < estimated_waits["measured_s"] < 50  # the default is one minute
    level = {"memory": "remote_write", "fsync": "on", "apply": "remote_apply"}[ack]
    (report,) = tmp_path.glob("mine/estimate/*/report.md")
    assert re.search(f"Assumes.*synchronous_commit = {level}", report.read_text("utf-8"))
    assert [quorum["k"] for quorum in estimated_waits["quorums"]] == [1, 2, 3]
    waits_ms = [quorum["wait_ms"]["p50"] for quorum in estimated_waits["quorums"]]
    assert waits_ms == sorted(waits_ms)
    assert all(np.array(waits_ms) >= sorted(DELAYS_MS.values()))
    for standby in estimated_waits["standbys"]:
        assert standby["wait_ms"]["p50"] >= DELAYS_MS[standby["name"]]
    assert {standby["name"] for standby in estimated_waits["standbys"]} == {
        "follower1",
        "follower2",
        "follower3",
    }


@pytest.mark.usefixtures("writer")
def test_server_gets_selects_alone(cluster, estimate):
    """By its own log."""
    code, *_ = estimate(url=f"{cluster.leader_url}?application_name=watcher")
    assert code == 0
    log = cluster.log_of("leader").read_text("utf-8")
    statements = re.findall(
        r"^watcher\|LOG:  (?:statement|execute [^:]+):\s*(\w+)", log, re.MULTILINE
    )
    assert len(statements) > 3
    assert {*statements} == {"SELECT"}
    assert len(re.findall(r"^watcher\|", log, re.MULTILINE)) == len(statements)


@pytest.mark.usefixtures("writer")
def test_answer_is_short(cluster, monkeypatch, capfd):
    monkeypatch.setenv("QUORUMETER_PASSWORD", SECRET)
    assert run(["estimate", cluster.leader_url, "--duration", "4s"]) == 0
    _state, answer = capfd.readouterr().out.split("\n\n", 1)
    assert 0 < len(answer.partition("Assumes:")[0].split()) <= 140
    assert "The p99 requires 1,000 WAL flushes" in answer


@pytest.mark.usefixtures("writer")
def test_run_is_saved_without_replacing_the_latest(estimate, capfd):
    code, printed, _ = estimate()
    (folder,) = Path("reports", "estimate").iterdir()
    assert (code, json.loads((folder / "summary.json").read_bytes())) == (0, printed)
    assert not Path("reports", "latest").exists()
    assert not any(SECRET.encode() in path.read_bytes() for path in folder.iterdir())
    assert run(["report", str(folder), "--json"]) == 0
    assert json.loads(capfd.readouterr().out) == printed
    assert run(["runs", "--json"]) == 0
    (listed,) = json.loads(capfd.readouterr().out)["runs"]
    assert (listed["kind"], listed["verdict"], listed["has_page"]) == ("estimate", "valid", True)
    assert run(["compare", str(folder), str(folder)]) == 64


@pytest.mark.usefixtures("writer")
def test_folder_that_cannot_be_written_costs_only_the_saved_run(estimate):
    Path("reports").touch()
    code, printed, stderr = estimate()
    assert (code, len(printed["quorums"]), "--out" in stderr) == (0, FOLLOWERS, True)


def test_estimate_requires_commits(estimate):
    code, estimated_waits, stderr = estimate()
    assert (code, estimated_waits) == (2, None)
    # The server itself writes to its log now and then.
    assert "Run the command " in stderr or "run:\n  quorumeter estimate " in stderr
    assert "Connected standbys: follower1 (async)" in stderr


@pytest.mark.usefixtures("writer")
def test_suggested_command_repeats_the_options_with_a_longer_duration(
    cluster, tmp_path, monkeypatch, capfd
):
    wait_until(cluster.is_whole, "a standby is still cut off")
    password = tmp_path / "it's a $ecret"
    password.write_text(SECRET)
    password.chmod(0o600)
    url = f"{cluster.leader_url}?application_name=a%20b&connect_timeout=9"
    options = ["--ack", "apply", "--password-file", str(password), "--json"]
    with monkeypatch.context() as patch:
        patch.setattr(command, "SAMPLES_NEEDED", {"p50": 1_000})
        assert run(["estimate", url, "--duration", "2s", *options]) == 2
    stderr = capfd.readouterr().err
    assert SECRET not in stderr
    program, *words = shlex.split(stderr.rpartition("run:\n")[2])
    assert [program, *words[:-1]] == ["quorumeter", "estimate", url, *options, "--duration"]
    assert int(words[-1].removesuffix("s")) > 10  # the writer commits under 100 times per second
    assert run(words) == 0
    assert json.loads(capfd.readouterr().out)["ack"] == "apply"


@pytest.mark.usefixtures("writer")
def test_primary_is_found_among_the_hosts_and_named(cluster, estimate):
    ports = ",".join(str(urlsplit(node.url).port) for node in reversed(cluster.nodes))
    hosts = ",".join(["127.0.0.1"] * len(cluster.nodes))
    code, result, stderr = estimate(
        url=f"host={hosts} port={ports} user=quorumeter dbname=postgres"
    )
    assert (code, result["leader_url"]) == (0, cluster.leader_url)
    assert f"Observing commits on {cluster.leader_url} " in stderr


@pytest.mark.usefixtures("writer")
def test_replica_option_selects_the_standbys(estimate):
    code, _, stderr = estimate("--replica", "follower9")
    assert (code, "Choose from: follower1" in stderr, "Observing" in stderr) == (64, True, False)
    _, result, _ = estimate("--replica", "follower2")
    assert result["quorums"][0]["consequences"]["among"] == ["follower2"]
    assert result["quorums"][0]["wait_ms"]["p50"] >= DELAYS_MS["follower2"]
    # The writer's one connection is too few for this wait, unless the machine slows it down.
    assert run(["advise", "--quiet"]) in {0, 2}
    assert 'ANY 1 ("follower2")' in Path("reports", "advice", "summary.md").read_text("utf-8")


@pytest.mark.parametrize("scheme", ["valkey", "mysql", "http"])
def test_engine_without_an_observer_is_refused(scheme, capfd):
    assert run(["estimate", f"{scheme}://127.0.0.1:1"]) == 64
    error = " ".join(capfd.readouterr().err.split())
    assert "quorumeter sweep --attach URL" in error
    assert "must be the address" not in error
    assert "supports only postgres" in error


def test_standby_is_no_primary(cluster, estimate):
    code, _, stderr = estimate(url=next(iter(cluster.follower_urls)))
    assert code == 2
    assert "it is a standby. Use the URL of its primary" in stderr


@pytest.mark.usefixtures("writer")
def test_user_needs_the_right_that_the_message_names(cluster, estimate):
    at = urlsplit(cluster.leader_url)
    url = f"postgresql://guest@{at.hostname}:{at.port}/postgres"
    cluster._ask(cluster.leader_url, f"CREATE ROLE guest LOGIN PASSWORD '{SECRET}'")
    try:
        code, _, stderr = estimate(url=url)
        assert code == 2
        cluster._ask(cluster.leader_url, re.search("GRANT .* TO guest", stderr)[0])
        assert estimate(url=url)[0] == 0
    finally:
        cluster._ask(cluster.leader_url, "DROP ROLE guest")


def test_standby_that_reconnects_invalidates_the_estimate(cluster, estimate, monkeypatch):
    """Its waits of before and after are not those of one connection."""
    watch = WatchedPostgres.watch

    def watch_and_cut(*order):
        yield from watch(*order)
        cluster.isolate("follower2", is_on=True)
        wait_until(lambda: not cluster.is_whole(), "follower2 is still connected")
        cluster.isolate("follower2", is_on=False)
        wait_until(cluster.is_whole, "follower2 is not back")

    monkeypatch.setattr(WatchedPostgres, "watch", watch_and_cut)
    code, _, stderr = estimate()
    assert code == 2
    assert "follower2 connected or disconnected during the observation." in stderr


def test_whole_cluster_has_heard_from_a_standby_that_reconnects(cluster):
    """The primary calls it streaming one round trip earlier, but cannot count it yet."""
    cluster.isolate("follower2", is_on=True)
    try:
        wait_until(lambda: not cluster.is_whole(), "follower2 is still connected")
    finally:
        cluster.isolate("follower2", is_on=False)
    wait_until(cluster.is_whole, "follower2 is not back")
    replied = "SELECT count(replay_lsn) FROM pg_stat_replication"
    assert cluster._ask(cluster.leader_url, replied) == [(FOLLOWERS,)]


@pytest.mark.usefixtures("writer")
def test_frozen_standby_is_named(cluster, estimate, monkeypatch):
    """The added latency of the other k is still reported."""
    monkeypatch.setattr(results, "HANGING_S", 2.0)
    frozen = next(node for node in cluster.nodes if node.node_id == "follower3")
    injection.begin("pause", cluster, frozen)
    try:
        code, estimated_waits, stderr = estimate()
    finally:
        injection.end("pause", cluster, frozen)
    assert code == 0, stderr
    assert [quorum["hangs"] for quorum in estimated_waits["quorums"]] == [False, False, True]
    assert (
        "With k=3 or more, commits would block waiting for follower3."
        in estimated_waits["sentence"]
    )


def test_without_a_standby_there_is_no_k(cluster, estimate):
    for node in cluster.nodes[1:]:
        cluster.isolate(node.node_id, is_on=True)
    try:
        left = "SELECT FROM pg_stat_replication"
        wait_until(lambda: not cluster._ask(cluster.leader_url, left), "a standby is left")
        code, _, stderr = estimate()
    finally:
        for node in cluster.nodes[1:]:
            cluster.isolate(node.node_id, is_on=False)
    assert code == 2
    assert "No standby is connected" in stderr
    assert "A managed service can replicate" in stderr


@contextmanager
def in_force(cluster, url=None, **settings):
    url = url or cluster.leader_url

    def change(statement, expected):
        cluster._ask(url, f"ALTER SYSTEM {statement}")
        cluster._ask(url, "SELECT pg_reload_conf()")
        wait_until(lambda: cluster._ask(url, f"SHOW {name}") == expected, "no reload")

    originals = {name: cluster._ask(url, f"SHOW {name}") for name in settings}
    try:
        for name, value in settings.items():
            change(f"SET {name} = '{value}'", [(value,)])
        yield
    finally:
        for name, original in originals.items():
            change(f"RESET {name}", original)


@pytest.mark.usefixtures("writer")
def test_blocked_commits_are_named_and_fail_the_command(cluster, estimate):
    with in_force(cluster, synchronous_standby_names='ANY 2 (follower1, "db-9")'):
        waiting = "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        wait_until(lambda: bool(cluster._ask(cluster.leader_url, waiting)), "no commit waits")
        code, estimated_waits, stderr = estimate()
    assert (code, estimated_waits) == (2, None)
    assert stderr.startswith(
        "Current settings: synchronous_standby_names = 'ANY 2 (follower1, \"db-9"
    )
    assert "Commits are blocked. Sessions waiting for a standby: 1." in stderr
    assert "db-9 is listed in synchronous_standby_names, but is not connected." in stderr


@pytest.mark.usefixtures("writer")
def test_standby_that_is_down_is_named_in_the_saved_report_and_the_advice(cluster, estimate):
    with in_force(cluster, synchronous_standby_names="ANY 1 (follower1, db9)"):
        assert estimate()[0] == 2
    run(["advise", "--quiet"])
    (folder,) = Path("reports", "estimate").iterdir()
    for page in (folder / "summary.md", Path("reports", "advice", "summary.md")):
        assert "db9 is listed in" in page.read_text("utf-8")


@pytest.mark.usefixtures("writer")
def test_primarys_own_name_in_the_list_is_no_missing_standby(cluster, estimate):
    names = "ANY 1 (follower1, DB0)"
    with in_force(
        cluster, synchronous_standby_names=names, primary_conninfo="application_name=db0"
    ):
        code, _, stderr = estimate()
    assert (code, "not connected" in stderr) == (0, False)


@pytest.mark.usefixtures("writer")
def test_level_comes_from_the_server_and_a_delayed_standby_is_named(cluster, estimate, monkeypatch):
    monkeypatch.setattr(postgres, "DELAYED_S", 2.0)
    url = f"{cluster.leader_url}?options=-c%20synchronous_commit%3Dremote_apply"
    with (
        in_force(cluster, synchronous_standby_names="ANY 1 (follower1, follower2)"),
        in_force(cluster, cluster.nodes[3].url, recovery_min_apply_delay="1h"),
    ):
        code, estimated_waits, stderr = estimate(url=url)
        monkeypatch.setattr(results, "HANGING_S", 60.0)
        _, on_flush, _ = estimate("--ack", "on", url=url)
    assert not any(price["hangs"] for price in on_flush["quorums"])
    assert (code, estimated_waits["ack"]) == (0, "apply")
    assert [price["hangs"] for price in estimated_waits["quorums"]] == [False, False, True]
    assert "Commits continue if 1 of the synchronous standbys fails." in stderr
    assert re.search(r"follower3 applies WAL at least \d+ s late", stderr)


@pytest.mark.parametrize("level", ["", "on", "off"])
def test_level_that_hides_the_servers_is_not_taken_for_everyones(cluster, level):
    url = cluster.leader_url + (level and f"?options=-c%20synchronous_commit%3D{level}")
    primary = WatchedPostgres(POSTGRES, *described("postgres", url=url, secret=SECRET))
    wait_until(cluster.is_whole, "a standby is still cut off")
    cluster.set_quorum(1)
    try:
        survival = primary.state().describe()[-1]
    finally:
        primary.stop()
        cluster.set_quorum(0)
    assert ("may not hold for other sessions" in survival) == bool(level)


@contextmanager
def committing(cluster, statement, *, clients=1, options=""):
    """Clients that commit as fast as they can; yields the count of their commits so far."""
    import psycopg  # noqa: PLC0415 - slow to import

    is_over, commits = threading.Event(), itertools.count()

    def commit():
        with psycopg.connect(
            cluster.leader_url, password=SECRET, autocommit=True, options=options
        ) as connection:
            while not is_over.wait(0.001):
                connection.execute(statement)
                next(commits)

    with ThreadPoolExecutor(clients) as pool:
        futures = [pool.submit(commit) for _ in range(clients)]
        try:
            yield commits
        finally:
            is_over.set()
    for client in futures:
        client.result()


def test_asynchronous_commits_are_counted_and_named(cluster, estimate):
    insert = "INSERT INTO quorumeter.kv VALUES (gen_random_uuid(), '')"
    cluster._ask(cluster.leader_url, "ALTER DATABASE template1 SET synchronous_commit = off")
    try:
        with committing(cluster, insert, options="-c synchronous_commit=off") as commits:
            code, estimated_waits, stderr = estimate("--duration", "7s")
    finally:
        cluster._ask(cluster.leader_url, "ALTER DATABASE template1 RESET synchronous_commit")
    assert code == 0, stderr
    assert 5 * estimated_waits["flushes"] < estimated_waits["commits"] <= next(commits)
    assert estimated_waits["quorums"][0]["waiting_most"] > 5
    assert "probably have synchronous_commit = off" in estimated_waits["warnings"][-1]
    assert "synchronous_commit is off in database template1" in stderr


INSERT = "INSERT INTO quorumeter.kv VALUES (gen_random_uuid(), '')"
FAR = "ANY 3 (*)"


@pytest.mark.parametrize("level", ["local", "off"])
def test_sessions_that_skip_the_wait_fail_the_estimate(cluster, estimate, level):
    with (
        in_force(cluster, synchronous_standby_names=FAR),
        committing(cluster, INSERT, options=f"-c synchronous_commit={level}"),
    ):
        code, prices, _ = estimate("--duration", "8s")
    assert (code, prices["commits_wait"]) == (99, False)
    assert "as today" not in prices["sentence"]
    assert prices["quorums"][2]["consequences"]["added_ms"] >= max(DELAYS_MS.values())
    (folder,) = Path("reports", "estimate").iterdir()
    assert "# Commits do not wait for standbys: " in (folder / "report.md").read_text()
    assert run(["report", str(folder)]) == 99


def test_database_that_skips_the_wait_fails_the_estimate(cluster, estimate):
    cluster._ask(cluster.leader_url, "ALTER DATABASE postgres SET synchronous_commit = off")
    try:
        with in_force(cluster, synchronous_standby_names=FAR), committing(cluster, INSERT):
            code, prices, _ = estimate("--duration", "8s")
    finally:
        cluster._ask(cluster.leader_url, "ALTER DATABASE postgres RESET synchronous_commit")
    assert (code, prices["commits_wait"]) == (99, False)


@pytest.mark.usefixtures("writer")
def test_sessions_that_wait_do_not_hide_those_that_do_not(cluster, estimate):
    with (
        in_force(cluster, synchronous_standby_names=FAR),
        committing(cluster, INSERT, options="-c synchronous_commit=local"),
    ):
        code, prices, _ = estimate("--duration", "8s")
    assert (code, prices["commits_wait"]) == (99, False)
    assert prices["sessions_waiting"] > 0


@pytest.mark.usefixtures("writer")
@pytest.mark.parametrize("options", [(), ("--ack", "apply")])
def test_commits_that_wait_are_not_accused_beside_unlogged_writes(cluster, estimate, options):
    cluster._ask(cluster.leader_url, "CREATE UNLOGGED TABLE IF NOT EXISTS cache (n int)")
    with (
        in_force(cluster, synchronous_standby_names=FAR),
        committing(cluster, "INSERT INTO cache VALUES (1)"),
    ):
        code, _, stderr = estimate(*options)
    assert code == 0, stderr


def test_bursts_of_wal_do_not_make_unlogged_writes_look_logged(cluster, estimate):
    cluster._ask(cluster.leader_url, "CREATE UNLOGGED TABLE IF NOT EXISTS cache (n int)")
    # Like a vacuum, this writes WAL without a commit.
    burst = "SELECT pg_sleep(2); SELECT pg_logical_emit_message(false, 'x', repeat('x', 2000000))"
    with (
        in_force(cluster, synchronous_standby_names=FAR),
        committing(cluster, "INSERT INTO cache VALUES (1)"),
        committing(cluster, burst),
    ):
        code, prices, _ = estimate("--duration", "8s")
    assert (code, prices["commits_wait"]) == (0, None)


@pytest.mark.usefixtures("writer")
def test_commits_are_seen_to_wait(cluster, estimate):
    with in_force(cluster, synchronous_standby_names=FAR):
        code, prices, _ = estimate()
    assert (code, prices["commits_wait"]) == (0, True)


@pytest.mark.parametrize(
    "statement", ["INSERT INTO cache VALUES (1)", f"BEGIN; {INSERT}; ROLLBACK"]
)
def test_writes_that_need_no_standby_are_no_evidence(cluster, estimate, statement):
    cluster._ask(cluster.leader_url, "CREATE UNLOGGED TABLE IF NOT EXISTS cache (n int)")
    with in_force(cluster, synchronous_standby_names=FAR), committing(cluster, statement):
        code, prices, stderr = estimate("--duration", "8s")
    assert code == 0, stderr
    assert prices["commits_wait"] is None
    (report,) = Path("reports", "estimate").glob("*/report.md")
    assert "Configured, but not observed" in report.read_text("utf-8")


def test_most_specific_level_decides_whether_a_client_is_exempt(cluster):
    scopes = {"DATABASE template1": "off", "ROLE quorumeter IN DATABASE template1": "on"}
    places = [("app", "template1"), ("quorumeter", "template1"), ("app", "postgres")]
    clients = [Client(role, database, "", "") for role, database in places]
    primary = WatchedPostgres(
        POSTGRES, *described("postgres", url=cluster.leader_url, secret=SECRET)
    )
    try:
        for scope, level in scopes.items():
            cluster._ask(cluster.leader_url, f"ALTER {scope} SET synchronous_commit = {level}")
        assert primary.exempt(clients) == {clients[0]}
    finally:
        primary.stop()
        for scope in scopes:
            cluster._ask(cluster.leader_url, f"ALTER {scope} RESET synchronous_commit")


@pytest.mark.parametrize(
    ("statement", "is_write"),
    [
        ("-- name: DeleteKey :exec\nDELETE FROM quorumeter.kv WHERE false", True),
        ("/* app=shop ** 2/3 */ -- second\r\n delete FROM quorumeter.kv WHERE false", True),
        ("-- delete\nSELECT 1", False),
        ("/* first */ SELECT '*/ delete'", False),
    ],
)
def test_write_is_recognized_after_comments(cluster, statement, is_write):
    import psycopg  # noqa: PLC0415 - slow to import

    url = f"{cluster.leader_url}?application_name=commented"
    with psycopg.connect(url, password=SECRET, autocommit=True) as connection:
        connection.execute(statement)
        rows = cluster._ask(cluster.leader_url, SESSIONS.format(since=0))
    (group,) = (SessionGroup(None, *row[6:]) for row in rows if row[5] == "commented")
    assert (group.has_write, group.committed) == (is_write, int(is_write))


def test_contended_row_is_a_warning(cluster, estimate):
    upsert = (
        "INSERT INTO quorumeter.kv VALUES ('hot', '') ON CONFLICT (key) DO UPDATE SET value = ''"
    )
    with committing(cluster, upsert, clients=8):
        code, estimated_waits, _ = estimate()
    assert code == 0
    assert f"{estimated_waits['lock_wait_share']:.1%}" in estimated_waits["warnings"][0]
    assert estimated_waits["quorums"][0]["commits_per_s_per_client"] <= 1_000 / DELAY_MS


@pytest.mark.usefixtures("writer")
def test_statement_timeout_is_respected(cluster, estimate):
    code, _, stderr = estimate(url=f"{cluster.leader_url}?options=-c%20statement_timeout%3D1s")
    assert code == 0, stderr


def selection_of(monkeypatch, setting, sync_states, manager="", chosen=()):
    standbys = enumerate(zip(("near", "mid", "far"), sync_states.split(), strict=True))
    rows = [(name, pid, sync_state, True, 0, 0, None) for pid, (name, sync_state) in standbys]
    answers = {postgres.RECEIVERS: rows, postgres.SETTINGS: [(setting, "on", "", None)]}
    monkeypatch.setattr(WatchedPostgres, "_ask", lambda _self, _url, query: answers[query])
    monkeypatch.setattr(WatchedPostgres, "_first_true", lambda *_: "")
    monkeypatch.setattr(WatchedPostgres, "revealed", lambda _: Revealed(manager=manager))
    where = described("postgres", url="postgresql://127.0.0.1:1", replica_names=chosen)
    return WatchedPostgres(POSTGRES, *where).selection()


@pytest.mark.parametrize(
    ("setting", "manager"),
    [("ANY 1 (*)", "cloudnativepg"), ("ANY 2 (*)", ""), ("ANY 1 (near, mid)", "")],
)
def test_replica_option_that_the_memo_could_not_follow_is_refused(monkeypatch, setting, manager):
    with pytest.raises(UsageError, match="--replica"):
        selection_of(monkeypatch, setting, "quorum quorum quorum", manager, ("far",))


@pytest.mark.parametrize(("manager", "without_ms"), [("patroni", 20), ("azure", None), ("", None)])
def test_only_a_manager_replaces_the_one_listed_standby(monkeypatch, manager, without_ms):
    selection = selection_of(monkeypatch, "near", "sync async async", manager)
    timed = Waits(10.0, np.arange(100) / 10, np.tile([[0.001], [0.02], [0.08]], 100), [False] * 3)
    estimated = estimate_costs(timed, ["near", "mid", "far"], "fsync", UNKNOWN, selection)
    assert estimated.quorums[0].consequences.without_fastest_ms == without_ms


def test_list_that_the_memo_replaces_is_not_priced(monkeypatch):
    selection = selection_of(monkeypatch, "FIRST 1 (gone)", "async async async")
    assert selection == Selection(
        [Listing(k, ("near", "mid", "far")) for k in (1, 2, 3)], None, ("near", "mid", "far")
    )


def test_standbys_without_a_name_are_distinguished(monkeypatch):
    """Each calls itself "walreceiver" then."""
    names = enumerate(["walreceiver"] * 2 + ["s3"])
    rows = [(name, pid, "async", True, 0, 0, None) for pid, name in names]
    monkeypatch.setattr(WatchedPostgres, "_ask", lambda *_: rows)
    primary = WatchedPostgres(POSTGRES, *described("postgres", url="postgresql://127.0.0.1:1"))
    assert [*primary.standbys().values()] == ["walreceiver 0", "walreceiver 1", "s3"]


@pytest.mark.parametrize(
    "url", ["db1.example", "mysql://app:hidden@db1.example", "postgresql://a:hidden@b/c"]
)
def test_url_that_is_not_that_of_a_primary_is_refused(url, capfd):
    """Without a word of it, since it may hold a password."""
    assert run(["estimate", url]) == 64
    stderr = capfd.readouterr().err
    assert "postgresql://" in stderr or "QUORUMETER_PASSWORD" in stderr
    assert "hidden" not in stderr
