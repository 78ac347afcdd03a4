"""The files of a folder beside the keys that the store has: the one comparison of all commands.

Files and keys are read at the same time. Both are sorted, so this needs little memory, however many there are.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Generic, NamedTuple, TypeVar

from dfs_core.client.client import Client
from dfs_core.client.connection import lasting
from dfs_core.client.folders.common import PageRetry
from dfs_core.client.tree import Found, Problem
from dfs_core.encoding.control_messages import KeyEntry, KeyPage
from dfs_core.limits import LIST_PAGE_MAX

_FIRST, _MOST = 64, 4096  # pairs of the first list, which is there at once, and of later ones
Kept = TypeVar("Kept")


class Pair(NamedTuple):
    """What is on disk and in the store under one key. None: nothing."""

    key: str
    found: Found | None
    entry: KeyEntry | None


class FolderScan(Generic[Kept]):
    """Each pair once, sorted by key, in lists: `async for items in scan: …`.

    During the iteration, `problems` gets what cannot be compared. `stale`: no leader confirmed the listing, so a key
    may be missing in it. `confirmed`: one did for the keys of this moment.
    """

    def __init__(
        self,
        client: Client,
        prefix: str,
        files: Iterator[Found | Problem],
        judge: Callable[[Pair], Kept | None],
        *,
        hashes: bool = False,
        confirming: PageRetry | None = None,
    ) -> None:
        """`files`: sorted, with keys that begin with `prefix`. `judge` is called for each pair, in a thread; the lists
        have what it returned, but no None. `hashes`: list them, too.

        `confirming`: several scans with the same one wait for a missing leader only once.
        """
        self._client, self._prefix, self._judge, self._hashes = client, prefix, judge, hashes
        self._files = files
        self._confirming = confirming or PageRetry()
        self._ahead: Found | None = None
        self.problems: list[Problem] = []
        self.stale, self.confirmed = False, True

    async def __aiter__(self) -> AsyncIterator[list[Kept]]:
        page = await self._first_page()
        following: asyncio.Task[KeyPage] | None = None
        size = _FIRST
        await asyncio.to_thread(self._step)
        try:
            while True:
                self.stale, self.confirmed = self.stale or page.stale, not page.stale
                following = asyncio.create_task(self._page(page.after)) if page.after else None
                pairs = self._beside(page.entries, last=not page.after)
                kept = (one for pair in pairs if pair is not None and (one := self._judge(pair)) is not None)
                while some := await asyncio.to_thread(_take, kept, size):
                    yield some
                    size = min(2 * size, _MOST)
                if following is None:
                    return
                page = await following
        finally:
            if following is not None:
                following.cancel()

    async def _first_page(self) -> KeyPage:
        return await self._page("")

    async def _page(self, after: str) -> KeyPage:
        ask = partial(self._client.page_keys, self._prefix, after, LIST_PAGE_MAX, folders=True, hashes=self._hashes)
        return await lasting(partial(self._confirming.page, ask))

    def _step(self) -> None:
        """Go on to the next file. Blocks, as all of the following."""
        self._ahead = None
        for item in self._files:
            if isinstance(item, Found):
                self._ahead = item
                return
            self._fail(item)

    def _fail(self, problem: Problem) -> None:
        self.problems.append(problem)

    def _beside(self, entries: Iterable[KeyEntry], *, last: bool) -> Iterator[Pair | None]:
        """The pairs up to the last of `entries`; all remaining ones if these entries are the `last`."""
        for entry in entries:
            while self._ahead is not None and self._ahead.key < entry.key:  # the same order as that of UTF-8 bytes
                yield self._pair(self._ahead.key, None)
            yield self._pair(entry.key, entry)
        while last and self._ahead is not None:
            yield self._pair(self._ahead.key, None)

    def _pair(self, key: str, entry: KeyEntry | None) -> Pair | None:
        """The next pair, which has this key. None: it is left out."""
        found = self._ahead
        if found is None or found.key != key:
            return self._alone(key, entry)
        self._step()
        return Pair(key, found, entry)

    def _alone(self, key: str, entry: KeyEntry | None) -> Pair | None:
        """A key without a file."""
        return None


def _take(items: Iterator[Kept], most: int) -> list[Kept]:
    return list(islice(items, most))


async def unreadable_below(client: Client, prefix: str) -> frozenset[str]:
    """The keys whose content no node can read now: their files are stored again, to restore it."""

    async def ask() -> frozenset[str]:
        return frozenset([entry.key async for entry in client.unreadable_keys(prefix)])

    return await lasting(ask)
