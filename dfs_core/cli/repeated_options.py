"""Find the options that are given twice with different values, for all commands at once.

click silently keeps the last value. `util/repeated_values.py` decides between a warning and a refusal.
"""

from __future__ import annotations

import copy
from collections.abc import Sequence
from typing import Any

import click

from dfs_core.cli.terminal import say
from dfs_core.errors import InvalidInput
from dfs_core.util.repeated_values import check_override


def check_repeated_options(ctx: click.Context, words: Sequence[str]) -> None:
    """Warn if `words`, the arguments of `ctx.command`, give two values to an option that takes one.

    Raises UsageError if the last value must not win. The options of a group and of its subcommand count as one if they
    have the same name. Every other mistake is left to click, and no callback runs.
    """
    given: dict[str, tuple[click.Option, list[Any]]] = {}  # by the name that the user sees
    path: list[str] = []
    while True:
        found, rest = _parse(ctx, words)
        for option, values in found:
            name = "/".join(max(names, key=len) for names in (option.opts, option.secondary_opts) if names)
            given[name] = option, [*(given[name][1] if name in given else ()), *values]
        group = ctx.command
        command = group.get_command(ctx, rest[0]) if rest and isinstance(group, click.Group) else None
        if command is None:
            break
        path.append(command.name or "")  # not the typed word, which may be an alias
        ctx, words = click.Context(command, ctx, rest[0], **command.context_settings), rest[1:]

    warnings: list[str] = []
    for name, (option, values) in given.items():
        different = [value for value in values if value != values[-1]]
        if not different or (last := _meaning(ctx, option, values[-1])) is None:
            continue
        ignored = [each for value in different if (each := _meaning(ctx, option, value)) != last]
        try:
            warnings += {check_override(" ".join(path), name, each, last, given) for each in ignored}
        except InvalidInput as error:
            raise click.UsageError(str(error), ctx) from None
    for warning in warnings:
        say(warning)


def _parse(ctx: click.Context, words: Sequence[str]) -> tuple[list[tuple[click.Option, list[Any]]], list[str]]:
    """Return each single-valued option in `words` with all its values, and the words that are left."""
    params = [copy.copy(param) for param in ctx.command.params if isinstance(param, click.Option)]
    single = [option for option in params if not (option.multiple or option.count)]
    for option in single:
        option.multiple = True
    try:
        values, rest, _ = click.Command(None, params=[*params]).make_parser(ctx).parse_args(list(words))
    except click.UsageError:
        return [], []
    return [(option, values[option.name]) for option in single if option.name in values], rest


def _meaning(ctx: click.Context, option: click.Option, value: Any) -> Any:
    """Return the parsed value, which is the same for `60s` and `1m`. Returns None if the value is invalid."""
    if not isinstance(value, str) or isinstance(option.type, click.File):  # parsing would open the file
        return value
    try:
        return option.type(value, option, ctx)
    except click.BadParameter:
        return None
