"""Keep packed the files of a comparison that probably need no action, with their entries in the sync base.

*Matching* files have the same size on both sides, but the sync base does not show them as unchanged. These are all
files in the first sync of a stored folder, after a copy to another disk, or with `--checksum`. Nearly all of them turn
out to match, and stay packed until the pass records them (see `plan.decision`).

*Kept* files are only at the destination of a one-way sync that removes nothing (see `plan.batches`).
"""

from __future__ import annotations

import os
import stat
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any, cast

import msgspec

from dfs_core.client.local_files.found_files import Found, PackedStat
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.sync.comparison_policy import Direction, FolderPolicy
from dfs_core.sync.content_comparison import Compared
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.observe import new_files
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

# The key, the path and `PackedStat` of the local file, the stored version, and the `SyncBaseEntry`.
_Row = tuple[str, tuple[bytes, bytes] | None, KeyEntry | None, tuple[Any, ...] | None]
_DECODER = msgspec.msgpack.Decoder(list[_Row])


class PackedPairs:
    """Files with their entries in the sync base, in batches and in the order of their keys. Unpacking them blocks."""

    def __init__(self) -> None:
        self._batches = deque[bytes]()
        self._last: list[Compared] = []  # the batch that is not full yet

    def __len__(self) -> int:
        return len(self._batches) * new_files.BATCH_FILES + len(self._last)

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

    def take(self, is_wanted: Callable[[Pair, SyncBaseEntry | None], bool]) -> list[Compared]:
        """Remove and return the files for which `is_wanted` holds. It is called once for each file, in order."""
        taken, others = list[Compared](), PackedPairs()
        while files := self.next_batch():
            for pair, base in files:
                if is_wanted(pair, base):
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


def is_kept(pair: Pair, base: SyncBaseEntry | None, policy: FolderPolicy) -> bool:
    """Return whether only the destination has this regular file, and it stays there and needs no closer comparison."""
    key, found, entry = pair
    if policy.removes or not new_files.has_plain_name(key):
        return False
    if base is not None and not (base.is_complete and base.hash):
        return False
    if policy.direction is Direction.UP and found is None and entry is not None:
        return not stat.S_ISLNK(entry.mode) and (base is None or base.version == entry.version)
    if policy.direction is Direction.DOWN and entry is None and found is not None:
        is_unchanged = base is None or base.probably_unchanged(SyncBaseEntry.of(key, 0, found.facts))
        return stat.S_ISREG(found.facts.st_mode) and is_unchanged
    return False


def _packed(files: Iterable[Compared]) -> bytes:
    rows = []
    for (key, found, entry), base in files:
        local = None if found is None else (os.fsencode(found.path), bytes(cast("PackedStat", found.facts)))
        rows.append((key, local, entry, None if base is None else tuple(base)))
    return zlib.compress(msgspec.msgpack.encode(rows), level=1)


def _unpacked(batch: bytes) -> list[Compared]:
    files: list[Compared] = []
    for key, local, entry, base in _DECODER.decode(zlib.decompress(batch)):
        found = None
        if local is not None:
            path, facts = local
            found = Found(os.fsdecode(path), key, cast("os.stat_result", PackedStat(facts)))
        files.append((Pair(key, found, entry), None if base is None else SyncBaseEntry._make(base)))
    return files
