"""A trial's reason is a code with values, also in runs that stored only a sentence."""

import pytest

from orchestration.latency.records.reasons import Code, Reason, merge_reasons
from orchestration.latency.results.slo import has_failed
from orchestration.latency.sweep.schedule import is_distorted
from tests.orchestration.report import simulated

WAITED = "nodes waited for a core, about 45% of the mean service time: "
FAILED = "16 of 1000 requests failed, more than 1%: the latencies of the others would "


def read(make_run, **fields):
    (row,) = make_run([simulated.trial(1, writes=5, stamp="invalid", **fields)]).rows
    return row


@pytest.mark.parametrize(
    ("sentence", "code", "words"),
    [
        ("the load ended before its plan was done", "ended_early", "stopped before the end"),
        ("no request succeeded", "no_success", "no request succeeded"),
        ("replicas differ from the leader", "replicas_differ", "differs from the leader's"),
        ("not all replicas could be compared", "replicas_unchecked", "could not be completed"),
        (
            "1,234 writes were answered as done, but the leader had stopped waiting for followers",
            "quorum_bypassed",
            "acknowledged 1,234 writes without",
        ),
        (
            "the store counted 1 writes, but 1,100 were answered as done",
            "writes_missing",
            "only 1 write, but clients received 1,100 acknowledgments",
        ),
        (
            "the store counted 9 writes, but 8 were sent: another client wrote, too",
            "other_writer",
            "counted 9 writes, but the load generator sent 8",
        ),
        (f"{FAILED}flatter", "many_errors", "16 of 1,000 requests failed (above 1%"),
        (f"{FAILED}look too good", "many_errors", "16 of 1,000 requests failed (above 1%"),
        ("the generator used 103% of a core", "generator_cpu", "used 103% of a core"),
        (
            "clients took 2.3e+02 ms from an answer to their next request, 31% of their time",
            "client_pauses",
            "took 230 ms between",
        ),
        (
            "the generator was late, which is at least 27% of every response time",
            "lag_share",
            "at least 27% of the measured latency",
        ),
        ("requests left up to 7.5 ms late (p99; allowed 2.0 ms)", "send_lag", "7.5 ms late"),
        (
            "the generator's event loop was 7.5 ms late (p99; allowed 2.0 ms)",
            "loop_lag",
            "lagged by 7.5 ms",
        ),
        (
            "3 of 4000 arrivals were dropped, too many requests were in flight",
            "dropped",
            "dropped 3 of 4,000",
        ),
        ("7 of 40 requests came to an end", "unfinished", "only 7 of 40 requests finished"),
        ("7 of 40 requests finished", "unfinished", "only 7 of 40 requests finished"),
        ("71 requests were open at the end, 51 more than at the start", "backlog", "grew by 51"),
        (
            f"{WAITED}try fewer clients or a lower rate, --pin, or a machine with more cores",
            "cpu_contention",
            "about 45%",
        ),
        (f"{WAITED}a limit on processor time held them back, raise it", "cpu_throttled", "limit"),
        (f"{WAITED}the host gave its cores to others, take another machine", "cpu_stolen", "guest"),
        ("Locust said {odd} things, 3 times", "other", "Locust said {odd} things, 3 times"),
    ],
)
def test_a_stored_sentence_is_read_as_a_code_and_reworded(make_run, sentence, code, words):
    row = read(make_run, reason=sentence)
    assert row.reason_code == code
    assert words in row.reason


def test_an_old_row_behaves_as_it_did(make_run):
    failing = {"errors": {"timeout": 500}}
    early = read(make_run, reason="the load ended before its plan was done", **failing)
    miscounted = read(
        make_run, reason="the store counted 1 writes, but 2 were answered as done", **failing
    )
    errors = read(make_run, reason=f"{FAILED}flatter", **failing)
    assert [is_distorted(row) for row in (early, miscounted, errors)] == [True, False, False]
    assert [has_failed(row) for row in (early, miscounted, errors)] == [False, False, True]


def test_the_code_decides_and_not_the_sentence(make_run):
    row = read(make_run, reason="the load ended before its plan was done", reason_code="no_success")
    assert (row.reason, is_distorted(row)) == ("no request succeeded", False)


@pytest.mark.parametrize("code", ["of_a_newer_version", "backlog"])
def test_an_unknown_code_or_missing_values_keep_the_stored_sentence(make_run, code):
    row = read(make_run, reason="it rained", reason_code=code, reason_values={"drops": 9})
    assert row.reason == row.cause.describe() == "it rained"


def test_a_reason_uses_the_terms_of_its_engine(make_run):
    row = read(make_run, engine="postgres", reason="replicas differ from the leader")
    assert row.reason == "the data on a standby differs from the primary's"


def test_reasons_that_differ_only_in_numbers_are_merged_into_ranges():
    merged = merge_reasons(
        [
            (Reason(Code.UNFINISHED, {"completed": 32, "offered": 1_200}), "a"),
            (Reason(Code.UNFINISHED, {"completed": (9, 43), "offered": 1_200}), "b"),
            (Reason(Code.GENERATOR_CPU, {"share": 0.961}), "c"),
            (Reason(Code.GENERATOR_CPU, {"share": 0.962}), "d"),
        ]
    )
    assert [(reason.describe(), subjects) for reason, subjects in merged] == [
        ("only 9 to 43 of 1,200 requests finished", ["a", "b"]),
        ("the load generator used 96% of a core", ["c", "d"]),
    ]


def test_numbers_within_a_text_are_never_merged():
    texts = ["127.0.0.1:22115 is down", "127.0.0.1:22116 is down", "127.0.0.1:22115 is down"]
    merged = merge_reasons((Reason(Code.OTHER, {"text": text}), None) for text in texts)
    assert [reason.describe() for reason, _ in merged] == texts[:2]
