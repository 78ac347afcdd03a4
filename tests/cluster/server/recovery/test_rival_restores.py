"""A cluster is restored twice. Each vault stays with the restore that it has accepted, and the refused one says so."""

import asyncio
import re

import pytest
from msgspec.structs import replace

from dfs_core.encoding.commands import SetMember
from dfs_core.errors import NotEnoughCopies
from dfs_core.limits import GIB
from dfs_core.server.creation.cluster_join import join
from dfs_core.server.recovery import introducer
from tests.cluster.problems.cluster_setup import (
    force_quorum,
    join_voters,
    rejoin,
    restore_as,
    start_again,
    vault_with_restore_point,
)
from tests.cluster.problems.machine_setup import configure, succeed
from tests.cluster.problems.table import listed_on
from tests.support.virtual_time import advance, advance_until, settle

REFUSAL = "no files can be added, because the vault .* belongs to another restore"


async def restore_twice(world, vault):
    """Lose the full node, and restore the stopped nodes `real` and `abandoned`."""
    await world.stop(world.node)
    for name in ("abandoned", "real"):
        await restore_as(world, name, vault.ready_line["listen"])


async def accepted(world, name, vault):
    node = await world.start(name)
    await advance_until(lambda: vault.node_id in node.context.peers.alive())
    return node


async def switch_off(world, node):
    """Stop a node, which will start at the same address."""
    configure(node, "listen", f'"{node.ready_line["listen"]}"')
    await world.stop(node)


async def switch_on(world, node):
    return await world.start(world.folders[node.node_id])


async def join_to(world, inviter, name):
    invitation = await inviter.invite("full", 600)
    await asyncio.to_thread(join, invitation, world.place / name, listen="127.0.0.1:0", capacity=GIB)
    node = await world.start(name)
    await advance_until(lambda: node.full.consensus.leader and node.full.recovery.keyring.authority[1])
    return node


async def overtake(node, rival):
    """Change the member list of `node` until it has a higher revision than that of `rival`."""
    members = node.context.members
    while members.revision <= rival.context.members.revision + 5:
        zone = SetMember(node.context.token(16), node.node_id.digest, zone=str(members.revision))
        await node.full.consensus.propose(zone)
        await settle()


def tell_address(node, vault):
    """The member list has no addresses, because the nodes of a test join before they have a port."""
    node.context.peers.set_addresses(vault.node_id, [vault.ready_line["listen"]])


async def assert_refuses_files(node):
    with pytest.raises(NotEnoughCopies, match=REFUSAL):
        await node.store("new", b"small enough for the catalog")


async def until_reported(node, vault):
    (problem,) = await advance_until(lambda: listed_on(node, "other_restore"))
    assert problem.nodes == [vault.node_id.short]


def follows(vault, node):
    return vault.context.members.known.generation_id == node.context.members.known.generation_id


async def test_a_vault_stays_through_restarts_and_joins_until_it_rejoins(own_world):
    world = own_world
    await world.client.store("note", b"in the catalog")
    vault = await vault_with_restore_point(world)
    await restore_twice(world, vault)
    real = await accepted(world, "real", vault)
    world.node = abandoned = await world.start("abandoned")
    await assert_refuses_files(abandoned)  # from its first moment
    assert await abandoned.retrieve("note") == b"in the catalog"
    await advance(5)
    for command in ("status", "health", "doctor", "peers"):
        output = " ".join((await world.run(command))[1].split())
        assert "belongs to another restore" in output, output
        assert not re.search("cannot be reached|is offline|check the network", output), output

    joined = await join_to(world, abandoned, "joined")
    await assert_refuses_files(joined)
    await overtake(abandoned, real)
    await switch_off(world, real)
    await switch_off(world, vault)
    await switch_off(world, abandoned)
    world.node = abandoned = await switch_on(world, abandoned)
    await assert_refuses_files(abandoned)  # although the vault is off
    vault = await switch_on(world, vault)
    await advance(7)
    real = await switch_on(world, real)
    assert follows(vault, real)
    await real.store("new", b"accepted")
    await world.stop(real)

    await world.stop(vault)
    await rejoin(world, vault, "vault")
    await advance_until(lambda: len(abandoned.context.peers.alive()) == 2)
    await abandoned.store("new", b"accepted")


