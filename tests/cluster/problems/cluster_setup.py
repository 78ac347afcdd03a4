"""What the rows use to set up a cluster, and the accidents and procedures that several of them share."""

import os
import shutil
from random import Random

from dfs_core.replication.log import rollback_detection
from tests.cluster.problems.machine_setup import configure, succeed
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK, back_up_running


async def join_voters(world, *roles):
    """Add nodes with these roles, and return them once all vote."""
    nodes = [await world.join(role) for role in roles]
    await advance_until(lambda: len(world.node.voters) == len(roles) + 1)
    await advance(2)  # until each has the reports of the others
    return nodes


async def accept_invitation(world, output):
    invitation = next(word for word in output.split() if word.startswith("dfs1-"))
    folder = f"n{len(world.folders) + 1}"
    await succeed(world, "join", invitation, "--capacity", "1G", "--listen", "127.0.0.1:0", folder=folder)
    await world.start(folder)


async def add_node(world, *options):
    _, output = await world.run("invite", *options)
    await accept_invitation(world, output)


async def store_everywhere(world, key="file", chunks=3):
    """Store a file with a copy on each running node."""
    copies = len(world.nodes)
    await world.client.change_setting("copies", copies)
    await advance_until(lambda: len(world.node.context.members.layout.storing()) == copies)
    await world.client.store(key, Random(key).randbytes(chunks * CHUNK), min_copies=copies)


async def vault_with_restore_point(world):
    vault = await world.join("vault")
    await store_everywhere(world)
    await succeed(world, "recovery", "snapshot")
    await advance_until(world.node.status, lambda status: status.vaults.restorable)
    return vault


async def start_again(world, node):
    """Start a stopped node. It is told where the others are, since each gets a new port when it restarts."""
    configure(node, "bootstrap", str([each.ready_line["listen"] for each in world.nodes.values()]))
    started = await world.start(world.folders[node.node_id])
    if node is world.node:
        world.node = started
    return started


def fill_disk(monkeypatch, node, free_bytes=0):
    """Make the operating system report that only `free_bytes` are left on the disk of `node`."""
    real = os.statvfs

    def statvfs(path):
        disk = real(path)
        if not str(path).startswith(str(node.data_dir)):
            return disk
        free = free_bytes // disk.f_frsize
        return os.statvfs_result((*disk[:3], free, free, *disk[5:]))

    monkeypatch.setattr(os, "statvfs", statvfs)


def back_up(node):
    back_up_running(node.data_dir, node.data_dir.with_name("backup"))


def restore_backup(node):
    shutil.rmtree(node.data_dir)
    node.data_dir.with_name("backup").rename(node.data_dir)


def use_disk_images(monkeypatch):
    """Make backups act like images of the whole disk, whose files a node cannot recognize as copies."""
    monkeypatch.setattr(rollback_detection, "stamp_of", lambda _: None)


async def node_on_old_disk_image(world, monkeypatch):
    """Return one of three full nodes, which runs on an outdated image of its disk."""
    use_disk_images(monkeypatch)
    node, _ = await join_voters(world, "full", "full")
    back_up(node)
    await world.put("later")
    await advance(3)  # the others learn where its log ends
    await world.end(node)
    restore_backup(node)
    return await start_again(world, node)


async def rejoin(world, node, role="full"):
    """Let a stopped node rejoin with a new identity, and return the new member."""
    await succeed(world, "recovery", "rejoin", await world.node.invite(role, 600), "--yes", node=node)
    return await world.start(world.folders[node.node_id])


async def rejoin_and_remove(world, node):
    await world.stop(node)
    await rejoin(world, node)
    await advance(3)
    await succeed(world, "remove", node.node_id.short)


async def force_quorum(world, node, lost):
    await succeed(world, "recovery", "force-quorum", "--destroyed", lost.node_id, "--last-voter", node=node)


async def lose_voter_and_force(world):
    """Lose one of two full nodes, and continue with the other. Returns the lost one."""
    (lost,) = await join_voters(world, "full")
    await world.end(lost)
    async with world.stopped():
        await force_quorum(world, world.node, lost)
    return lost


async def restore_as(world, name, source):
    """Restore a node into the data directory `name`, and do not start it."""
    options = "--from", source, "--listen", "127.0.0.1:0"
    await succeed(world, "recovery", "restore", world.founded.recovery_sheet, *options, folder=name)


async def restore_from(world, vault):
    """Lose the only full node, and make a restored one the world's first node."""
    await world.stop(world.node)
    await restore_as(world, "restored", vault.ready_line["listen"])
    world.node = await world.start("restored")
    world.client = await world.client_of(world.node)


async def steal_full_node(world):
    """Remove `laptop`, one of three full nodes, as stolen. Returns the remaining one besides the first."""
    other, laptop = await join_voters(world, "full", "full")
    await world.client.rename_node(str(laptop.node_id), "laptop")
    await world.end(laptop)
    await succeed(world, "remove", "laptop", "--stolen")
    return other
