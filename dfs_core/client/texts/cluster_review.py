"""List who can use the cluster, for the review after a theft or a recovery in `recovery lift` and the dashboard."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.client.texts.change_preview_text import describe_access
from dfs_core.client.texts.link_issuers import is_issuer
from dfs_core.util.format import folder_list, format_wall

if TYPE_CHECKING:
    from dfs_core.client import Client


async def node_lines(client: Client) -> list[str]:
    lines = []
    for peer in await client.peers():
        if peer.member_state != "removed":
            address = next(iter(peer.addresses), "no address")
            lines.append(f"{peer.name}: {peer.role} node at {address}")
    return lines


async def operator_lines(client: Client) -> list[str]:
    return [
        f"{operator.name}: can {operator.can}" + (f" in {folder_list(operator.folders)}" if operator.folders else "")
        for operator in await client.operators()
    ]


async def access_key_lines(client: Client) -> list[str]:
    lines = []
    for key in await client.list_access():
        allows = "signs links" if is_issuer(key) else " in ".join(describe_access(key))
        lines.append(f"{key.name}: {allows}, since {format_wall(key.created_ms)}")
    return lines
