"""Refer a client to a full node, if this node cannot handle its request."""

from __future__ import annotations

from collections.abc import Collection

from dfs_core.model.ids import NodeId
from dfs_core.replication.log.member_list import MemberList
from dfs_core.server.node_info import NodeInfo

_SUGGESTED_MAX = 3  # how many full nodes a redirection suggests


def redirect_to_full_node(
    info: NodeInfo, members: MemberList, has_no_catalog: bool = False, alive: Collection[NodeId] = ()
) -> str:
    """Return the error text that refers a client to a full node, for requests that this node cannot handle.

    This applies to vaults and to full nodes that have lost their catalog. Returns "" on any other node. If a full
    node is `alive`, the text names none that is not.
    """
    if info.role != "vault" and not has_no_catalog:
        return ""
    full = [member for member in members.layout.members if member.holds_secrets]
    if has_no_catalog:
        full = [member for member in full if member.node != info.node]
    full = [member for member in full if member.node in alive] or full
    names = ", ".join(" at ".join((member.node.short, *member.addresses[:1])) for member in full[:_SUGGESTED_MAX])
    some = f" ({names}{', …' if len(full) > _SUGGESTED_MAX else ''})" if full else ""
    if has_no_catalog:
        return f"use another full node{some}" if full else ""
    return f"{info.name} is a vault: it holds only encrypted chunks; use a full node{some}"
