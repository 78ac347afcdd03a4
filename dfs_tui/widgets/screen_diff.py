"""Reduce terminal output to the cells that have changed.

Textual rewrites a widget's whole line if one character changes, and repeats the full style before each piece of text.
Over a slow connection, every key press waits for that output. `ScreenDiff` keeps a copy of the screen's contents and
sends only the difference. It cannot track images, or characters whose width varies between terminals (emoji, combining
characters, East Asian scripts). Text that contains them is sent unchanged, and the copy of its row is discarded.
"""

from __future__ import annotations

import re
import sys
from functools import lru_cache
from itertools import groupby
from operator import is_not, ne, or_

GAP = 6  # resend up to this many unchanged cells, because a cursor move would take more bytes
_RUN = re.compile(rb"\x01+(?:\x00{1,%d}\x01+)*" % (GAP - 1))  # in a mask of the changed cells
_MOVE = re.compile(r"\x1b\[(\d+);(\d+)H")
_FIXED_WIDTH = re.compile(  # style sequences, and characters that are one cell wide in every terminal
    r"(?:[ -~\xa0-\u02ff\u0370-\u0482\u048a-\u052f\u2010-\u2027\u2030-\u205e\u2190-\u2319\u2500-\u25fc"
    r"\u2605\u2606\u2713-\u2718\u2800-\u28ff]++|\x1b\[[\d;]*m)*+\n?"
)
_PIECE = re.compile(r"\x1b\[([\d;]*)m([^\x1b\n]*)")
_COLOUR = r"{0}8;(?:2;\d+;\d+;\d+|5;\d+)|{0}[0-79]|{1}[0-7]"
_STYLE_PARTS = re.compile(rf"([\d;]*?);?({_COLOUR.format(3, 9)}|);?({_COLOUR.format(4, 10)}|)")
# Sequences that change no cell: mode switches other than the alternate screen, and OSC commands (title, clipboard).
_HARMLESS = re.compile(r"(?:\x1b\[\?(?!1049)\d+(?:[hl]|\$p)|\x1b\][^\x07\x1b]*\x07|\x07)*")


class ScreenDiff:
    """A copy of one terminal's screen contents, used to drop redundant output. It is inactive until the size is set."""

    def __init__(self) -> None:
        self._width = self._height = 0
        self._rows: dict[int, tuple[str, tuple[str, ...]]] = {}  # by row: the character and the style of each cell

    def invalidate(self, size: tuple[int, int] | None = None) -> None:
        """Discard the copy of the screen, so that the next output is sent in full.

        Call this after the terminal was resized or cleared, or another program wrote to it. `size` is its new (columns,
        rows).
        """
        self._width, self._height = size or (self._width, self._height)
        self._rows = {}  # replaced, not cleared: another thread may still be using the old dict

    def diff(self, text: str) -> str:
        """Return the output to write to the terminal in place of `text`, with unchanged cells left out."""
        before, *moves = _MOVE.split(text)
        if before or not moves:
            if not _HARMLESS.fullmatch(text):
                self.invalidate()
            return text
        rows, width, style, out = self._rows, self._width, "", []
        for row, column, chunk in zip(moves[::3], moves[1::3], moves[2::3], strict=True):
            y, x = int(row), int(column) - 1
            if 0 < self._height < y:
                continue  # laid out for a taller window: the terminal would write it to its last row
            cells = _cells(chunk)
            if cells is None or x + len(cells[0]) > width:
                rows.pop(y, None)
                out.append(f"{_style_change(style, '')}\x1b[{row};{column}H{chunk}")
                style = ""
                continue
            chars, styles = cells
            end = x + len(chars)
            old, old_styles = rows.get(y) or ("\0" * width, ("",) * width)
            if chars == old[x:end] and styles == old_styles[x:end]:
                continue
            rows[y] = old[:x] + chars + old[end:], old_styles[:x] + styles + old_styles[end:]
            for start, stop in _runs(chars, styles, old[x:end], old_styles[x:end]):
                out.append(f"\x1b[{row};{x + start + 1}H")
                at = start
                for wanted, run in groupby(styles[start:stop]):
                    length = len([*run])
                    out.append(_style_change(style, wanted) + chars[at : at + length])
                    style, at = wanted, at + length
        return "".join([*out, _style_change(style, ""), f"\x1b[{moves[-3]};{moves[-2]}H"])


def _runs(chars: str, styles: tuple[str, ...], old: str, old_styles: tuple[str, ...]) -> list[tuple[int, int]]:
    """Return the (start, end) ranges of the cells that changed. Ranges within `GAP` cells of each other are merged."""
    changed = bytes(map(or_, map(ne, chars, old), map(is_not, styles, old_styles)))
    return [run.span() for run in _RUN.finditer(changed)]


@lru_cache(maxsize=512)
def _cells(text: str) -> tuple[str, tuple[str, ...]] | None:
    """Split terminal output into its characters and their styles. Returns None if any character's width is
    uncertain.
    """
    if not _FIXED_WIDTH.fullmatch(text):
        return None
    plain = text.partition("\x1b")[0].rstrip("\n")
    chars, styles = [plain], [""] * len(plain)
    for style, piece in _PIECE.findall(text):
        chars.append(piece)
        styles += [sys.intern("" if style == "0" else style)] * len(piece)
    return "".join(chars), tuple(styles)


@lru_cache(maxsize=4096)
def _style_change(before: str, style: str) -> str:
    """Return the escape sequence that switches the terminal from the style `before` to `style`."""
    if before == style:
        return ""
    old, new = _STYLE_PARTS.fullmatch(before), _STYLE_PARTS.fullmatch(style)
    if old is None or new is None or old[1] != new[1] or (old[2] and not new[2]) or (old[3] and not new[3]):
        return f"\x1b[0;{style}m" if style else "\x1b[0m"
    return f"\x1b[{';'.join(new[part] for part in (2, 3) if new[part] != old[part])}m"
