"""What an operator switches after the upgrade: the secret, and the two kinds of lock."""

import json
from contextlib import ExitStack

from dfs_core.model.autolock_assessment import ITSELF
from tests.soak.thrash.long.cluster import Cluster
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.report import repeated, until


async def turn_on_autolock(machine: Machine, cluster: Cluster) -> None:
    with cluster.diary.during(machine.absence):  # the node restarts
        await repeated(lambda: machine.type("dfs-core autolock on --sheet $SHEET", SHEET=str(cluster.sheet)))
    assert machine.disk_key()


async def lock_cluster(cluster: Cluster) -> None:
    """Lock the cluster in two steps. The sheet goes through pipes, because dfs refuses a file on a node's disk."""
    desk = cluster.desk
    cluster.sheet.write_text(await repeated(lambda: desk.dfs("lock", "--new-sheet", "-")))
    with ExitStack() as restarts:
        for machine in cluster.full:
            restarts.enter_context(cluster.diary.during(machine.absence))
        await repeated(lambda: desk.type('echo "$CODE" | dfs-core lock --yes', CODE=cluster.sheet.read_text()))
    assert all(machine.disk_key() for machine in cluster.full)


async def rotate(cluster: Cluster) -> None:
    """Switch to a new secret, as docs/security.md advises."""
    desk = cluster.desk
    await repeated(lambda: desk.type("dfs-core rotate"))
    cluster.sheet.write_text(await repeated(lambda: desk.dfs("recovery", "show")))
    await repeated(lambda: desk.type("dfs-core recovery confirm < $SHEET", SHEET=str(cluster.sheet)))


async def until_safe_from_power_cuts(machine: Machine) -> None:
    """Wait until `autolock status` reports that all full nodes are locked, and would return without a person."""

    async def is_safe() -> bool:
        status = json.loads(await repeated(lambda: machine.dfs("autolock", "status", "--json")))
        all_on = all(node["state"] == "on" for node in status["nodes"])
        return all_on and status["power_cut"]["running_nodes_need"] == ITSELF

    await until("the cluster would return from a power cut", is_safe)
    await machine.type("dfs-core autolock status")
