"""The owner of three machines in a `World`, who locks them as `dfs-core lock` does."""

from contextlib import suppress

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.local.lock_sheet import new_lock_sheet
from tests.support.lock_machines import LockMachines
from tests.support.virtual_time import advance, advance_until
from tests.world import World

NAMES = ("n1", "n2", "n3")


async def until_offered(world: World) -> None:
    await advance_until(world.client.status, lambda status: status.lock_obstacles == [], pause_s=0.25)


async def three_machines(world: World) -> LockMachines:
    """Return three full nodes that are offered the lock."""
    machines = LockMachines(world)
    await machines.add()
    await machines.add()
    await until_offered(world)
    return machines


async def lock(world: World) -> RecoverySheet:
    """Lock the cluster, and return its new sheet."""
    sheet = await new_lock_sheet(world.client)
    await world.client.lock_cluster(sheet.text())
    return sheet


async def lock_partly(world: World, converted: int = 1, wait_s: float = 5) -> RecoverySheet:
    """Begin to lock the cluster, and interrupt the owner's command while the node number `converted` restarts."""
    sheet, steps = await new_lock_sheet(world.client), []

    def interrupt(progress) -> None:
        steps.append(progress.text)
        if len({step for step in steps if step.startswith("encrypting")}) >= converted:
            raise InterruptedError

    with suppress(InterruptedError):
        await world.client.lock_cluster(sheet.text(), interrupt)
    if wait_s:  # which needs virtual time
        await advance(wait_s)
    return sheet


def opened_by(machines: LockMachines, sheet: RecoverySheet, names=NAMES) -> set[str]:
    """Return the encrypted nodes that `sheet` opens."""
    secrets = sheet.secrets.epochs
    return {name for name in names if (slots := machines.slots(name)) and slots.open_with_secrets(secrets)}
