"""Concurrent requests, large files and slow clients: results are correct, nothing blocks, and memory is bounded."""

import asyncio
import filecmp
import os
import secrets
import subprocess
import sys
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from dfs_core.encoding.control_messages import RetrieveFile, StoreFile
from dfs_core.limits import (
    DOWNLOADS_HELD_BYTES,
    DOWNLOADS_WORKING_BYTES,
    MIB,
    UPLOADS_HELD_BYTES,
    UPLOADS_WORKING_BYTES,
)
from dfs_core.local import LocalCluster
from dfs_core.transport.link import connect_local
from tests.process.helpers import NAMES, client_of, clients_of, content, everywhere, keys_of, pid_of, running

pytestmark = pytest.mark.xdist_group("concurrency")


async def test_concurrent_uploads_to_one_key_make_separate_versions_and_all_nodes_agree(cluster):
    for size in (1000, 2 * MIB):
        key = f"contested/{size}"
        contents = {name: content((key, name), size) for name in NAMES}
        async with clients_of(cluster) as clients:
            stored = await asyncio.gather(
                *(client.store(key, data) for client, data in zip(clients, contents.values(), strict=True))
            )
            versions = {outcome.version: data for outcome, data in zip(stored, contents.values(), strict=True)}
            assert len(versions) == 3
            for client in clients:
                detail = await client.stat(key)
                assert [entry.version for entry in detail.history] == sorted(versions, reverse=True)
                assert detail.entry.version == max(versions)
                for version, data in versions.items():
                    assert await client.retrieve(key, version=version) == data
        await everywhere(cluster, key, versions[max(versions)])


def memory_peaks(cluster: LocalCluster) -> dict[str, int]:
    """Return the peak resident memory of each running node since its start, in bytes. Linux only."""
    statuses = {name: Path(f"/proc/{pid_of(cluster, name)}/status").read_text() for name in running(cluster)}
    return {name: int(text.partition("VmHWM:")[2].split()[0]) * 1024 for name, text in statuses.items()}


async def test_stalled_clients_do_not_block_others(make_cluster):
    """One node has many uploads that stop sending, and many downloads that are never read."""
    clients = 60  # their buffers would fill each budget twice or more
    cluster = await asyncio.to_thread(make_cluster)  # its peak would hide those of later tests
    idle = memory_peaks(cluster)["n1"]
    data = content("not read", 40 * MIB)
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(await client_of(cluster, "n1"))
        await client.store("stall/read", data)
        for number in range(clients):
            link = await connect_local(cluster.node("n1").control)
            stack.push_async_callback(link.close)
            request = StoreFile(f"stall/{number}", secrets.token_bytes(16), 40 * MIB, 0, 0)
            storing = await link.open(request, timeout_s=60)
            await storing.send(memoryview(data)[: 4 * MIB - 5])  # the worst case: an almost full buffer
            retrieving = await link.open(RetrieveFile("stall/read"), timeout_s=60)
            await retrieving.reply(timeout_s=60)
        other = content("passes them", 30 * MIB)
        await client.store("stall/passes", other)
        assert await client.retrieve("stall/passes") == other
        assert await client.retrieve("stall/read") == data
    budgets = UPLOADS_HELD_BYTES + UPLOADS_WORKING_BYTES + DOWNLOADS_HELD_BYTES + DOWNLOADS_WORKING_BYTES
    transfers = 2 * clients
    assert memory_peaks(cluster)["n1"] - idle < budgets + transfers * MIB
    async with await client_of(cluster, "n1") as client:
        assert await keys_of(client, "stall/") == {"stall/read", "stall/passes"}


MEMORY_MAX = 300 * MIB


# Measure from a small intermediate process: a child's memory before its exec counts towards its peak, and pytest is
# large.
_PEAK = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], stdout=subprocess.DEVNULL, check=True)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
"""


def peak_of(command: list[str], environment: dict[str, str]) -> int:
    """Run a command that must succeed, and return its peak resident memory in bytes."""
    done = subprocess.run([sys.executable, "-c", _PEAK, *command], env=environment, stdout=subprocess.PIPE, check=True)
    return int(done.stdout) * 1024


def test_memory_of_nodes_and_clients_is_bounded_and_does_not_grow_with_the_file(cluster, cli, tmp_path):
    peaks: list[dict[str, int]] = []
    for size in (40 * MIB, 200 * MIB):
        source, target = tmp_path / f"{size}", tmp_path / f"{size}.back"
        source.write_bytes(os.urandom(size))
        storing = peak_of(cli.command("store", source, "--key", f"large/{size}", node="n1"), cli.environment)
        retrieving = peak_of(cli.command("retrieve", f"large/{size}", "-o", target, node="n2"), cli.environment)
        assert filecmp.cmp(source, target, shallow=False)
        peaks.append({**memory_peaks(cluster), "storing": storing, "retrieving": retrieving})
        source.unlink()
        target.unlink()
    smaller, larger = peaks
    for who, peak in larger.items():
        assert peak < MEMORY_MAX, f"{who}: {peaks}"
        # How much of its window of 48 MiB an upload fills depends on the speed of the other nodes.
        assert peak < smaller[who] + 80 * MIB, f"{who} grew with the file: {peaks}"
