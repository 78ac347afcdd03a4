"""The plan of an upload: its files, their keys, the total size, and which files are skipped and why.

The `scan` module reads the directories. The keys are computed here, without any I/O, so that the dialog can update the
plan on every keystroke.
"""

from __future__ import annotations

import posixpath
from collections import Counter
from collections.abc import Collection, Container, Sequence
from enum import StrEnum
from pathlib import Path

import msgspec
from msgspec.structs import replace

from dfs_core.client import InvalidInput
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.filename_key_mapping import check_key, folders_above, key_part
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Tone, cell
from dfs_tui.widgets.path_completion import numbered

INSTANT_BYTES_MAX = 64 << 20  # a smaller file may be uploaded without the dialog


class ScannedFile(msgspec.Struct, frozen=True):
    """A local file found by a scan.

    `name` is the end of its key: the file's name, or its relative path if it is in a dropped directory.
    """

    path: str
    name: str
    size_bytes: int


class SkippedPath(msgspec.Struct, frozen=True):
    """A local path that will not be uploaded, and the reason.

    If it should be uploaded but could not be read, it is `unread`, and the upload fails.
    """

    path: str
    why: str
    unread: bool = False
    is_folder: bool = False


NO_EXCLUDES = Excluded()  # no exclude rules


class Scan(msgspec.Struct, frozen=True):
    """The result of scanning the local paths that the user dropped or typed.

    `folders` holds entries for empty directories and for directories with their own permissions, which would otherwise
    be lost.
    """

    roots: tuple[str, ...]
    files: tuple[ScannedFile, ...]
    skipped: tuple[SkippedPath, ...] = ()
    folders: tuple[ScannedFile, ...] = ()
    copied_links: int = 0  # how many of the files are symlinks

    @property
    def size_bytes(self) -> int:
        return sum(file.size_bytes for file in self.files)

    @property
    def single(self) -> bool:
        """Whether the scan is of one file, not a directory. The user can then choose its whole key."""
        is_one = len(self.files) == 1 and not any(each.unread for each in self.skipped)
        return is_one and self.files[0].name == posixpath.basename(self.files[0].name)


class PlannedFile(msgspec.Struct, frozen=True):
    """A local file to upload, and the key to store it under."""

    path: str
    key: str
    size_bytes: int


class Conflict(StrEnum):
    """The policy for keys that already exist. With SAME, only files whose content differs get a new version."""

    SAME = "skip same"
    VERSION = "new version"
    RENAME = "rename"


