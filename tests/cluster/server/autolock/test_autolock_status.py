"""What `autolock status`, `health`, `peers` and `doctor` say about real nodes with and without autolock."""

import json

import pytest

from tests.support.virtual_time import advance_until
from tests.support.waiting_nodes import join_with_autolock, switch_off, waiting_elsewhere

pytestmark = pytest.mark.needs("sqlite3mc")


async def output_with(world, text, *command, **where):
    """Repeat a command until it prints `text`, and return its output without line breaks."""

    async def output():
        return " ".join((await world.run(*command, **where))[1].split())

    return await advance_until(output, lambda printed: text in printed)


async def test_status_follows_the_setup_of_other_nodes_and_does_not_guess_that_of_an_offline_one(own_world):
    world = own_world
    assert "note   autolock         autolock is off on " in (await world.run("doctor"))[1]
    world.machines["n3"] = "another machine"
    locked, vault = await join_with_autolock(world), await world.join("vault")
    first, second, third = [(await (await world.client_of(each)).status()).name for each in (world.node, locked, vault)]

    output = await output_with(world, f"{second} together with {third}, which keeps its key", "autolock", "status")
    assert f"{second} on sheet, passphrase" in output
    assert f"{first} alone: it has no autolock" in output
    assert "It returns without a person" in output and "off for more than a day" in output
    code, output = await world.run("autolock", "status", node=vault)
    assert code and "use a full node" in output
    assert {peer.autolock for peer in await (await world.client_of(vault)).peers()} == {None}

    await world.end(locked)
    found = json.loads((await world.run("autolock", "status", "--json"))[1])
    assert {node["name"]: node["state"] for node in found["nodes"]} == {first: "off", second: "unknown"}
    assert found["exposure"]["unknown"] == found["power_cut"]["unknown"] == [second]
    assert found["power_cut"]["needs"] == "unknown"


async def test_a_refused_node_is_shown_as_locked_also_by_a_node_that_is_not_its_keeper(own_world):
    world = own_world
    vault = await world.join("vault")  # on the same machine, so it keeps no key
    locked = await join_with_autolock(world)
    name = (await (await world.client_of(locked)).status()).name
    await switch_off(world, locked)
    async with waiting_elsewhere(locked):
        for node in (world.node, vault):
            output = await output_with(world, f"{name} is locked: it asks from 127.0.0.1, and", "health", node=node)
            assert "another network" in output
            assert "start it" not in output
        assert f"{name} is locked" in (await world.run("status"))[1]
        assert " locked " in (await world.run("peers"))[1]
        assert f"{name} locked asks from 127.0.0.1" in await output_with(world, "locked", "autolock", "status")
        peer = next(peer for peer in await world.client.peers() if peer.locked)
        assert peer.liveness in ("suspect", "down")  # as scripts know it
    await advance_until(world.client.peers, lambda peers: not any(peer.locked for peer in peers))


@pytest.mark.parametrize("is_online", [True, False])
async def test_remove_and_rotate_say_what_a_disk_with_autolock_gives_away(own_world, is_online):
    world = own_world
    locked = await join_with_autolock(world)
    name = (await (await world.client_of(locked)).status()).name
    await world.join("full")  # for a majority
    await output_with(world, f"{name} on sheet", "autolock", "status")
    assert "readable on the old disk of a full node without autolock" in (await world.run("rotate"))[1]
    if not is_online:
        await world.end(locked)
        await output_with(world, f"{name} unknown", "autolock", "status")
    said = await output_with(world, "removed ", "remove", name, "--yes")
    assert ("a recovery sheet or its passphrase still opens it" in said) == is_online
    assert ("stay readable" in said and "unless the cluster lock or autolock" in said) != is_online
