"""Take a cluster of many real nodes through its life, and measure what grows with their number.

    python -m bench.many_nodes [NODES] [--files N] [--idle-seconds S]     default: 50 nodes

The nodes form a cluster, store files, lose the leader and then two more nodes, repair each loss, take a new node, and
restart all at once. Every acknowledged file is then read back and compared. The nodes share one machine, so the figures
are counts and CPU times. A node needs about 100 MiB of memory. The exit code is 1 if a target is missed. Linux only.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import shutil
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from random import Random
from statistics import mean

from bench.figure import Figure, report, resident_mib
from bench.transfers import spent_s, used_s
from dfs_core.client import Client, DfsError, SmallFile
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.local import LocalCluster

BASE_PORT = 23_100
NODES_MIN = 8  # after three losses, five voters remain
FILE_BYTES, FILES_PER_UPLOAD = 10_000, 250
LARGE_FILE_BYTES = 20_000_000
SETTLING_S = 15.0
PATIENCE_S = 600.0
NEVER_MS, OUT_MS = 3_600_000, 3_000  # values of the setting `out_ms`

# Each node loads this as `sitecustomize`. It only counts the chunks that the audit compares one by one.
COUNTER = """
import sys
if "node" in sys.orig_argv:
    from dfs_core.model import partition_audit
    def counted(expected, *rest, real=partition_audit.audit_partition, **named):
        with open({path!r}, "a") as file:
            print(len(expected.chunks), file=file)
        return real(expected, *rest, **named)
    partition_audit.audit_partition = counted
