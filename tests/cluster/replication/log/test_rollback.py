"""A node is rolled back to an older copy of one database, several, its whole data directory, or its disk image.

No acknowledged write may be lost while a node that acknowledged it is reachable, and a node that has forgotten votes or
log entries must not count towards a majority.
"""

import asyncio
import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest

from dfs_core.errors import KeyNotFound, NoMajority
from dfs_core.replication.log import rollback_detection
from tests.cluster.server.recovery.test_disaster import alarms, until_alarm
from tests.soak.simulation.cluster import SimCluster, SimNode
from tests.soak.simulation.rollback import restore_files
from tests.soak.simulation.scenarios import run_scenario, store

DATABASES = ("log", "catalog", "state")
KINDS = {
    "log": ("log",),
    "log and catalog": ("log", "catalog"),
    "all databases": DATABASES,
    "the data directory": ("",),
    "log of a witness": ("witness",),
    "log and state of a witness": ("witness", "state"),
    "the data directory of a witness": ("",),
}
WITH_WITNESS = {"nodes": 2, "witness": True, "copies": 2}


def alive(node: SimNode, other: SimNode) -> bool:
    return other.node_id in node.ready.context.peers.alive()


async def copied_while_stopped(cluster: SimCluster, original: SimNode, copy: Path) -> None:
    """Stop `original`, copy its data directory to `copy`, restart it, and wait until it has reconnected."""
    others = [node for node in cluster.nodes if node is not original and node.running]
    await cluster.stop(original)
    shutil.copytree(original.data_dir, copy)
    await cluster.start(original)
    await cluster.until(lambda: all(alive(node, original) for node in others), "the node is back", 20.0)


async def refused_by(cluster: SimCluster, node: SimNode, others: list[SimNode], why: str) -> None:
    """Assert that `others` refuse `node` and keep working, and that both sides report the reason `why`.

    The refused node must also show advice.
    """
    await until_alarm(node, why)
    assert "dfs-core remove" in await alarms(node)
    for other in others:
        peers = other.ready.context.peers
        await cluster.until(lambda peers=peers: why in peers.status(node.node_id).error, "they show the reason", 40.0)
        assert not alive(other, node)
    if others:
        await store(cluster, others[0], 1000, 3)
    await node.clock.sleep(5.0)
    assert not any(alive(other, node) for other in others)
    assert node.ready.full.consensus.leader is None, "it neither leads nor follows"


def test_a_node_with_a_rolled_back_disk_is_refused_and_does_not_vote(tmp_path, monkeypatch):
    monkeypatch.setattr(rollback_detection, "stamp_of", lambda _: None)  # a disk image cannot be recognized as a copy

    async def scenario(cluster: SimCluster) -> None:
        first, second, rolled_back = cluster.nodes
        await cluster.stop(rolled_back)
        shutil.copytree(rolled_back.data_dir, tmp_path / "copy")
        await cluster.start(rolled_back)
        await store(cluster, first, 0, 10)
        await cluster.until(lambda: alive(first, rolled_back) and alive(second, rolled_back), "the node is back", 20.0)
        await rolled_back.clock.sleep(3.0)  # wait for a report with its applied index
        await cluster.stop(rolled_back)
        shutil.rmtree(rolled_back.data_dir)
        shutil.copytree(tmp_path / "copy", rolled_back.data_dir)
        await cluster.start(rolled_back)
        await refused_by(cluster, rolled_back, [first, second], "two processes have run as the same node")
        await cluster.stop(rolled_back)
        await cluster.start(rolled_back)  # a new incarnation, but still the old log
        await refused_by(cluster, rolled_back, [first, second], "its log ends at")
        # A node still refuses it after a restart. With one more node down, its vote does not complete a majority.
        await cluster.stop(second)
        await cluster.start(second)
        await second.clock.sleep(3.0)
        assert not alive(second, rolled_back)
        await cluster.stop(second)
        await rolled_back.clock.sleep(10.0)
        assert first.ready.full.consensus.leader is None

    run_scenario(1, tmp_path / "nodes", scenario)


async def commits_after_rollback(
    cluster: SimCluster, copy: Path, names: Sequence[str], *, running: bool = False
) -> bool:
    """Roll back one node, and return whether it then commits a write with a node that missed an acknowledged one.

    `rolled_back` and `current` acknowledge the key "precious" while `lagging` is offline. Then `current` goes offline,
    the files of `rolled_back` that match `names` are restored from a backup, and `lagging` returns.
    """
    rolled_back, current, lagging = roles(cluster)
    await cluster.ask(current, current.ready.store("old", b"old"))
    await cluster.kill(lagging, silently=True)
    if running:  # like a file system snapshot
        shutil.copytree(rolled_back.data_dir, copy)
    else:
        await copied_while_stopped(cluster, rolled_back, copy)
    await cluster.ask(current, current.ready.store("precious", b"precious"))
    await asyncio.sleep(2.0)
    await cluster.kill(rolled_back, silently=True)
    await cluster.kill(current, silently=True)
    restore_files(rolled_back.data_dir, copy, names)
    await cluster.start(rolled_back)
    await cluster.start(lagging)
    await asyncio.sleep(10.0)
    try:
        await cluster.ask(lagging, lagging.ready.store("later", b"later"))
    except NoMajority:
        return False
    return True


