"""`dfs-core free`: reclaim disk space now instead of waiting for data to expire."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import json_option, with_node, yes_option
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.terminal import confirm_with_yes, out, say
from dfs_core.client.change_preview_text import FREEABLE, HARMLESS
from dfs_core.util.format import counted, format_size, short_id

if TYPE_CHECKING:
    from dfs_core.client import Client, FreeableFound


@click.command()
@click.argument("kinds", nargs=-1, metavar="[WHAT]...", type=click.Choice([*FREEABLE, "all"]))
@yes_option
@json_option
@with_node
async def free(client: Client, kinds: tuple[str, ...], yes: bool, as_json: bool) -> int:
    """Reclaim disk space now.

    Shows what can be deleted, how much space that frees and what you lose by it, and then deletes it after
    confirmation. Sizes are for one copy.

    WHAT is 'deleted' (chunks of permanently deleted files), 'unfinished' (abandoned uploads), 'copies' (surplus
    copies), 'removed' (removed files), 'versions' (older versions) or 'all'. The default is deleted, unfinished and
    copies, which loses no file and no version. All of this is also freed automatically when it expires (see 'dfs-core
    settings').
    """
    found = await with_wait_notice(client, client.free())
    chosen = HARMLESS if not kinds else tuple(FREEABLE) if "all" in kinds else kinds
    to_free = [each for each in found.kinds if each.kind in chosen and each.count]
    if as_json and not yes:
        out_json(found)
        return 0
    if not as_json:
        _show(found, chosen)
    if not to_free:
        if not as_json and not any(each.count for each in found.kinds):
            out("nothing can be deleted now")
        return 0
    size = format_size(sum(each.bytes for each in to_free))
    described = [f"{' and '.join(each.kind for each in to_free)}: {size} will be freed"]
    if not confirm_with_yes(described, yes=yes):
        say("not confirmed: nothing was deleted")
        return 1
    await client.free([each.kind for each in to_free])
    if as_json:
        out_json(found)
    else:
        out(f"{size} will be freed within a minute")
    return 0


def _show(found: FreeableFound, chosen: tuple[str, ...]) -> None:
    available = [each for each in found.kinds if each.count]
    if available:
        rows = [
            (each.kind, counted(each.count, FREEABLE[each.kind][0]), format_size(each.bytes), FREEABLE[each.kind][1])
            for each in available
        ]
        out_table(("WHAT", "NUMBER", "SIZE", "WHAT YOU LOSE"), rows, right=frozenset((1, 2)))
    for vault in found.held:
        size, node = format_size(vault.bytes), short_id(vault.node)
        out(f"vault {node} holds {size} of deleted chunks; to free them, run 'dfs-core held --release' on its machine")
    if others := [each.kind for each in available if each.kind not in chosen]:
        out(f"not selected: {' and '.join(others)}; to delete these, run 'dfs-core free {' '.join(others)}'")
