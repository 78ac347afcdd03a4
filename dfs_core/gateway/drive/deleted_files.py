"""List the deleted files that one access key may see. The node groups them by subfolder, and into pages."""

from __future__ import annotations

import re
from contextlib import aclosing
from functools import partial
from itertools import compress

from dfs_core.client import DeletedEntry, DeletedPage, KeyEntry
from dfs_core.client.connections.paged_listing import pages_before
from dfs_core.client.operations.execution import gather_each
from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.files import is_file
from dfs_core.gateway.drive.history import History
from dfs_core.gateway.drive.name_search import Words
from dfs_core.gateway.drive.paths import is_shown


class DeletedFiles:
    def __init__(self, request: DriveRequest) -> None:
        self._request = request
        self._client = request.files.client
        self._history = History(request.files)

    async def page(self, cursor: str, words: Words | None, *, limit: int) -> tuple[list[DeletedEntry], str]:
        """Return about `limit` entries of each listable prefix, newest first, and the next cursor ("" at the end).

        With `words`, the entries are the single files whose paths below the request's folder match. A cursor has the
        node's position in each prefix, or 0 if that one has ended.
        """
        prefixes = await self._request.files.listable_prefixes(self._request.path)
        positions = _positions(cursor, len(prefixes))
        found = []
        for at, prefix in enumerate(prefixes):
            if positions[at] or not cursor:
                entries, positions[at] = await self._page_of(prefix, positions[at], words, limit)
                found += entries
        found.sort(key=lambda entry: -entry.deleted_ms)
        return found, "-".join(map(str, positions)) if any(positions) else ""

    async def _page_of(
        self, prefix: str, before: int, words: Words | None, limit: int
    ) -> tuple[list[DeletedEntry], int]:
        # The entry of a folder counts all its files, so it is only for a key that may list them all.
        is_grouped = words is None and await self._request.permissions.may_list(prefix, "")
        read = partial(self._client.page_deleted, prefix, limit=limit, flat=not is_grouped, by_subfolder=is_grouped)

        async def fetch(before: int) -> DeletedPage:
            self._request.check_connected()
            return await read(before)

        start = len(self._request.path)
        shown: list[DeletedEntry] = []
        async for page in pages_before(fetch, before):
            entries = [entry for entry in page.entries if words is None or words.match(entry.key[start:])]
            may_show = await gather_each(entries, partial(self._shows, prefix))
            shown += compress(entries, may_show)
            if len(shown) >= limit:
                return shown, page.before
        return shown, 0

    async def _shows(self, prefix: str, entry: DeletedEntry) -> bool:
        if entry.last:
            return await self._shows_file(prefix, entry.last)
        async with aclosing(self._history.deletions(entry.key)) as deletions:
            async for _, last in deletions:
                if await self._shows_file(prefix, last):
                    return True
        return False

    async def _shows_file(self, prefix: str, last: KeyEntry) -> bool:
        return is_file(last) and is_shown(last.key) and await self._history.may_see_deleted(last, prefix)


def _positions(cursor: str, count: int) -> list[int]:
    if not cursor:
        return [0] * count
    numbers = cursor.split("-")
    if len(numbers) != count or not all(re.fullmatch(r"[0-9]{1,18}", number) for number in numbers):
        raise DriveError(400, "The list of deleted files cannot be continued. Open it again.")
    return [*map(int, numbers)]
