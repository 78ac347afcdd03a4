"""`rotate` and the report of a theft end all earlier invitations, and no later ones."""

import asyncio

import pytest

from dfs_core.encoding.commands import Admit
from dfs_core.errors import NotAllowed
from dfs_core.limits import GIB
from dfs_core.server.creation.cluster_join import join
from tests.cluster.problems.cluster_setup import join_voters, start_again
from tests.cluster.problems.machine_setup import configure, succeed
from tests.support.virtual_time import advance


async def redeem(world, invitation, name="newcomer"):
    return await asyncio.to_thread(join, invitation, world.place / name, listen="127.0.0.1:0", capacity=GIB)


async def assert_ended(world, invitation):
    with pytest.raises(NotAllowed, match="has rotated its secret or had a theft since"):
        await redeem(world, invitation)


def members(world):
    return {each.node for each in world.node.full.catalog.layout().members if each.listed}


async def test_each_rotation_and_each_theft_ends_the_invitations_before_it(own_world):
    world = own_world
    stolen = await redeem(world, await world.node.invite("operator", 600), "stolen")
    retired = await redeem(world, await world.node.invite("operator", 600), "retired")
    kept = await world.node.invite("operator", 600)
    await succeed(world, "remove", retired.node_id)
    await redeem(world, kept, "after an ordinary removal")
    commands = {
        "full": lambda: succeed(world, "rotate"),
        "vault": lambda: succeed(world, "remove", "--stolen", stolen.node_id),
        "operator": lambda: succeed(world, "remove", "--stolen", retired.node_id),
    }
    for number, (role, command) in enumerate([*commands.items(), ("full", world.client.report_theft)]):
        earlier, before = await world.node.invite(role, 600), members(world)
        await command()
        await assert_ended(world, earlier)
        assert members(world) <= before
        await redeem(world, await world.node.invite("operator", 600), f"later {number}")


@pytest.mark.parametrize("command", ["rotate_secret", "report_theft"])
async def test_an_inviter_that_was_off_ends_its_invitations_and_makes_valid_ones_at_once(own_world, command):
    world = own_world
    inviter, _ = await join_voters(world, "full", "full")
    earlier = await inviter.invite("full", 600)
    address = inviter.ready_line["listen"]
    await world.end(inviter)
    await getattr(world.client, command)()
    configure(inviter, "listen", f'"{address}"')
    inviter = await start_again(world, inviter)
    later, _ = await asyncio.gather(inviter.invite("operator", 600), assert_ended(world, earlier))
    await redeem(world, later)


async def test_an_end_that_overtakes_an_admission_undoes_it(own_world, monkeypatch):
    world, consensus = own_world, own_world.node.full.consensus
    invitation, before, propose = await world.node.invite("vault", 600), members(world), consensus.propose

    async def rotate_first(command, **options):
        if isinstance(command, Admit):
            await world.client.rotate_secret()
        return await propose(command, **options)

    monkeypatch.setattr(consensus, "propose", rotate_first)
    await assert_ended(world, invitation)
    assert members(world) == before


async def test_each_full_node_lists_the_invitations_that_still_work(own_world):
    world = own_world
    inviter, absent = await join_voters(world, "full", "full")
    await inviter.invite("full", 600)
    await world.client.rotate_secret()
    await redeem(world, await inviter.invite("operator", 600))
    await inviter.invite("full", 1)
    await inviter.invite("vault", 600)
    await world.node.invite("operator", 600)
    await world.end(absent)
    await advance(2)
    found = sorted((each.roles, bool(each.unchecked)) for each in await world.client.open_invitations())
    assert found == [([], True), (["operator"], False), (["vault"], False)]
