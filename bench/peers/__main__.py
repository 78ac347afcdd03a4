"""Compare dfs with other storage systems, and print the two main tables of docs/performance.md.

    python -m bench.peers [native | s3] [--rounds N] [--sizes SIZE ...] [--tls] [--releases VERSION ...]

`native` compares each system's own client, and needs weed and curl in PATH. `s3` uses rclone for all, and also needs
minio and garage. The default is both tables. The data is kept in TMPDIR.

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
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import psutil

from bench.endpoint import PROGRAM
from bench.figure import peak_mib, table
from bench.peers import systems
from bench.peers.systems import MINIO_HOST, Start, System, files_below, run, version
from bench.transfers import Workload, fill, used_s
from dfs_core.limits import GIB, KIB, MIB
from tests.released.program import RELEASES

IN_NAMESPACE = "--in-namespace"
QUIET_S, QUIET_SHARE, QUIET_TRIES = 0.2, 0.15, 25  # servers are idle if they use under 15 % of a core for 0.2 s
WARM_UP = Workload("", [10_000] * 16)  # the first upload is slow where it creates volumes or connections
WORKLOADS = {
    "4KiB": Workload("10,000 files of 4 KiB", [4 * KIB] * 10_000),
    "100KB": Workload("2,000 files of 100 KB", [100_000] * 2000),
    "1MB": Workload("1,000 files of 1 MB", [1_000_000] * 1000),
    "1GiB": Workload("a file of 1 GiB", [GIB]),
}
LISTINGS = 5  # one takes only a second, so each round counts the median of several
MEMORY = "peak memory of all servers, MiB"


class Comparison(NamedTuple):
    """One table: the ways to use dfs, the other systems, the programs that they need, and the default workloads."""

    own: Sequence[Start]
    peers: Sequence[Start]
    programs: Sequence[str]
    sizes: Sequence[str]


COMPARISONS = {
    "native": Comparison((systems.dfs_local,), (systems.seaweed,), ("weed", "curl"), list(WORKLOADS)),
    "s3": Comparison(
        (systems.dfs_s3,),
        (systems.minio, systems.garage, systems.seaweed_s3),
        ("rclone", "minio", "garage", "weed"),
        ("4KiB", "1GiB"),
    ),
}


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


def read_into_cache(source: Path) -> None:
    """Read all files of `source`. A system that found them evicted would share the disk with their reads."""
    for name in files_below(source):
        with (source / name).open("rb") as file:
            while file.read(MIB):
                pass


def rates(system: System, workload: Workload, source: Path) -> Iterator[tuple[str, float]]:
    """Upload, download and list `source`, and yield the title and the figure of each row."""
    single = len(workload.sizes) == 1
    amount, unit = (workload.mib, "MiB/s") if single else (len(workload.sizes), "files/s")
    target = source.with_name("downloaded")
    read_into_cache(source)
    yield f"upload {workload.name}, {unit}", amount / timed(system, partial(system.upload, source))
    yield f"download {workload.name}, {unit}", amount / timed(system, partial(system.download, source, target))
    check(system, source, files_below(target), target)
    shutil.rmtree(target)
    if (list_names := system.names) and not single:
        check(system, source, list_names(source))
        took_s = statistics.median(timed(system, partial(list_names, source)) for _ in range(LISTINGS))
        yield f"list {workload.name}, {unit}", amount / took_s


def one_turn(start: Start, folder: Path, sources: Mapping[Path, Workload]) -> tuple[str, dict[str, float]]:
    """Start a system without data, run all workloads, and return its name and its figures by row."""
    with tempfile.TemporaryDirectory(dir=folder) as data, start(Path(data) / "system") as system:
        system.upload(folder / "warm-up")
        figures = {row: rate for source, load in sources.items() for row, rate in rates(system, load, source)}
        return system.name, figures | {MEMORY: sum(map(peak_mib, system.servers))}


def compare(own: Sequence[Start], peers: Sequence[Start], sizes: Sequence[str], rounds: int) -> str:
    """Let the systems take turns in each round, and return the table of the medians.

    Its last column divides the figure of the first system by that of the fastest of `peers`.
    """
    starts = (*own, *peers)
    names: dict[Start, str] = {}
    figures: dict[str, dict[Start, list[float]]] = defaultdict(lambda: defaultdict(list))
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as temporary:
        folder = Path(temporary).resolve()
        sources = {folder / size: WORKLOADS[size] for size in sizes}
        for source, workload in (sources | {folder / "warm-up": WARM_UP}).items():
            fill(source, workload)
        for turn in range(rounds):
            for start in reversed(starts) if turn % 2 else starts:  # so that a drift of the machine cancels out
                names[start], found = one_turn(start, folder, sources)
                for row, figure in found.items():
                    figures[row][start].append(figure)
                    print(f"round {turn + 1}, {names[start]}: {row}: {figure:,.0f}", file=sys.stderr)
    rows = {}
    for row, by_system in figures.items():
        medians = [statistics.median(by_system[start]) for start in starts]
        ratio = "" if row == MEMORY else f"{medians[0] / max(medians[len(own) :]):.2f}"
        rows[row] = [*(f"{median:,.0f}" for median in medians), ratio]
    return table([*(names[start] for start in starts), "ratio"], rows)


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
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--sizes", nargs="+", choices=WORKLOADS)
    parser.add_argument("--tls", action="store_true", help="add a client over TLS to the native table")
    parser.add_argument("--releases", nargs="+", choices=RELEASES, default=[], help="add earlier releases to it")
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
        own = list(comparison.own)
        if comparison is COMPARISONS["native"]:
            own += [systems.dfs_remote] if options.tls else []
            own += [partial(systems.dfs_release, release) for release in options.releases]
        print(f"\n{compare(own, comparison.peers, options.sizes or comparison.sizes, options.rounds)}", flush=True)


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit(130)
