"""The rows for the problems that each full node derives by itself."""

import os

import pytest

from dfs_core.client import QuotaExceeded
from dfs_core.limits import KIB, MIB
from dfs_core.problems import advice
from dfs_core.problems.kinds import KINDS
from dfs_core.server.problems import vault_checks
from dfs_core.server.recovery import restore_drill
from dfs_core.server.space import refused_uploads
from tests.cluster.problems.cluster_setup import (
    back_up,
    fill_disk,
    force_quorum,
    join_voters,
    lose_voter_and_force,
    node_on_old_disk_image,
    rejoin,
    rejoin_and_remove,
    restore_backup,
    start_again,
    store_everywhere,
    vault_with_restore_point,
)
from tests.cluster.problems.machine_setup import set_disk_usage, succeed
from tests.cluster.problems.table import Caused, row, until_gone
from tests.support.damaged_files import unlistable
from tests.support.old_protocols import TOO_OLD, announce_protocols
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance


def show_sooner(monkeypatch, kind):
    monkeypatch.setitem(KINDS, kind, KINDS[kind]._replace(shown_after_s=3.0))


@row("unreachable")
async def stopped_vault(world, monkeypatch):
    vault = await world.join("vault")
    await world.end(vault)
    yield Caused(about=vault)
    await start_again(world, vault)


@row("too_old", advice.UPGRADE_MACHINE)
async def vault_of_an_old_release(world, monkeypatch):
    vault = await world.join("vault")
    await world.end(vault)
    old_nodes = announce_protocols(monkeypatch)
    old_nodes[vault.node_id] = TOO_OLD
    vault = await start_again(world, vault)
    yield Caused(about=vault)
    await world.stop(vault)
    old_nodes.clear()
    await start_again(world, vault)


@row("rejected")
async def restored_disk_image(world, monkeypatch):
    other = await node_on_old_disk_image(world, monkeypatch)
    yield Caused(about=other)
    await rejoin_and_remove(world, other)


@row("log_full")
async def voter_with_space_only_for_deleting(world, monkeypatch):
    (other,) = await join_voters(world, "full")
    with monkeypatch.context() as disk:
        fill_disk(disk, other, 4 * MIB)
        await world.put("a")
        yield Caused()


@row("disk_crowded")
async def disk_filled_by_another_program(world, monkeypatch):
    vault = await world.join("vault")
    with monkeypatch.context() as disk:
        fill_disk(disk, vault)
        yield Caused(about=vault)


async def node_filled_with_a_purged_file(world, capacity):
    other = await world.join("full")
    await store_everywhere(world, chunks=64)
    await succeed(world, "layout", "set", other.node_id, "--capacity", capacity)
    await world.client.remove("file", purge=True)
    world.resume("collect", "expire")
    return other


@row("node_full")
async def full_node(world, monkeypatch):
    yield Caused(about=await node_filled_with_a_purged_file(world, "4M"))


@row("nearly_full")
async def nearly_full_node(world, monkeypatch):
    yield Caused(about=await node_filled_with_a_purged_file(world, "4900K"))


@row("files_abandoned")
async def forced_recovery_from_a_backup(world, monkeypatch):
    (other,) = await join_voters(world, "full")
    back_up(world.node)
    await other.store("late", b"x")
    async with world.stopped():
        await world.stop(other)
        restore_backup(world.node)
        await force_quorum(world, world.node, other)
    yield Caused(about=await rejoin(world, other))
    await succeed(world, "recovery", "lift", answers=["no"])


@row("files_incomplete", advice.GIVE_UP_FILES)
async def forced_recovery_without_the_chunks(world, monkeypatch):
    (other,) = await join_voters(world, "full")
    back_up(world.node)
    await other.store("late", os.urandom(64 * KIB))
    async with world.stopped():
        await world.stop(other)
        restore_backup(world.node)
        await force_quorum(world, world.node, other)
    for store in world.chunks.values():
        store.chunks.clear()
    await rejoin(world, other)
    yield Caused(answers=("no",))


@row("gc_paused")
async def forced_recovery(world, monkeypatch):
    await lose_voter_and_force(world)
    yield Caused(seen_on=await world.join("full"), answers=("no",))


@row("snapshot_stuck")
async def snapshot_for_a_full_vault(world, monkeypatch):
    other = await world.join("full")
    vault = await world.join("vault")
    await store_everywhere(world, chunks=16)
    await succeed(world, "layout", "set", vault.node_id, "--capacity", "1M")
    await advance(2)
    await world.run("recovery", "snapshot")
    world.resume("resync")
    yield Caused(about=vault, seen_on=other)
    await succeed(world, "layout", "set", vault.node_id, "--capacity", "1G")


