"""Garbage collection, freeing up space on request, and the reported free space."""

import asyncio
import os
import shutil
from unittest.mock import patch

import pytest

from dfs_core.client import Client
from dfs_core.encoding.commands import SetMember
from dfs_core.encoding.control_messages import CollectReported, PendingFree
from dfs_core.errors import Refused
from dfs_core.limits import SEAL_OVERHEAD_BYTES
from dfs_core.replication.workers import gc
from dfs_core.server import Node, NodeConfig
from dfs_core.server.creation.cluster_init import init
from dfs_core.server.creation.cluster_join import join
from dfs_core.server.recovery.gc_pause import GcPause
from tests.support.virtual_time import advance_until
from tests.world import CHUNK, World


async def freeable(world: World) -> dict[str, tuple[int, int]]:
    """Number and chunks of each kind."""
    return {each.kind: (each.count, each.bytes // CHUNK) for each in (await world.client.free()).kinds if each.count}


async def test_each_kind_frees_its_estimate_and_nothing_else_and_nothing_during_a_gc_pause(own_world):
    own_world.resume("collect", "expire")
    client, held = own_world.client, own_world.chunks[own_world.node.node_id].chunks
    shared, last = os.urandom(CHUNK), os.urandom(3 * CHUNK)
    await client.store("film", os.urandom(2 * CHUNK) + shared)
    await client.store("film", last + shared)  # the older version has two chunks of its own
    await client.store("gone", os.urandom(4 * CHUNK))
    await client.remove("gone")
    await client.store("purged", os.urandom(5 * CHUNK))
    await client.remove("purged", purge=True)
    assert await freeable(own_world) == {"deleted": (5, 5), "removed": (1, 4), "versions": (1, 2)}
    assert len(held) == 15, "looking deletes nothing"

    # After a forced recovery, a file that looks deleted may be one that only the lost nodes knew.
    with patch.object(GcPause, "reason", "nothing is deleted until 'dfs-core recovery lift'"):
        with pytest.raises(Refused, match="recovery lift"):
            await client.free("deleted")
        assert await freeable(own_world) == {}
        _, shown = await own_world.run("free")
        assert "nothing can be freed now: nothing is deleted until 'dfs-core recovery lift'" in shown
        assert "about to free" not in shown
    assert (await client.free(["deleted"], report=False)).kinds == []
    await advance_until(lambda: len(held) == 10)
    assert {each.kind: each.count for each in (await client.free(["versions"])).kinds}["versions"] == 1
    await advance_until(lambda: len(held) == 8)
    assert [entry.key async for entry in client.history("gone")] == ["gone", "gone"]
    await client.free(["removed"])
    await advance_until(lambda: len(held) == 4)
    assert await client.retrieve("film") == last + shared
    assert await freeable(own_world) == {}


async def test_two_nodes_on_one_disk_offer_it_once(tmp_path, monkeypatch):
    """Each of them was told that it has a pebibyte. One that is away is not counted before it has reported."""
    disk = os.statvfs_result((4096, 4096, *[1 << 24] * 6, 0, 255))  # empty, with 64 GiB
    monkeypatch.setattr(os, "statvfs", lambda _: disk)  # the reserve would be a large part of a fuller disk's space
    await asyncio.to_thread(init, tmp_path / "one", listen="127.0.0.1:0", capacity=1 << 50, copies=2)
    async with Node(NodeConfig.load(tmp_path / "one")) as first:
        line = await first.invite("full", 60.0)
        await asyncio.to_thread(join, line, tmp_path / "two", listen="127.0.0.1:0", capacity=1 << 50)
        control = str(first.ready_line["control"])
        async with Node(NodeConfig.load(tmp_path / "two")), Client.connect(control) as client:
            found = await advance_until(
                client.status, lambda status: [peer.free > 0 for peer in status.peers] == [True, True]
            )
    free = shutil.disk_usage(tmp_path).free
    assert found.room.offered_bytes == pytest.approx(free, rel=0.05)
    assert found.room.free_bytes == pytest.approx(free / 2, rel=0.05)
    async with (  # the other one is away, and nobody knows what it really has
        Node(NodeConfig.load(tmp_path / "one")) as first,
        Client.connect(str(first.ready_line["control"])) as client,
    ):
        found = await advance_until(client.status, lambda status: status.room.free_bytes >= 0)
    assert found.room.offered_bytes == pytest.approx(free, rel=0.05)


COUNT = 5  # more than are condemned at once
BYTES = COUNT * (CHUNK + SEAL_OVERHEAD_BYTES)


async def test_one_request_deletes_all_due_chunks_and_a_vault_holds_them(own_world, monkeypatch):
    monkeypatch.setattr(gc, "BATCH_CHUNKS", 2)
    client, vault = own_world.client, await own_world.join()
    there = await own_world.client_of(vault)
    await client.store("a", os.urandom(COUNT * CHUNK))
    await advance_until(there.status, lambda status: status.chunks == COUNT)
    await client.remove("a", purge=True)
    early = await client.collect(dry_run=True)
    assert (early.chunks, early.pending.chunks, early.pending.bytes) == (0, COUNT, BYTES)
    assert 86_000 < early.pending.next_s <= 86_400
    await client.change_setting("grace_ms", 0)
    assert await client.collect(dry_run=True) == CollectReported(COUNT, BYTES, PendingFree(COUNT, BYTES, next_s=0))
    with patch.object(GcPause, "reason", "somebody forced a majority"):
        held_back = await client.collect()
        assert (held_back.off, held_back.pending.condemned_chunks) == ("somebody forced a majority", 0)
    assert (await client.collect()).chunks == COUNT
    await advance_until(client.status, lambda status: status.pending_free == PendingFree())
    assert own_world.chunks[own_world.node.node_id].chunks == {}
    status = await advance_until(there.status, lambda status: status.chunks == 0)
    assert (status.held.chunks, status.held.bytes) == (COUNT, BYTES)


async def test_an_offline_node_keeps_deletions_pending_until_it_is_out(own_world):
    client, vault = own_world.client, await own_world.join()
    await client.store("a", os.urandom(COUNT * CHUNK))
    await own_world.end(vault)
    await client.remove("a", purge=True)
    await client.change_setting("grace_ms", 0)
    assert (await client.collect()).pending == PendingFree(COUNT, BYTES, COUNT, BYTES)
    await advance_until(client.status, lambda status: status.chunks == 0)
    assert (await client.status()).pending_free.condemned_chunks == COUNT
    await own_world.node.full.context.consensus.propose(SetMember(b"out", vault.node_id.digest, state="out"))
    await advance_until(client.status, lambda status: status.pending_free == PendingFree())
