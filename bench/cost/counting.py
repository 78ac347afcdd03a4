"""Count the calls of the source tree in the working directory, and write them as JSON to the path in the argument.

This file runs as a script in the trees of releases too, with their own `tests`. It therefore imports nothing from
`bench`, and uses only what the `World` of the last release has.

The nodes run in virtual time, where no timer fires while anything computes. Their event loop is in the main thread, and
that of the command in another. Each call counts with its lowest number in three passes, which leaves out periodic work.
Only the forming of a cluster runs once, because periodic work is most of its cost.
"""

from __future__ import annotations

# This import comes first, because it replaces functions of `time` that other modules keep.
from tests.support.virtual_time import advance, advance_until, settle, virtual_time  # isort: skip

import asyncio
import json
import logging
import os
import subprocess
import sys
from collections import Counter, defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial, reduce
from operator import and_
from pathlib import Path
from random import Random
from types import FrameType
from typing import Any
from unittest.mock import patch

import dfs_core
from dfs_core.limits import CHUNK_BYTES_DEFAULT, GIB, KIB, MIB
from dfs_core.server import Node
from tests import world as world_module
from tests.support.memory_folder import memory_folder
from tests.world import World

CASES = {"300 files of 4 KiB": (300, 4 * KIB), "50 files of 100 KB": (50, 100_000), "8 MiB": (1, 8 * MIB)}
PASSES = 3
FORMING_NODES = 12  # more than ten, so that the nodes send their reports as in a large cluster
PRODUCT = f"{Path(dfs_core.__file__).parent}/"
OLD_MTIME_S = 1e9  # a file that was just written is read twice
START = """
import _lsprof, os, sys
profile = _lsprof.Profiler()
leave = os._exit
def report(_):
    profile.disable()
    os.write(1, b"%d" % sum(entry.callcount for entry in profile.getstats()))
    leave(0)
os._exit = sys.exit = report
profile.enable()
from dfs_core.__main__ import main
report(main())
"""


