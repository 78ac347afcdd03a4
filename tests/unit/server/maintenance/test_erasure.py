"""Purged means gone: a raw search of the data directories finds neither the name nor the content of a purged file."""

import asyncio
import os
from contextlib import closing
from pathlib import Path

import msgspec
import pytest
import pytest_asyncio

from dfs_core.catalog.schema import open_catalog
from dfs_core.encoding.commands import LiftHold, Remove
from dfs_core.encoding.space_messages import ErasePurged
from dfs_core.limits import KIB
from dfs_core.model.history.version_retention import Policy
from dfs_core.model.ids import UPLOADS, Address, split_addresses
from dfs_core.model.settings import SETTINGS
from dfs_core.replication.workers import expiry, snapshot_base
from dfs_core.replication.workers.catalog_snapshots import SnapshotMaker
from dfs_core.replication.workers.expiry_search import SearchState
from dfs_core.server import Node
from dfs_core.server.maintenance import erasure, purge_record
from dfs_core.store.node_state import NodeState
from tests.support.lost_cluster import LostCluster
from tests.support.raw_search import files_with
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK, World

MARK = "TOPSECRET"
KEPT = {f"docs/{number:03} kept": os.urandom(10 + 61 * number) for number in range(0, 120, 3)}


@pytest_asyncio.fixture(loop_scope="module")
async def cluster(own_world: World) -> World:
    """A world in which all nodes have real chunk stores, and all workers run."""
    own_world.on_disk |= {"n1", "n2", "n3", "n4"}
    async with own_world.stopped():
        pass
    own_world.client = await own_world.client_of(own_world.node)
    own_world.resume()
    return own_world


def directory(world: World, node: Node) -> Path:
    return world.place / world.folders[node.node_id]


async def store_and_purge(world: World) -> list[bytes]:
    """Store marked files of every kind among others, and purge them. Return the mark and pieces of their content."""
    client = world.client
    for number, (key, data) in enumerate(KEPT.items()):
        await client.store(key, data)
        await client.store(f"docs/{3 * number + 1:03} {MARK}", os.urandom(10 + 100 * number))
    for size in (100, 3 * KIB, 20 * KIB, 3 * CHUNK):
        await client.store(f"{MARK} folder/{size}", os.urandom(size))
    for size in (200, 30 * KIB):
        await client.store(f"{MARK} draft", os.urandom(size))
    await client.move(f"{MARK} draft", "final")
    with closing(open_catalog(world.place / "n1/catalog.sqlite")) as catalog:
        marked = f"FROM version JOIN {{}} WHERE key LIKE '%{MARK}%'"
        heads = catalog.execute("SELECT sealed " + marked.format("head USING (number)")).fetchall()
        pages = catalog.execute("SELECT addresses " + marked.format("page USING (version_id)")).fetchall()
    marks = [MARK.encode(), *(head[-24:] for (head,) in heads)]
    for address in (address for (packed,) in pages for address in split_addresses(packed)):
        marks.append(bytes(await world.node.full.writer.chunks.fetcher.fetch(Address(address)))[100:132])
    assert all(files_with(world.place, [mark]) for mark in (marks[0], marks[1], marks[-1]))
    await client.remove(f"{MARK} folder", prefix=True, purge=True)
    await client.remove([entry.key async for entry in client.keys("docs/") if MARK in entry.key], purge=True)
    await client.remove("final", purge=True)
    return marks


async def assert_gone(world: World, marks: list[bytes]) -> None:
    assert not files_with(world.place, marks)
    for node in world.nodes.values():
        client = await world.client_of(node)
        assert {entry.key: await client.retrieve(entry.key) async for entry in client.keys("docs/")} == KEPT


async def free(world: World) -> str:
    code, printed = await world.run("free", "--yes")
    assert code == 0
    return printed


@pytest.mark.parametrize("others", [0, 2])
async def test_free_erases_purged_files_and_a_later_node_never_gets_them(cluster, others):
    for _ in range(others):
        await cluster.join("full")
    marks = await store_and_purge(cluster)
    assert "not erased" not in await free(cluster)
    await assert_gone(cluster, marks)
    assert "traces" not in await free(cluster)
    late = await cluster.join("full")
    await advance_until(lambda: late.full.consensus.applied_index >= cluster.node.full.consensus.applied_index)
    await assert_gone(cluster, marks)


async def test_the_followers_leave_a_large_snapshot_to_the_leader(cluster, monkeypatch):
    for _ in range(2):
        await cluster.join("full")
    await cluster.node.full.recovery.snapshot_worker.take()
    marks = await store_and_purge(cluster)
    take, makers = SnapshotMaker.take, set()

    async def slowly(maker, used):
        makers.add(maker)
        await asyncio.sleep(3 * erasure.LEADER_S)
        return await take(maker, used)

    monkeypatch.setattr(SnapshotMaker, "take", slowly)
    monkeypatch.setattr(erasure, "SNAPSHOT_BYTES_S", KIB)
    assert "not erased" not in await free(cluster)
    assert len(makers) == 1
    assert not files_with(cluster.place, marks)
    await cluster.client.remove(next(iter(KEPT)), purge=True)
    assert "not erased" not in await free(cluster), "the worker does not rest after the first snapshot"


async def test_purged_files_are_erased_after_the_grace_period_despite_a_restart(cluster):
    await cluster.client.change_setting("grace_ms", 30_000)
    marks = await store_and_purge(cluster)
    await advance(15)
    async with cluster.stopped():
        assert files_with(cluster.place, [MARK.encode()])
    await advance(45)  # the restart has lost the log time since the last entry
    await assert_gone(cluster, marks)


