"""Refuse key arguments that may be meant as paths in a mount of dfs, for all commands at once.

A key starts at the top of the cluster. In a mount of the folder `work`, `rm notes.txt` would therefore remove another
file than the one that the shell shows. Only the mount table is read, so a dead mount cannot block a command.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import click

from dfs_core.cli.command_hints import IN_MOUNT, is_marked_remote, plain_key, with_commands
from dfs_core.errors import InvalidInput
from dfs_core.util.format import shell_line

_KEY_OPTIONS = ("--key=", "--prefix=", "--only=")
_SYMLINKS_MAX = 40
_HISTORY = re.compile(r"\.history~*")


class _Shown(NamedTuple):
    """The folder that a mount shows, and whether it shows a past state."""

    folder: str | None  # None if the mount table has only a part of its name
    is_past: bool


Folders = Mapping[Path, _Shown]  # by mount point


class _Word(str):
    """A word of the command line, which can be told from an equal one by its identity."""

    __slots__ = ()


def refuse_paths_in_mounts(ctx: click.Context, typed: Sequence[str]) -> None:
    """Raise InvalidInput, with a command for each meaning, if a key in `typed` may stand for a path in a mount.

    `typed` begins with the command's name. Sets `IN_MOUNT` if the working directory is in a mount.
    """
    words = split_words(typed)
    keys, sources = key_words(ctx, words)
    if not (keys or sources):
        return
    is_lost = _check_lost_mount(keys, sources)
    ctx.meta[IN_MOUNT] = is_lost
    if not (folders := _mounted_folders()):
        return
    inside = ctx.meta[IN_MOUNT] = is_lost or _place(".", folders) is not None
    meant = {id(word): _key_at(word, folders) for word in keys if _is_path_in_mount(word, folders, inside=inside)}
    # `put` would take a last argument that the mount shows for one more source.
    unclear = [word for word in keys if id(word) in meant and (sources or not _is_same(word, meant[id(word)]))]
    if not unclear:
        if inside and sources and (not keys or _is_outside_source(keys[0], folders)):
            _refuse_missing_destination(typed, sources[0], folders)
        return
    is_upload = words[0] in ("put", "store")  # its key is a destination, and so cannot mean an old version
    if not is_upload and (old := next((word for word in unclear if _is_past(word, folders)), None)):
        raise _old_version_error(old, inside=inside)
    for word in unclear:
        _refuse_substitute(word, meant[id(word)] or "", inside=inside)

    def command(replaced: Mapping[int, str | None], *more: str) -> str:
        marked = inside or bool(sources)
        name, *rest = (_spelled(key, marked) if (key := replaced.get(id(one))) is not None else one for one in words)
        return shell_line(["dfs-core", name, *more, *rest])

    commands = {}
    if None not in meant.values():
        commands["use what the mount shows there"] = command(meant)
    if inside and not any(word.startswith("/") or ".." in word.split("/") for word in unclear):
        from_top = command({id(word): plain_key(word) for word in unclear})
        commands |= {} if from_top in commands.values() else {"start at the top of the cluster": from_top}
    if sources and _place(sources[0], folders):
        commands[f"store {unclear[0]} too, at the top of the cluster"] = command({}, "--prefix", "/")
    problem = "can be read in two ways in this mount" if len(commands) > 1 else "is a path in a mount, not a key"
    raise with_commands(InvalidInput(f"{unclear[0]} {problem}; nothing was done"), commands)


def _check_lost_mount(keys: Sequence[str], sources: Sequence[str]) -> bool:
    """Return whether the working directory is in a mount whose folder is unknown, as after `unmount --lazy`.

    The shell may still show files there. Raises InvalidInput if a key is relative, or `put` has no destination.
    """
    from dfs_core.disk.mounts import is_in_lost_mount

    if not is_in_lost_mount():
        return False
    relative = [word for word in keys if not word.startswith("/") and _is_path_in_mount(word, {}, inside=True)]
    if relative or (sources and (not keys or _is_outside_source(keys[0], {}))):
        error = InvalidInput(
            "the working directory was in a mount, but has been unmounted or removed, so"
            f" {relative[0] if relative else 'the destination'} is ambiguous; nothing was done"
        )
        error.add_note("leave the directory with 'cd', and write the whole key, as in dfs:FOLDER/NAME")
        raise error
    return True


def _is_outside_source(word: str, folders: Folders) -> bool:
    """Return whether the last argument of `put` is an existing local path outside the mounts."""
    is_path = word.startswith("/") and bool(word.strip("/"))
    return is_path and _place(word, folders) is None and os.path.lexists(word)


def _refuse_missing_destination(typed: Sequence[str], source: str, folders: Folders) -> None:
    """Raise InvalidInput for a `put` without a destination, unless the working directory shows the cluster's top."""
    here = _key_at(".", folders)
    if here == "" or source == "-":
        return
    if _is_past(source, folders):
        raise _old_version_error(source, inside=True)
    prefixes = {f"store into {here}": f"dfs:{here}"} if here else {}
    prefixes["store at the top of the cluster"] = "/"
    end = typed.index("--") if "--" in typed else len(typed)
    commands = {
        purpose: shell_line(["dfs-core", *typed[:end], "--prefix", prefix, *typed[end:]])
        for purpose, prefix in prefixes.items()
    }
    raise with_commands(InvalidInput("in this mount, the command needs a destination; nothing was stored"), commands)


