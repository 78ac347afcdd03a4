"""Download all keys below a key prefix into a local directory.

The work is done in this order:

1. Regular files, several at a time.
2. Files whose destination is currently a symlink. The symlink may stay if it points to the right content.
3. Directories that have a folder entry but no files.
4. Files that have the same name as a directory.
5. Stored symlinks.
6. The permissions of read-only directories.

Databases with stored journals and the state of git directories come after the other regular files (`unit_downloads`).
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import os
import stat
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

import msgspec

from dfs_core.client.api.client import Client
from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.connections.connection import is_node_unreachable, reconnecting
from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.client.connections.read_scope import confirmed_if, track_reads
from dfs_core.client.exclusions.excludes import check_replaceable, is_ignore_file
from dfs_core.client.filename_key_mapping import FOLDER_PART, file_name, is_below, is_folder_key, key_part
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.batch_writer import DownloadedFile, write_batch
from dfs_core.client.local_files.content_reuse import SameContent, reuse_local_file
from dfs_core.client.local_files.download_destination import IfExists, Place
from dfs_core.client.local_files.file_metadata import set_metadata
from dfs_core.client.local_files.open_files import require_no_writer
from dfs_core.client.local_files.own_mounts import own_mounts_below
from dfs_core.client.local_files.partial_files import Afterwards
from dfs_core.client.local_files.substitute_names import SupportedNames, is_portable_name, substitute_name
from dfs_core.client.local_files.symlink_following import is_from_cluster
from dfs_core.client.transfers.download import Retrieved, existing_file_result, symlink_result
from dfs_core.client.transfers.download_symlinks import PlannedSymlink, make_symlinks
from dfs_core.client.transfers.download_target import has_metadata, replacing_unless
from dfs_core.client.transfers.rate_limit import batch_bytes_max
from dfs_core.client.tree import Problem, has_files, path_below
from dfs_core.client.units.git.download import RepositoryDownload
from dfs_core.client.units.git.names import HEAD, is_essential
from dfs_core.client.units.sqlite.stored_journals import fitting_journals
from dfs_core.encoding.control_messages import KeyEntry, KeyPage
from dfs_core.errors import FileThere, FileUnusable, InvalidInput, KeyNotFound, NotAllowed, PeerError
from dfs_core.model.ids import normal_forms, to_nfc
from dfs_core.sync.batch_listing_and_hashing import (
    LARGE_BYTES,
    LARGE_IN_FLIGHT,
    ProgressDelta,
    batched,
    stored_hash,
    stored_link_text,
    stored_links,
    transfer_batches,
)
from dfs_core.sync.directory_maker import DirectoryMaker
from dfs_core.sync.disk_reserve import growth, on_disk, room_for
from dfs_core.sync.downloaded_rules import DownloadedRules
from dfs_core.sync.name_mapping import LocalNameFinder, fetch_listing
from dfs_core.sync.omissions import own_data_note
from dfs_core.sync.transfer_order import LargeFileTurns
from dfs_core.sync.unit_downloads import StoredRepository, UnitEntries, is_stored_database, retrieve_database
from dfs_core.sync.watchers import FullRetrieveWatcher, RetrieveWatcher
from dfs_core.util.shield import finish_future

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.sync.unchanged_files import UnchangedFiles

_Result = TypeVar("_Result")
BATCHES_FETCHED = 2  # one being read by the node and one in transit; the node holds each until it has been sent
_BATCHES_WRITTEN = 2  # one batch is written while another is fsynced
_LISTINGS_KEPT = 16  # the batches in flight may be in different directories


@reconnecting
async def retrieve_folder(
    client: Client,
    prefix: str,
    folder: Path | str,
    watcher: RetrieveWatcher,
    *,
    if_exists: IfExists = IfExists.REPLACE,
    keep_same: bool = False,
    at: datetime | None = None,
    outside_links: bool = False,
    leave_base: bool = False,
    protects: Callable[[os.stat_result], bool] | None = None,
) -> bool:
    """Download every key below the folder `prefix` ("" for all keys) into the local directory `folder`.

    The directory is created if necessary, and other files in it are left alone. Each file appears completely or not at
    all, and each key is reported to `watcher`. If the connection is lost, the client reconnects a few times. Local
    files that a downloaded `.dfsignore` would uncover stay excluded by a kept copy, which `noted` reports.

    With `keep_same`, a file that already has the stored content is not downloaded again, even if `if_exists` says to
    replace it; it only gets the stored mtime and permissions. With `at`, the folder is downloaded as it was at that
    point in time (see `Client.page_keys`). With `outside_links`, stored symlinks are created even if they lead out of
    `folder`. With `leave_base`, the download records the state of each file, so that a later sync of `folder` and
    `prefix` can tell which side has changed the file. A local file for whose `os.lstat` result `protects` is true is
    treated as with `IfExists.FAIL` instead of being replaced.

    Returns whether the key listing may be stale. Raises KeyNotFound if there is no key below `prefix`, and NoMajority
    if a stale listing could replace files.
    """
    folder = Path(folder)
    with disk.unconfined():
        await asyncio.to_thread(_refuse_stored_link, folder)
        hashes = await asyncio.to_thread(has_files, folder)

    async def page(prefix: str, after: str = "") -> KeyPage:
        with confirmed_if(hashes and if_exists is IfExists.REPLACE):
            return await client.page_keys(prefix, after, folders=True, hashes=hashes, at=at)

    first = await page(f"{prefix}/" if prefix else "")
    if not first.entries:
        raise KeyNotFound(f"{prefix}/" if prefix else "(anything)").set_stale(first.stale)
    for spelling in normal_forms(prefix):  # the node may have found another Unicode normal form
        if first.entries[0].key.startswith(f"{spelling}/"):
            prefix = spelling
    below = f"{prefix}/" if prefix else ""
    modes = {}
    found = functools.partial(client.page_found, FOLDER_PART, folders=True, at=at)
    with disk.confined_to(folder), track_reads() as reads:
        async for entry in _entries(found, first):  # folder entries first: a listing has them after most of their files
            if not entry.key.startswith(below):
                break
            if _is_folder(entry):
                with contextlib.suppress(InvalidInput):  # reported later
                    modes[folder_of(folder, prefix, entry.key)] = entry.mode
        compares = hashes and _compares(if_exists, keep_same=keep_same)
        async with _sync_base(
            client, prefix, folder, watcher, if_exists, compares=compares, leave_base=leave_base, at=at
        ) as (recorder, unchanged):
            downloader = _TreeDownloader(
                client,
                prefix,
                folder,
                recorder,
                if_exists,
                keep_same=keep_same,
                modes=modes,
                outside_links=outside_links,
                protects=protects if if_exists is IfExists.REPLACE else None,
                unchanged=unchanged,
            )
            entries = _outside_mounts(_entries(functools.partial(page, below), first), below, folder, watcher)
            async with DownloadedRules(if_exists, FullRetrieveWatcher(watcher).noted) as rules:
                if hashes:  # an empty directory has no files to uncover
                    entries = rules.protecting(entries, below, folder, recorder.failed)
                await downloader.download(entries)
    return first.stale or reads.stale


@contextlib.asynccontextmanager
async def _sync_base(
    client: Client,
    prefix: str,
    folder: Path,
    watcher: RetrieveWatcher,
    if_exists: IfExists,
    *,
    compares: bool,
    leave_base: bool,
    at: datetime | None,
) -> AsyncIterator[tuple[RetrieveWatcher, UnchangedFiles | None]]:
    """Open the sync base for a call of `retrieve_folder`.

    Yields the watcher to report to, which records the downloads with `leave_base`. If the download `compares` existing
    files with the stored ones, it also yields the record of the unchanged files.
    """
    from dfs_core.sync.record import begun_restores, transfer_base  # other calls need no SQLite

    async with contextlib.AsyncExitStack() as stack:
        recorder, unchanged = watcher, None
        cluster = await _cluster_of(client)
        if compares:
            from dfs_core.sync.unchanged_files import unchanged_files  # other calls need no SQLite

            unchanged = await stack.enter_async_context(unchanged_files(cluster if leave_base else "", folder, prefix))
        # Also without `leave_base`: a sync of this directory must not take the files that are left out for deleted.
        if cluster:
            await stack.enter_async_context(begun_restores.restoring(cluster, [(folder, prefix)]))
        if cluster and leave_base and prefix and at is None:
            skips = if_exists is IfExists.SKIP
            recorder = await stack.enter_async_context(
                transfer_base.recording_downloads(client, cluster, watcher, folder, prefix, skips_unread=skips)
            )
        yield recorder, unchanged


async def _cluster_of(client: Client) -> str:
    """Return the id of the client's cluster, or "" if it reads a snapshot, whose server has no status."""
    try:
        return (await client.status()).cluster
    except NotAllowed:
        return ""


