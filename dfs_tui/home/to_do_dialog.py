"""The dialog "To do": all problems and suggestions, with the whole text of the selected one."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from rich.cells import chop_cells
from textual.binding import Binding, BindingType

from dfs_core.problems.dated_text import dated_text
from dfs_core.problems.kinds import NEVER_MUTED
from dfs_core.problems.problem import ERROR, SUGGESTION, WARNING, Problem
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.home.to_do_rows import ToDoRow, to_do_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Row, Tone, cell
from dfs_tui.widgets.confirm_dialogs import Choice
from dfs_tui.widgets.input_events import CursorMoved
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

_COLUMNS = (Column("severity", "", 10), Column("summary", "", 20, flex=1), Column("age", "", 6, "right"))
_TONES: dict[str, Tone] = {ERROR: "bad", WARNING: "warn", SUGGESTION: "dim"}
_TEXT_HEIGHT = 8  # enough for most texts, so that the dialog keeps its size while the cursor moves
_TEXT_HEIGHT_MIN = 2  # one line of a page, and the line that numbers it
_LIST_HEIGHT_RESERVED = 4  # a long text leaves this much to the list
_LIST_HEIGHT_MIN = 3
_FRAME_HEIGHT = 3  # with the gap above the text
_FRAME_WIDTH = 6  # with the padding, and the indentation of the text
_MARGINS_HEIGHT = 4  # the dashboard's headline and message line stay visible
_MARGINS_WIDTH = 2
_TEXT_WIDTH_MIN = 2  # a wide character
_WIDTH_MAX = 120


class Item(NamedTuple):
    """A row of the list."""

    problem: Problem
    remedies: Sequence[Choice]


class ToDoDialog(ListDialog[Item]):
    """The list, which follows the cluster while it is open. Its result is the row whose remedy is to start.

    `next_steps` returns the rows that follow the problems.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("delete", "dismiss_suggestion", show=False),
        Binding("m", "mute", show=False),
        Binding("space", "turn_page", show=False),
        Binding("q", "leave", show=False),
    ]
    kind = "-to-do"

    def __init__(
        self,
        view_model: Callable[[], ViewModel],
        remedies: Callable[[Problem], Sequence[Choice]],
        next_steps: Callable[[], Sequence[Item]],
        dismiss_kind: Callable[[str], object],
        mute: Callable[[Problem], object],
    ) -> None:
        self._text = Lines("to-do-text")
        super().__init__("To do", VirtualTable("to-do", _COLUMNS), view_model().glyphs, below=self._text)
        self._view_model = view_model
        self._dismiss_kind = dismiss_kind
        self._mute = mute
        self._remedies = remedies
        self._next_steps = next_steps
        self._rows: dict[str, ToDoRow] = {}
        self._page = 0

    def on_mount(self) -> None:
        self.show()

    def _item(self, row: str) -> Item | None:
        if row not in self._rows:
            return None
        shown, problems = self._rows[row]
        for step in self._next_steps():
            if step.problem == shown:
                return step
        remedies: dict[str, Choice] = {}  # by label, because the problems of a row share some
        for problem in problems:
            for remedy in self._remedies(problem):
                remedies.setdefault(remedy.label, remedy)
        return Item(shown, list(remedies.values()))

    def on_resize(self) -> None:
        self.show()

    def on_cursor_moved(self, message: CursorMoved) -> None:
        message.stop()
        self._page = 0
        self.show()

    def choose(self, row: str) -> None:
        item = self._item(row)
        if item is not None and item.remedies:
            self.dismiss(item)

    def action_turn_page(self) -> None:
        self._page += 1
        self.show()

    def action_dismiss_suggestion(self) -> None:
        if kind := self._dismissible_kind(self._view_model()):
            self._dismiss_kind(kind)

    def _dismissible_kind(self, view_model: ViewModel) -> str:
        """Return the kind of the selected suggestion. Returns "" if the user cannot dismiss the selected row."""
        row = self._rows.get(self.table.cursor_id)
        if row is None or row.shown.severity != SUGGESTION or not view_model.changeable:
            return ""
        return row.shown.kind

    def action_mute(self) -> None:
        """Close the dialog with the selected row, whose remedies are then to mute each of its kinds."""
        problems = self._mutable_problems(self._view_model())
        if not problems:
            return
        choices = [
            Choice(f"Mute {problem.kind}", partial(self._mute, problem), problem.summary) for problem in problems
        ]
        self.dismiss(Item(self._rows[self.table.cursor_id].shown, choices))

    def _mutable_problems(self, view_model: ViewModel) -> list[Problem]:
        """Return a problem of each kind in the selected row that can be muted. Only the cluster's list sends alerts."""
        row = self._rows.get(self.table.cursor_id)
        status = view_model.view.reference
        if row is None or status is None or not view_model.changeable:
            return []
        alerting_kinds = {problem.kind for problem in status.problems if problem.severity != SUGGESTION}
        mutable_kinds = alerting_kinds.difference(NEVER_MUTED)
        by_kind = {problem.kind: problem for problem in row.problems if problem.kind in mutable_kinds}
        return list(by_kind.values())

    def _key_hints(self, view_model: ViewModel) -> str:
        if self._dismissible_kind(view_model):
            return f"del dismisses it for the cluster, {self.keys}"
        if self._mutable_problems(view_model):
            return f"m mutes its alerts, {self.keys}"
        return self.keys

    def show(self) -> None:
        """Draw the current list."""
        view_model = self._view_model()
        is_live = view_model.view.connection is ConnectionState.LIVE
        self._rows = to_do_rows(view_model)
        for step in self._next_steps():
            self._rows[step.problem.kind] = ToDoRow(step.problem, ())
        empty = "There is nothing to do." if is_live else "The problems are unknown until a node answers."
        if (report := view_model.view.reference) is not None and report.limited_to:
            empty = "Only the cluster's owner sees its problems."
        cells = partial(self._cells, wall_s=view_model.wall_s)
        self.table.set_rows(list(self._rows), cells, empty=[cell(empty, "dim")])
        note = view_model.age_note
        if not note and is_live:
            note = view_model.machine_note
        self.set_frame_title(self.box, f"{self.heading} {self.glyphs.dot} {note}" if note else self.heading)
        self.box.border_subtitle = self._key_hints(view_model)
        self._show_text()

    def _cells(self, row: str, wall_s: float) -> Row:
        problem = self._rows[row].shown
        return {
            "severity": cell(problem.severity, _TONES.get(problem.severity, "accent")),
            "summary": cell(fmt.printable(problem.summary)),
            "age": cell(fmt.age(wall_s - problem.since_ms / 1000), "dim") if problem.since_ms else (),
        }

    def _show_text(self) -> None:
        """Share the height between the list and the text. A text that is still too long gets pages."""
        width = min(self.app.size.width - _MARGINS_WIDTH, _WIDTH_MAX)
        height = self.app.size.height - _FRAME_HEIGHT - _MARGINS_HEIGHT
        item = self._item(self.table.cursor_id)
        lines: list[Cell] = []
        text_height = 0
        if item is not None:
            lines = _full_text(item, max(width - _FRAME_WIDTH, _TEXT_WIDTH_MIN))
            wanted_height = max(len(lines), _TEXT_HEIGHT)
            available_height = max(height - _LIST_HEIGHT_RESERVED, _TEXT_HEIGHT_MIN)
            text_height = min(wanted_height, available_height)
        if len(lines) > text_height:
            lines = self._current_page(lines, text_height)
        self.box.styles.width = width
        self.table.styles.height = max(min(len(self._rows) + 1, height - text_height), _LIST_HEIGHT_MIN)
        self._text.styles.height = text_height
        self._text.set_lines(lines)

    def _current_page(self, lines: Sequence[Cell], height: int) -> list[Cell]:
        """Return the page of `lines` that the user has turned to. The first page follows the last."""
        lines_per_page = height - 1  # one more line has the number of the page
        page_count = math.ceil(len(lines) / lines_per_page)
        page = self._page % page_count
        start = page * lines_per_page
        page_number = cell(f"page {page + 1} of {page_count}; space turns it", "accent")
        return [*lines[start : start + lines_per_page], page_number]


def _full_text(item: Item, width: int) -> list[Cell]:
    def wrapped(text: str, tone: Tone = "") -> list[Cell]:
        return [cell(part, tone) for line in fmt.wrap(text, width) for part in chop_cells(line, width)]

    problem = item.problem
    lines = [*wrapped(dated_text(problem.summary, problem.since_ms), "strong"), *wrapped(problem.details), ()]
    if not item.remedies:
        return [*lines, *wrapped(problem.remedy.text, "accent")]
    offer = " / ".join(remedy.label for remedy in item.remedies)
    advice = f"By hand: {problem.remedy.text}" if problem.remedy.text else ""
    return [*lines, *wrapped(f"enter: {offer}", "accent"), *wrapped(advice, "dim")]
