"""The dialog of the search and the command line: an input field above a list of commands and actions.

Tab completes, and up and down select. Enter runs the row with the bar, or else the line as typed. An invalid command
stays in the field, with the error below it.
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


def _is_action(offer: CommandCompletion) -> bool:
    return offer.line.startswith(ACTION_SIGN)


def _is_meant_by(offer: CommandCompletion, text: str) -> bool:
    """Return whether `offer` is a result of the search or the typed command, and not just one way to continue."""
    command = command_or_none(text)
    return offer.is_result or (command is not None and command == command_or_none(offer.line))


class PromptDialog(Dialog[str]):
    """The dialog for the command line.

    Its result is a valid command line, or "!" followed by the id of an action. `line` is the initial text. `past` is
    the command history, newest last, which the up key goes through. `paths` returns completions for local paths.
    Reading the disk may be slow, so these are dropped if the user has edited the line in the meantime.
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
        self._offers = offers
        self._paths = paths
        self._history = list(past)
        self._history_depth = 0  # how many lines back in the history
        self._rejected = ("", "")  # a rejected line and its error; shown while the field has that line
        self._shown: dict[str, CommandCompletion] = {}  # by line, which is the id of its row
        self._offered: str | None = None  # the text that the completions are for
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
        self._show(self._field.value, self._offers(self._field.value))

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
        if event.value == self._offered:
            return
        self._show_error(self._rejected[1] if event.value == self._rejected[0] else "")
        self._show(event.value, self._offers(event.value))
        if self._paths is not None:
            complete_paths: Callable[[], Awaitable[None]] = partial(
                self._add_path_completions, self._paths, event.value
            )
            self.run_worker(complete_paths, group="look", exclusive=True, exit_on_error=False)

    async def _add_path_completions(self, paths: Paths, text: str) -> None:
        found = await paths(text)
        if found and self._field.value == text:
            self._show(text, [*self._offers(text), *found])

    def _show(self, text: str, offers: Sequence[CommandCompletion]) -> None:
        self._offered = text
        self._shown = {offer.line: offer for offer in offers}
        self._table.is_selected_elsewhere = bool(offers) and _is_meant_by(offers[0], text)
        empty = "Nothing matches." if command_or_none(text) is None else "enter runs the line as typed"
        self._table.set_rows(list(self._shown), self._cells, empty=[cell(empty, "dim")])
        self._table.action_edge(0)

    @property
    def _chosen(self) -> bool:
        """Whether enter takes the selected row instead of the typed text."""
        return self._table.is_selected_elsewhere

    def _cells(self, row: str) -> Row:
        offer = self._shown[row]
        name, text = cell(fmt.printable(offer.shown or offer.line), "accent"), cell(fmt.printable(offer.text), "dim")
        is_long = len(offer.shown) > self._table.column_width("line")
        if not offer.text or (_is_action(offer) and is_long):  # a name or a path matters more than the alignment
            return {">line": name + cell("  ") + text}
        return {"line": name, "text": text}

    def action_complete(self) -> None:
        """Insert the common prefix of all completions, or the selected command if that prefix adds nothing."""
        plain = [offer for offer in self._shown.values() if not offer.is_result]
        fill = common_prefix(plain)
        if len(plain) == 1:
            fill = plain[0].line + ("" if plain[0].line.rstrip("'").endswith("/") else " ")  # a folder may continue
        elif len(fill) <= len(self._field.value.strip()) and self._chosen and self._table.cursor_id:
            offer = self._shown[self._table.cursor_id]
            fill = "" if _is_action(offer) else f"{offer.line} "
        if fill and fill != self._field.value and len(fill) >= len(self._field.value.rstrip()):
            self._set_line(fill)

    def action_choose(self, step: int) -> None:
        """Select the next or previous completion. Moving up from the first one goes back through the command
        history.
        """
        if step < 0 and (not self._chosen or self._table.cursor_id == next(iter(self._shown), "")):
            self._recall(1)
        elif step > 0 and self._history_depth:
            self._recall(-1)
        elif self._shown:
            rows = step if self._chosen else 0
            self._table.is_selected_elsewhere = True
            self._table.action_move(rows)

    def _recall(self, step: int) -> None:
        self._history_depth = min(max(self._history_depth + step, 0), len(self._history))
        self._set_line(self._history[-self._history_depth] if self._history_depth else "")

    def _set_line(self, text: str) -> None:
        self._field.value = text
        self._field.cursor_position = len(text)

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        if self._chosen and self._table.cursor_id:
            self._submit_row(self._table.cursor_id)
        else:
            self._submit(self._field.value)

    def on_row_chosen(self, message: RowChosen) -> None:
        message.stop()
        self._submit_row(message.row)  # the list may have changed since the click

    def _submit_row(self, row: str) -> None:
        if row.startswith(ACTION_SIGN):
            self.dismiss(row)
        else:
            self._submit(row)

    def _submit(self, line: str) -> None:
        try:
            parse_command(line)
        except InvalidCommand as error:
            if line.strip() != self._field.value.strip():
                self._rejected = (f"{line} ", str(error))
                self._set_line(f"{line} ")  # a command from the list that needs arguments
            self._show_error(str(error))
        else:
            self.dismiss(line)

    def _show_error(self, text: str) -> None:
        self._below.set_lines([cell(fmt.printable(text), "warn")] if text else [()])
