"""Enumerate the states in which a crash can leave a directory: record all file operations, then drop unflushed ones.

The method comes from ALICE (Pillai and others, "All File Systems Are Not Created Equal", OSDI 2014) and assumes only
the guarantees of POSIX: a file's content is durable after an fsync of the file, and its name after an fsync of the
directory. Until then, a file may be empty, truncated, full of zeros or complete, and each change to a directory entry
may or may not have happened, in any combination. A rename is atomic, and changes to one name keep their order.
"""

import ctypes
import itertools
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import apsw

from dfs_core.db import page_checksums
from dfs_core.disk import fsync
from dfs_core.store.base import Buffer
from dfs_core.store.durable_io import Disk


class Step(NamedTuple):
    """One recorded file operation, from a `Disk` method or from SQLite (see `recorded_sqlite`).

    `path` is the file or directory, or the target of a rename or link. `at` is the offset of a write (-1 appends), or
    the new size for "truncate".
    """

    kind: str
    path: str
    source: str = ""
    data: bytes = b""
    at: int = -1


class RecordingDisk(Disk):
    """A real `Disk` that also records each completed operation in `steps`."""

    def __init__(self) -> None:
        self.steps: list[Step] = []
        self._open: dict[int, str] = {}

    def make_directory(self, path: str) -> None:
        super().make_directory(path)
        self.steps.append(Step("make_folder", path))

    def create(self, path: str) -> int:
        file = super().create(path)
        self._open[file] = path
        self.steps.append(Step("create", path))
        return file

    def reopen(self, path: str) -> int:
        file = super().reopen(path)
        self._open[file] = path
        return file

    def write(self, file: int, *parts: Buffer) -> None:
        super().write(file, *parts)
        self.steps.append(Step("write", self._open[file], data=b"".join(parts)))

    def write_at(self, file: int, data: Buffer, at: int) -> None:
        super().write_at(file, data, at)
        self.steps.append(Step("write", self._open[file], data=bytes(data), at=at))

    def truncate(self, path: str, size: int) -> None:
        super().truncate(path, size)
        self.steps.append(Step("truncate", path, at=size))

    def fsync(self, file: int) -> None:
        super().fsync(file)
        self.steps.append(Step("sync", self._open[file]))

    def fsync_directory(self, path: str) -> None:
        super().fsync_directory(path)
        self.steps.append(Step("sync_folder", path))

    def rename(self, source: str, target: str) -> None:
        super().rename(source, target)
        self.steps.append(Step("rename", target, source))

    def link(self, source: str, target: str) -> None:
        super().link(source, target)
        self.steps.append(Step("link", target, source))

    def unlink(self, path: str) -> None:
        super().unlink(path)
        self.steps.append(Step("unlink", path))

    def fsync_tree(self, folder: str) -> None:
        super().fsync_tree(folder)
        self.steps.append(Step("sync_below", folder))


Tree = dict[str, bytes | None]  # path → a file's bytes, or None for a directory


@dataclass(eq=False)
class _File:
    data: bytes = b""
    durable: bytes = b""  # content at the last fsync
    unflushed: list[Step] = field(default_factory=list)  # steps since the last fsync

    def do(self, step: Step) -> None:
        if step.kind == "sync":
            self.durable, self.unflushed = self.data, []
            return
        step = step._replace(at=len(self.data)) if step.at < 0 else step
        self.data = _apply_write(self.data, step)
        self.unflushed.append(step)

    def may_hold(self) -> list[bytes]:
        """Return the contents that the file can have after a crash.

        Of the unflushed bytes, the file has none, the first half, the first half and then zeros, only zeros, only the
        last write, or all.
        """
        if not self.unflushed:
            return [self.data]
        half, remaining = self.durable, sum(len(step.data) for step in self.unflushed) // 2
        zeros = self.durable
        for step in self.unflushed:
            if remaining > 0:
                half = _apply_write(half, step._replace(data=step.data[:remaining]))
            remaining -= len(step.data)
            zeros = _apply_write(zeros, step._replace(data=bytes(len(step.data))))
        last = _apply_write(self.durable, self.unflushed[-1])
        return list(dict.fromkeys([self.durable, half, half.ljust(len(self.data), b"\0"), zeros, last, self.data]))


