"""The JSON format of the state that the dashboard keeps between runs.

Missing or damaged values get their defaults, so the dashboard always opens.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, fields, replace
from itertools import takewhile

from dfs_tui.files.folder_listing import FOLDER_SORTS
from dfs_tui.files.state import COLUMNS
from dfs_tui.transfers.drop_handler import DROP_MODES

COMMANDS_MAX = 200
COMMAND_LENGTH_MAX = 1000
_KNOWN = {"sort": set(COLUMNS), "folder_sort": set(FOLDER_SORTS), "drop": set(DROP_MODES)}


@dataclass(frozen=True, slots=True)
class SavedState:
    """The dashboard state that is kept between runs. The field names are the keys of the JSON file.

    - `flat` is true if the Files view lists all keys instead of one folder. `sort` is the sort column of that list, and
      `folder_sort` the sort column inside a folder.
    - `room` is the size of the detail box: -1 hidden, 0 next to the table, 1 larger than the table.
    - `commands` is the command history, newest last.
    - `place` is the last download directory as the user typed it (it may contain `~`), or empty.
    - `drop` is `instant` if a small dropped file is stored immediately, or `ask` if a dialog opens first.
    - `machine` is the directory that was last open in the local file pane.
    - `theme_chosen` is true if the user prefers `theme` to the one that matches the terminal. Releases before 0.11.0
      saved the dark theme without any choice.
    """

    view: str = "cluster"
    sort: str = "key"
    reverse: bool = False
    theme: str = ""
    room: int = 0
    welcomed: bool = False
    commands: tuple[str, ...] = ()
    place: str = ""
    drop: str = "ask"
    flat: bool = False
    folder_sort: str = "key"
    folder_reverse: bool = False
    machine: str = ""
    theme_chosen: bool = False


def state_to_json(state: SavedState) -> str:
    """Serialise the state as JSON, limiting the number and length of the commands in the history."""
    kept = [command[:COMMAND_LENGTH_MAX] for command in state.commands[-COMMANDS_MAX:]]
    return json.dumps({"dfs_dashboard": 1, **asdict(state), "commands": kept}, indent=1) + "\n"


def merge_states(on_disk: SavedState, before: SavedState, now: SavedState) -> SavedState:
    """Apply this dashboard's changes (from `before` to `now`) to the state `on_disk`, and return the result.

    Merging preserves what another dashboard may have saved in the meantime.
    """
    changed = {name: value for name, value in asdict(now).items() if value != getattr(before, name)}
    if "commands" in changed:  # keep the history of both; a command that is used again moves to the end
        known = iter(before.commands)
        kept = takewhile(lambda command: any(each == command for each in known), now.commands)
        used = now.commands[len(list(kept)) :]
        changed["commands"] = (*(command for command in on_disk.commands if command not in used), *used)
    return replace(on_disk, **changed)


def parse_state(text: str) -> tuple[SavedState, str]:
    """Parse the state file. Return the state and an error message, which is empty if all values were valid."""
    try:
        found = json.loads(text)
    except ValueError:
        found = None
    if not isinstance(found, dict) or found.get("dfs_dashboard") != 1:
        return SavedState(), "the file is not a dashboard state file"
    values: dict[str, object] = {}
    wrong: list[str] = []
    defaults = SavedState()
    for field in fields(SavedState):
        if field.name not in found:
            continue
        value = found[field.name]
        if field.name == "commands" and isinstance(value, list):
            value = tuple(command for command in value if isinstance(command, str))[-COMMANDS_MAX:]
        known = _KNOWN.get(field.name)
        if type(value) is not type(getattr(defaults, field.name)) or (known is not None and value not in known):
            wrong.append(field.name)
        else:
            values[field.name] = value
    return SavedState(**values), f"the state file has invalid values for: {', '.join(wrong)}" if wrong else ""  # type: ignore[arg-type]
