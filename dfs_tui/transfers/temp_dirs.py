"""Private folders: for files that are sent to or from a browser, practice pictures, and opened files.

Another program may change an opened file, or write others beside it. So the file has a folder of its own, `NAME`. Next
to it, the folder `NAME.stored` has an empty file for each file that is stored, with the time of its stored state. So
even after a crash, nothing is deleted that exists only here.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import tempfile
import weakref
from collections.abc import Iterator
from pathlib import Path

_START = "dfs-tui-"
_STORED = ".stored"


class PrivateFolder:
    """A folder that is deleted with this object or process, except for `unstored` files. What killed processes have
    left is deleted now. Blocks.
    """

    def __init__(self) -> None:
        for left in Path(tempfile.gettempdir()).glob(f"{_START}*-*"):
            process = left.name.removeprefix(_START).partition("-")[0]
            if process.isdecimal() and not _lives(int(process)) and (lock := _locked(left)) is not None:
                _end(left, lock)
        self.path = Path(tempfile.mkdtemp(prefix=f"{_START}{os.getpid()}-"))
        lock = _locked(self.path)  # in a container, other processes of this machine do not seem to live
        self._end = weakref.finalize(self, _end, self.path, lock)

    def __enter__(self) -> Path:
        return self.path

    def __exit__(self, *_: object) -> None:
        self._end()

    def unstored(self) -> list[Path]:
        """Opened files that were changed since they were stored, and what programs have written beside them."""
        return list(_unstored(self.path))


def changed_at(path: Path) -> int:
    """The time of a file's last change, to compare with others of this file."""
    return path.stat().st_mtime_ns


def note_opened(path: Path, at: int) -> None:
    """Keep what is written into the folder of this file from now on, until it is stored. `at`: as in `note_stored`."""
    path.parent.with_suffix(_STORED).mkdir()
    note_stored(path, at)


def note_stored(path: Path, at: int) -> None:
    """Remember that the state of a file that was changed at this time is stored. Only matters beside opened files."""
    note = path.parent.with_suffix(_STORED) / path.name
    with contextlib.suppress(FileNotFoundError):  # no file was opened there
        note.touch()
        os.utime(note, ns=(at, at))


def _unstored(folder: Path) -> Iterator[Path]:
    for notes in folder.glob(f"*{_STORED}"):
        with contextlib.suppress(OSError):  # a file is gone
            for file in notes.with_suffix("").iterdir():
                note = notes / file.name
                scrap = file.name.startswith((".", "~", "#")) or file.name.endswith("~")  # locks and backups
                if changed_at(file) != changed_at(note) if note.exists() else not scrap:
                    yield file


def _delete(folder: Path) -> None:
    kept = {kept for file in _unstored(folder) for kept in (file.parent, file.parent.with_suffix(_STORED))}
    if not kept:
        shutil.rmtree(folder, ignore_errors=True)
        return
    for each in set(folder.iterdir()) - kept:
        if each.is_dir():
            shutil.rmtree(each, ignore_errors=True)
        else:
            each.unlink(missing_ok=True)


def _end(folder: Path, lock: int | None) -> None:
    _delete(folder)
    if lock is not None:
        os.close(lock)


def _locked(folder: Path) -> int | None:
    """A descriptor that locks the folder. None: another process has locked it, or it is another user's. Blocks."""
    with contextlib.suppress(OSError):
        descriptor = os.open(folder, os.O_RDONLY)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(descriptor)
            raise
        return descriptor
    return None


def _lives(process: int) -> bool:
    try:
        os.kill(process, 0)
    except ProcessLookupError:
        return False
    except (PermissionError, OverflowError):
        return True
    return True
