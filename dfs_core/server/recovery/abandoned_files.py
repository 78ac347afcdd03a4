"""Raise an alarm for files that a recovery has lost, but that a catalog of the abandoned log still lists.

A node that was offline during the recovery may know files that the new generation lacks. It counts them after it has
rejoined, and shares the result. Every full node then shows the alarm and pauses garbage collection, which would take
their chunks for orphans. The count falls as files are stored again, and `recovery lift` gives up the rest.

The same applies to a node that was ahead of rolled-back voters, and whose catalog their snapshot has replaced, to the
catalogs that a node had before `recovery rejoin`, and to the snapshots that `vault_comparison.py` keeps.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from pathlib import Path

from dfs_core.catalog.given_up import vault_of
from dfs_core.catalog.query import CatalogReader
from dfs_core.disk import presence
from dfs_core.encoding.admin_messages import LiftForcedHold
from dfs_core.errors import StoreError
from dfs_core.limits import ASK_CHUNKS_MAX, REQUEST_TIMEOUT_S
from dfs_core.model.ids import NodeId
from dfs_core.problems.kinds import without_names
from dfs_core.problems.problem import Problem
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.databases.db_repair import CATALOG_NAME, STATE_NAME
from dfs_core.server.records.record_store import RecordStore
from dfs_core.server.recovery.directory_catalogs import catalogs_in
from dfs_core.server.recovery.lost_file_alarm import SHARED_MARKS_MAX, Files, Findings, LostFileAlarm
from dfs_core.server.recovery.lost_file_list import LostFileList, Progress
from dfs_core.server.recovery.member_sources import MemberChunks
from dfs_core.server.recovery.rejoin import former_directories
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.util.task_record import TaskRecord

_log = logging.getLogger(__name__)

DOCUMENT = "abandoned files"  # the count of each old catalog that was read; older releases use it too
PROGRESS = "lost files"
CHECK_INTERVAL_S = 1.0
ASK_AGAIN_S = 30.0  # after a reachable node has not said which chunks it has
_FILES_PER_STEP = 256


def _saved_counts(state: NodeState) -> dict[str, int]:
    return _counts_document(state).load() or {}


def _counts_document(state: NodeState) -> SavedDocument[dict[str, int]]:
    return SavedDocument(state, DOCUMENT, dict[str, int])


def _settled_by_former_members(data_dir: Path) -> dict[str, int]:
    """Return the old catalogs that need not be checked for lost files again, each mapped to a count of 0.

    These are the catalogs that had no lost files, or whose alarm was dismissed, before a `recovery rejoin`.
    """
    settled: dict[str, int] = {}
    for former in former_directories(data_dir):
        if not presence.exists(former / STATE_NAME):
            continue
        with suppress(StoreError), closing(NodeState(former / STATE_NAME)) as state:  # else they are counted again
            for name, files in _saved_counts(state).items():
                if not files:  # the rejoin has moved the member's own catalogs to its directory
                    settled[name if "/" in name else f"{former.name}/{name}"] = 0
    return settled


class AbandonedFiles:
    """Follows the files that the cluster has lost but that an old catalog of this node still lists.

    An old catalog is one that was set aside, for example after a forced recovery started a new log.
    """

    def __init__(
        self,
        context: FullContext,
        state: NodeState,
        records: RecordStore,
        *,
        data_dir: Path,
        reader: FileReader,
        chunks: MemberChunks,
        send_report: Callable[[NodeId], Awaitable[None]],
    ) -> None:
        """Load the saved counts. Does blocking I/O. `send_report(node)` sends a fresh report of this node to `node`."""
        self._context, self._data_dir = context, data_dir
        self._chunks, self._send_report = chunks, send_report
        self.alarm = LostFileAlarm(context, records, data_dir)
        self._counts = _saved_counts(state) or _settled_by_former_members(data_dir)  # by relative path
        self._counts_document = _counts_document(state)
        self._counts_document.assume_saved({})  # the first update saves any counts, wherever they came from
        self._progress_document = SavedDocument(state, PROGRESS, Progress)
        progress = self._progress_document.load()
        if progress is None:
            progress = Progress()
            self._progress_document.assume_saved(progress)
        self._list = LostFileList(data_dir, reader, progress)
        self._unfinished = set(self._list.progress.catalogs)  # before this start
        self._read: set[str] = set()  # the old catalogs that were read since this start
        self._asked: frozenset[NodeId] = frozenset()  # for the chunks of all files that are not counted
        self._ask_at = 0.0
        self._seen: object = None  # what the last update was based on
        self._has_new_catalogs = True
        self._updating = asyncio.Lock()
        self._is_due = asyncio.Event()
        self._task = context.tasks.add(TaskRecord("lost_files", "count the lost files", retry=self.reload_soon))

    def count(self) -> int:
        """Return the number of files that the cluster has lost, but that this node's old catalogs list."""
        return sum(self._counts.values())

    def count_with_incomplete(self) -> int:
        """Return the number for this node's report, by which other nodes pause garbage collection at once."""
        return self.count() + self.alarm.of_node(self._context.node).gone.count

    def findings(self) -> dict[NodeId, Findings]:
        """Return what each full node, including this one, has found."""
        return self.alarm.by_node(self.count())

    def counts_by_node(self) -> dict[NodeId, int]:
        """Return the number of lost files that each full node or vault knows. Those that know none are omitted."""
        found: dict[NodeId, int] = {}
        for node, findings in self.findings().items():
            for source, files in findings.known.items():
                members = self._context.members.layout.members
                knower = next((each.node for each in members if each.node.short == source), node)
                found[knower] = found.get(knower, 0) + files.count
        return found

    def problems(self) -> list[Problem]:
        return self.alarm.problems(self.findings())

    @property
    def gc_pause_reason(self) -> str:
        """Why lost files pause garbage collection, or "". A report is enough, as it may arrive before the findings.

        Incomplete files pause it too, because a machine that is off or an old disk may have their other chunks.
        """
        for problem in self.problems():
            return without_names(problem).text
        return "a node reports files that the cluster has lost" if self.count() or self.alarm.reported() else ""

    @property
    def awaits_lift(self) -> bool:
        """Whether files were found since the last `recovery lift`, even if all are back."""
        return bool(self.gc_pause_reason) or any(each.is_open for each in self.findings().values())

    def reload_soon(self) -> None:
        """Schedule a count of lost files, because a snapshot has replaced the catalog, which may be kept aside."""
        self._has_new_catalogs = True
        self._is_due.set()

    async def run(self) -> None:
        """Count the lost files in new old catalogs, and follow the cluster while there are any, until cancelled."""
        watch = self._context.watch(CHECK_INTERVAL_S)
        while True:
            self._is_due.clear()
            with self._task.attempt():
                await self.update()
            if self._list.files or self._has_new_catalogs:
                is_waiting = self._has_new_catalogs or self._ask_at or self._context.peers.returning()
                await watch.wait(self._context.clock.now() if is_waiting else float("inf"))
            else:
                await self._is_due.wait()

    async def update(self, *, has_new_catalogs: bool = False) -> None:
        """Bring the list of lost files up to date, and share and save it. Raises StoreError if that fails."""
        self._has_new_catalogs |= has_new_catalogs
        if has_new_catalogs:
            self._is_due.set()
        async with self._updating:
            if self.alarm.of_node(self._context.node).lifts > self._list.progress.lifts:
                await self._give_up()
            has_read = self._has_new_catalogs and await self._read_new_catalogs()
            context, settled = self._context, self.alarm.settled()
            returning, is_asking_due = context.peers.returning(), 0 < self._ask_at <= context.clock.now()
            # Files that are not shown anywhere only wait for a node that may have their chunks.
            shows_files = self.count_with_incomplete() or self._list.progress.left_out
            applied = context.consensus.applied_index if shows_files else 0
            seen = applied, self._chunks.reachable(), returning, settled
            if has_read or (self._list.files and (seen != self._seen or is_asking_due)):
                await asyncio.to_thread(self._list.drop_settled, settled)
                await self._count_whole_files()
                if not returning:  # such a node is about to tell which chunks it has
                    await asyncio.to_thread(self._list.mark_gone)
                await self._publish()
                self._seen = seen

    async def _read_new_catalogs(self) -> bool:
        """Add the files of the old catalogs that are new or not finished. Return whether there were such catalogs."""
        self._has_new_catalogs = False
        paths = await asyncio.to_thread(catalogs_in, self._data_dir)
        names = [name for path in paths if (name := path.relative_to(self._data_dir).as_posix()) != CATALOG_NAME]
        due = [name for name in names if self._counts.get(name) != 0 or name in self._unfinished]
        due = [name for name in due if name not in self._read]
        if due:
            await self._context.consensus.catch_up()  # the newest entries may store the files again
        known = len(self._read)
        for name in due:
            try:
                if await asyncio.to_thread(self._is_behind, name):
                    self._has_new_catalogs = True
                    continue
                await asyncio.to_thread(self._list.add, name, names)
            except StoreError as error:
                _log.warning("cannot check whether %s lists files that the cluster has lost: %s", name, error)
                continue
            self._read.add(name)
            self._asked, self._ask_at = frozenset(), 0.0
        return len(self._read) > known

    def _is_behind(self, name: str) -> bool:
        """Return whether the current catalog is still behind an old one in the log."""
        if vault_of(Path(name)):  # it may be from a rival's log, which can be longer
            return False
        with closing(CatalogReader(self._data_dir / name)) as old:
            return self._context.catalog.applied()[0] < old.applied()[0]

    async def _count_whole_files(self) -> None:
        """Count the files whose chunks are all on reachable nodes, if a node can be asked that was not yet."""
        reachable = self._chunks.reachable()
        if reachable <= self._asked or self._context.clock.now() < self._ask_at:
            self._ask_at = 0.0 if reachable <= self._asked else self._ask_at
            return
        files = await asyncio.to_thread(self._list.uncounted)
        silent: set[NodeId] = set()
        for start in range(0, len(files), _FILES_PER_STEP):
            chunks = await asyncio.to_thread(self._list.chunks_of, files[start : start + _FILES_PER_STEP])
            addresses = list({address for each in chunks.values() for address in each})
            lacking: set[bytes] = set()
            for at in range(0, len(addresses), ASK_CHUNKS_MAX):
                lacking |= await self._chunks.lacking(addresses[at : at + ASK_CHUNKS_MAX], silent)
            for file, needed in chunks.items():
                if lacking.isdisjoint(needed):
                    file.add_to(self._list.progress.counted)
        self._asked = reachable - silent
        self._ask_at = self._context.clock.now() + ASK_AGAIN_S if silent else 0.0

    async def _publish(self) -> None:
        """Share the findings, and save what they rest on."""
        node, progress = self._context.node, self._list.progress
        if self._asked >= self._context.members.layout.possible_holders:
            await asyncio.to_thread(self._list.drop_named)
        counted = await asyncio.to_thread(self._list.counted_keys)
        gone = await asyncio.to_thread(self._list.uncounted_keys, progress.gone)
        left_out = await asyncio.to_thread(self._list.uncounted_keys, progress.left_out)
        known: dict[str, list[str]] = {}
        for name, keys in counted.items():
            known.setdefault(vault_of(Path(name)) or node.short, []).extend(keys)
        before, shared = self.count_with_incomplete(), self.alarm.of_node(node)
        counts = self._counts | {name: len(counted.get(name, ())) for name in self._read}
        files = {source: Files.of(sorted(keys)) for source, keys in known.items()}
        if unread := sum(counts.values()) - sum(map(len, known.values())):  # counted before their catalog was damaged
            own = files.get(node.short, Files())
            files[node.short] = Files(own.count + unread, own.names)
        settled = dict(list(progress.settled.items())[-SHARED_MARKS_MAX:])
        is_open = shared.is_open or bool(files or gone or left_out)
        findings = Findings(files, Files.of(gone), settled, is_open, progress.lifts, Files.of(left_out))
        try:
            if shared.lifts <= progress.lifts:  # else the next update gives these files up
                await self.alarm.share(findings)
        finally:  # garbage collection must pause even if the disk is full
            self._counts = counts
        if self.count_with_incomplete() > before:  # the findings may reach the other nodes later
            _log.error("%s", self.gc_pause_reason)
            for peer in sorted(self._context.peers.alive()):
                await self._send_report(peer)
        progress.catalogs = sorted({each.catalog for each in self._list.files} | (self._unfinished - self._read))
        await self._progress_document.save_if_changed(progress)
        await self._counts_document.save_if_changed(self._counts)

    async def _give_up(self) -> None:
        progress = self._list.progress
        progress.lift()
        progress.lifts = self.alarm.of_node(self._context.node).lifts
        self._counts = dict.fromkeys(self._counts, 0)
        if self._list.files:
            await asyncio.to_thread(self._list.drop_settled, ())
        await self._publish()

    async def dismiss_here(self) -> None:
        """End the alarm about the lost files in this node's old catalogs. Raises StoreError if that cannot be saved."""
        async with self._updating:
            await self.alarm.close([self._context.node])
            if self.count() or self._list.files:
                await self._give_up()

    async def dismiss(self) -> None:
        """End the alarm about lost files on all nodes."""
        await self.dismiss_here()
        await self.alarm.close(self.findings())
        for node in self.alarm.reported():
            if node in self._context.peers.alive():
                await self._context.peers.call(node, LiftForcedHold(), timeout_s=REQUEST_TIMEOUT_S)
            self.alarm.ignore_last_report(node)
