"""The prompt for the folders that an operator may use."""

from __future__ import annotations

from dfs_core.client import InvalidInput
from dfs_core.client.connections.own_folders import checked_folders
from dfs_core.util.format import folder_list
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.confirm_dialogs import AskDialog
from dfs_tui.widgets.dialog import Dialog
from dfs_tui.widgets.fields import Field

ALL = "*"


def ask_folders(title: str, text: str, glyphs: Glyphs, *, verb: str, offers_all: bool) -> AskDialog[tuple[str, ...]]:
    """Return a dialog whose result is the folders. With `offers_all`, ALL gives none, which means no limit.

    Without `offers_all`, the folders are additions to a limit. An empty field gives no result, so that nobody gets all
    files by a mere enter.
    """

    def named(typed: str) -> tuple[str, ...]:
        if offers_all and typed.strip() == ALL:
            return ()
        names = [name.strip() for name in typed.split(",") if name.strip()]
        if not names or ALL in names:
            raise InvalidInput(
                "name the folders, with commas" + (f", or type only {ALL} for all" if offers_all else "")
            )
        return tuple(checked_folders(names))

    def parse(typed: str) -> tuple[str, ...] | None:
        try:
            return named(typed)
        except InvalidInput:
            return None

    def preview(typed: str) -> list[Cell]:
        try:
            folders = named(typed)
        except InvalidInput as error:
            effect = cell(fmt.sentence(str(error)), "warn" if typed.strip() else "dim")
        else:
            names = fmt.printable(folder_list(folders)) or "all folders, also later ones"
            effect = cell(f"It may use {names}." if offers_all else f"It may also use {names}.")
        return [effect, (), Dialog.buttons([("enter", verb), ("esc", "Cancel")])]

    field = Field(id="answer", compact=True, placeholder="such as family, home/anna")
    return AskDialog(title, "folders", parse, preview, glyphs, above=[text], field=field)
