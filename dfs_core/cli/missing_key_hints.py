"""Hints that tell the user why a key was not found.

The name may be that of a folder or a local file, the key may have been removed, or its history may have expired.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.terminal import say
from dfs_core.client.client import Client
from dfs_core.errors import DfsError, KeyNotFound, NotFound
from dfs_core.model.ids import slash_error
from dfs_core.util.format import command_line, format_wall, shell_word, suggest

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client import KeyEntry


async def with_advice(client: Client, error: KeyNotFound) -> KeyNotFound:
    """Return `error` with a hint added, if there is a likely reason why the key was not found.

    The name may be that of a folder, a removed key, or a local file that was never stored.
    """
    if error.key.startswith("b3:") or error.stale:
        return error
    name = error.key.rstrip("/")
    try:
        advice = slash_error(name) or await _advice(client, name)
    except DfsError:
        return error
    return KeyNotFound(error.key, advice) if advice else error


async def _advice(client: Client, key: str) -> str:
    typed = shell_word(key)
    if (await client.page_keys(f"{key}/", limit=1)).entries:
        return f"it is a folder: {_folder_hint(key)}"
    if versions := await _newest_entry(client, key):
        if versions[0].renamed_to:
            return "it was renamed: " + suggest(f"dfs-core history {shell_word(versions[0].renamed_to)}", "shows it")
        if versions[0].removed:
            return "it was removed: " + suggest(f"dfs-core restore {typed}", "restores it")
        return "it is a file: " + suggest(f"dfs-core stat {typed}", "shows it")
    if removals := (await client.page_keys(f"{key}/", removed=True)).entries:
        if all(entry.renamed_to for entry in removals):
            example = await describe_move(client, key, removals[0].key, removals[0].renamed_to)
            return f"its files were moved; for example, {example}"
        return "it was removed: " + suggest(f"dfs-core restore -r {typed}", "restores it")
    if await asyncio.to_thread(Path(key).is_dir):
        return f"it is a local directory: {_local_directory_hint(key)}"
    if await asyncio.to_thread(Path(key).exists):
        return "it is a local file: " + suggest(f"dfs-core store {typed}", "stores it")
    return pattern_problem(key)


async def describe_move(client: Client, folder: str, old: str, new: str) -> str:
    """Say that the file `old`, below `folder`, was moved to `new`, and what has happened to it there since."""
    moved, newest = f"{old} was moved to {new}", await _newest_entry(client, new)
    if not newest or newest[0].renamed_from:
        return moved
    if not newest[0].removed:
        return f"{moved}, and changed or replaced there; " + suggest(
            command_line(["history"], new), "lists its versions"
        )
    target = new.removesuffix(old.removeprefix(folder))
    command = command_line(["restore"] if target == new else ["restore", "-r"], target)
    return f"{moved}, and deleted there; " + suggest(command, "restores it")


def _local_directory_hint(name: str) -> str:
    context = click.get_current_context(silent=True)
    folder = context.params.get("folder") if context else None
    if isinstance(folder, Path) and folder != Path(name):  # the FOLDER argument of 'sync' or 'check'
        return "give the local directory first, and then the key"
    return suggest(f"dfs-core store -r {shell_word(name)}", "stores it")


async def report_no_keys(client: Client, prefix: str, at: datetime | None = None) -> None:
    """Report on standard error that no key begins with `prefix`, and add the likely reason if there is one.

    `at` is the point in time that was listed, or None for the present.
    """
    name = prefix.removesuffix("/")
    if at is not None:
        why = slash_error(name) or pattern_problem(name)
        say(f"no key began with {prefix!r} at that time" + (f": {why}" if why else ""))
        return
    say(f"no key begins with {prefix!r}{await _reason(client, name)}")


async def report_no_file_or_folder(client: Client, key: str) -> None:
    """Report on standard error that no file or folder is called `key`, and add the likely reason if there is one."""
    say(f"there is no file or folder {key!r}{await _reason(client, key.removesuffix('/'))}")


async def _reason(client: Client, name: str) -> str:
    why = slash_error(name) or (await _advice(client, name) if name else "")
    return f": {why}" if why else ""


def pattern_problem(key: str) -> str:
    """Return a hint that wildcards are not expanded, or "" if `key` contains neither '*' nor '?'."""
    if "*" in key or "?" in key:
        return "'*' and '?' are ordinary characters in a key; use 'dfs-core find' to search for a part of a key"
    return ""


def empty_at_time_error(prefix: str) -> NotFound:
    """Return the error for a folder that had no files at the requested point in time."""
    return NotFound(f"{prefix or 'the cluster'} was empty at that time, or its history has expired")


async def _newest_entry(client: Client, key: str) -> list[KeyEntry]:
    """Return the newest history entry of `key` (a version or a removal) in a list, or [] if it has no history."""
    try:
        return (await client.page_history(key, limit=1, follow=True)).entries
    except KeyNotFound:
        return []


def refuse_folders(*keys: str) -> None:
    """Raise UsageError if a key ends with a slash and so names a folder. Shell completion appends such slashes."""
    for key in keys:
        if key.endswith("/") and key.strip("/"):
            raise click.UsageError(f"{key} names a folder: {_folder_hint(key.rstrip('/'))}")


def _folder_hint(key: str) -> str:
    """Return a hint for a user who passed a folder where a file is expected: add -r, or list the folder."""
    return (
        "add -r to include everything in it"
        if _command_has_recursive_option()
        else suggest(f"dfs-core ls {shell_word(key)}/", "lists it")
    )


def _command_has_recursive_option() -> bool:
    context = click.get_current_context(silent=True)
    return context is not None and any("-r" in option.opts for option in context.command.params)


async def warn_if_expired(client: Client, at: datetime | None) -> None:
    """Warn that files may be missing if `at` is older than the history that the cluster keeps in full."""
    if at is not None and at < (since := await client.kept_since()):
        say(
            f"files may be missing: history is only complete since {format_wall(int(since.timestamp() * 1000))}"
            " (see the settings history_ms and removed_ms)"
        )
