"""A user's home directory on one machine, and its comparison with a copy by rsync."""

import contextlib
import hashlib
import shutil
import sqlite3
import stat
import subprocess
from pathlib import Path

from tests.support.waiting import DEADLINE_S

DFS_HOME = ".local/share/dfs"
_JOURNALS = ("-journal", "-wal", "-shm")


class Home:
    """Runs shell scripts as the user of the home directory `path`."""

    def __init__(self, path: Path, environment: dict[str, str]) -> None:
        self.path = path
        (path / DFS_HOME).mkdir(parents=True)
        self._environment = environment | {"HOME": str(path), "DFS_HOME": str(path / DFS_HOME)}

    def run(self, script: str) -> str:
        """Return the output of `script`, in which every command must succeed. Nobody is there to answer a question."""
        done = subprocess.run(
            ["sh", "-exc", script],
            cwd=self.path,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def change_times(self) -> dict[Path, int]:
        """Return the ctime of each file and directory, which any write changes. The state of dfs is left out."""
        paths = [self.path, *self.path.rglob("*")]
        return {path: path.lstat().st_ctime_ns for path in paths if not path.is_relative_to(self.path / DFS_HOME)}

    def contents(self) -> dict[str, tuple[object, ...]]:
        """Describe a copy by `rsync -a`, apart from the differences that docs/reference/sync.md lists."""
        copy = self.path.with_name("rsync")
        self.run(f"rsync -a --no-specials --exclude-from .dfsignore ./ {copy}")
        databases = set(filter(_is_database, copy.rglob("*")))
        for path in databases:
            _apply_journals(path)
        described = {str(path.relative_to(copy)): _describe(path, path in databases) for path in copy.rglob("*")}
        shutil.rmtree(copy)
        return described


def _is_database(path: Path) -> bool:
    """An empty file counts, because a database is empty until its first commit."""
    if path.is_symlink() or not path.is_file() or path.name.endswith(_JOURNALS):
        return False
    return path.read_bytes()[:16] in (b"SQLite format 3\0", b"")


def _apply_journals(path: Path) -> None:
    with contextlib.closing(sqlite3.connect(path)) as database:
        assert database.execute("PRAGMA quick_check").fetchall() == [("ok",)], path
    for suffix in _JOURNALS:
        path.with_name(path.name + suffix).unlink(missing_ok=True)


def _describe(path: Path, is_database: bool) -> tuple[object, ...]:
    facts = path.lstat()
    mode = stat.filemode(facts.st_mode)
    if path.is_symlink():
        return (path.readlink(), facts.st_mtime_ns)
    if path.is_dir():
        return (mode,)
    content = hashlib.sha256(path.read_bytes()).hexdigest()
    return (mode, content) if is_database else (mode, content, facts.st_mtime_ns)
