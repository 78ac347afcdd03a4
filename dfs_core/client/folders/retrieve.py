"""Retrieving everything below a key folder into a folder on disk.

Files are retrieved first, several at once. Then follow files whose target is a link now (which may stay if it leads to
the right content), empty folders, stored links, and finally the permissions of folders that the user may not write to.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
import os
import stat
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Protocol

import msgspec

from dfs_core.client.client import Client
from dfs_core.client.connection import concerns_all, lasting
from dfs_core.client.destination import IfExists
from dfs_core.client.download import PlannedLink, Retrieved, found_there, link_text, linked, make_links
from dfs_core.client.filenames import FOLDER_PART, is_folder_key
from dfs_core.client.folders.common import (
    GROUPS_IN_FLIGHT,
    OF_ONE_FILE,
    TAKES_GROUPS,
    Moved,
    content_in_store,
    each,
    grouped,
    in_flight,
    release_of,
)
from dfs_core.client.folders.name_mapping import DiskForms, listed
from dfs_core.client.local_writer import (
    Afterwards,
    Arrived,
    PossibleNames,
    SameContent,
    has_facts,
    is_plain_name,
    other_name,
    set_facts,
    take_over,
    where_supported,
    write_together,
)
from dfs_core.client.tree import FOLDER_MODE, Problem, has_files, path_below
from dfs_core.encoding.control_messages import KeyEntry, KeyPage
from dfs_core.errors import FileThere, FileUnusable, InvalidInput, KeyNotFound, PeerError
from dfs_core.model.ids import one_spelling, spellings

if TYPE_CHECKING:
    from datetime import datetime


def _while_filled(permissions: int) -> int:
    """The permissions of a folder while files are retrieved: the owner may write, and set-group-id is not inherited."""
    return permissions & ~stat.S_ISGID | stat.S_IRWXU


class Folders:
    """Creates folders below `root`, which is created but never changed. All methods block: call them in a thread.

    A new folder never has more permissions for others than stored. `finish` sets the final ones. With `replace`, files
    in the way are deleted, and existing folders get the stored permissions; otherwise they keep their own.
    """

    def __init__(
        self, root: Path, modes: Mapping[Path, int], names: PossibleNames, *, replace: bool, set_modes: bool = False
    ) -> None:
        """`modes`: the modes of folders with an entry of their own. `set_modes`: also those of existing folders."""
        self._root, self._modes, self._names, self._replace = root, modes, names, replace
        self._set_modes = replace or set_modes
        self._ready: dict[Path, Path] = {}  # the real path of each
        self._unfinished: dict[Path, int] = {}
        self._lock = threading.Lock()

    def make(self, folder: Path) -> Path:
        """Create the folder and its parents, and return its real path, since the file system may not support its name.

        FileThere: a file has the name. FileUnusable: it cannot be created. InvalidInput: a link has the name.
        """
        with self._lock:
            missing: list[Path] = []
            above = folder
            while above not in self._ready:  # not recursive, since folders may be nested deeply
                missing.append(above)
                if above == self._root:
                    break
                above = above.parent
            for one in reversed(missing):
                try:
                    if one == self._root:
                        one.parent.mkdir(parents=True, exist_ok=True)
                        path = one
                    else:
                        path = self._names.of(self._ready[one.parent] / one.name)
                    self._make(path, self._modes.get(one))
                except OSError as error:
                    raise FileUnusable(str(one), error.strerror or str(error)) from error
                self._ready[one] = path
            return self._ready[folder]

    def _make(self, path: Path, wanted: int | None) -> None:
        permissions = stat.S_IMODE(FOLDER_MODE if wanted is None else wanted)
        if path != self._root and path.is_symlink():
            raise InvalidInput(f"{path} is a link, and nothing is written through links; move it away")
        try:
            path.mkdir(_while_filled(permissions))
        except FileExistsError:
            if path.is_dir():
                if wanted is None or path == self._root or not self._may_change(path, permissions):
                    return
            elif self._replace and path != self._root and path.is_file():
                path.unlink()
                path.mkdir(_while_filled(permissions))
            else:
                raise FileThere(str(path), "a folder needs this name") from None
        if wanted is None:  # no stored permissions: the user's umask applies
            return
        with where_supported():
            path.chmod(_while_filled(permissions))
        if permissions != _while_filled(permissions):
            self._unfinished[path] = permissions

    def _may_change(self, path: Path, permissions: int) -> bool:
        """Whether the folder may get the stored permissions, also if it has them already or is from an
        interrupted run.
        """
        return self._set_modes or stat.S_IMODE(path.stat().st_mode) in (permissions, _while_filled(permissions))

    def finish(self) -> None:
        """Set the final permissions, beginning with the deepest folders."""
        for path in sorted(self._unfinished, key=lambda one: len(one.parts), reverse=True):
            with contextlib.suppress(OSError):
                path.chmod(self._unfinished[path])


class RetrieveWatcher(Protocol):
    """Called in the event loop with the results of `retrieve_folder`; must not block."""

    def retrieved(self, outcome: Retrieved) -> None: ...
    def failed(self, problem: Problem) -> None: ...
    def moved(self, count: int) -> None:
        """`count` more bytes have arrived."""
        ...


async def retrieve_folder(
    client: Client,
    prefix: str,
    folder: Path | str,
    watcher: RetrieveWatcher,
    *,
    if_exists: IfExists = IfExists.REPLACE,
    keep_same: bool = False,
    at: datetime | None = None,
) -> bool:
    """Write every key below the key folder `prefix` ("" for all) to `folder`, which is created if necessary.

    Each file appears complete or not at all. Other files in the folder stay. When this returns, each key was reported
    to `watcher`. Returns whether the listing may be stale. KeyNotFound: there is no key below `prefix`. With
    `keep_same`, a file that has the stored content is not transferred again, even if files are replaced, and only gets
    the stored time and permissions. After a lost link, the client dials the node again a few times. `at`: the folder as
    it was at that moment (`Client.page_keys`).
    """
    folder = Path(folder)
    hashes = await asyncio.to_thread(has_files, folder)
    page = functools.partial(client.page_keys, folders=True, hashes=hashes, at=at)
    first = await lasting(lambda: page(f"{prefix}/" if prefix else ""))
    if not first.entries:
        raise KeyNotFound(f"{prefix}/" if prefix else "(anything)")
    for spelling in spellings(prefix):  # the node may have found another Unicode normal form
        if first.entries[0].key.startswith(f"{spelling}/"):
            prefix = spelling
    below = f"{prefix}/" if prefix else ""
    modes = {}
    found = functools.partial(client.page_found, FOLDER_PART, folders=True, at=at)
    async for entry in _entries(found, first):  # the entries of folders, which a listing has after most of their files
        if not entry.key.startswith(below):
            break
        if _is_folder(entry):
            with contextlib.suppress(InvalidInput):  # reported later
                modes[folder_of(folder, prefix, entry.key)] = entry.mode
    tree = _Tree(client, prefix, folder, watcher, if_exists, keep_same=keep_same, modes=modes)
    together = release_of(await lasting(client.node_version)) >= TAKES_GROUPS
    await tree.bring(_entries(functools.partial(page, below), first), together=together)
    return first.stale


class OnDisk(NamedTuple):
    """Existing files that `retrieve_entries` may use, by key."""

    replaced: Mapping[str, os.stat_result]  # the attributes of a file that may be replaced
    same: Mapping[str, SameContent]
    beside: Collection[str] = ()  # files that get another name if a folder has theirs
    key_of: Callable[[str], str] = str  # the key that a file or folder would get by its name on disk (`Spelling`)


async def retrieve_entries(
    client: Client, prefix: str, folder: Path, entries: Sequence[KeyEntry], watcher: RetrieveWatcher, on_disk: OnDisk
) -> None:
    """Write some of the keys below `prefix`, in their order, as `retrieve_folder` does.

    Only the files in `on_disk` are replaced. FileThere is reported for others in the way with other content, and for
    those that were changed meanwhile. Existing folders get the permissions of their entries.
    """
    modes = {}
    for entry in entries:
        if _is_folder(entry):
            with contextlib.suppress(InvalidInput):  # reported later
                modes[folder_of(folder, prefix, on_disk.key_of(entry.key))] = entry.mode
    tree = _Tree(client, prefix, folder, watcher, IfExists.FAIL, keep_same=True, modes=modes, on_disk=on_disk)
    await tree.bring(each(entries), together=release_of(await lasting(client.node_version)) >= TAKES_GROUPS)


def _is_folder(entry: KeyEntry) -> bool:
    """Whether this is the entry of a folder. Nodes of release 0.1.0 do not store the type in the mode."""
    return is_folder_key(entry.key) and not entry.size


def folder_of(folder: Path, prefix: str, key: str) -> Path:
    """The folder whose entry has this key."""
    key = key.removesuffix(FOLDER_PART).rstrip("/")
    return folder if key == prefix else path_below(folder, prefix, key)


_Pages = Callable[[str], Awaitable[KeyPage]]  # the page behind a key


async def _entries(page_after: _Pages, first: KeyPage) -> AsyncIterator[KeyEntry]:
    page = first
    while True:
        for entry in page.entries:
            yield entry
        if not page.after:
            return
        page = await lasting(functools.partial(page_after, page.after))


class _There(Enum):
    """What exists at the target of a file."""

    NOTHING = auto()
    LINK = auto()
    OTHER = auto()


class _Spot(NamedTuple):
    """The target of a file. `renamed`: a folder has its name, or the file system does not support it."""

    path: Path
    there: _There
    renamed: bool


class _Tree:
    """One call of `retrieve_folder`."""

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
        on_disk: OnDisk | None = None,
    ) -> None:
        self._client, self._watcher = client, watcher
        self._prefix, self._folder = prefix, folder
        self._if_exists = if_exists
        self._compares = if_exists is IfExists.FAIL or (if_exists is IfExists.REPLACE and keep_same)
        self._names = PossibleNames()
        self._on_disk = on_disk or OnDisk({}, {})
        self._forms = DiskForms(folder, prefix, functools.partial(listed, client)) if on_disk is None else None
        replace = if_exists is IfExists.REPLACE
        self._folders = Folders(folder, modes, self._names, replace=replace, set_modes=on_disk is not None)
        self._afterwards = Afterwards(together=True)
        self._groups = asyncio.Semaphore(GROUPS_IN_FLIGHT)
        self._writing = asyncio.Semaphore(2)  # one group is written while the disk syncs another
        self._listed: tuple[Path, frozenset[str]] = (Path(), frozenset())
        self._behind_links: list[KeyEntry] = []  # files whose target is a link now
        self._hidden: list[KeyEntry] = []  # files with the same name as a folder
        self._beside = set(self._on_disk.beside)  # keys of files that get another name if a folder has theirs
        self._empty: list[KeyEntry] = []
        self._links: list[KeyEntry] = []
        self._planned: list[tuple[KeyEntry, PlannedLink]] = []

    async def bring(self, entries: AsyncIterator[KeyEntry], *, together: bool) -> None:
        """Retrieve all entries. `together`: the node sends small files in groups."""
        await asyncio.to_thread(self._folders.make, self._folder)
        try:
            if together:
                size_max = await self._client.grouped_bytes_max()
                groups = grouped(
                    self._files(entries),
                    lambda entry: entry.size <= size_max and not stat.S_ISLNK(entry.mode),
                    lambda entry: entry.size,
                )
                await in_flight(groups, self._bring_group)
            else:
                await in_flight(self._files(entries), self._bring_file)
            await in_flight(each(self._behind_links), functools.partial(self._bring_file, last=True))
            await in_flight(each(self._empty), self._bring_folder)
            await in_flight(each(self._hidden), self._bring_file)
            await in_flight(each(self._links), self._read_link)
            await self._make_links()
            await asyncio.to_thread(self._afterwards.settle)
        finally:
            self._folders.finish()

    async def _files(self, entries: AsyncIterator[KeyEntry]) -> AsyncIterator[KeyEntry]:
        """The files, without those that have the same name as a folder with files (`_hidden`).

        Both `a` and `a/b` may be current. Keys are sorted, so `a` waits until no more `a/…` can follow.
        """
        waiting: list[KeyEntry] = []
        async for entry in entries:
            if self._forms is not None and not entry.key.isascii():
                await self._forms.find(entry.key, self._names.alike)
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
                    continue  # the empty folder was replaced by a file
                self._hidden.append(above)
                self._beside.add(above.key)
                waiting.remove(above)
            if _is_folder(entry):
                self._empty.append(entry)
            else:
                waiting.append(entry)
        for entry in waiting:
            yield entry

    async def _bring_group(self, group: Sequence[KeyEntry]) -> None:
        """Retrieve small files together if their names are free, and all others one by one."""
        brought: set[str] = set()
        if len(group) > 1:
            async with self._groups:
                free = await asyncio.to_thread(self._free_places, group)
                if free:
                    brought = await self._bring_together(free)
        for entry in group:
            if entry.key not in brought:
                await self._bring_file(entry)

    def _free_places(self, group: Sequence[KeyEntry]) -> list[tuple[KeyEntry, Path]]:
        """The files whose own names are free, with their paths. Creates their folders."""
        free: list[tuple[KeyEntry, Path]] = []
        for _, entries in itertools.groupby(group, lambda entry: entry.key.rpartition("/")[0]):
            folder: Path | None = None
            taken: frozenset[str] = frozenset()
            for entry in entries:
                if entry.key in self._on_disk.same:
                    continue
                name = entry.key.rpartition("/")[2]
                if folder is not None and is_plain_name(name):
                    if name.casefold() not in taken:
                        free.append((entry, folder / name))
                    continue
                with contextlib.suppress(*OF_ONE_FILE, OSError, ValueError):  # reported when it is brought alone
                    spot = self._place(entry)
                    if spot.there is _There.NOTHING and not spot.renamed:
                        free.append((entry, spot.path))
                        folder = spot.path.parent
                        taken = self._names_in(folder)
        return free

    def _names_in(self, folder: Path) -> frozenset[str]:
        """The names in the folder when this run reached it, in lower case. Names taken later are noticed when they are
        used.
        """
        if self._listed[0] != folder:
            self._listed = folder, frozenset(map(str.casefold, os.listdir(folder)))
        return self._listed[1]

    async def _bring_together(self, free: Sequence[tuple[KeyEntry, Path]]) -> set[str]:
        """Returns the keys of the files that were created."""
        contents = await lasting(lambda: self._client.retrieve_files([entry for entry, _ in free], views=True))
        arrived = [
            Arrived(msgspec.structs.replace(entry, hash=one.hash), path, one.content)
            for (entry, path), one in zip(free, contents, strict=True)
            if one.known
        ]
        async with self._writing:
            named = await asyncio.to_thread(write_together, arrived, self._afterwards)
        brought = set()
        for file, there in zip(arrived, named, strict=True):
            if there:
                brought.add(file.entry.key)
                self._watcher.moved(file.entry.size)
                self._watcher.retrieved(Retrieved(file.entry, file.path, file.entry.size, 0, False))
        return brought

    async def _bring_file(self, entry: KeyEntry, *, last: bool = False) -> None:
        if stat.S_ISLNK(entry.mode):
            self._links.append(entry)
            return
        with self._of_one(entry):
            spot = await asyncio.to_thread(self._place, entry)
            if spot.there is _There.LINK and not last:
                self._behind_links.append(entry)
                return
            try:
                outcome = await self._retrieve(entry, spot)
            except FileThere:
                # Another file was created meanwhile, maybe one whose name differs only in case.
                if spot.there is not _There.NOTHING:
                    raise
                spot = await asyncio.to_thread(self._place, entry)
                outcome = await self._retrieve(entry, spot)
            self._watcher.retrieved(outcome._replace(renamed=spot.renamed))

    def _place(self, entry: KeyEntry) -> _Spot:
        """The target of a file, and what exists there. Creates its folder."""
        wanted = path_below(self._folder, self._prefix, self._on_disk.key_of(entry.key), replaces_link=True)
        path = self._names.of(self._folders.make(wanted.parent) / wanted.name)
        if entry.key in self._beside and os.path.isdir(path) and not os.path.islink(path):
            path = path.with_name(other_name(path.name))
        there = _There.LINK if os.path.islink(path) else _There.OTHER if os.path.lexists(path) else _There.NOTHING
        return _Spot(path, there, renamed=one_spelling(str(path)) != one_spelling(str(wanted)))

    async def _retrieve(self, entry: KeyEntry, spot: _Spot) -> Retrieved:
        path = spot.path
        replaces = self._on_disk.replaced.get(entry.key)
        same = self._on_disk.same.get(entry.key)
        if spot.there is _There.NOTHING and same is not None:
            if await asyncio.to_thread(take_over, same, path, entry, self._afterwards):
                return Retrieved(entry, path, 0, 0, False)
        elif spot.there is not _There.NOTHING and self._compares and replaces is None:
            found = await self._compare(entry, path, spot.there)
            if found is not None:
                return found
        numbers = self._if_exists is IfExists.NUMBER
        if_exists = IfExists.FAIL if spot.there is _There.NOTHING and not numbers else self._if_exists
        if replaces is not None:
            if_exists = IfExists.REPLACE
        moved = Moved(self._watcher.moved)
        return await lasting(
            lambda: self._client.retrieve_path(
                entry.key,
                path,
                version=entry.version,
                progress=moved,
                if_exists=if_exists,
                follow=False,
                afterwards=self._afterwards,
                replaces=replaces,
            )
        )

    async def _compare(self, entry: KeyEntry, path: Path, there: _There) -> Retrieved | None:
        """The result for an existing file; None: replace it."""
        known = msgspec.structs.replace(entry, hash=await content_in_store(self._client, entry))
        try:
            found = await found_there(known, path, stale=False, afterwards=self._afterwards)
        except FileThere:
            if self._if_exists is IfExists.FAIL:
                raise
            return None
        if found.differs and self._if_exists is IfExists.REPLACE and there is _There.OTHER:
            await asyncio.to_thread(set_facts, path, mode=entry.mode, mtime_ns=entry.mtime_ns)
            return found._replace(differs=not await asyncio.to_thread(has_facts, path, entry))
        return found

    async def _bring_folder(self, entry: KeyEntry) -> None:
        with self._of_one(entry):
            path = folder_of(self._folder, self._prefix, self._on_disk.key_of(entry.key))
            await asyncio.to_thread(self._folders.make, path)

    async def _read_link(self, entry: KeyEntry) -> None:
        async def read() -> str:
            async with self._client.retrieve_stream(entry.key, version=entry.version) as file:
                return await link_text(file)

        with self._of_one(entry):
            spot = await asyncio.to_thread(self._place, entry)
            self._planned.append((entry, PlannedLink(spot.path, await lasting(read), entry.mtime_ns)))

    async def _make_links(self) -> None:
        replaced = [one for one in self._planned if one[0].key in self._on_disk.replaced]
        others = [one for one in self._planned if one[0].key not in self._on_disk.replaced]
        for planned, if_exists in ((replaced, IfExists.REPLACE), (others, self._if_exists)):
            links = [link for _, link in planned]
            found = await asyncio.to_thread(make_links, self._folder, links, if_exists) if links else []
            for (entry, _), made in zip(planned, found, strict=True):
                with self._of_one(entry):
                    if isinstance(made, FileUnusable):
                        raise made
                    self._watcher.retrieved(linked(entry, made, stale=False))

    @contextlib.contextmanager
    def _of_one(self, entry: KeyEntry) -> Iterator[None]:
        """Report errors that concern only this entry, and continue with the others."""
        key = entry.key.removesuffix(f"/{FOLDER_PART}") if _is_folder(entry) else entry.key
        try:
            yield
        except PeerError as error:  # a holder is unreachable, or this node
            if concerns_all(error):
                raise
            self._watcher.failed(Problem(key, error))
        except OF_ONE_FILE as error:
            self._watcher.failed(Problem(key, error))
        except (OSError, ValueError) as error:
            self._watcher.failed(Problem(key, FileUnusable(key, str(error))))
