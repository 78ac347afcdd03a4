"""Keeps one folder the same until it is cancelled, and says how it goes.

Nothing ends it: a lost node, a missing disk or an error is told, and tried again. What `sync` would ask is written into
the state, and everything else goes on until somebody answers.
"""

from __future__ import annotations

import asyncio
import os
import platform
import sys
from collections.abc import Callable, Collection, Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, NoReturn

import msgspec

from dfs_core.client.client import Client
from dfs_core.client.excludes import Excluded
from dfs_core.client.filenames import is_below, is_folder_key, key_part, original_name
from dfs_core.client.folders.command_policy import Direction, sync_policy
from dfs_core.client.folders.delete_confirmation import Answer
from dfs_core.client.folders.delete_guard import unconfirmed
from dfs_core.client.folders.plan import Act, Compared, Step, SyncOptions
from dfs_core.client.folders.sync import Synchroniser
from dfs_core.client.folders.sync_run import Synced
from dfs_core.client.folders.watch import COMPARE_ALL_S, Changes, watched
from dfs_core.client.service_registration import FolderAnnouncement
from dfs_core.client.sync_service.config import FolderRequest, SyncedFolder, now_ms
from dfs_core.client.sync_service.connections import Connections
from dfs_core.client.sync_service.state import LISTED_MAX, FolderState, Pending, Question, Recent
from dfs_core.client.tree import Problem, is_folder
from dfs_core.encoding.control_messages import WatchedFolder
from dfs_core.errors import (
    ConfigError,
    DfsError,
    FileUnusable,
    NodeNotRunning,
    NoMajority,
    NotEnoughCopies,
    OutcomeUnknown,
    PeerError,
    Unconfirmed,
)

AWAY_S = (1.0, 2.0, 5.0, 10.0, 30.0)  # until a node, a majority or a disk is looked for again
FAILED_S = (1.0, 30.0, 60.0, 300.0, 900.0)  # … until everything is compared again after another error
FILES_S = (60.0, 300.0, 900.0, 3600.0)  # … until files that failed are compared again
IDLE_PART = 5000  # comparing everything may take so small a part of the time
LATEST_S = 86400.0  # … but the first comparison may have read all files, and the next one is not months away
DOUBT_PART, DOUBT_S = 20, 30.0  # the same while a question is open and files change
# Of nodes that restart, or elect a leader.
_PASSING = (NodeNotRunning, NoMajority, NotEnoughCopies, OutcomeUnknown, PeerError)
_RECENT = 20
_MOVES = (Act.STORE, Act.RETRIEVE, Act.REMOVE, Act.DELETE, Act.CONFLICT)


