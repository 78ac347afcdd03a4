"""Attack a simulated cluster, then check that the vaults and an earlier recovery sheet still restore every file.

python -m tests.soak.simulation.seeds 1-10000 --attack     send random requests as an operator or as a full node
"""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

from dfs_core.store.hold.deletion_hold_index import HELD_NAME, read_roots
from tests.soak.simulation.attacker import Attacker, RandomRequests, chunks_by_node, compromise_node, send_many
from tests.soak.simulation.cluster import SimCluster
from tests.soak.simulation.scenarios import run_scenario
from tests.soak.simulation.simulation import restore_with_sheet, sheet_of, snapshot_catalog, storing_vaults
from tests.support.memory_folder import memory_folder

FILES = {f"file {size}": Random(size).randbytes(size) for size in (0, 4_096, 4_097, 70_000, 300_000)}
STORED_WITHIN_S = 180.0
TAKE_EFFECT_S = 20.0
REQUESTS = 40


class Baseline:
    """The state before an attack: the owner's recovery sheet, and the chunks and snapshots on the vaults."""

    def __init__(self, cluster: SimCluster) -> None:
        """Record the current state of `cluster`."""
        self.cluster, self.vaults = cluster, storing_vaults(cluster)
        self.sheet, self.chunks = sheet_of(cluster), chunks_by_node(self.vaults)
        self._pointers = self.vaults[0].ready.pointers.pointers[::-1]

    async def check(self) -> None:
        """Assert that the vaults still have every recorded chunk, and that all files can be restored from them."""
        for node in self.vaults:
            lost = self.chunks[node.number] - set(node.store.chunks)
            assert not lost, f"vault {node.number} has lost {len(lost)} chunks"
            known = {root.address for root in read_roots(node.data_dir / HELD_NAME)}
            snapshots = [pointer for pointer in self._pointers if pointer.root in known]
            assert snapshots, f"vault {node.number} has lost every snapshot from before the attack"
            assert set(await restore_with_sheet(self.sheet, snapshots, self.vaults)) == set(FILES)


Scenario = Callable[[SimCluster, Baseline], Awaitable[None]]


def run_attack(seed: int, folder: Path, scenario: Scenario, *, hold: str = "") -> str:
    """Store `FILES`, wait until a vault has them and a catalog snapshot, record a `Baseline` and run `scenario`.

    `hold` is the vault's deletion hold setting. Returns the trace of the run.
    """

    async def work(cluster: SimCluster) -> str:
        first = cluster.nodes[0]
        for key, content in FILES.items():
            await cluster.ask(first, first.ready.store(key, content))
        await snapshot_catalog(cluster)

        def all_on_vaults() -> bool:
            on_vaults = set().union(*chunks_by_node(storing_vaults(cluster)).values())
            return {each.digest for each in on_vaults} >= {
                digest for digest, _ in first.ready.full.catalog.referenced(bytes(32), b"\xff" * 32, -1)
            }

        await cluster.until(all_on_vaults, "the vaults have everything", STORED_WITHIN_S)
        await scenario(cluster, Baseline(cluster))
        return cluster.loop.trace

    return run_scenario(seed, folder, work, nodes=1, vaults=1, hold=hold)


async def stolen_laptop(cluster: SimCluster) -> Attacker:
    first = cluster.nodes[0]
    newcomer = cluster.invite(first, "operator")
    await cluster.ask(first, newcomer.request_admission(first.ready))
    return Attacker(cluster, newcomer.identity.node_id)


async def send_random_requests(cluster: SimCluster, baseline: Baseline) -> None:
    """Send random requests to all nodes as an operator, or to the vaults as a full node, and check the baseline."""
    rng = cluster.random
    role = rng.choice(("operator", "full"))
    if role == "full":
        attacker, nodes = await compromise_node(cluster, cluster.full_nodes[-1]), baseline.vaults
    else:
        attacker, nodes = await stolen_laptop(cluster), list(cluster.nodes)
    requests = RandomRequests(role, rng, cluster)
    await send_many(attacker, requests, nodes, rng, REQUESTS)
    await asyncio.sleep(TAKE_EFFECT_S)
    for node in baseline.vaults:
        await cluster.stop(node)
        await cluster.start(node)  # the vault must still accept its data directory
        assert node.instance is not None
    await baseline.check()


def attack(seed: int) -> str:
    """Run the random attack for `seed` and return its trace. Raises AssertionError if data was lost."""
    with memory_folder() as folder:
        return run_attack(seed, folder, send_random_requests)
