"""The one rule by which all questions are answered.

Every answer has one key, which the dialog shows and which stays while the dialog is open: `y` for a single answer, and
otherwise a letter of its label. Esc and `n` cancel. One answer is also selected, at first the first: tab and the arrows
select another, `y` confirms it, and enter does so only if it is harmless.

Keys that were not meant as an answer confirm nothing that matters. The key that has opened a question confirms only
what is harmless, and a letter counts only if it was pressed after the question opened.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from string import ascii_lowercase
from typing import NamedTuple

from rich.style import Style
from textual import events

from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.dialog import Dialog, Result
from dfs_tui.widgets.key_line import KeyLine

_STEPS = {"tab": 1, "right": 1, "shift+tab": -1, "left": -1}
_RESERVED = frozenset("ynq" + "ghjkl")  # these confirm, cancel, or move a cursor
_SELECTED = Style(reverse=True)  # visible without colours too


class Answer(NamedTuple):
    """An answer to a question. It is `harmless` if nothing is lost, interrupted or revealed by it.

    `key` is its letter. By default, that is the first free one of the label, initials first.
    """

    label: str
    run: Callable[[], object]
    harmless: bool = False
    key: str = ""


def answer_keys(answers: Sequence[Answer], opened_by: str = "") -> list[str]:
    """Return the key of each answer. Only a harmless answer may get the key `opened_by`, which may be repeating."""
    keys: list[str] = []
    chosen = {answer.key for answer in answers}
    for answer in answers:
        label = answer.label.lower()
        letters = [*(word[0] for word in label.split()), *label, *ascii_lowercase]
        free = [letter for letter in letters if letter in ascii_lowercase and letter not in _RESERVED | chosen]
        wanted = [answer.key] if answer.key else ["y"] if len(answers) == 1 else []
        keys.append(next(key for key in wanted + free if key not in keys and (answer.harmless or key != opened_by)))
    return keys


class Question(Dialog[Result]):
    """A dialog that is answered by the rule above."""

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
        answers, selected = self.answers(), self._selected()
        buttons = [
            (f"enter/{key}" if answer.harmless and position == selected else key, answer.label)
            for position, (key, answer) in enumerate(zip(self._keys(), answers, strict=True))
        ]
        line = self.buttons([*buttons, *options, ("esc", self.cancel_label)])
        if len(answers) > 1 and selected >= 0:
            label = answers[selected].label
            line = KeyLine(tuple((text, _SELECTED if text == label else tone) for text, tone in line), line.choices)
        return [cell(self._hint, "warn"), line]

    def is_answered_by(self, key: str) -> bool:
        """Return whether the printable `key` can confirm an answer."""
        return key == "y" or key in self._keys()

    def _keys(self) -> list[str]:
        return answer_keys(self.answers(), self.opened_by)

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
        elif event.key in self._keys() and event.time >= self.opened_at:
            self._run(answers[self._keys().index(event.key)])
        else:
            return
        event.stop()

    def confirm_with(self, key: str) -> None:
        """Run the selected answer if `key` may confirm it. Otherwise say which key does."""
        selected = self._selected()
        if selected < 0:
            self._show_hint(f"y has opened this question: press {self._keys()[0]}.")
        elif key == "y" or self.answers()[selected].harmless:
            self._run(self.answers()[selected])
        else:
            self._show_hint(f"Enter does not confirm this: press {self._keys()[selected]}.")

    def _run(self, answer: Answer) -> None:
        self._hint = ""
        answer.run()

    def _show_hint(self, hint: str) -> None:
        self._hint = hint
        self.draw()
