"""Interrupt a two-way sync at each kind of step, change one side, and check the result of the next sync.

    python -m tests.soak.sync_model.interruptions 1-2000

The laws are that a file which the sync wrote, and nobody changed, is never taken for a new one, and that a file which
it never wrote is never taken for a deleted one. Each `CASES` consecutive seeds try every kind of step with every kind
of interruption and later change. The seed also chooses the moment, which is before or shortly after a visible change.

A killed process makes no further blocking call, so it saves nothing.
"""

import asyncio
import contextlib
import itertools
import os
import shutil
import stat
import sys
import time
import traceback
from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
from unittest.mock import patch

from dfs_core.client.filename_key_mapping import folder_key, is_folder_key
from dfs_core.encoding.control_messages import KeyChanged
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.observe import new_files
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from tests.soak.simulation.seeds import SeedResult
from tests.soak.sync_model.__main__ import main
from tests.soak.sync_model.commands import BATCH_FILES
from tests.soak.sync_model.loop import HOST, SkippingLoop
from tests.soak.sync_model.trees import read_tree
from tests.support.memory_folder import memory_folder
from tests.unit.client.conftest import Watcher
from tests.world import World

Files = dict[str, bytes]  # contents by name
LINK = b"link to "  # begins the content that stands for a symlink

SYNCED = {"s/a": b"first a", "s/d/b": b"first b.", "s/d/c": b"first c.."}
BYSTANDERS = {f"other {number}": b"%d" % number for number in range(4)}
EDITED = {name: b"second " + data for name, data in SYNCED.items()}
# What a user makes of SYNCED before the interrupted pass, on either side.
CHANGES = {
    "add": SYNCED | {"s/new/a": b"new a", "s/new/e/b": b"new b.", "s/new/f/c": b"new c.."},
    "add one": SYNCED | {"s/new/a": b"new a"},
    "link": SYNCED | {"s/new/link": LINK + b"nothing"},
    "copy": SYNCED | {"s/new/copy": SYNCED["s/a"], "s/new/b": SYNCED["s/d/b"]},
    "edit": EDITED,
    "delete": {"s/a": SYNCED["s/a"]},
    "rename": {name.replace("s/d/", "s/new/"): data for name, data in SYNCED.items()},
    "touch": SYNCED,
}
STEPS = [*itertools.product(CHANGES, ("cluster", "disk")), ("edit", "both")]
LATER = [*itertools.product(("delete", "rename", "edit"), ("cluster", "disk")), ("purge", "cluster"), ("undo", "")]
CASES = list(itertools.product(STEPS, LATER, ("Ctrl-C", "kill")))


class Killed(Exception):
    pass


class Process:
    """The host of one sync, which it interrupts `calls` blocking calls after the sync has made `changes` changes."""

    def __init__(self, folder: Path, random: Random, umask: int, way: str) -> None:
        self.random, self._folder, self._umask, self._way = random, folder, umask, way
        self.changes = random.choice((0, 1, 1, 1, 2, 2, 3))
        self.calls = random.choice((0, 0, 0, 1, 2)) if self.changes else random.randrange(16)
        self.task: asyncio.Task[object] | None = None  # set once the sync has a plan
        self._tree, self._is_interrupted = read_tree(folder), False

    @contextlib.contextmanager
    def blocking_call(self) -> Iterator[None]:
        if self._is_interrupted and self._way == "kill":
            raise Killed
        umask = os.umask(self._umask)
        try:
            yield
        finally:
            os.umask(umask)
        if self.task is not None and not self._is_interrupted:
            before, self._tree = self._tree, read_tree(self._folder)
            self.advance(has_changed=before != self._tree)

    def advance(self, *, has_changed: bool) -> None:
        if self.changes:
            self.changes -= has_changed
        else:
            self.calls -= 1
        if not self.changes and self.calls <= 0 and self.task is not None and not self._is_interrupted:
            self._is_interrupted = True
            self.task.cancel()


