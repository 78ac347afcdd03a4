"""Drive a headless dashboard on a real cluster, and capture its screen."""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from textual import events
from textual._context import visible_screen_stack
from textual.pilot import Pilot

from dfs_tui.app.dashboard import DfsApp
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.source import ClusterSource, SystemClock
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.widgets.cells import UNICODE

from .rendering import Screen

TIMEOUT_S = 180.0
HOST_NAME = socket.gethostname()  # read before the household gives this process another one
FINDINGS_OF_THIS_MACHINE = ("no systemd", "tmpfs", "overlay")
OVERLOAD = re.compile(r"▲ .*: (CPU|memory|disk busy) \d+ %")


class Camera:
    """The keyboard and the screen of a dashboard."""

    def __init__(self, app: DfsApp, pilot: Pilot[None]) -> None:
        self.app, self._pilot = app, pilot

    @property
    def healthy(self) -> bool:
        """Whether the cluster is HEALTHY and accepts uploads."""
        newest = self.app.bridge.view.freshest
        return newest is not None and newest.report.health == "HEALTHY" and self.app.bridge.view.can_store

    def is_complete(self, nodes: int) -> bool:
        """Return whether the cluster is healthy, and all files are known to have a copy on each of its `nodes`."""
        return self.healthy and set(self.app.bridge.keys.by_copies) == {nodes}

    @property
    def transferring(self) -> bool:
        return any(not transfer.ended for transfer in self.app.bridge.transfers.values())

    async def press(self, *keys: str) -> None:
        for key in keys:
            await self._pilot.press(key)
            await asyncio.sleep(0.1)

    async def select(self, text: str) -> None:
        """Move the cursor of a list down to the row that has `text`."""
        for _ in range(self.app.size.height):
            if re.search(f"▸ [^│\n]*{re.escape(text)}", self.text()):
                return
            await self.press("j")
        raise ValueError(f"no row has {text}:\n{self.text()}")

    async def resize(self, size: tuple[int, int]) -> None:
        await self._pilot.resize_terminal(*size)

    async def until(self, condition: Callable[[], object]) -> None:
        """Wait until `condition` is true. After TIMEOUT_S, fail with the text of the screen."""
        deadline = time.monotonic() + TIMEOUT_S
        while not condition():
            if time.monotonic() > deadline:
                raise TimeoutError(f"the dashboard still shows:\n{self.text()}")
            await asyncio.sleep(0.2)

    async def until_shown(self, text: str) -> None:
        await self.until(lambda: text in self.text())

    async def until_gone(self, text: str) -> None:
        await self.until(lambda: text not in self.text())

    async def until_dialog(self) -> None:
        await self.until(lambda: len(self.app.screen_stack) > 1)
        await asyncio.sleep(1)  # a dialog ignores keys at first

    async def until_no_message(self) -> None:
        await self.until(lambda: self.app.status.notices.at(self.app.bridge.now()) is None)

    async def drop(self, path: Path) -> None:
        """Drop a path on the window, and wait until the dialog offers to store it."""
        await self.until(
            lambda: self.app.bridge.view.can_store and self.app.bridge.view.connection is ConnectionState.LIVE
        )
        self.app.post_message(events.Paste(f"~/{path.relative_to(Path.home())}"))
        await self.until_shown("enter Store")
        await asyncio.sleep(1.0)

    async def capture(self) -> Screen:
        """Return the screen, once the dashboard has had time to draw it. Fail if it reveals this machine."""
        await asyncio.sleep(0.5)
        text = self.text()
        names = (f"{tempfile.gettempdir()}/", str(Path(__file__).parents[2]), f"({HOST_NAME})")
        for private in (*names, *FINDINGS_OF_THIS_MACHINE):
            if private in text:
                raise ValueError(f"the screen shows {private}:\n{text}")
        return self._screen()

    async def capture_at_rest(self) -> Screen:
        """Return the screen, once it no longer warns of the load that earlier steps have caused."""
        await self.until(lambda: not OVERLOAD.search(self.text()))
        return await self.capture()

    async def capture_dialog(self) -> Screen:
        """Return only the open dialog, without the dimmed view around it."""
        screen = await self.capture()
        frame = self.app.screen.children[0]
        box = frame.region
        return [line.crop(box.x, box.right) for line in screen[box.y : box.bottom]]

    def _screen(self) -> Screen:
        visible_screen_stack.set(self.app._background_screens)  # needed to render the screens behind a dialog
        return self.app.screen._compositor.render_strips()

    def text(self) -> str:
        return "\n".join(line.text for line in self._screen())


@contextlib.asynccontextmanager
async def open_dashboard(
    source: ClusterSource, size: tuple[int, int], *, new_user: bool = False
) -> AsyncIterator[Camera]:
    """Start a dashboard of this size, and wait until its cluster accepts uploads."""
    app = DfsApp(Bridge(source, SystemClock()), UNICODE)
    if new_user:
        app.preferences.load(Path.home() / "dashboard.json")
    async with app.run_test(size=size) as pilot:
        camera = Camera(app, pilot)
        await camera.until(lambda: app.bridge.view.can_store and not app.bridge.keys.loading)
        yield camera
