"""Dialogs that ask for a place: files to store, a file to write, the address of a cluster."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import ClassVar

from textual.binding import Binding, BindingType
from textual.widgets import Input

from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, cell
from dfs_tui.widgets.confirm_dialogs import AskDialog
from dfs_tui.widgets.dialog import MARGIN, Dialog, Result
from dfs_tui.widgets.fields import DropInput, ListFolder, PathInput
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.path_completion import split
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

CHOICES_SHOWN = 4


class PlaceDialog(AskDialog[Result]):
    """Asks for a path. `ending`: the last lines, with hints and keys.

    The field begins with a folder. A whole path that is typed or pasted after it replaces it.
    """

    takes_text = False

    def __init__(
        self,
        title: str,
        label: str,
        place: str,
        list_folder: ListFolder,
        read: Callable[[str], Result],
        effect: Callable[[str], Sequence[Cell]],
        ending: Callable[[], Sequence[Cell]],
        glyphs: Glyphs,
        *,
        above: Sequence[Cell] = (),
    ) -> None:
        self._folder = place if place.endswith("/") else ""
        self._choices: Sequence[str] = ()

        def taken(typed: str) -> Result | None:
            return read(typed.strip()) if typed.strip() else None

        def below(typed: str) -> Sequence[Cell]:
            said = effect(typed.strip()) if typed.strip() else [cell("a folder or a path", "warn")]
            return [*(choice_lines(self._choices, self.size.width - MARGIN, glyphs) or said), *ending()]

        field = PathInput(list_folder, value=place, id="place")
        super().__init__(title, label, taken, below, glyphs, above=above, field=field)

    def on_path_input_choices_found(self, message: PathInput.ChoicesFound) -> None:
        message.stop()
        self._choices = message.choices
        self.say()

    def on_input_changed(self, event: Input.Changed) -> None:
        field, self._choices = self.typed, ()
        if self._folder and field.value.startswith((f"{self._folder}/", f"{self._folder}~/")):
            at = field.cursor_position - len(self._folder)
            field.value, field.cursor_position = field.value.removeprefix(self._folder), at

    def on_drop_input_pasted(self, message: DropInput.Pasted) -> None:
        message.stop()
        words = split(message.text)
        message.field.take_text(words[0] if len(words) == 1 else message.text)  # a dropped path may be quoted


def choice_lines(choices: Sequence[str], width: int, glyphs: Glyphs) -> list[Cell]:
    """The possible names of a path, in columns."""
    shown = [fmt.clip(fmt.printable(choice), 22, glyphs.ellipsis) for choice in choices]
    columns = max(min(width, 70) // 24, 1)
    rows = [shown[start : start + columns] for start in range(0, len(shown), columns)]
    lines: list[Cell] = [cell("".join(fmt.pad(name, 24) for name in row), "accent") for row in rows[:CHOICES_SHOWN]]
    hidden = len(shown) - CHOICES_SHOWN * columns
    if hidden > 0:
        lines.append(cell(f"and {hidden} more: type another letter", "dim"))
    return lines


_KEYS = "enter open   space mark   s take   left up   . hidden   esc back"


class BrowseDialog(ListDialog[tuple[str, ...]]):
    """Returns absolute paths: the marked ones, or the selected one. They existed when the folder was read.

    Begins in `folder`. Folders come first. Names that begin with a dot are hidden until `.` is pressed.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("left,backspace,h", "up", show=False, priority=True),
        Binding("right,l", "into", show=False, priority=True),
        Binding("space", "mark", show=False, priority=True),
        Binding("s", "take", show=False, priority=True),
        Binding("full_stop", "hidden", show=False, priority=True),
    ]
    kind = "-browse"

    def __init__(self, folder: str, *, list_folder: ListFolder, glyphs: Glyphs) -> None:
        self._place = Lines("browse-place")
        table = VirtualTable("browse", (Column("mark", "", 2), Column("name", "", 10, flex=1)))
        super().__init__("Choose what to store", table, glyphs, above=self._place, keys=_KEYS)
        self._folder, self._list_folder = str(Path(folder).absolute()), list_folder
        self._names: list[str] = []
        self._marked: dict[str, None] = {}
        self._all = False

    def on_mount(self) -> None:
        self._go(self._folder)

    def _go(self, folder: str, at: str = "") -> None:
        """Show that folder, with the cursor on the name `at` if it exists."""
        self._folder = folder
        shown = fmt.printable(fmt.tilde(folder))
        self._place.set_lines([cell(fmt.clip_middle(shown, 70, self.glyphs.ellipsis), "strong")])
        self.run_worker(self._read(folder, at), group="browse", exclusive=True, exit_on_error=False)

    async def _read(self, folder: str, at: str) -> None:
        names = await self._list_folder(folder)
        shown = [name for name in names if self._all or not name.startswith(".")]
        self._names = sorted(shown, key=lambda name: (not name.endswith("/"), name.casefold(), name))
        hidden = len(names) - len(shown)
        nothing = f"Only {fmt.plural(hidden, 'hidden name')}: . shows them." if hidden else "Nothing is here, "
        nothing += "" if hidden else "or it cannot be read. left goes up."
        self.table.set_rows(self._names, self._cells, empty=[(), cell(nothing, "dim")])
        if not self.table.select(at) and self._names:
            self.table.select(self._names[0])

    def _path(self, name: str) -> str:
        return str(Path(self._folder, name.rstrip("/")))

    def _cells(self, name: str) -> Row:
        marked = self._path(name) in self._marked
        named = cell(fmt.printable(name), "accent" if name.endswith("/") else "")
        return {"mark": cell(self.glyphs.mark if marked else " ", "good"), "name": named}

    # -- what may be done

    def choose(self, row: str) -> None:
        if row.endswith("/"):
            self._go(self._path(row))
        else:
            self.action_take()

    def action_into(self) -> None:
        """Open the folder under the cursor."""
        if self.table.cursor_id.endswith("/"):
            self._go(self._path(self.table.cursor_id))

    def action_up(self) -> None:
        """Open the parent folder."""
        parent, _, name = self._folder.rpartition("/")
        if name:
            self._go(parent or "/", at=f"{name}/")

    def action_mark(self) -> None:
        """Mark or unmark the row, and go to the next."""
        if name := self.table.cursor_id:
            path = self._path(name)
            if path in self._marked:
                del self._marked[path]
            else:
                self._marked[path] = None
            self.table.action_move(1)
            self.table.refresh_rows()

    def action_take(self) -> None:
        """Take the marked rows, else the one under the cursor."""
        name = self.table.cursor_id
        if self._marked or name:
            self.dismiss(tuple(self._marked) or (self._path(name),))

    def action_hidden(self) -> None:
        """Show or hide names that begin with a dot."""
        self._all = not self._all
        self._go(self._folder, at=self.table.cursor_id)


