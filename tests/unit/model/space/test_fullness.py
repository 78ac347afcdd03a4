"""How much of a nearly full disk the log and the catalog may use."""

import pytest

from dfs_core.limits import GIB, MIB
from dfs_core.model.space.fullness import log_room
from dfs_core.store.base import reserve_bytes


@pytest.mark.parametrize(
    ("free", "catalog", "has_room"),
    [(GIB, 10 * MIB, True), (200 * MIB, 10 * MIB, False), (GIB, 4 * GIB, False)],
)
def test_a_large_disk_keeps_only_as_much_for_deletions_as_its_catalog_can_need(free, catalog, has_room):
    """One node without room makes the whole cluster refuse uploads."""
    assert bool(log_room(free, reserve_bytes(1024 * GIB), catalog, 0)) is has_room
