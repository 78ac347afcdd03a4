"""`dfs-tui --demo`: a cluster of five real nodes with sample files, in a temporary directory.

A guard process cleans up. It waits until its standard input closes, which also happens if the dashboard is killed, and
then stops the nodes and deletes the directory.
"""

from __future__ import annotations

import asyncio
import csv
import io
import subprocess
import tempfile
import time
from collections.abc import Iterator

from dfs_core.client import Client
from dfs_core.client.concurrent_work import as_async, run_concurrently
from dfs_core.local import LocalCluster
from dfs_core.local.process import command, environment
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.node_processes import Supervisor
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import Clock, SourceError
from dfs_tui.key_names import KEY_OF

NODES = 5
BASE_PORT = 17400  # keeps clear of the ports of a local cluster that is currently stopped
FILL_S = 120.0
CONCURRENCY = 32
DAY_NS = 86400 * 10**9
WELCOME = """\
This is a real cluster of five nodes on this machine. It is deleted when you quit.

Kill a node ({view_cluster}, {kill}) and watch the cluster replace its copies. \
Delete a file ({remove}) and undo that ({undo}).
"""


class DemoSource(LiveSource):
    """The source for the demo cluster. Its nodes always stop with the dashboard, so quitting does not ask about
    them.
    """

    selected_by = None

    def __init__(self, clock: Clock) -> None:
        """Create the temporary directory and start the guard process. Does blocking I/O."""
        root = tempfile.mkdtemp(prefix="dfs-demo-")
        self._guard = subprocess.Popen(
            ["/bin/sh", "-c", 'cat; "$@"; rm -rf "$0"', root, *command("local", "down", "--root", root)],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            env=environment("guard", {}),
            start_new_session=True,
        )
        super().__init__(clock, "demo", cluster=LocalCluster(root), nodes=NODES, base_port=BASE_PORT)

    async def _bring_up(self, supervisor: Supervisor) -> None:
        await super()._bring_up(supervisor)
        try:
            await self.call(_fill, wait_s=FILL_S)
        except SourceError as error:
            self._emit(Noted(Level.WARNING, f"Some demo files could not be stored: {error}"))

    @property
    def started_here(self) -> tuple[str, ...]:
        return ()

    async def close(self, *, stop_nodes: bool) -> None:
        starting = self._start_task is not None and not self._start_task.done()
        await super().close(stop_nodes=starting)
        await asyncio.to_thread(self._guard.communicate)


async def _fill(client: Client) -> None:
    async def store(file: tuple[str, bytes, int]) -> None:
        key, content, days = file
        await client.store(key, content, mtime_ns=time.time_ns() - days * DAY_NS)

    await run_concurrently(as_async(await asyncio.to_thread(lambda: list(_files()))), store, CONCURRENCY)
    for draft in ("Buy milk\n", "Buy milk\nCall Ada\n", "Call Ada\nRepair the bike\n"):
        await client.store("notes/to do.md", draft.encode())


def _files() -> Iterator[tuple[str, bytes, int]]:
    """Yield the key, the content and the age in days of each sample file."""
    from PIL import Image, ImageOps

    yield "welcome.txt", WELCOME.format_map(KEY_OF).encode(), 0
    sky = Image.linear_gradient("L").resize((900, 600))
    evenings = ("midnightblue", "orange"), ("indigo", "salmon"), ("steelblue", "gold"), ("black", "tomato")
    for number, colours in enumerate(evenings * 3, 1):
        image = io.BytesIO()
        ImageOps.colorize(sky.rotate(number), *colours).save(image, "JPEG")
        yield f"photos/{2024 + number // 7}/evening-{number:02}.jpg", image.getvalue(), 800 - 60 * number
    for week in range(1, 105):
        year, number = 2024 + week // 53, week % 52 + 1
        yield f"notes/{year}/week-{number:02}.md", f"# Week {number}\n\n- rain\n- a letter\n".encode(), 750 - 7 * week
    for month in range(24):
        table = io.StringIO()
        csv.writer(table).writerows([("day", "for", "amount"), *((day, "bread", day % 4 + 2) for day in range(1, 29))])
        yield f"accounts/{2024 + month // 12}-{month % 12 + 1:02}.csv", table.getvalue().encode(), 730 - 30 * month
    for number in range(1, 7):  # large enough that repair has work to do when a node is lost
        yield f"backups/home-{number}.tar", bytes(range(256)) * (number << 13), 200 - 30 * number
