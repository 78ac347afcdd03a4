"""List the problems of synced folders among the transfers.

The Sync view knows only the sync service of this machine, and neither `sync --watch` nor the folders of others.
"""

from __future__ import annotations

from dfs_core.client import WatchedFolder
from dfs_core.problems.text_parsers import without_subject
from dfs_tui.cluster.state import ClusterView
from dfs_tui.transfers.render import STATE_FILTERS
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Row, cell
from dfs_tui.widgets.sections import labelled

_DIRECTIONS = {"up": "to the cluster", "down": "from the cluster", "both": "both ways"}


def folders_with_problems(view: ClusterView) -> dict[str, WatchedFolder]:
    """Return the folders for which clients of the connected nodes report a problem or a question, by row id."""
    return {
        f"sync/{received.report.node}/{folder.key}/{folder.path}": folder
        for received in view.live
        for folder in received.report.folders
        if folder.problem
    }


def problem_cells(folder: WatchedFolder, glyphs: Glyphs) -> Row:
    problem = without_subject(folder.problem, f"{folder.path}/")
    return {
        "name": ((f"{glyphs.repair} ", "accent"), (f"{fmt.printable(folder.key)}/", "")),
        "what": cell("sync", "dim"),
        ">progress": cell(f"{glyphs.attention} {fmt.printable(problem)}", "warn"),
        "=state": cell(STATE_FILTERS["failed"]),
    }


def problem_lines(folder: WatchedFolder, width: int) -> list[Cell]:
    """Return the details of a folder's row."""
    direction = _DIRECTIONS.get(folder.direction, folder.direction)
    return [
        *labelled("what", f"sync {folder.key}/ {direction}", width),
        *labelled("directory", folder.path, width),
        *labelled("problem", folder.problem, width, "warn"),
    ]
