"""Known failures: several are shown in one call, whatever happens to one of them."""

import signal

import pytest

from orchestration.cli.main import run
from orchestration.engines.base.programs import Availability
from orchestration.errors import ClusterError
from orchestration.failover import reproduce as reproduce_command
from orchestration.failover.reproduce import Observation, Story


def occurs(_):
    return Observation(has_occurred=True, seen=["A write is gone."])


def does_not_occur(_):
    return Observation(has_occurred=False, seen=["All writes are there."])


def breaks_off(_):
    raise ClusterError("No replica has started.")


def is_stopped(_):
    signal.raise_signal(signal.SIGINT)
    raise AssertionError("the signal has no effect")


@pytest.fixture
def reproduce(tmp_path, monkeypatch):
    """Run the command on these stories, on a machine that has all servers but Redis."""

    def availability(engine):
        return Availability(why_not="Redis is missing." if engine.name == "redis" else "")

    def run_command(*plays, engine="kv"):
        stories = {
            name: Story(
                name=name,
                title=f"Title of {name}.",
                promise="",
                source="",
                engine=engine if name == "first" else "kv",
                play=play,
                instead="",
            )
            for name, play in zip(("first", "second"), plays, strict=True)
        }
        monkeypatch.setattr(reproduce_command, "STORIES", stories)
        monkeypatch.setattr(reproduce_command, "availability", availability)
        return run(["reproduce", "--all", "--out", str(tmp_path)])

    return run_command


def test_an_engine_that_is_missing_is_named_and_the_others_are_shown(reproduce, capsys):
    assert reproduce(occurs, occurs, engine="redis") == 2
    out, err = capsys.readouterr()
    assert "Title of second." in out
    assert "first" in err
    assert "Redis is missing." in err


@pytest.mark.parametrize(("first", "code"), [(occurs, 0), (does_not_occur, 1), (breaks_off, 2)])
def test_all_are_shown_whatever_the_first_one_does(reproduce, capsys, first, code):
    assert reproduce(first, occurs) == code
    assert "Title of second." in capsys.readouterr().out


def test_a_failure_that_did_not_occur_outweighs_one_that_is_unknown(reproduce):
    assert reproduce(does_not_occur, breaks_off) == 1


def test_ctrl_c_ends_all_of_them(reproduce, capsys):
    assert reproduce(is_stopped, occurs) == 130
    assert not capsys.readouterr().out


def test_a_wrong_name_is_refused_before_anything_starts(tmp_path, capsys):
    names = ["asynchronous-kv", "wait-in-mult"]
    assert run(["reproduce", *names, "--out", str(tmp_path)]) == 64
    assert "Did you mean 'wait-in-multi'?" in capsys.readouterr().err
    assert not [*tmp_path.iterdir()]
