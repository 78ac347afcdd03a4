"""Recognise arguments of `mv`, `cp`, `put`, `sync` and `mount` that were probably meant as in other programs.

`mv` and `cp` work within the cluster. A command line that fails anyway gets the command that works. One that is valid
keeps its meaning in a script; on a terminal it does nothing, and the command for each meaning is shown. The
destinations '-' and 'dfs:' are refused in scripts too, unless a key has that name.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import TYPE_CHECKING

from dfs_core.cli.command_hints import (
    is_marked_remote,
    is_top_level_command,
    plain_key,
    retyped,
    typed_arguments,
    with_commands,
)
from dfs_core.cli.habit_copies import across, upload_words
from dfs_core.cli.key_lookup import file_entry, is_folder, meant_key
from dfs_core.cli.keys_in_synced_folders import synced_path_hint
from dfs_core.cli.terminal import is_interactive, say
from dfs_core.cli.transfer_arguments import STREAM, is_on_disk
from dfs_core.client.filename_key_mapping import file_name
from dfs_core.errors import DfsError, InvalidInput, NotFound
from dfs_core.model.ids import slash_error
from dfs_core.problems.advice import Explanation

if TYPE_CHECKING:
    from dfs_core.client import Client


async def check_arguments(client: Client, old: str, new: str, *, move: bool, recursive: bool) -> None:
    """Raise InvalidInput or NotFound, with the commands to run instead, if `old` and `new` may be misread."""
    await _refuse_stream_or_top(client, old, new, move=move)
    key, path = old.rstrip("/"), file_name(old)
    is_local = is_on_disk(path)
    is_invalid = bool(slash_error(key) or slash_error(new.removesuffix("/")))
    is_marked = is_marked_remote(old) or is_marked_remote(new)
    if not (is_local or is_invalid or is_marked or is_interactive() or old.endswith("/")):
        return
    is_file = not old.endswith("/") and await file_entry(client, key) is not None
    is_stored = is_file or (bool(key) and await is_folder(client, key))
    if is_invalid or not is_stored:
        words = across([path], file_name(new), recursive=recursive)
        words = words or (upload_words([path], new) if is_local and not is_stored else [])
        if words:
            is_key = is_invalid and bool(plain_key(old) and await file_entry(client, plain_key(old)))
            error = _local_side_error(old, new, words, is_invalid=is_invalid, is_key=is_key)
            if hint := await synced_path_hint(client, old):
                if move or slash_error(new.removesuffix("/")):  # only `cp PATH KEY` may be meant as an upload
                    raise (InvalidInput if is_invalid else NotFound)(Explanation(f"{old} is not a key", hint, "; "))
                error.add_note(hint)
            raise error
    elif not is_file and not recursive:
        raise _folder_error(old, new)
    elif others := await _other_meanings(client, old, new, move=move, is_file=is_file):
        if is_interactive():
            literal = {f"{'move' if move else 'copy'} the key {old} to the key {new}": retyped(old, new, add=["-T"])}
            commands = others if await _creates_marked_name(client, new) else others | literal
            problem = "this can be read in two ways" if len(commands) > 1 else f"{new}: write the key without a prefix"
            raise with_commands(InvalidInput(f"{problem}; nothing was changed"), commands)
        if is_local and not move:
            say(f"this copies the stored {old}, not the local one")
        if await _creates_marked_name(client, new):
            say(f"the prefix of {new} becomes part of the key")


async def _refuse_stream_or_top(client: Client, old: str, new: str, *, move: bool) -> None:
    """Raise InvalidInput or NotFound if an argument means a standard stream, or a stored `old` goes to 'dfs:'."""
    if old == STREAM and not await _is_stored(client, old):
        key = plain_key(new)
        is_name = key not in ("", STREAM) and not key.endswith("/")
        commands = {"store standard input": retyped(STREAM, command="put", add=("--key", key), drop=["-r"])}
        raise with_commands(NotFound("no such key: '-'"), commands if is_name else {})
    is_top = is_marked_remote(new) and not plain_key(new)
    if not (new == STREAM or is_top) or (not is_interactive() and await _is_stored(client, new)):
        return
    key, commands = (await meant_key(client, old)).rstrip("/"), {}
    is_stored, verb = await _is_stored(client, key), "move" if move else "copy"
    if is_top and not is_stored:
        return  # `check_arguments` shows how to store a local file
    if not is_top and await file_entry(client, key):
        commands["print the file"] = retyped(key, command="cat")
    if is_top and is_on_disk(path := file_name(old)):
        commands[f"store the local {old}"] = _command(upload_words([path], new))
    if is_top and "/" in key:
        commands[f"{verb} it into the top folder"] = retyped(key, key.rpartition("/")[2], add=["-T"])
    if is_stored and not slash_error(new):
        commands[f"{verb} it to a key named {new}"] = retyped(key, new, add=["-T"])
    meaning = "the top folder" if is_top else "standard output"
    raise with_commands(InvalidInput(f"{new} usually means {meaning}, not a key; nothing was changed"), commands)


async def _is_stored(client: Client, key: str) -> bool:
    return bool(key) and (await file_entry(client, key) is not None or await is_folder(client, key))


async def _creates_marked_name(client: Client, key: str) -> bool:
    """Return whether storing `key` would add a name like 'dfs:photos' to the top folder."""
    top = key.partition("/")[0]
    return is_marked_remote(key) and not await _is_stored(client, top)


async def refuse_marked_destination(client: Client, paths: Sequence[str], key: str, prefix: str) -> None:
    """Raise InvalidInput on a terminal if --key or --prefix would create a name like 'dfs:photos'."""
    if is_interactive() and await _creates_marked_name(client, typed := key or prefix):
        plain = plain_key(typed)
        option = ("--key", plain) if key and plain else ("--prefix", plain or "/")
        commands = {"leave out the prefix": retyped(*paths, add=option, drop=["--key"])}
        raise with_commands(InvalidInput(f"{typed}: write the key without a prefix; nothing was stored"), commands)


async def refuse_marked_folder(client: Client, key: str) -> None:
    """Raise InvalidInput if syncing would create a folder named like 'dfs:photos' or '-'. An existing one passes."""
    if key == STREAM and not await is_folder(client, key):
        raise InvalidInput("a folder cannot be synced with a standard stream; for a folder named '-', write '-- -/'")
    if is_marked_remote(key) and not await is_folder(client, key):
        plain = plain_key(key).rstrip("/")
        commands = (
            {f"sync with {plain}/": retyped(typed_arguments()[0][1], plain)} if plain and is_top_level_command() else {}
        )
        raise with_commands(InvalidInput(f"{key}: write the folder without a prefix; nothing was changed"), commands)


def refuse_remote_directory(add: Sequence[str] = ()) -> None:
    """Raise InvalidInput if the first argument, a local directory, is '-' or like 'dfs:photos', and does not exist.

    The suggested command has the arguments in the other order, and the options `add`.
    """
    first, *others = (text for _, text in typed_arguments())
    if first == STREAM and not is_on_disk(first):
        raise InvalidInput("'-' is not a directory; for a directory of that name, write './-'")
    if is_marked_remote(first) and not is_on_disk(first):
        is_local = bool(others) and not is_marked_remote(others[0])
        commands = {"": retyped(others[0], plain_key(first), add=add)} if is_local else {}
        raise with_commands(
            InvalidInput(f"the local directory comes first, not {first}; nothing was changed"), commands
        )


def _command(words: list[str]) -> str:
    """Return a command of `across` or `upload_words` with the user's options for the node."""
    name, *rest = words
    recursive = rest[0] == "-r"
    arguments, options = (rest[:-2], rest[-2:]) if name == "put" and not recursive else (rest[recursive:], [])
    return retyped(*arguments, command=name, add=[*["-r"] * recursive, *options], drop=["-r"])


