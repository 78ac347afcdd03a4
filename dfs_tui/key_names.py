"""The key by which a sentence names an action, as in f"{KEY_OF['undo']} undoes it".

Users can bind other keys, so no text has the key of an action written out. Their settings are read after the imports,
so a constant is a template such as "{undo} undoes it", which `format_map(KEY_OF)` fills when it is shown. A sentence
that offers an action only while it works also asks `DfsApp.working_key`. The keys within a dialog cannot be changed.
"""

from __future__ import annotations

from dfs_tui.keymap import DEFAULT_KEY_TABLE, Action, KeyTable, key_name

KEY_OF: dict[str, str] = {}  # by the id of the action; a process has only one dashboard


def use_key_table(table: KeyTable) -> None:
    """Make all sentences name the keys of `table` from now on."""
    KEY_OF.update({action.id: _name_for(action, table) for action in table.actions})


def _name_for(action: Action, table: KeyTable) -> str:
    """Return the first key of `action`. If it has none, return what finds it in the search, such as ":undo"."""
    for key in action.keys:
        if action.views or not _has_new_meaning(key, action, table):
            return key_name(key)
    search_key = table.first_key("command") or table.first_key("palette")
    gap = " " if len(search_key) > 1 else ""
    return f"{search_key}{gap}{action.label.lower()}"


def _has_new_meaning(key: str, action: Action, table: KeyTable) -> bool:
    """Return whether the user has given `key` to another action, which then has it in its own views."""
    for other in table.actions:
        default = DEFAULT_KEY_TABLE.by_id.get(other.id)
        if other is not action and key in other.keys and (default is None or key not in default.keys):
            return True
    return False


use_key_table(DEFAULT_KEY_TABLE)
