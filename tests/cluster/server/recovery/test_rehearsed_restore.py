"""An owner tests a vault from a spare machine, which cannot reach the running cluster behind its router."""

import re
import shlex

import pytest

from tests.cluster.problems.cluster_setup import (
    force_quorum,
    join_voters,
    rejoin,
    start_again,
    vault_with_restore_point,
)
from tests.cluster.problems.machine_setup import configure, succeed
from tests.cluster.problems.table import listed_on
from tests.support.virtual_time import advance, advance_until

CLOSED_PORT = "127.0.0.1:1"
RESTORE_OPTIONS = ("--listen", "127.0.0.1:0", "--capacity", "1G")


async def move_behind_router(world):
    """Restart the first node, which then connects to the others but announces an address at which it is not."""
    configure(world.node, "advertise", f'["{CLOSED_PORT}"]')
    await world.stop(world.node)
    await start_again(world, world.node)
    await advance_until(lambda: len(world.node.context.peers.alive()) == len(world.nodes) - 1)
    world.client = await world.client_of(world.node)


async def restore_on_spare(world, vault, *options, given=""):
    source = world.founded.recovery_sheet, "--from", vault.ready_line["listen"]
    return await world.run("recovery", "restore", *source, *RESTORE_OPTIONS, *options, folder="spare", given=given)


async def take_vault(world, vault):
    code, output = await restore_on_spare(world, vault, "--ignore-full-nodes")
    assert code == 0, output
    restored = await world.start("spare")
    await advance_until(lambda: vault.node_id in restored.context.peers.alive())
    return restored


async def test_a_restore_refuses_while_a_vault_is_connected_and_its_drill_changes_nothing(own_world):
    world = own_world
    await world.client.rename_node(str(world.node.node_id), "desk")
    vault = await vault_with_restore_point(world)
    await move_behind_router(world)
    code, output = await restore_on_spare(world, vault, "--yes")
    assert code == 10 and "a vault is connected to desk." in output and "--ignore-full-nodes" in output, output
    assert not (world.place / "spare").exists()

    members = vault.context.members.known
    drill = shlex.split(re.search(r"'dfs-core (recovery drill .*?)'", output)[1])
    code, output = await world.run(*drill, folder="spare", given=world.founded.recovery_sheet)
    assert code == 0 and "can restore 1 file" in output, output
    assert vault.context.members.known == members
    await world.put("after the test")


async def test_a_vault_that_was_not_named_is_asked_too(own_world):
    world = own_world
    other = await world.join("vault")
    vault = await vault_with_restore_point(world)
    await move_behind_router(world)
    await advance_until(lambda: vault.context.peers.addresses(other.node_id))
    vault.context.peers.ban(world.node.node_id, 3600)
    code, output = await restore_on_spare(world, vault)
    assert code == 10 and f"--from {other.ready_line['listen']}" in output, output


async def test_a_link_that_has_outlasted_its_machine_does_not_stop_a_restore(own_world, monkeypatch):
    world = own_world
    vault = await vault_with_restore_point(world)
    await move_behind_router(world)
    await advance(2)  # a duplicate link closes
    for link in world.node.context.peers.links(vault.node_id):
        monkeypatch.setattr(link.connection, "data_to_send", lambda _: [])  # as after a power cut, no goodbye is sent
    assert world.node.node_id in vault.context.peers.alive()
    _, output = await restore_on_spare(world, vault, given="no\n")
    assert output.index("the restored node takes the vault") < output.index("Continue?"), output
    assert "with 1 file;" in output and not re.search(r"\bkeys?\b|log index", output), output


@pytest.mark.parametrize("rotates", [False, True])
async def test_after_a_rehearsal_the_cluster_says_how_to_get_its_vault_back(own_world, rotates):
    world = own_world
    vault = await vault_with_restore_point(world)
    if rotates:  # before the cluster has asked the vault, which then accepts none of its keys
        await world.stop(world.node)
    restored = await take_vault(world, vault)
    if rotates:
        await restored.full.recovery.rotation.rotate()
        await advance_until(lambda: vault.pointers.epoch == 2)
        await start_again(world, world.node)
    await advance_until(lambda: listed_on(world.node, "other_restore"))
    await advance(3)
    for command in ("status", "health", "doctor", "peers"):
        output = " ".join((await world.run(command))[1].split())
        assert "belongs to another restore" in output, output
        assert not re.search("is offline|cannot be reached|generation|forced recovery", output), output
    health = " ".join((await world.run("health"))[1].split())
    assert re.search("rehearsal.* let the vault rejoin .* real restore, let this node rejoin", health), health

    await world.stop(restored)
    await world.stop(vault)
    await rejoin(world, vault, "vault")
    await advance(3)
    await succeed(world, "remove", vault.node_id.short)
    await world.node.store("after the test", b"x" * 100_000)
    await succeed(world, "recovery", "snapshot")
    await advance_until(world.node.status, lambda status: status.vaults.restorable and not status.vaults.newer)
    assert not await listed_on(world.node, "other_restore")


async def test_after_a_real_restore_an_old_node_rejoins(own_world):
    world = own_world
    vault = await vault_with_restore_point(world)
    old = world.node
    restored = await take_vault(world, vault)
    await advance_until(lambda: listed_on(old, "other_restore"))
    await world.stop(old)
    world.node = restored
    rejoined = await rejoin(world, old)
    await advance_until(lambda: vault.node_id in rejoined.context.peers.alive())


async def test_a_forced_recovery_is_not_called_a_restore(own_world):
    world = own_world
    (left_out,) = await join_voters(world, "full")
    vault = await vault_with_restore_point(world)
    await world.stop(left_out)
    await world.stop(world.node)
    await force_quorum(world, world.node, left_out)
    await start_again(world, world.node)
    await advance_until(lambda: vault.context.members.known.generation)
    await world.stop(world.node)
    left_out = await start_again(world, left_out)
    await advance(10)
    assert "a forced recovery went on without it" in left_out.context.peers.why_down(vault.node_id)
    assert not await listed_on(left_out, "other_restore")
