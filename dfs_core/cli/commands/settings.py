"""`dfs-core settings`: show and change the cluster-wide settings."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import json_option, label_of, with_node, yes_option
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.terminal import confirmed, out, say
from dfs_core.client.texts.change_preview_text import few_nodes, survival
from dfs_core.errors import InvalidInput
from dfs_core.limits import COPIES_MAX
from dfs_core.model.quantities import parse_duration, parse_size
from dfs_core.model.setting_values import WORDS, is_duration
from dfs_core.problems.advice import ADD_OR_FEWER, UPGRADE, explained, with_advice
from dfs_core.util.format import counted, format_size

if TYPE_CHECKING:
    from dfs_core.client import Client, SettingEntry, SettingsListed


_OLD_VERSIONS = (
    "versions that were replaced more than {history_ms} ago are deleted permanently, except for the newest"
    " {history_versions} of each key"
)
_RETENTION = {  # what each setting deletes; the fields stand for the values of settings
    "history_ms": _OLD_VERSIONS,
    "history_versions": _OLD_VERSIONS,
    "removed_ms": "files that were removed more than {removed_ms} ago are deleted permanently, with all their versions",
    "grace_ms": "chunks that have been unreferenced for more than {grace_ms} are deleted permanently",
}


COMPRESS = "compress"
_SWITCH_VALUES = {"off": 0, "no": 0, "false": 0, "0": 0, "on": 1, "yes": 1, "true": 1, "1": 1}
_COMPRESSION_WARNING = (
    "new versions will be compressed and stored as deltas; stored files stay as they are. Releases before 0.10.0 can "
    "then no longer run this cluster. A vault can recognise a compressible file that it already knows by the sizes of "
    "its chunks. Text that was deleted from a file can stay in the cluster until the file is purged "
    "(docs/internals/crypto.md)"
)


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

    Changing 'copies' first shows how much data will move, and warns if a node is too small for it. Lowering it
    needs confirmation. So does lowering history_ms, history_versions, removed_ms or grace_ms, if that could delete
    anything, and turning 'compress' on, which rules out a downgrade. Without a terminal, confirm with --yes.
    """
    if name is not None and value is not None:
        _select(await client.settings(), name)
        new_value = _parse(name, value)
        if warning := await _warning(client, name, new_value):
            say(warning)
            if not yes and not confirmed(_question(name, new_value)):
                out("not confirmed: nothing was changed")
                return
        await with_wait_notice(client, client.change_setting(name, new_value))
    found = await client.settings()
    chosen = _select(found, name)
    if as_json:
        out_json(*chosen)
    elif name is not None:
        out(_format_value(name, chosen[0].value))
    else:
        out_table(("SETTING", "VALUE", "DEFAULT", "MEANS"), [_setting_row(setting) for setting in chosen])


def _question(name: str, value: int) -> str:
    return "Turn compression on?" if name == COMPRESS else f"Reduce {name} to {_format_with_unit(name, value)}?"


def _select(found: SettingsListed, name: str | None) -> list[SettingEntry]:
    """Return the setting `name`, or all settings for None. Raises InvalidInput if there is no such setting."""
    chosen = [setting for setting in found.settings if name in (None, setting.name)]
    if not chosen and name == COMPRESS:
        raise InvalidInput(explained("this node runs an older dfs, which cannot compress", UPGRADE(it="it")))
    if not chosen:
        known = ", ".join(setting.name for setting in found.settings)
        raise InvalidInput(f"unknown setting {name!r}; the settings are {known}")
    return chosen


