"""The results, reports and comparisons of simulated rehearsals."""

import json
import re
import shutil
from copy import replace
from pathlib import Path
from unittest.mock import MagicMock
from xml.etree import ElementTree as ET

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.cli.main import run
from orchestration.failover.drill.records import Round
from orchestration.failover.rehearsal import records, report, results, sentences, write_sentences
from orchestration.failover.rehearsal.watch import Watch
from orchestration.load.contract.request_log import TASK_EXCEPTIONS, Response, Waiting
from orchestration.runner.index import find_runs
from orchestration.workload.application import ApplicationError
from tests.orchestration.failover.drill.scripted import add_application, ns
from tests.orchestration.failover.rehearsal.simulated import (
    FOREVER_S,
    STUCK,
    Behavior,
    save,
    storing,
)


@pytest.mark.parametrize(
    ("behavior", "expected", "text"),
    [
        (Behavior(), ("recovered", None, 0), "recovered from 1 of 1"),
        (Behavior(stranded=1), ("recovered", "stayed-read-only", 0), "but 1 connection stayed"),
        (
            Behavior(stranded=3, kept=1),
            ("inconclusive", "stayed-read-only", 2),
            "kept 1 connection that had failed",
        ),
        (Behavior(15, lingering=2), ("recovered", "left-late", 0), "for more than 8 s"),
        (Behavior(FOREVER_S, lingering=2), ("not-recovered", "left-late", 99), "error 25006"),
        (STUCK, ("not-recovered", "stayed-read-only", 99), "error 25006"),
        (Behavior(FOREVER_S, new=0), ("not-recovered", "no-reconnect", 99), "opened no connection"),
        (Behavior(FOREVER_S), ("not-recovered", "other", 99), "faults/read-only/app.log"),
        (Behavior(exit_code=0), ("exited", "exited", 99), "The application exited"),
        (Behavior(28), ("inconclusive", None, 2), "not seen to recover"),
        (Behavior(0), ("inconclusive", None, 2), "No request failed or slowed"),
        (Behavior(lost_s=1), ("recovered", None, 1), "lost 10 acknowledged writes"),
        (Behavior(), ("recovered", None, 0), "writes were not checked"),
        (storing(lost=1), ("recovered", None, 1), "did not reach `orders`, such as `first`"),
        (storing(duplicates=2), ("recovered", None, 1), "The application stored 2 writes twice"),
        (
            storing(lost=1, found={"stored_in": ["orders", "bills"]}),
            ("recovered", None, 1),
            "as usual in `bills`",
        ),
        *(
            (storing(obstacle=obstacle), ("inconclusive", None, 2), "cannot be checked")
            for obstacle in ("short", "repeated", "too-few", "not-kept")
        ),
        (storing(obstacle="not-searched"), ("inconclusive", None, 2), "search of the database"),
        (
            Behavior(stranded=1, record={"rejected_writes": 9}),
            ("not-recovered", "stayed-read-only", 99),
            "error 25006",
        ),
        (
            Behavior(stranded=1, record={"rejected_writes": 1}),
            ("recovered", "stayed-read-only", 0),
            "but 1 connection stayed",
        ),
        (
            Behavior(record={"exited_processes": ["./worker"]}),
            ("exited", "exited", 99),
            "`./worker` exited",
        ),
        (
            Behavior(record={"has_stopped_listening": True}),
            ("not-recovered", "other", 99),
            "did not recover",
        ),
        (Behavior(record={"canceled_commits": 15}), ("recovered", None, 0), "canceled 15 commits"),
        (Behavior(1), ("inconclusive", None, 2), "while the database could not commit"),
        (None, ("not-tested", None, 2), "inconclusive"),
    ],
)
def test_outcome_diagnosis_and_exit_code(tmp_path, behavior, expected, text):
    summary = results.read(save(tmp_path, {"read-only": behavior}))
    (result,) = summary.faults
    assert (result.outcome, result.diagnosis, report.conclude(summary)[0]) == expected
    document = report.document(records.read(tmp_path), summary)
    assert text in " ".join([document.sentence, *map(str, document.warnings)])


