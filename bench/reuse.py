"""Benchmark uploads of content that three local nodes already have, whose holders verify the chunks that are reused.

    python -m bench.reuse [--rounds N]

It also times the two checks alone, in this process: hashing a chunk, and decoding a new delta. Linux only.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import tempfile
import timeit
from pathlib import Path

from bench.figure import table
from bench.repair import until_healthy
from bench.transfers import Bench, Workload, fill, make_large, median_of
from dfs_core.limits import CHUNK_BYTES_DEFAULT, MIB
from dfs_core.local import LocalCluster
from dfs_core.model.compression import decompress, make_delta
from dfs_core.model.ids import Address

BASE_PORT = 21_050
LARGE_MIB, SMALL_FILES = 256, 2000


def edit_each_chunk(path: Path) -> None:
    with path.open("r+b") as file:
        for offset in range(100, LARGE_MIB * MIB, CHUNK_BYTES_DEFAULT):
            os.pwrite(file.fileno(), os.urandom(16), offset)


async def measure(folder: Path, rounds: int) -> Bench:
    cluster, large, small = LocalCluster(folder / "local"), folder / "large", folder / "small"
    bench = Bench(folder, await cluster.up(3, base_port=BASE_PORT))

    async def store(what: str, *arguments: str | Path) -> None:
        await until_healthy(cluster)
        await asyncio.to_thread(bench.run, what, 0, "store", *arguments)

    try:
        for number in range(rounds):
            make_large(large, LARGE_MIB)
            await store(f"{LARGE_MIB} MiB, new", large, "--key", f"{number}/a")
            await store(f"{LARGE_MIB} MiB, again under another name", large, "--key", f"{number}/b")
            edit_each_chunk(large)
            await store(f"{LARGE_MIB} MiB, with an edit in each chunk", large, "--key", f"{number}/a")
            await store(f"{LARGE_MIB} MiB, the edited file again", large, "--key", f"{number}/a")
            fill(small, Workload("", [10_000] * SMALL_FILES))
            await store(f"{SMALL_FILES:,} files of 10 KB, new", "-r", small, "--prefix", f"{number}/c")
            await store(f"{SMALL_FILES:,} files, again under other names", "-r", small, "--prefix", f"{number}/d")
    finally:
        await cluster.down()
    return bench


def times_of_one_chunk() -> str:
    base = os.urandom(CHUNK_BYTES_DEFAULT)
    content = memoryview(b"edit" + base[4:])
    delta = make_delta(content, [base])
    steps = {
        "hash": lambda: Address.of(base),
        "make a delta": lambda: make_delta(content, [base]),
        "decode and compare it": lambda: decompress(delta, len(content), [base]).startswith(content),
    }
    times = (f"{name} {1000 * min(timeit.repeat(step, number=1, repeat=20)):.1f} ms" for name, step in steps.items())
    return f"One chunk of 4 MiB: {', '.join(times)}"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.reuse")
    parser.add_argument("--rounds", type=int, default=3)
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name:
        bench = asyncio.run(measure(Path(name), parser.parse_args().rounds))
    rows = {
        what: [f"{median_of(steps, field):.2f}" for field in ("wall_s", "nodes_s")]
        for what, steps in bench.steps.items()
    }
    print(f"{table(('time, s', 'CPU time of the nodes, s'), rows)}\n\n{times_of_one_chunk()}")


if __name__ == "__main__":
    main()
