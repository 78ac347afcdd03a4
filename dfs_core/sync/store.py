"""Upload directory trees and other large sets of files, skipping files that are unchanged.

`store_roots` is the public entry point, and `store_chosen` does the work. A *root* is a file or directory that the user
has named. Its files go through three stages:

1. `ChangeScanner` walks the root, compares each file with its stored version, and yields an `UploadCandidate`.
2. `UnitUploads` orders the files of SQLite databases and git directories, so that these are stored consistently.
3. `FolderUploader` uploads the candidates that differ.

Candidates flow down these stages, and reports about them flow back up through a chain of *watchers*, each of which
passes them on: uploader, `UnitUploads`, the recorders of what is stored, `_DedupWatcher`, and the caller's watcher.
`Walked` has the options of a directory walk, and its callbacks for paths that are `gone`, `left_out` or `followed`.
In the code, `found` is a local file, and `entry` is its stored version. The *stat cache* remembers which local files
equal which versions, so that unchanged files need not be read.

An error that affects one file (unreadable, changed while being read, invalid name) is reported as a `Problem`, and the
other files continue. A file that does not fit is reported too, but the run then ends with NotEnoughCopies. An error
that affects all files (no majority, no node) ends the run at once.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.api.client import Client
from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.connections.connection import reconnecting
from dfs_core.client.connections.read_scope import confirmed_if, confirmed_reads
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files import sqlite_files as sqlite
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.symlink_following import open_followed
from dfs_core.client.local_files.upload_sources import FileSource, translate_read_errors
from dfs_core.client.transfers.stored_symlinks import (
    as_stored,
    how_to_store_target,
    may_replace_symlink,
    refuse_directory_behind,
    stored_symlink,
)
from dfs_core.client.tree import Problem, Root, Walked, confined_to_roots, needs_entry, walk
from dfs_core.client.units.sqlite.sources import open_or_snapshot_blocking
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileChanged, FileUnusable
from dfs_core.model.ids import as_list
from dfs_core.sync.batch_listing_and_hashing import has_stored_content
from dfs_core.sync.change_detection import ContentMatch, KnownFile, compare, has_attributes
from dfs_core.sync.comparison_policy import STORE, FolderPolicy
from dfs_core.sync.folder_uploader import FolderUploader, UploadCandidate, no_turn
from dfs_core.sync.merge_join import FolderScan, Pair, unreadable_below
from dfs_core.sync.name_mapping import NameMapper, fetch_listing, resolve_root
from dfs_core.sync.omissions import CopiedLinks, Note, failures, special_file_notes
from dfs_core.sync.room_refusals import RoomRefusals
from dfs_core.sync.unit_uploads import UnitUploads
from dfs_core.sync.upload_choices import UploadChoices, chosen
from dfs_core.sync.watchers import FullStoreWatcher, StoreWatcher

if TYPE_CHECKING:
    from dfs_core.sync.recorded_hashes import RecordedHashes
    from dfs_core.sync.state.stat_cache import StatCache

SINGLE_LOOKUPS_MAX = 100  # up to this many single files are looked up one by one
PASSES_MAX = 3  # passes over a directory, if files are renamed during the upload
_Walk = Iterator[Found | Problem]  # what `walk` returns: it reads the disk while it is iterated


async def store_roots(
    client: Client,
    roots: Root | Iterable[Root],
    watcher: StoreWatcher,
    *,
    min_copies: int = 0,
    keep_links: bool = False,
    excluded: Excluded | None = None,
) -> None:
    """Upload every file of `roots`, several at a time.

    Unchanged files inside directories are skipped; a root that is itself a file is always uploaded. With `keep_links`,
    symlinks are stored as symlinks instead of being followed; one whose key is a symlink already is never followed.
    `excluded` selects files inside directories to skip, in addition to those that a `.dfsignore` file names. Databases
    and git directories are stored as units, which removes the keys of the journals and git files that are gone
    (`unit_uploads`).

    Each file is reported to `watcher` as stored, unchanged or failed. If you cancel the call, the files that were
    reported as stored stay in the cluster, and no other file is stored. Raises errors that affect all files, such as
    NoMajority, NotEnoughCopies or the loss of the node. If files do not fit, NotEnoughCopies is raised after the others
    are stored.
    """
    await store_chosen(
        client,
        roots,
        watcher,
        choices=None,
        min_copies=min_copies,
        keep_links=keep_links,
        excluded=excluded,
        whole_entries=True,
    )


@reconnecting
async def store_chosen(
    client: Client,
    roots: Root | Iterable[Root],
    watcher: StoreWatcher,
    choices: UploadChoices | None,
    *,
    min_copies: int = 0,
    keep_links: bool = False,
    excluded: Excluded | None = None,
    whole_entries: bool = False,
    looks_up_files: bool = False,
) -> None:
    """Upload `roots` as `store_roots` describes, with more options for the command line and the dashboard.

    `choices` lets the caller skip, rename or delay each file. A root that is a file is then skipped too if unchanged.
    Without `whole_entries`, the entries of unchanged files may lack their `attributes`, which saves the node much work.
    With `looks_up_files`, a root that is a file is reported as `replaced` too, which takes a listing.
    """
    pending_roots = as_list(roots, Root)
    directories = [root.path for root in pending_roots if root.folder]
    has_many_files = bool(directories) or len(pending_roots) > 1
    upload = _Upload(
        client=client,
        watcher=_DedupWatcher(watcher),
        directories=directories,
        walk_options=Walked(keep_links, folders=True, excluded=excluded or Excluded()),
        choices=choices,
        policy=STORE._replace(conditional_writes=choices is not None and choices.is_conditional),
        min_copies=min_copies,
        whole_entries=whole_entries,
        looks_up_files=looks_up_files,
        refusals=RoomRefusals() if has_many_files else None,
    )
    async with open_stat_cache(client, is_needed=bool(directories)) as stat_cache:
        for _ in range(PASSES_MAX):
            unsettled_paths = await upload.run_pass(pending_roots, stat_cache)
            pending_roots = [root for root in pending_roots if _contains_any(root, unsettled_paths)]
            if not pending_roots:
                break
            upload.watcher.is_repeated_pass = True
    if upload.refusals is not None:
        upload.refusals.raise_first()


class _Upload(NamedTuple):
    """What all passes of one call of `store_chosen` share."""

    client: Client
    watcher: _DedupWatcher
    directories: list[str]  # the paths of all roots that are directories
    walk_options: Walked
    choices: UploadChoices | None
    policy: FolderPolicy
    min_copies: int
    whole_entries: bool
    looks_up_files: bool
    refusals: RoomRefusals | None  # lets the run go on after a file that does not fit

    async def run_pass(self, roots: Sequence[Root], stat_cache: StatCache | None) -> list[str]:
        """Send the files of `roots` through the three stages once, and return the paths that call for another pass."""
        vanished: list[str] = []  # such a file may have been renamed to a path that the walk had already passed
        walk_options = self.walk_options._replace(gone=vanished.append)
        async with (
            _recording_single_files(self.client, self.watcher, roots) as file_recorder,
            recording_directories(self.client, file_recorder, self.directories) as recorder,
        ):
            units = _unit_uploads(self.client, recorder, roots)
            scanner = ChangeScanner(self.client, watcher=units, stat_cache=stat_cache, whole_entries=self.whole_entries)
            candidates = self._candidates(roots, walk_options, scanner, units)
            uploader = FolderUploader(
                self.client,
                watcher=units,
                policy=self.policy,
                min_copies=self.min_copies,
                turn=no_turn if self.choices is None else self.choices.turn,  # each upload waits for its turn
                stat_cache=stat_cache,
                on_vanished=vanished.append,
                refusals=self.refusals,
            )
            # Nothing is read before this call, in which stage 2 pulls candidates from stage 1 and feeds stage 3.
            with confined_to_roots(roots), confirmed_if(self.policy.conditional_writes):
                await units.run(candidates, upload=uploader.run, databases=scanner.databases)
        return vanished + units.changed  # the latter: git directories that changed during their upload

    def _candidates(
        self, roots: Sequence[Root], walk_options: Walked, scanner: ChangeScanner, units: UnitUploads
    ) -> AsyncIterator[UploadCandidate]:
        """Return the output of stage 1, with the user's choices to skip or rename existing files applied."""
        if self.choices is None and not self.looks_up_files:
            return scanner.scan_roots(roots, walk_options)
        candidates = scanner.scan_roots(roots, walk_options, compares_file_roots=True)
        if self.choices is None:
            return _as_changed(candidates, {root.path for root in roots if not root.folder})
        return chosen(self.client, candidates, self.choices, scanner, units)


