"""Benchmark the dashboard: startup time, key press latency (also with 100,000 keys), CPU, output and memory.

    python -m bench.dashboard [ROUNDS] [--budgets] [--lazygit] [--first-rows N] [--keys N] [--nodes N] [--home DIR]

The first part runs the real program in a pseudo-terminal. Startup, idle cost and killing a node are measured on three
temporary local nodes. A busy cluster is replayed from a recording, so that the work of nodes does not affect the
result. The second part, `bench.key_latency`, drives the app with 100,000 keys in a separate process.

With `--budgets`, it measures only the figures that have a budget, in five minutes: the time to the first data, the CPU
time of a view switch, the share of a core while the cluster is idle and while it is busy, and `--first-rows 100000`.

With `--first-rows`, it compares how soon Home and a folder show their rows with that many files and with a hundred
(`bench.dashboard_first_rows`).

With `--lazygit`, it only compares how soon help, a menu and a dialog open here and in lazygit, which must be in PATH.

With `--keys` or `--nodes`, it measures the main figures on a cluster of that size instead (`bench.dashboard_at_scale`).
`--home` keeps the clusters of these options for the next run.

Times are medians. The targets are the design's targets for an idle machine; each line shows whether its target is met.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import chain
from pathlib import Path

import pexpect

from bench.beside_lazygit import compare
from bench.dashboard_budgets import BUSY_PERCENT, FIRST_DATA_MS, IDLE_PERCENT
from bench.figure import Figure, resident_mib
from dfs_core.local import LocalCluster
from dfs_tui.app.dashboard import QUIET_S
from dfs_tui.cluster.recording import Recorder
from tests.support.cli import draw_base_port
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedSource
from tests.unit.tui.worlds import HandClock

ROUNDS = 9
WATCH_S = 20.0
RECORDED_S = 120
BUDGET_KEYS = 100_000
TICK = os.sysconf("SC_CLK_TCK")


def terminal(*arguments: str, home: str) -> pexpect.spawn[bytes]:
    """Start the dashboard in a pseudo-terminal of 120 x 36, with `home` as DFS_HOME."""
    environment = {
        **os.environ,
        "TERM": "xterm-256color",
        "COLORTERM": "truecolor",
        "LC_ALL": "C.UTF-8",
        "DFS_HOME": home,
    }
    environment.pop("PYTHONDONTWRITEBYTECODE", "")  # an installed program has .pyc files
    environment.pop("NO_COLOR", "")
    command = ["-m", "dfs_tui", *arguments]
    child: pexpect.spawn[bytes] = pexpect.spawn(
        sys.executable, command, dimensions=(36, 120), env=environment, timeout=60
    )
    child.ptyproc.delayafterterminate = 1.0  # with many nodes on few cores, even a killed process takes a while
    return child


def timed_start(text: str, home: str) -> float:
    """Start the dashboard on the local nodes in `home`, and return the milliseconds until it prints `text`."""
    started = time.perf_counter()
    child = terminal(home=home)
    child.expect(re.escape(text).encode())
    took = time.perf_counter() - started
    child.close(force=True)
    return 1000 * took


def timed_help() -> float:
    started = time.perf_counter()
    subprocess.run([sys.executable, "-m", "dfs_tui", "--help"], check=True, stdout=subprocess.DEVNULL)
    return 1000 * (time.perf_counter() - started)


def steady(name: str, cpu_target: float, *arguments: str, home: str, after_s: float = 5.0) -> list[Figure]:
    """Leave the dashboard alone for `after_s`, then measure its CPU use, terminal output and memory for WATCH_S."""
    child = terminal(*arguments, home=home)
    child.expect(b"HEALTHY")
    drain(child, after_s)
    before = cpu_s(child.pid)
    count = drain(child, WATCH_S)
    used = cpu_s(child.pid) - before
    memory = resident_mib(child.pid)
    child.close(force=True)
    return [
        Figure(f"{name}: CPU, share of one core", 100 * used / WATCH_S, "%", cpu_target),
        Figure(f"{name}: output", count / WATCH_S / 1024, "KiB/s", 20),
        Figure(f"{name}: memory", memory, "MiB", 60),
    ]


def killed(home: str) -> Figure:
    """Kill a node, and measure the time from the confirming key press until the node's row shows it as killed."""
    child = terminal(home=home)
    child.expect(b"HEALTHY")
    drain(child, 2.0)
    child.send("j")
    drain(child, 0.5)
    child.send("\x0b")  # ctrl+k
    child.expect(b"abruptly")
    drain(child, 0.5)
    child.delaybeforesend = None  # by default pexpect waits 50 ms before it sends a key
    started = time.perf_counter()
    child.send("y")
    child.expect("\N{HEAVY MULTIPLICATION X} killed".encode())
    took = time.perf_counter() - started
    child.close(force=True)
    return Figure("kill key to updated row", 1000 * took, target=100)


