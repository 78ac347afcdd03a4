"""Tell a practice cluster from a real one, so that nobody is warned about disasters while trying dfs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.paths import is_practice

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import NodeStatus


def is_practice_cluster(status: NodeStatus) -> bool:
    """Return whether `status` is that of a practice cluster."""
    members = [peer for peer in status.peers if peer.member_state != "removed"]
    addresses = (address for peer in members for address in peer.addresses)
    return is_practice(status.data_dir, [peer.role for peer in members], addresses)
