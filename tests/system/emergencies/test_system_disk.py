"""The section about a dead system disk, on real nodes whose chunks are on two other disks."""

import shutil
from pathlib import Path

from dfs_core.limits import CHUNK_BYTES_MIN
from tests.support.autolock import also_with_autolock
from tests.support.emergencies import FILM, Machine, follows, invitation_in
from tests.support.waiting import eventually_sync

pytestmark = also_with_autolock

DIED = "The system disk has died"
ONLY_FULL_NODE = "If it was the only full node"


def move_to_disks(machine: Machine) -> list[Path]:
    disks = [machine.home / name for name in ("disk1", "disk2")]
    for disk in disks:
        machine.run(f"dfs-core disk add {disk} --capacity 500M")
    machine.run(f"dfs-core disk remove {machine.data_dir}")
    return disks


def lose_system_disk(machine: Machine) -> None:
    machine.crash()
    shutil.rmtree(machine.data_dir)


@follows(DIED, blocks=2)
def test_a_new_node_takes_over_the_disks_with_the_last_copies(site):
    desk, *_, shed = site.cluster(copies=1, three_disks=False)
    disks = move_to_disks(shed)
    lose_system_disk(shed)
    assert not desk.reads()
    new = site.machine("new")
    new.join(invitation_in(desk.follow_block(DIED, 0, NAME="shed", ROLE="full")))
    for disk in disks:
        new.follow_block(DIED, 1, DISK=disk)
    new.follow("disk remove", DIR=new.data_dir)
    desk.await_health()
    eventually_sync(desk.reads)


@follows(ONLY_FULL_NODE, blocks=1)
def test_the_only_node_is_restored_from_its_disks(site):
    desk = site.machine("desk")
    new = site.machine("new")
    desk.run("dfs-core init --name desk --capacity 1G > /dev/null")
    desk.start()
    desk.run(f"dfs-core settings chunk_bytes {CHUNK_BYTES_MIN} && dfs-core settings copies 1")
    desk.run(f"dfs-core recovery export {new.home}/sheet.txt")
    disks = move_to_disks(desk)
    desk.store(FILM)
    desk.run("dfs-core recovery snapshot")
    lose_system_disk(desk)
    output = new.follow_block(ONLY_FULL_NODE, DISK1=disks[0], DISK2=disks[1])
    next_steps = output.partition("Type 'yes'")[2]
    assert "dfs-core disk add" in next_steps and "vault" not in next_steps
    new.start()
    for disk in disks:
        new.follow_block(DIED, 1, DISK=disk)
    new.run("dfs-core recovery lift")
    new.await_health()
    assert new.reads()
