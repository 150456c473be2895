"""The report of a drill in every medium, also from damaged files and with markup in its texts."""

import json
import re
from copy import replace
from unittest.mock import patch
from xml.etree import ElementTree as ET

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.errors import UsageError
from orchestration.failover.drill import records, report
from orchestration.failover.drill.results import summarise
from orchestration.report import charts
from orchestration.runner.index import find_runs
from tests.orchestration.failover.drill import scripted
from tests.orchestration.failover.drill.scripted import Incident, Simulation
from tests.orchestration.report import media
from tests.orchestration.report.junit_files import parse
from tests.orchestration.report.media import assert_fits_screen
from tests.orchestration.report.user_text import SHOWN, Parsed, markdown

LOSS = Incident(lost_s=0.5)
READS = {"writes": 100, "stale": 30, "visible_ms": {1: 70, 12: 30}}
FILES = (records.HISTORY_FILE, records.EVENTS_FILE)


def document_of(run):
    return report.document(run, summarise(run))


def write_report(folder):
    with patch.object(charts, "to_png", lambda *_: b""):
        return report.RUN_TYPE.write(folder)


def results_of(run):
    return {result.name: result for result in document_of(run).results}


@pytest.mark.parametrize("outages", [0, 1, 3])
def test_ordinary_answer_is_short_and_has_a_table_only_for_several_outages(tmp_path, outages):
    run = Simulation([Incident()] * outages).save(
        tmp_path,
        reads=READS,
        require="downtime<30s and lost=0" if outages else "",
        replication="asynchronous",
    )
    document = document_of(run)
    assert bool(document.table) == (outages > 1)
    assert document.chart.name == ("timeline" if outages else "visibility")
    assert_fits_screen(document)
    page = re.sub(r"(?s)<(style|script|table|details|svg)\b.*?</\1>", "", media.page(document))
    assert len(Parsed(page).text.split()) <= 350


def with_application(folder, until_s, step_s=0.1, require=""):
    """The database is down from 6 s to 8 s, and the drill ends at 28 s."""
    run = Simulation([Incident(steady_s=20)], warmup_s=6).save(folder, require=require)
    return scripted.add_application(run, {"POST /orders": (6, until_s)}, step_s)


@pytest.mark.parametrize(
    ("until_s", "require", "code", "tone"),
    [
        (12, "", 0, "good"),
        (99, "", 2, "bad"),
        (99, "lost=0", 2, "bad"),
        (99, "app_downtime<5s", 99, "bad"),
    ],
)
def test_drill_passes_only_if_the_application_recovers(tmp_path, until_s, require, code, tone):
    run = with_application(tmp_path, until_s, require=require)
    assert report.RUN_TYPE.conclude(summarise(run))[0] == code
    document = document_of(run)
    assert document.judgements[0].tone == tone
    if not code:
        assert_fits_screen(document)


@pytest.mark.parametrize(
    ("until_s", "step_s", "shown"),
    [(12, 0.1, "6.10 s"), (12, 1, "4.99 to 7.01 s"), (99, 0.1, "at least 21.9 s")],
)
def test_downtime_is_a_range_if_its_ends_differ(tmp_path, until_s, step_s, shown):
    assert results_of(with_application(tmp_path, until_s, step_s))["App downtime"].value == shown


def test_each_requirement_is_beside_its_value(tmp_path):
    require = "downtime<30s and rpo<9s and lost=0 and stale<1%"
    results = results_of(Simulation([LOSS]).save(tmp_path, require=require, reads={}))
    assert results["Downtime (RTO)"][1:] == ("2.05 s", "passed: downtime<30s", "good")
    assert results["Data loss (RPO)"][2:] == ("passed: rpo<9s; FAILED: lost=0", "bad")
    assert results["Stale reads"][2:] == ("unknown: stale<1%", "doubtful")


@pytest.mark.parametrize(
    ("mode", "incidents", "is_mentioned"),
    [
        ("asynchronous", [Incident()], True),
        ("asynchronous", [LOSS], False),
        ("asynchronous", [], False),
        ("synchronous", [Incident()], False),
    ],
)
def test_disk_replication_is_mentioned_only_if_it_could_explain_the_absence_of_loss(
    tmp_path, mode, incidents, is_mentioned
):
    results = results_of(Simulation(incidents).save(tmp_path, replication=mode))
    assert ("disk" in results["Replication"].value) == is_mentioned


def test_replication_is_stated_only_if_it_was_recorded(tmp_path):
    simulation = Simulation([LOSS])
    assert "Replication" not in results_of(simulation.save(tmp_path))
    for mode in ("synchronous", "asynchronous"):
        assert (
            mode
            in results_of(simulation.save(tmp_path, replication=mode))["Replication"].value.split()
        )


