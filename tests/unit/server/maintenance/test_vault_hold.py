"""A vault's deletion hold and alarms depend only on its own settings, its marker file and what it observes."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec import structs

from dfs_core.encoding import marker_format
from dfs_core.encoding.marker_format import FORMAT_DELETION_HOLD, FORMAT_PLAIN, Marker
from dfs_core.encoding.peer_messages import MemberRecord, MembersKnown
from dfs_core.errors import ConfigError, StoreError
from dfs_core.limits import PACKED_BYTES_MAX
from dfs_core.model.ids import Address, ClusterId, NodeId
from dfs_core.replication.event_bus import EventBus
from dfs_core.replication.log.member_list import MemberList
from dfs_core.server.config import NodeConfig
from dfs_core.server.maintenance.vault_hold import DAY_S, HOLD_S_DEFAULT, SNAPSHOTS_BYTES, VaultHold, with_hold
from dfs_core.store import data_dir as folders
from dfs_core.store.data_dir import DataDir
from dfs_core.store.hold.deletion_hold import DeletionHoldStore
from dfs_core.store.hold.deletion_hold_index import HELD_NAME, read_roots
from dfs_core.store.local.local_backend import FileChunkStore
from dfs_core.store.memory import MemoryChunkStore
from tests.support.clock import ManualClock
from tests.support.context import context
from tests.support.virtual_time import advance_until

CAPACITY_BYTES = 20 * SNAPSHOTS_BYTES
ME = NodeId(b"m" * 32)


def made(path, format_, role="vault"):
    with DataDir.create(path) as folder:
        folder.commit(Marker(ClusterId(b"c" * 16), ME, role, CAPACITY_BYTES, format_))
    return path


async def held_for(path, clock=None, **settings):
    """The hold in seconds after a start with these settings; None: it has never had one."""
    with DataDir.open(path) as folder:
        store = await with_hold(MemoryChunkStore(), folder, NodeConfig(path, **settings), clock or ManualClock())
        await store.close()
        return store.index.hold_s if isinstance(store, DeletionHoldStore) else None


async def test_new_vaults_hold_for_30_days_and_the_last_setting_survives_its_loss(tmp_path):
    path = made(tmp_path, FORMAT_DELETION_HOLD)
    assert await held_for(path) == HOLD_S_DEFAULT == 30 * DAY_S
    assert await held_for(path, hold="90d") == 90 * DAY_S
    assert await held_for(path) == 90 * DAY_S, "node.toml was lost"
    assert await held_for(path, hold="off") == 0


async def test_an_older_vault_gets_a_hold_by_its_setting_and_then_no_older_program_starts_it(tmp_path, monkeypatch):
    path = made(tmp_path, FORMAT_PLAIN)
    assert await held_for(path) is None
    assert await held_for(path, hold="off") is None
    assert await held_for(path, capacity="1T") is None
    assert (path / "marker").read_bytes().startswith(b"dfsF1")
    assert await held_for(path, hold="7d") == 7 * DAY_S
    assert await held_for(path) == 7 * DAY_S
    for module in (folders, marker_format):
        monkeypatch.setattr(module, "FORMAT", 1)  # as the released program has it
    with pytest.raises(StoreError, match="newer dfs"):
        DataDir.open(path)
    (path / "marker").write_bytes(b"")
    with pytest.raises(StoreError):  # nor by the marker's copy
        DataDir.open(path)


async def test_a_full_node_has_no_hold(tmp_path):
    path = made(tmp_path, FORMAT_PLAIN, "full")
    assert await held_for(path, capacity="1T") is None, "DFS_CAPACITY is still set from its init"
    with pytest.raises(ConfigError, match="only for vaults"):
        await held_for(path, hold="30d")


async def test_a_damaged_index_is_quarantined_and_recreated(tmp_path):
    path = made(tmp_path, FORMAT_DELETION_HOLD)
    await held_for(path)
    (path / HELD_NAME).write_bytes(b"damage " * 1000)
    assert await held_for(path) == HOLD_S_DEFAULT
    assert any(each.name.startswith(HELD_NAME) for each in (path / "quarantine").iterdir())


async def test_the_vault_raises_alarms_for_mass_deletion_a_full_disk_isolation_and_missing_snapshots(tmp_path):
    clock, near, full = ManualClock(), set[NodeId](), NodeId(b"f" * 32)
    peers = SimpleNamespace(alive=lambda: near)
    facts = SimpleNamespace(node=ME)
    snapshot = 1
    records = [
        MemberRecord(node.digest, b"", role, "", CAPACITY_BYTES, "joined", [])
        for node, role in ((ME, "vault"), (full, "full"))
    ]
    members = MemberList(MembersKnown(1, 3, records))
    events = EventBus(clock)
    with DataDir.open(made(tmp_path, FORMAT_DELETION_HOLD)) as folder:
        chunks = MemoryChunkStore()
        store = await with_hold(chunks, folder, NodeConfig(tmp_path), clock)
        hold = VaultHold(
            context(node=ME, events=events, clock=clock, members=members, peers=peers),
            store,
            facts,
            store,
            lambda: snapshot,
        )

        async def told(seconds=0.0, node=full):
            """What it says when this node is near."""
            near.clear()
            near.add(node)
            clock.advance(seconds)
            await store.save()
            await hold.find_problems()
            return " | ".join([each.text for each in hold.problems()])

        assert await told() == "" and hold.facts().hold_s == HOLD_S_DEFAULT
        store.index.hold({Address.of(b"snapshots"): SNAPSHOTS_BYTES}, store.up_s)
        assert await told(1) == "", "superseded snapshots are deleted all the time"
        store.index.hold({Address.of(b"files"): SNAPSHOTS_BYTES}, store.up_s)
        assert "100% of this vault's data was deleted" in await told(1)
        assert await told(DAY_S) == ""
        store.set_capacity(0)
        assert "full" in await told()
        store.set_capacity(CAPACITY_BYTES)
        assert await told(DAY_S - 60) == ""
        assert "no new catalog snapshot for two days" in await told(60)
        snapshot = 2
        assert await told() == ""
        assert "no full node" in await told(3601, ME)
        assert await told() == ""
        members.offer(MembersKnown(2, 3, [structs.replace(records[0], capacity=CAPACITY_BYTES + 1)]))
        assert "--capacity" in await told()
        await store.close()


@pytest.mark.parametrize("packed_bytes", [-1, PACKED_BYTES_MAX])
async def test_a_vault_finds_all_snapshots_among_its_chunks(tmp_path, packed_bytes):
    clock, roots = ManualClock(), {Address.of(root): root for root in (b"dfsN1 %d" % number for number in range(3))}
    with DataDir.open(made(tmp_path, FORMAT_DELETION_HOLD)) as folder:
        chunks = await FileChunkStore.open(tmp_path, packed_bytes=packed_bytes)
        await chunks.put_many([*roots.items(), (Address.of(b"another"), b"another")])
        store = await with_hold(chunks, folder, NodeConfig(tmp_path), clock)
        facts = SimpleNamespace(node=ME, config=NodeConfig(tmp_path))
        alone = {"members": MemberList(MembersKnown(1, 3, [])), "peers": SimpleNamespace(alive=frozenset)}
        hold = VaultHold(context(events=EventBus(clock), clock=clock, **alone), store, facts, store, lambda: 0)
        finding = asyncio.create_task(hold.run())
        await advance_until(lambda: clock.advance(1) or store.index.arrival_files.are_complete)
        assert {root.address for root in read_roots(tmp_path / HELD_NAME)} == roots.keys()
        finding.cancel()
        await store.close()


async def test_snapshots_that_came_before_the_hold_are_recorded_at_the_start(tmp_path):
    clock, chunks, root = ManualClock(), MemoryChunkStore(), b"dfsN1 and what follows"
    await chunks.put(Address.of(root), root)
    facts = SimpleNamespace()
    with DataDir.open(made(tmp_path, FORMAT_DELETION_HOLD)) as folder:
        store = await with_hold(chunks, folder, NodeConfig(tmp_path), clock)
        hold = VaultHold(
            context(events=EventBus(clock), clock=clock, members=None, peers=None), store, facts, store, lambda: 0
        )
        for _ in range(2):
            await hold.record_known_roots({Address.of(root): len(root), Address.of(b"on another vault"): 100})
            (found,) = read_roots(tmp_path / HELD_NAME)
            assert (found.address, found.age_s) == (Address.of(root), store.up_s), "the first record counts"
            clock.advance(100)
            await store.save()
        await store.close()
