"""The rows for the problems that `doctor` finds by examining its own machine."""

import asyncio
import errno
import os
import re
import shutil
import socket
import time
from subprocess import CompletedProcess
from unittest.mock import patch

from dfs_core.autolock.slots import SLOTS_COPY, SLOTS_NAME
from dfs_core.disk import mounts
from dfs_core.limits import GIB, MIB
from dfs_core.local import disk_checks
from dfs_core.local.folder_service import folder_service
from dfs_core.local.mount_service import mount_service, plan_for
from dfs_core.local.queued_jobs import Job, now_ms, save_job
from dfs_core.problems import advice
from tests.cluster.problems.machine_setup import (
    Systemd,
    add_synced_folder,
    answer_for,
    configure,
    install_node_service,
    install_sync_service,
    set_disk_usage,
    set_fuse,
    succeed,
)
from tests.cluster.problems.table import Caused, row
from tests.support.programs import require
from tests.support.waiting_nodes import switch_off, waiting_elsewhere


@row("node_stopped")
async def stopped_node(world, monkeypatch):
    async with world.stopped():
        yield Caused()


@row("node_locked", advice.UNLOCK_HERE)
async def reboot_in_another_network(world, monkeypatch):
    require(["sqlite3mc"])
    node = await world.join("full", autolock=True)
    await switch_off(world, node)

    async def start_when_unlocked():  # as its process does
        await waiting
        await world.start("n2")

    async with waiting_elsewhere(node) as waiting:
        started = asyncio.create_task(start_when_unlocked())
        yield Caused(seen_on=node, given=world.founded.recovery_sheet, after_remedy=lambda _: started)


@row("autolock_damaged")
async def damaged_key_slots(world, monkeypatch):
    require(["sqlite3mc"])
    node = await world.join("full", autolock=True)
    await world.stop(node)
    backup = (node.data_dir / SLOTS_NAME).read_bytes()
    for name in (SLOTS_NAME, SLOTS_COPY):
        (node.data_dir / name).write_text("damaged")
    yield Caused(seen_on=node)
    (node.data_dir / SLOTS_NAME).write_bytes(backup)


async def become_operator(world):
    """Run all further commands on a machine that has an operator certificate, and no node."""
    world.variables["DFS_DATA_DIR"] = ""
    await succeed(world, "join", await world.node.invite("operator", 600.0))


@row("operator_invalid", advice.JOIN_AS_OPERATOR_AGAIN)
async def damaged_certificate(world, monkeypatch):
    await become_operator(world)
    directory = world.place / "home/operator"
    for path in directory.rglob("*"):
        if path.is_file():
            path.write_text("damaged")
    yield Caused()
    shutil.rmtree(directory)
    await become_operator(world)


@row("no_connection")
async def operator_without_running_nodes(world, monkeypatch):
    await become_operator(world)
    configure(world.node, "listen", f'"{world.node.ready_line["listen"]}"')
    async with world.stopped():
        yield Caused()


@row("clock_skew", advice.SET_CLOCK)
async def fast_clock(world, monkeypatch):
    vault = await world.join("vault")
    with patch.object(vault.context.clock, "wall", lambda: time.time() + 60):
        yield Caused(about=vault)


@row("port_taken")
async def port_of_another_program(world, monkeypatch):
    await world.stop(world.node)
    with socket.create_server(("127.0.0.1", 0)) as other:
        world.variables["DFS_LISTEN"] = f"127.0.0.1:{other.getsockname()[1]}"
        yield Caused()


async def add_disk(world):
    async with world.stopped():
        world.on_disk.add("n1")
    disk = world.place / "disk"
    await succeed(world, "disk", "add", disk, "--capacity", "200M")
    return disk


@row("disk_missing", advice.MOUNT_DISK)
async def unmounted_disk(world, monkeypatch):
    disk = await add_disk(world)
    await world.stop(world.node)
    unmounted = disk.rename(world.place / "unmounted")
    yield Caused()
    unmounted.rename(disk)


