"""Count what an upload will store, by a dry run of the client's walk and comparison.

A preview keeps no object for each file, so that it stays small for any number of them.
"""

from __future__ import annotations

import asyncio
import os
from array import array
from collections.abc import Container, Iterator
from dataclasses import dataclass
from errno import EACCES
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client import InvalidInput
from dfs_core.client.connections.connection import reconnecting
from dfs_core.client.exclusions.excludes import Excluded, Rules
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.routine_notes import SpecialFileSkipped
from dfs_tui.cluster.local_fs import DISK_TIMEOUT_S, with_deadline
from dfs_tui.transfers.upload_plan import (
    NO_EXCLUDES,
    Conflict,
    Plan,
    PlannedFile,
    SkippedPath,
    local_roots,
    placed,
    reason_of,
    transfer_name,
)
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.path_completion import numbered

if TYPE_CHECKING:
    from dfs_core.client import Client, FileStored, Found, KeyEntry, Problem, Root

FIRST_FILES = 6  # how many files a preview can name
INSTANT_BYTES_MAX = 64 << 20  # a smaller file may be uploaded without the dialog


@dataclass(slots=True)
class Total:
    """A number of files and their size."""

    files: int = 0
    size_bytes: int = 0

    def add(self, size_bytes: int) -> None:
        self.files += 1
        self.size_bytes += size_bytes


