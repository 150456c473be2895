"""History files: what is written can be read back, and errors name the invalid line."""

import gzip
import re
from copy import replace
from itertools import permutations

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestration.histories import edn, files
from orchestration.histories.edn import dump_edn, read_edn
from orchestration.histories.files import parse, read, read_history, write_history
from orchestration.histories.jepsen import format_history
from orchestration.histories.judgment import judge
from orchestration.histories.operation import HistoryError
from tests.orchestration.histories.small import did, registers

HISTORY = [
    did("write", 'a "b"\n\\ é', 0, 1, key="x", process="c1", node="n1", position=(1, 7)),
    did("cas", 2, 1, 9, key="x", expected=None, outcome="under_acknowledged"),
    did("delete", None, 2, None, key=3, process=2, outcome="unknown"),
    did("append", "x", 5, 6, key=3, process=4),
    did("read", None, 10, 12, key=3, is_final=True),
]


@st.composite
def any_history(draw):
    """Histories of sequential clients; an operation may start exactly when the last one ends.

    After an operation that never ended, a client continues under a new process number.
    """
    history = []
    numbers, free_at = [0, 1, 2], [0, 0, 0]
    text = st.one_of(st.integers(), st.text())
    for index, op in enumerate(draw(registers("read", "write", "delete", "cas", most=10))):
        client = draw(st.integers(0, 2))
        start = free_at[client] + draw(st.integers(0, 2))
        end = None if op.end_ns is None else start + draw(st.integers(0, 2))
        changes = {
            "process": numbers[client],
            "start_ns": start,
            "end_ns": end,
            "key": draw(st.none() | text),
            "value": None if op.value is None else draw(text),
            "node": draw(st.none() | st.text()),
        }
        history.append(replace(op, **changes))
        free_at[client] = start if end is None else end
        if end is None:
            numbers[client] = 3 + index
    return history


def operations(text):
    return parse(text.encode()).operations


def by_start(history):
    """Sort like a Jepsen history, in which simultaneous starts have no defined order."""
    return sorted(history, key=lambda op: (op.start_ns, str(op.process), op.end_ns or 0))


@given(any_history())
def test_history_survives_jepsen_format(history):
    """All fields are preserved, and concurrent operations remain concurrent."""
    assert by_start(operations(format_history(history))) == by_start(history)


@pytest.mark.parametrize(
    "name", ["a.jsonl", "a.ednotes.jsonl", "a.jsonl.gz", "a.edn", "A.EDN", "a.edn.gz"]
)
def test_history_survives_its_file(name, tmp_path):
    """In each form, gzipped or not."""
    write_history(tmp_path / name, HISTORY)
    assert read_history(tmp_path / name) == HISTORY
    is_gzipped = (tmp_path / name).read_bytes().startswith(b"\x1f\x8b")
    assert is_gzipped == name.endswith(".gz")
    assert is_gzipped or (b'"schema"' in (tmp_path / name).read_bytes()) == name.endswith("jsonl")


@pytest.mark.parametrize("process", ["nemesis", ":50123"])
def test_process_that_would_be_read_as_jepsens_own_is_not_written(process):
    with pytest.raises(HistoryError, match="Rename the process"):
        format_history([did("read", 1, 0, 1, process=process)])


def test_suffix_of_gzip_may_be_in_upper_case(tmp_path):
    write_history(tmp_path / "A.EDN.GZ", HISTORY)
    assert gzip.decompress((tmp_path / "A.EDN.GZ").read_bytes())


def test_path_may_be_a_string(tmp_path):
    path = str(tmp_path / "a.edn.gz")
    write_history(path, HISTORY)
    assert read_history(path) == HISTORY


GOOD = '{"process": 1, "kind": "read", "outcome": "ok", "start_ns": 1, "end_ns": 2}'


def line(**changes):
    return msgspec.json.encode({**msgspec.json.decode(GOOD), **changes})


