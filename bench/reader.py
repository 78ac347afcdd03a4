"""Benchmark the reader that needs no dfs against `recovery files`, and check its peak memory.

    python -m bench.reader [FILES [MIB]]     defaults: 100000, 2048

A local node stores FILES small files and one of MIB, all random, and takes a snapshot. Both programs then get only its
chunks, and the reader also gets the whole data directory, with the catalog. Linux only, since it reads /proc.
"""

from __future__ import annotations

import asyncio
import filecmp
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from bench.figure import Figure, peak_mib, report
from dfs_core.client import Client
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.control_messages import SmallFile
from dfs_core.errors import DfsError
from dfs_core.limits import MIB
from dfs_core.local import LocalCluster
from dfs_core.local.cluster import SHEET_NAME
from dfs_core.reader import read_dfs

DEFAULTS = (100_000, 2048)
BASE_PORT = 21_400
BATCH = 500
MEMORY_MIB_MAX = 300


def small_file(number: int) -> SmallFile:
    """Return a file of 1 KB, which the catalog holds. Each tenth has 10 KB, and so a chunk in a pack."""
    content = os.urandom(1000 if number % 10 else 10_000)
    return SmallFile(f"{number // 1000}/{number}", new_upload_id(), 10**18, 0o644, content)


async def fill(folder: Path, files: int, mib: int) -> Path:
    """Return the data directory of a stopped node. `folder`/disk has only the chunks of its files and snapshots."""
    with (folder / "large").open("wb") as file:
        file.writelines(os.urandom(MIB) for _ in range(mib))
    cluster = LocalCluster(folder)
    try:
        (node,) = await cluster.up(1, base_port=BASE_PORT)
        async with Client.connect(node.control) as client:
            await client.store_path(folder / "large", "large")
            for start in range(0, files, BATCH):
                stored = await client.store_files(
                    [small_file(each) for each in range(start, min(start + BATCH, files))]
                )
                assert not any(isinstance(each, DfsError) for each in stored)
            await client.take_snapshot()
    finally:
        await cluster.down()
    (folder / "disk").mkdir()
    for name in ("chunks", "packs"):
        shutil.copytree(folder / node.data_dir / name, folder / "disk" / name, copy_function=os.link)
    return folder / node.data_dir


class Run(NamedTuple):
    seconds: float
    cpu_seconds: float
    peak_mib: float


def timed(*arguments: str | Path) -> Run:
    """Run Python, and flush what it has written."""
    os.sync()
    started, before, peak = time.monotonic(), os.times(), 0.0
    with subprocess.Popen([sys.executable, *arguments], stdout=sys.stderr) as process:
        while process.poll() is None:
            with suppress(AssertionError, OSError):  # it has just ended
                peak = peak_mib(process.pid)
            time.sleep(0.05)
    assert process.returncode == 0
    os.sync()
    after = os.times()
    cpu_seconds = after.children_user + after.children_system - before.children_user - before.children_system
    return Run(time.monotonic() - started, cpu_seconds, peak)


def assert_same_files(ours: Path, theirs: Path, count: int) -> None:
    written = [path.relative_to(ours) for path in ours.rglob("*") if path.is_file()]
    assert len(written) == count
    assert all(filecmp.cmp(ours / path, theirs / path, shallow=False) for path in written)


def measure(folder: Path, files: int, mib: int) -> Iterator[Figure]:
    data_dir = asyncio.run(fill(folder, files, mib))
    sheet, disk, ours, theirs = (folder / name for name in (SHEET_NAME, "disk", "reader", "dfs"))
    choice = "--from", disk, "--at", "2100-01-01", "--to", theirs
    dfs = timed("-m", "dfs_core", "recovery", "files", sheet, *choice)
    reader = timed(read_dfs.__file__, disk, "--sheet", sheet, "--to", ours)
    assert_same_files(ours, theirs, files + 1)
    shutil.rmtree(ours)
    with_catalog = timed(read_dfs.__file__, data_dir, "--sheet", sheet, "--to", ours)
    assert_same_files(ours, theirs, files + 1)
    for name, run, target in (
        ("the reader", reader, MEMORY_MIB_MAX),
        ("the reader with a catalog", with_catalog, MEMORY_MIB_MAX),
        ("recovery files", dfs, 0),
    ):
        yield Figure(f"{name}: peak memory", run.peak_mib, "MiB", target=target)
        yield Figure(f"{name}: time", run.seconds, "s", cpu_ms=1000 * run.cpu_seconds)
    yield Figure("the reader's time, relative to recovery files", 100 * reader.seconds / dfs.seconds, "%")
    yield Figure("its CPU time, relative to recovery files", 100 * reader.cpu_seconds / dfs.cpu_seconds, "%")


def main() -> int:
    given = [int(word) for word in sys.argv[1:]]
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name:
        return report(measure(Path(name), *given, *DEFAULTS[len(given) :]))


if __name__ == "__main__":
    sys.exit(main())