def _local_side_error(old: str, new: str, words: list[str], *, is_invalid: bool, is_key: bool) -> DfsError:
    commands = {"store a local file" if words[0] == "put" else "retrieve a stored file": _command(words)}
    if is_key and plain_key(new) not in ("", "-") and ".." not in f"{old}/{new}".split("/"):
        commands["stay within the cluster"] = retyped(plain_key(old), plain_key(new))
    text = "this command works within the cluster, but " + (f"{old}" if words[0] == "put" else new) + " is a local path"
    return with_commands((InvalidInput if is_invalid else NotFound)(text), commands)


def _folder_error(old: str, new: str) -> DfsError:
    new = new if is_marked_remote(old) or not is_marked_remote(new) else plain_key(new)
    commands = {f"name it {new.rstrip('/')}": retyped(old, new.rstrip("/"), add=["-r"])}
    commands[f"put it into {new.rstrip('/')}/"] = retyped(old, f"{new.rstrip('/')}/", add=["-r"])
    return with_commands(
        (InvalidInput if old.endswith("/") else NotFound)(f"{old} is a folder, and needs -r"), commands
    )


async def _other_meanings(client: Client, old: str, new: str, *, move: bool, is_file: bool) -> dict[str, str]:
    """Return the commands for what a valid command line would mean to another program."""
    others, path = {}, file_name(old)
    is_into = is_file and not new.endswith("/") and await is_folder(client, new) and not await file_entry(client, new)
    if is_into:
        others[f"put it into the folder {new}/"] = retyped(old, f"{new}/", add=["-T"])
    if is_on_disk(path) and (is_marked_remote(new) or (not move and (not is_file or await _differs(client, old)))):
        others[f"store the local {old}"] = _command(upload_words([path], f"{new}/" if is_into else new))
    if is_marked_remote(new) and not is_marked_remote(old) and plain_key(new):
        plain = plain_key(new)
        target = f"{plain.rstrip('/')}/" if is_file and await is_folder(client, plain) else plain
        purpose = f"{'move' if move else 'copy'} the stored {old}"
        others[purpose] = retyped(old, target, add=["-T"] * is_on_disk(path))
    return others


async def _differs(client: Client, key: str) -> bool:
    """Return whether the local file with the name `key` differs from the stored one in size or modification time."""
    entry = await file_entry(client, key)
    try:
        facts = os.stat(file_name(key))  # noqa: PTH116
    except OSError:
        return False
    return entry is None or (entry.size, entry.mtime_ns) != (facts.st_size, facts.st_mtime_ns)
