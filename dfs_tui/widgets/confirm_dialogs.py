"""Dialogs with a few answers: confirm, type a name or a moment, choose from a menu."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from textual import events
from textual.app import ComposeResult
from textual.widgets import Input

from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Item, Row, cell
from dfs_tui.widgets.dialog import Dialog, Prose, Result
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable


class ConfirmDialog(Dialog[str]):
    """Returns the key of an answer, or None. Enter is never an answer, because it may have been pressed before the
    dialog opened. `answers`: their keys and texts.
    """

    def __init__(
        self,
        title: str,
        text: Sequence[str | Cell],
        answers: Sequence[tuple[str, str]],
        glyphs: Glyphs,
        *,
        danger: bool = False,
    ) -> None:
        super().__init__(glyphs)
        self.heading = title
        self._answers = tuple(answers)
        self._danger = danger
        self._text, self._below = Prose("confirm-text", text), Prose("confirm-below")

    def compose(self) -> ComposeResult:
        self._say(())
        yield self.frame(self.heading, self._text, self._below, danger=self._danger)

    def _say(self, hint: Cell) -> None:
        self._below.set_lines([hint, self.buttons([*self._answers, ("esc", "Cancel")])])

    def on_key(self, event: events.Key) -> None:
        if event.key == "enter":
            keys = " or ".join(f"{key} ({label})" for key, label in self._answers)
            self._say(cell(f"Enter is no answer here: press {keys}.", "warn"))
        for key, _ in self._answers:
            if key in (event.key, event.character):
                event.stop()
                self.dismiss(key)
                return


class AskDialog(Dialog[Result]):
    """Asks for a line of text."""

    takes_text = True

    def __init__(
        self,
        title: str,
        label: str,
        read: Callable[[str], Result | None],
        effect: Callable[[str], Sequence[Cell]],
        glyphs: Glyphs,
        *,
        above: Sequence[str | Cell] = (),
        field: Input | None = None,
        danger: bool = False,
        refusal: str = "",
    ) -> None:
        """`read`: the result for a text; None: there is none. `effect`: the lines below a text.

        `refusal`: said if enter is pressed without a result; empty: those lines say it.
        """
        super().__init__(glyphs)
        self.heading, self._danger, self._refusal = title, danger, refusal
        self._read, self._effect = read, effect
        self.typed = field or Field(id="answer", compact=True, select_on_focus=False)
        self._above, self._below = [Prose("answer-above", above)] if above else [], Prose("answer-below")
        self._row = self.field(label, self.typed) if label else self.typed

    def compose(self) -> ComposeResult:
        yield self.frame(self.heading, *self._above, self._row, self._below, danger=self._danger)

    def on_mount(self) -> None:
        self.typed.focus()
        self.typed.cursor_position = len(self.typed.value)
        self.say()

    def on_input_changed(self, event: Input.Changed) -> None:
        event.stop()
        self.say()

    def on_input_submitted(self, event: Input.Submitted) -> None:
        event.stop()
        if (result := self._read(self.typed.value)) is not None:
            self.dismiss(result)
        else:
            self.say(self._refusal)

    def say(self, trouble: str = "") -> None:
        """Show what enter would do now, below what was wrong with it."""
        self._below.set_lines([cell(trouble, "warn"), *self._effect(self.typed.value)])


def ask_text(title: str, prompt: str, glyphs: Glyphs) -> AskDialog[str]:
    """Asks for any text."""
    buttons = Dialog.buttons([("enter", "Go on"), ("esc", "Cancel")])
    return AskDialog(title, "", str, lambda _: [buttons], glyphs, above=[prompt])


def ask_name(name: str, text: Sequence[str | Cell], glyphs: Glyphs, *, verb: str = "Remove") -> AskDialog[str]:
    """Asks for the name of what is removed for ever, which nobody types by habit."""

    def effect(typed: str) -> Sequence[Cell]:
        if typed == name:
            return [(), Dialog.buttons([("enter", f"{verb} it"), ("esc", "Cancel")])]
        return [(("Type ", ""), (name, "strong"), (" to confirm.", "")), Dialog.buttons([("esc", "Cancel")])]

    refusal = f"This is not {name}: nothing has happened."
    read = {name: name}.get
    return AskDialog(f"{verb} {name}?", "name", read, effect, glyphs, above=[*text, ""], danger=True, refusal=refusal)


def ask_moment(read: Callable[[str], float | str], now_s: float, glyphs: Glyphs) -> AskDialog[float]:
    """Asks for a moment of the past, in seconds since 1970. `read` understands a text, or says why it does not."""

    def found(text: str) -> float | str:
        return read(text) if text.strip() else ""

    def effect(text: str) -> Sequence[Cell]:
        at = found(text)
        if isinstance(at, float):
            said: list[Cell] = [((fmt.when(at), "strong"), (f"  {fmt.age(now_s - at)} ago", "dim"))]
            return [*said, (), Dialog.buttons([("enter", "Show"), ("esc", "Cancel")])]
        examples = cell("30m, 2d or 1w ago; or a date: 2026-12-01, 2026-12-01 18:00", "dim")
        return [cell(fmt.printable(at), "warn") if at else examples, (), Dialog.buttons([("esc", "Cancel")])]

    def result(text: str) -> float | None:
        return at if isinstance(at := found(text), float) else None

    field = Field(id="answer", compact=True, select_on_focus=False, placeholder="2d")
    return AskDialog("Show the keys as they were", "when", result, effect, glyphs, field=field)


LABEL_WIDTH, LABEL_WIDTH_MAX = 14, 50
_FRAME_LINES = 3


class MenuDialog(ListDialog[str]):
    """Returns the id of an item, chosen by its key or with enter."""

    kind = "-menu"

    def __init__(self, title: str, items: Sequence[Item], glyphs: Glyphs, *, chosen: str = "") -> None:
        longest = max((len(item.label) for item in items), default=0)
        label = Column("label", "", min(max(longest, LABEL_WIDTH), LABEL_WIDTH_MAX))
        table = VirtualTable("menu", (Column("key", "", 6), label, Column("text", "", 4, flex=1)))
        super().__init__(title, table, glyphs, keys="enter chooses, esc closes")
        self._items = {item.id: item for item in items}
        self._chosen = chosen

    def on_mount(self) -> None:
        self.table.set_rows(list(self._items), self._cells)
        self.table.select(self._chosen)
        self.box.styles.height = len(self._items) + _FRAME_LINES

    def _cells(self, row: str) -> Row:
        item = self._items[row]
        text: Cell = cell(item.why_not, "warn") if item.why_not else cell(fmt.printable(item.text), "dim")
        return {
            "key": cell(item.key, "dim" if item.why_not else "accent"),
            "label": cell(fmt.printable(item.label), "dim" if item.why_not else "strong"),
            "text": text,
        }

    def on_key(self, event: events.Key) -> None:
        for item in self._items.values():
            if item.key and (event.key == item.key or event.character == item.key):
                event.stop()
                self.choose(item.id)
                return

    def choose(self, row: str) -> None:
        if not self._items[row].why_not:
            self.dismiss(row)
