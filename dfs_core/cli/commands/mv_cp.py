"""`dfs-core mv` and `cp`: rename or copy keys and folders within the cluster."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from typing import Any

import click

from dfs_core.advice import with_advice
from dfs_core.cli.command_hints import retyped
from dfs_core.cli.copy_arguments import check_arguments
from dfs_core.cli.key_lookup import is_folder
from dfs_core.cli.missing_key_hints import refuse_folders
from dfs_core.cli.options import KEY, WholeNumber, ignored_flag, node_options, recursive_option
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import NodeSelector, exit_code_of_all, with_client
from dfs_core.cli.terminal import out, printable, say
from dfs_core.client import Client, DfsError, FileStored, KeyEntry, NotFound, Problem, Refused
from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.connection import is_node_unreachable
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.folder_transfer import (
    copies_notices,
    move_unless_newer,
    numbers_of_copies,
    target_keys,
    transfer_folder,
    unfinished_move,
)
from dfs_core.client.paged_listing import pages
from dfs_core.client.read_scope import confirmed_reads
from dfs_core.client.unfinished_move_text import finish_advice
from dfs_core.limits import METADATA_OPS_IN_FLIGHT
from dfs_core.util.format import counted, shell_word

Transfer = Callable[[str, str], Coroutine[Any, Any, FileStored]]  # moves or copies a source key to a target key
OVERWRITTEN_NAMED = 10  # overwritten files that are listed by name; the rest are only counted

literal_option = click.option(
    "-T",
    "literal",
    is_flag=True,
    help="Treat OLD and NEW as exact keys, even if a folder or a local file has the same name.",
)
ignored_verbose = ignored_flag("-v", "--verbose", text="No effect: the result is always printed.")


@click.command()
@click.argument("old", type=KEY)
@click.argument("new", type=KEY)
@recursive_option("Rename everything below OLD/ to NEW/.")
@literal_option
@ignored_verbose
@click.option("--give-up", is_flag=True, help="With -r: forget an interrupted move; the files stay where they are.")
@node_options
def mv(old: str, new: str, recursive: bool, literal: bool, give_up: bool, where: NodeSelector) -> int:
    """Rename the key OLD to NEW atomically: readers never see both keys or neither.

    If NEW ends with '/', OLD is moved into that folder under its own name. With -r, each file below OLD/ is renamed
    separately. After an interruption, 'dfs-core status' mentions the move until you repeat the command. The
    repeated command does not overwrite files that were stored below NEW/ after the move began.

    A number of copies that is set for OLD, or for anything in it, moves too. A folder that already has files keeps its
    number.
    """
    if give_up and not recursive:
        raise click.UsageError("--give-up needs -r")
    if give_up:
        return with_client(where, lambda client: _give_up(client, *_names(old, new)))
    return with_client(
        where, lambda client: _transfer(client, client.move, old, new, move=True, recursive=recursive, literal=literal)
    )


@click.command()
@click.argument("old", type=KEY)
@click.argument("new", type=KEY)
@recursive_option("Copy everything below OLD/ to NEW/.")
@literal_option
@ignored_verbose
@click.option("--version", "version", type=WholeNumber(1), help="Copy this older version of OLD.")
@node_options
def cp(old: str, new: str, recursive: bool, literal: bool, version: int | None, where: NodeSelector) -> int:
    """Copy the key OLD to NEW. Both share their chunks, so this takes no space unless NEW needs more copies.

    If NEW ends with '/', OLD is copied into that folder under its own name.
    """
    if recursive and version:
        raise click.UsageError("--version is for one key, and cannot be combined with -r")

    def copy(client: Client) -> Awaitable[int]:
        def one(source: str, target: str) -> Coroutine[Any, Any, FileStored]:
            return client.copy(source, target, version or 0)

        return _transfer(client, one, old, new, move=False, recursive=recursive, literal=literal or bool(version))

    return with_client(where, copy)


def _names(old: str, new: str) -> tuple[str, str]:
    """Return the source and target keys for the command's arguments. A `new` with a trailing slash is a folder."""
    old = old.rstrip("/")
    return old, new + old.rpartition("/")[2] if new.endswith("/") else new


async def _transfer(
    client: Client, transfer: Transfer, old: str, new: str, *, move: bool, recursive: bool, literal: bool
) -> int:
    """Copy or move a key or a folder, and return the exit code."""
    if not literal:
        await check_arguments(client, old, new, move=move, recursive=recursive)
    if not recursive:
        refuse_folders(old)
    old, new = _names(old, new)
    if recursive and (keys := [*await _entries_below(client, old)]):
        stored_name = "/".join(keys[0].split("/")[: old.count("/") + 1])  # it may be in another Unicode normal form
        return await _transfer_folder(client, keys, transfer, stored_name, new, move=move)
    if recursive and move and (unfinished := await unfinished_move(client, old, new)):  # after the last file
        return await _transfer_folder(client, [], transfer, unfinished.source, unfinished.target, move=True)
    before = await with_wait_notice(client, numbers_of_copies(client))
    outcome = await with_wait_notice(client, transfer(old, new))
    out(f"{'moved' if move else 'copied'} {printable(old)} to {printable(outcome.key)}")
    with contextlib.suppress(DfsError):  # the operation succeeded, even if the queries for these hints fail
        await _say_changed_copies(client, before, {old: outcome.key}, move=move)
        for replaced in (await client.page_history(outcome.key, outcome.version, 1)).entries:
            if not replaced.removed:
                undo = _undo_advice(old, outcome.key, replaced.version, move=move)
                say(f"this replaced the existing {outcome.key}; {undo}")
        if await is_folder(client, outcome.key):
            inside = retyped(outcome.key, f"{outcome.key}/{old.rpartition('/')[2]}", command="mv", drop=("-r", "-T"))
            say(f"there is also a folder {outcome.key}/; to put the file into it: {inside}")
    return 0


