"""The file `expected.sums`, in which a full node saves its expected summaries.

The file is a series of frames, each `length 4 | check 8 | msgpack`. The first frame has all partitions, and each later
one those that have changed. Every prefix of the frames thus describes one earlier state of the catalog. Appending needs
no fsync: after a power cut, the frames are used up to the first one that is torn, or that is ahead of the catalog.

The file is a cache, which may be deleted. It is not a table of the catalog, because older releases reject a snapshot
with an unknown table, and would not maintain it.
"""

from __future__ import annotations

import logging
import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
from blake3 import blake3

from dfs_core.catalog.reference_changes import CatalogPosition
from dfs_core.disk.damage_tolerant_open import read_small
from dfs_core.limits import MIB
from dfs_core.store.durable_io import Disk

_log = logging.getLogger(__name__)

EXPECTED_NAME = "expected.sums"
APPENDED_BYTES_MIN = MIB  # the file is rewritten when the later frames exceed both this and the first frame
_FILE_BYTES_MAX = 128 * MIB
_CHECK_BYTES = 8
_HEADER = struct.Struct(f">I{_CHECK_BYTES}s")


class SavedSummaries(msgspec.Struct, array_like=True):
    """Packed summaries by partition, for one packing and one state of the catalog. Those in `missing` are unknown."""

    packing: str  # see `SummaryCodec`
    copies_setting: int
    position: CatalogPosition
    packed: dict[int, bytes | None]
    missing: list[int]


class SummaryFile:
    """Reads and writes `expected.sums`. Methods do blocking I/O, must not be called concurrently, and never fail."""

    def __init__(self, path: Path) -> None:
        self._path, self._disk = path, Disk()
        self._room = 0  # bytes that may still be appended

    @property
    def needs_all(self) -> bool:
        """Whether the next `write` replaces the file, and so must be given all partitions."""
        return self._room <= 0

    def start_over(self) -> None:
        """Make the next `write` replace the file."""
        self._room = 0

    def read(self, packing: str, index: int) -> SavedSummaries | None:
        """Return the newest state that is not after the log entry `index`, or None if `packing` has none."""
        found = None
        for frame in self._frames():
            if frame.packing != packing or frame.position.index > index:
                break
            if found is not None:
                found.packed.update(frame.packed)
                for partition in frame.missing:
                    found.packed.pop(partition, None)
                frame.missing = [*{*found.missing, *frame.missing}.difference(frame.packed)]
                frame.packed = found.packed
            found = frame
        return found

    def _frames(self) -> Iterator[SavedSummaries]:
        with suppress(OSError, msgspec.DecodeError, struct.error):
            data, at = memoryview(read_small(self._path, _FILE_BYTES_MAX)), 0
            while True:
                length, check = _HEADER.unpack_from(data, at)
                body, at = data[at + _HEADER.size : at + _HEADER.size + length], at + _HEADER.size + length
                if blake3(body).digest(_CHECK_BYTES) != check:
                    return
                yield msgspec.msgpack.decode(body, type=SavedSummaries)

    def write(self, summaries: SavedSummaries) -> None:
        """Append a frame, or replace the file with it if `needs_all` is set."""
        body = msgspec.msgpack.encode(summaries)
        frame = _HEADER.pack(len(body), blake3(body).digest(_CHECK_BYTES)) + body
        try:
            if self.needs_all:
                self._replace(frame)
            else:
                self._append(frame)
        except OSError as error:
            _log.debug("cannot write %s: %s", self._path, error)
            self.start_over()

    def _replace(self, frame: bytes) -> None:
        temporary = f"{self._path}.new"
        with suppress(FileNotFoundError):
            self._disk.unlink(temporary)
        self._disk.write_new(temporary, frame)
        self._disk.rename(temporary, str(self._path))
        self._room = max(APPENDED_BYTES_MIN, len(frame))

    def _append(self, frame: bytes) -> None:
        file = self._disk.reopen(str(self._path))
        try:
            self._disk.write_at(file, frame, os.fstat(file).st_size)
        finally:
            os.close(file)
        self._room -= len(frame)
