"""Lay out titled sections of text side by side in one box, which fills the spare lines of a large window."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Span, Tone, cell, clip_cell
from dfs_tui.widgets.text_lines import Lines

_SECTION_WIDTH_MIN = 52
_GAP = 3
_LABEL_WIDTH = 12


class Section(NamedTuple):
    """A heading and the lines below it."""

    heading: str
    lines: Sequence[Cell]


class SectionsBox(Lines):
    """A box of sections. The style sheet hides it in a small window, and its sections are then not rendered."""

    def __init__(self, id: str) -> None:  # noqa: A002 - Textual's parameter name
        super().__init__(id, classes="panel sections")

    def show(self, *sections: Callable[[int], Section]) -> None:
        """Show as many of `sections` as fit, from left to right. Each is a function of its width."""
        width, height = self.size
        if self.display and width:
            shown = sections[: max((width + _GAP) // (_SECTION_WIDTH_MIN + _GAP), 1)]
            each = (width + _GAP) // len(shown) - _GAP
            self.set_lines(_side_by_side([section(each) for section in shown], each, height, self.glyphs))


def _side_by_side(sections: Sequence[Section], each: int, height: int, glyphs: Glyphs) -> list[Cell]:
    """Return `height` lines with `sections` of the width `each`, separated by vertical rules."""
    columns = [[cell(section.heading.upper(), "accent"), *section.lines] for section in sections]
    for column in columns:
        if len(column) > height:
            column[height - 1 :] = [cell(f"and {fmt.plural(len(column) - height + 1, 'more line')}", "dim")]
    rule: Span = (" | " if glyphs.box == "ascii" else " │ ", "faint")
    lines: list[Cell] = []
    for number in range(height):
        spans: list[Span] = []
        for column in columns:
            clipped, used = clip_cell(column[number] if number < len(column) else (), each, glyphs.ellipsis)
            spans += [*clipped, (" " * (each - used), ""), rule]
        lines.append(tuple(spans[:-1]))
    return lines


def labelled(label: str, text: str, width: int, tone: Tone = "") -> list[Cell]:
    """Return `text` wrapped to the right of `label`, or no lines if `text` is empty."""
    lines = fmt.wrap(fmt.printable(text), width - _LABEL_WIDTH) if text else []
    return [((("" if number else label).ljust(_LABEL_WIDTH), "dim"), (line, tone)) for number, line in enumerate(lines)]


def paragraph(text: str, width: int, tone: Tone = "dim") -> list[Cell]:
    """Return `text` wrapped to `width`."""
    return [cell(line, tone) for line in fmt.wrap(fmt.printable(text), width)]
