"""The clusters and the home directory on which random input is tried."""

import asyncio
import os
from contextlib import asynccontextmanager

from PIL import Image

from dfs_core.sync.service.config import SyncedFolder, default_config_dir, edit_folders
from dfs_core.sync.service.state import FolderState, Question, write_state
from dfs_tui.cluster.connect import attached
from dfs_tui.cluster.source import SourceError
from tests.unit.tui.app_driver import make_tree
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedSource
from tests.unit.tui.make_screens import HOSTILE
from tests.world import World

KINDS = ("filled", "failing", "empty", "real")


def move_into(home):
    """Make `home` the home directory, with files to store and two synced folders that need a decision."""
    pics = make_tree(home)
    os.environ.update(HOME=str(home), DFS_HOME=str(home / ".dfs"))
    os.chdir(home)
    Image.new("RGB", (8, 6), "red").save(home / "a.jpg")
    copy = pics / "tea.conflict-20261224-180000-laptop.txt"
    for path in (home / "a.txt", pics / "tea.txt", copy):
        path.write_text(path.name)
    question = Question(str(home / "work"), "is empty", "remove 3 files from work/", 3)
    with edit_folders() as folders:
        folders += [SyncedFolder(name, str(home / name), name) for name in ("pics", "work")]
    write_state(FolderState("pics", "same", conflicts=(str(copy),)), default_config_dir())
    write_state(FolderState("work", "waits", questions=(question,)), default_config_dir())


@asynccontextmanager
async def source_of(kind, folder, clock, random):
    """Run a cluster of one of the KINDS, and yield its source. A real node keeps its data in `folder`."""
    if kind == "real":
        async with World.running(folder) as world:
            for key in ("notes/a.md", "pics/tea.txt", "z.txt", "z.txt"):
                await world.client.store(key, random.randbytes(20).hex().encode())
            yield attached(clock, control=str(world.control))
        return
    is_filled = kind != "empty"
    cluster = GeneratedCluster(
        seed=random.randrange(1000), nodes_wanted=3, keys_wanted=20 * is_filled, busy=is_filled, wall_s=clock.wall()
    )
    for key in HOSTILE * is_filled:
        cluster.hold(key, 100, "")
    source = GeneratedSource(cluster, clock)
    source.started_here = ("n1",)
    if kind != "failing":
        yield source
        return
    _disturb_calls(source, random)
    outages = asyncio.create_task(_kill_and_start(cluster, random))
    try:
        yield source
    finally:
        outages.cancel()


def _disturb_calls(source, random):
    call = source.call

    async def late_or_never(*arguments, **named):
        await asyncio.sleep(random.choice([0, 0, 0.2, 2]))
        if random.random() < 0.4:
            raise SourceError("the connection was lost")
        return await call(*arguments, **named)

    source.call = late_or_never


async def _kill_and_start(cluster, random):
    while cluster.nodes:
        for change, state in ((cluster.kill, "running"), (cluster.start, "killed")):
            for node in list(cluster.nodes.values()):
                await asyncio.sleep(random.uniform(1, 4))
                if node.name in cluster.nodes and node.state == state:
                    change(node.name)
