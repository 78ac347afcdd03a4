"""Lines that name keys and what they do, such as the last line of a dialog."""

from __future__ import annotations

import re
from collections.abc import Sequence

from rich.cells import cell_len

from dfs_tui.widgets.cells import Cell, Span, text_of

KeyChoices = Sequence[tuple[str, str]]  # pairs of a key and what it does


class KeyLine(tuple[Span, ...]):
    """A line of text that remembers the keys it names, so that the footer can repeat them."""

    choices: KeyChoices

    def __new__(cls, spans: Cell, choices: KeyChoices) -> KeyLine:
        line = super().__new__(cls, spans)
        line.choices = choices
        return line


def key_line(choices: KeyChoices, gap: str = "   ") -> KeyLine:
    """Return the line for `choices`, with `gap` between them."""
    spans: list[Span] = []
    for key, label in choices:
        spans += [(gap if spans else "", ""), (key, "accent"), (" ", ""), (label, "")]
    return KeyLine(tuple(spans), choices)


def keys_in(lines: Sequence[str | Cell]) -> KeyChoices:
    """Return the keys of those `lines` that are a `KeyLine`."""
    return [choice for line in lines if isinstance(line, KeyLine) for choice in line.choices]


def keys_in_border(hints: str) -> KeyChoices:
    """Split the hints in a dialog's border, such as "enter chooses, esc closes"."""
    parts = [part.partition(" ") for part in re.split(r", |   ", hints) if part]
    return [(key, does) for key, _, does in parts]


def fitting_line(choices: KeyChoices, width: int) -> Cell:
    """Return a footer of at most `width` cells. The last choice, which is the way out, always stays."""
    shown = list(choices)
    while len(shown) > 1 and cell_len(text_of(key_line(shown, "  "))) > width:
        del shown[-2]
    return tuple((text, tone or "dim") for text, tone in key_line(shown, "  "))
