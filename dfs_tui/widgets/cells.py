"""The building blocks of all text in the dashboard: styled cells, rows, column layout and glyphs.

A `Cell` is a sequence of spans, each a text with a tone (a style name that the theme maps to a colour). All widths are
in terminal cells, not characters.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Literal

from rich.cells import cell_len
from rich.style import Style

from dfs_tui.widgets.format import clip

FileKind = Literal["folder", "image", "video", "audio", "archive", "document", "code"]
Tone = Literal["", "strong", "dim", "faint", "calm", "good", "warn", "bad", "accent", FileKind]
SpanStyle = Tone | Style  # a literal Style only where the theme does not apply: images and highlighted code
Span = tuple[str, SpanStyle]
Cell = tuple[Span, ...]
# Maps column names to cells; a missing name is an empty cell. A cell under ">name" starts at that column and extends to
# the end of the row, for sentences that do not fit in a column. A cell under "=name" is not drawn: it holds the full
# text, which filtering and sorting use instead of the shortened text on screen.
Row = Mapping[str, Cell]
EMPTY_CELL: Cell = ()


def cell(text: str, tone: Tone = "") -> Cell:
    """Return a cell that consists of a single span."""
    return ((text, tone),)


def text_of(spans: Cell) -> str:
    """Return the plain text of a cell, without styles."""
    return "".join(text for text, _ in spans)


@dataclass(frozen=True, slots=True)
class Column:
    """The definition of a table column.

    `width` is in terminal cells. If `flex` is set, `width` is the minimum, and the column gets a share of the spare
    width in proportion to `flex`. If the table is too narrow, the column with the highest `priority` number is hidden
    first; a column with priority 0 is never hidden. An `optional` column appears only if the settings name it.
    """

    name: str
    title: str
    width: int
    align: Literal["left", "right"] = "left"
    flex: int = 0
    priority: int = 0
    optional: bool = False


@dataclass(frozen=True, slots=True)
class SizedColumn:
    """A column together with the width that the layout gave it."""

    column: Column
    width: int


GAP = 2  # blank cells between columns
_SHRUNK_WIDTH = 8  # a flexible column never shrinks below this width


def fit(columns: Sequence[Column], width: int) -> tuple[SizedColumn, ...]:
    """Lay out the columns that fit in `width` cells, in order. If any column is flexible, they fill the width exactly.

    Columns are dropped by `priority`, highest number first. Columns with priority 0 are never dropped. If they do not
    fit, the flexible ones shrink, and the caller may have to clip the rest.
    """
    kept = list(columns)
    while _total_width(kept) > width:
        droppable = [column for column in kept if column.priority > 0]
        if not droppable:
            break
        kept.remove(max(droppable, key=lambda column: column.priority))
    spare = width - _total_width(kept)
    shares = sum(column.flex for column in kept)
    placed: list[SizedColumn] = []
    for column in kept:
        extra = 0
        if column.flex:
            extra = max(spare * column.flex // shares, min(_SHRUNK_WIDTH - column.width, 0))
            spare -= extra
            shares -= column.flex
        placed.append(SizedColumn(column, column.width + extra))
    return tuple(placed)


def widen_column(columns: Sequence[Column], name: str, texts: Iterable[str], max_width: int) -> tuple[Column, ...]:
    """Return `columns` with the column `name` widened to fit the longest of `texts`, up to `max_width` cells."""
    wanted = min(max(map(cell_len, texts), default=0), max_width)
    return tuple(
        replace(column, width=max(column.width, wanted)) if column.name == name else column for column in columns
    )


def _total_width(columns: Sequence[Column]) -> int:
    return sum(column.width for column in columns) + GAP * max(len(columns) - 1, 0)


def clip_cell(spans: Cell, width: int, ellipsis: str = "…") -> tuple[Cell, int]:
    """Clip `spans` to `width` cells, marking a cut with an ellipsis. Return the clipped spans and their width."""
    total = sum(len(text) if text.isascii() else cell_len(text) for text, _ in spans)
    if total <= width:
        return spans, total
    kept: list[Span] = []
    remaining = width
    for text, tone in spans:
        length = cell_len(text)
        if length <= remaining - len(ellipsis):
            kept.append((text, tone))
            remaining -= length
            continue
        cut = clip(text + ellipsis, remaining, ellipsis)
        kept.append((cut, tone))
        remaining -= cell_len(cut)
        break
    return tuple(kept), width - remaining


@lru_cache(256)  # text that stays on screen is wrapped again every second
def wrap_cell(spans: Cell, width: int) -> Sequence[Cell]:
    """Wrap `spans` at spaces into lines of at most `width` cells.

    A word longer than `width` is not split. Trailing spaces are removed from a line that would otherwise be too long.
    """
    lines: list[list[Span]] = [[]]
    remaining = width
    for word in _words(spans):
        length = sum(cell_len(text) for text, _ in word)
        last = word[-1][0]
        if lines[-1] and length - (len(last) - len(last.rstrip(" "))) > remaining:
            lines.append([])
            remaining = width
        lines[-1] += word
        remaining -= length
        if remaining < 0:
            lines[-1] = _stripped(lines[-1])
    return tuple(tuple(line) for line in lines)


def _stripped(line: list[Span]) -> list[Span]:
    """Remove trailing spaces from `line` in place, and return it."""
    while line and line[-1][0].endswith(" "):
        text, tone = line.pop()
        if kept := text.rstrip(" "):
            line.append((kept, tone))
    return line


def _words(spans: Cell) -> Iterator[list[Span]]:
    """Yield each word with its trailing spaces, as a list of spans, because the tone can change within a word."""
    word: list[Span] = []
    for text, tone in spans:
        for part in re.findall(r"[^ ]* *", text):
            if part:
                word.append((part, tone))
            if part.endswith(" "):
                yield word
                word = []
    if word:
        yield word


@dataclass(frozen=True, slots=True)
class Glyphs:
    """A set of symbols for the dashboard, either Unicode or ASCII. `box` is the name of the border style.

    Every glyph is one cell wide, which a test checks. Emoji are not used, because terminals disagree about their width.
    A glyph always appears next to a word, so that no information is conveyed by shape or colour alone.
    """

    up: str
    starting: str
    suspect: str
    down: str
    stopped: str
    leaving: str
    attention: str
    leader: str
    cursor: str
    full: str  # progress bar: done
    rest: str  # progress bar: not done yet
    durable: str  # progress bar: durable, but not all copies exist yet
    sent: str  # progress bar: sent, but not yet known to be durable
    copy: str  # an existing copy
    no_copy: str  # a missing copy
    store: str
    retrieve: str
    both_ways: str
    repair: str
    done: str
    mark: str
    chunk: str  # a complete cell of the chunk map
    queued: str
    ellipsis: str
    dash: str
    dot: str
    into: str
    crumb: str
    sort_up: str
    sort_down: str
    rose: str  # next to a number that has increased
    fell: str
    linked: str  # a working connection in a matrix
    sparks: str  # eight heights, lowest first
    arrows: str  # data that travels left, right, up and down
    box: str

    def trend(self, direction: int) -> str:
        """Return the up or down arrow for a number that has changed in `direction`, or a space if `direction` is 0."""
        return self.rose if direction > 0 else self.fell if direction < 0 else " "


UNICODE = Glyphs(
    up="●", starting="◌", suspect="◌", down="✖", stopped="○", leaving="◐", attention="▲", leader="★",
    cursor="▸", full="▰", rest="▱", durable="▬", sent="▭", copy="●", no_copy="○",
    store="↑", retrieve="↓", both_ways="↕", repair="⟳", done="✓",
    mark="✔", chunk="▇", queued="·", ellipsis="…", dash="—", dot="·", into="→",
    crumb="▸", sort_up="▲", sort_down="▼", rose="▲", fell="▼", sparks="▁▂▃▄▅▆▇█", box="round",
    linked="•", arrows="◄►▲▼",
)  # fmt: skip
ASCII = Glyphs(
    up="*", starting=":", suspect="?", down="X", stopped="o", leaving="%", attention="!", leader="L",
    cursor=">", full="#", rest="-", durable="=", sent=">", copy="#", no_copy=".",
    store="^", retrieve="v", both_ways="|", repair="~", done="+",
    mark="*", chunk="#", queued=".", ellipsis="..", dash="-", dot="-", into="->",
    crumb=">", sort_up="^", sort_down="v", rose="+", fell="-", sparks="_.:-=+*#", box="ascii",
    linked="+", arrows="<>^v",
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class MenuItem:
    """A menu item. A menu has only items that can be chosen."""

    id: str
    label: str
    text: str = ""
    key: str = ""  # set only by `Controller.ask_action`
