"""Fit the problems into the few lines at the top of Home. The dialog "To do" has what is left out."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from dfs_core.problems.advice import with_advice
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Tone, cell

_LINES_EACH = 2  # of one statement


class Statement(NamedTuple):
    """A text on Home about a problem or the state of a node."""

    text: str
    advice: str = ""
    tone: Tone = "warn"


Entry = Statement | Cell


def fitted(entries: Sequence[Entry], width: int, most: int, glyphs: Glyphs) -> list[Cell]:
    """Return as many of `entries` as fit into `most` lines. Advice is added where it fits whole."""
    blocks: list[list[Cell]] = []
    spare = most
    for entry in entries:
        if not spare:
            break
        if isinstance(entry, Statement):
            wrapped = fmt.wrap_to(entry.text, width - 2, min(spare, _LINES_EACH), glyphs.ellipsis)
            blocks.append(_marked(wrapped, entry.tone, width, glyphs))
        else:
            blocks.append([entry])
        spare -= len(blocks[-1])
    for at, entry in enumerate(entries[: len(blocks)]):
        if not isinstance(entry, Statement):
            continue
        wrapped = fmt.wrap(with_advice(entry.text, entry.advice), width - 2)
        extra = len(wrapped) - len(blocks[at])
        if len(wrapped) <= _LINES_EACH and extra <= spare:
            blocks[at] = _marked(wrapped, entry.tone, width, glyphs)
            spare -= extra
    return [line for block in blocks for line in block]


def _marked(lines: Sequence[str], tone: Tone, width: int, glyphs: Glyphs) -> list[Cell]:
    parts = [fmt.clip(line, width - 2, glyphs.ellipsis) for line in lines or [""]]
    return [cell(f"{' ' if at else glyphs.attention} {part}", tone) for at, part in enumerate(parts)]
