"""Text fields: the plain one, one that recognises dropped files, the filter field, and one that completes paths."""

from __future__ import annotations

import unicodedata
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import ClassVar

from textual import events
from textual.binding import Binding, BindingType
from textual.message import Message
from textual.widgets import Input

from dfs_tui.widgets.messages import FilterTyped
from dfs_tui.widgets.path_completion import complete, split_path
from dfs_tui.widgets.text_lines import LazyStyles


class Field(LazyStyles, Input):  # type: ignore[misc]  # a class method of Textual
    """A text field that handles keys in their order, also if many arrive at once over a slow line.

    Textual inserts a letter at once, but backspace and all other keys with bindings take the way over the app first.
    """

    def validate(self, value: str) -> None:
        """Do nothing. Without validators, Textual still sets a class, and computes all styles of the field again."""

    async def _on_key(self, event: events.Key) -> None:
        """Called before Textual's own handler."""
        for binding in self._bindings.key_to_bindings.get(event.key, ()):
            if not binding.priority and await self.app.run_action(binding.action, self):
                event.stop()
                event.prevent_default()
                return


class DropInput(Field):
    """A text field. The handler of `Pasted` either takes the files that the text names, or returns the text with
    `take_text`.
    """

    @dataclass
    class Pasted(Message):
        """Text was pasted, or files were dropped, while this field had the focus."""

        field: DropInput
        text: str

    def _on_paste(self, event: events.Paste) -> None:
        event.stop()
        event.prevent_default()
        if event.text:
            self.post_message(self.Pasted(self, event.text))

    def take_text(self, text: str) -> None:
        """Insert the first line of a text that names no files, without control characters: a line break would act as
        enter. All others may be part of a key.
        """
        lines = text.splitlines()
        if lines:
            self.insert_text_at_cursor("".join(char for char in lines[0] if unicodedata.category(char) != "Cc"))


class FilterLine(DropInput):
    """The filter field. Enter keeps the filter, escape removes it."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("escape", "clear", show=False)]

    def __init__(self) -> None:
        super().__init__(id="filter", compact=True)

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        if self.display:
            self.post_message(FilterTyped(event.value, closed=False))

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        self.post_message(FilterTyped(self.value, closed=True))

    def action_clear(self) -> None:
        self.value = ""
        self.post_message(FilterTyped("", closed=True))


ListFolder = Callable[[str], Awaitable[Sequence[str]]]


class PathInput(DropInput):
    """A field for a local path. `list_folder` returns the names in a folder, folders with a slash at the end."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("tab", "complete", show=False)]

    @dataclass
    class ChoicesFound(Message):
        """Tab was pressed. `choices`: the possible names; empty if there is at most one."""

        choices: tuple[str, ...]

    def __init__(self, list_folder: ListFolder, *, value: str = "", id: str | None = None) -> None:  # noqa: A002
        super().__init__(value=value, id=id, compact=True, select_on_focus=False)
        self._list_folder = list_folder

    def action_complete(self) -> None:
        """Handle the tab key. Reading a folder may take long, so it runs in a worker."""
        self.run_worker(self._complete(self.value), group="complete", exclusive=True, exit_on_error=False)

    async def _complete(self, text: str) -> None:
        _, folder, _ = split_path(text)
        names = await self._list_folder(folder)
        if self.value != text:
            return
        found = complete(text, lambda _: names)
        self.value = found.text
        self.cursor_position = len(found.text)
        self.post_message(self.ChoicesFound(found.choices))