def _compares(if_exists: IfExists, *, keep_same: bool) -> bool:
    """Return whether an existing file stays if it has the stored content."""
    return if_exists is IfExists.FAIL or (if_exists is IfExists.REPLACE and keep_same)


async def _outside_mounts(
    entries: AsyncIterator[KeyEntry], below: str, folder: Path, watcher: RetrieveWatcher
) -> AsyncIterator[KeyEntry]:
    """Yield the `entries` whose paths are in no mount of dfs below `folder`, and name each mount that hides a file."""
    paths = await asyncio.to_thread(own_mounts_below, folder)
    mounts = {below + "/".join(map(key_part, path.parts)): folder / path for path in paths}
    named = set()
    async for entry in entries:
        mount = next((key for key in mounts if entry.key == key or is_below(entry.key, key)), None)
        if mount is None:
            yield entry
        elif mount not in named and not _is_folder(entry):
            named.add(mount)
            FullRetrieveWatcher(watcher).noted(*own_data_note(str(mounts[mount])))


def _refuse_stored_link(folder: Path) -> None:
    """Raise FileUnusable if `folder`, whose name may come from a key, is a symlink that came from the cluster."""
    if disk.is_link(folder) and is_from_cluster(disk.lstat(folder)):
        raise FileUnusable(
            str(folder), "is a symlink that came from the cluster; move it away or name another directory"
        )


