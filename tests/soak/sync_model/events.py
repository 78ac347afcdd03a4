"""The model of synced folders whose cluster has an eventful life.

    python -m tests.soak.sync_model.events 1-200

Each seed has its own cluster of two full nodes and a vault, in virtual time. Nodes restart, machines change their node,
the owner removes, purges and renames files and folders, the history expires, chunks are lost, and the cluster is
restored from its vault. That happens while the machines sync, while they are off, and while a question waits.

Three *twins* meet the same events, each in its own folder: a desk that always uses the node on its own machine, a
laptop that changes between the nodes, and another such laptop that is limited to folders. The laws are:

    resurrection    a purged or expired content is never stored again, unless a user asks for that
    loss            a content that the cluster has lost is never deleted from the machine
    question        a question waits until it is answered, and so do its files
    held up         all other files are synced meanwhile
    convergence     without a question, the machine has the stored files
    node            the laptop ends like the desk, with the same questions
    limit           the limited laptop ends like the other one

As the manual says, a lost version that is then purged or expires counts as purged or expired.
"""

import asyncio
import contextlib
import gc
import os
import sys
import time
import traceback
from collections.abc import Awaitable, Callable, Iterator, Sequence
from pathlib import Path
from random import Random
from unittest.mock import patch

from dfs_core.sync.service.config import NodeTarget
from tests.soak.simulation.seeds import SeedResult
from tests.soak.sync_model.__main__ import main
from tests.soak.sync_model.cluster import Cluster, address_of
from tests.soak.sync_model.ledger import Ledger
from tests.soak.sync_model.twin import Twin, is_conflict_copy
from tests.support.memory_folder import memory_folder
from tests.support.virtual_time import VirtualTimeLoop, advance, virtual_time
from tests.world import CHUNK, World

NAMES = ("a", "b", "c", "d/a", "d/b", "e/a", "e/b", "f")
DAYS = 8
_REST_WITHIN_S = 150.0
_POLL_S = 1.25  # longer than the interval at which a service writes its state

Event = Callable[[], Awaitable[str]]  # returns its description, or "" if it is not possible now


