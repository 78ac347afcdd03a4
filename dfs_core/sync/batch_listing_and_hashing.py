"""Helpers and limits shared by operations on many files: hashing and batching."""

from __future__ import annotations

import contextlib
import os
from collections.abc import AsyncIterator, Callable, Sequence
from typing import TYPE_CHECKING, TypeVar

from dfs_core.client.api.client import Client
from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.connections.connection import with_reconnect
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.upload_sources import hash_source, open_found, open_found_blocking
from dfs_core.client.transfers.download import SYMLINK_TARGET_BYTES_MAX, read_symlink_target
from dfs_core.client.transfers.rate_limit import batch_bytes_max, file_overhead
from dfs_core.encoding.control_messages import KeyEntry, SmallContent
from dfs_core.errors import FileChanged, FileUnusable
from dfs_core.limits import MIB
from dfs_core.sync.transfer_order import smallest_first

if TYPE_CHECKING:
    from dfs_core.sync.state.stat_cache import StatCache

Item = TypeVar("Item")
BATCH_FILES = 256
LARGE_BYTES = MIB
LARGE_IN_FLIGHT = 6  # limit for files above LARGE_BYTES: the node buffers several MiB of each
BATCHES_IN_FLIGHT = 4  # one being read, one in transit, and two on their way through the holders and the log
FIRST_BATCH_FILES = 32  # the first batch is small so that it is sent early; each later one is twice as large


async def stored_links(client: Client, entries: Sequence[KeyEntry]) -> dict[str, SmallContent]:
    """Fetch stored symlinks in batches, and return their target paths and hashes by key.

    A symlink that no batch brings is left out. A request of its own then gets it, or finds the reason.
    """
    links: dict[str, SmallContent] = {}

    async def fetch(batch: Sequence[KeyEntry]) -> None:
        with contextlib.suppress(*PER_FILE_ERRORS):
            contents = await client.retrieve_files(batch)
            links.update((entry.key, one) for entry, one in zip(batch, contents, strict=True) if one.known)

    short = [entry for entry in entries if entry.size <= SYMLINK_TARGET_BYTES_MAX]
    if len(short) > 1:
        await run_concurrently(transfer_batches(as_async(short)), fetch, BATCHES_IN_FLIGHT)
    return links


async def stored_link_text(client: Client, entry: KeyEntry, fetched: SmallContent | None = None) -> str:
    """Return the target path of the stored symlink `entry`. `fetched` is its result from `stored_links`, if any."""
    if fetched is not None:
        return os.fsdecode(fetched.content)

    async def read() -> str:
        async with client.retrieve_stream(entry.key, version=entry.version) as file:
            return await read_symlink_target(file)

    return await with_reconnect(read)


async def stored_hash(client: Client, entry: KeyEntry) -> str:
    """Return the content hash of a stored version. If the listing did not include it, fetch it from the node."""
    if entry.hash:
        return entry.hash
    async with client.retrieve_stream(entry.key, version=entry.version, start=0, end=0) as stored:
        return stored.entry.hash


async def local_hash(found: Found) -> str:
    """Return the BLAKE3 hash of a local file. If `found` is to be stored as a symlink, hash its target path instead.

    Raises FileUnusable if the file cannot be read, and FileChanged if it changes while it is read.
    """
    source = await open_found(found)
    try:
        return await hash_source(source)
    finally:
        await source.close()


async def has_stored_content(
    client: Client, found: Found, entry: KeyEntry, stat_cache: StatCache | None = None
) -> bool:
    """Read a local file and return whether it has the same hash as the stored version.

    A match is recorded in `stat_cache`, so that the file need not be read next time.
    """
    expected = await stored_hash(client, entry)
    source = await open_found(found)
    try:
        same = await hash_source(source) == expected
    finally:
        await source.close()
    if same and stat_cache is not None and not source.touched:
        stat_cache.remember(entry.key, entry.version, source.file_stat, source.began_ns)
    return same


@disk.batch()
def hash_small_files(files: Sequence[Found]) -> list[str]:
    """Return the content hash of each small file. Does blocking I/O.

    The hash is "" for a file that could not be read in one piece; the caller must hash that file separately.
    """
    contents = []
    for found in files:
        content = ""
        with contextlib.suppress(FileUnusable, FileChanged):
            source = open_found_blocking(found)
            content = source.content_hash() if source.descriptor < 0 else ""
            source.release()
        contents.append(content)
    return contents


async def batched(
    items: AsyncIterator[Item],
    is_small: Callable[[Item], bool] = lambda _: True,
    size: Callable[[Item], int] = lambda _: 0,
    *,
    first: int = BATCH_FILES,
) -> AsyncIterator[list[Item]]:
    """Group the small items into batches of limited count and total size, and yield each large item as a batch of one.

    `first` is the maximum count of the first batch. The maximum doubles with each batch, up to BATCH_FILES.
    """
    batch: list[Item] = []
    batch_max, bytes_max = first, batch_bytes_max()
    filled = 0
    async for item in items:
        if not is_small(item):
            yield [item]
            continue
        filled += size(item)
        if batch and (filled > bytes_max or len(batch) == batch_max):
            yield batch
            batch, filled, batch_max = [], size(item), min(2 * batch_max, BATCH_FILES)
        batch.append(item)
    if batch:
        yield batch


def transfer_batches(
    items: AsyncIterator[Item],
    is_small: Callable[[Item], bool] = lambda _: True,
    size: Callable[[Item], int] = lambda _: 0,
    *,
    first: int = BATCH_FILES,
) -> AsyncIterator[list[Item]]:
    """Group files like `batched`, in the sizes and the order in which they are uploaded or downloaded."""
    overhead = file_overhead()
    return smallest_first(batched(items, is_small, lambda item: size(item) + overhead, first=first), size)


class ProgressDelta:
    """A progress callback for one transfer that converts running byte totals into increments.

    The increments of concurrent transfers can then be added up.
    """

    def __init__(self, moved: Callable[[int], None]) -> None:
        self._moved, self._so_far = moved, 0

    def __call__(self, so_far: int) -> None:
        self._moved(so_far - self._so_far)
        self._so_far = so_far

    def reset(self) -> None:
        """Undo the progress reported so far, because the transfer restarts from the beginning."""
        self(0)
