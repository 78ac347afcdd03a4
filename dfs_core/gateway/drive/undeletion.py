"""Restore deleted files and folders for one access key. `client/operations` decides what returns, and in which order.

A folder gets back its latest deletion, so that it is as the user last saw it. A deleted file that the key may not see
counts as missing. If the key may not write one of the others, nothing changes.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import filterfalse

from dfs_core.client import KeyEntry
from dfs_core.client.filename_key_mapping import folders_above, is_folder_key, to_nfc
from dfs_core.client.operations.execution import gather_each
from dfs_core.client.operations.journal_files import newest_versions
from dfs_core.client.operations.repository_files import DELETION_PAUSE_MS
from dfs_core.client.operations.restore import removed_below
from dfs_core.client.operations.restore_plan import KeyRestore, RestorePlan, plan_tombstones, plan_versions
from dfs_core.client.operations.warning_types import LeftOut
from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.errors import is_failed_condition
from dfs_core.gateway.drive.history import History
from dfs_core.gateway.drive.paths import is_shown, parent_of


@dataclass
class Restored:
    """The `files` and `folders` that return at one selected path, and the files that are `left_out` as harmful.

    A folder gets back what was deleted after the cluster's version number `after`. `earlier` counts its other files.
    """

    files: int = 0
    folders: int = 0
    left_out: list[str] = field(default_factory=list)
    after: int = 0
    earlier: int = 0


class Undeletion:
    def __init__(self, request: DriveRequest, after: int | None, *, is_undo: bool) -> None:
        """With `after`, folders get back all that was deleted after that version number, and not the latest deletion.

        With `is_undo`, the user has only just deleted the selection.
        """
        self._request = request
        self._files = request.files
        self._permissions = request.permissions
        self._history = History(request.files)
        self._after = after
        self._is_undo = is_undo

    async def restore(self, paths: Sequence[str], *, check_only: bool) -> dict[str, Restored]:
        """Restore the files and folders of a selection. A file that is selected alone is never left out.

        If a file fails, this restores the others and then raises its error, unless only its name was taken meanwhile.
        """
        results = {path: Restored() for path in paths}
        plan = await self._plan(results)
        await self._authorize(plan)
        _count([*plan.keys] if check_only else await self._execute(plan), _left_out(plan), results)
        return results

    async def _execute(self, plan: RestorePlan) -> list[str]:
        outcome = await self._files.execute(plan)
        for error in filterfalse(is_failed_condition, outcome.errors):
            raise error
        return [effect.key for effect in outcome.effects]

    async def _plan(self, results: dict[str, Restored]) -> RestorePlan:
        """Plan the restore of the paths in `results`, and fill in `after` and `earlier` of the folders."""
        named = await gather_each([path for path in results if not path.endswith("/")], self._tombstone)
        tombstones = [one for one in named if one]
        if len(results) == 1:
            plan = await plan_versions(self._files.client, {one.key: 0 for one in tombstones})
        else:
            plan = await plan_tombstones(self._files.client, tombstones)
        for path, result in results.items():
            if path.endswith("/"):
                plan.include(await self._plan_folder(path[:-1], result))
        if self._is_undo:
            for journal in _left_out(plan):
                if journal.reason == "journal" and await self._is_still_current(journal):
                    plan.keys[journal.key] = KeyRestore(0)
        return plan

    async def _tombstone(self, path: str) -> KeyEntry | None:
        """Return the tombstone of the deleted file `path`, or None if there is none that could return."""
        await self._permissions.require("PUT", path)
        versions = [last async for _, last in self._history.deletions(path) if to_nfc(last.key) == to_nfc(path)]
        if versions and await self._history.may_see(versions[0]) and not await self._files.folder(path):
            return (await self._files.client.page_history(versions[0].key, limit=1)).entries[0]
        return None

    async def _plan_folder(self, folder: str, result: Restored) -> RestorePlan:
        prefixes = await self._files.listable_prefixes(folder)
        tombstones = [one for prefix in prefixes for one in await self._tombstones_below(prefix)]
        result.after = _before_latest_deletion(tombstones) if self._after is None else self._after
        earlier = [one.key for one in tombstones if one.version <= result.after and not one.renamed_to]
        result.earlier = sum(is_shown(key) and not is_folder_key(key) for key in earlier)
        return await plan_tombstones(self._files.client, [one for one in tombstones if one.version > result.after])

    async def _tombstones_below(self, prefix: str) -> list[KeyEntry]:
        # A tombstone alone is not enough: the version before it may be that of a file which was moved away.
        deletions = self._history.deletions(prefix)
        visible = {last.key async for _, last in deletions if await self._history.may_see_deleted(last, prefix)}

        async def is_wanted(tombstone: KeyEntry) -> bool:
            key = tombstone.key
            if not to_nfc(key).startswith(to_nfc(prefix)):
                return False
            if tombstone.renamed_to:  # never restored, but it tells the plan which folders were renamed
                return True
            if is_folder_key(key):
                return await self._history.may_see_deleted_folder(key)
            return key in visible

        removed = removed_below(self._files.client, parent_of(prefix), renamed=True)
        return [one async for one in removed if await is_wanted(one)]

    async def _is_still_current(self, journal: LeftOut) -> bool:
        """Return whether the main file of a deleted journal was not written since, so that the journal does no harm."""
        tombstone, *_ = await newest_versions(self._files.client, journal.key)
        main = await newest_versions(self._files.client, journal.related)
        return all(one.removed or one.version < tombstone.version for one in main)

    async def _authorize(self, plan: RestorePlan) -> None:
        for key in plan.keys:
            await self._permissions.require("PUT", key)
        for bucket in {key.partition("/")[0] for key in plan.keys}:
            await self._files.buckets.get(bucket)  # a file would bring its removed top-level folder back
        await self._request.check(None, *plan.keys)


def _before_latest_deletion(tombstones: Iterable[KeyEntry]) -> int:
    """Return the version number after which the latest deletion began. Hidden files and moves alone are none."""
    has_shown = False
    later = None
    for one in sorted(tombstones, key=lambda one: -one.version):
        if later and has_shown and later.stored_ms - one.stored_ms > DELETION_PAUSE_MS:
            break
        has_shown = has_shown or (is_shown(one.key) and not one.renamed_to)
        later = one
    return later.version - 1 if later else 0


def _left_out(plan: RestorePlan) -> list[LeftOut]:
    found = [one for one in plan.warnings if isinstance(one, LeftOut)]
    return [one for one in found if one.reason != "renamed" and one.key not in plan.keys]


def _count(restored: Iterable[str], left_out: Iterable[LeftOut], results: dict[str, Restored]) -> None:
    """Add each key to the result of the selected path that it belongs to."""
    by_path = {to_nfc(path): result for path, result in results.items()}

    def result_of(key: str) -> Restored:
        paths = (key, *(f"{folder}/" for folder in (*folders_above(key), "")))
        return next(by_path[path] for path in map(to_nfc, paths) if path in by_path)

    for key in restored:
        if is_folder_key(key):
            result_of(key).folders += 1
        else:
            result_of(key).files += 1
    for one in left_out:
        result_of(one.key).left_out.append(one.key)
