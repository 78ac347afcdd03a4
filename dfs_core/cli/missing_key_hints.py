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
from dfs_core.model.members.folder_limit import ELSEWHERE, FolderLimit
from dfs_core.util.format import command_line, format_wall, shell_word, suggest

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client import KeyEntry

_COMMANDS_WITH_PATTERNS = ("ls", "retrieve", "cat", "rm", "du")
_COMMANDS_WITH_NEW_KEYS = ("store", "mkdir", "sync", "copies", "import")


async def with_advice(client: Client, error: KeyNotFound) -> DfsError:
    """Return `error` with a hint added, if there is a likely reason why the key was not found.

    The name may be that of a folder, a removed key, or a local file that was never stored. For a path outside the
    folders of a limited operator, the result is the refusal.
    """
    if error.noun != "key" or error.key.startswith("b3:") or error.stale:
        return error
    name = error.key.rstrip("/")
    try:
        if client.is_limited and not (limit := FolderLimit((await client.status()).limited_to)).overlaps(name):
            return limit.path_refusal(name)
        advice = await _why_missing(client, name)
    except DfsError:
        return error
    return KeyNotFound(error.key, advice) if advice else error


def _with_plain_keys() -> str:
    """Return the running command without 'dfs:', './' and the like in its keys, or "" if it has none of them."""
    if not is_top_level_command():
        return ""
    arguments = typed_arguments()
    typed_words = [text for _, text in arguments]
    plain_words = [plain_key(text) if _takes_keys(param) else text for param, text in arguments]
    if plain_words == typed_words:
        return ""
    first_param, _ = arguments[0]
    if plain_words == [""] and not first_param.required:
        return retyped()  # the top folder needs no argument
    if any(not word or ".." in word.split("/") for word in plain_words):
        return ""  # that would be no key either
    return retyped(*plain_words)


def _takes_keys(param: click.Argument) -> bool:
    return getattr(param.type, "completed", "") == "keys"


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
    if command in ("mv", "cp"):
        return text != typed[-1]
    return command not in _COMMANDS_WITH_NEW_KEYS


async def note_synced_path(client: Client, error: NotFound) -> None:
    """Add a note to `error` if an argument of the running command is a path in a synced folder."""
    if isinstance(error, VersionNotFound | ChunkNotFound):  # the key itself was found
        return
    hint = await synced_path_hint(client)
    if hint and hint not in (error.advice, *getattr(error, "__notes__", ())):
        error.add_note(hint)


async def _advice(client: Client, key: str) -> str:
    """Return what `key` is or was instead of a stored file, with a command for it, or "" if nothing is known."""
    quoted_key = shell_word(key)
    if await is_folder(client, key):
        return f"it is a folder: {_folder_hint(key)}"
    newest = await _newest_entry(client, key)
    if newest is not None:
        if newest.renamed_to == ELSEWHERE:
            return "it was moved out of your folders"
        if newest.renamed_to:
            return "it was renamed: " + suggest(f"dfs-core history {shell_word(newest.renamed_to)}", "shows it")
        if newest.removed:
            return "it was removed: " + suggest(f"dfs-core restore {quoted_key}", "restores it")
        return "it is a file: " + suggest(f"dfs-core stat {quoted_key}", "shows it")
    removals = (await client.page_keys(f"{key}/", removed=True)).entries
    if removals:
        if all(entry.renamed_to for entry in removals):
            example = await describe_move(client, key, removals[0].key, removals[0].renamed_to)
            return f"its files were moved; for example, {example}"
        return "it was removed: " + suggest(f"dfs-core restore -r {quoted_key}", "restores it")
    if await asyncio.to_thread(Path(key).is_dir):
        return f"it is a local directory: {_local_directory_hint(key)}"
    if await asyncio.to_thread(Path(key).exists):
        return "it is a local file: " + suggest(f"dfs-core put {quoted_key}", "stores it")
    return _pattern_hint(key)