def _undo_advice(old: str, new: str, replaced: int, *, move: bool) -> str:
    """Return the commands that undo a move or copy of `old` to `new`, which overwrote version `replaced` of `new`.

    A moved file must be moved back before that version is restored. Otherwise it would exist only in the history of
    `new`.
    """
    version = f"--version {replaced}"
    restore = f"{version} -- {shell_word(new)}" if new.startswith("-") else f"{shell_word(new)} {version}"
    if not move:
        return f"to restore it: dfs-core restore {restore}"
    separator = "-- " if old.startswith("-") or new.startswith("-") else ""
    return f"to undo the move: dfs-core mv {separator}{shell_word(new)} {shell_word(old)} && dfs-core restore {restore}"


async def _entries_below(client: Client, folder: str) -> dict[str, KeyEntry]:
    with confirmed_reads():
        return {entry.key: entry async for page in pages(client, f"{folder}/") for entry in page.entries}


async def _give_up(client: Client, old: str, new: str) -> int:
    move = await unfinished_move(client, old, new)
    if move is None:
        raise NotFound(f"no move of {old}/ to {new}/ is unfinished; 'dfs-core status' lists the unfinished moves")
    if move.running:
        raise Refused("running", f"the move of {old}/ to {new}/ is still running on {move.started_by}; stop it first")
    await with_wait_notice(client, client.end_folder_move(move.source, move.target, give_up=True))
    out(f"gave up the move of {printable(old)}/ to {printable(new)}/; all files stay where they are")
    return 0


async def _say_changed_copies(
    client: Client, before: Mapping[str, int], keys: Mapping[str, str], *, move: bool
) -> None:
    if len(before) > 1:
        for notice in copies_notices(before, await numbers_of_copies(client), keys, move=move):
            say(notice)


def _say_overwritten(keys: Sequence[str], *, move: bool) -> None:
    for key in keys[:OVERWRITTEN_NAMED]:
        say(f"overwrote {key}")
    if keys:
        listed = f", of which the first {OVERWRITTEN_NAMED} are listed" if len(keys) > OVERWRITTEN_NAMED else ""
        say(f"overwrote {counted(len(keys), 'existing file')}{listed}; 'dfs-core history KEY' lists older versions")
    if keys and move:
        say("to get both files back, first move KEY back to its old name, then restore its older version")


async def _transfer_folder(
    client: Client, keys: Sequence[str], transfer: Transfer, old: str, new: str, *, move: bool
) -> int:
    """Copy or move `keys` from the folder `old` to the folder `new`, and return the exit code.

    `keys` is everything below `old`, listed before the first key is moved.
    """
    targets = target_keys(old, new, keys)
    existing, before = await _entries_below(client, new), await numbers_of_copies(client)
    resumed = await unfinished_move(client, old, new) if move else None
    done: dict[str, str] = {}
    errors: list[DfsError] = []

    async def one(key: str) -> None:
        try:
            if resumed and not is_folder_key(key):
                moving = move_unless_newer(client, key, targets[key], existing.get(targets[key]), resumed.started_ms)
            else:
                moving = transfer(key, targets[key])
            await with_wait_notice(client, moving)
            if not is_folder_key(key):
                done[key] = targets[key]
        except PER_FILE_ERRORS as error:
            errors.append(error)
            say(Problem(key, error).text)

    folders, has_begun = f"from {printable(old)}/ to {printable(new)}/", False
    try:
        async with transfer_folder(client, old, new, move=move):
            has_begun = True
            await run_concurrently(as_async(keys), one, METADATA_OPS_IN_FLIGHT)
    except DfsError as error:
        if not has_begun:
            raise
        errors += [] if errors and isinstance(error, Refused) else [error]
        say(str(error))
    if errors:
        progress = f"{len(done):,} of {counted(sum(not is_folder_key(key) for key in keys), 'file')}"
        problem = f"the {'move' if move else 'copy'} {folders} is not complete, after {progress}"
        is_unfinished = move and (done or resumed or any(map(is_node_unreachable, errors)))
        say(with_advice(problem, finish_advice(old, new) if is_unfinished else ""))
    else:
        out(f"{'moved' if move else 'copied'} {counted(len(done), 'file')} {folders}")
    _say_overwritten(sorted(existing.keys() & done.values()), move=move)
    if not any(map(is_node_unreachable, errors)):
        with contextlib.suppress(DfsError):  # the notices do not change the result
            await _say_changed_copies(client, before, done, move=move)
    return exit_code_of_all(errors)
