"""Tests of `crowded_nodes`, which finds the nodes whose disks other programs have filled."""

import pytest
from msgspec.structs import replace

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.limits import GIB, MIB
from dfs_core.replication.crowded_nodes import crowded_nodes

from .chunk_world import node_id

ONE, TWO = node_id(1), node_id(2)
FULL = NodeReport(ONE.digest, 1, "", 0.0, "full", "ready", 0, b"", 0, 0, 4 * GIB, 10 * GIB, 0, reserve=100 * MIB)


@pytest.mark.parametrize(
    ("changes", "is_crowded"),
    [
        ({}, True),
        ({"free": GIB}, False),
        ({"bytes": 9 * GIB}, False),
        ({"bytes": 9 * GIB, "crowded": True}, True),
        ({"capacity": 100 * MIB, "bytes": 0}, False),  # the disk is smaller than the reserve
        ({"capacity": 100 * MIB, "bytes": 0, "reserve_used": 80 * MIB}, True),
        ({"disk": "shared"}, False),  # another node has the rest
        ({"reserve": 0}, False),  # an older node does not report all that it uses
    ],
)
def test_other_data_is_the_cause_if_it_takes_the_capacity_of_a_full_node(changes, is_crowded):
    neighbour = replace(FULL, bytes=6 * GIB, disk="shared")
    assert (ONE in crowded_nodes({ONE: replace(FULL, **changes), TWO: neighbour})) == is_crowded
