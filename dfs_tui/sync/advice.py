"""Word the advice on a synced folder with the dashboard's keys, where the command line names a command."""

from __future__ import annotations

from dfs_core.problems.advice import Explanation
from dfs_core.problems.text_parsers import decode_sync_text
from dfs_tui.key_names import KEY_OF

_BY_KIND = {
    "list_folders": "",
    "remove_folder": 'To stop that sync first, choose "Remove" in its menu ({menu}); all files are kept',
    "move_folder": 'If you have moved it, choose "Moved" in its menu ({menu})',
    "exclude": 'Make room, or choose "Exclude" in the menu ({menu})',
    "free": "Press {view_space} to free up space",
    "restore": "In Files ({view_keys}), {trash} lists them and {restore} brings them back",
}


def with_keys(message: Explanation | str) -> str:
    """Return an error's explanation, or a text of the sync service, with advice for the dashboard."""
    parts = decode_sync_text(message) if isinstance(message, str) else message
    if parts.kind in _BY_KIND:
        parts = parts._replace(advice=_BY_KIND[parts.kind].format_map(KEY_OF), separator=". ")
    return str(parts)


def is_left_behind(problem: str) -> bool:
    """Return whether a folder's `problem` is that this machine now uses another cluster."""
    return decode_sync_text(problem).kind == "other_cluster"
