"""Detect at startup that some of a node's files were restored from a backup.

A log that was restored from a backup has lost votes and entries that this node promised to keep. To detect this, the
starts of a node are numbered in ascending order. Several files record this *incarnation number*:

    state.sqlite            and its backup copy
    log.end, node.end       along with the end of the log (`catalog.log_end_marker`); a witness has `witness.end`
    node.start              recreated at each start
    node.stamp              recreated at each start, and while the log advances (`stamp_file`)

If the log, or both copies of state.sqlite, have a lower number than another file, they were restored. If all numbers
agree but `node.stamp` or `node.start` is no longer the file that the node wrote, the whole data directory was copied.
The copy may be an old backup, or may just have been moved to another disk. `node.start` covers the cases in which there
is no current stamp, such as the first start after an upgrade. A disk image preserves inodes and birth times, so a
restored image is not detected here, but by peers that have seen a higher number (`model.members.incarnation`).

Only the other voters know what a rolled-back log lacks. A node whose log was or may have been rolled back therefore
takes part in elections only after all of them have reported their logs (`is_whole` in `model.consensus.raft`).
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Collection
from pathlib import Path

import msgspec
from blake3 import blake3

from dfs_core.catalog.log import LogStore
from dfs_core.catalog.log_end_marker import LogPosition, read_end_marker
from dfs_core.clock import Clock
from dfs_core.disk.birth_time import birth_time_ns
from dfs_core.disk.io_error_classification import read_or_empty
from dfs_core.disk.mounts import devices_without_ctime
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.stamp_file import StampFile
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.util.changes import Changes
from dfs_core.util.task_record import TaskRecord

LOG_NAMES = ("log.sqlite", "witness.sqlite")
FILE_NAME, END_NAME = "node.start", "node.end"
DOCUMENT = "start"
STAMP_INTERVAL_S = 1.0
_CHECK_BYTES, _NUMBER_BYTES = 16, 8
_log = logging.getLogger(__name__)


class _StartFileAttributes(msgspec.Struct, frozen=True, array_like=True):
    """The attributes of the file `node.start` as it was written, which reveal if it was replaced by a copy.

    A copy has a different inode, or a birth time after the recorded ctime. On a file system without birth times, a
    different ctime counts as a copy instead. The link count, owner, group and mode are recorded to recognise harmless
    changes that also update the ctime.
    """

    inode: int
    ctime_ns: int
    links: int
    owner: int
    group: int
    mode: int


class _StartRecord(msgspec.Struct, frozen=True, array_like=True):
    """The number of the node's last start (its incarnation number), as stored in state.sqlite.

    Older releases ignore this record and leave it unchanged.
    """

    number: int = 0
    stamp: _StartFileAttributes | None = None  # of `node.start`; None if unknown


class StartCounter:
    """Numbers the starts of a node, and uses these *incarnation numbers* to detect a log restored from a backup.

    At startup a node calls `count`, then `check` if it has a log, then `begin`. Afterwards it runs `run`, and calls
    `close` when it stops. All other methods do blocking I/O.
    """

    def __init__(self, node: NodeId, state: NodeState, data_dir: Path) -> None:
        """Read the number of the node's last start from its files. Raises StoreError if `state` cannot be read."""
        self._node, self._state, self._path = node, state, data_dir / FILE_NAME
        self._document = SavedDocument(state, DOCUMENT, _StartRecord)
        self._record = self._document.load() or _StartRecord()
        self._in_file, self._end_path = _read(self._path), data_dir / END_NAME
        self._log_end = read_end_marker(self._end_path)
        ends = [self._log_end, *(read_end_marker((data_dir / name).with_suffix(".end")) for name in LOG_NAMES)]
        self._stamp = StampFile(data_dir, node)
        ends.append(self._stamp.found.position)
        self._elsewhere = max(self._in_file, *(end.start for end in ends))  # the last incarnation outside state.sqlite
        self.last = max(self._record.number, self._elsewhere)  # 0 if no incarnation is recorded yet
        self.number = 0  # the current incarnation
        # An older release, or a power cut, may have left the stamp of an earlier incarnation.
        self._has_stamp = self._stamp.found.position.start == self.last > 0
        self._is_copy = self._stamp_is_copy() or self._start_file_is_copy()
        self.task = TaskRecord("stamp", "update the file that reveals a restored backup")

    def count(self) -> int:
        """Assign the next number to this start of the node, and return it. Raises StoreError if it cannot be saved."""
        self.number = self._state.next_boot(after=self._elsewhere, may_be_older=self._was_copied())
        return self.number

    def why_rolled_back(self, log: LogStore) -> str:
        """Return the evidence that `log` was restored from a backup, as a message, or "" if there is none."""
        if 0 < log.start < self.last:
            return f"this node's log was rolled back: its start counter is {log.start}, but other files say {self.last}"
        for end in (self._log_end, *([self._stamp.found.position] if self._has_stamp else [])):
            if log.reached.is_behind(end):
                return f"the log was rolled back: it ends at entry {log.last_index}, but had reached {end.entry}"
        return ""

    def _was_copied(self) -> bool:
        """Return whether the whole data directory was replaced by a copy since the last start."""
        return self._is_copy

    def _stamp_is_copy(self) -> bool:
        has_stable_inodes = stamp_of(self._path.parent) is not None
        return self._has_stamp and has_stable_inodes and self._stamp.is_copy()

    def _start_file_is_copy(self) -> bool:
        before, now = self._record.stamp, stamp_of(self._path)
        if before is None or now is None or not self._in_file == self._record.number > 0:
            return False
        if before.inode != now.inode:
            return True
        if birth_ns := birth_time_ns(self._path):
            return birth_ns > before.ctime_ns
        # A changed owner, mode or hard link count explains a new ctime.
        return before.ctime_ns != now.ctime_ns and before == msgspec.structs.replace(now, ctime_ns=before.ctime_ns)

    def check(self, log: LogStore, full_nodes: Collection[NodeId]) -> None:
        """Mark `log` as possibly missing votes or entries if it was, or may have been, restored from a backup.

        `full_nodes` are all the nodes that may be voters.
        """
        consequence = "This node stays out of leader elections until it has reached all other voters"
        term = max(self._log_end.term, self._stamp.found.position.term)
        if why := self.why_rolled_back(log):
            _log.warning("%s. %s", why, consequence)
            log.mark_possibly_incomplete([node.digest for node in full_nodes], term)
        elif log.start == self.last and log.is_whole() and self._was_copied():
            _log.warning("the data directory was copied, and may be an outdated backup. %s", consequence)
            log.mark_possibly_incomplete((), term)

    def begin(self, log: LogStore | None = None) -> None:
        """Record the number of this start of the node in the log, `node.stamp`, `node.start` and state.sqlite.

        Raises StoreError if the log or state.sqlite cannot be written.
        """
        if log is not None:  # first and durably, because a lower number in the log would look like a rollback
            log.begin_start(self.number, self._end_path)
            log.add_end_marker(self._stamp)
        else:
            self._stamp.write_synced(LogPosition(0, 0, False, self.number))
        try:
            _write(self._path, self.number)
        except OSError as error:  # the other files have the number
            _log.warning("cannot write %s: %s", self._path, error)
        record = _StartRecord(self.number, stamp_of(self._path))
        self._document.save(record)

    async def run(self, changes: Changes, clock: Clock) -> None:
        """Update the stamp file every second if it has fallen behind a busy log. Runs until cancelled."""
        watch = changes.watch(clock, STAMP_INTERVAL_S)
        while True:
            await watch.wait()
            self._stamp.begin_interval()
            if self._stamp.is_outdated:
                await asyncio.to_thread(self._stamp.refresh)
                watch.check_soon()  # it may have failed
            if error := self._stamp.error:
                self.task.failed(error)
            else:
                self.task.succeeded()

    def close(self) -> None:
        """Replace the stamp file one last time, so that it differs from any backup made while the node ran."""
        self._stamp.refresh()


