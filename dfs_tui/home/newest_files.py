"""The list on the Home view of the files that were stored, renamed or deleted last, with the authors."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from rich.cells import cell_len

from dfs_core.client import KeyEntry
from dfs_core.client.texts.author_text import author_text
from dfs_tui.cluster.empty_view_placeholders import brief, how_to_store
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.files.file_types import tone_of
from dfs_tui.files.render import author_column
from dfs_tui.keymap import NEWEST
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import GAP, Cell, Column, Row, Tone, cell, text_of
from dfs_tui.widgets.table import VirtualTable

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

_NAME = Column("key", "NAME", 18, flex=1)
_DETAILS = (
    Column("size", "SIZE", 9, align="right", priority=4),
    Column("copies", "COPIES", 6, priority=3),
    Column("age", "CHANGED", 7, align="right", priority=2),
)
_NARROW_AUTHOR_WIDTH = 10  # a longer name would otherwise hide its own column


class NewestFiles(VirtualTable):
    """A table of the newest changes. The id of a row is the number of its version or tombstone."""

    def __init__(self) -> None:
        super().__init__(NEWEST, (_NAME,), follow="start", sorts="rows", noun="file")
        self.changes: dict[str, KeyEntry] = {}  # by row

    @property
    def keys_on_screen(self) -> list[str]:
        return [self.changes[row].key for row in self.ids_on_screen]

    def show(self, view_model: ViewModel) -> None:
        """Fill the table from `view_model`."""
        listed = view_model.view.newest_changes
        self.changes = {str(change.version): change for change in listed} if isinstance(listed, tuple) else {}
        rows = list(self.changes)
        marks = view_model.row_marks.get(NEWEST)
        if marks:
            marks.keep(rows)
        self.marked = marks or None
        by = author_column(map(author_text, self.changes.values()))
        room = max(self.columns_width - _NAME.width - GAP, _NARROW_AUTHOR_WIDTH)
        self.set_columns((_NAME, *_DETAILS, replace(by, width=min(by.width, room))))
        changes, width = self.changes, self.column_width("key")
        self.set_title("Newest files", f"{len(marks)} marked" if marks else "")
        self.set_rows(rows, lambda row: _cells(changes[row], view_model, width), empty=_placeholder(view_model))


def _cells(change: KeyEntry, view_model: ViewModel, name_width: int) -> Row:
    glyphs, stale = view_model.glyphs, view_model.view.connection is not ConnectionState.LIVE
    name, tone = fmt.printable(change.key), tone_of(change.key)
    sign: Cell = ()
    size = cell(fmt.size(change.size), "dim" if stale else "")
    if change.renamed_to:  # the file has left the folders of a limited operator
        sign, size, tone = cell(f"{glyphs.into} ", "dim"), cell("moved out", "dim"), "dim"
    elif change.removed:
        sign, size, tone = cell(f"{glyphs.down} ", "warn"), cell("deleted", "warn"), "dim"
    elif change.renamed_from:
        sign, size = cell(f"{glyphs.into} ", "dim"), cell("renamed", "dim")
    path = _name_cell(name, name_width - cell_len(text_of(sign)), glyphs.ellipsis, "dim" if stale else tone)
    return {
        "key": (*sign, *path),
        "=key": cell(name),
        "size": size,
        "copies": _copies_cell(change, view_model, stale=stale),
        "age": cell(fmt.age(view_model.wall_s - change.stored_ms / 1000), "dim"),
        "by": cell(fmt.printable(author_text(change)), "dim"),
    }


def _copies_cell(change: KeyEntry, view_model: ViewModel, *, stale: bool) -> Cell:
    """Return the copies of a version that is still current. Those of other versions are not counted."""
    entry = view_model.keys.entries.get(change.key)
    if entry is None or entry.version != change.version:
        return ()
    wanted = view_model.wanted.of_file(entry)
    copies = min(entry.copies, wanted)  # a small file is on every full node, so surplus copies would mark most rows
    return charts.old_copies(copies) if stale else charts.copies(copies, wanted, view_model.glyphs)


def _name_cell(name: str, width: int, ellipsis: str, tone: Tone) -> Cell:
    """Fit a path into `width` cells. It loses its folders, the outermost first, before the file's name is cut."""
    *folders, leaf = name.split("/")
    room = width - cell_len(leaf)
    prefix = "".join(f"{folder}/" for folder in folders)
    while folders and cell_len(prefix) > room:
        del folders[0]
        prefix = "/".join((ellipsis, *folders, ""))
    if cell_len(prefix) > room:
        prefix = ""
    return (prefix, "dim"), (fmt.clip_middle(leaf, width, ellipsis), tone)


def _placeholder(view_model: ViewModel) -> list[Cell]:
    if absent := brief(view_model.view, "Files"):
        return absent
    listed = view_model.view.newest_changes
    if view_model.view.is_of_vault:
        return [cell("A vault cannot list the files.", "dim")]
    if listed is None:
        return [cell("Loading files ...", "accent")]
    if isinstance(listed, str):
        return [cell(fmt.sentence(fmt.printable(listed)), "dim")]
    return [how_to_store(view_model)]
