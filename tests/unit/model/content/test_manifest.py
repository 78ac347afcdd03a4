"""Manifest heads and pages: each value has exactly one encoding, and nothing else decodes."""

import contextlib
from dataclasses import replace
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.errors import InvalidInput
from dfs_core.limits import (
    ATTRIBUTES_BYTES_MAX,
    CHUNK_BYTES_MAX,
    CHUNK_BYTES_MIN,
    FILE_BYTES_MAX,
    INLINE_BYTES_MAX,
    MIB,
    PAGE_CHUNKS_MAX,
    PARTS_MAX,
)
from dfs_core.model.content.manifest import (
    EPOCH_MAX,
    ChunkRef,
    Head,
    Page,
    Part,
    Piece,
    attributes_of,
    check_lengths,
    decode_head,
    decode_page,
    encode_head,
    encode_page,
)

HASH = bytes(range(32))
digests = st.binary(min_size=32, max_size=32)
refs = st.builds(ChunkRef, digests, digests, st.integers(1, CHUNK_BYTES_MAX))
pages = st.builds(Page, st.integers(0, EPOCH_MAX), st.lists(refs, min_size=1, max_size=5).map(tuple))
chunk_sizes = st.sampled_from([CHUNK_BYTES_MIN << n for n in range(8)])
inlined_heads = st.builds(
    lambda chunk_bytes, digest, inline: Head(chunk_bytes, len(inline), digest, inline),
    chunk_sizes,
    digests,
    st.binary(max_size=INLINE_BYTES_MAX),
)
plain_heads = inlined_heads | st.builds(Head, chunk_sizes, st.integers(1, FILE_BYTES_MAX), digests)
attributes = st.dictionaries(st.text(min_size=1, max_size=9), st.text(max_size=9), max_size=3).map(attributes_of)
several_parts = st.lists(st.builds(Part, st.sampled_from([1, MIB, 9 * MIB]), chunk_sizes), min_size=2, max_size=9)


def composed(parts, content_hash=HASH, known=()):
    largest = max(part.chunk_bytes for part in parts)
    return Head(largest, sum(part.size for part in parts), content_hash, None, known, tuple(parts))


heads = (
    plain_heads
    | st.builds(replace, plain_heads, attributes=attributes)
    | st.builds(composed, several_parts, digests, attributes)
)


def ref(n: int, length: int = MIB) -> ChunkRef:
    return ChunkRef(n.to_bytes(32, "big"), (n + 1).to_bytes(32, "big"), length)


@given(heads)
def test_a_head_round_trips(head):
    assert decode_head(encode_head(head)) == head


@given(pages)
def test_a_page_round_trips_with_its_addresses(page):
    assert decode_page(encode_page(page), page.addresses) == page


@given(pages)
def test_the_sealed_part_of_a_page_has_no_addresses(page):
    secrets = {ref.secret for ref in page.refs}
    assert not any(address in encode_page(page) for address in page.addresses if address not in secrets)


@given(
    st.binary(max_size=200) | heads.map(encode_head) | pages.map(encode_page), st.integers(0, 400), st.integers(0, 255)
)
def test_a_head_has_one_encoding(data, place, flip):
    if data:
        changed = bytearray(data)
        changed[place % len(data)] ^= flip
        data = bytes(changed)
    try:
        head = decode_head(data)
    except InvalidInput:
        return
    assert encode_head(head) == data


@given(st.binary(max_size=200) | heads.map(encode_head) | pages.map(encode_page), st.integers(0, 6))
def test_a_page_has_one_encoding(data, count):
    try:
        page = decode_page(data, [bytes(32)] * count)
    except InvalidInput:
        return
    assert encode_page(page) == data


@given(pages, st.integers(0, 300), st.integers(1, 255))
def test_a_damaged_page_raises_only_invalid_input(page, place, flip):
    data = bytearray(encode_page(page))
    data[place % len(data)] ^= flip
    with contextlib.suppress(InvalidInput):
        assert decode_page(data, page.addresses) != page


def test_a_page_with_a_count_beyond_its_length_is_refused():
    data = bytearray(encode_page(Page(1, (ref(1),))))
    data[10:12] = (65535).to_bytes(2, "big")
    with pytest.raises(InvalidInput, match="list of 65535 chunks"):
        decode_page(data, [bytes(32)])


def test_a_newer_format_is_named_in_the_error():
    with pytest.raises(InvalidInput, match="must start with dfsM1"):
        decode_head(encode_head(Head(MIB, MIB, HASH)).replace(b"dfsM1", b"dfsM3"))


