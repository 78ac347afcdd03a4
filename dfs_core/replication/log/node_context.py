"""The services that most components of a node depend on, bundled into one `context` object per node."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from dfs_core.catalog.query import CatalogReader
from dfs_core.clock import Clock
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.replication.event_bus import EventBus
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.log.member_list import MemberList
from dfs_core.transport.mesh import Mesh


@dataclass(frozen=True, kw_only=True)
class NodeContext:
    """The shared services that every node has, including a vault."""

    node: NodeId
    cluster: ClusterId
    clock: Clock
    token: Callable[[int], bytes]  # returns that many random bytes
    events: EventBus
    members: MemberList
    peers: Mesh
    reports: Mapping[NodeId, NodeReport]  # the latest report from each peer


@dataclass(frozen=True, kw_only=True)
class FullContext(NodeContext):
    """The shared services of a full node, which also has the Raft log and the catalog."""

    consensus: Consensus
    catalog: CatalogReader
