"""The verdicts on two rehearsals with several faults, and what the terminal shows of them."""

import re
from copy import replace

import pytest

from orchestration.cli.main import run
from orchestration.decide.compare.drill_results import Margin
from orchestration.decide.compare.rehearsals import judge
from tests.orchestration.decide.advise.rehearsed import CRASH, NO_QUORUM
from tests.orchestration.failover.rehearsal.simulated import STUCK, Behavior, save


@pytest.fixture
def compare(tmp_path, capsys):
    def compare(base, new, *options):
        folders = save(tmp_path / "base", base), save(tmp_path / "new", new)
        exit_code = run(["compare", *map(str, folders), *options])
        return exit_code, " ".join(capsys.readouterr().out.split())

    return compare


@pytest.mark.parametrize(("options", "expected"), [([], 0), (["--fail-on-regression"], 99)])
def test_each_fault_has_its_own_verdict(compare, options, expected):
    base = {"crash": STUCK, "read-only": Behavior()}
    new = {"crash": Behavior(), "read-only": STUCK, "dead-host": Behavior()}
    exit_code, text = compare(base, new, *options)
    assert exit_code == expected
    assert text.startswith(
        "NEW is worse in read-only. NEW is better in crash. The rehearsals cannot be compared in "
        "dead-host. In NEW, the application did not recover from read-only."
    )
    assert re.search(
        r"crash did not recover \d.* better read-only \d.* did not recover worse", text
    )


@pytest.mark.parametrize(
    ("new_s", "margin", "expected"), [(14, "5%", 2), (12, "5%", 0), (17, "80%", 0)]
)
def test_downtime_may_grow_by_the_margin_and_two_seconds(compare, new_s, margin, expected):
    options = ("--margin", margin, "--fail-on-regression")
    exit_code, text = compare({"crash": Behavior(10)}, {"crash": Behavior(new_s)}, *options)
    assert exit_code == expected
    assert text.startswith("NEW may be worse in crash." if expected else "NEW is no worse")


@pytest.mark.parametrize(
    ("base", "new", "verdict"),
    [
        ("continued", "stopped", "worse"),
        ("stopped", "continued", "better"),
        ("continued", "unknown", "unclear"),
        ("stopped", "stopped", "similar"),
    ],
)
def test_reads_must_still_continue(base, new, verdict):
    before, after = (replace(NO_QUORUM, reads=reads) for reads in (base, new))
    assert judge(before, after, Margin(25, 2)) == verdict


@pytest.mark.parametrize("field", ["lost", "app_lost", "app_duplicates"])
@pytest.mark.parametrize(("new", "verdict"), [(2, "similar"), (22, "similar"), (90, "unclear")])
def test_wrong_writes_may_grow_only_by_the_margin(field, new, verdict):
    before, after = (replace(CRASH, **{field: count}) for count in (20, new))
    assert judge(before, after, Margin(25, 2)) == verdict
