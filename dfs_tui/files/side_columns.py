"""The short listings on both sides of the open folder: its parent, and the subfolder under the cursor.

They follow every move of the cursor, so they read only the first entries of a large folder and compute no totals.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from itertools import islice
from typing import NamedTuple

from rich.cells import cell_len
from textual import events

from dfs_core.natural_order import sorted_naturally
from dfs_tui.cluster.shared_value_types import Scope
from dfs_tui.files.file_types import tone_of
from dfs_tui.files.folder_listing import folders_first
from dfs_tui.files.key_index import row_in
from dfs_tui.files.state import KeyIndex, leaf_of, parent_of
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.input_events import RowChosen
from dfs_tui.widgets.text_lines import Lines

ROWS_MAX = 5000
THROTTLE_ROWS, THROTTLE_S = 200, 2.0  # a listing with more rows is read again only after this time


class ShortListing(NamedTuple):
    """The first rows of a folder, in the order of their names. `complete` is false if the folder has more."""

    rows: Sequence[str] = ()
    complete: bool = True
    is_loading: bool = False  # a node has not listed all of its rows yet


class ShortListingCache:
    """Keeps the short listing of one folder until the files change."""

    def __init__(self) -> None:
        self._listing = ShortListing()
        self._of: tuple[KeyIndex, str, str] | None = None
        self._changes, self._read_at = (-1, -1), 0.0

    def get(self, index: KeyIndex, folder: str, including: str = "") -> ShortListing:
        """Return the listing of `folder`. It has the row `including`, even if that is not among the first."""
        changes = index.key_changes, index.folder_changes
        is_throttled = len(self._listing.rows) > THROTTLE_ROWS and time.monotonic() < self._read_at + THROTTLE_S
        if self._of != (index, folder, including) or (self._changes != changes and not is_throttled):
            self._listing = _read(index, folder, including)
            self._of, self._changes, self._read_at = (index, folder, including), changes, time.monotonic()
        return self._listing


def _read(index: KeyIndex, folder: str, including: str) -> ShortListing:
    entries, positions = index.entries, index.entries.below(folder)
    rows, at = set[str](), positions.start
    while at < positions.stop and len(rows) < ROWS_MAX:
        row = row_in(folder, entries.name(at))
        rows.add(row)
        at = entries.below(row).stop if row.endswith("/") else at + 1
    named = [*islice(index.named_subfolders(folder), ROWS_MAX)]
    rows.update(named, filter(None, [including]))
    complete = at >= positions.stop and len(named) < ROWS_MAX
    is_loading = not index.listings and not index.is_listed(Scope(folder))
    # The rows were read in byte order, so a part of them would have gaps in natural order.
    return ShortListing(folders_first(sorted_naturally(rows) if complete else sorted(rows)), complete, is_loading)


class ParentColumn(Lines):
    """The column that shows the open folder among the other entries of its parent. A click opens another folder."""

    def __init__(self) -> None:
        super().__init__("parent-folder", classes="panel")
        self._cache = ShortListingCache()
        self._rows: Sequence[str] = ()

    def show(self, index: KeyIndex, opened: str) -> None:
        """Show the parent of the folder `opened`. The top folder has none, so the column then names only that."""
        (width, height), glyphs, parent = self.size, self.glyphs, parent_of(opened)
        if not opened:
            self._rows = ()
            self.set_title("")
            self.set_lines([((f"{glyphs.cursor} ", "accent"), ("All files", "folder"))])
            return
        rows = self._cache.get(index, parent, opened).rows
        top = max(min(rows.index(opened) - height // 2, len(rows) - height), 0)
        self._rows = rows[top : top + height]
        self.set_title(_name(parent, width - 2, glyphs) if parent else "/")
        self.set_lines([self._line(row, is_open=row == opened) for row in self._rows])

    def _line(self, row: str, *, is_open: bool) -> Cell:
        name = _name(row, self.size.width - 2, self.glyphs)
        if is_open:
            return (f"{self.glyphs.cursor} ", "accent"), (name, "folder")
        return cell(f"  {name}", "" if row.endswith("/") else "dim")

    def on_click(self, event: events.Click) -> None:
        offset = event.get_content_offset(self)
        if offset is not None and offset.y < len(self._rows) and self._rows[offset.y].endswith("/"):
            self.post_message(RowChosen("parent", self._rows[offset.y]))


def _name(row: str, width: int, glyphs: Glyphs) -> str:
    slash = "/" * row.endswith("/")
    return fmt.clip_middle(fmt.printable(leaf_of(row)), max(width - len(slash), 4), glyphs.ellipsis) + slash


def content_lines(listing: ShortListing, index: KeyIndex, width: int, height: int, glyphs: Glyphs) -> list[Cell]:
    """Return at most `height` lines that preview a folder: files with their sizes, and subfolders with their counts."""
    fits = listing.complete and not listing.is_loading and len(listing.rows) <= height
    shown = listing.rows if fits else listing.rows[: max(height - 1, 0)]
    lines: list[Cell] = []
    for row in shown:
        if not index.has_totals(row):
            figure = glyphs.ellipsis
        elif row.endswith("/"):
            count = len(index.entries.below(row))
            figure = fmt.plural(count, "file") if count else "empty"
        else:
            figure = fmt.size(entry.size) if (entry := index.entries.get(row)) else ""
        name = _name(row, width - len(figure) - 2, glyphs)
        lines.append(((name, tone_of(row)), (figure.rjust(width - cell_len(name)), "dim")))
    if not fits:
        more = f"{fmt.count(len(listing.rows) - len(shown))} more" if listing.complete else "and many more"
        lines.append(cell(f"{glyphs.ellipsis} {'loading' if listing.is_loading else more}", "dim"))
    return lines or [cell("This folder is empty.", "dim")]
