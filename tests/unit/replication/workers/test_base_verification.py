"""A snapshot counts the copies of its base and earlier segments, and has them read only once a week."""

import asyncio
from collections import defaultdict
from random import Random

import pytest

from dfs_core.encoding.commands import KeepSnapshot
from dfs_core.errors import ChunksCondemned, PeerUnreachable
from dfs_core.model.ids import Address
from dfs_core.replication.snapshot_content import open_snapshot_root
from dfs_core.replication.workers import snapshot_base
from dfs_core.store.memory import MemoryChunkStore
from dfs_core.transport.listener import TlsNetwork
from tests.support.virtual_time import advance_until
from tests.world import World

pytestmark = pytest.mark.slow

DAY_S = 86_400


class Cluster:
    """A full node and a vault, whose last snapshot has a base, a finished segment and its own."""

    def __init__(self, world):
        self.world, self.read, self.random = world, defaultdict(set), Random(1)

    async def fill(self):
        self.vault = await self.world.join()
        await asyncio.gather(*(self.world.node.store(f"notes/{number}", bytes(4000)) for number in range(130)))
        assert (await self.snapshot()).base is None
        await self.snapshot()
        root = await self.snapshot()
        self.base, (self.segment,) = root.base, root.segments
        self.shared = chunks_of(self.base) | chunks_of(self.segment)

    async def snapshot(self, node=None):
        """Save a small file, take a snapshot and return its root, once each holder has its chunks."""
        node = node or self.world.node
        self.read.clear()
        await node.store("letter", self.random.randbytes(100))
        await node.full.recovery.snapshot_worker.take()
        kept = node.full.catalog.snapshots()[-1]
        stores = [self.world.chunks[each].chunks for each in self.world.nodes]
        sealed = next(store[Address(kept.root)] for store in stores if Address(kept.root) in store)
        secrets = node.full.recovery.keyring.secrets
        return open_snapshot_root(sealed, secrets=secrets, cluster=node.cluster, number=kept.number)

    async def verifiers(self, node=None):
        """Take a snapshot, and return the nodes that have read their copies of the shared chunks for it."""
        assert (await self.snapshot(node)).base == self.base
        found = set()
        for holder, store in self.world.chunks.items():
            if read := self.read[store] & self.shared:
                assert read == self.shared, "a holder reads all its copies or none"
                found.add(self.world.folders[holder])
        return found

    def set_age(self, days):
        for name in ("n1", "n2", "n3", "n4"):
            self.world.clocks[name].ahead_s = days * DAY_S

    def damage(self, node, addresses):
        chunks = self.world.chunks[node.node_id].chunks
        for address in addresses:
            chunks[address] = bytes(len(chunks[address]))


def chunks_of(part):
    return {Address(ref.address) for _, ref in part.chunks()} | {Address(parity) for parity, _, _ in part.spares}


@pytest.fixture
async def cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(snapshot_base, "SEGMENT_BYTES_MIN", 1)  # each segment is finished
    async with World.running(tmp_path) as world:
        made, get, get_many = Cluster(world), MemoryChunkStore.get, MemoryChunkStore.get_many

        def recorded_get(store, address, **options):
            made.read[store].add(address)
            return get(store, address, **options)

        def recorded_get_many(store, addresses, *limit):
            made.read[store].update(each for each in addresses if each in store.chunks)
            return get_many(store, addresses, *limit)

        monkeypatch.setattr(MemoryChunkStore, "get", recorded_get)
        monkeypatch.setattr(MemoryChunkStore, "get_many", recorded_get_many)
        await made.fill()
        yield made


async def test_the_first_snapshot_of_each_further_week_has_the_base_read_also_after_a_restart(cluster):
    both = {"n1", "n2"}
    for days, expected in ((0, set()), (6.9, set()), (7.1, both), (7.2, set()), (13.9, set()), (30, both), (31, set())):
        cluster.set_age(days)
        async with cluster.world.stopped():
            pass
        await advance_until(lambda: cluster.vault.node_id in cluster.world.node.context.usable_nodes())
        assert await cluster.verifiers() == expected, days


async def test_another_full_node_continues_the_schedule_and_an_absent_holder_catches_up(cluster):
    world = cluster.world
    others = [await world.join("full"), await world.join("full")]
    world.resume("resync", "rebalance")
    await world.client.change_setting("copies", 4)
    await advance_until(lambda: all(cluster.shared <= store.chunks.keys() for store in world.chunks.values()))
    world.pause()
    await world.end(cluster.vault)
    cluster.set_age(8)
    assert await cluster.verifiers(others[0]) == {"n1", "n3", "n4"}
    assert await cluster.verifiers(others[1]) == set()
    vault = await world.start("n2")
    await advance_until(lambda: vault.node_id in world.node.context.usable_nodes())
    assert await cluster.verifiers() == {"n2"}
    assert await cluster.verifiers() == set()


async def test_a_commit_that_is_repeated_after_garbage_collection_does_not_read_the_base(cluster, monkeypatch):
    writer, refused = cluster.world.node.full.writer, []
    propose = writer.propose

    async def refuse_once(command):
        if isinstance(command, KeepSnapshot) and not refused:
            refused.append(command)
            raise ChunksCondemned("condemned", "refused by the test", [])
        return await propose(command)

    monkeypatch.setattr(writer, "propose", refuse_once)
    assert await cluster.verifiers() == set()
    assert refused


async def test_damage_on_a_vault_without_an_open_port_is_repaired_in_the_next_week(cluster, monkeypatch):
    world, vault, dial = cluster.world, cluster.vault.node_id, TlsNetwork.dial

    async def behind_router(network, address, callbacks, *, expected, role):
        if expected == vault:
            raise PeerUnreachable(address, "the port is closed")
        return await dial(network, address, callbacks, expected=expected, role=role)

    monkeypatch.setattr(TlsNetwork, "dial", behind_router)
    await world.end(cluster.vault)
    cluster.vault = await world.start("n2")
    await advance_until(lambda: vault in world.node.context.usable_nodes())
    assert (await world.node.context.peers.reach(vault)).failure, "so no drill can run"
    chunks = world.chunks[vault].chunks
    intact = {address: chunks[address] for address in cluster.shared}
    cluster.damage(cluster.vault, cluster.shared)
    await cluster.snapshot()
    assert not intact.items() & chunks.items()
    cluster.set_age(8)
    assert (await cluster.snapshot()).base == cluster.base
    assert intact.items() <= chunks.items()


@pytest.mark.parametrize("part", ["base", "segment"])
async def test_a_part_without_an_intact_copy_is_replaced_in_the_next_week(cluster, part):
    for node in (cluster.world.node, cluster.vault):
        cluster.damage(node, [min(chunks_of(getattr(cluster, part)))])
    cluster.set_age(8)
    assert (await cluster.snapshot()).base is None
