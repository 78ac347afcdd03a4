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


Folders = Mapping[Path, _Shown]  # what each mount of dfs shows, by mount point


class _Word(str):
    """A word of the command line, which can be told from an equal one by its identity.

    click's parser returns the same objects. So in `put a a`, `id` shows which of the two words is the key.
    """

    __slots__ = ()


# By the `id` of a word: the key that a mount shows at that path, or None if it is unknown.
_KeysByWord = Mapping[int, str | None]


class _Place(NamedTuple):
    """Where a path lies in a mount."""

    mount_point: Path
    names: tuple[str, ...]  # the parts of the path below the mount point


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
    folders = _mounted_folders()
    if not folders:
        return
    inside = is_lost or _place(".", folders) is not None  # whether the working directory is in a mount
    ctx.meta[IN_MOUNT] = inside
    paths = [word for word in keys if _is_path_in_mount(word, folders, inside=inside)]
    shown_keys = {id(word): _key_at(word, folders) for word in paths}
    ambiguous = paths
    # A word is harmless if it means the same as a path and as a key, except after the sources of `put`, which would
    # take it for one more source.
    if not sources:
        ambiguous = [word for word in paths if not _is_same(word, shown_keys[id(word)])]
    if not ambiguous:
        if inside and _lacks_destination(keys, sources, folders):
            _refuse_missing_destination(typed, sources[0], folders)
        return
    is_upload = words[0] in ("put", "store")  # its key is a destination, and so cannot mean an old version
    if not is_upload:
        for word in ambiguous:
            if _is_past(word, folders):
                raise _old_version_error(word, inside=inside)
    for word in ambiguous:
        _refuse_substitute(word, shown_keys[id(word)] or "", inside=inside)
    commands = _commands_by_meaning(words, ambiguous, shown_keys, marked=inside or bool(sources), inside=inside)
    if sources and _place(sources[0], folders):
        as_source = shell_line(["dfs-core", words[0], "--prefix", "/", *words[1:]])
        commands[f"store {ambiguous[0]} too, at the top of the cluster"] = as_source
    problem = "can be read in two ways in this mount" if len(commands) > 1 else "is a path in a mount, not a key"
    raise with_commands(InvalidInput(f"{ambiguous[0]} {problem}; nothing was done"), commands)


def _commands_by_meaning(
    words: Sequence[str], ambiguous: Sequence[str], shown_keys: _KeysByWord, *, marked: bool, inside: bool
) -> dict[str, str]:
    """Return the commands that read the `ambiguous` words as paths in the mount, and as keys, where that can be."""
    commands = {}
    if None not in shown_keys.values():
        commands["use what the mount shows there"] = _command_with_keys(words, shown_keys, marked=marked)
    can_be_keys = not any(word.startswith("/") or ".." in word.split("/") for word in ambiguous)
    if inside and can_be_keys:
        literal_keys = {id(word): plain_key(word) for word in ambiguous}
        from_top = _command_with_keys(words, literal_keys, marked=marked)
        if from_top not in commands.values():
            commands["start at the top of the cluster"] = from_top
    return commands


def _command_with_keys(words: Sequence[str], keys: _KeysByWord, *, marked: bool) -> str:
    """Return the command line `words`, in which each word that has a key in `keys` is replaced by it."""
    new_words = []
    for word in words:
        key = keys.get(id(word))
        new_words.append(word if key is None else _spelled(key, marked))
    return shell_line(["dfs-core", *new_words])


def _check_lost_mount(keys: Sequence[str], sources: Sequence[str]) -> bool:
    """Return whether the working directory is in a mount whose folder is unknown, as after `unmount --lazy`.

    The shell may still show files there. Raises InvalidInput if a key is relative, or `put` has no destination.
    """
    from dfs_core.disk.mounts import is_in_lost_mount

    if not is_in_lost_mount():
        return False
    relative = [word for word in keys if not word.startswith("/") and _is_path_in_mount(word, {}, inside=True)]
    if relative or _lacks_destination(keys, sources, {}):
        subject = relative[0] if relative else "the destination"
        error = InvalidInput(
            "the working directory was in a mount, but has been unmounted or removed, so"
            f" {subject} is ambiguous; nothing was done"
        )
        error.add_note("leave the directory with 'cd', and write the whole key, as in dfs:FOLDER/NAME")
        raise error
    return True


def _lacks_destination(keys: Sequence[str], sources: Sequence[str], folders: Folders) -> bool:
    """Return whether the command is a `put` whose arguments are all sources."""
    if not sources:
        return False
    return not keys or _is_outside_source(keys[0], folders)


def _is_outside_source(word: str, folders: Folders) -> bool:
    """Return whether the last argument of `put` is an existing local path outside the mounts."""
    is_path = word.startswith("/") and bool(word.strip("/"))
    return is_path and _place(word, folders) is None and os.path.lexists(word)


def _refuse_missing_destination(typed: Sequence[str], source: str, folders: Folders) -> None:
    """Raise InvalidInput for a `put` without a destination, unless the working directory shows the cluster's top."""
    working_folder = _key_at(".", folders)
    if working_folder == "" or source == "-":
        return
    if _is_past(source, folders):
        raise _old_version_error(source, inside=True)
    prefixes = {f"store into {working_folder}": f"dfs:{working_folder}"} if working_folder else {}
    prefixes["store at the top of the cluster"] = "/"
    options_end = typed.index("--") if "--" in typed else len(typed)
    commands = {
        purpose: shell_line(["dfs-core", *typed[:options_end], "--prefix", prefix, *typed[options_end:]])
        for purpose, prefix in prefixes.items()
    }
    raise with_commands(InvalidInput("in this mount, the command needs a destination; nothing was stored"), commands)


