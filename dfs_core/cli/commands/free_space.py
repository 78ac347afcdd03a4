"""`dfs-core free`: show the space accounts, and reclaim space now instead of waiting for data to expire."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click
from msgspec.structs import replace

from dfs_core.cli.options import json_option, with_node, yes_option
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.terminal import confirm_with_yes, out, say
from dfs_core.client.operations.purged_name_settings import notes_after_free, paths_at_stake
from dfs_core.client.texts.change_preview_text import FREEABLE, HARMLESS
from dfs_core.client.texts.space_text import (
    available,
    categories_in,
    count_text,
    folders_to_free,
    free_command,
    freed_lines,
    freed_text,
    freed_warnings,
    notes,
    scope_text,
    size_text,
    total_text,
)
from dfs_core.errors import Refused
from dfs_core.model.members.member import require_permission
from dfs_core.model.space.space_account import HISTORY_KINDS, check_kinds_of_folder
from dfs_core.util.format import escaped, format_size
from dfs_core.util.sudo import with_sudo

if TYPE_CHECKING:
    from dfs_core.client import Client, FreeableFound, SpaceAccount

NODES_PER_TABLE = 5


@click.command()
@click.argument("kinds", nargs=-1, metavar="[WHAT]...", type=click.Choice([*FREEABLE, "all"]))
@click.option("--folder", metavar="FOLDER", help="Only the removed files and old versions in this folder.")
@yes_option
@json_option
@with_node
async def free(client: Client, kinds: tuple[str, ...], folder: str | None, yes: bool, as_json: bool) -> int:
    """Show what uses the disk space, and reclaim some now.

    Shows how each node uses its space. Then shows what can be deleted, how much space that frees and what you lose by
    it, and deletes it after confirmation. SIZE is for one copy, and ON DISK for all nodes together, except what
    a vault's deletion hold keeps.

    WHAT is 'deleted' (all that is left of purged files and failed uploads, dead bytes in packs, and unused database
    pages), 'unfinished' (abandoned uploads), 'copies' (surplus copies), 'removed' (removed files), 'versions' (older
    versions) or 'all'. The default is deleted, unfinished and copies, which loses no file and no version. All of this
    is also freed automatically when it expires (see 'dfs-core settings').

    It also lists the folders that hold the most removed files and old versions. 'dfs-core free removed --folder FOLDER'
    frees one of them, and all others keep their history. Without WHAT, --folder only shows that folder.
    """
    if folder is not None:
        check_kinds_of_folder([kind for kind in kinds if kind != "all"])
    found = await with_wait_notice(client, client.space(folder=folder, progress=say))
    chosen = HARMLESS if not kinds else tuple(FREEABLE) if "all" in kinds else kinds
    to_free = [each for each in available(found) if each.kind in chosen]
    if found.paused and yes:
        raise Refused("held", found.paused)
    if as_json and not (yes and to_free):
        out_json(found)
        return 0
    if not as_json:
        _show(found, chosen)
    if not to_free:
        if not available(found) and not found.paused:
            out(f"nothing can be deleted now {scope_text(found)}" if folder else "nothing can be deleted now")
        return 0
    require_permission(client.permission, "manage")
    size = freed_text(to_free)
    names = " and ".join(f"'{each.kind}'" for each in to_free)
    described = f"about to free {size} in the {'category' if len(to_free) == 1 else 'categories'} {names}"
    if any(each.kind in HISTORY_KINDS for each in to_free):
        described += f", {scope_text(found)}"
    if not confirm_with_yes([described], yes=yes, otherwise="nothing was deleted"):
        return 1
    freed_kinds = [each.kind for each in to_free]
    at_stake = await paths_at_stake(client, freed_kinds, found.folder)
    freed = await client.free(freed_kinds, folder=folder, as_of=found.as_of, report=False, progress=say)
    if as_json:
        out_json(replace(found, unerased=freed.unerased))
    else:
        for line in freed_lines(to_free, freed):
            out(line)
        for warning in await freed_warnings(client, to_free, freed):
            say(str(warning))
    for note in await notes_after_free(client, at_stake):
        say(note)
    return 0


def _show_accounts(accounts: Sequence[SpaceAccount]) -> None:
    """Print one column for each node, in as many tables as needed."""
    for start in range(0, len(accounts), NODES_PER_TABLE):
        some = accounts[start : start + NODES_PER_TABLE]
        rows = [(label, *(size_text(each, category) for each in some)) for category, label in categories_in(accounts)]
        rows += [
            ("total", *(total_text(each) for each in some)),
            ("free for chunks", *(_size(each.free) for each in some)),
            ("reserved by uploads", *(_size(each.reservations) for each in some)),
            ("reserve for deleting", *(_size(each.reserve) for each in some)),
        ]
        out_table(("SPACE", *(each.name for each in some)), rows, right=frozenset(range(1, len(some) + 1)))
        out("")


def _size(size: int) -> str:
    return format_size(size) if size >= 0 else "?"


def _show(found: FreeableFound, chosen: tuple[str, ...]) -> None:
    _show_accounts(found.accounts)
    for note in notes(found):
        out(note)
    rows = [
        (each.kind, count_text(each), format_size(each.bytes), _size(each.disk_bytes), FREEABLE[each.kind][1])
        for each in available(found)
    ]
    if rows and found.folder:
        out(f"{scope_text(found)}:")
    if rows:
        out_table(("WHAT", "NUMBER", "SIZE", "ON DISK", "WHAT YOU LOSE"), rows, right=frozenset((1, 2, 3)))
    _show_folders(found, [kind for kind in HISTORY_KINDS if kind in chosen] or HISTORY_KINDS)
    if others := [each.kind for each in available(found) if each.kind not in chosen]:
        advice = with_sudo(f"to delete these {scope_text(found)}, run: {escaped(free_command(others, found.folder))}")
        out(f"not selected: {' and '.join(others)}; {advice}")


def _show_folders(found: FreeableFound, kinds: Sequence[str]) -> None:
    """Print the folders that hold data of `kinds`, and the narrowest command that frees much of it."""
    folders = folders_to_free(found, kinds)
    if not folders:
        return
    rows = [
        (each.folder, *(format_size(each.sizes[kind]) if kind in each.sizes else "-" for kind in HISTORY_KINDS))
        for each in folders
    ]
    out("")
    out_table(("FOLDER", "REMOVED", "VERSIONS"), rows, right=frozenset((1, 2)))
    first = folders[0]
    largest = max(kinds, key=lambda kind: first.sizes.get(kind, 0))
    out(with_sudo(f"to free one folder and spare the others, run: {escaped(free_command([largest], first.folder))}"))
