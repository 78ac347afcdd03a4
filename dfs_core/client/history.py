"""The calls of `Client` for earlier versions of keys and earlier states of folders."""

from __future__ import annotations

import contextlib
import time
from abc import abstractmethod
from collections.abc import AsyncGenerator
from typing import TYPE_CHECKING

import msgspec

from dfs_core.client import upload
from dfs_core.client.connection import Calls
from dfs_core.client.filenames import is_folder_key
from dfs_core.encoding import admin_messages as messages
from dfs_core.encoding.control_messages import (
    CopyKey,
    FileStored,
    GetHistory,
    GetSettings,
    KeyEntry,
    SettingsListed,
    VersionPage,
)
from dfs_core.errors import InvalidInput, NotFound
from dfs_core.model.ids import check_key, spellings

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.encoding.admin_messages import ChangesListed, KeyChange

PAST = 3  # the first version of the protocol in which nodes list earlier moments


class HistoryCalls(Calls):
    """Calls for the past."""

    # -- earlier versions

    async def page_history(self, key: str, before: int = 0, limit: int = 1000, hashes: bool = False) -> VersionPage:
        """Up to `limit` versions of a key with numbers below `before`, newest first. KeyNotFound: there is none.

        `hashes`: include hashes and attributes.
        """
        request = GetHistory(key, before, limit, hashes)
        return await self._call(request, VersionPage)

    async def history(self, key: str) -> AsyncGenerator[KeyEntry, None]:
        """All stored versions of a key, newest first, including removals."""
        before = 0
        while True:
            page = await self.page_history(key, before)
            for entry in page.entries:
                yield entry
            if not page.before:
                return
            before = page.before

    async def version_at(self, key: str, at: datetime) -> KeyEntry:
        """The version of a key that was current at a moment. NotFound: it did not exist then, or the version expired.

        The moment counts by the clocks of the nodes that stored the versions (`KeyEntry.stored_ms`).
        """
        at_ms = wall_ms(at)
        async with contextlib.aclosing(self.history(key)) as entries:
            async for entry in entries:
                if entry.stored_ms <= at_ms:
                    if entry.removed:
                        break
                    return entry
        raise NotFound(
            f"{key!r} did not exist on {at.astimezone():%Y-%m-%d at %H:%M:%S}, or its version of that time has"
            " expired; 'dfs-core history' lists the versions"
        )

    async def page_changes(
        self,
        prefix: str,
        since: datetime,
        until: datetime | None = None,
        after: str = "",
        limit: int = 1000,
        folders: bool = False,
    ) -> ChangesListed:
        """Up to `limit` keys that start with `prefix`, follow `after`, and differ between two moments.

        `until` None: the present. `folders`: as in `page_keys`. Refused: the node is too old.
        """
        request = messages.ListChanges(prefix, wall_ms(since), wall_ms(until), after, limit)
        page = await self._call(request, messages.ChangesListed, protocol=PAST)
        return page if folders else msgspec.structs.replace(page, changes=[*filter(_is_file, page.changes)])

    async def changes(
        self, prefix: str, since: datetime, until: datetime | None = None, *, folders: bool = False
    ) -> AsyncGenerator[KeyChange, None]:
        """All keys that start with `prefix` and differ between two moments. Arguments as for `page_changes`."""
        page = await self.page_changes(prefix, since, until, folders=folders)
        while True:
            for change in page.changes:
                yield change
            if not page.after:
                return
            page = await self.page_changes(prefix, since, until, page.after, folders=folders)

    async def kept_since(self) -> datetime:
        """Since when every state of every folder is kept; of earlier moments, files may be missing.

        The settings `history_ms` and `removed_ms` decide this.
        """
        from datetime import UTC, datetime  # `ls` needs no dates

        listed = await self._call(GetSettings(), SettingsListed)
        kept_ms = min(setting.value for setting in listed.settings if setting.name in ("history_ms", "removed_ms"))
        return datetime.fromtimestamp(max(0.0, time.time() - kept_ms / 1000), UTC)

    async def restore(self, key: str, version: int = 0, *, at: datetime | None = None) -> FileStored:
        """Make an older version of a key current again, as a new version. No chunk is sent.

        `at`: the version that was current at that moment. Without it and `version`, a removal is undone; InvalidInput:
        the key is not removed. KeyNotFound, VersionNotFound, NotFound: the version was deleted.
        """
        if len(spellings(key)) > 1:  # the store may have it in the other Unicode normal form
            key = (await self.page_history(key, limit=1)).entries[0].key
        version = await self._version(key, version, at) or await self._before_removal(key)
        return await self._copy(CopyKey(key, check_key(key), False, version, upload.new_store_id()))

    async def _before_removal(self, key: str) -> int:
        removed = False
        async with contextlib.aclosing(self.history(key)) as entries:
            async for entry in entries:
                if not entry.removed:
                    if removed:
                        return entry.version
                    raise InvalidInput(f"{key!r} is not removed; name a version ('dfs-core history' lists them)")
                removed = True
        raise NotFound(f"nothing is left of {key!r} but its removal")

    @abstractmethod
    async def _copy(self, request: CopyKey) -> FileStored: ...

    async def _version(self, name: str, version: int, at: datetime | None) -> int:
        """The number of the version that a caller means, by its number or by a moment; 0: the current one."""
        if at is None:
            return version
        if version:
            raise InvalidInput("name either a version or a moment")
        return (await self.version_at(name, at)).version


def _is_file(change: KeyChange) -> bool:
    entry = change.before or change.now
    return entry is None or not is_folder_key(entry.key)


def wall_ms(moment: datetime | None) -> int:
    """The moment as `KeyEntry.stored_ms`, at least 1; 0 for None."""
    return 0 if moment is None else max(1, round(moment.timestamp() * 1000))
