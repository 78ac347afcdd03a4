"""--quiet: a command prints only its problems, and the data that it was asked for.

Progress, summaries and routine notes go through this module. Everything else is printed in any case.
"""

from __future__ import annotations

import click

from dfs_core.cli.terminal import out, say
from dfs_core.client.routine_notes import Routine

_QUIET = "dfs_core.quiet"  # key in click's `Context.meta`


def _remember(ctx: click.Context, param: click.Parameter, value: bool) -> None:
    ctx.meta[_QUIET] = value


quiet_option = click.option(
    "-q",
    "--quiet",
    is_flag=True,
    expose_value=False,
    callback=_remember,
    help="Print only problems: no progress, summary or routine notes.",
)


def is_quiet() -> bool:
    context = click.get_current_context(silent=True)
    return context is not None and bool(context.meta.get(_QUIET))


def out_routine(line: str) -> None:
    """Write a line about work that has succeeded to standard output."""
    if not is_quiet():
        out(line)


def say_routine(text: str) -> None:
    """Write a message that needs no attention to standard error."""
    if not is_quiet():
        say(text)


def say_note(text: str) -> None:
    """Write the note of a transfer to standard error."""
    if isinstance(text, Routine):
        say_routine(text)
    else:
        say(text)
