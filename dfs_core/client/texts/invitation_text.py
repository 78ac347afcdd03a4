"""Explain where and how an invitation can be used, for the command line and the dashboard."""

from __future__ import annotations

import sys
from itertools import filterfalse
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.machine.system_node import system_node_in
from dfs_core.model.members.member import is_local_only, is_private_address
from dfs_core.model.quantities import exact_duration
from dfs_core.paths import local_add_command
from dfs_core.util.format import short_id

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import NodeStatus


def join_command(role: str, inviter: Path | None, invitation: str, away_s: float = 0.0) -> str:
    """Return the command that sets up the invited node in the same way as the one with the data directory `inviter`."""
    away = f" --away {exact_duration(int(away_s))}" if away_s else ""
    if role != "operator" and sys.platform == "linux" and inviter is not None and system_node_in(inviter) is not None:
        return f"sudo dfs-core join {invitation} --system{away}"
    return f"dfs-core join {invitation}{away}"


def who_can_join(status: NodeStatus) -> str:
    """Return which machines can use an invitation of this node, judging by its addresses."""
    addresses = status.advertise or [status.listen]
    if all(map(is_local_only, addresses)):
        return _why_only_this_machine(status, addresses)
    if public := [*filterfalse(is_private_address, addresses)]:
        return f"make sure that routers and firewalls let other machines reach {', '.join(public)}"
    others = [peer for peer in status.peers if peer.liveness == "up" and peer.role == "full"]
    better = [
        f"{peer.name or short_id(peer.node)} ({public[0]})"
        for peer in others
        if (public := [*filterfalse(is_private_address, peer.addresses)])
    ]
    elsewhere = f"run 'dfs-core invite' on {better[0]}" if better else "see multi-site.md of the documentation"
    return (
        f"this invitation works on the same network or VPN, where {', '.join(addresses)} reaches this node; "
        f"for other machines, {elsewhere}"
    )


def _why_only_this_machine(status: NodeStatus, addresses: list[str]) -> str:
    if add := local_add_command(Path(status.data_dir)):
        return (
            f"only this machine can join the local cluster: '{add}' adds a node without an invitation; 'dfs-core init'"
            " creates a cluster for several machines"
        )
    if not status.advertise and status.listen.startswith(("0.0.0.0:", "[::]:")):
        return (
            "other machines cannot use this invitation, because this machine has no network; connect it, then invite "
            "again"
        )
    return (
        f"other machines cannot use this invitation, because the node only has the address {', '.join(addresses)}:"
        " start it with --listen 0.0.0.0:PORT, or set its public address with --advertise HOST:PORT"
    )