class FolderWorker:
    """It is also the watcher of its runs."""

    def __init__(
        self,
        folder: SyncedFolder,
        state: FolderState,
        connections: Connections,
        tell: Callable[[], None],
        log: Callable[[str], None],
    ) -> None:
        """`tell` is called when `now` has changed, and `log` with a line that people may look for later."""
        self.state = state  # without what is pending
        self._folder, self._connections, self._tell, self._log = folder, connections, tell, log
        self._answer = Answer(folder.wish.about)
        self._changes: Changes | None = None
        self._woken = asyncio.Event()
        self._failures = self._failed_runs = 0
        self._again_at = 0.0  # when files that failed are compared again; 0: none has
        self._root = folder.key  # as the store spells it
        self._whole = {""}  # how notes name the whole folder
        self._left = 0  # bytes that are to be stored or retrieved
        self._pending: dict[str, Pending] = {}  # by key
        self._asked: list[Unconfirmed] = []  # in this run
        self._aside: set[str] = set()  # paths of conflict copies that it has made, retrieved or renamed
        self._failed: dict[str, str] = {}  # files that could not be synchronised, by key
        self._arriving = self._growing = 0  # files that this run sends or gets, and by how many there are more then
        self._whole_s = 0.0  # what the last comparison of everything took
        self._announced: FolderAnnouncement | None = None

    def wish(self, folder: SyncedFolder) -> None:
        """The user wants something of the same folder."""
        self._folder, self._answer = folder, Answer(folder.wish.about)
        self._woken.set()
        if self._changes is not None:
            self._changes.add_all()

    async def run(self) -> NoReturn:
        """Keep the folder the same. An unexpected error ends it."""
        before: Sequence[float] = ()
        while True:
            self._woken.clear()
            pauses: Sequence[float] = FAILED_S
            try:
                await self._keep()
            except (DfsError, OSError) as error:
                self._set(state="trouble", problem=str(error))
                if isinstance(error, _PASSING):
                    pauses = AWAY_S
            else:  # the folder is missing
                pauses = AWAY_S[-1:]
            if pauses is not before:  # as when the node is there again, and has no leader yet
                self._failures, before = 0, pauses
            pause_s = pauses[min(self._failures, len(pauses) - 1)]
            self._failures += 1
            try:
                async with asyncio.timeout(pause_s):
                    await self._woken.wait()
            except TimeoutError:
                pass

    # -- comparing

    async def _keep(self) -> None:
        """Returns only if there is no such folder."""
        path = Path(self._folder.path)
        if not await asyncio.to_thread(is_folder, path) and not await self._made_again(path):
            return
        connection = await self._connections.get(self._folder.reach)
        await self._check_cluster(connection.client)
        sync = await asyncio.to_thread(Synchroniser, connection.client, path, self._folder.key, self._options(), self)
        self._whole = {"", self._folder.path, await asyncio.to_thread(os.path.realpath, path)}
        self._set(notes=())
        sync.begins = partial(self._begins, sync)
        announced = WatchedFolder(self._folder.path, sync.root.key, self._folder.direction, now_ms())
        self._announced = FolderAnnouncement(connection.client, announced)
        announcing = asyncio.create_task(self._announced.run())
        try:
            async with watched(sync, connection.changes) as self._changes:
                self._changes.noticed = self._notice
                await self._follow(sync, self._changes)
        finally:
            self._changes = self._announced = None
            announcing.cancel()
            await asyncio.gather(announcing, return_exceptions=True)

    async def _made_again(self, path: Path) -> bool:
        """Whether the user wants a missing folder back."""
        if self._open_wish().act == "keep":
            await asyncio.to_thread(path.mkdir, parents=True, exist_ok=True)
            return True
        text = "is not there: connect its disk, or bring it back with all files of the store"
        question = Question(self._folder.path, text)
        self._set(state="waits", questions=(question,), problem="")
        return False

    async def _check_cluster(self, client: Client) -> None:
        """ConfigError: it is another one. NoMajority: it can decide nothing now, so comparing would be in vain."""
        status = await client.status()
        found = status.cluster
        if self._folder.cluster and found != self._folder.cluster:
            raise ConfigError(
                f"this folder belongs to cluster {self._folder.cluster[:8]}, and this machine now uses {found[:8]}:"
                " remove it from the list and add it again to keep it the same with that one"
            )
        if not status.leader and self._folder.direction != "down":
            raise await unconfirmed(client)

    async def _follow(self, sync: Synchroniser, changes: Changes) -> NoReturn:
        loop = asyncio.get_running_loop()
        keys: set[str] = set()
        due = 0.0
        while True:
            wish = self._open_wish() if not keys else FolderRequest()
            sync.options = self._options(wish)
            await self._run(sync, keys, changes.named)
            self._failures = 0
            changes.compared(sync.took_s, whole=not keys)
            if not keys:
                self._whole_s = sync.took_s
                due = loop.time() + min(max(COMPARE_ALL_S, IDLE_PART * self._whole_s), LATEST_S)
                if wish.at_ms:
                    self._set(wish_ms=wish.at_ms)
            elif self.state.questions:  # somebody may have brought the files back
                due = min(due, loop.time() + max(DOUBT_S, DOUBT_PART * self._whole_s))
            again = self._try_again(changes)
            try:
                keys = await changes.next(max(0.0, due - loop.time()))
            finally:
                if again is not None:
                    again.cancel()
            if loop.time() >= due:  # also in a folder that changes all the time
                keys = set()

    def _notice(self) -> None:
        """Something has changed, and is compared soon."""
        if self.state.state == "same":
            self._set(state="working")

    def _open_wish(self) -> FolderRequest:
        """What the user wants, unless that was done."""
        wish = self._folder.wish
        return wish if wish.at_ms > self.state.wish_ms else FolderRequest()

    def _options(self, wish: FolderRequest | None = None) -> SyncOptions:
        folder = self._folder
        delete, direction, confirmed = folder.delete, Direction(folder.direction), 0
        if wish is not None and wish.act == "keep":  # each side gets what only the other one has
            delete, confirmed = False, 0 if wish.about else sys.maxsize
            direction = direction if direction is Direction.DOWN else Direction.BOTH
        policy = sync_policy(direction, delete=delete, keep_links=folder.links == "keep")._replace(agreed_only=True)
        return SyncOptions(
            policy,
            Excluded(folder.excludes, folder.exclude_caches, folder.includes),
            confirmed=confirmed,
            answer=self._answer if wish is not None and wish.act != "run" else Answer(),  # comparing is no answer
        )

    async def _run(self, sync: Synchroniser, keys: Collection[str], named: Collection[str] | None) -> None:
        """One run, and the state after it."""
        self._asked.clear()
        self._aside.clear()
        self._arriving = self._growing = 0
        self._failed = {key: text for key, text in self._failed.items() if keys and not _is_among(key, keys)}
        sync.compared = None
        try:
            await sync.run(keys, named)
        except Unconfirmed as doubt:
            self._asked.append(doubt)
        compared = sync.compared or Compared(0, False, [])  # nothing was compared if a disk is missing
        questions = {one.path: _question(one) for one in self._asked}
        conflicts = self._aside.union(compared.conflicts)
        if sync.compared is not None and not keys:
            self._set(compared_ms=now_ms(), files=compared.same + self._arriving, excluded=compared.excluded)
        else:
            conflicts.update(self.state.conflicts)
            self._set(files=self.state.files + self._growing)
        if keys:
            questions = {one.path: one for one in self.state.questions} | questions
        self._pending = {key: one for key, one in self._pending.items() if key in self._failed}
        self._left = sum(one.size for one in self._pending.values())
        for one in questions.values():
            if one not in self.state.questions:
                self._log(f"{one.path}: {one.text}")
        self._set(
            state="waits" if questions else "working" if self._changes and self._changes.are_there else "same",
            run_ms=now_ms(),
            conflicts=await asyncio.to_thread(_existing, conflicts),
            questions=tuple(questions.values()),
            problem="",
            problems=tuple(self._failed.values())[:LISTED_MAX],
        )

    def _try_again(self, changes: Changes) -> asyncio.TimerHandle | None:
        """Compare the files that failed again after a while: a full disk or a lock ends."""
        loop = asyncio.get_running_loop()
        if not self._failed:
            self._failed_runs, self._again_at = 0, 0.0
            return None
        self._again_at = self._again_at or loop.time() + FILES_S[min(self._failed_runs, len(FILES_S) - 1)]
        failed = tuple(self._failed)

        def add() -> None:
            self._failed_runs += 1
            self._again_at = 0.0
            for key in failed:
                changes.add(key)

        return loop.call_at(self._again_at, add)

    # -- what a run reports

    def _begins(self, sync: Synchroniser, steps: Sequence[Step]) -> None:
        self._root = sync.root.key
        self._pending = {
            step.pair.key: Pending(step.act, self._name(step.pair.key), step.size)
            for step in steps
            if step.act in _MOVES and not step.is_folder
        }
        files = [step for step in steps if not step.is_folder]
        self._arriving = sum(step.act in (Act.STORE, Act.RETRIEVE, Act.CONFLICT) for step in files)
        self._growing += sum(step.act in (Act.STORE, Act.RETRIEVE) and None in step.pair for step in files)
        self._growing -= sum(step.act in (Act.REMOVE, Act.DELETE) for step in files)
        if self._pending:
            self._set(state="working", problem="")

    def synced(self, done: Synced, sent: int) -> None:
        if is_folder_key(done.key):
            return
        for key in (done.key, done.other):
            self._pending.pop(key, None)
        self._aside.update(path for path in (done.path, done.other) if original_name(Path(path).name))
        name = self._name(done.key)
        if done.act == "conflict":
            self._log(f"{done.path}: another version is stored; this one is now {done.other}")
        recent = (Recent(now_ms(), done.act, name), *self.state.recent)[:_RECENT]
        self._set(recent=recent)
        if self._announced is not None:
            self._announced.tell(changed=done.key, changed_ms=now_ms())

    def failed(self, problem: Problem) -> None:
        if isinstance(problem.error, Unconfirmed):
            self._asked.append(problem.error)
            return
        key = problem.key or self._key(problem.name)
        if key not in self._failed:
            self._failed[key] = str(problem.error) if isinstance(problem.error, FileUnusable) else problem.text

    def noted(self, path: str, text: str) -> None:
        if text in self.state.notes:
            return
        self._log(text)
        if path in self._whole:
            self._set(notes=(text, *self.state.notes))

    def begins(self, total: int) -> None:
        self._left = total

    def moved(self, count: int) -> None:
        self._left -= count
        self._tell()

    # -- the state

    def _set(self, **changes: Any) -> None:
        if changes.get("state", self.state.state) != self.state.state:
            changes["since_ms"] = now_ms()
        state = msgspec.structs.replace(self.state, **changes)
        if state != self.state:
            self.state = state
            self._tell()
            if self._announced is not None:
                texts = [state.problem, *(f"{one.path}: {one.text}" for one in state.questions), *state.problems]
                waits_on = platform.node().partition(".")[0] if state.questions else ""
                self._announced.tell(problem=next(filter(None, texts), ""), waits_on=waits_on)

    def now(self) -> FolderState:
        """The state with what is pending."""
        return msgspec.structs.replace(
            self.state,
            pending_files=len(self._pending),
            pending_bytes=max(0, self._left),
            pending=tuple(islice(self._pending.values(), LISTED_MAX)),
        )

    def _name(self, key: str) -> str:
        """The path below the folder."""
        return key.removeprefix(f"{self._root}/")

    def _key(self, name: str) -> str:
        """The key of a file that a problem names by its path or key."""
        path = Path(name)
        if not path.is_relative_to(self._folder.path):
            return name
        return "/".join((self._root, *map(key_part, path.relative_to(self._folder.path).parts)))


def _question(doubt: Unconfirmed) -> Question:
    return Question(doubt.path, doubt.fact, doubt.wish, doubt.count, doubt.about)


def _existing(paths: Collection[str]) -> tuple[str, ...]:
    """Those that are conflict copies. A missing disk may have some, too, which a comparison finds again. Blocks."""
    return tuple(path for path in sorted(paths) if original_name(Path(path).name) and os.path.lexists(path))


def _is_among(key: str, keys: Collection[str]) -> bool:
    return any(key == one or is_below(key, one) for one in keys)
