"""Helpers and limits shared by operations on many files: paged listings, hashing, batching and concurrency."""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from dfs_core.client import confined_disk as disk
from dfs_core.client.client import Client
from dfs_core.client.connection import with_reconnect
from dfs_core.client.tree import Found
from dfs_core.client.upload import hash_source, open_found, open_found_blocking
from dfs_core.encoding.control_messages import KeyEntry, KeyPage
from dfs_core.errors import FileChanged, FileUnusable, IntegrityError, InvalidInput, NotFound, Refused
from dfs_core.limits import BATCH_BYTES_MAX, COMMIT_TIMEOUT_S, FILES_IN_FLIGHT, MIB

if TYPE_CHECKING:
    from dfs_core.client.folders.state_db import StatCache

Item = TypeVar("Item")
CONNECTION_RETRIES_MAX = 3  # retries for one file after the connection to the node was lost
BATCHING_RELEASE = (0, 2)  # the first release whose nodes transfer small files in batches
BATCH_FILES = 256
LARGE_BYTES = MIB
LARGE_IN_FLIGHT = 6  # limit for files above LARGE_BYTES: the node buffers several MiB of each
BATCHES_IN_FLIGHT = 2  # one being processed by the node and one in transit; more would only use memory
FIRST_BATCH_FILES = 32  # the first batch is small so that it is sent early; each later one is twice as large
LEADER_WAIT_S = COMMIT_TIMEOUT_S  # as long as an upload waits for a leader
_STALE_RETRY_S = 0.2
PER_FILE_ERRORS = (FileUnusable, IntegrityError, InvalidInput, NotFound, Refused)


class PageRetry:
    """Retries the request for a page of keys until a leader confirms it, since a leader election takes seconds.

    A page that no leader has confirmed is "stale". Once the retries have timed out, later pages are requested without
    retries, so that a long listing does not wait at every page. Retrying resumes after the next confirmed page.
    """

    def __init__(self) -> None:
        self._waits = True

    async def page(self, fetch: Callable[..., Awaitable[KeyPage]]) -> KeyPage:
        """Fetch one page of keys, retrying while no leader confirms that it is current.

        `fetch` is `Client.page_keys` with its arguments bound.
        """
        deadline = time.monotonic() + LEADER_WAIT_S
        page = await fetch(patient=self._waits)
        while page.stale and time.monotonic() < deadline and self._waits:
            await asyncio.sleep(_STALE_RETRY_S)
            page = await fetch(patient=True)
        self._waits = not page.stale
        return page


async def pages(client: Client, prefix: str, *, removed: bool = False, hashes: bool = False) -> AsyncIterator[KeyPage]:
    """Yield all pages of the keys that start with `prefix`, including the keys that represent folders.

    With `removed`, list removed keys instead of current ones. Yields at least one page, which may be empty.
    """
    page_retry = PageRetry()
    after = ""
    while True:
        fetch = partial(client.page_keys, prefix, after, removed=removed, folders=True, hashes=hashes)
        page = await with_reconnect(partial(page_retry.page, fetch))
        yield page
        if not page.after:
            return
        after = page.after


async def stored_hash(client: Client, entry: KeyEntry) -> str:
    """Return the content hash of a stored version. If the listing did not include it, fetch it from the node."""
    if entry.hash:
        return entry.hash

    async def fetch() -> str:
        async with client.retrieve_stream(entry.key, version=entry.version, start=0, end=0) as stored:
            return stored.entry.hash

    return await with_reconnect(fetch)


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


def release_of(version: str) -> tuple[int, ...]:
    """Return the major and minor number of a dfs version string, for comparisons: "0.8.1" gives (0, 8)."""
    return tuple(int(number) for number in re.findall(r"\d+", version)[:2])


async def batched(
    items: AsyncIterator[Item],
    is_small: Callable[[Item], bool],
    size: Callable[[Item], int] = lambda _: 0,
    *,
    first: int = BATCH_FILES,
) -> AsyncIterator[list[Item]]:
    """Group the small items into batches of limited count and total size, and yield each large item as a batch of one.

    `first` is the maximum count of the first batch. The maximum doubles with each batch, up to BATCH_FILES.
    """
    batch: list[Item] = []
    batch_max = first
    filled = 0
    async for item in items:
        if not is_small(item):
            yield [item]
            continue
        filled += size(item)
        if batch and (filled > BATCH_BYTES_MAX or len(batch) == batch_max):
            yield batch
            batch, filled, batch_max = [], size(item), min(2 * batch_max, BATCH_FILES)
        batch.append(item)
    if batch:
        yield batch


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


async def as_async(items: Iterable[Item]) -> AsyncIterator[Item]:
    """Yield the items of an ordinary iterable asynchronously."""
    for item in items:
        yield item


async def run_concurrently(
    items: AsyncIterator[Item], work: Callable[[Item], Awaitable[None]], concurrency: int = FILES_IN_FLIGHT
) -> None:
    """Run `work` on each item, at most `concurrency` at a time. The first error cancels the rest and is raised."""
    slots = asyncio.Semaphore(concurrency)

    async def run(item: Item) -> None:
        try:
            await work(item)
        finally:
            slots.release()

    async def run_all() -> None:
        async with asyncio.TaskGroup() as group:
            async for item in items:
                await slots.acquire()
                group.create_task(run(item))

    caller = asyncio.current_task()
    assert caller is not None
    cancelled = caller.cancelling()
    try:
        # Run the TaskGroup in a separate task, because a failing group cancels the task that contains it. If the caller
        # were cancelled at the same time, one of the two cancellations would be lost or left pending.
        await asyncio.create_task(run_all())
    except BaseExceptionGroup as failed:
        if caller.cancelling() > cancelled:
            raise asyncio.CancelledError from None
        raise _first_error(failed) from None


def _first_error(failed: BaseExceptionGroup[BaseException]) -> BaseException:
    error: BaseException = failed
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
