"""Prepare the next page of a long listing while the client is busy with the current one.

A prepared page is used only if no log entry has been applied since, so it equals the result of a new query.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from msgspec.structs import replace

from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.control_messages import LevelPage, ListLevel
from dfs_core.errors import DfsError
from dfs_core.store.blocking_io import InlineRunner

READ_AHEAD_LIMIT_MIN = 500  # a client that asks for pages of this size usually wants the next page too
LISTINGS_MAX = 4  # with a prepared page; an abandoned listing keeps its page until others displace it


@dataclass
class _Preparation:
    """The page that follows the key `after`, and the catalog's log position before it was read."""

    after: str
    applied: tuple[int, int] = (0, 0)
    page: LevelPage | None = None
    ended: asyncio.Event = field(default_factory=asyncio.Event)


class PreparedPages:
    """The next pages of the latest listings. `read` queries the catalog for a page, with blocking I/O."""

    def __init__(self, catalog: CatalogReader, read: Callable[[ListLevel], LevelPage]) -> None:
        self._catalog = catalog
        self._read = read
        self._inline = InlineRunner()
        self._listings: dict[ListLevel, _Preparation] = {}  # by the request for the first page, oldest first

    async def take(self, request: ListLevel) -> LevelPage | None:
        """Return the page for `request`, or None if it is unprepared or outdated. Catch up with the log first."""
        if not request.after:
            return None
        preparation = self._listings.pop(replace(request, after=""), None)
        if preparation is None:
            return None
        await preparation.ended.wait()  # even a useless page leaves its decrypted heads in the cache
        if preparation.after != request.after or preparation.applied != await self._inline.run(self._catalog.applied):
            return None
        return preparation.page

    async def prepare(self, request: ListLevel) -> None:
        """Read the page for `request`, which `next_request` has returned."""
        preparation = _Preparation(request.after)
        self._listings[replace(request, after="")] = preparation
        if len(self._listings) > LISTINGS_MAX:
            del self._listings[next(iter(self._listings))]
        try:
            with suppress(DfsError):  # the client's request reports it
                await asyncio.to_thread(self._fill, preparation, request)
        finally:
            preparation.ended.set()

    def _fill(self, preparation: _Preparation, request: ListLevel) -> None:
        preparation.applied = self._catalog.applied()
        page = self._read(request)
        if all(entry.hash for entry in page.entries):  # a missing secret can arrive without a log entry
            preparation.page = page


def next_request(request: ListLevel, page: LevelPage) -> ListLevel | None:
    """Return the request that is likely to follow `page`, or None if preparing for one is not worthwhile."""
    if not page.after or not request.hashes or request.removed or request.limit < READ_AHEAD_LIMIT_MIN:
        return None
    names = [entry.key for entry in page.entries] + page.folders
    # The S3 gateway, which alone sets `above`, requests one item more than it returns, to learn whether more follow.
    if request.above and len(names) == request.limit:
        return replace(request, after=sorted(names)[-2])
    return replace(request, after=page.after)
