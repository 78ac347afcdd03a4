"""The stamp file: a small file that reveals that a data directory was restored from a backup, whichever tool did it.

The stamp describes itself: it contains its own inode number and birth time. Whenever the log advances, a new file
replaces it. A restore therefore puts old content either into another new file (`rsync`, `tar`, `cp` into an empty
directory) or into the current one (`rsync --inplace`, `restic`, `cp` over existing files), and in both cases the
content no longer describes the file. `chown`, `chmod` and hard links change neither value.

    check 16 | node 32 | incarnation 8 | inode 8 | birth time 8 | entry 8 | term 8 | voted 1 | padding

Each stamp has another size than the previous one, because `rsync` skips files of equal size and date. The position of
the log reveals a backup that copied the log first and the stamp later.

To keep a busy node fast, the number of replacements per second is limited. A replacement is made durable only if the
log becomes shorter, because a missing, torn or outdated stamp is never taken for a rollback.
"""

from __future__ import annotations

import os
import struct
import threading
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from blake3 import blake3

from dfs_core.catalog.log_end_marker import LogPosition
from dfs_core.disk import fsync
from dfs_core.disk.birth_time import birth_time_ns
from dfs_core.disk.io_error_classification import read_or_empty, translate_os_errors
from dfs_core.errors import StoreError
from dfs_core.model.ids import NodeId

STAMP_NAME = "node.stamp"
REPLACEMENTS_MAX = 10  # in one interval
_FIELDS = struct.Struct(">32sQQQQQ?")
_CHECK_BYTES = 16
_BYTES = _CHECK_BYTES + _FIELDS.size
_PADDINGS = 256


class Stamp(NamedTuple):
    """The content of the stamp file, which reveals a data directory that was restored from a backup.

    `position.start` is the number of the node's start (its incarnation) during which the file was written.
    """

    position: LogPosition = LogPosition(0, 0, False)
    inode: int = 0
    birth_ns: int = 0  # 0 if the file system has no birth times


class StampFile:
    """The small file in a node's data directory that reveals a restore from a backup. Its content is called the stamp.

    All methods do blocking I/O and may be called from any thread.
    """

    def __init__(self, data_dir: Path, node: NodeId) -> None:
        """Read the stamp that the last run of `node` has left."""
        self._path, self._node = data_dir / STAMP_NAME, node
        self._lock = threading.Lock()
        self.found = self._read()
        self._written = self.found.position
        self._position: LogPosition | None = None  # None until this run has written a stamp
        self._replacements = 0
        self.error: StoreError | None = None  # of the last replacement

    def is_copy(self) -> bool:
        """Return whether the stamp file is a copy: its inode or birth time differs from the one recorded inside it."""
        try:
            inode, birth_ns = self._path.stat().st_ino, birth_time_ns(self._path)
        except OSError:
            return False
        return inode != self.found.inode or (bool(birth_ns and self.found.birth_ns) and birth_ns != self.found.birth_ns)

    @property
    def is_outdated(self) -> bool:
        """Whether the log has advanced since the stamp was last replaced. Does not block."""
        return self._position not in (None, self._written)

    def begin_interval(self) -> None:
        """Reset the rate limit: `write` may replace the file REPLACEMENTS_MAX more times. Does not block."""
        self._replacements = 0

    def write(self, position: LogPosition) -> None:
        """Record that the log has advanced to `position`, and replace the stamp file if its rate limit allows."""
        with self._lock:
            self._position = position
            if self.is_outdated and self._replacements < REPLACEMENTS_MAX:
                self._try_replace(position)

    def write_synced(self, position: LogPosition) -> None:
        """Replace the stamp file now, regardless of its rate limit. Raises StoreError on failure.

        If the old file records a later log position than `position`, it is first deleted durably, so that a power cut
        cannot bring it back.
        """
        with self._lock:
            self._position = position
            if position.is_behind(self._written):
                with translate_os_errors(self._path):  # deleting also works on a full disk
                    self._path.unlink(missing_ok=True)
                    fsync.fsync_path(self._path.parent)
                self._written = LogPosition(0, 0, False)
            self._try_replace(position)

    def refresh(self) -> None:
        """Replace the stamp file now with a new one for the latest log position.

        Does nothing before the first write, because the check for a restored backup may still need the old file.
        """
        with self._lock:
            if self._position is not None:
                self._try_replace(self._position)

    def close(self) -> None:
        """Do nothing, because the file is not kept open."""

    def _try_replace(self, position: LogPosition) -> None:
        self._replacements += 1
        try:
            with translate_os_errors(self._path):
                self._replace(position)
        except StoreError as error:  # such as a full disk; the stamp stays outdated, so this is tried again
            self.error = error
        else:
            self.error = None
            self._written = position

    def _replace(self, position: LogPosition) -> None:
        new, padding = self._path.with_name(f"{STAMP_NAME}.new"), 0
        with suppress(FileNotFoundError):
            padding = (self._path.stat().st_size - _BYTES + 1) % _PADDINGS
        new.unlink(missing_ok=True)
        file = os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            identity = os.fstat(file).st_ino, birth_time_ns(new)
            fields = _FIELDS.pack(self._node.digest, position.start, *identity, *position[:3])
            os.write(file, blake3(fields).digest(_CHECK_BYTES) + fields + bytes(padding))
        finally:
            os.close(file)
        new.replace(self._path)

    def _read(self) -> Stamp:
        """Return the stamp in the file, or an empty one if it is missing, damaged or from another node."""
        try:
            data = read_or_empty(self._path, _BYTES + _PADDINGS)
        except OSError:
            return Stamp()
        fields = data[_CHECK_BYTES:_BYTES]
        if blake3(fields).digest(_CHECK_BYTES) != data[:_CHECK_BYTES]:
            return Stamp()
        node, start, inode, birth_ns, entry, term, voted = _FIELDS.unpack(fields)
        return Stamp(LogPosition(entry, term, voted, start), inode, birth_ns) if node == self._node.digest else Stamp()
