"""Compare the CPU time of an upload without AES instructions with that of another checkout.

    python -m bench.without_aes OTHER_CHECKOUT [--rounds N] [--mib N]

An operator uploads one large file over TLS to three local nodes. The time is that of the command and all nodes, until
the third copy exists. The checkouts take turns. Needs an x86 processor, whose instructions OpenSSL is told to ignore.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import statistics
import subprocess
import sys
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path

from bench.transfers import make_large, spent_s, used_s
from dfs_core.client import Client
from dfs_core.local import LocalCluster

BASE_PORT = 21_860
NODES = 3
WITHOUT_AES = {"OPENSSL_ia32cap": "~0x200000200000000"}  # the bits of AES-NI and PCLMULQDQ


class Checkout:
    """A cluster and an operator in `folder`, which run the code in `source`."""

    def __init__(self, source: Path, folder: Path) -> None:
        self._environment = {**WITHOUT_AES, "PYTHONPATH": str(source), "DFS_MDNS": "off"}
        self._operator = folder / "operator"
        self.cluster = LocalCluster(folder / "cluster", environment=self._environment)
        self.cpu_s: list[float] = []

    async def start(self, base_port: int) -> None:
        nodes = await self.cluster.up(NODES, base_port=base_port)
        async with await Client.connect(nodes[0].control) as client:
            invitation = await client.invite("operator")
        await self._run("join", invitation.line, "--data-dir", self._operator)

    async def upload(self, file: Path) -> None:
        """Upload `file`, and append the CPU time to `cpu_s`."""
        first = self.cluster.nodes()[0]
        processes = [node.pid for node in self.cluster.nodes()]
        before_s = spent_s() + used_s(processes)
        await self._run("store", file, "--key", file.name, "--connect", first.listen, "--operator-dir", self._operator)
        async with await Client.connect(first.control) as client, asyncio.timeout(60):
            while (await client.stat(file.name)).entry.copies < NODES:  # noqa: ASYNC110 - another process
                await asyncio.sleep(0.2)
        self.cpu_s.append(spent_s() + used_s(processes) - before_s)

    async def _run(self, *arguments: str | Path) -> None:
        command = [sys.executable, "-P", "-m", "dfs_core", *arguments]
        environment = os.environ | self._environment
        await asyncio.to_thread(subprocess.run, command, check=True, capture_output=True, env=environment)


async def measure(checkouts: list[Checkout], folder: Path, rounds: int, mib: int) -> None:
    async with AsyncExitStack() as stack:
        for number, checkout in enumerate(checkouts):
            stack.push_async_callback(checkout.cluster.down)
            await checkout.start(BASE_PORT + 10 * number)
        for turn in range(rounds):
            file = folder / f"large-{turn}"
            make_large(file, mib)
            for checkout in reversed(checkouts) if turn % 2 else checkouts:
                await checkout.upload(file)
            file.unlink()


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.without_aes")
    parser.add_argument("other", type=Path, help="the directory that contains the other dfs_core")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--mib", type=int, default=128)
    given = parser.parse_args()
    if not (given.other / "dfs_core").is_dir():
        parser.error(f"{given.other} has no dfs_core")
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name:
        this = Checkout(Path(__file__).parents[1], Path(name, "this"))
        other = Checkout(given.other.resolve(), Path(name, "other"))
        asyncio.run(measure([this, other], Path(name), given.rounds, given.mib))
    ratios = [ours / theirs for ours, theirs in zip(this.cpu_s, other.cpu_s, strict=True)]
    print(f"CPU time for {given.mib} MiB, medians of {given.rounds} rounds")
    print(f"this checkout: {statistics.median(this.cpu_s):.2f} s, the other: {statistics.median(other.cpu_s):.2f} s")
    print(f"ratio: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")


if __name__ == "__main__":
    main()
