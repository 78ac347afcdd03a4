"""Which clusters of real nodes are offered the cluster lock."""

import pytest

from tests.support.autolock_machines import Machines
from tests.support.virtual_time import advance_until

pytestmark = pytest.mark.needs("sqlite3mc")


async def until_obstacles(world, *wanted):
    """Wait until the first node names exactly these obstacles, each as its kind and the name of its node."""

    async def found():
        return [(each.kind, each.name) for each in (await world.client.status()).lock_obstacles]

    await advance_until(found, lambda obstacles: obstacles == list(wanted))


async def test_the_lock_is_offered_from_the_third_machine_on_while_all_run(own_world):
    machines = Machines(own_world)
    await machines.join(autolock=False)
    await until_obstacles(own_world, ("few_machines", ""))
    third = await machines.join(autolock=False)
    await until_obstacles(own_world)
    await own_world.end(third)
    await until_obstacles(own_world, ("offline", "n3"))
