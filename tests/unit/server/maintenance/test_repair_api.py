"""Client requests to scrub, repair and verify, and how a node handles damaged copies and a full disk."""

import os
from random import Random

import pytest

from dfs_core.client import MemberChange, root_of, store_roots
from dfs_core.encoding.control_messages import ChunkDamaged
from dfs_core.errors import InvalidInput, KeyNotFound, NotFound, StoreError, VersionNotFound
from dfs_core.limits import COPIES_MAX, GIB, MIB
from dfs_core.model.ids import Address
from dfs_core.replication.workers import repair_backlog, repair_requests
from dfs_core.server.maintenance import disk_space
from dfs_core.store.durable_io import DiskReserve
from tests.support.virtual_time import advance, advance_until, settle
from tests.unit.client.conftest import Watcher
from tests.world import CHUNK, recorded


async def test_a_scrub_reads_every_chunk_on_request(own_world):
    client, watcher = own_world.client, own_world.node.events.subscribe()
    await own_world.put("a", data=os.urandom(2 * CHUNK))
    before = await client.scrub()
    assert (before.hurried, before.total) == (False, 2)
    assert (await client.start_scrub()).hurried
    await recorded(watcher, "2 chunks")
    assert (await advance_until(client.scrub, lambda now: now.tours != before.tours)).last_checked == 2
    await client.set_worker("scrub", "pause")
    with pytest.raises(InvalidInput, match="resume scrub"):
        await client.start_scrub()  # or `dfs-core scrub --now` would never finish


async def test_repair_hurries_every_node_and_names_those_that_are_silent(own_world):
    here, vault = own_world.node.node_id, await own_world.join()
    # At first, it does not know that it is a member.
    started = await advance_until(own_world.client.repair, lambda started: not started.silent)
    assert started.hurried == [str(here), str(vault.node_id)]
    assert {"resync", "rebalance"} <= {worker.name for worker in started.workers}
    await own_world.end(vault)
    started = await own_world.client.repair()
    assert (started.hurried, started.silent) == ([str(here)], [str(vault.node_id)])
    await own_world.client.remove_member(str(vault.node_id), force=True)
    started = await own_world.client.repair()
    assert (started.hurried, started.silent) == ([str(here)], []), "a removed node is not asked"


async def test_worker_settings_are_recorded_and_survive_a_restart(own_world):
    own_world.resume()
    client, watcher = own_world.client, own_world.node.events.subscribe()
    assert (await client.set_worker("scrub", "pause")).paused
    await recorded(watcher, "was paused")
    assert (await client.set_worker("resync", "pause")).paused
    await recorded(watcher, "was paused")
    assert (await client.set_worker("resync", "pace", 3.0)).pace == 3.0
    await recorded(watcher, "pace 3")
    for name, action, error in (("nobody", "pause", NotFound), ("resync", "dance", InvalidInput)):
        with pytest.raises(error):
            await client.set_worker(name, action)
    async with own_world.stopped():
        pass
    await settle()
    workers = await client.workers()
    assert sum(worker.paused for worker in workers) == 2
    found = {worker.name: (worker.paused, worker.pace) for worker in workers}
    assert (found["resync"], found["scrub"][0]) == ((True, 3.0), True)
    (alarm,) = (await client.status()).alarms
    assert "dfs-core workers resume resync" in alarm
    watcher = own_world.node.events.subscribe()
    assert not (await client.set_worker("resync", "resume")).paused
    await recorded(watcher, "was resumed")
    assert not (await client.status()).alarms


