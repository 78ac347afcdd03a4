"""Disaster recovery: lost full nodes and vaults, forced majorities and power cuts."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

import pytest

from dfs_core.catalog.log import LogStore
from dfs_core.encoding.commands import Condemn, SetMember, SetPresence, SetSetting
from dfs_core.errors import InvalidInput, StoreError
from dfs_core.model.layout import LEVEL_INTERMITTENT_NODES
from dfs_core.server.recovery.force_quorum import NEXT_LOG_NAME, Plan, force_quorum
from tests.simulation.cluster import SimCluster, SimNode
from tests.simulation.scenarios import play
from tests.simulation.simulation import come_back, placed_vaults, seal_catalog

from .test_repair import all_are, placed_right

FILES = {f"file {size}": Random(size).randbytes(size) for size in (0, 1, 4_096, 4_097, 70_000, 300_000, 1_000_000)}


def simulated(folder: Path, work: Callable[[SimCluster], Awaitable[None]], *, vaults: int, copies: int = 3) -> None:
    async def main(cluster: SimCluster) -> None:
        await store(cluster, FILES)
        await work(cluster)

    play(11, folder, main, vaults=vaults, copies=copies)


async def store(cluster: SimCluster, files: dict[str, bytes]) -> None:
    first = cluster.nodes[0]
    for key, content in files.items():
        await cluster.ask(first, first.ready.store(key, content))


async def everything_comes_back(cluster: SimCluster, files: set[str]) -> None:
    """Restore from the vaults and, if there are several, from all but one of them."""
    await seal_catalog(cluster)
    await cluster.until(lambda: all_are(cluster, "HEALTHY") and placed_right(cluster), "all copies are there", 180.0)
    vaults = placed_vaults(cluster)
    assert vaults
    for lost in vaults if len(vaults) > 1 else [None]:
        assert set(await come_back(cluster, [each for each in vaults if each is not lost])) == files


def test_all_vaults_but_one_restore_everything_after_changes_of_vaults_zones_and_secret(tmp_path):
    async def work(cluster: SimCluster) -> None:
        first = cluster.nodes[0]
        await cluster.take_in(cluster.invite(first, "vault"))
        await everything_comes_back(cluster, set(FILES))
        await cluster.take_in(cluster.invite(first, "vault"))
        consensus = first.ready.full.consensus
        for place, zone in zip(cluster.nodes, ("a", "b", "a", "b", "b"), strict=True):
            command = SetMember(cluster.random.randbytes(16), place.node_id.digest, zone=zone)
            await cluster.ask(first, consensus.propose(command))
        await cluster.ask(first, first.ready.full.recovery.rotation.rotate())
        await store(cluster, {"later": b"after the rotation" * 10_000})
        await everything_comes_back(cluster, {*FILES, "later"})
        gone = cluster.nodes[-1]
        out = SetSetting(cluster.random.randbytes(16), "out_ms", 2_000)
        await cluster.ask(first, consensus.propose(out))
        await cluster.kill(gone, silently=True)
        await cluster.until(
            lambda: len(placed_vaults(cluster)) == 1 and all_are(cluster, "HEALTHY"), "copies are replaced", 180.0
        )
        cluster.nodes.remove(gone)
        await everything_comes_back(cluster, {*FILES, "later"})

    simulated(tmp_path, work, vaults=0)


def test_vaults_with_too_little_space_for_two_copies_keep_one_of_everything(tmp_path):
    async def work(cluster: SimCluster) -> None:
        await everything_comes_back(cluster, set(FILES))
        first, vaults = cluster.nodes[0], placed_vaults(cluster)
        catalog = first.ready.full.catalog
        stored = catalog.counts().chunk_bytes
        for place in vaults:
            command = SetMember(cluster.random.randbytes(16), place.node_id.digest, capacity=stored * 3 // 4)
            await cluster.ask(first, first.ready.full.consensus.propose(command))
        await cluster.until(lambda: catalog.layout().vault_copies == 1 and placed_right(cluster), "it is one", 180.0)
        assert set(await come_back(cluster, vaults)) == set(FILES)

    simulated(tmp_path, work, vaults=2)


def forced(cluster: SimCluster, survivor: SimNode, lost: list[SimNode]) -> Plan:
    """Force a majority as the command does it, with random numbers of the seed."""
    names = [str(place.node_id)[:12] for place in lost]
    plan = force_quorum(survivor.folder, names, agree=lambda plan: True, token=cluster.random.randbytes).plan
    assert plan is not None
    return plan


async def set_witness(cluster: SimCluster, vault: SimNode, votes: bool) -> None:
    """As 'dfs-core layout set'; returns once the voters are so."""
    first = cluster.nodes[0]
    await cluster.ask(first, first.ready.full.levels.require(LEVEL_INTERMITTENT_NODES))
    mark = SetPresence(cluster.random.randbytes(16), vault.node_id.digest, 0, witness=votes)
    await cluster.ask(first, first.ready.full.consensus.propose(mark))
    await cluster.until(lambda: (vault.node_id in first.ready.voters) == votes, "the voters are so", 20.0)


async def said(place: SimNode) -> str:
    return " | ".join((await place.ready.status()).alarms)


async def says(place: SimNode, what: str) -> None:
    for _ in range(150):
        if what in await said(place):
            return
        await place.clock.sleep(0.2)
    raise AssertionError(await said(place))


def test_a_forced_survivor_keeps_acknowledged_data_and_refuses_the_old_side(tmp_path):
    async def story(cluster: SimCluster) -> None:
        survivor, second, third, vault = cluster.nodes
        contents = {f"key {number}": b"%d" % number * 5000 for number in range(8)}
        for key, data in contents.items():
            await cluster.ask(survivor, survivor.ready.store(key, data))
        index = survivor.ready.full.consensus.last_index
        for place in (second, third, survivor):
            await cluster.kill(place, silently=False)
        plan = forced(cluster, survivor, [second, third])
        assert (plan.generation, plan.followers) == (1, ())
        assert plan.index >= index, "entries that only its log has are committed"
        with pytest.raises(InvalidInput, match="only voter: there is nothing to force"):
            forced(cluster, survivor, [])
        await cluster.start(survivor)
        await cluster.until(lambda: survivor.ready.full.consensus.leader == survivor.node_id, "it leads", 10.0)
        for key, data in contents.items():
            assert await cluster.ask(survivor, survivor.ready.retrieve(key)) == data
        later = await cluster.ask(survivor, survivor.ready.store("later", b"x" * 5000))
        (lost, _) = survivor.ready.full.catalog.counts().lost
        assert (lost.kept, lost.last) == (len(contents), later.version - 1), "no lost node has used this number"
        # Nothing is deleted until an operator says so.
        assert "'dfs-core recovery lift' ends this" in await said(survivor)
        condemn = Condemn(cluster.random.randbytes(16), b"a" * 32, [4096])
        assert (await cluster.ask(survivor, survivor.ready.full.consensus.propose(condemn))).reason == "held"
        # The vault learns of the new generation and follows it.
        there = vault.ready.context
        await cluster.until(lambda: there.members.known.generation == 1, "the vault follows", 20.0)
        await cluster.until(lambda: survivor.node_id in there.peers.alive(), "it has a link", 20.0)
        # The old side returns. It has a majority of its own voters but is refused.
        await cluster.start(second)
        await cluster.start(third)
        for place in (second, third):
            await says(place, "a forced recovery went on without it as generation 1")
            await says(place, "'dfs-core join' into an empty one")
            assert "a forced recovery went on without it" in await place.ready.expelled()  # its process ends
            assert not {survivor.node_id, vault.node_id} & place.ready.context.peers.alive()
        for place in (survivor, vault):
            assert not {second.node_id, third.node_id} & place.ready.context.peers.alive()
        assert await cluster.ask(survivor, survivor.ready.retrieve("later")) == b"x" * 5000
        cluster.check_failures()

    play(1, tmp_path, story, vaults=1)


def test_a_witness_stays_a_member_of_the_forced_generation_with_its_chunks_and_votes_again(tmp_path):
    async def story(cluster: SimCluster) -> None:
        survivor, second, vault = cluster.nodes
        await set_witness(cluster, vault, votes=True)
        await cluster.ask(survivor, survivor.ready.store("key", b"x" * 5000))
        await cluster.until(lambda: bool(vault.stored), "it has a copy", 20.0)
        for place in (second, vault, survivor):
            await cluster.kill(place, silently=False)
        with pytest.raises(InvalidInput, match="start it and this node, and nothing is lost"):
            forced(cluster, survivor, [second])
        plan = forced(cluster, survivor, [second, vault])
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
        await cluster.kill(survivor, silently=True)
        await cluster.until(lambda: newcomer.ready.full.consensus.leads, "two of three go on", 20.0)
        await cluster.ask(newcomer, newcomer.ready.store("later", b"x" * 5000))

    play(6, tmp_path, story, vaults=1, nodes=2)


def test_a_node_that_votes_alone_and_lost_its_log_goes_on_without_a_laptop_that_is_gone(tmp_path):
    async def work(cluster: SimCluster) -> None:
        one, laptop = cluster.nodes
        await cluster.ask(one, one.ready.store("key", b"1"))
        await cluster.kill(laptop, silently=True)
        await cluster.stop(one)
        for file in one.folder.glob("log.sqlite*"):
            file.unlink()
        await cluster.start(one)
        await asyncio.sleep(30.0)
        assert one.ready.full.consensus.awaited_voters() == [laptop.node_id], "only the laptop may have what is lost"
        await cluster.kill(one, silently=True)
        with pytest.raises(InvalidInput, match="add --last-voter"):
            forced(cluster, one, [])
        force_quorum(one.folder, [], agree=lambda plan: plan.followers == (laptop.node_id,), last_voter=True)
        cluster.nodes.remove(laptop)
        await cluster.start(one)
        await cluster.until(lambda: one.ready.full.consensus.leads, "it leads", 10.0)
        assert await cluster.ask(one, one.ready.retrieve("key")) == b"1"

    play(1, tmp_path, work, nodes=1, guests=1, copies=1)


def test_forcing_requires_the_complete_list_of_lost_nodes_and_consent(tmp_path):
    async def story(cluster: SimCluster) -> None:
        survivor, second, third, vault = cluster.nodes
        await cluster.until(lambda: len(survivor.ready.voters) == 3, "all full nodes vote", 30.0)
        with pytest.raises(StoreError, match="use"):
            forced(cluster, survivor, [second, third])
        for place in cluster.nodes:
            await cluster.kill(place, silently=False)
        with pytest.raises(InvalidInput, match=f"--destroyed {str(third.node_id)[:12]}$"):
            forced(cluster, survivor, [second])
        with pytest.raises(InvalidInput, match="does not name another voter"):
            forced(cluster, survivor, [second, vault])
        with pytest.raises(InvalidInput, match="belongs to a vault node"):
            forced(cluster, vault, [second])
        names = [str(second.node_id), str(third.node_id)]
        with pytest.raises(InvalidInput, match="nothing was changed"):
            force_quorum(survivor.folder, names, agree=lambda plan: False)
        for place in cluster.nodes:  # nothing was changed, anywhere
            await cluster.start(place)
        await cluster.ask(survivor, survivor.ready.store("key", b"1"))
        cluster.check_failures()

    play(5, tmp_path, story, vaults=1)


def test_a_vault_that_meets_two_forced_survivors_stops_both(tmp_path):
    async def story(cluster: SimCluster) -> None:
        first, second, third, _ = cluster.nodes
        for place in (first, second, third):
            await cluster.kill(place, silently=False)
        forced(cluster, first, [second, third])
        forced(cluster, second, [first, third])
        await cluster.start(first)
        await cluster.start(second)
        for _ in range(150):
            if first.failure is not None and second.failure is not None:
                break
            await third.clock.sleep(0.2)
        for place in (first, second):
            assert isinstance(place.failure, ExceptionGroup)
            assert "begun twice" in str(place.failure.exceptions[0])
            place.failure = None  # no other may have ended

    play(3, tmp_path, story, vaults=1)


@pytest.mark.parametrize("decided", [False, True])
def test_an_interrupted_force_did_nothing_or_is_completed_by_the_next(tmp_path, decided, monkeypatch):
    def cut(*_: object) -> None:
        raise KeyboardInterrupt

    async def story(cluster: SimCluster) -> None:
        survivor, second, third = cluster.nodes
        await cluster.ask(survivor, survivor.ready.store("key", b"1"))
        for place in (second, third, survivor):
            await cluster.kill(place, silently=False)
        with monkeypatch.context() as patch:
            patch.setattr(f"dfs_core.server.recovery.force_quorum.{'_swap' if decided else 'move_catalog'}", cut)
            with pytest.raises(KeyboardInterrupt):
                forced(cluster, survivor, [second, third])
        assert (survivor.folder / NEXT_LOG_NAME).exists()
        if decided:
            assert force_quorum(survivor.folder, [], agree=lambda plan: False).plan is None
        else:
            forced(cluster, survivor, [second, third])
        assert not (survivor.folder / NEXT_LOG_NAME).exists()
        await cluster.start(survivor)
        await cluster.until(lambda: survivor.ready.full.consensus.leader == survivor.node_id, "it leads", 10.0)
        assert await cluster.ask(survivor, survivor.ready.retrieve("key")) == b"1"

    play(4, tmp_path, story)


CONTENT = Random("cold start").randbytes(200_000)


def test_five_nodes_restart_in_any_order_after_a_power_cut(tmp_path):
    async def work(cluster: SimCluster) -> None:
        await cluster.ask(cluster.nodes[0], cluster.nodes[0].ready.store("key", CONTENT))
        chances = Random("order 1")
        order = list(cluster.nodes)
        chances.shuffle(order)
        for place in order:
            await cluster.kill(place, silently=True)
        chances.shuffle(order)
        for place in order:
            await cluster.start(place)
            await place.clock.sleep(chances.choice((0.0, 1.0, 20.0)))
        for place in cluster.nodes:
            await cluster.until(
                lambda place=place: place.ready.full.consensus.leader is not None, "it knows a leader", 30.0
            )
            assert await cluster.ask(place, place.ready.retrieve("key")) == CONTENT
        await cluster.ask(order[-1], order[-1].ready.store("after", CONTENT))
        members = cluster.nodes[0].ready.full.catalog.layout().members
        assert {member.state for member in members} == {"joined"}

    play(1, tmp_path, work, nodes=5)


@pytest.mark.parametrize("laptops", [0, 1])
def test_a_lone_voter_makes_its_catalog_again_from_a_stored_snapshot(tmp_path, laptops):
    """Its log no longer begins with the first entry, and no other node has the catalog as it was there."""

    async def work(cluster: SimCluster) -> None:
        place, *asleep = cluster.nodes
        for laptop in asleep:
            await cluster.stop(laptop)
        await store(cluster, FILES)
        await cluster.ask(place, place.ready.full.recovery.snapshot_worker.take())
        await cluster.ask(place, place.ready.store("later", b"in the log only"))
        index = place.ready.full.catalog.snapshots()[-1].taken_at
        await asyncio.sleep(2.0)  # the pointer to the snapshot is saved
        await cluster.kill(place, silently=True)
        log = LogStore(place.folder / "log.sqlite")
        log.cut(index)
        log.close()
        for file in place.folder.glob("catalog.sqlite*"):
            file.unlink()
        for each in cluster.nodes:
            await cluster.start(each)
        await cluster.until(lambda: place.ready.full.consensus.leads, "the catalog is here", 60.0)
        for key, content in {**FILES, "later": b"in the log only"}.items():
            assert await cluster.ask(place, place.ready.retrieve(key)) == content

    play(5, tmp_path, work, nodes=1, guests=laptops)