@pytest.mark.parametrize(
    ("share", "down_s", "text"),
    [
        (1.0, 9.7, "every `POST /orders` fails"),
        (0.56, 9.7, "`POST /orders` was down for at least 9.70 s, and 56% still fail"),
        (0.56, 0.0, "56% of `POST /orders` fail"),
    ],
)
def test_table_says_what_still_fails(tmp_path, share, down_s, text):
    (result,) = results.read(save(tmp_path, {"read-only": STUCK})).faults
    (kind,) = result.application.kinds
    kind = replace(kind, failing_share=share, downtime_at_least_s=down_s)
    application = replace(result.application, kinds=[kind])
    result = replace(result, drill=replace(result.drill, application=application))
    assert (
        sentences.application_downtime(result)
        == f"did not recover in the 25 s after the outage: {text}"
    )


@pytest.mark.parametrize(("least_s", "notes"), [(4.8, 1), (5.5, 0)])
def test_range_that_begins_below_the_outage_is_explained(tmp_path, least_s, notes):
    (result,) = results.read(save(tmp_path, {"crash": Behavior()})).faults
    kinds = [replace(kind, is_frequent=False) for kind in result.application.kinds]
    ends = {"downtime_at_least_s": least_s, "downtime_at_most_s": 6.6}
    application = replace(result.application, kinds=kinds, **ends)
    result = replace(result, drill=replace(result.drill, application=application))
    assert sentences.application_downtime(result) == f"{least_s:.2f} to 6.60 s"
    assert len([*sentences.explain_ranges([result])]) == notes


@pytest.mark.parametrize(
    ("behavior", "require", "exit_code"),
    [
        (storing(), "app_lost=0 and app_duplicates=0", 0),
        (storing(lost=2), "app_lost<=2", 0),
        (storing(lost=3), "app_lost<=2", 1),
        (storing(duplicates=1), "app_lost<=2", 1),
        (storing(duplicates=1), "app_duplicates<5", 0),
        (storing(obstacle="short"), "app_lost=0", 2),
        (Behavior(), "app_lost=0", 2),
    ],
)
@pytest.mark.usefixtures("no_charts")
def test_only_a_requirement_permits_wrong_writes(tmp_path, behavior, require, exit_code):
    assert run(["report", str(save(tmp_path, {"crash": behavior}, require))]) == exit_code
    failures = ET.parse(tmp_path / "junit.xml").findall(".//failure")  # noqa: S314 - our own file
    assert bool(failures) == (exit_code == 1)


FEED = {"stored_in": ["feed", "orders"], "tables": ["feed"], "lost_in": ["feed"]}
PARTLY = FEED | {"partly_stored": 2, "partly_missing_in": ["feed"]}
ONLY_FEED = (
    "All 200 acknowledged `POST /orders` were stored in `orders`, but 2 lack rows in `feed`.",
    "2 of 200 stored in `orders` but missing from `feed`",
    "partly stored writes",
)


@pytest.mark.parametrize(
    ("behavior", "expected"),
    [
        (storing(lost=2, found=PARTLY), ONLY_FEED),
        (storing(lost=2, found=FEED), ONLY_FEED),
        (
            storing(lost=3, found=PARTLY | {"lost_in": ["feed", "orders"]}),
            (
                (
                    "The application lost 1 acknowledged write. 2 partly stored `POST /orders` "
                    "lack rows in `feed`."
                ),
                "1 of 200 lost, 2 of 200 stored in `orders` but missing from `feed`",
                "data loss",
            ),
        ),
        (
            storing(lost=1, found={"partly_stored": 1, "partly_missing_in": ["orders"]}),
            (
                "1 partly stored `POST /orders` lacks a row in `orders`.",
                "1 of 200 partly stored in `orders`",
                "partly stored writes",
            ),
        ),
    ],
    ids=["feed", "feed in 0.9.0", "and a loss", "one table"],
)
def test_partly_stored_write_fails_but_is_not_called_lost(tmp_path, behavior, expected):
    summary = results.read(save(tmp_path, {"crash": behavior}, "app_lost=0"))
    (result,) = summary.faults
    (badge,) = report.document(records.read(tmp_path), summary).judgements
    headline = write_sentences.headline([result])
    assert (headline, write_sentences.outcome(result), badge.text) == expected
    assert (result.requirements[0].result, report.conclude(summary)[0]) == ("breached", 1)


@pytest.mark.parametrize("other", [storing(lost=1), storing(obstacle="not-searched")])
def test_table_has_all_writes_only_if_it_has_those_of_every_fault(tmp_path, other):
    faults = {"crash": storing(lost=2, found=PARTLY), "read-only": other}
    sentence = results.read(save(tmp_path, faults)).sentence
    assert "2 partly stored `POST /orders` lack rows in `feed`." in sentence


