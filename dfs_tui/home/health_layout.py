"""Fit the problems into the few lines at the top of Home, and point to the dialog "To do" for what is left out."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from rich.cells import cell_len

from dfs_core.problems.advice import with_advice
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Tone, cell, clip_cell, text_of

_LINES_EACH = 2  # of one statement


class Statement(NamedTuple):
    """A text on Home, which stands for `problems` entries of the list. A node's state stands for none."""

    text: str
    advice: str = ""
    tone: Tone = "warn"
    problems: int = 1


Entry = Statement | Cell


class _Block(NamedTuple):
    lines: list[Cell]
    is_shortened: bool = False


def fitted(
    reasons: Sequence[Entry], others: Sequence[Entry], suggestions: int, width: int, most: int, glyphs: Glyphs
) -> list[Cell]:
    """Return up to `most` lines. `others` get those that `reasons` and the advice on them leave."""
    blocks = _blocks(reasons, width, most, glyphs)
    blocks += _blocks(others, width, most - sum(len(block.lines) for block in blocks), glyphs)
    hidden = sum(each.problems for each in [*reasons, *others][len(blocks) :] if isinstance(each, Statement))
    lines = [line for block in blocks for line in block.lines]
    if not (hidden or suggestions or any(block.is_shortened for block in blocks)):
        return lines
    return _with_pointer(lines, hidden, suggestions, width, most, glyphs.ellipsis)


def _blocks(entries: Sequence[Entry], width: int, spare: int, glyphs: Glyphs) -> list[_Block]:
    """Return as many of `entries` as fit into `spare` lines. Problems come before the advice on them."""
    blocks: list[_Block] = []
    for entry in entries:
        if not spare:
            break
        blocks.append(_block(entry, width, min(spare, _LINES_EACH), glyphs, advised=False))
        spare -= len(blocks[-1].lines)
    for at, bare in enumerate(blocks):
        advised = _block(entries[at], width, _LINES_EACH, glyphs, advised=True)
        extra = len(advised.lines) - len(bare.lines)
        if extra <= spare:
            blocks[at] = advised
            spare -= extra
    return blocks


def _block(entry: Entry, width: int, most: int, glyphs: Glyphs, *, advised: bool) -> _Block:
    if not isinstance(entry, Statement):
        return _Block([entry])
    whole = with_advice(entry.text, entry.advice)
    wrapped = fmt.wrap_to(whole if advised else entry.text, width - 2, most, glyphs.ellipsis)
    parts = [fmt.clip(part, width - 2, glyphs.ellipsis) for part in wrapped or [""]]
    lines = [cell(f"{' ' if at else glyphs.attention} {part}", entry.tone) for at, part in enumerate(parts)]
    return _Block(lines, entry.problems > 0 and parts != fmt.wrap(whole, width - 2))


def pointer(hidden: int, suggestions: int) -> str:
    """Return the text that counts what Home does not show, and names the key for the whole list."""
    counts = [f"+{hidden} more"] if hidden else []
    if suggestions:
        counts.append(fmt.plural(suggestions, "suggestion"))
    return f"   {', '.join(counts) or 'more'} (C)"


def _with_pointer(lines: list[Cell], hidden: int, suggestions: int, width: int, most: int, ellipsis: str) -> list[Cell]:
    """Put the pointer where it covers nothing, if need be without the suggestions, and else over the last words."""
    whole = pointer(hidden, suggestions)
    short = pointer(hidden, 0)
    tone: Tone = "warn" if hidden else "dim"
    for text in (whole, short):
        for at in reversed(range(len(lines))):
            if cell_len(text_of(lines[at])) + len(text) <= width:
                return [*lines[:at], (*lines[at], (text, tone)), *lines[at + 1 :]]
        if len(lines) < most:
            return [*lines, cell(f"  {whole.lstrip()}", tone)]
    last, _ = clip_cell(lines[-1], width - len(short), ellipsis)
    return [*lines[:-1], (*last, (short, tone))]