def test_whole_numbers_may_be_written_with_a_point(tmp_path):
    """Dataframe tools write this if some end times are missing. A string stays a string."""
    whole = line(process="1", kind="write", value="7", start_ns=5, end_ns=6)
    (tmp_path / "a.jsonl").write_bytes(whole.replace(b":5", b":5.0").replace(b":6", b":6.0"))
    assert read_history(tmp_path / "a.jsonl") == [did("write", "7", 5, 6, process="1", key=None)]


@pytest.mark.parametrize(
    ("bad", "words"),
    [
        (b"no json", "is not valid JSON. Each line must be one complete operation"),
        (b"[1]", "is not a JSON object"),
        (b"{}", "is missing the field process"),
        (GOOD.replace("kind", "Kind").encode(), "is missing the field kind (unknown fields: Kind)"),
        (line(kind="swap"), 'invalid kind, "swap". It must be read, write, delete, cas or'),
        (line(outcome="timeout"), "or under_acknowledged (record a timeout as unknown)"),
        (line(schema=1, outcome="OK"), 'invalid outcome, "OK"'),
        (line(start_ns=-1), "invalid start_ns, -1. It must be a non-negative integer"),
        (line(process=None), "invalid process, null. It must be an integer or a string"),
        (line(value=1.5), "invalid value, 1.5. It must be a string, an integer or null"),
        (line(key="Zoé").decode().encode("latin-1"), "is not valid UTF-8. Save the file"),
        (line(end_ns=None), "end_ns is required"),
        (line(end_ns=0), "end_ns is before start_ns"),
        (line(outcome="failed", value=1), "a value only if its outcome is ok"),
        (line(kind="write", val=1), '"delete" to remove one) (unknown fields: val)'),
        (line(kind="append", value=1), "the value of an append must be a string"),
        (line(kind="delete", value=1), "a delete must not have a value"),
        (line(expected=1), 'the kind "cas" can have an expected value'),
        (line(kind="delete", final=True), "only a read can be marked as final"),
    ],
)
def test_bad_line_is_named_with_what_is_wrong(bad, words, tmp_path):
    """One sentence: the file, the line, the problem, and where the format is described."""
    path = tmp_path / "a.jsonl"
    path.write_bytes(b"\n".join([b'{"schema": 1}', GOOD.encode(), b"", bad, GOOD.encode()]))
    with pytest.raises(HistoryError) as raised:
        read_history(path)
    message = str(raised.value)
    assert message.startswith(f"Cannot read {path}: line 4 ")
    assert words in message
    assert message.endswith("See docs/guides/histories.md for the format.")


def test_file_of_a_newer_program_is_refused():
    """Its operations may mean something else."""
    with pytest.raises(HistoryError, match="has schema 2, but this version supports only schema 1"):
        parse(b'{"schema": 2}')


