"""Each figure in a memo's sentences is the one that the runs observed.

The inputs differ between runs, faults and values of k, and the largest is neither the first nor the
last. So a sentence that takes another extreme, position, k or statistic has another number.
"""

import html
import json
import re
from copy import replace

import msgspec
import numpy as np
import pytest

from orchestration.decide.estimate.clients import Pool
from orchestration.decide.estimate.results import Activity
from orchestration.engines.interface.revealed import Revealed
from orchestration.failover.chaos.results import PARTS_FILE, ROUNDS_FILE, append
from orchestration.failover.drill.records import Setting
from orchestration.failover.rehearsal.records import CheckedWrites
from orchestration.latency.records.run import read_run
from tests.orchestration.decide.advise import sweeps
from tests.orchestration.decide.advise.folders import OURS, POSTGRES
from tests.orchestration.decide.advise.rehearsed import CRASH, NO_QUORUM, advice_on
from tests.orchestration.engines.runbooks.memos import memo_for, memo_of
from tests.orchestration.failover.chaos.simulated import changed_plan, cluster, lost_leader, run_of
from tests.orchestration.failover.drill.scripted import Incident, Simulation, add_application, ns
from tests.orchestration.report import simulated, simulated_custom, simulated_search
from tests.orchestration.report.simulated_custom import Request

NUMBER = r"(\d[\d,]*(?:\.\d+)?)"


def assert_figures(memo, expected):
    """Compare the numbers that stand for # in each pattern. "..." skips text within a line."""
    markdown = "\n".join([memo.answer, *memo.sections.values()])
    text = html.unescape(re.sub(r"(?s)```.*?```|\\", "", markdown))

    def figures(pattern):
        parts = (NUMBER.join(map(re.escape, part.split("#"))) for part in pattern.split("..."))
        match = re.search(".*?".join(parts), text)
        assert match, f"{pattern!r} is not in the memo:\n{text}"
        return [float(number.replace(",", "")) for number in match.groups()]

    assert {pattern: figures(pattern) for pattern in expected} == expected


def about(value):
    """For a statistic of random delays. Those of another k or level differ by at least 20%."""
    return pytest.approx(value, rel=0.07)


def about_s(seconds):
    """For a time in a drill, which is known only to within the interval between two requests."""
    return pytest.approx(seconds, abs=0.15)


def wait_ms(k, followers=5):
    """Return the statistics of the wait for k followers whose links take from 0 to 100 ms."""
    waits = simulated.waits_ms(np.random.default_rng(0), 20_000, followers, k, (0, 100))
    levels = {f"p{level}": about(np.percentile(waits, level)) for level in (50, 95, 99)}
    return levels | {"mean": about(waits.mean())}


# --- sweeps, searches and chaos runs of a local cluster -------------------------------------------

# By fault, at k=0. Each further k adds 1 s, and loses nothing.
OUTAGES_MS = {
    "crash": (400, 900, 500, 600),
    "pause": (1_200, 3_400, 1_500, 1_300),
    "wipe": (700, 2_100, 800, 760),
}
LOST_WRITES = {"crash": (4, 18, 6, 0), "pause": (2, 12, 4, 0), "wipe": (0, 0, 0, 0)}


def local_sweep(reports, quorums=range(4)):
    simulated.write_run(reports.root / "writes/1", simulated.sweep(quorums), run="writes/1")


def local_chaos(reports, failovers=4, faults=(*OUTAGES_MS,)):
    folder, quorums = reports.root / "chaos/2", (0, 1, 2, 3)
    folder.mkdir(parents=True)
    manifest = run_of([]).manifest
    manifest.run = "chaos/2"
    manifest.plan = changed_plan(manifest.plan, quorums=quorums, faults=faults)
    (folder / "manifest.json").write_bytes(msgspec.json.encode(manifest.as_dict()))
    for k in quorums:
        append(folder / PARTS_FILE, cluster(k=k, part=k))
        for fault in faults:
            for number in range(failovers):
                lost = 0 if k else LOST_WRITES[fault][number]
                round_ = lost_leader(
                    number,
                    k=k,
                    part=k,
                    fault=fault,
                    outage_ms=OUTAGES_MS[fault][number] + 1_000 * k,
                    lost=[f"{fault}-{number}-{key}" for key in range(lost)],
                    writes_per_s=200.0,
                    is_blocked=False,
                )
                append(folder / ROUNDS_FILE, round_)


