"""The space account stays true on small disks, through a seeded series of additions, deletions and crashes.

After every step the account matches the disks, `rm` works, and all acknowledged files are intact. After `free`, the
reclaimable space becomes free, and all the reported free space can be stored on the first try.

`make soak WHAT=space-accounting SEEDS=20` runs more seeds, and `DFS_SPACE_SEEDS=7-7` selects seed 7 for pytest. A seed
fixes the disks, the steps and their order, but not the timing.

Three or four node processes run on small file systems of unequal size. A failure lists the steps taken.
"""

import os
from random import Random

import pytest

from tests.process.server.space.scenario import STEPS, Scenario
from tests.process.server.space.small_cluster import SmallCluster, SmallNode
from tests.process.server.space.test_space import mount

__all__ = ("mount",)

SEEDS = os.environ.get("DFS_SPACE_SEEDS", "")
FIRST, _, LAST = (SEEDS or "1").partition("-")
SHORT_STEPS = 8  # without DFS_SPACE_SEEDS, a run has only this many random steps, and a crash during a cleanup
DISK_MIB = range(130, 200, 5)  # the reserve and the reserve file take 80 MiB of each
ROLES = (("full",) * 4, ("full",) * 3, ("full", "full", "full", "vault"))


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", range(int(FIRST), int(LAST or FIRST) + 1))
@pytest.mark.model
async def test_the_account_matches_the_disks_and_free_space_can_be_used(seed, mount, tmp_path):
    """Takes a minute or two, because each step waits for repair and for the nodes' reports."""
    random, roles = Random(seed), ROLES[seed % len(ROLES)]
    nodes = [
        SmallNode(f"n{number}", role, mount(size), tmp_path / f"n{number}.log")
        for number, (role, size) in enumerate(zip(roles, random.sample(DISK_MIB, len(roles)), strict=True), 1)
    ]
    print(*(f"{node.name}: {node.role} on {node.disk.name}" for node in nodes), sep="\n")
    steps = random.sample(STEPS, len(STEPS))
    steps = steps if SEEDS else [*steps[:SHORT_STEPS], Scenario.crash_during_cleanup]
    async with SmallCluster(nodes) as cluster:
        await cluster.create()
        first = (Scenario.store_large_files, Scenario.store_small_files, Scenario.edit_files)
        await Scenario(cluster, random, tmp_path).run([*first, *steps])
