"""Get a sheet of the cluster lock to a printer or onto a USB stick, and the reader beside it.

No path is proposed, and `dfs_core.local.lock_sheet` decides which ones are refused. The sheet passes only through
memory and pipes.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client import DfsError
from dfs_core.client.texts.pasted_invitation import has_secret
from dfs_core.local.lock_sheet import REMOTE_PRINTER, check_sheet_place, printing_command, write_reader
from dfs_core.local.sheet_file import new_sheet_path, write_sheet
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.cluster.local_fs import expand_home, list_directory
from dfs_tui.cluster.source import SourceError
from dfs_tui.widgets.value_dialog import PathValueDialog, ValueDialog

if TYPE_CHECKING:
    from dfs_core.client import NodeStatus
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_tui.cluster.controller_base import Controller

_PRINTER = (f"Type a command that prints its input on another machine, such as: {REMOTE_PRINTER}",)
_STICK = (
    "Type the folder of a USB stick, or a new file there. A name that ends in .png gets a QR code. The reader, with"
    " which an heir opens the disks, is put beside it.",
)
_READER = (
    "An heir reads a locked disk only with the current reader. Type a folder on the USB stick that you keep with the"
    " sheet.",
)
_MISPLACED = "This field takes no sheet. ctrl+u clears it."


class Copied(NamedTuple):
    """The result of a dialog: a sentence for the user, and whether the reader was renewed."""

    text: str
    has_reader: bool = False


class SheetCopies:
    """The dialogs that copy the sheet which `read` returns. Each calls `then` with its result, or None after esc."""

    def __init__(
        self,
        controller: Controller,
        read: Callable[[], Awaitable[RecoverySheet]],
        then: Callable[[Copied | None], None],
    ) -> None:
        self._controller, self._read, self._then = controller, read, then
        self._bridge = controller.bridge

    def ask_printer(self) -> None:
        submit, glyphs = _checked(self._print), self._controller.glyphs
        dialog = ValueDialog("Print the sheet", _PRINTER, submit, glyphs, label="command", verb="Print", is_secret=True)
        self._controller.show_dialog(dialog, self._then)

    def ask_stick(self) -> None:
        dialog = _path_dialog(self._controller, "Save the sheet on a USB stick", _STICK, self._save)
        self._controller.show_dialog(dialog, self._then)

    async def _print(self, typed: str) -> Copied | str:
        program, *arguments = printing_command(typed)
        command = CoreCommand(tuple(arguments), program=program, gets_sheet=True)
        text = (await self._read()).text()
        outcome = await self._controller.app.terminal.hand_over(command, stdin=f"{text}\n", pause=False)
        if outcome.code:
            return "The sheet was not printed: the command failed or was interrupted."
        return Copied(f"The sheet was given to {program}.")

    async def _save(self, typed: str) -> Copied | str:
        status = await self._bridge.source.call(lambda client: client.status())
        file = await asyncio.to_thread(_file_on_stick, status, expand_home(typed).absolute())
        await asyncio.to_thread(write_sheet, await self._read(), file)
        saved = f"The sheet is in {file}. Print it on another machine, and keep the stick away from this one."
        try:
            await asyncio.to_thread(write_reader, file.parent)
        except DfsError as error:  # the sheet has arrived
            return Copied(f"{saved} The reader is missing: {error}.")
        return Copied(saved, has_reader=True)


def reader_dialog(controller: Controller) -> ValueDialog[Copied]:
    """Return the dialog that renews the reader on a USB stick."""

    async def renew(typed: str) -> Copied | str:
        folder = expand_home(typed).absolute()
        await asyncio.to_thread(write_reader, folder)
        return Copied(f"The reader and its instructions are in {folder}.", has_reader=True)

    dialog = _path_dialog(controller, "Renew the reader", _READER, renew)
    dialog.cancel_label = "Later"
    return dialog


def _path_dialog(
    controller: Controller, title: str, text: Sequence[str], submit: Callable[[str], Awaitable[Copied | str]]
) -> ValueDialog[Copied]:
    return PathValueDialog(title, text, _checked(submit), list_directory, controller.glyphs, verb="Write")


def _checked(submit: Callable[[str], Awaitable[Copied | str]]) -> Callable[[str], Awaitable[Copied | str]]:
    """Return `submit` with its errors as messages. A code in the field would reach the log, or a file's name."""

    async def checked(typed: str) -> Copied | str:
        try:
            return _MISPLACED if has_secret(typed) else await submit(typed)
        except (DfsError, SourceError) as error:
            return str(error)

    return checked


def _file_on_stick(status: NodeStatus, place: Path) -> Path:
    """Return `place`, or a new file in it if it is a folder. Raises like `check_sheet_place`."""
    if os.path.isdir(place):  # noqa: PTH112 - `check_sheet_place` reports why a path cannot be examined
        place = new_sheet_path(place)
    check_sheet_place(status, place)
    return place