class Plan(msgspec.Struct, frozen=True):
    """The files that an upload will store, with their keys.

    `problem` is the reason why the upload cannot start, or "". `existing` is the number of keys that already exist. If
    `compare` is set, a file is skipped if its key already has the same content.

    `renamed` and the fields from `roots` on are the user's choices, from which `repeated` makes the plan again.
    """

    files: tuple[PlannedFile, ...]
    skipped: tuple[SkippedPath, ...]
    size_bytes: int
    name: str  # the name of the transfer: see `_name`
    existing: int = 0
    renamed: tuple[PlannedFile, ...] = ()  # files that got a new key because theirs exists
    first_existing: str = ""
    problem: str = ""
    folders: tuple[PlannedFile, ...] = ()
    compare: bool = True
    roots: tuple[str, ...] = ()  # those of the `Scan`, as absolute paths
    typed: str = ""  # the destination; it ends in a slash unless it is the key of a single file
    conflict: Conflict = Conflict.SAME
    left_out: frozenset[str] = frozenset()  # the paths of the files that the user has deselected
    keeps_existing: bool = False  # no key of the cluster may be replaced
    limited_to: frozenset[str] | None = None  # the only files and directories to store, if `left_out` is not known

    def without_files(self) -> Plan:
        """Return the part of this plan that a record keeps. A single file stays, because it describes the job."""
        return replace(self, files=self.files if len(self.files) == 1 else (), folders=(), skipped=())

    def repeated(self, scan: Scan, existing: Collection[str], stored: Container[str]) -> Plan:
        """Return the plan that the same choices give for a new `scan` of the roots.

        `stored` has the keys that the job is done with. A root that is gone is `unread`, unless it is such a file.
        """
        keys = {file.path: file.key for file in self.renamed}
        kept = tuple(PlannedFile(one.path, keys[one.path], one.size_bytes) for one in scan.files if one.path in keys)
        unwanted = {one.path for one in scan.files if not self._wants(one.path)}
        taken = {*existing, *keys.values()}
        new = plan(scan, self.typed, taken, conflict=self.conflict, left_out={*unwanted, *keys})
        files = kept + new.files
        return replace(
            self,
            files=files,
            folders=new.folders,
            skipped=tuple(one for one in scan.skipped if not self._is_stored_root(one.path, stored)),
            size_bytes=sum(file.size_bytes for file in files),
            renamed=self.renamed + new.renamed,
            problem=_clash(files),
        )

    def _wants(self, path: str) -> bool:
        if self.limited_to is None:
            return path not in self.left_out
        return not self.limited_to.isdisjoint((path, *folders_above(path)))

    def _is_stored_root(self, path: str, stored: Container[str]) -> bool:
        if path not in self.roots:
            return False
        file = ScannedFile(path, key_part(Path(path).name), 0)
        usual_key = key_of(file, Scan((path,), (file,)), self.typed)
        return next((one.key for one in self.renamed if one.path == path), usual_key) in stored

    def without_existing(self, existing: Container[str]) -> Plan:
        """Return a copy of this plan that leaves the `existing` keys as they are."""
        files = tuple(file for file in self.files if file.key not in existing)
        return replace(
            self,
            files=files,
            size_bytes=sum(file.size_bytes for file in files),
            name=_name(files),
            left_out=self.left_out | {file.path for file in self.files if file.key in existing},
            keeps_existing=True,
        )


def suggestion(scan: Scan) -> str:
    """Return the initial value of the dialog's destination field: the name of a single file, otherwise ""."""
    return scan.files[0].name if scan.single else ""


def plan(
    scan: Scan,
    typed: str,
    existing: Container[str],
    *,
    conflict: Conflict = Conflict.SAME,
    left_out: Collection[str] = (),
) -> Plan:
    """Plan the upload of all scanned files except the paths in `left_out`, assigning a key to each.

    `typed` is the destination as the user typed it: the key for a single file, otherwise the folder for all files. If
    it ends in a slash, it is a folder even for a single file. A leading slash is removed, because keys have none.
    """
    wanted = [
        PlannedFile(found.path, key_of(found, scan, typed), found.size_bytes)
        for found in scan.files
        if found.path not in left_out
    ]
    there = [file for file in wanted if file.key in existing]
    renamed = _renamed(there, existing, {file.key for file in wanted}) if conflict is Conflict.RENAME else {}
    files = tuple(renamed.get(file.path, file) for file in wanted)
    problem = next(filter(None, (key_problem(file.key) for file in files)), "")
    if not files:
        problem = "all files are excluded" if scan.files else "there is nothing to store"
    return Plan(
        files=files,
        skipped=scan.skipped,
        size_bytes=sum(file.size_bytes for file in files),
        name=_name(files),
        existing=len(there),
        renamed=tuple(renamed.values()),
        first_existing=there[0].key if there else "",
        problem=problem or _clash(files),
        folders=tuple(PlannedFile(found.path, key_of(found, scan, typed), 0) for found in scan.folders),
        compare=conflict is Conflict.SAME,
        roots=tuple(str(Path(root).absolute()) for root in scan.roots),
        typed=typed if scan.single else f"{typed.strip()}/",
        conflict=conflict,
        left_out=frozenset(left_out),
        keeps_existing=conflict is Conflict.RENAME,
    )


def instant_plan(scan: Scan, folder: str, existing: Container[str], copies: int, free_bytes: int) -> Plan | None:
    """Return the plan for an upload into `folder` that needs no dialog, or None if the user must confirm it.

    No dialog is needed for a single small file that has a new key and fits into the free space.
    """
    made = plan(scan, folder or suggestion(scan), existing)
    asks = not scan.single or scan.skipped or made.existing or made.problem or scan.size_bytes >= INSTANT_BYTES_MAX
    fits = free_bytes < 0 or made.size_bytes * copies <= free_bytes
    return made if fits and not asks else None


