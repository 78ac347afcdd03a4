"""Recognise arguments of `mv`, `cp`, `put`, `sync` and `mount` that were probably meant as in other programs.

`mv` and `cp` work within the cluster. A command line that fails anyway gets the command that works. One that is valid
keeps its meaning in a script; on a terminal it does nothing, and the command for each meaning is shown. The
destinations '-' and 'dfs:' are refused in scripts too, unless a key has that name.

An argument is *marked* if it begins with 'dfs:' or 's3://', as a remote path does in rclone, scp and S3 clients. The
option -T, which the suggested commands often have, makes `mv` and `cp` take their arguments literally.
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
    key = old.rstrip("/")
    path = file_name(old)
    is_local = is_on_disk(path)
    is_invalid = bool(slash_error(key) or slash_error(new.removesuffix("/")))
    is_marked = is_marked_remote(old) or is_marked_remote(new)
    needs_lookup = is_local or is_invalid or is_marked or is_interactive() or old.endswith("/")
    if not needs_lookup:
        return
    is_file = not old.endswith("/") and await file_entry(client, key) is not None
    is_stored = is_file or (bool(key) and await is_folder(client, key))
    if is_invalid or not is_stored:  # the command would fail anyway
        transfer = across([path], file_name(new), recursive=recursive)
        if not transfer and is_local and not is_stored:
            transfer = upload_words([path], new)
        if transfer:
            raise await _local_side_error(client, old, new, transfer, move=move, is_invalid=is_invalid)
        return
    if not is_file and not recursive:
        raise _folder_error(old, new)
    other_meanings = await _other_meanings(client, old, new, move=move, is_file=is_file)
    if not other_meanings:
        return
    if is_interactive():
        raise await _ambiguity_error(client, old, new, other_meanings, move=move)
    if is_local and not move:
        say(f"this copies the stored {old}, not the local one")
    if await _creates_marked_name(client, new):
        say(f"the prefix of {new} becomes part of the key")


async def _ambiguity_error(
    client: Client, old: str, new: str, other_meanings: dict[str, str], *, move: bool
) -> InvalidInput:
    """Return the error that offers `other_meanings`, and the literal one unless that would create a marked name."""
    commands = dict(other_meanings)
    if not await _creates_marked_name(client, new):
        commands[f"{_verb(move=move)} the key {old} to the key {new}"] = retyped(old, new, add=["-T"])
    problem = "this can be read in two ways" if len(commands) > 1 else f"{new}: write the key without a prefix"
    return with_commands(InvalidInput(f"{problem}; nothing was changed"), commands)


def _verb(*, move: bool) -> str:
    return "move" if move else "copy"


async def _refuse_stream_or_top(client: Client, old: str, new: str, *, move: bool) -> None:
    """Raise InvalidInput or NotFound if an argument means a standard stream, or a stored `old` goes to 'dfs:'."""
    if old == STREAM and not await _is_stored(client, old):
        raise _standard_input_error(new)
    is_top = is_marked_remote(new) and not plain_key(new)
    if new != STREAM and not is_top:
        return
    if not is_interactive() and await _is_stored(client, new):
        return  # a script may mean the key of that name
    key = (await meant_key(client, old)).rstrip("/")
    is_stored = await _is_stored(client, key)
    verb = _verb(move=move)
    commands = {}
    if is_top:
        if not is_stored:
            return  # `check_arguments` shows how to store a local file
        path = file_name(old)
        if is_on_disk(path):
            commands[f"store the local {old}"] = _transfer_command(upload_words([path], new))
        if "/" in key:
            commands[f"{verb} it into the top folder"] = retyped(key, key.rpartition("/")[2], add=["-T"])
    elif await file_entry(client, key):
        commands["print the file"] = retyped(key, command="cat")
    if is_stored and not slash_error(new):
        commands[f"{verb} it to a key named {new}"] = retyped(key, new, add=["-T"])
    meaning = "the top folder" if is_top else "standard output"
    raise with_commands(InvalidInput(f"{new} usually means {meaning}, not a key; nothing was changed"), commands)


def _standard_input_error(new: str) -> NotFound:
    """Return the error for the source '-'. It offers `put` if `new` can be the key of a file."""
    key = plain_key(new)
    commands = {}
    if key not in ("", STREAM) and not key.endswith("/"):
        commands["store standard input"] = retyped(STREAM, command="put", add=("--key", key), drop=["-r"])
    return with_commands(NotFound("no such key: '-'"), commands)


async def _is_stored(client: Client, key: str) -> bool:
    return bool(key) and (await file_entry(client, key) is not None or await is_folder(client, key))


async def _creates_marked_name(client: Client, key: str) -> bool:
    """Return whether storing `key` would add a name like 'dfs:photos' to the top folder."""
    top = key.partition("/")[0]
    return is_marked_remote(key) and not await _is_stored(client, top)


async def refuse_marked_destination(client: Client, paths: Sequence[str], key: str, prefix: str) -> None:
    """Raise InvalidInput on a terminal if --key or --prefix would create a name like 'dfs:photos'."""
    destination = key or prefix
    if not is_interactive() or not await _creates_marked_name(client, destination):
        return
    plain = plain_key(destination)
    option = ("--key", plain) if key and plain else ("--prefix", plain or "/")
    commands = {"leave out the prefix": retyped(*paths, add=option, drop=["--key"])}
    raise with_commands(InvalidInput(f"{destination}: write the key without a prefix; nothing was stored"), commands)


async def refuse_marked_folder(client: Client, key: str) -> None:
    """Raise InvalidInput if syncing would create a folder named like 'dfs:photos' or '-'. An existing one passes."""
    if key == STREAM and not await is_folder(client, key):
        raise InvalidInput("a folder cannot be synced with a standard stream; for a folder named '-', write '-- -/'")
    if is_marked_remote(key) and not await is_folder(client, key):
        plain = plain_key(key).rstrip("/")
        commands = {}
        if plain and is_top_level_command():
            _, directory = typed_arguments()[0]
            commands[f"sync with {plain}/"] = retyped(directory, plain)
        raise with_commands(InvalidInput(f"{key}: write the folder without a prefix; nothing was changed"), commands)


def refuse_remote_directory(add: Sequence[str] = ()) -> None:
    """Raise InvalidInput if the first argument, a local directory, is '-' or like 'dfs:photos', and does not exist.

    The suggested command has the arguments in the other order, and the options `add`.
    """
    first, *others = (text for _, text in typed_arguments())
    if first == STREAM and not is_on_disk(first):
        raise InvalidInput("'-' is not a directory; for a directory of that name, write './-'")
    if is_marked_remote(first) and not is_on_disk(first):
        commands = {}
        if others and not is_marked_remote(others[0]):
            commands[""] = retyped(others[0], plain_key(first), add=add)
        error = InvalidInput(f"the local directory comes first, not {first}; nothing was changed")
        raise with_commands(error, commands)


def _transfer_command(transfer: list[str]) -> str:
    """Return a command of `across` or `upload_words` with the user's options for the node."""
    name, *arguments = transfer
    options = []
    if arguments[0] == "-r":
        options = ["-r"]
        arguments = arguments[1:]
    elif name == "put":  # it ends with --key or --prefix, and that option's value
        options = arguments[-2:]
        arguments = arguments[:-2]
    return retyped(*arguments, command=name, add=options, drop=["-r"])


