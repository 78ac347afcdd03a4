"""The dialog that takes a passphrase or the recovery sheet.

The secret goes only to the `submit` function. It is no result of the dialog, and errors about it, which may quote a
part of a sheet, are shown only here.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence

from textual import events
from textual.app import ComposeResult
from textual.widgets import Input

from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.dialog import Dialog, Prose
from dfs_tui.widgets.fields import Field

_SHEET = re.compile(r"dfs recovery sheet|dfs ?r ?[1li]", re.IGNORECASE)  # as in a copy by hand
_GO_ON = "Your input is kept. Add to it, or retype only a wrong group or line."


class SecretField(Field):
    """A masked field that takes all lines of pasted text."""

    def __init__(self) -> None:
        super().__init__(id="secret", compact=True, select_on_focus=False, password=True)

    def on_paste(self, event: events.Paste) -> None:
        event.stop()
        event.prevent_default()
        self.replace(" ".join(event.text.splitlines()), *self.selection)


class SecretDialog(Dialog[bool]):
    """A prompt that stays open until `submit(text)` returns no error message. Its result is then True."""

    takes_text = True

    def __init__(
        self,
        title: str,
        text: Sequence[str | Cell],
        verb: str,
        submit: Callable[[str], Awaitable[str | None]],
        glyphs: Glyphs,
    ) -> None:
        super().__init__(glyphs)
        self.heading, self.verb, self._submit = title, verb, submit
        self._above, self._below = Prose("answer-above", [*text, ""]), Prose("answer-below")
        self._field = SecretField()
        self._is_trying = False
        self._kept = ""  # the incomplete or mistyped sheet with which the field begins

    def compose(self) -> ComposeResult:
        yield self.frame(self.heading, self._above, self.field("secret", self._field), self._below)

    def on_mount(self) -> None:
        self._field.focus()
        self._show(())

    @property
    def is_confirming(self) -> bool:
        return self._is_trying

    @property
    def is_idle(self) -> bool:
        """Whether nothing has been typed. Otherwise, closing the dialog would turn the rest of a secret into keys."""
        return not self._field.value

    def hide_secrets(self) -> None:
        self._show(())

    def _show(self, *lines: Cell) -> None:
        self._below.set_lines([*lines, self.buttons([("enter", self.verb), ("ctrl+u", "Clear"), ("esc", "Cancel")])])

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        if self._field.value.strip() and not self._is_trying:
            self._is_trying = True
            self._show(cell(f"{self.verb}ing ...", "accent"))
            self.run_worker(self._try(), name="secret", description="secret", exit_on_error=False)

    def _secret_in(self, typed: str) -> str:
        from dfs_core.local.recovery_sheet_builder import continued_sheet

        if self._kept and typed.startswith(self._kept):
            return continued_sheet(self._kept, typed.removeprefix(self._kept))
        return typed

    async def _try(self) -> None:
        typed = self._field.value
        try:
            secret = self._secret_in(typed)
            error = await self._submit(secret)
        finally:
            self._is_trying = False
        typed_meanwhile = self._field.value.removeprefix(typed)
        self._field.clear()
        self._kept = f"{secret} " if error is not None and _SHEET.search(secret) else ""
        if error is None:
            self.dismiss(True)
        elif self._kept:
            self._field.insert_text_at_cursor(self._kept + typed_meanwhile)
            self._show(cell(fmt.printable(error), "warn"), cell(_GO_ON))
        else:
            self._show(cell(fmt.printable(error), "warn"))
