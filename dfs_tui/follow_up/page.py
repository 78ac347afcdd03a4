"""The page of a recovery or a theft: one sentence, the steps, and whether files are missing."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from textual.binding import Binding, BindingType

from dfs_tui.cluster.state import ConnectionState
from dfs_tui.follow_up.plans import Plan, Progress, heading, next_step
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Row, Tone, cell
from dfs_tui.widgets.input_events import CursorMoved
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.follow_up.actions import FollowUpActions

_COLUMNS = (Column("label", "", 38), Column("state", "", 10, flex=1))
_WIDTH_MAX = 96  # longer lines are hard to read
_FRAME_WIDTH = 4
_STATEMENT_LINES, _FILE_LINES = 4, 2
_CHECK_EVERY_S = 3.0


class StepsPage(ListDialog[Callable[[], object]]):
    """The page, which follows the cluster while it is open. Its result is the function that the user has chosen."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("f", "files", show=False),
        Binding("b", "by_hand", show=False),
        Binding("m", "mute", show=False),
        Binding("q", "leave", show=False),
    ]
    kind = "-steps"

    def __init__(self, plan: Plan, follow_up: FollowUpActions) -> None:
        self._matter, self._text = Lines("steps-matter"), Lines("steps-text")
        table = VirtualTable("steps", _COLUMNS)
        super().__init__(plan.title, table, follow_up.glyphs, above=self._matter, below=self._text)
        self._plan = plan
        self._follow_up = follow_up
        self._steps: dict[str, Progress] = {}

    def on_mount(self) -> None:
        check = partial(self._follow_up.missing_files.check, self._plan)
        check()
        self.set_interval(_CHECK_EVERY_S, check)
        self.show()

    def on_resize(self) -> None:
        self.show()

    def on_cursor_moved(self, message: CursorMoved) -> None:
        message.stop()
        self.show()

    @property
    def _open_step(self) -> Progress | None:
        """The selected step, if it can be taken now."""
        step = self._steps.get(self.table.cursor_id)
        return step if step and step.problems else None

    def choose(self, row: str) -> None:
        if (step := self._steps[row]).problems:
            self.dismiss(partial(self._follow_up.take, self._plan, step))

    def action_files(self) -> None:
        self.dismiss(partial(self._follow_up.missing_files.show, self._plan))

    def action_by_hand(self) -> None:
        if step := self._open_step:
            self.dismiss(partial(self._follow_up.show_by_hand, self._plan, step))

    def action_mute(self) -> None:
        if (step := self._open_step) and not self._follow_up.app.read_only:
            self.dismiss(partial(self._follow_up.app.cluster_settings.ask_mute, step.problems[0]))

    def show(self) -> None:
        """Draw the current steps. If the selected one has ended, select the next."""
        steps = self._follow_up.progress(self._plan)
        was_open = self._open_step is not None or not self._steps
        self._steps = {str(step.number): step for step in steps}
        self.table.set_rows(list(self._steps), self._cells)
        following = next_step(steps)
        if following and was_open and self._open_step is None:
            self.table.select(str(following.number))

        width = min(self.app.size.width, _WIDTH_MAX)
        self.box.styles.width = width
        self.table.styles.height = len(steps) + 1
        self.set_frame_title(self.box, heading(self._plan, steps))
        self.box.border_subtitle = self._key_hints()
        self._matter.set_lines([self._matter_line(is_finished=following is None)])
        self._text.set_lines(self._text_lines(max(width - _FRAME_WIDTH, 2)))

    def _matter_line(self, *, is_finished: bool) -> Cell:
        view = self._follow_up.bridge.view
        if view.connection is not ConnectionState.LIVE or not view.can_store:  # a node then lists no steps
            return cell("The steps are unknown until enough nodes answer.", "warn")
        return cell("No step is left.", "good") if is_finished else cell(self._plan.matter, "warn")

    def _key_hints(self) -> str:
        keys = ["f missing files"]
        if self._open_step:
            keys += ["b by hand"] if self._follow_up.app.read_only else ["b by hand", "m mutes its alerts"]
        return ", ".join((*keys, self.keys))

    def _cells(self, row: str) -> Row:
        step = self._steps[row]
        label = f"{step.number}  {step.label}"
        if step.problems:
            return {"label": cell(label, "strong")}
        if step.waits_for:
            return {"label": cell(label, "dim"), "state": cell(f"after step {step.waits_for}", "dim")}
        if not self._follow_up.bridge.view.can_store:
            return {"label": cell(label, "dim")}
        # No tick: the cluster does not remember whether the step was taken, skipped or never needed.
        return {"label": cell(label, "dim"), "state": cell("closed", "dim")}

    def _text_lines(self, width: int) -> list[Cell]:
        """Return the lines below the steps. Their number is fixed, so that the page keeps its size."""

        def lines(text: str, count: int, tone: Tone = "") -> list[Cell]:
            wrapped = fmt.wrap_to(fmt.printable(text), width, count, self.glyphs.ellipsis)
            return [cell(line, tone) for line in wrapped] + [()] * (count - len(wrapped))

        statement = offer = ""
        if step := self._open_step:
            statement = self._follow_up.statement_of(step)
            offer = "enter: " + " / ".join(each.label for each in self._follow_up.choices(step))
        files, tone = self._follow_up.missing_files.summary(self._plan)
        return [*lines(statement, _STATEMENT_LINES), *lines(offer, 1, "accent"), (), *lines(files, _FILE_LINES, tone)]
