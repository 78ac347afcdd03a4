"""Ask whether `folder add` may merge a directory with a folder that has other files."""

from __future__ import annotations

import sys

from dfs_core.cli.command_hints import with_commands
from dfs_core.cli.run import NodeSelector
from dfs_core.cli.terminal import read_answer, read_text, say
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.filename_key_mapping import typed_key
from dfs_core.errors import InvalidInput
from dfs_core.sync.service.add import Merge
from dfs_core.sync.service.config import SyncedFolder
from dfs_core.util.format import escaped, shell_line


def ask_about_merge(folder: SyncedFolder, merge: Merge, where: NodeSelector) -> str:
    """Return the other key that the user chooses, or "" to merge.

    Raises InvalidInput if the user cancels, or if there is no terminal.
    """
    if not sys.stdin.isatty():
        commands = {
            "keep them apart": _add_command(folder, merge.other_key, where),
            "merge them": _add_command(folder, folder.key, where, "--merge"),
        }
        raise with_commands(InvalidInput(f"{merge.reason}; nothing was changed. In a merge, {merge.effect}"), commands)
    say(f"{merge.reason}. If you merge them, {merge.effect}")
    answer = read_answer("Type 'merge', or 'name' to take another name in the cluster. Enter cancels: ")
    if answer == "merge":
        return ""
    if answer == "name" and (key := read_text(f"Name, such as {escaped(merge.other_key)}: ")):
        return typed_key(key)
    raise InvalidInput("nothing was changed")


def _add_command(folder: SyncedFolder, key: str, where: NodeSelector, *more: str) -> str:
    """Return the command that adds `folder` with all its options under `key`."""
    options = [
        *(("--up",) if folder.direction == "up" else ()),
        *(() if folder.delete else ("--no-delete",)),
        *(() if folder.links == "keep" else ("--links", folder.links)),
        *(("--outside-links",) if folder.outside_links else ()),
        *Excluded(folder.excludes, folder.exclude_caches, folder.includes).arguments(),
        *(("--limit-rate", str(folder.limit_rate)) if folder.limit_rate else ()),
        *where.arguments(),
        *more,
    ]
    operands = [folder.path, key]
    words = [*options, "--", *operands] if key.startswith("-") else [*operands, *options]
    return shell_line(["dfs-core", "folder", "add", *words])
