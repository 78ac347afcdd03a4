"""Record first-minute.gif, in which a new user follows the dashboard's guide."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from dfs_core.local import LocalCluster
from dfs_tui.app.guide import CLOSING, KILL, START, STORE, guide_text
from dfs_tui.cluster import connect
from dfs_tui.cluster.source import SystemClock

from .camera import Camera, open_dashboard
from .rendering import Screen, save_gif

SIZE = (120, 32)
NODES = 3
BASE_PORT = int(os.environ.get("BASE_PORT", "3000"))
VIDEO_BYTES = 800_000_000  # enough for transfers of more than two seconds, which have a TIME LEFT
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


@contextlib.asynccontextmanager
async def _practice_cluster() -> AsyncIterator[Camera]:
    """Start a cluster in DFS_HOME and a new user's dashboard, and stop both afterwards."""
    source = connect.local(SystemClock(), nodes=NODES, base_port=BASE_PORT)
    try:
        async with open_dashboard(source, SIZE, new_user=True) as camera:
            await camera.until(lambda: len(camera.app.bridge.view.reports) == NODES and camera.healthy)
            yield camera
    finally:
        await LocalCluster().down()


async def record(path: Path) -> None:
    """Drop a file, kill a node, retrieve the file meanwhile, and start the node again."""
    video = Path.home() / "holiday.mp4"
    video.write_bytes(os.urandom(VIDEO_BYTES))
    (Path.home() / "Downloads").mkdir()
    async with _practice_cluster() as camera:
        preferences = camera.app.preferences
        film = Film(camera)
        await camera.until_shown(guide_text(STORE))
        await film.show(2.5)
        await camera.drop(video)
        await film.show(2.0)
        await film.show(0.5, "enter")
        await film.time_lapse(lambda: preferences.guide.step == KILL)
        await camera.until_shown("●●●")
        await film.show(2.5)
        await film.show(2.5, "ctrl+k")
        await film.show(0.5, "x")
        await camera.until_shown("DEGRADED")
        await camera.until_shown("●●○")
        await film.show(3.5)
        await film.show(2.0, "r")
        await film.show(0.5, "enter")
        await film.time_lapse(lambda: preferences.guide.step == START)
        await film.show(3.5)
        await film.show(0.5, "S")
        await film.time_lapse(lambda: preferences.guide.step == CLOSING and camera.healthy)
        await camera.until_shown("3 of 3 connections up")
        await camera.until_shown("●●●")
        await film.show(4.0)
    save_gif(film.frames, path)
