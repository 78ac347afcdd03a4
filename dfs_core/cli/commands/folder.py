"""`dfs-core folder`: manage the local folders that a background service keeps in sync with the cluster."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import click
import msgspec

from dfs_core.cli.copy_arguments import refuse_marked_folder
from dfs_core.cli.merge_question import ask_about_merge
from dfs_core.cli.options import (
    KEY,
    NODE,
    PATH,
    SYNCED,
    exclude_options,
    json_option,
    limit_rate_option,
    links_option,
    node_options,
    outside_links_option,
    with_node,
)
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.run import EXIT_CODES, OK, PARTIAL, NodeSelector, run_async, with_client
from dfs_core.cli.terminal import confirmed, line_width, out, printable, say
from dfs_core.client import Client, RememberedFolder
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.errors import InvalidInput
from dfs_core.paths import default_node, node_data_dir, operator_dir, own_node
from dfs_core.sync.service.add import CheckedFolder, examine, new_synced_folder
from dfs_core.sync.service.add import add as add_to_list
from dfs_core.sync.service.config import (
    WAKE_SIGNAL,
    NodeTarget,
    SyncedFolder,
    daemon_lock,
    daemon_pid,
    default_config_dir,
    edit_folders,
    find,
    load_folders,
)
from dfs_core.sync.service.move import move as move_in_list
from dfs_core.sync.service.removals import NOT_TOLD, await_removal
from dfs_core.sync.service.state import Question, current_state, with_answer
from dfs_core.sync.service.status_text import STOPPED, deletes_here, details, last_error, new_name, summary
from dfs_core.util.format import format_wall, tilde

_NEEDS_CONFIRMATION = EXIT_CODES["unconfirmed"]
_NOT_RUNNING = EXIT_CODES["not_running"]


@click.group()
def folder() -> None:
    """Keep local folders in sync with the cluster automatically.

    A background service runs under your user account and starts with the machine, even on machines without a node. A
    file that is deleted on one machine is also deleted on the others. For 30 days, you can restore it with a command
    like 'dfs-core restore -r KEY --since 2d'.
    """


@folder.command()
@click.argument("path", metavar="FOLDER", type=PATH)
@click.argument("key", metavar="[KEY]", default="", type=KEY)
@click.option("--down", is_flag=True, help="Only copy from KEY to FOLDER.")
@click.option("--up", is_flag=True, help="Only copy from FOLDER to KEY.")
@click.option(
    "--no-delete",
    is_flag=True,
    help="Never delete. A file that you delete locally is downloaded again (with --up, it just stays in KEY).",
)
@click.option("--merge", is_flag=True, help="Do not ask before merging FOLDER with other files in KEY.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@links_option(default="keep")
@outside_links_option
@exclude_options
@limit_rate_option
@json_option
@node_options
def add(
    path: Path,
    key: str,
    down: bool,
    up: bool,
    no_delete: bool,
    merge: bool,
    yes: bool,
    links: str,
    outside_links: bool,
    excluded: Excluded,
    limit_rate: int | None,
    as_json: bool,
    where: NodeSelector,
) -> int:
    """Start syncing the local FOLDER with the folder KEY in the cluster.

    KEY defaults to the name of FOLDER. Run the same command on each of your machines. If FOLDER has files that
    KEY lacks, and neither is a copy of the other by dfs, you are asked before they are merged with the files of KEY;
    without a terminal, add --merge or take another KEY. If a file differs, --up replaces the stored one. Otherwise both
    versions are kept, one of them as NAME.conflict-…, unless dfs has stored or retrieved this directory before and only
    one side has changed since. Local files that were deleted or renamed in the cluster, as after a restore, wait for
    your answer in 'dfs-core folder list'.

    To exclude more files from a synced folder, add it again with --exclude. To give it the address of another node, add
    it again with another --connect. The same goes for --limit-rate, where 0 removes the limit.

    Example: dfs-core folder add ~/Documents
    """
    if down and up:
        raise click.UsageError("--down and --up cannot be combined; without both, changes go in both directions")
    requested = new_synced_folder(
        path,
        key,
        direction=_direction(down=down, up=up),
        delete=not no_delete,
        excludes=excluded.patterns,
        includes=excluded.includes,
        exclude_caches=excluded.caches,
        links=links,
        outside_links=outside_links,
        reach=_node_target(where),
        limit_rate=limit_rate,
        may_merge=merge or yes,
    )

    async def check(client: Client, key: str) -> CheckedFolder:
        await refuse_marked_folder(client, key)
        return await examine(client, msgspec.structs.replace(requested, key=key or requested.key))

    checked = with_client(where, partial(check, key=key))
    while checked.merge and (other_key := ask_about_merge(checked.folder, checked.merge, where)):
        checked = with_client(where, partial(check, key=other_key))
    if checked.merge:
        checked = checked.with_merge_confirmed()
    if checked.warning and not yes:
        say(checked.warning)
        if not confirmed("Add it anyway?"):
            raise InvalidInput("nothing was changed")
    if checked.note:
        say(checked.note)
    added = checked.folder
    add_to_list(added)
    if as_json:
        _out_json(added)
    else:
        out(f"{printable(tilde(added.path))} is now synced with {printable(added.key)}/")
        say("'dfs-core folder list' shows its status")
    return _keep_running()


def _direction(*, down: bool, up: bool) -> str:
    if down:
        return "down"
    return "up" if up else "both"


def _node_target(where: NodeSelector) -> NodeTarget:
    """Return the node that the options and DFS_ variables select, in a form that can be saved with the folder.

    The sync service does not inherit the shell's environment, so variables and relative paths are resolved here.
    """
    if where.is_remote:
        address = where.connect or os.environ.get("DFS_CONNECT", "")
        return NodeTarget(connect=address, operator_dir=str((where.operator_dir or operator_dir()).absolute()))
    if where.control:
        return NodeTarget(control=str(where.control.absolute()))
    data_dir = where.data_dir
    if data_dir is None and os.environ.get("DFS_DATA_DIR"):
        data_dir = node_data_dir()
    if data_dir is None and own_node() is None:  # stay with the system node, also if the user creates a node later
        data_dir = default_node()
    return NodeTarget.of_directory(data_dir) if data_dir else NodeTarget()


def _keep_running() -> int:
    """Make sure that the sync service runs, and return the exit code of a command that has succeeded."""
    from dfs_core.local.folder_service import ensure_running  # `folder list` does not need this import

    if hint := ensure_running():
        say(hint)
    return OK


@folder.command("list")
@click.option("--all", "of_all", is_flag=True, help="Ask the cluster for the folders of all machines.")
@json_option
@node_options
def list_(of_all: bool, as_json: bool, where: NodeSelector) -> int:
    """Show the status of each synced folder. Problems are listed with a suggested fix.

    The exit code is 16 if a folder is waiting for confirmation, 13 if the sync service is not running, and 1 if a file
    or folder cannot be synced at the moment.

    --all shows the last success and the last error that each machine has reported, and exits with 0. A success is saved
    once a day. The options that select a node apply only to --all.
    """
    if of_all:
        _list_remembered(with_client(where, Client.remembered_folders), as_json)
        return OK
    folder_states = [(synced, current_state(synced)) for synced in load_folders()]
    if as_json:
        for synced, _ in folder_states:
            _out_json(synced)
    elif not folder_states:
        say("there are no synced folders; add one, for example with 'dfs-core folder add ~/Documents'")
    else:
        rows = [
            (tilde(synced.path), f"{synced.key}/", _when(state.run_ms), summary(state, synced.direction))
            for synced, state in folder_states
        ]
        notes = [[*details(synced, state)] for synced, state in folder_states]
        out_table(("FOLDER", "KEY", "LAST RUN", "STATE"), rows, width=line_width(), spare=(2, 1), notes=notes)
    states = [state for _, state in folder_states]
    if any(state.state == "waits" for state in states):
        return _NEEDS_CONFIRMATION
    if any(state.state == "stopped" for state in states):
        say(STOPPED)
        return _NOT_RUNNING
    if any(state.state == "trouble" or state.problems for state in states):
        return PARTIAL
    return OK


def _list_remembered(folders: list[RememberedFolder], as_json: bool) -> None:
    if as_json:
        for remembered in folders:
            out_json(remembered)
    elif not folders:
        say("no machine has reported a synced folder")
    else:
        rows = [
            (remembered.machine, remembered.path, f"{remembered.key}/", _when(remembered.success_ms), remembered.state)
            for remembered in folders
        ]
        notes = [[last_error(remembered)] if remembered.error else [] for remembered in folders]
        header = ("MACHINE", "FOLDER", "KEY", "LAST SUCCESS", "STATE")
        out_table(header, rows, width=line_width(), spare=(2,), notes=notes)


def _out_json(synced: SyncedFolder) -> None:
    out_json(current_state(synced), path=synced.path, key=synced.key, direction=synced.direction, delete=synced.delete)


def _when(wall_ms: int) -> str:
    return format_wall(wall_ms) if wall_ms else "never"


def _change(names: tuple[str, ...], change: Callable[[SyncedFolder], SyncedFolder | None]) -> list[SyncedFolder]:
    """Apply `change` to the synced folders in `names` (all if empty), and return their previous entries.

    A folder for which `change` returns None is removed from the list. Raises InvalidInput if the list is empty.
    """
    with edit_folders() as folders:
        chosen = [folders[find(folders, name)] for name in names] if names else list(folders)
        if not chosen:
            raise InvalidInput("there are no synced folders; add one with 'dfs-core folder add FOLDER'")
        new_folders = []
        for synced in folders:
            changed = change(synced) if synced in chosen else synced
            if changed is not None:
                new_folders.append(changed)
        folders[:] = new_folders
    return chosen


@folder.command()
@click.argument("names", metavar="[FOLDER]...", nargs=-1, type=SYNCED)
def pause(names: tuple[str, ...]) -> int:
    """Pause syncing of FOLDER, or of all folders. 'dfs-core folder resume' ends the pause."""
    for synced in _change(names, lambda synced: msgspec.structs.replace(synced, paused=True)):
        out(f"{printable(tilde(synced.path))} is paused")
    return OK


@folder.command()
@click.argument("names", metavar="[FOLDER]...", nargs=-1, type=SYNCED)
@click.option("--accept", is_flag=True, help="The change that FOLDER asks about was intended: sync it.")
@click.option(
    "--undo",
    is_flag=True,
    help="Undo the change that FOLDER asks about: copy lost files back from the other side, or delete here the files"
    " of a new folder that were deleted or renamed in the cluster.",
)
@click.option("--delete", is_flag=True, help="The former name of --accept. After a rename: delete the files here.")
@click.option("--bring-back", is_flag=True, help="The former name of --undo.")
def resume(names: tuple[str, ...], accept: bool, undo: bool, delete: bool, bring_back: bool) -> int:
    """Resume syncing of FOLDER, or of all folders. All files are compared immediately.

    If a folder is waiting for confirmation because many files were deleted, emptied or set back to older versions,
    answer with --accept or --undo. If a new folder has files that were deleted or renamed in the cluster, --accept
    uploads them again, and --undo deletes them here. If it would be merged with other files, --accept allows that.

    If the folder was renamed in the cluster, --accept follows it to the new name, and --undo uploads the files under
    the old name again.
    """
    uses_former_name = delete or bring_back
    options = "--delete and --bring-back" if uses_former_name and not (accept or undo) else "--accept and --undo"
    accept = accept or delete
    undo = undo or bring_back
    if accept and undo:
        raise click.UsageError(f"{options} cannot be combined")
    is_answer = accept or undo
    if is_answer and len(names) != 1:
        raise click.UsageError(f"{options} need exactly one FOLDER")
    if accept and not delete and _follow_if_renamed(names[0]):
        return _keep_running()
    all_questions: list[Question] = []

    def add_request(synced: SyncedFolder) -> SyncedFolder:
        questions = current_state(synced).questions
        all_questions.extend(questions)
        if not is_answer:
            return with_answer(synced, "run", questions)
        _check_answer(synced, questions, accept=accept, uses_former_name=uses_former_name)
        answer = "remove" if accept else "keep"  # the sync service's words for --accept and --undo, in every question
        return with_answer(synced, answer, questions)

    for synced in _change(names, add_request):
        line = f"{printable(tilde(synced.path))} is being compared"
        if is_answer:
            line += f"; {_effect_of_answer(all_questions, accept=accept)}"
        out(line)
    return _keep_running()


def _follow_if_renamed(name: str) -> bool:
    """Let the synced folder `name` follow the rename that it asks about. Returns False if it asks about none."""
    from dfs_core.sync.service.renamed_folder import follow  # only this answer needs the sync's modules

    folders = load_folders()
    synced = folders[find(folders, name)]
    if target := new_name(current_state(synced).questions):
        target = run_async(follow(synced, target))
        out(f"{printable(tilde(synced.path))} is now synced with {printable(target)}/")
    return bool(target)


def _check_answer(synced: SyncedFolder, questions: Sequence[Question], *, accept: bool, uses_former_name: bool) -> None:
    """Raise InvalidInput if the answer does not fit the folder's `questions`. Unless `accept`, the answer is --undo."""
    if not questions:
        raise InvalidInput(f"{synced.path} has nothing to confirm; 'dfs-core folder list' shows its status")
    can_be_accepted = any(question.wish for question in questions)  # only a missing directory has no `wish`
    if accept and not can_be_accepted:
        raise InvalidInput(
            f"{synced.path} is missing; if it was moved, use 'dfs-core folder move'. To stop syncing it, use"
            " 'dfs-core folder remove'"
        )
    if any(question.merges for question in questions) and (not accept or uses_former_name):
        raise InvalidInput(
            f"{synced.path}: use --accept to merge it with {synced.key}/, or 'dfs-core folder remove' to keep it apart"
        )
    if accept and new_name(questions) and not deletes_here(synced):
        raise InvalidInput(f"{synced.path} never deletes local files; use --accept to follow the rename")
    if not accept and can_be_accepted and synced.direction == "down" and not new_name(questions):
        raise InvalidInput(f"{synced.path} is download-only; restore the files with 'dfs-core restore -r {synced.key}'")
    # For files that the cluster has deleted, --delete and --bring-back would do the opposite of what they say.
    if uses_former_name and any(question.returned for question in questions):
        raise InvalidInput(f"{synced.path}: use --accept to upload the files again, or --undo to delete them here")