class Preview:
    """The files that the `choices` would store. It fills while `run` runs, and is that run's watcher.

    The keys in `own` do not count as existing, because the job has stored them itself.
    """

    def __init__(self, choices: Plan, excluded: Excluded = NO_EXCLUDES, own: Container[str] = ()) -> None:
        self.choices = replace(choices, roots=tuple(str(Path(path).absolute()) for path in choices.roots))
        self.excluded, self._own = excluded, own
        self.roots: list[Root] = []  # those that can be uploaded, under their own names
        self._reset()

    def _reset(self) -> None:
        self.total, self.existing = Total(), Total()
        self.by_root: dict[str, Total] = {}  # by path
        self.first: list[PlannedFile] = []
        self.first_existing: list[str] = []  # keys
        self.skipped: list[SkippedPath] = []
        self.folders = self.copied_links = 0
        self.is_complete = False
        self._error = ""
        self._failures: list[Problem] = []
        self._paths, self._sizes = bytearray(), array("q")  # of all files, also the deselected ones

    @property
    def is_single(self) -> bool:
        """Whether the upload is of one file, not a directory. The user can then choose its whole key."""
        return len(self.choices.roots) == len(self.roots) == 1 and not self.roots[0].folder

    @property
    def suggestion(self) -> str:
        """The initial value of the dialog's destination field: the name of a single file, otherwise ""."""
        return self.roots[0].key if self.is_single else ""

    @property
    def listed_count(self) -> int:
        return len(self._sizes)

    def listed(self) -> Iterator[tuple[str, int]]:
        """Yield the path and size of each file, also of those that the user has deselected."""
        return zip(os.fsdecode(bytes(self._paths)).split("\0"), self._sizes, strict=False)

    @reconnecting
    async def run(self, client: Client) -> None:
        from dfs_core.client.folders.store import compared_files  # imported here for a faster start

        roots = await self.begin()
        async for found, entry in compared_files(client, roots, self, self.excluded, self._count_link):
            self.add(found, entry)
        await self.end()

    async def begin(self) -> list[Root]:
        """Start to count from nothing, and return the roots to walk. Raises SourceError if a disk hangs."""
        self._reset()
        self.roots, problems = await with_deadline(DISK_TIMEOUT_S, lambda: local_roots(self.choices.roots))
        self.skipped = [SkippedPath(problem.name, reason_of(problem)) for problem in problems]
        self.by_root = {root.path: Total() for root in self.roots}
        try:
            Rules.of("/", self.excluded)
            return placed(self.roots, self.choices.typed, is_single=self.is_single)
        except InvalidInput as error:
            self._error = str(error)
            return []

    def add(self, found: Found, entry: KeyEntry | None) -> None:
        """Count a file or a folder entry. `entry` is the current version of its key."""
        if is_folder_key(found.key):
            self.folders += 1
            return
        size_bytes = found.facts.st_size
        self._paths += os.fsencode(found.path) + b"\0"
        self._sizes.append(size_bytes)
        if not self.choices.wants(found.path):
            return
        self.total.add(size_bytes)
        root = found.path
        while root and root not in self.by_root:
            root = root.rpartition("/")[0]
        self.by_root.get(root, Total()).add(size_bytes)
        if len(self.first) < FIRST_FILES:
            self.first.append(PlannedFile(found.path, found.key, size_bytes))
        if entry is not None and found.key not in self._own:
            self.existing.add(size_bytes)
            if len(self.first_existing) < FIRST_FILES:
                self.first_existing.append(found.key)

    async def end(self) -> None:
        if self._failures:
            self.skipped += await asyncio.to_thread(lambda: [*map(_skipped, self._failures)])
        self.skipped += await asyncio.to_thread(self._unreadable)
        self.skipped.sort(key=lambda one: not one.unread)  # only the first few are shown
        if self.choices.left_out:
            self.choices = replace(self.choices, picked=await asyncio.to_thread(self._picked))
        self.is_complete = True

    def _unreadable(self) -> list[SkippedPath]:
        """Return the chosen files that this user may not read, which the walk does not notice. Does blocking I/O."""
        denied = (path for path, _size in self.listed() if not os.access(path, os.R_OK) and os.access(path, os.F_OK))
        return [SkippedPath(path, os.strerror(EACCES), unread=True) for path in denied if self.choices.wants(path)]

    def _picked(self) -> dict[str, frozenset[str]]:
        """Return `Plan.picked`. Without it, a deselected file would be stored if it were renamed before its turn."""
        names: dict[str, list[str]] = {path.rpartition("/")[0]: [] for path in self.choices.left_out}
        for path, _size in self.listed():
            directory, _, name = path.rpartition("/")
            if directory in names and self.choices.wants(path):
                names[directory].append(name)
        return {directory: frozenset(found) for directory, found in names.items()}

    def _count_link(self, _path: str) -> None:
        self.copied_links += 1

    def failed(self, problem: Problem) -> None:
        self._failures.append(problem)

    def left_out(self, path: str) -> None:
        self.skipped.append(SkippedPath(path, "belongs to dfs itself"))

    def noted(self, path: str, text: str) -> None:
        if isinstance(text, SpecialFileSkipped):
            self.skipped.append(SkippedPath(path, "not a regular file"))

    def stored(self, found: Found, outcome: FileStored) -> None:
        """Do nothing, as `unchanged` and `moved` do: a dry run makes no such report."""

    def unchanged(self, found: Found, entry: KeyEntry) -> None: ...
    def moved(self, count: int) -> None: ...

    # -- the result

    @property
    def why_nothing(self) -> str:
        """The reason why the paths have nothing to store, or "" if they have something."""
        if self.listed_count or self.folders or self._error:
            return ""
        if self.skipped:
            return f"{fmt.tilde(self.skipped[0].path)}: {self.skipped[0].why}"
        return f"{fmt.tilde(self.choices.roots[0])}: it has nothing to store"

    def key_problem(self, typed: str) -> str:
        """Return the reason why the files cannot be stored at the destination `typed`, or ""."""
        try:
            placed(self.roots, typed, is_single=self.is_single)
        except InvalidInput as error:
            return str(error)
        return ""

    def problem(self) -> str:
        """Return the reason why the upload cannot start, or ""."""
        if self.listed_count and not self.total.files:
            return "all files are excluded"
        return self._error or self.why_nothing

    def plan(self, taken: Container[str] = (), **changes: object) -> Plan:
        """Return the plan to upload, with `changes` to the choices. There must be no `problem`.

        A single file that is to be renamed gets a key that is not `taken`.
        """
        choices = replace(self.choices, **changes)
        roots = placed(self.roots, choices.typed, is_single=self.is_single)
        keys = [root.key + "/" * root.folder for root in roots]
        typed = keys[0] if self.is_single else f"{choices.typed.strip().rstrip('/')}/"
        renames = choices.conflict is Conflict.RENAME
        renamed = choices.renamed
        if self.is_single and renames and keys[0] in taken:
            keys = [next(key for key in numbered(keys[0]) if key not in taken)]
            renamed = (PlannedFile(roots[0].path, keys[0], self.total.size_bytes),)
        kept = self.existing if choices.keeps_existing and not renames else Total()
        return replace(
            choices,
            roots=tuple(root.path for root in roots),
            typed=typed,
            name=transfer_name(keys),
            keys=frozenset(keys),
            file_count=self.total.files - kept.files,
            size_bytes=self.total.size_bytes - kept.size_bytes,
            existing=self.existing.files if choices.typed == self.choices.typed else 0,
            skipped=tuple(self.skipped),
            keeps_existing=choices.keeps_existing or renames,
            renamed=renamed,
            counted=bytes(self._paths),
        )

    def fits(self, room_bytes: int) -> bool:
        """Return whether the files fit into `room_bytes`, which is -1 if it is unknown."""
        return room_bytes < 0 or self.total.size_bytes <= room_bytes

    def needs_dialog(self, room_bytes: int) -> bool:
        """Return False for a single small file that has a new key and fits."""
        is_small = self.is_single and self.total.size_bytes < INSTANT_BYTES_MAX and self.fits(room_bytes)
        return not is_small or bool(self.skipped or self.existing.files or self.problem())


def _skipped(problem: Problem) -> SkippedPath:
    """Return `problem` as `unread` if it may be cured, unlike a symlink that leads to no file. Does blocking I/O."""
    why = reason_of(problem)
    if isinstance(problem.error, InvalidInput):
        return SkippedPath(problem.name, why)
    try:
        Path(problem.name).stat()
    except PermissionError:
        return SkippedPath(problem.name, why, unread=True)
    except OSError:
        pass
    return SkippedPath(problem.name, why, unread=not os.path.islink(problem.name))  # noqa: PTH114 - never raises
