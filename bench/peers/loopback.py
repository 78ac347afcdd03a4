"""The tables `native` and `s3`, in which all servers and clients share the loopback interface."""

from __future__ import annotations

import shutil
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from statistics import median, median_low
from typing import NamedTuple

from bench.figure import peak_mib, table
from bench.peers import systems
from bench.peers.measuring import (
    MEMORY,
    WARM_UP,
    check,
    download_and_flush,
    evict,
    read_into_cache,
    timed_with_cpu,
    turns,
)
from bench.peers.systems import Start, System, files_below
from bench.transfers import Workload, fill
from dfs_core.limits import GIB, KIB

WORKLOADS = {
    "4KiB": Workload("10,000 files of 4 KiB", [4 * KIB] * 10_000),
    "100KB": Workload("2,000 files of 100 KB", [100_000] * 2000),
    "1MB": Workload("1,000 files of 1 MB", [1_000_000] * 1000),
    "1GiB": Workload("a file of 1 GiB", [GIB]),
    # S3 is several times slower, and four systems take turns.
    "few": Workload("2,000 files of 4 KiB", [4 * KIB] * 2000),
    "four": Workload("1,000 files of 4 KiB with four transfers", [4 * KIB] * 1000),
    "256MiB": Workload("a file of 256 MiB", [GIB // 4]),
}
RCLONE_DEFAULT_TRANSFERS = 4
LISTINGS = 5  # one takes only a second, so each round counts the median of several


class Comparison(NamedTuple):
    """One table: dfs without and with autolock, the other systems by program, their client, and the default sizes."""

    own: Start
    with_autolock: Start
    peers: Mapping[str, Start]
    client: str
    sizes: Sequence[str]


COMPARISONS = {
    "native": Comparison(
        systems.dfs_local, systems.dfs_autolock, {"weed": systems.seaweed}, "curl", ("4KiB", "100KB", "1MB", "1GiB")
    ),
    "s3": Comparison(
        systems.dfs_s3,
        systems.dfs_s3_autolock,
        {"minio": systems.minio, "garage": systems.garage, "weed": systems.seaweed_s3},
        "rclone",
        ("few", "four", "256MiB"),
    ),
}


class Step(NamedTuple):
    """A measured step: its row, the amount that it has moved, and its elapsed and CPU seconds."""

    title: str
    unit: str
    amount: float
    took_s: float
    cpu_s: float


def steps(system: System, workload: Workload, source: Path, data: Path) -> Iterator[Step]:
    """Transfer and list `source`, and yield each step. `data` holds the servers' files."""
    has_four_transfers = workload is WORKLOADS["four"]
    if has_four_transfers:
        assert system.with_transfers is not None
        system = system.with_transfers(RCLONE_DEFAULT_TRANSFERS)
    single = len(workload.sizes) == 1
    moved = ("MiB/s", workload.mib) if single else ("files/s", len(workload.sizes))
    target, timed = source.with_name("downloaded"), partial(timed_with_cpu, system)
    read_into_cache(source)
    yield Step(f"upload {workload.name}", *moved, *timed(partial(system.upload, source)))
    yield Step(f"download {workload.name}", *moved, *timed(partial(system.download, source, target)))
    check(system, source, files_below(target), target)
    shutil.rmtree(target)
    if has_four_transfers:
        return  # the other steps would only repeat those with 16 transfers
    if (list_names := system.names) and not single:
        check(system, source, list_names(source))
        yield Step(
            f"list {workload.name}", *moved, *median_low(timed(partial(list_names, source)) for _ in range(LISTINGS))
        )
    evict(data)
    seconds = timed(partial(download_and_flush, system, source, target))
    yield Step(f"download {workload.name}, cold and flushed", *moved, *seconds)
    check(system, source, files_below(target), target)
    shutil.rmtree(target)


def one_turn(
    start: Start, folder: Path, sources: Mapping[Path, Workload]
) -> tuple[str, dict[str, float], dict[str, float]]:
    """Start a system without data and run all workloads. Return its name, and its figures and CPU seconds by row."""
    with tempfile.TemporaryDirectory(dir=folder) as data, start(Path(data) / "system") as system:
        system.upload(folder / "warm-up")
        done = [step for source, workload in sources.items() for step in steps(system, workload, source, Path(data))]
        figures = {f"{step.title}, {step.unit}": step.amount / step.took_s for step in done}
        figures[MEMORY] = sum(map(peak_mib, system.servers))
        return system.name, figures, {f"{step.title}, CPU seconds": step.cpu_s for step in done}


def compare(
    own: Sequence[Start],
    peers: Sequence[Start],
    sizes: Sequence[str],
    rounds: int,
    peer_rounds: int,
    *,
    with_cpu: bool = False,
) -> str:
    """Let the systems take turns in each round, and return the table of the medians.

    Its last column divides the figure of the first system by that of the fastest of `peers`. `with_cpu` adds a table
    of the CPU times of `own`, whose last column divides that of the second system by that of the first.
    """
    starts = (*own, *peers)
    names: dict[Start, str] = {}
    figures: dict[str, dict[Start, list[float]]] = defaultdict(lambda: defaultdict(list))
    cpu_s: dict[str, dict[Start, list[float]]] = defaultdict(lambda: defaultdict(list))
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as temporary:
        folder = Path(temporary).resolve()
        sources = {folder / size: WORKLOADS[size] for size in sizes}
        for source, workload in (sources | {folder / "warm-up": WARM_UP}).items():
            fill(source, workload)
        for number, start in turns(own, peers, rounds, peer_rounds):
            names[start], found, spent = one_turn(start, folder, sources)
            for row, seconds in spent.items():
                cpu_s[row][start].append(seconds)
                if with_cpu:
                    print(f"round {number}, {names[start]}: {row}: {seconds:.2f}", file=sys.stderr)
            for row, figure in found.items():
                figures[row][start].append(figure)
                print(f"round {number}, {names[start]}: {row}: {figure:,.0f}", file=sys.stderr)
    rows = {}
    for row, by_system in figures.items():
        medians = [median(by_system[start]) for start in starts]
        ratio = "" if row == MEMORY or not peers else f"{medians[0] / max(medians[len(own) :]):.2f}"
        rows[row] = [*(f"{median:,.0f}" for median in medians), ratio]
    tables = [table([*(names[start] for start in starts), "ratio"], rows)]
    if with_cpu:
        cpu_rows = {row: _with_ratio([median(by_system[start]) for start in own]) for row, by_system in cpu_s.items()}
        tables.append(table([*(names[start] for start in own), "ratio"], cpu_rows))
    return "\n\n".join(tables)


def _with_ratio(seconds: Sequence[float]) -> list[str]:
    return [f"{each:.2f}" for each in (*seconds, seconds[1] / seconds[0])]
