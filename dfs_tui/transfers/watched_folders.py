"""Folders that are kept synchronised, shown like transfers that go on."""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.client import WatchedFolder
from dfs_tui.cluster.state import ClusterView
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Row, cell

_WAYS = {"up": "to the store", "down": "from the store", "both": "both ways"}


def watched_folders(view: ClusterView) -> dict[str, WatchedFolder]:
    """All folders that clients of the answering nodes keep synchronised, by the id of their row."""
    return {
        f"sync/{link}/{folder.key}/{folder.path}": folder
        for link, told in view.reports.items()
        if link in view.links
        for folder in told.report.folders
    }


def watched_cells(folder: WatchedFolder, wall_s: float, glyphs: Glyphs, *, name_width: int = 0) -> Row:
    """One row with the columns of transfers: the problem if there is one, else the last change."""
    name = f"{fmt.printable(folder.key)}/"
    shown = fmt.clip_middle(name, name_width - 2, glyphs.ellipsis) if name_width else name
    if folder.problem:
        problem = folder.problem.removeprefix(f"{folder.path}/")
        said: Cell = cell(f"{glyphs.attention} {fmt.printable(problem)}", "warn")
    elif folder.changed:
        age = fmt.age(wall_s - folder.changed_ms / 1000)
        said = ((f"{glyphs.up} watching", "good"), (f"  {age} ago: {fmt.printable(folder.changed)}", "dim"))
    else:
        said = ((f"{glyphs.up} watching", "good"), ("  no change yet", "dim"))
    return {
        "name": ((f"{glyphs.repair} ", "accent"), (shown, "")),
        "=name": cell(f"{name} {fmt.printable(folder.path)}"),
        "what": cell("sync", "dim"),
        ">progress": said,
    }


def watched_lines(folder: WatchedFolder, width: int) -> list[Cell]:
    """Everything known about a folder."""
    facts: Sequence[tuple[str, str]] = (
        ("folder", fmt.printable(folder.path)),
        ("key", f"{fmt.printable(folder.key)}/"),
        ("copies", _WAYS.get(folder.direction, fmt.printable(folder.direction))),
        ("since", fmt.when(folder.since_ms / 1000)),
        (
            "last change",
            f"{fmt.when(folder.changed_ms / 1000)}  {fmt.printable(folder.changed)}" if folder.changed else "none",
        ),
    )
    lines: list[Cell] = [((f"{name:<12}", "dim"), (value, "")) for name, value in facts]
    problem = [cell(line, "warn") for line in fmt.wrap(fmt.printable(folder.problem), max(width, 20))]
    ends = cell("It goes on until its 'dfs-core sync --watch' ends.", "dim")
    return [*lines, *([(), *problem] if problem else []), (), ends]