def test_sweep_and_chaos_run(reports, answer):
    local_sweep(reports)
    local_chaos(reports)
    assert_figures(
        answer("--writes-per-s=700").memo,
        {
            "# of # followers...k=#": [1, 5, 1],
            "Cost:...+# ms...(median) at # requests/s": [wait_ms(1)["p50"], 100],
            "Benefit:...# of # (asynchronous: # of #)": [0, 12, 6, 12],
            "Downtime:...# s": [4.4],
            "After a failover:...# of #": [1, 4],
            "measured at # requests/s...your # writes/s": [100, 700],
            # The mean wait is 100 ms / 6.
            "At # commits/s, # more...at most # times": [700, about(0.7 * 100 / 6), about(60)],
            "with up to # of the # followers down": [4, 5],
            # 0.945^53 < 5%. Of 118 more faults of each type, at least 49 count.
            "loss at #% requires # failovers...--kills #": [5.5, 53, 3 * 118],
            # Two thirds of the writes were checked, at 200 of the user's 700 writes/s.
            "crash: median #, max #; process pause: median #, max #": [
                about(lost * 1.5 * 3.5) for lost in (6, 18, 4, 12)
            ],
            "k=1 | none | crash: # s; process pause: # s; disk loss: # s": [1.55, 2.4, 1.78],
        },
    )


def test_limits_at_a_higher_k(reports, answer):
    local_sweep(reports)
    local_chaos(reports)
    limits = "further_losses>=1 and downtime<6s and p95<75ms and loss_events/yr<2.5"
    assert_figures(
        answer("--require", limits, "--leader-failures-per-year=3").memo,
        {
            "# of # followers...k=#": [2, 5, 2],
            "Cost:...+# ms": [wait_ms(2)["p50"]],
            "Downtime:...# s": [5.4],
            "`further_losses>=1`: #. `downtime<6s`: # s": [1, 5.4],
            "`p95<75ms`: # ±": [wait_ms(2)["p95"]],
            # Four failovers without a loss bound its probability at 53%.
            "`loss_events/yr<2.5`: # to #": [0, 1.6],
            "at least # followers, so...together with # follower": [2, 1],
            "with up to # of the # followers down": [3, 5],
            "k=3: downtime<6s: the result is # s": [6.4],
            "k=3: p95<75ms: the result is # ±": [wait_ms(3)["p95"]],
        },
    )


@pytest.mark.parametrize(
    ("failovers", "options", "expected"),
    [
        # 0.9^29 < 5%.
        (4, ("--require=loss_events/yr<0.2",), {"limit requires # failovers": [29]}),
    ],
)
def test_failovers_that_are_missing(reports, answer, failovers, options, expected):
    local_sweep(reports)
    local_chaos(reports, failovers)
    assert_figures(answer(*options).memo, expected)


def test_losses_of_a_single_type_of_fault(reports, answer):
    local_sweep(reports)
    local_chaos(reports, faults=("crash",))
    assert_figures(
        answer("--require=loss_events/yr<1", "--leader-failures-per-year=10").memo,
        {
            "k=0 | median #, max # (at # writes/s)": [6 * 1.5, 18 * 1.5, 200],
            # Three losses in four failovers bound their probability at 25% or more.
            "k=0: loss_events/yr<1: the result is # to #": [2.5, 10],
        },
    )


def test_smallest_k_without_data_loss(reports, answer):
    local_sweep(reports)
    local_chaos(reports)
    assert_figures(answer("--require=lost<1000").memo, {"k=#...k=#": [0, 1]})


def test_zones():
    """The primary shares its zone with three standbys, so k=1 waits as long as any four do."""
    assert_figures(
        memo_for("postgres", followers=4, zones="aaab"),
        {
            "Cost:...as at k=#": [4],
            "contains the primary and # standbys": [3],
            "New risk:...too few nodes remain for k=#": [1],
        },
    )


def test_cost_without_k0_names_its_baseline(reports, answer):
    local_sweep(reports, (1, 2, 3))
    # The medians of the first and the second of five delays are 12.9 and 31.4 ms.
    assert_figures(
        answer("--require=further_losses>=1").memo,
        {"Cost:...+# ms...compared with k=#": [about(31.4 - 12.9), 1]},
    )


