"""Uploads that do not fit on a nearly full node, and the chunks that cancelled or failed uploads leave behind."""

import asyncio
import dataclasses
import os
import re
from unittest.mock import patch

import pytest

from dfs_core.client import Client, MemberChange
from dfs_core.encoding.commands import Abandon, Refer, SetMember
from dfs_core.encoding.control_messages import SmallFile
from dfs_core.errors import DfsError, NotEnoughCopies
from dfs_core.gateway.s3.request import s3_error
from dfs_core.limits import MIB
from dfs_core.model.ids import UPLOADS
from dfs_core.replication.files import writer
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.workers import gc_candidates
from dfs_core.server.creation.cluster_join import join
from dfs_core.server.maintenance import reclaimable
from dfs_core.server.space import reservations, reserved_source
from dfs_core.transport.mesh import Mesh
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK

CAPACITY = 20 * MIB  # for files
WITH_SNAPSHOT_ROOM = CAPACITY * 10 // 9


async def fill(world):
    """Give the node a capacity that a few chunks fill, and wait until its status shows that."""
    await world.client.change_setting("chunk_bytes", MIB)
    await world.client.change_layout(MemberChange(str(world.node.node_id), capacity=WITH_SNAPSHOT_ROOM))
    await advance_until(world.client.status, lambda status: status.room.free_bytes <= CAPACITY)


def small(key, content):
    return SmallFile(key, os.urandom(16), 0, 0o644, content)


def chunks(world):
    return len(world.chunks[world.node.node_id].chunks)


