"""Reports, thresholds, comparisons and advice for custom workloads, from simulated runs."""

import html
import json
from copy import replace
from xml.etree import ElementTree as ET

import msgspec
import pytest

from orchestration.analysis.links import same_links
from orchestration.config.custom_workload import CustomWorkload
from orchestration.config.goal import make_goal
from orchestration.config.thresholds import parse_threshold, quoted
from orchestration.decide.advise import command as advise_command
from orchestration.decide.advise.sources.joining import why_other_workload
from orchestration.decide.advise.sources.selection import select
from orchestration.decide.advise.sources.stored import open_all
from orchestration.decide.advise.summary import Conditions
from orchestration.decide.advise.wording import report as advise_report
from orchestration.decide.compare import command as compare_command
from orchestration.decide.compare import report as compare_report
from orchestration.decide.compare.results import compare
from orchestration.engines.interface.spec import ClusterSpec
from orchestration.errors import ExitCode, UsageError
from orchestration.latency.records.run import read_run
from orchestration.latency.saturate import report as saturate_report
from orchestration.latency.saturate import results as saturate_results
from orchestration.latency.sweep import report
from orchestration.latency.sweep.files import suite
from orchestration.latency.sweep.results import exit_code, summarise
from orchestration.text import ABSENT
from tests.orchestration.decide.advise.joined import advise
from tests.orchestration.decide.advise.local_runs import losses
from tests.orchestration.latency.sweep.custom_reports import reported
from tests.orchestration.report import media, simulated, simulated_custom, simulated_search
from tests.orchestration.report.simulated_custom import (
    LOCUSTFILE,
    PGBENCH,
    SHOP,
    SQL,
    WAIT_MS,
    Request,
    sweep,
    trial,
    write_run,
)

HOSTILE = [
    "GET /<script>alert(1)</script>",
    "GET /a|b [bold]*c*[/bold] `d`",
    "GET /café/注文",
    "GET /\x1b[31mred\nline",
    'say "hi" \\ there',
    f"GET /{'x' * 90}/1/{'y' * 90}",
    f"GET /{'x' * 90}/2/{'y' * 90}",
]
BUSY = {"stamp": "machine-bound", "reason": "nodes waited for a CPU"}
CUSTOM_SCENARIO = replace(
    simulated_search.SCENARIO,
    workload="custom",
    custom=CustomWorkload(**LOCUSTFILE | {"kind": "key-value"}),
)


def piloted(folder, rate, duration_s, **changes):
    manifest = {
        "scenario": {"workload": "writes", "rate_per_s": rate, "duration_s": duration_s},
        "pilot": {"default_rate_per_s": 260.0, "rate_per_s": rate},
        "clusters": [
            msgspec.to_builtins(
                ClusterSpec(engine="kv", followers=5, links=same_links(1, (0, 100)))
            )
        ],
    }
    rows = simulated.sweep([0, 3], rate=rate, **changes)
    return read_run(simulated.write_run(folder, rows, **manifest))


def test_each_request_pays_for_its_own_commits(tmp_path):
    run, summary, document = reported(tmp_path, sweep())
    stored = json.loads(report.files(run, summary)["summary.json"])
    for name, request in SHOP.items():
        cost = stored["cells"][1]["operations"][name]["cost_ms"]
        low, high = cost["ci95"]["mean"]
        assert cost["mean"] == pytest.approx(request.commits * WAIT_MS, abs=0.15)
        # Without pairing, the drift between blocks alone would give ±0.5 ms.
        assert high - low < 0.7
    assert all(part in summary.title for part in ("`POST /checkout`", "3.3", "43.2"))
    bars = document.chart.draw().axes[0].patches
    assert [bar.get_width() for bar in bars] == pytest.approx([20, 40, 4, 8, 0, 0], abs=0.2)
    table = document.table
    assert [row[0] for row in table.rows] == ["POST /checkout", "POST /cart", "GET /products"]
    for text in (media.printed(document, 80), media.page(document), media.text(document)):
        assert table.rows[0][2].startswith("+20.0 ±")
        assert table.rows[0][2] in text


def test_a_percentile_with_too_few_samples_is_not_shown(tmp_path):
    _, summary, _ = reported(tmp_path, sweep())
    checkout = summary.configurations[1].operations["POST /checkout"]
    assert checkout.too_few_for == ("p99",)
    assert checkout.response_ms.p99 is None
    assert checkout.cost_ms.p99 is None
    assert [*checkout.shown_ms] == ["mean", "p50", "p95", "max"]


