"""The keepers of a large cluster are few, and still lead from any one node to all others."""

from random import Random

import pytest

from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.server.autolock.keeper_choice import choose_keepers, choose_lock_keepers


@pytest.mark.parametrize(("size", "dead"), [(2, 0), (9, 7), (100, 7)])
def test_one_unlocked_node_unlocks_all_that_are_left(size, dead):
    random = Random(size)
    nodes = sorted(NodeId(random.randbytes(32)) for _ in range(size))
    vault = NodeId(random.randbytes(32))
    roles = dict.fromkeys(nodes, "full") | {vault: "vault"}
    members = [Member(node, b"", role, "", 1, "joined", (), 1) for node, role in roles.items()]
    keepers = {node: choose_keepers(node, members) for node in nodes[dead:]}
    assert all(vault in chosen and len(chosen) <= 12 for chosen in keepers.values())
    for first in keepers:
        unlocked = {first}
        for _ in range(6):
            unlocked |= {node for node, chosen in keepers.items() if chosen & unlocked}
        assert unlocked == keepers.keys()


def test_under_the_cluster_lock_all_voters_keep_a_key_and_no_plain_vault_does():
    nodes = [NodeId(bytes([number]) * 32) for number in range(40)]
    members = [Member(node, b"", "full", "", 1, "joined", (), 1) for node in nodes[:38]]
    members += [Member(node, b"", "vault", "", 1, "joined", (), 1, witness=node == nodes[38]) for node in nodes[38:]]
    voters = {nodes[0], nodes[11], nodes[23]}
    chosen = choose_lock_keepers(nodes[0], members, [node.digest for node in voters])
    assert chosen >= {nodes[11], nodes[23], nodes[38]} and chosen.isdisjoint({nodes[0], nodes[39]})
