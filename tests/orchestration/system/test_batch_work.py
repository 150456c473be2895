"""The settings for commands that only compute reach nothing that measures."""

import gc
import os

import pytest

from orchestration.cli.command import Command
from orchestration.cli.main import cli
from orchestration.system.batch_work import batch_work

THREADS = "OPENBLAS_NUM_THREADS"


@pytest.mark.parametrize(("users_value", "used"), [(None, "1"), ("4", "4")])
def test_settings_apply_only_within_the_context(users_value, used, monkeypatch):
    monkeypatch.delenv(THREADS, raising=False)
    if users_value:
        monkeypatch.setenv(THREADS, users_value)
    thresholds = gc.get_threshold()
    with batch_work():
        assert os.environ[THREADS] == used
        assert gc.get_threshold()[0] > thresholds[0]
    assert os.environ.get(THREADS) == users_value
    assert gc.get_threshold() == thresholds


@pytest.mark.parametrize("is_batch", [False, True])
def test_command_has_the_settings_only_if_it_is_batch_work(*, is_batch):
    command = Command("probe", examples={}, is_batch=is_batch, callback=gc.get_threshold)
    assert (command.main([], standalone_mode=False) != gc.get_threshold()) is is_batch


def test_only_commands_that_start_no_process_are_batch_work():
    batch = {name for name, command in cli.commands.items() if command.is_batch}
    assert batch == {"report", "runs", "compare", "advise", "check", "predict"}
