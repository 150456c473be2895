"""Our histogram, against those that released versions stored, and against hdrhistogram."""

import base64
import io
import re
import struct
import zlib
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from orchestration.analysis import stats
from orchestration.latency.results.hgrm import to_hgrm
from orchestration.load.contract.histogram import END_NS, LatencyCounts, decode_histogram

RECORDED = Path(__file__).parents[1] / "across_tools" / "recorded"
near_powers_of_two = st.builds(
    lambda bits, offset: 2**bits + offset, st.integers(1, 41), st.integers(-2, 2)
)
values_ns = st.integers(0, END_NS - 1) | st.integers(0, 5_000) | near_powers_of_two
counts = st.integers(1, 3) | st.integers(1, 10**10)
samples = st.lists(st.tuples(values_ns, counts), min_size=1, max_size=40)


def ours(sample):
    histogram = LatencyCounts()
    for value_ns, count in sample:
        single = LatencyCounts()
        single.add(value_ns)
        histogram.add_all(LatencyCounts({bucket: count for bucket, _ in single.items()}))
    return histogram


@pytest.fixture(scope="module")
def theirs():
    library = pytest.importorskip("hdrh.histogram", reason="needs the extra 'bench'")

    def record(sample):
        histogram = library.HdrHistogram(1, 3600 * 10**9, 3)
        for value_ns, count in sample:
            histogram.record_value(value_ns, count)
        return histogram

    return record


def uncompressed(text):
    """Builds of Python differ in their zlib, and so in what it writes."""
    return zlib.decompress(base64.b64decode(text)[8:])


def test_stored_histograms_are_written_as_they_were_read():
    rows = "".join(path.read_text("utf-8") for path in RECORDED.glob("*/trials.jsonl"))
    stored = re.findall(r'"(HIST[^"]+)"', rows)
    assert len(stored) > 20
    for text in stored:
        assert uncompressed(decode_histogram(text).encode()) == uncompressed(text)


@pytest.mark.extended
@given(sample=samples)
@example(sample=[])
@example(sample=[(-1, 1), (END_NS - 1, 1), (END_NS, 1)])
def test_text_is_that_of_the_library(theirs, sample):
    assert ours(sample).encode() == theirs(sample).encode().decode()


@given(samples)
def test_text_is_read_without_loss(sample):
    assert decode_histogram(ours(sample).encode()).items() == ours(sample).items()


@pytest.mark.extended
@given(sample=samples, levels=st.lists(st.floats(0.001, 100), max_size=5))
def test_percentiles_are_those_of_the_library(theirs, sample, levels):
    levels = [*levels, 50, 95, 99, 100]
    expected = theirs(sample).get_percentile_to_value_dict([*levels])
    assert stats.percentiles_ns(ours(sample), levels) == [expected[level] for level in levels]


@pytest.mark.extended
@settings(max_examples=15)  # the library's iterator takes 70 ms
@given(sample=samples)
def test_buckets_are_those_of_the_library(theirs, sample):
    lowest, width, in_bucket = stats.filled_buckets(ours(sample))
    assert [*zip(lowest + width - 1, in_bucket, strict=True)] == [
        (item.value_iterated_to, item.count_at_value_iterated_to) for item in theirs(sample)
    ]


@pytest.mark.extended
@settings(max_examples=10)
@given(sample=st.lists(st.tuples(st.integers(1, 10**7), st.integers(1, 10**6)), min_size=1))
def test_hgrm_is_that_of_the_library(theirs, sample):
    """Except for the standard deviation, which the library leaves in ns."""
    expected = io.BytesIO()
    theirs(sample).output_percentile_distribution(expected, 1e6)
    deviation = re.compile(rb"StdDeviation .*")
    assert deviation.sub(b"", to_hgrm(ours(sample))) == deviation.sub(b"", expected.getvalue())


def encoded(packed, digits=3):
    header = struct.pack(">IIIIQQd", 0x1C849313, len(packed), 0, digits, 1, 3600 * 10**9, 1.0)
    compressed = zlib.compress(header + packed)
    return base64.b64encode(struct.pack(">II", 0x1C849314, len(compressed)) + compressed).decode()


def test_an_empty_bucket_may_have_the_count_zero():
    assert dict(decode_histogram(encoded(b"\x00\x04")).items()) == {1: 2}


DAMAGED = {
    "empty": "",
    "only the beginning": "HISTFAAA",
    "not base64": "not base64 at all!",
    "not ASCII": "é",
    "truncated": encoded(b"\x02")[:-8],
    "other precision": encoded(b"\x02", digits=2),
    "half a count": encoded(b"\x82"),
    "endless count": encoded(b"\x82" * 20 + b"\x01"),
    "too many buckets": encoded(b"\xff\xff\x7f\x02"),
    "too long": encoded(bytes(1 << 20)),
}


@pytest.mark.parametrize("damage", DAMAGED)
def test_other_text_is_refused(damage):
    with pytest.raises(ValueError, match="is not an encoded HdrHistogram"):
        decode_histogram(DAMAGED[damage])