"""


def content_of(key: str) -> bytes:
    return Random(key).randbytes(LARGE_FILE_BYTES if key.endswith("large") else FILE_BYTES)


class ManyNodes:
    """A local cluster, and the keys whose upload it has acknowledged."""

    def __init__(self, folder: Path) -> None:
        self._counts = folder / "compared"
        self._counts.touch()
        (folder / "sitecustomize.py").write_text(COUNTER.format(path=str(self._counts)))
        path = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(folder)]))
        self.cluster = LocalCluster(folder / "cluster", environment={"PYTHONPATH": path, "DFS_MDNS": "off"})
        self.keys: list[str] = []

    def pids(self) -> list[int]:
        return [node.pid for node in self.cluster.nodes() if node.pid]

    def compared_chunks(self) -> int:
        return sum(map(int, self._counts.read_text().split()))

    async def client(self, position: int = 0) -> Client:
        running = [node for node in self.cluster.nodes() if node.pid]
        return await Client.connect(running[position % len(running)].control)

    async def until(self, goal: str, is_reached: Callable[[Client], Awaitable[bool]]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            with suppress(DfsError):
                async with await self.client() as client:
                    if await is_reached(client):
                        return
            await asyncio.sleep(1)
        raise SystemExit(f"not reached after {PATIENCE_S:.0f} s: {goal}")

    async def until_healthy(self) -> None:
        """Wait until exactly the running nodes store chunks, and every chunk has its copies and no others."""

        async def is_healthy(client: Client) -> bool:
            status = await client.status()
            joined = [peer for peer in status.peers if peer.member_state == "joined"]
            chunks = (await client.health()).report.chunks
            return (
                status.health == "HEALTHY"
                and len(joined) == len(self.pids())
                and chunks >= len(self.keys)
                and all(peer.chunks > 0 for peer in joined if self.keys)
                and not status.under_chunks
            )

        await self.until("the cluster is healthy", is_healthy)

    async def set_out_ms(self, value: int) -> None:
        async def change(client: Client) -> bool:
            await client.change_setting("out_ms", value)
            return True

        await self.until("the setting is changed", change)

    async def form(self, nodes: int) -> float:
        """Create the cluster. Return the CPU seconds for each node, with those of `init`, `join` and `local up`."""
        before_s = spent_s()
        await self.cluster.up(nodes, base_port=BASE_PORT)
        formed_s = spent_s() - before_s + used_s(self.pids())
        await self.set_out_ms(NEVER_MS)
        return formed_s / nodes

    async def idle_ms(self, seconds: float) -> float:
        """Return the mean CPU milliseconds that a node uses in one second without requests."""
        await asyncio.sleep(SETTLING_S)
        pids = self.pids()
        before_s = used_s(pids)
        await asyncio.sleep(seconds)
        return 1000 * (used_s(pids) - before_s) / seconds / len(pids)

    async def store(self, folder: str, files: int) -> None:
        """Store small files and a large one, each batch through another node. A batch that fails is sent again."""
        keys = [f"{folder}/{number}" for number in range(files)]
        for position, start in enumerate(range(0, files, FILES_PER_UPLOAD)):
            await self._store_batch(keys[start : start + FILES_PER_UPLOAD], position)
        async with await self.client(-1) as client:
            await client.store(f"{folder}/large", content_of(f"{folder}/large"))
        self.keys.append(f"{folder}/large")

    async def _store_batch(self, keys: list[str], position: int) -> None:
        files = [SmallFile(key, new_upload_id(), 0, 0o644, content_of(key)) for key in keys]

        async def is_stored(_: Client) -> bool:
            async with await self.client(position) as client:
                results = await client.store_files(files)
            return not any(isinstance(result, DfsError) for result in results)

        await self.until("a batch is stored", is_stored)
        self.keys += keys

    async def names_by_rank(self) -> list[str]:
        """Return the names of the running nodes: the leader, the other voters, and then the learners."""
        async with await self.client() as client:
            peers = sorted(await client.peers(), key=lambda peer: (not peer.leader, not peer.voter))
        running = {node.node_id: node.name for node in self.cluster.nodes() if node.pid}
        return [running[peer.node] for peer in peers if peer.node in running]

    async def destroy(self, name: str) -> None:
        await self.cluster.kill(name)
        shutil.rmtree(self.cluster.node(name).data_dir)

    async def repair(self) -> float:
        """Have the lost nodes marked out and their copies replaced. Return how often each chunk was compared."""

        async def is_noticed(client: Client) -> bool:
            return (await client.status()).under_chunks > 0

        await self.until("the loss is noticed", is_noticed)
        before = self.compared_chunks()
        await self.set_out_ms(OUT_MS)
        await self.until_healthy()
        compared = self.compared_chunks() - before
        await self.set_out_ms(NEVER_MS)
        async with await self.client() as client:
            return compared / (await client.health()).report.chunks

    async def forget(self, names: list[str]) -> None:
        for name in names:
            await self.cluster.remove(name)

    async def restart(self) -> float:
        """Kill all nodes, and start them at once. Return the CPU seconds for each node."""
        for node in self.cluster.nodes():
            await self.cluster.kill(node.name)
        await self.cluster.up(None, replace_removed=False)
        return used_s(self.pids()) / len(self.pids())

    async def wrong_files(self) -> int:
        """Read every acknowledged file, through all nodes in turn. Return how many have another content."""
        wrong, nodes = 0, len(self.pids())
        for position in range(nodes):
            async with await self.client(position) as client:
                for key in self.keys[position::nodes]:
                    wrong += await client.retrieve(key) != content_of(key)
        return wrong


@asynccontextmanager
async def many_nodes() -> AsyncIterator[ManyNodes]:
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as folder:
        nodes = ManyNodes(Path(folder))
        try:
            yield nodes
        finally:
            await nodes.cluster.down()


@contextmanager
def step(name: str) -> Iterator[None]:
    began = time.monotonic()
    yield
    print(f"  {name}: {time.monotonic() - began:.0f} s", file=sys.stderr, flush=True)


async def measure(count: int, files: int, idle_s: float) -> int:
    """Run all steps, print each figure when it is known, and return the exit code."""
    async with many_nodes() as three:
        await three.form(3)
        base_ms = await three.idle_ms(idle_s)
    missed = report([Figure("idle CPU time of a node among 3", base_ms, "ms/s")])
    async with many_nodes() as nodes:
        with step("form"):
            missed |= report([Figure("CPU time to form the cluster, for each node", await nodes.form(count), "s", 3)])
        idle_ms = await nodes.idle_ms(idle_s)
        missed |= report(
            [
                Figure(f"idle CPU time of a node among {count}", idle_ms, "ms/s"),
                Figure("the same, as a multiple of that among 3", idle_ms / base_ms, "times", 3),
                Figure("memory of a node", mean(map(resident_mib, nodes.pids())), "MiB"),
            ]
        )
        with step("store"):
            await nodes.store("first", files)
            await nodes.until_healthy()
        with step("lose the leader, store, repair"):
            leader, *_ = await nodes.names_by_rank()
            await nodes.destroy(leader)
            await nodes.store("without the leader", FILES_PER_UPLOAD)
            times = await nodes.repair()
        missed |= report([Figure("comparisons of each chunk to replace the leader", times, "times", 3)])
        with step("lose two nodes, repair"):
            _, voter, *_, learner = await nodes.names_by_rank()
            await nodes.destroy(voter)
            await nodes.destroy(learner)
            times = await nodes.repair()
        missed |= report([Figure("comparisons of each chunk to replace two nodes", times, "times", 3)])
        with step("take a new node"):
            await nodes.forget([leader, voter, learner])
            await nodes.cluster.add()
            await nodes.store("with a new node", FILES_PER_UPLOAD)
            await nodes.until_healthy()
        with step("restart"):
            missed |= report([Figure("CPU time to restart all at once, for each node", await nodes.restart(), "s", 3)])
            await nodes.until_healthy()
        with step("read"):
            wrong = await nodes.wrong_files()
        print(f"{len(nodes.keys) - wrong} of {len(nodes.keys)} acknowledged files are right")
    return missed or int(wrong > 0)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("nodes", type=int, nargs="?", default=50)
    parser.add_argument("--files", type=int, default=4000)
    parser.add_argument("--idle-seconds", type=float, default=30.0)
    given = parser.parse_args()
    if given.nodes < NODES_MIN:
        parser.error(f"the steps need at least {NODES_MIN} nodes")
    return asyncio.run(measure(given.nodes, given.files, given.idle_seconds))


if __name__ == "__main__":
    sys.exit(main())
