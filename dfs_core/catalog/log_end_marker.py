"""A note of how far the log goes, in a small file beside it.

SQLite cannot tell when the end of its write-ahead log is missing, or when an older copy of the file was put back. The
log would then lack entries and votes that this node has confirmed. The note is written after each change of the log,
but not synced, because it is useful even if a power cut makes it older than the log. Only a log that becomes shorter
needs a synced note first: an older one would look like lost entries.

    entry 8 | term 8 | voted 1 | check 8 | start 8 | check 8

Releases up to 0.7.0 know the first four only, and leave the others as they are.
"""

from __future__ import annotations

import contextlib
import logging
import os
import struct
from pathlib import Path
from typing import NamedTuple

from blake3 import blake3

from dfs_core.disk import fsync
from dfs_core.disk.errors import content_of, our_errors
from dfs_core.disk.safe_open import open_file

_log = logging.getLogger(__name__)

_NOTE, _START = struct.Struct(">QQB"), struct.Struct(">Q")
_CHECK_BYTES = 8
_NOTE_BYTES = _NOTE.size + _CHECK_BYTES
_BYTES = _NOTE_BYTES + _START.size + _CHECK_BYTES


class LogPosition(NamedTuple):
    """The newest entry, the newest term, whether the node has voted in it, and the last start of the node."""

    entry: int
    term: int
    voted: bool
    start: int = 0  # 0: unknown

    def lacks(self, other: LogPosition) -> bool:
        """Whether a log that reaches this far has lost something of one that reached `other`."""
        return self.entry < other.entry or (self.term, self.voted) < (other.term, other.voted)


class LogEnd:
    """The open note. All methods block; one caller at a time."""

    def __init__(self, path: Path) -> None:
        """Open or create the file. StoreError."""
        self._path = path
        with our_errors(path):
            self._file = open_file(path, os.O_RDWR | os.O_CREAT)

    def read(self) -> LogPosition | None:
        """The last note; None if there is none, or it is damaged."""
        try:
            return _read(os.pread(self._file, _BYTES, 0))
        except OSError as error:  # a bad sector: the next note is written over it
            _log.warning("%s cannot be read (%s) and counts as damaged", self._path, error.strerror)
            return None

    def write(self, reached: LogPosition) -> None:
        """Replace the note. An error is ignored, since the log itself has been written."""
        with contextlib.suppress(OSError):
            self._write(reached)

    def write_synced(self, reached: LogPosition) -> None:
        """Replace the note durably. StoreError."""
        with our_errors(self._path):
            self._write(reached)
            fsync.sync_file(self._file)

    def _write(self, reached: LogPosition) -> None:
        parts = _NOTE.pack(*reached[:3]), _START.pack(reached.start)
        os.pwrite(self._file, b"".join(part + blake3(part).digest(_CHECK_BYTES) for part in parts), 0)

    def close(self) -> None:
        """Close the file. Idempotent."""
        if self._file >= 0:
            os.close(self._file)
            self._file = -1


def read_note(path: Path) -> LogPosition:
    """The note in a file that need not exist; zeros if it says nothing."""
    try:
        return _read(content_of(path, _BYTES)) or LogPosition(0, 0, False)
    except OSError:
        return LogPosition(0, 0, False)


def _read(data: bytes) -> LogPosition | None:
    note, start = _checked(data[:_NOTE_BYTES]), _checked(data[_NOTE_BYTES:])
    if note is None:
        return None
    entry, term, voted = _NOTE.unpack(note)
    return LogPosition(entry, term, bool(voted), *(_START.unpack(start) if start is not None else ()))


def _checked(data: bytes) -> bytes | None:
    """The part before the check, if that is right."""
    part = data[:-_CHECK_BYTES]
    return part if part and blake3(part).digest(_CHECK_BYTES) == data[-_CHECK_BYTES:] else None
