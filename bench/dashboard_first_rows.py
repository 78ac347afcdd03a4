"""Measure how soon the dashboard shows Home's newest files and a folder, with many files and with a hundred.

`bench.dashboard` runs this. Each size has a cluster of one real node, and the two take turns, so that other load on the
machine affects both. The folder is two levels deep and near the end of the keys, which the listing reaches last.
"""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from bench.dashboard import cpu_s, drain, terminal
from bench.dashboard_at_scale import TerminalScreen, prepare
from bench.dashboard_budgets import FIRST_ROWS_RATIO
from bench.figure import Figure
from bench.synthetic_keys import key_of
from dfs_core.local import LocalCluster

FEW_KEYS = 100


class Moment(NamedTuple):
    """The time since the dashboard was spawned, and the CPU time that it has used."""

    wall_ms: float
    cpu_ms: float


def timed_session(home: str, keys: int) -> tuple[Moment, Moment]:
    """Start the dashboard, and return when it has shown the newest file, and then the first file of a folder."""
    top, album, name = key_of((keys - 1) // 10_000 * 10_000).split("/")
    started, child = time.perf_counter(), terminal(home=home)
    child.delaybeforesend = None  # by default pexpect waits 50 ms before it sends a key
    screen = TerminalScreen(child)

    def now() -> Moment:
        return Moment(1000 * (time.perf_counter() - started), 1000 * cpu_s(child.pid))

    try:
        screen.wait_for(key_of(keys - 1).rpartition("/")[2])
        on_home = now()
        for key, texts in (
            ("4", ("[4 Files]", " 0000/ ")),
            ("G", (f" {top}/ ",)),
            ("\r", (" ../ ", f" {album}/ ")),
            ("\r", (f" {top}/{album}/ ", f" {name} ")),
        ):
            child.send(key)
            screen.wait_for(*texts)
        in_folder = now()
        child.send("1")  # the next run starts in the last view
        screen.wait_for("[1 Home]")
        drain(child, 2.0)
    finally:
        child.close(force=True)
    return on_home, in_folder


def measure(folder: str, keys: int, rounds: int) -> Iterator[Figure]:
    """Yield the figures for two clusters in `folder`, which are created unless they exist."""
    homes = {count: f"{folder}/{count}" for count in (FEW_KEYS, keys)}
    with ExitStack() as stack:
        for count, home in homes.items():
            cluster = LocalCluster(Path(home) / "local")
            stack.callback(lambda running: asyncio.run(running.down()), cluster)
            asyncio.run(prepare(cluster, 1, count))
        # The first round writes missing .pyc files.
        runs = [{count: timed_session(home, count) for count, home in homes.items()} for _ in range(rounds + 1)][1:]
    for step, what in enumerate(("Home's rows", "a folder's rows")):
        medians = []
        for count in homes:
            wall_ms, cpu_ms = map(statistics.median, zip(*(run[count][step] for run in runs), strict=True))
            medians.append(wall_ms)
            yield Figure(f"spawn to {what}, {count:,} files", wall_ms, cpu_ms=cpu_ms)
        yield Figure(f"  compared with {FEW_KEYS} files", medians[-1] / medians[0], "times", FIRST_ROWS_RATIO)
