"""Notes that `rm --purge` prints about renamed files, whose history is spread over several keys."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import TYPE_CHECKING

from dfs_core.cli.moved_files import MovedFiles, group_by_folder, has_only
from dfs_core.cli.terminal import printable
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.restore import removed_below
from dfs_core.client.operations.warning_types import EarlierNames, OperationWarning, VersionsKept, of_type
from dfs_core.errors import DfsError
from dfs_core.util.format import command_line, counted, shell_word

if TYPE_CHECKING:
    from dfs_core.client import Client

_SHOWN_MAX = 20
_EARLIER_SHOWN_MAX = 3


async def purge_notes(client: Client, warnings: Sequence[OperationWarning]) -> AsyncIterator[str]:
    """Yield the notes to print after a purge that involved renamed files.

    They list the earlier names of purged files, whose versions were deleted too. They also list the versions that were
    kept because their file has since been renamed.
    """
    for earlier in of_type(warnings, EarlierNames):
        for key in earlier.keys[:_EARLIER_SHOWN_MAX]:
            yield f"a purged file was once named {printable(key)}: that part of its own history was purged too"
        if more := earlier.keys[_EARLIER_SHOWN_MAX:]:
            yield f"the same applies to {'at least ' * earlier.is_cut}{counted(len(more), 'more earlier name')}"
    for kept in of_type(warnings, VersionsKept):
        async for note in _kept_notes(client, kept.keys, is_cut=kept.is_cut):
            yield note


async def _kept_notes(client: Client, kept: Mapping[str, str], *, is_cut: bool) -> AsyncIterator[str]:
    groups = group_by_folder(kept)
    folders = [group for group in groups if len(group.keys) > 1]
    files = [pair for group in groups if len(group.keys) == 1 for pair in group.keys.items()]
    for group in folders[:_SHOWN_MAX]:
        yield await _folder_note(client, group, is_cut=is_cut)
    for now, old in files[:_SHOWN_MAX]:
        remain = f"versions stored as {printable(old)} remain, because that file was renamed to {printable(now)}"
        if await _has_only_versions_of(client, now, old):
            yield f"{remain}; to delete {printable(now)} permanently too: dfs-core rm --purge {shell_word(now)}"
        else:
            yield (
                f"{remain}. Purging {printable(now)} would also delete other content, which may be that of another"
                f" file; see 'dfs-core history {shell_word(now)}'. To keep only its current version, copy it to a new"
                " key, purge it, and move the copy back"
            )
    if is_cut or folders[_SHOWN_MAX:] or files[_SHOWN_MAX:]:
        yield "versions of more renamed files remain; they are listed once those above are purged"


async def _folder_note(client: Client, group: MovedFiles, *, is_cut: bool) -> str:
    """Return the note for files that were moved together. With `is_cut`, `group` may lack some of them."""
    old, new, command = printable(group.old), printable(group.new), command_line(["rm", "-r", "--purge"], group.new)
    count = f"{'at least ' * is_cut}{len(group.keys):,}"
    remain = f"versions of {count} files stored below {old}/ remain, because these files were moved to {new}/"
    if await _has_only_files_of(client, group):
        return f"{remain}; to delete {new}/ permanently too: {command}"
    return (
        f"{remain}. That folder may also hold other files, deleted files or newer versions, so check it first."
        f" To delete all of that permanently: {command}"
    )


async def _has_only_files_of(client: Client, group: MovedFiles) -> bool:
    """Return whether a purge of the new folder of `group` would delete only versions from its old folder."""
    with contextlib.suppress(DfsError), confirmed_reads():
        deleted = [entry.key async for entry in removed_below(client, group.new) if not is_folder_key(entry.key)]
        if group.keys.keys() >= set(deleted) and await has_only(client, group.new, group.keys):
            return all([await _has_only_versions_of(client, now, old) for now, old in group.keys.items()])
    return False


async def _has_only_versions_of(client: Client, key: str, old: str) -> bool:
    """Return whether every version in the history of `key` was stored under the file's earlier name `old`.

    Any other version may be the content of a different file, for example one that the rename overwrote. Returns False
    if the history cannot be confirmed.
    """
    with contextlib.suppress(DfsError), confirmed_reads():
        async with contextlib.aclosing(client.history(key)) as entries:
            async for entry in entries:
                if not (entry.removed or entry.renamed_from or entry.key == old):
                    return False
        return True
    return False
