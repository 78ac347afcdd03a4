"""The help dialog: the main keys of the current view on one page, and behind it a list of all actions and symbols.

In the list, enter runs the selected action, and / filters by words.
"""

from __future__ import annotations

from itertools import zip_longest
from typing import ClassVar

from textual.binding import Binding, BindingType
from textual.widgets import Input

from dfs_tui.app.action_search import SYNONYMS
from dfs_tui.keymap import (
    LIST_ACTIONS,
    MOVES,
    USER_COMMANDS,
    VIEWS,
    Action,
    KeyTable,
    describe_scope,
    in_view,
    shown_keys,
)
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, cell, text_of
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

_COLUMNS = (Column("key", "KEY", 18), Column("label", "", 12, priority=1), Column("text", "WHAT IT DOES", 30, flex=1))
_KEY_WIDTH = 9
_ENTRY_WIDTH = 25
_COLUMN_HEIGHT = 16  # so many entries fit a window of 80 x 24
# What the first page shows besides the view's own keys and the user's commands.
_BASIC_ACTIONS = ("filter", "mark", "sort", "store", "retrieve", "undo", "start", "palette", "back", "quit")
_BASIC_MOVES = ("j k", "tab")
_OWN = "In this view"


def overview(table: KeyTable, view: str) -> list[Cell]:
    """Return the main keys of `view` with their labels, with a column for each heading."""
    columns = {
        _OWN: [],
        "In lists": [_entry(keys, label) for keys, label in MOVES if keys in _BASIC_MOVES],
        "Everywhere": [_entry(f"1-{len(VIEWS)}", "Views")],
    }
    for action in table.actions:
        works = action.keys and in_view(action, view) and table.action_for(action.keys[0], view) is action
        is_main = _heading(action) == _OWN or action.id in _BASIC_ACTIONS or action.group == USER_COMMANDS
        if works and is_main:
            columns[_heading(action)].append(_entry(table.first_key(action.id), action.label))
    own = columns[_OWN]
    if len(own) > _COLUMN_HEIGHT:
        columns[_OWN] = own[:_COLUMN_HEIGHT]
        columns["In lists"] += [_title(""), _title("Also in this view"), *own[_COLUMN_HEIGHT:]]
    lines = zip_longest(*([_title(heading), *entries] for heading, entries in columns.items()), fillvalue=_title(""))
    return [tuple(span for entry in line for span in entry) for line in lines]


def _title(text: str) -> Cell:
    return cell(text.ljust(_ENTRY_WIDTH), "strong")


def _heading(action: Action) -> str:
    if action.label == "Actions" or (action.views and action.group != LIST_ACTIONS):
        return _OWN
    return "In lists" if action.group == LIST_ACTIONS else "Everywhere"


def _entry(key: str, label: str) -> Cell:
    width = max(len(key) + 1, _KEY_WIDTH)
    return (
        (key.ljust(width), "accent"),
        (fmt.pad(fmt.clip(label, _ENTRY_WIDTH - width - 1, ""), _ENTRY_WIDTH - width), ""),
    )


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


class HelpDialog(ListDialog[str]):
    """The dialog that lists the key bindings. Its result is the chosen action's id. Actions of other views are
    dimmed.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("question_mark,f1,q", "leave", show=False),
        Binding("slash", "filter", show=False),
        Binding("tab", "list_all", show=False, priority=True),
        Binding("j,down,enter", "list_all", show=False),
    ]
    AUTO_FOCUS = ""  # otherwise the hidden filter field would take the keys
    kind = "-help"

    def __init__(self, table: KeyTable, view: str, glyphs: Glyphs) -> None:
        self._filter = Field(id="help-filter", compact=True, placeholder="words")
        self._overview = Lines("help-overview")
        self._overview.set_lines(overview(table, view))
        hint = "tab lists all keys and symbols, / searches them, esc closes"
        listed = VirtualTable("help", _COLUMNS)
        super().__init__("Key bindings", listed, glyphs, above=self._filter, below=self._overview, keys=hint)
        self._keys, self._view, self._signs = table, view, symbol_legend(glyphs)
        self.table.set_rows(self._ids(), self._cells)

    def opens_field(self, key: str) -> bool:
        if key == "slash":
            self.action_filter()
        return key == "slash"

    def action_list_all(self) -> None:
        """Replace the overview by the list of all actions."""
        self._overview.display, self.table.display = False, True
        self.box.styles.max_height = "100%"
        self.box.border_subtitle = "enter runs it, / filters, esc closes"
        self.set_focus(self.table)

    def action_filter(self) -> None:
        """Show and focus the filter field. A line matches if it contains all of the typed words."""
        self.action_list_all()
        self._filter.display = True
        self.set_focus(self._filter)

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        words = event.value.casefold().split()
        kept = (
            [row for row in self._ids() if all(word in self._searchable_text(row) for word in words)]
            if words
            else self._ids()
        )
        self.table.set_rows(kept, self._cells, empty=[cell("No key binding matches.", "dim")])

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        self.table.focus()

    def _searchable_text(self, row: str) -> str:
        """Return the lower-case text of a row for the filter to search, or "" for a heading."""
        if row.startswith("group "):
            return ""
        return " ".join([*map(text_of, self._cells(row).values()), SYNONYMS.get(row, "")]).casefold()

    def _ids(self) -> list[str]:
        """Return the ids of the help's rows in display order.

        The current view's actions come first, then all other actions by group, the navigation keys and the symbols.
        """
        here = [action for action in self._keys.actions if action.views and in_view(action, self._view)]
        shown = [action for action in self._keys.hints(self._view) if action in here]
        first = dict.fromkeys(action.id for action in (*shown, *here))
        ids = ["group In this view", *first] if first else []
        for group in dict.fromkeys(action.group for action in self._keys.actions):
            others = [action.id for action in self._keys.actions if action.group == group and action.id not in first]
            ids += [f"group {group}", *others] if others else []
        ids += ["group Moving", *(f"move {number}" for number in range(len(MOVES)))]
        return [*ids, "group Symbols", *(f"sign {number}" for number in range(len(self._signs)))]

    def _cells(self, row: str) -> Row:
        kind, _, rest = row.partition(" ")
        if kind == "group":
            return {"key": cell(rest, "strong")}
        if kind in ("move", "sign"):
            keys, text = (MOVES if kind == "move" else self._signs)[int(rest)]
            return {"key": cell(f"  {keys}", "accent"), "text": cell(text)}
        action = self._keys.by_id[row]
        here = in_view(action, self._view)
        elsewhere = "" if here else f"  ({describe_scope(action)})"
        return {
            "key": cell(f"  {shown_keys(action) or 'in the menu' * action.in_menu}", "accent" if here else "dim"),
            "label": cell(action.label, "" if here else "dim"),
            "text": ((action.text, "" if here else "dim"), (elsewhere, "dim")),
        }

    def choose(self, row: str) -> None:
        if row in self._keys.by_id:
            self.dismiss(row)