def test_search(reports, answer):
    """Each k sustains 90% of its capacity."""
    local_sweep(reports)
    stores = dict(enumerate(map(simulated_search.queue, (2_000, 1_000, 600, 4))))
    goal = simulated_search.goal(stores)
    simulated_search.write_run(
        reports.root / "saturate/3", goal, simulated_search.rows(goal, stores)
    )
    result = answer("--writes-per-s=700")
    sustained = {option["k"]: option["sustained"] for option in result.advice["options"]}
    rate, next_rate = sustained[2]["rate"], sustained[2]["next_rate"]
    assert rate <= 0.9 * 600 < next_rate
    assert_figures(
        result.memo,
        {
            "k=#...# writes/s": [1, 700],
            "Benefit:...copy on # follower": [1],
            "k=2: your #...is #/s...missed at #/s": [700, round(rate), round(next_rate)],
            "k=3: ...missed even at #/s": [round(sustained[3]["next_rate"], 1)],
            "final rate of k=#": [3],
        },
    )


# --- the user's own workload ----------------------------------------------------------------------
# A checkout takes 3.2 ms and commits five times, each of which waits for 4 ms per k. Each task
# sends two requests.


def test_application_that_carries_its_load(reports, answer):
    sweeps.scheduled(reports, 20)
    assert_figures(
        answer("--writes-per-s=15", "--require=further_losses>=1 and mean<50ms").memo,
        {
            "`mean<50ms`: # ±": [43.2],  # all requests together take 9 ms
            "k=# requires": [2],
            "Cost:...checkout` +# ms...(# ms in total) at # tasks/s": [40, 43.2, 20],
            "Carries the load:...your # tasks/s (about # requests/s": [15, 30],
        },
    )


def test_pool_for_a_workload_in_sql(reports, answer):
    sweeps.scheduled(reports, 200, custom=simulated_custom.SQL)
    mean_ms = 3.26 + 8 * (1_000 + 5 * 100) / 2_100
    assert_figures(
        answer("--writes-per-s=150", "--require=further_losses>=1").memo,
        {
            "Capacity:...# connections": [about(0.15 * mean_ms)],
            "Your rate:...# tasks/s (about # requests/s)": [150, 300],
        },
    )


def test_rate_above_that_of_the_sweep(reports, answer):
    sweeps.scheduled(reports, 20)
    assert_figures(
        answer("--writes-per-s=35").memo,
        {"Carries the load...only # tasks/s...--rate #": [20, 35], "sustains # tasks/s": [35]},
    )


def test_search_above_the_rate_of_the_sweep(reports, answer):
    """From 700 tasks/s, a checkout takes 10 ms before its commits. Above 900, it misses the SLO."""

    def trial(rate, block):
        work_ms = 3 if rate < 700 else 10
        if rate > 900:
            work_ms = 200
        row = simulated_custom.trial(1, block % 3, {"POST /checkout": Request(5, work_ms=work_ms)})
        return {
            name: row[name] for name in ("workload", "operation", "operations", "response_ms")
        } | {"achieved_rate": rate}

    sweeps.scheduled(reports, 20)
    goal = simulated_search.goal([1])
    rows = [
        row | {"ack": "fsync", "followers": 2} for row in simulated_search.rows(goal, {1: trial})
    ]
    manifest = simulated_custom.manifest() | POSTGRES | {"run": "saturate/3"}
    simulated_search.write_run(reports.root / "saturate/3", goal, rows, **manifest)
    assert_figures(
        answer("--writes-per-s=700", "--require=mean<90ms").memo,
        {
            "Carries the load:...your # tasks/s...maximum...is #/s": [700, about(880)],
            "`mean<90ms`: # ...in the search": [about(10 + 20)],
        },
    )


def test_overload(reports, answer):
    light_ms = {"GET /products": 13.0, "POST /cart": 203.0, "POST /checkout": 83.0}
    behind = {k: sweeps.BACKLOG | {"achieved_rate": 36.0 / k} for k in (1, 2)}
    behind[1] |= {"unqueued_ms": light_ms, "fastest_ms": dict.fromkeys(light_ms, 900.0)}
    sweeps.scheduled(reports, 20, behind)
    assert_figures(
        answer("--writes-per-s=25").memo,
        {
            "k=#-#...# tasks/s": [1, 2, 25],
            "Cost at k=1:...cart` +# ms...checkout` +# ms...products` +# ms": [200, 80, 10],
            "Carries the load at k=1:...sweep at # tasks/s...completed # requests/s": [20, 36],
            "At # tasks/s, the mean latency was #": [20, about(3.2 + 4)],
        },
    )


