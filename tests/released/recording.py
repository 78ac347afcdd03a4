"""What the scripts `make_*.py` share. They run under the release whose data they record, and so does this module."""

import asyncio
import json
import os
import shutil
import sqlite3
import subprocess
import sys
import tarfile
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from blake3 import blake3

from dfs_core.local import LocalCluster
from tests.support.cli import Cli

from .program import ROOT

BASE_PORT = 31_900  # restored nodes dial their old addresses, so stay clear of test ports, which are below 31,000
LEFT_OUT = {"reserve", "node.log", "ready.json", "lock", "node.lock", "control.sock"}  # recreated at start
HOME_MARK = b"/DFS_HOME"  # in an archive, this stands for the path of the home directory


async def until(ask: Callable[[], Awaitable[bool]]) -> None:
    async with asyncio.timeout(60):
        while not await ask():
            await asyncio.sleep(0.05)


@contextmanager
def until_killed(cli: Cli, folder: Path, program: str) -> Iterator[dict[str, Any]]:
    """Run the node in `folder` through the Python text `program`, and yield its parsed ready line."""
    command = [sys.executable, "-c", program, "node", "--data-dir", str(folder)]
    with subprocess.Popen(command, env=cli.environment, stdout=subprocess.PIPE) as process:
        try:
            yield json.loads(process.stdout.readline())
        finally:
            process.kill()


def catalog_format(cluster: LocalCluster) -> int:
    with closing(sqlite3.connect(Path(cluster.node("n1").data_dir, "catalog.sqlite"))) as catalog:
        return catalog.execute("PRAGMA user_version").fetchone()[0]


def write_files(directory: Path, *names: str) -> None:
    """Create files whose content is their name."""
    for name in names:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(name)


def sync_base_directory(home: Path, cluster: str, local: bytes, key: str) -> Path:
    """Return where the releases keep the sync base of the directory `local` and the folder `key`."""
    named = b"\0".join((cluster.encode(), local, key.encode()))
    return home / "client/sync" / blake3(named).hexdigest()[:32]


def copy(source: Path, target: Path) -> None:
    shutil.copytree(source, target, ignore=lambda _, names: LEFT_OUT.intersection(names))


def replace_path(home: Path, old: bytes, new: bytes) -> None:
    """Replace a path in all files below `home`. Only text files may contain it."""
    for path in filter(Path.is_file, home.rglob("*")):
        content = path.read_bytes()
        if old in content:
            assert b"\0" not in content, path
            path.write_bytes(content.replace(old, new))


def assert_has_no_local_path(kept: Path, temporary_directory: str) -> None:
    for path in filter(Path.is_file, kept.rglob("*")):
        content = path.read_bytes()
        assert not any(os.fsencode(local) in content for local in (temporary_directory, ROOT, sys.prefix)), path


def pack(kept: Path, archive: Path) -> None:
    """Pack `kept` into `archive`, sorted by file name so that the nodes' identical files compress well."""

    def without_owner(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = ""
        return entry

    with tarfile.open(archive, "w:xz", preset=9) as packed:
        for path in sorted(kept.rglob("*"), key=lambda path: (path.name, path)):
            if path.is_file() or path.is_dir():
                packed.add(path, path.relative_to(kept), recursive=False, filter=without_owner)
