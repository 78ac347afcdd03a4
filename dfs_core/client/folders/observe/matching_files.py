"""Keep packed the files that both sides have with the same size, but that the sync base does not show as unchanged.

These are all files in the first sync of a stored folder, after a copy to another disk, or with `--checksum`. Nearly all
of them turn out to match. They then need no action, and stay packed until the pass records them (see `plan.decision`).
"""

from __future__ import annotations

import os
import stat
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any, cast

import msgspec

from dfs_core.client.folders.content_comparison import Compared
from dfs_core.client.folders.merge_join import Pair
from dfs_core.client.folders.observe import new_files
from dfs_core.client.folders.state.sync_base_rows import SyncBaseEntry
from dfs_core.client.local_files.found_files import Found, PackedStat
from dfs_core.encoding.control_messages import KeyEntry

_Row = tuple[bytes, bytes, KeyEntry, tuple[Any, ...] | None]  # path, `PackedStat`, stored version, `SyncBaseEntry`
_DECODER = msgspec.msgpack.Decoder(list[_Row])


class MatchingFiles:
    """Files that both sides have under the same key, with their entries in the sync base. Unpacking them blocks."""

    def __init__(self) -> None:
        self._batches = deque[bytes]()
        self._last: list[Compared] = []  # the batch that is not full yet

    def __bool__(self) -> bool:
        return bool(self._batches or self._last)

    def __iter__(self) -> Iterator[Pair]:
        for batch in self._batches:
            yield from (pair for pair, _ in _unpacked(batch))
        yield from (pair for pair, _ in self._last)

    def add(self, pair: Pair, base: SyncBaseEntry | None) -> None:
        """The `facts` of the local file must be a `PackedStat`."""
        self._last.append((pair, base))
        if len(self._last) >= new_files.BATCH_FILES:
            self._batches.append(_packed(self._last))
            self._last = []

    def next_batch(self) -> list[Compared]:
        """Remove and return the first batch, or [] if no file is left."""
        if self._batches:
            return _unpacked(self._batches.popleft())
        files, self._last = self._last, []
        return files

    def take_if_few(self) -> list[Compared]:
        """Remove and return all files if they do not fill a batch."""
        return [] if self._batches else self.next_batch()

    def take(self, is_wanted: Callable[[str], bool]) -> list[Compared]:
        """Remove and return the files for whose keys `is_wanted` holds."""
        taken, others = list[Compared](), MatchingFiles()
        while files := self.next_batch():
            for pair, base in files:
                if is_wanted(pair.key):
                    taken.append((pair, base))
                else:
                    others.add(pair, base)
        self._batches, self._last = others._batches, others._last
        return taken


def may_match(pair: Pair) -> bool:
    """Return whether both sides have a regular file of the same size, whose name has no meaning to a sync."""
    key, found, entry = pair
    if found is None or entry is None or found.facts.st_size != entry.size:
        return False
    return stat.S_ISREG(found.facts.st_mode) and not stat.S_ISLNK(entry.mode) and new_files.has_plain_name(key)


def _packed(files: Iterable[Compared]) -> bytes:
    rows = []
    for (_, found, entry), base in files:
        assert found is not None
        facts = bytes(cast("PackedStat", found.facts))
        rows.append((os.fsencode(found.path), facts, entry, None if base is None else tuple(base)))
    return zlib.compress(msgspec.msgpack.encode(rows), level=1)


def _unpacked(batch: bytes) -> list[Compared]:
    files: list[Compared] = []
    for path, facts, entry, base in _DECODER.decode(zlib.decompress(batch)):
        found = Found(os.fsdecode(path), entry.key, cast("os.stat_result", PackedStat(facts)))
        files.append((Pair(entry.key, found, entry), None if base is None else SyncBaseEntry._make(base)))
    return files
