"""Find the members that wait to be unlocked, from the refusals that their keepers report."""

from __future__ import annotations

from collections.abc import Mapping

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.autolock_report import UnlockRefusal
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.util.format import escaped

_TEXT_LENGTH_MAX = 200


def locked_nodes(context: NodeContext, reports: Mapping[NodeId, NodeReport]) -> dict[NodeId, UnlockRefusal]:
    """Return one refusal for each full node that is not connected, and that a reachable keeper has refused.

    A vault is not trusted, so the reason and the address are those of a full node if there is one.
    """
    keepers = [node for node, report in reports.items() if report.unlock_refusals]
    if not keepers:
        return {}
    layout, running = context.members.layout, context.peers.alive() | {context.node}
    found: dict[str, tuple[NodeId, UnlockRefusal]] = {}
    for keeper in sorted(running.intersection(keepers), key=lambda node: (layout.has_role(node, "full"), node)):
        found |= {refusal.node: (keeper, refusal) for refusal in reports[keeper].unlock_refusals}
    absent = [each.node for each in layout.members if each.holds_secrets and each.node not in running]
    return {node: _for_users(context, *found[node.short]) for node in absent if node.short in found}


def _for_users(context: NodeContext, keeper: NodeId, refusal: UnlockRefusal) -> UnlockRefusal:
    reason, address = (escaped(text[:_TEXT_LENGTH_MAX]) for text in (refusal.reason, refusal.address))
    return UnlockRefusal(refusal.node, context.events.name_nodes(f"{keeper.short} {reason}"), address)