def roles(cluster: SimCluster) -> tuple[SimNode, SimNode, SimNode]:
    """Return the node to roll back, the one that stays current, and the one that lags. A witness is the first."""
    one, other, last = cluster.nodes
    return (last, one, other) if last.is_vault else (one, other, last)


async def nothing_is_lost(cluster: SimCluster, copy: Path, names: Sequence[str], running: bool) -> None:
    assert not await commits_after_rollback(cluster, copy, names, running=running)
    _, current, lagging = roles(cluster)
    await cluster.start(current)
    await cluster.until(lambda: lagging.ready.full.consensus.leader is not None, "there is a leader", 60.0)
    for node in (current, lagging):
        assert await cluster.ask(node, node.ready.retrieve("precious")) == b"precious"
    await cluster.ask(current, current.ready.store("later", b"later"))


@pytest.mark.sampled
@pytest.mark.parametrize("running", [False, True], ids=["earlier incarnation", "same incarnation"])
@pytest.mark.parametrize("kind", KINDS)
def test_rolled_back_files_of_one_node_lose_nothing_acknowledged(tmp_path, kind, running):
    async def scenario(cluster: SimCluster) -> None:
        await nothing_is_lost(cluster, tmp_path / "copy", KINDS[kind], running)

    run_scenario(1, tmp_path / "nodes", scenario, **(WITH_WITNESS if "witness" in kind else {}))


async def move_data_dir(cluster: SimCluster) -> None:
    """Stop all nodes, move the first node's data directory to another disk, restart them, and store a file."""
    one = cluster.nodes[0]
    for node in cluster.nodes:
        await cluster.stop(node)
    old = one.data_dir.rename(one.data_dir.with_name("old disk"))
    shutil.copytree(old, one.data_dir)
    for node in cluster.nodes:
        await cluster.start(node)
    await asyncio.sleep(15.0)
    await cluster.ask(one, one.ready.store("later", b"later"))


@pytest.mark.parametrize(("nodes", "intermittent"), [(3, 0), (2, 1), (1, 1)])
def test_a_moved_data_directory_does_not_wait_for_removed_or_intermittent_nodes(tmp_path, nodes, intermittent):
    async def scenario(cluster: SimCluster) -> None:
        one, gone = cluster.nodes[0], cluster.nodes[-1]
        if not intermittent:
            await cluster.ask(one, one.ready.full.admission.remove(gone.node_id))
        await cluster.kill(gone, silently=True)
        cluster.nodes.remove(gone)
        await asyncio.sleep(2.0)
        await move_data_dir(cluster)

    run_scenario(1, tmp_path / "nodes", scenario, nodes=nodes, intermittent=intermittent, copies=nodes)


@pytest.mark.parametrize(
    ("rule", "names", "running"),
    [("StartCounter.why_rolled_back", DATABASES, False), ("stamp_of", ("",), True)],
    ids=["records in other files", "copied data directories"],
)
def test_without_each_rollback_check_a_majority_loses_an_acknowledged_write(
    tmp_path, monkeypatch, rule, names, running
):
    """This also happens with a disk image, which no rule detects. The up-to-date node then keeps its own data."""
    monkeypatch.setattr(f"{rollback_detection.__name__}.{rule}", lambda *_: None)

    async def scenario(cluster: SimCluster) -> None:
        assert await commits_after_rollback(cluster, tmp_path / "copy", names, running=running)
        _, current, lagging = roles(cluster)
        with pytest.raises(KeyNotFound):
            await cluster.ask(lagging, lagging.ready.retrieve("precious"))
        await cluster.start(current)
        await asyncio.sleep(15.0)
        assert "on only some of the nodes" in await alarms(current)
        if running:  # the logs have different terms at one index, so this node cannot follow the leader
            assert "Two histories" in current.ready.health.reasons[0]
        assert await cluster.ask(current, current.ready.retrieve("precious")) == b"precious"
        for node in cluster.nodes:
            await cluster.stop(node)
        await cluster.start(current)
        await asyncio.sleep(3.0)
        assert "on only some of the nodes" in await alarms(current), "the alarm survives a restart"

    run_scenario(1, tmp_path / "nodes", scenario)
