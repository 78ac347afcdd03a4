"""A small dashboard on the real node of a `World`."""

from contextlib import asynccontextmanager

from dfs_tui.cluster.connect import attached
from dfs_tui.cluster.read_only_source import ReadOnlySource
from dfs_tui.cluster.source import SystemClock
from dfs_tui.widgets.cells import text_of
from dfs_tui.widgets.text_lines import Lines
from tests.unit.tui.app_driver import dashboard


@asynccontextmanager
async def dashboard_of(world, *, read_only=False):
    clock = SystemClock()
    source = attached(clock, control=str(world.control))
    async with dashboard(source=ReadOnlySource(source) if read_only else source, clock=clock, size=(80, 24)) as drive:
        drive.app.read_only = read_only
        await drive.until(lambda: drive.app.bridge.view.reference)
        yield drive


def dialog_text(drive):
    """Return the visible text of the open dialog without its line breaks, or "" until it is laid out."""
    if not drive.text:  # a dialog wraps its text when it is painted
        return ""
    return " ".join(text_of(line).strip() for lines in drive.app.screen.query(Lines) for line in lines.shown)
