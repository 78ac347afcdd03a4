"""Dialogs that prompt for a location: local files to upload, an output file, or the address of a cluster."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import ClassVar

from textual.binding import Binding, BindingType
from textual.widgets import Input

from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, cell
from dfs_tui.widgets.confirm_dialogs import AskDialog
from dfs_tui.widgets.dialog import MARGIN, Dialog, Result
from dfs_tui.widgets.fields import DropInput, ListDirectory, PathInput
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.path_completion import split
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

CHOICES_SHOWN = 4


class PathDialog(AskDialog[Result]):
    """A dialog that prompts for a path, with tab completion.

    The field may be prefilled with a directory. If the user then types or pastes a path that starts with `/` or `~/`,
    it replaces that directory. `footer` returns the dialog's last lines, with hints and shortcuts.
    """

    takes_text = False

    def __init__(
        self,
        title: str,
        label: str,
        initial: str,
        list_directory: ListDirectory,
        parse: Callable[[str], Result | None],
        preview: Callable[[str], Sequence[Cell]],
        footer: Callable[[], Sequence[Cell]],
        glyphs: Glyphs,
        *,
        above: Sequence[Cell] = (),
    ) -> None:
        self._directory = initial if initial.endswith("/") else ""
        self._choices: Sequence[str] = ()

        def parse_typed(typed: str) -> Result | None:
            return parse(typed.strip()) if typed.strip() else None

        def below(typed: str) -> Sequence[Cell]:
            lines = preview(typed.strip()) if typed.strip() else [cell("type a directory or a path", "warn")]
            return [*(choice_lines(self._choices, self.size.width - MARGIN, glyphs) or lines), *footer()]

        field = PathInput(list_directory, value=initial, id="place")
        super().__init__(title, label, parse_typed, below, glyphs, above=above, field=field)

    def on_path_input_choices_found(self, message: PathInput.ChoicesFound) -> None:
        message.stop()
        self._choices = message.choices
        self.update_preview()

    def on_input_changed(self, event: Input.Changed) -> None:
        field, self._choices = self.input_field, ()
        if self._directory and field.value.startswith((f"{self._directory}/", f"{self._directory}~/")):
            at = field.cursor_position - len(self._directory)
            field.value, field.cursor_position = field.value.removeprefix(self._directory), at

    def on_drop_input_text_pasted(self, message: DropInput.TextPasted) -> None:
        message.stop()
        insert_path(message)


def insert_path(pasted: DropInput.TextPasted) -> None:
    """Insert pasted text into its field. A dropped path may be quoted."""
    words = split(pasted.text)
    pasted.field.insert_pasted(words[0] if len(words) == 1 else pasted.text)


def choice_lines(choices: Sequence[str], width: int, glyphs: Glyphs) -> list[Cell]:
    """Lay out the completion candidates for a path in columns, on at most `CHOICES_SHOWN` lines plus a count of the
    rest.
    """
    shown = [fmt.clip(fmt.printable(choice), 22, glyphs.ellipsis) for choice in choices]
    columns = max(min(width, 70) // 24, 1)
    rows = [shown[start : start + columns] for start in range(0, len(shown), columns)]
    lines: list[Cell] = [cell("".join(fmt.pad(name, 24) for name in row), "accent") for row in rows[:CHOICES_SHOWN]]
    hidden = len(shown) - CHOICES_SHOWN * columns
    if hidden > 0:
        lines.append(cell(f"and {hidden} more: type another letter", "dim"))
    return lines


_KEYS = "enter open   space mark   s done   left up   . hidden   esc back"


class BrowseDialog(ListDialog[tuple[str, ...]]):
    """A local file browser. Its result is the absolute paths of the marked entries, or of the entry under the cursor.

    It starts in `directory` and lists subdirectories first. Names that start with a dot are hidden until the user
    presses `.`. The returned paths existed when their directory was listed, but may be gone by now.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding(keys, f"in_turn('{action}')", show=False, priority=True)
        for keys, action in (
            ("left,backspace,h", "up"),
            ("right,l", "into"),
            ("space", "mark"),
            ("s,y", "take"),
            ("full_stop", "hidden"),
            ("enter", "choose"),
            ("down,j", "next"),
            ("up,k", "previous"),
        )
    ]
    kind = "-browse"

    def __init__(self, directory: str, *, list_directory: ListDirectory, glyphs: Glyphs) -> None:
        self._path_line = Lines("browse-place")
        table = VirtualTable("browse", (Column("mark", "", 2), Column("name", "", 10, flex=1)))
        super().__init__("Choose what to store", table, glyphs, above=self._path_line, keys=_KEYS)
        self._directory, self._list_directory = str(Path(directory).absolute()), list_directory
        self._names: list[str] = []
        self._marked: dict[str, None] = {}
        self._show_hidden = False
        self._loading = False
        self._waiting: deque[str] = deque()  # the actions of keys that were pressed while a directory was being read

    def on_mount(self) -> None:
        self._open_directory(self._directory)

    def _open_directory(self, directory: str, at: str = "") -> None:
        """Show `directory`, with the cursor on the entry named `at` if it exists."""
        self._directory, self._loading = directory, True
        shown = fmt.printable(fmt.tilde(directory))
        self._path_line.set_lines([cell(fmt.clip_middle(shown, 70, self.glyphs.ellipsis), "strong")])
        self.run_worker(self._load(directory, at), group="browse", exclusive=True, exit_on_error=False)

    async def _load(self, directory: str, at: str) -> None:
        names = await self._list_directory(directory)
        shown = [name for name in names if self._show_hidden or not name.startswith(".")]
        self._names = sorted(shown, key=lambda name: (not name.endswith("/"), name.casefold(), name))
        hidden = len(names) - len(shown)
        nothing = (
            f"This directory has only {fmt.plural(hidden, 'hidden name')}: press . to show them."
            if hidden
            else "This directory is empty "
        )
        nothing += "" if hidden else "or unreadable. Press left to go up."
        self.table.set_rows(self._names, self._cells, empty=[(), cell(nothing, "dim")])
        if not self.table.select(at) and self._names:
            self.table.select(self._names[0])
        self._loading = False
        self._run_waiting()

    def _path(self, name: str) -> str:
        return str(Path(self._directory, name.rstrip("/")))

    def _cells(self, name: str) -> Row:
        marked = self._path(name) in self._marked
        label = cell(fmt.printable(name), "accent" if name.endswith("/") else "")
        return {"mark": cell(self.glyphs.mark if marked else " ", "good"), "name": label}

    # -- actions

    def action_in_turn(self, action: str) -> None:
        """Run `action` as soon as the directory is listed, so that it never applies to the rows of the previous one."""
        self._waiting.append(action)
        self._run_waiting()

    def _run_waiting(self) -> None:
        while self._waiting and not self._loading and self.is_current:
            getattr(self, f"action_{self._waiting.popleft()}")()

    def action_next(self) -> None:
        self.table.action_move(1)

    def action_previous(self) -> None:
        self.table.action_move(-1)

    def action_choose(self) -> None:
        if self.table.cursor_id:
            self.choose(self.table.cursor_id)

    def choose(self, row: str) -> None:
        if row.endswith("/"):
            self._open_directory(self._path(row))
        else:
            self.action_take()

    def action_into(self) -> None:
        """Open the directory under the cursor."""
        if self.table.cursor_id.endswith("/"):
            self._open_directory(self._path(self.table.cursor_id))

    def action_up(self) -> None:
        """Open the parent directory."""
        parent, _, name = self._directory.rpartition("/")
        if name:
            self._open_directory(parent or "/", at=f"{name}/")

    def action_mark(self) -> None:
        """Toggle the mark on the current row, and move to the next row."""
        if name := self.table.cursor_id:
            path = self._path(name)
            if path in self._marked:
                del self._marked[path]
            else:
                self._marked[path] = None
            self.table.action_move(1)
            self.table.refresh_rows()

    def action_take(self) -> None:
        """Close the dialog with the marked paths as its result, or with the path under the cursor if none is marked."""
        name = self.table.cursor_id
        if self._marked or name:
            self.dismiss(tuple(self._marked) or (self._path(name),))

    def action_hidden(self) -> None:
        """Show or hide names that begin with a dot."""
        self._show_hidden = not self._show_hidden
        self._open_directory(self._directory, at=self.table.cursor_id)


