"""The search for an application's values, and the conclusions from it."""

import json
import os
import random
import sys
import time
from collections import Counter
from itertools import repeat
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.engines.base import dump
from orchestration.engines.postgres.local import DUMPED_TABLE
from orchestration.errors import ClusterError
from orchestration.failover.drill.records import Round
from orchestration.failover.rehearsal import writes as checking
from orchestration.failover.rehearsal.records import Trait
from orchestration.failover.rehearsal.search import search
from orchestration.failover.rehearsal.signs import Processes
from orchestration.failover.rehearsal.unfinished import find_backlog, find_stuck
from orchestration.failover.rehearsal.writes import find_obstacles, judge, search_until
from orchestration.load.contract.request_log import Response
from tests.orchestration.failover.drill.scripted import ns

VALUES = [random.Random(seed).randbytes(16).hex() for seed in range(100)]
FORMS = (
    str,
    str.upper,
    lambda value: str(UUID(value)),
    lambda value: json.dumps({"note": f"Order\n{value}!"}),
    lambda value: f"\\\\x80{value.encode().hex()}",
)
# Ten writes per second. The fault comes after the first 50.
WRITES = [
    Response("POST /notes", ns(number / 10), ns(number / 10 + 0.01), stored=value)
    for number, value in enumerate(VALUES)
]
FAULT = Round(number=1, start_ns=ns(5), end_ns=ns(6), exit_code=0, output_file="")

cells = st.tuples(
    st.text("ab0- \t", max_size=9), st.sampled_from(VALUES[:4]), st.sampled_from(FORMS)
)


@given(st.dictionaries(st.sampled_from(["a", "b"]), st.lists(st.lists(cells))), st.integers(1, 9))
def test_search_counts_the_rows_with_each_value(tables, block_lines):
    text, expected = "", {}
    for table, rows in tables.items():
        text += f"COPY {table} (note) FROM stdin;\n"
        for row in rows:
            text += "\t".join(padding + form(value) for padding, value, form in row) + "\n"
            for value in {value for _, value, _ in row} - {VALUES[0]}:
                expected.setdefault(table, Counter())[value] += 1
    lines = text.encode().splitlines(keepends=True)
    blocks = [b"".join(lines[at : at + block_lines]) for at in range(0, len(lines), block_lines)]
    assert search(VALUES[1:], dump.split_tables(blocks, DUMPED_TABLE)).rows == expected


def dumped_by(script):
    return [*dump.read_dump([sys.executable, "-c", script], os.environ, DUMPED_TABLE)]


def test_block_of_a_dump_ends_with_a_whole_line(monkeypatch):
    monkeypatch.setattr(dump, "BLOCK_BYTES", 3)
    assert [rows.split() for _, rows in dumped_by("print('first'); print('second')")] == [
        [b"first"],
        [b"second"],
    ]


def test_dump_that_fails_or_stalls_is_an_error(monkeypatch):
    with pytest.raises(ClusterError, match="failed:\nno access"):
        dumped_by("raise SystemExit('no access')")
    monkeypatch.setattr(dump, "BLOCK_TIMEOUT_S", 0.1)
    with pytest.raises(ClusterError, match="made no progress"):
        dumped_by("import time; time.sleep(20)")


@pytest.mark.parametrize("offset", range(9))
def test_shortest_value_is_found_at_the_end_of_a_dump(offset):
    value = VALUES[0][:16]
    assert search([value], [("a", b" " * offset + value.encode())]).rows == {"a": {value: 1}}


def rows(*, times=1, without=(), twice=(), only=range(100)):
    return Counter({VALUES[n]: times * (2 if n in twice else 1) for n in only if n not in without})


@given(
    lost=st.sets(st.integers(42, 99)),
    twice=st.sets(st.integers(50, 99)),
    times=st.integers(1, 3),
)
def test_counts_are_exact_beside_an_audit_table_and_a_queue(lost, twice, times):
    found = {
        "notes": rows(without=lost, twice=twice),
        "audit": rows(times=times, without=lost, twice=twice),
        "jobs": rows(only=range(95, 100), without=lost),
    }
    result = judge(WRITES, found, FAULT)
    assert (result.lost, result.duplicates) == (len(lost), len(twice - lost))


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        ({}, ("not-kept", None, None)),
        ({"notes": rows(without=[20, 70])}, ("not-kept", None, None)),
        ({"notes": rows(only=range(60, 100))}, ("not-kept", None, None)),
        ({"notes": rows(twice=[20, 70])}, (None, 0, None)),
        ({"notes": rows(), "first": rows(only=[0])}, (None, 0, 0)),
        ({"odd": rows(only=range(1, 99, 2)), "even": rows(only=range(0, 99, 2))}, (None, 1, 0)),
        ({"notes": rows(only=range(48)), "jobs": rows(only=range(48, 100))}, (None, 52, 0)),
        ({"steps": rows(times=5) - rows(only=[49])}, (None, 1, 0)),
    ],
    ids=["hashed", "deleted", "expired", "varying", "one-off", "sharded", "dead-worker", "partial"],
)
def test_requests_before_the_fault_are_the_control(found, expected):
    result = judge(WRITES, found, FAULT)
    assert (result.obstacle, result.lost, result.duplicates) == expected


