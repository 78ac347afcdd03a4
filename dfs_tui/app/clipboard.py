"""Menu items for copying the values of a row to the clipboard. The id of each item is the text to copy.

Names in commands are shell-quoted.
"""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.client import AccessEntry, KeyEntry, LinkEntry, OperatorStatus
from dfs_tui.files.key_row import KeyRow
from dfs_tui.logs.action_history import ActivityEntry
from dfs_tui.logs.state import LogLine
from dfs_tui.nodes.state import NodeRow
from dfs_tui.peers.state import PeerLink
from dfs_tui.sharing.state import Gateway, Grant
from dfs_tui.transfers.state import TransferRow
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import MenuItem
from dfs_tui.widgets.shell_commands import operands, with_node_options

Copyable = ActivityEntry | Gateway | Grant | KeyEntry | KeyRow | LogLine | NodeRow | PeerLink | TransferRow
UNKNOWN_HASH = "\0"  # the id of the item for a hash that must first be fetched; no value has this character
_COMMANDS = ("Command", "Metadata", "Revoke")  # the labels of the items that are commands


def items_of(row: Copyable | None, local_path: str = "", node_options: Sequence[str] = ()) -> list[MenuItem]:
    """Return a menu item for each value of `row` that can be copied to the clipboard.

    If the row is a key that has been downloaded, `local_path` is the path of the downloaded file. Commands get
    `node_options`, so that they act on the cluster on screen.
    """
    found = _texts_of(row, local_path) if row is not None else []
    found = [(label, with_node_options(text, node_options) if label in _COMMANDS else text) for label, text in found]
    return [MenuItem(text, label, _shown(text)) for label, text in found if text]


def _shown(text: str) -> str:
    return "of the file's content" if text == UNKNOWN_HASH else fmt.clip_middle(text, 44, "...")


def _texts_of(row: Copyable, local_path: str) -> list[tuple[str, str]]:
    match row:
        case KeyEntry(key=key) | KeyRow(key=key) if key.endswith("/"):
            return [("Folder", key), ("Command", f"dfs-core get -r {operands(key)}")]
        case KeyEntry(key=key) | KeyRow(key=key):
            return [
                ("Name", key),
                ("Hash", row.hash if isinstance(row, KeyEntry) else UNKNOWN_HASH),
                ("Version", str(row.version)),
                ("Command", f"dfs-core get {operands(key)}"),
                ("Metadata", f"dfs-core stat {operands(key)}"),
                ("Path", local_path),
            ]
        case Gateway():
            return [("Address", row.address)]
        case AccessEntry(access_key_id=name):
            return [
                ("Key id", name),
                ("Revoke", f"dfs-core access revoke {operands(name, options='--by id')}"),
            ]
        case LinkEntry():
            return [("Name", row.path), ("Revoke", f"dfs-core access revoke {operands(row.id)}")]
        case OperatorStatus():
            return [("Name", row.name), ("Id", row.node)]
        case NodeRow():
            about = ("Address", row.address), ("Process", str(row.pid or ""))
            return [("Name", row.name), ("Id", row.node), *about]
        case PeerLink():
            ends = f"{row.seen_by} > {row.name}"
            return [("Connection", ends), ("Address", row.address), ("Error", row.peer.error)]
        case TransferRow():
            return [("Name", row.name), ("Path", row.path or row.place), ("Outcome", row.text)]
        case LogLine():
            return [
                ("Text", row.text),
                ("Node", row.node),
                ("Line", f"{fmt.when(row.wall_s)} {row.text}"),
            ]
        case ActivityEntry():
            return [("Command", row.line.removeprefix(":")), ("Outcome", row.outcome)]
