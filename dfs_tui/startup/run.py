"""Runs the dashboard from the first picture until its nodes are stopped, however it ends."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import sys
import termios
from importlib import import_module
from pkgutil import walk_packages

from dfs_tui.app.dashboard import DfsApp
from dfs_tui.startup.shutdown import Shutdown
from dfs_tui.startup.splash import FirstPicture

REST_S = 2.0  # after the start: the first data are on screen
REST = (
    "dfs_tui",
    "dfs_core.client.folders",
    "dfs_core.client.sync_service",
    "dfs_core.local",
)  # with all that is in them
ALSO = ("dfs_core.client.timespec", "dfs_core.gateway.share_links")
NEVER = ("dfs_tui.__main__", "dfs_tui.web")


def run(app: DfsApp, opening: FirstPicture, ending: Shutdown) -> None:
    """Run the app. On return the terminal is restored, and nodes that nobody would know of are stopped."""
    gc.freeze()  # modules are never freed, so nothing is searched for among them
    gc.enable()
    asyncio.run(_run(app, opening, ending))


async def _run(app: DfsApp, opening: FirstPicture, ending: Shutdown) -> None:
    loop = asyncio.get_running_loop()

    def leave() -> None:
        with contextlib.suppress(RuntimeError):  # the loop has ended
            loop.call_soon_threadsafe(app.call_later, app.exit)  # not while the app is still starting

    ending.leave = leave
    importing = asyncio.create_task(_import_rest())
    try:
        await app.run_async(mouse=app.takes_mouse)
    finally:
        importing.cancel()
        seen = app.is_web or is_terminal_there()  # the web server prints which nodes run
        opening.restore()
        ending.settle()
        await app.clusters.settle(seen=seen)


async def _import_rest() -> None:
    await asyncio.sleep(REST_S)
    with contextlib.suppress(Exception):  # its files are being replaced just now
        await asyncio.to_thread(import_rest)


def import_rest() -> None:
    """Import what is imported late to start quickly: dialogs, and what few sessions do.

    An upgrade replaces the program's files while it runs. What is imported after that is of another version, or gone.
    """
    inside = (found.name for package in REST for found in walk_packages(import_module(package).__path__, f"{package}."))
    for name in (*ALSO, *inside):
        if not name.startswith(NEVER):
            import_module(name)


def is_terminal_there() -> bool:
    """Can anybody still read what is written?"""
    try:
        termios.tcgetattr(sys.stdin)
    except (termios.error, OSError, ValueError):
        return False
    return True