def _refuse_substitute(path: str, key: str, *, inside: bool) -> None:
    """Raise InvalidInput if `key`, which `path` spells, has a substitute name. Only the cluster knows the real one."""
    from dfs_core.client.folders.name_mapping import looks_like_substitute

    if looks_like_substitute(key):
        folder = key.partition("~")[0].rpartition("/")[0]
        listing = shell_line(["dfs-core", "ls", "-R", *[_spelled(f"{folder}/", inside)] * bool(folder)])
        error = InvalidInput(f"{path} may be the mount's substitute for another name; nothing was done")
        raise with_commands(error, {"list the real keys": listing})


def _old_version_error(path: str, *, inside: bool) -> InvalidInput:
    """Return the error for a path in the past. It offers no command to paste, since a key names the current file."""
    key = _spelled("KEY", inside)
    error = InvalidInput(f"{path} is an old version in a mount, not a key; nothing was done")
    error.add_note("the ordinary cp copies it out of the mount")
    error.add_note(f"'dfs-core put PATH --key {key}' stores it again")
    error.add_note(f"'dfs-core restore {key}' with --at TIME or --version N brings it back")
    return error


def split_words(typed: Sequence[str]) -> list[str]:
    """Return a command line as `key_words` needs it: each key is a word of its own, with its own identity."""
    return [_Word(part) for word in typed for part in (word.split("=", 1) if word.startswith(_KEY_OPTIONS) else [word])]


def key_words(ctx: click.Context, words: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return those of `words` that may name keys, and the sources of `put` if no option names its destination."""
    command, rest = ctx.command, list(words)
    while isinstance(command, click.Group):
        found = command.get_command(ctx, rest[0]) if rest else None
        if found is None:
            return [], []
        command, ctx, rest = found, click.Context(found, ctx, rest[0]), rest[1:]
    try:
        values = command.make_parser(ctx).parse_args(rest)[0]
    except click.UsageError:  # click reports it later
        return [], []

    def given(name: str | None) -> list[str]:
        value = values.get(name or "")
        return [one for one in (value if isinstance(value, list | tuple) else [value]) if isinstance(one, _Word)]

    if values.get("help") is True or command.name == "find":  # its argument is any part of a key
        return [], []
    if command.name == "retrieve":
        return (given("names") if given("output") else given("names")[:-1] or given("names")), []
    keys = [
        word for param in command.params if getattr(param.type, "completed", "") == "keys" for word in given(param.name)
    ]
    if command.name == "store" and not keys:
        paths = given("paths")
        return (paths[-1:], paths[:-1]) if len(paths) > 1 else ([], paths)
    return keys, []


def _mounted_folders() -> Folders:
    from dfs_core.disk.mounts import dfs_mounts, mounted_folder, shows_past  # only commands with keys need it

    return {mount.path: _Shown(mounted_folder(mount), shows_past(mount)) for mount in dfs_mounts()}


def _is_path_in_mount(word: str, folders: Folders, *, inside: bool) -> bool:
    """Return whether `word` may be such a path. Outside a mount, a valid key keeps the meaning it has in scripts."""
    if not word or word.startswith("b3:") or is_marked_remote(word):
        return False
    if inside and not word.startswith("/"):
        return True
    return word.startswith(("/", "./", "../")) and _place(word, folders) is not None


def _place(text: str, folders: Folders) -> tuple[Path, tuple[str, ...]] | None:
    """Return the mount point above the path `text` and the names below it, or None. Follows only symlinks outside."""
    try:
        path = Path(os.path.abspath(text))  # noqa: PTH100 - `resolve` would ask the mount
        for _ in range(_SYMLINKS_MAX):
            for above in (*reversed(path.parents), path):
                if above in folders:
                    return above, path.relative_to(above).parts
                if above.is_symlink():
                    path = Path(os.path.normpath(above.parent / above.readlink() / path.relative_to(above)))
                    break
            else:
                break
    except (OSError, ValueError):  # such as a working directory that was deleted
        pass
    return None


def _is_past(word: str, folders: Folders) -> bool:
    """Return whether the path `word` is in a mount made with --at, or in a directory of `.history`."""
    place = _place(word, folders)
    return place is not None and (
        folders[place[0]].is_past
        or any(_HISTORY.fullmatch(name) and _is_in_history(below) for name, below in pairwise(place[1]))
    )


def _is_in_history(name: str) -> bool:
    """Return whether the mount's own `.history` has this name. A stored folder may also be called `.history`."""
    from dfs_core.client import parse_moment

    try:
        return name == "versions" or bool(parse_moment(name))
    except InvalidInput:
        return False


def _key_at(word: str, folders: Folders) -> str | None:
    """Return the key whose current version a mount shows at the path `word`, or None if none is known."""
    from dfs_core.client.filename_key_mapping import key_part

    place = _place(word, folders)
    if place is None or (folder := folders[place[0]].folder) is None or _is_past(word, folders):
        return None
    key = "/".join(filter(None, (folder, *map(key_part, place[1]))))
    return f"{key}/" if key and word.rpartition("/")[2] in ("", ".", "..") else key


def _is_same(word: str, key: str | None) -> bool:
    """Return whether `word` means the same as a key and as a path, as it does at the top of the cluster."""
    from dfs_core.client.filename_key_mapping import key_part

    return key == "/".join(map(key_part, plain_key(word).split("/"))) and not word.startswith("/")


def _spelled(key: str, marked: bool) -> str:
    return f"dfs:{key}" if marked or key.startswith("-") else key or "/"
