"""The cluster's layout and settings, and per-folder numbers of copies."""

import os
import re
from unittest.mock import patch

import msgspec
import pytest

from dfs_core.client import MemberChange
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import InvalidInput, Refused, StaleLayout
from dfs_core.limits import GIB, SEAL_OVERHEAD_BYTES
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.settings import SETTINGS
from dfs_core.model.space.fullness import snapshot_room
from dfs_core.server.api.settings import SharedSettings
from tests.support.virtual_time import advance_until
from tests.world import CHUNK, World, recorded


async def test_a_change_that_was_previewed_on_another_layout_is_refused(node, client):
    await client.store("key", os.urandom(100_000))
    before, me = await client.layout(), str(node.node_id)
    (only,) = before.nodes
    assert (only.node, only.role, only.capacity, only.state, only.up) == (me, "full", GIB, "joined", True)
    room = snapshot_room(0, GIB)
    assert (before.copies, before.usable_bytes, before.stale) == (1, GIB - room, False)
    assert before.stored_bytes == only.placed_bytes >= 100_000
    change = MemberChange(me, zone="attic", capacity=GIB // 2)
    found = await client.preview_layout([change], copies=2)
    assert (found.usable_before, found.usable_after, found.exact, found.refused) == (GIB - room, GIB // 2, True, "")
    assert (await client.layout()).revision == before.revision == found.revision, "a preview changes nothing"
    await client.change_layout(change, found.revision)
    with pytest.raises(StaleLayout):
        await client.change_layout([MemberChange(me, zone="cellar")], found.revision)
    await advance_until(client.status, lambda status: status.capacity == GIB // 2)
    (only,) = (await client.layout()).nodes
    assert (only.zone, only.capacity) == ("attic", GIB // 2)
    await client.change_layout([MemberChange(me, zone="")])
    assert (await client.layout()).nodes[0].zone == ""


async def test_a_preview_does_not_count_copies_that_are_already_in_place(own_world):
    client = own_world.client
    await client.store("on one", os.urandom(20_000))
    vault = str((await own_world.join()).node_id)
    await client.store("on both", os.urandom(2 * CHUNK))
    await client.change_layout([MemberChange(vault, state="draining")])  # its workers are paused, so it deletes nothing
    found = await client.preview_layout([MemberChange(vault, state="joined")])
    assert found.moved_chunks == 1 and 20_000 <= found.moved_bytes < 30_000


async def test_a_node_is_drained_and_the_draining_undone(own_world):
    client, vault = own_world.client, str((await own_world.join()).node_id)
    assert (await client.preview_layout([])).storing_after == 2
    found = await client.preview_layout([MemberChange(vault, state="draining")])
    assert (found.storing_after, found.copies_after) == (1, 2), "reported while nothing is stored, too"
    await client.change_layout([MemberChange(vault, state="draining")])
    states = {each.node: each.state for each in (await client.layout()).nodes}
    assert states[vault] == "draining"
    await client.change_layout([MemberChange(vault, state="joined")])
    assert {each.state for each in (await client.layout()).nodes} == {"joined"}
    with pytest.raises(InvalidInput, match="dfs-core remove"):
        await client.change_layout([MemberChange(vault, state="removed")])


async def test_every_node_reports_how_many_referenced_chunks_a_node_holds(own_world):
    """`dfs-core drain` waits for 0, although deleted chunks stay for a day."""
    client, there = own_world.client, await own_world.client_of(await own_world.join("full"))
    await client.store("key", b"x" * 100_000)
    await client.remove("key", purge=True)
    for asked in (client, there):
        await advance_until(
            asked.layout, lambda found: all(each.chunks and not each.held_chunks for each in found.nodes)
        )


async def test_watching_the_layout_samples_the_chunks_only_after_a_change(own_world):
    client, catalog = own_world.client, own_world.node.full.context.catalog
    before = await client.layout()
    with patch.object(catalog, "sample", wraps=catalog.sample) as sample:
        for _ in range(3):
            await client.layout()
    assert sample.call_count == 0
    await client.store("key", os.urandom(100_000))
    assert (await client.layout()).nodes[0].placed_bytes >= before.nodes[0].placed_bytes + 100_000


async def test_invalid_layout_changes_are_refused(world):
    client, me = world.client, str(world.node.node_id)
    attic = MemberChange(me, zone="attic")
    for changes in ([attic, attic], [MemberChange("ab" * 32, zone="attic")], [MemberChange("zz")]):
        with pytest.raises(InvalidInput):
            await client.change_layout(changes)
    for state in ("out", "gone"):  # only the cluster sets them
        with pytest.raises(InvalidInput):
            await client.preview_layout([MemberChange(me, state=state)])
    for change in (client.preview_layout, client.change_layout):
        with pytest.raises(InvalidInput, match="dfs-core drain"):
            await change([MemberChange(me, capacity=0)])
    draining = [MemberChange(me, state="draining")]
    assert "no node" in (await client.preview_layout(draining)).refused
    with pytest.raises(Refused):
        await client.change_layout(draining)


async def test_a_changed_setting_applies_and_is_recorded(own_world):
    watcher = own_world.node.events.subscribe()
    await own_world.client.change_setting("chunk_bytes", 2 * CHUNK)
    assert own_world.node.full.writer.chunk_bytes() == 2 * CHUNK, "the node applies the setting before it answers"
    assert {one.name: one.value for one in (await own_world.client.settings()).settings}["chunk_bytes"] == 2 * CHUNK
    await recorded(watcher, "chunk_bytes")


def report(node: int, role: str, applied: int, repair_bytes_s: int) -> NodeReport:
    return NodeReport(
        bytes([node]) * 32, 1, "0", 1.0, role, "ready", applied, b"", 1, 0, 0, 1, 1,
        repair_bytes_s=repair_bytes_s, scrub_ms=1000 * node,
    )  # fmt: skip


def test_a_vault_follows_the_full_node_that_has_read_furthest():
    reports = list[NodeReport]()
    agreed = SharedSettings(lambda: reports)
    assert (agreed.repair_bytes_s, agreed.scrub_ms) == (0, SETTINGS["scrub_ms"].default)
    reports += [report(1, "full", 5, 100), report(2, "full", 9, 200), report(3, "vault", 99, 300)]
    assert (agreed.repair_bytes_s, agreed.scrub_ms) == (200, 2000)
    reports[0] = msgspec.structs.replace(reports[0], applied=10)
    assert agreed.repair_bytes_s == 100
    agreed.read({"repair_bytes_s": 7})  # of its own catalog, if it is a full node
    assert (agreed.repair_bytes_s, agreed.scrub_ms) == (7, SETTINGS["scrub_ms"].default)


async def test_a_vault_that_calls_itself_a_full_node_sets_nothing(own_world):
    vault = await own_world.join()
    for node in (vault.node_id, NodeId(b"n" * 32)):  # the second is no member
        vault.context.reports[node] = report(9, "full", 10**9, 10**7)
    await own_world.client.change_setting("repair_bytes_s", 10**6)
    await advance_until(lambda: vault.chunk_service.agreed.repair_bytes_s == 10**6)


async def chunks_of(world: World, key: str) -> set[Address]:
    found = await world.client.stat(key, chunk_list=True)
    return {Address.parse(chunk.address) for chunk in found.chunks}


async def test_a_folders_number_of_copies_also_applies_to_files_moved_into_it(own_world):
    """What becomes of copies that are there already: tests/cluster/replication/workers/test_copies.py."""
    own_world.resume("resync", "rebalance")
    world, client = own_world, own_world.client
    for _ in range(2):
        await world.join("full")
    stores = world.chunks.values()

    def copies_of(chunk: Address) -> int:
        return sum(chunk in store.chunks for store in stores)

    async def has(key: str, copies: int) -> None:
        chunks = await chunks_of(world, key)
        await advance_until(lambda: all(copies_of(chunk) == copies for chunk in chunks))

    await client.store("Photos/one", both := os.urandom(CHUNK))
    await client.set_copies("Films", 1)
    assert (await client.store("Films/new", os.urandom(CHUNK))).copies == 1
    assert [copies_of(chunk) for chunk in await chunks_of(world, "Films/new")] == [1], "no other was made"
    await client.store("Films/same", both)
    await has("Photos/one", 3)
    found = {one.path: (one.copies, one.files, one.bytes, one.disk_bytes) for one in (await client.copies()).folders}
    sealed = CHUNK + SEAL_OVERHEAD_BYTES
    assert found == {"": (3, 1, CHUNK, 3 * sealed), "Films": (1, 2, 2 * CHUNK, 2 * sealed)}
    await advance_until(client.copies, lambda listed: not listed.counting)
    _, shown = await world.run("copies")
    assert re.search(r"Films +1 +128 KiB +128 KiB +256 KiB", shown) and "Films: 128 KiB stay on disk for files" in shown
    await client.move("Films/new", "Photos/new")
    await has("Photos/new", 3)


async def test_files_count_towards_the_nearest_folder_with_its_own_number_of_copies(world):
    await world.put("a/1", "a/b/2", "a/b/c/3", "a/b/c/4", data=b"12345")
    for name, copies in (("a", 2), ("a/b/c", 4), ("a/b/c/4", 1)):
        await world.client.set_copies(world.key(name), copies)
    listed_in_full = {one.path: one for one in (await world.client.copies()).folders}
    listed = {path.removeprefix(world.key()): one for path, one in listed_in_full.items()}
    found = {name: (one.copies, one.files) for name, one in listed.items() if name}
    assert found == {"a": (2, 2), "a/b/c": (4, 1), "a/b/c/4": (1, 1)}
    quick = {one.path: (one.copies, one.files) for one in (await world.client.copies(sizes=False)).folders}
    assert quick == {path: (one.copies, 0) for path, one in listed_in_full.items()}
    (one,) = (await world.client.copies(world.key("a/b"))).folders
    assert (one.copies, one.chosen, one.files, one.bytes) == (2, False, 1, 5)


async def test_rules_about_copies_use_the_numbers_of_folders_that_have_files(own_world):
    client, other = own_world.client, await own_world.join("full")
    await client.change_setting("copies", 1)
    for folder, copies in (("Photos", 2), ("Photos/empty", 5), ("gone", 4)):
        await client.set_copies(folder, copies)
    await client.store("Photos/a", b"a")
    await client.store("gone!", b"next to the folder")
    await advance_until(client.health, lambda found: found.state == "HEALTHY" and found.report.most_copies == 2)
    assert (await client.layout()).most_copies == 2
    code, output = await own_world.run("remove", other.node_id.short)
    assert code and "only 1 of 2 copies per chunk possible" in output and "but the target is 2" in output
    assert "the number of Photos/empty and 1 more applies to no current file" in (await own_world.run("copies"))[1]
