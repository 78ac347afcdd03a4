"""`dfs-core mv` and `cp`: rename or copy keys and folders within the cluster."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Sequence

import click

from dfs_core.cli.command_hints import is_marked_remote, retyped, with_commands
from dfs_core.cli.copy_arguments import check_arguments
from dfs_core.cli.key_lookup import has_existed, is_folder
from dfs_core.cli.missing_key_hints import refuse_folders
from dfs_core.cli.options import KEY, WholeNumber, ignored_flag, node_options, recursive_option, yes_option
from dfs_core.cli.plan_execution import caller_of, say_failure
from dfs_core.cli.progress import with_wait_notice
from dfs_core.cli.run import NodeSelector, exit_code_of_all, say_error, with_client
from dfs_core.cli.terminal import confirmed, out, printable, say
from dfs_core.client import Client, DfsError, InvalidInput, NotFound, Refused
from dfs_core.client.connections.connection import is_node_unreachable
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.execution import Outcome
from dfs_core.client.operations.folder_transfer import unfinished_move
from dfs_core.client.operations.folder_users import folder_users
from dfs_core.client.operations.transfer import Pair, PairTransfer, TransferPlan, plan_transfer
from dfs_core.client.operations.warning_types import Overwrite
from dfs_core.client.texts.unfinished_move_text import finish_advice
from dfs_core.model.ids import slash_error
from dfs_core.problems.advice import with_advice
from dfs_core.util.format import counted, shell_word

OVERWRITTEN_NAMED = 10  # overwritten files that are listed by name; the rest are only counted

literal_option = click.option(
    "-T",
    "literal",
    is_flag=True,
    help="Treat OLD and NEW as exact keys, even if a folder or a local file has the same name.",
)
ignored_verbose = ignored_flag("-v", "--verbose", text="No effect: the result is always printed.")


@click.command()
@click.argument("olds", metavar="OLD...", nargs=-1, required=True, type=KEY)
@click.argument("new", type=KEY)
@recursive_option("Rename everything below OLD/ to NEW/.")
@literal_option
@ignored_verbose
@click.option("--give-up", is_flag=True, help="With -r: forget an interrupted move; the files stay where they are.")
@yes_option
@node_options
def mv(
    olds: tuple[str, ...], new: str, recursive: bool, literal: bool, give_up: bool, yes: bool, where: NodeSelector
) -> int:
    """Rename the key OLD to NEW atomically: readers never see both keys or neither.

    If NEW ends with '/', or follows several OLD, they are moved into that folder under their own names. With -r, each
    file below OLD/ is renamed separately. After an interruption, 'dfs-core status' mentions the move until you repeat
    the command. The repeated command does not overwrite files that were stored below NEW/ after the move began.

    A number of copies that is set for OLD, or for anything in it, moves too. A folder that already has files keeps its
    number. On a terminal, the command asks first if machines sync OLD, or access keys are limited to it.
    """
    if give_up and not recursive:
        raise click.UsageError("--give-up needs -r")
    if give_up and len(olds) > 1:
        raise click.UsageError("--give-up is for one folder")
    if give_up:
        return with_client(where, lambda client: _give_up(client, *_names(olds[0], new)))
    return with_client(
        where, lambda client: _transfer(client, olds, new, move=True, recursive=recursive, literal=literal, yes=yes)
    )


@click.command()
@click.argument("olds", metavar="OLD...", nargs=-1, required=True, type=KEY)
@click.argument("new", type=KEY)
@recursive_option("Copy everything below OLD/ to NEW/.")
@literal_option
@ignored_verbose
@click.option("--version", "version", type=WholeNumber(1), help="Copy this older version of OLD.")
@node_options
def cp(
    olds: tuple[str, ...], new: str, recursive: bool, literal: bool, version: int | None, where: NodeSelector
) -> int:
    """Copy the key OLD to NEW. Both share their chunks, so this takes no space unless NEW needs more copies.

    If NEW ends with '/', or follows several OLD, they are copied into that folder under their own names.
    """
    if recursive and version:
        raise click.UsageError("--version is for one key, and cannot be combined with -r")
    if version and len(olds) > 1:
        raise click.UsageError("--version is for one key")
    literal = literal or bool(version)
    return with_client(
        where,
        lambda client: _transfer(
            client, olds, new, move=False, recursive=recursive, literal=literal, version=version or 0
        ),
    )


def _names(old: str, new: str) -> tuple[str, str]:
    """Return the source and target keys for the command's arguments. A `new` with a trailing slash is a folder."""
    old = old.rstrip("/")
    return old, new + old.rpartition("/")[2] if new.endswith("/") else new


async def _transfer(
    client: Client,
    olds: Sequence[str],
    new: str,
    *,
    move: bool,
    recursive: bool,
    literal: bool,
    version: int = 0,
    yes: bool = False,
) -> int:
    """Copy or move keys and folders, and return the exit code."""
    if len(olds) > 1:
        new = await _destination_folder(client, olds, new, literal=literal)
    elif not literal:
        await check_arguments(client, olds[0], new, move=move, recursive=recursive)
    if not recursive:
        refuse_folders(*olds)
    pairs = [Pair(*_names(old, new), recursive) for old in dict.fromkeys(olds)]
    plan = await with_wait_notice(client, plan_transfer(client, pairs, move=move, version=version))
    if move and not await _may_move(client, plan, yes=yes):
        out("not confirmed: nothing was changed")
        return 1
    is_one_file = len(plan.transfers) == 1 and not plan.transfers[0].is_folder
    outcome = Outcome() if is_one_file else Outcome(on_failure=say_failure)
    await plan.execute(caller_of(client), outcome)
    if is_one_file:
        outcome.raise_first_error()
        await _report_file(client, outcome, move=move)
    else:
        _report_several(plan, outcome)
    return exit_code_of_all(outcome.errors)


