"""The table of `test_serving.py`: what a machine still serves while its node reports a problem about itself."""

from functools import partial
from operator import eq
from random import Random
from typing import NamedTuple
from unittest.mock import patch

from dfs_core.errors import StoreError
from dfs_core.replication.log import snapshots
from dfs_core.replication.log.consensus import ELECTION_S_MAX
from dfs_core.replication.workers import scrub
from tests.cluster.problems import cluster_rows, health_rows, node_rows, task_rows
from tests.cluster.problems.cluster_setup import fill_disk, join_voters, start_again, store_everywhere
from tests.cluster.problems.machine_setup import configure, succeed
from tests.cluster.problems.table import Caused
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK

ADDRESS = "127.0.0.1"  # stands for the shared address
ALL = frozenset({"page", "WebDAV", "S3"})
NOTHING = frozenset()


class Case(NamedTuple):
    kind: str
    cause: object  # an async generator like that of a row; its first `Caused` names the machine
    serves: frozenset = ALL
    certificate: tuple = ()  # the owner's: its host, and the day from now on which it expires


def clock_off_by(seconds):
    async def cause(world, monkeypatch):
        other, _ = await join_voters(world, "full", "full")
        other.context.clock.ahead_s = seconds
        yield Caused(about=other)

    cause.__name__ = f"by_{seconds}_s"
    return cause


async def damaged_snapshot_after_a_long_absence(world, monkeypatch):
    other, _ = await join_voters(world, "full", "full")
    await world.end(other)
    await world.put("a", "b")
    for node in world.nodes.values():
        await node.full.replica.compact_log(node.full.consensus.applied_index)
    (other.data_dir / snapshots.PART_NAME).mkdir()
    yield Caused(about=await start_again(world, other))


def leader_banned_beside(role):
    """A third full node can take over the lead, but a witness cannot."""

    async def cause(world, monkeypatch):
        other, _ = await join_voters(world, "full", role)
        world.resume("resync")
        await advance_until(lambda: world.chunks[other.node_id].chunks)
        await succeed(world, "peers", "ban", other.full.consensus.leader, "--for", "1h", node=other)
        await advance(2 * ELECTION_S_MAX)
        yield Caused(about=other)

    cause.__name__ = f"leader_beside_{role}"
    return cause


async def earlier_secret_that_no_node_has(world, monkeypatch):
    other = await world.join("full")
    for epoch in (2, 3):
        await world.client.rotate_secret()
        await advance_until(lambda: other.full.replica.keyring.secrets.current, partial(eq, epoch))
    await world.end(other)
    next(other.data_dir.glob("secrets/epoch-000002-*")).unlink()
    monkeypatch.setattr(world.node.full.replica.keyring, "get", lambda *_: None)
    yield Caused(about=await world.start("n2"))


async def paused_scrub(world, monkeypatch):
    other = await world.join("full")
    await succeed(world, "workers", "pause", "scrub", node=other)
    await world.end(other)
    other = await start_again(world, other)
    await succeed(world, "settings", "scrub_ms", "1m")
    monkeypatch.setattr(scrub, "LATE", 0.6)
    yield Caused(about=other)


async def node_without_flushes(world, monkeypatch):
    other = await world.join("full")
    await world.end(other)
    configure(other, "durability", '"relaxed"')
    yield Caused(about=await start_again(world, other))


async def own_certificate(world, monkeypatch):
    yield Caused(about=world.node)


async def read_only_chunk_disk(world, monkeypatch):
    other, _ = await join_voters(world, "full", "full")
    with patch.object(world.chunks[other.node_id], "put", side_effect=StoreError("Read-only file system")):
        await world.client.store("file", Random(0).randbytes(CHUNK))
        yield Caused(about=other)


async def unreadable_chunk_disk(world, monkeypatch):
    other, _ = await join_voters(world, "full", "full")
    store, error = world.chunks[other.node_id], StoreError("Input/output error")
    with patch.object(store, "put", side_effect=error), patch.object(store, "get", side_effect=error):
        await world.client.store("file", Random(0).randbytes(CHUNK))
        yield Caused(about=other)