def test_a_name_that_one_trial_lacks_has_the_latency_of_the_others(tmp_path):
    rows = sweep()
    del rows[0]["operations"]["POST /checkout"]
    _, summary, _ = reported(tmp_path, rows)
    added = summary.configurations[1].operations["POST /checkout"].cost_ms
    assert added.mean == pytest.approx(20, abs=0.5)


def test_headline_never_rests_on_a_handful_of_requests(tmp_path):
    rare = {"GET /item/17": simulated_custom.Request(commits=50, per_trial=3)}
    _, summary, _ = reported(tmp_path / "rare", sweep(simulated_custom.SHOP | rare))
    assert "`POST /checkout`" in summary.headline
    _, summary, _ = reported(tmp_path / "only", sweep(rare))
    assert summary.headline.startswith("Only 9 requests succeeded when waiting for")


def test_a_name_that_the_baseline_lacks_has_no_added_latency(tmp_path):
    rows = sweep()
    for row in rows[::3]:
        del row["operations"]["POST /checkout"]
    _, summary, document = reported(tmp_path, rows)
    assert summary.configurations[1].operations["POST /checkout"].cost_ms is None
    assert "`POST /cart`" in summary.headline
    assert document.table.rows[-1] == ("POST /checkout", *[ABSENT] * 3, "10.0")


def test_conflicts_and_names_without_a_success_are_counted_separately(tmp_path):
    requests = {
        "pay": Request(1, errors_per_k=("deadlock", "deadlock", "serialization", "timeout")),
        "(task exceptions)": Request(0, 0, errors_per_k=("KeyError at shop.py:12",)),
    }
    _, _, document = reported(tmp_path, sweep(requests), SQL)
    text = media.text(document)
    assert "| 12 deadlock, 6 serialization, 6 timeout |" in text
    assert "| 0 | 3 KeyError at shop.py:12 |" in text
    printed = media.printed(document, 500)
    assert '"pay" failed at k=1, 2 (18 deadlock, 9 serialization, 9 timeout)' in printed
    assert '"(task exceptions)" failed at k=1, 2 (9 KeyError at shop.py:12)' in printed
    assert "catch_response" not in printed


def test_the_headline_of_a_closed_loop_is_the_loss_of_throughput(tmp_path):
    _, summary, _ = reported(tmp_path, sweep({"tpcb-like": Request(1)}), PGBENCH)
    assert "609 to 133 transactions/s" in summary.headline
    low, high = summary.configurations[1].throughput.ci95
    assert low < 100 * (350 / 609 - 1) < high < -35


def test_throughput_is_a_result_even_on_a_busy_machine(tmp_path):
    _, summary, document = reported(tmp_path, sweep(**BUSY), PGBENCH)
    assert "609 to 133" in summary.headline
    assert exit_code(summary) is ExitCode.OK
    assert document.judgements[0].tone == "doubtful"


@pytest.mark.parametrize("changes", [{"stamp": "generator-bound"}, {"rate": 100.0, "users": None}])
def test_no_loss_of_throughput_is_claimed_if_the_load_generator_set_it(tmp_path, changes):
    _, summary, _ = reported(tmp_path, sweep(**changes), PGBENCH)
    assert "Throughput" not in summary.headline
    assert summary.configurations[2].throughput is None


def test_users_who_mostly_wait_get_a_headline_on_latency(tmp_path):
    _, summary, _ = reported(tmp_path, sweep(achieved_rate=8.0))
    assert "stays at 8" in summary.headline


def test_a_built_in_closed_loop_states_a_significant_loss_of_throughput(tmp_path):
    rows = [
        row | {"achieved_rate": 400.0 / (1 + row["k"]) + row["block"]}
        for row in simulated.sweep([0, 3], rate=None, users=4)
    ]
    summary = summarise(read_run(simulated.write_run(tmp_path, rows)))
    assert "401 to 101" in summary.headline


@pytest.mark.parametrize(
    ("custom", "phrase"),
    [(LOCUSTFILE, "shop.py"), (PGBENCH, "tpcb-like")],
)
def test_the_page_describes_the_workload_and_predicts_nothing(tmp_path, custom, phrase):
    _, summary, document = reported(tmp_path, sweep(), custom)
    page = html.unescape(media.page(document))
    assert phrase in page
    assert all(configuration.theory_ms.mean is None for configuration in summary.configurations)
    for word in ("overhead", "predicted mean", "key by key", "Latency of acknowledged writes"):
        assert word not in page