@contextmanager
def three_nodes() -> Iterator[str]:
    """Run three temporary local nodes, and yield their DFS_HOME."""
    with tempfile.TemporaryDirectory() as home:
        cluster = LocalCluster(Path(home) / "local")
        try:
            asyncio.run(cluster.up(3, base_port=draw_base_port()))
            timed_start("HEALTHY", home)  # warm-up: writes any missing .pyc files
            yield home
        finally:
            asyncio.run(cluster.down())


def median_start(text: str, home: str, rounds: int) -> float:
    return statistics.median(timed_start(text, home) for _ in range(rounds))


def first_data(home: str, rounds: int) -> Figure:
    took = median_start("HEALTHY", home, rounds)
    return Figure("spawn to first cluster data, 3 local nodes", took, target=FIRST_DATA_MS)


def idle(home: str, cpu_target: float) -> list[Figure]:
    return steady("idle, 3 local nodes", cpu_target, home=home, after_s=QUIET_S + 5)


def on_real_nodes(rounds: int) -> Iterator[Figure | str]:
    """Measure startup, idle cost and killing a node, on three running local nodes."""
    with three_nodes() as home:
        yield Figure("dfs-tui --help", statistics.median(timed_help() for _ in range(rounds)), target=120)
        yield Figure("spawn to first paint", median_start("Home", home, rounds), target=350)
        yield Figure("spawn to first complete screen", median_start("Events", home, rounds))
        yield first_data(home, rounds)
        yield from idle(home, 0.5)
        yield from compare(terminal(home=home), rounds)
        yield killed(home)


def drain(child: pexpect.spawn[bytes], seconds: float) -> int:
    """Read and discard the child's output for `seconds`. Return the number of bytes read."""
    end, count = time.perf_counter() + seconds, 0
    while (left := end - time.perf_counter()) > 0:
        try:
            count += len(child.read_nonblocking(65536, timeout=left))
        except pexpect.TIMEOUT:
            break
    return count


def cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICK


async def record(path: Path) -> None:
    """Write a recording of two minutes of a busy five-node cluster to `path`, in virtual time."""
    clock = HandClock()
    recorder = Recorder(path, clock)
    watching = asyncio.create_task(GeneratedSource(GeneratedCluster(), clock).watch(recorder.record))
    for _ in range(RECORDED_S):
        await asyncio.sleep(0)  # otherwise the task would never start
        await clock.advance(1.0)
    watching.cancel()
    recorder.close()


@contextmanager
def busy_recording() -> Iterator[Path]:
    """Yield the path of a recording of a busy cluster, in a temporary directory that can serve as DFS_HOME."""
    with tempfile.TemporaryDirectory() as home:
        path = Path(home, "recording")
        asyncio.run(record(path))
        yield path


def replayed(path: Path, cpu_target: float) -> list[Figure]:
    return steady("live, busy cluster", cpu_target, "--replay", str(path), home=str(path.parent))


def on_a_recording(rounds: int) -> Iterator[Figure]:
    """Replay a busy cluster, and measure the dashboard's resource use and its key press latency through a terminal."""
    with busy_recording() as path:
        yield from replayed(path, 4.0)
        yield from in_a_terminal(rounds, str(path), str(path.parent))