def _effect_of_answer(questions: Sequence[Question], *, accept: bool) -> str:
    """Return what the sync service does after --accept, or else after --undo."""
    if new_name(questions):
        return "the files are being deleted here" if accept else "it stays with the old name"
    if any(question.merges for question in questions):
        return "it is being merged with the stored files"
    if any(question.returned for question in questions):  # a new folder has files that the cluster has deleted
        return "the files are being uploaded again" if accept else "the files are being deleted here"
    if any(question.went_back for question in questions):  # files were emptied, or set back to older versions
        return "all machines get the changed files" if accept else "it gets the cluster's versions back"
    if not accept:
        return "the missing files are being copied back"
    if any(question.deletes for question in questions):
        return "the missing files are being deleted everywhere"
    return "the disk is synced as it is now"


@folder.command()
@click.argument("name", metavar="FOLDER", type=SYNCED)
@click.argument("path", metavar="NEW_PATH", type=PATH)
def move(name: str, path: Path) -> int:
    """Continue syncing FOLDER at NEW_PATH, after you have moved or renamed its directory.

    The folder keeps its options, and the changes of all machines since its last sync are synced as usual. But a file
    that NEW_PATH lacks does not count as deleted: it is downloaded again (with --up, it just stays in the cluster).

    Example: dfs-core folder move Documents ~/Papers
    """
    with edit_folders() as folders:
        index = find(folders, name)
        move_in_list(folders, index, path)
    out(f"{printable(tilde(folders[index].path))} is now synced with {printable(folders[index].key)}/")
    return _keep_running()


