"""Disaster recovery: lost full nodes and vaults, forced quorums and power cuts."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

import pytest

from dfs_core.catalog.log import LogStore
from dfs_core.encoding.commands import Condemn, Remove, SetMember, SetPresence, SetSetting
from dfs_core.errors import InvalidInput, StoreError
from dfs_core.replication.log.voters import VoterManager
from dfs_core.replication.workers import snapshot_base
from dfs_core.server.quorum_recovery.force_quorum import NEXT_LOG_NAME, force_quorum
from tests.ablations import with_and_without_rule
from tests.cluster.replication.workers.test_repair import all_are, all_chunks_placed
from tests.soak.simulation.cluster import SimCluster, SimNode
from tests.soak.simulation.scenarios import run_scenario
from tests.soak.simulation.simulation import restore_from, snapshot_catalog, storing_vaults
from tests.support.autolock import also_with_encrypted_nodes
from tests.support.raw_search import files_with

FILES = {f"file {size}": Random(size).randbytes(size) for size in (0, 1, 4_096, 4_097, 70_000, 300_000, 1_000_000)}


def simulated(folder: Path, work: Callable[[SimCluster], Awaitable[None]], *, vaults: int, copies: int = 3) -> None:
    async def main(cluster: SimCluster) -> None:
        await store(cluster, FILES)
        await work(cluster)

    run_scenario(11, folder, main, vaults=vaults, copies=copies)


async def store(cluster: SimCluster, files: dict[str, bytes]) -> None:
    first = cluster.nodes[0]
    for key, content in files.items():
        await cluster.ask(first, first.ready.store(key, content))


async def check_restorable(cluster: SimCluster, files: set[str]) -> None:
    """Check that the vaults restore `files`. If there are several vaults, check it without each one in turn."""
    await snapshot_catalog(cluster)
    await cluster.until(
        lambda: all_are(cluster, "HEALTHY") and all_chunks_placed(cluster), "all copies are there", 180.0
    )
    vaults = storing_vaults(cluster)
    assert vaults
    for lost in vaults if len(vaults) > 1 else [None]:
        assert set(await restore_from(cluster, [each for each in vaults if each is not lost])) == files


@also_with_encrypted_nodes
def test_all_vaults_but_one_restore_everything_after_changes_of_vaults_zones_and_secret(tmp_path):
    async def work(cluster: SimCluster) -> None:
        first = cluster.nodes[0]
        await cluster.admit(cluster.invite(first, "vault"))
        await check_restorable(cluster, set(FILES))
        await cluster.admit(cluster.invite(first, "vault"))
        consensus = first.ready.full.consensus
        for node, zone in zip(cluster.nodes, ("a", "b", "a", "b", "b"), strict=True):
            command = SetMember(cluster.random.randbytes(16), node.node_id.digest, zone=zone)
            await cluster.ask(first, consensus.propose(command))
        await cluster.ask(first, first.ready.full.recovery.rotation.rotate())
        await store(cluster, {"later": b"after the rotation" * 10_000})
        await check_restorable(cluster, {*FILES, "later"})
        gone = cluster.nodes[-1]
        out = SetSetting(cluster.random.randbytes(16), "out_ms", 2_000)
        await cluster.ask(first, consensus.propose(out))
        await cluster.kill(gone, silently=True)
        await cluster.until(
            lambda: len(storing_vaults(cluster)) == 1 and all_are(cluster, "HEALTHY"), "copies are replaced", 180.0
        )
        cluster.nodes.remove(gone)
        await check_restorable(cluster, {*FILES, "later"})

    simulated(tmp_path, work, vaults=0)


def test_vaults_with_too_little_space_for_two_copies_keep_one_of_everything(tmp_path):
    async def work(cluster: SimCluster) -> None:
        await check_restorable(cluster, set(FILES))
        first, vaults = cluster.nodes[0], storing_vaults(cluster)
        catalog = first.ready.full.catalog
        stored = catalog.counts().chunk_bytes
        for node in vaults:
            command = SetMember(cluster.random.randbytes(16), node.node_id.digest, capacity=stored * 3 // 4)
            await cluster.ask(first, first.ready.full.consensus.propose(command))
        await cluster.until(
            lambda: catalog.layout().vault_copies == 1 and all_chunks_placed(cluster), "vaults keep one copy", 180.0
        )
        assert set(await restore_from(cluster, vaults)) == set(FILES)

    simulated(tmp_path, work, vaults=2)


async def set_witness(cluster: SimCluster, vault: SimNode, votes: bool) -> None:
    """Make `vault` a witness or not, as `dfs-core layout set` does, and wait until the voters have changed."""
    first = cluster.nodes[0]
    mark = SetPresence(cluster.random.randbytes(16), vault.node_id.digest, 0, witness=votes)
    await cluster.ask(first, first.ready.full.consensus.propose(mark))
    await cluster.until(lambda: (vault.node_id in first.ready.voters) == votes, "the voters have changed", 20.0)


async def alarms(node: SimNode) -> str:
    return " | ".join((await node.ready.status()).alarms)


async def until_alarm(node: SimNode, what: str) -> None:
    for _ in range(150):
        if what in await alarms(node):
            return
        await node.clock.sleep(0.2)
    raise AssertionError(await alarms(node))


@also_with_encrypted_nodes
def test_a_forced_survivor_keeps_acknowledged_data_and_refuses_the_old_side(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        survivor, second, third, vault = cluster.nodes
        contents = {f"key {number}": b"%d" % number * 5000 for number in range(8)}
        for key, data in contents.items():
            await cluster.ask(survivor, survivor.ready.store(key, data))
        # The vault holds one of the three copies, so the survivor need not have every chunk.
        await cluster.until(lambda: len(survivor.stored | vault.stored) == len(contents), "a copy survives", 10.0)
        index = survivor.ready.full.consensus.last_index
        for node in (second, third, survivor):
            await cluster.kill(node, silently=False)
        plan = await cluster.force_quorum(survivor, [second, third])
        assert (plan.generation, plan.survivors) == (1, ())
        assert plan.index >= index, "entries that only its log has are committed"
        with pytest.raises(InvalidInput, match="only voter: there is nothing to force"):
            await cluster.force_quorum(survivor, [])
        await cluster.start(survivor)
        await cluster.until(lambda: survivor.ready.full.consensus.leader == survivor.node_id, "it leads", 10.0)
        later = await cluster.ask(survivor, survivor.ready.store("later", b"x" * 5000))
        (lost, _) = survivor.ready.full.catalog.counts().lost
        assert (lost.kept, lost.last) == (len(contents), later.version - 1), "it skips numbers of lost nodes"
        # GC is paused until an operator lifts the pause.
        assert "'dfs-core recovery lift' resumes deleting" in await alarms(survivor)
        condemn = Condemn(cluster.random.randbytes(16), b"a" * 32, [4096])
        assert (await cluster.ask(survivor, survivor.ready.full.consensus.propose(condemn))).reason == "held"
        # The vault learns of the new generation and follows it.
        context = vault.ready.context
        await cluster.until(lambda: context.members.known.generation == 1, "the vault follows", 20.0)
        await cluster.until(lambda: survivor.node_id in context.peers.alive(), "it has a link", 20.0)
        for key, data in contents.items():
            assert await cluster.ask(survivor, survivor.ready.retrieve(key)) == data
        # The old side returns. It has a majority of its own voters but is refused.
        await cluster.start(second)
        await cluster.start(third)
        for node in (second, third):
            await until_alarm(node, "a forced recovery went on without it as generation 1")
            await until_alarm(node, "'dfs-core recovery rejoin INVITATION'")
            assert "a forced recovery went on without it" in await node.ready.expelled()  # its process then exits
            assert not {survivor.node_id, vault.node_id} & node.ready.context.peers.alive()
        for node in (survivor, vault):
            assert not {second.node_id, third.node_id} & node.ready.context.peers.alive()
        assert await cluster.ask(survivor, survivor.ready.retrieve("later")) == b"x" * 5000
        cluster.check_failures()

    run_scenario(1, tmp_path, scenario, vaults=1)


def test_a_witness_stays_a_member_of_the_forced_generation_with_its_chunks_and_votes_again(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        survivor, second, vault = cluster.nodes
        await set_witness(cluster, vault, votes=True)
        await cluster.ask(survivor, survivor.ready.store("key", b"x" * 5000))
        await cluster.until(lambda: bool(vault.stored), "it has a copy", 20.0)
        for node in (second, vault, survivor):
            await cluster.kill(node, silently=False)
        with pytest.raises(InvalidInput, match="start it and this node, and nothing is lost"):
            await cluster.force_quorum(survivor, [second])
        plan = await cluster.force_quorum(survivor, [second, vault])
        assert (plan.lost, plan.witnesses) == ((second.node_id,), (vault.node_id,))
        cluster.nodes.remove(second)
        survivor.lose_disk()
        await cluster.start(survivor)
        await cluster.start(vault)
        await cluster.until(lambda: survivor.ready.context.peers.alive() == {vault.node_id}, "the vault follows", 20.0)
        assert await cluster.ask(survivor, survivor.ready.retrieve("key")) == b"x" * 5000
        await cluster.join()
        await cluster.until(lambda: vault.node_id in survivor.ready.voters, "it votes again", 60.0)
        newcomer = cluster.nodes[-1]
        assert newcomer.ready.full.catalog.generation().number == 1
        await cluster.ask(newcomer, newcomer.ready.store("after the change of the voters", b""))
        await cluster.kill(survivor, silently=True)
        await cluster.until(lambda: newcomer.ready.full.consensus.leads, "two of three elect a leader", 20.0)
        await cluster.ask(newcomer, newcomer.ready.store("later", b"x" * 5000))

    run_scenario(6, tmp_path, scenario, vaults=1, nodes=2)


@also_with_encrypted_nodes
def test_a_single_voter_that_lost_its_log_can_be_forced_to_continue_without_a_lost_laptop(tmp_path):
    async def work(cluster: SimCluster) -> None:
        one, laptop = cluster.nodes
        await cluster.ask(one, one.ready.store("key", b"1"))
        await cluster.kill(laptop, silently=True)
        await cluster.stop(one)
        for file in one.data_dir.glob("log.sqlite*"):
            file.unlink()
        await cluster.start(one)
        await asyncio.sleep(30.0)
        assert one.ready.full.consensus.awaited_voters() == [laptop.node_id], "only the laptop may have what is lost"
        await cluster.kill(one, silently=True)
        with pytest.raises(InvalidInput, match="add --last-voter"):
            await cluster.force_quorum(one, [])
        assert (await cluster.force_quorum(one, [], last_voter=True)).silent == (laptop.node_id,)
        cluster.nodes.remove(laptop)
        await cluster.start(one)
        await cluster.until(lambda: one.ready.full.consensus.leads, "it leads", 10.0)
        assert await cluster.ask(one, one.ready.retrieve("key")) == b"1"

    run_scenario(1, tmp_path, work, nodes=1, intermittent=1, copies=1)


def test_forcing_requires_the_complete_list_of_lost_nodes(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        survivor, second, third, vault = cluster.nodes
        await cluster.until(lambda: len(survivor.ready.voters) == 3, "all full nodes vote", 30.0)
        with pytest.raises(StoreError, match="use"):
            await cluster.force_quorum(survivor, [second, third])
        for node in cluster.nodes:
            await cluster.kill(node, silently=False)
        with pytest.raises(InvalidInput, match=f"--destroyed {str(third.node_id)[:12]}$"):
            await cluster.force_quorum(survivor, [second])
        with pytest.raises(InvalidInput, match="does not name another voter"):
            await cluster.force_quorum(survivor, [second, vault])
        with pytest.raises(InvalidInput, match="belongs to a vault node"):
            await cluster.force_quorum(vault, [second])
        for node in cluster.nodes:  # the refused attempts changed nothing
            await cluster.start(node)
        await cluster.ask(survivor, survivor.ready.store("key", b"1"))
        cluster.check_failures()

    run_scenario(5, tmp_path, scenario, vaults=1)


def test_a_vault_that_meets_two_forced_survivors_stops_both(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        first, second, third, _ = cluster.nodes
        for node in (first, second, third):
            await cluster.kill(node, silently=False)
        await cluster.force_quorum(first, [second, third])
        await cluster.force_quorum(second, [first, third])
        await cluster.start(first)
        await cluster.start(second)
        for _ in range(150):
            if first.failure is not None and second.failure is not None:
                break
            await third.clock.sleep(0.2)
        for node in (first, second):
            assert isinstance(node.failure, ExceptionGroup)
            assert "begun twice" in str(node.failure.exceptions[0])
            node.failure = None  # expected; a failure of any other node still fails the test

    run_scenario(3, tmp_path, scenario, vaults=1)


@pytest.mark.parametrize("decided", [False, True])
@also_with_encrypted_nodes
def test_an_interrupted_force_did_nothing_or_is_completed_by_the_next(tmp_path, decided, monkeypatch):
    def cut(*_: object) -> None:
        raise InterruptedError

    async def scenario(cluster: SimCluster) -> None:
        survivor, second, third = cluster.nodes
        await cluster.ask(survivor, survivor.ready.store("key", b"1"))
        for node in (second, third, survivor):
            await cluster.kill(node, silently=False)
        with monkeypatch.context() as patch:
            patch.setattr(
                f"dfs_core.server.quorum_recovery.force_quorum.{'_switch_to_next_log' if decided else 'move_catalog'}",
                cut,
            )
            with pytest.raises(InterruptedError):
                await cluster.force_quorum(survivor, [second, third])
        assert (survivor.data_dir / NEXT_LOG_NAME).exists()
        if decided:
            assert force_quorum(survivor.data_dir, [], agree=lambda plan: False).plan is None
        else:
            await cluster.force_quorum(survivor, [second, third])
        assert not (survivor.data_dir / NEXT_LOG_NAME).exists()
        await cluster.start(survivor)
        await cluster.until(lambda: survivor.ready.full.consensus.leader == survivor.node_id, "it leads", 10.0)
        assert await cluster.ask(survivor, survivor.ready.retrieve("key")) == b"1"

    run_scenario(4, tmp_path, scenario)


CONTENT = Random("cold start").randbytes(200_000)


@also_with_encrypted_nodes
def test_five_nodes_restart_in_any_order_after_a_power_cut(tmp_path):
    async def work(cluster: SimCluster) -> None:
        await cluster.ask(cluster.nodes[0], cluster.nodes[0].ready.store("key", CONTENT))
        rng = Random("order 1")
        order = list(cluster.nodes)
        rng.shuffle(order)
        for node in order:
            await cluster.kill(node, silently=True)
        rng.shuffle(order)
        for node in order:
            await cluster.start(node)
            await node.clock.sleep(rng.choice((0.0, 1.0, 20.0)))
        for node in cluster.nodes:
            await cluster.until(
                lambda node=node: node.ready.full.consensus.leader is not None, "it knows a leader", 30.0
            )
            assert await cluster.ask(node, node.ready.retrieve("key")) == CONTENT
        await cluster.ask(order[-1], order[-1].ready.store("after", CONTENT))
        members = cluster.nodes[0].ready.full.catalog.layout().members
        assert {member.state for member in members} == {"joined"}

    run_scenario(1, tmp_path, work, nodes=5)


@pytest.mark.parametrize("laptops", [0, 1])
@also_with_encrypted_nodes
def test_a_single_voter_rebuilds_its_catalog_from_a_stored_snapshot(tmp_path, laptops, monkeypatch):
    """The start of its log is compacted, and no other node has a catalog that reaches that index."""

    async def work(cluster: SimCluster) -> None:
        node, *others = cluster.nodes
        for laptop in others:
            await cluster.stop(laptop)
        await store(cluster, {**FILES, "purged name": b"x"})
        await cluster.ask(node, node.ready.full.recovery.snapshot_worker.take())  # the base of the next one
        await cluster.ask(node, node.ready.full.consensus.propose(Remove(bytes(16), "purged name", 0, purge=True)))
        await cluster.ask(node, node.ready.full.recovery.snapshot_worker.take())
        await cluster.ask(node, node.ready.store("later", b"in the log only"))
        index = node.ready.full.catalog.snapshots()[-1].taken_at
        await asyncio.sleep(2.0)  # let it save the pointer to the snapshot
        await cluster.kill(node, silently=True)
        log = LogStore(node.data_dir / "log.sqlite")
        log.cut(index)
        log.close()
        for file in node.data_dir.glob("catalog.sqlite*"):
            file.unlink()
        for each in cluster.nodes:
            await cluster.start(each)
        await cluster.until(lambda: node.ready.full.consensus.leads, "the catalog is rebuilt", 60.0)
        for key, content in {**FILES, "later": b"in the log only"}.items():
            assert await cluster.ask(node, node.ready.retrieve(key)) == content
        assert not any(name.startswith("catalog") for name in files_with(node.data_dir, [b"purged name"]))

    monkeypatch.setattr(snapshot_base, "WHOLE_BELOW_BYTES", 0)
    run_scenario(5, tmp_path, work, nodes=1, intermittent=laptops)


@with_and_without_rule
def test_a_replacement_that_joins_at_once_does_not_make_a_dead_learner_a_voter(tmp_path, monkeypatch, has_rule):
    async def work(cluster: SimCluster) -> None:
        first, _, *dead = cluster.nodes
        await asyncio.sleep(1.0)
        for node in dead:
            await cluster.kill(node, silently=True)
        await cluster.join()
        await asyncio.sleep(3.0)
        assert await cluster.ask(first, first.ready.full.consensus.catch_up()) == has_rule

    if not has_rule:
        monkeypatch.setattr(VoterManager, "_outdated_learners", lambda _: set())
    run_scenario(1, tmp_path, work, nodes=4)
