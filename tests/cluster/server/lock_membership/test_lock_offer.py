"""Which clusters of real nodes are offered the cluster lock, and how their owner learns of it."""

from unittest.mock import patch

import pytest

from dfs_core.db import page_encryption
from dfs_core.problems.problem import SUGGESTION
from tests.support.autolock_machines import Machines
from tests.support.lock_machines import NEW_NODE, outside_the_network
from tests.support.virtual_time import advance_until

pytestmark = pytest.mark.needs("sqlite3mc")


async def until_obstacles(world, *wanted):
    """Wait until the first node names exactly these obstacles, each as its kind and the name of its node."""

    def has_them(status):
        return [(each.kind, each.name) for each in status.lock_obstacles] == list(wanted)

    status = await advance_until(world.client.status, has_them, pause_s=0.25)
    return [each.kind for each in status.problems if each.severity == SUGGESTION]


async def join_as(world, name, role="full", *, start=True):
    """Run `join` on a machine of its own. Returns the output."""
    world.machines[name] = world.variables["DFS_TEST_MACHINE"] = name
    invitation = await world.node.invite(role, 600)
    code, output = await world.run("join", invitation, "--name", name, *NEW_NODE, folder=name)
    assert code == 0, output
    if start:
        await world.start(name)
    return output


async def test_join_names_the_lock_also_while_the_second_machine_has_not_started(own_world):
    await join_as(own_world, "n2", start=False)
    assert "dfs-core lock" in await join_as(own_world, "n3")


@pytest.mark.parametrize("third", ["full", "witness"])
async def test_the_lock_is_the_first_suggestion_from_the_third_machine_on_until_it_is_declined(own_world, third):
    world = own_world
    assert "dfs-core lock" not in await join_as(world, "n2")
    await advance_until(lambda: len(world.node.voters) == 2)
    suggested = await until_obstacles(world, ("few_machines", ""))
    assert "no_autolock" in suggested and "no_cluster_lock" not in suggested

    assert "dfs-core lock" in await join_as(world, "n3", role=third)
    suggested = await until_obstacles(world)
    assert suggested[0] == "no_cluster_lock" and "no_autolock" not in suggested
    assert "No: run 'dfs-core lock'" in (await world.run("autolock", "status"))[1]

    await world.client.dismiss_suggestion("no_cluster_lock")
    assert not {"no_cluster_lock", "no_autolock"} & set(await until_obstacles(world))
    assert "dfs-core lock" not in await join_as(world, "n4")


async def two_sites(machines):
    with outside_the_network():
        await machines.join(autolock=False)
    return ("other_network", "n3"), "n3 is not connected to"


async def remote_witness(machines):
    with outside_the_network():
        await machines.join("witness")
    return ("other_network", "n3"), "n3 is not connected to"


async def laptop(machines):
    await machines.join(autolock=False)
    await machines.join(autolock=False, away_s=86_400)
    return ("intermittent", "n4"), "n4 is intermittent"


async def python_without_encryption(machines):
    with patch.object(page_encryption, "is_supported", return_value=False):
        await machines.join(autolock=False)
    return ("cannot_encrypt", "n3"), "n3 has a Python without the encrypting SQLite"


async def node_with_autolock(machines):
    await machines.join(autolock=True)
    return ("autolock", "n3"), "n3 has autolock"


async def two_nodes_on_one_machine(machines):
    await machines.join(machine="n2", autolock=False)
    return ("few_machines", ""), "n2 and n3 are on one machine"


async def vault_without_a_vote(machines):
    await machines.join("vault")
    return ("few_machines", ""), "has 2 voting machines"


@pytest.mark.parametrize(
    "cause",
    [
        two_sites,
        remote_witness,
        laptop,
        python_without_encryption,
        node_with_autolock,
        two_nodes_on_one_machine,
        vault_without_a_vote,
    ],
)
async def test_another_cluster_is_told_why_and_keeps_autolock_as_its_way(own_world, cause):
    machines = Machines(own_world)
    await machines.join(autolock=False)
    await advance_until(lambda: len(own_world.node.voters) == 2)
    await until_obstacles(own_world, ("few_machines", ""))
    obstacle, words = await cause(machines)
    suggested = await until_obstacles(own_world, obstacle)
    assert "no_autolock" in suggested and "no_cluster_lock" not in suggested
    output = " ".join((await own_world.run("autolock", "status"))[1].split())
    assert words in output and "'dfs-core autolock on'" in output and "n2: all files" in output
    code, output = await own_world.run("lock", "--new-sheet", "-")
    assert code and words in output


async def test_neither_lock_is_suggested_while_a_node_is_offline(own_world):
    machines = Machines(own_world)
    await machines.join(autolock=False)
    witness = await machines.join("witness")
    await until_obstacles(own_world)
    await own_world.end(witness)
    suggested = await until_obstacles(own_world, ("offline", "n3"))
    assert not {"no_cluster_lock", "no_autolock"} & set(suggested)