def _refuse_substitute(path: str, key: str, *, inside: bool) -> None:
    """Raise InvalidInput if `key`, which `path` spells, seems to have a substitute name.

    A mount shows a substitute in place of a name that a local file cannot have. Only the cluster knows the real one.
    """
    from dfs_core.sync.name_mapping import looks_like_substitute

    if looks_like_substitute(key):
        folder = key.partition("~")[0].rpartition("/")[0]
        listing = ["dfs-core", "ls", "-R"]
        if folder:
            listing.append(_spelled(f"{folder}/", inside))
        error = InvalidInput(f"{path} may be the mount's substitute for another name; nothing was done")
        raise with_commands(error, {"list the real keys": shell_line(listing)})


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
    words: list[str] = []
    for word in typed:
        parts = word.split("=", 1) if word.startswith(_KEY_OPTIONS) else [word]
        words += map(_Word, parts)
    return words


def key_words(ctx: click.Context, words: Sequence[str]) -> tuple[list[str], list[str]]:
    """Return those of `words` that may name keys, and the sources of `put` if no option names its destination."""
    command = ctx.command
    rest = list(words)
    while isinstance(command, click.Group):
        if not rest:
            return [], []
        name = rest.pop(0)
        subcommand = command.get_command(ctx, name)
        if subcommand is None:
            return [], []
        command = subcommand
        ctx = click.Context(command, ctx, name)
    try:
        values = command.make_parser(ctx).parse_args(rest)[0]
    except click.UsageError:  # click reports it later
        return [], []

    def typed_for(parameter: str | None) -> list[str]:
        value = values.get(parameter or "")
        items = value if isinstance(value, list | tuple) else [value]
        return [item for item in items if isinstance(item, _Word)]

    if values.get("help") is True or command.name == "find":  # its argument is any part of a key
        return [], []
    if command.name == "retrieve":
        names = typed_for("names")
        if len(names) > 1 and not typed_for("output"):
            return names[:-1], []  # the last one is the local destination
        return names, []
    keys = []
    for param in command.params:
        if getattr(param.type, "completed", "") == "keys":
            keys += typed_for(param.name)
    if command.name == "store" and not keys:
        paths = typed_for("paths")
        if len(paths) > 1:
            return paths[-1:], paths[:-1]  # the last one may be the destination
        return [], paths
    return keys, []


def _mounted_folders() -> Folders:
    from dfs_core.disk.mounts import dfs_mounts, mounted_folder, shows_past  # only commands with keys need it

    return {mount.path: _Shown(mounted_folder(mount), shows_past(mount)) for mount in dfs_mounts()}


def _is_path_in_mount(word: str, folders: Folders, *, inside: bool) -> bool:
    """Return whether `word` may be a path in a mount. Outside one, a valid key keeps the meaning it has in scripts."""
    if not word or word.startswith("b3:") or is_marked_remote(word):
        return False
    if inside and not word.startswith("/"):
        return True
    return word.startswith(("/", "./", "../")) and _place(word, folders) is not None


def _place(text: str, folders: Folders) -> _Place | None:
    """Return where the path `text` lies in a mount, or None if it is in none. Follows only symlinks outside mounts."""
    try:
        path = Path(os.path.abspath(text))  # noqa: PTH100 - `resolve` would ask the mount
        for _ in range(_SYMLINKS_MAX):
            for above in (*reversed(path.parents), path):
                if above in folders:
                    return _Place(above, path.relative_to(above).parts)
                if above.is_symlink():
                    target = above.parent / above.readlink()
                    path = Path(os.path.normpath(target / path.relative_to(above)))
                    break  # start again with the new path
            else:
                return None
    except (OSError, ValueError):  # such as a working directory that was deleted
        pass
    return None


def _is_past(word: str, folders: Folders) -> bool:
    """Return whether the path `word` is in a mount made with --at, or in a directory of `.history`."""
    place = _place(word, folders)
    if place is None:
        return False
    if folders[place.mount_point].is_past:
        return True
    return any(_HISTORY.fullmatch(name) and _is_in_history(below) for name, below in pairwise(place.names))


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
    if place is None:
        return None
    folder = folders[place.mount_point].folder
    if folder is None or _is_past(word, folders):
        return None
    parts = [folder, *map(key_part, place.names)]
    key = "/".join(part for part in parts if part)
    is_spelled_as_folder = word.rpartition("/")[2] in ("", ".", "..")
    return f"{key}/" if key and is_spelled_as_folder else key


def _is_same(word: str, key: str | None) -> bool:
    """Return whether `word` means the same as a key and as a path, as it does at the top of the cluster."""
    from dfs_core.client.filename_key_mapping import key_part

    literal_key = "/".join(map(key_part, plain_key(word).split("/")))
    return key == literal_key and not word.startswith("/")


def _spelled(key: str, marked: bool) -> str:
    """Return `key` as an argument. With `marked`, it gets 'dfs:', so that it cannot be taken for a path."""
    if marked or key.startswith("-"):
        return f"dfs:{key}"
    return key or "/"