PENDING = {"table": "orders", "column": 3, "content": "pending"}


@pytest.mark.parametrize(
    ("behavior", "counts", "cell", "note"),
    [
        (storing(), (0, 0), "all 200 stored", "were found in `orders`"),
        (storing(is_interrupted=False), (0, None), "200 found; retries not tested", "interrupted"),
        (
            storing(duplicates=None, found={"varying_in": ["items"]}),
            (0, None),
            "200 found; duplicates not checked",
            "cannot be counted in `items`",
        ),
        (
            storing(found={"backlog": PENDING}),
            (None, 0),
            "200 found; some look unfinished",
            "`pending` in column 3 of `orders`",
        ),
        (storing(found={"stuck": PENDING}), (None, 0), "200 found; some look unfinished", "around"),
        (storing(obstacle="short"), (None, None), "not checked", "cannot be checked"),
    ],
)
def test_check_that_was_not_made_is_no_zero(tmp_path, behavior, counts, cell, note):
    summary = results.read(save(tmp_path, {"crash": behavior}, "app_lost=0 and app_duplicates=0"))
    (result,) = summary.faults
    assert (result.app_lost, result.app_duplicates) == counts
    assert write_sentences.outcome(result) == cell
    assert note in str(report.document(records.read(tmp_path), summary).warnings)
    assert report.conclude(summary)[0] == (2 if None in counts else 0)


def test_retries_are_tested_only_by_a_crash_with_a_quorum(tmp_path):
    manifest = save(tmp_path, {"crash": storing(), "no-quorum": storing()}) / "manifest.json"
    manifest.write_text(manifest.read_text().replace('"k": 1', '"k": 0'))
    assert [result.app_duplicates for result in results.read(tmp_path).faults] == [None, 0]


@pytest.mark.parametrize(
    ("fields", "down_s", "exit_code"),
    [({"stored": "value"}, 4, 1), ({"is_checked": True}, 2, 2), ({"stored": "value"}, 5, 0)],
)
def test_canceled_commits_pass_only_if_they_were_not_acknowledged(
    tmp_path, fields, down_s, exit_code
):
    behavior = Behavior(down_s, record=storing().record | {"canceled_commits": 3})
    add_to_requests(save(tmp_path, {"no-quorum": behavior}), fields)
    summary = results.read(tmp_path)
    assert report.conclude(summary)[0] == exit_code
    assert ("acknowledged 3 writes without a quorum" in summary.sentence) == (exit_code == 1)


def add_to_requests(folder, fields):
    (log,) = folder.rglob("requests.jsonl")
    lines = [json.loads(line) | fields for line in log.read_text().splitlines()]
    log.write_text("".join(f"{json.dumps(line)}\n" for line in lines))


def test_good_responses_meet_no_limit_while_writes_are_rejected(tmp_path):
    behavior = Behavior(stranded=1, record={"rejected_writes": 9})
    (result,) = results.read(save(tmp_path, {"read-only": behavior}, "app_downtime<9s")).faults
    assert [test.result for test in result.requirements] == ["unknown"]


def test_untested_faults_are_named_beside_a_failure(tmp_path):
    summary = results.read(save(tmp_path, {"crash": STUCK, "no-quorum": None}))
    assert summary.sentence.endswith("1 of 2 faults. There is no result for no-quorum.")


def test_dead_host_without_a_connection_has_tested_nothing(tmp_path):
    summary = results.read(
        save(tmp_path, dict.fromkeys(("crash", "dead-host"), Behavior(before=0)))
    )
    assert [result.outcome for result in summary.faults] == ["recovered", "inconclusive"]


@pytest.mark.parametrize(
    ("fields", "behavior", "expected"),
    [
        ({"is_checked": True}, Behavior(1), ("recovered", False, True)),
        ({"stored": "value"}, storing(down_s=1), ("recovered", False, False)),
        ({"stored": "value"}, storing(obstacle="short", down_s=1), ("inconclusive", True, False)),
    ],
)
def test_writes_that_succeed_during_the_outage(tmp_path, fields, behavior, expected):
    add_to_requests(save(tmp_path, {"crash": behavior}), fields)
    (result,) = results.read(tmp_path).faults
    assert (result.outcome, result.unproven_writes > 0, result.exempt_writes > 0) == expected


