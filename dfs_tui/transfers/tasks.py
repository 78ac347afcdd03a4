"""Storing and retrieving files. Every transfer ends in an event, whatever happens.

The number of files moving at the same time is limited for all transfers together; the priority decides which is next. A
failed file does not stop the others, but an error that concerns all of them (no majority, no space) does. A retry only
sends the files that are missing.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec.structs import replace

from dfs_core.client import IfExists
from dfs_core.util.format import shell_line, shell_word
from dfs_tui.cluster import events, local_fs
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import node_names
from dfs_tui.cluster.types import Direction, Level, TransferState
from dfs_tui.transfers import open_with, scan
from dfs_tui.transfers.progress import RETRIEVE, STORE, FolderTally, StoreTally, Tell, advised
from dfs_tui.transfers.state import PRIORITY_MAX, RetrieveRequested, StoreRequested
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

R = TypeVar("R")


class PauseGate:
    """Pauses a transfer by cancelling its files, and starts them again on `resume`.

    A node accepts whatever a client sends, so a file cannot be held in the middle. Cancelling costs little: chunks that
    arrived are not sent again, and a partly retrieved file is continued.
    """

    def __init__(self) -> None:
        self._open = asyncio.Event()
        self._open.set()
        self._inside: set[asyncio.Task[Any]] = set()
        self._broken_off: set[asyncio.Task[Any]] = set()  # cancelled by `pause`, and not ended yet

    @property
    def paused(self) -> bool:
        return not self._open.is_set()

    def pause(self) -> None:
        """Cancel what is running, and start nothing new."""
        self._open.clear()
        for task in self._inside:
            task.cancel()
            self._broken_off.add(task)

    def resume(self) -> None:
        """Start again what was cancelled."""
        self._open.set()

    async def run_unpaused(self, act: Callable[[], Coroutine[Any, Any, R]]) -> R:
        """Run `act` again until it completes without a pause. Raises its errors, and ends if cancelled from outside."""
        own = asyncio.current_task()
        assert own is not None
        while True:
            await self._open.wait()
            task = asyncio.create_task(act())
            self._inside.add(task)
            try:
                return await task
            except asyncio.CancelledError:
                if own.cancelling() or task not in self._broken_off:  # cancelled by `pause`, perhaps resumed since
                    raise
            finally:
                self._inside.discard(task)
                self._broken_off.discard(task)


Rank = Callable[[], int]


class PrioritySlots:
    """A semaphore whose free slots go to the highest priority, then to the longest wait.

    Priorities are compared when a slot becomes free. A transfer that is moved forward while it waits therefore gets the
    next slot. Running files keep theirs.
    """

    def __init__(self, at_once: int) -> None:
        self._free = at_once
        self._waiting: dict[asyncio.Event, Rank] = {}  # in order of arrival

    @asynccontextmanager
    async def turn(self, rank: Rank) -> AsyncIterator[None]:
        """Wait for a slot and hold it inside the block. A wait that is cancelled takes none."""
        mine = asyncio.Event()
        self._waiting[mine] = rank
        self._call_next()
        try:
            await mine.wait()
            yield
        finally:
            if self._waiting.pop(mine, None) is None:  # it was called, so it has a slot
                self._free += 1
                self._call_next()

    def _call_next(self) -> None:
        if self._free and self._waiting:
            first = max(self._waiting, key=lambda waiting: self._waiting[waiting]())  # the first of equal ones
            del self._waiting[first]
            self._free -= 1
            first.set()


REST_S = 0.6  # before each practice picture, so that there is time to kill a node
FILES_AT_ONCE = 4  # of all transfers together; more only makes each one slower
SMALL_AT_ONCE = 32  # small files wait for disks and majorities, not for bandwidth, and share those waits
SMALL_BYTES = 1 << 20
FAILURES_NOTED_MAX = 20  # lines in the log for the failures of one transfer


class OwnTransfers:
    """The transfers of this dashboard to and from one cluster."""

    def __init__(self, bridge: Bridge) -> None:
        self.bridge = bridge
        self._serial = 0
        self.in_browser = False  # retrieved files are sent to it, so their paths here tell nothing
        self._large = PrioritySlots(FILES_AT_ONCE)
        self._small = PrioritySlots(SMALL_AT_ONCE)
        self._running: dict[str, asyncio.Task[None]] = {}
        self._gates: dict[str, PauseGate] = {}
        self._priorities: dict[str, int] = {}  # of unfinished transfers; missing: 0
        self._again: dict[str, StoreRequested | RetrieveRequested] = {}

    @property
    def carrying(self) -> int:
        """How many transfers of this dashboard are unfinished, including those not in the picture yet."""
        return len(self._running)

    async def finished(self) -> None:
        """Returns when no transfer of this dashboard is under way."""
        while self._running:
            await asyncio.wait(self._running.values())

    # -- looking at this machine

    async def open_file(self, path: str) -> None:
        """Open a file with the system's program, and report the result."""
        shown = fmt.tilde(path)
        again = "Open retrieved files in Transfers (5), with enter."
        with self.bridge.doing(f"{open_with.program()} {fmt.in_a_shell(shown)}", "Not opened", again) as doing:
            await open_with.open_file(path)
            doing.said, doing.outcome = f"Opened {shown}", "opened"

    async def dropped_paths(self, text: str) -> Sequence[str]:
        """The existing paths in a text that was dropped or pasted."""
        try:
            return await scan.dropped_paths(text)
        except SourceError as error:
            self.bridge.note(Level.ERROR, str(error))
            return ()

    # -- what is under way

    def _turn(self, name: str, size_bytes: int) -> AbstractAsyncContextManager[None]:
        """A slot for a file of this size, with the priority of the transfer `name`."""
        turns = self._small if size_bytes < SMALL_BYTES else self._large
        return turns.turn(lambda: self._priorities.get(name, 0))

    def cancel(self, name: str) -> bool:
        """Cancel a transfer of this dashboard; False if it is over or not ours."""
        task = self._running.get(name)
        return task is not None and task.cancel()

    def hold(self, name: str) -> bool | None:
        """Pause a transfer, or continue it. True if it is paused afterwards, None if it is over or not ours."""
        gate = self._gates.get(name)
        if gate is None:
            return None
        if gate.paused:
            gate.resume()
        else:
            gate.pause()
        self.bridge.receive(events.TransferHeld(name, gate.paused))
        return gate.paused

    def prioritise(self, name: str, step: int) -> int | None:
        """Change the priority of a transfer. Returns the new one, or None if the transfer is over or not ours.

        The priority decides which file starts next. Files that are moving continue.
        """
        if name not in self._running:
            return None
        before = self._priorities.get(name, 0)
        priority = self._priorities[name] = min(max(before + step, -PRIORITY_MAX), PRIORITY_MAX)
        self.bridge.receive(events.TransferPrioritised(name, priority))
        return priority

    def again(self, name: str) -> StoreRequested | RetrieveRequested | None:
        """The rest of a transfer that failed or was cancelled. It can be taken once."""
        return self._again.pop(name, None)

    # -- wishes

    async def store(self, request: StoreRequested, made: dict[str, int] | None = None) -> bool:
        """Store all files of the plan. True if all of them were stored. `made`: gets the new versions by key."""
        plan, name, alone = request.plan, self.new_id(), asyncio.Lock()
        keys = frozenset(file.key for file in plan.files)
        origin, many = fmt.tilde(request.origin), len(plan.files)
        self.bridge.receive(
            events.TransferQueued(name, Direction.STORE, plan.name, plan.size_bytes, many, keys, origin)
        )

        @asynccontextmanager
        async def turn(size_bytes: int) -> AsyncIterator[None]:
            async with self._turn(name, size_bytes):
                tally.moved(0)  # it no longer waits
                if request.slowly:
                    async with alone:
                        await self.bridge.clock.sleep(REST_S)
                yield

        names = node_names(self.bridge.view)
        tally = StoreTally(plan.files, plan.folders, self._told(name), turn, names, compare=plan.compare)
        if made is not None:
            tally.made = made
        with self.bridge.doing(store_line(request), plan.name, store_again(request)) as doing:
            trouble = ""  # why the files that are left were not tried
            try:
                with self.under_way(name) as gate:
                    await gate.run_unpaused(lambda: self.bridge.source.ask(tally.carry, wait_s=None))
            except SourceError as error:
                trouble = advised(error.__cause__, str(error), STORE)
            except asyncio.CancelledError:
                stored = f"{tally.files_done} of {many} files were stored" if many > 1 else "nothing was stored"
                self.bridge.receive(events.TransferEnded(name, TransferState.CANCELLED, stored))
                raise
            finally:
                if left := tally.left():
                    self._again[name] = replace(request, plan=plan.only(left))
            tally.end()
            for key, why in list(tally.failures.items())[:FAILURES_NOTED_MAX]:
                self.bridge.note(Level.ERROR, f"{key} was not stored: {why}")
            if left:
                first = trouble or next(iter(tally.failures.values()))
                doing.outcome = first if many == 1 else f"{len(left)} of {many} files were not stored: {first}"
                doing.failed = True
                if trouble or len(left) > 1:
                    self.bridge.note(Level.ERROR, f"{plan.name}: {doing.outcome}")
                self.bridge.receive(events.TransferEnded(name, TransferState.FAILED, doing.outcome))
            else:
                self.bridge.receive(events.TransferEnded(name, TransferState.DONE))
                files = f" ({fmt.plural(many, 'file')})" if many > 1 else ""
                same = f"; {fmt.count(len(tally.same))} had the same content already" if tally.same else ""
                doing.said, doing.outcome = f"Stored {plan.name}{files}{same}", fmt.plural(many, "file")
        return not left

    def _told(self, name: str) -> Tell:
        return lambda *through: self.bridge.receive(events.TransferAdvanced(name, *through))

    async def retrieve(self, request: RetrieveRequested) -> str:
        """Write a version of a key, or a folder, to the chosen place. Returns the path; empty: nothing was written."""
        trouble = f"{request.key} {'is not complete' if request.is_folder else 'was not retrieved'}"
        with self.bridge.doing(retrieve_line(request), trouble, retrieve_again(request)) as doing:
            place, leaf = local_fs.local_names(request.place, request.base, request.leaf)
            path = await local_fs.target_for(place, leaf, request.if_exists, folder=request.is_folder)
            may_replace = request.if_exists is IfExists.REPLACE and not request.is_folder
            replaces = may_replace and await local_fs.existing([path])
            name, shown = self.new_id(), self._shown(path)
            keys = request.keys or frozenset((request.key,))
            self.bridge.receive(
                events.TransferQueued(name, Direction.RETRIEVE, request.key, request.size_bytes, len(keys), keys, shown)
            )
            try:
                with self.under_way(name) as gate:
                    written = await gate.run_unpaused(lambda: self._write(name, request, path))
            except asyncio.CancelledError:
                self._again[name] = _rest_of(request, path)
                kept = "what arrived is kept" if request.is_folder else "nothing was written"
                self.bridge.receive(events.TransferEnded(name, TransferState.CANCELLED, kept))
                raise
            except SourceError as error:
                self._again[name] = _rest_of(request, path)
                why = advised(error.__cause__, str(error), RETRIEVE)
                self.bridge.receive(events.TransferEnded(name, TransferState.FAILED, why))
                raise SourceError(why) from error
            if not written:
                self.bridge.receive(events.TransferEnded(name, TransferState.SKIPPED, f"{shown} exists", shown, path))
                doing.said, doing.outcome = f"Skipped {request.key}: {shown} exists", "skipped"
                return path
            doing.outcome = shown = self._shown(written)
            self.bridge.receive(events.TransferEnded(name, TransferState.DONE, place=shown, path=written))
            doing.said = f"Retrieved {request.key} to {shown}" + (", replacing what was there" if replaces else "")
            if self.in_browser:
                doing.said = f"Your browser downloads {request.key}"
            return written
        return ""

    def _shown(self, path: str) -> str:
        return "your browser" if self.in_browser else fmt.tilde(path)

    async def _write(self, name: str, request: RetrieveRequested, path: str) -> str:
        tell = self._told(name)
        async with self._turn(name, request.size_bytes):
            tell(0, 0, 0)
            if request.is_folder:
                return await self._write_folder(request, path, tell)
            if_exists, progress = request.if_exists, lambda moved: tell(moved, 0, 0)
            done = await self.bridge.source.ask(
                lambda client: client.retrieve_path(
                    request.key, path, version=request.version, progress=progress, if_exists=if_exists
                ),
                wait_s=None,
            )
            written = str(done.path) if if_exists is IfExists.NUMBER else path  # not the target of a link
            return "" if done.skipped else written

    async def _write_folder(self, request: RetrieveRequested, path: str, tell: Tell) -> str:
        tally = FolderTally(request, path, tell, node_names(self.bridge.view))
        await self.bridge.source.ask(tally.carry, wait_s=None)
        failed = tally.failures
        for key, why in failed[:FAILURES_NOTED_MAX]:
            self.bridge.note(Level.ERROR, f"{key} was not retrieved: {why}")
        if failed:
            every = fmt.plural(tally.files + len(failed), "file")
            raise SourceError(f"{tally.files} of {every} were retrieved. {failed[0][0]}: {failed[0][1]}")
        return path

    @contextmanager
    def under_way(self, name: str) -> Iterator[PauseGate]:
        task = asyncio.current_task()
        assert task is not None
        self._running[name] = task
        gate = self._gates[name] = PauseGate()
        try:
            yield gate
        finally:
            del self._running[name], self._gates[name]
            self._priorities.pop(name, None)

    def new_id(self) -> str:
        self._serial += 1
        return f"own/{self._serial:06}"


