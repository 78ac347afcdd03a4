"""The table `idle`: what a node of a cluster of three costs while no client uses it."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import psutil

from bench.figure import resident_mib
from bench.peers import systems
from bench.peers.measuring import WARM_UP, table_of_turns, turns
from bench.peers.systems import Start
from bench.transfers import fill

PEERS: dict[str, Start] = {"garage": systems.garage}


def cpu_s(process: int) -> float:
    """Return the CPU time of a process from its clock. The figures in /proc count ticks, which are too coarse."""
    return time.clock_gettime((~process << 3) | 2)  # as `clock_getcpuclockid` computes it on Linux


def sleeps(processes: Sequence[int]) -> dict[int, int]:
    """Return how often each thread of these processes has gone to sleep, and so has been woken."""
    found = {}
    for process in processes:
        for thread in psutil.Process(process).threads():
            with suppress(psutil.NoSuchProcess):
                found[thread.id] = psutil.Process(thread.id).num_ctx_switches().voluntary
    return found


def one_turn(start: Start, folder: Path, idle_s: float) -> Iterator[tuple[str, str, float]]:
    """Store a few files, wait for `idle_s`, and measure for as long. Yield the row, the column and the figure."""
    with tempfile.TemporaryDirectory(dir=folder) as data, start(Path(data) / "system") as system:
        system.upload(folder / "warm-up")
        time.sleep(idle_s)
        nodes = system.servers
        before_s = sum(map(cpu_s, nodes))
        before = sleeps(nodes)
        time.sleep(idle_s)
        used_s = sum(map(cpu_s, nodes)) - before_s
        woken = sum(count - before.get(thread, 0) for thread, count in sleeps(nodes).items())
        yield "CPU time of a node, ms per second", system.name, 1000 * used_s / idle_s / len(nodes)
        yield "wake-ups of a node per second", system.name, woken / idle_s / len(nodes)
        yield "memory of a node, MiB", system.name, sum(map(resident_mib, nodes)) / len(nodes)


def compare(own: Sequence[Start], programs: Sequence[str], idle_s: float, rounds: int, peer_rounds: int) -> str:
    """Let `own` and the systems with these `programs` take turns, and return the table of the medians."""
    peers = [start for program, start in PEERS.items() if program in programs]
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as temporary:
        folder = Path(temporary).resolve()
        fill(folder / "warm-up", WARM_UP)
        return table_of_turns(turns(own, peers, rounds, peer_rounds), partial(one_turn, folder=folder, idle_s=idle_s))
