"""A prompt for a value that the cluster checks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from textual.app import ComposeResult
from textual.widgets import Input

from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.dialog import Dialog, Prose, Result
from dfs_tui.widgets.fields import Field, ListDirectory, PathInput
from dfs_tui.widgets.format import printable
from dfs_tui.widgets.path_dialogs import choice_lines, insert_path


class ValueDialog(Dialog[Result]):
    """A prompt that closes with the result of `submit(text)`. If that is an error message, the text can be edited."""

    takes_text = True
    cancel_label = "Cancel"
    more_keys: Sequence[tuple[str, str]] = ()

    def __init__(
        self,
        title: str,
        text: Sequence[str | Cell],
        submit: Callable[[str], Awaitable[Result | str]],
        glyphs: Glyphs,
        *,
        label: str,
        verb: str,
        max_length: int = 0,
        is_secret: bool = False,
        field: Field | None = None,
    ) -> None:
        super().__init__(glyphs)
        self.heading = title
        self._submit = submit
        self._label = label
        self._verb = verb
        self._is_secret = is_secret
        self._above = Prose("answer-above", [*text, ""])
        self._field = field or Field(id="answer", compact=True, select_on_focus=False, max_length=max_length)
        self._below = Prose("answer-below")
        self._is_working = False

    def compose(self) -> ComposeResult:
        yield self.frame(self.heading, self._above, self.field(self._label, self._field), self._below)

    def on_mount(self) -> None:
        self._field.focus()
        self._show(())

    @property
    def is_confirming(self) -> bool:
        return self._is_working

    def hide_secrets(self) -> None:
        self._field.password = self._is_secret

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        self._show(())

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        if self._field.value.strip() and not self._is_working:
            self._is_working = True
            self._show(cell("working ...", "accent"))
            self.run_worker(self._finish(), name="value", exit_on_error=False)

    async def _finish(self) -> None:
        try:
            found = await self._submit(self._field.value.strip())
        finally:
            self._is_working = False
        if isinstance(found, str):
            self._show(cell(printable(found), "warn"))
        elif self.is_active:
            self.dismiss(found)
        else:  # ctrl+c has opened a question above this dialog
            self._show(())

    def _show(self, *lines: Cell) -> None:
        keys = [("enter", self._verb), *self.more_keys, ("esc", self.cancel_label)]
        self._below.set_lines([*lines, self.buttons(keys)])


class PathValueDialog(ValueDialog[Result]):
    """A `ValueDialog` for a local path, with tab completion."""

    more_keys = (("tab", "complete"),)

    def __init__(
        self,
        title: str,
        text: Sequence[str | Cell],
        submit: Callable[[str], Awaitable[Result | str]],
        list_directory: ListDirectory,
        glyphs: Glyphs,
        *,
        verb: str,
    ) -> None:
        field = PathInput(list_directory, id="place")
        super().__init__(title, text, submit, glyphs, label="path", verb=verb, is_secret=True, field=field)

    def on_path_input_choices_found(self, message: PathInput.ChoicesFound) -> None:
        message.stop()
        self._show(*choice_lines(message.choices, self.line_width, self.glyphs) or [()])

    def on_drop_input_text_pasted(self, message: PathInput.TextPasted) -> None:
        message.stop()
        insert_path(message)