@pytest.mark.parametrize(
    ("name", "is_short"), [("db{}:1 started 9", True), ("db:1 started {}", False)]
)
def test_server_names_are_short_unless_that_confuses_them(tmp_path, name, is_short):
    run = Simulation([LOSS], name=name.format).save(tmp_path)
    assert ("started" not in results_of(run)["Primary"].value) == is_short


def test_chart_of_visibility_counts_writes_that_were_never_seen(tmp_path):
    run = Simulation([]).save(tmp_path, reads=READS | {"never_visible": 100})
    line, _note = document_of(run).chart.draw().axes[0].lines
    assert line.get_xydata().tolist() == [[0, 0], [1, 35], [12, 50]]


def test_only_the_page_lists_all_of_many_outages(tmp_path):
    brief = Incident((), steady_s=0.2, is_checked=False)
    incidents = [Incident(), Incident(lost_s=0.1), *[brief] * 60]
    document = document_of(Simulation(incidents).save(tmp_path))
    for text in (media.printed(document, 80), media.text(document)):
        assert "62 outages" in text
        assert len(text.splitlines()) < 50
    assert {"1", "2"} <= {*document.tables[0].columns[0].texts}
    assert len(document.details[0].rows) == 62


def test_pages_explain_an_unfinished_drill(tmp_path):
    simulation = Simulation([Incident(successor="none")])
    run = simulation.save(tmp_path, is_final=False, status="failed", message="It failed:\nwhy")
    page = re.sub("</?code>", "", media.page(document_of(run)))
    for text in (page, media.text(document_of(run))):
        for part in ("the last outage did not end", "It failed:", "why", "drill --resume"):
            assert part in text


def test_unfinished_outage_leaves_no_bound_on_the_downtime(tmp_path):
    for then, has_bound in (([], True), ([Incident(successor="none")], False)):
        run = Simulation([*[Incident()] * 5, *then]).save(tmp_path)
        assert ("at most 45%" in media.page(document_of(run))) == has_bound


def test_resume_is_not_suggested_after_a_check_on_a_replaced_server(tmp_path):
    simulation = Simulation([Incident()])
    run, server = simulation.save(tmp_path, is_final=False), simulation.truths[0].old_server
    at_ns = simulation.writes[-1].end_ns
    run.add(records.Check(at_ns=at_ns, server=server, lost=[], committed=[], is_final=True))
    text = media.text(document_of(run))
    assert "a server that had been replaced" in text
    assert "--resume" not in text


@pytest.mark.parametrize("name", [name for name in SHOWN if "\udce9" not in name], ids=ascii)
def test_text_of_users_and_servers_stays_text(tmp_path, name):
    def outputs(text):
        simulation = Simulation([Incident(split_brain_s=1.0)], name=lambda n: f"({text}){n}")
        fields = dict.fromkeys(("place", "engine_version", "durability", "label"), f"({text})")
        with patch.dict(scripted.ERRORS, refused=f"({text})"):
            run = simulation.save(tmp_path, trigger=f"({text})", **fields)
        summary = summarise(run)
        parse(report.files(run, summary)["junit.xml"])
        document = report.document(run, summary)
        return (
            Parsed(markdown(document)),
            Parsed(media.page(document)),
            media.printed(document, 300),
        )

    *ordinary_pages, ordinary_console = outputs("NAME")
    *pages, console = outputs(name)
    for ordinary, page in zip(ordinary_pages, pages, strict=True):
        assert page.tags == ordinary.tags
        # The footnote and the settings show a line break as a space.
        shown = (
            page.text.count(SHOWN[name]),
            page.text.replace("\n", " ").count(name.replace("\n", " ")),
        )
        assert (sum(shown) if "\n" in name else shown[0]) == ordinary.text.count("NAME")
    assert len(console.splitlines()) == len(ordinary_console.splitlines())
    assert console.replace("\n", "").isprintable()


@pytest.mark.parametrize(
    ("incidents", "require", "faults", "status"),
    [
        ([Incident()], "lost=0 and lost=0", [None, None], "valid"),
        ([Incident()], "downtime<1s", [None, "failure"], "breached"),
        ([LOSS], "downtime<9s", ["failure", None], "data loss"),
        ([], "lost=0", ["error", "error"], "inconclusive"),
    ],
)
def test_junit_and_the_list_of_runs_agree(tmp_path, incidents, require, faults, status):
    folder = tmp_path / "drill" / "20250601T100200Z"
    run = Simulation(incidents).save(folder, require=require)
    files = report.files(run, summary := summarise(run))
    cases = parse(files["junit.xml"]).iter("testcase")
    assert [next((child.tag for child in case), None) for case in cases] == faults
    (folder / "summary.json").write_bytes(files["summary.json"])
    (folder / "report.html").write_text(media.page(document_of(run)), encoding="utf-8")
    (listed,) = find_runs(tmp_path)
    assert (listed.kind, listed.status, listed.sentence) == ("drill", status, summary.sentence)


