"""The starts of this node, noted in several of its files, so that none of them can be an older copy unnoticed.

A log that was put back from a copy has forgotten votes and entries that this node has promised to keep. Each start of a
node has a higher number than all before it. These files know the last one:

    state.sqlite            with its copy
    log.end, node.end       with how far the log went (`catalog.log_end`); a witness has a `witness.end`
    node.start              written anew by each start

So the next start sees if the log, or state.sqlite with its copy, is older than any other file. If all agree but
`node.start` is another file now, the folder was copied as a whole: perhaps long ago, perhaps just now, to move it to
another disk. It is recognised by its inode and ctime, which no program can set. They are the same in the image of a
disk, so one that is put back is not noticed here, but by others that have met a later start (`model.incarnation`).

Only the other voters know what an older log lacks. So a node whose log is or may be older must hear from all of them
before it helps to elect a leader (`model.raft`, "whole").
"""

from __future__ import annotations

import logging
import os
from collections.abc import Collection, Sequence
from pathlib import Path

import msgspec
from blake3 import blake3

from dfs_core.advice import START, advised, it
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.log_end_marker import read_note
from dfs_core.disk.errors import content_of
from dfs_core.disk.mounts import devices_without_ctime
from dfs_core.model.ids import NodeId
from dfs_core.store.node_state import NodeState

LOG_NAMES = ("log.sqlite", "witness.sqlite")
FILE_NAME, END_NAME = "node.start", "node.end"
DOCUMENT = "start"
_CHECK_BYTES, _NUMBER_BYTES = 16, 8
_log = logging.getLogger(__name__)


class _Stamp(msgspec.Struct, frozen=True, array_like=True):
    """What a copy of a file does not share with it, and what else changes the ctime."""

    inode: int
    ctime_ns: int
    links: int
    owner: int
    group: int
    mode: int


class _Noted(msgspec.Struct, frozen=True, array_like=True):
    """The document in state.sqlite. A release without it leaves it as it is."""

    number: int = 0
    stamp: _Stamp | None = None  # of the file; None: nothing is known of it


def waits_for(voters: Sequence[NodeId]) -> str:
    """For people: why this node helps to elect no leader while these voters are away; empty if none are."""
    if not voters:
        return ""
    names = ", ".join(node.short for node in voters)
    fact = (
        "the log of this node may lack entries, since it was damaged or put back from a copy. So this node must hear"
        f" from all other voters before it helps to elect a leader ({names} missing)"
    )
    return advised(fact, START(it=it(len(voters))))


class StartCounter:
    """All methods block. A node calls `count`, then `check` if it has a log, then `begin`."""

    def __init__(self, node: NodeId, state: NodeState, folder: Path) -> None:
        """Read what the last start of `node` has noted. StoreError."""
        self._node, self._state, self._path = node, state, folder / FILE_NAME
        self._noted = msgspec.msgpack.decode(state.get(DOCUMENT) or b"\x90", type=_Noted)
        self._in_file, self._end_path = _read(self._path), folder / END_NAME
        self._reached = read_note(self._end_path)
        ends = [self._reached, *(read_note((folder / name).with_suffix(".end")) for name in LOG_NAMES)]
        self._elsewhere = max(self._in_file, *(end.start for end in ends))  # the last start, without state.sqlite
        self.last = max(self._noted.number, self._elsewhere)  # 0: none has noted anything yet
        self.number = 0  # of this start

    def count(self) -> int:
        """Return the number of this start. StoreFull, StoreError."""
        self.number = self._state.next_boot(after=self._elsewhere, may_be_older=self._was_copied())
        return self.number

    def why_older(self, log: LogStore) -> str:
        """Why `log` must be an older copy; empty if nothing says so."""
        if 0 < log.start < self.last:
            return f"the log is an older copy: start {self.last} of this node has used it, and it knows {log.start}"
        if log.reached.lacks(self._reached):
            return f"the log is an older copy: it ends at entry {log.last_index}, and had {self._reached.entry} before"
        return ""

    def _was_copied(self) -> bool:
        """Whether the folder was copied as a whole since the last start."""
        return self._in_file == self._noted.number > 0 and self._is_another_file()

    def _is_another_file(self) -> bool:
        before, now = self._noted.stamp, stamp_of(self._path)
        if before is None or now is None:
            return False
        if before.inode != now.inode:
            return True
        # Another owner or mode, or one more hard link, explains the new ctime.
        return before.ctime_ns != now.ctime_ns and before == msgspec.structs.replace(now, ctime_ns=before.ctime_ns)

    def check(self, log: LogStore, full_nodes: Collection[NodeId]) -> None:
        """Find out whether an existing log may lack votes or entries. `full_nodes`: all that may be voters."""
        then = "This node helps to elect a leader once it has heard from all other voters"
        if why := self.why_older(log):
            _log.warning("%s. %s", why, then)
            log.doubt([node.digest for node in full_nodes], self._reached.term)
        elif log.start == self.last and log.is_whole() and self._was_copied():
            _log.warning("the data folder was copied, and may be an older copy. %s", then)
            log.doubt((), self._reached.term)

    def begin(self, log: LogStore | None = None) -> None:
        """Note the number of this start everywhere. StoreFull, StoreError."""
        if log is not None:  # first and durably, since a lower number means that it is an older copy
            log.begin_start(self.number, self._end_path)
        try:
            _write(self._path, self.number)
        except OSError as error:  # the other files have the number
            _log.warning("%s cannot be written: %s", self._path, error)
        noted = _Noted(self.number, stamp_of(self._path))
        self._state.put(DOCUMENT, msgspec.msgpack.encode(noted))


def stamp_of(path: Path) -> _Stamp | None:
    """None: the file system gives files other numbers each time it is mounted."""
    try:
        facts = path.stat()
        if facts.st_dev in devices_without_ctime(path):
            return None
    except OSError:
        return None
    return _Stamp(facts.st_ino, facts.st_ctime_ns, facts.st_nlink, facts.st_uid, facts.st_gid, facts.st_mode)


def _read(path: Path) -> int:
    """The number in the file; 0 if it is missing or damaged."""
    try:
        data = content_of(path, _CHECK_BYTES + _NUMBER_BYTES)
    except OSError:
        return 0
    number = data[_CHECK_BYTES:]
    return int.from_bytes(number, "big") if blake3(number).digest(_CHECK_BYTES) == data[:_CHECK_BYTES] else 0


def _write(path: Path, number: int) -> None:
    """Make the file anew, so that no other one looks like it. Without a sync: if it is lost, it says nothing."""
    data, new = number.to_bytes(_NUMBER_BYTES, "big"), path.with_suffix(".new")
    new.unlink(missing_ok=True)
    file = os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        os.write(file, blake3(data).digest(_CHECK_BYTES) + data)
    finally:
        os.close(file)
    new.replace(path)
