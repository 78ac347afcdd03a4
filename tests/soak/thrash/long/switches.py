"""What an operator switches after the upgrade: autolock, and the secret."""

import json

from dfs_core.model.autolock_assessment import ITSELF
from tests.soak.thrash.long.cluster import Cluster
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.report import repeated, until


async def turn_on_autolock(machine: Machine, cluster: Cluster) -> None:
    with cluster.diary.during(machine.absence):  # the node restarts
        await repeated(lambda: machine.type("dfs-core autolock on --sheet $SHEET", SHEET=str(cluster.sheet)))
    assert machine.disk_key()


async def rotate(cluster: Cluster) -> None:
    """Switch to a new secret, as docs/security.md advises. The restore then has only the new sheet."""
    desk = cluster.desk
    await repeated(lambda: desk.type("dfs-core rotate"))
    cluster.sheet.write_text(await repeated(lambda: desk.dfs("recovery", "show")))
    await repeated(lambda: desk.type("dfs-core recovery confirm < $SHEET", SHEET=str(cluster.sheet)))


async def until_safe_from_power_cuts(machine: Machine) -> None:
    """Wait until `autolock status` reports that all full nodes have autolock, and would return without a person."""

    async def is_safe() -> bool:
        status = json.loads(await repeated(lambda: machine.dfs("autolock", "status", "--json")))
        all_on = all(node["state"] == "on" for node in status["nodes"])
        return all_on and status["power_cut"]["running_nodes_need"] == ITSELF

    await until("the cluster would return from a power cut", is_safe)
    await machine.type("dfs-core autolock status")
