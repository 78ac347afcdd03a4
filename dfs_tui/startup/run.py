"""Run the dashboard app, and clean up no matter how it ends: restore the terminal and, if needed, stop local nodes."""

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
from dfs_tui.startup.splash import SplashScreen

IMPORT_DELAY_S = 2.0  # delay before the remaining modules are imported; by then the first data is on screen
DEFERRED_PACKAGES = (
    "dfs_tui",
    "dfs_core.sync",
    "dfs_core.sync.service",
    "dfs_core.local",
)  # including all their submodules
DEFERRED_MODULES = ("dfs_core.client.texts.timespec", "dfs_core.gateway.share_links")
_FOREIGN_WATCHER = "fsevents" if sys.platform == "linux" else "inotify"  # its library is not installed
EXCLUDED_MODULES = ("dfs_tui.__main__", "dfs_tui.web", f"dfs_core.sync.{_FOREIGN_WATCHER}")

YOUNG_OBJECTS_MAX = 20_000  # with the default of 700, the lines of a single frame start several garbage collections
# Collections of one generation before the next is due. With the default of 10, dozens of closed dialogs would pile up.
YOUNGER_COLLECTIONS_MAX = 1


def run(app: DfsApp, splash: SplashScreen, shutdown: Shutdown) -> None:
    """Run the app until it exits, then restore the terminal.

    If the terminal has been closed, also stop the nodes that the dashboard started. There would be no way to tell the
    user that they are still running.
    """
    gc.freeze()  # imported modules are never freed, so spare the garbage collector from scanning them
    gc.set_threshold(YOUNG_OBJECTS_MAX, YOUNGER_COLLECTIONS_MAX, YOUNGER_COLLECTIONS_MAX)
    gc.enable()
    asyncio.run(_run(app, splash, shutdown))


async def _run(app: DfsApp, splash: SplashScreen, shutdown: Shutdown) -> None:
    loop = asyncio.get_running_loop()

    def leave() -> None:
        with contextlib.suppress(RuntimeError):  # the event loop has already closed
            loop.call_soon_threadsafe(app.call_later, app.exit)  # call_later waits until the app has started

    shutdown.leave = leave
    importing = asyncio.create_task(_import_rest())
    try:
        await app.run_async(mouse=app.takes_mouse)
    finally:
        importing.cancel()
        seen = app.is_web or has_terminal()  # in a browser, the web server prints which nodes still run
        splash.restore()
        shutdown.extend_watchdog()
        await app.clusters.close_after_exit(seen=seen)


async def _import_rest() -> None:
    await asyncio.sleep(IMPORT_DELAY_S)
    with contextlib.suppress(Exception):  # an upgrade may be replacing the files right now
        await asyncio.to_thread(import_deferred)


def import_deferred() -> None:
    """Import the modules that were skipped for a fast start, such as dialogs and rarely used features.

    They cannot wait until their first use, because an upgrade may replace the program's files while it runs. A module
    imported after the upgrade would be missing or from another version.
    """
    inside = (
        found.name
        for package in DEFERRED_PACKAGES
        for found in walk_packages(import_module(package).__path__, f"{package}.")
    )
    for name in (*DEFERRED_MODULES, *inside):
        if not name.startswith(EXCLUDED_MODULES):
            import_module(name)


def has_terminal() -> bool:
    """Return whether standard input is still connected to a terminal, so that the user can read a final message."""
    try:
        termios.tcgetattr(sys.stdin)
    except (termios.error, OSError, ValueError):
        return False
    return True
