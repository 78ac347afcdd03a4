"""Merge-join the files of a local directory with the keys in the cluster, for all commands that compare the two.

Files and keys are read at the same time. Both are sorted, so the join needs little memory however many there are.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Generic, NamedTuple, TypeVar

from dfs_core.client.api.client import Client
from dfs_core.client.connections.paged_listing import PageRetry
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Problem
from dfs_core.encoding.control_messages import KeyEntry, KeyPage
from dfs_core.limits import LIST_PAGE_MAX

_FIRST_BATCH, _BATCH_MAX = 64, 4096  # batch sizes: the first is small so that it arrives quickly, then they double
Result = TypeVar("Result")


class Pair(NamedTuple):
    """The local file (`found`) and the stored version (`entry`) for one key. A side that lacks the key is None."""

    key: str
    found: Found | None
    entry: KeyEntry | None


class FolderScan(Generic[Result]):
    """Pairs local files with stored versions by key, and yields sorted batches: `async for batch in scan: …`.

    During the iteration, `problems` collects the files that cannot be compared. A page of the key listing may lack keys
    unless a leader has confirmed it. `confirmed` says whether the current page is confirmed, and `stale` whether any
    page so far was not.
    """

    def __init__(
        self,
        client: Client,
        prefix: str,
        files: Iterator[Found | Problem],
        classify: Callable[[Pair], Result | None],
        *,
        hashes: bool = False,
        page_retry: PageRetry | None = None,
    ) -> None:
        """`files` must be sorted by key, and all their keys must begin with `prefix`.

        `classify` is called in a thread for each pair; the batches contain its results, except None. With `hashes`, the
        listing includes content hashes. Scans that share a `page_retry` wait for a missing leader only once in total.
        """
        self._client, self._prefix, self._classify, self._hashes = client, prefix, classify, hashes
        self._files = files
        self._page_retry = page_retry or PageRetry()
        self._next_file: Found | None = None
        self.problems: list[Problem] = []
        self.stale, self.confirmed = False, True

    async def __aiter__(self) -> AsyncIterator[list[Result]]:
        page = await self._first_page()
        following: asyncio.Task[KeyPage] | None = None
        size = _FIRST_BATCH
        await asyncio.to_thread(self._advance)
        try:
            while True:
                self.stale, self.confirmed = self.stale or page.stale, not page.stale
                following = asyncio.create_task(self._page(page.after)) if page.after else None
                pairs = self._merge(page.entries, last=not page.after)
                results = (one for pair in pairs if pair is not None and (one := self._classify(pair)) is not None)
                while batch := await asyncio.to_thread(_take, results, size):
                    yield batch
                    size = min(2 * size, _BATCH_MAX)
                if following is None:
                    return
                page = await following
        finally:
            if following is not None:
                following.cancel()

    async def _first_page(self) -> KeyPage:
        return await self._page("")

    async def _page(self, after: str) -> KeyPage:
        fetch = partial(self._client.page_keys, self._prefix, after, LIST_PAGE_MAX, folders=True, hashes=self._hashes)
        return await self._page_retry.page(fetch)

    def _advance(self) -> None:
        """Advance to the next local file, recording any problems on the way. Does blocking I/O."""
        self._next_file = None
        for item in self._files:
            if isinstance(item, Found):
                self._next_file = item
                return
            self._fail(item)

    def _fail(self, problem: Problem) -> None:
        self.problems.append(problem)

    def _merge(self, entries: Iterable[KeyEntry], *, last: bool) -> Iterator[Pair | None]:
        """Yield the pairs for one page of stored keys, merged with the local files that sort before or among them.

        If this is the `last` page, also yield all remaining local files. Does blocking I/O.
        """
        for entry in entries:
            while self._next_file is not None and self._next_file.key < entry.key:  # str order equals UTF-8 byte order
                yield self._pair(self._next_file.key, None)
            yield self._pair(entry.key, entry)
        while last and self._next_file is not None:
            yield self._pair(self._next_file.key, None)

    def _pair(self, key: str, entry: KeyEntry | None) -> Pair | None:
        """Pair the stored version `entry` with the next local file if that has the same `key`, and advance past it.

        Returns None if the key is to be skipped.
        """
        found = self._next_file
        if found is None or found.key != key:
            return self._remote_only(key, entry)
        self._advance()
        return Pair(key, found, entry)

    def _remote_only(self, key: str, entry: KeyEntry | None) -> Pair | None:
        """Return the pair for a stored key that has no local file, or None to skip it. By default, all are skipped."""
        return None


def _take(items: Iterator[Result], count: int) -> list[Result]:
    with disk.batch():
        return list(islice(items, count))


async def unreadable_below(client: Client, prefix: str) -> frozenset[str]:
    """Return the keys below `prefix` that cannot be read because chunks are missing. A new upload repairs them."""
    return frozenset([entry.key async for entry in client.unreadable_keys(prefix)])
