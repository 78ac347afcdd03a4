"""The one rule by which all questions are answered.

`y` confirms the selected answer, and enter does so only if that answer is harmless. Tab and the arrows select another
answer. Esc and `n` cancel. The key that has opened a question confirms only what is harmless.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from textual import events

from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.dialog import Dialog, Result

_STEPS = {"tab": 1, "right": 1, "shift+tab": -1, "left": -1}


class Answer(NamedTuple):
    """An answer to a question. It is `harmless` if nothing is lost, interrupted or revealed by it."""

    label: str
    run: Callable[[], object]
    harmless: bool = False


class Question(Dialog[Result]):
    """A dialog that is answered by the rule above. At first, its first answer is selected."""

    cancel_label = "Cancel"
    _chosen: int | None = None  # the answer that the user has moved to
    _hint = ""

    def answers(self) -> Sequence[Answer]:
        """Return the answers that are possible now."""
        raise NotImplementedError

    def draw(self) -> None:
        """Show the dialog's content, including `answer_lines`."""
        raise NotImplementedError

    def answer_lines(self, *options: tuple[str, str]) -> list[Cell]:
        """Return the last two lines of the dialog. `options` holds the (key, label) pairs of its switches."""
        buttons = []
        select_key = "right" if "tab" in dict(options) else "tab"
        answers = self.answers()
        for position, answer in enumerate(answers):
            if position == self._selected():
                buttons.append(("enter/y" if answer.harmless else "y", answer.label))
            else:
                steps = (position - self._selected() - 1) % len(answers) + 1
                buttons.append((",".join([select_key] * steps + ["y"]), answer.label))
        return [cell(self._hint, "warn"), self.buttons([*buttons, *options, ("esc", self.cancel_label)])]

    def _selected(self) -> int:
        """Return the position of the selected answer, or -1 while a repeated `y` must not confirm it."""
        if self._chosen is not None:
            return self._chosen
        if self.opened_by == "y" and not self.answers()[0].harmless:
            return -1
        return 0

    def on_key(self, event: events.Key) -> None:
        answers = self.answers()
        if event.key == "n":
            self.action_leave()
        elif answers and event.key in _STEPS:
            self._chosen = (self._selected() + _STEPS[event.key]) % len(answers)
            self._show_hint("")
        elif answers and event.key in ("y", "enter"):
            self.confirm_with(event.key)
        else:
            return
        event.stop()

    def confirm_with(self, key: str) -> None:
        """Run the selected answer if `key` may confirm it. Otherwise say which key does."""
        if self._selected() < 0:
            self._show_hint("y has opened this question: first select the answer.")
            return
        answer = self.answers()[self._selected()]
        if key == "y" or answer.harmless:
            self._hint = ""
            answer.run()
        else:
            self._show_hint("Enter does not confirm this: press y.")

    def _show_hint(self, hint: str) -> None:
        self._hint = hint
        self.draw()
