"""Advice about missing keys, folders and expired history."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.terminal import say
from dfs_core.client.client import Client
from dfs_core.errors import MAYBE_STALE, DfsError, KeyNotFound, NotFound
from dfs_core.model.ids import slash_trouble
from dfs_core.util.format import format_wall, shell_word

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client import KeyEntry


async def with_advice(client: Client, error: KeyNotFound) -> KeyNotFound:
    """The same error with advice, if the key is a folder, was removed, or is a local file that was never stored."""
    if error.key.startswith("b3:") or MAYBE_STALE in str(error):
        return error
    name = error.key.rstrip("/")
    try:
        advice = slash_trouble(name) or await _advice(client, name)
    except DfsError:
        return error
    return KeyNotFound(error.key, advice) if advice else error


async def _advice(client: Client, key: str) -> str:
    typed = shell_word(key)
    if (await client.page_keys(f"{key}/", limit=1)).entries:
        return f"it is a folder: {_for_folders(key)}"
    if versions := await _versions(client, key):
        if versions[0].removed:
            return f"it was removed: 'dfs-core restore {typed}' restores it"
        return f"it is a file: 'dfs-core stat {typed}' shows it"
    if (await client.page_keys(f"{key}/", limit=1, removed=True)).entries:
        return f"it was removed: 'dfs-core restore -r {typed}' restores it"
    if await asyncio.to_thread(Path(key).is_dir):
        return f"it is a local folder: {_for_local_folder(key)}"
    if await asyncio.to_thread(Path(key).exists):
        return f"it is a local file: 'dfs-core store {typed}' stores it"
    return pattern_problem(key)


def _for_local_folder(name: str) -> str:
    context = click.get_current_context(silent=True)
    folder = context.params.get("folder") if context else None
    if isinstance(folder, Path) and folder != Path(name):  # of 'sync' or 'check'
        return "the order is FOLDER KEY"
    return f"'dfs-core store -r {shell_word(name)}' stores it"


async def say_none(client: Client, prefix: str, at: datetime | None = None) -> None:
    """Say that no key begins with this, or began `at` that moment, and why, as far as anybody can tell."""
    name = prefix.removesuffix("/")
    if at is not None:
        why = slash_trouble(name) or pattern_problem(name)
        say(f"no key began with {prefix!r} at that moment" + (f": {why}" if why else ""))
        return
    why = slash_trouble(name) or (await _advice(client, name) if name else "")
    say(f"no key begins with {prefix!r}" + (f": {why}" if why else ""))


def pattern_problem(key: str) -> str:
    """Advice about wildcards in a key; empty if it has none."""
    if "*" in key or "?" in key:
        return "'*' and '?' are ordinary characters in a key; use 'dfs-core find' to search for a part of a key"
    return ""


def nothing_then(prefix: str) -> NotFound:
    """The error for a folder that was empty at an earlier moment."""
    return NotFound(f"{prefix or 'the store'} was empty at that moment, or its history has expired")


async def _versions(client: Client, key: str) -> list[KeyEntry]:
    """The newest version or removal of a key, if there is one."""
    try:
        return (await client.page_history(key, limit=1)).entries
    except KeyNotFound:
        return []


def refuse_folders(*keys: str) -> None:
    """UsageError: a key ends with a slash, as shells complete the name of a folder."""
    for key in keys:
        if key.endswith("/") and key.strip("/"):
            raise click.UsageError(f"{key} names a folder: {_for_folders(key.rstrip('/'))}")


def _for_folders(key: str) -> str:
    """What the user can do with this folder."""
    return "add -r for everything in it" if _verb_takes_folders() else f"'dfs-core ls {shell_word(key)}/' lists it"


def _verb_takes_folders() -> bool:
    context = click.get_current_context(silent=True)
    return context is not None and any("-r" in option.opts for option in context.command.params)


async def note_expiry(client: Client, at: datetime | None) -> None:
    """Say that files may be missing, if the state of that moment is not kept completely."""
    if at is not None and at < (since := await client.kept_since()):
        say(
            f"files may be missing: only the states since {format_wall(int(since.timestamp() * 1000))} are kept"
            " completely (settings history_ms and removed_ms)"
        )
