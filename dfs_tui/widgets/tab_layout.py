"""Lay out the tab bar for a given width. The splash screen uses this too, so it must not import Textual."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal

from dfs_tui.keymap import key_name
from dfs_tui.widgets.cells import Cell, Span, text_of

Tab = tuple[str, str, str]  # the name, key and title of a view
_Form = Literal["spaced", "tight", "titles", "keys"]
_FORMS: tuple[_Form, ...] = ("spaced", "tight", "titles", "keys")  # from the widest to the narrowest


def lay_out(tabs: Sequence[Tab], current: str, marks: Mapping[str, str], width: int) -> list[Cell]:
    """Return one cell for each tab, including the blanks around it, in the widest form that fits into `width`.

    The current tab always has its key and its title. `marks` maps the name of a view to a sign that follows its tab.
    """
    for form in _FORMS:
        cells = [_tab(tab, form, marks.get(tab[0], ""), current=tab[0] == current) for tab in tabs]
        if sum(len(text_of(each)) for each in cells) <= width:
            break
    return cells


def _tab(tab: Tab, form: _Form, mark: str, *, current: bool) -> Cell:
    _, key, title = tab
    marked: list[Span] = [(f" {mark}" if form == "spaced" else mark, "warn")] if mark else []
    if current:
        return ((f" [{key_name(key)} {title}]", "accent"), *marked)
    padding = " " if form == "spaced" else ""
    shortcut: list[Span] = [] if form == "titles" else [(f" {key_name(key)}", "accent")]
    name: list[Span] = [] if form == "keys" else [(f" {title}", "warn" if mark else "dim")]
    return ((padding, ""), *shortcut, *name, *marked, (padding, ""))
