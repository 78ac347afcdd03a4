"""Voters are restored from backups. No number gets a second meaning, and every node says whom the voters wait for."""

import asyncio
import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest

from dfs_core.encoding.commands import SetMember
from dfs_core.errors import NoMajority
from dfs_core.model.consensus import raft
from dfs_core.model.members import incarnation
from dfs_core.replication.log import lost_member_lists, rollback_detection, snapshots
from dfs_core.replication.workers.catalog_snapshots import SnapshotWorker
from dfs_core.server.maintenance.catalog_check import CatalogComparison
from tests.ablations import with_and_without_rule
from tests.cluster.server.recovery.test_disaster import alarms
from tests.soak.simulation.cluster import SimCluster, SimNode
from tests.soak.simulation.rollback import restore_files
from tests.soak.simulation.scenarios import run_scenario
from tests.soak.simulation.scenarios import store as store_keys

WITH_WITNESS = {"nodes": 2, "witness": True, "copies": 2}


async def store(cluster: SimCluster, node: SimNode, key: str) -> int:
    """Store `key` once `node` has a leader, and return the number of the new version."""
    await cluster.until(lambda: node.ready.full.consensus.leader is not None, "there is a leader", 60.0)
    await asyncio.sleep(3.0)  # a witness passes the leadership on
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
    ],
)
@pytest.mark.ablation
def test_without_each_rule_a_version_number_is_used_twice(tmp_path, monkeypatch, kind, owner, rule, replacement):
    monkeypatch.setattr(owner, rule, replacement)
    restored, options = CLUSTERS[kind]
    lost, new = run_scenario(1, tmp_path, lambda cluster: lost_and_next_number(cluster, restored), **options)
    assert new == lost


@pytest.mark.parametrize(("restored", "nodes"), [(1, 3), (1, 2)])
def test_nothing_jumps_if_a_minority_was_restored(tmp_path, restored, nodes):
    async def scenario(cluster: SimCluster) -> None:
        one = cluster.nodes[0]
        old = await store(cluster, one, "old")
        back_up(cluster.nodes[:restored])
        await restore(cluster, cluster.nodes[:restored])
        assert await store(cluster, one, "new") == old + 1

    run_scenario(1, tmp_path, scenario, nodes=nodes, copies=nodes)


@with_and_without_rule
def test_a_vault_prefers_the_snapshots_and_members_from_after_a_rollback(tmp_path, monkeypatch, has_rule):
    if not has_rule:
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
        assert (vault.ready.pointers.pointers[-1].root.digest == newest.root) == has_rule
        assert (vault.ready.context.members.layout == one.ready.context.members.layout) == has_rule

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


