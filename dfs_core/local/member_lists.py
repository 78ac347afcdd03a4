"""Tell nodes that have joined together of each other, before their first start.

`join` saves the members of that moment, and a node rejects the handshakes of later members until it has heard of them.
If dozens of nodes start at once, half of all handshakes would be rejected, and that load delays the news itself.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

from dfs_core.encoding.peer_messages import MembersKnown
from dfs_core.errors import DfsError
from dfs_core.server.members.heartbeat import load_members, save_members
from dfs_core.store.data_dir import DataDir
from dfs_core.store.node_state import NodeState


def share_newest_members(data_dirs: Sequence[Path]) -> None:
    """Give these stopped nodes of one cluster the newest of their member lists. Does blocking I/O.

    Nodes that cannot be opened, such as locked ones, are skipped: they get the list from their peers.
    """
    lists: dict[Path, MembersKnown] = {}
    for data_dir in data_dirs:
        with suppress(DfsError), DataDir.open(data_dir), closing(NodeState(data_dir / "state.sqlite")) as state:
            lists[data_dir] = load_members(state)
    for data_dir in lists:
        newest = max(lists.values(), key=lambda known: known.revision)
        with suppress(DfsError), DataDir.open(data_dir):
            save_members(data_dir, newest)
