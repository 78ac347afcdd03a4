"""The rows for the offer of the cluster lock, and for the nodes that are outside it or lack keepers."""

import pytest

from dfs_core.local.lock_sheet import new_lock_sheet
from dfs_core.problems import advice
from tests.cluster.problems.cluster_setup import add_node
from tests.cluster.problems.machine_setup import succeed
from tests.cluster.problems.table import Caused, row
from tests.support.locking_owner import lock, three_machines
from tests.support.virtual_time import advance

ENCRYPTS = (pytest.mark.needs("sqlite3mc"),)


@row("no_cluster_lock", advice.LOCK, marks=ENCRYPTS)
async def three_open_machines(world, monkeypatch):
    await three_machines(world)
    yield Caused(answers=("yes", "done", (await new_lock_sheet(world.client)).code()))


@row("outside_lock", advice.LOCK_LATER, marks=ENCRYPTS)
async def laptop_in_a_locked_cluster(world, monkeypatch):
    machines = await three_machines(world)
    await lock(world)
    laptop = await machines.join(autolock=False, away_s=86_400)
    yield Caused(about=laptop)
    await world.end(laptop)
    await succeed(world, "remove", "n4", "--yes")


@row("no_keeper_reached", advice.START_KEEPERS, marks=ENCRYPTS)
async def last_running_machine(world, monkeypatch):
    machines = await three_machines(world)
    await lock(world)
    await advance(5)
    await machines.switch_off("n2", "n3")
    yield Caused()
    machines.switch_on("n2", "n3")
    await machines.returns("n2", "n3")


@row("no_keeper_reached", advice.ADD_KEEPERS, marks=ENCRYPTS)
async def survivor_of_a_forced_recovery(world, monkeypatch):
    machines = await three_machines(world)
    await lock(world)
    await machines.switch_off("n2", "n3")
    async with world.stopped():
        await succeed(world, "recovery", "force-quorum", "--destroyed", "n2", "--destroyed", "n3")
    yield Caused()
    world.machines["n4"] = "n4"
    await add_node(world)
