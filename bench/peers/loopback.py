"""The tables `native` and `s3`, in which all servers and clients share the loopback interface."""

from __future__ import annotations

import shutil
import statistics
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench.figure import peak_mib, table
from bench.peers import systems
from bench.peers.measuring import MEMORY, WARM_UP, check, download_and_flush, evict, read_into_cache, timed, turns
from bench.peers.systems import Start, System, files_below
from bench.transfers import Workload, fill
from dfs_core.limits import GIB, KIB

WORKLOADS = {
    "4KiB": Workload("10,000 files of 4 KiB", [4 * KIB] * 10_000),
    "100KB": Workload("2,000 files of 100 KB", [100_000] * 2000),
    "1MB": Workload("1,000 files of 1 MB", [1_000_000] * 1000),
    "1GiB": Workload("a file of 1 GiB", [GIB]),
}
LISTINGS = 5  # one takes only a second, so each round counts the median of several


class Comparison(NamedTuple):
    """One table: how dfs is used, the other systems by their programs, their client, and the default workloads."""

    own: Start
    peers: Mapping[str, Start]
    client: str
    sizes: Sequence[str]


COMPARISONS = {
    "native": Comparison(systems.dfs_local, {"weed": systems.seaweed}, "curl", list(WORKLOADS)),
    "s3": Comparison(
        systems.dfs_s3,
        {"minio": systems.minio, "garage": systems.garage, "weed": systems.seaweed_s3},
        "rclone",
        ("4KiB", "1GiB"),
    ),
}


def rates(system: System, workload: Workload, source: Path, data: Path) -> Iterator[tuple[str, float]]:
    """Transfer and list `source`, and yield the title and figure of each row. `data` holds the servers' files."""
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
    evict(data)
    took_s = timed(system, partial(download_and_flush, system, source, target))
    yield f"download {workload.name}, cold and flushed, {unit}", amount / took_s
    check(system, source, files_below(target), target)
    shutil.rmtree(target)


def one_turn(start: Start, folder: Path, sources: Mapping[Path, Workload]) -> tuple[str, dict[str, float]]:
    """Start a system without data, run all workloads, and return its name and its figures by row."""
    with tempfile.TemporaryDirectory(dir=folder) as data, start(Path(data) / "system") as system:
        system.upload(folder / "warm-up")
        figures: dict[str, float] = {}
        for source, workload in sources.items():
            figures.update(rates(system, workload, source, Path(data)))
        return system.name, figures | {MEMORY: sum(map(peak_mib, system.servers))}


def compare(own: Sequence[Start], peers: Sequence[Start], sizes: Sequence[str], rounds: int, peer_rounds: int) -> str:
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
        for number, start in turns(own, peers, rounds, peer_rounds):
            names[start], found = one_turn(start, folder, sources)
            for row, figure in found.items():
                figures[row][start].append(figure)
                print(f"round {number}, {names[start]}: {row}: {figure:,.0f}", file=sys.stderr)
    rows = {}
    for row, by_system in figures.items():
        medians = [statistics.median(by_system[start]) for start in starts]
        ratio = "" if row == MEMORY or not peers else f"{medians[0] / max(medians[len(own) :]):.2f}"
        rows[row] = [*(f"{median:,.0f}" for median in medians), ratio]
    return table([*(names[start] for start in starts), "ratio"], rows)
