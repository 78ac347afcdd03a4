"""Compare dfs with other storage systems, and print the two main tables of docs/performance.md.

    python -m bench.peers [native | s3] [--rounds N] [--large MIB] [--small FILES] [--medium FILES]

`native` compares each system's own client, and needs weed and curl in PATH. `s3` uses rclone for all, and also needs
minio and garage. The default is both tables. A size of 0 leaves its rows out. The data is kept in TMPDIR.

The benchmark moves itself into a network namespace that has only a loopback interface. Linux only.
"""

from __future__ import annotations

import argparse
import filecmp
import os
import platform
import re
import shutil
import signal
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

import psutil

from bench.endpoint import PROGRAM
from bench.figure import peak_mib, table
from bench.peers import systems
from bench.peers.systems import MINIO_HOST, Start, System, files_below, run, version
from bench.transfers import Workload, fill, used_s
from dfs_core.limits import MIB

IN_NAMESPACE = "--in-namespace"
QUIET_S, QUIET_SHARE, QUIET_TRIES = 0.2, 0.15, 25  # servers are idle if they use under 15 % of a core for 0.2 s
WARM_UP = Workload("", [10_000] * 16)  # the first upload is slow where it creates volumes or connections


class Comparison(NamedTuple):
    """One table: its systems, the programs that they need, and the default sizes."""

    starts: Sequence[Start]
    programs: Sequence[str]
    large: int
    small: int
    medium: int


COMPARISONS = {
    "native": Comparison(
        (systems.dfs_local, systems.dfs_remote, systems.seaweed), ("weed", "curl"), large=256, small=2000, medium=100
    ),
    "s3": Comparison(
        (systems.dfs_s3, systems.minio, systems.garage, systems.seaweed_s3),
        ("rclone", "minio", "garage", "weed"),
        large=128,
        small=1000,
        medium=0,
    ),
}


def workloads(comparison: Comparison, options: argparse.Namespace) -> list[Workload]:
    large, small, medium = (
        getattr(comparison if getattr(options, size) is None else options, size)
        for size in ("large", "small", "medium")
    )
    chosen = (
        Workload(f"a file of {large:,} MiB", [large * MIB]),
        Workload(f"{small:,} files of 10 KB", [10_000] * small),
        Workload(f"{medium:,} files of 1 MB", [1_000_000] * medium),
    )
    return [workload for workload in chosen if workload.mib]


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


def check(system: System, source: Path, names: Sequence[str], target: Path | None = None) -> None:
    """End the benchmark unless `names` are the files of `source`, and have the same content in `target`."""
    if sorted(names) != files_below(source):
        raise SystemExit(f"{system.name} has returned other files than were uploaded")
    if target and not all(filecmp.cmp(source / name, target / name, shallow=False) for name in names):
        raise SystemExit(f"{system.name} has returned other content than was uploaded")


def rates(system: System, workload: Workload, source: Path) -> Iterator[tuple[str, float]]:
    """Upload, download and list `source`, and yield the title and the figure of each row."""
    single = len(workload.sizes) == 1
    amount, unit = (workload.mib, "MiB/s") if single else (len(workload.sizes), "files/s")
    target = source.with_name("downloaded")
    yield f"upload {workload.name}, {unit}", amount / timed(system, partial(system.upload, source))
    yield f"download {workload.name}, {unit}", amount / timed(system, partial(system.download, source, target))
    check(system, source, files_below(target), target)
    shutil.rmtree(target)
    if (list_names := system.names) and not single:
        names: list[str] = []
        yield f"list {workload.name}, {unit}", amount / timed(system, lambda: names.extend(list_names(source)))
        check(system, source, names)


def compare(starts: Sequence[Start], loads: Sequence[Workload], rounds: int) -> str:
    """Start all systems, let them take turns in each round, and return the table of the medians."""
    figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dfs-bench-"))).resolve()
        running = [stack.enter_context(start(folder / f"system{number}")) for number, start in enumerate(starts)]
        fill(folder / "warm-up", WARM_UP)
        for system in running:
            system.upload(folder / "warm-up")
        for turn in range(rounds):
            first = turn % len(running)
            for number, workload in enumerate(loads):
                source = folder / f"files-{turn}-{number}"
                fill(source, workload)
                for system in (*running[first:], *running[:first]):
                    for row, rate in rates(system, workload, source):
                        figures[row][system.name].append(rate)
                        print(f"round {turn + 1}, {system.name}: {row}: {rate:,.0f}", file=sys.stderr)
                shutil.rmtree(source)
        memory = [f"{sum(map(peak_mib, system.servers)):,.0f}" for system in running]
    names = [system.name for system in running]
    rows = {row: [f"{statistics.median(found[name]):,.0f}" for name in names] for row, found in figures.items()}
    return table(names, rows | {"peak memory of all servers, MiB": memory})


def setting(programs: Sequence[str]) -> str:
    """Describe the hardware, and the software that the tables' headers do not name."""
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    file_system = run("findmnt", "--noheadings", "--output", "FSTYPE", "--target", tempfile.gettempdir()).split()[-1]
    clients = [f"{name} {version(name, '--version')}" for name in ("curl", "rclone") if name in programs]
    software = [f"dfs {version(*PROGRAM, '--version')}", f"Python {platform.python_version()}", *clients]
    return (
        f"- Hardware: {os.cpu_count()} cores ({model[1] if model else platform.machine()}), "
        f"{psutil.virtual_memory().total / 2**30:.0f} GiB of memory, one disk with {file_system}.\n"
        f"- Software: {', '.join(software)}."
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("table", nargs="?", choices=COMPARISONS)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--large", type=int, metavar="MIB", help="the size of the large file")
    parser.add_argument("--small", type=int, metavar="FILES", help="the number of files of 10 KB")
    parser.add_argument("--medium", type=int, metavar="FILES", help="the number of files of 1 MB")
    parser.add_argument(IN_NAMESPACE, action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    chosen = [comparison for name, comparison in COMPARISONS.items() if options.table in (name, None)]
    programs = sorted({"unshare", "ip", *(program for comparison in chosen for program in comparison.programs)})
    if missing := [program for program in programs if not shutil.which(program)]:
        raise SystemExit(f"not in PATH: {', '.join(missing)}; docs/performance.md explains the installation")
    if not options.in_namespace:
        again = (sys.executable, "-m", "bench.peers", IN_NAMESPACE, *sys.argv[1:])
        os.execvp("unshare", ("unshare", "--map-root-user", "--net", *again))
    run("ip", "link", "set", "lo", "up")
    run("ip", "address", "add", f"{MINIO_HOST}/32", "dev", "lo")
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]  # no proxy can be reached from here
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stop the servers and delete their data
    print(setting(programs), flush=True)
    for comparison in chosen:
        print(f"\n{compare(comparison.starts, workloads(comparison, options), options.rounds)}", flush=True)


if __name__ == "__main__":
    main()