def test_names_stay_text_in_every_medium(tmp_path):
    requests = {name: Request(1, 300, errors_per_k=("<b>",)) for name in HOSTILE}
    thresholds = [f"mean of {quoted(name)} < 1s" for name in HOSTILE[:5]]
    run, summary, document = reported(tmp_path, sweep(requests), thresholds=thresholds)
    assert summary.result == "passed"
    page, text, console = media.page(document), media.text(document), media.printed(document, 140)
    assert "<script>alert" not in page + text
    assert "GET /&lt;script&gt;alert(1)&lt;/script&gt;" in page
    assert "\x1b" not in page + text + console
    assert "[bold]*c*[/bold]" in console
    assert all("GET /café/注文" in medium for medium in (page, text, console))
    assert f"{'x' * 90}/2/" in page
    assert "GET …/2/yyyyyy…" in console
    files = report.files(run, summary)
    assert [*json.loads(files["summary.json"])["cells"][0]["operations"]] == sorted(HOSTILE)
    cases = ET.fromstring(files["junit.xml"]).iter("testcase")  # noqa: S314 - our own file
    assert thresholds[0] in [case.get("name") for case in cases]


def test_sixty_names_fit_a_terminal_and_pooling_is_explained(tmp_path):
    requests = {f"GET /api/v1/catalog/items/by-category/{n}": Request(n % 3, 20) for n in range(59)}
    _, _, document = reported(tmp_path, sweep(requests | {"(other requests)": Request(0, 20)}))
    lines = media.printed(document, 80).splitlines()
    assert sum(line.startswith(" GET") and "±" in line for line in lines) == 59
    assert any("(other requests)" in warning.cause for warning in document.warnings)


@pytest.mark.parametrize("name", [*HOSTILE[:5], "it's", "a < 5ms at k=1"])
def test_a_threshold_keeps_any_name(name):
    threshold = parse_threshold(f"p99 of {quoted(name)}<200ms at k=1", "--threshold")
    assert (threshold.request, threshold.quorums) == (name, (1,))
    assert parse_threshold(threshold.text, "--threshold") == threshold


@pytest.mark.parametrize("text", ['p99 of "open < 1s', 'p99 of "" < 1s', "p99 of POST /a < 1s"])
def test_a_malformed_name_is_refused(text):
    with pytest.raises(UsageError, match="request's name"):
        parse_threshold(text, "--threshold")


def test_only_a_custom_workload_takes_a_name():
    with pytest.raises(UsageError, match="only your own workload has named requests"):
        replace(simulated_search.SCENARIO, thresholds=('p99 of "a" < 1s',))
    with pytest.raises(UsageError, match="only the requests of your own workload have names"):
        make_goal(simulated_search.SCENARIO, 'p99 of "a" < 1s', precision=0.05, confirm=3)


@pytest.mark.parametrize(
    ("threshold", "status", "fault"),
    [
        ("p50 of 'POST /checkout' < 30ms at k=1", "passed", None),
        ('p50 of "POST /checkout" < 30ms', "breached", "failure"),
        ('p50 of "GET /products" < 5ms', "passed", None),
        ('p99 of "POST /checkout" < 1s', "unknown", "error"),
        ('p50 of "POST /chekout" < 1s', "unknown", "error"),
        ('p50 of "all" < 1s', "unknown", "error"),
    ],
)
def test_a_threshold_applies_to_its_request(tmp_path, threshold, status, fault):
    run, summary, _ = reported(tmp_path, sweep(), thresholds=[threshold])
    assert summary.thresholds[0].status == status
    assert (exit_code(summary) is ExitCode.OK) == (status == "passed")
    assert suite(run, summary).cases[-1].fault == fault


def test_a_misspelled_name_gets_the_right_one_suggested(tmp_path):
    _, summary, _ = reported(tmp_path, sweep(), thresholds=['p50 of "POST /chekout" < 1s'])
    assert summary.thresholds[0].reason.startswith(
        'no request is named "POST /chekout" (the run has only "POST /checkout",'
    )


def searched(folder, name):
    def store(rate_per_s, _):
        slow = Request(0, 100, work_ms=80.0 if rate_per_s > 500 else 10.0)
        row = simulated_custom.trial(0, 0, {"browse": Request(0), "pay": slow})
        fields = ("workload", "operation", "operations", "response_ms")
        return {field: row[field] for field in fields} | {"achieved_rate": rate_per_s}

    goal = make_goal(CUSTOM_SCENARIO, f'p50 of "{name}" < 50ms', precision=0.05, confirm=3)
    goal = replace(goal, quorums=(1,))
    rows = simulated_search.rows(goal, {1: store})
    simulated_search.write_run(folder, goal, rows, **simulated_custom.manifest(SQL))
    return saturate_report.read(folder)


