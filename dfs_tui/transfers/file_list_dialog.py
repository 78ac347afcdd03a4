"""The dialog in which the user excludes individual files from an upload."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import ClassVar

from textual.binding import Binding, BindingType

from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Column, Glyphs, Row, cell
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

_KEYS = "space exclude or include   * invert   enter done   esc back"
_COLUMNS = (
    Column("mark", "", 2),
    Column("name", "", 10, flex=1),
    Column("size", "", 10, align="right"),
    Column("what", "", 8, priority=1),
)


class FileListDialog(ListDialog[frozenset[str]]):
    """A dialog for excluding individual files from an upload. It returns the paths of the excluded files."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("space", "turn", show=False, priority=True),
        Binding("asterisk", "turn_all", show=False, priority=True),
        Binding("y", "confirm", show=False),
    ]
    kind = "-text"

    def __init__(self, files: Iterable[tuple[str, int]], base: str, left_out: Collection[str], glyphs: Glyphs) -> None:
        """`files` are paths with their sizes. They are shown without the directory `base`."""
        self._counted = Lines("file-list-count")
        table = VirtualTable("file-list", _COLUMNS)
        super().__init__("Files to store", table, glyphs, above=self._counted, keys=_KEYS)
        self._files, self._base = dict(files), f"{base.rstrip('/')}/"
        self._left_out = set(left_out)

    def on_mount(self) -> None:
        self.table.set_rows(list(self._files), self._cells)
        self.table.select(next(iter(self._files), ""))
        self._count()

    def _count(self) -> None:
        kept = [size for path, size in self._files.items() if path not in self._left_out]
        text = f"{len(kept):,} of {fmt.plural(len(self._files), 'file')}, {fmt.size(sum(kept))}"
        self._counted.set_lines([cell(text, "strong")])

    def _cells(self, path: str) -> Row:
        out = path in self._left_out
        name = fmt.printable(path.removeprefix(self._base))
        return {
            "mark": cell(self.glyphs.down if out else "", "warn"),
            "name": cell(
                fmt.clip_middle(name, self.table.column_width("name"), self.glyphs.ellipsis), "dim" if out else ""
            ),
            "size": cell(fmt.size(self._files[path]), "dim"),
            "what": cell("excluded" if out else "", "dim"),
        }

    def choose(self, row: str) -> None:
        self.action_confirm()

    def action_confirm(self) -> None:
        self.dismiss(frozenset(self._left_out))

    def action_turn(self) -> None:
        """Toggle whether the file under the cursor is excluded, and move to the next file."""
        if path := self.table.cursor_id:
            self._left_out ^= {path}
            self.table.action_move(1)
            self.table.refresh_rows()
            self._count()

    def action_turn_all(self) -> None:
        """Invert the selection: exclude all included files, and include all excluded ones."""
        self._left_out = set(self._files) - self._left_out
        self.table.refresh_rows()
        self._count()
