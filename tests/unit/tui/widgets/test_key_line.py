"""The footer while a filter or a dialog takes the keys."""

import pytest

from dfs_tui.widgets.cells import text_of
from dfs_tui.widgets.key_line import fitting_line

pytestmark = pytest.mark.slow


def footer(drive):
    return drive.text.splitlines()[-1].strip()


async def test_the_footer_follows_a_filter(drive):
    await drive.press("4", "slash")
    assert footer(drive) == "enter Keep the filter  tab This folder  esc Clear it"
    await drive.press("tab")
    assert footer(drive) == "enter Keep the filter  tab All folders  esc Clear it"
    await drive.press("escape")
    assert footer(drive).endswith("? Help  q Quit")
    await drive.press("2", "slash")
    assert footer(drive) == "enter Keep the filter  esc Clear it"
    await drive.press("tab")
    assert footer(drive).endswith("? Help  q Quit")


async def test_the_footer_follows_the_topmost_dialog_as_it_changes(drive):
    before = footer(drive)
    await drive.press("a")
    assert footer(drive) == "enter chooses  esc closes"
    await drive.press("escape", "s")
    assert footer(drive) == "enter Next  tab complete  ctrl+o Browse  esc Cancel"
    await drive.press("ctrl+o")
    assert footer(drive).startswith("enter open  space mark")
    await drive.press("escape", "escape")
    assert footer(drive) == before


def test_a_narrow_footer_keeps_the_way_out():
    keys = [("enter", "Store"), ("tab", "complete"), ("esc", "Cancel")]
    assert text_of(fitting_line(keys, 30)) == "enter Store  esc Cancel"
