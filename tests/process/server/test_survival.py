"""Nodes are killed, hang, or lose their databases or their majority. The others keep working, and all catch up."""

import asyncio
import contextlib
import os
import signal

import pytest

from dfs_core.client import DfsError
from dfs_core.errors import NodeFailed
from dfs_core.limits import MIB
from dfs_core.local import LocalCluster
from tests.process.helpers import (
    NAMES,
    client_of,
    clients_of,
    content,
    copies_are,
    everywhere,
    keys_of,
    leader_of,
    pid_of,
)
from tests.soak.thrash.nodes import may_read_proc
from tests.soak.thrash.storm import FILLED, REQUIRED_EVENTS, Thrash
from tests.support.autolock import also_with_autolock
from tests.support.waiting import eventually

pytestmark = pytest.mark.xdist_group("survival")

PHOTO = content("photo", 3 * MIB + 17)


@pytest.fixture(autouse=True)
async def three_nodes_run(cluster: LocalCluster) -> None:
    """Wait until all three nodes run, are connected and have `kept`, whatever the previous test did."""
    await cluster.up(3)
    async with await client_of(cluster, "n1") as client:
        if "kept" not in await keys_of(client, "kept"):
            await client.store("kept", PHOTO)
    await copies_are(cluster, "kept", 3)


async def test_with_two_of_three_nodes_down_reads_go_on_and_are_marked_stale(cluster, cli):
    survivor = await leader_of(cluster)
    killed, stopped = (name for name in NAMES if name != survivor)
    await cluster.kill(killed)
    await cluster.stop(stopped)
    for words, out in ((("retrieve", "kept", "-o", "-"), PHOTO), (("ls", "kept"), b"kept\n")):
        got = await asyncio.to_thread(cli.run, *words, node=survivor)
        assert (got.returncode, got.stdout, b"stale" in got.stderr) == (0, out, True)
    async with await client_of(cluster, survivor) as client:
        status = await client.status()
    assert status.health == "AT RISK"
    assert any(killed in reason for reason in status.reasons)
    assert any("'dfs-core recovery force-quorum'" in reason for reason in status.reasons)


@pytest.mark.smoke
@also_with_autolock
async def test_acknowledged_uploads_survive_a_power_cut_of_all_nodes(cluster):
    acknowledged: dict[str, bytes] = {}

    async def store_many(name: str) -> None:
        async with await client_of(cluster, name) as client:
            with contextlib.suppress(DfsError):
                for number in range(10_000):
                    key, data = f"cut/{name}/{number}", content((name, number), 9_000 * (number % 5))
                    await client.store(key, data)
                    acknowledged[key] = data

    async def count() -> int:
        return len(acknowledged)

    pids = [pid_of(cluster, name) for name in NAMES]
    uploads = [asyncio.create_task(store_many(name)) for name in NAMES]
    await eventually(count, lambda found: found >= 30)
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    known = dict(acknowledged)
    for name in NAMES:
        await cluster.kill(name)
    for task in uploads:
        task.cancel()
    await asyncio.gather(*uploads, return_exceptions=True)

    await cluster.up(3)
    async with clients_of(cluster) as clients:
        for client in clients:
            assert known.keys() <= await keys_of(client, "cut/")
        for number, (key, data) in enumerate(known.items()):
            assert await clients[number % 3].retrieve(key) == data


@also_with_autolock
async def test_a_node_killed_while_it_starts_can_be_started(cluster):
    await cluster.stop("n2")
    for _ in range(3):
        starting = asyncio.create_task(cluster.start("n2"))
        node = await eventually(lambda: asyncio.to_thread(cluster.node, "n2"), lambda node: node.pid)
        assert node.pid is not None
        os.kill(node.pid, signal.SIGKILL)
        with contextlib.suppress(NodeFailed):
            await starting
        # The node may already have been ready, and then counts as running until it has exited.
        await eventually(lambda: asyncio.to_thread(cluster.node, "n2"), lambda now, killed=node.pid: now.pid != killed)
    await cluster.start("n2")
    await everywhere(cluster, "kept", PHOTO)


STORM_S = 6.0

SEED = 1


@pytest.mark.timeout(720)
@pytest.mark.model
def test_five_nodes_with_random_faults_lose_nothing_and_recover_by_themselves(tmp_path):
    assert may_read_proc(), "the proxies need Linux's /proc to find the process that opened a connection"
    lacking = set(REQUIRED_EVENTS)
    for seed in range(SEED, SEED + 3):  # whether a fault meets the state that it needs depends on the machine's timing
        log: list[str] = []
        (place := tmp_path / str(seed)).mkdir()
        try:
            thrash = Thrash(place, seed, log.append)
            stats = asyncio.run(thrash.run(STORM_S))
        except BaseException as error:
            error.add_note("\n".join(log))
            raise
        assert stats.acknowledged, "nothing was stored"
        assert stats.s3_answered > 10, stats
        assert stats.happened[FILLED] or not thrash.cluster.may_fill, stats
        lacking &= set(stats.lacks())
        if not lacking:
            break
    assert not lacking, stats
