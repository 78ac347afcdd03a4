"""The dialog "To do": all problems and suggestions, with the whole text of the selected one."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from rich.cells import chop_cells
from textual.binding import Binding, BindingType

from dfs_core.client import problems_of
from dfs_core.problems.dated_text import dated_text
from dfs_core.problems.kinds import NEVER_MUTED
from dfs_core.problems.problem import ERROR, SUGGESTION, WARNING, Problem
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.home.health import current_problems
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
_LIST_HEIGHT_MIN = 4
_FRAME_HEIGHT = 3  # with the gap above the text
_FRAME_WIDTH = 6  # with the padding, and the indentation of the text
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
        self._problems: dict[str, Problem] = {}
        self._page = 0

    def on_mount(self) -> None:
        self.show()

    def _item(self, row: str) -> Item | None:
        if (problem := self._problems.get(row)) is None:
            return None
        steps = (each for each in self._next_steps() if each.problem == problem)
        return next(steps, None) or Item(problem, self._remedies(problem))

    def on_resize(self) -> None:
        self.show()

    def on_cursor_moved(self, message: CursorMoved) -> None:
        message.stop()
        self._page = 0
        self.show()

    def choose(self, row: str) -> None:
        if (item := self._item(row)) and item.remedies:
            self.dismiss(item)

    def action_turn_page(self) -> None:
        self._page += 1
        self.show()

    def action_dismiss_suggestion(self) -> None:
        if kind := self._dismissible_kind(self._view_model()):
            self._dismiss_kind(kind)

    def _dismissible_kind(self, view_model: ViewModel) -> str:
        problem = self._problems.get(self.table.cursor_id)
        return problem.kind if problem and problem.severity == SUGGESTION and view_model.changeable else ""

    def action_mute(self) -> None:
        if problem := self._mutable_problem(self._view_model()):
            self.dismiss(Item(problem, [Choice("Mute its alerts", partial(self._mute, problem))]))

    def _mutable_problem(self, view_model: ViewModel) -> Problem | None:
        """Return the selected problem if its alerts can be muted. Only those of the cluster's list send any."""
        problem = self._problems.get(self.table.cursor_id)
        status = view_model.view.reference
        if problem is None or status is None or not view_model.changeable:
            return None
        kinds = {each.kind for each in problems_of(status) if each.severity != SUGGESTION}
        return problem if problem.kind in kinds.difference(NEVER_MUTED) else None

    def _key_hints(self, view_model: ViewModel) -> str:
        if self._dismissible_kind(view_model):
            return f"del dismisses it for the cluster, {self.keys}"
        return f"m mutes its alerts, {self.keys}" if self._mutable_problem(view_model) else self.keys

    def show(self) -> None:
        """Draw the current list."""
        view_model = self._view_model()
        is_live = view_model.view.connection is ConnectionState.LIVE
        problems = current_problems(view_model)
        self._problems = _by_row([*problems, *(each.problem for each in self._next_steps())])
        empty = "There is nothing to do." if is_live else "The problems are unknown until a node answers."
        cells = partial(self._cells, wall_s=view_model.wall_s)
        self.table.set_rows(list(self._problems), cells, empty=[cell(empty, "dim")])
        note = view_model.age_note or view_model.machine_note * is_live
        self.set_frame_title(self.box, f"{self.heading} {self.glyphs.dot} {note}" if note else self.heading)
        self.box.border_subtitle = self._key_hints(view_model)
        self._show_text()

    def _cells(self, row: str, wall_s: float) -> Row:
        problem = self._problems[row]
        return {
            "severity": cell(problem.severity, _TONES.get(problem.severity, "accent")),
            "summary": cell(fmt.printable(problem.summary)),
            "age": cell(fmt.age(wall_s - problem.since_ms / 1000), "dim") if problem.since_ms else (),
        }

    def _show_text(self) -> None:
        """Share the height between the list and the text. A text that is still too long gets pages."""
        width = min(self.app.size.width - 2, _WIDTH_MAX)
        height = self.app.size.height - _FRAME_HEIGHT - 4  # the headline and the message line stay visible
        item = self._item(self.table.cursor_id)
        lines = _full_text(item, max(width - _FRAME_WIDTH, 2)) if item else []
        wanted = max(len(lines), _TEXT_HEIGHT) if item else 0
        text_height = min(wanted, max(height - _LIST_HEIGHT_MIN, 2))
        if len(lines) > text_height:
            starts = range(0, len(lines), text_height - 1)
            page = self._page % len(starts)
            lines = lines[starts[page] : starts[page] + starts.step]
            lines.append(cell(f"page {page + 1} of {len(starts)}; space turns it", "accent"))
        self.box.styles.width = width
        self.table.styles.height = max(min(len(self._problems) + 1, height - text_height), 3)
        self._text.styles.height = text_height
        self._text.set_lines(lines)


def _by_row(problems: Sequence[Problem]) -> dict[str, Problem]:
    """Give each problem an id that outlasts changes of its text, so that the cursor stays on it."""
    seen = Counter[str]()
    rows = {}
    for problem in problems:
        identity = "/".join((problem.kind, *problem.nodes, problem.subject))
        seen[identity] += 1
        rows[f"{identity}/{seen[identity]}"] = problem
    return rows


def _full_text(item: Item, width: int) -> list[Cell]:
    def wrapped(text: str, tone: Tone = "") -> list[Cell]:
        return [cell(part, tone) for line in fmt.wrap(text, width) for part in chop_cells(line, width)]

    problem = item.problem
    lines = [*wrapped(dated_text(problem.summary, problem.since_ms), "strong"), *wrapped(problem.details), ()]
    if not item.remedies:
        return [*lines, *wrapped(problem.remedy.text, "accent")]
    offer = " / ".join(each.label for each in item.remedies)
    advice = f"By hand: {problem.remedy.text}" if problem.remedy.text else ""
    return [*lines, *wrapped(f"enter: {offer}", "accent"), *wrapped(advice, "dim")]