def _apply_write(data: bytes, step: Step) -> bytes:
    if step.kind == "truncate":
        return data[: step.at].ljust(step.at, b"\0")
    return data[: step.at].ljust(step.at, b"\0") + step.data + data[step.at + len(step.data) :]


@dataclass
class _Change:
    """The directory entries that one step adds and removes. None stands for a directory."""

    added: dict[str, _File | None] = field(default_factory=dict)
    removed: list[str] = field(default_factory=list)
    durable: bool = False

    def folders(self) -> set[str]:
        return {_parent(path) for path in self.added} or {_parent(path) for path in self.removed}


def _parent(path: str) -> str:
    return str(Path(path).parent)


def read_tree(folder: Path) -> Tree:
    """Return all files and directories below `folder`, for use as `start` in `states_after`."""
    return {str(path): None if path.is_dir() else path.read_bytes() for path in sorted(folder.rglob("*"))}


def states_after(root: Path, start: Tree, steps: Sequence[Step]) -> Iterator[Tree]:
    """Yield each distinct tree that a crash directly after the last of `steps` can leave below `root`.

    `start` is the durable tree before the steps. The number of states doubles with each unflushed change to a directory
    entry, so keep `steps` short.
    """
    names: dict[str, _File | None] = {path: None if data is None else _File(data, data) for path, data in start.items()}
    before = dict(names)
    changes: list[_Change] = []
    for step in steps:
        _apply_step(step, names, changes)
    unflushed = [number for number, change in enumerate(changes) if not change.durable]
    seen: set[frozenset[tuple[str, bytes | None]]] = set()
    for lost in itertools.chain.from_iterable(
        itertools.combinations(unflushed, size) for size in range(len(unflushed) + 1)
    ):
        left = _names_after(root, before, [change for number, change in enumerate(changes) if number not in lost])
        files = {path: file.may_hold() for path, file in left.items() if file is not None}
        for contents in itertools.product(*files.values()):
            tree: Tree = {path: None for path, file in left.items() if file is None}
            tree.update(zip(files, contents, strict=True))
            if (key := frozenset(tree.items())) not in seen:
                seen.add(key)
                yield tree


def _apply_step(step: Step, names: dict[str, _File | None], changes: list[_Change]) -> None:
    """Apply one step to `names`, the view of a running process, and to `changes`, which a crash may undo."""
    change = _Change()
    match step.kind:
        case "make_folder":
            change.added[step.path] = None
        case "create":
            change.added[step.path] = _File()
        case "rename":
            change.added[step.path] = names[step.source]
            change.removed.append(step.source)
        case "link":
            change.added[step.path] = names[step.source]
        case "unlink":
            change.removed.append(step.path)
        case "write" | "truncate" | "sync":
            file = names[step.path]
            assert file is not None, "a directory cannot be written or flushed as a file"
            file.do(step)
            return
        case "sync_folder":
            for earlier in changes:
                earlier.durable = earlier.durable or step.path in earlier.folders()
            return
        case "sync_below":
            for earlier in changes:
                below = any(Path(folder).is_relative_to(step.path) for folder in earlier.folders())
                earlier.durable = earlier.durable or below
            return
        case other:
            raise AssertionError(f"no such step: {other}")
    changes.append(change)
    for path in change.removed:
        del names[path]
    names.update(change.added)


