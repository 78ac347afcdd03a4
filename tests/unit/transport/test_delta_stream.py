"""Delta streams and signatures: any edit comes back exactly, and any damage gives one error."""

import contextlib
import io
import tracemalloc
from random import Random

import pytest

from dfs_core.errors import InvalidInput
from dfs_core.limits import GIB, KIB, MIB
from dfs_core.model.content.block_matching import BlockLayout, BlockMatcher, sign
from dfs_core.transport.delta_stream import COPY, HEADER, DeltaDecoder, encode_next
from dfs_core.util.zstd import zstd
from tests.support.edits import edited, text


def signature_of(base):
    return sign(base, BlockLayout.of(len(base)).block_bytes)


def stream_of(content, base, step, signature=None):
    matcher = BlockMatcher(signature_of(base) if signature is None else signature, len(base))
    segments = [one for at in range(0, len(content), step) for one in encode_next(matcher, content[at : at + step])]
    return b"".join(one.head + one.body for one in [*segments, *encode_next(matcher, b"", last=True)])


async def decoded(stream, base, step=100_003):
    source = io.BytesIO(stream)

    async def read_into(buffer):
        return source.readinto(buffer)

    async def read_base(offset, length):
        return base[offset : offset + length]

    decoder, buffer, content = DeltaDecoder(read_into, read_base), memoryview(bytearray(step)), b""
    while count := await decoder.read_into(buffer):
        content += buffer[:count]
    return content


def content_of(random, size):
    sparse = b"".join(bytes(random.randrange(9000)) + random.randbytes(900) for _ in range(size // 5000))
    return random.choice((random.randbytes(size), text(random, size), sparse, bytes(size), b"abc" * (size // 3)))


async def test_any_edit_comes_back_exactly_and_costs_a_few_blocks():
    for seed in range(60):
        random = Random(seed)
        base, edits = content_of(random, random.choice((0, 700, 5000, 150_000))), random.randrange(6)
        content, new_bytes = edited(base, random, edits=edits)
        step = random.choice((999, 4096, 70_000, MIB))
        stream = stream_of(content, base, step)
        assert await decoded(stream, base, random.choice((1000, 100_003))) == content, seed
        assert len(stream) <= 1.02 * new_bytes + (4 * edits + 3) * KIB + 60 * len(content) / step, seed


async def test_a_damaged_stream_is_decoded_or_refused():
    random = Random(1)
    base = text(random, 20_000)
    stream = stream_of(edited(base, random, edits=4)[0] + text(random, 900), base, MIB)
    refused = 0
    for _ in range(600):
        damaged = bytearray(stream[: random.choice((len(stream), random.randrange(1, len(stream))))])
        damaged[random.randrange(min(len(damaged), random.choice((80, MIB))))] = random.randrange(256)
        try:
            assert len(await decoded(damaged, base)) < MIB
        except InvalidInput as error:
            refused += str(error).startswith("malformed delta stream")
    assert refused > 300


def frame_segment(frame, length):
    return HEADER.pack(0, length, len(frame)) + frame


FRAME = zstd.compress(bytes(1000))
MALFORMED = {
    "too many ranges": lambda: HEADER.pack(2**32 - 1, 0, 0),
    "too many new bytes": lambda: HEADER.pack(0, GIB, 100),
    "more sent than new": lambda: HEADER.pack(0, 1, GIB),
    "empty range": lambda: HEADER.pack(1, 0, 0) + COPY.pack(0, 0, 0),
    "range outside the base": lambda: HEADER.pack(1, 0, 0) + COPY.pack(0, 2**64 - 1, 1),
    "range after missing bytes": lambda: HEADER.pack(1, 0, 0) + COPY.pack(1, 0, 1),
    "bomb": lambda: frame_segment(zstd.compress(bytes(32 * MIB), 1), 10_000),
    "short frame": lambda: frame_segment(FRAME, 1001),
    "two frames": lambda: frame_segment(FRAME + FRAME, 1000),
    "huge window": lambda: frame_segment(
        b"\x28\xb5\x2f\xfd\x00\xa0" + (1000 << 3 | 3).to_bytes(3, "little") + b"x", 1000
    ),
}


@pytest.mark.parametrize("case", MALFORMED)
async def test_an_oversized_segment_is_refused_in_bounded_memory(case):
    stream = MALFORMED[case]()
    tracemalloc.start()
    with contextlib.ExitStack() as stack:
        stack.callback(tracemalloc.stop)
        with pytest.raises(InvalidInput, match="malformed delta stream"):
            await decoded(stream, b"base")
        assert tracemalloc.get_traced_memory()[1] < MIB


async def test_a_damaged_signature_costs_only_bytes():
    random = Random(2)
    base = text(random, 20_000)
    for _ in range(30):
        signature = bytearray(signature_of(base))
        signature[random.randrange(len(signature))] ^= 1 + random.randrange(255)
        assert await decoded(stream_of(base, base, MIB, bytes(signature)), base) == base
    with pytest.raises(InvalidInput, match="malformed signature"):
        BlockMatcher(signature_of(base)[:-1], len(base))


def test_a_signature_stays_small_for_any_file():
    assert all(BlockLayout.of(2**bits + more).signature_bytes <= 3 * MIB for bits in range(47) for more in (-1, 0))
    assert BlockLayout.of(100 * 10**9).signed_bytes > 100 * 10**9 - MIB
