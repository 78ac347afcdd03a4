"""Handle the report of a theft: end the invitations, remove the member, and remember the steps that must follow."""

from __future__ import annotations

from dfs_core.encoding.control_messages import ReportTheft
from dfs_core.errors import InvalidInput
from dfs_core.model.ids import NodeId
from dfs_core.model.members.node_names import resolve_node
from dfs_core.replication.log.member_admission import Admission
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.server.follow_up.service import FollowUp
from dfs_core.server.members.membership import RemovalCheck
from dfs_core.server.node_names import NameRegistry
from dfs_core.transport.exchange import Exchange
from dfs_core.util.shield import finish_future


class TheftApi:
    """The handler of `remove --stolen`, on a full node."""

    def __init__(
        self,
        context: FullContext,
        names: NameRegistry,
        admission: Admission,
        removal: RemovalCheck,
        follow_up: FollowUp,
    ) -> None:
        self._context = context
        self._names = names
        self._admission = admission
        self._removal = removal
        self._follow_up = follow_up

    @answers(ReportTheft)
    async def _report(self, exchange: Exchange, request: ReportTheft) -> None:
        await catch_up_or_fail(self._context.consensus)
        if not request.node:
            await self._admission.end_invitations()
            await self._follow_up.add_theft(None, "")
        elif removed := self._already_removed(request.node):
            await self._admission.end_invitations()
            await self._remember(*removed)
        else:
            node = self._removal.resolve(request.node)
            async with self._removal.mentioning_drain(node):
                await self._removal.prepare(node, request.force, is_stolen=True)
                await finish_future(self._remove(node))  # a client that goes away must not leave it half done

    def _already_removed(self, text: str) -> tuple[NodeId, str] | None:
        """Return the id and name of the removed member that `text` means. A current member takes precedence."""
        if self._names.matching(text):
            return None
        removed = dict(self._names.removed())
        matching = resolve_node(text, removed.items())
        if len(matching) > 1:
            raise InvalidInput(f"{text!r} matches {len(matching)} removed members: enter more of the name or id")
        return (NodeId.parse(matching[0]), removed[matching[0]]) if matching else None

    async def _remove(self, node: NodeId) -> None:
        name = self._names.label(node)  # it is gone afterwards
        await self._admission.end_invitations()
        await self._admission.remove(node)
        await self._remember(node, name)  # only now, because the machine would get a secret that is rotated earlier

    async def _remember(self, node: NodeId, name: str) -> None:
        self._context.events.record("warning", f"{name} is removed from the cluster, and was reported as stolen")
        await self._follow_up.add_theft(self._context.members.member(node), name)
