"""Recognise a local path in a synced folder that was given in place of a key, and offer the command with the key.

This happens only after the argument was not found as a key, so a key keeps its meaning in every working directory.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.command_hints import TYPED_WORDS, is_marked_remote, plain_key
from dfs_core.cli.key_lookup import has_existed
from dfs_core.cli.keys_in_mounts import key_words, split_words
from dfs_core.client.filename_key_mapping import file_name, key_part
from dfs_core.errors import DfsError
from dfs_core.util.format import shell_line, suggest

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.sync.service.config import SyncedFolder


async def synced_path_hint(client: Client, name: str | None = None) -> str:
    """Return a hint if a key argument of the running command is a path in a synced folder, or else "".

    `name` is the key that was not found or is invalid, or None if that may be any of the arguments.
    """
    context = click.get_current_context(silent=True)
    root = context.find_root() if context else None
    if root is None or root.invoked_subcommand in (None, "store", "put") or TYPED_WORDS not in root.meta:
        return ""
    words = split_words([root.invoked_subcommand or "", *root.meta[TYPED_WORDS]])
    arguments = key_words(root, words)[0]
    try:
        keys = await _keys_of_paths(client, arguments)
        failed = [word for word in arguments if id(word) in keys and (name is None or _is_same(word, name))]
        known = [word for word in failed if await has_existed(client, keys[id(word)])]
    except DfsError:  # such as a damaged list of synced folders, which must not hide the command's own error
        return ""
    if known:
        command = shell_line(["dfs-core", *(keys.get(id(word), word) for word in words)])
        return f"it is a path in a synced folder: {suggest(command, 'uses its key')}"
    for word in failed:
        if word.startswith("/") or await asyncio.to_thread(os.path.lexists, file_name(word)):
            problem = f"it is a path in a synced folder, but the cluster does not have its key {keys[id(word)]!r}"
            return f"{problem}: {suggest('dfs-core folder list', 'shows the state of the sync')}"
    return ""


async def _keys_of_paths(client: Client, arguments: Sequence[str]) -> dict[int, str]:
    """Return the key of each argument that is a path in a synced folder and not itself a key, by the argument's id."""
    from dfs_core.sync.service.config import load_folders  # imported here for a faster start

    folders = await asyncio.to_thread(load_folders)
    if not folders:
        return {}
    cluster = (await client.status()).cluster
    folders = [folder for folder in folders if folder.cluster in ("", cluster)]
    return {
        id(word): key
        for word in arguments
        if (key := await asyncio.to_thread(_key_at, word, folders))
        and key != word
        and not (plain_key(word) and await has_existed(client, plain_key(word)))
    }


def _key_at(word: str, folders: Sequence[SyncedFolder]) -> str:
    """Return the key that a synced folder gives to the path `word`, which need not exist, or "" if there is none."""
    if not word or word.startswith("b3:") or is_marked_remote(word):
        return ""
    with suppress(OSError, ValueError, RuntimeError):  # such as a working directory that was deleted
        typed = Path(os.path.abspath(file_name(word)))  # noqa: PTH100 - a symlink in the folder has its own key
        for path in (typed, typed.parent.resolve() / typed.name):
            for folder in folders:
                for top in (Path(folder.path), Path(folder.path).resolve()):
                    if path.is_relative_to(top):
                        parts = (folder.key.strip("/"), *map(key_part, path.relative_to(top).parts))
                        key = "/".join(filter(None, parts))
                        return f"{key}/" if key and word.endswith("/") else key
    return ""


def _is_same(word: str, name: str) -> bool:
    return plain_key(word).rstrip("/") == plain_key(name).rstrip("/")
