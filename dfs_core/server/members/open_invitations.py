"""List the open invitations of the cluster. Only its inviter knows an invitation, so each full node is asked."""

from __future__ import annotations

import asyncio

from dfs_core.encoding.admin_messages import InvitationsListed, ListInvitations, NodeInvitations
from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.member_admission import Admission
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.dispatch import answers
from dfs_core.server.node_names import NameRegistry
from dfs_core.transport.exchange import Exchange

TIMEOUT_S = 5.0


class OpenInvitationsApi:
    """The handler of ListInvitations, on a full node."""

    def __init__(self, context: FullContext, names: NameRegistry, admission: Admission) -> None:
        self._context, self._names, self._admission = context, names, admission

    @answers(ListInvitations)
    async def _list(self, exchange: Exchange, _: ListInvitations) -> None:
        nodes = [each.node for each in self._context.members.layout.members if each.holds_secrets]
        if exchange.link.role == "full":
            nodes = [self._context.node]
        await exchange.respond(InvitationsListed(await asyncio.gather(*map(self._ask, nodes))))

    async def _ask(self, node: NodeId) -> NodeInvitations:
        peers, name = self._context.peers, self._names.label(node)
        if node == self._context.node:
            self._admission.tick()
            return NodeInvitations(name, await asyncio.to_thread(self._admission.open_roles))
        if node not in peers.alive():
            return NodeInvitations(name, unchecked="it is too old" if node in peers.too_old() else "it is offline")
        try:
            listed = await peers.call(node, ListInvitations(), timeout_s=TIMEOUT_S)
        except DfsError as error:
            return NodeInvitations(name, unchecked=self._names.in_text(str(error)))
        return NodeInvitations(name, [role for each in listed.nodes for role in each.roles])
