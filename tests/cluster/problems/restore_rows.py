"""The row for a cluster that was restored twice."""

from dfs_core.problems import advice
from tests.cluster.problems.cluster_setup import rejoin, restore_as, vault_with_restore_point
from tests.cluster.problems.machine_setup import succeed
from tests.cluster.problems.table import Caused, row
from tests.support.virtual_time import advance, advance_until


@row("other_restore", advice.CHOOSE_RESTORE)
async def vault_that_has_accepted_a_rival(world, monkeypatch):
    vault = await vault_with_restore_point(world)
    await world.stop(world.node)
    for name in ("rival", "wanted"):
        await restore_as(world, name, vault.ready_line["listen"])
    rival = await world.start("rival")
    await advance_until(rival.context.peers.alive)
    await world.stop(rival)
    world.node = await world.start("wanted")
    yield Caused(about=vault)
    await world.stop(vault)
    await rejoin(world, vault, "vault")
    await advance(3)
    await succeed(world, "remove", vault.node_id.short)
