"""The saved summary of each directory of chunk files, so that a start need not examine millions of files.

`chunks.sums` has one slot for each partition, which is overwritten in place:

    check 8 | digest 16 | chunks 4 | bytes 8 | slack 8 | mtime 8 | ctime 8 | size of the directory 4

A slot counts only if its check is right and the partition's directory still has the recorded times. The file system
changes these times together with the directory's entries, so it keeps the journal of changed partitions for us. A slot
that a power cut has torn or left outdated, a disk that was emptied, swapped or rolled back, and changes by other
programs or older releases therefore all have one effect: the affected partitions are listed again. This is also why a
slot needs no fsync. It is erased before each change, because two changes may fall into one tick of the file system's
clock.

The file is only a cache. It may be deleted, and errors in writing it are ignored.
"""

from __future__ import annotations

import os
import stat
import struct
import threading
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from blake3 import blake3

from dfs_core.disk.io_error_classification import read_or_empty
from dfs_core.model.ids import DIGEST_BYTES, EMPTY_SUM, PARTITION_COUNT, Address, PartitionSum, sum_of
from dfs_core.store.base import Count, Summaries, is_possible_size
from dfs_core.store.durable_io import Disk

SUMS_NAME = "chunks.sums"
STEP_ENTRIES = 256  # directories and files that one call examines, unless a single partition has more
SAMPLE_FILES = 256  # so many files are examined after each start, to test the saved summaries
FLUSH_EVERY = 64  # slots; bounds the number of partitions that are listed after a power cut
RELAXED_NS = 60 * 10**9  # with relaxed durability, the content of a file is on the disk after this time
STAT_BLOCK_BYTES = 512  # the unit of `st_blocks`
_CHECK_BYTES = 8
_FIELDS = struct.Struct(">16sIQQqqI")
_SLOT_BYTES = _CHECK_BYTES + _FIELDS.size


class FileSize(NamedTuple):
    """The size of a chunk file, and the unused part of its last block."""

    size_bytes: int
    slack_bytes: int = 0


class DirectoryState(NamedTuple):
    """The attributes of a directory that change with its entries."""

    mtime_ns: int = 0
    ctime_ns: int = 0  # no program can set it, so a copy never has that of the original
    size_bytes: int = 0


_ABSENT = DirectoryState()


def directory_state(path: str) -> DirectoryState | None:
    """Return the state of the directory `path`, which may be absent. Returns None if it cannot be examined."""
    try:
        info = Path(path).stat()
    except FileNotFoundError:
        return _ABSENT
    except OSError:
        return None
    return DirectoryState(info.st_mtime_ns, info.st_ctime_ns, info.st_blocks * STAT_BLOCK_BYTES)


class _PartitionSummary(NamedTuple):
    """The chunk files of one partition. The figures are estimates unless the directory has the state `state`."""

    sum: PartitionSum = EMPTY_SUM
    stored_bytes: int = 0
    slack_bytes: int = 0
    state: DirectoryState | None = _ABSENT
    has_bad_size: bool = False

    @property
    def totals(self) -> tuple[int, int, int]:
        return self.sum.chunks, self.stored_bytes, self.slack_bytes + (self.state or _ABSENT).size_bytes


_EMPTY = _PartitionSummary()


