"""The dialog for the recovery sheet, a printable copy of the cluster's secrets for restoring a lost cluster.

It shows the sheet and its QR code on request, and lets the user confirm that the sheet is in a safe place.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import ClassVar

from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal

from dfs_tui.cluster.shared_value_types import Sheet
from dfs_tui.widgets.answers import Answer, Question
from dfs_tui.widgets.cells import Cell, Glyphs, cell, text_of
from dfs_tui.widgets.dialog import MARGIN, Prose
from dfs_tui.widgets.format import printable
from dfs_tui.widgets.qr_code import Code, QrCode, size_of
from dfs_tui.widgets.text_lines import Lines

CLOSED_WIDTH, TEXT_WIDTH, GAP = 70, 52, 2  # text width with the sheet hidden and shown; gap before the QR code
FRAME_LINES, BUTTON_LINES, SAFE_LINES = 4, 2, 3
WIDEST, HIGHEST = 0.96, 0.92  # maximum size as a fraction of the screen, as in the style sheet
VOID_CHECK_S = 0.25
_ABOUT = (
    "With this sheet and a vault node, the cluster can be restored after all full nodes are lost. Anyone who has it "
    "can read every stored file."
)
_KEEP_SAFE = "Print it or write it down, and keep it away from these machines."
_SAVE = "Press s to save the sheet or its QR code to a file."
_EXPLAIN = "Press e for its explanation."


class SheetDialog(Question[str]):
    """The recovery sheet dialog. Its result is "confirm" if the sheet is in a safe place, "save", "print" or "show".

    `read` returns the sheet or an error message. If it is None, only a command can show the sheet. The sheet is
    secret, so the dialog discards it on closing and before a screenshot. `news` says where the sheet has just gone.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("s", "dismiss('save')", show=False),
        Binding("p", "print", show=False),
        Binding("e", "explain", show=False),
    ]
    heading = "Recovery sheet"
    cancel_label = "Close"
    about = _ABOUT

    def __init__(
        self,
        read: Callable[[], Awaitable[Sheet | str]] | None,
        glyphs: Glyphs,
        *,
        confirmed: bool = False,
        is_saved: bool = False,
        can_print: bool = False,
        news: str = "",
    ) -> None:
        super().__init__(glyphs)
        self._read = read
        self._confirmed, self._can_print, self._news = confirmed, can_print, news
        self._may_be_kept = is_saved or read is None  # only a sheet that the user has had can be confirmed
        self._sheet: Sheet | None = None
        self._error = ""
        self._text, self._below, self._code = Lines("sheet-text"), Lines("sheet-below"), QrCode()
        self._sides = Horizontal(self._text, self._code, id="sheet")
        self._explanation = Prose("sheet-explanation")  # replaces the code on request, as both do not always fit
        self._is_explaining = False

    def compose(self) -> ComposeResult:
        self._frame = self.frame(self.heading, self._sides, self._explanation, self._below)
        yield self._frame

    def on_mount(self) -> None:
        self.draw()

    def on_resize(self) -> None:
        self.draw()

    def on_unmount(self) -> None:
        self._sheet = None

    def hide_secrets(self) -> None:
        """Discard and hide the sheet. The user can show it again."""
        self._sheet = None
        self._is_explaining = False
        self.draw()

    def action_print(self) -> None:
        if self._can_print:
            self.dismiss("print")

    def action_explain(self) -> None:
        self._is_explaining = self._sheet is not None and not self._is_explaining
        self.draw()

    def answers(self) -> list[Answer]:
        answers = []
        if self._read is None:
            answers.append(Answer("Show it", partial(self.dismiss, "show"), key="v"))
        elif self._sheet is None:
            answers.append(Answer("Show it", partial(self._begin_reading, self._read), key="v"))
        else:
            answers.append(Answer("Hide it", self.hide_secrets, harmless=True, key="v"))
        if self._may_be_kept and not self._confirmed:
            answers.append(Answer("It is kept safe", partial(self.dismiss, "confirm"), key="c"))
        return answers

    def _begin_reading(self, read: Callable[[], Awaitable[Sheet | str]]) -> None:
        self.run_worker(self._show(read), group="sheet", exclusive=True, exit_on_error=False)

    async def _show(self, read: Callable[[], Awaitable[Sheet | str]]) -> None:
        found = await read()
        self._sheet = found if isinstance(found, Sheet) else None
        self._may_be_kept |= self._sheet is not None
        self._error = found if isinstance(found, str) else ""
        self.draw()

    # -- drawing

    def draw(self) -> None:
        lines, beside, width = self._about(), False, CLOSED_WIDTH
        code: Code = ()
        if self._sheet is not None and self._is_explaining:
            self._explanation.set_lines(_parts_of(self._sheet)[1])
        elif self._sheet is not None:
            lines, code, beside = self._layout(self._sheet)
            width = TEXT_WIDTH + (GAP + size_of(code)[0]) * beside
        ways = [("p", "Print"), ("s", "Save to USB")] if self._can_print else [("s", "Save")]
        below = self.answer_lines(*[("e", "Code")] if self._is_explaining else ways)
        self._explanation.display = self._is_explaining
        self._sides.display = not self._is_explaining
        self._frame.styles.width = MARGIN + max(width, *(len(text_of(line)) for line in below))
        self._text.styles.width = TEXT_WIDTH + GAP if beside else "100%"
        self._sides.styles.layout = "horizontal" if beside else "vertical"
        self._code.set_code(code)
        self._text.set_lines(lines)
        self._below.set_lines(below)

    def _layout(self, sheet: Sheet) -> tuple[list[Cell], Code, bool]:
        """Return the lines of text, and the result of `_fit_code`. The explanation is left out if it does not fit."""
        title, explanation, letters = _parts_of(sheet)
        above = self.paragraphs([title], TEXT_WIDTH)
        lines = [cell(line, "strong") for line in letters]
        code, beside = self._fit_code(sheet.code, len(above) + len(lines))
        why = "" if self.glyphs.box == "ascii" else "The window is too small for the QR code. "
        saving = [] if code else [why + _SAVE]
        explained = self.paragraphs(explanation, TEXT_WIDTH)
        whole = [*above, *explained, *lines, (), *self.paragraphs([_KEEP_SAFE, *saving], TEXT_WIDTH)]
        if len(whole) + (0 if beside else size_of(code)[1]) + BUTTON_LINES <= self._height():
            return whole, code, beside
        return [*above, *lines, (), *self.paragraphs([f"{_KEEP_SAFE} {_EXPLAIN}", *saving], TEXT_WIDTH)], code, beside

    def _height(self) -> int:
        return int(self.app.size.height * HIGHEST) - FRAME_LINES

    def _about(self) -> list[Cell]:
        """Return the explanation that the dialog shows while the sheet is hidden."""
        state = "The sheet is confirmed to be in a safe place." if self._confirmed else _KEEP_SAFE
        text: list[str | Cell] = [self.about, "", state]
        text += ["", cell(printable(self._news), "good")] if self._news else []
        text += ["", cell(printable(self._error), "warn")] if self._error else []
        return self.paragraphs(text, CLOSED_WIDTH)

    def _fit_code(self, code: Code, lines: int) -> tuple[Code, bool]:
        """Fit the QR code into the dialog together with the text `lines`.

        Returns the code (empty if it does not fit), and whether to place it next to the text instead of below it.
        """
        wide, high = size_of(code)
        width, height = int(self.app.size.width * WIDEST) - MARGIN, self._height()
        if self.glyphs.box == "ascii" or wide > width:
            return (), False
        beside = TEXT_WIDTH + GAP + wide <= width and high + BUTTON_LINES <= height
        fits = beside or lines + SAFE_LINES + high + BUTTON_LINES <= height
        return (code, beside) if fits else ((), False)


