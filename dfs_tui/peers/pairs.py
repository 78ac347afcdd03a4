"""The state of the connection between any two nodes, merged from what both ends and the other nodes report.

A dashboard that watches only one node has no report from either end of most connections. Every node announces which
peers it does not hear, so that node's report still tells whether those connections work, but not what they carry.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import IntEnum
from itertools import chain, combinations, product
from math import comb

import msgspec

from dfs_core.client import PeerStatus
from dfs_tui.cluster.state import ClusterView
from dfs_tui.nodes.metrics_history import BUSY_BYTES_S, Traffic
from dfs_tui.nodes.state import GONE, NodeRow, NodeState, node_rows
from dfs_tui.widgets import format as fmt

EVERY_PAIR_MAX = 20  # with more nodes, the views show counts and problems instead of every pair


class PairState(IntEnum):
    """The state of a connection. Where one symbol stands for several connections, it shows the highest."""

    IDLE = 0
    BUSY = 1
    UNKNOWN = 2
    SUSPECT = 3
    BROKEN = 4


class Pair(msgspec.Struct, frozen=True):
    """The connection between two nodes.

    `bytes_s` is the rate in the busier direction: positive from the first node to the second, and 0 unless the state is
    BUSY. `rtt_ms` is -1 if unknown. `relayed` is true if a third node carries the connection.
    """

    state: PairState
    bytes_s: float = 0.0
    rtt_ms: float = -1.0
    relayed: bool = False

    @property
    def works(self) -> bool:
        return self.state <= PairState.BUSY


_PLAIN = {state: Pair(state) for state in PairState}


def _is_gone(row: NodeRow) -> bool:
    return row.state in GONE and row.state is not NodeState.OUT  # a node that is out may be running


class Pairs:
    """Looks up the connections of a cluster at the monotonic time `now`."""

    def __init__(self, view: ClusterView, traffic: Traffic, now: float) -> None:
        self._traffic, self._now = traffic, now
        self._seen = {each.report.node: {peer.node: peer for peer in each.report.peers} for each in view.live}
        report = view.reference
        self._members = self._seen.get(report.node, {}) if report is not None else {}
        doubted = {
            peer.node
            for each in view.live
            for peer in each.report.peers
            if peer.liveness not in ("up", "self") or peer.banned_s or peer.unheard_by
        }
        # All connections among these nodes work, so most pairs of a large cluster need no closer look.
        self._sound = {
            row.node for row in node_rows(view) if row.state is NodeState.UP
        } & self._members.keys() - doubted

    def between(self, one: NodeRow, other: NodeRow) -> Pair:
        """Return the connection between two nodes, with its traffic."""
        state = self._state(one, other)
        if state is not PairState.IDLE:
            return _PLAIN[state]
        ends = self._ends(one, other)
        there, back = self._traffic.flow(one.node, other.node, self._now)
        busy = max(there, back) >= BUSY_BYTES_S
        return Pair(
            PairState.BUSY if busy else PairState.IDLE,
            (there if there >= back else -back) if busy else 0.0,
            max([end.rtt_ms for end in ends], default=-1.0),
            any(end.via for end in ends),
        )

    def summary(self, rows: Sequence[NodeRow]) -> str:
        """Return how many connections are up, counting each pair of nodes once, or "" if there is no pair."""
        made = [row for row in rows if row.wish is None]
        total = comb(len(made), 2)
        return f"{fmt.count(self.count_working(made))} of {fmt.plural(total, 'connection')} up" if total else ""

    def count_working(self, rows: Sequence[NodeRow]) -> int:
        """Return how many of the connections between these nodes are known to work."""
        present = [row for row in rows if not (row.stale or _is_gone(row))]
        return comb(len(present), 2) - sum(self._state(*pair) is not PairState.IDLE for pair in self._doubtful(present))

    def count_reached(self, one: NodeRow, rows: Sequence[NodeRow]) -> int:
        """Return how many of the other nodes in `rows` are known to be connected to `one`."""
        return sum(other.id != one.id and self._works(one, other) for other in rows)

    def _works(self, one: NodeRow, other: NodeRow) -> bool:
        is_sound = one.node in self._sound and other.node in self._sound and not one.stale
        return is_sound or self._state(one, other) is PairState.IDLE

    def broken(self, rows: Sequence[NodeRow]) -> list[tuple[NodeRow, NodeRow]]:
        """Return the pairs of these nodes whose connection is broken."""
        return [pair for pair in self._doubtful(rows) if self._state(*pair) is PairState.BROKEN]

    def _doubtful(self, rows: Sequence[NodeRow]) -> Iterator[tuple[NodeRow, NodeRow]]:
        sound, others = ([row for row in rows if (row.node in self._sound) is wanted] for wanted in (True, False))
        return chain(combinations(others, 2), product(others, sound))

    def outline(self, one: NodeRow, other: NodeRow) -> Pair:
        """Return the connection between two nodes, as `between` does, but faster: an idle one lacks its details."""
        if (
            one.node in self._sound
            and other.node in self._sound
            and not self._traffic.may_be_busy(one.node, other.node)
        ):
            return _PLAIN[PairState.IDLE]
        return self.between(one, other)

    def _ends(self, one: NodeRow, other: NodeRow) -> list[PeerStatus]:
        """Return what each of the two nodes reports about the other, if the dashboard watches it."""
        ends = (self._seen.get(one.node, {}).get(other.node), self._seen.get(other.node, {}).get(one.node))
        return [end for end in ends if end is not None]

    def _state(self, one: NodeRow, other: NodeRow) -> PairState:
        """Return the state of a connection without regard to its traffic, so never BUSY."""
        if one.stale or other.stale:
            return PairState.UNKNOWN
        if _is_gone(one) or _is_gone(other):
            return PairState.BROKEN
        if {NodeState.STARTING, NodeState.JOINING} & {one.state, other.state}:
            return PairState.UNKNOWN
        ends = self._ends(one, other)
        if not ends:
            first, second = self._members.get(one.node), self._members.get(other.node)
            if first is None or second is None:
                return PairState.UNKNOWN
            if other.node in first.unheard_by or one.node in second.unheard_by:
                return PairState.BROKEN
            ends = [first, second]
        seen = {"down" if end.banned_s else end.liveness for end in ends}
        if "down" in seen:
            return PairState.BROKEN
        if "suspect" in seen or NodeState.SUSPECT in (one.state, other.state):
            return PairState.SUSPECT
        return PairState.IDLE if seen == {"up"} else PairState.UNKNOWN
