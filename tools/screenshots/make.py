"""Take the pictures of the dashboard and the drive on real clusters in a temporary directory: `make screenshots`.

The still pictures of the dashboard come from three machines in a private network (`household`), which needs root,
iproute2 and keepalived. The animation's nodes listen on 127.0.0.1, from port 3000 or from BASE_PORT. Ids, rates and
times differ between runs.

It also needs Chromium, the DejaVu and Roboto fonts, and an idle machine, because Nodes shows its load.
`make screenshots ALL=1` writes more views to `screenshots/all/`, which git ignores.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from . import drive, first_minute, household, views
from .rendering import load_fonts, save_png

PICTURES = Path(__file__).parents[2] / "screenshots"
IN_NAMESPACE = "--in-namespace"


@contextlib.contextmanager
def new_home() -> Iterator[None]:
    """Switch to an empty home directory, so that no picture shows or changes the user's files and clusters."""
    for name in [name for name in os.environ if name.startswith(("DFS_", "XDG_", "NO_COLOR"))]:
        del os.environ[name]
    with tempfile.TemporaryDirectory(prefix="dfs-") as home:
        os.environ.update(HOME=home, DFS_HOME=f"{home}/dfs", DFS_MDNS="off", COLORTERM="truecolor")
        os.environ["DFS_SYSTEM_ROOT"] = f"{home}/system"
        yield


def take_views(*, everything: bool) -> None:
    screens: views.Screens = {}
    others: views.Screens = {}
    try:
        asyncio.run(views.capture_views(screens, others if everything else None))
    finally:  # drawing waits until now, because it would block the dashboard
        for directory, captured in ((PICTURES, screens), (PICTURES / "all", others)):
            for name, screen in captured.items():
                directory.mkdir(exist_ok=True)
                save_png(screen, directory / f"{name}.png")
                print(directory / f"{name}.png")


def take_views_in_namespace() -> None:
    if os.geteuid() or not all(map(shutil.which, household.PROGRAMS)):
        raise SystemExit(f"The still pictures need root, and these programs: {', '.join(household.PROGRAMS)}.")
    again = (sys.executable, "-m", "tools.screenshots.make", IN_NAMESPACE, *sys.argv[1:])
    if code := subprocess.run((*household.ISOLATED, *again), check=False).returncode:
        raise SystemExit(code)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--only",
        choices=("png", "gif", "drive"),
        help="take only the dashboard's still pictures, its animation, or the drive's page",
    )
    parser.add_argument("--all", action="store_true", help="also write the other views to screenshots/all/")
    parser.add_argument(IN_NAMESPACE, action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    load_fonts()
    if options.in_namespace:
        with new_home():
            take_views(everything=options.all)
        return
    if options.only in (None, "png"):
        take_views_in_namespace()
    if options.only in (None, "gif"):
        with new_home():
            asyncio.run(first_minute.record(PICTURES / "first-minute.gif"))
        print(PICTURES / "first-minute.gif")
    if options.only in (None, "drive"):
        with new_home():
            asyncio.run(drive.capture(PICTURES, everything=options.all))


if __name__ == "__main__":
    main()