# The same history in every supported format.
EVENTS = [
    {"process": 0, "type": "invoke", "f": "write", "value": 3, "time": 10},
    {"process": "nemesis", "type": "info", "f": "kill", "value": None, "time": 12},
    {"process": 0, "type": "ok", "f": "write", "value": 3, "time": 20},
    {"process": 1, "type": "invoke", "f": "read", "value": None, "time": 30},
    {"process": 1, "type": "ok", "f": "read", "value": 3, "time": 40},
]
DONE = [did("write", 3, 10, 20), did("read", 3, 30, 40, process=1)]
IN_TURN = [did("write", 3, 0, 1), did("read", 3, 2, 3, process=1)]
LINES = b"\n".join(map(msgspec.json.encode, DONE))
EDN = """{:process 0, :type :invoke, :f :write, :value 3, :time 10}
{:process :nemesis, :type :info, :f :kill, :value {#{"n1"} [1.5M 3N \\a true sym]}}
{:process 0, :type :ok, :f :write, :value 3, :time 20}
#jepsen.history.Op{:process 1, :type :invoke, :f :read, :value nil, :time 30} ; a comment
#jepsen.history.Op{:process 1, :type :ok, :f :read, :value 3, :time 40}"""
COLUMNS = """0\t:invoke\t:write\t3
0\t:ok\t:write\t3
:nemesis\t:info\t:start\tnil\t"a fault"
1\t:invoke\t:read\tnil
1\t:ok\t:read\t3
"""
LOG_FILE = "2024-01-02 03:04:05,678{GMT}\tINFO\t[jepsen worker 0] jepsen.util: "
LOG_CONSOLE = "INFO [2024-01-02 03:04:05,678] jepsen worker 0 - jepsen.util "


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (LINES, DONE),
        (LINES + b"\n" + b'{"schema": 1}\n' + LINES, DONE * 2),
        (LINES + b"\n\xef\xbb\xbf" + LINES, DONE * 2),
        (LINES * 2, DONE * 2),
        (LINES + b'\xef\xbb\xbf{"schema": 1}\n' + LINES, DONE * 2),
        (b"\n".join(map(msgspec.json.encode, EVENTS)).replace(b"\n", b"", 1), DONE),
        (msgspec.json.encode(DONE), DONE),
        (msgspec.json.encode(DONE) + b"\n" + msgspec.json.encode(DONE), DONE * 2),
        (msgspec.json.encode(EVENTS), DONE),
        (b"\n\n".join(map(msgspec.json.encode, EVENTS)), DONE),
        (EDN.encode(), DONE),
        (f"; all\n({EDN}\n)\n[]".encode(), DONE),
        (COLUMNS.encode(), IN_TURN),
        (
            re.sub("(?m)^(?=.)", "INFO  jepsen.util - ", COLUMNS).expandtabs().encode(),
            IN_TURN,
        ),
        (re.sub("(?m)^(?=.)", LOG_FILE, COLUMNS).encode(), IN_TURN),
        (re.sub("(?m)^(?=.)", LOG_CONSOLE, COLUMNS).encode(), IN_TURN),
        (b" \n", []),
        (b"[]", []),
    ],
    ids=[
        "ours",
        "two files of ours",
        "two files with a mark",
        "two files without a last line break",
        "the same with a mark and a schema",
        "the same of Jepsen's events",
        "an array",
        "two arrays",
        "Jepsen's as an array",
        "Jepsen's as lines",
        "EDN",
        "EDN in a list",
        "history.txt",
        "a log",
        "jepsen.log",
        "a log of the console",
        "nothing",
        "an empty array",
    ],
)
def test_format_is_detected_from_content(data, expected, tmp_path):
    """Whatever the file's name; with a byte order mark and gzipped, too."""
    path = tmp_path / "a.csv"
    for variant in (data, b"\xef\xbb\xbf" + data, gzip.compress(data)):
        path.write_bytes(variant)
        assert read(path)[:2] == (expected, ())


def test_appended_json_arrays_keep_the_brackets_in_their_strings():
    history = [did("write", 'a "}][{" b', 0, 1)]
    assert parse(msgspec.json.encode(history) * 2).operations == history * 2


def test_appended_gzip_files_are_all_read(tmp_path):
    """As `cat client*.gz` makes them."""
    (tmp_path / "a").write_bytes(gzip.compress(LINES + b"\n") * 2)
    assert read_history(tmp_path / "a") == DONE * 2


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_history_may_come_from_powershell(encoding):
    assert parse(LINES.decode().replace("\n", "\r\n").encode(encoding)).operations == DONE


@pytest.mark.parametrize(("rest", "notes"), [(LINES, 1), (b"\n\0\0", 0)], ids=["text", "padding"])
def test_text_after_gzip_data_is_not_skipped_silently(rest, notes, tmp_path):
    (tmp_path / "a").write_bytes(gzip.compress(LINES) + rest)
    history = read(tmp_path / "a")
    assert (history.operations, len(history.notes)) == (DONE, notes)


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (LINES.decode().encode("utf-16-le"), "neither UTF-8 nor UTF-16 text"),
        (
            b'{"f": "read", "type": "ok", "value": "\xe9"}\n{"f": "read", "type": "ok"}',
            "1 is not valid UTF-8",
        ),
        (EDN.replace("sym", "Zoé").encode("latin-1"), "neither UTF-8 nor UTF-16 text"),
        (b'{"ClientId": 1,\n "Input": {"Type": "txn"},\n "Call": 1}', "etcd's own tests"),
        (b"process,kind\n1,read", "begins with 'process,kind'"),
        ("\N{NO-BREAK SPACE}".encode(), "matches no supported format"),
        (b"[%b]" % line(value={"a": 1}), "element 1 has an invalid value"),
        (b'[{"process": 1,]', "the JSON array is malformed"),
        (b'{"f": "read", "type": "info", "process": 1}\n{]\n{}', "line 2 is not valid JSON"),
    ],
)
def test_unsupported_formats_are_refused_with_advice(data, words):
    with pytest.raises(HistoryError, match=re.escape(words)):
        parse(data)


