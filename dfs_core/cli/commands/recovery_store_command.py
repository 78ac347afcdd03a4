"""Build the shell command that stores a directory of recovered files in the cluster, each under its old key."""

from __future__ import annotations

import os
from itertools import islice
from pathlib import Path

from dfs_core.cli.run import NodeSelector
from dfs_core.client.texts.missing_files import TAKEN_DIRECTORY
from dfs_core.util.format import shell_line, shell_word

NAMES_MAX = 2000  # more names in the directory itself may exceed the system's limit for the arguments of a command


def absolute_options(where: NodeSelector) -> tuple[str, ...]:
    """Return the options that select the node, for a command that runs in another directory."""
    data_dir, control, operator_dir = (
        path.absolute() if path else None for path in (where.data_dir, where.control, where.operator_dir)
    )
    return NodeSelector(data_dir, control, where.connect, operator_dir).arguments()


def store_command(target: Path, where: NodeSelector, *, skips_taken: bool = False) -> str:
    """Return the command that stores everything in `target`, even dot files and what a .dfsignore excludes.

    With `skips_taken`, it leaves out TAKEN_DIRECTORY.
    """
    with os.scandir(target) as entries:
        names = sorted(entry.name for entry in islice(entries, NAMES_MAX + 1))
    directory = f"./{target}" if str(target).startswith("-") else str(target)
    enter = f"cd {shell_word(directory)}"
    put = shell_line(["dfs-core", "put", "-r", "--links", "keep", "--include", "*", *absolute_options(where)])
    if len(names) > NAMES_MAX:
        condition = f" ! -name {TAKEN_DIRECTORY}" if skips_taken else ""
        return f"{enter} && find . -mindepth 1 -maxdepth 1{condition} -exec {put} '{{}}' +"
    if skips_taken and TAKEN_DIRECTORY in names:
        names.remove(TAKEN_DIRECTORY)
    hidden = [shell_word(name) for name in names if name.startswith(".")]  # the shell's * does not match them
    if hidden:  # the user may delete the last of them, which `put` would then take for the destination
        put += " --prefix /"
    has_visible_names = len(hidden) < len(names)
    paths = ["./*", *hidden] if has_visible_names else hidden
    return f"{enter} && {put} {' '.join(paths)}"
