"""The end marker: a small file next to the log that records how far the log has reached.

SQLite cannot detect that the end of its write-ahead log is missing, or that the file was restored from an older backup.
The log would then lack entries and votes that this node has acknowledged. A marker that is ahead of the log reveals
such a loss.

The marker is written after each change to the log, but not fsynced, since a marker that lags behind does no harm. It
is fsynced only before the log is truncated. Otherwise a power cut could leave the old marker ahead of the shortened
log, which would look like lost entries.

    entry 8 | term 8 | voted 1 | check 8 | start 8 | check 8

Releases up to 0.7.0 wrote only the first four fields, and left the others unchanged.
"""

from __future__ import annotations

import contextlib
import logging
import os
import struct
from pathlib import Path
from typing import NamedTuple, Protocol

from blake3 import blake3

from dfs_core.disk import fsync
from dfs_core.disk.damage_tolerant_open import open_file
from dfs_core.disk.io_error_classification import read_or_empty, translate_os_errors

_log = logging.getLogger(__name__)

_POSITION, _START = struct.Struct(">QQB"), struct.Struct(">Q")
_CHECK_BYTES = 8
_POSITION_BYTES = _POSITION.size + _CHECK_BYTES
_BYTES = _POSITION_BYTES + _START.size + _CHECK_BYTES


class LogPosition(NamedTuple):
    """The end of a log: its newest entry, its newest term, and whether the node voted in that term.

    `start` is the value of the node's start counter (its incarnation) when it last used the log.
    """

    entry: int
    term: int
    voted: bool
    start: int = 0  # 0 if unknown

    def is_behind(self, other: LogPosition) -> bool:
        """Return whether a log at this position has lost an entry, term or vote compared to position `other`."""
        return self.entry < other.entry or (self.term, self.voted) < (other.term, other.voted)


class EndMarker(Protocol):
    """A file outside the log that records how far the log has reached. It may lag behind, but is never ahead."""

    def write(self, position: LogPosition) -> None: ...
    def write_synced(self, position: LogPosition) -> None: ...
    def close(self) -> None: ...


class LogEndMarker:
    """An open end marker file, which records how far the log has reached. Does blocking I/O; not thread-safe."""

    def __init__(self, path: Path) -> None:
        """Open or create the file. Raises StoreError on failure."""
        self._path = path
        with translate_os_errors(path):
            self._file = open_file(path, os.O_RDWR | os.O_CREAT)

    def read(self) -> LogPosition | None:
        """Return the recorded position, or None if the marker is empty or damaged."""
        try:
            return _decode(os.pread(self._file, _BYTES, 0))
        except OSError as error:  # a bad sector: the next write replaces it
            _log.warning("cannot read the log's end marker %s (%s); ignoring it", self._path, error.strerror)
            return None

    def write(self, position: LogPosition) -> None:
        """Overwrite the marker without fsync. Errors are ignored, since the log itself has been written."""
        with contextlib.suppress(OSError):
            self._write(position)

    def write_synced(self, position: LogPosition) -> None:
        """Overwrite the marker and fsync it. Raises StoreError on failure."""
        with translate_os_errors(self._path):
            self._write(position)
            fsync.fsync_file(self._file)

    def _write(self, position: LogPosition) -> None:
        parts = _POSITION.pack(*position[:3]), _START.pack(position.start)
        os.pwrite(self._file, b"".join(part + blake3(part).digest(_CHECK_BYTES) for part in parts), 0)

    def close(self) -> None:
        """Close the file. Idempotent."""
        if self._file >= 0:
            os.close(self._file)
            self._file = -1


def read_end_marker(path: Path) -> LogPosition:
    """Return the position in the end marker at `path`, or a zero position if it is missing, empty or damaged."""
    try:
        return _decode(read_or_empty(path, _BYTES)) or LogPosition(0, 0, False)
    except OSError:
        return LogPosition(0, 0, False)


def _decode(data: bytes) -> LogPosition | None:
    fields, start = _checked(data[:_POSITION_BYTES]), _checked(data[_POSITION_BYTES:])
    if fields is None:
        return None
    entry, term, voted = _POSITION.unpack(fields)
    return LogPosition(entry, term, bool(voted), *(_START.unpack(start) if start is not None else ()))


def _checked(data: bytes) -> bytes | None:
    """Return `data` without its trailing checksum, or None if the checksum does not match."""
    part = data[:-_CHECK_BYTES]
    return part if part and blake3(part).digest(_CHECK_BYTES) == data[-_CHECK_BYTES:] else None