async def _as_changed(candidates: AsyncIterator[UploadCandidate], paths: set[str]) -> AsyncIterator[UploadCandidate]:
    """Yield `candidates`, of which those at `paths` are uploaded even if they are unchanged."""
    async for candidate in candidates:
        yield candidate._replace(content_match=ContentMatch.NO) if candidate.found.path in paths else candidate


def _contains_any(root: Root, paths: Iterable[str]) -> bool:
    prefix = f"{root.path.rstrip('/')}/"
    return any(f"{path}/".startswith(prefix) for path in paths)


def _unit_uploads(client: Client, watcher: StoreWatcher, roots: Sequence[Root]) -> UnitUploads:
    directories = [root.path for root in roots if root.folder]
    files = [root.path for root in roots if not root.folder]
    return UnitUploads(client, watcher, directories, files)


async def files_to_store(
    client: Client, roots: Sequence[Root], watcher: StoreWatcher, *, keep_links: bool, excluded: Excluded
) -> AsyncIterator[Found]:
    """For a dry run, yield the files that `store_roots` would upload. Failures and removals go to `watcher`."""
    walk_options = Walked(keep_links, excluded=excluded)
    async with open_stat_cache(client, is_needed=any(root.folder for root in roots)) as stat_cache:
        with confined_to_roots(roots):
            scanner = ChangeScanner(client, FullStoreWatcher(watcher), stat_cache)
            candidates = scanner.scan_roots(roots, walk_options, dry_run=True)
            units = _unit_uploads(client, watcher, roots)
            async for candidate in units.without_side_files(candidates):
                try:
                    is_changed = await _would_upload(client, candidate)
                except PER_FILE_ERRORS as error:
                    watcher.failed(Problem(candidate.found.path, error))
                    continue
                if is_changed:
                    yield candidate.found
            await units.preview()


