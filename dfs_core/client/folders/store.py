"""Storing folders, and many files under given keys.

An error that concerns one file (unreadable, changed, an invalid name) is reported as a `Problem`, and the others
continue. An error that concerns all (no majority, no node, full disks) ends the run.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Protocol

from dfs_core.client.client import Client
from dfs_core.client.connection import lasting
from dfs_core.client.excludes import Excluded
from dfs_core.client.filenames import is_folder_key
from dfs_core.client.folders.change_detection import Same, compare, has_attributes
from dfs_core.client.folders.command_policy import STORE, FolderPolicy, Gone
from dfs_core.client.folders.common import (
    FIRST_FILES,
    GROUP_FILES,
    GROUPS_IN_FLIGHT,
    LARGE_BYTES,
    LARGE_IN_FLIGHT,
    LOST_LINKS_MAX,
    OF_ONE_FILE,
    TAKES_GROUPS,
    Moved,
    each,
    grouped,
    has_content_of,
    in_flight,
    release_of,
)
from dfs_core.client.folders.name_mapping import NameMapper, in_store, listed
from dfs_core.client.folders.scan import FolderScan, Pair, unreadable_below
from dfs_core.client.tree import Found, Problem, Root, Walked, mtime_of, needs_entry, walk
from dfs_core.client.upload import FileSource, new_store_id, open_found, open_now
from dfs_core.encoding.control_messages import FileStored, KeyEntry, SmallFile
from dfs_core.errors import (
    DfsError,
    FileChanged,
    FileUnusable,
    InvalidInput,
    NodeNotRunning,
    NoMajority,
    NotEnoughCopies,
    PeerUnreachable,
)
from dfs_core.limits import GROUP_BYTES_MAX
from dfs_core.model.ids import several
from dfs_core.model.version import stored_mode

if TYPE_CHECKING:
    from dfs_core.client.folders.state_db import StatCache

KEEPS_LINKS = (0, 2)  # the first release whose nodes store the file type
COLLECTS = (0, 8)  # … whose nodes join stores that wait at the same time and want equally many copies
WAITS_FOR_PEERS = (0, 2)  # the first release whose nodes wait for peers that were just lost
PEERS_BACK_S = 2.0  # time for such peers to return
ROUNDS_MAX = 3  # looks at a folder, if files are renamed meanwhile


class StoreWatcher(Protocol):
    """Called in the event loop with the results of `store_roots`; must not block.

    Three more methods are optional: `noted(path, text)` for remarks about a stored file, `left_out(path)` for data of
    dfs itself, which is never stored, and `stored_folder(found, outcome)` for the entry of a folder.
    """

    def stored(self, found: Found, outcome: FileStored) -> None: ...
    def unchanged(self, found: Found, entry: KeyEntry) -> None: ...
    def failed(self, problem: Problem) -> None: ...
    def moved(self, count: int) -> None:
        """`count` more bytes were sent or skipped."""
        ...


def _tell(watcher: StoreWatcher, method: str, *facts: object) -> None:
    """Call an optional method."""
    getattr(watcher, method, lambda *_: None)(*facts)


# Entered with the size of a file, or of a group of small ones, before it is stored. Lets other stores go first.
Turn = Callable[[int], contextlib.AbstractAsyncContextManager[None]]


def no_turn(_: int) -> contextlib.AbstractAsyncContextManager[None]:
    return contextlib.nullcontext()


async def store_roots(
    client: Client,
    roots: Root | Iterable[Root],
    watcher: StoreWatcher,
    *,
    min_copies: int = 0,
    keep_links: bool = False,
    excluded: Excluded | None = None,
) -> None:
    """Store every file of `roots`, several at once. In folders, unchanged files are skipped; named files are always
    stored.

    `keep_links`: store symbolic links as links. `excluded`: files in folders that are not stored, besides those that a
    `.dfsignore` names (`client.excluding`). When this returns, each file was reported to `watcher` as stored,
    unchanged or failed. After a cancellation, exactly the files reported as stored are stored. Raises errors that
    concern all files, such as NoMajority, NotEnoughCopies or a lost node.
    """
    version = await lasting(client.node_version)
    if keep_links and release_of(version) < KEEPS_LINKS:
        raise InvalidInput(f"the node runs dfs {version}, which cannot keep links: upgrade it first")
    how = Walked(keep_links, folders=True, excluded=excluded or Excluded())
    named = several(roots, Root)
    told, gone = _Told(watcher), list[str]()
    how = how._replace(gone=gone.append)
    async with remembering(client, is_needed=any(root.folder for root in named)) as seen:
        for _ in range(ROUNDS_MAX):
            comparing = ChangeScanner(client, told, seen)
            storing = FolderUploader(client, told, STORE, min_copies=min_copies, seen=seen, gone=gone.append)
            await storing.run(comparing.roots(named, how))
            # What is gone may have another name now, which the walk had passed already.
            named = [root for root in named if any(f"{path}/".startswith(f"{root.path.rstrip('/')}/") for path in gone)]
            if not named:
                break
            told.again = True
            gone.clear()


class _Told:
    """Passes the results of several looks at the same files on, each once."""

    def __init__(self, watcher: StoreWatcher) -> None:
        self._watcher, self._failed = watcher, set[str]()
        self.again = False
        self.stored, self.moved = watcher.stored, watcher.moved

    def unchanged(self, found: Found, entry: KeyEntry) -> None:
        if not self.again:
            self._watcher.unchanged(found, entry)

    def failed(self, problem: Problem) -> None:
        if problem.name not in self._failed:
            self._failed.add(problem.name)
            self._watcher.failed(problem)

    def left_out(self, path: str) -> None:
        if not self.again:
            _tell(self._watcher, "left_out", path)

    def noted(self, path: str, text: str) -> None:
        _tell(self._watcher, "noted", path, text)

    def stored_folder(self, found: Found, outcome: FileStored) -> None:
        _tell(self._watcher, "stored_folder", found, outcome)


@contextlib.asynccontextmanager
async def remembering(client: Client, *, is_needed: bool) -> AsyncIterator[StatCache | None]:
    """The record of stored files. Using it takes longer than storing a small file."""
    if not is_needed:
        yield None
        return
    from dfs_core.client.folders.state_db import StatCache  # imported here, since other calls need no SQLite

    seen = await asyncio.to_thread(StatCache, (await lasting(client.status)).cluster)
    try:
        yield seen
    finally:
        await asyncio.to_thread(seen.close)


class UploadCandidate(NamedTuple):
    """A file, the current version of its key, and whether it is that version: then it is not stored."""

    found: Found
    entry: KeyEntry | None
    same: Same = Same.NO


class ChangeScanner:
    """Finds out which files must be stored."""

    def __init__(self, client: Client, watcher: StoreWatcher, seen: StatCache | None) -> None:
        self._client, self._watcher, self._seen = client, watcher, seen

    async def roots(self, roots: Sequence[Root], how: Walked) -> AsyncIterator[UploadCandidate]:
        """The files of all roots."""
        left_out: list[str] = []
        how = how._replace(left_out=left_out.append)
        for root in roots:
            if root.folder:
                there, exists = await in_store(self._client, root, roots)
                spelling = NameMapper(there, partial(listed, self._client)) if exists else None
                files = self.beside(f"{there.key}/", walk(there, how), spelling)
            else:
                files = self.all_of(walk(root, how))
            async for wanted in files:
                yield wanted
            if root.path in left_out:
                text = "holds data of dfs itself; not stored"
                self._watcher.failed(Problem(root.path, FileUnusable(root.path, text)))
                left_out.remove(root.path)
            for path in left_out:
                _tell(self._watcher, "left_out", path)
            left_out.clear()

    async def all_of(self, files: Iterator[Found | Problem]) -> AsyncIterator[UploadCandidate]:
        """Files that are stored in any case."""
        for item in await asyncio.to_thread(list, files):
            if isinstance(item, Problem):
                self._watcher.failed(item)
            else:
                yield UploadCandidate(item, None)

    async def beside(
        self, prefix: str, files: Iterator[Found | Problem], spelling: NameMapper | None = None
    ) -> AsyncIterator[UploadCandidate]:
        """The files beside the keys that begin with `prefix`."""
        lost = await unreadable_below(self._client, prefix)

        def judge(pair: Pair) -> UploadCandidate | None:
            assert pair.found is not None
            if pair.entry is None and spelling is not None and spelling.may_differ(pair.key):
                return UploadCandidate(pair.found, None)
            # A key that no leader confirms does not prove that a file is stored.
            return self._compared(pair.found, pair.entry if scan.confirmed else None, lost)

        scan = FolderScan(self._client, prefix, files, judge, hashes=True)
        async for batch in scan:
            while scan.problems:
                self._watcher.failed(scan.problems.pop(0))
            for wanted in batch:
                found, entry, _ = wanted
                if entry is None and spelling is not None and spelling.may_differ(found.key):
                    key, entry = await spelling.find(found.key)
                    again = await asyncio.to_thread(self._compared, found._replace(key=key), entry, lost)
                    if again is not None:
                        yield again
                else:
                    yield wanted
        for problem in scan.problems:
            self._watcher.failed(problem)

    def _compared(self, found: Found, entry: KeyEntry | None, lost: frozenset[str]) -> UploadCandidate | None:
        """None: a folder that its files alone restore, or whose entry is right. Blocks."""
        if is_folder_key(found.key):
            is_right = has_attributes(found, entry) if entry is not None else not needs_entry(found)
            return None if is_right else UploadCandidate(found, entry)
        if entry is None or found.key in lost:  # storing it again restores its content
            return UploadCandidate(found, entry)
        known = None if self._seen is None else self._seen.known(found.key, found.path, found.facts)
        same = compare(found, entry, known) if has_attributes(found, entry, known) else Same.NO
        return UploadCandidate(found, entry, same)


class FolderUploader:
    """Stores files, several at once, small ones in groups if the node takes these."""

    def __init__(
        self,
        client: Client,
        watcher: StoreWatcher,
        policy: FolderPolicy,
        *,
        min_copies: int = 0,
        turn: Turn = no_turn,
        seen: StatCache | None = None,
        gone: Callable[[str], None] = lambda path: None,
    ) -> None:
        """`seen`: gets what was stored or read. `gone`: is called with each file that was removed or renamed."""
        self._client, self._watcher, self._policy, self._gone = client, watcher, policy, gone
        self._min_copies, self._turn, self._seen = min_copies, turn, seen
        self._groups = asyncio.Semaphore(GROUPS_IN_FLIGHT)
        self._large = asyncio.Semaphore(LARGE_IN_FLIGHT)
        self._waits = False  # whether the node itself waits for its peers
        self._grouped_bytes_max = 0

    async def run(self, files: AsyncIterator[UploadCandidate]) -> None:
        """Store the files that differ from their versions, and report each. Raises errors that concern all."""
        release = release_of(await lasting(self._client.node_version))
        self._waits = release >= WAITS_FOR_PEERS
        self._grouped_bytes_max = await lasting(self._client.grouped_bytes_max)
        if release >= (COLLECTS if self._min_copies else TAKES_GROUPS):
            different = self._different(files)
            groups = grouped(different, self._may_group, lambda wanted: wanted.found.facts.st_size, first=FIRST_FILES)
            await in_flight(groups, self._store_each if self._min_copies else self._store_group)
        else:
            await in_flight(self._different(files), self._store)

    async def _different(self, files: AsyncIterator[UploadCandidate]) -> AsyncIterator[UploadCandidate]:
        async for wanted in files:
            if wanted.same is Same.SURE and wanted.entry is not None:
                self._pass_over(wanted.found, wanted.entry)
            else:
                yield wanted

    def _may_group(self, wanted: UploadCandidate) -> bool:
        """Whether the file can be compared and stored together with others."""
        found, entry, same = wanted
        return (
            stat.S_ISREG(found.facts.st_mode)
            and found.facts.st_size <= self._grouped_bytes_max
            and (same is Same.NO or (entry is not None and bool(entry.hash)))
        )

    def _expected(self, entry: KeyEntry | None) -> int:
        """The version that a file may replace; -1: any."""
        return -1 if not self._policy.expects else entry.version if entry is not None else 0

    def _pass_over(self, found: Found, entry: KeyEntry) -> None:
        self._watcher.moved(found.facts.st_size)
        self._watcher.unchanged(found, entry)

    async def _store(self, wanted: UploadCandidate) -> None:
        """Store one file, unless it turns out to be unchanged."""
        found, entry, same = wanted
        large = found.facts.st_size > LARGE_BYTES
        try:
            async with self._turn(found.facts.st_size), self._large if large else contextlib.nullcontext():
                if is_folder_key(found.key):
                    await self._store_folder(found, entry)
                elif same is Same.LIKELY and entry is not None and await self._is_content_of(found, entry):
                    self._pass_over(found, entry)
                else:
                    await self._store_file(found, self._expected(entry))
        except OF_ONE_FILE as error:
            ignores = self._policy.gone is Gone.IGNORE and isinstance(error, FileUnusable)
            if ignores and await asyncio.to_thread(_was_deleted, found):
                self._watcher.moved(found.facts.st_size)  # nothing is left to do
                self._gone(found.path)
            else:
                self._watcher.failed(Problem(found.path, error, found.key))

    async def _store_each(self, group: Sequence[UploadCandidate]) -> None:
        """Store files at the same time. The node makes one group of them, and each with the copies that it wants."""
        async with self._groups if len(group) > 1 else contextlib.nullcontext():
            await in_flight(each(group), self._store, GROUP_FILES)

    async def _store_group(self, group: Sequence[UploadCandidate]) -> None:
        """Store files together. Those that have grown or were changed meanwhile are stored alone."""
        if len(group) == 1:
            await self._store(group[0])
            return
        async with self._turn(sum(wanted.found.facts.st_size for wanted in group)), self._groups:
            opened = await asyncio.to_thread(_read_whole, [wanted.found for wanted in group], self._grouped_bytes_max)
            new: list[tuple[UploadCandidate, FileSource]] = []
            for wanted, source in zip(group, opened, strict=True):
                if source is None:
                    continue
                if (
                    wanted.same is Same.LIKELY
                    and wanted.entry is not None
                    and source.content_hash() == wanted.entry.hash
                ):
                    self._remember(wanted.found, wanted.entry.version, source)
                    self._pass_over(wanted.found, wanted.entry)
                else:
                    new.append((wanted, source))
            outcomes = await self._store_together(new) if new else []
        await self._tell_stored(new, outcomes)
        for wanted, source in zip(group, opened, strict=True):
            if source is None:
                await self._store(wanted)

    async def _store_together(
        self, ready: Sequence[tuple[UploadCandidate, FileSource]]
    ) -> Sequence[FileStored | DfsError]:
        files = [
            SmallFile(
                wanted.found.key,
                new_store_id(),
                source.mtime_ns,
                source.mode,
                source.first,
                self._expected(wanted.entry),
            )
            for wanted, source in ready
        ]
        return await self._client.store_files(files)

    async def _tell_stored(
        self, ready: Sequence[tuple[UploadCandidate, FileSource]], outcomes: Sequence[FileStored | DfsError]
    ) -> None:
        await asyncio.to_thread(self._remember_stored, ready, outcomes)
        for (wanted, source), outcome in zip(ready, outcomes, strict=True):
            if isinstance(outcome, DfsError):
                self._watcher.failed(Problem(wanted.found.path, outcome, wanted.found.key))
            else:
                self._watcher.moved(source.size)
                self._watcher.stored(wanted.found, outcome)

    def _remember_stored(
        self, ready: Sequence[tuple[UploadCandidate, FileSource]], outcomes: Sequence[FileStored | DfsError]
    ) -> None:
        for (wanted, source), outcome in zip(ready, outcomes, strict=True):
            if isinstance(outcome, FileStored):
                self._remember(wanted.found, outcome.version, source)

    async def _store_folder(self, found: Found, entry: KeyEntry | None) -> None:
        """Store an entry for a folder if its files alone would not restore it."""
        if entry is None and not await asyncio.to_thread(needs_entry, found):
            return
        mode, mtime_ns = stored_mode(found.facts.st_mode), mtime_of(found.facts)
        outcome = await self._client.store(found.key, b"", mode=mode, mtime_ns=mtime_ns, expects=self._expected(entry))
        _tell(self._watcher, "stored_folder", found, outcome)

    async def _is_content_of(self, found: Found, entry: KeyEntry) -> bool:
        """Read a file and compare it with the stored version."""
        try:
            return await has_content_of(self._client, found, entry, self._seen)
        except FileChanged:  # storing it reports that, or succeeds by then
            return False

    async def _store_file(self, found: Found, expects: int) -> None:
        """Store a file. It is read again if it was changed meanwhile, and sent again after a lost link."""
        changes, waits = 1, self._waits
        lost: list[PeerUnreachable] = []
        while True:
            moved = Moved(self._watcher.moved)
            try:
                source = await open_found(found)
                outcome = await self._client.store_source(
                    source, found.key, min_copies=self._min_copies, progress=moved, expects=expects
                )
                break
            except FileChanged:
                if not changes:
                    raise
                changes -= 1
                self._note(found.path, f"{found.path}: changed while it was read; reading it again")
            except PeerUnreachable as error:
                if len(lost) == LOST_LINKS_MAX:
                    raise
                lost.append(error)
            except (NotEnoughCopies, NoMajority):
                if waits:
                    raise
                waits = True
                await asyncio.sleep(PEERS_BACK_S)
            except NodeNotRunning:
                if lost:  # that error says whether the file was stored
                    raise lost[-1] from None
                raise
            moved.take_back()
        if source.grown:
            self._note(found.path, f"{found.path}: grew while it was read; stored are its first {source.size:,} bytes")
        self._remember(found, outcome.version, source)
        self._watcher.stored(found, outcome)

    def _remember(self, found: Found, version: int, source: FileSource) -> None:
        if self._seen is not None and not source.touched:
            self._seen.remember(found.key, version, source.facts, source.began_ns)

    def _note(self, path: str, text: str) -> None:
        _tell(self._watcher, "noted", path, text)


def _read_whole(files: Sequence[Found], size_max: int) -> list[FileSource | None]:
    """Read and check each file; None: it must be handled alone. Together they have at most GROUP_BYTES_MAX. Blocks."""
    sources: list[FileSource | None] = []
    room = GROUP_BYTES_MAX
    for found in files:
        source = _read_one(found, min(size_max, room))
        room -= source.size if source is not None else 0
        sources.append(source)
    return sources


def _read_one(found: Found, size_max: int) -> FileSource | None:
    with contextlib.suppress(FileUnusable, FileChanged):
        source = open_now(Path(found.path))
        try:
            if source.size <= size_max:
                source.read_whole()
                return None if source.grown else source
        finally:
            source.release()
    return None


def _was_deleted(found: Found) -> bool:
    """Whether the file is gone, and not its disk. Blocks."""
    path = Path(found.path)
    return not os.path.lexists(path) and device_of(path.parent) == found.facts.st_dev


def device_of(folder: Path) -> int:
    """The file system of a folder, or of the nearest one above it that still exists. Blocks."""
    while not folder.exists():
        folder = folder.parent
    return folder.stat().st_dev
