"""Build the command that a user should run instead of the one that was typed.

A printed command must run as it stands, so it keeps the user's options, above all those that select the node.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, TypeVar

import click

from dfs_core.util.format import shell_line

TYPED_WORDS = "dfs_core.words"  # key in click's `Context.meta` for the words that follow the command's name

IN_MOUNT = "dfs_core.in_mount"  # key in `Context.meta`: whether the working directory is in a mount of dfs

IGNORED = "ignored"  # the name of an option whose several flags all have no effect

_REMOTE_MARKS = ("dfs://", "dfs:", "s3://")  # what rclone, scp and S3 clients put before a remote path

Error = TypeVar("Error", bound=Exception)


def with_commands(error: Error, commands: Mapping[str, str]) -> Error:
    """Add `commands`, by their purpose ("" for a mere guess), to `error`. `run_command` prints each on its own line."""
    for purpose, command in commands.items():
        error.add_note(f"to {purpose}: {command}" if purpose else f"did you mean: {command}")
    return error


def advise_stale_download(error: Exception, *arguments: str, is_folder: bool, options: Sequence[str] = ()) -> None:
    """Add the `get` command that works without a majority, because it replaces no file, to the error of a download."""
    if is_folder:  # numbering would duplicate every file
        policy, purpose = "skip", "download only the missing files (all, into an empty directory) without a majority"
    else:
        policy, purpose = "number", "download as NAME-2 without a majority"
    with_commands(error, {purpose: retyped(*arguments, command="get", add=(*options, "--if-exists", policy))})


def is_marked_remote(text: str) -> bool:
    """Return whether `text` begins with 'dfs:' or 's3://', and so cannot mean a local path."""
    return text.startswith(_REMOTE_MARKS)


def plain_key(text: str) -> str:
    """Return `text` without what other programs add to a path: 'dfs:', 's3://', a leading '/', and './'.

    A trailing slash is kept. The top folder is "".
    """
    mark = next((mark for mark in _REMOTE_MARKS if text.startswith(mark)), "")
    key = "/".join(part for part in text.removeprefix(mark).split("/") if part not in ("", "."))
    return f"{key}/" if key and text.endswith(("/", "/.")) else key


def retyped(*arguments: str, command: str = "", add: Sequence[str] = (), drop: Collection[str] = ()) -> str:
    """Return the running command with other `arguments`, ready to be pasted into a shell.

    `add` are more options with their values, and `drop` names options to leave out. With `command`, that command takes
    the place of the running one, and gets the options that both have.
    """
    context = click.get_current_context()
    root = context.find_root()
    assert isinstance(root.command, click.Group)
    target = root.command.get_command(root, command) if command else context.command
    assert target is not None
    known = {name for param in target.params for name in (*param.opts, *param.secondary_opts)}.difference(drop, add)
    options = [word for option in _typed_options(context) if option[0] in known for word in option]
    names = [command] if command else _command_names(context)
    if any(argument.startswith("-") and argument != "-" for argument in arguments):
        return shell_line(["dfs-core", *names, *add, *options, "--", *arguments])
    return shell_line(["dfs-core", *names, *arguments, *add, *options])


def typed_arguments() -> list[tuple[click.Argument, str]]:
    """Return the arguments of the running command as they were typed, each with its parameter."""
    context = click.get_current_context()
    values = _typed_values(context)
    return [
        (param, text)
        for param in context.command.params
        if isinstance(param, click.Argument)
        for text in _texts(values.get(param.name or ""))
    ]


def is_top_level_command() -> bool:
    """Return whether a command of `dfs-core` itself is running, and not one of a group such as `access`."""
    context = click.get_current_context(silent=True)
    return context is not None and context.parent is context.find_root() and TYPED_WORDS in context.meta


def _command_names(context: click.Context) -> list[str]:
    """Return the words that name the command of `context`, such as "access" and "create"."""
    return [*_command_names(context.parent), context.info_name or ""] if context.parent else []


def _typed_values(context: click.Context) -> dict[str, Any]:
    words = context.meta[TYPED_WORDS][len(_command_names(context)) - 1 :]
    return context.command.make_parser(context).parse_args(list(words))[0]


def _typed_options(context: click.Context) -> Iterable[tuple[str, ...]]:
    values = _typed_values(context)
    for param in context.command.params:
        if isinstance(param, click.Option) and param.name in values and param.name != IGNORED:
            flag = param.secondary_opts[0] if param.secondary_opts and not values[param.name] else param.opts[0]
            yield from [(flag,)] if param.is_flag else [(flag, text) for text in _texts(values[param.name])]


def _texts(value: object) -> list[str]:
    return [value] if isinstance(value, str) else list(value) if isinstance(value, list | tuple) else []