async def _would_upload(client: Client, candidate: UploadCandidate) -> bool:
    """Return whether `candidate` differs from its stored version. Raises the error of a file that cannot be read."""
    if candidate.content_match is ContentMatch.SURE:
        return False
    if candidate.content_match is ContentMatch.NO:
        await asyncio.to_thread(require_uploadable, candidate.found, candidate.opener)
        return True
    return candidate.entry is None or not await has_stored_content(client, candidate.found, candidate.entry)


async def compared_files(
    client: Client, roots: Sequence[Root], watcher: StoreWatcher, excluded: Excluded, followed: Callable[[str], None]
) -> AsyncIterator[tuple[Found, KeyEntry | None]]:
    """Yield each file and directory that `store_chosen` would consider, with its stored version. Stores nothing.

    `followed` is called with the path of each symlink that would be stored as the file that it points to.
    """
    walk_options = Walked(folders=True, excluded=excluded, followed=followed)
    with confined_to_roots(roots):
        scanner = ChangeScanner(client, FullStoreWatcher(watcher), stat_cache=None)
        candidates = scanner.scan_roots(roots, walk_options, dry_run=True, compares_file_roots=True)
        async for candidate in _unit_uploads(client, watcher, roots).without_side_files(candidates):
            yield candidate.found, candidate.entry


def require_uploadable(found: Found, opener: Callable[[Found], FileSource] | None = None) -> None:
    """For a dry run, raise the error that the upload would get when it opens the file. Does blocking I/O."""
    with translate_read_errors(found.path):
        if sqlite.has_database_size(found.facts.st_size) and sqlite.is_database(found.path):
            open_database = opener or open_or_snapshot_blocking
            open_database(found).release()
        elif stat.S_ISREG(found.facts.st_mode):
            os.close(open_followed(found.path))


