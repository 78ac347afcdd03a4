"""Correct a command line that gives `service install` an option of `dfs-core node` without the '--' before it."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice

import click

from dfs_core.cli.command_hints import with_commands
from dfs_core.cli.commands.node import node
from dfs_core.util.format import shell_line


class PassesNodeOptions(click.Command):
    """A command that passes the options after '--' to `dfs-core node`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        words = list(args)  # the parser consumes `args`
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if error.option_name not in _value_counts(node):
                raise
            own, of_node = _split(words, _value_counts(self))
            sudo = ["sudo"] if "--system" in own else []
            command = shell_line([*sudo, *ctx.command_path.split(), *own, "--", *of_node])
            text = f"{error.option_name} is an option of the node, so it must come after '--'"
            raise with_commands(click.UsageError(text, ctx), {"": command}) from None


def _value_counts(command: click.Command) -> dict[str, int]:
    """Return the number of values that each option of `command` takes."""
    options = (param for param in command.params if isinstance(param, click.Option))
    return {name: 0 if option.is_flag else 1 for option in options for name in option.opts}


def _split(words: Sequence[str], own_options: dict[str, int]) -> tuple[list[str], list[str]]:
    """Return the words that are `own_options` or their values, and all others except '--'."""
    own, others, rest = list[str](), list[str](), iter(words)
    for word in rest:
        name, equals, _ = word.partition("=")
        if name in own_options:
            own += [word, *islice(rest, 0 if equals else own_options[name])]
        elif word != "--":
            others.append(word)
    return own, others
