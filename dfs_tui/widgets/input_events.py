"""Textual messages that widgets post to report user input to the app."""

from __future__ import annotations

from dataclasses import dataclass

from textual.message import Message


@dataclass
class ActionRequested(Message):
    """The user requested an action from the keymap: with a key binding, by clicking a hint, or from the help."""

    action: str


@dataclass
class RowChosen(Message):
    """The user pressed enter on `row` of `table`, or double-clicked it."""

    table: str
    row: str


@dataclass
class CursorMoved(Message):
    """The cursor of `table` moved to `row`. `row` is empty if the table has no rows."""

    table: str
    row: str


@dataclass
class HeadingClicked(Message):
    """The user clicked the heading of `column` in a sortable table."""

    table: str
    column: str


@dataclass
class FilterTyped(Message):
    """The user edited the filter field."""

    text: str