def test_the_slo_of_a_search_can_name_a_request(tmp_path):
    search = searched(tmp_path, "pay")
    summary = saturate_results.summarise(search)
    (result,) = summary.results
    assert 500 / 1.05 <= result.rate <= 500
    assert result.point.response_ms.p50 == pytest.approx(10, rel=0.1)
    assert 'transactions/s with p50 of "pay" < 50ms' in summary.headline
    assert "max transactions/s" in media.text(saturate_report.document(search, summary))


def test_a_search_for_a_name_that_never_occurs_has_no_result(tmp_path):
    summary = saturate_results.summarise(searched(tmp_path, "pax"))
    assert summary.verdict == "unknown"
    assert summary.results[0].reason.startswith('no request is named "pax"')


def test_the_next_command_repeats_the_workload(tmp_path):
    manifest = simulated_custom.manifest(SQL | {"arguments": ["--tags", "a b"]}) | {"command": []}
    rows = sweep(**BUSY)
    command = summarise(read_run(simulated.write_run(tmp_path, rows, **manifest))).next_command
    assert "-f /srv/checkout.py --init /srv/schema.sql --locust-options " in command
    assert "--workload" not in command


def test_a_suggested_rate_is_below_what_locks_allowed(tmp_path):
    machine = {"store_cpu_us": 100.0, "generator_cpu_us": 50.0}
    _, summary, _ = reported(tmp_path, sweep(machine=machine, **BUSY), PGBENCH)
    assert summary.next_command == "quorumeter sweep --pgbench tpcb-like --rate 66 --duration 10"


def test_a_suggested_rate_allows_for_locks_that_are_held_during_a_new_delay(tmp_path):
    rows = [row | {"delay_ms": [0.0, 0.0]} for row in sweep(**BUSY)]
    _, summary, _ = reported(tmp_path, rows, PGBENCH)
    assert summary.next_command.endswith("--rate 6 --duration 10 --delay 40:80")


def test_no_rate_is_suggested_for_ordinary_locust_users(tmp_path):
    _, summary, _ = reported(tmp_path, sweep(**BUSY))
    assert summary.next_command == "quorumeter sweep -f /home/ada/shop/shop.py --users 4"


def compared(folder, requests, custom=LOCUSTFILE):
    base = read_run(write_run(folder / "base", sweep()))
    new = read_run(write_run(folder / "new", sweep(requests, seed=2), custom))
    comparison = compare(base, new)
    return comparison, media.text(compare_report.document(comparison, base, new))


def test_compare_lists_the_mean_of_a_request_and_the_percentiles_that_either_run_has(tmp_path):
    comparison, _ = compared(tmp_path, SHOP | {"GET /rare": Request(0, 1), "GET /new": Request(0)})
    requests = comparison.configurations[0].requests
    assert list(requests["GET /rare"]) == ["mean"]
    assert list(requests["GET /new"]) == ["mean", "p50", "p95", "p99"]


def test_compare_finds_a_regression_that_the_other_requests_hide(tmp_path):
    slower = SHOP | {"POST /checkout": Request(5, 100, work_ms=9.0)}
    comparison, text = compared(tmp_path, slower, LOCUSTFILE | {"digest": "c3" * 32})
    assert comparison.configurations[0].figures["p50"].verdict == "within noise"
    assert comparison.configurations[0].requests["POST /checkout"]["p50"].verdict == "slower"
    assert comparison.configurations[0].requests["POST /cart"]["p50"].verdict == "within noise"
    assert "latency of `POST /checkout` at k=0 is" in comparison.sentence
    assert compare_command.exit_code(comparison) is ExitCode.BREACHED
    assert "differ in contents of the workload file: SHA-256 a1a1a1a1a1a1 in BASE" in text


def test_compare_ignores_the_folder_of_the_file(tmp_path):
    comparison, _ = compared(tmp_path, SHOP, LOCUSTFILE | {"path": "C:\\ci\\shop.py"})
    assert comparison.differences == []
    assert compare_command.exit_code(comparison) is ExitCode.OK


def test_compare_does_not_pass_if_a_request_has_vanished(tmp_path):
    renamed = {name.replace("cart", "basket"): request for name, request in SHOP.items()}
    comparison, text = compared(tmp_path, renamed)
    assert compare_command.exit_code(comparison) is ExitCode.UNKNOWN
    assert "Only BASE has a valid latency for POST /cart." in text


