"""`dfs-core free`: make room now."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import json_option, with_node, yes_option
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.progress import decision_of
from dfs_core.cli.terminal import confirm_with_yes, out
from dfs_core.client.summary_text import FREEABLE, HARMLESS
from dfs_core.util.format import counted, format_size, short_id

if TYPE_CHECKING:
    from dfs_core.client import Client, FreeableFound


@click.command()
@click.argument("kinds", nargs=-1, metavar="[WHAT]...", type=click.Choice([*FREEABLE, "all"]))
@yes_option
@json_option
@with_node
async def free(client: Client, kinds: tuple[str, ...], yes: bool, as_json: bool) -> int:
    """Make room now: show what can be deleted, how much that brings and what it costs, and delete it after a question.

    WHAT is deleted, unfinished, copies, removed, versions or all. Without it, what loses no file and no earlier state:
    deleted, unfinished and copies. All of it becomes free by itself later, in its time ('dfs-core settings'). Sizes are
    those of one copy.
    """
    found = await decision_of(client, client.free())
    chosen = HARMLESS if not kinds else tuple(FREEABLE) if "all" in kinds else kinds
    brings = [each for each in found.kinds if each.kind in chosen and each.count]
    if as_json and not yes:
        out_json(found)
        return 0
    if not as_json:
        _show(found, chosen)
    if not brings:
        if not as_json and not any(each.count for each in found.kinds):
            out("nothing can be deleted now")
        return 0
    size = format_size(sum(each.bytes for each in brings))
    described = [f"{' and '.join(each.kind for each in brings)}: {size} become free"]
    if not confirm_with_yes(described, yes=yes):
        return 1
    await client.free([each.kind for each in brings])
    if as_json:
        out_json(found)
    else:
        out(f"{size} become free within a minute")
    return 0


def _show(found: FreeableFound, chosen: tuple[str, ...]) -> None:
    there = [each for each in found.kinds if each.count]
    if there:
        rows = [
            (each.kind, counted(each.count, FREEABLE[each.kind][0]), format_size(each.bytes), FREEABLE[each.kind][1])
            for each in there
        ]
        out_table(("WHAT", "NUMBER", "SIZE", "LOST WITH IT"), rows, right=frozenset((1, 2)))
    for vault in found.held:
        size, node = format_size(vault.bytes), short_id(vault.node)
        out(f"{node} holds {size} that were ordered away; on its own machine: 'dfs-core held --release'")
    if others := [each.kind for each in there if each.kind not in chosen]:
        out(f"this deletes {' and '.join(others)} only if you name them: 'dfs-core free {' '.join(others)}'")