async def slow_chunk_disk(world, monkeypatch):
    other, _ = await join_voters(world, "full", "full")
    with health_rows.delayed(world.chunks[other.node_id], "put", 5):
        await store_everywhere(world, chunks=1)
        yield Caused(about=other)


async def unmounted_second_disk(world, monkeypatch):
    world.on_disk.add("n2")
    other, _ = await join_voters(world, "full", "full")
    await succeed(world, "disk", "add", world.place / "disk", "--capacity", "50M", node=other)
    (world.place / "disk").rename(world.place / "unmounted")
    yield Caused(about=other)


async def no_room_for_chunks(world, monkeypatch):
    other, _ = await join_voters(world, "full", "full")
    await store_everywhere(world, chunks=32)
    await succeed(world, "layout", "set", other.node_id, "--capacity", "2M")
    yield Caused(about=other)


async def disk_filled_by_another_program(world, monkeypatch):
    other, _ = await join_voters(world, "full", "full")
    fill_disk(monkeypatch, other)
    yield Caused(about=other)


CASES = [
    Case("catalog_differs", node_rows.two_histories, NOTHING),
    Case("cloned", node_rows.copy_of_a_running_vault),
    Case("refused", node_rows.restored_disk_image, NOTHING),
    Case("clock_wrong", clock_off_by(-600)),
    Case("clock_wrong", clock_off_by(-1000), ALL - {"S3"}),
    Case("clock_wrong", clock_off_by(1000), ALL - {"S3"}),
    Case("catalog_missing", node_rows.lost_databases_on_a_full_disk, NOTHING),
    Case("catch_up_failed", node_rows.long_absence_and_a_full_disk, NOTHING),
    Case("catch_up_failed", damaged_snapshot_after_a_long_absence, NOTHING),
    Case("database_unchecked", node_rows.read_error_in_a_database),
    Case("scrub_incomplete", node_rows.unreadable_chunk),
    Case("damaged_copies", node_rows.overwritten_chunk),
    Case("worker_paused", node_rows.paused_worker),
    Case("task_failing", task_rows.file_that_cannot_be_replaced),
    Case("task_overdue", task_rows.scrub_whose_listing_never_ends),
    Case("secret_missing", task_rows.secret_that_no_node_supplies, NOTHING),
    Case("secret_missing", earlier_secret_that_no_node_has),
    Case("key_file_unusable", task_rows.missing_key_file),
    Case("peer_banned", node_rows.banned_vault),
    Case("peer_banned", leader_banned_beside("full")),
    Case("peer_banned", leader_banned_beside("witness"), NOTHING),
    Case("no_leader", health_rows.follower_that_cannot_write_its_log, NOTHING),
    Case("storage_failed", read_only_chunk_disk),
    Case("storage_failed", unreadable_chunk_disk),
    Case("storage_slow", slow_chunk_disk),
    Case("disk_lost", unmounted_second_disk),
    Case("node_full", no_room_for_chunks),
    Case("disk_crowded", disk_filled_by_another_program),
    Case("scrub_overdue", paused_scrub),
    Case("folder_failing", cluster_rows.unreadable_directory),
    Case("relaxed_durability", node_without_flushes),
    Case("drill_impossible", task_rows.restore_test_that_cannot_dial_the_vault),
    Case("gateway_certificate", own_certificate, NOTHING, (ADDRESS, -1)),
    Case("gateway_certificate", own_certificate, ALL, (ADDRESS, 1)),
    Case("gateway_certificate", own_certificate, ALL, ("nas.example.org", -1)),
]
# These need processes or interfaces. `tests/process/server/test_address_faults.py` has a fault of this name.
WITH_KEEPALIVED = {
    "gateway_down": "dead_gateway",
    "gateway_frozen": "frozen_gateway",
    "address_unusable": "interface_down",
    "locked": "locked_node",
    "no_majority": "no_majority",
}
# No running full node reports these, and no other node can have the address.
NEVER_ON_A_FULL_NODE = {
    "log_split",  # a full node stops with this error
    "witness_stopped",
    "witness_filling",
    "mass_deletion",
    "no_snapshots",
    "vault_isolated",
    "hold_full",
    "capacity_exceeded",
}
