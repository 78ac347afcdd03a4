"""`dfs-core rm` and `mkdir`: remove keys and folders, and create empty folders."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

import click

from dfs_core.cli.command_hints import retyped, with_commands
from dfs_core.cli.key_lookup import (
    is_folder,
    is_pattern,
    meant_key,
    outermost_matches,
    refuse_file_as_folder,
)
from dfs_core.cli.missing_key_hints import no_match_error, note_skipped_folders, refuse_folders, with_advice
from dfs_core.cli.options import KEY, node_options, recursive_option, verbose_option, with_node, yes_option
from dfs_core.cli.plan_execution import caller_of, say_failure
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import PARTIAL, NodeSelector, exit_code_of_all, with_client
from dfs_core.cli.terminal import confirm_with_yes, is_interactive, out, printable, say
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.filename_key_mapping import folder_key, is_folder_key
from dfs_core.client.operations.execution import Outcome
from dfs_core.client.operations.removal import RemovalPlan, plan_removal
from dfs_core.client.operations.warning_types import EarlierNames, SettingsEnd, VersionsKept, of_type
from dfs_core.client.tree import FOLDER_MODE
from dfs_core.errors import DfsError, InvalidInput, KeyNotFound, NotFound
from dfs_core.model.ids import check_key
from dfs_core.model.members.member import require_permission
from dfs_core.util.format import command_line, counted

if TYPE_CHECKING:
    from dfs_core.client import Client, SwapFile

_KEYS_NAMED = 5  # in a question
_SWAP_FILES_NAMED = 20


class RemoveOptions(NamedTuple):
    """The parsed options of `dfs-core rm`."""

    recursive: bool
    force: bool
    purge: bool
    verbose: bool


class Selection(NamedTuple):
    """The targets of `rm`: the keys that were typed, and the files and folders that `patterns` match."""

    named: list[str]
    patterns: list[str]
    files: list[str]
    folders: list[str]


@click.command()
@click.argument("keys", metavar="KEY|PATTERN...", nargs=-1, required=True, type=KEY)
@recursive_option("If KEY is a folder, remove everything in it.")
@click.option("-f", "--force", is_flag=True, help="Ignore keys that do not exist.")
@click.option(
    "--purge",
    is_flag=True,
    help=(
        "Also delete all old versions permanently, including those from before a rename, and deleted swap files"
        " and conflict copies. The key may already be removed."
    ),
)
@click.option("--dry-run", is_flag=True, help="Only list what would be removed; with --purge, every version.")
@verbose_option("With -r, list each key.")
@yes_option
@node_options
def rm(
    keys: tuple[str, ...],
    recursive: bool,
    force: bool,
    purge: bool,
    dry_run: bool,
    verbose: bool,
    yes: bool,
    where: NodeSelector,
) -> int:
    """Remove keys. 'dfs-core restore' can undo this while their history is kept (30 days by default).

    A PATTERN works as in 'dfs-core ls', and matches folders only with -r. The command asks first if a pattern consists
    of nothing but wildcards or is used with --purge. On a terminal, it also asks before -r with --purge.

    Example: dfs-core rm --dry-run 'Pictures/**.tmp'
    """
    if not recursive:
        refuse_folders(*keys)
    if any(key and not key.strip("/") for key in keys):
        raise InvalidInput(
            "'/' is not a key or a folder; name the folders to remove ('dfs-core ls --folders' lists them)"
        )
    options = RemoveOptions(recursive, force, purge, verbose)

    async def run(client: Client) -> int:
        with confirmed_reads():
            selection = await _select(client, keys, options)
            plan = await _plan(client, selection, options)
            if dry_run:
                return await _preview(client, plan, options)
            if len(keys) > 1 and is_interactive():
                await _refuse_missing(client, plan, options)
        _name_swap_files(plan.swap_files[:_SWAP_FILES_NAMED], len(plan.swap_files[_SWAP_FILES_NAMED:]))
        question = _question(selection, options)
        if question and not yes:
            require_permission(client.permission, "manage" if purge else "store")
            if not confirm_with_yes([question], yes=False, otherwise="nothing was removed"):
                return PARTIAL
        return await _remove(client, plan, selection, options)

    return with_client(where, run)


async def _select(client: Client, keys: Sequence[str], options: RemoveOptions) -> Selection:
    """Expand the patterns among `keys`. Raises InvalidInput for an invalid key, or NotFound if nothing matches."""
    selection = Selection([], [], [], [])
    for key in keys:
        check_key(key.rstrip("/"))
        if not await is_pattern(client, key):
            selection.named.append(key)
            continue
        items = await outermost_matches(client, key, None, folders=options.recursive)
        if not items and not options.force:
            raise await no_match_error(client, key, None)
        if not options.recursive:
            await note_skipped_folders(client, key, None)
        selection.patterns.extend([key] * bool(items))
        for item in items:
            (selection.files if item.entry else selection.folders).append(item.key)
    return selection


async def _plan(client: Client, selection: Selection, options: RemoveOptions) -> RemovalPlan:
    files, folders = ([], selection.named) if options.recursive else (selection.named, [])
    planning = plan_removal(client, [*files, *selection.files], [*folders, *selection.folders], purge=options.purge)
    return await with_wait_notice(client, planning)


async def _is_error(client: Client, missing: str, options: RemoveOptions) -> bool:
    return not options.force or (not options.recursive and await is_folder(client, missing))


async def _refuse_missing(client: Client, plan: RemovalPlan, options: RemoveOptions) -> None:
    """Raise NotFound if a typed key is missing. It may be half of a name that lacks its quotes."""
    for name in plan.missing:
        if await _is_error(client, name, options):
            raise NotFound(f"nothing was removed: {await with_advice(client, KeyNotFound(name))}")


async def _preview(client: Client, plan: RemovalPlan, options: RemoveOptions) -> int:
    files = [entry for entry in plan.entries.values() if not is_folder_key(entry.key)]
    verb = "purge" if options.purge else "remove"
    for entry in files:
        out(f"would {verb} {printable(entry.key)}")
        for name, numbers in entry.versions.items():
            listed = ", ".join(map(str, numbers))
            say(f"this deletes {'version' if len(numbers) == 1 else 'versions'} {listed}, stored as {name}")
        if entry.unlisted:
            say(f"this also deletes {counted(entry.unlisted, 'older version')}")
    _name_swap_files(plan.swap_files)
    for warning in plan.warnings:
        if isinstance(warning, VersionsKept | SettingsEnd):
            say(warning.text)
    await _name_settings(client, plan)
    errors = await _report_missing(client, plan.missing, options)
    say(f"{counted(len(files), 'key')} would be {verb}d; nothing was changed")
    return exit_code_of_all(errors)


def _name_swap_files(swap_files: Sequence[SwapFile], more: int = 0) -> None:
    for each in swap_files:
        key, document = printable(each.key), printable(each.document)
        kind = "conflict copy" if each.is_conflict_copy else "swap file"
        if each.is_current:
            command = printable(command_line(["rm", "--purge"], each.key))
            say(f"a {kind} of {document} is not deleted, and stays; to purge it too: {command}")
        elif each.only_versions:
            say(f"this also purges the text of {document} from the deleted swap file {key}")
        else:
            say(f"this also purges {key}, a deleted {kind} of {document}")
    if more:
        say(f"--dry-run names {counted(more, 'more such file')}")


def _question(selection: Selection, options: RemoveOptions) -> str:
    """Return what the user must confirm, or "" if the removal needs no confirmation."""
    is_everything = any(not pattern.strip("*?/.") for pattern in selection.patterns)
    is_final = options.purge and (selection.patterns or (options.recursive and is_interactive()))
    names = [*selection.named, *selection.folders, *selection.files]
    if not (names and (is_everything or is_final)):
        return ""
    more = f" and {len(names) - _KEYS_NAMED:,} more" if len(names) > _KEYS_NAMED else ""
    listed = ", ".join(names[:_KEYS_NAMED]) + more
    return (
        f"this deletes {listed} with all versions, and cannot be undone" if options.purge else f"this removes {listed}"
    )


async def _remove(client: Client, plan: RemovalPlan, selection: Selection, options: RemoveOptions) -> int:
    outcome = Outcome(on_failure=say_failure)
    await plan.execute(caller_of(client), outcome)
    if outcome.stopped_by is not None and not outcome.effects:
        raise outcome.stopped_by
    done = "purged" if options.purge else "removed"
    removed = [effect.key for effect in outcome.effects if not (options.recursive and is_folder_key(effect.key))]
    gone = [*plan.missing, *sorted({*outcome.missing}.intersection(selection.named))]
    errors = await _report_missing(client, gone, options)
    for key in removed if options.verbose or not options.recursive else ():
        out(f"{done} {printable(key)}")
    if options.recursive:
        empty = 0 if removed else len(outcome.effects)
        out(f"{done} {counted(empty, 'empty folder') if empty else counted(len(removed), 'key')}")
    for ended in of_type(outcome.warnings, SettingsEnd):
        say(ended.text)
    if outcome.stopped_by is not None:
        raise outcome.stopped_by
    if options.purge and outcome.warnings:
        from dfs_core.cli.purge_notes import purge_notes  # most removals do not need it

        async for note in purge_notes(client, outcome.warnings):
            say(note)
    await _name_settings(client, plan)
    return exit_code_of_all([*errors, *outcome.errors])


async def _name_settings(client: Client, plan: RemovalPlan) -> None:
    """Print the settings in which the names of a purge stay."""
    if not plan.purge:
        return
    from dfs_core.client.operations.purged_name_settings import notes_on_settings  # most removals do not need it

    earlier = [key for names in of_type(plan.warnings, EarlierNames) for key in names.keys]
    for note in await notes_on_settings(client, [*plan.folders, *plan.entries, *earlier]):
        say(note)


async def _report_missing(client: Client, keys: Sequence[str], options: RemoveOptions) -> Sequence[DfsError]:
    errors = [await with_advice(client, KeyNotFound(key)) for key in keys if await _is_error(client, key, options)]
    for error in errors:
        say(str(error))
    return errors


@click.command()
@click.argument("folders", metavar="FOLDER...", nargs=-1, required=True, type=KEY)
@click.option("-p", "--parents", "may_exist", is_flag=True, help="Do not fail if the folder exists.")
@verbose_option("List each folder that is created.")
@with_node
async def mkdir(client: Client, folders: tuple[str, ...], may_exist: bool, verbose: bool) -> None:
    """Create empty folders, and their parents.

    Other commands do not need this: a folder exists as soon as a file is stored in it.
    """
    new: dict[str, None] = {}
    with confirmed_reads():
        for typed in folders:
            folder = (await meant_key(client, typed)).rstrip("/")
            if not await is_folder(client, folder):
                check_key(folder_key(check_key(folder)))
                await refuse_file_as_folder(client, folder)
                new[folder] = None
            elif not may_exist:
                error = InvalidInput(f"the folder {folder}/ exists already; nothing was created")
                raise with_commands(error, {"create only missing folders": retyped(*folders, add=["-p"])})
    for folder in new:
        await with_wait_notice(client, client.store(folder_key(folder), b"", mode=FOLDER_MODE))
        if verbose:
            out(f"created {printable(folder)}/")
