"""Record first-minute.gif, in which a new user follows the dashboard's guide."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from .camera import Camera, open_dashboard
from .rendering import Screen, save_gif

SIZE = (120, 32)
LAPSE_FRAMES, LAPSE_FRAME_S = 10, 0.35  # a time lapse has at most this many frames, however slow the machine is


class Film:
    """The frames of an animation, each with its duration in seconds."""

    def __init__(self, camera: Camera) -> None:
        self._camera = camera
        self.frames: list[tuple[Screen, float]] = []

    async def show(self, seconds: float, *keys: str) -> None:
        """Press `keys`, and record a frame that is shown for `seconds`."""
        await self._camera.press(*keys)
        self.frames.append((await self._camera.capture(), seconds))

    async def time_lapse(self, condition: Callable[[], bool]) -> None:
        """Record frames until `condition` is true."""
        waiting = asyncio.create_task(self._camera.until(condition))
        screens = []
        while not waiting.done():
            screens.append(await self._camera.capture())
        await waiting
        self.frames += [(screen, LAPSE_FRAME_S) for screen in screens[:: len(screens) // LAPSE_FRAMES + 1]]


async def record(path: Path) -> None:
    """Upload pictures, kill a node meanwhile, replace it, and start it again."""
    async with open_dashboard(SIZE, new_user=True) as camera:
        app, film = camera.app, Film(camera)
        await camera.until_shown("Press s")
        await film.show(2.5)
        await film.show(1.5, "s")
        await camera.press("enter")
        await camera.until_shown("and 39 more")  # the sample files have been generated
        await film.show(2.0)
        await film.show(1.0, "enter")
        await camera.until(lambda: app.bridge.keys.entries)
        await film.show(1.5)
        await film.show(2.5, "ctrl+k")
        await film.show(1.5, "k")
        await film.time_lapse(lambda: app.preferences.guide.step >= 3)
        await film.show(2.0)
        await film.show(1.5, "A")
        await film.show(0.5, "enter")
        await film.time_lapse(lambda: app.preferences.guide.step >= 5)
        await film.show(4.0)
        await film.show(0.5, "S")
        await film.time_lapse(lambda: app.preferences.guide.step >= 6 and camera.healthy and not camera.transferring)
        await camera.until_shown("6 of 6 connections up")
        await camera.until_shown("All files have 3 copies")
        await asyncio.sleep(3)  # chunks move back to the node that has returned
        await camera.until_gone("repair speed")
        await camera.until(lambda: app.bridge.keys.by_copies and min(app.bridge.keys.by_copies) >= 3)
        await film.show(4.0)
    save_gif(film.frames, path)