def ask_file(count: int, place: str, name: str, list_folder: ListFolder, glyphs: Glyphs) -> PlaceDialog[str]:
    """Asks for the folder or path of a file for `count` lines of the log. Existing files are not overwritten: the name
    gets a number. `name`: the file's name in a folder.
    """

    def effect(typed: str) -> Sequence[Cell]:
        path = f"{typed}{name}" if typed.endswith("/") else typed
        return [(("writes  ", "dim"), (fmt.clip_middle(fmt.printable(path), 60, glyphs.ellipsis), ""))]

    title = f"Write {fmt.plural(count, 'line')} of the log"
    ending = [(), Dialog.buttons([("enter", "Write"), ("tab", "complete"), ("esc", "Cancel")])]
    above = [cell("The filtered lines, each with its date and time.", "dim"), ()]
    return PlaceDialog(title, "to", place, list_folder, str, effect, lambda: ending, glyphs, above=above)


def ask_address(place: str, why: str, list_folder: ListFolder, glyphs: Glyphs) -> PlaceDialog[str]:
    """Asks for the address of a cluster. `place`: the one that does not answer, and `why`."""
    about = [cell("HOST:PORT of a node, its data folder or its control socket.", "dim")]
    keys = Dialog.buttons([("enter", "Go there"), ("tab", "complete"), ("esc", "Cancel")])
    ending = [cell("The dashboard goes there as soon as it answers.", "dim"), (), keys]
    above = [*(cell(line, "warn") for line in fmt.wrap(why, 68)), ()]
    title = "Where is the cluster?"
    return PlaceDialog(title, "at", place, list_folder, str, lambda _: about, lambda: ending, glyphs, above=above)