@pytest.mark.parametrize(("followers", "outcome"), [(1, "inconclusive"), (2, "recovered")])
def test_no_write_can_commit_without_the_only_standby(tmp_path, followers, outcome):
    manifest = save(tmp_path, {"one-standby": Behavior(1)}) / "manifest.json"
    manifest.write_text(manifest.read_text().replace('"followers": 2', f'"followers": {followers}'))
    assert results.read(tmp_path).faults[0].outcome == outcome


@pytest.mark.usefixtures("no_charts")
def test_text_names_a_fault_as_the_help_does_and_files_keep_its_stored_name(tmp_path, capsys):
    run(["report", str(save(tmp_path, {"one-standby": STUCK}))])
    for text in (capsys.readouterr().out, (tmp_path / "report.md").read_text("utf-8")):
        assert "silent-follower:" in text
        assert not re.search(r"(?<![/-])one-standby", text)  # a path may have it
    assert (
        json.loads((tmp_path / "summary.json").read_bytes())["faults"][0]["fault"] == "one-standby"
    )
    assert '.one-standby"' in (tmp_path / "junit.xml").read_text("utf-8")


@pytest.mark.parametrize(
    ("settled_ns", "outcome"), [(None, "not-recovered"), (ns(30), "recovered")]
)
def test_requests_that_hang_only_while_the_load_is_stopped(tmp_path, settled_ns, outcome):
    save(tmp_path, {"crash": Behavior(record={"settled_ns": settled_ns})})
    log = results.drill_of(records.read(tmp_path), "crash").requests_path
    with log.open("ab") as file:
        file.write(msgspec.json.encode(Waiting(ns(34.9), {"POST /orders": ns(31)})) + b"\n")
    assert results.read(tmp_path).faults[0].outcome == outcome


@pytest.mark.parametrize("fault", ["crash", "one-standby"])
def test_exit_between_the_baseline_and_the_fault_is_no_result(tmp_path, monkeypatch, fault):
    rehearsal = records.read(save(tmp_path, {fault: Behavior()}))
    app, deployment = MagicMock(exit_code=5, last_lines=str), MagicMock()
    monkeypatch.setattr(Watch, "_learn_baseline", lambda _: None)
    watch = Watch(
        plan=rehearsal.manifest.plan,
        run=results.drill_of(rehearsal, fault),
        deployment=deployment,
        app=app,
        monitor=MagicMock(now_ns=int),
        load=MagicMock(),
    )
    with pytest.raises(ApplicationError, match="exited with code 5 before the fault"):
        watch.observe(fault)
    deployment.under.assert_not_called()


def test_one_late_error_is_no_failure_to_recover(tmp_path):
    (log,) = save(tmp_path, {"crash": Behavior()}).rglob("requests.jsonl")
    lines = [json.loads(line) for line in log.read_text().splitlines()]
    end_ns = ns(results.read(tmp_path).faults[0].drill.duration_s - 1)
    late = next(line for line in lines if line["end_ns"] > end_ns and "name" in line)
    late["error"] = "RemoteDisconnected"
    log.write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    summary = results.read(tmp_path)
    assert summary.faults[0].outcome == "inconclusive"
    assert "RemoteDisconnected" in str(report.document(records.read(tmp_path), summary).warnings)


def test_page_with_the_fixes_can_be_opened_from_any_folder(tmp_path):
    folder = save(tmp_path, {"read-only": Behavior(stranded=1, record={"rejected_writes": 1})})
    warnings = report.document(records.read(folder), results.read(folder)).warnings
    (page,) = (Path(str(text).split("`")[1]) for text in warnings if "pools.md" in str(text))
    assert page.is_absolute()
    assert page.is_file()


def test_report_has_a_timeline_and_test_cases_per_fault_and_is_listed_once(tmp_path):
    behaviors = {"crash": Behavior(), "read-only": Behavior(12), "dead-host": None}
    folder = save(tmp_path / "rehearsal" / "1", behaviors, require="app_downtime<8s")
    run(["report", str(folder)])
    assert {path.stem for path in folder.glob("*.png")} == {"timeline-crash", "timeline-read-only"}
    cases = ET.parse(folder / "junit.xml").iter("testcase")  # noqa: S314 - our own file
    assert [(case.get("classname").split(".")[-1], [e.tag for e in case]) for case in cases] == [
        *[("crash", []), ("crash", []), ("read-only", [])],
        *[("read-only", ["failure"]), ("dead-host", ["error"]), ("dead-host", ["error"])],
    ]
    (listed,) = find_runs(tmp_path)
    assert (listed.kind, listed.verdict, listed.tone) == ("rehearsal", "breached", "bad")


