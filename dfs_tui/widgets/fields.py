"""Text input fields: a base class, a field that accepts dropped files, the filter field, and a path field."""

from __future__ import annotations

import asyncio
import unicodedata
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import ClassVar

from textual import events
from textual.binding import Binding, BindingType
from textual.message import Message
from textual.widgets import Input

from dfs_tui.textual_internals.accessors import bindings_of
from dfs_tui.textual_internals.lazy_styles import LazyStyles
from dfs_tui.widgets.input_events import FilterTyped
from dfs_tui.widgets.path_completion import complete, split_path

PASTE_CHECKS = "paste"  # the group of workers that look for files in text pasted into a field; later keys wait for them


class Field(LazyStyles, Input):  # type: ignore[misc]  # a class method of Textual
    """A text field that handles key presses in order, even if many arrive together over a slow connection.

    Textual inserts characters immediately, but routes backspace and every other bound key through the app first, so a
    later character could overtake them.
    """

    def validate(self, value: str) -> None:
        """Skip validation. Textual's version would recompute all of the field's styles, even without validators."""

    async def on_key(self, event: events.Key) -> None:
        """Run the action bound to the pressed key immediately. Textual calls this before its own key handler."""
        for binding in bindings_of(self, event.key):
            if not binding.priority and await self.app.run_action(binding.action, self):
                event.stop()
                event.prevent_default()
                return


class DropInput(Field):
    """A text field on which the user can drop files. A terminal delivers dropped files as pasted paths.

    Pasted text is therefore not inserted, but posted in a `TextPasted` message. The handler either processes the files,
    or passes ordinary text back with `insert_pasted`.
    """

    @dataclass
    class TextPasted(Message):
        """Text was pasted, or files were dropped, while this field had the focus."""

        field: DropInput
        text: str

    def on_paste(self, event: events.Paste) -> None:
        event.stop()
        event.prevent_default()
        if event.text:
            self.post_message(self.TextPasted(self, event.text))

    def insert_pasted(self, text: str) -> None:
        """Insert the first line of pasted text at the cursor.

        Control characters are removed, since a line break would act as enter. Any other character is valid in a key,
        and is kept.
        """
        lines = text.splitlines()
        if lines:
            self.insert_text_at_cursor("".join(char for char in lines[0] if unicodedata.category(char) != "Cc"))


class FilterLine(DropInput):
    """The input field for a list's filter. The app handles enter and escape, because it routes the keys after them."""

    def __init__(self) -> None:
        super().__init__(id="filter", compact=True)

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        if self.display and event.value == self.value:  # a long list may take longer to filter than the next key
            self.post_message(FilterTyped(event.value))

    async def settled_value(self) -> str:
        """Return the text, after the field has handled all keys that were sent to it."""
        handled = asyncio.Event()
        if self.call_later(handled.set):
            await handled.wait()
        return self.value


COMPLETION_WAIT_S = 1.0
ListDirectory = Callable[[str], Awaitable[Sequence[str]]]


class PathInput(DropInput):
    """An input field for a local path, with tab completion.

    `list_directory` returns the names in a directory, with a trailing slash on subdirectories.
    """

    BINDINGS: ClassVar[list[BindingType]] = [Binding("tab", "complete", show=False)]

    @dataclass
    class ChoicesFound(Message):
        """Posted after tab completion. `choices` holds the matching names, or is empty if there was at most one
        match.
        """

        choices: tuple[str, ...]

    def __init__(self, list_directory: ListDirectory, *, value: str = "", id: str | None = None) -> None:  # noqa: A002
        super().__init__(value=value, id=id, compact=True, select_on_focus=False)
        self._list_directory = list_directory

    async def action_complete(self) -> None:
        """Complete the typed path. Later keys wait for the completion, unless listing the directory is slow."""
        done, text = asyncio.Event(), self.value

        async def complete_and_signal() -> None:
            await self._complete(text)
            done.set()

        self.run_worker(complete_and_signal(), group="complete", exclusive=True, exit_on_error=False)
        with suppress(TimeoutError):
            await asyncio.wait_for(done.wait(), COMPLETION_WAIT_S)

    async def _complete(self, text: str) -> None:
        _, directory, _ = split_path(text)
        names = await self._list_directory(directory)
        if self.value != text:
            return
        found = complete(text, lambda _: names)
        self.value = found.text
        self.cursor_position = len(found.text)
        self.post_message(self.ChoicesFound(found.choices))