class PartitionSummaries:
    """The checksum, number and size of the chunk files in each partition of one `chunks/`.

    All methods do blocking I/O and may be called from many threads concurrently. `count`, `slack_bytes` and `vanished`
    never block. They are estimates until `summarize` has visited all partitions.
    """

    def __init__(
        self, data_dir: str, list_files: Callable[[int], Sequence[tuple[Address, FileSize]]], *, durable: bool
    ) -> None:
        """`list_files(partition)` lists a partition from the disk, and may raise OSError."""
        self._chunks, self._list_files, self._durable = f"{data_dir}/chunks", list_files, durable
        self._file = _SlotFile(f"{data_dir}/{SUMS_NAME}")
        self._lock = threading.Lock()  # never held during I/O; guards the attributes below
        self._partition_locks: defaultdict[int, threading.RLock] = defaultdict(threading.RLock)
        self._summaries: dict[int, _PartitionSummary] = {}
        self._inherited: set[int] = set()  # partitions that have not been listed since the start
        self._unsaved: dict[int, int] = {}  # with relaxed durability: the ctime of changed partitions, oldest first
        self._sample_left = SAMPLE_FILES
        self.count, self.slack_bytes = Count(0, 0), 0
        self.vanished = 0  # chunks that listings have missed while the store was open; the owner may reset it

    def open(self, partitions: Collection[int], count: Count | None) -> None:
        """Load the saved summaries of `partitions`, whose directories exist. May raise OSError.

        `count` is the total at the last shutdown, if it is known. A small store is examined immediately.
        """
        saved = self._file.read(partitions)
        for partition, summary in saved.items():
            self._set(partition, summary)
        self._estimate([partition for partition in partitions if partition not in saved], count)
        self._inherited = set(partitions)
        if len(partitions) <= STEP_ENTRIES // 2:
            self.summarize(range(PARTITION_COUNT), partitions)

    def _estimate(self, partitions: Sequence[int], count: Count | None) -> None:
        """Divide among `partitions` the part of `count` that is not accounted for, or else assume average sizes."""
        known = max(1, len(self._summaries))
        chunks, size_bytes = (
            (max(0, total - seen) for total, seen in zip(count, self.count, strict=True))
            if count is not None
            else (seen * len(partitions) // known for seen in self.count)
        )
        for left, partition in zip(range(len(partitions), 0, -1), partitions, strict=True):
            share = _PartitionSummary(PartitionSum(0, chunks // left), size_bytes // left, state=None)
            chunks, size_bytes = chunks - share.sum.chunks, size_bytes - share.stored_bytes
            self._set(partition, share)

    # -- changes

    @contextmanager
    def changing(self, partition: int) -> Iterator[None]:
        """Wrap a change to the directory of `partition`, which the block must report with `add` or `remove`.

        The change must be durable at the end of the block, unless durability is relaxed. If the block raises, the
        partition is listed again when it is next summarized.
        """
        with self._locked(partition):
            before = self._summaries.get(partition, _EMPTY).state
            is_exact = before is not None and before == self._state_of(partition)
            self._file.erase(partition)
            state = None
            try:
                yield
                state = self._state_of(partition) if is_exact else None
            finally:
                self._set(partition, self._summaries.get(partition, _EMPTY)._replace(state=state))
            now_ns = (state or _ABSENT).ctime_ns
            if not self._durable:
                with self._lock:
                    self._unsaved.pop(partition, None)
                    self._unsaved[partition] = now_ns
            self._save(partition)
        self._save_settled(now_ns)

    def add(self, address: Address, size: FileSize) -> None:
        """Record a new file. Call it within `changing`."""
        self._change(address, size, 1)

    def remove(self, address: Address, size: FileSize) -> None:
        """Record that a file is gone. Call it within `changing`."""
        self._change(address, size, -1)

    def _change(self, address: Address, size: FileSize, sign: int) -> None:
        before = self._summaries.get(address.partition, _EMPTY)
        changed = before.sum.plus(address.digest) if sign > 0 else before.sum.minus(address.digest)
        after = before._replace(
            sum=changed,
            stored_bytes=max(0, before.stored_bytes + sign * size.size_bytes),
            slack_bytes=max(0, before.slack_bytes + sign * size.slack_bytes),
        )
        self._set(address.partition, after if changed.chunks > 0 else _PartitionSummary(state=before.state))

    def _set(self, partition: int, summary: _PartitionSummary) -> None:
        with self._lock:
            before = self._summaries.get(partition, _EMPTY)
            self._summaries[partition] = summary
            chunks, size_bytes, slack = (new - old for new, old in zip(summary.totals, before.totals, strict=True))
            self.count = Count(self.count.chunks + chunks, self.count.stored_bytes + size_bytes)
            self.slack_bytes += slack

    def _locked(self, partition: int) -> threading.RLock:
        with self._lock:
            return self._partition_locks[partition]

    def _state_of(self, partition: int) -> DirectoryState | None:
        return directory_state(f"{self._chunks}/{partition:03x}")

    def _save(self, partition: int) -> None:
        summary = self._summaries[partition]
        if summary.state not in (None, _ABSENT) and not summary.has_bad_size and partition not in self._unsaved:
            self._file.write(partition, summary)

    def _save_settled(self, now_ns: int) -> None:
        """Save the summaries that have waited for `RELAXED_NS`. Until then, a power cut may truncate their files."""
        while True:
            with self._lock:
                partition, changed_at = next(iter(self._unsaved.items()), (0, now_ns))
                if now_ns - changed_at < RELAXED_NS:
                    return
                del self._unsaved[partition]
            with self._locked(partition):
                self._save(partition)

    # -- reading

    def summarize(self, partitions: range, existing: Collection[int], *, reread: bool = False) -> Summaries:
        """Return the checksums of the first few of `partitions`, like `ChunkStore.summarize`. May raise OSError.

        `existing` are the partitions that have a directory.
        """
        on_disk = set(existing)
        with self._lock:
            due = [each for each in partitions if each in on_disk or each in self._summaries]
        sums: dict[int, PartitionSum] = {}
        unknown, examined = set[int](), 0
        for partition in due:
            if examined >= STEP_ENTRIES:
                return Summaries(partition, sums, frozenset(unknown))
            with self._locked(partition):
                examined += 1 + self._refresh(partition, reread)
                summary = self._summaries[partition]
            if summary.has_bad_size:
                unknown.add(partition)
            elif summary.sum.chunks:
                sums[partition] = summary.sum
        return Summaries(partitions.stop, sums, frozenset(unknown))

    def _refresh(self, partition: int, reread: bool) -> int:
        """Make the summary of `partition` exact. Return the number of files that had to be examined."""
        before, state = self._summaries.get(partition), self._state_of(partition)
        is_unchanged = before is not None and state is not None and before.state == state
        is_inherited = partition in self._inherited
        if is_unchanged and not reread and not (is_inherited and self._sample_left > 0):
            return 0
        files = self._list_files(partition)
        found = _PartitionSummary(
            sum_of(address.digest for address, _ in files),
            sum(size.size_bytes for _, size in files),
            sum(size.slack_bytes for _, size in files),
            state,
            not all(is_possible_size(size.size_bytes) for _, size in files),
        )
        self._set(partition, found)
        with self._lock:
            self._inherited.discard(partition)
            self._sample_left -= is_unchanged * max(1, len(files))
            if before is not None and before.state is not None and not is_inherited:
                self.vanished += max(0, before.sum.chunks - len(files))
            if is_unchanged and is_inherited and not reread and before is not None and before[:2] != found[:2]:
                self._sample_left = 2**63  # the disk is damaged, or keeps no times, so other summaries may be wrong too
        if found.has_bad_size:
            self._file.erase(partition)
        elif found != before:
            self._save(partition)
        return len(files)


class _SlotFile:
    """The file `chunks.sums`. Only one thread at a time may change a slot. No method raises OSError."""

    def __init__(self, path: str) -> None:
        self._path, self._disk = path, Disk()
        self._is_usable, self._unflushed = True, 0

    def read(self, partitions: Collection[int]) -> dict[int, _PartitionSummary]:
        """Return the valid slots among those of `partitions`. A file that cannot be read is deleted."""
        try:
            is_file = stat.S_ISREG(os.lstat(self._path).st_mode)
            data = read_or_empty(self._path, PARTITION_COUNT * _SLOT_BYTES) if is_file else b""
        except FileNotFoundError:
            return {}
        except OSError:
            data = b""
        if not data:
            try:
                self._disk.unlink(self._path)
            except OSError:
                self._is_usable = False
        found = {}
        for partition in partitions:
            slot = data[partition * _SLOT_BYTES : (partition + 1) * _SLOT_BYTES]
            if slot[:_CHECK_BYTES] == _check(partition, slot[_CHECK_BYTES:]):
                digest, chunks, size_bytes, slack, *state = _FIELDS.unpack(slot[_CHECK_BYTES:])
                checksum = PartitionSum(int.from_bytes(digest, "big"), chunks)
                found[partition] = _PartitionSummary(checksum, size_bytes, slack, DirectoryState(*state))
        return found

    def write(self, partition: int, summary: _PartitionSummary) -> None:
        assert summary.state is not None
        digest = summary.sum.digest.to_bytes(DIGEST_BYTES, "big")
        with suppress(OSError, struct.error):  # a damaged inode may have any size
            fields = _FIELDS.pack(digest, summary.sum.chunks, summary.stored_bytes, summary.slack_bytes, *summary.state)
            self._unflushed += 1
            try:
                self._overwrite(self._disk.reopen, partition, _check(partition, fields) + fields)
            except FileNotFoundError:
                self._overwrite(self._disk.create, partition, _check(partition, fields) + fields)

    def erase(self, partition: int) -> None:
        with suppress(OSError):
            self._overwrite(self._disk.reopen, partition, bytes(_SLOT_BYTES))

    def _overwrite(self, open_file: Callable[[str], int], partition: int, slot: bytes) -> None:
        if not self._is_usable:
            return
        file = open_file(self._path)
        try:
            self._disk.write_at(file, slot, partition * _SLOT_BYTES)
            if self._unflushed >= FLUSH_EVERY:
                self._unflushed = 0
                self._disk.fsync(file)
        finally:
            os.close(file)


def _check(partition: int, fields: bytes) -> bytes:
    return blake3(partition.to_bytes(2, "big") + fields).digest(_CHECK_BYTES)
