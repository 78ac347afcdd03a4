"""Restore deleted files and folders for one access key. `client/operations` decides what returns, and in which order.

A deleted file that the key may not see counts as missing. If it may not write one of the others, nothing changes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from dfs_core.client import KeyEntry
from dfs_core.client.filename_key_mapping import is_folder_key, to_nfc
from dfs_core.client.operations.execution import gather_each
from dfs_core.client.operations.restore_plan import RestorePlan, plan_tombstones, plan_undeletion, plan_versions
from dfs_core.client.operations.warning_types import LeftOut
from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.errors import drive_error
from dfs_core.gateway.drive.history import History
from dfs_core.gateway.drive.paths import parent_of
from dfs_core.gateway.s3.quotas import disclose

_NOT_DELETED = "Something else has the name now, or it is no longer among the deleted files."


class RestoreCounts(NamedTuple):
    """How many `files` and `folders` returned, were `left_out` as harmful, or `failed` for a `reason`."""

    files: int
    folders: int
    left_out: int
    failed: int
    reason: str


class Undeletion:
    def __init__(self, request: DriveRequest, after: int) -> None:
        """Folders get back only what was deleted after the cluster's version number `after`."""
        self._request = request
        self._files = request.files
        self._permissions = request.permissions
        self._history = History(request.files)
        self._after = after

    async def restore(self, paths: Sequence[str]) -> RestoreCounts:
        """Restore the files and folders of a selection. A file that is selected alone is never left out."""
        named = await gather_each([path for path in paths if not path.endswith("/")], self._tombstone)
        tombstones = [one for one in named if one]
        if len(paths) == 1:
            plan = await plan_versions(self._files.client, {one.key: 0 for one in tombstones})
        else:
            plan = await plan_tombstones(self._files.client, tombstones)
        for folder in (path[:-1] for path in paths if path.endswith("/")):
            for prefix in await self._files.listable_prefixes(folder):
                plan.include(await self._plan_below(prefix))
        await self._authorize(plan)
        outcome = await self._files.execute(plan)
        if not outcome.effects:
            outcome.raise_first_error()
        folders = sum(is_folder_key(effect.key) for effect in outcome.effects)
        left_out = sum(isinstance(one, LeftOut) and one.reason != "renamed" for one in plan.warnings)
        failed = named.count(None) + len(plan.keys) - len(outcome.effects)
        if outcome.errors:
            await disclose(outcome.errors[0], self._permissions.may_list_folder)
        reason = drive_error(outcome.errors[0]).text if outcome.errors else _NOT_DELETED
        return RestoreCounts(len(outcome.effects) - folders, folders, left_out, failed, reason if failed else "")

    async def _tombstone(self, path: str) -> KeyEntry | None:
        """Return the tombstone of the deleted file `path`, or None if there is none that could return."""
        await self._permissions.require("PUT", path)
        versions = [last async for _, last in self._history.deletions(path) if to_nfc(last.key) == to_nfc(path)]
        if versions and await self._history.may_see(versions[0]) and not await self._files.folder(path):
            return (await self._files.client.page_history(versions[0].key, limit=1)).entries[0]
        return None

    async def _plan_below(self, prefix: str) -> RestorePlan:
        # A tombstone alone is not enough: the version before it may be that of a file which was moved away.
        deletions = self._history.deletions(prefix)
        visible = {last.key async for _, last in deletions if await self._history.may_see_deleted(last, prefix)}

        async def is_wanted(tombstone: KeyEntry) -> bool:
            key = tombstone.key
            if tombstone.version <= self._after or not to_nfc(key).startswith(to_nfc(prefix)):
                return False
            if tombstone.renamed_to:  # never restored, but it tells the plan which folders were renamed
                return True
            if is_folder_key(key):
                return await self._permissions.may("GET", key) and await self._permissions.may("DELETE", key)
            return key in visible

        return await plan_undeletion(self._files.client, parent_of(prefix), is_wanted=is_wanted)

    async def _authorize(self, plan: RestorePlan) -> None:
        for key in plan.keys:
            await self._permissions.require("PUT", key)
        for bucket in {key.partition("/")[0] for key in plan.keys}:
            await self._files.buckets.get(bucket)  # a file would bring its removed top-level folder back
        await self._request.check(None, *plan.keys)
