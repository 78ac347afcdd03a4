"""Simulate, in a few seconds, a month in which three people share a synced folder.

It includes edits, editors that save by renaming, deletions, renames, pauses, restarts and an unmounted disk. Content
may disappear only if a person deleted or overwrote it.

`python -m tests.support.synced_month 1-100` runs a range of seeds.
"""

import asyncio
import itertools
import os
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

import msgspec

from dfs_core.client.filename_key_mapping import original_name
from dfs_core.client.folders import delete_guard, safe_replace, watch
from dfs_core.client.local_writer import rename_no_replace
from dfs_core.client.sync_service.config import load_folders
from dfs_core.client.sync_service.state import FolderState, read_state
from dfs_core.disk.mounts import Mount
from tests.support.sync_machines import Machine, soon
from tests.world import World

DAYS = 12
NAMES = ("a", "b.txt", "d/a", "d/b.txt", "d/e/c", "é.txt")
QUIET_S = 90.0


class Person:
    """A user at one machine. Content that the user discards is added to `unwanted`; no other content may be lost."""

    def __init__(self, machine: Machine, folder: Path, unwanted: set[str]) -> None:
        self.machine, self.folder, self.unwanted = machine, folder, unwanted
        self.trash = folder.with_name("trash")
        self.trash.mkdir(parents=True)
        self.is_mounted, self.is_paused = True, False
        self._numbers = itertools.count()
        self._daemon: AsyncExitStack | None = None

    # -- the machine

    async def start(self) -> None:
        self._daemon = AsyncExitStack()
        await self._daemon.enter_async_context(self.machine.running())

    async def stop(self) -> None:
        if self._daemon is not None:
            await self._daemon.aclose()
            self._daemon = None

    def state(self) -> FolderState:
        return read_state(load_folders(self.machine.place)[0], self.machine.place)

    def pause(self, *, paused: bool) -> None:
        self.is_paused = paused
        self.machine.change(lambda all_: all_.__setitem__(0, msgspec.structs.replace(all_[0], paused=paused)))

    def mount(self) -> None:
        """Mount the folder's disk if it is unmounted, and unmount it otherwise."""
        away = self.folder.with_name("disk")
        self.is_mounted = not self.is_mounted
        if self.is_mounted:
            self.folder.rmdir()  # fails if something was written there
            away.rename(self.folder)
        else:
            self.folder.rename(away)
            self.folder.mkdir()

    # -- file operations; the daemon may change the same files at any time

    def discard(self, path: Path) -> None:
        """Delete a file and record its content as unwanted. Renaming it first avoids a race with the daemon."""
        taken = self.trash / str(next(self._numbers))
        try:
            path.rename(taken)
        except FileNotFoundError:
            return
        self.unwanted.add(taken.read_text())

    def write(self, name: str, content: str, how: str) -> None:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if how == "in place" and path.exists():
            self.unwanted.add(path.read_text())
            path.write_text(content)
            return
        new = path.with_name(f".{path.name}.swp")
        new.write_text(content)
        self.discard(path)
        while not rename_no_replace(new, path):  # another version has just arrived
            self.discard(path)

    def rename(self, name: str, other: str) -> None:
        old, new = self.folder / name, self.folder / other
        taken = self.trash / str(next(self._numbers))
        if old.exists() and not new.exists():
            new.parent.mkdir(parents=True, exist_ok=True)
            old.rename(taken)
            while not rename_no_replace(taken, new):
                self.discard(new)

    def remove_folder(self, name: str) -> None:
        for folder, _, files in os.walk(self.folder / name, topdown=False):
            for file in files:
                self.discard(Path(folder, file))
            with suppress(OSError):  # something has just arrived there
                Path(folder).rmdir()


