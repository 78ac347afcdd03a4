"""Compare the files of a local directory with their stored versions by content hash (`dfs-core check`)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

import msgspec

from dfs_core.client.api.client import Client
from dfs_core.client.concurrent_work import PER_FILE_ERRORS, run_concurrently
from dfs_core.client.connections.connection import reconnecting
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.sqlite_files import database_key, has_database_size, is_database, live_journals
from dfs_core.client.transfers.download_target import has_content
from dfs_core.client.tree import Problem, Root, Walked
from dfs_core.client.units.git.names import GitFileRole, has_role, is_transient
from dfs_core.client.units.sqlite.stored_journals import stored_side_files
from dfs_core.errors import IntegrityError
from dfs_core.sync.batch_listing_and_hashing import has_stored_content
from dfs_core.sync.change_detection import ContentMatch, compare, newer_side
from dfs_core.sync.comparison_policy import CHECK, SymlinkPolicy
from dfs_core.sync.excluded_paths import path_of
from dfs_core.sync.merge_join import Pair, unreadable_below
from dfs_core.sync.name_mapping import find_folder
from dfs_core.sync.omissions import failures, own_data_note, special_file_notes
from dfs_core.sync.tree_diff import TreeDiff, merge_remapped
from dfs_core.sync.upload_exclusions import UploadExclusions
from dfs_core.sync.watchers import FullWatcher

if TYPE_CHECKING:
    from dfs_core.sync.state.stat_cache import StatCache

_UNREADABLE = (
    "the stored version cannot be read, because some of its chunks are lost or only on offline nodes. "
    "Keep this file, and store it again"
)


class Mismatch(msgspec.Struct, frozen=True):
    """A file that differs between the local directory and the cluster, or exists on only one side."""

    kind: str  # "added" (only local), "removed" (only in the cluster) or "changed"
    key: str
    path: str  # empty if the file is only in the cluster
    newer: str = ""  # for a changed file, the side with the later mtime (see `newer_side`)


class CheckWatcher(Protocol):
    """Callbacks that receive the results of `check_folder`. They run in the event loop and must not block.

    An optional method `noted(path, text)` receives the `omissions`.
    """

    def same(self, found: Found) -> None: ...
    def differs(self, difference: Mismatch) -> None: ...
    def failed(self, problem: Problem) -> None: ...


def _has_journal(found: Found) -> bool:
    return has_database_size(found.facts.st_size) and bool(live_journals(Path(found.path)))


def _is_never_stored(path: str) -> bool:
    """Return whether `path` is the side file of a database or a lock of git. Does blocking I/O."""
    return bool((main := database_key(path)) and is_database(main)) or is_transient(path)


async def _is_surplus_object(root: Root, key: str) -> bool:
    """Return whether `key` is an object of a local git directory. Even a deleting sync keeps those until a repack."""
    return "/objects/" in key and await asyncio.to_thread(has_role, path_of(root, key), GitFileRole.OBJECT)


async def _storable(exclusions: UploadExclusions, files: list[Found], watcher: FullWatcher[CheckWatcher]) -> set[str]:
    """Return the paths of those `files` that `store -r` would not keep excluded, and report why it would."""
    allowed = await asyncio.to_thread(list, exclusions.filter(files, writes=False))
    for path, text in exclusions.notices.items():
        watcher.noted(path, text)
    for one in allowed:
        if isinstance(one, Problem):
            watcher.failed(one)
    return {one.path for one in allowed if isinstance(one, Found)}


@reconnecting
async def check_folder(
    client: Client,
    root: Root,
    watcher: CheckWatcher,
    how: Walked = Walked(),  # noqa: B008 - immutable
    *,
    stat_cache: StatCache | None = None,
) -> None:
    """Read the files below `root` and compare their hashes with those of the stored versions.

    A file is not read if `stat_cache` shows that it has not changed since it was last uploaded or compared. Permissions
    and mtimes are not compared. Every file is reported to `watcher`; a matching file is reported under the key that it
    has in the cluster. A file fails if the cluster knows that its stored version cannot be read.
    Raises NoMajority if no leader confirms the key listing.
    """
    with confirmed_reads():
        root = root._replace(key=(await find_folder(client, root.key))[0])
        unreadable = await unreadable_below(client, f"{root.key}/")
    links = SymlinkPolicy.KEEP if how.keep_links else CHECK.links

    def classify(pair: Pair) -> tuple[Pair, bool] | None:
        """Return `pair`, and whether the stat cache proves that its local file matches its stored version.

        Returns None for a directory.
        """
        key, found, entry = pair
        if is_folder_key(key):
            return None
        known = (
            stat_cache.lookup(key, found.path, found.facts) if stat_cache is not None and found is not None else None
        )
        is_same = found is not None and entry is not None and compare(found, entry, known) is ContentMatch.SURE
        return pair, is_same and found is not None and not _has_journal(found)

    scan = TreeDiff(client, root, classify, how, links, hashes=True)

    async def pairs() -> AsyncIterator[Pair]:
        one_sided: list[Pair] = []
        async for batch in scan:
            for pair, is_same in batch:
                if pair.found is None or pair.entry is None:
                    one_sided.append(pair)
                elif is_same and pair.entry.key not in unreadable:
                    watcher.same(pair.found)
                else:
                    yield pair
        merged = (await merge_remapped(one_sided, root, [problem.key for problem in scan.problems]))[0]
        added = [pair.found for pair in merged if pair.found is not None and pair.entry is None]
        exclusions = await UploadExclusions.load(client, root, how)
        exclusions.excluded += scan.excluded
        storable = await _storable(exclusions, added, FullWatcher(watcher))
        for pair in merged:
            if pair.found is None or pair.entry is not None or pair.found.path in storable:
                yield pair

    async def check(pair: Pair) -> None:
        key, found, entry = pair
        if found is None:
            if not await _is_surplus_object(root, key):
                watcher.differs(Mismatch("removed", key, ""))
        elif entry is None:
            if not await asyncio.to_thread(_is_never_stored, found.path):
                watcher.differs(Mismatch("added", key, found.path))
        elif entry.key in unreadable:
            watcher.failed(Problem(found.path, IntegrityError(_UNREADABLE)))
        else:
            same = compare(found, entry, reads=CHECK.reads)
            try:
                is_same = same is not ContentMatch.NO and await has_stored_content(client, found, entry, stat_cache)
                if has_database_size(found.facts.st_size) and await asyncio.to_thread(_has_journal, found):
                    is_raw = is_same and await stored_side_files(client, key)  # as an earlier release has stored it
                    is_same = bool(is_raw) or await asyncio.to_thread(has_content, Path(found.path), entry)
                if is_same:
                    watcher.same(found._replace(key=key))
                else:
                    watcher.differs(Mismatch("changed", key, found.path, newer_side(found, entry)))
            except PER_FILE_ERRORS as error:
                watcher.failed(Problem(found.path, error))

    with disk.confined_to(root.path), confirmed_reads():
        await run_concurrently(pairs(), check)
    _report_walk(scan, FullWatcher(watcher))


def _report_walk(scan: TreeDiff[Any], watcher: FullWatcher[CheckWatcher]) -> None:
    for problem in failures(scan.problems):
        watcher.failed(problem)
    notes = [*map(own_data_note, scan.left_out), *special_file_notes(scan.problems), *scan.followed.notes()]
    for note in notes:
        watcher.noted(*note)
