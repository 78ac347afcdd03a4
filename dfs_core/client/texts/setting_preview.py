"""Check a new value of a cluster setting and describe its effects, for the command line and the dashboard."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.texts.change_preview_text import fewer_copies, move_to_vaults, survival
from dfs_core.client.texts.setting_text import COMPRESS, format_with_unit, parse_value
from dfs_core.errors import InvalidInput
from dfs_core.problems.advice import ADD_OR_FEWER, Explanation, explained
from dfs_core.util.format import counted, format_size, short_id

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.control_messages import SettingEntry, SettingsListed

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
_COMPRESSION_WARNING = (
    "new versions will be compressed and stored as deltas; stored files stay as they are. A vault can recognise a "
    "compressible file that it already knows by the sizes of its chunks. Text that was deleted from a file can stay in "
    "the cluster until the file is purged (docs/internals/crypto.md)"
)


class SettingPreview(NamedTuple):
    """A valid new value and its `effects`. If the user may lose something, `warning` says what, and needs consent."""

    name: str
    value: int
    effects: Sequence[Explanation] = ()
    warning: str = ""

    @property
    def question(self) -> str:
        if self.name == COMPRESS and self.value:
            return "Turn compression on?"
        verb = "Reduce" if self.warning else "Set"
        return f"{verb} {self.name} to {format_with_unit(self.name, self.value)}?"


def find_setting(found: SettingsListed, name: str) -> SettingEntry:
    """Return the setting `name`. Raises InvalidInput if the node has no such setting."""
    for setting in found.settings:
        if setting.name == name:
            return setting
    known = ", ".join(setting.name for setting in found.settings)
    raise InvalidInput(f"unknown setting {name!r}; the settings are {known}")


async def preview_setting(client: Client, name: str, text: str) -> SettingPreview:
    """Describe what setting `name` to the typed `text` would do. Raises InvalidInput if either is invalid."""
    from dfs_core.model.settings import SETTINGS, user_refusal  # imported late: listing starts faster without it

    found = await client.settings()
    before = find_setting(found, name).value
    value = parse_value(name, text)
    if name in SETTINGS and (why := user_refusal(name, value)):  # a newer node checks its new settings itself
        raise InvalidInput(why)
    if name == "copies":
        return await _preview_copies(client, value)
    if name == COMPRESS and value > before:
        return SettingPreview(name, value, warning=_COMPRESSION_WARNING)
    if name in _RETENTION and value < before and await _has_data_to_expire(client, name):
        shown = {each.name: format_with_unit(each.name, each.value) for each in found.settings}
        shown[name] = format_with_unit(name, value)
        change = f"with {name} at {shown[name]} instead of {format_with_unit(name, before)}"
        return SettingPreview(name, value, warning=f"{change}, {_RETENTION[name].format_map(shown)}")
    return SettingPreview(name, value)


async def _has_data_to_expire(client: Client, name: str) -> bool:
    status = await client.status()
    return status.pending_free.chunks > 0 if name == "grace_ms" else status.versions > status.keys


async def _preview_copies(client: Client, copies: int) -> SettingPreview:
    """Describe how the number of copies affects data movement, capacity and fault tolerance."""
    found = await client.preview_layout([], copies)
    effects = []
    if found.copies_before != found.copies_after:
        movement = (
            f"{counted(found.copies_after, 'copy')} instead of {found.copies_before}: {found.moved_chunks:,} new "
            f"copies, {format_size(found.moved_bytes)}; usable capacity {format_size(found.usable_after)} "
            f"(before: {format_size(found.usable_before)})"
        )
        effects.append(explained(movement))
    if found.copies_after > found.copies_before:
        growing = {each.node: each.after for each in found.nodes if each.after > each.before}
        for node in (await client.layout()).nodes:
            if (lacking := growing.get(node.node, 0) - node.capacity) > 0:
                shortage = (
                    f"warning: the copies do not fit: they need {format_size(lacking)} more on"
                    f" {node.name or short_id(node.node)}, so some files will have fewer copies until you add space"
                )
                effects.append(explained(shortage))
    if found.copies_after < copies:
        effects.append(explained(fewer_copies(found.copies_after, copies), ADD_OR_FEWER(copies=found.copies_after)))
    warning = ""
    if found.copies_after < found.copies_before:
        warning = f"with only {counted(copies, 'copy')} of each chunk, {survival(copies)}"
        if move := await move_to_vaults(client, copies):
            warning += f"; {move}"
    return SettingPreview("copies", copies, effects, warning)
