"""Cells, rows and columns: text with tones, cut to a width."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Literal

from rich.cells import cell_len
from rich.style import Style

from dfs_tui.widgets.format import clip

Tone = Literal["", "strong", "dim", "good", "warn", "bad", "accent"]
Look = Tone | Style  # a style only where the theme has no say: in pictures and coloured code
Span = tuple[str, Look]
Cell = tuple[Span, ...]
# Cells by column name; a missing name is an empty cell. A name with ">" before it starts at that column and continues
# to the end of the row, for sentences that do not fit a column. A name with "=" before it is not drawn: filters and
# sorting use its full text instead of the shortened one on screen.
Row = Mapping[str, Cell]
NOTHING: Cell = ()


def cell(text: str, tone: Tone = "") -> Cell:
    """A cell with one span."""
    return ((text, tone),)


def text_of(spans: Cell) -> str:
    """The text of a cell without tones."""
    return "".join(text for text, _ in spans)


@dataclass(frozen=True, slots=True)
class Column:
    """One column. `width` is in cells; with `flex` it is the minimum, and the column takes the remaining space.

    `priority`: 0 is always shown; the highest is left out first when the table is too narrow.
    """

    name: str
    title: str
    width: int
    align: Literal["left", "right"] = "left"
    flex: int = 0
    priority: int = 0


@dataclass(frozen=True, slots=True)
class Placed:
    """A column with its actual width."""

    column: Column
    width: int


GAP = 2  # blank cells between columns


def fit(columns: Sequence[Column], width: int) -> tuple[Placed, ...]:
    """The columns that fit into `width` cells, in order. If one of them is flexible, they fill it exactly.

    Columns are left out by priority, highest first. A column of priority 0 stays, and the caller may have to clip it.
    """
    kept = list(columns)
    while _needed(kept) > width:
        droppable = [column for column in kept if column.priority > 0]
        if not droppable:
            break
        kept.remove(max(droppable, key=lambda column: column.priority))
    spare = max(width - _needed(kept), 0)
    shares = sum(column.flex for column in kept)
    placed: list[Placed] = []
    for column in kept:
        extra = 0
        if column.flex:
            extra = spare * column.flex // shares
            spare -= extra
            shares -= column.flex
        placed.append(Placed(column, column.width + extra))
    return tuple(placed)


def widened(columns: Sequence[Column], name: str, texts: Iterable[str], most: int) -> tuple[Column, ...]:
    """The columns, with the one called `name` wide enough for these texts, but at most `most` cells."""
    wanted = min(max(map(cell_len, texts), default=0), most)
    return tuple(
        replace(column, width=max(column.width, wanted)) if column.name == name else column for column in columns
    )


def _needed(columns: Sequence[Column]) -> int:
    return sum(column.width for column in columns) + GAP * max(len(columns) - 1, 0)


def clip_cell(spans: Cell, width: int, ellipsis: str = "…") -> tuple[Cell, int]:
    """Clip `spans` to `width` cells. Returns them and their width. An ellipsis marks a cut."""
    total = sum(len(text) if text.isascii() else cell_len(text) for text, _ in spans)
    if total <= width:
        return spans, total
    kept: list[Span] = []
    room = width
    for text, tone in spans:
        length = cell_len(text)
        if length <= room - len(ellipsis):
            kept.append((text, tone))
            room -= length
            continue
        cut = clip(text + ellipsis, room, ellipsis)
        kept.append((cut, tone))
        room -= cell_len(cut)
        break
    return tuple(kept), width - room


@lru_cache(256)  # texts that stay on screen are wrapped every second
def wrap_cell(spans: Cell, width: int) -> Sequence[Cell]:
    """Wrap `spans` at spaces to lines of at most `width` cells. A longer word stays in one piece. Spaces
    at the end of a line that is too long are left out.
    """
    lines: list[list[Span]] = [[]]
    room = width
    for word in _words(spans):
        length = sum(cell_len(text) for text, _ in word)
        last = word[-1][0]
        if lines[-1] and length - (len(last) - len(last.rstrip(" "))) > room:
            lines.append([])
            room = width
        lines[-1] += word
        room -= length
        if room < 0:
            lines[-1] = _stripped(lines[-1])
    return tuple(tuple(line) for line in lines)


def _stripped(line: list[Span]) -> list[Span]:
    """The line without the spaces at its end."""
    while line and line[-1][0].endswith(" "):
        text, tone = line.pop()
        if kept := text.rstrip(" "):
            line.append((kept, tone))
    return line


def _words(spans: Cell) -> Iterator[list[Span]]:
    """Words with the spaces after them. A word may have several tones."""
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
    """One set of glyphs. `box` is the border style of the screens.

    Every glyph is one cell wide, which a test checks; emoji are not, because terminals disagree about their width. A
    glyph always stands beside a word, so nothing is shown by shape or colour alone.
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
    full: str  # a cell of a progress bar: done
    rest: str  # not done
    safe: str  # safe, but without all copies
    sent: str  # sent, but not known to be safe
    copy: str  # an existing copy
    no_copy: str  # a missing copy
    store: str
    retrieve: str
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
    rose: str  # beside a number that has increased
    fell: str
    sparks: str  # eight heights, lowest first
    box: str

    def way(self, way: int) -> str:
        """The arrow beside a number that has changed, or a space."""
        return self.rose if way > 0 else self.fell if way < 0 else " "


UNICODE = Glyphs(
    up="●", starting="◌", suspect="◌", down="✖", stopped="○", leaving="◐", attention="▲", leader="★",
    cursor="▸", full="▰", rest="▱", safe="▬", sent="▭", copy="●", no_copy="○",
    store="↑", retrieve="↓", repair="⟳", done="✓",
    mark="✔", chunk="▇", queued="·", ellipsis="…", dash="—", dot="·", into="→",
    crumb="▸", sort_up="▲", sort_down="▼", rose="▲", fell="▼", sparks="▁▂▃▄▅▆▇█", box="round",
)  # fmt: skip
ASCII = Glyphs(
    up="*", starting=":", suspect="?", down="X", stopped="o", leaving="%", attention="!", leader="L",
    cursor=">", full="#", rest="-", safe="=", sent=">", copy="#", no_copy=".",
    store="^", retrieve="v", repair="~", done="+",
    mark="*", chunk="#", queued=".", ellipsis="..", dash="-", dot="-", into="->",
    crumb=">", sort_up="^", sort_down="v", rose="+", fell="-", sparks="_.:-=+*#", box="ascii",
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Item:
    """One line of a menu. `why_not` is empty if it can be chosen."""

    id: str
    key: str
    label: str
    text: str = ""
    why_not: str = ""