def store_line(request: StoreRequested) -> str:
    """The same store as a command."""
    files, path = request.plan.files, fmt.in_a_shell(fmt.tilde(request.origin))
    if len(files) == 1 and files[0].path == request.origin:
        return f"dfs-core store {path} --key {shell_word(files[0].key)}"
    folder = request.folder.strip("/")
    prefix = f" --prefix {shell_word(folder)}" if folder else ""
    excluded = "".join(f" --exclude {shell_word(pattern)}" for pattern in request.excluded.patterns)
    return f"dfs-core store -r {path}{prefix}{excluded}{' --exclude-caches' * request.excluded.caches}"


def store_again(request: StoreRequested) -> str:
    """The dashboard's command that opens the dialog with the same paths, and proposes the folder of the key."""
    if not request.origin:
        return "It came from several places: drop them again, or press s."
    file = request.plan.files[0]
    folder = file.key.rpartition("/")[0] if file.path == request.origin else request.folder.strip("/")
    options = [word for pattern in request.excluded.patterns for word in ("--exclude", pattern)]
    options += ["--exclude-caches"] * request.excluded.caches + (["as", f"{folder}/"] if folder else [])
    return f":{shell_line(['store', fmt.tilde(request.origin), *options])}"


def retrieve_again(request: RetrieveRequested) -> str:
    """The dashboard's command for the same retrieve. If it replaces a file, the dialog asks, and says so."""
    if request.version:
        return "It was an older version: h on its key in Keys (4), then r."
    place = f" --if-exists {request.if_exists} to {shell_word(request.place)}"
    asks = request.is_folder or request.if_exists is IfExists.REPLACE
    return f":retrieve {shell_word(request.key)}{'' if asks else place}"


