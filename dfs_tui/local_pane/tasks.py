"""Reading folders of this machine, and comparing and synchronising them with the store."""

from __future__ import annotations

import asyncio
import os
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client import KeyEntry
from dfs_core.client.filenames import key_part
from dfs_core.client.summary_text import SYNCHRONISED
from dfs_core.util.format import shell_word
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.events import KeysListed, TransferAdvanced, TransferEnded, TransferQueued
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.types import Direction as Way
from dfs_tui.cluster.types import Level, TransferState
from dfs_tui.files.state import KeyIndex, Order
from dfs_tui.files.tasks import look_into
from dfs_tui.local_pane.state import Comparison, Like
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_core.client import Client, Found, Problem
    from dfs_core.client.folders.check import Mismatch
    from dfs_core.client.folders.plan import Step
    from dfs_core.client.folders.sync import Synchroniser, Unconfirmed
    from dfs_core.client.folders.sync_run import Synced
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.files.preview import FilePreview, Missing
    from dfs_tui.widgets.filter import Filter

LONG_S = 7 * 86400.0  # all files may have to be read or sent
PROBLEMS_NOTED_MAX = 20


# -- a folder of this machine


async def read_folder(path: str, order: Order, filtered: Filter, wall_s: float) -> KeyIndex:
    """The files and folders in a folder. SourceError: it cannot be read, or the disk does not answer."""
    return await local_fs.with_deadline(local_fs.READ_S, lambda: _read_folder(path, order, filtered, wall_s))


def _read_folder(path: str, order: Order, filtered: Filter, wall_s: float) -> KeyIndex:
    try:
        with os.scandir(path) as listed:
            found = sorted(_entries(listed), key=lambda entry: entry.key)
    except OSError as error:
        raise SourceError(f"{path}: {error.strerror or error}") from error
    index = KeyIndex()
    index.arrange(order, wall_s)
    index.apply([KeysListed(tuple(found), complete=True)], wall_s)
    index.show(filtered, wall_s)
    return index


def _entries(listed: Iterator[os.DirEntry[str]]) -> Iterator[KeyEntry]:
    for each in listed:
        try:
            is_folder, facts = each.is_dir(), each.stat()
        except OSError:  # a link that leads nowhere
            try:
                is_folder, facts = False, each.stat(follow_symlinks=False)
            except OSError:  # it was just removed
                continue
        size = 0 if is_folder else facts.st_size
        at_ms = max(facts.st_mtime_ns, 0) // 10**6
        name = each.name if each.name.isascii() else key_part(each.name)  # there may be very many
        yield KeyEntry(f"{name}/" if is_folder else name, 0, size, 0, 0, at_ms, 0, copies=-1)


async def look(path: str, entry: KeyEntry, width: int, height: int, text_bytes: int) -> FilePreview | str:
    """What a file of this machine looks like in a window of this size, or why it cannot be read."""

    def read(piece: Missing) -> Awaitable[bytes]:
        return local_fs.with_deadline(local_fs.DISK_TIMEOUT_S, lambda: _read_piece(path, piece))

    return await look_into(entry, read, width, height, text_bytes)


def _read_piece(path: str, piece: Missing) -> bytes:
    try:
        with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:  # a pipe
            file.seek(piece.start)
            found = file.read(piece.end - piece.start)
    except OSError as error:
        raise SourceError(error.strerror or str(error)) from error
    if len(found) < piece.end - piece.start:
        raise SourceError("it was changed meanwhile; look again")
    return found


async def nearest_folder(path: str) -> str:
    """This folder, or the nearest one above it that exists. SourceError: the disk does not answer."""

    def nearest() -> str:
        try:
            folder = Path(path).absolute()
        except OSError as error:  # the folder of this process is gone
            raise SourceError(f"{path}: {error.strerror}") from error
        while not folder.is_dir() and folder != folder.parent:
            folder = folder.parent
        return str(folder)

    return await local_fs.with_deadline(local_fs.DISK_TIMEOUT_S, nearest)


# -- comparing