@pytest.mark.parametrize(
    ("earlier", "final", "duplicates"),
    [
        (rows(only=range(50)), rows(twice=range(20, 50)), 30),
        (rows(only=range(30)), rows(twice=range(10, 30)), 20),
        (rows(only=range(50), twice=range(40)), rows(times=2) + rows(only=range(20, 40)), 20),
        (rows(only=range(3)), rows(), 0),
        (rows(only=range(50)), rows(times=2), 0),
        (rows(only=range(50)), rows(twice=range(20)), None),
        (rows(only=range(50)), rows(twice=[10, 17, 30]), None),
        (rows(only=range(50), twice=[20]), rows(twice=[20]), None),
        (rows(only=range(10)), rows(twice=[20]), None),
        (rows(times=2), rows(times=2, twice=[30]) - rows(only=[0]), None),
        (Counter(), rows(twice=range(20, 50)), None),
    ],
    ids=[
        "repeated",
        "slow and repeated",
        "second stage repeated",
        "slow",
        "late second stage",
        "second stage in progress",
        "second stage for some",
        "varying",
        "slow and varying",
        "pruned",
        "no earlier dump",
    ],
)
def test_earlier_dump_tells_repeated_work_from_late_work(earlier, final, duplicates):
    result = judge(WRITES, {"bills": final}, FAULT, earlier={"bills": earlier})
    assert (result.lost, result.duplicates) == (0, duplicates)


def test_earlier_dump_counts_only_if_it_is_complete_in_time(monkeypatch):
    def found(dump, limit_s):
        return search_until(None, dump, time.monotonic() + limit_s)

    monkeypatch.setattr(checking, "named_writes", lambda _: {"POST /notes": WRITES})
    block = ("notes", VALUES[0].encode())
    assert found(lambda: [block], 600) == {"notes": rows(only=[0])}
    assert found(lambda: repeat(block), 0.1) == {}
    assert found(lambda: dumped_by("raise SystemExit(1)"), 600) == {}


def test_each_finding_has_its_own_tables():
    result = judge(WRITES, {"audit": rows(without=[60]), "notes": rows(twice=[70])}, FAULT)
    assert (result.lost_in, result.duplicated_in) == (["audit"], ["notes"])


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        ({"notes": rows(), "feed": rows(without=[60, 61])}, (0, 2, ["feed"])),
        ({"notes": rows(without=[60]), "feed": rows(without=[60, 61])}, (1, 1, ["feed"])),
        ({"notes": rows(without=[60]), "feed": rows(without=[61])}, (0, 2, ["feed", "notes"])),
        ({"steps": rows(times=5, without=[60]) - rows(only=[61])}, (1, 1, ["steps"])),
        ({"notes": rows(without=[99]), "jobs": rows(only=[99])}, (1, 0, [])),
    ],
    ids=["feed", "both", "either", "one table", "only queued"],
)
def test_write_is_lost_only_if_no_table_that_keeps_such_values_has_it(found, expected):
    result = judge(WRITES, found, FAULT)
    assert (result.wholly_lost, result.partly_stored, result.partly_missing_in) == expected


def test_one_countable_table_does_not_vouch_for_another():
    result = judge(WRITES, {"keys": rows(), "notes": rows(twice=[20, 70])}, FAULT)
    assert (result.duplicates, result.varying_in) == (None, ["notes"])


