"""What happens to a machine: an upgrade, a crash, a reboot, and the loss of a disk."""

import asyncio
import json
import re
import shutil
import signal

import dfs_core
from tests.released.program import LAST_RELEASE, ROOT
from tests.soak.thrash.long.alert_texts import read
from tests.soak.thrash.long.cluster import add_disk, until_healthy
from tests.soak.thrash.long.diary import LOST_DISK, UPGRADE, Trouble
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.report import repeated, say, until
from tests.soak.thrash.long.webhook import Webhook


async def upgrade(machine: Machine) -> None:
    before = (await machine.status()).version
    with machine.diary.during(Trouble(UPGRADE, machine.name)):
        machine.install(ROOT)
        await machine.restart(signal.SIGTERM)
    after = (await machine.status()).version
    assert (before, after) == (LAST_RELEASE, dfs_core.__version__)
    say(f"{machine.name} is upgraded from {before} to {after}")


async def crash(machine: Machine, down_s: float) -> None:
    say(f"killing {machine.name}")
    await machine.restart(signal.SIGKILL, down_s)
    say(f"{machine.name} is back")


async def reboot(machine: Machine, down_s: float) -> None:
    """Cut the power of a machine. If its node is locked, another node must unlock it."""
    say(f"switching {machine.name} off")
    has_autolock = machine.disk_key() is not None
    logged = machine.log.stat().st_size
    machine.lose_memory()
    await machine.restart(signal.SIGKILL, down_s)
    keepers = re.findall(r"unlocked by (\w+)", machine.log_from(logged))
    assert len(keepers) == has_autolock, keepers
    say(f"{machine.name} is back" + "".join(f", unlocked by {keeper}" for keeper in keepers))


async def lose_a_disk(machine: Machine, webhook: Webhook) -> None:
    """Take a disk away from the running node, which leaves an empty mount point.

    The owner learns of it from the alert, replaces the disk as docs/space.md says, and hears that this has helped.
    """
    disk = machine.disks / "a"
    loss = Trouble(LOST_DISK, machine.name)

    async def listed() -> dict[str, object]:
        done = await machine.attempt("dfs-core", "disk", "list", "--json")
        return next(each for each in map(json.loads, done.stdout.splitlines()) if each["path"] == str(disk))

    async def is_lost() -> bool:
        return (await listed())["state"] in ("missing", "failed")

    async def is_reported() -> bool:
        return any(loss in read(each.text).wrong for each in webhook.messages)

    async def is_end_reported() -> bool:
        return any(loss in read(each.text).ended for each in webhook.messages)

    before = await listed()
    assert before["chunks"] > 0, before
    say(f"pulling a disk of {machine.name} with {before['chunks']:,} chunks and {before['bytes']:,} bytes")
    machine.diary.begin(loss)
    pulled = disk.rename(machine.disks / "pulled")
    disk.mkdir()
    await asyncio.to_thread(shutil.rmtree, pulled)
    await until("the node misses its disk", is_lost)
    machine.diary.make_evident(loss)
    await until("the webhook hears of the disk", is_reported)
    machine.diary.begin_to_mend(loss)
    await repeated(lambda: machine.dfs("disk", "remove", disk))
    machine.diary.end(loss)
    await add_disk(machine, "c")
    await until_healthy(machine)
    assert not list(disk.iterdir()), "the node has written into the empty mount point"
    say("the disk is replaced, and the cluster is HEALTHY")
    await until("the webhook hears that the disks work again", is_end_reported)