@pytest.mark.parametrize(
    "data",
    [
        LINES + b'\n{"process": 3, "kind": "re',
        LINES.replace(b"\n", b'\n{"process": 3, "kind": "re'),
        LINES.replace(b"\n", b'\n{"process": 3, "kind": "re{"schema": 1}\n'),
        LINES + b'{"process": 3, "kind": "re',
        gzip.compress(LINES + b"\n" + b"{" * 99)[:-9],
        EDN.encode() + b'\n{:process 3, :type :info, :f :write, :value "te',
        b"[" + EDN.encode() + b"\n{:process 3, :value [1",
        b"[" + EDN.encode() + b"\n",
        (EDN + '\n{:process "é').encode()[:-1],
        COLUMNS.encode() + b"2\t:invoke\t:write\t1",
    ],
)
def test_truncated_last_line_is_skipped(data, tmp_path):
    """A recorder that was killed leaves such a line."""
    (tmp_path / "a").write_bytes(data)
    parsed, notes, _ = read(tmp_path / "a")
    assert parsed == (IN_TURN if data.startswith(b"0\t") else DONE)
    assert notes == (files.CUT,)


def test_zeros_at_the_end_are_left_out():
    """A machine crash can leave them."""
    assert parse(LINES + b"\n" + b"\0" * 9).operations == DONE


def test_damaged_gzip_is_reported(tmp_path):
    """It is an invalid input file, not an internal error."""
    (tmp_path / "a.gz").write_bytes(gzip.compress(GOOD.encode())[:12] + b"nonsense")
    with pytest.raises(HistoryError, match=r"a\.gz"):
        read_history(tmp_path / "a.gz")


# --------------------------------------------------------------------------------------------------
# Jepsen's events.


def events(*lines):
    """Build events concisely: ``0 invoke write 3 :time 5``."""
    return "\n".join(
        "{{:process {} :type :{} :f :{} :value {}}}".format(*event.split(maxsplit=3))
        for event in lines
    )


def test_events_are_put_in_order_of_time():
    """Clients that each kept a log, one after the other in a file."""
    first = events("0 invoke write 1 :time 1000", "0 ok write 1 :time 2000")
    second = events("1 invoke write 2 :time 3000", "1 ok write 2 :time 4000")
    third = events("2 invoke read nil :time 5000", "2 ok read 1 :time 6000")
    for logs in permutations([first, second, third]):
        assert judge(operations("\n".join(logs))).verdict == "violated"


def test_order_of_events_counts_if_their_recorder_was_late():
    """Jepsen notes times some microseconds too early, and numbers its events."""
    late = events("0 invoke write 1 :time 5 :index 1", "1 invoke read nil :time 3 :index 2")
    assert [op.start_ns for op in operations(late)] == [5, 6]
    assert [op.start_ns for op in operations(late.replace(":index 2", ":index 0"))] == [5, 3]


def test_whole_times_may_have_a_point():
    """Dataframe tools write them that way."""
    assert operations(events("0 invoke write 1 :time 5.0"))[0].start_ns == 5


