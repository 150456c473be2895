"""Every model of `judge`, compared with an exhaustive search on small random histories."""

from collections import Counter
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.histories.judgment import Model, judge
from tests.orchestration.histories.exhaustive import has_order, is_unwritten, keys_with_loss
from tests.orchestration.histories.faulty_store import FaultyStore

HISTORIES_PER_EXAMPLE = 25
MOST_REQUESTS = 11


def compare_reads(model, seed):
    store = FaultyStore(Random(seed), model, fault_rate=0.7)
    history = store.run(MOST_REQUESTS)
    judgment = judge(history, model, initial=store.initial)
    is_valid = has_order(history, model, store.initial)
    assert judgment.verdict != ("violated" if is_valid else "valid"), (seed, history)
    if judgment.findings.verdict == "unknown":
        assert model is Model.SERIALIZABLE, (seed, history)
        assert any(op.position is None for op in history), (seed, history)
    if model is Model.LINEARIZABLE and is_valid:
        unknown = [op for op in history if op.is_write and op.may_have_happened and not op.is_ok]
        without_each = ([op for op in history if op is not write] for write in unknown)
        needed = sum(not has_order(rest, model, store.initial) for rest in without_each)
        assert judgment.endings.happened <= needed, (seed, history)
    return judgment.verdict


def compare_losses(model, seed):
    store = FaultyStore(Random(seed), model, fault_rate=0.1)
    history = store.run(MOST_REQUESTS)
    final = store.final_reads()
    judgment = judge([*history, *final], model, initial=store.initial)
    if not has_order(history, model, store.initial):
        assert judgment.verdict != "valid", (seed, history)
        return "contradictory"
    if any(is_unwritten(read, history, store.initial) for read in final):
        assert judgment.verdict == "violated", (seed, history, final)
        return "contradictory"
    keys = keys_with_loss([*history, *final], model, store.initial)
    reported = {write.key for write in judgment.endings.lost}
    assert judgment.verdict != ("valid" if keys else "violated"), (seed, history, final)
    # Missing positions can leave a key undecided.
    is_right = reported <= keys if model is Model.SERIALIZABLE else reported == keys
    assert is_right, (seed, history, final)
    return judgment.verdict


@pytest.mark.parametrize("compare", [compare_reads, compare_losses])
@pytest.mark.parametrize("model", list(Model))
def test_verdict_is_that_of_an_exhaustive_search(model, compare):
    verdicts = Counter[str]()

    @given(st.integers(0, 2**32))
    def compare_some(number):
        first = number * HISTORIES_PER_EXAMPLE
        for seed in range(first, first + HISTORIES_PER_EXAMPLE):
            verdicts[compare(model, seed)] += 1

    compare_some()
    assert verdicts["valid"] > 0.35 * verdicts.total()
    assert verdicts["violated"] > 0.1 * verdicts.total()
