"""The list of the newest files on the Home view."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace
from rich.cells import cell_len

from dfs_tui.cluster.empty_view_placeholders import brief, how_to_store
from dfs_tui.cluster.key_listing import NEWEST_MAX
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.files.file_types import tone_of
from dfs_tui.files.render import CHANGED_COLUMN, key_cells
from dfs_tui.keymap import NEWEST
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Row, Tone, cell
from dfs_tui.widgets.table import VirtualTable

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

_COLUMNS = (
    Column("key", "NAME", 14, flex=1),
    Column("size", "SIZE", 9, align="right", priority=2),
    Column("copies", "COPIES", 6, priority=1),
    CHANGED_COLUMN,
)
_NAME_MIN = 20  # narrower names would have to drop their folder, and are not worth the column of ages


class NewestFiles(VirtualTable):
    """A table of the files that were stored last, with their copies."""

    def __init__(self) -> None:
        super().__init__(NEWEST, _COLUMNS, follow="start", sorts="rows", noun="file")

    def show(self, view_model: ViewModel) -> None:
        """Fill the table from `view_model`."""
        entries, glyphs = view_model.keys.entries, view_model.glyphs
        keys, wanted = view_model.keys.newest(NEWEST_MAX), view_model.wanted
        marks = view_model.row_marks.get(NEWEST)
        if marks:
            marks.keep(keys)
        self.marked = marks or None
        roomy = self.size.width >= _NAME_MIN + 33
        self.set_columns(_COLUMNS if roomy else _COLUMNS[:-1])
        width, stale = self.column_width("key"), view_model.view.connection is not ConnectionState.LIVE

        def cells(key: str) -> Row:
            entry, name = entries[key], fmt.printable(key)
            path = _name_cell(name, width, glyphs.ellipsis, "dim" if stale else tone_of(key))
            # A small file is on every full node, so surplus copies would mark most rows.
            entry = replace(entry, copies=min(entry.copies, wanted.of_file(entry)))
            row = key_cells(entry, wanted.of_file(entry), view_model.wall_s, glyphs, stale=stale)
            return {**row, "key": path, "=key": cell(name)}

        loading = "still loading" if view_model.keys.loading and keys else ""
        self.set_title("Newest files", f"{len(marks)} marked" if marks else loading)
        self.set_rows(keys, cells, empty=_placeholder(view_model))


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
    if view_model.keys.loading:
        if view_model.view.is_of_vault:
            return [cell("A vault cannot list the files.", "dim")]
        return [cell("Loading files ...", "accent")]
    return [how_to_store(view_model)]