class Case:
    """One seed."""

    def __init__(self, world: World, place: Path, seed: int) -> None:
        self._world, self._folder, self._random = world, place, Random(seed)
        (self._change, self._side), (self._later, self._later_side), self._way = CASES[seed * 37 % len(CASES)]
        self._umask = self._random.choice((0o022, 0o022, 0o077))
        self._is_private = self._random.random() < 0.3  # a new directory gets a folder entry
        self.diary = [f"{self._change} on {self._side}, {self._way}, {self._later} on {self._later_side or 'the same'}"]

    def _key(self, name: str) -> str:
        return self._world.key(f"k/{name}")

    async def _stored(self) -> Files:
        client, prefix, files = self._world.client, self._key(""), {}
        for entry in (await client.page_keys(prefix)).entries:
            data = await client.retrieve(entry.key)
            files[entry.key.removeprefix(prefix)] = LINK + data if stat.S_ISLNK(entry.mode) else data
        return {name: data for name, data in files.items() if BYSTANDERS.get(name) != data}

    def _local(self) -> Files:
        return {
            name: LINK + item.data if item.is_link else item.data
            for name, item in read_tree(self._folder).items()
            if not item.is_directory and not name.endswith(".dfs-partial") and BYSTANDERS.get(name) != item.data
        }

    async def _keys(self, name: str) -> list[str]:
        return [one.key for one in (await self._world.client.page_keys(self._key(name), folders=True)).entries]

    async def _set_stored(self, files: Files, *, touches: bool = False, purges: bool = False) -> None:
        client, before = self._world.client, await self._stored()
        gone = {data: name for name, data in before.items() if name not in files}
        for name, data in files.items():
            if name not in before and data in gone:
                await client.move(self._key(gone.pop(data)), self._key(name))
            elif touches or before.get(name) != data:
                mode = stat.S_IFLNK | 0o777 if data.startswith(LINK) else stat.S_IFREG | 0o644
                await client.store(self._key(name), data.removeprefix(LINK), mode=mode, mtime_ns=time.time_ns())
        for key in await self._keys("s/"):
            name = key.removeprefix(self._key(""))
            folder = name.rpartition("/")[0]
            if not (any(one.startswith(f"{folder}/") for one in files) if is_folder_key(key) else name in files):
                await client.mark_removed(key)
        if purges:
            await client.remove(self._key("s"), prefix=True, purge=True)

    def _set_local(self, files: Files, *, touches: bool = False) -> None:
        before = self._local()
        gone = {data: name for name, data in before.items() if name not in files}
        for name, data in files.items():
            path = self._folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            if name not in before and data in gone:
                (self._folder / gone.pop(data)).rename(path)
            elif touches or before.get(name) != data:
                path.unlink(missing_ok=True)
                path.symlink_to(data.removeprefix(LINK).decode()) if data.startswith(LINK) else path.write_bytes(data)
                os.utime(path, ns=(time.time_ns(), time.time_ns()), follow_symlinks=False)
        for name, item in reversed(read_tree(self._folder).items()):
            if item.is_directory and not any(one.startswith(f"{name}/") for one in files):
                shutil.rmtree(self._folder / name)
            elif name in before and name not in files:
                (self._folder / name).unlink()

    async def _sync(self, way: str = "") -> Watcher:
        """Run a sync that asks nothing, so that no question hides a wrong plan. `way` is how to interrupt it."""
        watcher, process = Watcher(), Process(self._folder, self._random, self._umask, way)
        options = SyncOptions(sync_policy(Direction.BOTH, delete=True, keep_links=True), confirmed=sys.maxsize)
        sync = Synchroniser(self._world.client, self._folder, self._world.key("k"), options, watcher)
        events = self._world.node.events.subscribe()

        async def run() -> None:
            HOST.set(process)
            await sync.run()

        async def follow_cluster() -> None:
            while True:
                if isinstance(await events.next(), KeyChanged):
                    process.advance(has_changed=True)

        moment = f"{way} {process.calls} calls after change {process.changes}" if way else "sync"
        task, follower = asyncio.create_task(run()), asyncio.create_task(follow_cluster())
        if way:
            sync.on_plan = lambda steps: setattr(process, "task", task)
        await asyncio.wait([task])
        follower.cancel()
        self._world.node.events.unsubscribe(events)
        with contextlib.suppress(*((asyncio.CancelledError, Killed) if way else ())):
            task.result()
        await asyncio.sleep(0.05)  # the node finishes the requests that it has received
        self.diary.append(f"{moment}: {watcher.acts}")
        assert way or not watcher.problems, f"errors: {watcher.problems}"
        return watcher

    async def run(self) -> None:
        self._folder.mkdir()
        self._set_local(SYNCED | BYSTANDERS)
        await self._sync()
        changed, touches = CHANGES[self._change], self._change == "touch"
        has_entry = self._is_private and any(name.startswith("s/new/") for name in changed)
        if self._side != "disk":
            await self._set_stored(changed, touches=touches)
            if has_entry:
                await self._world.client.store(folder_key(self._key("s/new")), b"", mode=stat.S_IFDIR | 0o700)
        if self._side != "cluster":
            mine = {name: b"my " + data for name, data in SYNCED.items()} if self._side == "both" else changed
            self._set_local(mine, touches=touches)
        before = self._local()
        reported = (await self._sync(self._way)).acts
        local, stored = self._local(), await self._stored()
        self.diary += [f"disk: {local}", f"cluster: {stored}"]
        needed, allowed = await self._change_again(before, local, stored, reported)
        await self._sync()
        final = await self._stored()
        self.diary.append(f"in the end: {final}")
        assert final == self._local(), f"convergence: the disk has {self._local()}"
        assert not (lost := needed - {*final.values()}), f"taken for deleted: {lost}"
        assert not (back := {*final.items()} - allowed(final)), f"taken for new: {back}"
        if self._later_side == "cluster" and not any(name.startswith("s/") for name in final):
            assert not (keys := await self._keys("s/")), f"taken for new: the directories {keys}"

    async def _change_again(self, before: Files, local: Files, stored: Files, reported: Sequence[str]):
        """Make the later change. Return the contents that must survive, and a function for the files that may."""
        later, side = self._later, self._later_side or self._side
        own = {name: data for name, data in before.items() if SYNCED.get(name) != data}
        # A conflict copy has the content of the user's file under another name.
        own = {name: data for name, data in local.items() if own.get(name) == data or data.startswith(b"my ")}
        unsent = {name: data for name, data in own.items() if stored.get(name) != data}
        unseen = {data for data in stored.values() if data not in (*SYNCED.values(), *local.values())}
        old = local if side == "disk" else stored
        new = {
            "rename": {f"t{name[1:]}": data for name, data in old.items()},
            "edit": {name: b"third " + name.encode() for name in old},
            "undo": SYNCED,
        }.get(later, {})
        if side == "disk":
            self._set_local(new)
        else:
            await self._set_stored(new, purges=later == "purge")
        needed = {*new.values(), *(unseen if side == "disk" and later != "undo" else ())}
        if side == "disk":  # a download that the user has deleted or edited may come again, but no other file
            again = {data for name, data in stored.items() if data not in SYNCED.values() or name not in SYNCED}
            contents = {*new.values(), *(again if self._side != "disk" else ())}
            return needed, lambda final: {item for item in final.items() if item[1] in contents}
        if self._side == "both" and later == "undo":  # the user's edits win
            needed = set()
        may_return = dict(unsent)
        if later == "purge":  # nothing shows whether an upload was committed before the sync could save its outcome
            saved = {act.partition(" ")[2] for act in reported} if self._way == "Ctrl-C" else set()
            may_return |= {name: data for name, data in own.items() if name not in saved}
        return needed | {*unsent.values()}, lambda final: {
            *new.items(),
            *(item for item in final.items() if item[1] in may_return.values()),
        }


async def _run_seed(world: World, seed: int) -> SeedResult:
    world.folder, place = f"case {seed}", world.place / str(seed)
    began, error, case = time.process_time(), "", Case(world, place, seed)
    try:
        await case.run()
    except AssertionError as broken:
        error = "\n".join((str(broken), *case.diary))
    except Exception:  # noqa: BLE001 - reported like a broken law
        error = traceback.format_exc()
    shutil.rmtree(place)
    world.requests.clear()
    return SeedResult(seed, error, time.process_time() - began, "\n".join(case.diary))


def _results(seeds: Sequence[int]) -> Iterator[SeedResult]:
    with memory_folder() as place, asyncio.Runner(loop_factory=SkippingLoop) as runner:
        os.environ["DFS_HOME"] = str(place / "home")
        stack = contextlib.AsyncExitStack()
        with patch.object(new_files, "BATCH_FILES", BATCH_FILES), runner.get_loop().as_system_clock():
            world = runner.run(stack.enter_async_context(World.running(place)))
            try:
                yield from (runner.run(_run_seed(world, seed)) for seed in seeds)
            finally:
                runner.run(stack.aclose())


if __name__ == "__main__":
    sys.exit(main(_results))