async def describe_move(client: Client, folder: str, old: str, new: str) -> str:
    """Say that the file `old`, below `folder`, was moved to `new`, and what has happened to it there since."""
    moved = f"{old} was moved to {new}"
    newest = None if new == ELSEWHERE else await _newest_entry(client, new)
    if newest is None or newest.renamed_from:
        return moved
    if not newest.removed:
        hint = suggest(command_line(["history"], new), "lists its versions")
        return f"{moved}, and changed or replaced there; {hint}"
    new_folder = new.removesuffix(old.removeprefix(folder))
    was_moved_with_folder = new_folder != new  # it has kept its path within the folder
    command = command_line(["restore", "-r"], new_folder) if was_moved_with_folder else command_line(["restore"], new)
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
    if at is None:
        verb = "matches" if has_wildcards(name) else "begins with"
        reason = await _why_missing(client, name)
        say(_with_reason(f"no key {verb} {prefix!r}", reason))
    else:
        verb = "matched" if has_wildcards(name) else "began with"
        reason = await _hint_if_path(client, name)
        say(_with_reason(f"no key {verb} {prefix!r} at that time", reason))


async def report_no_file_or_folder(client: Client, key: str) -> None:
    """Report on standard error that no file or folder is called `key`, and add the likely reason if there is one."""
    reason = await _why_missing(client, key.removesuffix("/"))
    say(_with_reason(f"there is no file or folder {key!r}", reason))


def _with_reason(statement: str, reason: str) -> str:
    return f"{statement}: {reason}" if reason else statement


async def _why_missing(client: Client, name: str) -> str:
    """Return the likely reason why `name` does not exist now, or ""."""
    if hint := await _hint_if_path(client, name):
        return hint
    return await _advice(client, name) if name else ""


async def _hint_if_path(client: Client, name: str) -> str:
    """Return a hint if `name` is a path and not a key, or "". Unlike `_advice`, it also holds for a past time."""
    return await synced_path_hint(client, name) or _other_notation(name)


def _pattern_hint(key: str) -> str:
    """Return a hint for a key with wildcards, unless the running command has expanded them."""
    if "*" not in key and "?" not in key:
        return ""
    context = click.get_current_context(silent=True)
    if context and context.command.name in _COMMANDS_WITH_PATTERNS:
        return ""
    return "'*' and '?' are ordinary characters here; " + suggest(command_line(["ls"], key), "lists the matching keys")


async def no_match_error(client: Client, pattern: str, at: datetime | None) -> NotFound:
    """Return the error for a pattern that matches no file."""
    if folders := await outermost_matches(client, pattern, at, folders=True):
        return NotFound(f"{pattern!r} matches only folders: {_folder_hint(folders[0].key.rstrip('/'))}")
    reason = _other_notation(pattern.rstrip("/"))
    return NotFound(_with_reason(f"no key matches {pattern!r}", reason))


async def note_skipped_folders(client: Client, pattern: str, at: datetime | None) -> None:
    """Report the folders that match `pattern`, which a command without -r leaves out. '**' reaches their files."""
    if "**" in pattern:
        return
    folders = [item.key async for item in matching(client, pattern, at) if not item.entry]
    if not folders:
        return
    note = f"skipped the folder {folders[0]}"
    if len(folders) > 1:
        note += f" and {len(folders) - 1:,} more"
    if _command_has_recursive_option():
        note += "; -r includes folders"
    say(note)


async def _newest_entry(client: Client, key: str) -> KeyEntry | None:
    """Return the newest history entry of `key` (a version or a removal), or None if it has no history."""
    try:
        page = await client.page_history(key, limit=1, follow=True)
    except KeyNotFound:
        return None
    return page.entries[0] if page.entries else None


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
    if at is None:
        return
    complete_since = await client.kept_since()
    if at < complete_since:
        since_ms = int(complete_since.timestamp() * 1000)
        say(
            f"files may be missing: history is only complete since {format_wall(since_ms)}"
            " (see the settings history_ms and removed_ms)"
        )
