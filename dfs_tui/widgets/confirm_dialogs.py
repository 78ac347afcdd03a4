"""Small dialogs: confirm an action, enter a name or a point in time, or choose from a menu."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from textual import events
from textual.app import ComposeResult
from textual.widgets import Input

from dfs_tui.keymap import key_name
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer, Question
from dfs_tui.widgets.cells import Cell, Column, Glyphs, MenuItem, Row, cell
from dfs_tui.widgets.dialog import Dialog, Prose, Result
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable


class ConfirmDialog(Question[Answer]):
    """A question with a text. Its result is the chosen answer, which the caller runs, or None if it was cancelled."""

    def __init__(
        self, title: str, text: Sequence[str | Cell], answers: Sequence[Answer], glyphs: Glyphs, *, danger: bool = False
    ) -> None:
        super().__init__(glyphs)
        self.heading = title
        self._answers = answers
        self._danger = danger
        self._text = Prose("confirm-text", text)
        self._below = Prose("confirm-below")

    def compose(self) -> ComposeResult:
        self.draw()
        yield self.frame(self.heading, self._text, self._below, danger=self._danger)

    def answers(self) -> list[Answer]:
        return [answer._replace(run=partial(self.dismiss, answer)) for answer in self._answers]

    def draw(self) -> None:
        self._below.set_lines(self.answer_lines())


class AskDialog(Dialog[Result]):
    """A dialog that prompts for one line of text."""

    takes_text = True

    def __init__(
        self,
        title: str,
        label: str,
        parse: Callable[[str], Result | None],
        preview: Callable[[str], Sequence[Cell]],
        glyphs: Glyphs,
        *,
        above: Sequence[str | Cell] = (),
        field: Input | None = None,
        danger: bool = False,
        invalid_message: str = "",
        cursor: int | None = None,
    ) -> None:
        """Create a dialog that prompts for one line of text.

        `parse` converts the typed text to the dialog's result, or returns None if the text is not valid. `preview`
        returns the lines to show below the field for the typed text. `invalid_message` is shown if the user presses
        enter on invalid text; leave it empty if the preview already explains the problem. `cursor` is the initial
        position in the field, by default its end.
        """
        super().__init__(glyphs)
        self.heading, self._danger, self._invalid_message = title, danger, invalid_message
        self._parse, self._preview, self._cursor = parse, preview, cursor
        self.input_field = field or Field(id="answer", compact=True, select_on_focus=False)
        self._above, self._below = [Prose("answer-above", above)] if above else [], Prose("answer-below")
        self._row = self.field(label, self.input_field) if label else self.input_field

    def compose(self) -> ComposeResult:
        yield self.frame(self.heading, *self._above, self._row, self._below, danger=self._danger)

    def on_mount(self) -> None:
        self.input_field.focus()
        self.input_field.cursor_position = len(self.input_field.value) if self._cursor is None else self._cursor
        self.update_preview()

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        self.update_preview()

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        if (result := self._parse(self.input_field.value)) is not None:
            self.dismiss(result)
        else:
            self.update_preview(self._invalid_message)

    def update_preview(self, error: str = "") -> None:
        """Redraw the lines below the field: the message `error`, if any, then the preview of what enter would do."""
        self._below.set_lines([cell(error, "warn"), *self._preview(self.input_field.value)])


def ask_text(title: str, prompt: str, glyphs: Glyphs) -> AskDialog[str]:
    """Return a dialog that prompts for arbitrary text."""
    buttons = Dialog.buttons([("enter", "Continue"), ("esc", "Cancel")])
    return AskDialog(title, "", str, lambda _: [buttons], glyphs, above=[prompt])


def stem_of(name: str) -> str:
    """Return the name of a file without its extension."""
    return name.rpartition(".")[0].removesuffix(".tar") or name


def ask_file_name(
    title: str,
    name: str,
    folder: str,
    problem: Callable[[str], str],
    glyphs: Glyphs,
    *,
    verb: str = "Rename",
    has_extension: bool = False,
) -> AskDialog[str]:
    """Return a dialog that prompts for the name of a file or folder in `folder`, starting with `name`.

    `problem` returns why a name cannot be used, or "". With `has_extension`, the cursor starts before the extension.
    """

    def trimmed(typed: str) -> str:
        return typed if typed == name else typed.strip().removesuffix("/")

    def parse(typed: str) -> str | None:
        return trimmed(typed) if trimmed(typed) and not problem(trimmed(typed)) else None

    def preview(typed: str) -> Sequence[Cell]:
        why_not = problem(trimmed(typed)) if trimmed(typed) else ""
        where = cell(f"in {fmt.clip_middle(fmt.printable(folder or '/'), 64, glyphs.ellipsis)}", "dim")
        buttons = Dialog.buttons([("enter", verb), ("esc", "Cancel")])
        return [cell(fmt.printable(why_not), "warn") if why_not else where, (), buttons]

    field = Field(name, id="answer", compact=True, select_on_focus=False)
    stem = stem_of(name) if has_extension else name
    return AskDialog(title, "", parse, preview, glyphs, field=field, cursor=len(stem))


def ask_destination(
    verb: str, what: str, path: str, cursor: int, problem: Callable[[str], str], glyphs: Glyphs
) -> AskDialog[str]:
    """Return a dialog that prompts for the path in the cluster to move or copy `what` to, starting with `path`.

    `problem` returns why a path cannot be used, or "" if it can.
    """
    note = cell("The whole path. A folder ends with a slash; / is the top folder.", "dim")
    buttons = Dialog.buttons([("enter", verb), ("esc", "Cancel")])
    field = Field(path, id="answer", compact=True, select_on_focus=False)

    def preview(typed: str) -> list[Cell]:
        why_not = problem(typed)
        return [cell(fmt.printable(why_not), "warn") if why_not else note, (), buttons]

    def parse(typed: str) -> str | None:
        return typed if typed.strip() and not problem(typed) else None

    return AskDialog(f"{verb} {what}", "to", parse, preview, glyphs, field=field, cursor=cursor)


def ask_name(name: str, text: Sequence[str | Cell], glyphs: Glyphs, *, verb: str = "Remove") -> AskDialog[str]:
    """Return a dialog in which the user must type `name` to confirm an irreversible action."""
    return ask_word(f"{verb} {name}?", name, text, glyphs, label="name", answer=f"{verb} it")


def ask_word(
    title: str, word: str, text: Sequence[str | Cell], glyphs: Glyphs, *, label: str, answer: str
) -> AskDialog[str]:
    """Return a dialog in which the user must type `word` to confirm an irreversible action.

    A single key could be pressed out of habit. `label` is that of the field, and `answer` says what enter does.
    """

    def preview(typed: str) -> Sequence[Cell]:
        if typed == word:
            return [(), Dialog.buttons([("enter", answer), ("esc", "Cancel")])]
        return [(("Type ", ""), (word, "strong"), (" to confirm.", "")), Dialog.buttons([("esc", "Cancel")])]

    refusal = f"What you typed is not {word}: nothing was changed."
    parse = {word: word}.get
    return AskDialog(title, label, parse, preview, glyphs, above=[*text, ""], danger=True, invalid_message=refusal)


def ask_point_in_time(parse: Callable[[str], float | str], now_s: float, glyphs: Glyphs) -> AskDialog[float]:
    """Return a dialog that prompts for a point in time in the past. Its result is in seconds since 1970.

    `parse` converts the typed text to a timestamp, or returns an error message.
    """

    def parsed(text: str) -> float | str:
        return parse(text) if text.strip() else ""

    def preview(text: str) -> Sequence[Cell]:
        at = parsed(text)
        if isinstance(at, float):
            lines: list[Cell] = [((fmt.when(at), "strong"), (f"  {fmt.age(now_s - at)} ago", "dim"))]
            return [*lines, (), Dialog.buttons([("enter", "Show"), ("esc", "Cancel")])]
        examples = cell("30m, 2d or 1w ago; or a date: 2026-12-01, 2026-12-01 18:00", "dim")
        return [cell(fmt.printable(at), "warn") if at else examples, (), Dialog.buttons([("esc", "Cancel")])]

    def result(text: str) -> float | None:
        return at if isinstance(at := parsed(text), float) else None

    field = Field(id="answer", compact=True, select_on_focus=False, placeholder="2d")
    return AskDialog("Show the files as they were", "when", result, preview, glyphs, field=field)


LABEL_WIDTH, LABEL_WIDTH_MAX = 14, 50
_FRAME_LINES = 3


class Choice(NamedTuple):
    """An item of a menu that is not an action of the key table."""

    label: str
    run: Callable[[], object]
    text: str = ""


class MenuDialog(ListDialog[str]):
    """A menu. Its result is the id of the item that the user chose, with the item's key or with enter."""

    kind = "-menu"

    def __init__(self, title: str, items: Sequence[MenuItem], glyphs: Glyphs, *, chosen: str = "") -> None:
        longest = max((len(item.label) for item in items), default=0)
        label = Column("label", "", min(max(longest, LABEL_WIDTH), LABEL_WIDTH_MAX))
        keys = [Column("key", "", 6)] if any(item.key for item in items) else []
        table = VirtualTable("menu", (*keys, label, Column("text", "", 4, flex=1)))
        super().__init__(title, table, glyphs, keys="enter chooses, esc closes")
        self._items = {item.id: item for item in items}
        self._chosen = chosen

    def on_mount(self) -> None:
        self.table.set_rows(list(self._items), self._cells)
        self.table.select(self._chosen)
        self.box.styles.height = len(self._items) + _FRAME_LINES

    def _cells(self, row: str) -> Row:
        item = self._items[row]
        return {
            "key": cell(item.key, "accent"),
            "label": cell(fmt.printable(item.label), "strong"),
            "text": cell(fmt.printable(item.text), "dim"),
        }

    def on_key(self, event: events.Key) -> None:
        for item in self._items.values():
            if item.key and item.key in (key_name(event.key), event.character):
                event.stop()
                self.choose(item.id)
                return

    def choose(self, row: str) -> None:
        self.dismiss(row)