def test_damaged_file_is_reported(tmp_path, capsys):
    save(tmp_path, {"crash": Behavior()})
    (tmp_path / "faults" / "crash" / records.FAULT_FILE).write_text("{}")
    assert run(["report", str(tmp_path)]) == 64
    assert "cannot be read as a rehearsal" in capsys.readouterr().err


def beside_checked_writes(behavior):
    other = storing().record["writes"][0] | {"request": "POST /carts"}
    return Behavior(record={"writes": [other, *behavior.record["writes"]]})


@pytest.mark.parametrize(
    ("base", "new", "expected"),
    [
        (Behavior(), Behavior(7), ("similar", 0)),
        (Behavior(), Behavior(15), ("unclear", 2)),
        (Behavior(), Behavior(lingering=3), ("unclear", 2)),
        (Behavior(), STUCK, ("worse", 99)),
        (STUCK, Behavior(), ("better", 0)),
        (STUCK, STUCK, ("similar", 0)),
        (STUCK, Behavior(lost_s=1), ("worse", 99)),
        (storing(), storing(lost=1), ("worse", 99)),
        (storing(lost=1), storing(lost=50), ("unclear", 2)),
        (storing(lost=2), storing(lost=3), ("similar", 0)),
        (storing(duplicates=1), storing(), ("better", 0)),
        (Behavior(), storing(lost=1), ("unknown", 2)),
        (storing(), Behavior(), ("unknown", 2)),
        (storing(duplicates=None), storing(duplicates=3), ("unknown", 2)),
        (storing(), storing(duplicates=None), ("unknown", 2)),
        (storing(duplicates=None), storing(), ("similar", 0)),
        (
            beside_checked_writes(storing(lost=1)),
            beside_checked_writes(storing(obstacle="not-kept")),
            ("unknown", 2),
        ),
        (storing(duplicates=1), storing(is_interrupted=False), ("unknown", 2)),
        (STUCK, None, ("unknown", 2)),
    ],
)
def test_comparison(tmp_path, capsys, base, new, expected):
    folders = save(tmp_path / "base", {"crash": base}), save(tmp_path / "new", {"crash": new})
    code = run(["compare", *map(str, folders), "--json", "--fail-on-regression"])
    (fault,) = json.loads(capsys.readouterr().out)["faults"]
    assert (fault["verdict"], code) == expected


@pytest.mark.parametrize(("options", "code"), [([], 2), (["--margin=100%"], 0)])
def test_margin_decides_whether_more_lost_writes_are_similar(tmp_path, options, code):
    folders = [save(tmp_path / str(lost), {"crash": storing(lost=lost)}) for lost in (20, 36)]
    assert run(["compare", *map(str, folders), "--fail-on-regression", *options]) == code


@pytest.mark.parametrize("trouble", ["redirect", "exception", "no-response"])
def test_reads_fail_and_hang_as_in_a_drill(tmp_path, trouble):
    """Commits block from 5 s to 10 s, and reads of the stock stop at 6 s."""
    drill = results.drill_of(records.read(save(tmp_path, {"no-quorum": Behavior()})), "no-quorum")
    drill.add(Round(number=1, start_ns=ns(5), end_ns=ns(10), exit_code=0, output_file=""))
    lines = []
    for write in drill.requests():
        read = Response("GET /stock", write.start_ns, write.end_ns, user=1)
        lines += [write, replace(read, name="GET /static", user=2)]
        if read.start_ns < ns(6):
            lines.append(read)
        elif trouble == "redirect":
            lines.append(replace(read, redirect="/error"))
        elif trouble == "exception":
            lines += [read, replace(read, name=TASK_EXCEPTIONS, error="KeyError")]
        else:
            lines.append(Waiting(read.end_ns, {read.name: ns(6)}))
    drill.requests_path.write_bytes(msgspec.json.Encoder().encode_lines(lines))
    (result,) = results.read(tmp_path).faults
    expected = (
        ("unknown", None) if trouble == "redirect" else ("stopped", pytest.approx(1, abs=0.3))
    )
    assert (result.reads, result.reads_stopped_after_s) == expected


