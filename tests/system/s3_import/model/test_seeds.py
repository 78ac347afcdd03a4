"""Imports between random operations on a real server obey the laws in `laws.py`, also if they fail or are killed.

`make soak WHAT=s3-import SEEDS=50` runs more seeds, and `DFS_MOVING_SEEDS=7-7` selects seed 7 for pytest. A seed fixes
the operations, options and faults, but not the order of the import's concurrent requests.

The source is a real MinIO, or for every third seed another cluster, which has ACLs. `laws.py` requires that exit code 0
leaves only named differences, that `--verify` finds every difference, and that no run exposes data, weakens a lock or
loses a local file. Without `SEEDS`, three seeds run. A failure lists the operations and the output of each command.
"""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.process.gateway.conftest import create_access
from tests.support.cli import Cli
from tests.support.other_stores import Store
from tests.system.s3_import.conftest import Here, client, running_cluster

from .proxy import proxy_to
from .reader import Reader
from .scenario import Scenario

SEEDS = os.environ.get("DFS_MOVING_SEEDS", "")
FIRST, _, LAST = (SEEDS or "1-3").partition("-")
ALL_SEEDS = range(int(FIRST), int(LAST or FIRST) + 1)
ROUNDS = 3


@pytest.fixture
def other_cluster(tmp_path: Path) -> Iterator[Store]:
    with running_cluster(tmp_path / "source") as cluster:
        yield Store(cluster.url, *create_access(cluster.cli, "source", "--all-buckets", "--admin"))


@pytest.mark.parametrize("seed", [seed for seed in ALL_SEEDS if seed % 3])
def test_imports_from_minio_obey_the_laws(seed, minio, here):
    play(seed, minio, here)


@pytest.mark.parametrize("seed", [seed for seed in ALL_SEEDS if not seed % 3])
def test_imports_from_dfs_obey_the_laws(seed, other_cluster, here):
    """Every third seed has dfs as its source, because MinIO has no ACLs."""
    play(seed, other_cluster, here)


def play(seed: int, source: Store, here: Here) -> None:
    cli = Cli(here.cli.home, {"AWS_ACCESS_KEY_ID": source.key, "AWS_SECRET_ACCESS_KEY": source.secret})
    target = Store(here.url, *create_access(here.cli, "reader", "--all-buckets", "--admin"))
    with proxy_to(source.url) as proxy:
        scenario = Scenario(seed, *(Reader(client(side.url, side)) for side in (source, target)), cli, proxy)
        try:
            scenario.run(ROUNDS)
        finally:
            print(f"DFS_MOVING_SEEDS={seed}-{seed}", *scenario.log, sep="\n")