class _DedupWatcher(FullStoreWatcher):
    """Drops duplicate reports, which occur when a root is walked again."""

    def __init__(self, watcher: StoreWatcher) -> None:
        super().__init__(watcher)
        self._failed: set[str] = set()
        self._notes: set[str] = set()
        self.is_repeated_pass = False

    def unchanged(self, found: Found, entry: KeyEntry) -> None:
        if not self.is_repeated_pass:
            super().unchanged(found, entry)

    def failed(self, problem: Problem) -> None:
        if problem.name not in self._failed:
            self._failed.add(problem.name)
            super().failed(problem)

    def left_out(self, path: str) -> None:
        if not self.is_repeated_pass:
            super().left_out(path)

    def noted(self, path: str, text: str) -> None:
        if text not in self._notes:
            self._notes.add(text)
            super().noted(path, text)


@contextlib.asynccontextmanager
async def open_stat_cache(client: Client, *, is_needed: bool) -> AsyncIterator[StatCache | None]:
    """Open the stat cache of the client's cluster for the duration of the block, or yield None if it is not needed.

    Callers skip it for single files, because opening it takes longer than uploading a small file.
    """
    if not is_needed:
        yield None
        return
    from dfs_core.sync.state.stat_cache import StatCache  # imported here, since other calls need no SQLite

    stat_cache = await asyncio.to_thread(StatCache, (await client.status()).cluster)
    try:
        yield stat_cache
    finally:
        await asyncio.to_thread(stat_cache.close)


def recording_directories(
    client: Client, watcher: StoreWatcher, directories: Sequence[str]
) -> contextlib.AbstractAsyncContextManager[StoreWatcher]:
    """Wrap `watcher`, so that the stored files of `directories` are recorded on this machine.

    From that record (the *sync base*), a later pass or a sync learns which files have changed since.
    """
    if not directories:
        return contextlib.nullcontext(watcher)
    from dfs_core.sync.record.transfer_base import recording_uploads  # other calls need no SQLite

    return recording_uploads(client, watcher, directories)


def _recording_single_files(
    client: Client, watcher: StoreWatcher, roots: Sequence[Root]
) -> contextlib.AbstractAsyncContextManager[StoreWatcher]:
    """Wrap `watcher`, so that each root that is a file is also recorded for the uploaded directories above it.

    After `put -r Pictures` and a `put` of one new photo in it, the next backup of Pictures would otherwise take that
    photo's version for the work of another machine.
    """
    keys = {root.key for root in roots if not root.folder and "/" in root.key}
    if not keys:
        return contextlib.nullcontext(watcher)
    from dfs_core.sync.record.enclosing_backups import recording_single_files  # other calls need no SQLite

    return recording_single_files(client, watcher, keys)


class _UploadScan(FolderScan[Pair]):
    """A `FolderScan` (which pairs local files with stored versions) with three additions for an upload.

    - A symlink that the walk has followed is passed to `as_stored`.
    - A file counts as not stored if its page of the listing was not confirmed by a leader, and so may be outdated.
    - `on_stored_journal` is called with a local file such as `a.db` if the cluster has a key such as `a.db-wal`.
    """

    def __init__(
        self,
        client: Client,
        prefix: str,
        files: _Walk,
        on_stored_journal: Callable[[Found], object],
        as_stored: Callable[[Pair], Pair],
        *,
        hashes: bool,
    ) -> None:
        super().__init__(client, prefix, files, classify=self._without_unconfirmed_entry, hashes=hashes)
        self._on_stored_journal, self._as_stored = on_stored_journal, as_stored
        self._possible_databases: list[Found] = []  # local files whose journals may still follow in the listing

    def _without_unconfirmed_entry(self, pair: Pair) -> Pair:
        return pair if self.confirmed else pair._replace(entry=None)

    def _pair(self, key: str, entry: KeyEntry | None) -> Pair | None:
        """`FolderScan` calls this for each local or stored key, in order. It returns None if there is no local file."""
        self._notice_journal(key, is_stored=entry is not None)
        pair = super()._pair(key, entry)
        pair = pair and self._as_stored(pair)
        if pair is not None and pair.found is not None and sqlite.has_database_size(pair.found.facts.st_size):
            self._possible_databases.append(pair.found)
        return pair

    def _notice_journal(self, key: str, *, is_stored: bool) -> None:
        # A journal's key begins with its database's key. Once the sorted keys no longer do, no journal can follow.
        while self._possible_databases and not key.startswith(self._possible_databases[-1].key):
            self._possible_databases.pop()
        if is_stored:
            for database in self._possible_databases:
                if database.key == sqlite.database_key(key):
                    self._on_stored_journal(database)


