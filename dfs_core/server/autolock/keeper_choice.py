"""Choose the keepers of a full node, so that their number grows only with the logarithm of the cluster's size.

The full nodes form a ring in the order of their ids. Each one takes its next eight, and then the 16th, the 32nd and so
on. One unlocked node therefore unlocks all others in a few steps, even if several are dead. Vaults and witnesses are
taken besides, because only they can end a power cut without a person.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member

NEIGHBOURS = 8
VAULTS_MAX = 8


def choose_keepers(node: NodeId, candidates: Iterable[Member]) -> set[NodeId]:
    """Return the keepers of `node` among the members that are able to be one."""
    ring = sorted((each for each in candidates if each.node != node), key=lambda each: (each.node < node, each.node))
    full = [each.node for each in ring if each.role == "full"]
    vaults = [each.node for each in ring if each.role == "vault"]
    far = [each for distance, each in enumerate(full, 1) if distance.bit_count() == 1]
    return {*full[:NEIGHBOURS], *far, *vaults[:VAULTS_MAX]}


def choose_lock_keepers(node: NodeId, candidates: Iterable[Member], voters: Collection[bytes]) -> set[NodeId]:
    """Return the keepers of `node` under the cluster lock. They include all voters, so any majority opens itself."""
    others = [each for each in candidates if each.node != node]
    able = [each for each in others if each.role == "full" or each.witness]
    # A former witness votes on for as long as the majority needs it.
    return choose_keepers(node, able) | {each.node for each in others if each.node.digest in voters}
