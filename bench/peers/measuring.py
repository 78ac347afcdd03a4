"""The steps that all comparisons share: timing a transfer, checking it, and controlling the page cache."""

from __future__ import annotations

import filecmp
import os
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import TypeVar

from bench.figure import table
from bench.peers.systems import System, files_below
from bench.transfers import Workload, spent_s, used_s
from dfs_core.limits import MIB

Item = TypeVar("Item")
QUIET_S, QUIET_SHARE, QUIET_TRIES = 0.2, 0.15, 25  # servers are idle if they use under 15 % of a core for 0.2 s
MEMORY = "peak memory of all servers, MiB"
WARM_UP = Workload("", [10_000] * 16)  # the first upload is slow where it creates volumes or connections


def timed(system: System, step: Callable[[], object]) -> float:
    """Return the seconds that `step` takes. Then let the servers finish, so that they do not slow the next step."""
    os.sync()
    started = time.perf_counter()
    step()
    took_s = time.perf_counter() - started
    for _ in range(QUIET_TRIES):
        before_s = used_s(system.servers)
        time.sleep(QUIET_S)
        if used_s(system.servers) - before_s < QUIET_SHARE * QUIET_S:
            break
    return took_s


def timed_with_cpu(system: System, step: Callable[[], object]) -> tuple[float, float]:
    """Return the seconds that `step` takes, and the CPU seconds of client and servers until these are idle again."""
    before_s = used_s(system.servers) + spent_s()
    took_s = timed(system, step)
    return took_s, used_s(system.servers) + spent_s() - before_s


def download_and_flush(system: System, source: Path, target: Path) -> None:
    system.download(source, target)
    os.sync()


def check(system: System, source: Path, names: Sequence[str], target: Path | None = None) -> None:
    """End the benchmark unless `names` are the files of `source`, and have the same content in `target`."""
    if sorted(names) != files_below(source):
        raise SystemExit(f"{system.name} has returned other files than were uploaded")
    if target and not all(filecmp.cmp(source / name, target / name, shallow=False) for name in names):
        raise SystemExit(f"{system.name} has returned other content than was uploaded")


def read_into_cache(source: Path) -> None:
    """Read all files of `source`. A system that found them evicted would share the disk with their reads."""
    for name in files_below(source):
        with (source / name).open("rb") as file:
            while file.read(MIB):
                pass


def evict(folder: Path) -> None:
    """Remove the files below `folder` from the page cache. What a server keeps in its own memory stays."""
    os.sync()
    for name in files_below(folder):
        with suppress(OSError), (folder / name).open("rb") as file:  # a socket, or a file that is gone
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def turns(own: Sequence[Item], peers: Sequence[Item], rounds: int, peer_rounds: int) -> Iterator[tuple[int, Item]]:
    """Yield the round and the system of each turn. The order alternates, so that a drift of the machine cancels out."""
    for number in range(1, rounds + 1):
        systems = [*own, *peers] if number <= peer_rounds else own
        for system in systems if number % 2 else reversed(systems):
            yield number, system


def table_of_turns(
    order: Iterable[tuple[int, Item]], one_turn: Callable[[Item], Iterable[tuple[str, str, float]]]
) -> str:
    """Run the turns in `order`, and return the table of the medians. `one_turn` yields rows, columns and figures."""
    figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for number, system in order:
        for row, column, figure in one_turn(system):
            figures[row][column].append(figure)
            print(f"round {number}, {column}: {row}: {figure:,.2f}", file=sys.stderr)
    columns = list(next(iter(figures.values())))
    rows = {row: [f"{median(found[column]):,.2f}" for column in columns] for row, found in figures.items()}
    return table(columns, rows)