def key_of(found: ScannedFile, scan: Scan, typed: str) -> str:
    """Return the key for the file `found`, given the destination that the user has `typed`."""
    where = typed.strip().lstrip("/")
    if scan.single and where and not where.endswith("/"):
        return where
    folder = where.rstrip("/")
    return f"{folder}/{found.name}" if folder else found.name


def _renamed(there: Sequence[PlannedFile], existing: Container[str], wanted: set[str]) -> dict[str, PlannedFile]:
    """Assign a new, numbered key to each file in `there`, because its key already exists. Return the files by path.

    The new keys avoid both the `existing` keys and `wanted`, the keys of the upload's other files.
    """
    given = set(wanted)
    renamed: dict[str, PlannedFile] = {}
    for file in there:
        key = next(key for key in numbered(file.key) if key not in existing and key not in given)
        given.add(key)
        renamed[file.path] = replace(file, key=key)
    return renamed


def key_problem(key: str) -> str:
    """Return the reason why `key` is invalid, or "" if it is valid."""
    try:
        check_key(key)
    except InvalidInput as error:
        return str(error)
    return ""


def _clash(files: Sequence[PlannedFile]) -> str:
    twice = next((key for key, count in Counter(file.key for file in files).items() if count > 1), "")
    return f"two files would be stored as {twice}: store them one by one" if twice else ""


def _name(files: Sequence[PlannedFile]) -> str:
    """Return the name of a transfer: its only key, its common folder, or else the top-level names, folders first."""
    if len(files) == 1:
        return files[0].key
    if shared := posixpath.commonpath([file.key for file in files]) if files else "":
        return f"{shared}/"
    tops = dict.fromkeys("".join(file.key.partition("/")[:2]) for file in files)
    names = sorted(tops, key=lambda name: not name.endswith("/"))
    more = f" and {fmt.count(len(names) - 2)} more" if len(names) > 2 else ""
    return ", ".join(names[:2]) + more


NAME_CELLS = 26
TIGHT = 0.9  # warn if an upload needs more than this fraction of the free space


def space_lines(made: Plan, copies: int, free_bytes: int, glyphs: Glyphs) -> list[Cell]:
    """Return the dialog lines that compare the space needed for all copies with `free_bytes` (-1 if unknown)."""
    need = made.size_bytes * copies
    too_much = 0 <= free_bytes < need
    tight = free_bytes >= 0 and not too_much and need > TIGHT * free_bytes
    free = f" of {fmt.size(free_bytes)} free" if free_bytes >= 0 else ""
    files = fmt.plural(len(made.files), "file")
    counted = f"{files}, {fmt.size(made.size_bytes)} x {fmt.plural(copies, 'copy', 'copies')} = {fmt.size(need)}"
    warn = ((f"  {glyphs.attention} barely fits", "warn"),) if tight else ()
    lines: list[Cell] = [(("size    ", "dim"), (counted, ""), (free, "warn" if tight or too_much else "dim"), *warn)]
    if too_much:
        lines.append(cell(f"        {glyphs.attention} this will not fit: free up space or add a node", "warn"))
    return lines


def conflict_line(made: Plan, ellipsis: str) -> Cell:
    """Return the dialog line that says what will happen to existing keys, or an empty cell if there are none."""
    if not made.existing:
        return ()
    tone: Tone = "" if made.renamed else "warn"
    if made.existing > 1:
        what = "renamed" if made.renamed else "new versions if changed" if made.compare else "new versions"
        return (("        ", ""), (f"{fmt.count(made.existing)} files exist: {what}", tone))
    name = _short(made.first_existing, ellipsis)
    what = "new version if changed" if made.compare else "gets a new version"
    if made.renamed:
        what = f"becomes {_short(made.renamed[0].key, ellipsis)}"
    return (("        ", ""), (f"1 file exists: {name} ({what})", tone))


def _short(key: str, ellipsis: str) -> str:
    return fmt.clip_middle(fmt.printable(key.rpartition("/")[2]), NAME_CELLS, ellipsis)
