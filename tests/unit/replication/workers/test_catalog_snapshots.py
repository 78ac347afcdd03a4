"""Catalog snapshots as chunks: content, parity chunks, schedule and pointers."""

import asyncio
import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import apsw
import msgspec
import pytest

from dfs_core.catalog.query import ClusterInfo, GenerationRecord, KeptSnapshot, SecretEpochRecord
from dfs_core.catalog.snapshot import check_snapshot
from dfs_core.crypto.identity import Identity
from dfs_core.crypto.recovery import SnapshotPointer, open_root, seal_root
from dfs_core.encoding.commands import AnyCommand, DropSnapshot, Outcome
from dfs_core.encoding.peer_messages import MembersKnown
from dfs_core.errors import ChunkNotFound, InvalidInput, SealBroken
from dfs_core.limits import PAGE_CHUNKS_MAX, SNAPSHOTS_KEPT
from dfs_core.model.ids import Address, ClusterId, NodeId
from dfs_core.model.snapshot_note import SnapshotNote
from dfs_core.replication.log.member_list import MemberList
from dfs_core.replication.snapshot_content import combine, open_snapshot_root, unpack_snapshot
from dfs_core.replication.workers.catalog_snapshots import (
    FIRST_AFTER_MS,
    GROUP,
    STEP_S,
    SnapshotWorker,
    group_size,
    snapshot_chunk_bytes,
    snapshot_interval_ms,
)
from dfs_core.server import Node, NodeConfig
from dfs_core.server.creation.cluster_init import init
from tests.support.chunks_on_disk import chunks_on_disk
from tests.support.clock import ManualClock
from tests.support.context import context

from ..chunk_world import node_id
from ..conftest import record


@pytest.fixture
async def node(tmp_path):
    await asyncio.to_thread(init, tmp_path / "one", listen="127.0.0.1:0", capacity=1 << 32, chunk_bytes=1 << 16)
    async with Node(NodeConfig.load(tmp_path / "one")) as made:
        yield made


async def taken(node):
    assert await node.full.consensus.catch_up(patient=True)
    return await node.full.recovery.snapshot_worker.maker.take()


async def root_of(node, kept):
    sealed = await node.chunk_service.store.get(Address(kept.root))
    secrets = node.full.recovery.keyring.secrets
    return open_snapshot_root(sealed, secrets=secrets, cluster=node.cluster, number=kept.number)


async def content_of(node, kept):
    target = node.data_dir.parent / "unpacked"
    await unpack_snapshot(await root_of(node, kept), node.chunk_service.store.get, target, cluster=node.cluster)
    return target.read_bytes()


async def test_a_sealed_snapshot_round_trips_even_if_one_chunk_of_a_group_is_missing(node, tmp_path):
    for number in range(40):
        await node.store(f"a/rather/long/key/number/{number:04d}" * 20, b"x" * 4000)
    kept = await taken(node)
    assert kept.number == 1
    content = await content_of(node, kept)
    assert len(content) == kept.size > 3 * (1 << 16), "several chunks"
    (tmp_path / "copy.sqlite").write_bytes(content)
    facts = await asyncio.to_thread(check_snapshot, tmp_path / "copy.sqlite")
    assert facts.index == kept.taken_at
    rows = apsw.Connection(str(tmp_path / "copy.sqlite")).execute("SELECT count(*) FROM current").fetchone()
    assert rows == (40,)
    assert node.full.catalog.references([kept.root]) == {kept.root: 1}
    assert (node.full.catalog.counts().keys, node.full.catalog.uploads()) == (40, []), "it has no key"
    assert not any(b"long/key" in chunk.read_bytes() for chunk in chunks_on_disk(tmp_path / "one").values())
    assert [(await taken(node)).number, [each.number for each in node.full.catalog.snapshots()]] == [2, [1, 2]]
    assert list((tmp_path / "one" / "tmp").iterdir()) == []

    addresses = [Address(ref.address) for _, ref in (await root_of(node, kept)).chunks()]
    for address in addresses:
        chunk = await node.chunk_service.store.get(address)
        await node.chunk_service.store.delete(address)
        assert await content_of(node, kept) == content
        await node.chunk_service.store.put(address, chunk)
    for address in addresses[:2]:
        await node.chunk_service.store.delete(address)
    with pytest.raises(ChunkNotFound, match=str(addresses[1])):
        await content_of(node, kept)


