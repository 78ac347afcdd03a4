"""`dfs-core copies`: show and set the number of copies (the replication factor) per folder."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click
import msgspec

from dfs_core.cli.options import KEY, WholeNumber, json_option, with_node, yes_option
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.terminal import confirmed, out, say
from dfs_core.client.texts.change_preview_text import change_of_copies, disk_usage_notes, few_nodes_note, no_files_note
from dfs_core.errors import InvalidInput
from dfs_core.limits import COPIES_MAX
from dfs_core.problems.advice import ADD, with_advice
from dfs_core.util.format import command_line, format_size, suggest

if TYPE_CHECKING:
    from dfs_core.client import Client, FolderCopies


@click.command()
@click.argument("folder", required=False, default="", type=KEY)
@click.argument("number", required=False, type=WholeNumber(1, COPIES_MAX))
@click.option(
    "--default", is_flag=True, help="Make FOLDER use the number of its parent folder, or else the setting 'copies'."
)
@yes_option
@json_option
@with_node
async def copies(client: Client, folder: str, number: int | None, default: bool, yes: bool, as_json: bool) -> int:
    """Show the number of copies of each folder, or set it to N for FOLDER.

    With 2 copies, files survive the loss of one node and take less space than with 3. With 1 copy, a disk failure loses
    them, so use it only for files that you can get again. FOLDER can also be a single file.

    A file uses the number of its nearest parent folder that has one, even if the file was moved or copied there. All
    other files use the setting 'copies'. Copies of existing files are added or removed in the background.

    TARGET is the disk space that the files need with this number of copies, and ON DISK is the space that they use now.
    Both allow for compression and shared content. Files of up to 4 KiB are in the catalog of every full node, whatever
    their number of copies. 'dfs-core free' measures the disks.
    """
    if default and (number or not folder):
        raise InvalidInput("--default needs a folder and no number: 'dfs-core copies FOLDER --default'")
    if number or default:
        if effect := await with_wait_notice(client, change_of_copies(client, folder, number or 0)):
            say(effect)
        asks = bool(effect) and not yes
        if asks and not confirmed("Change it?"):
            out("not confirmed: nothing was changed")
            return 1
        await with_wait_notice(client, client.set_copies(folder, number or 0))
        found = msgspec.structs.replace(await client.copies(folder), counting=False)
        if number and (note := no_files_note(found.folders[0])):
            say(note)
        if not asks and (note := await few_nodes_note(client, number or 0)):
            say(with_advice(note, ADD()))
    else:
        found = await with_wait_notice(client, client.copies(folder))
        if folder.isdecimal() and not found.folders[0].files:
            setting = f"'dfs-core settings copies {folder}'"
            raise InvalidInput(f"name a folder before the number, or use {setting} for all files")
    if as_json:
        out_json(*found.folders)
    else:
        out_table(
            ("FOLDER", "COPIES", "STORED", "TARGET", "ON DISK"), map(_row, found.folders), right=frozenset((1, 2, 3, 4))
        )
    for note in disk_usage_notes(found):
        say(note)
    if not folder and (unused := [each.path for each in found.folders if each.chosen and not each.files]):
        say(_unused_note(unused))
    if found.counting:
        say("the number of copies changed recently; copies are still being added or removed")
    return 0


def _row(one: FolderCopies) -> tuple[str, ...]:
    sizes = (one.bytes, one.disk_bytes, one.actual_bytes)
    return one.path or "(all other files)", str(one.copies), *map(format_size, sizes)


def _unused_note(paths: list[str]) -> str:
    more = f" and {len(paths) - 1} more" if len(paths) > 1 else ""
    reset = suggest(command_line(["copies", "--default"], paths[0]), "removes it")
    return with_advice(
        f"the number of {paths[0]}{more} applies to no current file, only to removed and new ones", reset
    )
