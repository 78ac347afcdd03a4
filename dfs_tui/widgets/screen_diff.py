"""Sends a terminal only the cells that look different, in few bytes.

Textual writes whole lines of a widget if one letter of them changed, with the full style before each piece of text. On
a slow line, every key waits for that. `ScreenDiff` remembers what the terminal shows. It does not rely on letters that
some terminals draw wider than others (emoji, combining characters, scripts of East Asia), nor on pictures: such a piece
is sent as it is, and its row is forgotten.
"""

from __future__ import annotations

import re
import sys
from functools import lru_cache
from itertools import groupby, pairwise

GAP = 6  # unchanged cells that are sent again, because moving the cursor takes more bytes
_MOVE = re.compile(r"\x1b\[(\d+);(\d+)H")
_SURE = re.compile(  # styles, and letters and signs that take one cell everywhere
    r"(?:[ -~\xa0-\u02ff\u0370-\u0482\u048a-\u052f\u2010-\u2027\u2030-\u205e\u2190-\u2319\u2500-\u25fc"
    r"\u2605\u2606\u2713-\u2718\u2800-\u28ff]++|\x1b\[[\d;]*m)*+\n?"
)
_PIECE = re.compile(r"\x1b\[([\d;]*)m([^\x1b\n]*)")
_COLOUR = r"{0}8;(?:2;\d+;\d+;\d+|5;\d+)|{0}[0-79]|{1}[0-7]"
_LOOK = re.compile(rf"([\d;]*?);?({_COLOUR.format(3, 9)}|);?({_COLOUR.format(4, 10)}|)")
# These do not change the cells: modes other than the second screen, and commands with a text (titles, the clipboard).
_HARMLESS = re.compile(r"(?:\x1b\[\?(?!1049)\d+(?:[hl]|\$p)|\x1b\][^\x07\x1b]*\x07|\x07)*")


class ScreenDiff:
    """What one terminal shows. Nothing is remembered before its size is known."""

    def __init__(self) -> None:
        self._width = self._height = 0
        self._rows: dict[int, tuple[str, tuple[str, ...]]] = {}  # letters and styles, cell by cell

    def forget(self, size: tuple[int, int] | None = None) -> None:
        """The terminal was resized or cleared, or somebody else wrote to it: all that comes is sent.

        `size`: its new columns and rows.
        """
        self._width, self._height = size or (self._width, self._height)
        self._rows = {}  # not cleared: another thread may be sending to the old ones

    def sent(self, text: str) -> str:
        """What to write to the terminal instead of `text`."""
        before, *moves = _MOVE.split(text)
        if before or not moves:
            if not _HARMLESS.fullmatch(text):
                self.forget()
            return text
        rows, width, look, out = self._rows, self._width, "", []
        for row, column, said in zip(moves[::3], moves[1::3], moves[2::3], strict=True):
            y, x = int(row), int(column) - 1
            if 0 < self._height < y:
                continue  # laid out for a higher window: the terminal would write it to its last row
            cells = _cells(said)
            if cells is None or x + len(cells[0]) > width:
                rows.pop(y, None)
                out.append(f"{_turned(look, '')}\x1b[{row};{column}H{said}")
                look = ""
                continue
            letters, looks = cells
            end = x + len(letters)
            old, old_looks = rows.get(y) or ("\0" * width, ("",) * width)
            if letters == old[x:end] and looks == old_looks[x:end]:
                continue
            rows[y] = old[:x] + letters + old[end:], old_looks[:x] + looks + old_looks[end:]
            for start, stop in _runs(letters, looks, old[x:end], old_looks[x:end]):
                out.append(f"\x1b[{row};{x + start + 1}H")
                for wanted, places in groupby(range(start, stop), looks.__getitem__):
                    out.append(f"{_turned(look, wanted)}{''.join([letters[place] for place in places])}")
                    look = wanted
        return "".join([*out, _turned(look, ""), f"\x1b[{moves[-3]};{moves[-2]}H"])


def _runs(letters: str, looks: tuple[str, ...], old: str, old_looks: tuple[str, ...]) -> list[tuple[int, int]]:
    """Where cells differ: begin and end of each place. Places near to each other are one."""
    each = enumerate(zip(letters, old, looks, old_looks, strict=True))
    changed = [at for at, (one, other, look, before) in each if one != other or look is not before]
    ends = [at for at, after in pairwise(changed) if after - at > GAP]
    starts = [after for at, after in pairwise(changed) if after - at > GAP]
    return [(start, end + 1) for start, end in zip([changed[0], *starts], [*ends, changed[-1]], strict=True)]


@lru_cache(maxsize=512)
def _cells(text: str) -> tuple[str, tuple[str, ...]] | None:
    """The letters and their styles; None if it is not sure where each letter will be."""
    if not _SURE.fullmatch(text):
        return None
    plain = text.partition("\x1b")[0].rstrip("\n")
    letters, looks = [plain], [""] * len(plain)
    for look, piece in _PIECE.findall(text):
        letters.append(piece)
        looks += [sys.intern("" if look == "0" else look)] * len(piece)
    return "".join(letters), tuple(looks)


@lru_cache(maxsize=4096)
def _turned(before: str, look: str) -> str:
    """The command that turns one style into another."""
    if before == look:
        return ""
    old, new = _LOOK.fullmatch(before), _LOOK.fullmatch(look)
    if old is None or new is None or old[1] != new[1] or (old[2] and not new[2]) or (old[3] and not new[3]):
        return f"\x1b[0;{look}m" if look else "\x1b[0m"
    return f"\x1b[{';'.join(new[part] for part in (2, 3) if new[part] != old[part])}m"