class Month:
    """Three machines and their people."""

    def __init__(self, world: World, place: Path, seed: int) -> None:
        self.world, self.random, self.unwanted, self.written = world, Random(seed), set[str](), set[str]()
        homes = [place / str(number) for number in range(3)]
        self.people = [Person(Machine(world, home / "list"), home / "tree", self.unwanted) for home in homes]
        self.seed, self.diary = seed, list[str]()
        self.is_quiet = False  # true while the daemons have nothing to sync

    def mounts_of(self, folder: Path) -> list[Mount]:
        """Return a fake mount table in which each synced folder is on a separate disk."""
        there = [one.folder for one in self.people if one.is_mounted and one.folder.samefile(folder)]
        return [Mount(path, "") for path in (Path("/"), *there)]

    def files(self, person: Person) -> dict[str, str]:
        files = {}
        for folder, _, names in os.walk(person.folder):
            for path in (Path(folder, name) for name in names):
                with suppress(FileNotFoundError):  # the daemon has just removed it
                    files[str(path.relative_to(person.folder))] = path.read_text()
        return files

    async def stored(self) -> dict[str, str]:
        names = await self.world.names("k/")
        return {name[2:]: (await self.world.client.retrieve(self.world.key(name))).decode() for name in names}

    def act(self, person: Person) -> None:
        """Make one random edit. Files are written in place only while the daemons have nothing to sync."""
        name, draw = self.random.choice(NAMES), self.random.random()
        self.diary.append(f"{time.time():.3f} {person.folder.parent.name} {name} {draw:.2f} {len(self.written)}")
        if draw < 0.6:
            content = f"{self.seed} {len(self.written):03}"
            self.written.add(content)
            person.write(name, content, "in place" if self.is_quiet and draw < 0.3 else "renamed")
        elif draw < 0.75:
            person.discard(person.folder / name)
        elif draw < 0.95:
            person.rename(name, self.random.choice(NAMES))
        else:
            person.remove_folder("d")
        self.is_quiet = False

    async def settle(self) -> None:
        """Wait until all folders are in sync, and confirm any mass deletion that a daemon asks about."""
        try:
            await self._settle()
        except TimeoutError:
            seen = [f"{person.state()}\n{self.files(person)}" for person in self.people]
            raise AssertionError(
                "\n".join(["the folders never got in sync:", *seen, str(await self.stored())])
            ) from None

    async def _settle(self) -> None:
        last: object = None
        async with asyncio.timeout(QUIET_S):
            while True:
                await asyncio.sleep(0.05)
                states = [person.state() for person in self.people]
                for person, state in zip(self.people, states, strict=True):
                    if state.state == "waits":
                        person.machine.wish("remove")
                        await person.machine.until(lambda now, old=state: now.wish_ms > old.wish_ms)
                files = [self.files(person) for person in self.people]
                if files[0] == files[1] == files[2] == await self.stored() and {it.state for it in states} == {"same"}:
                    if files == last:
                        self.is_quiet = True
                        return
                    last = files
                else:
                    last = None

    async def day(self) -> None:
        """Simulate one day: a machine may be paused, off or unmounted while the people edit files."""
        away, event = self.random.choice(self.people), self.random.choice(("", "pause", "off", "unmounted"))
        if event == "unmounted" and not self.is_quiet:
            event = ""  # a busy disk cannot be unmounted
        self.diary.append(f"{time.time():.3f} {away.folder.parent.name} {event or 'nothing'}")
        if event == "pause":
            away.pause(paused=True)
        elif event == "off":
            await away.stop()
        elif event == "unmounted":
            away.mount()
        for _ in range(self.random.randrange(2, 10)):
            person = self.random.choice([one for one in self.people if one.is_mounted])
            self.act(person)
            if self.random.random() < 0.3:
                await asyncio.sleep(self.random.random() * 0.1)
        if event == "pause":
            away.pause(paused=False)
        elif event == "off":
            await away.start()
        elif event == "unmounted":
            await asyncio.sleep(0.1)
            away.mount()

    async def live(self, days: int) -> None:
        """Run the simulation, then check that no content was lost and that each conflict was reported once."""
        for person in self.people:
            person.machine.add(person.folder)
            await person.start()
        try:
            for _ in range(days):
                await self.day()
                if self.random.random() < 0.6:
                    await self.settle()
            await self.settle()
            files = self.files(self.people[0])
            lost = self.written - self.unwanted - set(files.values())
            assert not lost, f"lost although no user deleted it: {lost}\n" + "\n".join(self.diary)
            copies = {name for name in files if original_name(Path(name).name)}
            for person in self.people:
                shown = [str(Path(path).relative_to(person.folder)) for path in person.state().conflicts]
                assert sorted(shown) == sorted(copies), "each conflict is shown once"
            logged = [line.split()[-1] for person in self.people for line in person.machine.log if "is now" in line]
            assert len(logged) == len(set(logged)), "each conflict is logged once"
        finally:
            for person in self.people:
                await person.stop()


async def month(world: World, place: Path, seed: int, days: int = DAYS) -> None:
    """Simulate the month for `seed`, or only its first `days` working days."""
    made, seconds = Month(world, place, seed), itertools.count()
    # Conflict copies are named after the current second. In a real month, no two would get the same name.
    clock = SimpleNamespace(strftime=lambda text: time.strftime(text, time.gmtime(next(seconds))))
    with (
        soon(),
        patch.object(delete_guard, "mounts_of", made.mounts_of),
        patch.object(watch, "DEBOUNCE_S", 0.02),
        patch.object(safe_replace, "time", clock),
    ):
        await made.live(days)


@asynccontextmanager
async def _own_world() -> AsyncIterator[tuple[World, Path]]:
    with tempfile.TemporaryDirectory() as folder, patch.dict(os.environ, DFS_HOME=folder):
        async with World.running(Path(folder)) as world:
            yield world, Path(folder)


async def _main(first: int, last: int) -> None:
    async with _own_world() as (world, place):
        for seed in range(first, last + 1):
            world.folder = f"month {seed}"
            await month(world, place / str(seed), seed)
            print(f"{seed} passed", flush=True)


if __name__ == "__main__":
    begin, _, end = sys.argv[1].partition("-")
    asyncio.run(_main(int(begin), int(end or begin)))
