"""Branches of the pure modules that otherwise only real runs reach, where coverage is not seen."""

from copy import replace
from pathlib import Path

import pytest

from orchestration.compat import renamed
from orchestration.load.contract.histogram import END_NS, LatencyCounts
from orchestration.report.hgrm import to_hgrm
from orchestration.runs.reasons import Code, Reason
from orchestration.trials.audit import audit
from tests.orchestration.trials.audited import GOOD


def test_histogram_omits_a_value_beyond_its_format():
    short, endless = LatencyCounts(), LatencyCounts()
    for counts in (short, endless):
        counts.add(1_000)
    endless.add(2 * END_NS)
    assert endless.encode() == short.encode()


def test_empty_histogram_has_no_distribution():
    with pytest.raises(ValueError, match="empty"):
        to_hgrm(LatencyCounts())


def test_users_with_think_time_need_a_response_to_every_request():
    thinking = replace(GOOD, has_think_time=True)
    assert audit(thinking) == ("ok", None)
    hanging = replace(thinking, offered=GOOD.completed + 1)
    assert audit(hanging) == ("invalid", Reason(Code.UNANSWERED, {"unfinished": 1}))


def test_old_option_may_stand_for_a_new_one_with_its_value():
    assert renamed.arguments(["--durable"], ["--ack"], {}) == ["--ack=fsync"]


def test_only_present_settings_get_their_old_names():
    assert renamed.with_old_settings({"total_requests": 3}) == {
        "total_requests": 3,
        "total_writes": 3,
    }


def test_rows_get_their_old_name_without_the_right_to_symbolic_links(tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError

    monkeypatch.setattr(Path, "symlink_to", refuse)
    rows = tmp_path / renamed.ROWS_FILE
    rows.write_text("{}")
    renamed.link_rows(rows)
    assert (tmp_path / "cells.jsonl").samefile(rows)
