"""Write docs/settings.md from the settings themselves: `python docs/make_settings.py`. A test says when it is due."""

from __future__ import annotations

from dataclasses import MISSING, fields
from pathlib import Path

from dfs_core.catalog.settings import SETTINGS, format_setting, user_minimums
from dfs_core.server.config import CONFIG_NAME, NodeConfig

PLACE = Path(__file__).with_name("settings.md")
INTRODUCTION = f"""# Settings

<!-- Made by docs/make_settings.py from the code; edit the meanings there. -->

## One node

Write them to `<data dir>/{CONFIG_NAME}` (TOML), or set them in the environment (lists with commas), which overrides the
file. `listen`, `advertise`, `bootstrap`, `metrics` and `map_port` are also options of `dfs-core node`, which override
both. An unknown setting is an error.

| Setting | Environment | Default | Meaning |
|---|---|---|---|
"""
CLUSTER = """
## The whole cluster

`dfs-core settings NAME VALUE` changes a setting on every node. Write durations with a unit (`3d`, `90s`): a number
alone is milliseconds. Values out of bounds are refused. Log time stands still while the whole cluster is off.

| Setting | Default | Smallest | Largest | Meaning |
|---|---|---|---|---|
"""


def shown(value: object) -> str:
    """A default as it would be written in the file; nothing for an empty one."""
    if isinstance(value, tuple):
        return "`[]`"
    return f"`{value}`" if value else "(none)"


def document() -> str:
    """The whole of docs/settings.md."""
    text = INTRODUCTION
    for item in fields(NodeConfig):
        if item.name == "data_dir":
            continue
        default = item.default if item.default is not MISSING else ()
        meaning = item.metadata["meaning"]
        text += f"| `{item.name}` | `DFS_{item.name.upper()}` | {shown(default)} | {meaning} |\n"
    text += CLUSTER
    for name, setting in SETTINGS.items():
        least = " or ".join(format_setting(name, value) for value in user_minimums(setting))
        text += (
            f"| `{name}` | {format_setting(name, setting.default)} | {least} | {format_setting(name, setting.most)} |"
        )
        text += f" {setting.means} |\n"
    return text


if __name__ == "__main__":
    PLACE.write_text(document(), encoding="utf-8")
