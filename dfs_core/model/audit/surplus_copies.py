"""Decide which surplus copies stay for now, and explain why surplus copies have not been deleted yet.

A copy is surplus if its node is not among the holders of the chunk. `server/members/surplus_copy_grace.py` decides when
a grace period begins and ends.
"""

from __future__ import annotations

import datetime
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace

from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import FREE_COPIES, with_advice
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.too_old import Absence


@dataclass(frozen=True, slots=True)
class GracePeriod:
    """The time after the return of nodes, in which the copies that stood in for theirs are kept."""

    returned: frozenset[NodeId] = frozenset()
    keepers: frozenset[NodeId] = frozenset()  # the nodes that have enough space to keep such copies
    until: float = 0.0  # by the wall clock

    def while_offline(self, layout: Layout) -> Layout:
        """Return the layout that applies if the returned nodes are marked out again."""
        members = (replace(each, state="out") if each.node in self.returned else each for each in layout.members)
        return replace(layout, members=tuple(members))

    def keeps(self, node: NodeId, address: bytes, copies: int, while_offline: Layout) -> bool:
        """Return whether `node` keeps its surplus copy, because it would need it if the returned nodes left again.

        `copies` is the chunk's target number of copies, or 0 for the cluster's setting.
        """
        if node in self.returned:  # it may have stood in for one of the others
            return node in self.keepers and len(self.returned) > 1
        return node in self.keepers and node in holders(address, while_offline, copies)


def why_surplus_waits(
    layout: Layout,
    reachable: Collection[NodeId],
    grace: GracePeriod,
    *,
    kept: int,
    unconfirmed: int,
    has_folder_copies: bool,
    absence: Callable[[list[NodeId]], Absence],
) -> str:
    """Return why the cluster's surplus copies still exist, and until when.

    `kept` of them are in their grace period, and `unconfirmed` belong to chunks that a proper holder lacks.
    `absence(nodes)` returns why these nodes are not connected.
    """
    absent = [each for each in layout.members if each.listed and each.node not in reachable and each.state != "out"]
    if kept:
        until = datetime.datetime.fromtimestamp(grace.until, datetime.UTC)
        again = f"in case {_names(grace.returned)} {'goes' if len(grace.returned) == 1 else 'go'} offline again"
        return with_advice(f"they are kept until {until:%Y-%m-%d %H:%M} UTC, {again}", FREE_COPIES())
    if storing := [each.node for each in absent if each.stores_chunks and each.node not in layout.intermittent]:
        text = f"they are kept until {_names(storing)} can confirm the other copies, or {_is(storing)} marked out"
        return with_advice(text, *absence(storing).steps())
    if unconfirmed:
        return "they are kept until the nodes that should hold these chunks have their copies"
    if has_folder_copies and (full := [each.node for each in absent if each.holds_secrets]):
        why = absence(full)
        state = "not connected" if why.to_upgrade else "offline"
        text = (
            f"they are kept for an hour, because an upload on {_names(full)}, which {_is(full)} {state}, may use them"
        )
        return with_advice(text, *why.steps())
    return "they are being deleted"


def _names(nodes: Iterable[NodeId]) -> str:
    return some_names(node.short for node in sorted(nodes))


def _is(nodes: Collection[NodeId]) -> str:
    return "is" if len(nodes) == 1 else "are"
