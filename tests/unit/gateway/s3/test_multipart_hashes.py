"""The hash of a multipart upload, computed while its parts arrive."""

import asyncio
import os
from random import Random

import pytest
from blake3 import blake3

from dfs_core.gateway.s3 import multipart_hashes
from dfs_core.gateway.s3.multipart_hashes import RunningHashes
from tests.support.virtual_time import advance

FOLDER = "‛uploads/bucket~1"


@pytest.fixture
async def hashes() -> RunningHashes:
    made = RunningHashes()
    made.begin(FOLDER)
    return made


async def send(hashes: RunningHashes, number: int, version: int, content: bytes, pause_s: float = 0.0) -> None:
    with hashes.arriving(FOLDER) as part:
        for at in range(0, len(content), 1000):
            part.add_block(content[at : at + 1000])
            await asyncio.sleep(pause_s)
        await part.stored(number, version)


@pytest.mark.parametrize("seed", range(5))
async def test_concurrent_parts_are_hashed_in_part_number_order(hashes, seed):
    random = Random(seed)
    parts = [random.randbytes(random.randint(1, 9000)) for _ in range(9)]
    order = random.sample(range(9), 9)
    await asyncio.gather(*(send(hashes, at + 1, 100 + at, parts[at], random.random() / 1000) for at in order))
    assert hashes.hash_of(FOLDER, range(100, 109)) == blake3(b"".join(parts)).hexdigest()
    assert hashes.buffered == 0


async def test_other_parts_than_those_that_were_hashed_have_no_hash(hashes):
    for number in (1, 2, 4):
        await send(hashes, number, 10 + number, b"x" * 5000)
    assert hashes.hash_of(FOLDER, [11, 12]) == blake3(b"x" * 10_000).hexdigest()
    assert hashes.hash_of(FOLDER, [11, 12, 14]) == ""  # nobody sent the third
    assert hashes.hash_of(FOLDER, [11]) == ""
    await send(hashes, 2, 20, b"y")
    assert hashes.hash_of(FOLDER, [11, 12]) == hashes.hash_of(FOLDER, [11, 20]) == ""
    assert hashes.buffered == 0


async def test_of_a_part_the_newest_version_that_was_stored_counts(hashes):
    with hashes.arriving(FOLDER) as part:
        part.add_block(b"lost")
        assert hashes.buffered == 4
    assert hashes.buffered == 0
    await send(hashes, 2, 12, b"new")
    await send(hashes, 2, 11, b"old")
    await send(hashes, 1, 13, b"first")
    assert hashes.hash_of(FOLDER, [13, 12]) == blake3(b"firstnew").hexdigest()
    assert hashes.buffered == 0


async def test_memory_is_bounded(hashes, monkeypatch):
    monkeypatch.setattr(multipart_hashes, "BUFFERED_BYTES_MAX", 10_000)
    hashes.begin("other")
    await send(hashes, 2, 12, b"x" * 8000)
    await send(hashes, 3, 13, b"x" * 8000)  # too much
    assert hashes.buffered == 0
    await send(hashes, 1, 11, b"x" * 8000)
    assert hashes.hash_of(FOLDER, [11, 12, 13]) == ""
    with hashes.arriving("other") as part:
        part.add_block(b"fits")
        await part.stored(1, 1)
    assert hashes.hash_of("other", [1]) == blake3(b"fits").hexdigest()


async def test_an_idle_upload_is_no_longer_tracked(hashes):
    await send(hashes, 2, 12, b"waits for the first part")
    await advance(multipart_hashes.IDLE_TIMEOUT_S - 1)
    with hashes.arriving(FOLDER) as part:
        part.add_block(b"restarts the timer")
    await advance(multipart_hashes.IDLE_TIMEOUT_S - 1)
    assert hashes.buffered > 0
    await advance(2)
    assert not hashes.buffered


@pytest.mark.real_time
async def test_a_client_that_leaves_while_its_part_is_hashed_spoils_no_hash(hashes):
    content = os.urandom(1 << 20) * 32

    async def send_whole() -> None:
        with hashes.arriving(FOLDER) as part:
            part.add_block(content)
            await part.stored(1, 10)

    task = asyncio.create_task(send_whole())
    await asyncio.sleep(0)  # the task now waits for the thread that hashes
    assert hashes.buffered
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert task.cancelled()
    await send(hashes, 1, 11, content)
    assert hashes.hash_of(FOLDER, [11]) in ("", blake3(content).hexdigest())
    assert hashes.buffered == 0
