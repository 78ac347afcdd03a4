"""The table `network`, in which each server and the client has its own shaped port."""

from __future__ import annotations

import re
import shutil
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from bench.figure import peak_mib, table
from bench.peers import clusters
from bench.peers.clusters import Cluster, StartCluster
from bench.peers.measuring import MEMORY, WARM_UP, check, read_into_cache, timed, turns
from bench.peers.switch import Switch
from bench.peers.systems import System, files_below
from bench.transfers import Workload, fill, used_s
from dfs_core.limits import DOWN_AFTER_S

MB = 1_000_000
UNLIMITED_MBIT = 40_000
TCP = "TCP"
THIRD_PORT = 3
ALARM = re.compile(r"warning|error|leader|election", re.IGNORECASE)
PEERS: dict[str, StartCluster] = {"weed": clusters.seaweed, "minio": clusters.minio}


class Case(NamedTuple):
    """An upload, and the download that checks it. With `is_crowd`, each folder has its own client process.

    `third_mbit` is the speed of the third server's port, if it differs from the others. With 0, that port is unplugged.
    """

    link: str
    mbit: int
    client: str
    workload: Workload
    measures_download: bool = False
    is_crowd: bool = False
    third_mbit: int | None = None


CROWD = Workload("mixed files", [10 * MB, *[MB] * 20] * 50, per_folder=21)
CASES = {
    "local": Case("1 Gbit/s, from a node", 1000, "local", Workload("a large file", [1000 * MB])),
    "large": Case("500 Mbit/s", 500, "remote", Workload("a large file", [500 * MB])),
    "5MB": Case("500 Mbit/s", 500, "remote", Workload("files of 5 MB", [5 * MB] * 100)),
    "1MB": Case("500 Mbit/s", 500, "remote", Workload("files of 1 MB", [MB] * 500)),
    "distant": Case(
        "500 Mbit/s and 40 ms", 500, "distant", Workload("a large file", [500 * MB]), measures_download=True
    ),
    # At this speed, even a slow processor that all machines share is faster than the ports.
    "large-200": Case("200 Mbit/s", 200, "remote", Workload("a large file", [200 * MB])),
    "1MB-200": Case("200 Mbit/s", 200, "remote", Workload("files of 1 MB", [MB] * 200)),
    "slow": Case("60 Mbit/s, from a node", 60, "local", Workload("a large file", [128 * MB])),
    "crowd": Case("300 Mbit/s, shared by 50 clients", 300, "remote", CROWD, measures_download=True, is_crowd=True),
    "one-slow": Case("200 Mbit/s, one node at 50", 200, "remote", Workload("a large file", [400 * MB]), third_mbit=50),
    "one-off": Case("200 Mbit/s, one node off", 200, "remote", Workload("a large file", [400 * MB]), third_mbit=0),
}
DEFAULT = [name for name in CASES if name not in ("slow", "crowd", "one-slow", "one-off")]
Figures = Mapping[str, Mapping[str, Sequence[float]]]  # by row and by column


def crowd_of(system: System) -> System:
    """Return `system` with one client for each folder of a transfer. They all run at once."""

    def for_each_folder(source: Path, step: Callable[[Path], object]) -> None:
        folders = list(source.iterdir())
        with ThreadPoolExecutor(len(folders)) as pool:
            list(pool.map(step, folders))

    def download(source: Path, target: Path) -> None:
        target.mkdir()
        for_each_folder(source, lambda folder: system.download(folder, target / folder.name))

    return replace(system, upload=partial(for_each_folder, step=system.upload), download=download)


def rates(switch: Switch, cluster: Cluster, case: Case, source: Path) -> Iterator[tuple[str, str, float]]:
    """Run one case, and yield the row, the column and the figure for the system and for a plain TCP stream."""
    system = cluster.clients[case.client]
    if case.is_crowd:
        system = crowd_of(system)
    target = source.with_name("downloaded")
    steps = {"upload": partial(system.upload, source)}
    if case.measures_download:
        steps["download"] = partial(system.download, source, target)
    switch.shape(case.mbit)
    if case.third_mbit:
        switch.shape(case.third_mbit, [THIRD_PORT])
    tcp = switch.tcp_bytes_per_s(is_distant=case.client == "distant")
    read_into_cache(source)
    for direction, step in steps.items():
        row = f"{direction} {case.workload.name} at {case.link}, MB/s"
        before_s = used_s(system.servers)
        took_s = timed(system, step)
        print(
            f"{took_s:.1f} s; the servers used {used_s(system.servers) - before_s:.1f} s of CPU time", file=sys.stderr
        )
        yield row, system.name, sum(case.workload.sizes) / MB / took_s
        yield row, TCP, tcp / MB
    if not case.measures_download:
        switch.shape(UNLIMITED_MBIT)
        cluster.clients["local"].download(source, target)
    check(system, source, files_below(target), target)
    shutil.rmtree(target)


def alarms(cluster: Cluster) -> set[str]:
    """Return the warnings and elections that the nodes have logged."""
    return {line for log in cluster.logs for line in log.read_text().splitlines() if ALARM.search(line)}


def one_turn(start: StartCluster, switch: Switch, cases: Sequence[str]) -> Iterator[tuple[str, str, float]]:
    """Start a system without data, and run the cases. Print each alarm, since a full port must cause none."""
    with tempfile.TemporaryDirectory(dir=switch.folder) as data, start(switch, Path(data) / "system") as cluster:
        system = cluster.clients["remote"]
        system.upload(switch.folder / "warm-up")
        earlier = alarms(cluster)
        for name in cases:
            with ExitStack() as stack:
                if CASES[name].third_mbit == 0:
                    stack.enter_context(switch.unplugged(THIRD_PORT))
                    time.sleep(DOWN_AFTER_S)
                yield from rates(switch, cluster, CASES[name], switch.folder / name)
        yield MEMORY, system.name, sum(map(peak_mib, system.servers))
        for line in sorted(alarms(cluster) - earlier):
            print(f"{system.name} has logged: {line}", flush=True)


def table_of(figures: Figures, own: int) -> str:
    """Return the table of the medians. The first `own` systems are releases of dfs."""
    names = list(figures[MEMORY])
    rows = {}
    for row, by_name in figures.items():
        medians = [median(by_name[name]) for name in names]
        rows[row] = [f"{each:,.0f}" for each in medians]
        if row == MEMORY:
            rows[row] += ["", ""]
            continue
        rows[row].append(f"{medians[0] / max(medians[own:]):.2f}" if medians[own:] else "")
        rows[row].append(f"{medians[0] / median(by_name[TCP]):.2f}")
    return table([*names, "ratio", "share of TCP"], rows)


def compare(
    releases: Sequence[str], programs: Sequence[str], cases: Sequence[str], queue: str, rounds: int, peer_rounds: int
) -> str:
    """Let dfs, its `releases` and the systems with these `programs` take turns, and return the table."""
    own: list[StartCluster] = [partial(clusters.dfs, release=release) for release in ("", *releases)]
    peers = [start for program, start in PEERS.items() if program in programs]
    figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with (
        tempfile.TemporaryDirectory(prefix="dfs-bench-") as folder,
        closing(Switch(Path(folder).resolve(), queue)) as switch,
    ):
        fill(switch.folder / "warm-up", WARM_UP)
        for name in cases:
            fill(switch.folder / name, CASES[name].workload)
        for number, start in turns(own, peers, rounds, peer_rounds):
            for row, column, figure in one_turn(start, switch, cases):
                figures[row][column].append(figure)
                print(f"round {number}, {column}: {row}: {figure:,.1f}", file=sys.stderr)
    return table_of(figures, len(own))
