"""Show an operator that is limited to folders the way to them: list a folder above them, such as the top one.

A node refuses such a listing, because it would be incomplete, and a program that compares would take the missing files
for deleted. Code that only shows files can ask for it with `own_folders_only` (`read_scope.py`). The client then
lists each of the operator's folders, and joins the results.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from msgspec.structs import replace

from dfs_core.client.connections.paged_listing import pages_after, pages_before
from dfs_core.encoding.admin_messages import FoldersSummed, FolderTotal, SumFolders
from dfs_core.encoding.control_messages import GetStatus, KeyEntry, KeyPage, LevelPage, ListKeys, ListLevel
from dfs_core.encoding.message_base import Message
from dfs_core.encoding.space_messages import FoldersMeasured, MeasureFolders
from dfs_core.encoding.trash_messages import DeletedPage, ListDeleted
from dfs_core.model.ids import FOLDER_PART, to_nfc
from dfs_core.model.members.folder_limit import FolderLimit as FolderLimit
from dfs_core.model.members.folder_limit import checked_folders as checked_folders

Send = Callable[[Any], Awaitable[Any]]


class OwnFolders:
    """Joins the listings of one limited client. `send` sends a request, and returns its reply."""

    def __init__(self, send: Send) -> None:
        self._send = send
        self._limit = FolderLimit(())

    async def joined_listing(self, request: Message) -> Message | None:
        """Return the reply to `request`, or None unless it lists a folder above the operator's own."""
        if isinstance(request, SumFolders | MeasureFolders):
            prefix = request.folder
        elif isinstance(request, ListKeys | ListLevel | ListDeleted):
            prefix = request.prefix
        else:
            return None
        if self._limit.contains(prefix):
            return None
        self._limit = FolderLimit((await self._send(GetStatus())).limited_to)  # folders may have been added
        if isinstance(request, ListKeys) and prefix.endswith(f"/{FOLDER_PART}"):
            is_above = not self._limit.contains(prefix) and self._limit.leads_to(prefix.removesuffix(FOLDER_PART))
            return KeyPage([], "", stale=False) if is_above else None
        folders = [] if self._limit.contains(prefix) else self._limit.beginning_with(prefix)
        if not folders:
            return None
        match request:
            case ListKeys():
                return await self._keys(request, folders)
            case ListLevel():
                return await self._level(request, folders) if request.delimiter == "/" else None
            case ListDeleted():
                return await self._deleted(request, folders)
            case SumFolders():
                return await self._sums(request, folders)
        return FoldersMeasured({})  # folders share chunks, so their physical sizes do not add up

    async def _keys(self, request: ListKeys, folders: list[str]) -> KeyPage:
        joined = KeyPage([], "", stale=False)
        names: list[str] = []
        start = to_nfc(request.after)
        for folder in folders:
            is_continued = start.startswith(to_nfc(folder))
            if start > to_nfc(folder) and not is_continued:
                continue
            room = request.limit - len(joined.entries) - len(names)
            after = request.after if is_continued else ""
            page: KeyPage = await self._send(replace(request, prefix=folder, after=after, limit=room))
            if not (page.entries or page.names or is_continued or request.removed or request.at_ms):
                page = _empty_folder(folder, page, is_full=room == 1, as_names=request.names)
            names += page.names.split("\0") if page.names else []
            joined = KeyPage([*joined.entries, *page.entries], page.after, joined.stale or page.stale)
            if page.after:  # a full page always has a cursor
                break
        return replace(joined, names="\0".join(names))

    async def _level(self, request: ListLevel, folders: list[str]) -> LevelPage:
        """Return the first step to each folder. An empty folder counts, because the operator may store files there."""
        probe: KeyPage = await self._send(ListKeys(folders[0], limit=1))  # it shows whether a leader confirms
        steps = sorted({step for folder in folders if (step := _step(request.prefix, folder)) > request.after})
        shown = steps[: request.limit]
        return LevelPage([], shown, shown[-1] if len(shown) < len(steps) else "", probe.stale)

    async def _deleted(self, request: ListDeleted, folders: list[str]) -> DeletedPage:
        """Return all deleted files as one page, because the cursors of several folders cannot be joined."""

        async def fetch(folder: str, before: int) -> DeletedPage:
            page: DeletedPage = await self._send(replace(request, prefix=folder, before=before))
            return page

        pages = [page for folder in folders async for page in pages_before(partial(fetch, folder))]
        entries = sorted((entry for page in pages for entry in page.entries), key=lambda entry: -entry.deleted_ms)
        return DeletedPage(entries, 0, any(page.stale for page in pages))

    async def _sums(self, request: SumFolders, folders: list[str]) -> FoldersSummed:
        async def fetch(folder: str, after: str) -> FoldersSummed:
            page: FoldersSummed = await self._send(SumFolders(folder, after, request.at_ms))
            return page

        totals: list[FolderTotal] = []
        is_stale = False
        for folder in folders:
            async for page in pages_after(partial(fetch, folder)):
                totals += [replace(total, folder=_step(request.folder, folder)) for total in page.totals]
                is_stale = is_stale or page.stale
        return FoldersSummed(totals, "", is_stale)  # the caller adds up the totals of one folder


def _empty_folder(folder: str, page: KeyPage, *, is_full: bool, as_names: bool) -> KeyPage:
    """Return `page` with a made-up entry for `folder`, so that the operator sees where it may store files."""
    key = folder + FOLDER_PART
    page = replace(page, after=key if is_full else "")
    if as_names:
        return replace(page, names=key)
    return replace(page, entries=[KeyEntry(key, 0, size=0, mtime_ns=0, mode=0, stored_ms=0, chunks=0)])


def _step(prefix: str, folder: str) -> str:
    """Return the folder on the way to `folder` that a listing of `prefix` shows."""
    return "/".join(folder.split("/")[: prefix.count("/") + 1]) + "/"
