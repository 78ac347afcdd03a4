"""Keep the new files of a comparison packed, so that a first sync needs little memory (see `plan.batches`).

A *new file* is on only one side, has no entry in the sync base, and is to be copied to the other side. Packed, it takes
about 25 bytes instead of the 2 KiB of a step with its results.
"""

from __future__ import annotations

import heapq
import os
import stat
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple, cast

import msgspec

from dfs_core.client.exclusions.excludes import is_ignore_file
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.local_files.found_files import Found, PackedStat
from dfs_core.client.local_files.sqlite_files import SIDE_FILES
from dfs_core.client.units.git.names import possible_git_folders
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.name_mapping import looks_like_substitute
from dfs_core.sync.observe.readers import disk

BATCH_FILES = 5000  # a comparison with no more new files than this has no batches

_Row = tuple[str, bytes, bytes] | KeyEntry  # the key, path and `PackedStat` of a local file, or a stored version
_DECODER = msgspec.msgpack.Decoder(list[_Row])


class PackedFiles:
    """The new files of one side, in batches and in the order of their keys. Unpacking them blocks."""

    def __init__(self) -> None:
        self._batches = deque[bytes]()
        self._last: list[Pair] = []  # the batch that is not full yet
        self._count = 0
        self.total_bytes = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Pair]:
        for batch in self._batches:
            yield from _unpacked(batch)
        yield from self._last

    def add(self, pair: Pair) -> None:
        self._last.append(pair)
        self._count += 1
        self.total_bytes += _size(pair)
        if len(self._last) >= BATCH_FILES:
            self._batches.append(_packed(self._last))
            self._last = []

    def next_batch(self) -> list[Pair]:
        """Remove and return the first batch, or [] if no file is left."""
        if self._batches:
            pairs = _unpacked(self._batches.popleft())
        else:
            pairs = self._last
            self._last = []
        self._count -= len(pairs)
        self.total_bytes -= sum(map(_size, pairs))
        return pairs

    def take(self, is_wanted: Callable[[Pair], bool]) -> list[Pair]:
        """Remove and return the files for which `is_wanted` holds. It is called once for each file, in order."""
        taken: list[Pair] = []
        others = PackedFiles()
        while pairs := self.next_batch():
            with disk.batch():
                for pair in pairs:
                    if is_wanted(pair):
                        taken.append(pair)
                    else:
                        others.add(pair)
        self._batches = others._batches
        self._last = others._last
        self._count = others._count
        self.total_bytes = others.total_bytes
        return taken


class NewFiles(NamedTuple):
    """The packed files of one comparison: those that only the disk has, and those that only the cluster has."""

    local: PackedFiles
    stored: PackedFiles

    @classmethod
    def empty(cls) -> NewFiles:
        return cls(PackedFiles(), PackedFiles())

    @property
    def file_count(self) -> int:
        return len(self.local) + len(self.stored)

    def add(self, pair: Pair) -> None:
        side = self.stored if pair.found is None else self.local
        side.add(pair)

    def keys(self) -> Iterable[str]:
        """Yield the keys of both sides, in order."""
        local_keys = (pair.key for pair in self.local)
        stored_keys = (pair.key for pair in self.stored)
        return heapq.merge(local_keys, stored_keys)

    def take(self, is_wanted: Callable[[Pair], bool] = lambda pair: True) -> list[Pair]:
        """Remove and return the files of both sides for which `is_wanted` holds, in the order of their keys."""
        taken = [*self.local.take(is_wanted), *self.stored.take(is_wanted)]
        return sorted(taken, key=lambda pair: pair.key)

    def take_if_few(self) -> list[Pair]:
        """Remove and return all files if they are too few to need batches."""
        return self.take() if self.file_count <= BATCH_FILES else []


def may_be_packed(pair: Pair, direction: Direction) -> bool:
    """Return whether `pair` is a regular file that `direction` copies, and whose name has no meaning to a sync."""
    key, found, entry = pair
    if entry is None:
        is_copied = found is not None and direction is not Direction.DOWN and stat.S_ISREG(found.facts.st_mode)
    else:
        is_copied = found is None and direction is not Direction.UP and not stat.S_ISLNK(entry.mode)
    return is_copied and has_plain_name(key)


def has_plain_name(key: str) -> bool:
    """Return whether no rule of a sync depends on the name of this file."""
    if is_folder_key(key) or is_ignore_file(key) or key.endswith(SIDE_FILES):
        return False
    return not looks_like_substitute(key) and not possible_git_folders(key)


def _size(pair: Pair) -> int:
    if pair.found is not None:
        return pair.found.facts.st_size
    return pair.entry.size if pair.entry is not None else 0


def _packed(pairs: Iterable[Pair]) -> bytes:
    rows = [_row_of(pair) for pair in pairs]
    return zlib.compress(msgspec.msgpack.encode(rows), level=1)


def _unpacked(batch: bytes) -> list[Pair]:
    return [_pair_of(row) for row in _DECODER.decode(zlib.decompress(batch))]


def _row_of(pair: Pair) -> _Row:
    """Return the form in which a new file is packed. The `facts` of a local file must be a `PackedStat`."""
    key, local_file, entry = pair
    if local_file is None:
        assert entry is not None
        return entry
    return key, os.fsencode(local_file.path), bytes(cast("PackedStat", local_file.facts))


def _pair_of(row: _Row) -> Pair:
    if isinstance(row, KeyEntry):
        return Pair(row.key, None, row)
    key, path, facts = row
    return Pair(key, Found(os.fsdecode(path), key, cast("os.stat_result", PackedStat(facts))), None)
