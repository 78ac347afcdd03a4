"""The services that most components of a node depend on, bundled into one `context` object per node."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from dfs_core.catalog.query import CatalogReader
from dfs_core.clock import Clock
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.copies.layout import FEATURE_LEVEL, Layout
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.storage_state import FAILED, REASON_LENGTH_MAX, Storage, StorageWatch
from dfs_core.problems.too_old import Absence
from dfs_core.replication.clock_trust import ClockTrust
from dfs_core.replication.event_bus import EventBus
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.log.member_list import MemberList
from dfs_core.transport.mesh import Mesh
from dfs_core.util.changes import Changes, Watch
from dfs_core.util.format import escaped
from dfs_core.util.task_record import TaskRecords

_EARLY_S = 0.01  # an event loop may round a timer down, which must not make one beat count twice


@dataclass(frozen=True, kw_only=True)
class NodeContext:
    """The shared services that every node has, including a vault."""

    node: NodeId
    cluster: ClusterId
    clock: Clock
    clock_trust: ClockTrust
    token: Callable[[int], bytes]  # returns that many random bytes
    events: EventBus
    members: MemberList
    peers: Mesh
    reports: Mapping[NodeId, NodeReport]  # the latest report from each peer
    own_addresses: Callable[[], tuple[str, ...]] = tuple  # returns those that this node has announced
    storage: StorageWatch = field(default_factory=StorageWatch)  # of this node
    # Notified when the log, the leader, the members, a link or a node's report changes, apart from its drift. That is
    # every second while a member has failed. While one is silent, it is every second on the leader and on nodes without
    # a leader, and every ten seconds on the others.
    changes: Changes = field(default_factory=Changes)
    started_at: float = 0.0
    tasks: TaskRecords = field(default_factory=TaskRecords)

    def watch(self, interval_s: float) -> Watch:
        """Return a watch for a check that reads the state of the cluster, and runs at most every `interval_s`."""
        return self.changes.watch(self.clock, interval_s)

    async def next_beat(self, period_s: float) -> None:
        """Sleep until this node has run for a multiple of `period_s`, so that its measurements share one wake-up."""
        position_s = self.clock.now() - self.started_at + _EARLY_S
        await self.clock.sleep(period_s - position_s % period_s + _EARLY_S)

    def addresses_of(self, node: NodeId) -> tuple[str, ...]:
        """Return the addresses at which this node or a peer can be reached."""
        return self.own_addresses() if node == self.node else tuple(self.peers.addresses(node))

    def storage_of(self, node: NodeId) -> Storage:
        """Return the state of the storage of this node, or that of a peer as it last reported it."""
        if node == self.node:
            return self.storage.current
        if (report := self.reports.get(node)) is None:
            return Storage()
        return Storage(report.storage, escaped(report.storage_reason[:REASON_LENGTH_MAX]), report.failed_s)

    def nodes_with_storage(self, state: str) -> dict[NodeId, Storage]:
        """Return the members whose storage is in `state`, including unreachable ones that last reported it."""
        found = [node for node, report in self.reports.items() if report.storage == state]
        found += [self.node] if self.storage.current.state == state else []
        members = filter(None, map(self.members.member, sorted(found))) if found else ()
        return {member.node: self.storage_of(member.node) for member in members if member.is_node}

    def failed_nodes(self) -> dict[NodeId, Storage]:
        """Return the members whose storage has failed. Their copies do not count."""
        return self.nodes_with_storage(FAILED)

    def usable_nodes(self) -> frozenset[NodeId]:
        """Return the nodes that may receive and confirm copies: this one and the reachable ones, unless they failed.

        If that leaves no node that stores chunks, the failed ones are included, since trying them can only help.
        """
        reachable = self.peers.alive() | {self.node}
        if not (failed := self.failed_nodes()):
            return reachable
        working = reachable.difference(failed)
        return working if working & self.members.layout.storing_nodes else reachable

    @property
    def is_out_of_service(self) -> bool:
        """Whether this node's storage has failed, and the cluster does without it."""
        return self.storage.current.state == FAILED and self.node not in self.usable_nodes()

    def absence_of_full_nodes(self) -> Absence:
        """Return why the full nodes that are not connected are absent."""
        layout = self.members.layout
        return self.peers.absence(node for node in self.peers.silences() if layout.has_role(node, "full"))

    def nodes_to_upgrade(self, layout: Layout) -> list[NodeId]:
        """Return the nodes of `layout` that have not reported support for the newest feature level of this release.

        Nodes that are offline or out are included, since they may return.
        """
        others = (member.node for member in layout.members if member.is_node and member.node != self.node)
        return [node for node in others if node not in self.reports or self.reports[node].level < FEATURE_LEVEL]

    def why_unusable(self, node: NodeId) -> str:
        """Return why `node` is not among the `usable_nodes`."""
        storage = self.storage_of(node)
        return f"its storage has failed: {storage.reason}" if storage.state == FAILED else self.peers.why_down(node)


@dataclass(frozen=True, kw_only=True)
class FullContext(NodeContext):
    """The shared services of a full node, which also has the Raft log and the catalog."""

    consensus: Consensus
    catalog: CatalogReader

    def has_majority(self) -> bool:
        """Return whether this node has a leader, or reaches enough voters to elect one."""
        return self.consensus.leader is not None or self.consensus.majority_alive()
