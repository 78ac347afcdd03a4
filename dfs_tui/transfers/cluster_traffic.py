"""The rates at which clients store and retrieve through all nodes, from the nodes' byte counters.

Each full node reports the counters and the jobs of all, so they may arrive over several connections. A node's own
report is preferred, because it is newer and has more details.
"""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from dfs_core.natural_order import sorted_naturally
from dfs_core.util.traffic_meter import ClientTraffic
from dfs_tui.cluster.events import NodeReported
from dfs_tui.cluster.state import ClusterView

WINDOW_S = 2.0  # the counters of other nodes arrive once a second, so a shorter window would flicker
GAP_S = 10.0  # bytes that were counted during a longer silence say nothing about the present rate


class _Growth(NamedTuple):
    at: float
    stored: int
    retrieved: int


def connected_nodes(view: ClusterView) -> set[str]:
    """Return the ids of the nodes that report to the dashboard directly."""
    return {each.report.node for each in view.live}


class ClusterTraffic:
    """The latest counters of each node, and their recent growth. Times are monotonic."""

    def __init__(self) -> None:
        self.counters: dict[str, ClientTraffic] = {}  # by node id
        self._counted_at: dict[str, float] = {}
        self._growth: deque[_Growth] = deque()

    def observe(self, view: ClusterView, event: NodeReported, now: float) -> dict[str, ClientTraffic]:
        """Take the counters from a report, and return those for which no other connection is preferred."""
        others = connected_nodes(view) - {event.report.node}
        taken = {node: traffic for node, traffic in event.traffic.items() if node not in others}
        for node, traffic in taken.items():
            self._record(node, traffic, now)
        return taken

    def _record(self, node: str, traffic: ClientTraffic, now: float) -> None:
        before = self.counters.get(node)
        if before is not None and before.boot == traffic.boot and now - self._counted_at[node] < GAP_S:
            stored = traffic.stored_bytes - before.stored_bytes
            retrieved = traffic.retrieved_bytes - before.retrieved_bytes
            if stored < 0 or retrieved < 0:  # another connection has delivered a newer report
                return
            if stored or retrieved:
                self._growth.append(_Growth(now, stored, retrieved))
        self.counters[node] = traffic
        self._counted_at[node] = now

    def has_news(self, event: NodeReported) -> bool:
        return any(self.counters.get(node) != traffic for node, traffic in event.traffic.items())

    @property
    def is_moving(self) -> bool:
        """Whether `sample` has yet to return the end of some traffic."""
        return bool(self._growth)

    def sample(self, at: float) -> tuple[float, float]:
        """Return the bytes per second that were stored and retrieved at the time `at`, which must not decrease."""
        while self._growth and self._growth[0].at <= at - WINDOW_S:
            self._growth.popleft()
        recent = [each for each in self._growth if each.at <= at]
        return sum(each.stored for each in recent) / WINDOW_S, sum(each.retrieved for each in recent) / WINDOW_S

    def unseen_nodes(self, view: ClusterView) -> list[str]:
        """Return the names of the running full nodes whose transfers do not reach the dashboard."""
        newest = view.freshest
        if newest is None or not view.live:
            return []
        seen = {node for node, at in self._counted_at.items() if at >= newest.at} | connected_nodes(view)
        running = (peer for peer in newest.report.peers if peer.role == "full" and peer.liveness == "up")
        return sorted_naturally(peer.name for peer in running if peer.node not in seen)