def _names_after(root: Path, names: dict[str, _File | None], changes: Sequence[_Change]) -> dict[str, _File | None]:
    """Return the names that exist after `changes`. If a directory's entry is lost, so are the files in it."""
    names = dict(names)
    for change in changes:
        for path in change.removed:
            names.pop(path, None)
        names.update(change.added)
    lost = {parent for path in names for parent in Path(path).relative_to(root).parents if parent != Path()}
    lost = {parent for parent in lost if names.get(str(root / parent), _File()) is not None}
    return {path: file for path, file in names.items() if lost.isdisjoint(Path(path).relative_to(root).parents)}


def make_tree(tree: Tree, moved_from: Path, to: Path) -> None:
    """Write `tree`, recorded below `moved_from`, to disk below `to`."""
    to.mkdir(exist_ok=True)
    for name, data in sorted(tree.items()):
        path = to / Path(name).relative_to(moved_from)
        if data is None:
            path.mkdir()
        else:
            path.write_bytes(data)


_FILE, _INT, _LONG, _TEXT = ctypes.c_void_p, ctypes.c_int, ctypes.c_int64, ctypes.c_char_p
_NAME = ctypes.c_void_p  # not a string: SQLite keeps the pointer and stores more data after the name
_OPEN = ctypes.CFUNCTYPE(_INT, ctypes.c_void_p, _NAME, _FILE, _INT, ctypes.POINTER(_INT))
_DELETE = ctypes.CFUNCTYPE(_INT, ctypes.c_void_p, _TEXT, _INT)
_WRITE = ctypes.CFUNCTYPE(_INT, _FILE, ctypes.c_void_p, _INT, _LONG)
_TRUNCATE = ctypes.CFUNCTYPE(_INT, _FILE, _LONG)
_SYNC = ctypes.CFUNCTYPE(_INT, _FILE, _INT)
_OPEN_LOG, _OPEN_ROLLBACK = 0x00080000, 0x00000800  # the first sync of these files also makes their names durable


class _Vfs(ctypes.Structure):
    _fields_ = [
        ("version", _INT),
        ("file_size", _INT),
        ("path_max", _INT),
        ("next", ctypes.c_void_p),
        ("name", _TEXT),
        ("data", ctypes.c_void_p),
        ("open", _OPEN),
        ("delete", _DELETE),
    ]


class _Methods(ctypes.Structure):
    _fields_ = [
        ("version", _INT),
        ("close", ctypes.c_void_p),
        ("read", ctypes.c_void_p),
        ("write", _WRITE),
        ("truncate", _TRUNCATE),
        ("sync", _SYNC),
        ("others", ctypes.c_void_p * 13),
    ]