async def test_deletions_that_are_no_purges_cause_no_erasure(cluster):
    client = cluster.client
    await client.change_setting("history_versions", 1)
    await client.change_setting("history_ms", 0)
    await client.store("notes", b"one")
    await client.store("notes", b"two")
    await advance_until(cluster.node.full.catalog.deleted_versions)
    await cluster.node.store(f"{UPLOADS}part", b"x")
    assert (await client.remove(f"{UPLOADS}part", purge=True)).removed
    for purge in (False, True):
        refusal = await cluster.node.full.consensus.propose(Remove(os.urandom(16), "never stored", 0, purge))
        assert refusal.reason == "missing"
    async with cluster.stopped():
        pass
    assert "traces" not in await free(cluster)
    assert cluster.node.full.log.first_index == 1


async def test_a_purge_is_erased_although_the_node_died_before_it_could_record_it(cluster):
    await cluster.client.store("first", b"x")
    await cluster.client.remove("first", purge=True)
    await free(cluster)
    async with cluster.stopped():
        with closing(NodeState(cluster.place / "n1/state.sqlite")) as state:
            before = state.get(purge_record.DOCUMENT)
    await cluster.node.store(MARK, b"x")
    assert (await cluster.run("rm", "--purge", MARK))[0] == 0
    async with cluster.stopped():
        with closing(NodeState(cluster.place / "n1/state.sqlite")) as state:
            state.put(purge_record.DOCUMENT, before)
    await free(cluster)
    assert not files_with(cluster.place, [MARK.encode()])


async def test_an_offline_node_delays_the_erasure_and_needs_no_snapshot(cluster, caplog):
    await cluster.join("full")
    laptop = await cluster.join("full")
    await advance_until(cluster.client.status, lambda status: len(status.voters) == 3)
    await cluster.end(laptop)
    marks = await store_and_purge(cluster)
    name = cluster.node.events.name_nodes(laptop.node_id.short)
    assert f"the log is kept for {name}, which cannot be reached" in await free(cluster)
    await advance(2 * erasure.STEP_S)
    assert cluster.node.full.log.first_index == 1
    caplog.set_level("INFO")
    await cluster.start("n3")
    await advance(4 * erasure.STEP_S)
    assert "installed a catalog snapshot" not in caplog.text
    assert not files_with(cluster.place / "n1", marks), "the others need no second request"
    await free(cluster)
    await assert_gone(cluster, marks)


async def test_a_restore_does_not_bring_purged_files_back(tmp_path, monkeypatch):
    """The snapshot consists of a base and of log entries, which store the file, purge it and refuse a change."""
    monkeypatch.setattr(snapshot_base, "WHOLE_BELOW_BYTES", 0)
    async with LostCluster(tmp_path) as cluster:
        await cluster.full.store(MARK, b"x")
        await cluster.full.store("later", b"x")
        assert (await cluster.run("rm", "--purge", MARK))[0] == 0
        refusal = await cluster.full.full.consensus.propose(Remove(os.urandom(16), MARK, 0))
        assert MARK in refusal.text
        await cluster.take_snapshot()
        await cluster.come_back()
        assert files_with(cluster.place, [b"later"])
        assert not files_with(cluster.place, [MARK.encode()])


async def test_nothing_is_erased_while_deletions_are_paused_after_a_recovery(tmp_path):
    async with LostCluster(tmp_path) as cluster:
        await cluster.full.store("file", b"x")
        await cluster.take_snapshot()
        await cluster.come_back()
        await cluster.full.store(MARK, b"x")
        assert (await cluster.run("rm", "--purge", MARK))[0] == 0
        await cluster.take_snapshot()
        known = await cluster.full.full.eraser.answer(ErasePurged(now=True))
        assert "recovery lift" in known.delay
        assert any("log.sqlite" in path for path in files_with(cluster.place, [MARK.encode()]))
        assert not (await cluster.full.full.consensus.propose(LiftHold(os.urandom(16), 1))).reason
        await advance(3 * erasure.STEP_S)
        assert not files_with(cluster.place, [MARK.encode()])


async def test_the_only_full_node_keeps_its_damaged_log_and_free_names_it(cluster):
    await cluster.client.store("file", b"x")
    await cluster.client.remove("file", purge=True)
    damaged = cluster.place / "n1/quarantine/log.sqlite.1"
    damaged.write_bytes(b"entries that could not be salvaged")
    assert "keeps the old database quarantine/log.sqlite.1" in await free(cluster)
    assert damaged.exists()


async def test_copies_of_the_name_outside_the_rows_of_the_file_are_erased(cluster):
    """These are the position of the expiry, a damaged database, the snapshot for a new node, and a refusal."""
    key, place = f"{MARK}.txt", cluster.place / "n1"
    cluster.pause("expire")
    await cluster.client.store(key, b"x")
    async with cluster.stopped():
        with closing(NodeState(place / "state.sqlite")) as state:
            search = SearchState(Policy.of({name: each.default for name, each in SETTINGS.items()}), 0, 0, [], key)
            state.put(expiry.DOCUMENT, msgspec.msgpack.encode(search))
        damaged = (place / "catalog.sqlite").read_bytes()
    client = await cluster.client_of(cluster.node)
    await client.store("other", b"x")
    await client.remove("other", purge=True)
    await free(cluster)  # so that the next node needs a snapshot
    await cluster.join("full")
    await advance_until(lambda: files_with(place / "tmp", [MARK.encode()]))
    (place / "quarantine/catalog.sqlite.1").write_bytes(damaged)
    await client.remove(key, purge=True)
    refusal = await cluster.node.full.consensus.propose(Remove(os.urandom(16), key, 0))
    assert MARK in refusal.text
    await free(cluster)
    assert not files_with(cluster.place, [MARK.encode()])
