"""Every state in which a crash may leave a folder: record the steps, then drop what was not synced.

The method is that of ALICE (Pillai and others, "All File Systems Are Not Created Equal", OSDI 2014), for a file system
with the guarantees of POSIX only: the bytes of a file are safe after a sync of the file, its name after a sync of the
folder. Before that a file may be empty, truncated, full of zeros or complete, and each change of a name may have
happened or not, in any combination. A rename is atomic, and changes of one name keep their order.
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
    """One call of a `Disk` method, by its name, or what SQLite did to a file (`recorded_sqlite`).

    `path` is the file or folder, or the target of a rename or link. `at` is the offset of a write (-1: at the end),
    or the new size for "truncate".
    """

    kind: str
    path: str
    source: str = ""
    data: bytes = b""
    at: int = -1


class RecordingDisk(Disk):
    """Does what a disk does and records each completed step in `steps`."""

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

    def write(self, file: int, data: Buffer) -> None:
        super().write(file, data)
        self.steps.append(Step("write", self._open[file], data=bytes(data)))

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


Tree = dict[str, bytes | None]  # path → a file's bytes, or None for a folder


@dataclass(eq=False)
class _File:
    data: bytes = b""
    safe: bytes = b""  # content after the last sync
    unsafe: list[Step] = field(default_factory=list)  # steps since the last sync

    def do(self, step: Step) -> None:
        if step.kind == "sync":
            self.safe, self.unsafe = self.data, []
            return
        step = step._replace(at=len(self.data)) if step.at < 0 else step
        self.data = _done(self.data, step)
        self.unsafe.append(step)

    def may_hold(self) -> list[bytes]:
        """Of the unsynced bytes nothing, the first half, that and zeros, zeros, only the last write, or everything."""
        if not self.unsafe:
            return [self.data]
        half, room = self.safe, sum(len(step.data) for step in self.unsafe) // 2
        zeros = self.safe
        for step in self.unsafe:
            if room > 0:
                half = _done(half, step._replace(data=step.data[:room]))
            room -= len(step.data)
            zeros = _done(zeros, step._replace(data=bytes(len(step.data))))
        last = _done(self.safe, self.unsafe[-1])
        return list(dict.fromkeys([self.safe, half, half.ljust(len(self.data), b"\0"), zeros, last, self.data]))


def _done(data: bytes, step: Step) -> bytes:
    if step.kind == "truncate":
        return data[: step.at].ljust(step.at, b"\0")
    return data[: step.at].ljust(step.at, b"\0") + step.data + data[step.at + len(step.data) :]


@dataclass
class _Change:
    """Names added and removed by one step; the file is None for a folder."""

    given: dict[str, _File | None] = field(default_factory=dict)
    taken: list[str] = field(default_factory=list)
    safe: bool = False

    def folders(self) -> set[str]:
        return {_folder(path) for path in self.given} or {_folder(path) for path in self.taken}


def _folder(path: str) -> str:
    return str(Path(path).parent)


def read_tree(folder: Path) -> Tree:
    """The files and folders below `folder`; the start for `states_after`."""
    return {str(path): None if path.is_dir() else path.read_bytes() for path in sorted(folder.rglob("*"))}


def states_after(root: Path, start: Tree, steps: Sequence[Step]) -> Iterator[Tree]:
    """Every tree below `root` that a crash directly after the last of `steps` may leave, each once.

    `start` is the synced tree before the steps. The number of states doubles with each unsynced change of a name:
    use a short history.
    """
    names: dict[str, _File | None] = {path: None if data is None else _File(data, data) for path, data in start.items()}
    before = dict(names)
    changes: list[_Change] = []
    for step in steps:
        _take(step, names, changes)
    unsafe = [number for number, change in enumerate(changes) if not change.safe]
    seen: set[frozenset[tuple[str, bytes | None]]] = set()
    for lost in itertools.chain.from_iterable(itertools.combinations(unsafe, size) for size in range(len(unsafe) + 1)):
        left = _apply(root, before, [change for number, change in enumerate(changes) if number not in lost])
        files = {path: file.may_hold() for path, file in left.items() if file is not None}
        for contents in itertools.product(*files.values()):
            tree: Tree = {path: None for path, file in left.items() if file is None}
            tree.update(zip(files, contents, strict=True))
            if (key := frozenset(tree.items())) not in seen:
                seen.add(key)
                yield tree


def _take(step: Step, names: dict[str, _File | None], changes: list[_Change]) -> None:
    """Apply one step: `names` is what a running process sees, `changes` what a crash may undo."""
    change = _Change()
    match step.kind:
        case "make_folder":
            change.given[step.path] = None
        case "create":
            change.given[step.path] = _File()
        case "rename":
            change.given[step.path] = names[step.source]
            change.taken.append(step.source)
        case "link":
            change.given[step.path] = names[step.source]
        case "unlink":
            change.taken.append(step.path)
        case "write" | "truncate" | "sync":
            file = names[step.path]
            assert file is not None, "folders are neither written nor synced as files"
            file.do(step)
            return
        case "sync_folder":
            for earlier in changes:
                earlier.safe = earlier.safe or step.path in earlier.folders()
            return
        case "sync_below":
            for earlier in changes:
                below = any(Path(folder).is_relative_to(step.path) for folder in earlier.folders())
                earlier.safe = earlier.safe or below
            return
        case other:
            raise AssertionError(f"no such step: {other}")
    changes.append(change)
    for path in change.taken:
        del names[path]
    names.update(change.given)


def _apply(root: Path, names: dict[str, _File | None], changes: Sequence[_Change]) -> dict[str, _File | None]:
    """The names after `changes`; files in a folder whose name was lost are lost with it."""
    names = dict(names)
    for change in changes:
        for path in change.taken:
            names.pop(path, None)
        names.update(change.given)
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
    """The replaced functions. Files opened through them keep calling them, so they are never freed."""

    def __init__(self) -> None:
        assert not page_checksums.MISSING
        (checking,) = (vfs for vfs in apsw.vfs_details() if vfs["zName"] == "cksmvfs")
        self._vfs = _Vfs.from_address(int(checking["pAppData"]))  # the usual one, on which the other is based
        self._real_open, self._real_delete = self._function(_OPEN, "open"), self._function(_DELETE, "delete")
        self._our_open, self._our_delete = _OPEN(self._open), _DELETE(self._delete)
        self._methods: dict[int, _Methods] = {}  # our methods by the address of SQLite's methods for such a file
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

    def _note(self, step: Step) -> None:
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
            self._note(Step("create", path))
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
        self._note(Step("write", self._paths[file], data=ctypes.string_at(data, size), at=at))

    def _cut(self, file: int, size: int) -> None:
        self._note(Step("truncate", self._paths[file], at=size))

    def _synced(self, file: int, _: int) -> None:
        path = self._paths[file]
        self._note(Step("sync", path))
        if file in self._unnamed:
            self._unnamed.discard(file)
            self._note(Step("sync_folder", str(Path(path).parent)))

    def _delete(self, vfs: int, name: bytes, sync_folder: int) -> int:
        there = os.path.lexists(name)
        code: int = self._real_delete(vfs, name, sync_folder)
        if there and not code:
            path = os.fsdecode(name)
            self._note(Step("unlink", path))
            if sync_folder:
                self._note(Step("sync_folder", str(Path(path).parent)))
        return code


_recorders: list[_Recorder] = []


@contextmanager
def recorded_sqlite(steps: list[Step]) -> Iterator[None]:
    """Inside the block, SQLite's steps on the files it opens, and our own syncs, are added to `steps`."""
    if not _recorders:
        _recorders.append(_Recorder())
    sync_path = fsync.fsync_path

    def synced(path: Path | str) -> None:
        sync_path(path)
        steps.append(Step("sync_folder" if Path(path).is_dir() else "sync", str(path)))

    with mock.patch.object(fsync, "fsync_path", synced), _recorders[0].recording(steps):
        yield


def on_disk(folder: Path) -> Tree:
    """The kernel's view of the files below `folder`, synced or not: what the next process finds after a kill."""
    return {path: data for path, data in read_tree(folder).items() if not path.endswith("-shm")}


def moved(steps: Sequence[Step], source: Path, target: Path) -> list[Step]:
    return [step._replace(path=str(target / Path(step.path).relative_to(source))) for step in steps]


def power_cuts(root: Path, start: Tree, steps: Sequence[Step], to: Path) -> Iterator[Path]:
    """One folder below `to` for each state in which a power cut directly after the last step may leave `root`."""
    for number, tree in enumerate(states_after(root, start, steps)):
        make_tree(tree, root, to / str(number))
        yield to / str(number)
