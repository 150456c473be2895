"""The documented faults, rules, requirements and known failures are those of the tool."""

import re

from orchestration.decide.advise.choice.requirements import MEASURED
from orchestration.engines.base.faults.injection import FAULTS, injectable
from orchestration.engines.interface.registry import ENGINES
from orchestration.failover.chaos.report import RULES
from orchestration.failover.reproduce import STORIES
from tests.docs.pages import ROOT, inline_code_of, table_after
from tests.orchestration.engines.runbooks.memos import memo_for

PAGE = ROOT / "docs" / "guides" / "choosing-k.md"
FAILOVERS = PAGE.with_name("failovers.md")
ADVICE = ROOT / "docs" / "reference" / "advice.md"
FAILURES = ROOT / "docs" / "reference" / "known-failures.md"


def test_gallery_has_every_story_with_its_source():
    """In the order of the list that the command prints."""
    rows = table_after(FAILURES, "Cases")
    assert [(name.strip("`"), title.replace("`", "")) for name, title, _ in rows] == [
        (story.name, story.title) for story in STORIES.values()
    ]
    for story, (*_, source) in zip(STORIES.values(), rows, strict=True):
        assert story.source.removeprefix("docs/") in source, story.name


def test_sql_is_what_the_runbook_tests_execute():
    blocks = re.findall(r"```sql\n(.*?)\n```", PAGE.read_text("utf-8"), re.DOTALL)
    memo = memo_for("postgres", names=("db-1", "db-2", "db-3"))
    assert blocks == [memo.code("Change")[-1]]
    assert memo.code("Failover")[0] in inline_code_of(PAGE)


def test_table_of_faults_has_every_fault_and_engine(monkeypatch):
    """A cell says yes, no, or the engine that has the fault on Linux."""
    monkeypatch.setattr("psutil.RLIMIT_FSIZE", 1, raising=False)
    rows = table_after(FAILOVERS, "Faults")
    assert [row[0] for row in rows] == [f"`{fault}`" for fault in FAULTS]
    for fault, _, own, others, _ in rows:
        for engine in ENGINES.values():
            cell = own if engine.name == "kv" else others
            is_there = fault.strip("`") in injectable(engine, [*engine.acks][-1], has_relays=True)
            assert (cell.startswith("yes") or cell == f"`{engine.name}`") == is_there, fault
    attached = {row[0]: row[-1] for row in rows if row[-1] != "no"}
    assert attached == {"`isolate`": "built-in store, with `--allow-faults`"}


def test_table_of_rules_has_every_rule():
    """Those of all engines."""
    rows = table_after(FAILOVERS, "Promotion rules")
    assert {row[0].strip("`") for row in rows} == {*RULES}
    assert {rule for engine in ENGINES.values() for rule in engine.promotes} == {*RULES}


def test_reference_has_all_that_can_be_required():
    """By the names that the option takes."""
    assert set(MEASURED.quantities) <= set(inline_code_of(ADVICE))