@pytest.mark.parametrize(
    ("asked", "answered", "done"),
    [
        ("read nil", "read 3", did("read", 3, 0, 1)),
        ("read [7 nil]", "read [7 3]", did("read", 3, 0, 1, key=7)),
        ("read [7 nil]", "read 3", did("read", 3, 0, 1, key=7)),
        ("read nil :key :a", "read 3", did("read", 3, 0, 1, key=":a")),
        ("read [nil nil]", "read [2 3]", did("read", 3, 0, 1)),
        ("write [nil 3]", "write [2 3]", did("write", 3, 0, 1)),
        ("cas [nil [4 5]]", "cas [2 [4 5]]", did("cas", 5, 0, 1, expected=4)),
        ("cas [7 [nil 5]]", "cas [7 [nil 5]]", did("cas", 5, 0, 1, key=7)),
        ("read [7 [nil nil]]", "read [7 [2 3]]", did("read", 3, 0, 1, key=7)),
        ("write 3", "write :done", did("write", 3, 0, 1)),
        ("write nil", "write nil", did("delete", None, 0, 1)),
        ('get nil :key "a"', 'get ""', did("read", None, 0, 1, key="a")),
        ('read nil :key "a"', 'read ""', did("read", "", 0, 1, key="a")),
        ('put "" :key "a"', "put nil", did("delete", None, 0, 1, key="a")),
        ('append "x"', 'append "x"', did("append", "x", 0, 1)),
        ("acquire nil", "acquire nil", did("cas", "locked", 0, 1)),
        ("release [7 nil]", "release [7 nil]", did("cas", None, 0, 1, expected="locked", key=7)),
    ],
)
def test_value_may_include_key_and_version(asked, answered, done):
    """A key is in both the invocation and the completion; a version is only in the latter."""
    assert operations(events(f"0 invoke {asked}", f"0 ok {answered}")) == [done]


@pytest.mark.parametrize("error", ["timeout; retrying", 'no "quorum', "1) refused"])
@pytest.mark.parametrize(("text", "value"), [("[7 3]", 3), ('[7 "a ]"]', "a ]"), ('#id "a"', "a")])
def test_error_after_the_value_in_a_log_may_be_any_text(error, text, value):
    log = f"0 :invoke :write {text}\n0 :info :write {text} {error}\n1 :invoke :write 4\n"
    assert [op.value for op in operations(log)] == [value, 4]


@pytest.mark.parametrize("node", ["1", "[1 2]"])
def test_node_of_an_event_becomes_a_text(node):
    """Our own format has no other, and a chart puts operations into sets."""
    assert operations(events(f"0 invoke write 3 :node {node}"))[0].node == node