async def parts(size, first=b"", *, ends=False):
    """Yield this many bytes immediately, and then only a few."""
    yield first
    for _ in range(size // CHUNK):
        yield os.urandom(CHUNK)
    while not ends:
        yield b"x"
        await asyncio.sleep(0.2)


async def test_a_file_that_does_not_fit_is_refused_before_it_is_sent_or_ends_early_and_leaves_nothing(own_world):
    await fill(own_world)
    with pytest.raises(NotEnoughCopies, match=r"21\.0 MiB do not fit: .* would be full, 1\.\d* MiB more are needed"):
        await own_world.client.store_stream(parts(MIB), "film", size=CAPACITY + MIB)
    assert not chunks(own_world)
    with pytest.raises(NotEnoughCopies, match=r"the rest of the upload does not fit: \S+ would be full →"):
        await own_world.client.store_stream(parts(2 * CAPACITY, ends=True), "film")
    await advance_until(lambda: not chunks(own_world))
    await own_world.client.store_stream(parts(CAPACITY * 19 // 20, ends=True), "photo")


async def test_content_that_is_already_stored_needs_no_space(own_world):
    await fill(own_world)
    film, photos = os.urandom(CAPACITY - 5 * MIB), [os.urandom(MIB) for _ in range(4)]
    for folder in ("first", "again"):
        stored = await own_world.client.store_files([small(f"{folder}/{photo[:8].hex()}", photo) for photo in photos])
        assert not any(isinstance(each, DfsError) for each in stored)
        await own_world.client.store(f"{folder}/film", film)
    with pytest.raises(NotEnoughCopies):
        await own_world.client.store("other film", film[::-1])
    with pytest.raises(NotEnoughCopies):
        await own_world.client.store_files([small(photo[:8].hex(), photo[::-1]) for photo in photos])
    with pytest.raises(NotEnoughCopies, match="do not fit"):
        await own_world.node.store("embedded", film[::-1])
    await own_world.client.store_files([small(f"more/{each[:8].hex()}", each) for each in (*photos, os.urandom(CHUNK))])


async def test_a_file_that_is_stored_as_deltas_needs_no_space_when_it_is_stored_again(own_world):
    await fill(own_world)
    film = os.urandom(9 * MIB)
    await own_world.client.store("film", film)
    await own_world.client.store("film", b"tag" + film)
    await own_world.client.store("other", os.urandom(5 * MIB))
    await advance_until(own_world.client.status, lambda status: status.room.free_bytes < 8 * MIB)
    assert (await own_world.client.store("film", b"tag" + film)).new_chunks == 0


async def test_an_upload_that_begins_like_a_stored_file_takes_no_reserved_space(own_world):
    await fill(own_world)
    film = os.urandom(9 * MIB)
    await own_world.client.store("film", film)
    await advance_until(
        own_world.client.status, lambda status: not status.reservations and status.room.free_bytes > 8 * MIB
    )
    other = asyncio.create_task(own_world.client.store_stream(parts(0), "other", size=8 * MIB))
    await advance_until(own_world.client.status, lambda status: [each.key for each in status.reservations] == ["other"])
    await own_world.client.store("edited", film[:-1] + b"edit")
    with pytest.raises(NotEnoughCopies, match="the rest of the upload does not fit"):
        await own_world.client.store("mostly new", film[:MIB] + os.urandom(8 * MIB))
    other.cancel()
    await asyncio.gather(other, return_exceptions=True)


async def stream_of(content):
    yield content


async def store_as(world, way, key, content):
    """Store `content` as the S3 gateway does, as a local file, or from another machine."""
    if way == "stream":
        return await world.client.store_stream(stream_of(content), key, size=len(content))
    (path := world.place / "upload").write_bytes(content)
    if way == "file":
        return await world.client.store_path(path, key)
    await asyncio.to_thread(join, (await world.client.invite("operator")).line, world.place / "laptop", name="laptop")
    async with Client.connect_tls(world.place / "laptop", str(world.node.ready_line["listen"])) as there:
        return await there.store_path(path, key)


@pytest.mark.parametrize(("way", "key"), [("stream", "log"), ("file", "copy"), ("remote", "log")])
async def test_a_file_that_has_outgrown_the_free_space_is_refused_early(own_world, way, key):
    await fill(own_world)
    log = os.urandom(3 * MIB)
    await own_world.client.store("log", log)
    held = own_world.chunks[own_world.node.node_id]
    with patch.object(held, "put", wraps=held.put) as put, pytest.raises(NotEnoughCopies, match="MiB do not fit"):
        await store_as(own_world, way, key, log + os.urandom(CAPACITY))
    assert put.call_count <= (0 if way == "file" else 2)


@pytest.mark.parametrize(
    "change", ["new middle under another key", "grown by zeros", "shifted", "zeros after new data"]
)
async def test_a_changed_file_is_stored_if_its_new_chunks_fit(own_world, change):
    await fill(own_world)
    film, new = os.urandom(13 * MIB), os.urandom(3 * MIB)
    await own_world.client.store("film", film)
    way, key, content = {
        "new middle under another key": ("stream", "copy", film[:MIB] + new + film[4 * MIB :]),
        "grown by zeros": ("stream", "film", film + bytes(CAPACITY)),
        "shifted": ("stream", "film", film[:MIB] + b"tag" + film[MIB:]),
        "zeros after new data": ("file", "film", film + new + bytes(CAPACITY)),
    }[change]
    assert (await store_as(own_world, way, key, content)).size == len(content)


async def test_a_slow_upload_is_named_and_then_keeps_only_what_it_can_use_soon(own_world):
    await fill(own_world)
    client, vault = own_world.client, await own_world.join("vault")
    await client.change_setting("copies", 1)
    await client.change_layout(MemberChange(str(vault.node_id), capacity=WITH_SNAPSHOT_ROOM))
    slow = asyncio.create_task(client.store_stream(parts(0), "secret", size=CAPACITY * 3 // 2))
    await advance_until(client.status, lambda status: [each.key for each in status.reservations] == ["secret"])
    assert "30.0 MiB for the upload of secret on" in (await own_world.run("status"))[1]
    with pytest.raises(NotEnoughCopies, match=r"need 30\.0 MiB \(the largest: 'secret' on .*: 30\.0 MiB\)") as refused:
        await client.store("film", bytes(CAPACITY))
    assert "secret" not in s3_error(refused.value).text
    assert not (await (await own_world.client_of(vault)).status()).reservations, "a vault must not learn keys"
    await advance(reserved_source.FULL_CLAIM_S)
    await client.store("film", os.urandom(CAPACITY))
    assert not slow.done()
    slow.cancel()
    await asyncio.gather(slow, return_exceptions=True)


async def with_a_small_third_node(world):
    """Add two vaults, and return the one that has only `CAPACITY`. Every chunk's third copy then belongs on it."""
    _, small_node = await world.join("vault"), await world.join("vault")
    await world.client.change_setting("chunk_bytes", MIB)
    await world.client.change_layout(MemberChange(str(small_node.node_id), capacity=WITH_SNAPSHOT_ROOM))
    await advance_until(
        world.client.status, lambda status: sum(0 < peer.free <= CAPACITY for peer in status.peers) == 1
    )
    return small_node


async def test_more_copies_are_refused_if_one_node_has_no_room_for_its_share(own_world):
    client, small_node = own_world.client, await with_a_small_third_node(own_world)
    await client.change_setting("copies", 1)
    await client.set_copies("safe", 3)
    await client.set_copies("films", 1)
    await client.store("films/film", os.urandom(CAPACITY + 4 * MIB))
    await client.store("other/edited", os.urandom(CAPACITY + 4 * MIB))
    await client.store("other/edited", os.urandom(MIB))
    name = own_world.node.in_text(small_node.node_id.short)
    for command in (
        "copies films 3 --yes",
        "copies other 3 --yes",  # only an old version is too large
        "mv films/film safe/film",
        "cp films/film safe/film",
        "mv -r other safe/other",
    ):
        code, shown = await own_world.run(*command.split())
        assert code and re.search(rf"needs 3 copies, .* do not fit: they need [\d.]+ MiB more on {name} →", shown), (
            shown
        )
    code, shown = await own_world.run("copies", "films", "3")
    assert code and "do not fit" in shown and "Change it?" not in shown
    assert [each.copies for each in (await client.copies()).folders] == [1, 1, 3]
    code, shown = await own_world.run("settings", "copies", "3")
    assert not code and re.search(r"warning: the copies do not fit: they need [\d.]+ MiB more on", shown), shown
    await client.change_setting("copies", 1)
    await client.remove("other/edited", purge=True)
    code, shown = await own_world.run("settings", "copies", "3")
    assert not code and "do not fit" not in shown, "the folder with its own number needs no space"


async def test_more_copies_need_room_for_missing_copies_but_not_for_existing_ones(own_world):
    client, _ = own_world.client, await with_a_small_third_node(own_world)
    for folder in ("first", "second"):
        await client.set_copies(folder, 1)
        await client.store(f"{folder}/film", os.urandom(CAPACITY * 7 // 10))
    await client.set_copies("first", 3)
    await advance_until(client.copies, lambda found: not found.counting)
    with pytest.raises(NotEnoughCopies, match="second needs 3 copies"):
        await client.set_copies("second", 3)
    own_world.resume("resync", "rebalance")
    await advance_until(client.status, lambda status: status.copies_found[3:] >= [14] and not status.under_chunks)
    own_world.pause()
    for copies in (1, 3):  # the surplus copies still exist
        await client.set_copies("first", copies)
        await advance_until(client.copies, lambda found: not found.counting)


async def test_repair_and_copies_name_the_full_node_that_they_wait_for(own_world):
    own_world.resume("resync", "rebalance")
    client, small_node = own_world.client, await with_a_small_third_node(own_world)
    name = own_world.node.in_text(small_node.node_id.short)
    for size, warns in ((MIB, False), (CAPACITY + 4 * MIB, True)):
        (film := own_world.place / "film").write_bytes(os.urandom(size))
        code, shown = await own_world.run("store", str(film))
        assert (code, f"not all 3 copies fit; too little space on {name}" in shown) == (0, warns), shown
    await advance_until(client.status, lambda status: status.under_chunks and status.repair.waits_for == [name])
    assert f"left, waiting for space on {name}\n" in (await own_world.run("health"))[1]
    shown = (await own_world.run("copies"))[1]
    assert "MiB of copies are missing and wait for space" in shown
    assert f"no room for another chunk on {name} → 'dfs-core free'" in shown


async def test_repair_uses_another_node_instead_of_a_full_one(own_world):
    own_world.resume("resync", "rebalance")
    client = own_world.client
    await client.change_setting("copies", 2)
    full, leaving, _ = [await own_world.join("full") for _ in range(3)]
    own_world.chunks[full.node_id].capacity_bytes = 0
    await advance_until(client.status, lambda status: sum(peer.full for peer in status.peers) == 1)
    await client.store("film", os.urandom(40 * CHUNK))
    await own_world.end(leaving)
    await client.remove_member(str(leaving.node_id), force=True)
    await advance_until(lambda: sum(len(own_world.chunks[node].chunks) for node in own_world.nodes) >= 80)
    await advance_until(client.status, lambda status: status.health == "HEALTHY" and not status.repair.waits_for)


async def test_a_node_without_room_is_sent_no_chunks_until_it_has_some(own_world):
    own_world.resume("resync", "rebalance")
    client, _, small_node = own_world.client, await own_world.join("vault"), await own_world.join("vault")
    await client.change_setting("chunk_bytes", MIB)
    await client.change_layout(MemberChange(str(small_node.node_id), capacity=MIB * 3 // 2))

    def peer(status):
        return next(each for each in status.peers if each.node == str(small_node.node_id))

    await advance_until(client.status, lambda status: 0 < peer(status).free < 2 * MIB)
    await client.store("first", os.urandom(MIB))
    before = peer(await advance_until(client.status, lambda status: peer(status).full)).sent_bytes
    await client.store("film", os.urandom(4 * MIB))
    await client.store("note", os.urandom(CHUNK))
    await advance_until(client.status, lambda status: status.under_chunks == 5 and "no room" in str(status.reasons))
    await advance(5)  # repair tries meanwhile
    assert peer(await client.status()).sent_bytes - before < MIB
    await client.change_layout(MemberChange(str(small_node.node_id), capacity=WITH_SNAPSHOT_ROOM))
    await advance_until(client.status, lambda status: peer(status).chunks >= 6)


async def test_the_last_free_space_is_reserved_only_once(own_world):
    await fill(own_world)
    first = asyncio.create_task(own_world.client.store_stream(parts(4 * MIB), "one", size=CAPACITY * 3 // 4))
    await advance_until(lambda: bool(chunks(own_world)))
    with pytest.raises(NotEnoughCopies, match="and other uploads need 1"):
        await own_world.client.store_stream(parts(MIB), "two", size=CAPACITY // 2)
    first.cancel()
    await asyncio.gather(first, return_exceptions=True)
    await own_world.client.store("two", os.urandom(CAPACITY // 2))


async def test_an_upload_that_does_not_fit_first_names_the_nodes_to_start(own_world):
    """Also if the cluster does not wait for that node any more."""
    vault = await own_world.join("vault")
    await advance_until(lambda: vault.node_id in own_world.node.full.context.peers.alive())
    await own_world.end(vault)
    later = patch.object(Mesh, "returning", return_value=frozenset())  # as after some seconds
    with later, pytest.raises(NotEnoughCopies, match="1 of 2 required copies"):
        await own_world.client.store("film", os.urandom(9 * MIB))
    await fill(own_world)
    context = own_world.node.full.context
    await context.consensus.propose(SetMember(bytes(16), vault.node_id.digest, state="out"))
    await advance_until(lambda: len(context.members.layout.storing()) == 1)
    with later, pytest.raises(NotEnoughCopies, match=f"→ start {own_world.node.in_text(vault.node_id.short)}, or"):
        await own_world.client.store_stream(parts(MIB), "film", size=2 * CAPACITY)


async def begin(world, count, first=b"", ready=lambda: True):
    """Cancel an upload once the node has this many chunks and `ready()` is true."""
    storing = asyncio.create_task(world.client.store_stream(parts(CAPACITY * 3 // 4, first), "film"))
    await advance_until(lambda: (chunks(world) >= count and ready()) or storing.done())
    storing.cancel()
    await asyncio.gather(storing, return_exceptions=True)


async def test_a_cancelled_upload_frees_its_space_for_others(own_world):
    """Until the space is needed, the upload can be repeated without sending its chunks again."""
    held = own_world.chunks[own_world.node.node_id]
    await fill(own_world)
    await begin(own_world, CAPACITY // MIB // 2)
    assert held.chunks
    await advance_until(own_world.client.status, lambda status: 0.9 * CAPACITY < status.room.free_bytes <= CAPACITY)
    await own_world.client.store("photo", os.urandom(CAPACITY * 9 // 10))


async def test_cancelled_uploads_count_as_free_only_with_the_chunks_that_arrived(own_world):
    await fill(own_world)
    client, uploads = own_world.client, own_world.node.full.aborted_uploads
    await client.store("photo", os.urandom(4 * MIB))
    before = await advance_until(client.status, lambda status: status.room.free_bytes < CAPACITY - 4 * MIB)
    uploads.failed({os.urandom(32): 2 * MIB}, asyncio.CancelledError())  # it was still in flight
    await begin(own_world, 6)
    await advance_until(lambda: bool(uploads.left_over_on()) and uploads.left_over_bytes() > 4 * MIB)
    await advance_until(client.status, lambda s: s.free < before.free and s.room.free_bytes == before.room.free_bytes)


async def test_a_stream_of_the_reported_size_gets_all_copies_although_a_cancelled_upload_is_in_the_way(own_world):
    """The other two nodes have room for the quorum."""
    own_world.resume("resync", "rebalance")
    client = own_world.client
    for _ in range(2):
        await own_world.join("vault")
    await client.change_setting("chunk_bytes", MIB)
    await client.change_layout(MemberChange(str(own_world.node.node_id), capacity=WITH_SNAPSHOT_ROOM))
    empty = await advance_until(
        client.status, lambda status: status.copies == 3 and 0 < status.room.free_bytes < CAPACITY
    )
    await begin(own_world, 8)
    await advance_until(lambda: bool(own_world.node.full.aborted_uploads.left_over_on()))
    await advance_until(
        client.status, lambda status: status.free < 13 * MIB and status.room.free_bytes == empty.room.free_bytes
    )
    stored = await client.store_stream(parts(empty.room.free_bytes, ends=True), "film")
    await advance_until(lambda: not own_world.node.full.aborted_uploads.left_over_on())
    assert stored.size > 19 * MIB
    await advance_until(lambda: chunks(own_world) == stored.chunks)


def delay_page_until_abandoned(monkeypatch):
    """Make the log get an upload's first manifest page only when the upload has been cancelled.

    Returns a function that tells whether that page is in flight.
    """
    propose, pages = Consensus.propose, []

    async def delayed(self, command):
        if isinstance(command, Refer) and not pages:
            pages.append(command)
            await asyncio.Event().wait()
        if isinstance(command, Abandon):
            await propose(self, pages[0])
        return await propose(self, command)

    monkeypatch.setattr(Consensus, "propose", delayed)
    return lambda: bool(pages)


@pytest.mark.parametrize("upload", ["multipart", "large", "large with a page in flight"])
async def test_an_ended_upload_frees_its_space_after_a_restart_but_a_purged_file_does_not(
    own_world, monkeypatch, upload
):
    own_world.resume("collect")
    await fill(own_world)
    await own_world.client.store("purged", os.urandom(CHUNK))
    await own_world.client.remove("purged", purge=True)
    purged = set(own_world.chunks[own_world.node.node_id].chunks)
    if upload == "multipart":
        await own_world.client.store(f"{UPLOADS}bucket~1/00001", os.urandom(CAPACITY // 2))
        await own_world.client.remove(f"{UPLOADS}bucket~1", prefix=True, purge=True)
    else:
        monkeypatch.setattr(writer, "PAGE_CHUNKS_MAX", 2)
        if upload == "large":
            await begin(own_world, CAPACITY // MIB * 2 // 3)
        else:
            await begin(own_world, len(purged) + 4, ready=delay_page_until_abandoned(monkeypatch))
        await advance_until(lambda: own_world.node.full.aborted_uploads.left_over_bytes() > 0)
    async with own_world.stopped():
        pass
    client = await own_world.client_of(own_world.node)
    await client.store("photo", os.urandom(CAPACITY * 9 // 10))
    assert purged <= own_world.chunks[own_world.node.node_id].chunks.keys()


async def test_a_cancelled_upload_no_longer_counts_as_free_once_it_is_repeated(own_world):
    await fill(own_world)
    film = os.urandom(CAPACITY * 3 // 4)
    await begin(own_world, CAPACITY // MIB // 2, film)
    await advance_until(lambda: own_world.node.full.aborted_uploads.left_over_bytes() > 0)
    await own_world.client.store("film", film + os.urandom(CHUNK))
    await advance_until(own_world.client.status, lambda status: status.room.free_bytes <= CAPACITY // 4)


async def test_free_also_ends_the_cancelled_uploads_of_other_nodes(own_world):
    """They would otherwise count the deleted chunks as free space a second time."""
    follower = await own_world.join("full")
    client = await own_world.client_of(follower)
    await advance_until(client.status, lambda status: status.copies == 2)
    await client.store(f"{UPLOADS}bucket~1/00001", os.urandom(CHUNK))
    await client.remove(f"{UPLOADS}bucket~1", prefix=True, purge=True)
    await advance_until(lambda: follower.full.aborted_uploads.left_over_bytes() > 0)
    await own_world.client.free("deleted")
    await advance_until(lambda: not follower.full.aborted_uploads.left_over_bytes())


async def test_an_upload_waits_as_long_as_space_keeps_becoming_free(own_world):
    own_world.resume("collect")
    await fill(own_world)
    await own_world.client.change_setting("grace_ms", 0)
    for number in range(18):
        await own_world.client.store(str(number), os.urandom(MIB))
    await advance_until(own_world.client.status, lambda status: status.room.free_bytes < 2 * MIB)
    storing = asyncio.create_task(own_world.client.store("film", os.urandom(18 * MIB)))
    for number in range(18):
        await own_world.client.remove(str(number), purge=True)
        await advance(reservations.WAIT_S / 5)
    await storing


async def test_an_upload_waits_for_the_space_that_deleted_chunks_still_occupy_in_packs(own_world):
    await fill(own_world)
    held = own_world.chunks[own_world.node.node_id]
    uncompacted = dataclasses.replace(await held.usage(), free_bytes=0, dead_bytes=CAPACITY)
    with patch.object(held, "usage", return_value=uncompacted):
        await advance_until(own_world.client.status, lambda status: not status.room.free_bytes)
        storing = asyncio.create_task(own_world.client.store("film", os.urandom(18 * MIB)))
        await advance(reservations.WAIT_S)
    await storing


async def test_chunks_that_were_part_of_a_file_stay_for_the_grace_time(own_world):
    own_world.resume("collect")
    held, data = own_world.chunks[own_world.node.node_id].chunks, os.urandom(4 * CHUNK)
    await own_world.client.store("film", data)
    await own_world.client.remove("film", purge=True)
    old = set(held)
    await begin(own_world, len(old) + 40, data)
    await advance_until(lambda: own_world.node.full.aborted_uploads.left_over_bytes() > 0)
    await own_world.node.full.gc.make_room(own_world.node.node_id)
    await advance_until(lambda: set(held) == old)


async def test_the_chunks_of_many_failed_uploads_are_not_remembered(own_world, monkeypatch):
    own_world.resume("collect")
    monkeypatch.setattr(gc_candidates, "CANDIDATES_MAX", 1)
    held = own_world.chunks[own_world.node.node_id].chunks
    await begin(own_world, 10)
    await advance_until(lambda: own_world.node.full.aborted_uploads.left_over_bytes() > 0)
    kept = len(held)
    await begin(own_world, kept + 10)
    await advance_until(lambda: len(held) == kept)


async def test_free_deletes_abandoned_parts_but_not_the_state_of_a_gateway(own_world, monkeypatch):
    monkeypatch.setattr(reclaimable, "ABANDONED_AFTER_MS", 0)
    state = [f"{UPLOADS}~events/webhook", f"{UPLOADS}~lifecycle/turn"]
    for key in (*state, f"{UPLOADS}bucket~1/00001"):
        await own_world.client.store(key, b"1")
    await own_world.client.free(["unfinished"])
    assert [entry.key async for entry in own_world.client.keys(UPLOADS)] == state
