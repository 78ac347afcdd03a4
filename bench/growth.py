"""Benchmark uploads of small files to a cluster with a million keys, compared with a new cluster.

    python -m bench.growth [KEYS [FILES [ROUNDS]]]     defaults: 1000000, 10000, 5

Each cluster has three local nodes, and the two are measured alternately. The existing keys are appended directly to the
logs of the stopped nodes, which apply them at their next start; uploading them would take three times as long. Linux
only, since it reads /proc.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from bench.transfers import Bench, Workload, fill, used_s
from dfs_core.catalog.log import LogStore
from dfs_core.client import Client
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.commands import AnyCommand, Commit, encode_batch, encode_command
from dfs_core.errors import DfsError
from dfs_core.local import LocalCluster, LocalNode
from dfs_core.model.consensus.raft_types import COMMAND, LogEntry

DEFAULTS = (1_000_000, 10_000, 5)
BASE_PORTS = {"new": 21_000, "full": 21_010}
FILE_BYTES = 200
BATCH = 256  # commits per log entry, as a busy leader batches them


def entry(index: int, commands: Sequence[AnyCommand], term: int) -> LogEntry:
    return LogEntry(index, term, COMMAND, encode_batch(10, [encode_command(command) for command in commands]))


def commit(key: str) -> Commit:
    """Return a commit of a small file. Random bytes stand in for the manifest head, which holds the content inline."""
    version_id, content = new_upload_id(), os.urandom(32)
    head = os.urandom(FILE_BYTES + 200)
    return Commit(version_id, version_id, key, FILE_BYTES, 1, 0o644, content, head, [], 0, 0, bytes(32), 1)


def fill_logs(nodes: Sequence[LocalNode], keys: int) -> None:
    """Append commits for this many keys to the logs of stopped nodes."""
    logs = [LogStore(Path(node.data_dir) / "log.sqlite") for node in nodes]
    longest = max(logs, key=lambda log: log.last_index)
    for log in logs:
        while log.last_index < longest.last_index:
            log.save(None, longest.read(log.last_index + 1, longest.last_index, 1 << 20))
    first, term = longest.last_index + 1, longest.term
    for start in range(0, keys, BATCH):
        numbers = range(start, min(start + BATCH, keys))
        made = entry(
            first + start // BATCH,
            [commit(f"{n // 10_000:04}/{n // 100:06}/{n:08}") for n in numbers],
            term,
        )
        for log in logs:
            log.save(None, [made])
    for log in logs:
        log.close()


async def wait_applied(node: LocalNode, keys: int) -> None:
    """Wait until this node's catalog has all keys."""
    while True:
        try:
            async with Client.connect(node.control) as client:
                if (await client.status()).keys >= keys:
                    return
        except DfsError:
            pass  # the node is busy applying the log
        await asyncio.sleep(1)


async def wait_idle(nodes: Sequence[LocalNode]) -> None:
    """Wait until the nodes have used almost no CPU for ten seconds, which means that their background snapshot is
    done.
    """
    pids, quiet = [node.pid for node in nodes], 0
    while quiet < 5:
        before = used_s(pids)
        await asyncio.sleep(2)
        quiet = quiet + 1 if used_s(pids) - before < 0.2 else 0


async def measure(keys: int, files: int, rounds: int) -> None:
    with tempfile.TemporaryDirectory(prefix="dfs-bench-") as name:
        folder = Path(name)
        clusters = {name: LocalCluster(folder / name) for name in BASE_PORTS}
        try:
            full = clusters["full"]
            await full.up(3, base_port=BASE_PORTS["full"])
            await full.down()
            started = time.monotonic()
            await asyncio.to_thread(fill_logs, full.nodes(), keys)
            print(f"{keys:,} keys written into the logs in {time.monotonic() - started:.0f} s", flush=True)
            nodes = await full.up(3)
            for node in nodes:
                await wait_applied(node, keys)
            await wait_idle(nodes)
            print(f"applied after {time.monotonic() - started:.0f} s\n", flush=True)
            benches = {"full": Bench(folder, nodes)}
            benches["new"] = Bench(folder, await clusters["new"].up(3, base_port=BASE_PORTS["new"]))
            for number in range(rounds):
                small = folder / "small"
                fill(small, Workload("", [FILE_BYTES] * files))
                for bench in benches.values():
                    await asyncio.to_thread(bench.run, "store", 0, "store", "-r", small, "--prefix", f"round-{number}")
                shutil.rmtree(small)
            print(
                f"Upload of {files:,} files of {FILE_BYTES} bytes: medians of {rounds} rounds, {os.cpu_count()} cores\n"
            )
            print("| | wall time | CPU time: command | nodes |\n|---|---|---|---|")
            for title, bench in (("new cluster", benches["new"]), (f"with {keys:,} keys", benches["full"])):
                wall_s, command_s, nodes_s = (
                    statistics.median(getattr(step, field) for step in bench.steps["store"])
                    for field in ("wall_s", "command_s", "nodes_s")
                )
                print(f"| {title} | {wall_s:.1f} s | {command_s:.1f} s | {nodes_s:.1f} s |")
        finally:
            for cluster in clusters.values():
                await cluster.down()


def main() -> None:
    given = [int(word) for word in sys.argv[1:4]]
    keys, files, rounds = (*given, *DEFAULTS[len(given) :])
    asyncio.run(measure(keys, files, rounds))


if __name__ == "__main__":
    main()