def _rest_of(request: RetrieveRequested, path: str) -> RetrieveRequested:
    """The request that continues this one. A folder goes on where it is, instead of getting another number."""
    if not request.is_folder:
        return request
    folder, _, name = path.rpartition("/")
    choice = IfExists.SKIP if request.if_exists is IfExists.SKIP else IfExists.REPLACE
    return replace(request, place=f"{folder}/", name=name, base="", if_exists=choice)


def retrieve_line(request: RetrieveRequested) -> str:
    """The same retrieve as a command."""
    if request.is_folder:
        place = request.place + (request.leaf if request.place.endswith("/") else "")
        choices = {IfExists.SKIP: " --if-exists skip", IfExists.REPLACE: " --if-exists replace"}
        choice, at = choices.get(request.if_exists, ""), f" --at '{fmt.exact_time(request.at_s)}'" * bool(request.at_s)
        return f"dfs-core retrieve -r {shell_word(request.key)} -o {fmt.in_a_shell(place)}{choice}{at}"
    version = f" --version {request.version}" if request.version else ""
    choice = "replace" if request.if_exists is IfExists.REPLACE else request.if_exists
    return (
        f"dfs-core retrieve {shell_word(request.key)} -o {fmt.in_a_shell(request.place)}{version} --if-exists {choice}"
    )
