"""Feed damaged zstd frames and manifest pages to their readers: a value or a dfs error, with little memory."""

import tracemalloc
from contextlib import suppress
from random import Random

import pytest

from dfs_core.catalog.apply_files import check_page
from dfs_core.encoding.commands import ManifestPage
from dfs_core.errors import IntegrityError, InvalidInput, Refused
from dfs_core.limits import CHUNK_BASES_MAX, CHUNK_BYTES_MAX, KIB, MIB, SEALED_BYTES_MAX
from dfs_core.model.content.compression import WINDOW_LOG, compress, decompress, make_delta
from dfs_core.model.content.manifest import ChunkRef, Page, decode_page, encode_page
from dfs_core.model.copies.layout import LEVEL_COMPRESSION
from dfs_core.model.ids import split_addresses
from tests.support.contents import inserted, text
from tests.support.damaged_frames import DAMAGES, damaged_frame, repeated_zeros
from tests.unit.encoding.test_fuzzed_messages import mangle

# The first base starts like a trained dictionary, which zstd must not take it for.
BASES = (b"\x37\xa4\x30\xec" + text(8 * KIB, 1), text(8 * KIB, 2))
CONTENT = inserted(b"".join(BASES), 5000, text(KIB, 3))
with_and_without_bases = pytest.mark.parametrize("bases", [(), BASES], ids=["alone", "a delta"])


@with_and_without_bases
@pytest.mark.parametrize("damage", DAMAGES)
def test_a_damaged_frame_is_refused_in_little_memory(damage, bases):
    frame = damaged_frame(damage, CONTENT, bases)
    tracemalloc.start()
    try:
        with pytest.raises(IntegrityError, match=r"^a compressed chunk is damaged: "):
            decompress(frame, len(CONTENT), bases)
        assert tracemalloc.get_traced_memory()[1] < MIB
    finally:
        tracemalloc.stop()


def test_the_largest_window_is_accepted():
    assert decompress(repeated_zeros(200 * KIB, WINDOW_LOG), 200 * KIB) == bytes(200 * KIB)


@with_and_without_bases
def test_a_mangled_frame_has_the_expected_length_or_is_refused(bases):
    random = Random(1)
    frame = make_delta(memoryview(CONTENT), bases) if bases else compress(memoryview(CONTENT))
    assert decompress(frame, len(CONTENT), bases) == CONTENT
    for _ in range(1000):
        cut = random.choice([16, len(frame)])  # the header decides how much memory zstd takes
        given = random.choice([bases, bases, bases[:1], [base[: random.randrange(9)] for base in bases]])
        with suppress(IntegrityError):
            assert len(decompress(mangle(frame[:cut], random) + frame[cut:], len(CONTENT), given)) == len(CONTENT)


def random_ref(random, bases=(), *, is_compressed=True):
    length = random.randint(2, CHUNK_BYTES_MAX)
    frame = (random.randrange(1, length), random.randbytes(16), bases, random.getrandbits(32) if bases else 0)
    return ChunkRef(random.randbytes(32), random.randbytes(32), length, *(frame if is_compressed else ()))


def random_page(random):
    bases = [random_ref(random, is_compressed=random.random() < 0.5) for _ in range(4)]
    refs = [random_ref(random, tuple(random.sample(bases, random.randint(0, CHUNK_BASES_MAX)))) for _ in range(2)]
    return Page(random.randint(1, 9), (*refs, *bases[: random.randrange(2)]))


def test_a_mangled_page_is_refused_unless_it_is_the_one_encoding_of_another_page():
    random, accepted = Random(1), 0
    for _ in range(100):
        page = random_page(random)
        encoded = encode_page(page)
        assert decode_page(encoded, page.addresses) == page
        for _ in range(20):
            at = random.randrange(len(encoded))
            changed = encoded[:at] + bytes([random.choice([0, 1, 2, 3, 4, 255])]) + encoded[at + 1 :]
            data = random.choice([changed, changed, mangle(encoded, random)])
            addresses = random.choice([page.addresses] * 4 + [page.addresses[1:], page.addresses * 2])
            with suppress(InvalidInput):
                found = decode_page(data, addresses)
                assert (encode_page(found), found.addresses) == (data, addresses)
                accepted += 1
    assert accepted


def test_the_catalog_accepts_only_pages_with_a_possible_size_for_each_address():
    random, accepted = Random(1), 0
    for _ in range(2000):
        count = random.randrange(4)
        sizes = random.choices([0, 1, 4112, SEALED_BYTES_MAX, SEALED_BYTES_MAX + 1], [1, 3, 3, 3, 1], k=count)
        valid = ManifestPage.with_sizes(1, random.randbytes(32 * count), sizes, random.randbytes(random.randrange(4)))
        addresses, sealed = (
            random.choice([each, each, mangle(each, random)]) for each in (valid.addresses, valid.sealed)
        )
        page = ManifestPage(1, addresses, *random.choices([0, -1, 4112], [8, 1, 1], k=2), sealed)
        with suppress(Refused):
            check_page(page, LEVEL_COMPRESSION)
            assert len(page.sizes()) == len(split_addresses(addresses)) > 0
            assert all(0 < size <= SEALED_BYTES_MAX for size in page.sizes()) and page.encrypted
            accepted += not page.chunk_bytes
    assert accepted
