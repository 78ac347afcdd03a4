"""Compare the uploads of this checkout with those of the last release, in alternating rounds on two local clusters.

    python -m bench.against_release [ROUNDS [TEXT]]     default: 5 rounds; TEXT selects workloads by name

The text consists of the C headers and Python sources of this machine, with other letters in each round, so that no
chunk is stored already. Linux only.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import statistics
import string
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import cache, partial
from itertools import chain
from pathlib import Path
from random import Random
from typing import NamedTuple

from bench.transfers import Workload, fill, spent_s, used_s
from dfs_core.limits import KIB, MIB
from dfs_core.local import LocalCluster, LocalNode
from tests.released.program import RELEASES, ROOT, program

RELEASE = next(reversed(RELEASES))
TEXT_BYTES = 128 * MIB
SETTLE_S = 1.0  # for the copies that follow an upload


class Cluster(NamedTuple):
    nodes: Sequence[LocalNode]
    environment: dict[str, str]


@cache
def sources() -> bytes:
    text = bytearray()
    for path in chain(Path("/usr/include").rglob("*.h"), Path(sysconfig.get_path("stdlib")).rglob("*.py")):
        if path.is_file() and len(text) < TEXT_BYTES:
            text += path.read_bytes()
    return bytes(text[:TEXT_BYTES])


def fill_with_text(folder: Path) -> None:
    letters = string.ascii_letters.encode()
    folder.mkdir()
    (folder / "text").write_bytes(sources().translate(bytes.maketrans(letters, bytes(Random().sample(letters, 52)))))


WORKLOADS: dict[str, Callable[[Path], None]] = {
    "3,000 random files of 1 KiB": partial(fill, workload=Workload("", [KIB] * 3000)),
    "2,000 random files of 10 KB": partial(fill, workload=Workload("", [10_000] * 2000)),
    "a random file of 256 MiB": partial(fill, workload=Workload("", [256 * MIB])),
    "a text of up to 128 MiB": fill_with_text,
}


def upload(cluster: Cluster, folder: Path, prefix: str) -> tuple[float, float]:
    """Store `folder`, and return the elapsed time and the CPU time of the client and the nodes."""

    def cpu_s() -> float:
        return spent_s() + used_s(node.pid for node in cluster.nodes)

    command = [sys.executable, "-m", "dfs_core", "store", "-r", folder, "--prefix", prefix]
    os.sync()
    cpu_before, began = cpu_s(), time.perf_counter()
    subprocess.run(
        [*command, "--control", cluster.nodes[0].control], env=cluster.environment, check=True, capture_output=True
    )
    elapsed_s = time.perf_counter() - began
    time.sleep(SETTLE_S)
    return elapsed_s, cpu_s() - cpu_before


def compare(old: Cluster, new: Cluster, folder: Path, rounds: int, names: Sequence[str]) -> None:
    ratios = defaultdict(list)
    for number in range(rounds):
        for name in names:
            WORKLOADS[name](folder)
            order = (old, new) if number % 2 else (new, old)
            times = [upload(cluster, folder, f"{number}/{name}") for cluster in order]
            (old_s, old_cpu_s), (new_s, new_cpu_s) = times if number % 2 else times[::-1]
            ratios[name].append((old_s / new_s, new_cpu_s / old_cpu_s))
            shutil.rmtree(folder)
    print(f"| relative to {RELEASE}: median (range) of {rounds} rounds | speed | CPU time |\n|---|---|---|")
    for name, found in ratios.items():
        cells = (
            f"{statistics.median(each):.2f} ({min(each):.2f} to {max(each):.2f})" for each in zip(*found, strict=True)
        )
        print(f"| {name} | {' | '.join(cells)} |")


async def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 5
    names = [name for name in WORKLOADS if "".join(sys.argv[2:]) in name]
    async with contextlib.AsyncExitStack() as stack:
        place = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        programs, clusters = (program(RELEASES[RELEASE]), ROOT), []
        stack.enter_context(contextlib.chdir(place))  # `python -m` would otherwise import this checkout
        for number, source in enumerate(programs):
            await asyncio.to_thread(
                subprocess.run, [sys.executable, "-m", "compileall", "-q", source / "dfs_core"], check=True
            )
            environment = {"PYTHONPATH": str(source), "DFS_MDNS": "off"}
            local = LocalCluster(place / str(number), environment=environment)
            stack.push_async_callback(local.down)
            clusters.append(Cluster(await local.up(3, base_port=21300 + 10 * number), {**os.environ, **environment}))
        await asyncio.to_thread(compare, clusters[0], clusters[1], place / "files", rounds, names)


if __name__ == "__main__":
    asyncio.run(main())
