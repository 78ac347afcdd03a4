"""Upload databases and git directories as units in `store`, which otherwise treats files singly and removes nothing.

A database is stored as one snapshot, unless it is damaged and would replace a stored version. Its stored journals are
removed afterwards. A git directory is stored in three stages, each only if the one before has succeeded: objects,
state, and the removal of the keys that it no longer has (`units.git.upload`).
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

import msgspec

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.connections.paged_listing import pages
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.local_files import sqlite_files as sqlite
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.operations.conditional_removal import remove_if_current
from dfs_core.client.tree import Problem
from dfs_core.client.units.git.names import (
    GitFileRole,
    holds_refs,
    is_essential,
    is_git_directory,
    is_pack,
    possible_git_folders,
    role_of,
)
from dfs_core.client.units.git.rescue import rescue_in_cluster
from dfs_core.client.units.git.rules import emptied_problem
from dfs_core.client.units.git.state import Base, own_entries, own_files, read_version
from dfs_core.client.units.git.upload import UploadPlan, plan_upload
from dfs_core.client.units.sqlite.sources import open_or_snapshot_blocking
from dfs_core.client.units.sqlite.stored_journals import stored_side_files
from dfs_core.errors import FileUnusable
from dfs_core.limits import METADATA_OPS_IN_FLIGHT
from dfs_core.sync.change_detection import ContentMatch
from dfs_core.sync.sync_reports import per_file_errors
from dfs_core.sync.watchers import FullStoreWatcher, StoreWatcher

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.control_messages import KeyEntry
    from dfs_core.sync.folder_uploader import UploadCandidate
    from dfs_core.sync.state.sync_base import SyncBase

    Candidates = AsyncIterator[UploadCandidate]

T = TypeVar("T")


class _Repository(msgspec.Struct):
    path: str
    key: str
    state: list[UploadCandidate] = msgspec.field(default_factory=list)
    is_repacked: bool = False
    plan: UploadPlan | None = None


async def _with_database_check(candidate: UploadCandidate) -> UploadCandidate:
    """Return `candidate` so that its upload fails if it is a damaged database. Other files can still go in batches."""
    if not await asyncio.to_thread(sqlite.is_database, candidate.found.path):
        return candidate
    return candidate._replace(opener=partial(open_or_snapshot_blocking, replaces=True))


class UnitUploads(FullStoreWatcher):
    """Orders the uploads of one pass over some files. It stands in for `watcher`, to learn which files fail."""

    def __init__(
        self, client: Client, watcher: StoreWatcher, directories: Collection[str], files: Collection[str] = ()
    ) -> None:
        """`directories` are the paths that are uploaded as a whole, and `files` those that were named singly."""
        super().__init__(watcher)
        self._client = client
        self._files = frozenset(files)
        self._directories = tuple(f"{path.rstrip('/')}/" for path in directories)
        self._repositories: dict[str, _Repository | None] = {}  # by key; None for a folder that only looks like one
        self._failed: list[str] = []
        self._spared: set[str] = set()  # paths
        self._cluster = ""
        self._began_ns = time.time_ns()
        self.changed: list[str] = []  # the git directories in which a ref has moved during the pass

    def failed(self, problem: Problem) -> None:
        self._failed.append(problem.name)
        super().failed(problem)

    def spare(self, found: Found) -> None:
        """Remove no key of the unit that `found` may belong to, because the file is not stored under its key."""
        if sqlite.has_database_size(found.facts.st_size) or possible_git_folders(found.key):
            self._spared.add(found.path)

    async def run(
        self, candidates: Candidates, upload: Callable[[Candidates], Awaitable[None]], databases: Mapping[str, Found]
    ) -> None:
        """Pass `candidates` to `upload` in stages. By then, `databases` has those that may have stored journals."""
        await upload(self.without_side_files(candidates, holds_state=True))
        found = [one for one in self._repositories.values() if one is not None]
        for repository in filter(self._is_complete, found):
            with per_file_errors(repository.path, self.failed):
                plan = await self._plan(repository)
                await rescue_in_cluster(self._client, repository.key, plan.kept)
                repository.plan = plan
        complete = [one for one in found if one.plan is not None]
        if complete:
            await upload(as_async(candidate for one in complete for candidate in one.state))
        for repository in found:
            if repository.plan is None or not self._is_complete(repository):
                text = "this repository was not stored completely, because some of its files failed"
                self.failed(Problem(repository.path, FileUnusable(repository.path, text)))
            elif not any(path.startswith(f"{repository.path}/") for path in self._spared):
                await self._finish(repository, repository.plan)
        for key, database in databases.items():
            if database.path not in self._failed and database.path not in self._spared:
                await self._remove((await stored_side_files(self._client, key)).values())

    async def preview(self) -> None:
        """Report what `run` would do to the git directories that `without_side_files` has met."""
        for repository in filter(None, self._repositories.values()):
            with per_file_errors(repository.path, self.failed):
                self._report(repository, await self._plan(repository), is_dry_run=True)

    async def without_side_files(self, candidates: Candidates, *, holds_state: bool = False) -> Candidates:
        """Yield `candidates` without the side files of databases and the locks of git."""
        async for candidate in candidates:
            path, key, _ = candidate.found
            if key.endswith(sqlite.SIDE_FILES) and await self._is_side_file(path):
                continue
            folders = possible_git_folders(key)
            repository = await self._repository_of(candidate.found, folders) if folders else None
            name = key[len(repository.key) + 1 :] if repository else ""
            if repository is None and self._may_replace_database(candidate):
                yield await _with_database_check(candidate)
            elif repository is None:
                yield candidate
            elif problem := emptied_problem(name, candidate.found, candidate.entry):
                self.failed(problem)
            elif (role := role_of(name)) is GitFileRole.STATE and holds_state:
                repository.state.append(candidate)
            elif role is not GitFileRole.TRANSIENT:
                repository.is_repacked |= is_pack(name) and candidate.content_match is ContentMatch.NO
                yield candidate

    def _may_replace_database(self, candidate: UploadCandidate) -> bool:
        """Return whether a file of a directory may be a changed database. A single file is stored as it is."""
        if candidate.entry is None or candidate.content_match is ContentMatch.SURE:
            return False
        found = candidate.found
        is_file = stat.S_ISREG(found.facts.st_mode)
        return is_file and sqlite.has_database_size(found.facts.st_size) and found.path not in self._files

    async def _is_side_file(self, path: str) -> bool:
        main = sqlite.database_key(path)
        is_wanted = path in self._files and main not in self._files
        return bool(main) and not is_wanted and await asyncio.to_thread(sqlite.is_database, main)

    async def _repository_of(self, found: Found, folders: list[str]) -> _Repository | None:
        for key in folders:
            if key not in self._repositories:
                path = found.path.rsplit("/", found.key[len(key) :].count("/") - is_folder_key(found.key))[0]
                is_whole = f"{path}/".startswith(self._directories)
                is_git = is_whole and await asyncio.to_thread(is_git_directory, path)
                self._repositories[key] = _Repository(path, key) if is_git else None
            if (repository := self._repositories[key]) is not None:
                return repository
        return None

    def _is_complete(self, repository: _Repository) -> bool:
        start = f"{repository.path.rstrip('/')}/"
        names = (path.removeprefix(start) for path in self._failed if path.startswith(start))
        return not any(map(is_essential, names))

    async def _in_sync_base(self, repository: _Repository, use: Callable[[SyncBase], T]) -> T:
        """Call `use` in a thread, with the sync base of the uploaded directory that contains `repository`."""
        from dfs_core.sync.state.sync_base import SyncBase  # other files need no SQLite

        self._cluster = self._cluster or (await self._client.status()).cluster
        path = f"{repository.path}/"
        directory = next(filter(path.startswith, self._directories))
        prefix = repository.key.rsplit("/", path.removeprefix(directory).count("/"))[0]

        def call() -> T:
            with contextlib.closing(SyncBase(self._cluster, Path(directory), prefix, for_transfer=True)) as sync_base:
                return use(sync_base)

        return await asyncio.to_thread(call)

    async def _plan(self, repository: _Repository) -> UploadPlan:
        key = repository.key
        listed = [entry async for page in pages(self._client, f"{key}/", hashes=True) for entry in page.entries]
        rows = await self._in_sync_base(repository, lambda sync_base: sync_base.below(key).finish())
        read = partial(read_version, self._client)
        base = Base.of_rows(key, rows, read)
        return await plan_upload(
            repository.path, base, own_entries(key, listed), read, is_repacked=repository.is_repacked
        )

    async def _finish(self, repository: _Repository, plan: UploadPlan) -> None:
        def has_moved_ref() -> bool:
            refs = (one for one in own_files(repository.path) if holds_refs(one.key))
            return any(one.facts.st_ctime_ns > self._began_ns for one in refs)

        with contextlib.suppress(OSError):
            if await asyncio.to_thread(has_moved_ref):  # the walk may have missed its objects
                self.changed.append(repository.path)
        for entries in (plan.state, plan.objects):
            await self._remove(entries)
            failed = set(self._failed)
            entries[:] = [entry for entry in entries if entry.key not in failed]
        if removed := [entry.key for entry in (*plan.state, *plan.objects)]:
            await self._in_sync_base(repository, lambda sync_base: sync_base.write({}, removed))
        self._report(repository, plan, is_dry_run=False)

    def _report(self, repository: _Repository, plan: UploadPlan, *, is_dry_run: bool) -> None:
        for text in plan.notes(is_dry_run=is_dry_run):
            self.noted(repository.path, text)

    async def _remove(self, entries: Collection[KeyEntry]) -> None:

        async def remove(entry: KeyEntry) -> None:
            try:
                await remove_if_current(self._client, entry.key, entry.version)
            except PER_FILE_ERRORS as error:
                self.failed(Problem(entry.key, error, entry.key))

        await run_concurrently(as_async(entries), remove, METADATA_OPS_IN_FLIGHT)
