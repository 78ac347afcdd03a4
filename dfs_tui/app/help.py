"""The help dialog: all key bindings, those of the current view first, and a legend of the symbols on screen.

Enter runs the selected action, and / filters the list by words.
"""

from __future__ import annotations

from typing import ClassVar

from textual.binding import Binding, BindingType
from textual.widgets import Input

from dfs_tui.app.action_search import SYNONYMS
from dfs_tui.keymap import MOVES, KeyTable, describe_scope, in_view, shown_keys
from dfs_tui.widgets.cells import Column, Glyphs, Row, cell, text_of
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable

_COLUMNS = (Column("key", "KEY", 18), Column("label", "", 12, priority=1), Column("text", "WHAT IT DOES", 30, flex=1))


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
    ]
    kind = "-help"

    def __init__(self, table: KeyTable, view: str, glyphs: Glyphs) -> None:
        self._filter = Field(id="help-filter", compact=True, placeholder="words")
        hint = "enter runs it, / filters, esc closes"
        super().__init__("Key bindings", VirtualTable("help", _COLUMNS), glyphs, above=self._filter, keys=hint)
        self._keys, self._view, self._signs = table, view, symbol_legend(glyphs)
        self.table.set_rows(self._ids(), self._cells)

    def opens_field(self, key: str) -> bool:
        if key == "slash":
            self.action_filter()
        return key == "slash"

    def action_filter(self) -> None:
        """Show and focus the filter field. A line matches if it contains all of the typed words."""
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
            "key": cell(f"  {shown_keys(action)}", "accent" if here else "dim"),
            "label": cell(action.label, "" if here else "dim"),
            "text": ((action.text, "" if here else "dim"), (elsewhere, "dim")),
        }

    def choose(self, row: str) -> None:
        if row in self._keys.by_id:
            self.dismiss(row)
