"""Menu items for copying the values of a row to the clipboard. The id of each item is the text to copy.

The text is sent to the terminal encoded (OSC 52), so control characters in it have no effect. Names in commands are
shell-quoted.
"""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.client import AccessEntry, KeyEntry
from dfs_tui.gateways.state import Gateway
from dfs_tui.logs.action_history import ActivityEntry
from dfs_tui.logs.state import LogLine
from dfs_tui.nodes.state import NodeRow
from dfs_tui.peers.state import PeerLink
from dfs_tui.transfers.state import Transfer
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import MenuItem
from dfs_tui.widgets.shell_commands import operands, with_node_options

Copyable = AccessEntry | ActivityEntry | Gateway | KeyEntry | LogLine | NodeRow | PeerLink | Transfer
_COMMANDS = ("Command", "Metadata", "Revoke")  # the labels of the items that are commands


def items_of(row: Copyable | None, local_path: str = "", node_options: Sequence[str] = ()) -> list[MenuItem]:
    """Return a menu item for each value of `row` that can be copied to the clipboard.

    If the row is a key that has been downloaded, `local_path` is the path of the downloaded file. Commands get
    `node_options`, so that they act on the cluster on screen.
    """
    found = _texts_of(row, local_path) if row is not None else []
    found = [
        (key, label, with_node_options(text, node_options) if label in _COMMANDS else text)
        for key, label, text in found
    ]
    return [MenuItem(text, key, label, fmt.clip_middle(text, 44, "...")) for key, label, text in found if text]


def _texts_of(row: Copyable, local_path: str) -> list[tuple[str, str, str]]:
    match row:
        case KeyEntry(key=key) if key.endswith("/"):
            return [("k", "Folder", key), ("l", "Command", f"dfs-core retrieve -r {operands(key)}")]
        case KeyEntry(key=key):
            return [
                ("k", "Name", key),
                ("h", "Hash", row.hash),
                ("v", "Version", str(row.version)),
                ("l", "Command", f"dfs-core retrieve {operands(key)}"),
                ("s", "Metadata", f"dfs-core stat {operands(key)}"),
                ("p", "Path", local_path),
            ]
        case Gateway():
            return [("a", "Address", row.address)]
        case AccessEntry(access_key_id=name):
            return [
                ("i", "Key id", name),
                ("r", "Revoke", f"dfs-core access revoke {operands(name, options='--by id')}"),
            ]
        case NodeRow():
            about = ("a", "Address", row.address), ("p", "Process", str(row.pid or ""))
            return [("n", "Name", row.name), ("i", "Id", row.node), *about]
        case PeerLink():
            ends = f"{row.seen_by} > {row.name}"
            return [("l", "Connection", ends), ("a", "Address", row.address), ("e", "Error", row.peer.error)]
        case Transfer():
            return [("k", "Name", row.name), ("p", "Path", row.path or row.place), ("o", "Outcome", row.text)]
        case LogLine():
            return [
                ("t", "Text", row.text),
                ("n", "Node", row.node),
                ("l", "Line", f"{fmt.when(row.wall_s)} {row.text}"),
            ]
        case ActivityEntry():
            return [("l", "Command", row.line.removeprefix(":")), ("o", "Outcome", row.outcome)]
