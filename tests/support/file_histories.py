"""Random changes to a directory that are the same for the same seed, to compare two ways of storing or syncing it.

This module imports nothing of dfs, so it also runs beside a released version.
"""

import contextlib
import hashlib
import os
import shutil
import sqlite3
import stat
import unicodedata
from pathlib import Path
from random import Random

_DECOMPOSED = unicodedata.normalize("NFD", "März")
FOLDERS = ("", "", "d", "d", "d/e", "D", "März", _DECOMPOSED, "build", "d/build", "x")
NAMES = (*"abcdefghx", "A", "März", _DECOMPOSED, "config", "notes.tmp", "key.env", "index")
PATTERNS = ("*.tmp\n", "*.env\nbuild/\n", "/d/build\n", "/d/*.env\n", "")


class FileHistory:
    """Changes directories. Names are few, so that they often meet, and each write has a later mtime."""

    def __init__(self, seed: int | str) -> None:
        self._random = Random(seed)
        self._time_s = 1_600_000_000

    def change(self, top: Path) -> str:
        """Make one change below `top`, and return its name. A change that the directory does not allow does nothing."""
        rare = (self._edit, self._empty, self._delete, self._rename, self._copy, self._chmod, self._link)
        rare += (self._rename_directory, self._delete_directory, self._add_directory, self._chmod_directory)
        rare += (self._ignore, self._restore_ignore_file, self._write_database, self._commit, self._wipe)
        act = self._random.choice(rare) if self._random.random() < 0.7 else self.add_files
        with contextlib.suppress(OSError, IndexError, sqlite3.Error):
            act(top)
        return act.__name__.strip("_")

    def add_files(self, top: Path) -> None:
        for folder in self._random.sample(FOLDERS, 3):
            for name in self._random.sample(NAMES, 5):
                with contextlib.suppress(OSError):
                    if not os.path.lexists(top / folder / name):
                        self._write(top / folder / name, self._content())

    def file(self, top: Path) -> Path:
        """Choose a regular file outside git directories and databases. Raises IndexError if there is none."""
        paths = (path for path in top.rglob("*") if path.is_file() and not path.is_symlink())
        return self._random.choice(sorted(path for path in paths if path.name in NAMES and ".git" not in path.parts))

    def _directory(self, top: Path) -> Path:
        paths = (top / name for name in FOLDERS if name)
        return self._random.choice([path for path in paths if path.is_dir() and not path.is_symlink()])

    def _place(self, top: Path) -> Path:
        path = top / self._random.choice(FOLDERS) / self._random.choice(NAMES)
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def _content(self) -> bytes:
        return self._random.randbytes(self._random.choice((0, 9, 9, 9, 9, 30, 30, 512, 17_000)))

    def _write(self, path: Path, content: bytes) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        self._touch(path)

    def _touch(self, path: Path) -> None:
        self._time_s += 10
        os.utime(path, (self._time_s, self._time_s), follow_symlinks=False)

    def _edit(self, top: Path) -> None:
        self._write(self.file(top), self._content())

    def _empty(self, top: Path) -> None:
        self._write(self.file(top), b"")

    def _delete(self, top: Path) -> None:
        self.file(top).unlink()

    def _rename(self, top: Path) -> None:
        self.file(top).rename(self._place(top))

    def _copy(self, top: Path) -> None:
        source, target = self.file(top), self._place(top)
        if not os.path.lexists(target):
            shutil.copy2(source, target)

    def _chmod(self, top: Path) -> None:
        self.file(top).chmod(self._random.choice((0o600, 0o755)))

    def _link(self, top: Path) -> None:
        path = top / self._random.choice(FOLDERS) / "link"
        path.symlink_to(self._random.choice(NAMES))
        self._touch(path)

    def _rename_directory(self, top: Path) -> None:
        self._directory(top).rename(top / self._random.choice(("x", "y", "d", "D", "März")))

    def _delete_directory(self, top: Path) -> None:
        shutil.rmtree(self._directory(top))

    def _add_directory(self, top: Path) -> None:
        self._place(top).mkdir()

    def _chmod_directory(self, top: Path) -> None:
        self._directory(top).chmod(self._random.choice((0o700, 0o775, 0o755)))

    def _ignore(self, top: Path) -> None:
        self._write(top / self._random.choice(("", "", "d")) / ".dfsignore", self._random.choice(PATTERNS).encode())

    def _restore_ignore_file(self, top: Path) -> None:
        (top / ".dfsignore").write_text("")
        os.utime(top / ".dfsignore", (1_500_000_000, 1_500_000_000))

    def _write_database(self, top: Path) -> None:
        path = top / self._random.choice(("", "d")) / "data.db"
        with contextlib.closing(sqlite3.connect(path)) as database, database:
            database.execute("CREATE TABLE IF NOT EXISTS rows (value)")
            database.execute("INSERT INTO rows VALUES (?)", (self._random.random(),))
        self._touch(path)

    def _commit(self, top: Path) -> None:
        """Write the files of a commit, as far as dfs reads them."""
        git, commit = top / "d/.git", self._random.randbytes(20).hex()
        self._write(git / f"objects/{commit[:2]}/{commit[2:]}", commit.encode())
        self._write(git / f"refs/heads/{self._random.choice(('main', 'topic'))}", f"{commit}\n".encode())
        self._write(git / "HEAD", b"ref: refs/heads/main\n")
        if self._random.random() < 0.3:
            (git / "refs/heads/topic").unlink()

    def _wipe(self, top: Path) -> None:
        for path in sorted(top.iterdir()):
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()


def described(top: Path) -> list[str]:
    """Return a line for each file and directory below `top`, with its mode and content."""
    lines = []
    for path in top.rglob("*"):
        mode = path.lstat().st_mode
        content = (
            path.read_bytes() if stat.S_ISREG(mode) else os.fsencode(path.readlink()) if path.is_symlink() else b""
        )
        lines.append(f"{path.relative_to(top)} {mode:o} {hashlib.sha256(content).hexdigest()[:12]}")
    return sorted(lines)
