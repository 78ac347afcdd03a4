"""Refuse an option that is given twice with different values, for all commands at once.

click silently keeps the last value, so `--bucket a --bucket b` would act on `b` alone.
"""

from __future__ import annotations

import copy
from collections.abc import Sequence
from typing import Any

import click


def refuse_repeated_options(ctx: click.Context, words: Sequence[str]) -> None:
    """Raise UsageError if `words`, the arguments of `ctx.command`, give two values to an option that takes one.

    The options of a group and of its subcommand count as one if they have the same name. Every other mistake is left
    to click, and no callback runs.
    """
    earlier: dict[str, Any] = {}
    while True:
        given, rest = _parse(ctx, words)
        for option, values in given:
            for value in values:
                first = earlier.setdefault(option.name or "", value)
                if not _is_same(ctx, option, first, value):
                    raise click.UsageError(_message(ctx, option), ctx)
        group = ctx.command
        command = group.get_command(ctx, rest[0]) if rest and isinstance(group, click.Group) else None
        if command is None:
            return
        ctx, words = click.Context(command, ctx, rest[0], **command.context_settings), rest[1:]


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


def _is_same(ctx: click.Context, option: click.Option, first: Any, second: Any) -> bool:
    """Return whether two values mean the same, like `60s` and `1m`. Raises BadParameter if one is invalid."""
    if first == second or not (isinstance(first, str) and isinstance(second, str)):
        return bool(first == second)
    return bool(option.type(first, option, ctx) == option.type(second, option, ctx))


def _message(ctx: click.Context, option: click.Option) -> str:
    """Describe the conflict. The values are not quoted, since they may be secrets."""
    if not option.is_flag:
        return f"{max(option.opts, key=len)} was given twice with different values, but takes only one"
    related = [param for param in ctx.command.params if param.name == option.name]
    flags = [max(names, key=len) for param in related for names in (param.opts, param.secondary_opts) if names]
    return f"{' and '.join(flags)} cannot be used together"