@row("drill_failed")
async def weekly_drill_without_space_for_the_catalog(world, monkeypatch):
    other = await world.join("full")
    await vault_with_restore_point(world)
    with monkeypatch.context() as week:
        set_disk_usage(week, world.node.data_dir, free=0)
        week.setattr(restore_drill, "STARTUP_DELAY_S", 0.0)
        world.node.chunk_service.worker_pool.run_now("drill")
        await advance(2)
    yield Caused(seen_on=other, given=world.founded.recovery_sheet)


@row("backup_overdue")
async def backup_that_has_stopped(world, monkeypatch):
    other = await world.join("full")
    await world.client.store("last-backup/laptop", b"Monday")
    await world.client.expect_backup("last-backup/laptop", 10)
    yield Caused(seen_on=other)
    await world.client.store("last-backup/laptop", b"Friday")


@row("sheet_unconfirmed")
async def new_cluster(world, monkeypatch):
    yield Caused(seen_on=await world.join("full"))


@row("away_too_long")
async def laptop_that_stays_off(world, monkeypatch):
    laptop = await world.join("full")
    await world.client.change_setting("out_ms", 1000)
    await succeed(world, "layout", "set", laptop.node_id, "--away", "5s")
    await advance(2)
    await world.end(laptop)
    yield Caused(about=laptop)
    await start_again(world, laptop)


@row("link_broken")
async def two_nodes_without_a_link(world, monkeypatch):
    other, third = await join_voters(world, "full", "full")
    await succeed(world, "peers", "ban", third.node_id, "--for", "1h", node=other)
    yield Caused(about=third)
    await succeed(world, "peers", "allow", third.node_id, node=other)


@row("vaults_incomplete")
async def vault_that_does_not_fill(world, monkeypatch):
    show_sooner(monkeypatch, "vaults_incomplete")
    await store_everywhere(world)
    await world.join("vault")
    yield Caused()
    world.resume()


@row("vaults_outdated")
async def change_while_snapshots_are_paused(world, monkeypatch):
    show_sooner(monkeypatch, "vaults_outdated")
    monkeypatch.setattr(vault_checks, "BACKUP_BEHIND_S", 3.0)
    other = await world.join("full")
    await vault_with_restore_point(world)
    await world.put("later")
    yield Caused(seen_on=other)
    await succeed(world, "recovery", "snapshot")


@row("folder_waiting")
async def emptied_folder(world, monkeypatch):
    other = await world.join("full")
    folder = world.place / "letters"
    machine = Machine(world, world.place / "laptop")
    machine.add(folder)
    for name in "abc":
        (folder / name).write_text(name)
    async with machine.running(lambda state: state.state == "same"):
        for name in "abc":
            (folder / name).unlink()
        yield Caused(seen_on=other)
        machine.wish("keep")
        await until_gone(other, "folder_waiting")


@row("folder_failing", advice.FORGET_FOLDERS)
async def unreadable_directory(world, monkeypatch):
    other = await world.join("full")
    folder = world.place / "letters"
    machine = Machine(world, world.place / "laptop")
    machine.add(folder)
    (folder / "private").mkdir()
    async with machine.running(lambda state: state.state == "same"):
        with unlistable(folder / "private"):
            machine.wish("run")
            yield Caused(about=world.node, seen_on=other)
        machine.wish("run")
        await until_gone(other, "folder_failing")


@row("quota_nearly_full")
async def folder_at_nine_tenths_of_its_quota(world, monkeypatch):
    other = await world.join("full")
    await world.client.set_quota("phone", 100)
    await world.client.store("phone/a", bytes(90))
    yield Caused(seen_on=other)
    await world.client.set_quota("phone", 101)


@row("uploads_refused")
async def file_larger_than_its_quota(world, monkeypatch):
    other = await world.join("full")
    await world.client.set_quota("phone", 100)
    with pytest.raises(QuotaExceeded):
        await world.client.store("phone/a", bytes(101))
    yield Caused(seen_on=other)
    await succeed(world, "quota", "phone", "1M")
    await world.client.store("phone/a", bytes(101))
    monkeypatch.setattr(refused_uploads, "SHOWN_S", 0.0)


@row("quota_history_large")
async def replaced_file_in_a_nearly_full_cluster(world, monkeypatch):
    other = await world.join("full")
    await world.client.set_quota("phone", 600 * KIB)
    for _ in range(3):
        await world.client.store("phone/a", os.urandom(500 * KIB))
    await succeed(world, "layout", "set", other.node_id, "--capacity", "1700K")
    yield Caused(seen_on=other)
    await world.client.set_quota("phone", 2 * MIB)


@row("move_interrupted")
async def client_that_dies_after_the_first_step_of_a_move(world, monkeypatch):
    other = await world.join("full")
    await world.client.store("-old/a", b"x")
    await world.client.prepare_folder_copy("-old", "new", move=True, record=True)
    yield Caused(seen_on=other)
