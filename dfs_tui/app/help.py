"""The help: one list of the actions that work now, each with its key and a sentence. Enter runs the selected one.

This view's actions come first, the movement keys and symbols last. A search also finds the actions that do not work
here and now, and says where they do. No sentence is cut: a long one continues on the next line.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from textual.binding import Binding, BindingType
from textual.widgets import Input

from dfs_tui.app.action_search import found_actions
from dfs_tui.keymap import (
    DISRUPTIVE,
    LAST_HINTS,
    LIST_ACTIONS,
    MOVES,
    USER_COMMANDS,
    Action,
    describe_scope,
    in_view,
    key_name,
)
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, cell, text_of, wrap_cell
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.format import printable, sentence
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp

_WIDTH = 96  # of the dialog, as in the style sheet
_MARGINS = 5  # its frame, and the margins of the list
_KEY_WIDTH, _LABEL_WIDTH = 8, 15
_OWN = "In this view"
_SEARCH_KEYS = "enter runs it, esc closes"


class Entry(NamedTuple):
    """An item of the help. `action` is empty for a movement key or a symbol, and `note` follows the sentence."""

    action: str
    key: str
    label: str
    text: str
    note: str = ""
    works: bool = True


Sections = dict[str, list[Entry]]  # by heading


def open_help(app: DfsApp, *, searching: bool) -> None:
    """Open the help. With `searching`, typed text searches at once."""
    dialog = HelpDialog(partial(sections_for, app), app.glyphs, searching=searching)
    app.commands.ask(dialog, app.commands.run_found)


def sections_for(app: DfsApp, text: str) -> Sections:
    """Return the content of the help: what matches `text`, or else all that works now."""
    view = app.key_context
    moves = [Entry("", keys, "", sentence(does)) for keys, does in MOVES]
    symbols = [Entry("", signs, "", sentence(meaning)) for signs, meaning in symbol_legend(app.glyphs)]
    if words := text.casefold().split():
        actions = [_entry(app, action, view) for action in found_actions(app, text)]
        others = [each for each in moves + symbols if all(word in each.text.casefold() for word in words)]
        return {"": actions + others}
    table = app.settings.table
    hints = [action for action in table.hints(view) if action.id not in LAST_HINTS]
    own = [action for action in table.actions if action.views and action.group != LIST_ACTIONS]
    headings = dict.fromkeys(sorted([*hints, *own], key=lambda action: action.id in DISRUPTIVE), _OWN)
    for action in table.actions:
        headings.setdefault(action, action.group)
    sections: Sections = {}
    for action, heading in headings.items():
        if action.id != "help" and in_view(action, view) and (entry := _entry(app, action, view)).works:
            sections.setdefault(heading, []).append(entry)
    return sections | {"Moving": moves, "Symbols": symbols}


def _entry(app: DfsApp, action: Action, view: str) -> Entry:
    table, label = app.settings.table, app.label_of(action.id)
    text = printable(action.text) if action.group == USER_COMMANDS else sentence(action.text)
    if not in_view(action, view):
        return Entry(action.id, table.first_key(action.id), label, text, describe_scope(action), works=False)
    if not app.can_do(action.id):
        return Entry(action.id, "", label, text, "not possible now", works=False)
    key, *others = [key_name(key) for key in table.working_keys(action, view)] or [""]
    return Entry(action.id, key, label, text, f"also {', '.join(others)}" if others else "")


def symbol_legend(glyphs: Glyphs) -> tuple[tuple[str, str], ...]:
    """Return the legend: each symbol that appears on screen without a label, and its meaning."""
    return (
        (glyphs.leader, "this node leads the cluster: it orders all changes"),
        (" ".join(glyphs.arrows), "data travels along this connection"),
        (f"{glyphs.linked} {glyphs.down} ?", "a connection works, is broken, or is in doubt"),
        (f"{glyphs.rose} {glyphs.fell}", "the number next to the arrow just rose or fell"),
        (f"{glyphs.attention}2", "on the Sync tab: two conflicts or questions need your decision"),
        (f"{glyphs.copy}{glyphs.copy}{glyphs.no_copy}", "copies of a file: two exist, one is missing"),
        (
            f"{glyphs.full} {glyphs.durable} {glyphs.sent}",
            "upload bar: bytes with all copies, durable, only sent",
        ),
    )


def _lines(entry: Entry, width: int) -> list[Cell]:
    """Return the lines of `entry` for a list that is `width` cells wide."""
    key = f"{entry.key} ".ljust(_KEY_WIDTH)
    indent = _KEY_WIDTH + _LABEL_WIDTH if entry.action else _KEY_WIDTH + 2
    label = f"{printable(entry.label)} ".ljust(indent - len(key))
    name: Cell = ((key, "accent" if entry.works else "dim"), (label, "strong" if entry.works else "dim"))
    text: Cell = ((entry.text, "" if entry.works else "dim"),)
    if entry.note:
        text += ((f" ({entry.note})", "dim"),)
    lines: Sequence[Cell] = [text]
    if indent + len(text_of(text)) > width:
        lines = wrap_cell(text, width - indent - 1)  # a wrapped line ends with a space
    indented = [cell(" " * indent) + line for line in lines]
    if len(key) + len(label) > indent:
        return [name, *indented]
    return [name + lines[0], *indented[1:]]


class EntryList(VirtualTable):
    """A list of headings and entries, whose cursor stops only on the first line of an entry."""

    def __init__(self) -> None:
        super().__init__("help", (Column("line", "", 20, flex=1),))
        self._lines: list[Cell] = []
        self.entries: dict[int, Entry] = {}  # by their first line

    def show(self, sections: Sections, width: int) -> None:
        self._lines, self.entries = [], {}
        for heading, entries in sections.items():
            if heading:
                self._lines += [(), cell(heading, "dim")] if self._lines else [cell(heading, "dim")]
            for entry in entries:
                self.entries[len(self._lines)] = entry
                self._lines += _lines(entry, width)
        rows = [str(number) for number in range(len(self._lines))]
        self.set_rows(rows, self._row_cells, empty=[cell("No action matches.", "dim")])
        self.action_edge(0)

    def _row_cells(self, row: str) -> Row:
        return {"line": self._lines[int(row)]}

    def _settle(self, step: int) -> None:
        """Move the cursor to the nearest entry in the direction `step`, and scroll all of that entry into view."""
        if not self.entries:
            return
        row, starts = int(self.cursor_id), list(self.entries)
        if step > 0:
            start = next((each for each in starts if each >= row), starts[-1])
        else:
            start = next((each for each in reversed(starts) if each <= row), starts[0])
        following = next((each for each in starts if each > start), len(self._lines))
        for line in (0 if start == starts[0] else following - 1, start):
            self.select(str(line))

    def action_move(self, rows: int) -> None:
        super().action_move(rows)
        self._settle(rows)

    def action_page(self, pages: float) -> None:
        super().action_page(pages)
        self._settle(1 if pages > 0 else -1)

    def action_edge(self, end: int) -> None:
        super().action_edge(end)
        self._settle(1)


class HelpDialog(ListDialog[str]):
    """The dialog of the help. Its result is the id of the chosen action. `sections` returns its content for a text."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("question_mark,f1,q", "leave", show=False),
        Binding("slash,ctrl+p", "search", show=False),
        # The list handles these itself, unless the search field has the focus.
        Binding("down", "move(1)", show=False),
        Binding("up", "move(-1)", show=False),
        Binding("pagedown", "page(1)", show=False),
        Binding("pageup", "page(-1)", show=False),
    ]
    kind = "-help"

    def __init__(self, sections: Callable[[str], Sections], glyphs: Glyphs, *, searching: bool = False) -> None:
        self._sections, self._list = sections, EntryList()
        self._field = self._new_field() if searching else None
        self._shown: tuple[str, int] | None = None  # the text and the width that the list was filled for
        keys = _SEARCH_KEYS if searching else "arrows move, enter runs it, / searches, esc closes"
        super().__init__("Help", self._list, glyphs, above=self._field, keys=keys)
        self.takes_text = searching

    def _new_field(self) -> Field:
        self._list.can_focus = False
        self._list.shows_cursor = True
        return Field(id="help-search", compact=True, placeholder="Search, such as upload or settings")

    def on_mount(self) -> None:
        self._fill()

    def on_resize(self) -> None:
        self._fill()

    def _fill(self) -> None:
        text = self._field.value if self._field is not None else ""
        width = min(self.app.size.width, _WIDTH) - _MARGINS
        if (text, width) != self._shown:
            self._shown = text, width
            self._list.show(self._sections(text), width)

    def opens_field(self, key: str) -> bool:
        if key == "slash":
            self.action_search()
        return key == "slash"

    def action_search(self) -> None:
        """Add the search field. It is not there from the start, because the help opens sooner without it."""
        if self._field is None:
            self._field = self._new_field()
            self.box.mount(self._field, before=0)
            self.box.border_subtitle = _SEARCH_KEYS
        self.set_focus(self._field)

    def action_move(self, rows: int) -> None:
        self._list.action_move(rows)

    def action_page(self, pages: int) -> None:
        self._list.action_page(pages)

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        self._fill()

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        self._fill()
        self._list.action_choose()

    def choose(self, row: str) -> None:
        entry = self._list.entries.get(int(row))
        if entry is not None and entry.action:
            self.dismiss(entry.action)
