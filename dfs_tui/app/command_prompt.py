"""The dialog of the search and the command line: an input field above a list of commands and actions.

Tab completes, and up and down select. Enter runs the row that has the selection bar, or else the line as typed. An
invalid command stays in the field, with the error below it.

Each row of the list is an *offer*, and the offer's `line` is the id of the row. There are three kinds:

- A completion continues the typed text. Its line is a command line, which may still lack arguments.
- A command that the search has found has `is_result`, and its name as the line.
- An action that the search has found has `is_result` too. It cannot be typed, so its line is `ACTION_SIGN` and its id.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import ClassVar

from textual import events
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.widgets import Input

from dfs_tui.app.command_parser import InvalidCommand, command_or_none, common_prefix, parse_command
from dfs_tui.app.command_search import ACTION_SIGN
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Column, Glyphs, Row, cell
from dfs_tui.widgets.dialog import Dialog
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.input_events import RowChosen
from dfs_tui.widgets.path_completion import CommandCompletion
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

_COMMANDS = (Column("line", "", 18, flex=2), Column("text", "", 35, flex=3))
_PLACEHOLDER = "Search, such as upload or settings, or type a command"
Offers = Callable[[str], Sequence[CommandCompletion]]
Paths = Callable[[str], Awaitable[Sequence[CommandCompletion]]]


def _is_action(line: str) -> bool:
    return line.startswith(ACTION_SIGN)


def _is_meant_by(offer: CommandCompletion, text: str) -> bool:
    """Return whether `offer` is a result of the search or the typed command, and not just one way to continue."""
    if offer.is_result:
        return True
    command = command_or_none(text)
    return command is not None and command == command_or_none(offer.line)


class PromptDialog(Dialog[str]):
    """The dialog for the command line.

    Its result is a valid command line, or the line of an action. `line` is the initial text. `past` is the command
    history, newest last, which the up key goes through. `paths` returns completions for local paths. Reading the disk
    may be slow, so these are dropped if the user has edited the line in the meantime.
    """

    takes_text = True
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("tab", "complete", show=False, priority=True),
        Binding("down", "choose(1)", show=False, priority=True),
        Binding("up", "choose(-1)", show=False, priority=True),
    ]

    def __init__(
        self,
        title: str,
        offers: Offers,
        glyphs: Glyphs,
        *,
        past: Sequence[str] = (),
        paths: Paths | None = None,
        line: str = "",
    ) -> None:
        super().__init__(glyphs)
        self.heading = title
        self._offers_for = offers
        self._paths = paths
        self._history = list(past)
        self._history_depth = 0  # how many lines back in the history
        self._rejected_line = ""
        self._rejection = ""  # the error of `_rejected_line`, which is shown while the field has that line
        self._offers: dict[str, CommandCompletion] = {}  # by row id
        self._offers_text: str | None = None  # the text that `_offers` are for
        self._field = Field(line, id="prompt", compact=True, select_on_focus=False, placeholder=_PLACEHOLDER)
        self._table = VirtualTable("prompt-offers", _COMMANDS)
        self._below = Lines("prompt-below")

    def compose(self) -> ComposeResult:
        frame = self.frame(self.heading, self.field(":", self._field), self._table, self._below)
        frame.border_subtitle = "tab completes, enter runs it, esc closes"
        frame.add_class("-prompt")
        yield frame

    def on_mount(self) -> None:
        self._table.can_focus = False
        self._field.focus()
        self._show(self._field.value, self._offers_for(self._field.value))

    async def on_key(self, event: events.Key) -> None:
        """Forward keys to the input field if they are pressed before it has the focus."""
        if self.focused is not None:
            return
        if event.is_printable and event.character is not None:
            event.stop()
            self._field.insert_text_at_cursor(event.character)
        elif event.key == "enter":
            event.stop()
            await self._field.action_submit()

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        if event.value == self._offers_text:  # the list is already that of this text
            return
        self._show_error(self._rejection if event.value == self._rejected_line else "")
        self._show(event.value, self._offers_for(event.value))
        if self._paths is not None:
            complete_paths: Callable[[], Awaitable[None]] = partial(
                self._add_path_completions, self._paths, event.value
            )
            self.run_worker(complete_paths, group="look", exclusive=True, exit_on_error=False)

    async def _add_path_completions(self, paths: Paths, text: str) -> None:
        completions = await paths(text)
        if completions and self._field.value == text:
            self._show(text, [*self._offers_for(text), *completions])

    def _show(self, text: str, offers: Sequence[CommandCompletion]) -> None:
        self._offers_text = text
        self._offers = {offer.line: offer for offer in offers}
        self._has_bar = bool(offers) and _is_meant_by(offers[0], text)
        empty = "Nothing matches." if command_or_none(text) is None else "enter runs the line as typed"
        self._table.set_rows(list(self._offers), self._cells, empty=[cell(empty, "dim")])
        self._table.action_edge(0)  # to the first row

    @property
    def _has_bar(self) -> bool:
        """Whether the list shows its selection bar, so that enter takes the selected row instead of the typed text."""
        return self._table.is_selected_elsewhere

    @_has_bar.setter
    def _has_bar(self, has_bar: bool) -> None:
        self._table.is_selected_elsewhere = has_bar

    @property
    def _row_with_bar(self) -> str:
        """The id of the row that has the selection bar, or "" if none has."""
        return self._table.cursor_id if self._has_bar else ""

    def _cells(self, row: str) -> Row:
        offer = self._offers[row]
        name = cell(fmt.printable(offer.shown or offer.line), "accent")
        text = cell(fmt.printable(offer.text), "dim")
        is_long_action = _is_action(offer.line) and len(offer.shown) > self._table.column_width("line")
        if not offer.text or is_long_action:  # a name or a path matters more than the alignment
            return {">line": name + cell("  ") + text}  # with ">", the cell extends over the following columns
        return {"line": name, "text": text}

    def action_complete(self) -> None:
        """Complete the typed line, but never shorten it."""
        typed = self._field.value
        completed = self._completed_line(typed)
        if completed and completed != typed and len(completed) >= len(typed.rstrip()):
            self._set_line(completed)

    def _completed_line(self, typed: str) -> str:
        """Return the common prefix of all completions, or the selected command if that prefix adds nothing.

        Returns "" if there is nothing to insert.
        """
        completions = [offer for offer in self._offers.values() if not offer.is_result]
        if len(completions) == 1:
            line = completions[0].line
            ends_with_folder = line.rstrip("'").endswith("/")  # a path may be quoted
            return line if ends_with_folder else f"{line} "  # the path of a folder may continue
        prefix = common_prefix(completions)
        selected = self._row_with_bar
        if len(prefix) > len(typed.strip()) or not selected:
            return prefix
        if _is_action(selected):
            return ""
        return f"{selected} "

    def action_choose(self, step: int) -> None:
        """Select the next offer (`step` 1) or the previous one (-1). Above the first one lies the command history."""
        first_row = next(iter(self._offers), "")
        is_at_top = not self._has_bar or self._table.cursor_id == first_row
        if step < 0 and is_at_top:
            self._recall(self._history_depth + 1)
        elif step > 0 and self._history_depth:
            self._recall(self._history_depth - 1)
        elif self._offers:
            rows = step if self._has_bar else 0  # the first key only makes the bar appear
            self._has_bar = True
            self._table.action_move(rows)

    def _recall(self, depth: int) -> None:
        """Put the command that is `depth` lines back in the history into the field. A depth of 0 empties the field."""
        self._history_depth = min(depth, len(self._history))
        self._set_line(self._history[-self._history_depth] if self._history_depth else "")

    def _set_line(self, text: str) -> None:
        self._field.value = text
        self._field.cursor_position = len(text)

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        if self._row_with_bar:
            self._submit_row(self._row_with_bar)
        else:
            self._submit(self._field.value)

    def on_row_chosen(self, message: RowChosen) -> None:
        message.stop()
        self._submit_row(message.row)  # the list may have changed since the click

    def _submit_row(self, row: str) -> None:
        if _is_action(row):
            self.dismiss(row)
        else:
            self._submit(row)

    def _submit(self, line: str) -> None:
        try:
            parse_command(line)
        except InvalidCommand as error:
            if line.strip() != self._field.value.strip():  # a command from the list that needs arguments
                # Setting the line fires `on_input_changed`, which would otherwise clear the error.
                self._rejected_line = f"{line} "
                self._rejection = str(error)
                self._set_line(self._rejected_line)
            self._show_error(str(error))
        else:
            self.dismiss(line)

    def _show_error(self, text: str) -> None:
        self._below.set_lines([cell(fmt.printable(text), "warn")] if text else [()])
