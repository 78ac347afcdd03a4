"""Describe files that were moved between folders, with the commands that undo the moves."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Mapping
from posixpath import commonpath
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client.connections.paged_listing import pages
from dfs_core.client.filename_key_mapping import is_below, is_folder_key
from dfs_core.util.format import command_line, counted

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client import Client

_NOTES_MAX = 20  # further files are only counted
_EXAMPLES_MAX = 5


class MovedFiles(NamedTuple):
    """Files that moved together. `keys` maps the new key of each to its old key.

    `old` and `new` are the innermost folders that contain them all. Both are "" for a file whose own name changed, or
    that moved from or to the top level.
    """

    old: str
    new: str
    keys: dict[str, str]


def group_by_folder(moves: Mapping[str, str]) -> list[MovedFiles]:
    """Group `moves`, which maps new keys to old keys, by the folders between which the files moved."""
    groups: dict[tuple[str, str], dict[str, str]] = {}
    for new, old in moves.items():
        source, target = old, new
        while "/" in source and "/" in target and source.rpartition("/")[2] == target.rpartition("/")[2]:
            source, target = source.rpartition("/")[0], target.rpartition("/")[0]
        groups.setdefault((source, target), {})[new] = old
    return [
        MovedFiles("", "", keys) if target in keys else MovedFiles(_folder_of(keys.values()), _folder_of(keys), keys)
        for (_, target), keys in groups.items()
    ]


def _folder_of(keys: Iterable[str]) -> str:
    return commonpath([key.rpartition("/")[0] for key in keys])


async def has_only(client: Client, folder: str, keys: Mapping[str, str]) -> bool:
    """Return whether every current file below `folder` is in `keys`."""
    async for page in pages(client, f"{folder}/"):
        if any(entry.key not in keys and not is_folder_key(entry.key) for entry in page.entries):
            return False
    return True


async def outside_move_notes(
    client: Client, moves: Mapping[str, str], at: datetime, *, inward: bool
) -> AsyncIterator[str]:
    """Yield notes on files that were moved into (`inward`) or out of a folder that is restored to the time `at`.

    `moves` maps new keys to old keys. A command for a whole folder is given only if it changes no other file.
    """
    notes: list[tuple[int, str]] = []
    for old, new, keys in group_by_folder(moves):
        is_whole = bool(old) and not (is_below(old, new) or is_below(new, old))
        if is_whole and await (has_only(client, old, {}) if inward else has_only(client, new, keys)):
            names = [key.removeprefix(f"{new}/") for key in keys]
            shown = ", ".join(names[:_EXAMPLES_MAX] + ["..."] * (len(names) > _EXAMPLES_MAX))
            what = f"{old}/ was moved to {new}/ ({counted(len(keys), 'file')}: {shown})"
            notes.append((len(keys), f"{what}{_advice(old, new, ['-r'], at, inward=inward)}"))
        else:
            notes += [
                (1, f"{was} was moved to {key}{_advice(was, key, [], at, inward=inward)}") for key, was in keys.items()
            ]
    for _, note in notes[:_NOTES_MAX]:
        yield note
    if more := sum(count for count, _ in notes[_NOTES_MAX:]):
        yield f"the same applies to {counted(more, 'more file')}; 'dfs-core diff' lists renames"


def _advice(old: str, new: str, options: list[str], at: datetime, *, inward: bool) -> str:
    if inward:
        command = command_line(["restore", *options, "--at", at.isoformat()], old)
        return (
            "; this restore removes or replaces what was moved in, and does not move it back out."
            f" To get it back under its old name, as it was at that time: {command}"
        )
    return (
        ", outside the restored folder; it stays there, and the old name gets a copy. To undo the move, run this and"
        f" then repeat the restore: {command_line(['mv', *options], new, old)}"
    )
