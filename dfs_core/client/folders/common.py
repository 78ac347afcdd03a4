"""Limits and errors for storing, retrieving and restoring many files."""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from dfs_core.client.client import Client
from dfs_core.client.connection import lasting
from dfs_core.client.tree import Found
from dfs_core.client.upload import hash_source, open_found, open_found_now
from dfs_core.encoding.control_messages import KeyEntry, KeyPage
from dfs_core.errors import FileChanged, FileUnusable, IntegrityError, InvalidInput, NotFound, Refused
from dfs_core.limits import COMMIT_TIMEOUT_S, FILES_IN_FLIGHT, GROUP_BYTES_MAX, MIB

if TYPE_CHECKING:
    from dfs_core.client.folders.state_db import StatCache

Item = TypeVar("Item")
LOST_LINKS_MAX = 3  # attempts for one file after the link to the node was lost
TAKES_GROUPS = (0, 2)  # the first release whose nodes transfer small files in groups
GROUP_FILES = 256
LARGE_BYTES = MIB
LARGE_IN_FLIGHT = 6  # files above LARGE_BYTES: the node has some MiB of each in memory
GROUPS_IN_FLIGHT = 2  # one at the node, and one on its way; more only need memory
FIRST_FILES = 32  # of the first group, which leaves while the others are read; each further one is twice as large
LEADER_BACK_S = COMMIT_TIMEOUT_S  # as long as a store waits for a leader
_LOOK_AGAIN_S = 0.2
OF_ONE_FILE = (FileUnusable, IntegrityError, InvalidInput, NotFound, Refused)


class PageRetry:
    """Asks for a page of keys again while no leader has confirmed it: electing one takes seconds.

    If that does not help, each further page is asked for once, until one is confirmed.
    """

    def __init__(self) -> None:
        self._waits = True

    async def page(self, ask: Callable[..., Awaitable[KeyPage]]) -> KeyPage:
        """`ask`: `Client.page_keys` with its arguments."""
        given_up = time.monotonic() + LEADER_BACK_S
        page = await ask(patient=self._waits)
        while page.stale and time.monotonic() < given_up and self._waits:
            await asyncio.sleep(_LOOK_AGAIN_S)
            page = await ask(patient=True)
        self._waits = not page.stale
        return page


async def pages(client: Client, prefix: str, *, removed: bool = False, hashes: bool = False) -> AsyncIterator[KeyPage]:
    """All pages of current keys (or of `removed` ones) that start with `prefix`, at least one.

    Includes folder entries.
    """
    confirming = PageRetry()
    after = ""
    while True:
        ask = partial(client.page_keys, prefix, after, removed=removed, folders=True, hashes=hashes)
        page = await lasting(partial(confirming.page, ask))
        yield page
        if not page.after:
            return
        after = page.after


async def content_in_store(client: Client, entry: KeyEntry) -> str:
    """The hash of a stored version, which not every listing has."""
    if entry.hash:
        return entry.hash

    async def ask() -> str:
        async with client.retrieve_stream(entry.key, version=entry.version, start=0, end=0) as stored:
            return stored.entry.hash

    return await lasting(ask)


async def content_of(found: Found) -> str:
    """The BLAKE3 hash of a file, or of a link's target. FileUnusable, FileChanged."""
    source = await open_found(found)
    try:
        return await hash_source(source)
    finally:
        await source.close()


async def has_content_of(client: Client, found: Found, entry: KeyEntry, seen: StatCache | None = None) -> bool:
    """Read a file and compare it with the stored version. If they are the same, `seen` remembers it."""
    wanted = await content_in_store(client, entry)
    source = await open_found(found)
    try:
        same = await hash_source(source) == wanted
    finally:
        await source.close()
    if same and seen is not None and not source.touched:
        seen.remember(entry.key, entry.version, source.facts, source.began_ns)
    return same


def contents_of_small(files: Sequence[Found]) -> list[str]:
    """The hashes of small files; empty for those that must be read alone. Blocks."""
    contents = []
    for found in files:
        content = ""
        with contextlib.suppress(FileUnusable, FileChanged):
            source = open_found_now(found)
            content = source.content_hash() if source.descriptor < 0 else ""
            source.release()
        contents.append(content)
    return contents


def release_of(version: str) -> tuple[int, ...]:
    """A version as numbers, to compare it."""
    return tuple(int(number) for number in re.findall(r"\d+", version)[:2])


async def grouped(
    items: AsyncIterator[Item],
    is_small: Callable[[Item], bool],
    size: Callable[[Item], int] = lambda _: 0,
    *,
    first: int = GROUP_FILES,
) -> AsyncIterator[list[Item]]:
    """Small items in groups of at most GROUP_FILES and GROUP_BYTES_MAX, and all others one by one.

    `first`: how many are in the first group; each further one may have twice as many.
    """
    group: list[Item] = []
    most = first
    filled = 0
    async for item in items:
        if not is_small(item):
            yield [item]
            continue
        filled += size(item)
        if group and (filled > GROUP_BYTES_MAX or len(group) == most):
            yield group
            group, filled, most = [], size(item), min(2 * most, GROUP_FILES)
        group.append(item)
    if group:
        yield group


class Moved:
    """Converts the totals of a transfer's progress callback to increments for all transfers together."""

    def __init__(self, moved: Callable[[int], None]) -> None:
        self._moved, self._so_far = moved, 0

    def __call__(self, so_far: int) -> None:
        self._moved(so_far - self._so_far)
        self._so_far = so_far

    def take_back(self) -> None:
        """The transfer starts again."""
        self(0)


async def each(items: Iterable[Item]) -> AsyncIterator[Item]:
    """The items as an asynchronous iterator."""
    for item in items:
        yield item


async def in_flight(
    items: AsyncIterator[Item], work: Callable[[Item], Awaitable[None]], at_once: int = FILES_IN_FLIGHT
) -> None:
    """Run `work` for every item, `at_once` at a time. The first error cancels the others and is raised."""
    slots = asyncio.Semaphore(at_once)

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
        # In a task of its own, because a group that fails cancels the task that it is in. Beside a cancellation by
        # somebody else, one of the two would be lost, or left over.
        await asyncio.create_task(run_all())
    except BaseExceptionGroup as failed:
        if caller.cancelling() > cancelled:
            raise asyncio.CancelledError from None
        raise _first(failed) from None


def _first(failed: BaseExceptionGroup[BaseException]) -> BaseException:
    error: BaseException = failed
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
