"""Hints that tell the user why a key was not found.

The name may be that of a folder, a local file or a path in a synced folder, the key may have been removed, or its
history may have expired.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.command_hints import is_top_level_command, plain_key, retyped, typed_arguments, with_commands
from dfs_core.cli.key_lookup import has_existed, is_folder, outermost_matches
from dfs_core.cli.key_patterns import has_wildcards, matching
from dfs_core.cli.keys_in_synced_folders import synced_path_hint
from dfs_core.cli.terminal import say
from dfs_core.client.api.client import Client
from dfs_core.errors import ChunkNotFound, DfsError, InvalidInput, KeyNotFound, NotFound, VersionNotFound
from dfs_core.model.ids import slash_error
from dfs_core.util.format import command_line, format_wall, shell_word, suggest

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client import KeyEntry

_COMMANDS_WITH_PATTERNS = ("ls", "retrieve", "cat", "rm", "du")
_COMMANDS_WITH_NEW_KEYS = ("store", "mkdir", "sync", "copies", "import")


async def with_advice(client: Client, error: KeyNotFound) -> KeyNotFound:
    """Return `error` with a hint added, if there is a likely reason why the key was not found.

    The name may be that of a folder, a removed key, or a local file that was never stored.
    """
    if error.noun != "key" or error.key.startswith("b3:") or error.stale:
        return error
    name = error.key.rstrip("/")
    try:
        advice = await _why_missing(client, name)
    except DfsError:
        return error
    return KeyNotFound(error.key, advice) if advice else error


def _with_plain_keys() -> str:
    """Return the running command without 'dfs:', './' and the like in its keys, or "" if it has none of them."""
    typed = typed_arguments() if is_top_level_command() else []
    words = [plain_key(text) if getattr(param.type, "completed", "") == "keys" else text for param, text in typed]
    is_changed = words != [text for _, text in typed]
    if is_changed and words == [""] and not typed[0][0].required:
        return retyped()
    return retyped(*words) if is_changed and all(word and ".." not in word.split("/") for word in words) else ""


def _other_notation(name: str) -> str:
    """Return a hint if `name` is written like a path of another program, or "" if it is a plain key."""
    if name and plain_key(name) == name:
        return slash_error(name)
    if command := _with_plain_keys():
        return f"a key has no prefix such as '/', './' or 'dfs:': {suggest(command, 'omits it')}"
    return slash_error(name) if name else ""


async def with_right_key(client: Client, error: InvalidInput) -> InvalidInput:
    """Return an error about a key such as '/a' with the command that has the right key, or any other error as it is.

    No key is suggested that the command would not find.
    """
    if not error.invalid_key:
        return error
    typed = [text for _, text in typed_arguments()] if is_top_level_command() else []
    invalid = next((text for text in typed if error.invalid_key in (text, text.rstrip("/"))), None)
    if invalid is not None:
        if hint := await synced_path_hint(client, invalid):
            return InvalidInput(f"not a key: {invalid!r}; {hint}")
        with suppress(DfsError):
            if _must_exist(invalid, typed) and not await has_existed(client, plain_key(invalid)):
                return InvalidInput(f"{error.problem}; {suggest('dfs-core ls', 'lists the keys')}")
    command = _with_plain_keys()
    return with_commands(error, {"use the plain key": command}) if command else error


def _must_exist(text: str, typed: list[str]) -> bool:
    """Return whether the argument `text` names something stored, and not a destination."""
    command = click.get_current_context().command.name
    return text != typed[-1] if command in ("mv", "cp") else command not in _COMMANDS_WITH_NEW_KEYS


async def note_synced_path(client: Client, error: NotFound) -> None:
    """Add a note to `error` if an argument of the running command is a path in a synced folder."""
    if isinstance(error, VersionNotFound | ChunkNotFound):  # the key itself was found
        return
    hint = await synced_path_hint(client)
    if hint and hint not in (error.advice, *getattr(error, "__notes__", ())):
        error.add_note(hint)


async def _advice(client: Client, key: str) -> str:
    typed = shell_word(key)
    if await is_folder(client, key):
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
        return "it is a local file: " + suggest(f"dfs-core put {typed}", "stores it")
    return _pattern_hint(key)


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
    return suggest(f"dfs-core put -r {shell_word(name)}", "stores it")


async def report_no_keys(client: Client, prefix: str, at: datetime | None = None) -> None:
    """Report on standard error that no key begins with `prefix`, and add the likely reason if there is one.

    `at` is the point in time that was listed, or None for the present.
    """
    name = prefix.removesuffix("/")
    if at is not None:
        why = await synced_path_hint(client, name) or _other_notation(name)
        say(
            f"no key {'matched' if has_wildcards(name) else 'began with'} {prefix!r} at that time"
            + (f": {why}" if why else "")
        )
        return
    say(f"no key {'matches' if has_wildcards(name) else 'begins with'} {prefix!r}{await _reason(client, name)}")


async def report_no_file_or_folder(client: Client, key: str) -> None:
    """Report on standard error that no file or folder is called `key`, and add the likely reason if there is one."""
    say(f"there is no file or folder {key!r}{await _reason(client, key.removesuffix('/'))}")


async def _reason(client: Client, name: str) -> str:
    why = await _why_missing(client, name)
    return f": {why}" if why else ""


async def _why_missing(client: Client, name: str) -> str:
    hint = await synced_path_hint(client, name) or _other_notation(name)
    return hint or (await _advice(client, name) if name else "")


def _pattern_hint(key: str) -> str:
    """Return a hint for a key with wildcards, unless the running command has expanded them."""
    context = click.get_current_context(silent=True)
    if not {"*", "?"}.intersection(key) or (context and context.command.name in _COMMANDS_WITH_PATTERNS):
        return ""
    return "'*' and '?' are ordinary characters here; " + suggest(command_line(["ls"], key), "lists the matching keys")


async def no_match_error(client: Client, pattern: str, at: datetime | None) -> NotFound:
    """Return the error for a pattern that matches no file."""
    if folders := await outermost_matches(client, pattern, at, folders=True):
        return NotFound(f"{pattern!r} matches only folders: {_folder_hint(folders[0].key.rstrip('/'))}")
    why = _other_notation(pattern.rstrip("/"))
    return NotFound(f"no key matches {pattern!r}" + (f": {why}" if why else ""))


async def note_skipped_folders(client: Client, pattern: str, at: datetime | None) -> None:
    """Report the folders that match `pattern`, which a command without -r leaves out. '**' reaches their files."""
    if "**" not in pattern and (
        folders := [item.key async for item in matching(client, pattern, at) if not item.entry]
    ):
        more = f" and {len(folders) - 1:,} more" if len(folders) > 1 else ""
        say(f"skipped the folder {folders[0]}{more}" + "; -r includes folders" * _command_has_recursive_option())


async def _newest_entry(client: Client, key: str) -> list[KeyEntry]:
    """Return the newest history entry of `key` (a version or a removal) in a list, or [] if it has no history."""
    try:
        return (await client.page_history(key, limit=1, follow=True)).entries
    except KeyNotFound:
        return []


def refuse_folders(*keys: str) -> None:
    """Raise InvalidInput if a key ends with a slash and so names a folder. Shell completion appends such slashes."""
    for key in keys:
        if key.endswith("/") and key.strip("/"):
            raise InvalidInput(f"{key} names a folder: {_folder_hint(key.rstrip('/'))}")


def _folder_hint(key: str) -> str:
    """Return a hint for a user who passed a folder where a file is expected: add -r, or list the folder."""
    if not _command_has_recursive_option():
        return suggest(command_line(["ls"], f"{key}/"), "lists it")
    if not is_top_level_command():
        return "add -r to include everything in it"
    return suggest(retyped(*(text for _, text in typed_arguments()), add=["-r"]), "includes everything in it")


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