@folder.command()
@click.argument("names", metavar="FOLDER...", nargs=-1, required=True, type=SYNCED)
def remove(names: tuple[str, ...]) -> int:
    """Stop syncing FOLDER. No files are deleted, locally or in the cluster."""
    removed = _change(names, lambda synced: None)
    for synced in removed:
        remaining = f"its files remain locally and in {printable(synced.key)}/"
        out(f"{printable(tilde(synced.path))} is no longer synced; {remaining}")
    if not run_async(await_removal(removed, default_config_dir())):
        say(NOT_TOLD)
    elif not load_folders():
        from dfs_core.local.folder_service import end

        end()  # the service has no folders left
    return OK


@folder.command()
@click.argument("machine", type=NODE)
@click.argument("name", metavar="[FOLDER]", default="")
@with_node
async def forget(client: Client, machine: str, name: str) -> None:
    """Make the cluster forget a synced FOLDER of MACHINE, or all of them, which ends their problems.

    Use this for a machine that is gone or was reinstalled. FOLDER is a path or a key, as 'dfs-core folder list --all'
    shows it. No files are deleted. If the machine still syncs the folder, the cluster remembers it again within an
    hour; run 'dfs-core folder remove' there instead.
    """
    for forgotten in await client.forget_folders(machine, name):
        out(f"the cluster has forgotten {printable(forgotten.path)} of {printable(forgotten.machine)}")


