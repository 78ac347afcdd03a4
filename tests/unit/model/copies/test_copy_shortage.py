"""Which nodes lack the space for additional copies."""

from dfs_core.model.copies.capacity import NodeSpace
from dfs_core.model.copies.copy_shortage import shortages
from dfs_core.model.ids import NodeId

ONE, TWO = NodeId(bytes([1]) * 32), NodeId(bytes([2]) * 32)


def test_each_node_needs_room_for_its_own_share_and_must_not_become_full():
    spaces = {ONE: NodeSpace(1000), TWO: NodeSpace(50)}
    assert shortages({ONE: 60, TWO: 40}, spaces, {TWO: 10}) == {}
    assert shortages({ONE: 60, TWO: 45}, spaces, {TWO: 10}) == {TWO: 5}


def test_nodes_on_one_disk_share_its_free_space():
    spaces = dict.fromkeys((ONE, TWO), NodeSpace(100, "disk", 100))
    assert shortages({ONE: 60}, spaces, {}) == {}
    assert shortages({ONE: 60, TWO: 60}, spaces, {}) == {ONE: 20, TWO: 20}
