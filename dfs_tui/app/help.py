"""The help: one list of the actions that work now, each with its key and a sentence.

Above the list, one line has the keys that work everywhere; it is called the *map*. The list begins with the actions of
this view, and emergencies come last. Enter runs the selected action, and so does its key. No sentence is cut.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from textual import events
from textual.binding import Binding, BindingType

from dfs_tui.keymap import (
    DISRUPTIVE,
    EMERGENCIES,
    LAST_HINTS,
    LIST_ACTIONS,
    MOVES,
    USER_COMMANDS,
    VIEWS,
    Action,
    KeyTable,
    in_view,
    key_name,
)
from dfs_tui.textual_internals.partial_repaint import set_border_label
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, cell, text_of, wrap_cell
from dfs_tui.widgets.format import printable, sentence
from dfs_tui.widgets.input_events import CursorMoved
from dfs_tui.widgets.key_line import key_line
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp

_WIDTH = 96  # of the dialog, as in the style sheet
_MARGINS = 6  # its frame, and the margins and the scrollbar of the list
_KEY_WIDTH, _LABEL_WIDTH = 8, 15
_NO_LABEL_WIDTH = 2  # takes the place of the label after a movement key or a symbol
_THIS_VIEW, _EMERGENCIES = "In this view", "Emergencies"
_FIRST_HEADINGS = (_THIS_VIEW, USER_COMMANDS, "Views", "General")
_KEYS = "enter runs it, / searches, esc closes"
_CLOSING_KEYS = ("question_mark", "f1", "q", "escape")
_SEARCH = "command"  # the action that opens the search
_IN_MAP = (_SEARCH, "palette", "back", "quit")  # the map has these, so they need no row
_ENTER = "enter"  # stands for an action in the row of the enter key, which the lists handle themselves


class Entry(NamedTuple):
    """An item of the help. `action` is empty for a movement key or a symbol, and `note` follows the sentence."""

    action: str
    key: str
    label: str
    text: str
    note: str = ""


Sections = dict[str, list[Entry]]  # by heading
_ENTER_IN_FILES = Entry(_ENTER, "enter", "Details", "Open the folder, or show the file's details.")


def open_help(app: DfsApp) -> None:
    """Open the help, and run the action that the user chooses there."""

    def run(action: str) -> None:
        if action == _ENTER:
            app.pane.main_table().action_choose()
        else:
            app.perform(action)

    table = app.settings.table
    sections = sections_for(app)
    listed_actions = {entry.action for entries in sections.values() for entry in entries}.union(_IN_MAP)
    actions_by_key = {}
    for action in table.actions:
        if action.id in listed_actions:
            for key in table.working_keys(action, app.key_context):
                actions_by_key[key] = action.id
    dialog = HelpDialog(map_line(table), sections, actions_by_key, partial(app.perform, _SEARCH), app.glyphs)
    app.commands.ask(dialog, run)


def map_line(table: KeyTable) -> Cell:
    """Return the line with the keys that lead everywhere."""
    view_keys = [table.first_key(f"view_{name}") for name, _, _ in VIEWS]
    default_view_keys = [key for _, key, _ in VIEWS]
    views = f"{view_keys[0]}-{view_keys[-1]}" if view_keys == default_view_keys else " ".join(view_keys)
    # A key such as q would close the help instead of quitting, so the map prefers another.
    quit_keys = [key_name(key) for key in table.by_id["quit"].keys if key not in _CLOSING_KEYS]
    choices = [
        (views, "Views"),
        ("j k", "Move"),
        (table.first_key("back"), "Back"),
        (table.first_key(_SEARCH), "Search"),
        (quit_keys[0] if quit_keys else table.first_key("quit"), "Quit"),
    ]
    return (("  ", ""), *key_line([(key, label) for key, label in choices if key]))


def sections_for(app: DfsApp) -> Sections:
    """Return the content of the help: all that works now. No section is empty."""
    view = app.key_context
    # The sections appear in the order in which they are added.
    sections: Sections = {heading: [] for heading in _FIRST_HEADINGS}
    for action, heading in _headings_by_action(app.settings.table, view).items():
        if _has_row(app, action, view):
            sections.setdefault(heading, []).append(_entry(app, action, view))
    if app.list_name == "keys" and app.pane.main_table().cursor_id:  # the cursor is on a row of Files
        sections[_THIS_VIEW].insert(0, _ENTER_IN_FILES)
    emergencies = sections.pop(_EMERGENCIES, [])  # to add them again at the end
    sections["Moving"] = [_legend_entry(keys, does) for keys, does in MOVES]
    sections["Symbols"] = [_legend_entry(signs, meaning) for signs, meaning in symbol_legend(app.glyphs)]
    sections[_EMERGENCIES] = emergencies
    return {heading: entries for heading, entries in sections.items() if entries}


def _headings_by_action(table: KeyTable, view: str) -> dict[Action, str]:
    """Return every action with the heading of its section, in the order of their rows."""
    headings = dict.fromkeys(_own_actions(table, view), _THIS_VIEW)
    for action in table.actions:
        if action not in headings:
            headings[action] = _EMERGENCIES if action.id in EMERGENCIES else action.group
    return headings


def _own_actions(table: KeyTable, view: str) -> list[Action]:
    """Return the actions for the first section: those of the footer, the others with a key, and those of a menu.

    Disruptive actions come last in each of the three groups. The list also has the actions of other views, which
    `_has_row` leaves out.
    """
    in_footer = [action for action in table.hints(view) if action.id not in LAST_HINTS]
    view_specific = [action for action in table.actions if action.views and action.group != LIST_ACTIONS]
    with_key = [action for action in view_specific if action.keys]
    in_menu = [action for action in view_specific if not action.keys and action.id not in EMERGENCIES]
    ordered = []
    for actions in (in_footer, with_key, in_menu):
        ordered += sorted(actions, key=lambda action: action.id in DISRUPTIVE)
    return ordered


def _has_row(app: DfsApp, action: Action, view: str) -> bool:
    if action.id == "help" or action.id in _IN_MAP:
        return False
    return in_view(action, view) and app.can_do(action.id)


def _entry(app: DfsApp, action: Action, view: str) -> Entry:
    text = printable(action.text) if action.group == USER_COMMANDS else sentence(action.text)
    keys = [key_name(key) for key in app.settings.table.working_keys(action, view)]
    first_key = keys[0] if keys else ""
    note = f"also {', '.join(keys[1:])}" if len(keys) > 1 else ""
    return Entry(action.id, first_key, app.label_of(action.id), text, note)


def _legend_entry(keys_or_signs: str, meaning: str) -> Entry:
    return Entry(action="", key=keys_or_signs, label="", text=sentence(meaning))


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
    indent = _KEY_WIDTH + (_LABEL_WIDTH if entry.action else _NO_LABEL_WIDTH)
    label = f"{printable(entry.label)} ".ljust(indent - len(key))
    name: Cell = ((key, "accent"), (label, "strong"))
    text: Cell = cell(entry.text)
    if entry.note:
        text += ((f" ({entry.note})", "dim"),)
    lines: Sequence[Cell] = [text]
    if indent + len(text_of(text)) > width:
        lines = wrap_cell(text, width - indent - 1)  # a wrapped line ends with a space
    indented = [cell(" " * indent) + line for line in lines]
    if len(key) + len(label) > indent:  # the name reaches into the column of the text, so it gets a line of its own
        return [name, *indented]
    return [name + lines[0], *indented[1:]]


class EntryList(VirtualTable):
    """A list of headings and entries, whose cursor stops only on the first line of an entry.

    Each line is a row of the table, and the row's id is the number of the line.
    """

    def __init__(self) -> None:
        super().__init__("help", (Column("line", "", 20, flex=1),))
        self._lines: list[Cell] = []
        self.entries: dict[int, Entry] = {}  # by their first line

    def show(self, sections: Sections, width: int) -> None:
        self._lines = []
        self.entries = {}
        for heading, entries in sections.items():
            if self._lines:
                self._lines.append(())  # an empty line between the sections
            self._lines.append(cell(heading, "dim"))
            for entry in entries:
                self.entries[len(self._lines)] = entry
                self._lines += _lines(entry, width)
        rows = [str(number) for number in range(len(self._lines))]
        self.set_rows(rows, self._row_cells)
        self.action_edge(0)

    @property
    def position(self) -> int:
        """The number of the entry under the cursor, counted from 1."""
        return max(bisect_right(list(self.entries), int(self.cursor_id)), 1)

    def _row_cells(self, row: str) -> Row:
        return {"line": self._lines[int(row)]}

    def _snap_to_entry(self, *, downwards: bool) -> None:
        """Move the cursor to the nearest first line of an entry, and scroll all of that entry into view."""
        cursor_line = int(self.cursor_id)
        first_lines = list(self.entries)
        last_index = len(first_lines) - 1
        if downwards:  # to the first entry that begins at or below the cursor
            index = min(bisect_left(first_lines, cursor_line), last_index)
        else:  # to the last entry that begins at or above the cursor
            index = max(bisect_right(first_lines, cursor_line) - 1, 0)

        # The list scrolls to follow the cursor, so the cursor first visits the other line that must be in view.
        if index == 0:
            other_line = 0  # the first heading
        elif index == last_index:
            other_line = len(self._lines) - 1
        else:
            other_line = first_lines[index + 1] - 1
        self.select(str(other_line))
        self.select(str(first_lines[index]))

    def action_move(self, rows: int) -> None:
        super().action_move(rows)
        self._snap_to_entry(downwards=rows > 0)

    def action_page(self, pages: float) -> None:
        super().action_page(pages)
        self._snap_to_entry(downwards=pages > 0)

    def action_edge(self, end: int) -> None:
        super().action_edge(end)
        self._snap_to_entry(downwards=True)


class HelpDialog(ListDialog[str]):
    """The dialog of the help. Its result is the id of the chosen action."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding(",".join(_CLOSING_KEYS), "leave", show=False)]
    kind = "-help"

    def __init__(
        self,
        first_line: Cell,
        sections: Sections,
        actions_by_key: Mapping[str, str],
        open_search: Callable[[], None],
        glyphs: Glyphs,
    ) -> None:
        self._sections = sections
        self._list = EntryList()
        self._actions_by_key = actions_by_key
        self._open_search = open_search
        self._width = 0  # that the list was filled for
        above = Lines("help-map")
        above.set_lines([first_line])
        super().__init__("Help: press a key to use it", self._list, glyphs, above=above, keys=_KEYS)

    def on_mount(self) -> None:
        self._fill()

    def on_resize(self) -> None:
        self._fill()

    def _fill(self) -> None:
        width = min(self.app.size.width, _WIDTH) - _MARGINS
        if width != self._width:
            self._width = width
            self._list.show(self._sections, width)
            self._show_count()

    def on_cursor_moved(self, message: CursorMoved) -> None:
        message.stop()
        self._show_count()

    def _show_count(self) -> None:
        subtitle = f"{self._list.position} of {len(self._list.entries)} {self.glyphs.dot} {_KEYS}"
        set_border_label(self.box, subtitle, is_top=False)

    def opens_field(self, key: str) -> bool:
        """Hand the slash key over to the dashboard's search, which takes the place of the help."""
        if key != "slash":
            return False
        self.dismiss(None)
        self._open_search()
        return True

    def on_key(self, event: events.Key) -> None:
        """Run the action of the key, unless the help needs that key itself."""
        if event.key in _CLOSING_KEYS or event.key in self._list.bound_keys():
            return
        if event.key in self._actions_by_key:
            event.stop()
            self.dismiss(self._actions_by_key[event.key])

    def choose(self, row: str) -> None:
        entry = self._list.entries.get(int(row))
        if entry is not None and entry.action:
            self.dismiss(entry.action)
