"""A member that is too old to connect is named as such in every state, and no advice gives it up.

The old nodes here are today's, which announce the protocols of 0.15.0. `tests/released/test_too_old.py` has real ones.
"""

import asyncio
import re

import pytest

from dfs_core.client import Client, NoCommonProtocol
from dfs_core.client.connections.operator_connection import Operator
from dfs_core.model import incidents
from dfs_core.server.alerts import delivery, service
from dfs_core.server.creation.cluster_join import join
from dfs_core.server.problems import alert_conditions
from dfs_core.transport.mesh import Mesh
from tests.cluster.problems.cluster_setup import (
    join_voters,
    restore_as,
    start_again,
    store_everywhere,
    vault_with_restore_point,
)
from tests.cluster.problems.machine_setup import configure, succeed
from tests.cluster.problems.table import listed_on, until_gone, until_listed
from tests.support.old_protocols import TOO_OLD, announce_protocols
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK

OUT_S = 5
WRONG = re.compile(
    r"unreachable|(?<!two full nodes is )offline|cannot be reached|cannot reach|check the network|start it,"
    r"|not running|dfs-core remove|--force|force-quorum|--destroyed"
    r"|give-up|bring (it|them) back|recovery (lift|restore)"
)


@pytest.fixture
def old_nodes(monkeypatch):
    return announce_protocols(monkeypatch)


@pytest.fixture
def alerts(monkeypatch):
    """The texts that the cluster's receivers get."""
    texts = []

    async def send(kind, address, text, **_):
        texts.append(text)
        return ""

    monkeypatch.setattr(delivery, "send", send)
    monkeypatch.setattr(incidents, "RESOLVE_AFTER_S", 1.0)
    monkeypatch.setattr(service, "SETTLE_S", 1.0)
    monkeypatch.setattr(alert_conditions, "SHORT_S", OUT_S)
    return texts


async def make_old(world, old_nodes, node, name="attic"):
    """Rename `node`, and restart it as one of an old release."""
    await world.client.rename_node(str(node.node_id), name)
    await world.stop(node)
    configure(node, "listen", f'"{node.ready_line["listen"]}"')
    old_nodes[node.node_id] = TOO_OLD
    node = await start_again(world, node)
    await until_listed(lambda: listed_on(world.node, "too_old"), lambda found: name in str(found))
    return node


async def check_commands(world, name="attic", node=None):
    for command in ("status", "health", "doctor", "peers"):
        _, output = await world.run(command, node=node)
        output = " ".join(output.split())
        assert re.search(rf"{name}[\w, ]* runs? (a release|releases) that (is|are) too old", output), output
        assert "upgrade dfs on" in output
        assert not WRONG.search(output), output


async def receive_alerts(world):
    await world.client.change_setting("out_ms", OUT_S * 1000)
    await succeed(world, "recovery", "confirm")
    await world.client.add_alert("webhook", "http://127.0.0.1:9/")


@pytest.mark.parametrize("role", ["full", "vault", "witness", "intermittent"])
async def test_a_node_stays_too_old_when_it_is_out_or_off_and_after_a_restart(own_world, old_nodes, alerts, role):
    world = own_world
    (other,) = await join_voters(world, "full")
    if role == "intermittent":
        node = await world.join("full")
        await succeed(world, "layout", "set", node.node_id, "--away", "3d")
    else:
        node = await world.join(role)
    await world.client.store("file", bytes(3 * CHUNK))
    world.resume()
    await receive_alerts(world)
    node = await make_old(world, old_nodes, node)
    await check_commands(world)

    await advance(4 * OUT_S)
    if role in ("full", "vault"):
        assert world.node.context.members.member(node.node_id).state == "out"
    await check_commands(world)
    assert any(re.search("attic runs a release that is too old.*upgrade dfs", text) for text in alerts), alerts
    assert not WRONG.search(" ".join(alerts)), alerts

    await world.stop(node)
    await world.stop(other)
    other = await start_again(world, other)
    await advance_until(lambda: other.full.consensus.leader)
    await advance(3)
    await check_commands(world, node=other)

    old_nodes.clear()
    await start_again(world, node)
    await until_gone(other, "too_old")


async def test_a_node_without_a_majority_advises_only_the_upgrade(own_world, old_nodes, alerts):
    world = own_world
    second, third = await join_voters(world, "full", "full")
    await receive_alerts(world)
    await make_old(world, old_nodes, second)
    third = await make_old(world, old_nodes, third, "cellar")
    await advance(4 * OUT_S)
    await check_commands(world)
    (problem,) = await listed_on(world.node, "no_majority")
    assert "upgrade dfs on attic, cellar" in problem.remedy.text
    code, output = await world.run("mkdir", "new")
    assert (code, "upgrade dfs on attic, cellar" in output, WRONG.search(output)) == (7, True, None), output
    assert any("no majority" in text and "upgrade dfs on attic, cellar" in text for text in alerts), alerts
    assert not WRONG.search(" ".join(alerts)), alerts

    # What the others see is what a node of today sees beside one from the future.
    (own,) = await listed_on(third, "too_old")
    assert own.nodes == [third.node_id.short]
    assert own.summary.startswith("cellar runs a release that is too old for")

    await world.stop(third)
    async with world.stopped():  # it only remembers that both were too old
        await world.stop(world.nodes[second.node_id])
        code, output = await world.run("recovery", "force-quorum")
        assert (bool(code), "upgrade dfs" in output, WRONG.search(output)) == (True, True, None), output
    await check_commands(world)


