"""A rejected node stays rejected, a clone never displaces its original, and a node that rejoins keeps its chunks."""

import asyncio
from pathlib import Path
from random import Random

import pytest

from dfs_core.errors import Expelled
from dfs_core.replication.files.version_operations import KeyRemover
from dfs_core.replication.log import rollback_detection
from dfs_core.server import node as node_module
from dfs_core.server.members.peer_screening import PeerScreening
from dfs_core.store.data_dir import DataDir
from tests.ablations import with_and_without_rule
from tests.cluster.replication.log.test_rollback import alive, copied_while_stopped
from tests.soak.simulation.cluster import SimCluster, SimNode
from tests.soak.simulation.scenarios import run_scenario


async def survives_clone(cluster: SimCluster, copy: Path) -> SimNode | None:
    """Start a clone of the last node repeatedly. Return the running clone, or None if it displaced the original."""
    *others, original = cluster.nodes
    await copied_while_stopped(cluster, original, copy)
    clone = cluster.clone(original, copy, 9)
    for running_s in (0.5, 0.5, 2.0, 0.5):  # each start increments the incarnation, and none lasts until it is marked
        await cluster.start(clone)
        await asyncio.sleep(running_s)
        await cluster.stop(clone)
    await cluster.stop(others[0])
    await cluster.start(clone)
    await cluster.start(others[0])
    await asyncio.sleep(20.0)
    return clone if all(alive(original, other) for other in others) else None


@pytest.mark.parametrize("kind", ["full node", "vault", "disk image"])
def test_a_clone_never_displaces_its_running_original_and_never_starts_again(tmp_path, monkeypatch, kind):
    if kind == "disk image":
        monkeypatch.setattr(rollback_detection, "stamp_of", lambda _: None)

    async def scenario(cluster: SimCluster) -> None:
        clone = await survives_clone(cluster, tmp_path / "copy")
        assert clone is not None
        assert "still running as the same node" in await cluster.ask(clone, clone.ready.expelled())
        await cluster.stop(clone)
        with pytest.raises(Expelled, match=f"recovery rejoin INVITATION --data-dir {clone.data_dir}"):
            DataDir.open(clone.data_dir)
        assert cluster.nodes[0].ready.health.state == "HEALTHY"

    run_scenario(3, tmp_path / "nodes", scenario, **({"nodes": 2, "vaults": 1} if kind == "vault" else {}))


@pytest.mark.ablation
def test_without_screening_a_clone_displaces_its_original(tmp_path, monkeypatch):
    monkeypatch.setattr(PeerScreening, "_refuse_newcomer", lambda *_: "")

    async def scenario(cluster: SimCluster) -> None:
        assert await survives_clone(cluster, tmp_path / "copy") is None

    run_scenario(3, tmp_path / "nodes", scenario)


@with_and_without_rule
def test_only_the_mark_keeps_an_outdated_copy_from_displacing_a_stopped_original(tmp_path, monkeypatch, has_rule):
    if not has_rule:
        monkeypatch.setattr(node_module, "mark_rejected", lambda *_: None)

    async def scenario(cluster: SimCluster) -> None:
        first, second, original = cluster.nodes
        await copied_while_stopped(cluster, original, tmp_path / "copy")
        await cluster.stop(original)
        copy = cluster.clone(original, tmp_path / "copy", 9)
        await cluster.start(copy)
        await cluster.ask(copy, copy.ready.expelled())
        await cluster.stop(copy)
        for node in (first, second):  # they remember it too
            await cluster.stop(node)
            await cluster.start(node)
        await cluster.until(lambda: "is rejected" in str(first.ready.health.reasons), "health names it", 30.0)
        assert "start it" not in str(first.ready.health.reasons)
        await cluster.start(copy)
        assert isinstance(copy.failure, Expelled) == has_rule
        copy.failure = None
        await asyncio.sleep(5.0)
        await cluster.start(original)
        await asyncio.sleep(15.0)
        assert alive(original, first) == has_rule
        assert not has_rule or first.ready.health.reasons == []

    run_scenario(1, tmp_path / "nodes", scenario)


@pytest.mark.parametrize("vaults", [0, 1], ids=["full node", "vault"])
def test_a_removed_node_rejoins_with_the_last_copies_although_they_were_once_condemned(tmp_path, vaults):
    files = {f"file {number}": Random(number).randbytes(150_000) for number in range(6)}

    async def scenario(cluster: SimCluster) -> None:
        first, last = cluster.nodes[0], cluster.nodes[-1]
        await cluster.pause_worker("snapshot")
        for _ in range(2):  # the same chunks: stored, deleted, and stored again
            for key, data in files.items():
                await cluster.ask(first, first.ready.store(key, data))
            if not first.ready.chunk_service.fence.up_to:
                full = first.ready.full
                await cluster.ask(first, KeyRemover(full.context, full.writer).remove(list(files), purge=True))
                await cluster.until(lambda: not any(node.stored for node in cluster.nodes), "all is deleted", 120.0)
        await asyncio.sleep(5.0)
        await cluster.ask(first, first.ready.full.admission.remove(last.node_id))
        await cluster.ask(last, last.ready.expelled())
        await cluster.stop(last)
        for node in cluster.nodes[:-1]:  # only the removed node has these chunks now
            await cluster.stop(node)
            for address in last.stored:
                node.store.chunks.pop(address, None)
            await cluster.start(node)
        await cluster.until(lambda: first.ready.health.state == "LOST", "files are lost", 60.0)
        await cluster.rejoin(last, first)
        await cluster.until(lambda: first.ready.health.state == "HEALTHY", "repair has placed the copies", 120.0)
        await cluster.kill(last, silently=False)
        for key, data in files.items():
            assert await cluster.ask(first, first.ready.retrieve(key)) == data

    run_scenario(
        2, tmp_path / "nodes", scenario, nodes=3 - vaults, vaults=vaults, copies=2, settings={"grace_ms": 1000}
    )
