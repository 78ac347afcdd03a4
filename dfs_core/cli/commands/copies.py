"""`dfs-core copies`: how many copies the files of a folder have."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click
import msgspec

from dfs_core.cli.options import KEY, WholeNumber, json_option, with_node, yes_option
from dfs_core.cli.output import STALE, out_json, out_table
from dfs_core.cli.progress import decision_of
from dfs_core.cli.terminal import confirmed, out, say
from dfs_core.client.summary_text import change_of_copies
from dfs_core.errors import InvalidInput
from dfs_core.limits import COPIES_MAX
from dfs_core.util.format import format_size

if TYPE_CHECKING:
    from dfs_core.client import Client, FolderCopies


@click.command()
@click.argument("folder", required=False, default="", type=KEY)
@click.argument("number", required=False, type=WholeNumber(1, COPIES_MAX))
@click.option("--default", is_flag=True, help="Take the number back: that of the folder above counts, or the setting.")
@yes_option
@json_option
@with_node
async def copies(client: Client, folder: str, number: int | None, default: bool, yes: bool, as_json: bool) -> int:
    """Show how many copies files have, or give a folder a NUMBER of its own.

    Files with 2 copies survive the loss of one node and take less space than with 3. With 1, they are lost with a disk:
    for what can be had again. FOLDER can also be a single file. The nearest folder counts, also for what is moved or
    copied into it, and the setting 'copies' for all other files. Files that are stored already get more copies or fewer
    in the background.
    """
    if default and (number or not folder):
        raise InvalidInput("--default takes the number of a folder back: 'dfs-core copies FOLDER --default'")
    found = await decision_of(client, client.copies(folder))
    if folder and (number or default):
        effect = "" if yes else await change_of_copies(client, folder, number or 0)
        if effect and not confirmed(f"{effect} Change it?"):
            out("not confirmed: nothing was changed")
            return 1
        await decision_of(client, client.set_copies(found.folders[0].path, number or 0))
        found = msgspec.structs.replace(await client.copies(folder), counting=False)
    elif folder.isdecimal() and not found.folders[0].files:
        raise InvalidInput(f"for all files, use 'dfs-core settings copies {folder}', for a folder name it first")
    if found.stale:
        say(STALE)
    if as_json:
        out_json(*found.folders)
    else:
        out_table(("FOLDER", "COPIES", "STORED", "ON DISK"), map(_row, found.folders), right=frozenset((1, 2, 3)))
    if found.counting:
        say("a number was changed a moment ago: copies are still being made or deleted for it")
    return 0


def _row(one: FolderCopies) -> tuple[str, str, str, str]:
    return one.path or "(all else)", str(one.copies), format_size(one.bytes), format_size(one.disk_bytes)