def test_closed_loop(reports, answer):
    """It reaches 609, 350 and 133 requests/s at k=0, 1 and 2."""
    reports.sweep(row={"users": 1})
    assert_figures(
        answer().memo,
        {
            "Cost:...at # requests/s...Throughput -#%": [about(350), about(100 * (1 - 350 / 609))],
            "Carries the load:...reached # requests/s": [about(350)],
        },
    )


def test_rehearsals(reports):
    def checked(result, acknowledged, *, lost, duplicates):
        writes = CheckedWrites(
            request="POST /cart",
            acknowledged=acknowledged,
            met_fault=5,
            lost=lost,
            duplicates=duplicates,
        )
        return replace(result, writes=[writes], app_lost=lost, app_duplicates=duplicates)

    shop = simulated_custom.LOCUSTFILE | {"app": "./shop"}
    sweep = read_run(reports.root / sweeps.scheduled(reports, 20, custom=shop))
    faults = [
        checked(CRASH, 48, lost=2, duplicates=7),
        checked(NO_QUORUM, 31, lost=3, duplicates=1),
    ]
    older = replace(NO_QUORUM, reads_stopped_after_s=4.0)
    assert_figures(
        memo_of(advice_on(sweep, faults, [older])),
        {
            "Checked writes: # of # lost, # of # stored twice": [5, 79, 8, 79],
            "New risk:...rehearsal of # s...stopped after # s": [5, 1.25],
            "(k=#), crash: The application lost #...stored # writes twice": [1, 2, 7],
        },
    )
    losing = [replace(CRASH, lost=4), replace(NO_QUORUM, lost=9)]
    assert_figures(
        memo_of(advice_on(sweep, losing)),
        {"rehearsal/0 (k=#), no-quorum: The database lost # of": [1, 9]},
    )


# --- the user's own cluster -----------------------------------------------------------------------
# A drill makes 20 writes per second.


def test_drills(reports, answer):
    reports.sweep()
    for down_s, lost_s in ((3, 0.5), (2, 2), (4, 0), (2.5, 1)):
        reports.drill(0, down_s, lost_s)
    for down_s, app_down_s in ((6, 9), (8, 14), (5, 7), (7, 11)):
        reports.drill(1, down_s, app_down_s=app_down_s)
    reports.drill(1, 1, successor="same")
    reports.drill(2, 12)
    limits = "downtime<10s and app_downtime<20s and rpo<1s and lost=0"
    assert_figures(
        answer("--require", limits).memo,
        {
            "k=# is weaker than today's k=#...# standby": [1, 2, 1],
            "Cost:...+# ms...Today's k=# costs +# ms": [20, 2, 40],
            "| setting | asynchronous (k=#) |...(k=#) |": [0, 1],
            "data loss |...| # failovers lost no": [4],
            "data loss | # of # failovers lost data: # test writes, spanning # s": [
                3,
                4,
                70,
                about_s(2),
            ],
            "| downtime | # to # s | # to # s in a failover and # s...# to # s": [
                *map(about_s, (2, 4, 5, 8, 1, 7, 14)),
            ],
            "`downtime<10s`: # s. `app_downtime<20s`: # to # s": [*map(about_s, (8, 14, 14))],
            "k=0: rpo<1s: the result is # to # s": [about_s(2), about_s(2)],
            "k=0: lost=0: the result is #": [70],
            "k=2: downtime<10s: the result is # s": [about_s(12)],
            "| k=0 | 0.0 | # | # s": [70, about_s(4)],
        },
    )


def test_drill_with_several_failovers(reports, answer):
    """Its k is known only for the first failover, so the other four are reported together."""
    reports.sweep()
    incidents = [
        Incident(phases=(("refused", down_s),), steady_s=5, lost_s=lost_s)
        for down_s, lost_s in ((6, 3), (3, 0.5), (5, 2), (2, 0), (4, 1))
    ]
    name = "drill/21"
    Simulation(incidents).save(reports.root / name, run=name, revealed=OURS | {"quorum": 0})
    assert_figures(
        answer().memo,
        {
            "unknown k, # of # failovers...# test writes, spanning # s": [3, 4, 70, about_s(2)],
            "Downtime:...unknown k...# to # s": [*map(about_s, (2, 5))],
            "| downtime | # s": [about_s(6)],
        },
    )