class ChangeScanner:
    """Compares local files with their stored versions by attributes, to find those that need uploading."""

    def __init__(
        self, client: Client, watcher: FullStoreWatcher, stat_cache: StatCache | None, *, whole_entries: bool = False
    ) -> None:
        self._client = client
        self._watcher = watcher
        self._stat_cache = stat_cache
        self._whole_entries = whole_entries  # see `store_chosen`
        self.databases: dict[str, Found] = {}  # by key: the SQLite databases that may have journals in the cluster
        self._unfollowed: set[str] = set()  # the paths of the symlinks that a walk has followed in vain
        self._cached_names_with_journals = lru_cache(maxsize=64)(_names_with_journals)

    async def scan_roots(
        self, roots: Sequence[Root], walk_options: Walked, *, dry_run: bool = False, compares_file_roots: bool = False
    ) -> AsyncIterator[UploadCandidate]:
        """Walk all roots and yield an upload candidate for each file.

        A root that is a file counts as changed, unless `compares_file_roots` is set.
        """
        followed_links = CopiedLinks()  # symlinks inside directories that are stored as the files they point to
        if compares_file_roots:  # all at once, so that they can share a listing
            files = await self._examine_file_roots([root for root in roots if not root.folder], walk_options)
            async for candidate in self.scan_files(files):
                yield candidate
            roots = [root for root in roots if root.folder]
        for root in roots:
            if root.folder:
                async for candidate in self._scan_directory(root, roots, walk_options, followed_links, dry_run=dry_run):
                    yield candidate
            else:
                for found in await self._examine_file_roots([root], walk_options):
                    await asyncio.to_thread(self._record_if_database, found)
                    yield UploadCandidate(found, entry=None, content_match=ContentMatch.NO)
        self._note(followed_links.notes())

    async def _examine_file_roots(self, roots: Sequence[Root], walk_options: Walked) -> list[Found]:
        """Return the files that `roots` name, with their attributes. Report those that cannot be stored."""
        followed: list[str] = []
        how = walk_options._replace(followed=followed.append)
        items = await asyncio.to_thread(lambda: [item for root in roots for item in walk(root, how)])
        files, links = list[Found](), set(followed)
        for item in items:
            if isinstance(item, Problem):
                self._watcher.failed(item)
            elif item.path not in links:
                files.append(item)
            elif link := await stored_symlink(self._client, item.path, item.key):
                files.append(item._replace(facts=link.facts))
                text = f"{item.path} is stored as a symlink, and stays one. {how_to_store_target(item.key)}"
                self._watcher.noted(item.path, text)
            else:
                files.append(item)
                walk_options.followed(item.path)
        return files

    def _as_stored(self, pair: Pair) -> Pair:
        """Return `pair` with the symlink instead of its target, if the cluster has a symlink. Does blocking I/O."""
        if pair.found is None or (found := as_stored(pair.found, pair.entry)) is pair.found:
            return pair
        self._unfollowed.add(found.path)
        return pair._replace(found=found)

    def _report_own_paths(self, own_paths: Iterable[str], root: Root) -> None:
        """Report the paths that a walk has skipped because they hold the data of dfs itself.

        It is an error if the user has named such a path.
        """
        for path in own_paths:
            if path == root.path:
                self._watcher.failed(Problem(path, FileUnusable(path, "belongs to dfs itself and was not stored")))
            else:
                self._watcher.left_out(path)

    def _note(self, notes: Iterable[Note]) -> None:
        for note in notes:
            self._watcher.noted(*note)

    def _report_problems(self, scan: _UploadScan) -> None:
        """Report the problems that `scan` has found since the last call."""
        for problem in failures(scan.problems):
            self._watcher.failed(problem)
        self._note(special_file_notes(scan.problems))
        scan.problems.clear()

    async def _scan_directory(
        self, root: Root, all_roots: Sequence[Root], walk_options: Walked, followed_links: CopiedLinks, *, dry_run: bool
    ) -> AsyncIterator[UploadCandidate]:
        """Yield an upload candidate for each file below `root` that is not excluded. Adds to `followed_links`."""
        from dfs_core.sync.recorded_hashes import recorded_hashes  # other calls need no SQLite
        from dfs_core.sync.upload_exclusions import UploadExclusions

        def report_followed(paths: Iterable[str]) -> None:
            for path in paths:
                if path not in self._unfollowed:
                    followed_links.add(path)
                    walk_options.followed(path)

        # The cluster may spell a name in another Unicode form. A stale read would lead to a second spelling.
        with confirmed_reads():
            root, is_stored = await resolve_root(self._client, root, all_roots)
            try:
                if not is_stored:
                    await refuse_directory_behind(self._client, root.path, root.key)
            except FileUnusable as error:
                self._watcher.failed(Problem(root.path, error))
                return
        name_mapper = NameMapper(root, partial(fetch_listing, self._client)) if is_stored else None

        own_paths, followed = list[str](), list[str]()
        reporting_options = walk_options._replace(left_out=own_paths.append, followed=followed.append)
        exclusions = await UploadExclusions.load(self._client, root, reporting_options)
        files = exclusions.filter(walk(root, exclusions.walk_options), writes=not dry_run)

        # The hashes that an earlier upload has recorded spare the node from listing whole entries, with their hashes.
        earlier_hashes = contextlib.nullcontext() if self._whole_entries else recorded_hashes(self._client, root)
        async with earlier_hashes as recorded:
            async for candidate in self.compare_below(f"{root.key}/", files, name_mapper, recorded):
                yield candidate
        if followed:
            await asyncio.to_thread(report_followed, followed)
        for path, text in exclusions.notices.items():
            self._watcher.noted(path, text)
        self._report_own_paths(own_paths, root)

    async def scan_files(self, files: Iterable[Found]) -> AsyncIterator[UploadCandidate]:
        """Compare single files with their stored versions. A few files get a listing each, many share one."""
        ordered = sorted(files, key=lambda found: found.key.encode())
        groups = [[found] for found in ordered] if len(ordered) <= SINGLE_LOOKUPS_MAX else [ordered]
        for group in groups:
            prefix = os.path.commonprefix([found.key for found in group])  # noqa: RUF071 - keys below it are listed
            async for candidate in self.compare_below(prefix, iter(group)):
                yield candidate

    def _record_if_database(self, found: Found) -> None:
        """Add `found` to `databases` if it is one. Does blocking I/O."""
        if sqlite.has_database_size(found.facts.st_size) and sqlite.is_database(found.path):
            self.databases[found.key] = found

    async def compare_below(
        self, prefix: str, files: _Walk, name_mapper: NameMapper | None = None, recorded: RecordedHashes | None = None
    ) -> AsyncIterator[UploadCandidate]:
        """Compare local files with the stored keys that begin with `prefix`, and yield an upload candidate for each.

        `files` must be sorted by key. `recorded` supplies the hashes of the stored versions from an earlier upload.
        Without it, the node must list the keys with their hashes, which is slower.
        """
        unreadable_keys = await unreadable_below(self._client, prefix)  # keys whose chunks are missing
        scan = _UploadScan(
            self._client, prefix, files, self._record_if_database, self._as_stored, hashes=recorded is None
        )
        async for batch in scan:
            self._report_problems(scan)
            await self._watcher.catch_up()
            pairs = batch if name_mapper is None else await _under_stored_names(batch, name_mapper)
            if any(found is not None and may_replace_symlink(found, entry) for _, found, entry in pairs):
                pairs = await asyncio.to_thread(list, map(self._as_stored, pairs))  # under another spelling
            cached = await asyncio.to_thread(self._lookup_in_stat_cache, pairs)
            if recorded is not None:
                pairs = await recorded.added_to(pairs, cached)
            for candidate in await asyncio.to_thread(self._compare_all, pairs, cached, unreadable_keys):
                yield candidate
        self._report_problems(scan)

    def _lookup_in_stat_cache(self, pairs: Sequence[Pair]) -> dict[str, KnownFile]:
        """Return by key the records of the stat cache for the files that have a stored version. Does blocking I/O."""
        if self._stat_cache is None:
            return {}
        return self._stat_cache.lookup_all(found for _, found, entry in pairs if found and entry)

    @disk.batch()  # neighbouring files then share the descriptor of their directory
    def _compare_all(
        self, pairs: Sequence[Pair], cached: Mapping[str, KnownFile], unreadable_keys: frozenset[str]
    ) -> list[UploadCandidate]:
        compared = (
            self._compare(found, entry, cached.get(key), unreadable_keys) for key, found, entry in pairs if found
        )
        return [candidate for candidate in compared if candidate is not None]

    def _compare(
        self, found: Found, entry: KeyEntry | None, cached: KnownFile | None, unreadable_keys: frozenset[str]
    ) -> UploadCandidate | None:
        """Compare a local file with its stored version by attributes, and return its upload candidate.

        Returns None for a directory if nothing needs to be stored for the directory itself. Does blocking I/O.
        """
        if is_folder_key(found.key):
            needs_upload = needs_entry(found) if entry is None else not has_attributes(found, entry)
            return UploadCandidate(found, entry, ContentMatch.NO) if needs_upload else None
        if sqlite.has_database_size(found.facts.st_size) and self._needs_snapshot(found):
            return _compare_database(found, entry, unreadable_keys)
        if entry is None or found.key in unreadable_keys:  # uploading the file again repairs unreadable content
            return UploadCandidate(found, entry, ContentMatch.NO)
        if cached is not None and cached.size == entry.size and cached.matches_both_sides(found, entry):
            return UploadCandidate(found, entry, ContentMatch.SURE)  # neither has changed since they were seen equal
        if not has_attributes(found, entry, cached):  # another mtime or mode needs a new version, whatever the content
            return UploadCandidate(found, entry, ContentMatch.NO)
        return UploadCandidate(found, entry, compare(found, entry, cached))

    def _needs_snapshot(self, found: Found) -> bool:
        """Return whether `found` is a database whose file alone does not show its content. Does blocking I/O."""
        folder, slash, name = found.path.rpartition("/")
        directory = folder + slash if slash else "."
        return name in self._cached_names_with_journals(directory) and sqlite.needs_snapshot(Path(found.path))


