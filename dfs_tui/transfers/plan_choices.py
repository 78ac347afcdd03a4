"""Decide what an upload does with each file that the client has found, by the plan and the job's history."""

from __future__ import annotations

import asyncio
import os
from contextlib import AbstractAsyncContextManager
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.filename_key_mapping import file_name, is_folder_key
from dfs_tui.transfers.upload_history import NOT_OWN, UploadHistory
from dfs_tui.transfers.upload_plan import Conflict
from dfs_tui.widgets.path_completion import numbered

if TYPE_CHECKING:
    from dfs_core.client import Found, KeyEntry
    from dfs_core.sync.folder_uploader import Turn
    from dfs_tui.transfers.state import UploadRequest


class PendingFile(NamedTuple):
    """A file that may be written. `replaces_version` is 0 if its key is new."""

    size_bytes: int
    replaces_version: int


class PlanChoices:
    """The `UploadChoices` of a job."""

    def __init__(self, request: UploadRequest, history: UploadHistory, turn: Turn) -> None:
        self._plan, self._history, self._turn = request.plan, history, turn
        self._expected = request.expected
        self._renamed = {file.path: file.key for file in request.plan.renamed}
        self._promised = set(self._renamed.values())
        self.is_repeated = False  # whether an attempt has gone before, so that others may have changed its keys
        self.pending: dict[str, PendingFile] = {}  # by key, until the caller has the outcome

    @property
    def is_conditional(self) -> bool:
        return self.is_repeated or self._plan.keeps_existing or bool(self._expected)

    def turn(self, size_bytes: int) -> AbstractAsyncContextManager[None]:
        return self._turn(size_bytes)

    async def key_for(self, found: Found, current: KeyEntry | None) -> str:
        plan, key = self._plan, found.key
        is_kept = plan.keeps_existing and self._is_foreign(key, current)
        if is_folder_key(key):
            return "" if is_kept else key
        if not plan.wants(found.path):
            return ""
        if found.path in self._renamed:
            return self._renamed[found.path]
        if not is_kept:
            return key
        return await self._numbered_key(found) if plan.conflict is Conflict.RENAME else ""

    def _is_foreign(self, key: str, current: KeyEntry | None) -> bool:
        """Return whether `key` exists or has existed, and the job has not stored it."""
        return not self._history.has_stored(key) and (current is not None or self._history.has_existed(key))

    async def _numbered_key(self, found: Found) -> str:
        """Return the first numbered key that is free, or that an earlier attempt has given to `found`."""
        keys = islice(numbered(found.key), 1, None)
        while True:
            key = next(keys)
            is_taken = self._is_foreign(key, None) or key in self._plan.keys
            sibling = f"{found.path.rpartition('/')[0]}/{file_name(key.rpartition('/')[2])}"
            if not is_taken and not await asyncio.to_thread(os.path.lexists, sibling):
                return key

    def is_taken(self, key: str, current: KeyEntry | None) -> bool:
        if current is None or self._history.has_stored(key) or key in self._promised:
            return False
        self._history.versions[key] = NOT_OWN
        return True

    def may_write(self, found: Found, current: KeyEntry | None) -> bool:
        history = self._history
        if self.is_repeated and history.is_changed_by_others(found.key, current):
            return False
        version = 0 if current is None else current.version
        expected = 0 if self._plan.keeps_existing else self._expected.get(found.key, version)
        if version != expected and not (current is not None and history.is_own(current)):
            return False
        self.pending[found.key] = PendingFile(found.facts.st_size, version)
        return True

    def renews(self, key: str) -> bool:
        return self._plan.conflict is Conflict.VERSION and not self._history.has_stored(key)

    def version_to_replace(self, key: str) -> int:
        """Return the version that the pending upload of `key` replaces, or 0."""
        return self.pending[key].replaces_version if key in self.pending else 0
