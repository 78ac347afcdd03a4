"""Attacks on what vaults hold, and the check that everything comes back with the sheet that the owner printed before.

python -m tests.simulation.seeds 1-10000 --attack     random orders, as an operator and as a full node
"""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

from dfs_core.store.deletion_hold_index import HELD_NAME, read_roots
from tests.simulation.attacker import Attacker, RandomOrders, had, storm, taken_over
from tests.simulation.cluster import SimCluster
from tests.simulation.scenarios import play
from tests.simulation.simulation import placed_vaults, restored, seal_catalog, sheet_of
from tests.support.memory_folder import memory_folder

FILES = {f"file {size}": Random(size).randbytes(size) for size in (0, 4_096, 4_097, 70_000, 300_000)}
STORED_WITHIN_S = 180.0
CARRIED_OUT_S = 20.0
ORDERS = 40


class Past:
    """What the owner has at home, and what the vaults had at that time."""

    def __init__(self, cluster: SimCluster) -> None:
        """The sheet is printed now."""
        self.cluster, self.vaults = cluster, placed_vaults(cluster)
        self.sheet, self.chunks = sheet_of(cluster), had(self.vaults)
        self._pointers = self.vaults[0].ready.pointers.pointers[::-1]

    async def check(self) -> None:
        """AssertionError: a file does not come back from the vaults' disks, or a chunk has left one."""
        for place in self.vaults:
            lost = self.chunks[place.number] - set(place.store.chunks)
            assert not lost, f"vault {place.number} has lost {len(lost)} chunks"
            known = {root.address for root in read_roots(place.folder / HELD_NAME)}
            states = [pointer for pointer in self._pointers if pointer.root in known]
            assert states, f"vault {place.number} has lost every state of that time"
            assert set(await restored(self.sheet, states, self.vaults)) == set(FILES)


Story = Callable[[SimCluster, Past], Awaitable[None]]


def attacked(seed: int, folder: Path, story: Story, *, hold: str = "") -> str:
    """Store some files, have them on a vault with a snapshot, print the sheet, and let the story happen.

    `hold`: the setting of the vault. Returns the trace of the run.
    """

    async def work(cluster: SimCluster) -> str:
        first = cluster.nodes[0]
        for key, content in FILES.items():
            await cluster.ask(first, first.ready.store(key, content))
        await seal_catalog(cluster)

        def all_on_vaults() -> bool:
            there = set().union(*had(placed_vaults(cluster)).values())
            return {each.digest for each in there} >= {
                digest for digest, _ in first.ready.full.catalog.referenced(bytes(32), b"\xff" * 32, -1)
            }

        await cluster.until(all_on_vaults, "the vaults have everything", STORED_WITHIN_S)
        await story(cluster, Past(cluster))
        return cluster.loop.trace

    return play(seed, folder, work, nodes=1, vaults=1, hold=hold)


async def stolen_laptop(cluster: SimCluster) -> Attacker:
    first = cluster.nodes[0]
    newcomer = cluster.invite(first, "operator")
    await cluster.ask(first, newcomer.ask(first.ready))
    return Attacker(cluster, newcomer.identity.node_id)


async def send_random_orders(cluster: SimCluster, past: Past) -> None:
    """To all nodes as an operator, or to the vaults as a full node."""
    chances = cluster.random
    role = chances.choice(("operator", "full"))
    if role == "full":
        attacker, places = await taken_over(cluster, cluster.full_nodes[-1]), past.vaults
    else:
        attacker, places = await stolen_laptop(cluster), list(cluster.nodes)
    orders = RandomOrders(role, chances, cluster)
    await storm(attacker, orders, places, chances, ORDERS)
    await asyncio.sleep(CARRIED_OUT_S)
    for place in past.vaults:
        await cluster.stop(place)
        await cluster.start(place)  # none refuses its folder
        assert place.node is not None
    await past.check()


def attack(seed: int) -> str:
    """Random orders of a random role. Returns the trace. AssertionError: something was lost."""
    with memory_folder() as folder:
        return attacked(seed, folder, send_random_orders)