async def _local_side_error(
    client: Client, old: str, new: str, transfer: list[str], *, move: bool, is_invalid: bool
) -> DfsError:
    """Return the error for an argument that is a local path. `transfer` has the words of the `put` or `get` for it.

    `is_invalid` is true if an argument cannot be a key at all.
    """
    error_type = InvalidInput if is_invalid else NotFound
    if transfer[0] == "put":
        local_path = old
        commands = {"store a local file": _transfer_command(transfer)}
    else:
        local_path = new
        commands = {"retrieve a stored file": _transfer_command(transfer)}
    if is_invalid and await _works_with_plain_keys(client, old, new):
        commands["stay within the cluster"] = retyped(plain_key(old), plain_key(new))
    error = error_type(f"this command works within the cluster, but {local_path} is a local path")
    with_commands(error, commands)
    if hint := await synced_path_hint(client, old):
        if move or slash_error(new.removesuffix("/")):  # only `cp PATH KEY` may be meant as an upload
            return error_type(Explanation(f"{old} is not a key", hint, "; "))
        error.add_note(hint)
    return error


async def _works_with_plain_keys(client: Client, old: str, new: str) -> bool:
    """Return whether the arguments name a stored file and a new key, once '/', './' or 'dfs:' is taken off."""
    if not plain_key(old) or not await file_entry(client, plain_key(old)):
        return False
    return plain_key(new) not in ("", STREAM) and ".." not in f"{old}/{new}".split("/")


def _folder_error(old: str, new: str) -> DfsError:
    if is_marked_remote(new) and not is_marked_remote(old):
        new = plain_key(new)
    target = new.rstrip("/")
    commands = {
        f"name it {target}": retyped(old, target, add=["-r"]),
        f"put it into {target}/": retyped(old, f"{target}/", add=["-r"]),
    }
    error_type = InvalidInput if old.endswith("/") else NotFound
    return with_commands(error_type(f"{old} is a folder, and needs -r"), commands)


async def _other_meanings(client: Client, old: str, new: str, *, move: bool, is_file: bool) -> dict[str, str]:
    """Return the commands for what a valid command line would mean to another program."""
    commands = {}
    path = file_name(old)
    is_into_folder = is_file and await _is_folder_without_slash(client, new)
    if is_into_folder:
        commands[f"put it into the folder {new}/"] = retyped(old, f"{new}/", add=["-T"])
    if is_on_disk(path) and await _may_mean_upload(client, old, new, move=move, is_file=is_file):
        destination = f"{new}/" if is_into_folder else new
        commands[f"store the local {old}"] = _transfer_command(upload_words([path], destination))
    target = plain_key(new)
    if target and is_marked_remote(new) and not is_marked_remote(old):
        if is_file and await is_folder(client, target):
            target = f"{target.rstrip('/')}/"
        options = ["-T"] if is_on_disk(path) else []
        commands[f"{_verb(move=move)} the stored {old}"] = retyped(old, target, add=options)
    return commands


async def _is_folder_without_slash(client: Client, key: str) -> bool:
    """Return whether `key` is spelled like a file, but only a folder has that name."""
    return not key.endswith("/") and await is_folder(client, key) and not await file_entry(client, key)


async def _may_mean_upload(client: Client, old: str, new: str, *, move: bool, is_file: bool) -> bool:
    """Return whether the user may mean the local `old`, which exists both on the disk and in the cluster."""
    if is_marked_remote(new):
        return True
    if move:
        return False
    return not is_file or await _differs(client, old)  # for equal files, both meanings have the same result


async def _differs(client: Client, key: str) -> bool:
    """Return whether the local file with the name `key` differs from the stored one in size or modification time."""
    entry = await file_entry(client, key)
    try:
        local = os.stat(file_name(key))  # noqa: PTH116
    except OSError:
        return False
    return entry is None or (entry.size, entry.mtime_ns) != (local.st_size, local.st_mtime_ns)
