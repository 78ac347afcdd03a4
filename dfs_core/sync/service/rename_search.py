"""Find out whether the cluster's folder of a synced folder was renamed, and what its new name is.

The cluster has no folders, only keys. A folder therefore counts as renamed if its synced files have left it, and most
of them have the same path in one new folder. The history names that folder after a move. After a copy and a deletion,
as S3 clients rename, it is found by the names and contents of some files. This module changes nothing.

Emptying an inbox or archiving a folder is no rename, and following would merge the directory with other files. So a
folder that had files before does not count, and neither does a deletion that a user has confirmed.

An operator that is limited to folders sees only that files have left its folders. That counts as a rename to
OTHER_FOLDER, because a limit must not turn a rename into a deletion.
"""

from __future__ import annotations

import asyncio
import contextlib
import statistics
from collections import Counter
from collections.abc import Collection, Sequence
from functools import partial
from typing import NamedTuple

from dfs_core.client.api.client import Client
from dfs_core.client.api.version_notes import CONFIRMED_DELETIONS
from dfs_core.client.connections.paged_listing import pages, pages_after
from dfs_core.client.filename_key_mapping import is_below, is_folder_key
from dfs_core.client.operations.restore import removed_below
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import KeyNotFound, NotAllowed
from dfs_core.model.folder_records import DAY_MS
from dfs_core.model.ids import to_nfc
from dfs_core.model.members.folder_limit import ELSEWHERE, OTHER_FOLDER
from dfs_core.sync.delete_confirmation import keys_digest
from dfs_core.sync.name_mapping import find_folder
from dfs_core.sync.state.sync_base import SyncBase

QUIET_S = 10.0  # a move of one file after the other has ended if the folder loses none for this long
_SERIES_GAP_MS = 2 * QUIET_S * 1000  # a sync looks for quiet only every QUIET_S
_PRESENT_MAX = 500  # with more synced files under the old name, the listing ends: the folder is still there
_LEFTOVER_SHARE = 0.1  # a move may leave files behind, such as those that the moving machine excludes
_FEW_FILES = 2  # if so few leave a folder that keeps its folder entry, they were merely taken out of it
_SAMPLE_SIZE = 15
_SEARCHES_MAX = 3  # each reads all names of the cluster
_CANDIDATES_MAX = 20
_VERSIONS_COMPARED = 10


class Rename(NamedTuple):
    """A rename of a synced folder's key prefix to `target`."""

    target: str
    id: str  # stays if more files are moved into `target`, but not if a new folder gets that name
    gone: list[str]  # the synced files that the old name no longer has
    unmoved: list[str]  # the keys whose synced state did not get to `target`


class _Synced(NamedTuple):
    version: int
    hash: str
    size: int


class _Arrival(NamedTuple):
    """The folder that has the missing files, or "", and the number of the first version known to have brought one."""

    folder: str = ""
    began: int = 0


