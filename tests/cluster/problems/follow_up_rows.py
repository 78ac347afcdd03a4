"""The rows for the steps after a theft or a recovery."""

import asyncio

from dfs_core.problems import advice
from dfs_core.server.creation.cluster_join import join
from tests.cluster.problems.cluster_setup import (
    lose_voter_and_force,
    restore_from,
    steal_full_node,
    vault_with_restore_point,
)
from tests.cluster.problems.machine_setup import succeed
from tests.cluster.problems.table import Caused, row
from tests.support.shared_address import ADDRESS
from tests.support.virtual_time import advance_until


async def steal_and_rotate(world):
    other = await steal_full_node(world)
    await succeed(world, "dismiss", "theft_review")
    await succeed(world, "rotate")
    return other


@row("theft_review", advice.REVIEW_THEFT)
async def stolen_full_node(world, monkeypatch):
    yield Caused(seen_on=await steal_full_node(world))


@row("theft_secret", advice.ROTATE, advice.END_THEFT)
async def reviewed_theft(world, monkeypatch):
    other = await steal_full_node(world)
    await succeed(world, "dismiss", "theft_review")
    yield Caused(seen_on=other)


@row("theft_access_key", advice.REVOKE_KEY)
async def key_from_before_a_theft(world, monkeypatch):
    await world.client.create_access("phone", all_buckets=True)
    yield Caused(seen_on=await steal_and_rotate(world))


@row("theft_authority", advice.REPLACE_AUTHORITY)
async def authority_from_before_a_theft(world, monkeypatch):
    await world.client.set_shared_address(ADDRESS)
    yield Caused(seen_on=await steal_and_rotate(world))


@row("lost_machines", advice.REPORT_LOST)
async def machine_named_as_destroyed(world, monkeypatch):
    await lose_voter_and_force(world)
    yield Caused()


@row("lost_changes", advice.REPEAT_CHANGES, advice.RESTART_GATEWAYS, advice.END_STEP)
async def forced_recovery(world, monkeypatch):
    await world.client.create_access("phone", all_buckets=True)
    await lose_voter_and_force(world)
    yield Caused(seen_on=await world.join("full"))


@row("nodes_not_replaced", advice.REPLACE_LOST, advice.SKIP_STEP)
async def one_of_two_full_nodes_left(world, monkeypatch):
    await lose_voter_and_force(world)
    yield Caused()
    await world.join("full")


@row("operators_unaware", advice.RECONNECT_OPERATORS)
async def operator_of_a_restored_cluster(world, monkeypatch):
    laptop = world.place / "laptop"
    await asyncio.to_thread(join, (await world.client.invite("operator", 600)).line, laptop, name="laptop")
    vault = await vault_with_restore_point(world)
    await succeed(world, "status", "--operator-dir", laptop)  # it learns of the vault
    await restore_from(world, vault)
    yield Caused()
    await advance_until(lambda: world.node.node_id in vault.context.peers.alive())
    for node in (vault, world.node):
        await succeed(world, "status", "--connect", node.ready_line["listen"], "--operator-dir", laptop)


@row("newer_files", advice.UPLOAD_NEWER)
async def restored_cluster(world, monkeypatch):
    await restore_from(world, await vault_with_restore_point(world))
    yield Caused()


@row("alerts_lost", advice.ADD_ALERTS)
async def restored_cluster_without_receivers(world, monkeypatch):
    await restore_from(world, await vault_with_restore_point(world))
    yield Caused()
    await world.client.add_alert("mail", "true")