class _Recorder:
    """Hooks in SQLite's VFS that record file operations. Open files keep calling them, so they are never freed."""

    def __init__(self) -> None:
        assert not page_checksums.MISSING
        (checking,) = (vfs for vfs in apsw.vfs_details() if vfs["zName"] == "cksmvfs")
        self._vfs = _Vfs.from_address(int(checking["pAppData"]))  # the default VFS, which cksmvfs wraps
        self._real_open, self._real_delete = self._function(_OPEN, "open"), self._function(_DELETE, "delete")
        self._our_open, self._our_delete = _OPEN(self._open), _DELETE(self._delete)
        self._methods: dict[int, _Methods] = {}  # our method tables, by the address of SQLite's original
        self._paths: dict[int, str] = {}
        self._unnamed: set[int] = set()  # files whose names are not durable yet
        self.steps: list[Step] | None = None

    def _function(self, kind: Any, name: str) -> Any:
        address = ctypes.cast(getattr(self._vfs, name), ctypes.c_void_p).value
        return kind(address)

    @contextmanager
    def recording(self, steps: list[Step]) -> Iterator[None]:
        self.steps = steps
        self._vfs.open, self._vfs.delete = self._our_open, self._our_delete
        try:
            yield
        finally:
            self._vfs.open, self._vfs.delete = self._real_open, self._real_delete
            self.steps = None

    def _record(self, step: Step) -> None:
        if self.steps is not None and not step.path.endswith("-shm"):
            self.steps.append(step)

    def _open(self, vfs: int, name: int | None, file: int, flags: int, found: Any) -> int:
        path = os.fsdecode(ctypes.string_at(name)) if name else ""  # a temporary file has no name
        there = os.path.lexists(path)
        code: int = self._real_open(vfs, name, file, flags, found)
        if code or not path:
            return code
        self._paths[file] = path
        if not there:
            self._record(Step("create", path))
        self._unnamed.discard(file)
        if flags & (_OPEN_LOG | _OPEN_ROLLBACK):
            self._unnamed.add(file)
        place = ctypes.cast(file, ctypes.POINTER(ctypes.c_void_p))
        place[0] = ctypes.addressof(self._methods_like(place[0]))
        return code

    def _methods_like(self, address: int | None) -> _Methods:
        assert address is not None
        if address not in self._methods:
            real = _Methods.from_address(address)
            size = ctypes.sizeof(_Methods) if real.version >= 3 else _Methods.others.offset + 8 * 11
            ours = _Methods()
            ctypes.memmove(ctypes.addressof(ours), address, size)
            ours.write = _WRITE(self._after(real.write, self._written))
            ours.truncate = _TRUNCATE(self._after(real.truncate, self._cut))
            ours.sync = _SYNC(self._after(real.sync, self._synced))
            self._methods[address] = ours
        return self._methods[address]

    @staticmethod
    def _after(real: Callable[..., int], note: Callable[..., None]) -> Callable[..., int]:
        def call(file: int, *arguments: int) -> int:
            code = real(file, *arguments)
            if not code:
                note(file, *arguments)
            return code

        return call

    def _written(self, file: int, data: int, size: int, at: int) -> None:
        self._record(Step("write", self._paths[file], data=ctypes.string_at(data, size), at=at))

    def _cut(self, file: int, size: int) -> None:
        self._record(Step("truncate", self._paths[file], at=size))

    def _synced(self, file: int, _: int) -> None:
        path = self._paths[file]
        self._record(Step("sync", path))
        if file in self._unnamed:
            self._unnamed.discard(file)
            self._record(Step("sync_folder", str(Path(path).parent)))

    def _delete(self, vfs: int, name: bytes, sync_folder: int) -> int:
        there = os.path.lexists(name)
        code: int = self._real_delete(vfs, name, sync_folder)
        if there and not code:
            path = os.fsdecode(name)
            self._record(Step("unlink", path))
            if sync_folder:
                self._record(Step("sync_folder", str(Path(path).parent)))
        return code


_recorders: list[_Recorder] = []


@contextmanager
def recorded_sqlite(steps: list[Step]) -> Iterator[None]:
    """Within the block, append to `steps` SQLite's operations on the files that it opens, and dfs's own fsyncs."""
    if not _recorders:
        _recorders.append(_Recorder())
    sync_path = fsync.fsync_path

    def synced(path: Path | str) -> None:
        sync_path(path)
        steps.append(Step("sync_folder" if Path(path).is_dir() else "sync", str(path)))

    with mock.patch.object(fsync, "fsync_path", synced), _recorders[0].recording(steps):
        yield


def on_disk(folder: Path) -> Tree:
    """Return the files below `folder`, flushed or not, as the next process would find them after a kill."""
    return {path: data for path, data in read_tree(folder).items() if not path.endswith("-shm")}


def moved(steps: Sequence[Step], source: Path, target: Path) -> list[Step]:
    return [step._replace(path=str(target / Path(step.path).relative_to(source))) for step in steps]


def power_cuts(root: Path, start: Tree, steps: Sequence[Step], to: Path) -> Iterator[Path]:
    """Yield a directory below `to` for each state in which a power cut after the last step can leave `root`."""
    for number, tree in enumerate(states_after(root, start, steps)):
        make_tree(tree, root, to / str(number))
        yield to / str(number)