def test_compare_explains_rates_that_pilots_chose(tmp_path):
    comparison = compare(
        piloted(tmp_path / "base", 260.0, 4.0), piloted(tmp_path / "new", 60.0, 10.0)
    )
    assert "because a pilot chose the rate" in comparison.sentence
    assert comparison.sentence.endswith("Repeat BASE with `--rate 60 --duration 10`.")
    assert compare_command.exit_code(comparison) is ExitCode.UNKNOWN


def test_no_lower_rate_follows_a_pilots_low_rate(tmp_path):
    run = piloted(tmp_path, 25.0, 10.0, **BUSY)
    summary = summarise(run)
    assert "A pilot lowered the rate" in media.page(report.document(run, summary))
    assert summary.next_command is None


def test_advice_names_the_workload_of_its_cost(tmp_path):
    run = read_run(write_run(tmp_path / "sweep", sweep(users=2), SQL))
    conditions = Conditions(failures_per_year=2.0, writes_per_s=100.0, requirements=())
    advice = advise([run], [losses(60)], conditions, [searched(tmp_path / "search", "pay")])
    page = advise_report.document(advice, run)
    text = advise_report.memo_text(page)
    assert advice.chosen == 1
    assert text.count("locustfile checkout.py") == 1
    price = advice.options[1].latency
    added_ms, name = max((result.cost_ms.mean, name) for name, result in price.operations.items())
    assert page.results[0].value.startswith(f"`{name}` +{added_ms:.1f} ms")
    assert f"{price.throughput.percent:.0f}%" in page.results[0].value
    assert page.table.rows[1][1].startswith(f"+{added_ms:.1f}")
    assert "max transactions/s" in text
    assert "max writes/s" not in text


def test_advice_does_not_join_the_costs_of_different_workloads(tmp_path):
    custom = write_run(tmp_path / "shop" / "2", sweep(), SQL)
    simulated.write_run(tmp_path / "writes" / "1", simulated.sweep([0, 1]))
    goal = simulated_search.goal()
    rows = simulated_search.rows(goal, simulated_search.STORES)
    search = simulated_search.write_run(tmp_path / "saturate" / "3", goal, rows)
    subject, skipped = select(open_all(tmp_path)[0], is_named=False)
    assert subject.sweep.manifest.custom.name == "checkout.py"
    assert subject.search is None
    assert ["workload" in obstacle.clause for obstacle in skipped.values()] == [True, True]
    conditions = Conditions(failures_per_year=2.0, writes_per_s=None, requirements=())
    with pytest.raises(UsageError, match="with the workload and the cluster of the sweep"):
        advise_command.run([custom, search], tmp_path, conditions, is_quiet=True, is_json=False)


def test_the_headline_can_be_about_the_pooled_names(tmp_path):
    def requests(k, block):
        with_ids = {f"POST /invoices/{k}{block}{number}": Request(1, 5) for number in range(8)}
        return with_ids | {"GET /": Request(0, 200)}

    rows = [trial(k, block, requests(k, block)) for block in range(3) for k in (0, 1)]
    _, summary, document = reported(tmp_path, rows)
    assert document.table.rows[0][0] == "(other requests)"
    assert "raises the mean latency of `(other requests)`" in summary.headline
    assert summary.doubt is None


@pytest.mark.parametrize(
    ("scripts", "is_same"),
    [
        (["tpcb-like@1", "select-only@9"], True),
        (["tpcb-like@9", "select-only"], False),
        (["tpcb-like"], False),
    ],
)
def test_mix_of_pgbench_scripts_is_part_of_the_workload(tmp_path, scripts, is_same):
    mostly_reads = PGBENCH | {"scripts": ["tpcb-like", "select-only@9"]}
    base = read_run(write_run(tmp_path / "base", sweep(), mostly_reads))
    new = read_run(write_run(tmp_path / "new", sweep(), PGBENCH | {"scripts": scripts}))
    differences = compare(base, new).differences, why_other_workload(base, new)
    assert [not difference for difference in differences] == [is_same, is_same]


def test_compare_names_another_scale_of_pgbench(tmp_path):
    base = read_run(write_run(tmp_path / "base", sweep(), PGBENCH))
    new = read_run(write_run(tmp_path / "new", sweep(), PGBENCH | {"scale": 50}))
    assert compare(base, new).differences == ["scale: the default in BASE, 50 in NEW"]
