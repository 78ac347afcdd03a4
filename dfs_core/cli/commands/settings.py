"""`dfs-core settings`: show and change the cluster-wide settings."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import json_option, with_node, yes_option
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.terminal import confirmed, out, say
from dfs_core.client.texts.setting_preview import find_setting, preview_setting
from dfs_core.client.texts.setting_text import format_value

if TYPE_CHECKING:
    from dfs_core.client import Client, SettingEntry


@click.command()
@click.argument("name", required=False)
@click.argument("value", required=False)
@yes_option
@json_option
@with_node
async def settings(client: Client, name: str | None, value: str | None, yes: bool, as_json: bool) -> None:
    """Show all cluster settings or the setting NAME; with VALUE, change it on every node.

    VALUE is a whole number, a duration (7d, 12h) for unlock_within and names ending in _ms, or a size (4M) for names
    ending in _bytes or _bytes_s. For 'compress' it is on or off, and for 'unlock_from' same-network or anywhere.

    Changing 'copies' first shows how much data will move, and warns if a node is too small for it. Lowering it needs
    confirmation. So does lowering history_ms, history_versions, removed_ms or grace_ms, if that could delete anything,
    and turning 'compress' on. Without a terminal, confirm with --yes.
    """
    if name is not None and value is not None:
        preview = await with_wait_notice(client, preview_setting(client, name, value))
        if preview.warning and not yes:
            await with_wait_notice(client, client.check_setting(name, preview.value))
        for effect in preview.effects:
            say(str(effect))
        if preview.warning:
            say(preview.warning)
            if not yes and not confirmed(preview.question):
                out("not confirmed: nothing was changed")
                return
        await with_wait_notice(client, client.change_setting(name, preview.value))
    found = await client.settings()
    chosen = found.settings if name is None else [find_setting(found, name)]
    if as_json:
        out_json(*chosen)
    elif name is not None:
        out(format_value(name, chosen[0].value))
    else:
        out_table(("SETTING", "VALUE", "DEFAULT", "MEANS"), [_setting_row(setting) for setting in chosen])


def _setting_row(setting: SettingEntry) -> tuple[str, str, str, str]:
    name = setting.name
    return (name, format_value(name, setting.value), format_value(name, setting.default), setting.means)
