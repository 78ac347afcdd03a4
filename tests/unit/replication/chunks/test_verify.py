"""Verifying copies by having their holders read them back from disk."""

import asyncio

import pytest

from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.verify import AddressLocks, Verifier, VerifyCounts
from tests.unit.replication.workers.repair_world import Cluster

CHUNKS = [b"chunk %d" % number for number in range(40)]
ADDRESSES = [Address.of(data) for data in CHUNKS]


class Bench:
    """Four nodes, three copies, everything in its place; the first node verifies."""

    def __init__(self):
        self.cluster = Cluster(nodes=4, copies=3)
        self.here = next(iter(self.cluster.nodes.values()))
        self.owed: list[tuple[Address, NodeId]] = []
        self.told: list[int] = []
        self.verifier = Verifier(
            node=self.here.node,
            store=self.here.reporting,
            chunks=self.here.chunks,
            peers=self.here.peers,
            members=self.here.members,
            on_missing=lambda address, node: self.owed.append((address, node)),
        )

    async def verify(self, addresses=ADDRESSES):
        async def progress(done):
            self.told.append(done)

        return await self.verifier.verify(addresses, progress)


@pytest.fixture
async def bench():
    made = Bench()
    for data in CHUNKS:
        for holder in made.cluster.placed(Address.of(data)):
            await holder.store.put(Address.of(data), data)
    yield made
    await made.cluster.close()


async def test_intact_copies_are_counted_once_and_progress_is_reported(bench):
    assert await bench.verify(ADDRESSES + ADDRESSES[:3]) == VerifyCounts(good=120)
    assert bench.told == [16, 32, 40]


async def test_damaged_copies_on_all_nodes_are_found_and_quarantined(bench):
    lost = ADDRESSES[5]
    hurt = {(node, sorted(node.store.chunks)[number]) for number, node in enumerate(bench.cluster.nodes.values())}
    hurt |= {(holder, lost) for holder in bench.cluster.placed(lost)}
    for node, address in hurt:
        node.store.chunks[address] = b"rot"
    assert await bench.verify() == VerifyCounts(good=120 - len(hurt), damaged=len(hurt), lost=1)
    for node, address in hurt:
        assert address in node.damaged
        assert (address, b"rot") in node.store.quarantined


async def test_a_missing_copy_is_queued_for_its_holder(bench):
    holder = bench.cluster.placed(ADDRESSES[3])[1]
    await holder.store.delete(ADDRESSES[3])
    assert await bench.verify() == VerifyCounts(good=119, missing=1)
    assert bench.owed == [(ADDRESSES[3], holder.node)]


async def test_a_node_that_does_not_answer_does_not_count_as_lacking_copies(bench):
    away = list(bench.cluster.nodes.values())[2]
    bench.cluster.down.add(away.node)
    held = len(away.store.chunks)
    assert await bench.verify() == VerifyCounts(good=120 - held, unreachable=held)
    assert bench.owed == []


TEA, MILK = Address.of(b"tea"), Address.of(b"milk")


async def test_tasks_on_one_address_run_one_after_the_other():
    locks, order = AddressLocks(), list[str]()

    async def work(name, *addresses):
        async with locks.hold(addresses):
            order.append(f"{name} begins")
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            order.append(f"{name} ends")

    await asyncio.gather(work("a", TEA), work("b", TEA), work("c", MILK), work("d", MILK, TEA, MILK))
    assert order[-2:] == ["d begins", "d ends"]
    assert order.index("a ends") < order.index("b begins")
    assert order.index("c begins") < order.index("a ends")
