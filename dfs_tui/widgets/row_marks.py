"""Marked rows, and the history of visited views."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs

# By view: what its markable rows are called.
NOUNS = {
    "cluster": "nodes",
    "nodes": "nodes",
    "peers": "links",
    "keys": "keys",
    "machine": "files",
    "transfers": "transfers",
    "repair": "workers",
}


class Marks:
    """Marked ids, and the row where a range was begun; empty if there is none."""

    def __init__(self) -> None:
        self.marked: frozenset[str] = frozenset()
        self.anchor = ""
        self._last = ""

    def __contains__(self, row: object) -> bool:
        return row in self.marked

    def __len__(self) -> int:
        return len(self.marked)

    def toggle(self, row: str) -> None:
        """Mark or unmark a row."""
        self.marked ^= {row}
        self._last = row

    def mark(self, rows: Iterable[str]) -> None:
        """Mark these rows as well."""
        self.marked = self.marked.union(rows)

    def span(self, rows: Sequence[str], row: str) -> bool:
        """The first call begins a range at `row`. The second one marks the rows up to `row` and returns True."""
        if not self.anchor or self.anchor not in rows:
            self.anchor = row
            return False
        self._mark_between(rows, self.anchor, row)
        self.anchor = ""
        return True

    def up_to(self, rows: Sequence[str], row: str) -> None:
        """Mark from the row that was marked last up to `row`; without one, from the top."""
        start = self._last if self._last in rows else rows[0]
        self._mark_between(rows, start, row)

    def _mark_between(self, rows: Sequence[str], start: str, end: str) -> None:
        first, last = sorted((rows.index(start), rows.index(end)))
        self.marked = self.marked.union(rows[first : last + 1])
        self._last = end

    def invert(self, rows: Iterable[str]) -> None:
        """Mark the unmarked `rows`, and unmark the others."""
        self.marked ^= frozenset(rows)

    def clear(self) -> bool:
        """End a range that was begun, else remove all marks. False if there was neither."""
        if not self.anchor and not self.marked:
            return False
        if self.anchor:
            self.anchor = ""
        else:
            self.marked = frozenset()
        return True

    def drop(self) -> None:
        """Remove all marks and end a range, because the next action names its own rows."""
        self.anchor = ""
        self.marked = frozenset()

    def keep(self, rows: Iterable[str]) -> None:
        """Remove the marks of rows that are gone."""
        self.marked = self.marked.intersection(rows)


def marked_line(marks: Marks | None, view: str, hidden: int, glyphs: Glyphs) -> Cell:
    """The message line while rows are marked or a range is begun; else empty. `hidden`: marks hidden by a filter."""
    if marks is None or not (marks or marks.anchor):
        return ()
    if marks.anchor:
        return ((f" {glyphs.mark} ", "good"), ("A range begins here: move to its other end; v ends it.", ""))
    some = f", {hidden} of them hidden by the filter" if hidden else ""
    said = f"{fmt.count(len(marks))} marked{some}: actions apply to the marked {NOUNS.get(view, 'rows')}"
    return ((f" {glyphs.mark} ", "good"), (said, ""), (" (esc clears)", "dim"))


VISITS_MAX = 50


class ViewHistory:
    """The visited views. As in a browser, opening a new view removes those that one went back from."""

    def __init__(self, first: str) -> None:
        self._been = [first]
        self._at = 0

    @property
    def here(self) -> str:
        return self._been[self._at]

    def go(self, view: str) -> None:
        """Add `view` as the current one."""
        if view == self.here:
            return
        self._been = [*self._been[: self._at + 1], view][-VISITS_MAX:]
        self._at = len(self._been) - 1

    def move(self, step: int) -> str:
        """Go back (-1) or forward (1). Returns the view, or an empty text if there is none."""
        if not 0 <= self._at + step < len(self._been):
            return ""
        self._at += step
        return self.here

    @property
    def last(self) -> str:
        """The view that was open before this one; empty if there is none."""
        return self._been[self._at - 1] if self._at else (self._been[1] if len(self._been) > 1 else "")
