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


def full_help(context: click.Context) -> str:
    """Return the help of a command with all its options and subcommands, also if its `--help` is shortened."""
    formatter = context.make_formatter()
    click.Command.format_help(context.command, context, formatter)
    return formatter.getvalue().rstrip("\n")


def _complete(context: click.Context, param: click.Parameter, typed: str) -> list[CompletionItem[str]]:
    described = _described(context, context.params.get("words") or ())
    return described.command.shell_complete(described, typed)


@click.command("help")
@click.argument("words", metavar="[COMMAND]...", nargs=-1, shell_complete=_complete)
@click.option("--all", "-a", "everything", is_flag=True, help="List all commands.")
@click.pass_context
def help_command(context: click.Context, words: tuple[str, ...], everything: bool) -> None:
    """List the everyday commands, or describe COMMAND."""
    described = _described(context, words)
    out(full_help(described) if everything else described.get_help())


@click.command()
def version() -> None:
    """Print the version of dfs."""
    out(f"dfs-core {dfs_core.__version__}")