async def test_a_root_of_a_newer_format_asks_for_an_upgrade(node):
    kept = await taken(node)
    with pytest.raises(SealBroken):
        await content_of(node, replace(kept, number=2))
    secrets = node.full.recovery.keyring.secrets
    plain = open_root(
        await node.chunk_service.store.get(Address(kept.root)), secrets=secrets, cluster=node.cluster, number=1
    )
    newer = msgspec.msgpack.encode({**msgspec.msgpack.decode(plain), "format": 4})
    for content, why in ((newer, "upgrade"), (b"\xc1", "malformed")):
        sealed = seal_root(content, secrets=secrets, epoch=1, cluster=node.cluster, number=1)
        with pytest.raises(InvalidInput, match=why):
            open_snapshot_root(sealed, secrets=secrets, cluster=node.cluster, number=1)


@pytest.mark.parametrize("lengths", [[100], [100, 7], [100, 100, 100, 1]])
def test_any_lost_chunk_is_reconstructed(lengths):
    random = Random(3)
    blocks = [random.randbytes(length) for length in lengths]
    spare = combine(blocks, 100)
    assert spare not in blocks
    for place, block in enumerate(blocks):
        others = blocks[:place] + blocks[place + 1 :]
        assert combine([spare, *others], 100)[: len(block)] == block


@pytest.mark.parametrize("size", [1 << 20, 3 << 20, 100 << 20])
def test_the_parity_chunks_are_a_small_part_of_a_snapshot(size):
    assert size // snapshot_chunk_bytes(size) >= GROUP