class _Heard:
    """Passes the results of `check_folder` on to a comparison."""

    def __init__(self, bridge: Bridge, found: Comparison) -> None:
        self._bridge, self._found = bridge, found

    def same(self, found: Found) -> None:
        self._found.note(found.key, Like.SAME)

    def unlike(self, difference: Mismatch) -> None:
        changed = {"folder": Like.NEWER, "store": Like.OLDER}.get(difference.newer, Like.OTHER)
        self._found.note(difference.key, {"added": Like.HERE, "removed": Like.THERE}.get(difference.kind, changed))

    def failed(self, problem: Problem) -> None:
        self._found.failed += 1
        if self._found.failed <= PROBLEMS_NOTED_MAX:
            self._bridge.note(Level.WARNING, f"Not compared: {problem.text}")


async def compare(bridge: Bridge, found: Comparison, said: Callable[[Comparison], str]) -> None:
    """Compare the contents of two folders, as `dfs-core check` does, but read only files that may have changed.

    `said`: the result in words.
    """
    shown = fmt.tilde(found.path)
    line, again = f"dfs-core check {fmt.in_a_shell(shown)} {shell_word(found.key)}", "In Keys (4), = compares again."
    with bridge.doing(line, f"{shown} was not compared", again) as doing:
        await nearest_folder(found.path)  # a disk that does not answer is noticed here
        await bridge.source.ask(lambda client: _compare(client, bridge, found), wait_s=LONG_S)
        found.at_s = bridge.wall()
        doing.outcome = said(found)
        doing.said = f"{shown} and {found.key}: {doing.outcome}"


async def _compare(client: Client, bridge: Bridge, found: Comparison) -> None:
    from dfs_core.client.folders.check import check_folder  # these load SQLite, which the first picture does not need
    from dfs_core.client.folders.store import remembering
    from dfs_core.client.tree import Root

    async with remembering(client, is_needed=True) as seen:
        root = Root(found.path, found.key.rstrip("/"), folder=True)
        await check_folder(client, root, _Heard(bridge, found), seen=seen)


# -- synchronising


class Pair(NamedTuple):
    """A folder of this machine, and one of the store with a slash at the end."""

    path: str
    key: str

    @property
    def shown(self) -> str:
        return f"{fmt.tilde(self.path)} and {self.key}"


class SyncRequest(NamedTuple):
    """How to synchronise. `leads`: `up`, `down` or `both`, as `policy.Direction` has them."""

    leads: str
    removes: bool = False

    def line(self, pair: Pair) -> str:
        """The same as a command."""
        way = "" if self.leads == "up" else f" --{self.leads}"
        shown = fmt.in_a_shell(fmt.tilde(pair.path))
        return f"dfs-core sync {shown} {shell_word(pair.key)}{way}{' --delete' * self.removes}"


class Preview(NamedTuple):
    """What a run would do, and what it would ask or could not read."""

    steps: list[Synced]
    notes: list[str]
    newer: Collection[str] = ()  # keys whose content has a later date than what replaces it
    kept: int = 0  # files that only the changed side has


class _Watcher:
    """Collects what `Synchroniser` reports. `tell` gets the bytes that were moved so far."""

    def __init__(self, tell: Callable[[int], None]) -> None:
        self.steps: list[Synced] = []
        self.counts: Counter[str] = Counter()
        self.notes: list[str] = []
        self.problems: list[str] = []
        self._tell, self._moved, self._shown = tell, 0, 0

    def begin(self) -> None:
        """Begin, or after a pause begin again: what is done already does not come again."""
        self._moved = 0
        self.notes.clear()
        self.problems.clear()

    def synced(self, done: Synced, sent: int) -> None:
        self.counts[done.act] += 1
        self.steps.append(done)

    def failed(self, problem: Problem) -> None:
        self.problems.append(problem.text)

    def noted(self, path: str, text: str) -> None:
        self.notes.append(fact_of(text))

    def begins(self, total: int) -> None:
        """The preview has told how much it is."""

    def moved(self, count: int) -> None:
        self._moved += count
        self._shown = max(self._shown, self._moved)
        self._tell(self._shown)


def _synchroniser(
    client: Client, pair: Pair, wish: SyncRequest, watcher: _Watcher, *, dry_run: bool = False, confirmed: int = 0
) -> Synchroniser:
    from dfs_core.client.folders.command_policy import Direction, sync_policy
    from dfs_core.client.folders.plan import SyncOptions
    from dfs_core.client.folders.sync import Synchroniser

    options = SyncOptions(sync_policy(Direction(wish.leads), delete=wish.removes), dry_run=dry_run, confirmed=confirmed)
    return Synchroniser(client, Path(pair.path), pair.key, options, watcher)


