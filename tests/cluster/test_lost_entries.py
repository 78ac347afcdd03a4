"""Voters are restored from backups. No number gets a second meaning, and every node says whom the voters wait for."""

import asyncio
import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest

from dfs_core.encoding.commands import SetMember
from dfs_core.errors import NoMajority
from dfs_core.model import raft
from dfs_core.replication.log import lost_member_lists
from dfs_core.replication.log.number_skip import NumberSkip
from dfs_core.replication.workers.catalog_snapshots import SnapshotWorker
from dfs_core.server.api import status
from tests.simulation.cluster import SimCluster, SimNode
from tests.simulation.rollback import restore_files
from tests.simulation.scenarios import run_scenario

from .test_disaster import alarms

WITH_WITNESS = {"nodes": 2, "witness": True, "copies": 2}


async def store(cluster: SimCluster, node: SimNode, key: str) -> int:
    """Store `key` once `node` has a leader, and return the number of the new version."""
    await cluster.until(lambda: node.ready.full.consensus.leader is not None, "there is a leader", 60.0)
    await asyncio.sleep(3.0)  # a witness passes the leadership on, and the nodes save each other's reports
    await cluster.ask(node, node.ready.store(key, key.encode()))
    return node.ready.full.catalog.newest_version()


def back_up(nodes: Sequence[SimNode]) -> None:
    for node in nodes:
        shutil.copytree(node.data_dir, backup_of(node))


def backup_of(node: SimNode) -> Path:
    return node.data_dir.with_name(f"backup {node.number}")


async def restore(cluster: SimCluster, nodes: Sequence[SimNode], offline: Sequence[SimNode] = ()) -> None:
    """Cut the power of all nodes, restore the databases of `nodes`, and start all nodes but those in `offline`."""
    for node in cluster.nodes:
        await cluster.kill(node, silently=True)
    for node in nodes:
        restore_files(node.data_dir, backup_of(node), [""])
    for node in cluster.nodes:
        if node not in offline:
            await cluster.start(node)


async def lost_and_next_number(cluster: SimCluster, restored: int) -> tuple[int, int]:
    """Return the number of a version that only the first `restored` nodes knew, and the next one after their restore.

    Intermittent nodes stay offline. A witness keeps an entry that the full nodes lose, so that it has to lead.
    """
    nodes, one = cluster.nodes[:restored], cluster.nodes[0]
    await store(cluster, one, "old")
    back_up(nodes)
    if cluster.nodes[-1].is_vault:
        await cluster.ask(one, one.ready.full.consensus.settle(b"t" * 16, b"c" * 16))
        await asyncio.sleep(1.0)
    others = cluster.nodes[restored:]
    for node in others:
        await cluster.kill(node, silently=True)
    lost = await store(cluster, one, "lost")
    await restore(cluster, nodes, [node for node in others if node.node_id not in one.ready.voters])
    return lost, await store(cluster, one, "new")


CLUSTERS = {
    "the only node": (1, {"nodes": 1, "copies": 1}),
    "the only voter": (1, {"nodes": 1, "intermittent": 1, "copies": 1}),
    "both of two": (2, {"nodes": 2, "copies": 2}),
    "two of three": (2, {}),
    "both full nodes beside a witness": (2, WITH_WITNESS),
}


@pytest.mark.parametrize("kind", CLUSTERS)
def test_version_numbers_jump_if_a_majority_of_the_voters_was_restored(tmp_path, kind):
    restored, options = CLUSTERS[kind]

    async def scenario(cluster: SimCluster) -> None:
        one = cluster.nodes[0]
        lost, new = await lost_and_next_number(cluster, restored)
        gap, _ = (await one.ready.status()).versions_lost
        assert gap.first <= lost <= gap.last < new
        assert ("recovery lift" in await alarms(one)) == (len(cluster.nodes) > 1), "others may have the lost files"

    run_scenario(1, tmp_path, scenario, **options)