def test_the_parity_chunks_of_any_snapshot_fit_one_page():
    assert group_size(1) == GROUP
    for chunks in (1, 8_192, 8_193, 500_000):
        assert -(-chunks // group_size(chunks)) <= PAGE_CHUNKS_MAX


DAY_MS, MINUTE_MS = 86_400_000, 60_000
ME = Identity.from_seed(b"m" * 32)
CLUSTER = ClusterId(b"c" * 16)
FULL, VAULT, AWAY, OPERATOR = map(node_id, range(1, 5))


def snapshot(number, log_ms=0):
    return KeptSnapshot(number, 10 * number, 1, bytes(16), bytes([number]) * 32, 300, 70_000, 10 * number + 1, log_ms)


@dataclass
class Bench:
    """A catalog, a log and peers of a few attributes."""

    leads: bool = True
    kept: list[KeptSnapshot] = field(default_factory=list)
    log_ms: int = 0
    settings: Mapping[str, int] = field(default_factory=lambda: {"snapshot_ms": DAY_MS})
    epochs: list[object] = field(default_factory=lambda: [SecretEpochRecord(1, b"", b"", True, 0)])
    proposed: list[AnyCommand] = field(default_factory=list)
    signed: dict[tuple[int, int, int], SnapshotPointer] = field(default_factory=dict)
    newest_of: dict[NodeId, int] = field(default_factory=dict)
    versions: list[int] = field(default_factory=list)  # the log index of each
    notes: dict[int, SnapshotNote] = field(default_factory=dict)
    deleted: int = 0
    has_all: bool = True
    is_upgraded: bool = True
    has_lost_chunks: bool = False
    recovered_at: float = math.inf  # log index

    def __post_init__(self):
        records = [record(1), record(2, "vault"), record(3, "vault"), record(4, "operator")]
        self.members = MemberList(MembersKnown(1, 3, records))
        self.clock = ManualClock()
        self.upkeep = SnapshotWorker(
            context(cluster=CLUSTER, consensus=self, catalog=self, members=self.members, clock=self.clock, token=bytes),
            identity=ME,
            maker=self,
            pointers=self,
            known=lambda node: self.newest_of.get(node, 0),
            receipts=SimpleNamespace(
                current=lambda kept: {}, outdated=b"", issues_receipts=lambda vault: self.is_upgraded
            ),
            changes=self,
            has_lost_chunks=lambda: self.has_lost_chunks,
            has_all=lambda vault: self.has_all,
            on_dropped=AsyncMock(),
        )

    def cluster(self):
        return ClusterInfo(CLUSTER.digest, FULL.digest, 1, 3, 1 << 20, self.settings, self.log_ms)

    def generation(self, at=math.inf):
        return GenerationRecord(int(self.recovered_at < at))

    def secret_epochs(self):
        return self.epochs

    def newest_version(self, at=1 << 40):
        return sum(log_index <= at for log_index in self.versions)

    def stored_since(self, at):
        return self.newest_version() - self.newest_version(at)

    def counts(self):
        return SimpleNamespace(keys=9, files=7, versions=len(self.versions), chunks=0)

    def snapshots(self):
        return self.kept

    def chunks_of(self, snapshot_id):
        return []

    def exist_after(self, index):
        return bool(self.stored_since(index))

    def level(self):
        return 0

    def snapshot_note(self, snapshot):
        return self.notes.get(snapshot.number)

    def deleted_versions(self):
        return self.deleted

    def receipts(self):
        return {}

    def deleted_since(self, snapshot):
        return self.deleted - self.notes[snapshot.number].deleted if snapshot.number in self.notes else 0

    async def take(self, used=0):
        self.kept.append(snapshot(len(self.kept) + 1, self.log_ms))
        return self.kept[-1]

    async def propose(self, command):
        self.proposed.append(command)
        return Outcome()

    def lacks(self, rank):
        return rank not in self.signed

    def add(self, pointer):
        self.signed[pointer.rank] = SnapshotPointer.decode(pointer.encode())


async def test_the_first_file_is_in_a_snapshot_within_a_minute():
    bench = Bench()
    assert not await bench.upkeep.step()
    bench.versions = [1]
    assert not await bench.upkeep.step()
    bench.clock.advance(60.0 - 2 * STEP_S)  # no entry tells that time has passed
    assert await bench.upkeep.step()
    assert not await bench.upkeep.step()
    bench.log_ms += snapshot_interval_ms(0)
    assert await bench.upkeep.step(), "a second one: the root of one is a single chunk"
    assert [each.number for each in bench.kept] == [1, 2]


@pytest.mark.parametrize("why", ["lost chunk", "purged rows"])
async def test_a_cluster_without_changes_gets_two_snapshots_and_a_daily_one_only_for_a_reason(why):
    bench = Bench()
    bench.log_ms = FIRST_AFTER_MS
    assert await bench.upkeep.step()
    bench.log_ms += snapshot_interval_ms(0)
    assert await bench.upkeep.step()
    bench.log_ms += DAY_MS
    assert not await bench.upkeep.step()
    bench.is_upgraded, bench.has_lost_chunks = why != "older vault", why == "lost chunk"
    bench.notes, bench.deleted = {1: SnapshotNote(int(bench.clock.wall() * 1000) - 8 * DAY_MS, 0)}, why == "purged rows"
    assert await bench.upkeep.step()
    bench.log_ms += DAY_MS - 1
    assert not await bench.upkeep.step()
    assert [each.number for each in bench.kept] == [1, 2, 3]
    assert bench.upkeep.stats.done == 3


@pytest.mark.parametrize("taken_here", [True, False])
async def test_the_interval_between_snapshots_depends_on_the_cost_of_the_last(taken_here):
    bench = Bench(kept=[snapshot(1), snapshot(2)], versions=[5, 6], log_ms=snapshot_interval_ms(0))
    if taken_here:
        await bench.upkeep.step()
    else:
        bench.kept.append(snapshot(3, bench.log_ms))
    bench.log_ms += snapshot_interval_ms(0)
    assert not await bench.upkeep.step(), "nothing was stored"
    bench.versions.append(31)
    assert await bench.upkeep.step()
    bench.versions.append(55)
    assert not await bench.upkeep.step(), "not again at once"
    bench.log_ms += snapshot_interval_ms(0)
    assert await bench.upkeep.step()


def test_a_large_snapshot_is_replaced_later_and_one_that_lacks_many_files_earlier():
    assert [snapshot_interval_ms(size) // MINUTE_MS for size in (0, 1 << 20, 10 << 20, 100 << 20)] == [1, 4, 42, 426]
    pauses = [snapshot_interval_ms(16 << 20, changed, 4_000) // MINUTE_MS for changed in (0, 40, 2_000, 3_000, 4_000)]
    assert pauses == [68, 66, 17, 4, 4]


async def test_a_snapshot_on_request_during_the_workers_check_causes_no_further_one():
    bench = Bench(kept=[snapshot(1), snapshot(2)], newest_of={FULL: 2})
    bench.snapshots = Mock(side_effect=[bench.kept[:1], bench.kept])
    bench.next_snapshot_number = lambda used: 3
    assert not await bench.upkeep.step()


async def test_a_recovered_cluster_gets_an_immediate_snapshot_whose_signed_pointer_wins_over_all_earlier_ones():
    bench = Bench(kept=[snapshot(1), snapshot(2)], recovered_at=25)
    assert await bench.upkeep.step()
    assert sorted(bench.signed) == [(0, 1, 1), (0, 1, 2), (1, 1, 3)]
    assert {(pointer.node, pointer.cluster) for pointer in bench.signed.values()} == {(ME.node_id, CLUSTER)}
    assert not await bench.upkeep.step()


@pytest.mark.parametrize("without", ["leadership", "a secret epoch in the log"])
async def test_only_a_leader_with_a_secret_takes_snapshots(without):
    bench = Bench(leads=without != "leadership", log_ms=DAY_MS)
    bench.epochs *= without == "leadership"
    assert not await bench.upkeep.step()
    assert (bench.kept, bench.signed, bench.proposed) == ([], {}, [])


@pytest.fixture
def many():
    """One snapshot more than is kept, known to all."""
    newest = SNAPSHOTS_KEPT + 1
    bench = Bench(kept=[snapshot(number) for number in range(1, newest + 1)])
    bench.newest_of = {FULL: newest, VAULT: newest, AWAY: newest}
    return bench


async def test_the_oldest_snapshot_is_dropped_once_every_node_has_a_newer_pointer(many):
    assert await many.upkeep.step()
    assert [(type(command), command.number) for command in many.proposed] == [(DropSnapshot, 1)]
    assert [pointer.number for pointer in many.signed.values()] == list(range(2, SNAPSHOTS_KEPT + 2))


@pytest.mark.parametrize("newest", [0, 1])
async def test_the_oldest_snapshot_is_kept_while_a_node_that_is_not_out_lacks_a_newer_pointer(many, newest):
    many.newest_of[AWAY] = newest
    assert not await many.upkeep.step()
    assert many.proposed == []
    others = [each for each in many.members.known.members if each.node != AWAY.digest]
    many.members.offer(MembersKnown(2, 3, [*others, record(3, "vault", "out")]))
    assert await many.upkeep.step()


async def test_snapshots_do_not_pile_up_while_an_intermittent_node_is_offline(many):
    many.newest_of[AWAY] = 0
    others = [each for each in many.members.known.members if each.node != AWAY.digest]
    many.members.offer(MembersKnown(2, 3, [*others, msgspec.structs.replace(record(3, "vault"), away_ms=DAY_MS)]))
    assert await many.upkeep.droppable(many.kept) == 1


async def test_the_oldest_snapshots_stay_while_a_vault_without_a_receipt_may_lack_chunks(many):
    many.has_all = False
    many.kept = [snapshot(number) for number in range(1, 2 * SNAPSHOTS_KEPT + 2)]
    many.newest_of = dict.fromkeys(many.newest_of, 99)
    assert [await many.upkeep.droppable(kept) for kept in (many.kept, many.kept[:-1])] == [SNAPSHOTS_KEPT + 1, None]
