"""Benchmark uploads, downloads and listings on three local nodes, with files of many sizes and realistic folders.

    python -m bench.transfers [--rounds N] [--only TEXT]
    python -m bench.transfers --steps     use sizes just below and above each size threshold of dfs

Every step is a `dfs-core` command in a new process, as a user would run it, so startup time is included. The baseline
is the minimum work for one large file, in one process and without a network: read, hash, encrypt, and write and fsync
three copies. Linux only, since it reads /proc.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from math import log, log2
from pathlib import Path
from random import Random

import psutil
from blake3 import blake3

from bench.figure import peak_mib
from dfs_core.crypto.seal import seal
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.limits import (
    BATCH_BYTES_MAX,
    CHUNK_BYTES_DEFAULT,
    CHUNK_BYTES_MAX,
    CHUNK_BYTES_MIN,
    INLINE_BYTES_MAX,
    KIB,
    MIB,
)
from dfs_core.local import LocalCluster, LocalNode
from dfs_core.model.ids import ClusterId

PER_FOLDER = 100
WRITERS = 8
BASE_PORT = 21_000
LARGE_MIB = 1024


@dataclass(frozen=True)
class Workload:
    """A set of files with these sizes, `per_folder` in each directory. One command uploads or downloads all of them."""

    name: str
    sizes: Sequence[int]
    per_folder: int = PER_FOLDER

    @property
    def mib(self) -> float:
        return sum(self.sizes) / MIB


def lognormal_sizes(count: int, median: int, spread: float, seed: int) -> list[int]:
    """Return `count` file sizes with a log-normal distribution, which is typical of real files.

    `spread` is the standard deviation of the natural logarithm of the size.
    """
    random = Random(seed)
    return [max(1, round(random.lognormvariate(log(median), spread))) for _ in range(count)]


def workloads() -> list[Workload]:
    """Return the default workloads: files of equal size, then realistic mixtures."""
    equal = {
        "1 KiB": (KIB, 5000),
        "4 KiB": (4 * KIB, 5000),
        "10 KB": (10_000, 3000),
        "100 KB": (100_000, 1000),
        "1 MB": (1_000_000, 200),
        "10 MB": (10_000_000, 30),
        "1 GiB": (LARGE_MIB * MIB, 1),
    }
    return [
        *(Workload(f"files of {name}", [size] * count) for name, (size, count) in equal.items()),
        Workload("a source tree", lognormal_sizes(4000, 4000, 1.4, seed=1), per_folder=15),
        Workload("a folder of photographs", lognormal_sizes(80, 3_500_000, 0.4, seed=2), per_folder=80),
        Workload(
            "a mail folder",
            lognormal_sizes(2000, 7000, 1.0, seed=3) + lognormal_sizes(100, 250_000, 1.2, seed=4),
            per_folder=2100,
        ),
    ]


def limits() -> list[Workload]:
    """Return workloads with file sizes just below and just above each threshold at which dfs changes its behaviour."""
    return [
        Workload(f"{size:,} bytes", [size] * min(2000, max(40, 100 * MIB // size)))
        for limit in (INLINE_BYTES_MAX, CHUNK_BYTES_MIN, MIB, BATCH_BYTES_MAX // 2, BATCH_BYTES_MAX, CHUNK_BYTES_MAX)
        for size in (limit - limit // 64, limit + limit // 64)
    ]


@dataclass(frozen=True)
class Step:
    """The times of one command: wall time, CPU time of the command, and CPU time of all nodes."""

    wall_s: float
    command_s: float
    nodes_s: float


def least_work(source: Path, folder: Path) -> None:
    """Read, hash, encrypt and durably write three copies of each chunk of `source`."""
    secrets, cluster = ClusterSecrets.generate(os.urandom), ClusterId(os.urandom(16))
    whole = blake3()

    def write(copy: int, name: str, data: bytes) -> None:
        with (folder / f"{copy}-{name}").open("xb", buffering=0) as file:
            file.write(data)
            os.fdatasync(file.fileno())

    with source.open("rb", buffering=0) as file, ThreadPoolExecutor(WRITERS) as pool:
        pending = []
        while data := file.read(CHUNK_BYTES_DEFAULT):
            whole.update(data)
            sealed = seal(data, secrets=secrets, epoch=1, cluster_id=cluster)
            pending += [pool.submit(write, copy, str(sealed.address), sealed.data) for copy in range(3)]
            while len(pending) > 3 * WRITERS:
                pending.pop(0).result()
        for one in pending:
            one.result()


def make_large(path: Path, mib: int) -> None:
    with path.open("wb") as file:
        for _ in range(mib):
            file.write(os.urandom(MIB))


class Bench:
    """Run commands against a running cluster, and collect their times by name in `steps`."""

    def __init__(self, folder: Path, nodes: Sequence[LocalNode]) -> None:
        self._folder, self._nodes = folder, nodes
        self.steps: dict[str, list[Step]] = defaultdict(list)

    def run(self, what: str, node: int, *arguments: str | Path) -> None:
        command = [sys.executable, "-m", "dfs_core", *arguments, "--control", self._nodes[node].control]
        os.sync()
        self.time(what, lambda: subprocess.run(command, check=True, stdout=subprocess.DEVNULL, cwd=self._folder))

    def time(self, what: str, work: Callable[[], object]) -> None:
        nodes_s, command_s, started = self._nodes_s(), spent_s(), time.perf_counter()
        work()
        wall_s = time.perf_counter() - started
        self.steps[what].append(Step(wall_s, spent_s() - command_s, self._nodes_s() - nodes_s))

    def _nodes_s(self) -> float:
        return used_s(node.pid for node in self._nodes)

    def peak_mib(self) -> float:
        """Return the sum of the peak resident memory of all nodes, in MiB."""
        return sum(peak_mib(node.pid) for node in self._nodes)


def used_s(processes: Iterable[int]) -> float:
    """Return the total CPU seconds used by the running processes with these ids."""
    return sum(sum(psutil.Process(process).cpu_times()[:2]) for process in processes)


def spent_s() -> float:
    """Return the CPU seconds used by this process and by its child processes that have exited."""
    used = [resource.getrusage(who) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
    return sum(each.ru_utime + each.ru_stime for each in used)


def fill(folder: Path, workload: Workload) -> None:
    """Create the files of `workload` with random content. Content that is already stored would not be sent again."""
    for number, size in enumerate(workload.sizes):
        place = folder / f"{number // workload.per_folder:04}"
        place.mkdir(parents=True, exist_ok=True)
        with (place / f"{number:06}").open("wb") as file:
            for start in range(0, size, MIB):
                file.write(os.urandom(min(MIB, size - start)))


def one_round(bench: Bench, folder: Path, number: int, wanted: Sequence[Workload]) -> None:
    for workload in wanted:
        source, back, name = folder / "source", folder / "back", f"{number}/{workload.name.replace(' ', '-')}"
        fill(source, workload)
        if len(workload.sizes) == 1:
            scratch = folder / "scratch"
            scratch.mkdir()
            bench.time("least work", lambda scratch=scratch, source=source: least_work(source / "0000/000000", scratch))
            shutil.rmtree(scratch)
        bench.run(f"store {workload.name}", 0, "store", "-r", source, "--prefix", name)
        bench.run(f"retrieve {workload.name}", 1, "retrieve", "-r", f"{name}/source", "-o", back)
        bench.run(f"list {workload.name}", 1, "ls", f"{name}/source/")
        subprocess.run(["diff", "-r", source, back], check=True)
        for path in (source, back):
            shutil.rmtree(path)


def median_of(steps: Sequence[Step], field: str) -> float:
    return statistics.median(getattr(step, field) for step in steps)


def table(steps: dict[str, list[Step]], peak_mib: float, wanted: Sequence[Workload]) -> str:
    """Return a Markdown table of the medians over all rounds. The bars show the upload time per file on a log scale."""
    lines = [
        "| | files | upload | | download | | CPU time of the nodes: upload | download | upload time per file |",
        "|---|---|---|---|---|---|---|---|---|",
    ]
    for workload in wanted:
        count = len(workload.sizes)
        cells = [f"{count:,}"]
        for act in ("store", "retrieve"):
            wall_s = median_of(steps[f"{act} {workload.name}"], "wall_s")
            cells += [f"{count / wall_s:,.0f}/s" if count > 1 else "", f"{workload.mib / wall_s:,.0f} MiB/s"]
        for act in ("store", "retrieve"):
            cells.append(f"{1000 * median_of(steps[f'{act} {workload.name}'], 'nodes_s') / count:,.2f} ms per file")
        file_ms = 1000 * median_of(steps[f"store {workload.name}"], "wall_s") / count
        bar = "▇" * max(1, round(4 * log2(1 + 4 * file_ms)))
        lines.append(f"| {workload.name} | {' | '.join(cells)} | {bar} {file_ms:,.2f} ms |")
    if "least work" in steps:
        speed = LARGE_MIB / median_of(steps["least work"], "wall_s")
        lines.append(f"\nRead, hash, encrypt, write and fsync three copies of 1 GiB: {speed:,.0f} MiB/s")
    return "\n".join([*lines, f"\nPeak memory of the three nodes: {peak_mib:.0f} MiB"])


async def measure(wanted: Sequence[Workload], rounds: int) -> None:
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name:
        folder = Path(name)
        cluster = LocalCluster(folder / "local")
        nodes = await cluster.up(3, base_port=BASE_PORT)
        try:
            bench = Bench(folder, nodes)
            for number in range(rounds):
                await asyncio.to_thread(one_round, bench, folder, number, wanted)
            print(f"Medians of {rounds} rounds, {os.cpu_count()} cores\n")
            print(table(bench.steps, bench.peak_mib(), wanted))
        finally:
            await cluster.down()


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.transfers")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", help="run only workloads whose names contain this text")
    parser.add_argument("--steps", action="store_true", help="use file sizes just below and above each threshold")
    given = parser.parse_args()
    wanted = [one for one in (limits() if given.steps else workloads()) if given.only in one.name]
    asyncio.run(measure(wanted, given.rounds))


if __name__ == "__main__":
    main()
