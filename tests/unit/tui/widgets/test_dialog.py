"""Behaviour that all dialogs share."""

import gc
import weakref

from rich.style import Style as RichStyle
from textual.color import Color

from dfs_tui.widgets.cells import text_of
from dfs_tui.widgets.dialog import LINE_WIDTH, Dialog, darker
from tests.support.virtual_time import advance
from tests.unit.tui.app_driver import dashboard


def test_many_buttons_move_closer_together_to_fit():
    choices = [("enter", "Store"), ("tab", "complete"), ("ctrl+l", "List"), ("ctrl+x", "Exclude")]
    assert len(text_of(Dialog.buttons([*choices, ("esc", "Cancel")]))) <= LINE_WIDTH


async def test_without_colours_the_screen_below_stays_readable(monkeypatch):
    monkeypatch.setenv("NO_COLOR", "1")
    async with dashboard() as drive:
        await drive.press("T")
        assert "NO_COLOR is set" in drive.message
        assert drive.app.theme == "ansi-dark"
        await drive.press("ctrl+k")
        assert "Kill n1?" in drive.text
        assert "HEALTHY" in drive.text.splitlines()[0], "the terminal's own colours mix with nothing"


def test_without_colours_the_screen_below_is_faint():
    look = darker(RichStyle(bold=True), Color(0, 0, 0, 0))
    assert look.dim
    assert look.bold


async def test_a_closed_dialog_and_its_rendered_lines_are_freed():
    async with dashboard(size=(80, 24), keys=3, paints=True) as drive:
        closed = []
        for key in ("a", "question_mark", "colon", "ctrl+k", "s"):
            await drive.press(key)
            assert drive.text
            closed += [weakref.ref(each._styles_cache) for each in drive.app.screen.walk_children(with_self=True)]
            await drive.press("escape")
        await drive.press("a", "escape")  # the app remembers the last one
        await advance(1.0)  # and the event loop their cancelled timers
        gc.collect()
        assert [ref() for ref in closed if ref() is not None] == []