def test_drills_that_went_wrong(reports, answer):
    """The drills of k=1 end during their outages, and those of k=2 lose writes."""
    reports.sweep()
    unfinished = [reports.drill(1, down_s, successor="none") for down_s in (4, 9, 6)]
    downtime = "Downtime:...k=1, the database was down for at least # s"
    assert_figures(answer().memo, {downtime: [about_s(9)]})
    losing = reports.drill(2, 3, 1.5, followers=3)
    assert_figures(
        answer().memo,
        {
            f"{unfinished[2]}: Writes had not resumed after # s at k=#": [about_s(6), 1],
            f"{losing} lost # acknowledged writes at k=#": [30, 2],
            f"with # standbys, but {losing} saw #": [2, 3],
        },
    )


def test_failovers_that_lower_k(reports, answer):
    """After each drill's first failover, the new primary waits for no standby."""
    reports.sweep()
    for name, app_down_s in (("drill/21", 4), ("drill/22", 9), ("drill/23", 6)):
        simulation = Simulation(
            [
                Incident(phases=(("refused", 2),), steady_s=15),
                Incident(phases=(("refused", 3),), steady_s=15, lost_s=app_down_s / 2),
            ]
        )
        run = simulation.save(reports.root / name, run=name, revealed=OURS | {"quorum": 1})
        add_application(run, {"POST /cart": (3, 3 + app_down_s)})
        where = {"at_ns": ns(7), "server": simulation.truths[0].new_server}
        alone = Revealed(quorum=0, followers=1)
        run.add(Setting(**where, durability="", replication=None, revealed=alone))
    assert_figures(
        answer().memo,
        {
            "drill/22 lost # acknowledged writes after k=#": [90, 1],
            "Downtime:** At k=1,...down for # s...application for at most # s": [
                about_s(2),
                about_s(9),
            ],
        },
    )


def test_longest_time_for_which_connections_hung(reports, answer):
    reports.sweep()
    for hang_s in (20, 35, 25):
        reports.drill(1, 3, hang_s=hang_s)
    assert_figures(answer().memo, {"Connections:...up to # s": [about_s(35)]})


def test_estimate(reports, answer):
    """The standbys take 2 and 5 ms."""
    names = {"role": "app", "database": "shop", "application": "web"}
    pool = Pool(**names, connections=3, busy=0.5, commits_per_s=900)
    reports.estimate(activity=Activity(1_200, 1_200, pools=[pool]))
    assert_figures(
        answer("--writes-per-s=1700").memo,
        {
            "Cost:...+# ms...`s1` fails, it is at least # ms": [2, 5],
            "needs # connections instead of its #": [0.5 + 0.9 * 5, 3],
            "An estimate at # commits/s...# writes/s": [1_200, 1_700],
            "At # commits/s, # more connections": [1_200, 2.4],
            "would use # of its # connections...at most # times": [0.5 + 0.9 * 2, 3, 500],
        },
    )


def test_cost_without_the_fastest_standby(reports, answer):
    sweeps.sweep(reports.root, {"followers": 2}, (0, 1, 2))
    medians_ms = [wait_ms(k, followers=2)["p50"] for k in (1, 2)]
    assert_figures(answer().memo, {"Cost:...+# ms...it can reach +# ms": medians_ms})


def test_overload_without_the_fastest_standby(reports, answer):
    name = sweeps.scheduled(reports, 20, {2: sweeps.BACKLOG})
    path = reports.root / name / "manifest.json"
    existing = sweeps.attached(OURS)
    manifest = json.loads(path.read_bytes()) | {
        key: existing[key] for key in ("clusters", "revealed")
    }
    path.write_text(json.dumps(manifest))
    assert_figures(answer().memo, {"Cost:...+# ms...can be overloaded, as k=# was": [20, 2]})


def test_cluster_that_hides_its_k(reports, answer):
    rows = [row | {"k": 0, "ack": "fsync"} for row in simulated.sweep([1], n=2)]
    manifest = sweeps.attached({"cluster_id": "7", "manager": "rds", "followers": None})
    simulated.write_run(reports.root / "sweep/1", rows, planned_trials=len(rows), **manifest)
    wait = wait_ms(1, followers=2)
    assert_figures(
        answer().memo,
        {"Latency:** At # requests/s...mean was # ...p99 was # ": [100, wait["mean"], wait["p99"]]},
    )