@given(full=st.none() | st.integers(101, 135), last=st.integers(90, 200), fails=st.booleans())
def test_reads_are_judged_only_by_those_that_were_sent(full, last, fails):
    """In tenths of a second, commits block from 100 to 150, and fill the pool at ``full``."""
    lines = [Response("GET /stock", 0, ns(4))]  # a cold start
    for tick in range(1, last + 1):
        start_ns, end_ns = ns(tick / 10), ns(tick / 10 + 0.01)
        lines.append(Response("GET /static", start_ns, end_ns))
        lines.append(Response("GET /icon", start_ns, end_ns, "http_404"))
        if full is None or not full <= tick < 150:
            lines.append(Response("GET /stock", start_ns, end_ns))
        elif fails:
            lines.append(Response("GET /stock", start_ns, end_ns, "http_500"))
        else:
            lines.append(Response("GET /stock", start_ns, ns(14.95)))
    expected = ("continued" if last > 125 else "unknown"), None
    if full is not None and full <= last:
        expected = "stopped", pytest.approx(full / 10 - 10)
    lines.sort(key=lambda line: line.end_ns)
    assert results.judge_reads(lines, ns(10), ns(15)) == expected


@pytest.mark.usefixtures("no_charts")
def test_each_fault_is_reported_with_its_own_figures(tmp_path):
    behaviors = {
        "crash": storing(down_s=7),
        "read-only": storing(lost=3, duplicates=1, down_s=9, lost_s=1),
        "dead-host": storing(lost=2, duplicates=3, down_s=FOREVER_S, stranded=6, lost_s=2),
    }
    folder = save(tmp_path / "rehearsal" / "1", behaviors, require="app_downtime<8s")
    assert run(["report", str(folder)]) == 1
    page = (folder / "report.md").read_text("utf-8")
    for text in (
        "The application lost 5 acknowledged writes and stored 4 writes twice.",
        "The database lost 30 acknowledged writes.",
        "did not recover from 1 of 3 faults. A requirement was not met in read-only and dead-host.",
        "| crash | 5.10 s | 7.10 s | all 200 stored |",
        "| read-only | 5.10 s | 9.10 s | 3 of 200 lost, 1 of 200 stored twice |",
        "| dead-host | 5.10 s | did not recover in the 25 s after the outage: every `POST /orders`",
        "read-only: The database lost 10 of the rehearsal's own writes.",
        "read-only: 3 of 200 acknowledged `POST /orders` did not reach `orders`, such as `first`",
        "read-only: 1 `POST /orders` reached `orders` twice, such as `second`.",
        "read-only: `app_downtime<8s` was not met (measured: 8.89 s to 9.11 s).",
        "dead-host: 6 connections stayed on the dead host. Set `tcp_user_timeout`",
        "Checked: The values of `POST /orders` were found in `orders`.",
        "| dead-host | POST /orders | orders | 200 | 9 | 2 | 3 | tested |",
        "| POST /orders | 9.10 s | +9.00 s | 90 | 0.01 s |",
        "with 2 standbys, k=1 and 10 users.",
    ):
        assert text in page
    summary = json.loads((folder / "summary.json").read_bytes())
    assert (summary["followers"], summary["k"], summary["users"]) == (2, 1, 10)
    downtimes_s = [fault["app_downtime_s"] for fault in summary["faults"]]
    assert downtimes_s == pytest.approx([7, 9, None], abs=0.2)
    cases = ET.parse(folder / "junit.xml").iter("testcase")  # noqa: S314 - our own file
    assert [case.find("failure") is not None for case in cases] == [False] * 3 + [True] * 6


@pytest.mark.parametrize(
    ("reads", "cell", "warning"),
    [
        ({"GET /stock": (7, 10)}, ", and reads stopped too", "after 2.09 s, with 4 connections"),
        ({"GET /stock": (0, 0)}, ", but reads continued", "writes were not checked"),
        ({}, "; effect on reads unknown", "Too few GET or HEAD requests"),
    ],
)
@pytest.mark.usefixtures("no_charts")
def test_report_says_what_reads_did_without_a_quorum(reads, cell, warning, tmp_path):
    folder = save(tmp_path / "rehearsal" / "1", {"no-quorum": Behavior(before=2, new=3)})
    drill = results.drill_of(records.read(folder), "no-quorum")
    shutil.rmtree(drill.requests_path.parent)
    add_application(drill, {"POST /orders": (5, 10)} | reads)
    assert run(["report", str(folder)]) == 0
    page = (folder / "summary.md").read_text("utf-8")
    assert cell in page
    assert warning in page
