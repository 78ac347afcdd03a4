"""One chunk store on disk: small chunks in packs beside the same chunks as files, and a store with many of them.

    python -m bench.chunks sizes [FOLDER]          stored and read per second, in both forms, for each size
    python -m bench.chunks COUNT [FOLDER]          COUNT chunks of 10 KB: memory, disk space and times

FOLDER (default: the system's folder for temporary files) must be on the disk to measure.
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
from dfs_core.store.local_backend import FileChunkStore

SIZES = (4 * KIB, 10_000, 32 * KIB, 100_000, 256 * KIB, 512 * KIB, MIB, 2 * MIB, 4 * MIB)
SIZE_BYTES, SIZE_CHUNKS = 48 * MIB, 1000  # stored of each size: at most so many bytes and chunks
GROUP_BYTES = 4 * MIB  # in one call
ROUNDS = 3
CHUNK_BYTES = 10_000


def made(count: int, size_bytes: int, seed: int) -> Iterator[tuple[Address, bytes]]:
    """Random chunks, the same for the same seed."""
    dice = random.Random(seed)
    for _ in range(count):
        chunk = dice.randbytes(size_bytes)
        yield Address.of(chunk), chunk


def grouped(chunks: Iterator[tuple[Address, bytes]], size_bytes: int) -> Iterator[list[tuple[Address, bytes]]]:
    while group := list(itertools.islice(chunks, max(1, GROUP_BYTES // size_bytes))):
        yield group


async def timed(work: Awaitable[object]) -> float:
    started = time.perf_counter()
    await work
    return time.perf_counter() - started


async def read_all(store: ChunkStore, addresses: list[Address], at_once: int) -> None:
    for start in range(0, len(addresses), at_once):
        group = addresses[start : start + at_once]
        found = await store.get_many(group)
        await asyncio.gather(*(store.get(address) for address, data in zip(group, found, strict=True) if data is None))


async def rates(folder: Path, size_bytes: int, packed: bool) -> tuple[float, float]:
    """Chunks stored and read per second."""
    count = min(SIZE_CHUNKS, SIZE_BYTES // size_bytes)
    with tempfile.TemporaryDirectory(dir=folder) as place:
        store = await FileChunkStore.open(Path(place), packed_bytes=8 * MIB if packed else -1)
        groups = list(grouped(made(count, size_bytes, seed=size_bytes), size_bytes))
        storing = sum([await timed(store.put_many(group, verify=False)) for group in groups])
        addresses = [address for group in groups for address, _ in group]
        reading = await timed(read_all(store, addresses, max(1, GROUP_BYTES // size_bytes)))
        await store.close()
    return count / storing, count / reading


async def compare_sizes(folder: Path) -> None:
    print(f"medians of {ROUNDS} rounds")
    print(f"{'bytes':>9} | {'stored/s: packs':>16} {'files':>8} | {'read/s: packs':>14} {'files':>8}")
    for size_bytes in SIZES:
        rounds = [[await rates(folder, size_bytes, packed) for packed in (True, False)] for _ in range(ROUNDS)]
        (stored, read), (stored_files, read_files) = (
            [sorted(each[form][kind] for each in rounds)[ROUNDS // 2] for kind in (0, 1)] for form in (0, 1)
        )
        print(f"{size_bytes:9,} | {stored:16,.0f} {stored_files:8,.0f} | {read:14,.0f} {read_files:8,.0f}", flush=True)


def memory_bytes() -> int:
    """Of this process, now."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def disk_bytes(folder: Path) -> int:
    return sum(path.lstat().st_blocks * 512 for path in folder.rglob("*"))


async def listed(store: ChunkStore) -> list[Address]:
    found: list[Address] = []
    while page := await store.list(found[-1] if found else None, 1024):
        found += [address for address, _ in page]
    return found


@asynccontextmanager
async def opened(folder: Path, how: str) -> AsyncIterator[FileChunkStore]:
    before = memory_bytes()
    started = time.perf_counter()
    store = await FileChunkStore.open(folder)
    print(f"start {how}: {time.perf_counter() - started:.2f} s, {(memory_bytes() - before) / MIB:.0f} MiB of memory")
    yield store
    await store.close()


async def fill(folder: Path, count: int) -> None:
    async with opened(folder, "empty") as store:
        before = memory_bytes()
        chunks = grouped(made(count, CHUNK_BYTES, seed=count), CHUNK_BYTES)
        storing = sum([await timed(store.put_many(group, verify=False)) for group in chunks])
        print(f"store: {storing:.1f} s, {count / storing:,.0f}/s; {(memory_bytes() - before) / MIB:.0f} MiB of memory")


async def read_in_order(store: ChunkStore) -> int:
    """As the scrub does it."""
    position, count = b"", 0
    while page := await store.list_packed(position, 64):
        contents = await store.get_many([address for _, address, _ in page])
        count += sum(
            data is not None and Address.of(data) == address
            for (_, address, _), data in zip(page, contents, strict=True)
        )
        position = page[-1][0]
    return count


async def halve(store: FileChunkStore, place: Path, addresses: list[Address]) -> None:
    """Delete every other chunk, and wait until its space is free."""
    before = disk_bytes(place)
    gone = addresses[::2]
    deleting = sum([await timed(store.delete_many(gone[at : at + 1024])) for at in range(0, len(gone), 1024)])
    print(f"delete half: {deleting:.1f} s, {len(gone) / deleting:,.0f}/s")
    most = disk_bytes(place)
    started = time.perf_counter()
    while await store.compact_step():
        most = max(most, disk_bytes(place))
    print(f"give their space back: {time.perf_counter() - started:.1f} s without pauses")
    left = (await store.usage()).stored_bytes
    print(f"disk: {disk_bytes(place) / left:.3f} times the content; meanwhile at most {most / before:.3f} times before")


def forget_indexes(place: Path) -> None:
    for index in place.glob("packs/*.index"):
        index.unlink()


async def measure_many(folder: Path, count: int) -> None:
    with tempfile.TemporaryDirectory(dir=folder) as name:
        place = Path(name)
        await fill(place, count)
        print(f"disk: {disk_bytes(place) / (count * CHUNK_BYTES):.3f} times the content")
        async with opened(place, "after a clean stop") as store:
            started = time.perf_counter()
            addresses = await listed(store)
            print(f"list: {time.perf_counter() - started:.1f} s")
            started = time.perf_counter()
            assert await read_in_order(store) == len(addresses) == count
            print(f"scrub: {time.perf_counter() - started:.1f} s without pauses")
        forget_indexes(place)
        async with opened(place, "without any index") as store:
            await halve(store, place, addresses)


if __name__ == "__main__":
    what = sys.argv[1] if len(sys.argv) > 1 else "sizes"
    where = Path(sys.argv[2] if len(sys.argv) > 2 else tempfile.gettempdir())
    asyncio.run(compare_sizes(where) if what == "sizes" else measure_many(where, int(what)))
