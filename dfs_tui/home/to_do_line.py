"""The line of Home that counts the problems and suggestions, and opens their list."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

from textual.binding import Binding, BindingType

from dfs_core.problems.problem import SUGGESTION
from dfs_core.problems.suggestion_kinds import NO_CLUSTER_LOCK
from dfs_core.util.format import folder_list
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.home.health import current_problems
from dfs_tui.home.problem_list import is_for_practice
from dfs_tui.home.to_do_rows import to_do_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell
from dfs_tui.widgets.input_events import ActionRequested
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


class ToDoLine(Lines, can_focus=True):
    """Enter or a click opens the dialog "To do"."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("enter", "open", show=False)]
    FOCUS_ON_CLICK = False

    def action_open(self) -> None:
        self.post_message(ActionRequested("to_do"))

    def on_click(self) -> None:
        self.action_open()


def count_problems(view_model: ViewModel) -> int:
    """Return the number of errors and warnings in the list."""
    return sum(row.shown.severity != SUGGESTION for row in to_do_rows(view_model).values())


def to_do_text(view_model: ViewModel, *, has_enter: bool = False) -> Cell:
    """Return the line. The lines above it name the problems, so it names only a suggestion."""
    start: Cell = (("enter/C" if has_enter else "C", "accent"), (" To do: ", ""))
    suggestions = [each for each in current_problems(view_model) if each.severity == SUGGESTION]
    problems = count_problems(view_model)
    if suggestions and suggestions[0].kind == NO_CLUSTER_LOCK.name:
        more = f", {fmt.plural(problems, 'problem')}" if problems else ""
        return (*start, ("lock the cluster", "warn"), (more, "warn"))
    if problems:
        more = f", {fmt.plural(len(suggestions), 'suggestion')}" if suggestions else ""
        return (*start, (fmt.plural(problems, "problem"), "warn"), (more, "dim"))
    if view_model.view.connection is not ConnectionState.LIVE:
        return (*start, ("unknown until a node answers", "dim"))
    if (report := view_model.view.reference) is not None and report.limited_to:
        folders = fmt.printable(folder_list(report.limited_to))
        return (*start, (f"only the cluster's owner sees its problems; you may use {folders}", "dim"))
    if is_for_practice(view_model.view):
        return (*start, ("this cluster is for practice; create, join or restore a real one", "dim"))
    if suggestions:
        first = fmt.printable(suggestions[0].summary)
        return (*start, (fmt.plural(len(suggestions), "suggestion"), ""), (f" {view_model.glyphs.dot} {first}", "dim"))
    return (*start, ("the cluster reports no problem", "dim"))