def test_a_refused_voter_first_advises_to_start_the_offline_one(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        one, two, offline = cluster.nodes
        await store(cluster, one, "old")
        back_up([one])
        for _ in range(2):  # the others remember these starts
            await cluster.kill(one, silently=False)
            await cluster.start(one)
            await store(cluster, one, "newer")
        back_up([two])
        await store(cluster, one, "newest")
        await asyncio.sleep(2.0)  # until the third node has it too
        await restore(cluster, [one, two], [offline])
        why = one.ready.full.consensus.why_unavailable
        await cluster.until(lambda: "is outdated" in str(why()), "the node is refused", 60.0)
        assert f"→ first start {offline.node_id.short}," in str(why())
        await cluster.start(offline)
        await cluster.kill(two, silently=False)
        assert (await cluster.force_quorum(two, [one], last_voter=True)).source == offline.node_id

    run_scenario(1, tmp_path, scenario)


@with_and_without_rule
def test_a_restored_voter_is_not_rejected_when_it_restarts_with_a_log_that_is_still_shorter(
    tmp_path, monkeypatch, has_rule
):
    if not has_rule:
        monkeypatch.setattr(incarnation, "_has_noticed_loss", lambda *_: False)

    async def scenario(cluster: SimCluster) -> None:
        one, vault = cluster.nodes
        back_up([one])
        await store_keys(cluster, one, 0, 20)
        await asyncio.sleep(2.0)
        await cluster.kill(one, silently=False)
        restore_files(one.data_dir, backup_of(one), [""])
        for _ in range(2):
            await cluster.kill(one, silently=False)
            await cluster.start(one)
            await asyncio.sleep(4.0)
        assert (vault.node_id in one.ready.context.peers.alive()) == has_rule

    run_scenario(1, tmp_path, scenario, nodes=1, vaults=1, copies=1)


@with_and_without_rule
def test_a_node_that_was_ahead_keeps_its_catalog_when_a_snapshot_replaces_it(tmp_path, monkeypatch, has_rule):
    """The restored voter has compacted the entries that contradict the laptop's."""
    if not has_rule:
        monkeypatch.setattr(snapshots, "keep_if_other_history", lambda *_: None)

    async def scenario(cluster: SimCluster) -> None:
        one, laptop = cluster.nodes
        back_up([one])
        await store(cluster, laptop, "lost")
        await restore(cluster, [one], [laptop])
        await store(cluster, one, "new")
        await store_keys(cluster, one, 0, 20)
        await cluster.until(lambda: one.ready.full.log.first_index > 15, "the log is compacted", 60.0)
        await cluster.start(laptop)
        await cluster.until(lambda: laptop.ready.full.catalog.current("new"), "the laptop follows", 30.0)
        await asyncio.sleep(2.0)
        assert ("knows 1 file that the cluster lost" in await alarms(one)) == has_rule
        assert (laptop.data_dir / "catalog.given-up-1.sqlite").exists() == has_rule

    run_scenario(1, tmp_path, scenario, nodes=1, intermittent=1, copies=1, log_kept_bytes=500)


async def outvote_the_laptop(cluster: SimCluster, *, same_term: bool) -> None:
    """Store five files, roll both voters back, and start the laptop once their new history is as long as its own."""
    one, two, laptop = cluster.nodes
    back_up([one, two])
    if same_term:  # the election after the restore uses the term of this one again
        leader, follower = (one, two) if one.ready.full.consensus.leads else (two, one)
        leader.ready.full.consensus.transfer_leadership(follower.node_id)
        await cluster.until(lambda: follower.ready.full.consensus.leads, "the other voter leads", 10.0)
    await store_keys(cluster, laptop, 100, 5)
    if same_term:  # otherwise the laptop would rebuild the same catalog from its own log
        await cluster.until(lambda: laptop.ready.full.log.first_index > 1, "the log is compacted", 60.0)
    length, term = laptop.ready.full.consensus.applied_index, laptop.ready.full.consensus.term
    await asyncio.sleep(1.5)
    await restore(cluster, [one, two], [laptop])
    await store(cluster, one, "new")
    await store_keys(cluster, one, 0, length - one.ready.full.consensus.applied_index)
    assert (one.ready.full.consensus.term == term) == same_term, "choose another seed"
    await cluster.start(laptop)


@with_and_without_rule
def test_a_node_that_was_ahead_keeps_its_catalog_when_it_is_outvoted(tmp_path, monkeypatch, has_rule):
    """The laptop's digest differs from the two others, but so does its log, so it does not rebuild its catalog."""
    if not has_rule:
        monkeypatch.setattr(CatalogComparison, "_follows_the_leader", lambda _: True)

    async def scenario(cluster: SimCluster) -> None:
        laptop = cluster.nodes[-1]
        await outvote_the_laptop(cluster, same_term=False)
        await asyncio.sleep(30.0)
        catalog = laptop.ready.full.catalog
        assert (catalog.counts().keys == 5 and not catalog.current("new")) == has_rule
        assert ("Two histories" in await alarms(laptop)) == has_rule

    run_scenario(1, tmp_path, scenario, nodes=2, intermittent=1, copies=2)


@with_and_without_rule
def test_an_outvoted_node_keeps_a_copy_of_its_catalog_if_the_logs_seem_to_match(tmp_path, monkeypatch, has_rule):
    """Both histories end with the same index and term, so the laptop sees only that its digest differs."""
    monkeypatch.setattr(rollback_detection, "stamp_of", lambda _: None)  # a disk image cannot be recognized as a copy
    if not has_rule:
        monkeypatch.setattr(CatalogComparison, "_keep_if_intact", lambda _: None)

    async def scenario(cluster: SimCluster) -> None:
        one, _, laptop = cluster.nodes
        await outvote_the_laptop(cluster, same_term=True)
        await cluster.until(lambda: laptop.ready.full.catalog.current("new"), "the laptop follows", 30.0)
        await asyncio.sleep(3.0)
        assert ("knows 5 files that the cluster lost" in await alarms(one)) == has_rule

    run_scenario(1, tmp_path, scenario, nodes=2, intermittent=1, copies=2, log_kept_bytes=500)
