"""Compare the catalogs of running nodes, without changing them."""

import sqlite3
from contextlib import closing
from typing import NamedTuple

from dfs_core.local import LocalCluster
from tests.support.waiting import eventually_sync


class CatalogState(NamedTuple):
    applied_index: int
    digest: bytes
    level: int


def catalog_state(data_dir) -> CatalogState:
    query = "SELECT log_index, digest, (SELECT value FROM counter WHERE name = 'level') FROM applied"
    with closing(sqlite3.connect(f"file:{data_dir}/catalog.sqlite?mode=ro", uri=True)) as catalog:
        return CatalogState(*catalog.execute(query).fetchone())


def common_catalog_state(cluster: LocalCluster) -> CatalogState:
    """Wait until all nodes have applied the same entry, assert that their catalogs are equal, and return that state."""
    states = eventually_sync(
        lambda: {catalog_state(node.data_dir) for node in cluster.nodes()},
        lambda found: len({each.applied_index for each in found}) == 1,
    )
    assert len(states) == 1, states
    return states.pop()