@pytest.mark.parametrize(
    "make",
    [
        lambda: Head(MIB, -1, HASH),
        lambda: Head(MIB, FILE_BYTES_MAX + 1, HASH),
        lambda: Head(MIB + 1, MIB, HASH),
        lambda: Head(MIB, 5, HASH[1:]),
        lambda: Head(MIB, 0, HASH),
        lambda: Head(MIB, 4, HASH, b"tea"),
        lambda: Head(MIB, INLINE_BYTES_MAX + 1, HASH, bytes(INLINE_BYTES_MAX + 1)),
        lambda: Head(MIB, 1, HASH, b"x", (), (Part(1, MIB), Part(1, MIB))),
        lambda: composed([Part(1, MIB)]),
        lambda: composed([Part(1, MIB)] * (PARTS_MAX + 1)),
        lambda: composed([Part(1, MIB), Part(0, MIB)]),
        lambda: composed([Part(1, MIB), Part(1, MIB + 1)]),
        lambda: replace(composed([Part(1, MIB)] * 2), size=3),
        lambda: replace(composed([Part(1, MIB)] * 2), chunk_bytes=2 * MIB),
        lambda: Head(MIB, 1, HASH, b"x", (("b", ""), ("a", ""))),
        lambda: Head(MIB, 1, HASH, b"x", (("a", ""), ("a", ""))),
        lambda: attributes_of({"": "value"}),
        lambda: attributes_of({"name": "\ud800"}),
        lambda: attributes_of({"name": "x" * ATTRIBUTES_BYTES_MAX}),
        lambda: Page(1, ()),
        lambda: Page(1, (ref(1),) * (PAGE_CHUNKS_MAX + 1)),
        lambda: Page(-1, (ref(1),)),
        lambda: Page(EPOCH_MAX + 1, (ref(1),)),
        lambda: ref(1, 0),
        lambda: ref(1, CHUNK_BYTES_MAX + 1),
        lambda: ChunkRef(HASH[1:], HASH, 1),
        lambda: ChunkRef(HASH, HASH[1:], 1),
    ],
)
def test_invalid_heads_and_pages_cannot_be_created(make):
    with pytest.raises(InvalidInput):
        make()


def test_an_empty_file_is_inlined_and_has_no_pages():
    head = Head(MIB, 0, HASH, b"")
    assert (head.pages, list(head.pieces())) == (0, [])


def test_a_head_counts_its_pages():
    head = Head(MIB, (PAGE_CHUNKS_MAX * MIB) + 1, HASH)
    assert head.pages == 2
    assert list(head.pieces(head.size - 2)) == [Piece(0, PAGE_CHUNKS_MAX - 1, MIB - 1, MIB), Piece(1, 0, 0, 1)]


def test_each_part_starts_a_new_chunk_and_a_new_page():
    head = composed([Part(3 * MIB + 5, MIB), Part(7, 2 * MIB), Part(PAGE_CHUNKS_MAX * MIB + 1, MIB)])
    assert head.pages == 4
    assert (head.lengths(0), head.lengths(1), head.lengths(3)) == ([MIB, MIB, MIB, 5], [7], [1])
    across = head.pieces(3 * MIB + 4, 3 * MIB + 5 + 7 + 1)
    assert list(across) == [Piece(0, 3, 4, 5), Piece(1, 0, 0, 7), Piece(2, 0, 0, 1)]


@given(several_parts.map(composed), st.data())
def test_the_pieces_of_a_range_cover_it_and_stay_within_their_chunks(head, data):
    start = data.draw(st.integers(0, head.size))
    end = data.draw(st.integers(start, head.size))
    pieces = list(head.pieces(start, end))
    assert sum(piece.end - piece.start for piece in pieces) == end - start
    assert all(0 <= piece.start < piece.end <= head.lengths(piece.page)[piece.place] for piece in pieces)
    assert [piece[:2] for piece in pieces] == sorted({piece[:2] for piece in pieces})
    for one, other in pairwise(pieces):
        assert one.end == head.lengths(one.page)[one.place]
        assert other.start == 0


def test_pages_must_fit_their_head():
    head = Head(MIB, 2 * MIB + 5, HASH)
    good = Page(1, (ref(0), ref(1), ref(2, 5)))
    check_lengths(head, 0, good)
    for number, page in [
        (0, Page(1, (ref(0), ref(1)))),
        (0, Page(1, (ref(0), ref(1), ref(2, 6)))),
        (0, Page(1, (ref(0, 5), ref(1), ref(2, 5)))),
        (1, good),
        (-1, good),
    ]:
        with pytest.raises(InvalidInput):
            check_lengths(head, number, page)


def test_reprs_show_neither_content_nor_secrets():
    secret = b"canary-in-a-secret-canary-in-it!"
    page = Page(1, (ChunkRef(HASH, secret, 9),))
    for shown in (repr(Head(MIB, 6, HASH, b"canary")), repr(page), repr(page.refs[0]), repr(page.refs)):
        assert "canary" not in shown
        assert secret.hex()[:8] not in shown