def test_operation_without_completion_is_unknown():
    text = events("0 invoke write 3", "1 invoke read nil", "1 fail read :timeout", "2 info write 8")
    assert operations(text) == [
        did("write", 3, 0, None, outcome="unknown"),
        did("read", None, 1, 2, process=1, outcome="failed"),
    ]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("[{:f :read}]", "in event 1, the map has no :process and no :type"),
        ("[1]", "in event 1, 1 is not a map with :type, :process and :f"),
        ("{[1] 2}", "event 1 has a field of the wrong type"),
        (events("[1] invoke read nil"), "event 1 has a field of the wrong type"),
        (events("1 invoke write [[1 2] 3]", "1 ok write [[1 2] 3]"), "[1 2] is not a string"),
        (
            events("1 invoke read nil :key 1", "1 ok read 3 :key 2"),
            "has the :key 1, but the completion has 2",
        ),
        (events("1 ok read 3"), "process 1 completes an operation that it never invoked"),
        (events("1 invoke read nil") * 2, "event 2, process 1 invokes an operation before"),
        (events("1 invoke txn []", "1 ok txn []"), ":txn is not supported. Use one of :read"),
        (events("1 invoke cas 3"), "must be a pair [old new], not 3"),
        (events("1 invoke write [1 2 3]"), "[1 2 3] is not a string, an integer or nil"),
        (events("1 invoke write 1.5"), "1.5 is not a string, an integer or nil"),
        (events("1 invoke write {:a [1 true]}"), '{":a" [1 true]} is not a string'),
        (events("1 invoke read nil", "1 done read 3"), "the :type :done is not :invoke"),
        (events("1 invoke read nil :time 1.5"), "the :time 1.5 is not an integer"),
        (events("1 invoke read nil", "1 ok read [1 2]"), "must include the key as well"),
        (
            events("1 invoke read [1 nil]", "1 ok read [2 3]"),
            "its key is 1 in the invocation and 2 in the completion",
        ),
        (
            events("1 invoke read [1 nil]", "2 invoke write [nil 3]", "2 ok write [1 3]"),
            "some invocations include their key, while others",
        ),
        (
            events("1 invoke read nil :time 5", "2 invoke read nil :time 3", "3 invoke read nil"),
            "some have no :time",
        ),
        ("[\n]}", "the } on line 2 has no opening bracket"),
        ("[{:a 1\n{:b 2}]", "the ] on line 2 does not match the { on line 1"),
        (events("1 invoke read nil")[:-1] + "]", "the ] on line 1 does not match the { on line 1"),
        (events("1 invoke cas [1 2)"), "the ) on line 1 does not match the [ on line 1"),
        ("[" * 20 + ")" + "]" * 19, "the ) on line 1 does not match the [ on line 1"),
        ("{:a 1\n{:b 2}", "the { on line 1 is never closed"),
        ('{:a "\\q"}', "is not valid EDN"),
        pytest.param("{:a " + "9" * 5_000 + "}", "is not valid EDN", id="huge number"),
        ('{:a "\\q\n"}', "is not valid EDN"),
        (events("1 invoke read nil", "1 ok read nil :time"), "event 2, the map has a key without"),
        (events("1 invoke write 1", '1 ok write 1 :position "7"'), "a field of the wrong type"),
        (events("1 invoke write 1", "1 ok write 1 :position [nil]"), "a field of the wrong type"),
        ("0 :invoke :cas [1 2\n1 :invoke :read nil\n", "a value has an unclosed bracket"),
        ("#_{:a 1}", "Remove it and the value"),
    ],
)
def test_bad_history_of_jepsen_is_refused(text, words):
    with pytest.raises(HistoryError) as raised:
        operations(text)
    assert words in str(raised.value)


@pytest.mark.parametrize("first_end", [5, None])
def test_process_with_concurrent_operations_cannot_be_written_for_jepsen(first_end):
    """The message says how clients are numbered there."""
    history = [did("write", 1, 0, first_end, outcome="unknown"), did("read", None, 3, 6)]
    with pytest.raises(HistoryError, match="Use a separate process for each client"):
        format_history(history)


def as_read(value):
    """What a value is after it was written as EDN: a map is a list with a mark."""
    if isinstance(value, dict):
        return [edn.MAP, *(as_read(part) for item in value.items() for part in item)]
    if isinstance(value, tuple):
        return [*map(as_read, value)]
    return f":{value}" if isinstance(value, edn.Keyword) else value


WORDS = st.from_regex(r"[a-z][a-z0-9-]{0,5}", fullmatch=True).map(edn.Keyword)
SCALARS = st.none() | st.booleans() | st.integers() | st.text() | WORDS
VALUES = st.recursive(
    SCALARS,
    lambda inner: (
        st.lists(inner, max_size=3).map(tuple) | st.dictionaries(WORDS, inner, max_size=4)
    ),
)


@settings(derandomize=True)
@given(
    st.lists(VALUES, max_size=4),
    st.sampled_from([" ", "\n", " ; }\n", ", #tag "]),
    st.integers(1, 40),
)
def test_edn_is_read_as_it_was_written(values, between, piece):
    """The result does not depend on where the translated chunks end."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(edn, "_PIECE", piece)
        parsed, is_cut = read_edn(f"[{between.join(map(dump_edn, values))}]")
        assert (list(parsed), is_cut) == ([*map(as_read, values)], False)


@pytest.mark.parametrize("piece", [1, 1 << 20])
def test_edn_numbers_that_json_lacks_are_read(piece, monkeypatch):
    """Multi-line strings are read too, for any chunk size."""
    monkeypatch.setattr(edn, "_PIECE", piece)
    parsed, _ = read_edn('(\n\n\n\n+5 007 3N 1.5M 1/2 -0.5e1 \\a) \n\n "a\nb"')
    assert list(parsed) == [5, 7, 3, 1.5, "1/2", -5.0, "\\a", "a\nb"]