class DiskWorld(World):
    """A world whose three nodes have real chunk stores."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.on_disk = {"n1", "n2", "n3"}


class CallCounter:
    """Counts the calls that dfs makes in the current thread, within a `with` block.

    cProfile would be faster, but from Python 3.12 on it cannot tell threads apart.
    """

    def __init__(self) -> None:
        self._calls: dict[tuple[str, str, str, str], int] = defaultdict(int)

    def __enter__(self) -> None:
        sys.setprofile(self._count)

    def __exit__(self, *_: object) -> None:
        sys.setprofile(None)

    def _count(self, frame: FrameType, event: str, function: Any) -> None:
        if event == "c_call":
            caller = frame.f_code
            if caller.co_filename.startswith(PRODUCT):
                self._calls[caller.co_filename, caller.co_qualname, function.__module__, function.__qualname__] += 1
        elif event == "call" and frame.f_back is not None:
            caller = frame.f_back.f_code
            if caller.co_filename.startswith(PRODUCT):
                callee = frame.f_code
                self._calls[caller.co_filename, caller.co_qualname, callee.co_filename, callee.co_qualname] += 1

    def by_name(self) -> Counter[str]:
        """Return the calls by "caller > callee"."""
        found: Counter[str] = Counter()
        for names, calls in self._calls.items():
            found[f"{name_of(*names[:2])} > {name_of(*names[2:])}"] += calls
        return found


def name_of(module: str | None, function: str) -> str:
    """Name a function without the folder of its module, since modules move. A method in C has no module."""
    return f"{Path(module).name}:{function}" if module else function


async def count_command(world: World, node: Node, *command: str) -> dict[str, Counter[str]]:
    """Run a command on `node`, and return the calls of the client and those of all nodes."""
    nodes = CallCounter()
    client = CallCounter()
    run_command = world_module.main

    def profiled(arguments: Sequence[str]) -> int:
        with client:
            return run_command(arguments)

    await advance(5)
    log = world.node.full.context.consensus
    index_before = log.last_index
    with patch.object(world_module, "main", profiled), nodes:
        code, output = await world.run(*command, node=node)
        for each in world.nodes.values():  # followers apply entries late
            await each.full.consensus.catch_up()
        await settle()
    if code:
        raise SystemExit(f"{command[0]} has failed:\n{output}")
    return {"client": client.by_name(), "nodes": nodes.by_name() + Counter(entries=log.last_index - index_before)}


def fill(folder: Path, files: int, size: int) -> None:
    random = Random(folder.name)
    folder.mkdir()
    for number in range(files):
        path = folder / f"f{number}"
        path.write_bytes(random.randbytes(size))
        os.utime(path, (OLD_MTIME_S, OLD_MTIME_S))


def check(source: Path, target: Path) -> None:
    if any(path.read_bytes() != (target / path.name).read_bytes() for path in source.iterdir()):
        raise SystemExit("retrieve has returned other content than was stored")


async def count_transfers(
    world: World, reader: Node, source: Path, files: int, size: int
) -> dict[str, dict[str, Counter[str]]]:
    """Store new files through the first node, and retrieve them through `reader`. Return the calls of each command."""
    fill(source, files, size)
    target = source.with_suffix(".back")
    stored = await count_command(world, world.node, "store", "-r", str(source))
    retrieved = await count_command(world, reader, "retrieve", "-r", source.name, "-o", str(target))
    check(source, target)
    return {"store": stored, "retrieve": retrieved}


async def count_cases(folder: Path) -> dict[str, Counter[str]]:
    passes: dict[str, list[Counter[str]]] = defaultdict(list)
    async with DiskWorld.running(folder) as world:
        reader = await world.join("full")
        await world.join("full")
        await advance_until(lambda: len(world.node.full.context.consensus.configuration.voters) == 3)
        await count_transfers(world, reader, folder / "warm-up", 5, 100_000)
        for number in range(PASSES):
            for case, (files, size) in CASES.items():
                commands = await count_transfers(world, reader, folder / f"{size}-{number}", files, size)
                for command, sides in commands.items():
                    for side, calls in sides.items():
                        passes[f"{command} {case}, {side}"].append(calls)
    return {row: reduce(and_, counts) for row, counts in passes.items()}


async def form(world: World, nodes: int) -> None:
    """Let all nodes join before any of them starts, as `local up` does, and wait until they are connected.

    One node starts each second. On a busy machine, too, the nodes run their checks many times while others are missing.
    """
    names = [f"n{number}" for number in range(2, nodes + 1)]
    with ThreadPoolExecutor() as pool:  # in virtual time, `to_thread` would block the inviting node
        for name in names:
            invitation = await world.node.invite("full", 600.0)
            join = partial(world_module.join, listen="127.0.0.1:0", capacity=GIB, name=name)
            await asyncio.get_running_loop().run_in_executor(pool, join, invitation, world.place / name)
    for name in names:
        await world.start(name)
        await advance(1)
    await advance_until(lambda: all(len(each.full.context.peers.alive()) == nodes - 1 for each in world.nodes.values()))
    await advance_until(lambda: len(world.node.full.context.consensus.configuration.voters) == 5)


async def count_forming(folder: Path, nodes: int) -> Counter[str]:
    """Return the calls of all nodes, periodic work included, while a cluster grows from one node to `nodes`."""
    calls = CallCounter()
    async with World.running(folder) as world:
        log = world.node.full.context.consensus
        index_before = log.last_index
        with calls:
            await form(world, nodes)
        return calls.by_name() + Counter(entries=log.last_index - index_before)


def count_start(folder: Path) -> Counter[str]:
    """Count all calls of a new process whose `store` fails for lack of a node."""
    variables = os.environ | {"DFS_HOME": str(folder / "home")}
    command = [sys.executable, "-c", START, "store", "-r", "tests", "--data-dir", str(folder / "none")]
    subprocess.run(command, env=variables, capture_output=True, check=True)  # compiles the modules
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=True)
    return Counter(imports=int(done.stdout.split()[-1]))


def main() -> None:
    logging.disable(logging.WARNING)
    with memory_folder() as folder:
        rows = {"start of store": count_start(folder)}
        with virtual_time(), patch.object(world_module, "CHUNK", CHUNK_BYTES_DEFAULT):
            rows |= asyncio.run(count_cases(folder))
            rows[f"form {FORMING_NODES} nodes"] = asyncio.run(count_forming(folder / "form", FORMING_NODES))
    Path(sys.argv[1]).write_text(json.dumps(rows))


if __name__ == "__main__":
    main()
