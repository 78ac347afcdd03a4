"""What operators may do on this node, and when each was last seen.

An operator can read, store or manage. The node that gets a request decides, by its own member list, so a removal or a
limit holds on each node as soon as it has read that entry of the log.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping

import msgspec

from dfs_core.clock import Clock
from dfs_core.encoding.control_messages import OperatorStatus, RemoveKeys, Watch
from dfs_core.encoding.messages import right_for
from dfs_core.errors import NotAllowed, StoreError
from dfs_core.model.ids import NodeId
from dfs_core.model.member import RIGHTS
from dfs_core.replication.log.members import MemberList
from dfs_core.server.api.status import NodeFacts
from dfs_core.store.node_state import NodeState
from dfs_core.transport.exchange import Exchange

DOCUMENT = "operators"
SAVE_S = 60.0  # between two writes of when an operator was seen

_MAY = {"read": "read", "store": "read and store files"}


class Operators:
    """The operators of the cluster, as this node knows them."""

    def __init__(
        self,
        *,
        members: MemberList,
        facts: NodeFacts,
        state: NodeState,
        clock: Clock,
        changes_rules: Callable[[msgspec.Struct], Awaitable[bool]] | None = None,
    ) -> None:
        """Does blocking I/O. On a full node, `changes_rules(request)` says whether it changes a bucket's
        configuration.
        """
        self._changes_rules = changes_rules or _never
        self._members, self._facts, self._state, self._clock = members, facts, state, clock
        kept = state.get(DOCUMENT)
        saved = msgspec.msgpack.decode(kept, type=dict[str, float]) if kept is not None else {}
        self._facts.operators.update({NodeId.parse(node): wall_s for node, wall_s in saved.items()})
        self._saved = dict(self._facts.operators)

    async def check(self, exchange: Exchange) -> None:
        """NotAllowed: the operator who sent this request has not the right for it."""
        node = exchange.link.peer
        member = self._members.member(node) if node is not None else None
        if node is None or member is None or not member.listed:
            raise NotAllowed("this operator is not a member of the cluster any more")
        needed, why = needed_right(exchange.request), "this"
        if needed == member.can == "store" and await self._changes_rules(exchange.request):
            needed, why = "manage", "changing what is set for a bucket of S3"
        if RIGHTS.index(member.can) < RIGHTS.index(needed):
            raise NotAllowed(
                f"this operator can only {_MAY[member.can]}, and {why} needs the right to {needed}: run it on the"
                f" machine of a node, or create an operator there with 'dfs-core invite --role operator --can {needed}'"
            )
        await self._note(node)

    async def _note(self, node: NodeId) -> None:
        now = self._facts.operators[node] = self._clock.wall()
        if abs(now - self._saved.get(node, 0.0)) >= SAVE_S:
            self._saved[node] = now
            listed = {str(each): seen for each, seen in self._saved.items() if self._members.member(each)}
            with contextlib.suppress(StoreError):  # a full disk
                await asyncio.to_thread(self._state.put, DOCUMENT, msgspec.msgpack.encode(listed))

    def listing(self) -> list[OperatorStatus]:
        """All operators, as `peers` shows them."""
        seen = self._seen()
        now = self._clock.wall()
        return [
            OperatorStatus(
                node=str(member.node),
                name=self._facts.names.label(member.node),
                can=member.can,
                invited_by=str(member.invited_by or ""),
                seen_s=max(0.0, now - seen[member.node]) if member.node in seen else -1.0,
            )
            for member in self._members.layout.members
            if member.role == "operator" and member.listed
        ]

    def _seen(self) -> Mapping[NodeId, float]:
        """The last time on any node that reports."""
        found = dict(self._facts.operators)
        for report in self._facts.reports.values():
            for each in report.operators:
                found[NodeId(each.node)] = max(each.wall_s, found.get(NodeId(each.node), 0.0))
        return found


async def _never(_: msgspec.Struct) -> bool:
    """A vault stores no files of operators."""
    return False


def needed_right(request: msgspec.Struct) -> str:
    """The right that an operator needs for this request."""
    if (isinstance(request, RemoveKeys) and request.purge) or (isinstance(request, Watch) and request.gateway):
        return "manage"
    return right_for(type(request))