@pytest.mark.parametrize(
    ("kind", "owner", "rule", "replacement"),
    [
        ("two of three", raft.Raft, "_majority_is_incomplete", lambda _: False),
        ("both full nodes beside a witness", raft, "LOSS_MARK", b""),
        ("the only voter", NumberSkip, "run", lambda _: asyncio.sleep(0)),
    ],
)
def test_without_each_rule_a_version_number_is_used_twice(tmp_path, monkeypatch, kind, owner, rule, replacement):
    monkeypatch.setattr(owner, rule, replacement)
    restored, options = CLUSTERS[kind]
    lost, new = run_scenario(1, tmp_path, lambda cluster: lost_and_next_number(cluster, restored), **options)
    assert new == lost


@pytest.mark.parametrize(("restored", "nodes", "level"), [(1, 3, 8), (1, 2, 8), (2, 2, 7)])
def test_nothing_jumps_if_a_minority_was_restored_or_a_full_node_is_too_old(
    tmp_path, monkeypatch, restored, nodes, level
):
    monkeypatch.setattr(status, "FEATURE_LEVEL", level)

    async def scenario(cluster: SimCluster) -> None:
        one = cluster.nodes[0]
        old = await store(cluster, one, "old")
        back_up(cluster.nodes[:restored])
        await restore(cluster, cluster.nodes[:restored])
        assert await store(cluster, one, "new") == old + 1
        assert one.ready.full.catalog.level() == 0

    run_scenario(1, tmp_path, scenario, nodes=nodes, copies=nodes)


@pytest.mark.parametrize("has_rules", [True, False], ids=["with the rules", "without them"])
def test_a_vault_prefers_the_snapshots_and_members_from_after_a_rollback(tmp_path, monkeypatch, has_rules):
    if not has_rules:
        monkeypatch.setattr(SnapshotWorker, "_highest_known", lambda _: 0)
        monkeypatch.setattr(lost_member_lists, "ENTRIES_MAX", 0)

    async def scenario(cluster: SimCluster) -> None:
        one, vault = cluster.nodes
        await store(cluster, one, "old")
        back_up([one])
        for _ in range(3):
            await cluster.ask(one, one.ready.full.recovery.snapshot_worker.take())
        await cluster.ask(one, one.ready.full.consensus.propose(SetMember(b"i" * 16, one.node_id.digest, zone="lost")))
        await asyncio.sleep(3.0)
        await restore(cluster, [one])
        await asyncio.sleep(30.0)
        newest = one.ready.full.catalog.snapshots()[-1]
        assert (vault.ready.pointers.pointers[-1].root.digest == newest.root) == has_rules
        assert (vault.ready.context.members.layout == one.ready.context.members.layout) == has_rules

    run_scenario(1, tmp_path, scenario, nodes=1, vaults=1, copies=2)


@pytest.mark.parametrize(
    ("restored", "options"), [(1, {"vaults": 1, "intermittent": 1}), (2, {})], ids=["one waits", "both wait"]
)
def test_every_node_names_the_awaited_voter_and_the_way_out(tmp_path, restored, options):
    async def scenario(cluster: SimCluster) -> None:
        one, two, dead = cluster.nodes[:3]
        await store(cluster, one, "old")
        back_up(cluster.nodes[:restored])
        await restore(cluster, cluster.nodes[:restored], [dead])
        await asyncio.sleep(15.0)
        with pytest.raises(NoMajority) as refused:
            await cluster.ask(two, two.ready.store("new", b"new"))
        assert f"can reach {dead.node_id.short}" in str(refused.value)
        reasons = {node.ready.health.reasons[0] for node in cluster.nodes if node is not dead}
        assert reasons == {two.ready.in_text(str(refused.value))}
        options = f"--destroyed {dead.node_id.short}{' --last-voter' * (restored == 2)}"
        assert f"force-quorum {options}' there" in str(refused.value)

    run_scenario(1, tmp_path, scenario, **options)
