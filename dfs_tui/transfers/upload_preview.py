"""Count what an upload will store, by a dry run of the client's walk and comparison.

`Preview.run` calls `begin`, then `add` for each file, and then `end`. The upload dialog shows the counts while they
grow. Afterwards, `problem` says whether the upload can start, and `plan` returns what to upload. A *root* is a file or
directory that the user has chosen.

A `PlannedUpload` is both the input and the result. As the input (`choices`), it needs only what the user has chosen:
the paths (`roots`), the destination as `typed`, the deselected files (`left_out`), and what to do with existing keys.
`plan` adds the keys and the totals. `placed` gives the roots their keys at a destination.

A preview keeps only a packed path and a size for each file, so that it stays small for very many files.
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
    PlannedFile,
    PlannedUpload,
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
    """The files that an upload with the user's `choices` would store.

    The keys in `own_keys` do not count as existing, because a job that continues has stored them itself.
    """

    def __init__(self, choices: PlannedUpload, excluded: Excluded = NO_EXCLUDES, own_keys: Container[str] = ()) -> None:
        self.choices = replace(choices, roots=tuple(str(Path(path).absolute()) for path in choices.roots))
        self.excluded = excluded
        self.roots: list[Root] = []  # the usable ones of `choices.roots`; their keys lack the destination
        self._own_keys = own_keys
        self._reset()

    def _reset(self) -> None:
        self.total = Total()  # of the files to store
        self.existing = Total()  # of those among them whose key exists in the cluster
        self.by_root: dict[str, Total] = {}  # `total`, divided by the path of the root
        self.first_files: list[PlannedFile] = []
        self.first_existing: list[str] = []  # the first keys that exist
        self.skipped: list[SkippedPath] = []
        self.folder_count = 0
        self.copied_links = 0  # symlinks that are stored as copies of their files
        self.is_complete = False
        self._error = ""  # why the destination or an exclude pattern is invalid
        self._failures: list[Problem] = []
        # All files that were found, including those that the user has deselected. Each path is followed by NUL.
        self._paths = bytearray()
        self._sizes = array("q")

    @property
    def is_single(self) -> bool:
        """Whether the upload is of one file, not a directory. The user can then choose its whole key."""
        return len(self.choices.roots) == len(self.roots) == 1 and not self.roots[0].folder

    @property
    def is_refused(self) -> bool:
        """Whether the destination or an exclude pattern is invalid, so that no file was counted."""
        return bool(self._error)

    @property
    def suggestion(self) -> str:
        """The initial value of the dialog's destination field: the name of a single file, otherwise ""."""
        return self.roots[0].key if self.is_single else ""

    @property
    def listed_count(self) -> int:
        """The number of files that were found, including those that the user has deselected."""
        return len(self._sizes)

    def listed(self) -> Iterator[tuple[str, int]]:
        """Yield the path and size of each file, also of those that the user has deselected."""
        return zip(os.fsdecode(bytes(self._paths)).split("\0"), self._sizes, strict=False)

    @reconnecting
    async def run(self, client: Client) -> None:
        """Walk the roots, and compare their files with the cluster's keys."""
        from dfs_core.sync.store import compared_files  # imported here for a faster start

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
            Rules.of("/", self.excluded)  # only to check the patterns
            return placed(self.roots, self.choices.typed, is_single=self.is_single)
        except InvalidInput as error:
            self._error = str(error)
            return []

    def add(self, found: Found, entry: KeyEntry | None) -> None:
        """Count a file or a folder entry. `entry` is the current version of its key."""
        if is_folder_key(found.key):
            self.folder_count += 1
            return
        size_bytes = found.facts.st_size
        self._paths += os.fsencode(found.path) + b"\0"
        self._sizes.append(size_bytes)
        if not self.choices.wants(found.path):
            return
        self.total.add(size_bytes)
        root_path = found.path
        while root_path and root_path not in self.by_root:  # go up to the root that contains the file
            root_path = root_path.rpartition("/")[0]
        if root_path in self.by_root:
            self.by_root[root_path].add(size_bytes)
        if len(self.first_files) < FIRST_FILES:
            self.first_files.append(PlannedFile(found.path, found.key, size_bytes))
        if entry is not None and found.key not in self._own_keys:
            self.existing.add(size_bytes)
            if len(self.first_existing) < FIRST_FILES:
                self.first_existing.append(found.key)

    async def end(self) -> None:
        """Complete the list of skipped paths, and the choices."""
        if self._failures:
            self.skipped += await asyncio.to_thread(lambda: [_as_skipped(problem) for problem in self._failures])
        self.skipped += await asyncio.to_thread(self._unreadable_files)
        # Only the first few are shown, so the `unread` ones, which will fail the upload, come first.
        self.skipped.sort(key=lambda one: one.unread, reverse=True)
        if self.choices.left_out:
            self.choices = replace(self.choices, picked=await asyncio.to_thread(self._picked_names))
        self.is_complete = True

    def _unreadable_files(self) -> list[SkippedPath]:
        """Return the chosen files that this user may not read, which the walk does not notice. Does blocking I/O."""
        denied = (path for path, _size in self.listed() if not os.access(path, os.R_OK) and os.access(path, os.F_OK))
        return [SkippedPath(path, os.strerror(EACCES), unread=True) for path in denied if self.choices.wants(path)]

    def _picked_names(self) -> dict[str, frozenset[str]]:
        """Return the names of the selected files in each directory that also has a deselected file.

        The upload stores only these names there. Otherwise it would store a deselected file that the user renames on
        the local disk after the scan.
        """
        names: dict[str, list[str]] = {path.rpartition("/")[0]: [] for path in self.choices.left_out}
        for path, _size in self.listed():
            directory, _, name = path.rpartition("/")
            if directory in names and self.choices.wants(path):
                names[directory].append(name)
        return {directory: frozenset(found) for directory, found in names.items()}

    # -- the callbacks of the client's walk (`StoreWatcher`)

    def _count_link(self, _path: str) -> None:
        self.copied_links += 1

    def failed(self, problem: Problem) -> None:
        self._failures.append(problem)

    def left_out(self, path: str) -> None:
        """Note a path that the walk has skipped as dfs's own data. This has nothing to do with `choices.left_out`."""
        self.skipped.append(SkippedPath(path, "belongs to dfs itself"))

    def noted(self, path: str, text: str) -> None:
        if isinstance(text, SpecialFileSkipped):
            self.skipped.append(SkippedPath(path, "not a regular file"))

    # A dry run never calls these three.
    def stored(self, found: Found, outcome: FileStored) -> None: ...
    def unchanged(self, found: Found, entry: KeyEntry) -> None: ...
    def moved(self, count: int) -> None: ...

    # -- the result

    @property
    def why_nothing(self) -> str:
        """The reason why the paths have nothing to store, or "" if they have something."""
        if self.listed_count or self.folder_count or self._error:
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

    def plan(self, taken_keys: Container[str] = (), **changes: object) -> PlannedUpload:
        """Return the plan to upload, after applying `changes` to the fields of `choices`. There must be no `problem`.

        A single file that is to be renamed gets a numbered key that is not among `taken_keys`.
        """
        choices = replace(self.choices, **changes)
        roots = placed(self.roots, choices.typed, is_single=self.is_single)
        keys = [f"{root.key}/" if root.folder else root.key for root in roots]
        destination = keys[0] if self.is_single else f"{choices.typed.strip().rstrip('/')}/"
        renames_conflicts = choices.conflict is Conflict.RENAME
        decided_renames = choices.renamed  # the files of a directory get their numbered keys only during the upload
        if self.is_single and renames_conflicts and keys[0] in taken_keys:
            free_key = next(key for key in numbered(keys[0]) if key not in taken_keys)
            keys = [free_key]
            decided_renames = (PlannedFile(roots[0].path, free_key, self.total.size_bytes),)
        # There are two ways to keep an existing key: store the file under a numbered key, or skip the file.
        skips_existing = choices.keeps_existing and not renames_conflicts
        not_stored = self.existing if skips_existing else Total()
        is_same_destination = choices.typed == self.choices.typed  # the existing keys were counted only there
        return replace(
            choices,
            roots=tuple(root.path for root in roots),
            typed=destination,
            name=transfer_name(keys),
            keys=frozenset(keys),
            file_count=self.total.files - not_stored.files,
            size_bytes=self.total.size_bytes - not_stored.size_bytes,
            existing=self.existing.files if is_same_destination else 0,
            skipped=tuple(self.skipped),
            keeps_existing=skips_existing or renames_conflicts,
            renamed=decided_renames,
            counted=bytes(self._paths),  # so that the upload can notice the files that vanish
        )

    def fits(self, room_bytes: int) -> bool:
        """Return whether the files fit into `room_bytes`, which is -1 if it is unknown."""
        return room_bytes < 0 or self.total.size_bytes <= room_bytes

    def needs_dialog(self, room_bytes: int) -> bool:
        """Return False for a single small file that has a new key and fits."""
        is_small = self.is_single and self.total.size_bytes < INSTANT_BYTES_MAX and self.fits(room_bytes)
        return not is_small or bool(self.skipped or self.existing.files or self.problem())


def _as_skipped(problem: Problem) -> SkippedPath:
    """Return the path of `problem` as skipped. Does blocking I/O.

    The path is marked as `unread`, which fails the upload, unless it can never be stored: it has an invalid name, or is
    a symlink that leads to no file.
    """
    why = reason_of(problem)
    if isinstance(problem.error, InvalidInput):
        return SkippedPath(problem.name, why)
    try:
        Path(problem.name).stat()
    except PermissionError:  # also for a symlink, whose file may well exist
        return SkippedPath(problem.name, why, unread=True)
    except OSError:
        pass
    return SkippedPath(problem.name, why, unread=not os.path.islink(problem.name))  # noqa: PTH114 - never raises