async def preview(bridge: Bridge, pair: Pair, wish: SyncRequest) -> Preview | str:
    """What synchronising would do, or why that is not known."""
    from dfs_core.client.folders.change_detection import newer_side

    watcher = _Watcher(lambda _: None)
    planned: list[Step] = []

    async def run(client: Client) -> None:
        synchroniser = await asyncio.to_thread(_synchroniser, client, pair, wish, watcher, dry_run=True)
        synchroniser.begins = planned.extend
        await synchroniser.run()

    async def ask() -> Preview:
        await nearest_folder(pair.path)  # a disk that does not answer is noticed here
        await bridge.source.ask(run, wait_s=LONG_S)
        kept = sum(step.act == "keep" and not step.is_folder for step in planned)
        both = [(found, entry) for (_, found, entry), act, _ in planned if act == "store" and found and entry]
        newer = {entry.key for found, entry in both if newer_side(found, entry) == "store"}
        return Preview(watcher.steps, [*watcher.notes, *watcher.problems], newer, kept)

    return await bridge.answer(ask())


async def synchronise(
    bridge: Bridge, pair: Pair, wish: SyncRequest, sizes: Mapping[str, int], confirmed: int = 0
) -> Unconfirmed | None:
    """Make both folders the same. It is a transfer that can be paused and cancelled; repeated, it goes on.

    `sizes`: of the files to move, by key. Returned is the question that must be answered before the rest is done.
    `confirmed`: the answer to it.
    """
    from dfs_core.client.folders.sync import Unconfirmed

    name, way = bridge.own.new_id(), Way.RETRIEVE if wish.leads == "down" else Way.STORE
    shown = fmt.tilde(pair.path)
    size_bytes, files = sum(sizes.values()), max(len(sizes), 1)
    bridge.receive(TransferQueued(name, way, pair.key, size_bytes, files, frozenset(sizes), shown))
    watcher = _Watcher(lambda moved: bridge.receive(TransferAdvanced(name, moved, 0)))
    doubts: list[Unconfirmed] = []
    began = time.monotonic()

    async def run(client: Client) -> None:
        watcher.begin()
        synchroniser = await asyncio.to_thread(_synchroniser, client, pair, wish, watcher, confirmed=confirmed)
        try:
            await synchroniser.run()
        except Unconfirmed as doubt:
            doubts.append(doubt)

    with bridge.doing(wish.line(pair), f"{pair.shown} are not the same yet", "ctrl+s in Keys (4) goes on.") as doing:
        try:
            with bridge.own.under_way(name) as gate:
                bridge.receive(TransferAdvanced(name, 0, 0))
                await gate.run_unpaused(lambda: bridge.source.ask(run, wait_s=LONG_S))
        except asyncio.CancelledError:
            bridge.receive(TransferEnded(name, TransferState.CANCELLED, f"{done_words(watcher.counts)} before that"))
            raise
        except SourceError as error:
            bridge.receive(TransferEnded(name, TransferState.FAILED, f"{error}. ctrl+s in Keys goes on"))
            raise
        for text in (*watcher.notes, *watcher.problems)[:PROBLEMS_NOTED_MAX]:
            bridge.note(Level.WARNING, text)
        doing.outcome = done_words(watcher.counts)
        doing.said = f"{pair.shown}: {doing.outcome} in {fmt.duration(time.monotonic() - began)}"
        if watcher.problems:
            doing.failed, doing.level = True, Level.ERROR
            doing.outcome = f"{fmt.plural(len(watcher.problems), 'file')} not synchronised: {watcher.problems[0]}"
        state = TransferState.FAILED if doing.failed else TransferState.DONE
        bridge.receive(TransferEnded(name, state, doing.outcome, shown))
    return doubts[0] if doubts else None


def fact_of(doubt: str) -> str:
    """What the guard of `sync` has found, without the options of the command that follow."""
    return doubt.partition(". With --")[0]


def done_words(counts: Counter[str], *, would: bool = False) -> str:
    """What was done, or would be, in one line."""
    words = {act: said[would] for act, said in SYNCHRONISED.items()}
    said = [f"{words[act]} {fmt.plural(counts[act], 'file')}" for act in words if counts[act]]
    return ", ".join(said) or "nothing had to be done"
