"""An owner who works through the list of problems until it is empty on every full node.

The owner attends only to the problems that the run has caused on purpose, and to each of them once. Any other must end
by itself, because a remedy could hide a fault.
"""

import asyncio

from dfs_core.autolock.slots import read_slots
from dfs_core.problems.follow_up_kinds import LOST_CHANGES, LOST_MACHINES, NEWER_FILES, NODES_NOT_REPLACED
from dfs_core.problems.node_kinds import DAMAGED_COPIES
from dfs_core.problems.problem import Problem
from tests.soak.thrash.long.cluster import Cluster
from tests.soak.thrash.long.diary import DAMAGE, Trouble
from tests.soak.thrash.long.machine import Machine
from tests.soak.thrash.long.report import say, until
from tests.soak.thrash.long.switches import turn_on_autolock
from tests.soak.thrash.long.webhook import Webhook


async def attend_to_old_cluster(cluster: Cluster) -> None:
    """Scrub the nodes that have found damage once more."""
    damaged = await _named_by(DAMAGED_COPIES.name, cluster.members)
    await asyncio.gather(*map(_scrub_again, damaged))
    say(f"a second scrub has found no damage on {len(damaged)} nodes")


async def _scrub_again(machine: Machine) -> None:
    damage = Trouble(DAMAGE, machine.name)
    machine.diary.begin_to_mend(damage)
    await machine.dfs("scrub", "--now")
    machine.diary.end(damage)


async def attend_to_restored_cluster(cluster: Cluster) -> None:
    """Confirm the steps after a recovery that need the owner's word, turn autolock on, and add the webhook again."""
    new = cluster.spare[0]
    for step in (LOST_MACHINES, LOST_CHANGES, NODES_NOT_REPLACED, NEWER_FILES):
        await new.type(f"dfs-core dismiss {step.name}")
    for machine in cluster.spare:  # the lost cluster had the other kind of lock
        if read_slots(machine.data_dir) is None:
            await turn_on_autolock(machine, cluster)
    await cluster.add_webhook(new)


async def until_all_clear(webhook: Webhook) -> None:
    async def is_clear() -> bool:
        return all(each.is_good for each in webhook.messages[-1:])

    await until("the webhook has got an all-clear", is_clear)


async def until_no_problems(machines: list[Machine]) -> str:
    """Return a summary once none of these full nodes lists a problem or suggestion. Raises AssertionError otherwise."""
    shown: set[str] = set()

    async def are_lists_empty() -> bool:
        listed = {f"{each.kind}: {each.text}" for machine in machines for each in await _problems(machine)}
        for text in sorted(listed - shown):
            say(f"still listed: {text}")
        shown.update(listed)
        return not listed

    async def is_restorable() -> bool:
        return (await machines[0].status()).vaults.restorable

    await until("the vault could restore everything", is_restorable)  # the list would show this only after ten minutes
    await until("no full node lists a problem", are_lists_empty)
    return f"the list of problems is empty on {len(machines)} full nodes"


async def _named_by(kind: str, machines: list[Machine]) -> list[Machine]:
    """Return the machines for which the first one lists a problem of this kind. Raises AssertionError if none."""
    short_ids = tuple(node for each in await _problems(machines[0]) if each.kind == kind for node in each.nodes)
    named = [machine for machine in machines if (await machine.status()).node.startswith(short_ids)]
    assert named, f"{machines[0].name} does not list {kind}"
    return named


async def _problems(machine: Machine) -> list[Problem]:
    problems = (await machine.status()).problems
    assert problems is not None, f"{machine.name} has no list of problems"
    return problems
