"""Render the rows of the local pane and the results of a comparison with the cluster."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from dfs_tui.files.file_types import tone_of
from dfs_tui.files.folder_listing import PARENT
from dfs_tui.files.state import KeyIndex
from dfs_tui.local_pane.state import CompareResult, Comparison
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import EMPTY_CELL, Cell, Column, Glyphs, Row, cell

LOCAL_COLUMNS = (
    Column("key", "NAME", 20, flex=1),
    Column("size", "SIZE", 9, align="right"),
    Column("age", "MODIFIED", 8, align="right", priority=2),
)
_COMPARED = Column("like", "", 7)
_NAME_WIDTH = 13  # minimum width of the name column while the comparison column is shown


def with_comparison_column(columns: Sequence[Column]) -> tuple[Column, ...]:
    """Return `columns` with a column for the comparison result inserted after the name.

    On a narrow screen, the later columns are hidden first to leave space for it.
    """
    name, *others = columns
    rest = (replace(column, priority=column.priority + 1) for column in others)
    return (replace(name, width=_NAME_WIDTH), _COMPARED, *rest)


def comparison_cell(like: CompareResult | None, *, machine: bool) -> Cell:
    """Return the comparison cell of a file or folder, such as "newer" or "only".

    The word describes the local side if `machine` is true, otherwise the cluster's side.
    """
    if like is None:
        return EMPTY_CELL
    if like is CompareResult.SAME:
        return cell("same", "dim")
    if like is (CompareResult.HERE if machine else CompareResult.THERE):
        return cell("only", "accent")
    changes = like & ~CompareResult.SAME
    if changes is (CompareResult.NEWER if machine else CompareResult.OLDER):
        return cell("newer", "good")
    if changes is (CompareResult.OLDER if machine else CompareResult.NEWER):
        return cell("older", "warn")
    return cell("differs", "warn")


def local_cells(
    row: str, index: KeyIndex, like: CompareResult | None, wall_s: float, glyphs: Glyphs, width: int
) -> Row:
    """Return the cells of a file or directory in the local pane. Directories are shown without a size."""
    if row == PARENT:
        return {"key": cell("../", "dim")}
    entry, is_folder = index.entries[row], row.endswith("/")
    name = fmt.printable(row.rstrip("/"))
    shown = fmt.clip_middle(name, width - is_folder, glyphs.ellipsis) if width else name
    return {
        "key": cell(shown + "/" * is_folder, tone_of(row)),
        "like": comparison_cell(like, machine=True),
        "size": EMPTY_CELL if is_folder else cell(fmt.size(entry.size)),
        "age": cell(fmt.age(max(wall_s - entry.mtime_ns / 1e9, 0.0)), "dim"),
    }


def summary(found: Comparison) -> str:
    """Summarise a comparison in one line, such as "3 same, 1 only here"."""
    words = {
        CompareResult.SAME: "same",
        CompareResult.NEWER: "newer here",
        CompareResult.OLDER: "newer in the cluster",
        CompareResult.OTHER: "changed",
        CompareResult.HERE: "only here",
        CompareResult.THERE: "only in the cluster",
    }
    counted = [f"{fmt.count(found.counts[like])} {word}" for like, word in words.items() if found.counts[like]]
    counted += [f"{fmt.count(found.failed)} could not be read"] if found.failed else []
    return ", ".join(counted) or "there are no files"
