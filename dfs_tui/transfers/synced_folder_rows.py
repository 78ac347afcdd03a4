"""Show the folders that clients keep in sync as continuous transfers in the transfer list."""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.client import WatchedFolder
from dfs_core.released_texts import without_subject
from dfs_tui.cluster.state import ClusterView
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Row, cell

_DIRECTIONS = {"up": "to the cluster", "down": "from the cluster", "both": "both ways"}


def watched_folders(view: ClusterView) -> dict[str, WatchedFolder]:
    """Return the folders that clients of the connected nodes are syncing, by row id."""
    return {
        f"sync/{link}/{folder.key}/{folder.path}": folder
        for link, received in view.reports.items()
        if link in view.links and (view.is_up(link) or not view.live)  # a silent node may no longer be watching
        for folder in received.report.folders
    }


def watched_cells(folder: WatchedFolder, wall_s: float, glyphs: Glyphs, *, name_width: int = 0) -> Row:
    """Return a synced folder's row in the transfer list. It shows the current problem, or else the last change."""
    name = f"{fmt.printable(folder.key)}/"
    shown = fmt.clip_middle(name, name_width - 2, glyphs.ellipsis) if name_width else name
    if folder.problem:
        problem = without_subject(folder.problem, f"{folder.path}/")
        status: Cell = cell(f"{glyphs.attention} {fmt.printable(problem)}", "warn")
    elif folder.changed:
        age = fmt.age(wall_s - folder.changed_ms / 1000)
        status = ((f"{glyphs.up} watching", "good"), (f"  {age} ago: {fmt.printable(folder.changed)}", "dim"))
    else:
        status = ((f"{glyphs.up} watching", "good"), ("  no change yet", "dim"))
    return {
        "name": ((f"{glyphs.repair} ", "accent"), (shown, "")),
        "=name": cell(f"{name} {fmt.printable(folder.path)}"),
        "what": cell("sync", "dim"),
        ">progress": status,
    }


def watched_lines(folder: WatchedFolder, width: int) -> list[Cell]:
    """Return the lines of the details dialog for a synced folder."""
    fields: Sequence[tuple[str, str]] = (
        ("folder", fmt.printable(folder.path)),
        ("key", f"{fmt.printable(folder.key)}/"),
        ("direction", _DIRECTIONS.get(folder.direction, fmt.printable(folder.direction))),
        ("since", fmt.when(folder.since_ms / 1000)),
        (
            "last change",
            f"{fmt.when(folder.changed_ms / 1000)}  {fmt.printable(folder.changed)}" if folder.changed else "none",
        ),
    )
    lines: list[Cell] = [((f"{name:<12}", "dim"), (value, "")) for name, value in fields]
    problem = [cell(line, "warn") for line in fmt.wrap(fmt.printable(folder.problem), max(width, 20))]
    ends = cell("This folder stays in sync while its 'dfs-core sync --watch' is running.", "dim")
    return [*lines, *([(), *problem] if problem else []), (), ends]