@pytest.mark.parametrize("rotating", ["real", "abandoned"])
async def test_a_rotation_changes_nothing_and_the_removal_of_the_vault_ends_the_refusal(own_world, rotating):
    world = own_world
    vault = await vault_with_restore_point(world)
    await restore_twice(world, vault)
    real = await accepted(world, "real", vault)
    if rotating == "real":
        await real.full.recovery.rotation.rotate()
        await advance_until(lambda: vault.pointers.epoch == 2)
    world.node = abandoned = await world.start("abandoned")
    if rotating == "abandoned":
        await abandoned.full.recovery.rotation.rotate()
    await assert_refuses_files(abandoned)
    assert vault.pointers.authority == real.pointers.authority
    await succeed(world, "remove", vault.node_id.short, "--force")
    await abandoned.store("new", b"accepted")
    await advance(5)
    assert not await listed_on(abandoned, "other_restore")
    assert vault.node_id in real.context.peers.alive()


async def test_a_vault_refuses_a_rival_that_does_not_ask_first(own_world, monkeypatch):
    """That is how a node of 0.15.0 offers its list."""
    monkeypatch.setattr(introducer, "is_shut_out", lambda *_, by: False)
    vault = await vault_with_restore_point(own_world)
    await restore_twice(own_world, vault)
    real = await accepted(own_world, "real", vault)
    abandoned = await own_world.start("abandoned")
    await abandoned.full.recovery.rotation.rotate()
    await overtake(abandoned, real)
    assert await abandoned.full.recovery.introducer.step() == 0
    rival = abandoned.context.members.known
    for known in (rival, replace(rival, generation=0, generation_id=b"")):
        assert not vault.context.members.offer(known, abandoned.node_id)
    assert follows(vault, real) and vault.pointers.authority == real.pointers.authority


async def test_two_vaults_that_disagree_stop_neither_restore(own_world):
    world = own_world
    other = await world.join("vault")
    vault = await vault_with_restore_point(world)
    await switch_off(world, other)
    await restore_twice(world, vault)
    real = await accepted(world, "real", vault)
    await switch_off(world, real)
    await switch_off(world, vault)
    abandoned = await world.start("abandoned")
    await abandoned.store("new", b"vaults that are only off stop nothing")
    other = await switch_on(world, other)
    tell_address(abandoned, other)
    await advance_until(lambda: other.node_id in abandoned.context.peers.alive())
    vault = await switch_on(world, vault)
    await until_reported(abandoned, vault)
    await until_reported(vault, other)
    await abandoned.store("new", b"accepted")

    await world.stop(vault)  # the only one that has accepted `real`
    real = await switch_on(world, real)
    tell_address(real, other)
    await until_reported(real, other)
    for node in (real, await join_to(world, real, "joined")):
        await node.store("new", b"accepted")


async def test_connected_vaults_part_when_they_follow_different_restores(own_world):
    world = own_world
    other = await world.join("vault")
    vault = await vault_with_restore_point(world)
    await restore_twice(world, vault)
    for name, follower in (("real", vault), ("abandoned", other)):
        node = await world.start(name)
        known = node.context.members.known
        await world.stop(node)
        assert follower.context.members.offer(known)
        await advance(3)
        assert (other.node_id in vault.context.peers.alive()) == (name == "real")


@pytest.mark.parametrize("source", ["address", "directory"])
async def test_a_later_restore_moves_the_vault_and_the_accepted_one_goes_on(own_world, source):
    world = own_world
    world.on_disk.add("n2")
    vault = await vault_with_restore_point(world)
    await restore_twice(world, vault)
    real = await accepted(world, "real", vault)
    await advance(1)
    await world.stop(real)
    await switch_off(world, vault)
    if source == "directory":
        await restore_as(world, "later", vault.data_dir)
    vault = await switch_on(world, vault)
    if source == "address":
        await restore_as(world, "later", vault.ready_line["listen"])
    later = await world.start("later")
    tell_address(later, vault)
    await advance_until(lambda: follows(vault, later))
    real = await world.start("real")
    await until_reported(real, vault)
    await real.store("new", b"accepted")
    await assert_refuses_files(await world.start("abandoned"))


async def test_a_forced_quorum_that_missed_the_restore_does_not_stop_it(own_world):
    world = own_world
    (lost,) = await join_voters(world, "full")
    vault = await vault_with_restore_point(world)
    await world.stop(lost)
    await restore_twice(world, vault)
    await switch_off(world, vault)
    await force_quorum(world, world.node, lost)
    vault = await switch_on(world, vault)
    real = await accepted(world, "real", vault)
    forced = await start_again(world, world.node)
    await until_reported(forced, vault)
    await advance(5)
    assert vault.node_id in real.context.peers.alive()
    for node in (real, forced):
        await node.store("new", b"accepted")
