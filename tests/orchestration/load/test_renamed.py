"""Old names are translated to current ones, and everything else is unchanged."""

import argparse

import pytest

from orchestration.compat import renamed
from orchestration.load.contract.plan import LoadPlan
from orchestration.load.integration import options


class Parser(argparse.ArgumentParser):
    def add_argument(self, *names, **more):
        """Adds an option; whether the web form shows it does not matter here."""
        more.pop("include_in_web_ui", None)
        return super().add_argument(*names, **more)


@pytest.mark.parametrize("old", renamed.LOAD_SETTINGS)
def test_no_old_name_is_also_a_current_name(old):
    """The new meaning would be lost; and each new name exists."""
    assert old not in LoadPlan.__dataclass_fields__
    assert renamed.LOAD_SETTINGS[old] in LoadPlan.__dataclass_fields__


def test_settings_get_current_names_and_values():
    """The order is preserved, and the old names are noted."""
    noted: dict[str, str] = {}
    old = {"rate": 5, "keys": 10, "key_choice": "hotset", "total_writes": None}
    assert list(renamed.settings(old, noted=noted).items()) == [
        ("rate", 5),
        ("record_count", 10),
        ("request_distribution", "hotspot"),
        ("total_requests", None),
    ]
    assert noted == {
        "keys": "record_count",
        "key_choice": "request_distribution",
        "hotset": "hotspot",
        "total_writes": "total_requests",
    }


def test_a_setting_under_both_names_is_left_to_its_reader():
    """Of two values one would be lost."""
    both = {"keys": 1, "record_count": 2}
    assert renamed.settings(both) == both
    assert renamed.settings(dict(reversed(both.items()))) == both


@pytest.mark.parametrize(
    ("typed", "today"),
    [
        (["--keys", "5"], ["--record-count", "5"]),
        (["--keys=5"], ["--record-count=5"]),
        (["--key-choice", "hotset"], ["--request-distribution", "hotspot"]),
        (["--key-choice=hotset"], ["--request-distribution=hotspot"]),
        (["--request-distribution", "hotset"], ["--request-distribution", "hotspot"]),
        (["--total-writes", "5"], ["--total-writes", "5"]),
        (
            ["hotset", "--out", "hotset", "--out=hotset"],
            ["hotset", "--out", "hotset", "--out=hotset"],
        ),
        (["--threshold", "p99 <= 5ms"], ["--threshold", "p99 <= 5ms"]),
    ],
)
def test_old_names_on_a_command_line_are_translated(typed, today):
    """As far as the command has the option; the rest is as it was typed."""
    noted: dict[str, str] = {}
    options = {"--record-count", "--request-distribution", "--out", "--threshold"}
    assert renamed.arguments(typed, options, noted) == today
    assert bool(noted) == (typed != today)


def test_the_warning_names_the_new_words():
    warning = renamed.warning({"--keys": "--record-count", "hotset": "hotspot"})
    assert warning == (
        "--keys is now --record-count, hotset is now hotspot. The old names still work."
    )


@pytest.mark.parametrize(
    ("scenario", "today"),
    [
        ({"engine": "local"}, {"engine": "local", "place": "local", "acks": ["memory"]}),
        (
            {"engine": "local", "durable": True},
            {"engine": "local", "place": "local", "acks": ["fsync"]},
        ),
        ({"engine": "attached"}, {"engine": "attached", "place": "attached", "acks": [""]}),
        ({"engine": "valkey", "place": "local", "acks": ["memory"]}, None),
        ({}, None),
    ],
)
def test_an_old_manifest_gets_its_implied_settings(scenario, today):
    """Where the nodes ran, and from where they acknowledged."""
    manifest = renamed.manifest({"run": "x", "scenario": scenario})
    assert manifest == {"run": "x", "scenario": scenario if today is None else today}


@pytest.mark.parametrize("value", [5, None, [], {"scenario": 5}])
def test_an_invalid_manifest_is_left_to_its_reader(value):
    """The reader can say what is wrong with it."""
    assert renamed.manifest(value) == value
    assert renamed.row(value) == value


def test_rows_stay_in_the_file_that_a_run_has(tmp_path):
    """A run that an earlier version started continues in its existing file."""
    assert renamed.rows_path(tmp_path).name == "trials.jsonl"
    (tmp_path / "cells.jsonl").touch()
    assert renamed.rows_path(tmp_path).name == "cells.jsonl"
    (tmp_path / "trials.jsonl").touch()
    assert renamed.rows_path(tmp_path).name == "trials.jsonl"


@pytest.mark.parametrize(
    ("typed", "field", "value"),
    [
        (["--keys", "7"], "record_count", 7),
        (["--key-choice=hotset"], "request_distribution", "hotspot"),
        (["--request-distribution", "hotset"], "request_distribution", "hotspot"),
        (["--mix", "ycsb-c"], "workload", "ycsb-c"),
        (["--total-writes", "9"], "total_requests", 9),
    ],
)
def test_locust_takes_old_options(monkeypatch, typed, field, value):
    """Each maps to the new option, in the plan and in the warning."""
    monkeypatch.setattr(options, "OLD_WORDS", {})
    parser = Parser()
    options.add_options(parser, {"keys": "3"})
    assert options.plan_from(vars(parser.parse_args([]))).record_count == 3
    assert not options.OLD_WORDS
    assert getattr(options.plan_from(vars(parser.parse_args(typed))), field) == value
    assert options.OLD_WORDS
    assert "--keys" not in parser.format_help()
