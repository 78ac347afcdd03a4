"""Benchmark one chunk store on disk: packs against one file per chunk, and very many small chunks.

    python -m bench.chunks sizes [DIRECTORY]    chunks written and read per second for each size, as packs and files
    python -m bench.chunks COUNT [DIRECTORY]    memory, disk space and times for COUNT chunks of 10 KB

DIRECTORY must be on the disk to be measured. It defaults to the system's temporary directory.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import random
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

from dfs_core.limits import KIB, MIB
from dfs_core.model.ids import Address
from dfs_core.store.base import ChunkStore
from dfs_core.store.local.local_backend import FileChunkStore

SIZES = (4 * KIB, 10_000, 32 * KIB, 100_000, 256 * KIB, 512 * KIB, MIB, 2 * MIB, 4 * MIB)
SIZE_BYTES, SIZE_CHUNKS = 48 * MIB, 1000  # the most bytes and chunks written for each size
GROUP_BYTES = 4 * MIB  # bytes written or read in one call
ROUNDS = 3
CHUNK_BYTES = 10_000


def random_chunks(count: int, size_bytes: int, seed: int) -> Iterator[tuple[Address, bytes]]:
    """Yield `count` random chunks with their addresses. The same seed gives the same chunks."""
    rng = random.Random(seed)
    for _ in range(count):
        chunk = rng.randbytes(size_bytes)
        yield Address.of(chunk), chunk


def grouped(chunks: Iterator[tuple[Address, bytes]], size_bytes: int) -> Iterator[list[tuple[Address, bytes]]]:
    while group := list(itertools.islice(chunks, max(1, GROUP_BYTES // size_bytes))):
        yield group


async def timed(work: Awaitable[object]) -> float:
    started = time.perf_counter()
    await work
    return time.perf_counter() - started


async def read_all(store: ChunkStore, addresses: list[Address], batch_size: int) -> None:
    for start in range(0, len(addresses), batch_size):
        group = addresses[start : start + batch_size]
        found = await store.get_many(group)
        await asyncio.gather(*(store.get(address) for address, data in zip(group, found, strict=True) if data is None))


async def rates(directory: Path, size_bytes: int, packed: bool) -> tuple[float, float]:
    """Return how many chunks of this size are written per second, and how many are read."""
    count = min(SIZE_CHUNKS, SIZE_BYTES // size_bytes)
    with tempfile.TemporaryDirectory(dir=directory) as store_dir:
        store = await FileChunkStore.open(Path(store_dir), packed_bytes=8 * MIB if packed else -1)
        groups = list(grouped(random_chunks(count, size_bytes, seed=size_bytes), size_bytes))
        storing = sum([await timed(store.put_many(group, verify=False)) for group in groups])
        addresses = [address for group in groups for address, _ in group]
        reading = await timed(read_all(store, addresses, max(1, GROUP_BYTES // size_bytes)))
        await store.close()
    return count / storing, count / reading


async def compare_sizes(directory: Path) -> None:
    print(f"medians of {ROUNDS} rounds")
    print(f"{'bytes':>9} | {'written/s: packs':>16} {'files':>8} | {'read/s: packs':>14} {'files':>8}")
    for size_bytes in SIZES:
        rounds = [[await rates(directory, size_bytes, packed) for packed in (True, False)] for _ in range(ROUNDS)]
        (stored, read), (stored_files, read_files) = (
            [sorted(each[form][kind] for each in rounds)[ROUNDS // 2] for kind in (0, 1)] for form in (0, 1)
        )
        print(f"{size_bytes:9,} | {stored:16,.0f} {stored_files:8,.0f} | {read:14,.0f} {read_files:8,.0f}", flush=True)


def memory_bytes() -> int:
    """Return the current resident memory of this process."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def disk_bytes(directory: Path) -> int:
    return sum(path.lstat().st_blocks * 512 for path in directory.rglob("*"))


async def listed(store: ChunkStore) -> list[Address]:
    found: list[Address] = []
    while page := await store.list(found[-1] if found else None, 1024):
        found += [address for address, _ in page]
    return found


@asynccontextmanager
async def opened(directory: Path, how: str) -> AsyncIterator[FileChunkStore]:
    before = memory_bytes()
    started = time.perf_counter()
    store = await FileChunkStore.open(directory)
    print(f"open {how}: {time.perf_counter() - started:.2f} s, {(memory_bytes() - before) / MIB:.0f} MiB of memory")
    yield store
    await store.close()


async def fill(directory: Path, count: int) -> None:
    async with opened(directory, "empty") as store:
        before = memory_bytes()
        chunks = grouped(random_chunks(count, CHUNK_BYTES, seed=count), CHUNK_BYTES)
        storing = sum([await timed(store.put_many(group, verify=False)) for group in chunks])
        print(f"write: {storing:.1f} s, {count / storing:,.0f}/s; {(memory_bytes() - before) / MIB:.0f} MiB of memory")


async def read_in_order(store: ChunkStore) -> int:
    """Read and verify all packed chunks in on-disk order, as a scrub does. Return the number of intact chunks."""
    position, count = b"", 0
    while page := await store.list_packed(position, 64):
        contents = await store.get_many([address for _, address, _ in page])
        count += sum(
            data is not None and Address.of(data) == address
            for (_, address, _), data in zip(page, contents, strict=True)
        )
        position = page[-1][0]
    return count


async def delete_half(store: FileChunkStore, store_dir: Path, addresses: list[Address]) -> None:
    """Delete every other chunk, then compact the packs until the space is reclaimed."""
    before = disk_bytes(store_dir)
    gone = addresses[::2]
    deleting = sum([await timed(store.delete_many(gone[at : at + 1024])) for at in range(0, len(gone), 1024)])
    print(f"delete half: {deleting:.1f} s, {len(gone) / deleting:,.0f}/s")
    peak = disk_bytes(store_dir)
    started = time.perf_counter()
    while await store.compact_step():
        peak = max(peak, disk_bytes(store_dir))
    print(f"compact: {time.perf_counter() - started:.1f} s without throttle")
    left = (await store.usage()).stored_bytes
    print(
        f"disk: {disk_bytes(store_dir) / left:.3f} times the content; peak {peak / before:.3f} times the previous size"
    )


def delete_indexes(store_dir: Path) -> None:
    for index in store_dir.glob("packs/*.index"):
        index.unlink()


async def measure_many(directory: Path, count: int) -> None:
    with tempfile.TemporaryDirectory(dir=directory) as name:
        store_dir = Path(name)
        await fill(store_dir, count)
        print(f"disk: {disk_bytes(store_dir) / (count * CHUNK_BYTES):.3f} times the content")
        async with opened(store_dir, "after a clean stop") as store:
            started = time.perf_counter()
            addresses = await listed(store)
            print(f"list: {time.perf_counter() - started:.1f} s")
            started = time.perf_counter()
            assert await read_in_order(store) == len(addresses) == count
            print(f"scrub: {time.perf_counter() - started:.1f} s without throttle")
        delete_indexes(store_dir)
        async with opened(store_dir, "without index files") as store:
            await delete_half(store, store_dir, addresses)


if __name__ == "__main__":
    what = sys.argv[1] if len(sys.argv) > 1 else "sizes"
    where = Path(sys.argv[2] if len(sys.argv) > 2 else tempfile.gettempdir())
    asyncio.run(compare_sizes(where) if what == "sizes" else measure_many(where, int(what)))