async def _under_stored_names(pairs: Sequence[Pair], name_mapper: NameMapper) -> list[Pair]:
    """Match each file that seems new with a key that spells its name differently, if the cluster has such a key."""
    mapped = []
    for pair in pairs:
        if pair.entry is None and pair.found is not None and name_mapper.may_differ(pair.key):
            key, entry = await name_mapper.find(pair.key)
            mapped.append(Pair(key, pair.found._replace(key=key), entry))
        else:
            mapped.append(pair)
    return mapped


def _names_with_journals(folder: str) -> set[str]:
    """Return the names of the files in a directory that have a journal. Does blocking I/O."""
    with contextlib.suppress(OSError):
        return {sqlite.database_key(name) for name in disk.listdir(folder) if name.endswith(sqlite.JOURNALS)}
    return set()


def _compare_database(found: Found, entry: KeyEntry | None, unreadable_keys: frozenset[str]) -> UploadCandidate:
    """Compare a database with its stored version by hashing a snapshot that includes its journal. Does blocking I/O."""
    from dfs_core.client.units.sqlite.snapshot import snapshot_hash, with_journal_time  # other files need no SQLite

    found = with_journal_time(found)
    with contextlib.suppress(FileChanged, FileUnusable):  # the upload reports it
        if (
            entry is not None
            and found.key not in unreadable_keys
            and has_attributes(found, entry)
            and snapshot_hash(Path(found.path)) == entry.hash
        ):
            return UploadCandidate(found, entry, ContentMatch.SURE)
    return UploadCandidate(found, entry, ContentMatch.NO, opener=open_or_snapshot_blocking)
