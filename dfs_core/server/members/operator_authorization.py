"""Authorize the requests of operators (remote clients), and track when each operator was last seen.

An operator has one of the permissions read, store or manage. The node that receives a request checks it against its own
member list, so a removal or restriction takes effect on each node as soon as that node has applied the log entry.
`server/folder_limits/` also enforces the limit of an operator to folders.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Collection, Mapping

import msgspec

from dfs_core.clock import Clock
from dfs_core.encoding.control_messages import ComposeFile, OperatorStatus, RemoveKeys, StoreFileWith, Watch
from dfs_core.encoding.messages import permission_for
from dfs_core.encoding.peer_messages import OperatorSeen
from dfs_core.errors import NotAllowed, StoreError
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import require_permission
from dfs_core.replication.log.member_list import MemberList
from dfs_core.server.folder_limits.gate import FolderGate
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.request_author import names_access_key
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.transport.exchange import Exchange

DOCUMENT = "operators"
SAVE_INTERVAL_S = 60.0  # the minimum time between two saves of an operator's last-seen time
REPORTED_MAX = 32


class Operators:
    """Check the permissions of operators against this node's member list, and record when each was last seen."""

    def __init__(
        self,
        *,
        members: MemberList,
        info: NodeInfo,
        state: NodeState,
        clock: Clock,
        gate: FolderGate,
        too_old: Callable[[], Collection[NodeId]] = tuple,
        changes_rules: Callable[[msgspec.Struct], Awaitable[bool]] | None = None,
    ) -> None:
        """Load the saved last-seen times. Does blocking I/O.

        `too_old()` returns the members that are too old to connect.
        On a full node, `changes_rules(request)` returns whether the request changes an S3 bucket's configuration.
        """
        self._changes_rules = changes_rules or _never
        self._members, self._info, self._clock = members, info, clock
        self._gate, self._too_old = gate, too_old
        self._document = SavedDocument(state, DOCUMENT, dict[str, float], refuse_empty=True)
        saved = self._document.load() or {}
        self._seen = {NodeId.parse(node): wall_s for node, wall_s in saved.items()}
        self._saved = dict(self._seen)

    async def check(self, exchange: Exchange) -> None:
        """Authorize an operator's request, and record that the operator was seen.

        Raises NotAllowed if the operator was removed, lacks the permission for the request, or leaves its folders.
        """
        node = exchange.link.peer
        member = self._members.member(node) if node is not None else None
        if node is None or member is None or not member.listed:
            raise NotAllowed("this operator does not belong to the cluster any more")
        if member.is_limited:  # first, because the test for a bucket's configuration would show which buckets exist
            await self._gate.admit(exchange, node)
        needed, action = needed_permission(exchange.request), "this"
        if needed == member.can == "store" and await self._changes_rules(exchange.request):
            needed, action = "manage", "changing an S3 bucket's configuration"
        require_permission(member.can, needed, action)
        await self._record_seen(node)

    async def _record_seen(self, node: NodeId) -> None:
        now = self._seen[node] = self._clock.wall()
        if abs(now - self._saved.get(node, 0.0)) >= SAVE_INTERVAL_S:
            self._saved[node] = now
            listed = {str(each): seen for each, seen in self._saved.items() if self._members.member(each)}
            with contextlib.suppress(StoreError):  # the disk may be full
                await self._document.save_in_thread(listed)

    def seen_here(self) -> list[OperatorSeen]:
        """Return `NodeReport.operators`: those that this node has seen most recently."""
        newest_first = sorted(self._seen.items(), key=lambda seen: -seen[1])
        return [OperatorSeen(node.digest, wall_s) for node, wall_s in newest_first[:REPORTED_MAX]]

    async def listing(self) -> list[OperatorStatus]:
        """Return the status of every operator, for `dfs-core peers`."""
        seen = self._last_seen()
        now = self._clock.wall()
        return [
            OperatorStatus(
                node=str(member.node),
                name=self._info.names.label(member.node),
                can=member.can,
                invited_by=str(member.invited_by or ""),
                seen_s=max(0.0, now - seen[member.node]) if member.node in seen else -1.0,
                too_old=member.node in self._too_old(),
                folders=(await self._gate.limit_of(member.node)).folders if member.is_limited else [],
            )
            for member in self._members.layout.members
            if member.role == "operator" and member.listed
        ]

    def _last_seen(self) -> Mapping[NodeId, float]:
        """Return when each operator was last seen, by this node or by any peer that has reported it."""
        found = dict(self._seen)
        for report in self._info.reports.of_peers.values():
            for each in report.operators:
                found[NodeId(each.node)] = max(each.wall_s, found.get(NodeId(each.node), 0.0))
        return found


async def _never(_: msgspec.Struct) -> bool:
    """Return False. Vaults use this as their `changes_rules` callback, since they serve no requests about files."""
    return False


def needed_permission(request: msgspec.Struct) -> str:
    """Return the permission that an operator needs for `request`."""
    is_gateway = isinstance(request, Watch) and (request.gateway or request.drive.url)
    if is_gateway or names_access_key(request) or (isinstance(request, RemoveKeys) and request.purge):
        return "manage"
    if isinstance(request, StoreFileWith | ComposeFile) and request.lock is not None:
        return "manage"
    return permission_for(type(request))
