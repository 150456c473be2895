"""Linearizability, checked against a brute-force search on small histories."""

import pytest
from hypothesis import given, settings

from orchestration.histories.judgment import Model, judge
from orchestration.histories.operation import Verdict
from orchestration.histories.register import Budget, check_register, find_order
from tests.orchestration.histories.exhaustive import has_order
from tests.orchestration.histories.small import (
    did,
    random_history,
    registers,
    texts,
    written_once,
)

IN_ORDER = [("write", 1), ("read", 1), ("write", 2), ("read", 2)]
LATE = did("append", "c", 0, None, outcome="unknown")
VALID, VIOLATED, UNKNOWN = Verdict.VALID, Verdict.VIOLATED, Verdict.UNKNOWN


def verdict_of(history):
    return VALID if has_order(history, "linearizable") else VIOLATED


@given(registers("read", "read", "write", "delete", "cas"))
def test_any_register_is_checked_as_by_definition(history):
    """With deletes, compare-and-sets, values written twice, and outcomes of all kinds."""
    assert check_register(history).verdict is verdict_of(history)


@settings(derandomize=True)
@given(texts())
def test_register_with_appends_is_checked_as_by_definition(history):
    """Its witness is a violation by itself, and a valid history violates no weaker guarantee."""
    findings = check_register(history)
    assert findings.verdict is verdict_of(history)
    if findings.witness:
        assert all(op in history for op in findings.witness.operations)
        assert verdict_of(findings.witness.operations) is VIOLATED
    else:
        assert not any(judge(history, model).witness for model in Model)


@given(written_once())
def test_register_with_unique_values_is_checked_as_by_definition(history):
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
        assert all(op in history for op in witness.operations)
        assert find_order(witness.operations, Budget(10**6)) is VIOLATED


def test_witness_of_a_stale_read_is_three_operations():
    """Whatever else happened; each value written once, and then again and again."""
    before = [did("write", 9, at, at + 1) for at in range(0, 100, 2)]
    stale = [did("write", 1, 200, 201), did("write", 2, 202, 203), did("read", 1, 204, 205)]
    after = [did("read", 2, at, at + 1) for at in range(300, 400, 2)]
    for noise in (before[:1], before):
        witness = check_register([*noise, *stale, *after]).witness
        assert witness is not None
        assert witness.operations == stale
        assert witness.sentence.startswith(
            "process 0 read 1 from the register, but that is impossible"
        ) or (
            witness.sentence
            == "process 0 read 1 from the register, but that value had already been "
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
    witness = check_register(history).witness
    assert witness is not None
    assert witness.operations == history


def test_witness_of_a_search_ends_with_what_is_not_explained():
    """Here a value that came back although all writes had ended."""
    history = [
        did("write", 1, 0, 9),
        did("write", 2, 0, 9),
        did("read", 2, 12, 13),
        did("read", 1, 14, 15),
    ]
    witness = check_register([*history, did("delete", None, 20, 21)]).witness
    assert witness is not None
    assert witness.operations == history
    assert witness.sentence == (
        "process 0 read 1 from the register, but that is impossible in every valid order "
        "of the operations"
    )


def test_value_is_visible_once_read_although_its_write_is_pending():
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
    witness = check_register([*history, did("read", None, 6, 7)], steps=0).witness
    assert witness is not None
    assert witness.operations == history
    assert witness.sentence == (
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
    findings = check_register(history)
    assert findings.verdict is VIOLATED
    assert findings.witness is not None
    assert {op.value for op in findings.witness.operations} == {2, 3}


def test_path_that_saves_an_unknown_write_is_not_treated_as_visited():
    """The last operation needs the only unknown write, which the first path uses too early."""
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


def test_keys_are_checked_independently():
    """A violated key is named, and does not affect the others."""
    history = [did("read", value, 0, 1, key=key) for key, value in [("a", None), ("b", 1)]]
    findings = check_register(history)
    assert (findings.verdict, findings.violated, findings.reads) == (VIOLATED, ["b"], 2)


def test_spent_budget_is_an_unknown_verdict_and_no_hang():
    """Twenty writes at once, each value twice, and two reads after them that differ."""
    history = [did("write", at // 2 + 1, at, 900) for at in range(20)]
    history += [did("read", 3, 901, 902), did("read", 4, 903, 904)]
    findings = check_register(history, steps=500)
    assert (findings.verdict, findings.undecided) == (UNKNOWN, [None])


def test_long_history_is_searched_longer():
    history = [did("read", None, 0, 1)] * 110_000
    assert check_register(history).steps > check_register(history[:9]).steps
    assert check_register(history[:9], steps=7).steps == 7


def test_ten_thousand_operations_are_checked_within_the_default_step_limit():
    """Of 10 clients on 100 keys, with deletes and values that come again."""
    history = random_history(10_000, keys=100, clients=10, values=50)
    assert check_register(history).verdict is VALID