async def test_files_with_their_only_copies_on_an_old_node_are_not_lost(own_world, old_nodes):
    world = own_world
    vault = await world.join("vault")
    await store_everywhere(world)
    await world.client.change_setting("out_ms", OUT_S * 1000)
    await make_old(world, old_nodes, vault)
    async with world.stopped():
        world.chunks[world.node.node_id].chunks.clear()
    world.resume()
    await advance(6 * OUT_S)
    status = await world.node.status()
    assert (status.health, status.lost_chunks, status.absent_chunks > 0) == ("AT RISK", 0, True)
    for command in (["get", "file", str(world.place / "file")], ["remove", "attic"], ["lost", "--give-up-all"]):
        _, output = await world.run(*command)
        assert re.search("upgrade dfs on (attic|that machine)", output), output
        assert not re.search("--force|remove it|dfs-core remove|give-up", output), output
    assert world.node.context.members.member(vault.node_id).listed


async def test_an_old_operator_is_known_on_every_node_until_it_connects_or_is_removed(own_world, old_nodes, alerts):
    world = own_world
    (follower,) = await join_voters(world, "full")
    await receive_alerts(world)
    laptop = world.place / "laptop"
    await asyncio.to_thread(join, (await world.client.invite("operator", 600)).line, laptop, name="laptop")
    await advance(1)

    async def connect_as_old_release():
        old_nodes[Operator.load(laptop).node_id] = TOO_OLD
        with pytest.raises(NoCommonProtocol, match=r"^this machine runs a release that is too old"):
            await Client.connect_tls(laptop, follower.ready_line["listen"])
        old_nodes.clear()
        await until_listed(lambda: listed_on(world.node, "too_old"))

    await connect_as_old_release()
    await advance_until(lambda: any("laptop runs a release that is too old" in text for text in alerts))
    assert world.node.health.state == "HEALTHY"
    await succeed(world, "ls", "--operator-dir", laptop, "--connect", world.node.ready_line["listen"])
    await until_gone(follower, "too_old")
    await advance_until(lambda: "laptop is back" in alerts[-1])

    await connect_as_old_release()
    await succeed(world, "remove", "laptop")
    await until_gone(world.node, "too_old")


async def test_a_restore_is_refused_while_an_old_full_node_behind_a_router_dials_the_vault(
    own_world, monkeypatch, old_nodes
):
    world = own_world
    vault = await vault_with_restore_point(world)
    await world.client.rename_node(str(world.node.node_id), "desk")
    monkeypatch.setattr(Mesh, "listen", lambda *_: asyncio.sleep(0, 1))  # no port is open
    await world.stop(world.node)
    old_nodes[world.node.node_id] = TOO_OLD
    await start_again(world, world.node)
    await until_listed(lambda: listed_on(vault, "too_old"))
    await advance(15)
    await check_commands(world, "desk", node=vault)

    restore = "recovery", "restore", world.founded.recovery_sheet, "--from", vault.ready_line["listen"]
    code, output = await world.run(*restore, folder="restored")
    assert code == 10, output
    assert re.search("nothing was restored.*desk runs a release that is too old.*upgrade dfs", output)

    await world.stop(world.node)
    await succeed(world, *restore, folder="restored")


async def test_a_restored_node_finds_out_that_its_vault_is_too_old(own_world, old_nodes):
    """A restore from a vault's directory cannot know that. The vault refuses the node's own certificate unheard."""
    world = own_world
    vault = await vault_with_restore_point(world)
    await world.stop(world.node)
    await restore_as(world, "restored", vault.ready_line["listen"])
    await world.stop(vault)
    configure(vault, "listen", f'"{vault.ready_line["listen"]}"')
    old_nodes[vault.node_id] = TOO_OLD
    vault = await world.start(world.folders[vault.node_id])
    world.node = await world.start("restored")
    await until_listed(lambda: listed_on(world.node, "too_old"))
    assert not await listed_on(world.node, "unreachable")

    old_nodes.clear()
    await advance_until(lambda: vault.node_id in world.node.context.peers.alive())
    assert not await listed_on(world.node, "too_old")


async def test_a_quorum_is_forced_beside_an_old_vault_unless_its_vote_makes_a_majority(own_world, old_nodes):
    world = own_world
    other, witness = await join_voters(world, "full", "witness")
    witness = await make_old(world, old_nodes, witness)
    await make_old(world, old_nodes, await world.join("vault"), "shed")
    await world.stop(other)
    force = "recovery", "force-quorum", "--destroyed", other.node_id.short, "--destroyed", "attic"
    async with world.stopped():
        code, output = await world.run(*force)
        assert code, output
        assert "nothing was changed, because attic runs a release that is too old" in output

        await world.stop(witness)
        code, output = await world.run(*force)
        assert code == 0, output
        assert "shed runs a release that is too old" in output
        assert "did not respond" not in output
    (paused,) = await until_listed(lambda: listed_on(world.node, "gc_paused"))
    assert paused.remedy.text.startswith("upgrade dfs on attic, shed")
    assert not paused.remedy.command