def test_drill_without_any_write_has_a_report(tmp_path):
    Simulation([]).save(tmp_path, is_final=False, durability="<b>\x1b$x$")
    for name in FILES:
        (tmp_path / name).unlink()
    summary = write_report(tmp_path).summary
    assert (summary.acknowledged, summary.verdict) == (0, "unknown")
    ET.parse(tmp_path / "timeline.svg")  # noqa: S314 - our own file


@pytest.mark.parametrize("name", FILES)
def test_truncated_file_never_hides_a_loss(tmp_path, name):
    run = Simulation([LOSS], rate=5).save(tmp_path)
    content = (tmp_path / name).read_bytes()
    for length in range(0, len(content), len(content) // 40):
        (tmp_path / name).write_bytes(content[:length])
        if name == records.HISTORY_FILE and length < len(content) - 1:
            with pytest.raises(UsageError, match=r"history\.jsonl is incomplete"):
                summarise(run)
        else:
            summary = summarise(run)
            assert summary.verdict == ("violated" if summary.lost else "unknown")


def test_killed_drill_can_be_checked_later(tmp_path):
    run = Simulation([Incident(is_checked=False)]).save(tmp_path, is_final=False, reads={})
    for name in FILES:
        with (tmp_path / name).open("ab") as file:
            file.write(b'{"type":"che')
    assert summarise(run).outages[0].lost is None
    run.add(records.Check(at_ns=1, server="", lost=[], committed=[], is_final=True))
    assert summarise(run).outages[0].lost == 0
    assert len([*run.events(records.Reads)]) == 1


@pytest.mark.parametrize(
    "damage",
    [b"garbage", b"\xff\x00", b"[]", {"start_ns": 0, "end_ns": 0}, {"end_ns": 10**18}, {"key": -1}],
    ids=repr,
)
def test_damaged_line_is_named(tmp_path, damage):
    run = Simulation([LOSS]).save(tmp_path)
    path = tmp_path / records.HISTORY_FILE
    lines = path.read_bytes().split(b"\n")
    is_change = isinstance(damage, dict)
    lines[6] = json.dumps(json.loads(lines[6]) | damage).encode() if is_change else damage
    path.write_bytes(b"\n".join(lines))
    with pytest.raises(UsageError, match=r"history\.jsonl, line 7 is damaged"):
        summarise(run)


@pytest.mark.parametrize(
    "plan",
    [
        {"table": "users; --"},
        {"rate_per_s": 1e30},
        {"requirements": [{"quantity": "lost", "comparison": "~", "limit": 0, "text": ""}]},
    ],
)
def test_damaged_manifest_is_refused(tmp_path, plan):
    with pytest.raises(UsageError, match="cannot be read as a drill"):
        scripted.write_run(tmp_path, [], [], {"rate_per_s": 50} | plan)


@given(st.sets(st.integers(0, 20)), st.sets(st.integers(0, 20)))
def test_ranges_behave_as_sets(numbers, others):
    ranges = []
    records.extend(ranges, sorted(numbers))
    assert (ranges, records.size(ranges)) == (scripted.ranges(numbers), len(numbers))
    assert {number for number in range(22) if records.contains(ranges, number)} == numbers
    difference = records.difference(ranges, scripted.ranges(others))
    assert [*difference] == scripted.ranges(numbers - others)


@pytest.mark.parametrize(
    ("part", "fields", "text"),
    [
        ("outage", {"k": 2, "k_after": 1}, "k=1 instead of k=2"),
        ("outage", {"k": 2, "k_after": 1}, "synchronous at the start; k=1 at the end"),
        ("outage", {"unknown": 7, "committed": 3}, "7 writes got no acknowledgment; 3 committed"),
        ("outage", {"is_unreplicated": True}, "table was not replicated"),
        ("drill", {"suspects": ["db3"]}, "A listed server (db3) accepts writes"),
        ("drill", {"skipped_hosts": ["timed_out"]}, "The drill skipped a host (timed out)"),
        ("drill", {"lost": 4}, "No outage explains the loss of 4 writes"),
        ("drill", {"reappeared": 5}, "5 acknowledged writes went missing"),
        ("drill", {"paused_s": 6.0}, "starved of CPU time for 6.00 s"),
        ("reader", {"on_leader": 100}, "100 reads went to the primary"),
    ],
)
def test_each_finding_reaches_the_page(tmp_path, part, fields, text):
    reads = {"writes": 100, "stale": 0, "visible_ms": {0: 100}}
    run = Simulation([Incident()]).save(tmp_path, reads=reads, replication="synchronous")
    summary = summarise(run)
    assert text not in media.page(report.document(run, summary))
    if part == "outage":
        fields = {"outages": [replace(summary.outages[0], **fields)]}
    elif part == "reader":
        fields = {"reader": replace(summary.reader, **fields)}
    assert text in media.page(report.document(run, replace(summary, **fields)))