OLD, NEW = (Random(number).randbytes(5 * CHUNK // 2) for number in range(2))


async def test_lost_chunks_of_an_old_version_are_restored_from_a_copy(own_world, tmp_path):
    client, node = own_world.client, own_world.node
    old = (await client.store("key", OLD)).version
    await client.store("key", NEW)
    await client.rotate_secret()
    own_world.lose((await client.stat("key", old, chunk_list=True)).chunks[1].address, str(node.node_id))
    copy = tmp_path / "copy"
    for content, mended in ((NEW, 0), (OLD[: 3 * CHUNK // 2], 0), (OLD + b"more", 1), (OLD, 0)):
        copy.write_bytes(content)
        found = await client.mend("key", copy, old)
        assert (found.version, found.chunks, found.mended) == (old, 3, mended)
    assert found.missing == 0
    assert await client.retrieve("key", version=old) == OLD
    assert [entry.version async for entry in client.history("key")][-1] == old, "no new version was made"


async def test_a_folder_that_is_stored_again_replaces_lost_chunks(own_world, tmp_path):
    """Once the node has noticed that they are lost, files with the same date are not taken for stored."""
    client, here, watcher = own_world.client, str(own_world.node.node_id), Watcher()
    for name in ("a", "b"):
        (tmp_path / name).write_bytes(os.urandom(2 * CHUNK))
    await store_roots(client, root_of(tmp_path, recursive=True), watcher)
    key = f"{tmp_path.name}/a"
    own_world.lose((await client.stat(key, chunk_list=True)).chunks[0].address, here)
    await client.start_scrub()
    assert (await advance_until(client.status, lambda status: status.health == "LOST")).lost_chunks == 1
    assert [entry.key async for entry in client.unreadable_keys()] == [key]
    await store_roots(client, root_of(tmp_path, recursive=True), watcher)
    assert len(watcher.same) == 1
    assert (await client.verify(key)).good == 2


async def test_versions_are_given_up_by_number_without_changing_the_policy(world):
    client, key = world.client, world.key("key")
    settings = (await client.settings()).settings
    versions = [(await client.store(key, bytes([number]) * 5000)).version for number in range(5)]
    assert await client.give_up_versions(key, [versions[1], versions[3], versions[4]]) == [versions[1], versions[3]]
    assert [entry.version async for entry in client.history(key)] == [versions[4], versions[2], versions[0]]
    await client.remove([key])
    assert await client.give_up_versions(key, [versions[4]]) == [versions[4]]
    assert await client.retrieve(key, version=versions[2]) == bytes([2]) * 5000
    assert (await client.settings()).settings == settings
    for wrong in ([], [0]):
        with pytest.raises(InvalidInput):
            await client.give_up_versions(key, wrong)


async def test_verifying_a_key_checks_every_chunk_of_one_version(world):
    client, key, here = world.client, world.key("tea"), str(world.node.node_id)
    old = await client.store(key, os.urandom(CHUNK))
    stored = await client.store(key, os.urandom(3 * CHUNK))
    told: list[tuple[int, int]] = []
    found = await client.verify(key, progress=lambda done, total: told.append((done, total)))
    assert (found.key, found.version, found.chunks, found.good) == (key, stored.version, 3, 3)
    assert told[-1] == (3, 3)
    world.lose((await client.stat(key, chunk_list=True)).chunks[0].address, here)
    found = await client.verify(key)
    assert (found.good, found.missing, found.damaged, found.unreachable, found.lost) == (2, 1, 0, 0, 1)
    found = await client.verify(key, version=old.version)
    assert (found.version, found.chunks, found.good) == (old.version, 1, 1)
    with pytest.raises(VersionNotFound):
        await client.verify(key, version=1 << 40)
    with pytest.raises(KeyNotFound):
        await client.verify(world.key("none"))
    await client.store(key, b"kept in the catalog")
    found = await client.verify(key)
    assert (found.chunks, found.good) == (0, 0)


async def test_a_version_that_is_purged_during_the_request_is_not_reported_as_intact(world, monkeypatch):
    key, reader = world.key("tea"), world.node.full.reader
    await world.client.store(key, os.urandom(CHUNK))
    find = reader.find

    async def find_and_purge(*arguments, **options):
        monkeypatch.setattr(reader, "find", find)
        opened = await find(*arguments, **options)
        await world.client.remove(key, purge=True)
        return opened

    monkeypatch.setattr(reader, "find", find_and_purge)
    with pytest.raises(VersionNotFound):
        await world.client.verify(key)


async def test_a_damaged_copy_is_quarantined_reported_and_replaced(own_world):
    own_world.resume("resync")
    client, vault = own_world.client, await own_world.join()
    here, there = own_world.chunks[own_world.node.node_id], own_world.chunks[vault.node_id]
    await client.store("a", bytes(CHUNK))
    await advance_until(lambda: len(there.chunks) == 1)
    ((address, whole),) = here.chunks.items()
    here.chunks[address], watcher = b"rot", own_world.node.events.subscribe()
    assert (await client.verify("a")).damaged == 1
    while not isinstance(event := await watcher.next(), ChunkDamaged):
        pass
    assert (event.node, event.address) == (str(own_world.node.node_id), str(address))
    await recorded(watcher, "was replaced")
    assert (here.chunks, here.quarantined) == ({address: whole}, [(address, b"rot")])
    assert (await advance_until(client.status, lambda status: not status.resync_length)).damaged == 1


async def test_a_node_requests_a_long_repair_in_parts_and_shows_all_of_it_while_it_is_paused_or_full(
    own_world, monkeypatch
):
    monkeypatch.setattr(repair_backlog, "BATCH_PARTITIONS", 3)
    monkeypatch.setattr(repair_requests, "REPAIRS_LISTED_MAX", 6)
    await own_world.client.store("a", Random(1).randbytes(30 * CHUNK))
    wanted = set(own_world.chunks[own_world.node.node_id].chunks)
    vault = await own_world.join()
    client, store = await own_world.client_of(vault), own_world.chunks[vault.node_id]
    queue = vault.chunk_service.pending_copies
    await advance_until(client.status, lambda status: status.resync_length == len(wanted))
    assert queue.oldest_s(0, COPIES_MAX) == -1, "a paused worker requests nothing"
    assert sum(each.waiting for each in await client.workers()) == len(wanted)

    store.set_capacity(1)
    own_world.resume("resync")
    await advance_until(lambda: queue.postponed)
    await advance(10)
    assert 6 <= queue.postponed < 12  # a batch is larger if its chunks happen to share a partition
    assert (await client.status()).resync_length == (await client.health()).report.repair.left == len(wanted)

    store.set_capacity(GIB)
    await advance_until(client.status, lambda status: not status.resync_length)
    assert set(store.chunks) == wanted


async def test_copies_for_an_intermittent_node_are_queued_only_while_it_is_online(own_world):
    client, laptop, owed = own_world.client, await own_world.join(), own_world.node.chunk_service.pending_copies

    async def comes_and_goes(away_s: int) -> None:
        await client.change_layout([MemberChange(str(laptop.node_id), away_s=away_s)])
        await advance_until(lambda: bool(own_world.node.full.context.members.layout.intermittent) is (away_s > 0))

    async def waiting(content: bytes) -> int:
        own_world.node.chunk_service.forward_chunks([Address.of(content)], None)
        return owed.length()

    await comes_and_goes(3600)
    assert await waiting(b"tea") == 1
    await own_world.end(laptop)
    assert await waiting(b"milk") == 1
    await comes_and_goes(0)
    assert await waiting(b"sugar") == 2


async def test_repair_forgets_what_is_deleted_everywhere(own_world):
    """A vault that holds such chunks would give them back."""
    client, owed = own_world.client, own_world.node.chunk_service.pending_copies
    await client.store("a", bytes(CHUNK))
    (address,) = own_world.chunks[own_world.node.node_id].chunks
    owed.add(address, own_world.node.node_id, 0)
    await client.remove("a", purge=True)
    await client.free("deleted")
    await advance_until(lambda: not own_world.chunks[own_world.node.node_id].chunks)
    assert not owed.length()


async def test_a_full_disk_is_reported_until_there_is_enough_space_again(own_world, monkeypatch):
    client, store, looks = own_world.client, own_world.chunks[own_world.node.node_id], list[bool]()
    reserve = [True]

    def adjust(_: DiskReserve) -> bool:
        looks.append(True)
        if len(looks) == 1:
            raise StoreError("it cannot be read now")
        return reserve[0]

    async def after_a_look() -> list[str]:
        await advance(2 * disk_space.CHECK_INTERVAL_S)
        return (await client.status()).alarms

    monkeypatch.setattr(DiskReserve, "adjust", adjust)
    watcher = own_world.node.events.subscribe()
    assert await after_a_look() == []
    await client.change_setting("chunk_bytes", 2 * MIB)
    await client.store("film", os.urandom(2 * MIB))
    store.set_capacity(0)
    await recorded(watcher, "no space left; new copies")
    (full,) = await after_a_look()
    assert full.startswith("no room for another chunk on ")
    await advance_until(client.status, lambda status: "(a chunk needs up to 2 MiB)" in " ".join(status.reasons))
    store.set_capacity(3 * MIB)
    assert await after_a_look() == [full], "some space is left, but less than a chunk"
    status = await advance_until(client.status, lambda status: status.free and "no room" in " ".join(status.reasons))
    assert [peer.full for peer in status.peers] == [True]
    store.set_capacity(GIB)
    await recorded(watcher, "has free space again")
    assert await after_a_look() == []
    reserve[0] = False
    await client.store("note", b"the write that hits a quota")
    assert "is full of other data" in str(await after_a_look())


async def test_every_node_says_that_other_data_has_filled_the_disk_of_one(own_world, monkeypatch):
    vault = await own_world.join("vault")
    data_dir = own_world.place / own_world.folders[vault.node_id]
    monkeypatch.setattr(DiskReserve, "adjust", lambda reserve: data_dir not in vars(reserve).values())
    await advance_until(own_world.client.status, lambda status: "other data" in str(status.reasons))
    name = own_world.node.in_text(vault.node_id.short)
    for command in ("status", "health", "doctor"):
        shown = (await own_world.run(command))[1]
        assert f"the disk or quota of {name} is full of other data" in shown
        assert f"delete other files on the disk of {name}" in shown and "'dfs-core free' shows" not in shown
