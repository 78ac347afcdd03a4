"""`dfs-core help` and `version`: the same as the options --help and --version."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

import dfs_core
from dfs_core.cli.terminal import out

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem


def _described(context: click.Context, words: tuple[str, ...]) -> click.Context:
    """Return the context of the command that `words` name. Raises UsageError if there is no such command."""
    context = context.find_root()
    for word in words:
        if not isinstance(context.command, click.Group):
            break
        name, command, _ = context.command.resolve_command(context, [word])
        assert command is not None
        context = click.Context(command, info_name=name, parent=context)
    return context


def _complete(context: click.Context, param: click.Parameter, typed: str) -> list[CompletionItem[str]]:
    described = _described(context, context.params.get("words") or ())
    return described.command.shell_complete(described, typed)


@click.command("help")
@click.argument("words", metavar="[COMMAND]...", nargs=-1, shell_complete=_complete)
@click.pass_context
def help_command(context: click.Context, words: tuple[str, ...]) -> None:
    """List the commands, or describe COMMAND."""
    out(_described(context, words).get_help())


@click.command()
def version() -> None:
    """Print the version of dfs."""
    out(f"dfs-core {dfs_core.__version__}")
