"""Routes events from peers (connections, disconnections and one-way messages) to the parts of a node.

The events come from the mesh, which manages the connections to all other nodes. Requests, which have a response, go
through `dispatch.py` instead.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import msgspec

from dfs_core import __version__
from dfs_core.encoding.admin_messages import ShareHealth
from dfs_core.encoding.control_messages import PeerConnected, PeerLost
from dfs_core.encoding.peer_messages import (
    MembersKnown,
    PassEntries,
    ReportDelta,
    ResendReport,
    ShareAddresses,
    ShareRecovery,
)
from dfs_core.model.consensus.raft_types import RaftMessage
from dfs_core.model.ids import NodeId
from dfs_core.model.storage_state import FAILED
from dfs_core.problems.text_parsers import LOST_LINK
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.log.witness import Witness
from dfs_core.replication.snapshot_pointers import PointerRegistry
from dfs_core.server.databases.db_repair import CatalogRenewal
from dfs_core.server.log_replica import LogReplica
from dfs_core.server.maintenance.chunk_worker_setup import ChunkService
from dfs_core.server.members.activity_sharing import ActivitySharing
from dfs_core.server.members.addresses import AddressBook
from dfs_core.server.members.clock_comparison import ClockComparison
from dfs_core.server.members.heartbeat import Heartbeat, PeerRecords
from dfs_core.server.members.report_deltas import ReportReceiver, has_news
from dfs_core.server.members.rollback_check import RollbackCheck
from dfs_core.server.witness_role import WitnessRole
from dfs_core.transport.hello import HelloFields
from dfs_core.transport.link import Link

if TYPE_CHECKING:
    from dfs_core.server.startup.open_data_dir import LocalState


@dataclass(frozen=True, kw_only=True)
class PeerEvents:
    """Handles connections, disconnections and one-way messages of peers.

    All methods run in the event loop and must not block.
    """

    context: NodeContext
    local: LocalState
    address_book: AddressBook
    records: PeerRecords
    pointers: PointerRegistry
    chunk_service: ChunkService
    heartbeat: Heartbeat
    clocks: ClockComparison
    activity: ActivitySharing
    rollback_check: RollbackCheck
    report_receiver: ReportReceiver = field(default_factory=ReportReceiver)
    # Exactly one of these three is set.
    replica: LogReplica | None
    renewal: CatalogRenewal | None
    witness_role: WitnessRole | None

    def hello(self) -> HelloFields:
        """Return the fields that this node sends in its HELLO message when a connection is opened."""
        log = self.replica.log if self.replica else self.witness_role.log if self.witness_role else self.renewal
        return HelloFields(
            boot=self.local.info.boot,
            boot_nonce=self.local.nonce,
            read_to=self.context.members.revision,
            version=__version__,
            address_record=self.address_book.own,
            **self.rollback_check.hello_fields(log),
        )

    def members_changed(self, known: MembersKnown) -> None:
        """Make the mesh connect to the members of a new member list, and save the list."""
        for record in known.members:
            node = NodeId(record.node)
            if record.addresses and not self.address_book.addresses(node):
                self.context.peers.set_addresses(node, record.addresses)
        self.context.peers.set_members(self.context.members.layout.members)
        self.records.on_members(known)

    def connected(self, node: NodeId, address: str) -> None:
        self.context.events.publish(PeerConnected(str(node), address))
        self.context.events.record("info", f"connected to {node.short} at {address}")
        self.context.changes.notify()
        self.heartbeat.greet(node)
        self.clocks.compare_with(node)
        self.chunk_service.peer_returned(node)

    def lost(self, node: NodeId, reason: str) -> None:
        self.context.changes.notify()
        self.context.events.publish(PeerLost(str(node), reason))
        # The dashboard's timeline parses this text, and the one in `connected`.
        self.context.events.record("warning", f"{LOST_LINK}{node.short}: {reason}")

    def notified(self, link: Link, message: msgspec.Struct) -> None:
        """Handle a one-way message of a peer."""
        if link.peer is None:
            return
        if isinstance(message, RaftMessage):
            if (raft := self._raft()) is not None and self._may_send_raft_messages(link.peer):
                raft.receive(link.peer, message)
        elif isinstance(message, PassEntries):
            raft = self._raft()
            if raft is not None and self.context.members.layout.has_role(NodeId(message.leader), "full"):
                raft.receive_forwarded(message)
        elif isinstance(message, ReportDelta):
            if (report := self.report_receiver.receive(link, message)) is not None:
                had_failed = self.context.storage_of(link.peer).state == FAILED
                if has_news(report, self.context.reports.get(link.peer)):
                    self.context.changes.notify()
                self.local.info.reports.of_peers[link.peer] = report
                self.activity.receive(link.peer, report)
                members = (member.node for member in self.context.members.layout.members)
                self.context.peers.releases.merge(report.too_old, members)
                if had_failed and report.storage != FAILED:
                    self.chunk_service.peer_returned(link.peer)
        elif isinstance(message, ResendReport):
            self.heartbeat.sender.forget(link)
        elif isinstance(message, ShareRecovery):
            self.pointers.receive(message, own_catalog=self.replica is not None)
        elif isinstance(message, ShareHealth):
            self.chunk_service.health_board.receive(message.report)
        elif isinstance(message, ShareAddresses):
            for record in message.records:
                self.records.on_address_record(record)
            self.records.on_name_records(message.names)
            self.context.changes.notify()

    def broadcast_name(self, record: bytes) -> None:
        """Save the signed name of a new member, or a new name of this node, and send it to all peers."""
        self.records.on_name_records([record])
        for node in self.context.peers.alive():
            self.context.peers.notify(node, ShareAddresses([], [record]))

    def _raft(self) -> Consensus | Witness | None:
        if self.replica is not None:
            return self.replica.consensus
        return self.witness_role.witness if self.witness_role is not None else None

    def _may_send_raft_messages(self, node: NodeId) -> bool:
        layout = self.context.members.layout
        if layout.has_role(node, "full") or node in layout.witnesses:
            return True
        # A vault that is no longer a witness keeps voting until another node can take its place.
        return self.replica is not None and node.digest in self.replica.consensus.configuration.voters
