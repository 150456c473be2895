"""docs/store/settings.md: its table matches the variables that a node reads."""

import re
from copy import replace
from decimal import Decimal

import pytest

from kv_app.errors import SettingsError
from kv_app.settings import Settings
from tests.docs.pages import ROOT, table_after

PAGE = ROOT / "docs" / "store" / "settings.md"
ROWS = {row[0].strip("`"): row for row in table_after(PAGE, "Variables")}
FOLLOWERS = "http://127.0.0.1:8001,http://127.0.0.1:8002"
RANGE = r"[\d,.]+ to [\d,.]+"
TEXT_VARIABLES = {
    "ADVERTISE_URL",
    "ALLOWED_HOSTS",
    "CLUSTER_TOKEN",
    "DATA_DIR",
    "FOLLOWER_URLS",
    "HOST",
    "LINK_DELAYS",
    "NODE_ID",
    "START_ID",
}


class Recording(dict[str, str]):
    """An environment that notes which variables are asked for."""

    def __init__(self):
        super().__init__()
        self.asked: set[str] = set()

    def get(self, key, default=None):
        """The variable's value, or the default."""
        self.asked.add(key)
        return super().get(key, default or "")


def settings(**variables):
    """What a node reads from these variables alone, without what is random."""
    return replace(Settings.from_environment(variables), start_id="", delay_seed=0)


def test_every_variable_that_a_node_reads_has_a_row():
    """And no row describes a variable that nobody reads."""
    environment = Recording()
    Settings.from_environment(environment)
    assert set(ROWS) == environment.asked


@pytest.mark.parametrize("name", ROWS)
def test_default_is_what_a_node_takes_without_the_variable(name):
    """Setting a variable to its documented default changes nothing."""
    literal = re.match(r"`([^`]+)`", ROWS[name][1])
    if literal is None:
        assert ROWS[name][1] in {"empty", "unset", "random"}
    else:
        assert settings(**{name: literal[1]}) == settings()


def test_defaults_that_follow_another_setting_do():
    """Three defaults depend on what else is set, as their rows say."""
    assert "otherwise `1`" in ROWS["WRITE_QUORUM"][1]
    assert settings(FOLLOWER_URLS=FOLLOWERS).write_quorum == 1
    assert "`HOST` and `PORT`" in ROWS["ADVERTISE_URL"][3]
    assert settings(HOST="127.0.0.2", PORT="81").advertise_url == "http://127.0.0.2:81"
    assert "`MAX_IN_FLIGHT` if that is larger" in ROWS["LOG_ENTRIES"][1]
    assert settings(MAX_IN_FLIGHT="200000").log_entries == 200_000


NUMBER_RANGES = {name: row[2] for name, row in ROWS.items() if re.fullmatch(RANGE, row[2])}
CHOICES = {name: row[2] for name, row in ROWS.items() if re.fullmatch(r"(`\w+`(, |$))+", row[2])}


def test_every_variable_has_a_range_or_choices_unless_it_is_text():
    assert ROWS.keys() - NUMBER_RANGES.keys() - CHOICES.keys() == TEXT_VARIABLES


@pytest.mark.parametrize("name", NUMBER_RANGES)
def test_documented_range_is_the_accepted_range(name):
    low, high = NUMBER_RANGES[name].replace(",", "").split(" to ")
    # Each of these settings is also limited by another one.
    others = {"MAX_DELAY_MS": "3600000"} if name == "MIN_DELAY_MS" else {}
    for accepted in (low, high):
        settings(**others, **{name: accepted})
    step = Decimal("0.0001") if "." in low else 1
    for refused in (Decimal(low) - step, Decimal(high) + 1):
        with pytest.raises(SettingsError, match=name):
            settings(**others, **{name: str(refused)})


@pytest.mark.parametrize("name", CHOICES)
def test_documented_choices_are_those_that_the_error_lists(name):
    choices = re.findall(r"`(\w+)`", CHOICES[name])
    for choice in choices:
        settings(**{name: choice})
    with pytest.raises(SettingsError, match=f"one of {', '.join(choices)}\\.$"):
        settings(**{name: "no such value"})
