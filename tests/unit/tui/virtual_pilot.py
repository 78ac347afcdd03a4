"""Make Textual's `Pilot` wait until the event loop has nothing left to do, not for the CPU to become idle."""

from contextlib import contextmanager
from unittest import mock

from textual.pilot import Pilot

from tests.support.virtual_time import advance, settle


async def _settle(*_):
    await settle()


async def _pause(pilot):
    """Run the app until it has nothing left to do. Frames are drawn at once instead of 60 times a second."""
    await settle()
    for screen in pilot.app.screen_stack[:-1]:  # a dialog shows the last frame of the screens behind it
        if screen._update_timer._active.is_set():
            screen._on_timer_update()
            await settle()
    while pilot.app.screen_stack and pilot.app.screen._update_timer._active.is_set():
        pilot.app.screen._on_timer_update()
        await settle()


_resize = Pilot.resize_terminal


async def _resize_and_wait(pilot, width, height):
    await _resize(pilot, width, height)
    await advance(1 / 60)  # Textual collects resize events for half a frame
    await pilot.pause()


@contextmanager
def virtual_pilot():
    """Within the block, keys and frames take no time. This needs virtual time."""
    with (
        mock.patch("textual.app.wait_for_idle", _settle),
        mock.patch.multiple(Pilot, _wait_for_screen=_settle, pause=_pause, resize_terminal=_resize_and_wait),
    ):
        yield
