"""List the deleted files that one access key may see. The node groups them by subfolder, and into pages."""

from __future__ import annotations

import re
from contextlib import aclosing
from functools import partial
from itertools import compress

from dfs_core.client import DeletedEntry, DeletedPage, KeyEntry
from dfs_core.client.connections.paged_listing import pages_before
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.execution import gather_each
from dfs_core.client.operations.repository_files import DELETION_PAUSE_MS
from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.files import is_file
from dfs_core.gateway.drive.former_folders import former_folders
from dfs_core.gateway.drive.history import History
from dfs_core.gateway.drive.name_search import Words
from dfs_core.gateway.drive.paths import is_shown
from dfs_core.gateway.s3.request import page_of

_EMPTY_FOLDER_KEYS = 20  # enough to tell that a folder was renamed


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
        files, path = self._request.files, self._request.path
        folders = [path, *await former_folders(files, path)]
        prefixes = [(folder, prefix) for folder in folders for prefix in await files.listable_prefixes(folder)]
        positions = _positions(cursor, len(prefixes))
        found = []
        for at, (folder, prefix) in enumerate(prefixes):
            if positions[at] or not cursor:
                entries, positions[at] = await self._page_of(folder, prefix, positions[at], words, limit)
                found += entries
            if not cursor and words is None:
                found += await self._empty_folders(prefix)
        found.sort(key=lambda entry: -entry.deleted_ms)
        return found, "-".join(map(str, positions)) if any(positions) else ""

    async def may_see_any(self) -> bool:
        """Return whether the key has the right to see deleted files anywhere in the request's folder."""
        prefixes = await self._request.files.listable_prefixes(self._request.path)
        return any([await self._request.permissions.may("DELETE", f"{prefix}file") for prefix in prefixes])

    async def _page_of(
        self, folder: str, prefix: str, before: int, words: Words | None, limit: int
    ) -> tuple[list[DeletedEntry], int]:
        # The entry of a folder counts all its files, so it is only for a key that may list them all.
        is_grouped = words is None and await self._request.permissions.may_list(prefix, "")
        read = partial(self._client.page_deleted, prefix, limit=limit, flat=not is_grouped, by_subfolder=is_grouped)

        async def fetch(before: int) -> DeletedPage:
            self._request.check_connected()
            return await read(before)

        start = len(folder)
        shown: list[DeletedEntry] = []
        async for page in pages_before(fetch, before):
            entries = [entry for entry in page.entries if words is None or words.match(entry.key[start:])]
            may_show = await gather_each(entries, partial(self._shows, prefix))
            shown += compress(entries, may_show)
            if len(shown) >= limit:
                return shown, page.before
        return shown, 0

    async def _empty_folders(self, prefix: str) -> list[DeletedEntry]:
        """Return the deleted subfolders that had no files. The node's list has only files, and folders with files."""
        if not await self._request.permissions.may_list(prefix, ""):
            return []
        subfolders = (await page_of(self._client, prefix, "/", removed=True)).folders
        return [entry for entry in await gather_each(subfolders, partial(self._empty_folder, prefix)) if entry]

    async def _empty_folder(self, prefix: str, folder: str) -> DeletedEntry | None:
        if not is_shown(folder[:-1]) or await self._request.files.folder(folder[:-1]):
            return None
        removed = (await self._client.page_keys(folder, limit=_EMPTY_FOLDER_KEYS, removed=True, folders=True)).entries
        deleted = [one for one in removed if is_folder_key(one.key) and not one.renamed_to]
        if not deleted:
            return None
        entry = DeletedEntry(folder, max(one.stored_ms for one in deleted), size=0, files=0)
        # A sync renames a folder by moving its files and deleting its entries, which a restore then leaves out.
        if any(one.renamed_to and entry.deleted_ms - one.stored_ms <= DELETION_PAUSE_MS for one in removed):
            return None
        if await self._shows(prefix, entry) or not await self._history.may_see_deleted_folder(deleted[0].key):
            return None
        return entry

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
