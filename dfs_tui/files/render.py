"""Render the rows of the flat list of files, and the text of an empty list."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from rich.cells import cell_len

from dfs_tui.cluster.empty_view_placeholders import how_to_store, why_empty
from dfs_tui.cluster.shared_value_types import Scope
from dfs_tui.files.file_types import tone_of
from dfs_tui.files.key_row import KeyRow
from dfs_tui.files.state import LOOKUPS_MAX
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

MODIFIED_COLUMN = Column("age", "MODIFIED", 8, align="right", priority=3)
_AUTHOR_WIDTH_MAX = 16
KEY_COLUMNS = (
    Column("key", "NAME", 24, flex=1),
    Column("size", "SIZE", 9, align="right"),
    Column("copies", "COPIES", 7, priority=1),
    replace(MODIFIED_COLUMN, priority=2),
)


def author_column(authors: Iterable[str]) -> Column:
    """Return the column BY, with room for the longest of `authors`."""
    width = max(map(cell_len, authors), default=0)
    return Column("by", "BY", min(max(width, len("BY")), _AUTHOR_WIDTH_MAX), priority=1)


def key_cells(entry: KeyRow, wanted: int, wall_s: float, glyphs: Glyphs, *, stale: bool, width: int = 0) -> Row:
    """Return the cells of one row of the flat key list.

    A key longer than `width` is clipped in the middle, so that its end stays readable. If `width` is 0, nothing is
    clipped.
    """
    quiet: Tone = "dim" if stale else ""
    name = fmt.printable(entry.key)
    shown = fmt.clip_middle(name, width, glyphs.ellipsis) if width else name
    folder, slash, leaf = shown.rpartition("/")
    return {
        "key": ((folder + slash, "dim"), (leaf, quiet or tone_of(entry.key))),
        "size": cell("link", "dim") if entry.is_symlink else cell(fmt.size(entry.size), quiet),
        "copies": charts.old_copies(entry.copies) if stale else charts.copies(entry.copies, wanted, glyphs),
        "age": cell(fmt.age(wall_s - entry.mtime_ns / 1e9), "dim"),
    }


_COMPARISONS = "Filter conditions look like size>1g, copies<3, age<1d or node:n3."


def keys_empty(view_model: ViewModel) -> list[Cell]:
    """Return the lines to show instead of an empty key list, which explain why it is empty."""
    if view_model.listed.filter and view_model.listed.entries:
        wanted = fmt.printable(view_model.listed.filter.text)
        here = view_model.listed.filter.folder is not None
        nothing = "Nothing in this folder matches " if here else "No file matches "
        found: list[Cell] = [((nothing, ""), (wanted, "strong"), (".", ""))]
        if odd := next((word for word in view_model.listed.filter.words if set(word) & set("<>=:")), ""):
            found += [
                (),
                cell(f"{fmt.printable(odd)} was treated as part of a name.", "warn"),
                cell(_COMPARISONS, "dim"),
            ]
        if unknown := len(view_model.listed.unlocated):  # locations are fetched one key at a time
            where = f"The locations of {fmt.plural(unknown, 'file')} are not known"
            found.append(cell(f"{where}: only the first {LOOKUPS_MAX} are looked up.", "warn"))
        if uncounted := view_model.listed.uncounted_for_filter:
            found.append(cell(f"The copies of {fmt.plural(uncounted, 'file')} have not been counted.", "warn"))
        if not view_model.listed.is_listed(Scope(view_model.listed.filter.folder or "", is_recursive=not here)):
            found.append(cell("More files are still being listed.", "warn"))
        return [*found, (), cell(f"{KEY_OF['back']} clears the filter", "dim")]
    if view_model.past is not None:
        none = "There are no deleted files." if view_model.past.deleted else "No files existed at that time."
        status = "Loading files ..." if view_model.listed.loading else none
        return [
            cell(status, "strong"),
            (),
            cell(
                f"{KEY_OF['back']} shows the current files; the menu ({KEY_OF['file_actions']}) has other times", "dim"
            ),
        ]
    absent = why_empty(view_model, "Files")
    if absent:
        return absent
    if view_model.view.is_of_vault:
        return [cell("A vault cannot list the files.", "dim")]
    if view_model.keys.loading:
        return [cell("Loading files ...", "accent"), (), cell("You can work with files as soon as they appear.", "dim")]
    return [cell("Nothing is stored yet.", "strong"), (), how_to_store(view_model)]
