"""`dfs-core dismiss`: hide suggestions for the whole cluster or list them, and end the steps after an emergency."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click
import msgspec

from dfs_core.cli.options import json_option, with_node
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.terminal import out, printable, say
from dfs_core.errors import InvalidInput
from dfs_core.problems.problem import SUGGESTION

if TYPE_CHECKING:
    from dfs_core.client import Client


class SuggestionEntry(msgspec.Struct, frozen=True):
    """A line of `dismiss --json`."""

    kind: str
    dismissed: bool
    summary: str = ""


@click.command()
@click.argument("kinds", metavar="[KIND]...", nargs=-1)
@click.option("--undo", is_flag=True, help="Show these kinds of suggestion again.")
@json_option
@with_node
async def dismiss(client: Client, kinds: tuple[str, ...], undo: bool, as_json: bool) -> None:
    """Hide suggestions that you have decided against, such as no_vault.

    This applies to 'status', 'doctor' and the dashboard on all full nodes.

    Of the errors and warnings, only the steps after a theft or a recovery can be dismissed: once you have taken them,
    or to skip them. This ends them until the next emergency. The KIND 'theft' ends all steps after a theft.

    Without KIND, list the suggestions of 'status' and the dismissed ones.
    """
    if undo and not kinds:
        raise InvalidInput("--undo needs a KIND: 'dfs-core dismiss' lists them")
    if not kinds:
        await _list(client, as_json)
        return
    await client.dismiss_suggestion(*kinds, undo=undo)
    for kind in dict.fromkeys(kinds):
        if as_json:
            out_json(SuggestionEntry(kind, dismissed=not undo))
        else:
            out(f"{kind} is shown whenever it applies" if undo else f"{kind} is dismissed")


async def _list(client: Client, as_json: bool) -> None:
    current = [each for each in (await client.status()).problems if each.severity == SUGGESTION]
    entries = [SuggestionEntry(each.kind, dismissed=False, summary=each.summary) for each in current]
    entries += [SuggestionEntry(kind, dismissed=True) for kind in await client.dismissed_suggestions()]
    if as_json:
        for entry in entries:
            out_json(entry)
    elif entries:
        rows = [(each.kind, "(dismissed)" if each.dismissed else printable(each.summary)) for each in entries]
        out_table(("KIND", "SUGGESTION"), rows)
    else:
        say("there are no suggestions, and none is dismissed")
