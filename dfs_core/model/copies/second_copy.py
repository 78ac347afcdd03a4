"""Decide when a cluster that keeps one copy on one node must keep two.

With one copy, a second storing node would take chunks away from the first, and a vault would take all of them. The
setting `copies` is therefore raised before such a change, which is refused if the node could not hold the second copy.

A cluster that already spreads its one copy over several nodes has chosen that, and so has a folder with its own number.
"""

from __future__ import annotations

from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member


def _regular_holders(layout: Layout) -> dict[NodeId, Member]:
    """Return the members that share the regular copies, even while they are out. Intermittent ones hold extra ones."""
    holders = [member for member in layout.members if member.node in layout.possible_holders]
    return {member.node: member for member in [each for each in holders if not each.is_intermittent] or holders}


def keeps_only_copy_on_one_node(layout: Layout) -> bool:
    """Return whether `copies` is 1, and one node has it all. A draining node is about to have nothing."""
    return layout.copies == 1 and sum(each.state != "draining" for each in _regular_holders(layout).values()) == 1


def spreads_only_copy(before: Layout, after: Layout) -> bool:
    """Return whether the change to `after` would move chunks off the one node that has the only copy."""
    return any(member.node in _regular_holders(after) for member in second_nodes(before, after))


def second_nodes(before: Layout, after: Layout) -> list[Member]:
    """Return the members that begin to store, or to share the regular copies, beside the node with the only copy."""
    if not keeps_only_copy_on_one_node(before) or after.copies != 1:
        return []
    added = after.possible_holders - before.possible_holders
    added |= _regular_holders(after).keys() - _regular_holders(before).keys()
    return [member for member in after.members if member.node in added]
