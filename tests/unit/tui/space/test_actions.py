"""The Space view: freeing space, and figures that are missing or old."""

import asyncio

from dfs_core.client import FreeableFound, SpaceAccount
from dfs_tui.cluster.events import SpaceMeasured


async def test_freeing_space_can_be_limited_to_what_loses_no_file_and_the_view_follows(drive):
    await drive.command("free")
    await drive.sees("Free up space?")
    assert "Old versions: 5 versions, 25.0 MiB. What you lose: files can no longer" in drive.text
    await drive.press("y")
    await drive.sees("will be freed in the background")
    assert drive.cluster.freed == {"deleted"}
    await drive.sees("25.0 MiB freeable")
    assert "Unused data" not in drive.text


async def test_only_the_selected_row_is_freed(drive):
    await drive.press("u")
    await drive.sees("after 30 d")
    await drive.press("a")
    assert "Free this" not in {item.label for item in drive.menu_items}, "this row cannot be freed"
    await drive.press("escape", "j")
    await drive.act("Free this")
    await drive.sees("Purge 5 old versions permanently?")
    await drive.enter("purge")
    await drive.sees("will be freed in the background")
    assert drive.cluster.freed == {"versions"}


async def test_old_versions_are_purged_only_after_a_typed_confirmation(drive):
    await drive.command("free")
    await drive.sees("Free up space?")
    await drive.press("tab", "y", "y", "enter")
    assert "Purge 5 old versions permanently?" in drive.text
    assert not drive.cluster.freed
    await drive.enter("purge", instead=True)
    await drive.sees("will be freed in the background")
    assert drive.cluster.freed == {"deleted", "versions"}


async def test_the_view_says_that_it_measures_and_that_its_figures_are_out_of_date(drive):
    await drive.press("u")
    await drive.sees("measured at")
    found, answered = drive.app.bridge.view.space.found, asyncio.Event()

    async def space():
        await answered.wait()
        return found

    drive.answer(space=space)
    await drive.act("Free up")
    assert "Measuring what can be freed" in drive.message
    assert "measuring again" in drive.text
    drive.cluster.hold("new", 1 << 30, "")
    await drive.pass_time(3)
    answered.set()
    await drive.sees("Free up space?")
    await drive.press("escape")
    assert "changed since" in drive.text
    await drive.press("ctrl+r")
    await drive.until(lambda: "changed since" not in drive.text and "measuring" not in drive.text)


async def test_missing_figures_are_marked(drive):
    await drive.press("u")
    await drive.sees("after 30 d")
    away = SpaceAccount("ab", "attic", "full", {"unlisted": 2048}, free=1024, reachable=False)
    drive.app.bridge.receive(SpaceMeasured(FreeableFound([], [], [away]), 0.0))
    await drive.sees(">2.00 KiB data + overhead")
    assert "not connected" in next(line for line in drive.text.splitlines() if "attic" in line)


async def test_a_filter_may_match_no_row(drive):
    await drive.press("u")
    await drive.sees("after 30 d")
    await drive.filter("no such thing")
    assert "after 30 d" not in drive.text


async def test_enter_offers_to_free_space_and_frees_nothing_by_itself(drive):
    await drive.press("u")
    await drive.sees("after 30 d")
    await drive.press("enter")
    await drive.sees("Free up space?")
    await drive.press("enter", "enter")
    assert not drive.cluster.freed