@folder.command()
def run() -> int:
    """Sync the folders in the foreground until Ctrl-C.

    The background service runs this command. You can also start it from another service manager.
    """
    from dfs_core.sync.service.daemon import SyncDaemon, log_to_stderr
    from dfs_core.util.malloc import trim_memory_when_idle, use_one_heap
    from dfs_core.util.service_manager import notify_ready

    use_one_heap()
    log = log_to_stderr()
    state_dir = default_config_dir()
    # Other processes may send this signal as soon as they see the pid, before its handler is installed.
    signal.signal(WAKE_SIGNAL, signal.SIG_IGN)
    with daemon_lock(state_dir) as is_first:
        if not is_first:
            say(f"process {daemon_pid(state_dir)} is already syncing the folders")
            return OK

        async def run_daemon() -> None:
            daemon = SyncDaemon(state_dir, log.warning)
            loop = asyncio.get_running_loop()
            task = asyncio.current_task()

            assert task is not None
            loop.add_signal_handler(WAKE_SIGNAL, daemon.reload)
            loop.add_signal_handler(signal.SIGTERM, task.cancel)
            notify_ready()
            with trim_memory_when_idle():
                await daemon.run()

        with suppress(asyncio.CancelledError):
            run_async(run_daemon(), fast=True)
    return OK
