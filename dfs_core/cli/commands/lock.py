"""`dfs-core lock`: lock the cluster with a new recovery sheet, or prove the sheet of a locked cluster again."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dfs_core.cli.options import PATH, local_options
from dfs_core.cli.recovery_sheet_input import read_sheet
from dfs_core.cli.run import OK, PARTIAL, NodeSelector, with_client
from dfs_core.cli.sheet_output import redirected_file, show_qr_code
from dfs_core.cli.terminal import StatusLine, confirm_with_yes, out, read_text, say, say_all
from dfs_core.errors import FileUnusable, InvalidInput, NotAllowed
from dfs_core.local.lock_sheet import (
    PRICE,
    REMOTE_PRINTER,
    SAFE_PLACES,
    check_offered,
    check_sheet_place,
    has_open_node,
    printing_command,
    with_new_secret,
    write_reader,
)
from dfs_core.local.sheet_file import write_sheet
from dfs_core.problems.advice import ADD_HEARTBEAT

if TYPE_CHECKING:
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_core.encoding.cluster_lock_messages import LockProgress
    from dfs_core.encoding.control_messages import NodeStatus

_PLACES = f"""\
The new sheet must not touch a disk of the cluster's machines. Enter one of these:
  | COMMAND  that prints it on another machine, such as: | {REMOTE_PRINTER}
  a path     of a new file on a USB stick; with .png or .svg it has a QR code
  screen     to copy it from the screen
  done       if you have the new sheet already
