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
    space = await with_wait_notice(client, client.space(folder=folder, progress=say))
    chosen_kinds = _chosen_kinds(kinds)
    to_free = [category for category in available(space) if category.kind in chosen_kinds]
    if space.paused and yes:
        raise Refused("held", space.paused)
    if as_json and not (yes and to_free):
        out_json(space)
        return 0
    if not as_json:
        _show(space, chosen_kinds)
    if not to_free:
        if not available(space) and not space.paused:
            out(f"nothing can be deleted now {scope_text(space)}" if folder else "nothing can be deleted now")
        return 0
    require_permission(client.permission, "manage")
    kinds_to_free = [category.kind for category in to_free]
    announcement = _announcement(space, kinds_to_free, freed_text(to_free))
    if not confirm_with_yes([announcement], yes=yes, otherwise="nothing was deleted"):
        return 1
    # Settings can name paths that are about to be purged. Those can only be found while they exist.
    paths_in_settings = await paths_at_stake(client, kinds_to_free, space.folder)
    freed = await client.free(kinds_to_free, folder=folder, as_of=space.as_of, report=False, progress=say)
    if as_json:
        out_json(replace(space, unerased=freed.unerased))
    else:
        for line in freed_lines(to_free, freed):
            out(line)
        for warning in await freed_warnings(client, to_free, freed):
            say(str(warning))
    for note in await notes_after_free(client, paths_in_settings):
        say(note)
    return 0


def _chosen_kinds(arguments: tuple[str, ...]) -> tuple[str, ...]:
    """Return the kinds of data that the arguments WHAT select."""
    if not arguments:
        return HARMLESS
    if "all" in arguments:
        return tuple(FREEABLE)
    return arguments


def _announcement(space: FreeableFound, kinds: Sequence[str], size: str) -> str:
    """Return the sentence that the user must confirm."""
    noun = "category" if len(kinds) == 1 else "categories"
    names = " and ".join(f"'{kind}'" for kind in kinds)
    text = f"about to free {size} in the {noun} {names}"
    if any(kind in HISTORY_KINDS for kind in kinds):
        text += f", {scope_text(space)}"
    return text


def _show_accounts(accounts: Sequence[SpaceAccount]) -> None:
    """Print one column for each node, in as many tables as needed."""
    for start in range(0, len(accounts), NODES_PER_TABLE):
        columns = accounts[start : start + NODES_PER_TABLE]
        rows = [
            (label, *(size_text(account, category) for account in columns))
            for category, label in categories_in(accounts)
        ]
        rows += [
            ("total", *(total_text(account) for account in columns)),
            ("free for chunks", *(_size(account.free) for account in columns)),
            ("reserved by uploads", *(_size(account.reservations) for account in columns)),
            ("reserve for deleting", *(_size(account.reserve) for account in columns)),
        ]
        out_table(("SPACE", *(account.name for account in columns)), rows, right=frozenset(range(1, len(columns) + 1)))
        out("")


def _size(size: int) -> str:
    return format_size(size) if size >= 0 else "?"


def _show(space: FreeableFound, chosen_kinds: tuple[str, ...]) -> None:
    """Print the nodes' accounts, what can be deleted, and the commands for what `chosen_kinds` leave out."""
    _show_accounts(space.accounts)
    for note in notes(space):
        out(note)
    categories = available(space)
    rows = []
    for category in categories:
        _, loss = FREEABLE[category.kind]
        sizes = (format_size(category.bytes), _size(category.disk_bytes))
        rows.append((category.kind, count_text(category), *sizes, loss))
    if rows:
        if space.folder:
            out(f"{scope_text(space)}:")
        out_table(("WHAT", "NUMBER", "SIZE", "ON DISK", "WHAT YOU LOSE"), rows, right=frozenset((1, 2, 3)))
    chosen_history_kinds = [kind for kind in HISTORY_KINDS if kind in chosen_kinds]
    _show_folders(space, chosen_history_kinds or HISTORY_KINDS)
    other_kinds = [category.kind for category in categories if category.kind not in chosen_kinds]
    if other_kinds:
        command = escaped(free_command(other_kinds, space.folder))
        advice = with_sudo(f"to delete these {scope_text(space)}, run: {command}")
        out(f"not selected: {' and '.join(other_kinds)}; {advice}")


def _show_folders(space: FreeableFound, kinds: Sequence[str]) -> None:
    """Print the folders that hold data of `kinds`, and the narrowest command that frees much of it."""
    folders = folders_to_free(space, kinds)
    if not folders:
        return
    rows = []
    for history in folders:
        sizes = [format_size(history.sizes[kind]) if kind in history.sizes else "-" for kind in HISTORY_KINDS]
        rows.append((history.folder, *sizes))
    out("")
    out_table(("FOLDER", "REMOVED", "VERSIONS"), rows, right=frozenset((1, 2)))
    first = folders[0]
    largest_kind = max(kinds, key=lambda kind: first.sizes.get(kind, 0))
    command = escaped(free_command([largest_kind], first.folder))
    out(with_sudo(f"to free one folder and spare the others, run: {command}"))