class Season:
    """The cluster, the twins and the events of one seed."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self._cluster, self._world, self._seed, self._random = cluster, cluster.world, seed, Random(seed)
        self._ledger = Ledger()  # only for its diary
        self.diary, self._log = self._ledger.diary, self._ledger.log
        self.situations: set[str] = set()
        self._twins: list[Twin] = []
        self._node = 0  # the index of the full node that the laptops prefer
        self._needs_comparison = False
        self._is_waiting = False  # a question was open when the machines last rested
        self._names_given = 0
        self._deck: list[Event] = []

    async def live(self) -> None:
        """Run all days. Raises AssertionError with the diary and all files if a law is broken."""
        try:
            await self._furnish()
            for _ in range(DAYS):
                await self._day()
            while self._is_waiting:
                await self._answer("remove")
        except AssertionError as error:
            raise AssertionError("\n".join([str(error), *self.diary, *map(str, self._twins)])) from error
        finally:
            await self._switch_off()

    async def _furnish(self) -> None:
        world = self._world
        await self._cluster.build()
        await world.operator("laptop")
        await world.operator("limited", limited_to=[world.key("limited")])
        for number, name in enumerate(("desk", "laptop", "limited")):
            self._twins.append(Twin(world, name, number, self._seed, self._reach(name)))
        self._twins[-1].is_limited = True
        for name in NAMES[:6]:
            for twin in self._twins:
                twin.write(name, has_chunk=name != "c")
        self._switch_on()
        await self._rest()
        await self._happen(self._snapshot)

    def _reach(self, name: str) -> NodeTarget:
        if name == "desk":
            return NodeTarget(control=str(self._world.control))
        return NodeTarget(
            operator_dir=str(self._world.place / name), connect=address_of(self._cluster.full[self._node])
        )

    def _switch_on(self) -> None:
        for twin in self._twins:
            twin.computer.start()
        self._needs_comparison = True

    async def _switch_off(self) -> None:
        for twin in self._twins:
            await twin.computer.stop()

    # -- days

    async def _day(self) -> None:
        random = self._random
        if self._is_waiting and random.random() < 0.3:
            await self._answer(random.choice(("remove", "remove", "keep")))
        if random.random() < 0.4:
            self._log("-- the machines are off")
            await self._switch_off()
            for _ in range(random.randrange(2, 5)):
                await self._happen(self._any_event)
            self._log("-- the machines are on")
            self._switch_on()
        else:
            await self._happen(self._any_event)
            if random.random() < 0.25:  # the machines may be in the middle of their pass
                await asyncio.sleep(random.choice((0.0, 0.1, 0.3, 1.0)))
                await self._happen(random.choice((self._restart, self._change_node)))
        await self._rest()

    async def _any_event(self) -> str:
        while not (text := await (event := self._draw())()):
            pass
        name = event.__name__.strip("_").replace("_", " ")
        self.situations.add(f"{name}{' while a question waits' if self._is_waiting else ''}")
        return text

    def _draw(self) -> Event:
        """Choose an event. Those of the cluster are dealt like cards, so that a seed has nearly all of them."""
        random = self._random
        if random.random() < (0.05 if self._is_waiting else 0.25):
            return random.choice((self._purge_all, self._remove_all, self._delete_all, self._rename_folder))
        if random.random() < 0.35:
            edits = (self._write, self._store) * 2
            return random.choice((*edits, self._delete, self._remove, self._rename_here))
        if not self._deck:
            self._deck += (self._change_node, self._restart, self._purge, self._expire, self._lose_chunk)
            self._deck += (self._rename_file, self._snapshot, self._restore)
            random.shuffle(self._deck)
        return self._deck.pop()

    async def _happen(self, event: Event) -> None:
        self._log(await event())
        for twin in self._twins:
            await twin.look()

    async def _answer(self, act: str) -> None:
        is_rename = self._desk.asks_about_rename
        self._log(f"the users answer '{'follow' if is_rename else act}'")
        for twin in self._twins:
            await twin.answer(act)
        self._needs_comparison = is_rename
        await self._rest()

    async def _rest(self) -> None:
        """Wait until the machines have nothing left to do, and check the laws meanwhile."""
        for twin in self._twins if self._needs_comparison else ():
            twin.computer.service.wish("run")  # a state alone does not show whether it is from before the event
        self._needs_comparison = False
        began, before = time.monotonic(), None
        while True:
            waited_s = time.monotonic() - began
            await advance(max(_POLL_S, waited_s / 5))
            for twin in self._twins:
                await twin.look()
                await twin.check_safety()
            unfinished = [await twin.unfinished() for twin in self._twins]
            desk, laptop, limited = outcomes = [twin.outcome() for twin in self._twins]
            if laptop != desk:
                unfinished.append(f"node: the laptop has {laptop}, but the desk {desk}")
            if limited != laptop:
                unfinished.append(f"limit: the limited laptop has {limited}, but the other one {laptop}")
            if not any(unfinished) and outcomes == before:
                break
            assert waited_s < _REST_WITHIN_S, "\n".join(filter(None, unfinished)) or "convergence: nothing rests"
            before = outcomes
        for twin in self._twins:
            await twin.rests()
        self._is_waiting = bool(desk.questions)
        self._log(f"    disk {_listed(desk.disk)}; stored {_listed(desk.stored)}; questions {desk.questions}")

    # -- choices, which are the same for all twins

    @property
    def _desk(self) -> Twin:
        return self._twins[0]

    def _some(self, names: Sequence[str] | dict[str, bytes], count: int = 1) -> list[str]:
        """Choose up to `count` names. Conflict copies are left alone, since each twin has its own name for them."""
        plain = sorted(name for name in names if not is_conflict_copy(name))
        return self._random.sample(plain, min(count, len(plain)))

    def _free_name(self) -> list[str]:
        return self._some([name for name in NAMES if name not in self._desk.disk and name not in self._desk.stored])

    # -- the machines' users

    async def _write(self) -> str:
        names, has_chunk = self._some(NAMES, 2), self._random.random() < 0.7
        for twin in self._twins:
            for name in names:
                twin.write(name, has_chunk=has_chunk)
        return f"the user writes {names}"

    async def _delete(self) -> str:
        names = self._some(self._desk.disk)
        for twin in self._twins:
            twin.delete(names)
        return f"the user deletes {names}" if names else ""

    async def _delete_all(self) -> str:
        if len(self._desk.disk) < 3:
            return ""
        for twin in self._twins:
            twin.delete(twin.disk)
        return "the user deletes all files"

    async def _rename_here(self) -> str:
        names = self._some(self._desk.disk) + self._free_name()
        if len(names) < 2:
            return ""
        for twin in self._twins:
            twin.rename(*names)
        return f"the user renames {names[0]} to {names[1]}"

    # -- the cluster's owner

    async def _store(self) -> str:
        names, has_chunk = self._some(NAMES, 2), self._random.random() < 0.7
        for twin in self._twins:
            for name in names:
                await twin.store(name, has_chunk=has_chunk)
        return f"the owner stores {names}"

    async def _take_away(self, names: list[str], *, purge: bool) -> str:
        for twin in self._twins:
            await twin.remove(names, purge=purge)
        return f"the owner {'purges' if purge else 'removes'} {names or 'the folder'}"

    async def _remove(self) -> str:
        names = self._some(self._desk.stored)
        return await self._take_away(names, purge=False) if names else ""

    async def _purge(self) -> str:
        prefix = f"{self._desk.folder}/"
        known = {entry.key.removeprefix(prefix) for entry in self._desk.versions if entry.key.startswith(prefix)}
        names = self._some(sorted(known), 2)
        return await self._take_away(names, purge=True) if names else ""

    async def _remove_all(self) -> str:
        return await self._take_away([], purge=False) if len(self._desk.stored) >= 3 else ""

    async def _purge_all(self) -> str:
        return await self._take_away([], purge=True) if len(self._desk.stored) >= 3 else ""

    async def _rename_file(self) -> str:
        desk = self._desk
        # To a limited machine, the departure of its last files must look like that of the folder.
        may_leave = len(desk.stored.items() & desk.disk.items()) >= 3
        names = self._some(desk.stored) + ([""] if self._random.random() >= 0.5 and may_leave else self._free_name())
        if len(names) < 2 or not names[0]:
            return ""
        for twin in self._twins:
            await twin.move(*names)
        return f"the owner moves {names[0]} {f'to {names[1]}' if names[1] else 'out of the folder'}"

    async def _rename_folder(self) -> str:
        if len(self._desk.stored) < 3:
            return ""
        self._names_given += 1
        name, leaves_limit = f"k{self._names_given}", self._random.random() < 0.3
        for twin in self._twins:
            await twin.rename_folder(name, leaves_limit=leaves_limit)
        self._needs_comparison = True
        return f"the owner renames the folder to {name}{', outside the limit' if leaves_limit else ''}"

    # -- the nodes

    async def _change_node(self) -> str:
        self._node = 1 - self._node
        for twin in self._twins:
            twin.configure(reach=self._reach(twin.name))
        self._needs_comparison = True
        return f"the laptops change to node {self._node}"

    async def _restart(self) -> str:
        index, down_s = self._random.randrange(2), self._random.choice((0.0, 3.0, 12.0))
        await self._cluster.restart(index, down_s)
        self._needs_comparison = True
        return f"node {index} restarts after {down_s:g} s"

    async def _expire(self) -> str:
        async with contextlib.AsyncExitStack() as stack:
            for twin in self._twins:
                await stack.enter_async_context(twin.erasing())
            await self._cluster.expire()
        keys = [entry.key for entry in self._desk.versions]
        assert len(keys) == len(set(keys)), "model: the history has not expired"
        self._needs_comparison = True
        return "the history expires"

    async def _lose_chunk(self) -> str:
        desk, client = self._desk, self._world.client
        tokens = sorted({desk.token_of(entry) for entry in desk.versions if entry.chunks} & set(desk.disk.values()))
        self._needs_comparison = True  # nothing else shows a lost chunk to a machine within the hour
        if not tokens or self._random.random() < 0.3:
            await client.store("elsewhere", self._random.randbytes(CHUNK))
            await self._cluster.lose_chunks([(await client.stat("elsewhere")).entry])
            return "a file in another folder loses its chunk"
        token = self._random.choice(tokens)
        for twin in self._twins:
            twin.chunk_is_lost(token)
        await self._cluster.lose_chunks(
            [entry for twin in self._twins for entry in twin.versions if twin.token_of(entry) == token]
        )
        return f"{token.decode()} loses its chunk"

    async def _snapshot(self) -> str:
        await self._cluster.take_snapshot()
        for twin in self._twins:
            twin.snapshot_is_taken()
        return "the vault gets a snapshot"

    async def _restore(self) -> str:
        await self._cluster.restore()
        for twin in self._twins:
            await twin.cluster_is_restored()
        self._desk.configure(reach=self._reach("desk"))  # the laptops must find the new nodes through the vault
        self._needs_comparison = True
        return "the cluster is restored from the vault"


def _listed(files: list[tuple[str, bytes]]) -> str:
    return " ".join(f"{name}={int(token[1:-1])}" for name, token in files) or "-"


async def _live(place: Path, seed: int) -> Season:
    async with World.running(place) as world:
        world.folder = "home"
        with contextlib.ExitStack() as stack:
            season = Season(Cluster(world, stack), seed)
            await season.live()
    return season


def season_results(seeds: Sequence[int]) -> Iterator[SeedResult]:
    gc.freeze()
    gc.set_threshold(150_000)  # most objects are freed before the first scan
    for seed in seeds:
        began, error, diary, situations = time.process_time(), "", [], set()
        with memory_folder() as place, patch.dict(os.environ, DFS_HOME=str(place / "home")), virtual_time():
            try:
                with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
                    season = runner.run(_live(place, seed))
                diary, situations = season.diary, season.situations
            except Exception as broken:  # noqa: BLE001 - reported like a broken law
                error = str(broken) if isinstance(broken, AssertionError) else traceback.format_exc()
        yield SeedResult(seed, error, time.process_time() - began, "\n".join(diary), tuple(sorted(situations)))


if __name__ == "__main__":
    sys.exit(main(season_results))
