"""A form that carries out its request itself, and then shows the result.

The result appears in the same dialog because a second one might not open (see `Controller.show_dialog`), and the
secret of a new access key would then be lost.
"""

from __future__ import annotations

from collections.abc import Coroutine, Sequence
from typing import Any, ClassVar, Generic, TypeVar

from textual.binding import Binding, BindingType
from textual.widgets import Input

from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.dialog import Dialog

Choice = TypeVar("Choice", bound=str)
Outcome = TypeVar("Outcome")


class FormDialog(Dialog[None], Generic[Choice, Outcome]):
    """A form with text fields and one list of choices, which up and down select. Enter submits it."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("down", "choose(1)", show=False, priority=True),
        Binding("up", "choose(-1)", show=False, priority=True),
    ]

    def __init__(self, choices: Sequence[Choice], choice: Choice, glyphs: Glyphs) -> None:
        super().__init__(glyphs)
        self._choices, self.choice = choices, choice
        self.outcome: Outcome | None = None
        self.is_working, self.error = False, ""
        self._is_warned = False  # that leaving would interrupt the work

    def draw(self) -> None:
        """Show the form or, once there is an `outcome`, the result."""
        raise NotImplementedError

    def submit(self) -> Coroutine[Any, Any, Outcome | str] | None:
        """Return the work that gives the outcome or an error message, or None if the form is not valid."""
        raise NotImplementedError

    def on_mount(self) -> None:
        self.draw()

    def on_resize(self) -> None:
        self.draw()

    def action_leave(self) -> None:
        """Close the dialog. That interrupts work in progress, so it then takes a warning and a second escape."""
        if self.is_working and not self._is_warned:
            self._is_warned = True
            self.draw()
        else:
            super().action_leave()

    def action_choose(self, step: int) -> None:
        if self.outcome is None and not self.is_working:
            self.choice = self._choices[(self._choices.index(self.choice) + step) % len(self._choices)]
            self.error = ""
            self.draw()

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        self.error = ""
        self.draw()

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        if self.outcome is None and not self.is_working:
            if (work := self.submit()) is not None:
                self.is_working, self._is_warned = True, False
                self.set_focus(None)  # later keys must not change the submitted fields
                self.run_worker(self._finish(work, event.input), group="submit", exit_on_error=False)
            self.draw()

    async def _finish(self, work: Coroutine[Any, Any, Outcome | str], field: Input) -> None:
        try:
            found = await work
        finally:
            self.is_working = False
        if isinstance(found, str):
            self.error = found
            self.set_focus(field)
        else:
            self.outcome = found
        self.draw()

    def choice_lines(self, label: str) -> list[Cell]:
        """Return a line for each choice. The selected one has a mark, so that it is visible without colours."""
        return [
            (
                (("" if number else label).ljust(max(len(label), 8)), "dim"),
                (f"(*) {choice}", "strong") if choice == self.choice else (f"( ) {choice}", ""),
            )
            for number, choice in enumerate(self._choices)
        ]

    def status_lines(self, problem: str = "") -> list[Cell]:
        """Return the lines that report the work in progress, its error, or a `problem` of the form."""
        if self.is_working:
            warning = cell("Please wait. Another esc leaves the work half done.", "warn")
            return [cell("working ...", "accent"), *[warning] * self._is_warned]
        return [cell(line, "bad") for line in fmt.wrap(self.error or problem, self.line_width)]
