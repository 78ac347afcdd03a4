"""The Space view: freeing space, and figures that are missing or old."""

from dfs_core.client import FreeableFound, SpaceAccount
from dfs_tui.cluster.events import SpaceMeasured


async def test_freeing_space_can_be_limited_to_what_loses_no_file_and_the_view_follows(drive):
    await drive.command("free")
    await drive.sees("Free up space?")
    assert "Old versions: 25.0 MiB. What you lose: files can no longer be" in drive.text
    await drive.press("F")
    await drive.sees("will be freed within a minute")
    assert drive.cluster.freed == {"deleted"}
    await drive.sees("25.0 MiB freeable")
    assert "Unused data" not in drive.text


async def test_only_the_selected_row_is_freed(drive):
    await drive.press("u")
    await drive.sees("after 30 d")
    await drive.press("ctrl+d")
    await drive.sees("This row cannot be freed")
    await drive.press("j", "ctrl+d")
    await drive.sees("Purge all old versions")
    await drive.press("A")
    await drive.sees("will be freed within a minute")
    assert drive.cluster.freed == {"versions"}


async def test_missing_figures_are_marked(drive):
    await drive.press("u")
    await drive.sees("after 30 d")
    away = SpaceAccount("ab", "attic", "full", {"unlisted": 2048}, free=1024, reachable=False)
    drive.app.bridge.receive(SpaceMeasured(FreeableFound([], [], [away]), 0.0))
    await drive.sees(">2.00 KiB used")
    assert "unreachable" in next(line for line in drive.text.splitlines() if "attic" in line)
    drive.app.bridge.receive(SpaceMeasured(FreeableFound([], []), 0.0))
    await drive.sees("reported by dfs 0.10.0 and later")