@pytest.mark.parametrize(("times", "duplicates"), [(0, 0), (1, 0), (2, 1)])
def test_interrupted_commit_can_be_duplicated_although_its_request_failed(times, duplicates):
    result = judge(WRITES, {"notes": rows() + Counter(failed=times)}, FAULT, None, ["failed"])
    assert (result.lost, result.duplicates) == (0, duplicates)


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("{}\tdone", "{}\tpending", Trait("jobs", 2, "pending")),
        ("{}\t12:00:01", "{}\t\\N", Trait("jobs", 2, "null")),
        (
            "INSERT INTO `jobs` VALUES ('a\\',{}',1);",
            "INSERT INTO `jobs` VALUES ('a\\',{}',0);",
            Trait("jobs", 2, "0"),
        ),
        (
            '{{"id": "{}", "sent": true}}',
            '{{"id": "{}", "sent": false}}',
            Trait("jobs", 1, '"sent": false'),
        ),
        ("", "{}\tnew", Trait("jobs")),
        ("{}\tdone\t12:00\tworker-17", "{}\tdone\t12:01\tworker-18", None),
    ],
    ids=["status", "no time", "statement", "json", "outbox", "healthy"],
)
def test_backlog_is_what_many_later_writes_have(before, after, expected):
    def backlog(unfinished):
        text = "\n".join(
            (after if number in unfinished else before).format(value)
            for number, value in enumerate(VALUES)
        )
        return find_backlog(WRITES, search(VALUES, [("jobs", text.encode())]).traits, FAULT)

    assert backlog(range(30, 100)) == expected
    assert backlog(range(90, 100)) is None  # a worker that only lags
    assert backlog([number for number in range(50, 100) if number % 5]) == expected


@pytest.mark.parametrize(
    ("cells", "numbers", "expected"),
    [
        ("running\t1\t\\N", [49, 99], Trait("jobs", 2, "running")),
        ("running\t1\t\\N", [98, 99], None),
        ("done\t2\tconnection lost", [49], None),
        ("refused\t1\t\\N", range(0, 100, 7), None),
    ],
    ids=["stuck", "in progress", "repeated", "usual"],
)
def test_stuck_job_has_a_state_that_older_and_newer_ones_lack(cells, numbers, expected):
    text = "\n".join(
        f"{value}\t" + (cells if number in numbers else "done\t1\t\\N")
        for number, value in enumerate(VALUES)
    )
    assert find_stuck(WRITES, search(VALUES, [("jobs", text.encode())]).traits, FAULT) == expected


def test_few_requests_before_the_fault_are_no_control():
    assert judge(WRITES[38:], {"notes": rows(without=[70])}, FAULT).obstacle == "too-few"


@pytest.mark.parametrize(
    ("values", "obstacle"),
    [
        (VALUES, None),
        ([*VALUES, "order 17"], "short"),
        ([*VALUES, VALUES[3].upper()], "repeated"),
        (["customer-order-number-1", "customer-order-number-12"], "repeated"),
        (["2-customer-order-number", "12-customer-order-number"], "repeated"),
        (["order 17"], "short"),
    ],
)
def test_value_that_could_be_found_by_chance_is_refused(values, obstacle):
    writes = [Response("POST /notes", 0, 1, stored=value) for value in values]
    assert find_obstacles({"POST /notes": writes}).get("POST /notes") == obstacle


@pytest.mark.parametrize(
    ("values", "obstacle"), [(VALUES, None), (["***"], "secret"), ([VALUES[0]] * 2, "secret")]
)
def test_the_rest_of_a_masked_value_is_searched_or_the_secret_is_blamed(values, obstacle):
    writes = [Response("POST /notes", 0, 1, stored=value, is_masked=True) for value in values]
    assert find_obstacles({"POST /notes": writes}).get("POST /notes") == obstacle


@pytest.mark.parametrize(
    ("later", "exited"),
    [
        ([{1: "server", 2: "worker --id 2", 3: "worker --id 3"}], []),
        ([{1: "server", 2: "worker --id 2"}], ["worker --id 3"]),
        ([{1: "server"}, {1: "server", 8: "worker --id 8", 9: "worker --id 9"}], []),
        (
            [
                {1: "server", 2: "worker --id 2", 8: "worker --id 8"},
                {1: "server", 2: "worker --id 2"},
            ],
            [],
        ),
        ([{1: "server", 8: "worker --id 8", 9: "worker --id 9"}, {1: "server"}], ["worker --id 2"]),
    ],
    ids=["same", "gone", "replaced", "shrunk", "replacements-gone"],
)
def test_process_has_exited_unless_it_was_replaced(later, exited):
    lasting = {1: "server", 2: "worker --id 2", 3: "worker --id 3"}
    processes = Processes(lasting | {4: "migrate"}, lasting | {5: "short job"})
    assert [processes.find_exited(running) for running in later][-1] == exited


@pytest.mark.parametrize("folder", ["/" + "a-long-name/" * 6, "C:\\" + "a-long-name\\" * 6])
def test_long_paths_do_not_hide_which_process_exited(folder):
    worker = {7: f"{folder}python {folder}manage.py db_worker {folder}app.log"}
    assert Processes(worker, worker).find_exited({}) == ["python manage.py db_worker app.log"]