def in_a_terminal(rounds: int, recording: str, home: str) -> list[Figure]:
    """Measure key press latency like `bench.key_latency`, but end to end, including the pseudo-terminal and pexpect."""
    child = terminal("--replay", recording, home=home)
    child.expect(b"HEALTHY")
    drain(child, 3.0)
    child.delaybeforesend = None  # by default pexpect waits 50 ms before it sends a key
    times: dict[str, list[float]] = {"4": [], "1": [], ":": []}
    for _ in range(rounds):
        for key, wanted in (("4", b"[4 Files]"), ("1", b"[1 Home]"), (":", b"enter runs it")):
            started = time.perf_counter()
            child.send(key)
            child.expect_exact(wanted)
            times[key].append(1000 * (time.perf_counter() - started))
            drain(child, 0.3)
        child.send("\x1b")
        drain(child, 0.5)
    child.send("4/")
    drain(child, 1.0)
    letters = []
    for letter in "photos":
        child.send(letter)
        letters.append(drain(child, 0.4) / 1024)
    child.close(force=True)
    views, bar = statistics.median(times["4"] + times["1"]), statistics.median(times[":"])
    return [
        Figure("view switch, terminal round trip", views),
        Figure("command bar, terminal round trip", bar),
        Figure("output per letter typed into the key filter", statistics.median(letters), "KiB", 12),
    ]


def with_many_keys(rounds: int, *options: str) -> Iterator[str]:
    """Run `bench.key_latency`, and yield its lines as they arrive."""
    command = [sys.executable, "-m", "bench.key_latency", str(rounds), *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as child:
        assert child.stdout is not None
        yield from map(str.rstrip, child.stdout)
    if child.returncode:
        raise subprocess.CalledProcessError(child.returncode, command)


def first_rows(keys: int, rounds: int, folder: str | None = None) -> Iterator[Figure]:
    """Run `bench.dashboard_first_rows` on the clusters in `folder`, or on temporary ones."""
    from bench.dashboard_first_rows import measure  # it imports this module

    with tempfile.TemporaryDirectory() as temporary:
        yield from measure(folder or temporary, keys, rounds)


def budgets(rounds: int) -> Iterator[Figure | str]:
    """Measure only the figures that have a budget."""
    with three_nodes() as home:
        yield first_data(home, rounds)
        yield idle(home, IDLE_PERCENT)[0]
    with busy_recording() as path:
        yield replayed(path, BUSY_PERCENT)[0]
    yield from with_many_keys(rounds, "--slowest-view")
    yield from first_rows(BUDGET_KEYS, rounds)


def report(figures: Iterable[Figure | str]) -> list[str]:
    """Print each figure as soon as it is measured, and return the printed lines."""
    lines = []
    for line in map(str, figures):
        print(line, flush=True)
        lines.append(line)
    return lines


def main(rounds: int = ROUNDS) -> list[str]:
    """Run all parts, and return the lines of the report."""
    return report(chain(on_real_nodes(rounds), on_a_recording(rounds), with_many_keys(rounds)))


def from_command_line() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("rounds", nargs="?", type=int, default=ROUNDS)
    parser.add_argument("--budgets", action="store_true")
    parser.add_argument("--lazygit", action="store_true")
    parser.add_argument("--first-rows", type=int)
    parser.add_argument("--keys", type=int)
    parser.add_argument("--nodes", type=int)
    parser.add_argument("--home")
    options = parser.parse_args()
    if options.keys or options.nodes:
        from bench.dashboard_at_scale import measure  # it imports this module

        with tempfile.TemporaryDirectory() as home:
            report(measure(options.home or home, options.nodes or 3, options.keys or 1000, options.rounds))
    elif options.first_rows:
        report(first_rows(options.first_rows, options.rounds, options.home))
    elif options.lazygit:
        with three_nodes() as home:
            report(compare(terminal(home=home), options.rounds))
    elif options.budgets:
        report(budgets(options.rounds))
    else:
        main(options.rounds)


if __name__ == "__main__":
    from_command_line()