async def _warning(client: Client, name: str, new_value: int) -> str:
    """Return what the user may lose by changing the setting `name`, or "" if the change loses nothing.

    Also prints the effects of the change. Raises InvalidInput for an invalid value.
    """
    if name == "copies" and 1 <= new_value <= COPIES_MAX:
        removes_copies = await _print_effect_of_copies(client, new_value)
        return f"with only {counted(new_value, 'copy')} of each chunk, {survival(new_value)}" if removes_copies else ""
    if name == COMPRESS and new_value == 1:
        return "" if _select(await client.settings(), name)[0].value else _COMPRESSION_WARNING
    if name not in _RETENTION:
        return ""
    from dfs_core.model.settings import user_refusal  # imported late: other commands start faster without it

    if why := user_refusal(name, new_value):
        raise InvalidInput(why)
    found = await client.settings()
    before = next((each for each in found.settings if each.name == name), None)
    if before is None or new_value >= before.value:
        return ""
    status = await client.status()
    if not (status.pending_free.chunks if name == "grace_ms" else status.versions > status.keys):
        return ""
    values = {each.name: each.value for each in found.settings} | {name: new_value}
    shown = {each: _format_with_unit(each, value) for each, value in values.items()}
    change = f"with {name} at {shown[name]} instead of {_format_with_unit(name, before.value)}"
    return f"{change}, {_RETENTION[name].format_map(shown)}"


async def _print_effect_of_copies(client: Client, copies: int) -> bool:
    """Print how changing the number of copies affects data movement and capacity. Return True if copies are removed."""
    found = await with_wait_notice(client, client.preview_layout([], copies))
    if found.copies_before != found.copies_after:
        say(
            f"{counted(found.copies_after, 'copy')} instead of {found.copies_before}: {found.moved_chunks:,} new "
            f"copies, {format_size(found.moved_bytes)}; usable capacity {format_size(found.usable_after)} "
            f"(before: {format_size(found.usable_before)})"
        )
    if found.copies_after > found.copies_before:
        growing = {each.node: each.after for each in found.nodes if each.after > each.before}
        for node in (await client.layout()).nodes:
            if (lacking := growing.get(node.node, 0) - node.capacity) > 0:
                say(
                    f"warning: the copies do not fit: they need {format_size(lacking)} more on {label_of(node)}, so"
                    " some files will have fewer copies until you add space"
                )
    if found.copies_after < copies:
        few = f"{few_nodes(found.copies_after)}, so files get {found.copies_after} of {copies} copies"
        say(with_advice(few, ADD_OR_FEWER(copies=found.copies_after)))
    return found.copies_after < found.copies_before


def _setting_row(setting: SettingEntry) -> tuple[str, str, str, str]:
    name = setting.name
    return (name, _format_value(name, setting.value), _format_value(name, setting.default), setting.means)


def _parse(name: str, value: str) -> int:
    """Parse `value` as a number, duration or size, depending on the setting's name.

    Raises InvalidInput if `value` cannot be parsed.
    """
    if name == COMPRESS:
        if value.lower() not in _SWITCH_VALUES:
            raise InvalidInput(f"{name} must be on or off, not {value!r}")
        return _SWITCH_VALUES[value.lower()]
    if name in WORDS:
        if value.lower() not in WORDS[name]:
            raise InvalidInput(f"{name} must be {' or '.join(WORDS[name])}, not {value!r}")
        return WORDS[name].index(value.lower())
    if value.isascii() and value.isdigit():
        return int(value)
    if is_duration(name):
        return int(parse_duration(value) * 1000)
    if name.endswith(("_bytes", "_bytes_s")):
        return parse_size(value)
    raise InvalidInput(f"{name} must be a whole number, not {value!r}")


def _format_with_unit(name: str, value: int) -> str:
    """Format a setting's value for a sentence, in which a duration needs a unit even if it is in milliseconds."""
    text = _format_value(name, value)
    return f"{text} ms" if is_duration(name) and text[-1].isdigit() else text


def _format_value(name: str, value: int) -> str:
    """Format a setting's value for display: as a duration or size if its name indicates one, otherwise as a number."""
    if name in WORDS:
        return WORDS[name][bool(value)]
    if is_duration(name) and value:
        for unit_ms, unit in ((86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s")):
            if value % unit_ms == 0:
                return f"{value // unit_ms:,} {unit}"
    if name.endswith(("_bytes", "_bytes_s")) and value % 1024 == 0:
        return format_size(value)
    return f"{value:,}"