def stamp_of(path: Path) -> _StartFileAttributes | None:
    """Return the attributes that distinguish the file at `path` from a copy of it.

    Returns None if the file is inaccessible, or if its file system does not preserve them across mounts.
    """
    try:
        stat_result = path.stat()
        if stat_result.st_dev in devices_without_ctime(path):
            return None
    except OSError:
        return None
    return _StartFileAttributes(
        stat_result.st_ino,
        stat_result.st_ctime_ns,
        stat_result.st_nlink,
        stat_result.st_uid,
        stat_result.st_gid,
        stat_result.st_mode,
    )


def _read(path: Path) -> int:
    """Return the start number (incarnation) stored in the file at `path`, or 0 if the file is missing or damaged."""
    try:
        data = read_or_empty(path, _CHECK_BYTES + _NUMBER_BYTES)
    except OSError:
        return 0
    number = data[_CHECK_BYTES:]
    return int.from_bytes(number, "big") if blake3(number).digest(_CHECK_BYTES) == data[:_CHECK_BYTES] else 0


def _write(path: Path, number: int) -> None:
    """Write `number` to a newly created file at `path`, so that its inode and ctime differ from those of any backup.

    The file is not fsynced, because a lost file is never mistaken for a rollback.
    """
    data, new = number.to_bytes(_NUMBER_BYTES, "big"), path.with_suffix(".new")
    new.unlink(missing_ok=True)
    file = os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        os.write(file, blake3(data).digest(_CHECK_BYTES) + data)
    finally:
        os.close(file)
    new.replace(path)
