"""Remember which members run a release that is too old to connect.

Only a handshake shows a member's release, and often to one node alone: a machine behind a router dials only open ports,
and an operator uses a single node. The nodes therefore send each other what they know, and save it, so that it holds
on every node, after a restart, and while the machine is switched off. It ends with the member's next good handshake.

Each member has a counter that is odd while the member is too old. A node that sees otherwise increments it, and the
higher counter wins, so no clock is involved.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping

from dfs_core.model.ids import NodeId

_COUNTER_MAX = 2**32  # a higher one is forged, and could overflow


class TooOldMembers:
    """What the handshakes of this node and of its peers have shown about the releases of the members."""

    def __init__(self, saved: Mapping[str, int] | None = None, on_change: Callable[[], None] = lambda: None) -> None:
        """`saved` are the `counters` from before a restart. `on_change` is called when they have changed."""
        self.counters = dict(saved or {})  # by the member's id in hexadecimal; replaced, and never changed in place
        self.nodes = self._odd()
        self.newer: set[NodeId] = set()  # the members for which this node is too old; its upgrade restarts it
        self._refused_at: dict[NodeId, float] = {}
        self._on_change = on_change

    def record_too_old(self, node: NodeId, now: float) -> None:
        self._refused_at[node] = now
        self.newer.discard(node)
        self._set(node, is_too_old=True)

    def record_newer(self, node: NodeId) -> None:
        self.record_compatible(node)
        self.newer.add(node)

    def record_compatible(self, node: NodeId) -> None:
        self._refused_at.pop(node, None)
        self.newer.discard(node)
        self._set(node, is_too_old=False)

    def refused_at(self, node: NodeId) -> float:
        """Return when this process last had a handshake that showed `node` to be too old, and so to be running."""
        return self._refused_at.get(node, -math.inf)

    def merge(self, counters: Mapping[str, int], members: Iterable[NodeId]) -> None:
        """Take over the higher ones of a peer's `counters`, for `members` only."""
        if not counters or counters == self.counters:
            return
        theirs = {name: counters.get(name, 0) for name in map(str, members)}
        self._update({name: each for name, each in theirs.items() if self.counters.get(name, 0) < each < _COUNTER_MAX})

    def _set(self, node: NodeId, *, is_too_old: bool) -> None:
        if (node in self.nodes) != is_too_old:
            self._update({str(node): self.counters.get(str(node), 0) + 1})

    def _update(self, changed: dict[str, int]) -> None:
        if changed:
            self.counters = self.counters | changed
            self.nodes = self._odd()
            self._on_change()

    def _odd(self) -> frozenset[NodeId]:
        return frozenset(NodeId.parse(name) for name, counter in self.counters.items() if counter % 2)