class RenameSearch:
    """The search for the new name of the key prefix `key`. It remembers results, so that a repetition is cheap."""

    def __init__(self, client: Client, key: str) -> None:
        self._client, self._key = client, key
        self._searched = ""  # the digest of the missing files of the last search
        self._copy = _Arrival()  # its result

    async def find(self, sync_base: SyncBase) -> Rename | None:
        """Return the rename that has happened since the last sync, or None."""
        present = await self._present(sync_base)
        if present is None:
            return None
        synced = await asyncio.to_thread(self._synced, sync_base)
        files = {key for key in synced if not is_folder_key(key)} or set(synced)
        gone = {key: synced[key] for key in sorted(files - present.keys())}
        if not _may_be_most(gone, [synced[key].version for key in files - gone.keys()]):
            return None
        removed = {one.key: one async for one in removed_below(self._client, self._key, renamed=True)}
        tombstones = [removed[key] for key in gone if key in removed]
        # What was stored under the old name during or after the move is no sign that the folder is still there.
        series = _main_series(tombstones)
        synced_meanwhile = sum(synced[key].version in series for key in files - gone.keys())
        if 2 * len(gone) <= len(files) - synced_meanwhile:
            return None
        older = {key for key, version in present.items() if version < series.start}
        unchanged = {key for key, version in present.items() if key in synced and version == synced[key].version}
        if self._has_stayed(older if tombstones else unchanged, gone):
            return None
        moved_at = statistics.median_low(one.version for one in tombstones) if tombstones else 0
        unmoved = unchanged.union(key for key, version in present.items() if version < moved_at)
        # Files that the operator can see in a renamed folder were not removed before the others left.
        unseen = [one for one in tombstones if one.renamed_to == ELSEWHERE or not self._has_kept_path(one)]
        if (left_at := _left_own_folders(unseen, len(gone))) is not None:
            return Rename(OTHER_FOLDER, f"{left_at} {OTHER_FOLDER}", list(gone), sorted(unmoved))
        try:
            target, began = await self._moved_to(tombstones, len(gone))
            if not target and not await self._were_deleted(gone):
                target, began = await self._copied_to(gone)
                unmoved.update(key for key, one in gone.items() if one.version > began)  # the copy may lack these
            if not target or await self._had_other_files(target, began, synced.keys() | removed.keys()):
                return None
        except NotAllowed:  # the files are in one of the operator's folders, but their new folder is above that one
            return None
        oldest = min((one.version for one in (await self._client.page_keys(f"{target}/")).entries), default=0)
        return Rename(target, f"{oldest} {target}", list(gone), sorted(unmoved))

    async def has_left_for_other_folder(self, history: Sequence[KeyEntry], *, may_search: bool) -> bool:
        """Return whether the removed file with this `history` has the same path in another folder now.

        Without `may_search`, only a move counts, and no copy. For a limited operator, a doubt counts too.
        """
        removal = history[0]
        if removal.renamed_to:
            return removal.renamed_to == ELSEWHERE or bool(self._folder_of(removal.renamed_to, removal.key))
        if self._client.is_limited:  # it cannot search the other folders, so a copy may be there
            return True
        if not may_search:
            return False
        found = await self._client.page_found(removal.key[len(self._key) :])
        copies = [one.key for one in found.entries if self._folder_of(one.key, removal.key)]
        return any([await self._arrival(history, key) for key in copies[:_CANDIDATES_MAX]])

    async def history(self, key: str) -> list[KeyEntry]:
        """Return the newest versions and removals of `key`, newest first. A limit to folders may hide them all."""
        with contextlib.suppress(KeyNotFound, NotAllowed):
            page = await self._client.page_history(key, limit=_VERSIONS_COMPARED, hashes=True, latest_keys=True)
            return page.entries
        return []

    async def _present(self, sync_base: SyncBase) -> dict[str, int] | None:
        """Return the current versions of the synced keys, or None if they are many or no leader confirms them."""
        present: dict[str, int] = {}
        async for page in pages(self._client, f"{self._key}/"):
            known = await asyncio.to_thread(sync_base.versions, [one.key for one in page.entries])
            present |= {one.key: one.version for one in page.entries if one.key in known}
            if page.stale or sum(not is_folder_key(key) for key in present) > _PRESENT_MAX:
                return None
        return present

    def _synced(self, sync_base: SyncBase) -> dict[str, _Synced]:
        rows = sync_base.below(self._key)
        return {key: _Synced(row.version, row.hash, row.size) for key, row in rows if row.version > 0}

    def _has_stayed(self, left: Collection[str], gone: Collection[str]) -> bool:
        """Return whether the keys that are `left` show that only a part of the folder was taken out."""
        files = sum(not is_folder_key(key) for key in left)
        if not files:
            return bool(left) and len(gone) <= _FEW_FILES
        names = {key[len(self._key) :].split("/")[1] for key in gone}
        return len(names) == 1 or files > _LEFTOVER_SHARE * len(gone)

    def _folder_of(self, new: str, old: str) -> str:
        """Return the other folder in which the key `new` has the path that `old` has in this one, or ""."""
        path = old[len(self._key) :]
        folder = "/".join(new.split("/")[: -path.count("/")])
        is_nested = is_below(f"{folder}/", self._key) or is_below(self._key, folder)
        return folder if not is_nested and to_nfc(new[len(folder) :]) == to_nfc(path) else ""

    def _has_kept_path(self, tombstone: KeyEntry) -> bool:
        return bool(tombstone.renamed_to and self._folder_of(tombstone.renamed_to, tombstone.key))

    async def _were_deleted(self, gone: dict[str, _Synced]) -> bool:
        """Return whether the deletion of these files needs no question, so that copies of them mean nothing."""
        if len(gone) <= _FEW_FILES:
            return True
        confirmed = await CONFIRMED_DELETIONS.find(self._client, {key: one.version for key, one in gone.items()})
        return 2 * len(confirmed) > len(gone)

    async def _had_other_files(self, target: str, began: int, own: Collection[str]) -> bool:
        """Return whether `target` has a file from before the version `began` that is none of the keys `own`."""
        async for page in pages(self._client, f"{target}/"):
            earlier = (one.key for one in page.entries if one.version < began and not is_folder_key(one.key))
            if any(self._key + key[len(target) :] not in own for key in earlier):
                return True
        return False

    async def _moved_to(self, tombstones: Sequence[KeyEntry], count: int) -> _Arrival:
        """Return the existing folder to which the history leads for most of `count` missing files."""
        folders = {one.version: self._folder_of(one.renamed_to, one.key) for one in tombstones if one.renamed_to}
        for target, _ in Counter(filter(None, folders.values())).most_common(1):
            began = min(version for version, folder in folders.items() if folder == target)
            arrived = sum(is_below(one.renamed_to, target) for one in tombstones)
            removed_earlier = sum(one.version < began for one in tombstones)
            if 2 * arrived > count - removed_earlier and (await find_folder(self._client, target))[1]:
                return _Arrival(target, began)
        return _Arrival()

    async def _copied_to(self, gone: dict[str, _Synced]) -> _Arrival:
        """Return the folder to which most of the files in `gone` were copied last before their removal."""
        keys = [key for key, one in gone.items() if one.size] or [key for key in gone if not is_folder_key(key)]
        sample = keys[:: len(keys) // _SAMPLE_SIZE + 1]
        digest, known = await asyncio.to_thread(keys_digest, [*gone, str(max(gone.values()))]), self._copy.folder
        if digest == self._searched and (not known or (await find_folder(self._client, known))[1]):
            return self._copy
        histories = {key: await self.history(key) or [_expired(key, gone[key])] for key in sample}
        copies = []
        for folder in await self._folders_with_paths_of(sample):
            versions = [await self._arrival(histories[key], folder + key[len(self._key) :]) for key in sample]
            arrived = [version for version in versions if version]
            if 2 * len(arrived) > len(sample):
                copies.append(_Arrival(folder, min(arrived)))
        self._searched, self._copy = digest, max(copies, key=lambda copy: copy.began, default=_Arrival())
        return self._copy

    async def _folders_with_paths_of(self, keys: Sequence[str]) -> list[str]:
        """Return the folders that have the paths of some of `keys`: those with the most, and then the newest."""
        votes, newest = Counter[str](), Counter[str]()
        for key in keys[:: len(keys) // _SEARCHES_MAX + 1]:
            async for page in pages_after(partial(self._client.page_found, key[len(self._key) :])):
                for entry in page.entries:
                    if folder := self._folder_of(entry.key, key):
                        votes[folder] += 1
                        newest[folder] = max(newest[folder], entry.version)
        return sorted(votes, key=lambda folder: (-votes[folder], -newest[folder]))[:_CANDIDATES_MAX]

    async def _arrival(self, history: Sequence[KeyEntry], key: str) -> int:
        """Return the version with which the removed file with this `history` came to `key`, or 0 if it did not.

        A copy that was made more than a day before the removal is a backup.
        """
        last = next((one for one in history if not one.removed), None)
        earliest_ms = history[0].stored_ms - DAY_MS
        if last is None:
            return 0
        later = [one for one in await self.history(key) if one.version > last.version and one.stored_ms >= earliest_ms]
        return next((one.version for one in later if _may_be_copy(one, last)), 0)


def _may_be_copy(entry: KeyEntry, original: KeyEntry) -> bool:
    """Compare two contents. A limited operator sees only the size of a version that has left its folders."""
    if any(not one.hash and one.renamed_to == ELSEWHERE for one in (entry, original)):
        return not entry.removed and entry.size == original.size
    return bool(original.hash) and entry.hash == original.hash


def _may_be_most(gone: dict[str, _Synced], staying: Collection[int]) -> bool:
    """Return whether more files may be `gone` than have stayed, without those that were synced during their move.

    `staying` has the synced versions of the other files. This test saves listing the removed keys.
    """
    if len(gone) <= _FEW_FILES:
        return len(gone) > len(staying)
    typical = statistics.median_low(one.version for one in gone.values())
    return len(gone) > sum(version < typical for version in staying)


def _main_series(tombstones: Collection[KeyEntry]) -> range:
    """Return the version numbers from the first to the last removal that no pause separates from the middle one."""
    if not tombstones:
        return range(0)
    ordered = sorted(tombstones, key=lambda one: one.version)
    first = last = (len(ordered) - 1) // 2
    while first > 0 and ordered[first].stored_ms - ordered[first - 1].stored_ms <= _SERIES_GAP_MS:
        first -= 1
    while last + 1 < len(ordered) and ordered[last + 1].stored_ms - ordered[last].stored_ms <= _SERIES_GAP_MS:
        last += 1
    return range(ordered[first].version, ordered[last].version + 1)


def _left_own_folders(tombstones: Sequence[KeyEntry], count: int) -> int | None:
    """Return the number of the first move if most of `count` missing files have left the operator's folders."""
    moves = [one.version for one in tombstones if one.renamed_to == ELSEWHERE]
    removed_earlier = sum(one.version < min(moves, default=0) for one in tombstones)
    return min(moves) if moves and 2 * len(moves) > count - removed_earlier else None


def _expired(key: str, synced: _Synced) -> KeyEntry:
    """Return a stand-in for the history of a key that was purged, or removed longer ago than the history lasts."""
    return KeyEntry(key, synced.version, synced.size, mtime_ns=0, mode=0, stored_ms=0, chunks=0, hash=synced.hash)
