"""`dfs-core folder`: folders that are kept the same with the store, after each start of this machine."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import click
import msgspec

from dfs_core.cli.options import KEY, PATH, SYNCED, exclude_options, json_option, links_option, node_options
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.run import EXIT_CODES, OK, PART, Where, run_async, with_client
from dfs_core.cli.terminal import confirmed, line_width, out, printable, say
from dfs_core.client import Client
from dfs_core.client.excludes import Excluded
from dfs_core.client.sync_service.add import add as add_to_list
from dfs_core.client.sync_service.add import examine, wanted_folder
from dfs_core.client.sync_service.config import (
    WAKE,
    NodeTarget,
    SyncedFolder,
    changing,
    find,
    listed,
    place,
    runner_pid,
    running,
    wishing,
)
from dfs_core.client.sync_service.state import FolderState, answered, state_now
from dfs_core.client.sync_service.status_text import STOPPED, details, summary
from dfs_core.errors import InvalidInput
from dfs_core.paths import node_data_dir, operator_dir
from dfs_core.util.format import format_wall, tilde

_WAITS, _STOPPED = EXIT_CODES["unconfirmed"], EXIT_CODES["not_running"]


@click.group()
def folder() -> None:
    """Keep folders of this machine the same with the store, by themselves.

    A service of your user does this after each start of the machine, also where no node runs. What is deleted on one
    machine goes from the others; 'dfs-core restore -r KEY --since 2d' brings it back, for 30 days.
    """


@folder.command()
@click.argument("path", metavar="FOLDER", type=PATH)
@click.argument("key", metavar="[KEY]", default="", type=KEY)
@click.option("--down", is_flag=True, help="Only copy from KEY to FOLDER.")
@click.option("--up", is_flag=True, help="Only copy from FOLDER to KEY.")
@click.option(
    "--no-delete", is_flag=True, help="Delete nothing: what is gone here comes back, or stays in KEY with --up."
)
@click.option("--yes", is_flag=True, help="Go on where the command would ask.")
@links_option()
@exclude_options
@json_option
@node_options
def add(
    path: Path,
    key: str,
    down: bool,
    up: bool,
    no_delete: bool,
    yes: bool,
    links: str,
    excluded: Excluded,
    as_json: bool,
    where: Where,
) -> int:
    """Keep FOLDER and the folder KEY of the store the same from now on. KEY is the folder's name unless you name one.

    On each other machine, run the same command there. At first, every machine gets the files of the others. Of a file
    that differs, both versions are kept, one of them as NAME.conflict-…

    Example: dfs-core folder add ~/Documents
    """
    if down and up:
        raise click.UsageError("--down and --up cannot be combined; without both, changes go in both directions")
    wanted = wanted_folder(
        path,
        key,
        direction="down" if down else "up" if up else "both",
        delete=not no_delete,
        excludes=excluded.patterns,
        includes=excluded.includes,
        exclude_caches=excluded.caches,
        links=links,
        reach=_reach(where),
    )

    async def look(client: Client) -> SyncedFolder:
        found = await examine(client, wanted)
        if found.doubt and not yes:
            say(found.doubt)
            if not await asyncio.to_thread(confirmed, "Add it all the same?"):
                raise InvalidInput("nothing was changed")
        if found.note:
            say(found.note)
        return found.folder

    made = with_client(where, look)
    add_to_list(made)
    if as_json:
        _out_json(made)
    else:
        out(f"{printable(tilde(made.path))} is kept the same with {printable(made.key)}/ from now on")
        say("'dfs-core folder list' shows how it goes")
    return _keep_running()


def _reach(where: Where) -> NodeTarget:
    """The node as it is named here, since the service does not see the variables of a shell."""
    if where.elsewhere:
        address = where.connect or os.environ.get("DFS_CONNECT", "")
        return NodeTarget(connect=address, operator_dir=str((where.operator_dir or operator_dir()).absolute()))
    if where.control:
        return NodeTarget(control=str(where.control.absolute()))
    data_dir = where.data_dir or (node_data_dir() if os.environ.get("DFS_DATA_DIR") else None)
    return NodeTarget(data_dir=str(data_dir.absolute()) if data_dir else "")


def _keep_running() -> int:
    from dfs_core.local.folder_service import keep_running  # listing needs no service

    if hint := keep_running():
        say(hint)
    return OK


@folder.command("list")
@json_option
def list_(as_json: bool) -> int:
    """Show each folder, what is wrong with it, and what to type.

    Exit code 16 if a folder waits for an answer, 13 if nothing keeps the folders the same, 1 if a file or a folder
    cannot be synchronised now.
    """
    found = [(each, state_now(each)) for each in listed()]
    if as_json:
        for each, _ in found:
            _out_json(each)
    elif not found:
        say("no folder is kept the same; 'dfs-core folder add ~/Documents' begins")
    else:
        rows = [(tilde(each.path), f"{each.key}/", _last_run(state), summary(state)) for each, state in found]
        notes = [[*details(each, state)] for each, state in found]
        out_table(("FOLDER", "KEY", "LAST RUN", "STATE"), rows, width=line_width(), spare=(2, 1), notes=notes)
    states = [state for _, state in found]
    if any(state.state == "waits" for state in states):
        return _WAITS
    if any(state.state == "stopped" for state in states):
        say(STOPPED)
        return _STOPPED
    return PART if any(state.state == "trouble" or state.problems for state in states) else OK


def _out_json(one: SyncedFolder) -> None:
    out_json(state_now(one), path=one.path, key=one.key, direction=one.direction, delete=one.delete)


def _last_run(state: FolderState) -> str:
    return format_wall(state.run_ms) if state.run_ms else "never"


def _change(names: tuple[str, ...], change: Callable[[SyncedFolder], SyncedFolder | None]) -> list[SyncedFolder]:
    """Change these folders, or all of them. None: it goes from the list. Returns them as they were."""
    with changing() as folders:
        chosen = [folders[find(folders, name)] for name in names] if names else [*folders]
        if not chosen:
            raise InvalidInput("no folder is kept the same; 'dfs-core folder add FOLDER' begins")
        folders[:] = [new for one in folders if (new := change(one) if one in chosen else one) is not None]
    return chosen


@folder.command()
@click.argument("names", metavar="[FOLDER]...", nargs=-1, type=SYNCED)
def pause(names: tuple[str, ...]) -> int:
    """Synchronise a folder no more until 'dfs-core folder resume'. Without FOLDER: all."""
    for one in _change(names, lambda one: msgspec.structs.replace(one, paused=True)):
        out(f"{printable(tilde(one.path))} is paused")
    return OK


@folder.command()
@click.argument("names", metavar="[FOLDER]...", nargs=-1, type=SYNCED)
@click.option("--delete", is_flag=True, help="The missing files were deleted on purpose: delete them everywhere.")
@click.option("--bring-back", is_flag=True, help="They were not: each side gets what it lacks.")
def resume(names: tuple[str, ...], delete: bool, bring_back: bool) -> int:
    """End a pause, answer a question, or compare everything now. Without FOLDER: all folders."""
    if delete and bring_back:
        raise click.UsageError("--delete and --bring-back are opposite answers")
    if (delete or bring_back) and len(names) != 1:
        raise click.UsageError("an answer is for one FOLDER")

    def change(one: SyncedFolder) -> SyncedFolder:
        questions = state_now(one).questions
        if (delete or bring_back) and not questions:
            raise InvalidInput(f"{one.path} waits for no answer; 'dfs-core folder list' shows how it is")
        if delete and not any(question.wish for question in questions):
            raise InvalidInput(f"{one.path} is not there; 'dfs-core folder remove' ends keeping it the same")
        if bring_back and one.direction == "down" and any(question.wish for question in questions):
            raise InvalidInput(f"{one.path} only follows the store: 'dfs-core restore -r {one.key}' brings files back")
        act = "remove" if delete else "keep" if bring_back else "run"
        return wishing(one, act, answered(questions))

    for one in _change(names, change):
        out(f"{printable(tilde(one.path))} is being compared")
    return _keep_running()


@folder.command()
@click.argument("names", metavar="FOLDER...", nargs=-1, required=True, type=SYNCED)
def remove(names: tuple[str, ...]) -> int:
    """Keep a folder the same no more. All its files stay, here and in the store."""
    for one in _change(names, lambda one: None):
        stays = f"all files stay, here and in {printable(one.key)}/"
        out(f"{printable(tilde(one.path))} is not kept the same any more; {stays}")
    if not listed():
        from dfs_core.local.folder_service import end

        end()  # it has nothing to do
    return OK


@folder.command()
def run() -> int:
    """Keep the folders the same until Ctrl-C. The service does this; other service managers can start it, too."""
    from dfs_core.client.sync_service.daemon import SyncDaemon

    at = place()
    signal.signal(WAKE, signal.SIG_IGN)  # whoever sees the process id may send it before the list was read
    with running(at) as is_first:
        if not is_first:
            say(f"process {runner_pid(at)} does this already")
            return OK

        async def keep() -> None:
            runner = SyncDaemon(at, say)
            loop, task = asyncio.get_running_loop(), asyncio.current_task()
            assert task is not None
            loop.add_signal_handler(WAKE, runner.look)
            loop.add_signal_handler(signal.SIGTERM, task.cancel)
            await runner.run()

        with suppress(asyncio.CancelledError):
            run_async(keep(), fast=True)
    return OK