async def _may_move(client: Client, plan: TransferPlan, *, yes: bool) -> bool:
    """Name the machines and access keys that use the moving folders. Return False if a person then declines."""
    folders = [each.source for each in plan.transfers if each.is_folder and not each.is_resumed]
    sentences = await with_wait_notice(client, folder_users(client, folders))
    for sentence in sentences:
        say(sentence)
    # A program that captures the output may still pass on its terminal as the input.
    is_at_terminal = sys.stdin.isatty() and sys.stderr.isatty()
    return not sentences or yes or not is_at_terminal or confirmed("Move anyway?")


async def _destination_folder(client: Client, olds: Sequence[str], new: str, *, literal: bool) -> str:
    """Return `new` as the folder for several sources, with a trailing slash."""
    for name in (*olds, new):
        is_foreign = is_marked_remote(name) and not literal and not await has_existed(client, name.partition("/")[0])
        if is_foreign or slash_error(name.rstrip("/")):  # a usage error gets the command that was probably meant
            raise click.UsageError(f"this command works within the cluster, but {name} is not a key")
    if not new.endswith("/") and not await is_folder(client, new):
        error = InvalidInput(f"{new} is not a folder, and several keys cannot get one name; nothing was changed")
        raise with_commands(error, {"create that folder": retyped(*olds, f"{new}/")})
    return f"{new.rstrip('/')}/"


async def _report_file(client: Client, outcome: Outcome, *, move: bool) -> None:
    (done,) = outcome.effects
    old, new = done.source, done.key
    out(f"{'moved' if move else 'copied'} {printable(old)} to {printable(new)}")
    for warning in outcome.warnings:
        if not isinstance(warning, Overwrite):
            say(warning.text)
    if done.replaced:
        say(f"this replaced the existing {new}; {_undo_advice(old, new, done.replaced, move=move)}")
    with contextlib.suppress(DfsError):  # the operation succeeded, even if the query for this hint fails
        if await is_folder(client, new):
            inside = retyped(new, f"{new}/{old.rpartition('/')[2]}", command="mv", drop=("-r", "-T"))
            say(f"there is also a folder {new}/; to put the file into it: {inside}")


def _report_several(plan: TransferPlan, outcome: Outcome) -> None:
    if outcome.stopped_by is not None:
        if not outcome.effects and not outcome.begun:
            raise outcome.stopped_by
        say_error(str(outcome.stopped_by), outcome.stopped_by)
    done = {effect.source for effect in outcome.effects}
    for one in plan.transfers:
        if one.source in outcome.begun:
            _report_folder(one, done, outcome, move=plan.move)
        elif not one.is_folder and one.source in done:
            out(f"{'moved' if plan.move else 'copied'} {printable(one.source)} to {printable(one.target)}")
    for warning in outcome.warnings:
        if isinstance(warning, Overwrite):
            _say_overwritten(warning.keys, move=plan.move)
        else:
            say(warning.text)


def _report_folder(folder: PairTransfer, done: set[str], outcome: Outcome, *, move: bool) -> None:
    names = f"from {printable(folder.source)}/ to {printable(folder.target)}/"
    files = [key for key in folder.keys if not is_folder_key(key)]
    if folder.source in outcome.completed:
        out(f"{'moved' if move else 'copied'} {counted(len(files), 'file')} {names}")
        return
    count = sum(key in done for key in files)
    problem = (
        f"the {'move' if move else 'copy'} {names} is not complete, after {count:,} of {counted(len(files), 'file')}"
    )
    is_cut_off = outcome.unanswered or any(map(is_node_unreachable, outcome.errors))
    is_unfinished = move and (count or folder.is_resumed or is_cut_off)
    say(with_advice(problem, finish_advice(folder.source, folder.target) if is_unfinished else ""))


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


async def _give_up(client: Client, old: str, new: str) -> int:
    move = await unfinished_move(client, old, new)
    if move is None:
        raise NotFound(f"no move of {old}/ to {new}/ is unfinished; 'dfs-core status' lists the unfinished moves")
    if move.running:
        raise Refused("running", f"the move of {old}/ to {new}/ is still running on {move.started_by}; stop it first")
    await with_wait_notice(client, client.end_folder_move(move.source, move.target, give_up=True))
    out(f"gave up the move of {printable(old)}/ to {printable(new)}/; all files stay where they are")
    return 0


def _say_overwritten(keys: Sequence[str], *, move: bool) -> None:
    for key in keys[:OVERWRITTEN_NAMED]:
        say(f"overwrote {key}")
    listed = f", of which the first {OVERWRITTEN_NAMED} are listed" if len(keys) > OVERWRITTEN_NAMED else ""
    say(f"overwrote {counted(len(keys), 'existing file')}{listed}; 'dfs-core history KEY' lists older versions")
    if move:
        say("to get both files back, first move KEY back to its old name, then restore its older version")
