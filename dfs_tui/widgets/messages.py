"""Messages from widgets about what the user wants. Only the app handles them."""

from __future__ import annotations

from dataclasses import dataclass

from textual.message import Message


@dataclass
class ActionRequested(Message):
    """A key, a click on a hint or a line of the help asks for an action of the key table."""

    action: str


@dataclass
class RowChosen(Message):
    """Enter or a click on the row under the cursor of `table`."""

    table: str
    row: str


@dataclass
class CursorMoved(Message):
    """The cursor of `table` is on `row`; empty if the table is empty."""

    table: str
    row: str


@dataclass
class HeadingClicked(Message):
    """A click on the heading of `column`, in a table that the app sorts."""

    table: str
    column: str


@dataclass
class FilterTyped(Message):
    """The text of the filter field. `closed`: the field was left, and the list gets the focus."""

    text: str
    closed: bool
