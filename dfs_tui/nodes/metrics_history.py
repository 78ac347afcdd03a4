"""History derived from successive node reports: transfer rates, round-trip times, and machine load."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from statistics import fmean

import msgspec
from msgspec.structs import replace

from dfs_core.client import Load, PeerStatus
from dfs_core.util.rate_estimator import Rate
from dfs_core.util.traffic_meter import ClientTraffic
from dfs_tui.cluster.state import ClusterView, ReceivedReport

SAMPLE_S = 2.0  # the interval at which nodes measure their load
SHOWN_S = 600.0  # no graph shows a longer history
ROUND_TRIPS_MAX = 120
BUSY_BYTES_S = 32 << 10  # on one connection; heartbeats and status reports stay well below this
FLOW_S = 1.5  # the shortest time over which the rate of a connection is measured
FLOW_SHOWN_S = 4.0  # an older report says nothing about the present rate


class NodeRates(msgspec.Struct, frozen=True):
    """A node's receive and send rates, and the mean round-trip time from other nodes to it (-1 if unknown)."""

    received: Rate
    sent: Rate
    rtt_ms: float = -1.0


class LoadHistory:
    """The recent load of every node, stored as a list of changes. A value holds until a different one is reported."""

    def __init__(self) -> None:
        self._changes: dict[str, deque[tuple[float, Load]]] = {}

    def record(self, node: str, at: float, load: Load) -> None:
        """Record the load that `node` had at time `at`, and drop history older than `SHOWN_S`."""
        changes = self._changes.setdefault(node, deque())
        if not changes or (changes[-1][1] != load and changes[-1][0] <= at):
            changes.append((at, load))
            while len(changes) > 1 and changes[1][0] < at - SHOWN_S:
                changes.popleft()

    def samples(self, node: str, now: float, count: int) -> list[Load]:
        """Return the last `count` load samples of `node`, oldest first, or fewer if its history is shorter."""
        changes = self._changes.get(node, ())
        found: list[Load] = []
        at = now // SAMPLE_S * SAMPLE_S + SAMPLE_S  # aligned, so that a graph moves only once per sample
        for since, load in reversed(changes):
            while at >= since and len(found) < count:
                found.append(load)
                at -= SAMPLE_S
        return found[::-1]


class Traffic:
    """Tracks round-trip times, transfer rates and load across successive node reports.

    A report has only the latest round-trip times and the byte counters since the node started, so `observe` keeps their
    history. For a node that has not reported yet, the values are missing rather than zero.
    """

    def __init__(self) -> None:
        self._last: dict[str, ReceivedReport] = {}
        self._round_trips: dict[tuple[str, str], deque[float]] = {}
        self._flows: dict[tuple[str, str], tuple[deque[float], deque[float]]] = {}
        self._rates: dict[str, NodeRates] = {}
        self._counters: dict[str, deque[tuple[float, dict[str, PeerStatus]]]] = {}  # recent reports, by node and peer
        self._busy: dict[str, set[str]] = {}  # by reporting node: its peers whose connections carry data
        self.load = LoadHistory()

    def observe(self, view: ClusterView, clients: Mapping[str, ClientTraffic] | None = None) -> None:
        """Record the reports in `view` that are new since the last call. `clients` is by node id."""
        for link, received in view.reports.items():
            if self._last.get(link) is not received:
                self._last[link] = received
                self._record_report(received)
                self._record_rates(received, (clients or {}).get(received.report.node, ClientTraffic()))

    def _record_report(self, received: ReceivedReport) -> None:
        report = received.report
        counters = self._counters.setdefault(report.node, deque())
        counters.append((received.at, {peer.node: peer for peer in report.peers}))
        while len(counters) > 2 and counters[1][0] <= received.at - FLOW_S:
            counters.popleft()
        busy = self._busy[report.node] = set()
        for peer in report.peers:
            # A node's own report is fresher than its peers'
            if peer.liveness == "self" or peer.node not in self._rates:
                self.load.record(peer.node, received.at, peer.load)
            if peer.rtt_ms >= 0 and peer.liveness == "up":
                history = self._round_trips.setdefault((report.node, peer.node), deque(maxlen=ROUND_TRIPS_MAX))
                history.append(peer.rtt_ms)
                if (flows := self._flows.get((report.node, peer.node))) is None:
                    flows = self._flows[report.node, peer.node] = (
                        deque(maxlen=history.maxlen),
                        deque(maxlen=history.maxlen),
                    )
                sent, got = self._flow(report.node, peer.node, received.at) or (0.0, 0.0)
                flows[0].append(sent)
                flows[1].append(got)
                if max(sent, got) >= BUSY_BYTES_S:
                    busy.add(peer.node)

    def _record_rates(self, received: ReceivedReport, clients: ClientTraffic) -> None:
        """Record all that a node has exchanged with peers and clients. A lost connection restarts the rates."""
        report = received.report
        taken = clients.stored_bytes + sum(peer.received_bytes for peer in report.peers)
        sent = clients.retrieved_bytes + sum(peer.sent_bytes for peer in report.peers)
        before = self._rates.get(report.node, NodeRates(Rate(), Rate()))
        self._rates[report.node] = NodeRates(
            before.received.observe(received.at, taken), before.sent.observe(received.at, sent)
        )

    def may_be_busy(self, node: str, peer: str) -> bool:
        """Return whether either node's last report showed data on their connection. This is cheaper than `flow`."""
        return peer in self._busy.get(node, ()) or node in self._busy.get(peer, ())

    def flow(self, node: str, peer: str, now: float) -> tuple[float, float]:
        """Return the bytes per second from `node` to `peer` and back (both node ids), or zeros if neither reports."""
        if (measured := self._flow(node, peer, now)) is not None:
            return measured
        back, there = self._flow(peer, node, now) or (0.0, 0.0)
        return there, back

    def _flow(self, node: str, peer: str, now: float) -> tuple[float, float] | None:
        counters = self._counters.get(node)
        if not counters or now - counters[-1][0] > FLOW_SHOWN_S:
            return None
        (since, old), (until, new) = counters[0], counters[-1]
        if until <= since or peer not in old or peer not in new:
            return None
        sent = new[peer].sent_bytes - old[peer].sent_bytes  # negative after a reconnection, which resets the counters
        received = new[peer].received_bytes - old[peer].received_bytes
        return max(sent, 0) / (until - since), max(received, 0) / (until - since)

    def flows(self, node: str, peer: str) -> tuple[Sequence[float], Sequence[float]]:
        """Return the recent rates at which `node` sent to `peer` and received from it, one per report, oldest first."""
        return self._flows.get((node, peer), ((), ()))

    def round_trips(self, node: str, peer: str) -> Sequence[float]:
        """Return the recent round-trip times in ms that `node` reported to `peer` (both node ids), oldest first."""
        return self._round_trips.get((node, peer), ())

    def rates(self, node: str) -> NodeRates | None:
        """Return the transfer rates and round-trip time of the node with this id. Returns None if it has not reported
        yet.
        """
        found = self._rates.get(node)
        last = [history[-1] for other in self._rates if (history := self._round_trips.get((other, node)))]
        return replace(found, rtt_ms=fmean(last)) if found is not None and last else found