@row("disk_error", advice.MOUNT_WRITABLE)
async def read_only_disk(world, monkeypatch):
    with patch.object(disk_checks, "fsync_file", side_effect=OSError(errno.EROFS, os.strerror(errno.EROFS))):
        yield Caused()


@row("bad_file_system")
async def disk_without_flushes(world, monkeypatch):
    table = world.place / "mountinfo"
    table.write_text("1 0 8:1 / / rw - ext4 /dev/sda1 rw,nobarrier\n")
    monkeypatch.setattr(mounts, "TABLE", table)
    yield Caused()
    table.write_text("1 0 8:1 / / rw - ext4 /dev/sda1 rw\n")


@row("disk_size_misread", advice.USE_NEWER_PYTHON)
async def large_disk_on_macos(world, monkeypatch):
    data_dir = world.node.data_dir
    seen = os.statvfs(data_dir)
    blocks = seen.f_blocks + 2**32
    df_output = f"/dev/disk1 {blocks * seen.f_frsize // 1024} 0 0 0% /\n"
    monkeypatch.setattr(disk_checks, "MAY_MISREAD_SIZES", True)
    monkeypatch.setattr(disk_checks, "run_program", lambda command: CompletedProcess(command, 0, df_output))
    yield Caused()
    answer_for(monkeypatch, os, "statvfs", data_dir, os.statvfs_result((*seen[:2], blocks, *seen[3:])))


@row("disk_too_small", advice.LOWER_DISK_CAPACITY)
async def smaller_disk(world, monkeypatch):
    disk = await add_disk(world)
    set_disk_usage(monkeypatch, disk, total=100 * MIB)
    yield Caused()
    await succeed(world, "disk", "add", disk, "--capacity", "10M")


@row("low_disk_space", advice.FREE_SPACE)
async def full_disk(world, monkeypatch):
    await world.stop(world.node)  # a running node reports a full disk itself
    set_disk_usage(monkeypatch, world.node.data_dir, total=100 * GIB, free=0)
    yield Caused()
    set_disk_usage(monkeypatch, world.node.data_dir, free=50 * GIB)


@row("service_failing", advice.SEE_SERVICE)
async def failed_service(world, monkeypatch):
    systemd = Systemd(world, monkeypatch)
    install_node_service(world)
    systemd.state = "failed"
    yield Caused()
    systemd.state = "active"


@row("folder_not_synced", advice.SEE_FOLDERS)
async def folder_without_daemon(world, monkeypatch):
    Systemd(world, monkeypatch)
    add_synced_folder(world)
    yield Caused()
    await succeed(world, "folder", "pause", "letters")


@row("sync_service_failing", advice.REPAIR_SERVICE)
async def service_of_a_deleted_installation(world, monkeypatch):
    Systemd(world, monkeypatch)
    add_synced_folder(world)
    install_sync_service(world)
    unit = folder_service().path
    unit.write_text(re.sub(r"ExecStart=.*", f"ExecStart={world.place}/deleted/dfs-core", unit.read_text()))
    yield Caused()
    install_sync_service(world)


@row("mount_failing", advice.START_MOUNT)
async def failed_mount_service(world, monkeypatch):
    systemd = Systemd(world, monkeypatch)
    set_fuse(monkeypatch, is_installed=True)
    directory = world.place / "mounted"
    directory.mkdir()
    mount_service(directory).install(plan_for(directory, "", ()))
    systemd.state = "failed"
    yield Caused()
    monkeypatch.chdir(".")  # so that it is restored: `unmount` leaves the working directory
    await succeed(world, "unmount", "--forget", directory)


@row("queue_stuck", advice.STORE_AGAIN)
async def queued_upload_of_a_deleted_file(world, monkeypatch):
    monkeypatch.setenv("DFS_HOME", str(world.place / "home"))
    # `put --queue` would also start a process that outlives the test.
    save_job(Job("7", ["put", "deleted", "--data-dir", "n1"], str(world.place), now_ms()))
    await succeed(world, "queue", "send")
    yield Caused()
    await succeed(world, "queue", "remove", "7")
