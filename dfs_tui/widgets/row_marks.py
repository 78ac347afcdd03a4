"""Row marks (multiple selection) for tables, and the back/forward history of views."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs

# What each view calls its rows in the message about marks.
NOUNS = {
    "cluster": "nodes",
    "nodes": "nodes",
    "peers": "connections",
    "keys": "files",
    "machine": "files",
    "newest": "files",
    "transfers": "transfers",
    "repair": "workers",
}


class Marks:
    """The marked rows of one table, by id. `anchor` is the start of an unfinished range selection, or empty."""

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
        """Add `rows` to the marked rows."""
        self.marked = self.marked.union(rows)

    def mark_range(self, rows: Sequence[str], row: str) -> bool:
        """Start a range selection at `row`, or finish the started one by marking all rows up to `row`.

        Returns True if a range was finished.
        """
        if not self.anchor or self.anchor not in rows:
            self.anchor = row
            return False
        self._mark_between(rows, self.anchor, row)
        self.anchor = ""
        return True

    def mark_up_to(self, rows: Sequence[str], row: str) -> None:
        """Mark all rows from the most recently marked one to `row`. Start at the top if there is no such row."""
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
        """Cancel an unfinished range selection, or else remove all marks. Returns False if there was neither."""
        if not self.anchor and not self.marked:
            return False
        if self.anchor:
            self.anchor = ""
        else:
            self.marked = frozenset()
        return True

    def reset(self) -> None:
        """Remove all marks and cancel any range selection, so that they do not apply to the next action."""
        self.anchor = ""
        self.marked = frozenset()

    def keep(self, rows: Iterable[str]) -> None:
        """Remove the marks of all rows that are not in `rows`."""
        self.marked = self.marked.intersection(rows)


def marked_line(marks: Marks | None, view: str, hidden: int, glyphs: Glyphs) -> Cell:
    """Return the status message about marked rows or an unfinished range, or an empty cell if there are none.

    `hidden` is the number of marked rows that the filter hides.
    """
    if marks is None or not (marks or marks.anchor):
        return ()
    if marks.anchor:
        text = f"Marking a range of rows: move to its other end and press {KEY_OF['range']}."
        return ((f" {glyphs.mark} ", "good"), (text, ""))
    hidden_note = f", {hidden} of them hidden by the filter" if hidden else ""
    text = f"{fmt.count(len(marks))} marked{hidden_note}: actions apply to the marked {NOUNS.get(view, 'rows')}"
    return ((f" {glyphs.mark} ", "good"), (text, ""), (f" ({KEY_OF['back']} clears)", "dim"))


VISITS_MAX = 50


class ViewHistory:
    """The back/forward history of views. As in a browser, opening a new view discards the forward history."""

    def __init__(self, first: str) -> None:
        self._visited = [first]
        self._at = 0

    @property
    def current(self) -> str:
        return self._visited[self._at]

    def go(self, view: str) -> None:
        """Record `view` as the current view, and discard the forward history."""
        if view == self.current:
            return
        self._visited = [*self._visited[: self._at + 1], view][-VISITS_MAX:]
        self._at = len(self._visited) - 1

    def can_move(self, step: int) -> bool:
        return 0 <= self._at + step < len(self._visited)

    def move(self, step: int) -> str:
        """Go back (-1) or forward (1) and return that view. Returns an empty string at either end of the history."""
        if not self.can_move(step):
            return ""
        self._at += step
        return self.current

    @property
    def last(self) -> str:
        """The previous view in the history, or the next one if this is the first. Empty if there is no other view."""
        return self._visited[self._at - 1] if self._at else (self._visited[1] if len(self._visited) > 1 else "")
