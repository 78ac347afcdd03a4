"""Tell a practice cluster from a real one, so that nobody is warned about disasters while trying dfs."""

from __future__ import annotations

from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.errors import ConfigError
from dfs_core.paths import local_cluster_of

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import NodeStatus


def is_practice_cluster(status: NodeStatus) -> bool:
    """Return whether `status` is that of a local cluster, to which neither a vault nor another machine was added."""
    members = [peer for peer in status.peers if peer.member_state != "removed"]
    is_here = all(address.startswith("127.") for peer in members for address in peer.addresses)
    return is_here and all(peer.role != "vault" for peer in members) and _is_local_node(status.data_dir)


@lru_cache(maxsize=64)  # the dashboard asks in each frame
def _is_local_node(data_dir: str) -> bool:
    try:
        return local_cluster_of(Path(data_dir)) is not None
    except ConfigError:
        return False


def needs_recovery_sheet(status: NodeStatus) -> bool:
    """Return whether the user still has to put the recovery sheet in a safe place."""
    return status.role == "full" and not status.recovery_confirmed and not is_practice_cluster(status)
