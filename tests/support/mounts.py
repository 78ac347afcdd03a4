"""Run `dfs-core mount` for a test, and make sure that no mount is left behind."""

import contextlib
import os
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs_core.disk.mounts import dfs_mounts
from tests.support.cli import Cli


class Mounts:
    """Starts mounts below `place`. Each runs in the foreground, so that its process is known."""

    def __init__(self, place: Path, cli: Cli) -> None:
        self.place, self.cli = place, cli
        self.cache = cli.home / "mount-cache"
        self.processes: dict[Path, subprocess.Popen[bytes]] = {}

    def start(self, *arguments: str | Path, name: str = "mounted") -> Path:
        """Mount the directory `name`, and return it once it works."""
        directory = self.place / name
        process = self.processes[directory] = self.cli.start("mount", directory, "--foreground", *arguments)
        line = process.stdout.readline()
        assert b"is mounted" in line, line or process.communicate()[1].decode()
        return directory

    def stop(self, directory: Path) -> None:
        """End a mount as a service manager does."""
        process = self.processes.pop(directory)
        process.terminate()
        errors = process.communicate(timeout=60)[1].decode()
        assert process.returncode == 0 and "Traceback" not in errors, errors
        assert directory not in self.mounted()

    def kill(self, directory: Path) -> None:
        process = self.processes.pop(directory)
        process.kill()
        process.communicate()

    def mounted(self) -> list[Path]:
        return [mount.path for mount in dfs_mounts() if mount.path.is_relative_to(self.place)]

    def close(self) -> None:
        for directory in list(self.processes):
            self.kill(directory)
        for directory in self.mounted():
            subprocess.run(["fusermount3", "-u", "-z", directory], check=True)


@pytest.fixture
def mounts(tmp_path: Path, fusermount3: str) -> Iterator[Mounts]:
    """Mounts whose DFS_HOME is the test's directory, so that they find a cluster of `make_cluster`."""
    with contextlib.closing(Mounts(tmp_path, Cli(tmp_path))) as made:
        yield made


def described(top: Path) -> dict[str, tuple[object, ...]]:
    """Return the mode of everything below `top`, and the modification time and content of each file and symlink."""
    found: dict[str, tuple[object, ...]] = {}
    for path in top.rglob("*"):
        status, name = path.lstat(), str(path.relative_to(top))
        found[name] = (stat.filemode(status.st_mode),)
        if not stat.S_ISDIR(status.st_mode):
            found[name] += (status.st_mtime_ns, os.readlink(path) if path.is_symlink() else path.read_bytes())
    return found