def ask_file(count: int, initial: str, name: str, list_directory: ListDirectory, glyphs: Glyphs) -> PathDialog[str]:
    """Return a dialog that asks where to save `count` log lines.

    `name` is the file name to use if the user enters a directory. An existing file is not overwritten: the new file
    gets a numbered name.
    """

    def preview(typed: str) -> Sequence[Cell]:
        path = f"{typed}{name}" if typed.endswith("/") else typed
        return [(("writes  ", "dim"), (fmt.clip_middle(fmt.printable(path), 60, glyphs.ellipsis), ""))]

    title = f"Write {fmt.plural(count, 'line')} of the log"
    footer = [(), Dialog.buttons([("enter", "Write"), ("tab", "complete"), ("esc", "Cancel")])]
    above = [cell("Saves the lines that pass the filters, each with its date and time.", "dim"), ()]
    return PathDialog(title, "to", initial, list_directory, str, preview, lambda: footer, glyphs, above=above)


def ask_address(address: str, error: str, list_directory: ListDirectory, glyphs: Glyphs) -> PathDialog[str]:
    """Return a dialog that prompts for a cluster's address after a connection has failed.

    `address` is the address that failed, and `error` is the reason.
    """
    about = [cell("HOST:PORT of a node, its data directory or its control socket.", "dim")]
    keys = Dialog.buttons([("enter", "Connect"), ("tab", "complete"), ("esc", "Cancel")])
    footer = [cell("The dashboard connects as soon as the node responds.", "dim"), (), keys]
    above = [*(cell(line, "warn") for line in fmt.wrap(error, 68)), ()]
    title = "Where is the cluster?"
    return PathDialog(title, "at", address, list_directory, str, lambda _: about, lambda: footer, glyphs, above=above)
