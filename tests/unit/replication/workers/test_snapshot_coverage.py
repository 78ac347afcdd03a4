"""Which old catalog snapshots the leader keeps for the vaults."""

import pytest

from dfs_core.limits import SNAPSHOTS_KEPT
from dfs_core.model.ids import NodeId
from dfs_core.replication.workers.snapshot_coverage import needed_snapshots


@pytest.mark.parametrize(
    ("old", "absent", "expected"),
    [
        ([1, 4], 2, [1, 4]),
        ([1, 99], 2, [1, 99]),  # the second one has only just become old
        ([1, 4], 1, [1, 4]),  # the vault that needed one of them is back
        ([1, 4, 97, 98, 99], 2, [1, 4]),  # the last three were about to be dropped
        ([97, 98, 99], 1, [97]),
        (range(2, 80, 2), 2, range(2, 22, 2)),  # the limit for three vaults
    ],
)
def test_a_new_leader_keeps_the_snapshots_that_an_earlier_one_may_have_kept_for_absent_vaults(old, absent, expected):
    roots = {number: bytes([number]) for number in (*old, *range(100, 100 + SNAPSHOTS_KEPT))}
    chunks, newest = {number: {root} for number, root in roots.items()}, max(roots)
    present, *others = (NodeId(bytes([number]) * 32) for number in range(1 + absent))
    last_complete_on = {present: newest} | dict.fromkeys(others, 0)
    assert needed_snapshots(roots, chunks, {present: set(roots.values())}, last_complete_on) == {*expected, newest}