class NewSheetDialog(SheetDialog):
    """The dialog for the sheet that will lock the cluster. "confirm" means that the user has a copy to type from.

    It closes with "void" as soon as `is_void()` says that the cluster is locked with another sheet.
    """

    heading = "The new recovery sheet"
    cancel_label = "Cancel"
    about = (
        "This sheet replaces the old one, and alone opens every node. It must not touch a disk of the cluster's"
        " machines, so dfs keeps it only in memory."
    )

    def __init__(
        self,
        read: Callable[[], Awaitable[Sheet | str]],
        is_void: Callable[[], bool],
        glyphs: Glyphs,
        *,
        is_saved: bool,
        news: str,
    ) -> None:
        super().__init__(read, glyphs, is_saved=is_saved, can_print=True, news=news)
        self._is_void = is_void

    def on_mount(self) -> None:
        self.set_interval(VOID_CHECK_S, self._close_if_void)

    def _close_if_void(self) -> None:
        if self.is_active and self._is_void():
            self.dismiss("void")

    def answers(self) -> list[Answer]:
        show, *kept = super().answers()
        return [*(answer._replace(label="Go on", harmless=True) for answer in kept), show]


def _parts_of(sheet: Sheet) -> tuple[str, list[str], list[str]]:
    """Return the title, the paragraphs of the explanation without their line breaks, and the lines of the code."""
    title, *lines = sheet.text.splitlines()
    code_lines = [line for line in lines if line.startswith(" ")]
    paragraphs, unfinished = [], []
    for line in lines:
        if line in code_lines:
            continue
        unfinished.append(line)
        is_command = line.startswith("sudo ")
        if is_command or line.endswith((".", ":")):
            paragraphs.append(" ".join(unfinished))
            unfinished = []
    return title, paragraphs, code_lines