"""
_OTHER_SCREEN, _USUAL_SCREEN = "\x1b[?1049h\x1b[H", "\x1b[2J\x1b[?1049l"  # the other screen has no scrollback
_COPY_READER = "keep a USB stick with the reader beside the sheet: 'dfs-core lock --reader FOLDER' renews it"


@click.command()
@click.option(
    "--new-sheet",
    metavar="FILE",
    type=PATH,
    help="Only make the new sheet: in FILE on a USB stick, or with '-' for a pipe to another machine.",
)
@click.option("--reader", metavar="FOLDER", type=PATH, help="Only copy the reader to FOLDER, on a USB stick.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@local_options
def lock(new_sheet: Path | None, reader: Path | None, yes: bool, where: NodeSelector) -> int:
    """Lock the cluster, so that any two of its machines open it, and one alone opens nothing.

    Run this once, on a full node of three or more machines on one network. The command makes a new recovery sheet, and
    has you type or scan its code from your copy. It then encrypts one node at a time. After an interruption, run it
    again with the same sheet.

    In a locked cluster, it tests your copy of the current sheet, which is needed after 'rotate' and once a year.

    Without a terminal, make the sheet with --new-sheet, and give your copy on standard input, with --yes.
    """
    if reader is not None:
        _renew_reader(reader)
        if new_sheet is None:
            return OK
    if where.is_remote:
        raise NotAllowed("the cluster is locked from the machine of a full node: run this command there")
    status: NodeStatus = with_client(where, lambda client: client.status())
    if status.role != "full":
        raise NotAllowed("this node has no secrets: run this command on the machine of a full node")
    if new_sheet is not None:
        _only_make_sheet(where, status, new_sheet)
        return OK
    if status.cluster_lock.state == "locking":
        say("the locking was interrupted, and continues with the sheet that it began with")
        _lock(where, read_sheet(()))
    elif status.cluster_lock.state == "locked" and not has_open_node(status):
        _prove(where, read_sheet(()))
    elif status.cluster_lock.state == "locked":
        say("a full node is not locked. To lock it too, make a sheet with 'dfs-core lock --new-sheet', and enter that")
        sheet = read_sheet(())
        (_lock if sheet.secrets.current > status.secret_epoch else _prove)(where, sheet)
    else:
        return _begin(where, status, yes=yes)
    return OK


def _begin(where: NodeSelector, status: NodeStatus, *, yes: bool) -> int:
    check_offered(status)
    is_terminal = sys.stdin.isatty()
    if not (yes or is_terminal):  # standard input has the sheet, and so cannot answer
        for line in PRICE:
            say(line)
        raise InvalidInput("nothing was changed: run this on a terminal, or add --yes")
    if not confirm_with_yes(PRICE, yes=yes, otherwise="nothing was changed"):
        return PARTIAL
    if (given := redirected_file(sys.stdin)) is not None:
        check_sheet_place(status, given)
    made = _hand_out_sheet(where, status) if is_terminal else None
    if is_terminal:
        say("now take the code from YOUR COPY of the new sheet. Nothing is locked until it is complete")
    sheet = read_sheet(())
    while made is not None and sheet != made:  # the owner would keep one sheet, and lock with another
        say("this is not the sheet that was just made")
        sheet = read_sheet(())
    _lock(where, sheet)
    return OK


def _new_sheet(where: NodeSelector, status: NodeStatus) -> RecoverySheet:
    from dfs_core.cli.commands.recovery import sheet_of

    sheet = sheet_of(where)
    check_offered(status)
    return with_new_secret(sheet)


def _only_make_sheet(where: NodeSelector, status: NodeStatus, file: Path) -> None:
    sheet = _new_sheet(where, status)
    if str(file) != "-":
        _write_to_stick(sheet, status, file)
    else:
        if (output := redirected_file(sys.stdout)) is not None:
            check_sheet_place(status, output)
        out(sheet.text())
        say(_COPY_READER)
    say("nothing is locked yet: run 'dfs-core lock', and type or scan the code from your copy")


def _hand_out_sheet(where: NodeSelector, status: NodeStatus) -> RecoverySheet | None:
    """Ask where the new sheet goes, until it has arrived. Returns None if the owner has one already."""
    sheet = _new_sheet(where, status)
    say_all(_PLACES)
    while (answer := read_text("Where to? ")) != "done":
        try:
            if answer.startswith("|"):
                _pipe(sheet, answer)
            elif answer == "screen":
                _show(sheet)
            elif "/" in answer:
                _write_to_stick(sheet, status, Path(answer).expanduser())
                return sheet
            else:
                break
        except (InvalidInput, FileUnusable) as error:
            say(str(error))
            continue
        _ask_for_reader()
        return sheet
    else:
        return None
    raise InvalidInput(f"nothing was changed, because the sheet has no place: {SAFE_PLACES}")


def _pipe(sheet: RecoverySheet, command: str) -> None:
    words = printing_command(command)
    try:
        subprocess.run(words, input=f"{sheet.text()}\n".encode(), check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise InvalidInput(f"the sheet was not printed: {error}") from error


def _show(sheet: RecoverySheet) -> None:
    """Show the sheet until it is copied. It then disappears, so that the proof comes from the copy."""
    if not sys.stdout.isatty():
        raise InvalidInput("the output of this command is no screen")
    out(_OTHER_SCREEN, end="")
    try:
        show_qr_code(sheet)
        out(sheet.text())
        read_text("Press Enter once you have copied the code. It is not shown again. ")
    finally:
        out(_USUAL_SCREEN, end="")


def _write_to_stick(sheet: RecoverySheet, status: NodeStatus, file: Path) -> None:
    check_sheet_place(status, file)
    write_sheet(sheet, file)
    say(f"the new sheet is in {file}: print it on another machine, and keep the stick away from this one")
    try:
        _renew_reader(file.parent)
    except FileUnusable as error:  # the sheet has arrived
        say(f"{error}; {_COPY_READER}")


def _ask_for_reader() -> None:
    say("an heir reads a locked disk only with the current reader, so keep that on a USB stick beside the sheet")
    while folder := read_text("Folder on that stick, or Enter to do this later: "):
        try:
            _renew_reader(Path(folder).expanduser())
            return
        except FileUnusable as error:
            say(str(error))
    say(_COPY_READER)


def _renew_reader(folder: Path) -> None:
    write_reader(folder)
    say(f"the reader and its instructions are in {folder}")


def _lock(where: NodeSelector, sheet: RecoverySheet) -> None:
    line = StatusLine()

    def show(progress: LockProgress) -> None:
        if not progress.is_done:
            line.show(f"{progress.converted} of {progress.total} nodes are locked: {progress.text}")

    try:
        with_client(where, lambda client: client.lock_cluster(sheet.code(), show))
    finally:
        line.remove()
    out("the cluster is locked: any two machines open it, and so does the new sheet")
    say("keep the new sheet away from the machines, and destroy the old one, which still decrypts the earlier files")
    say(f"a locked node sends no alert: {ADD_HEARTBEAT()}")


def _prove(where: NodeSelector, sheet: RecoverySheet) -> None:
    with_client(where, lambda client: client.prove_sheet(sheet.code()))
    out("the cluster is locked, and this sheet opens every node")
    say(_COPY_READER)