class LocalFiles(NamedTuple):
    """Information about existing local files that `retrieve_entries` may replace or reuse, by key."""

    replaced: Mapping[str, os.stat_result]  # files that may be replaced if they still have these attributes
    same: Mapping[str, SameContent]
    may_rename: Collection[str] = ()  # keys of files that get a substitute name if a directory has theirs
    key_of: Callable[[str], str] = str  # maps a stored key to its spelling on disk (see `NameMapper`)
    modes: Mapping[str, int] = {}  # the modes of files and directories that must not get the stored one
    similar: Mapping[str, Path] = {}  # local files that have most of the content of new ones
    # Called in a worker thread with versions and their hashes, before they appear at their paths.
    before_writing: Callable[[Sequence[tuple[KeyEntry, Path]]], None] | None = None


@reconnecting
async def retrieve_entries(
    client: Client,
    prefix: str,
    folder: Path,
    entries: Sequence[KeyEntry],
    watcher: RetrieveWatcher,
    local_files: LocalFiles,
    *,
    outside_links: bool = False,
) -> None:
    """Download the given versions below `prefix` into `folder`, as `retrieve_folder` does.

    `entries` must be sorted by key. Only the files in `local_files.replaced` are overwritten. FileThere is reported if
    one of them has changed in the meantime, or if any other file with different content is in the way. Existing
    directories get their stored permissions.
    """
    modes = {}
    with disk.confined_to(folder):
        for entry in entries:
            if _is_folder(entry):
                mode = local_files.modes.get(entry.key, entry.mode)
                with contextlib.suppress(InvalidInput):  # reported later
                    modes[folder_of(folder, prefix, local_files.key_of(entry.key))] = mode
        downloader = _TreeDownloader(
            client,
            prefix,
            folder,
            watcher,
            IfExists.FAIL,
            keep_same=True,
            modes=modes,
            local_files=local_files,
            outside_links=outside_links,
        )
        await downloader.download(as_async(entries))


def _is_folder(entry: KeyEntry) -> bool:
    """Return whether `entry` represents a directory, judging by its key and size.

    The mode is not used, because the versions that 0.1.0 has stored lack the file type in it.
    """
    return is_folder_key(entry.key) and not entry.size


def folder_of(folder: Path, prefix: str, key: str) -> Path:
    """Return the local path of the directory that the special key `key` (a folder entry) represents.

    `folder` is the directory into which the keys below `prefix` are downloaded.
    """
    key = key.removesuffix(FOLDER_PART).rstrip("/")
    return folder if key == prefix else path_below(folder, prefix, key)


async def _entries(fetch: Callable[..., Awaitable[KeyPage]], first: KeyPage) -> AsyncIterator[KeyEntry]:
    """Yield the entries of the page `first`, and then those that `fetch` lists after it."""
    for entry in first.entries:
        yield entry
    if first.after:
        async for page in pages_after(fetch, first.after):
            for entry in page.entries:
                yield entry


