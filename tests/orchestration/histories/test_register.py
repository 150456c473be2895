"""Linearizability, against the definition tried out on small histories."""

import pytest
from hypothesis import given, settings

from orchestration.histories.judgment import Model, judge
from orchestration.histories.operation import Verdict
from orchestration.histories.register import Budget, check_register, find_order
from tests.orchestration.histories.small import (
    did,
    is_linearizable,
    random_history,
    registers,
    texts,
    written_once,
)

IN_ORDER = [("write", 1), ("read", 1), ("write", 2), ("read", 2)]
LATE = did("append", "c", 0, None, outcome="unknown")
VALID, VIOLATED, UNKNOWN = Verdict.VALID, Verdict.VIOLATED, Verdict.UNKNOWN


def verdict_of(history):
    return VALID if is_linearizable(history) else VIOLATED


@given(registers("read", "read", "write", "delete", "cas"))
def test_any_register_is_judged_as_by_definition(history):
    """With deletes, compare-and-sets, values written twice, and outcomes of all kinds."""
    assert check_register(history).verdict is verdict_of(history)


@settings(derandomize=True)
@given(texts())
def test_register_to_which_texts_are_appended_is_judged_as_by_definition(history):
    """Its witness is a violation by itself, and a correct one breaks no weaker promise."""
    found = check_register(history)
    assert found.verdict is verdict_of(history)
    if found.witness:
        assert all(one in history for one in found.witness.operations)
        assert verdict_of(found.witness.operations) is VIOLATED
    else:
        assert not any(judge(history, model).witness for model in Model)


@given(written_once())
def test_register_with_unique_values_is_judged_as_by_definition(history):
    """Here zones decide, without a search."""
    assert check_register(history, steps=0).verdict is verdict_of(history)


@given(written_once(most=14))
def test_zones_and_search_agree(history):
    """Two ways to the same verdict, on histories too long to try everything."""
    assert check_register(history).verdict is find_order(history, Budget(10**6))


@given(registers("read", "read", "write", "delete", "cas", most=12))
def test_witness_is_a_violation_by_itself(history):
    """Its operations are of the history, and contradict each other without the rest."""
    witness = check_register(history).witness
    if witness is not None:
        assert all(one in history for one in witness.operations)
        assert find_order(witness.operations, Budget(10**6)) is VIOLATED


def test_witness_of_a_stale_read_is_three_operations():
    """Whatever else happened; each value written once, and then again and again."""
    before = [did("write", 9, at, at + 1) for at in range(0, 100, 2)]
    stale = [did("write", 1, 200, 201), did("write", 2, 202, 203), did("read", 1, 204, 205)]
    after = [did("read", 2, at, at + 1) for at in range(300, 400, 2)]
    for noise in (before[:1], before):
        found = check_register([*noise, *stale, *after]).witness
        assert found is not None
        assert found.operations == stale
        assert found.sentence.startswith(
            "process 0 read 1 from the register, but that is impossible"
        ) or (
            found.sentence == "process 0 read 1 from the register, but that value had already been "
            "overwritten with 2"
        )


def test_witness_is_four_operations_if_no_three_show_it():
    """2 was written before 1 was read again, and read after 1 was written: by two operations."""
    history = [
        did("write", 1, 0, 2),
        did("write", 2, 1, 4),
        did("read", 2, 3, 20),
        did("read", 1, 5, 6),
    ]
    found = check_register(history).witness
    assert found is not None
    assert found.operations == history


def test_witness_of_a_search_ends_with_what_is_not_explained():
    """Here a value that came back although all writes had ended."""
    history = [
        did("write", 1, 0, 9),
        did("write", 2, 0, 9),
        did("read", 2, 12, 13),
        did("read", 1, 14, 15),
    ]
    found = check_register([*history, did("delete", None, 20, 21)]).witness
    assert found is not None
    assert found.operations == history
    assert found.sentence == (
        "process 0 read 1 from the register, but that is impossible in every valid order "
        "of the operations"
    )


def test_value_is_there_once_it_was_read_though_its_write_goes_on():
    """So 2 replaced it, and the last read is wrong."""
    history = [
        did("write", 1, 0, 20),
        did("read", 1, 2, 3),
        did("write", 2, 5, 6),
        did("read", 1, 9, 10),
    ]
    assert check_register(history, steps=0).verdict is VIOLATED
    assert check_register(history[:3], steps=0).verdict is VALID


