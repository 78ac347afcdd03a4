"""Chunking and padding: the arithmetic that every reader and writer must agree on."""

import math
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.errors import InvalidInput
from dfs_core.limits import CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, FILE_BYTES_MAX, KIB, MIB, TAIL_BYTES_MIN
from dfs_core.model.content.chunking import (
    HOLE_BYTES,
    ChunkSpan,
    check_chunk_bytes,
    check_range,
    chunk_count,
    chunk_length,
    chunk_spans,
    pad,
    padded_size,
    split_zero_blocks,
)

lengths = st.integers(1, CHUNK_BYTES_MAX)
chunk_sizes = st.sampled_from([CHUNK_BYTES_MIN << n for n in range(8)])


def padme_of_the_paper(length: int) -> int:
    exponent = math.floor(math.log2(length))
    digits = math.floor(math.log2(exponent)) + 1
    step = 2 ** (exponent - digits)
    return int(math.ceil(length / step) * step)


@given(lengths)
def test_padding_is_padme_above_a_floor_and_costs_less_than_a_sixteenth(length):
    padded = padded_size(length)
    assert padded == max(TAIL_BYTES_MIN, padme_of_the_paper(length) if length > 2 else 1)
    assert length <= padded <= max(TAIL_BYTES_MIN, length * 17 / 16)
    assert padded_size(padded) == padded


@pytest.mark.parametrize(
    ("error", "words", "function", "calls"),
    [
        (ValueError, "a chunk must have 1 to", padded_size, [(0,), (-1,), (CHUNK_BYTES_MAX + 1,)]),
        (ValueError, "cannot pad 10 bytes", pad, [(b"tea", 10)]),
        (ValueError, "does not exist", chunk_length, [(-1, MIB + 1, MIB), (2, MIB + 1, MIB)]),
        (InvalidInput, "a power of two", check_chunk_bytes, [(0,), (1,), (KIB,), (MIB + 1,), (3 * MIB,), (16 * MIB,)]),
        (InvalidInput, "outside the file's", check_range, [(-1, 5, 10), (11, None, 10), (11, 20, 10)]),
        (InvalidInput, "ends before its start", check_range, [(5, 4, 10)]),
        (InvalidInput, "at most", lambda *file: next(chunk_spans(*file)), [(FILE_BYTES_MAX + 1, MIB)]),
    ],
)
def test_impossible_lengths_and_ranges_are_refused(error, words, function, calls):
    for call in calls:
        with pytest.raises(error, match=words):
            function(*call)


@given(chunk_sizes, st.data())
def test_no_chunk_is_padded_beyond_the_chunk_size(chunk_bytes, data):
    assert padded_size(data.draw(st.integers(1, chunk_bytes))) <= chunk_bytes
    assert padded_size(chunk_bytes) == chunk_bytes


def test_there_are_at_most_193_padded_sizes():
    assert len({padded_size(length) for length in range(1, MIB + 1, 7)}) == 1 + 4 * 16 + 4 * 32


def test_padding_in_a_reused_buffer_clears_old_bytes_without_a_copy():
    buffer = bytearray(b"\xff" * CHUNK_BYTES_MIN)
    padded = pad(buffer, 5000)
    assert bytes(padded) == b"\xff" * 5000 + bytes(padded_size(5000) - 5000)
    full = pad(buffer, CHUNK_BYTES_MIN)
    buffer[0] = 7
    assert padded[0] == full[0] == 7
    assert len(full) == CHUNK_BYTES_MIN


@pytest.mark.parametrize("make", [bytes, memoryview, bytearray])
def test_a_buffer_too_short_for_padding_is_copied(make):
    text = make(b"tea")
    padded = pad(text, 3)
    assert bytes(padded) == b"tea" + bytes(TAIL_BYTES_MIN - 3)
    assert bytes(text) == b"tea"


@given(st.integers(0, 10 * MIB), chunk_sizes)
def test_chunk_lengths_add_up_to_the_file_size(size, chunk_bytes):
    count = chunk_count(size, chunk_bytes)
    assert sum(chunk_length(index, size, chunk_bytes) for index in range(count)) == size
    assert all(chunk_length(index, size, chunk_bytes) == chunk_bytes for index in range(count - 1))


@given(st.binary(max_size=300), st.sampled_from([1, 2, 7, 64]), st.integers(0, 310), st.integers(0, 310))
def test_the_spans_of_a_range_join_to_the_range(content, chunk_bytes, start, end):
    start, end = sorted((min(start, len(content)), end))
    chunks = [content[n : n + chunk_bytes] for n in range(0, len(content), chunk_bytes)]
    spans = list(chunk_spans(len(content), chunk_bytes, start, end))
    assert b"".join(chunks[span.chunk][span.start : span.end] for span in spans) == content[start:end]
    assert len({span.chunk for span in spans}) == len(spans)


def test_the_spans_of_the_largest_file_are_made_one_by_one():
    assert next(chunk_spans(FILE_BYTES_MAX, CHUNK_BYTES_MIN)) == ChunkSpan(0, 0, 64 * KIB)


def test_a_range_beyond_the_end_is_cut_at_the_end():
    assert check_range(2, 99, 10) == check_range(2, None, 10) == (2, 10)
    assert [*chunk_spans(10, 4, 10, 10), *chunk_spans(0, 4)] == [], "an empty one reads no chunk"


B = HOLE_BYTES


@pytest.mark.parametrize(
    ("data", "offset", "wanted"),
    [
        (b"", 0, []),
        (bytes(B), 0, [(B, True)]),
        (bytes(B), 1, [(B, False)]),
        (bytes(2 * B), 1, [(B - 1, False), (B, True), (1, False)]),
        (bytes(B - 1), 0, [(B - 1, False)]),
        (b"x" + bytes(3 * B - 1), 0, [(B, False), (2 * B, True)]),
        (bytes(B) + b"\0x" + bytes(B - 2) + bytes(B) + b"x", 0, [(B, True), (B, False), (B, True), (1, False)]),
    ],
)
def test_only_whole_blocks_of_zeros_are_holes(data, offset, wanted):
    assert [(len(part), zeros) for part, zeros in split_zero_blocks(memoryview(data), offset)] == wanted


@given(
    pieces=st.lists(st.tuples(st.sampled_from([b"x", b"\0"]), st.integers(1, 3 * B)), max_size=6),
    offset=st.integers(0, 2 * B),
)
def test_runs_of_data_and_holes_join_to_the_input(pieces, offset):
    data = b"".join(byte * length for byte, length in pieces)
    found = [(bytes(part), zeros) for part, zeros in split_zero_blocks(memoryview(data), offset)]
    assert b"".join(part for part, _ in found) == data
    assert all(not any(part) for part, zeros in found if zeros)
    assert all(one != other for (_, one), (_, other) in pairwise(found))
