"""Benchmark `dfs-core sync` of an unchanged directory, compared with `rclone check --size-only` against a local copy.

    python -m bench.unchanged_sync [FILES [ROUNDS]]     defaults: 100000, 5

Both programs only list and compare. rclone is skipped if it is not installed. Linux only, since it reads /proc.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from bench.transfers import PER_FOLDER, Bench
from dfs_core.local import LocalCluster
from dfs_core.sync.change_detection import SETTLE_S

DEFAULTS = (100_000, 5)
BASE_PORT = 21_100


def make_files(folder: Path, count: int) -> None:
    """Create `count` files of a few bytes, PER_FOLDER in each subdirectory."""
    for number in range(count):
        place = folder / f"{number // PER_FOLDER:04}"
        if number % PER_FOLDER == 0:
            place.mkdir(parents=True)
        (place / f"{number:06}").write_text(f"{number}\n")


def rounds_of(bench: Bench, folder: Path, files: int, rounds: int) -> None:
    """Create and upload the files, then time `rounds` syncs without changes, alternating with rclone."""
    tree, copy, rclone = folder / "tree", folder / "copy", shutil.which("rclone")
    make_files(tree, files)
    bench.run("store", 0, "sync", tree, "tree")
    time.sleep(SETTLE_S + 1)  # sync rereads younger files, since a change might not show in their mtime
    bench.run("settle", 0, "sync", tree, "tree")
    if rclone:
        shutil.copytree(tree, copy)
    for _ in range(rounds):
        bench.run("sync", 0, "sync", tree, "tree")
        if rclone:
            check = [rclone, "--config", os.devnull, "--quiet", "check", "--size-only", str(tree), str(copy)]
            bench.time("rclone check --size-only", lambda: subprocess.run(check, check=True))  # noqa: B023 - called now


async def measure(files: int, rounds: int) -> None:
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name:
        cluster = LocalCluster(Path(name) / "local")
        nodes = await cluster.up(3, base_port=BASE_PORT)
        try:
            bench = Bench(Path(name), nodes)
            await asyncio.to_thread(rounds_of, bench, Path(name), files, rounds)
        finally:
            await cluster.down()
    print(f"Compare {files:,} unchanged files: medians of {rounds} rounds, {os.cpu_count()} cores\n")
    print("| | wall time | CPU time: command | nodes |\n|---|---|---|---|")
    for what, steps in bench.steps.items():
        if what not in ("store", "settle"):
            wall, command, spent = map(
                statistics.median, zip(*((s.wall_s, s.command_s, s.nodes_s) for s in steps), strict=True)
            )
            print(f"| {what} | {wall:.1f} s | {command:.1f} s | {spent:.1f} s |")


def main() -> None:
    given = [int(word) for word in sys.argv[1:3]]
    files, rounds = (*given, *DEFAULTS[len(given) :])
    asyncio.run(measure(files, rounds))


if __name__ == "__main__":
    main()