class _ExistingKind(Enum):
    """The kind of thing that already exists at the destination path of a download."""

    NOTHING = auto()
    LINK = auto()
    OTHER = auto()


class _Destination(NamedTuple):
    """The local path to which a file is downloaded, and what exists there now.

    `renamed` is true if the path has a substitute name, because the real name is taken by a directory or rejected by
    the file system.
    """

    path: Path
    existing: _ExistingKind
    renamed: bool


class _TreeDownloader:
    """Downloads the files of one `retrieve_folder` or `retrieve_entries` call."""

    def __init__(
        self,
        client: Client,
        prefix: str,
        folder: Path,
        watcher: RetrieveWatcher,
        if_exists: IfExists,
        *,
        keep_same: bool,
        modes: dict[Path, int],
        outside_links: bool,
        local_files: LocalFiles | None = None,
        protects: Callable[[os.stat_result], bool] | None = None,
        unchanged: UnchangedFiles | None = None,
    ) -> None:
        self._protects, self._unchanged = protects, unchanged
        self._client = client
        self._watcher = FullRetrieveWatcher(watcher)
        self._prefix, self._folder = prefix, folder
        self._if_exists, self._outside_links = if_exists, outside_links
        self._compares = _compares(if_exists, keep_same=keep_same)
        self._is_sync = local_files is not None  # it has planned the units, and leaves a reserve on the disk
        self._units = UnitEntries(prefix)
        self._failed: list[str] = []
        self._names = SupportedNames()
        self._local_files = local_files or LocalFiles({}, {})
        self._local_names = (
            LocalNameFinder(folder, prefix, functools.partial(fetch_listing, client)) if local_files is None else None
        )
        replace = if_exists is IfExists.REPLACE
        self._folders = DirectoryMaker(
            folder, modes, self._names, replace=replace, set_modes=local_files is not None, protects=protects
        )
        self._afterwards = Afterwards(together=True)
        self._batch_slots = asyncio.Semaphore(BATCHES_FETCHED + _BATCHES_WRITTEN)
        self._fetching = asyncio.Semaphore(BATCHES_FETCHED)  # continues while earlier batches wait for the disk
        self._large_file_slots = asyncio.Semaphore(LARGE_IN_FLIGHT)
        self._large_files = LargeFileTurns()
        self._writing = asyncio.Semaphore(_BATCHES_WRITTEN)
        self._comparing = asyncio.Semaphore()
        self._listed: tuple[Path, frozenset[str]] = (Path(), frozenset())
        self._exact_names_in = functools.lru_cache(_LISTINGS_KEPT)(lambda folder: frozenset(disk.listdir(folder)))
        self._at_symlinks: list[KeyEntry] = []  # files whose destination is currently a symlink
        self._shadowed: list[KeyEntry] = []  # files with the same name as a directory
        self._may_rename = set(
            self._local_files.may_rename
        )  # keys of files that get a substitute name if a directory has theirs
        self._folder_entries: list[KeyEntry] = []
        self._links: list[KeyEntry] = []
        self._planned: list[tuple[KeyEntry, PlannedSymlink]] = []

    async def download(self, entries: AsyncIterator[KeyEntry]) -> None:
        """Download all entries."""
        await asyncio.to_thread(self._folders.make, self._folder)
        try:
            units = self._units
            await self._download_files(entries if self._is_sync else units.others(entries))
            await run_concurrently(as_async(units.databases.values()), self._download_database)
            await run_concurrently(as_async(units.repositories.values()), self._download_repository)
            await run_concurrently(as_async(self._at_symlinks), functools.partial(self._download_file, last=True))
            await run_concurrently(batched(as_async(self._folder_entries)), self._make_directories, 1)
            await run_concurrently(as_async(self._shadowed), self._download_file)
            await self._plan_links()
            await self._make_links()
            await asyncio.to_thread(self._afterwards.settle)
        finally:
            self._folders.finish()

    async def _download_files(self, entries: AsyncIterator[KeyEntry]) -> None:
        def is_small(entry: KeyEntry) -> bool:
            return entry.size <= batch_bytes_max() and not stat.S_ISLNK(entry.mode)

        batches = transfer_batches(self._files(entries), is_small, lambda entry: entry.size)
        await run_concurrently(batches, self._download_batch)

    async def _download_database(self, files: Mapping[str, KeyEntry]) -> None:
        """Download a file and those that are named like its side files. `files` are by suffix."""
        main = files[""]
        with self._per_file_errors(main):
            if not await is_stored_database(self._client, main):
                await self._download_files(as_async(files.values()))
            elif journals := fitting_journals(main, files):
                destination = await asyncio.to_thread(self._destination_of, main)
                place = await self._place(destination.path)
                outcome = await retrieve_database(self._client, main, journals, place)
                self._watcher.moved(main.size)
                self._watcher.retrieved(outcome._replace(renamed=destination.renamed))
            else:
                await self._download_file(main)

    async def _download_repository(self, stored: StoredRepository) -> None:
        """Download the state of a git directory whose objects have arrived."""
        if not stored.has_objects:
            await self._download_files(as_async(stored.files.values()))
            return
        with self._per_file_errors(msgspec.structs.replace(stored.files[HEAD], key=stored.key)):
            path = folder_of(self._folder, self._prefix, stored.key)
            note = functools.partial(self._watcher.noted, str(path))
            download = RepositoryDownload(self._client, stored.key, path, note)
            await download.examine(stored.files)
            replaces = self._if_exists is IfExists.REPLACE
            if not replaces and await download.has_other_state():
                text = "this git repository differs from the stored one; its branches and index were not changed"
                if self._if_exists is IfExists.FAIL:
                    raise FileThere(str(path), text)
                note(f"{path}: {text}")
                return
            if self._protects is not None and await download.would_change(self._protects):
                raise FileThere(str(path), "this git repository has changed since the download began")
            if self._has_failed_below(stored.key) and await asyncio.to_thread(disk.lexists, path / HEAD):
                raise FileUnusable(str(path), "this git repository was not changed, because some of its files failed")
            if replaces:
                await download.begin_replacing()
            else:
                await download.keep_housekeeping()
            await self._download_files(as_async(download.wanted.values()))
            if replaces and not self._has_failed_below(stored.key):
                await download.finish_replacing()

    def _has_failed_below(self, repository: str) -> bool:
        return any(is_essential(key[len(repository) + 1 :]) for key in self._failed if is_below(key, repository))

    async def _files(self, entries: AsyncIterator[KeyEntry]) -> AsyncIterator[KeyEntry]:
        """Yield the entries of ordinary files. Save directories, and files named like a directory, for a later phase.

        Unlike a file system, the cluster can have both `a` and `a/b`. The entries arrive in key order, so `a` is held
        back until no key `a/…` can follow.
        """
        waiting: list[KeyEntry] = []
        async for entry in entries:
            if self._local_names is not None and not entry.key.isascii():
                await self._local_names.find(entry.key, self._names.unicode_variants)
            still: list[KeyEntry] = []
            above: KeyEntry | None = None
            for one in waiting:
                below = f"{one.key}/"
                if entry.key.startswith(below):
                    above = one
                if entry.key < below or above is one:
                    still.append(one)
                else:
                    yield one
            waiting = still
            if above is not None:
                if _is_folder(entry) and entry.version < above.version:
                    continue  # the empty directory was replaced by a file
                self._shadowed.append(above)
                self._may_rename.add(above.key)
                waiting.remove(above)
            if _is_folder(entry):
                self._folder_entries.append(entry)
            else:
                waiting.append(entry)
        for entry in waiting:
            yield entry

    async def _download_batch(self, batch: Sequence[KeyEntry]) -> None:
        """Download a batch of small files: the new ones with a single request, then the others one by one."""
        batch = await self._without_unchanged(batch)
        downloaded: set[str] = set()
        if len(batch) > 1:
            async with self._batch_slots:
                free = await asyncio.to_thread(self._free_destinations, batch)
                size = sum(on_disk(entry.size) for entry, _ in free) if self._is_sync else 0
                if free:
                    with contextlib.suppress(FileUnusable):  # some of them may still fit
                        async with room_for(free[0][1], size):
                            downloaded = await self._download_small_files(free)
        for entry in batch:
            if entry.key not in downloaded:
                await self._download_file(entry)
        await self._watcher.catch_up()

    async def _without_unchanged(self, batch: Sequence[KeyEntry]) -> Sequence[KeyEntry]:
        """Report the files of `batch` that the directory has already, and return the others."""
        if self._unchanged is None:
            return batch
        # Large files are read side by side. Threads with small ones would spend their time passing the GIL around.
        async with self._comparing if len(batch) > 1 else self._large_file_slots:
            kept = await asyncio.to_thread(self._unchanged_files, self._unchanged, batch)
        for entry, path in kept:
            self._watcher.retrieved(Retrieved(entry, path, length=0, resumed=0, stale=False, skipped=True))
        keys = {entry.key for entry, _ in kept}
        return [entry for entry in batch if entry.key not in keys]

    def _unchanged_files(self, unchanged: UnchangedFiles, batch: Sequence[KeyEntry]) -> list[tuple[KeyEntry, Path]]:
        with disk.batch() if len(batch) > 1 else contextlib.nullcontext():
            kept = unchanged.among(list(self._existing_files(batch)))
            for _, path in kept:
                self._afterwards.clear(path)
        return kept

    def _existing_files(self, batch: Sequence[KeyEntry]) -> Iterator[tuple[KeyEntry, Path]]:
        """Yield the files of `batch` for which the disk has exactly their name, each with its path."""
        for above, entries in itertools.groupby(batch, lambda entry: entry.key.rpartition("/")[0]):
            with contextlib.suppress(*PER_FILE_ERRORS, OSError, ValueError):  # reported when they are downloaded
                wanted = folder_of(self._folder, self._prefix, above)
                folder = self._folders.make(wanted)
                names = self._exact_names_in(folder) if folder == wanted else frozenset()
                for entry in entries:
                    name = file_name(entry.key.rpartition("/")[2])
                    if name in names and not stat.S_ISLNK(entry.mode):
                        yield entry, folder / name

    @disk.batch()
    def _free_destinations(self, batch: Sequence[KeyEntry]) -> list[tuple[KeyEntry, Path]]:
        """Return the files of `batch` whose local name is valid and not taken, each with its path.

        Their parent directories are created.
        """
        free: list[tuple[KeyEntry, Path]] = []
        for _, entries in itertools.groupby(batch, lambda entry: entry.key.rpartition("/")[0]):
            folder: Path | None = None
            taken: frozenset[str] = frozenset()
            for entry in entries:
                if entry.key in self._local_files.same or entry.key in self._local_files.similar:
                    continue
                name = entry.key.rpartition("/")[2]
                if folder is not None and is_portable_name(name):
                    if name.casefold() not in taken:
                        free.append((entry, folder / name))
                    continue
                with contextlib.suppress(*PER_FILE_ERRORS, OSError, ValueError):  # reported when it is downloaded alone
                    destination = self._destination_of(entry)
                    if destination.existing is _ExistingKind.NOTHING and not destination.renamed:
                        free.append((entry, destination.path))
                        folder = destination.path.parent
                        taken = self._names_in(folder)
        return free

    def _names_in(self, folder: Path) -> frozenset[str]:
        """Return the case-folded names in a directory. The listing of the most recent directory is cached.

        A name that is created after the listing is noticed when the download tries to use it.
        """
        if self._listed[0] != folder:
            self._listed = folder, frozenset(map(str.casefold, disk.listdir(folder)))
        return self._listed[1]

    async def _download_small_files(self, free: Sequence[tuple[KeyEntry, Path]]) -> set[str]:
        """Download small files in one request and write them to their paths. Return the keys of the files created."""
        entries = [entry for entry, _ in free]
        async with self._fetching:
            contents = await self._client.retrieve_files(entries, views=True)
        arrived = [
            DownloadedFile(msgspec.structs.replace(entry, hash=one.hash), path, one.content)
            for (entry, path), one in zip(free, contents, strict=True)
            if one.known
        ]
        async with self._writing:
            return await finish_future(self._write_small_files(arrived))  # the files that it writes must be reported

    async def _write_small_files(self, arrived: list[DownloadedFile]) -> set[str]:
        await self._announce([(entry, path) for entry, path, _ in arrived])
        named = await asyncio.to_thread(write_batch, arrived, self._afterwards)
        created = list(itertools.compress(arrived, named))
        self._watcher.moved(sum(file.entry.size for file in created))
        for entry, path, _ in created:
            self._watcher.retrieved(Retrieved(entry, path, entry.size, 0, False))
        return {file.entry.key for file in created}

    async def _announce(self, files: Sequence[tuple[KeyEntry, Path]]) -> None:
        if self._local_files.before_writing is not None and files:
            await asyncio.to_thread(self._local_files.before_writing, files)

    async def _download_file(self, entry: KeyEntry, *, last: bool = False) -> None:
        if stat.S_ISLNK(entry.mode):
            self._links.append(entry)
            return
        with self._per_file_errors(entry):
            destination = await asyncio.to_thread(self._destination_of, entry)
            if destination.existing is _ExistingKind.LINK and not last:
                self._at_symlinks.append(entry)
                return
            try:
                outcome = await self._retrieve(entry, destination)
            except FileThere:
                # Another file was created in the meantime, perhaps one whose name differs only in case.
                if destination.existing is not _ExistingKind.NOTHING:
                    raise
                destination = await asyncio.to_thread(self._destination_of, entry)
                outcome = await self._retrieve(entry, destination)
            self._watcher.retrieved(outcome._replace(renamed=destination.renamed))

    def _destination_of(self, entry: KeyEntry) -> _Destination:
        """Return the destination path of a file and what exists there. Create its parent directory."""
        wanted = path_below(self._folder, self._prefix, self._local_files.key_of(entry.key), replaces_link=True)
        path = self._names.of(self._folders.make(wanted.parent) / wanted.name)
        if entry.key in self._may_rename and disk.is_dir(path):
            path = path.with_name(substitute_name(path.name))
        existing = {0: _ExistingKind.NOTHING, stat.S_IFLNK: _ExistingKind.LINK}.get(
            disk.file_type(path), _ExistingKind.OTHER
        )
        return _Destination(path, existing, renamed=to_nfc(str(path)) != to_nfc(str(wanted)))

    async def _retrieve(self, entry: KeyEntry, destination: _Destination) -> Retrieved:
        same, size = self._local_files.same.get(entry.key), 0
        if self._is_sync and not (same is not None and same.moves):
            size = await growth(self._client, entry, destination.path, self._local_files.replaced.get(entry.key))
        slot = self._large_file_slots if entry.size > LARGE_BYTES else contextlib.nullcontext()
        async with slot, room_for(destination.path, size):
            return await self._write(entry, destination)

    async def _place(self, path: Path) -> Place:
        if self._protects is None:
            return Place(path, self._if_exists)
        return await asyncio.to_thread(replacing_unless, self._protects, path)

    async def _write(self, entry: KeyEntry, destination: _Destination) -> Retrieved:
        path = destination.path
        place = await self._place(path)
        replaces = self._local_files.replaced.get(entry.key)
        same, mode = self._local_files.same.get(entry.key), self._local_files.modes.get(entry.key, 0)
        if self._local_files.before_writing is not None:
            content = same.content if same is not None else await stored_hash(self._client, entry)
            await self._announce([(msgspec.structs.replace(entry, hash=content), path)])
        numbers = self._if_exists is IfExists.NUMBER
        compares = self._compares or (numbers and self._units.belongs_to_git(entry.key))  # git would see the copies
        if destination.existing is _ExistingKind.NOTHING and same is not None:
            wanted = msgspec.structs.replace(entry, mode=mode or entry.mode)
            if await asyncio.to_thread(reuse_local_file, same, path, wanted, self._afterwards):
                if not same.moves:
                    self._watcher.moved(entry.size)
                return Retrieved(entry, path, 0, 0, False)
        elif destination.existing is not _ExistingKind.NOTHING and compares and replaces is None:
            found = await self._compare(entry, place, destination.existing)
            if found is not None:
                return found
        if_exists = IfExists.FAIL if destination.existing is _ExistingKind.NOTHING and not numbers else place.if_exists
        if replaces is not None:
            if_exists = IfExists.REPLACE
        elif if_exists is IfExists.REPLACE:
            await asyncio.to_thread(require_no_writer, path, "Close it, and retrieve it again")
            if is_ignore_file(path.name):
                await asyncio.to_thread(check_replaceable, str(path))
            replaces = place.replaces
        async with self._large_files.turn(entry.size, self._watcher.moved) as moved:
            self._watcher.started(entry.key)
            return await self._client.retrieve_path(
                entry.key,
                path,
                version=entry.version,
                progress=ProgressDelta(moved),
                if_exists=if_exists,
                follow=False,
                afterwards=self._afterwards,
                replaces=replaces,
                mode=mode,
                similar=self._local_files.similar.get(entry.key),
            )

    async def _compare(self, entry: KeyEntry, place: Place, existing: _ExistingKind) -> Retrieved | None:
        """Decide whether the existing file at `place` can stay in place of the stored version `entry`.

        Returns a "skipped" result if it stays, or None if it is to be replaced. Raises FileThere if its content differs
        and it must not be replaced.
        """
        path, known = place.path, msgspec.structs.replace(entry, hash=await stored_hash(self._client, entry))
        try:
            found = await existing_file_result(known, path, stale=False, afterwards=self._afterwards)
        except FileThere:
            if place.if_exists is IfExists.FAIL:
                raise
            return None
        if found.differs and place.if_exists is IfExists.REPLACE and existing is _ExistingKind.OTHER:
            await asyncio.to_thread(set_metadata, path, mode=entry.mode, mtime_ns=entry.mtime_ns)
            return found._replace(differs=not await asyncio.to_thread(has_metadata, path, entry))
        return found

    async def _make_directories(self, batch: Sequence[KeyEntry]) -> None:
        def make(entry: KeyEntry) -> Path:
            return self._folders.make(folder_of(self._folder, self._prefix, self._local_files.key_of(entry.key)))

        await self._in_one_thread(make, batch)

    async def _plan_links(self) -> None:
        """Fetch the targets of the stored symlinks, and create the directories in which they belong."""
        fetched = await stored_links(self._client, self._links)

        async def with_destinations() -> AsyncIterator[tuple[KeyEntry, _Destination]]:
            async for batch in batched(as_async(self._links)):
                for one in await self._in_one_thread(self._destination_of, batch):
                    yield one

        async def plan(link: tuple[KeyEntry, _Destination]) -> None:
            entry, destination = link
            with self._per_file_errors(entry):
                text = await stored_link_text(self._client, entry, fetched.get(entry.key))
                replaces = self._local_files.replaced.get(entry.key)
                self._planned.append((entry, PlannedSymlink(destination.path, text, entry.mtime_ns, replaces)))

        await run_concurrently(with_destinations(), plan)

    async def _in_one_thread(
        self, work: Callable[[KeyEntry], _Result], batch: Sequence[KeyEntry]
    ) -> list[tuple[KeyEntry, _Result]]:
        """Do blocking `work` for each entry. Report the entries that fail, and return the others with their results."""
        done: list[tuple[KeyEntry, _Result]] = []
        failed: list[tuple[KeyEntry, Exception]] = []

        @disk.batch()
        def work_on_all() -> None:
            for entry in batch:
                try:
                    done.append((entry, work(entry)))
                except (*PER_FILE_ERRORS, OSError, ValueError) as error:
                    failed.append((entry, error))

        await finish_future(asyncio.to_thread(work_on_all))  # its directories must still get their final permissions
        for entry, error in failed:
            with self._per_file_errors(entry):
                raise error
        return done

    async def _make_links(self) -> None:
        await self._announce([(entry, link.path) for entry, link in self._planned])
        groups: dict[IfExists, list[tuple[KeyEntry, PlannedSymlink]]] = {IfExists.REPLACE: []}
        for entry, link in self._planned:
            is_replaced = entry.key in self._local_files.replaced
            if_exists = IfExists.REPLACE if is_replaced else (await self._place(link.path)).if_exists
            groups.setdefault(if_exists, []).append((entry, link))
        for if_exists, planned in groups.items():
            links = [link for _, link in planned]
            make = functools.partial(make_symlinks, self._folder, links, if_exists, outside_links=self._outside_links)
            found = await asyncio.to_thread(make) if links else []
            for (entry, _), made in zip(planned, found, strict=True):
                with self._per_file_errors(entry):
                    if isinstance(made, FileUnusable):
                        raise made
                    self._watcher.retrieved(symlink_result(entry, made, stale=False))

    @contextlib.contextmanager
    def _per_file_errors(self, entry: KeyEntry) -> Iterator[None]:
        """Report and suppress errors that affect only this entry, so that the other downloads continue."""
        key = entry.key.removesuffix(f"/{FOLDER_PART}") if _is_folder(entry) else entry.key
        try:
            try:
                yield
            except Exception:
                self._failed.append(key)
                raise
        except PeerError as error:  # either a holder of the file or the client's own node is unreachable
            if is_node_unreachable(error):
                raise
            self._watcher.failed(Problem(key, error))
        except PER_FILE_ERRORS as error:
            self._watcher.failed(Problem(key, error))
        except (OSError, ValueError) as error:
            self._watcher.failed(Problem(key, FileUnusable(key, str(error))))
