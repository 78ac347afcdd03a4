"""Settings that are kept between runs. Values that are missing or damaged get their defaults, so the dashboard always
opens.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, fields, replace
from itertools import takewhile

from dfs_tui.files.folders import FOLDER_SORTS
from dfs_tui.files.state import COLUMNS
from dfs_tui.transfers.drop_handler import DROPS

COMMANDS_MAX = 200
COMMAND_LENGTH_MAX = 1000
_KNOWN = {"sort": set(COLUMNS), "folder_sort": set(FOLDER_SORTS), "drop": set(DROPS)}


@dataclass(frozen=True, slots=True)
class SavedSettings:
    """`sort` is the order of the list of all keys, which is shown if `flat`; `folder_sort` that of folders.

    `room` is the detail's size: -1 none, 0 beside the table, 1 larger than the table. `commands`: newest last. `place`:
    the folder of the last retrieve as it was typed (`~` allowed); empty: none yet. `drop`: whether a small dropped file
    is stored at once (`instant`) or after a dialog (`ask`). `machine`: the folder of this machine that was open beside
    those of the store.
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


def written(remembered: SavedSettings) -> str:
    """The settings as JSON."""
    kept = [command[:COMMAND_LENGTH_MAX] for command in remembered.commands[-COMMANDS_MAX:]]
    return json.dumps({"dfs_dashboard": 1, **asdict(remembered), "commands": kept}, indent=1) + "\n"


def merged(there: SavedSettings, before: SavedSettings, now: SavedSettings) -> SavedSettings:
    """What another dashboard has saved, with what this one has changed since `before`."""
    changed = {name: value for name, value in asdict(now).items() if value != getattr(before, name)}
    if "commands" in changed:  # those of both; a command that is used again goes to the end
        known = iter(before.commands)
        kept = takewhile(lambda command: any(each == command for each in known), now.commands)
        used = now.commands[len(list(kept)) :]
        changed["commands"] = (*(command for command in there.commands if command not in used), *used)
    return replace(there, **changed)


def understood(text: str) -> tuple[SavedSettings, str]:
    """The settings in a JSON text, and an error about values that could not be read (else empty)."""
    try:
        found = json.loads(text)
    except ValueError:
        found = None
    if not isinstance(found, dict) or found.get("dfs_dashboard") != 1:
        return SavedSettings(), "it is not a document of this dashboard"
    values: dict[str, object] = {}
    wrong: list[str] = []
    defaults = SavedSettings()
    for field in fields(SavedSettings):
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
    return SavedSettings(**values), f"not understood: {', '.join(wrong)}" if wrong else ""  # type: ignore[arg-type]