def test_value_that_comes_back_after_its_deletion_needs_no_search():
    """The witness is the write, the delete and the read, however long the history."""
    history = [did("write", 1, 0, 1), did("delete", None, 2, 3), did("read", 1, 4, 5)]
    found = check_register([*history, did("read", None, 6, 7)], steps=0).witness
    assert found is not None
    assert found.operations == history
    assert found.sentence == (
        "process 0 read 1 from the register, but that value had already been deleted"
    )


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        ([], VALID),
        ([did("read", None, 0, 1)], VALID),
        ([did("read", 1, 0, 1)], VIOLATED),
        ([did("write", 1, 0, 1, outcome="failed"), did("read", 1, 2, 3)], VIOLATED),
        ([did("write", 1, 0, 1, outcome="unknown"), did("read", 1, 900, 901)], VALID),
        ([did("write", 1, 0, 1, outcome="under_acknowledged"), did("read", None, 2, 3)], VALID),
        ([did("write", 1, 5, 6), did("read", 1, 2, 3)], VIOLATED),
        ([did(k, v, at, at) for at, (k, v) in enumerate(IN_ORDER)], VALID),
        ([did("write", 1, 0, 1), did("read", None, 1, 2)], VALID),
        ([did("write", 1, 0, 1), did("read", None, 2, 3)], VIOLATED),
        ([did("write", 1, 0, 1), did("read", None, 2, 3, is_final=True)], VALID),
        (
            [did("append", "a", 0, 1), LATE, did("append", "b", 2, 3), did("read", "acb", 4, 5)],
            VALID,
        ),
        (
            [did("append", "a", 0, 1), LATE, did("append", "b", 2, 3), did("read", "ba", 4, 5)],
            VIOLATED,
        ),
        ([did("append", "a", 0, 1), did("append", "b", 2, 3), did("read", "a", 4, 5)], VIOLATED),
        ([did("append", "a", 0, 1), did("read", "b", 2, 3)], VIOLATED),
    ],
    ids=[
        "nothing",
        "a new key has no value",
        "never written",
        "its write failed",
        "an unknown write happens late",
        "an under-acknowledged write is lost",
        "a read of the future",
        "one value after the other",
        "what happens at once is concurrent",
        "a lost write",
        "a final read belongs to no register",
        "an unknown append happens between others",
        "appends keep their order",
        "a lost append",
        "a text that was never appended",
    ],
)
def test_rule_of_the_register(history, verdict):
    """Each rule that docs/guides/histories.md names has its history."""
    assert check_register(history).verdict is verdict


def test_contradiction_of_two_values_is_found_behind_others():
    """The first value was gone before the other two, which were there at the same time."""
    at = {1: (0, 3), 2: (10, 30), 3: (12, 32)}
    history = [did("write", value, first, first + 1) for value, (first, _) in at.items()]
    history += [did("read", value, last, last + 1) for value, (_, last) in at.items()]
    found = check_register(history)
    assert found.verdict is VIOLATED
    assert found.witness is not None
    assert {one.value for one in found.witness.operations} == {2, 3}


def test_way_that_saves_an_unknown_write_is_not_taken_for_tried():
    """The last operation needs the only unknown write, which a first way uses up too early."""
    history = [
        did("write", 2, 1, 3),
        did("write", 2, 2, 7),
        did("write", 1, 3, 8, outcome="unknown"),
        did("write", 1, 4, 5),
        did("cas", 2, 5, 9, expected=1),
        did("read", 2, 6, 6),
        did("cas", 2, 9, 14, expected=1),
    ]
    assert check_register(history).verdict is VALID


def test_keys_are_judged_by_themselves():
    """One that is violated does not spoil the others, and is named."""
    history = [did("read", value, 0, 1, key=key) for key, value in [("a", None), ("b", 1)]]
    found = check_register(history)
    assert (found.verdict, found.violated, found.reads) == (VIOLATED, ["b"], 2)


def test_spent_budget_is_an_unknown_verdict_and_no_hang():
    """Twenty writes at once, each value twice, and two reads after them that differ."""
    history = [did("write", at // 2 + 1, at, 900) for at in range(20)]
    history += [did("read", 3, 901, 902), did("read", 4, 903, 904)]
    found = check_register(history, steps=500)
    assert (found.verdict, found.undecided) == (UNKNOWN, [None])


def test_long_history_is_searched_longer():
    history = [did("read", None, 0, 1)] * 110_000
    assert check_register(history).steps > check_register(history[:9]).steps
    assert check_register(history[:9], steps=7).steps == 7


def test_ten_thousand_operations_are_checked_within_the_default_step_limit():
    """Of 10 clients on 100 keys, with deletes and values that come again."""
    history = random_history(10_000, keys=100, clients=10, values=50)
    assert check_register(history).verdict is VALID
