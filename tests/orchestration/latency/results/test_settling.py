"""The head start and the warning, on simulated users whose long-run mix is known."""

import random
from bisect import bisect_right

import pytest

from orchestration.latency.records.run import Run, TrialRow
from orchestration.latency.results.incidents import application_warnings
from orchestration.latency.results.settling import full_stages, may_depend_on_age, settled_age
from orchestration.load.contract.behavior import (
    OLDEST_AGE,
    STAGE_AGES,
    Behavior,
    TaskRuns,
    merged_runs,
)
from tests.orchestration.clusters import manifest_of


def editor(creates, otherwise=None):
    """It edits in 30% of its tasks, once it has created something."""

    def user(chance):
        has_item = False
        while True:
            (task,) = chance.choices(["create", "edit", "read"], [creates, 0.3, 0.7 - creates])
            has_item |= task == "create"
            yield task, task if has_item or task != "edit" else otherwise

    return user


def convert(chance):
    """It moves to another task set for good."""
    while chance.random() > 0.08:
        yield "read", "read"
    while True:
        task = "edit" if chance.random() < 0.3 else "read"
        yield task, task


def gambler(chance):
    while True:
        yield "visit", "edit" if chance.random() < 0.3 else "read"


def note(mix, task, request):
    mix.setdefault(f"User.{task}", TaskRuns()).add({request: 1} if request else {})


def survey(user, chance, oldest=OLDEST_AGE):
    stages = [{} for age in STAGE_AGES if age < oldest]
    for _ in range(20):
        for age, step in zip(range(oldest), user(chance), strict=False):
            note(stages[bisect_right(STAGE_AGES, age) - 1], *step)
    return full_stages(stages)


def trials(user, chance, head_start):
    mix = {}
    for _ in range(200):
        steps = user(chance)
        for _ in range(round(head_start * chance.uniform(1, 1.25)) + 2):
            next(steps)
        for _ in range(10):
            note(mix, *next(steps))
    return mix


def warning(stages, mix):
    row = TrialRow(scenario="", k=0, block=0, followers=1, behavior=Behavior(mix=mix))
    run = Run(manifest_of(followers=1, survey=stages), [row])
    return " ".join(each.cause for each in application_warnings(run))


@pytest.mark.parametrize("user", [editor(0.1), editor(0.05), editor(0.1, "read"), convert, gambler])
def test_the_head_start_gives_the_share_of_a_long_run(user):
    errors, warnings = [], 0
    for seed in range(20):
        chance = random.Random(seed)
        stages = survey(user, chance)
        mix = trials(user, chance, settled_age(stages))
        if warning(stages, mix):
            warnings += 1
        else:
            errors.append(abs(merged_runs(mix.values()).mean("edit") - 0.3))
    assert max(errors) < 0.055
    # Chance hides much of a changing choice of tasks, so its head start is often too short.
    assert warnings <= (10 if user is convert else 1)


@pytest.mark.parametrize("urls", [2, 20, 40])
def test_chance_alone_seldom_causes_a_head_start(urls):
    def reader(chance):
        while True:
            yield "read", f"key{chance.randrange(urls)}"

    ages = [settled_age(survey(reader, random.Random(seed))) for seed in range(40)]
    assert ages.count(0) >= 38


@pytest.mark.parametrize(
    ("creates", "oldest", "head_start", "words"),
    [
        (0.1, 256, 0, "has not settled, so"),  # the head start ran out of time
        (0.004, 256, 128, "has not settled, so"),
        (0.0, 256, 0, "`User.edit` never sent a request"),
        (0.1, 66, 32, "may not have settled"),
        (0.1, 0, 0, "may not have settled"),
    ],
)
def test_a_mix_that_has_not_settled_is_reported(creates, oldest, head_start, words):
    user, chance = editor(creates), random.Random(1)
    assert words in warning(survey(user, chance, oldest), trials(user, chance, head_start))


@pytest.mark.parametrize(
    ("requests", "expected"), [(["a", "a"], False), (["a", "b"], True), ([None, None], True)]
)
def test_state_in_the_application_shows_in_the_requests(requests, expected):
    mix = {}
    for request in requests:
        note(mix, "task", request)
    assert may_depend_on_age(Behavior(mix=mix)) == expected
