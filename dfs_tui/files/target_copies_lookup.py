"""The target number of copies of each file: the cluster's setting, unless the file or a folder above overrides it."""

from __future__ import annotations

import sys
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping
from itertools import pairwise

import msgspec

from dfs_tui.files.key_index import KeyEntryTable
from dfs_tui.files.key_row import KeyRow


class TargetCopiesLookup(msgspec.Struct, frozen=True):
    """The target number of copies for any key or folder.

    `usual` is the cluster-wide setting. `chosen` maps folders and keys (without a trailing slash) to their overrides.
    The override nearest to a key applies. `inline_max` limits the target of files that are stored in the catalog.
    """

    usual: int = 3
    chosen: Mapping[str, int] = {}
    inline_max: int = sys.maxsize

    def source(self, path: str) -> str:
        """Return the key or folder whose override applies to `path`, or "" if the cluster-wide setting applies."""
        path = path.rstrip("/") if self.chosen else ""
        while path and path not in self.chosen:
            path = path.rpartition("/")[0]
        return path

    def of(self, path: str) -> int:
        """Return the target number of copies of a key or folder."""
        return self.chosen.get(self.source(path), self.usual)

    def of_file(self, entry: KeyRow) -> int:
        """Return the target number of copies of a stored file."""
        return self.of(entry.key) if entry.chunks else min(self.of(entry.key), self.inline_max)

    def weakest(self, entries: KeyEntryTable, part: range, target: int) -> tuple[int, int]:
        """Return the actual and the target number of copies of the most under-replicated key in one of the `parts`."""
        copies = entries.aggregate(min, "copies", part)
        if not self.inline_max <= copies < target:
            return copies, target
        chunked = entries.count_by_copies(part, skip_inline=True)
        return (min(chunked), target) if chunked else (copies, self.inline_max)

    def lacking(self, entries: KeyEntryTable, part: range, target: int) -> dict[int, int]:
        """Count the keys in one of the `parts` that have too few copies, or uncounted ones, by their copies."""
        enough = min(target, self.inline_max)
        found = {copies: keys for copies, keys in entries.count_by_copies(part).items() if copies < enough}
        chunked = entries.count_by_copies(part, skip_inline=True) if enough < target else {}
        return found | {copies: keys for copies, keys in chunked.items() if enough <= copies < target}

    def reason(self, path: str) -> str:
        """Return a short phrase for the user that explains where the target number of copies of `path` comes from."""
        source = self.source(path)
        return "cluster setting" if not source else "set here" if source == path.rstrip("/") else f"from {source}/"

    def borders(self, entries: KeyEntryTable) -> list[int]:
        """Return the sorted positions in `entries` at which the target number of copies may change."""
        found = set[int]()
        for path in self.chosen:
            below, at = entries.below(f"{path}/"), entries.position(path)
            found |= {below.start, below.stop, at, at + (path in entries)}
        return sorted(found)

    def parts(self, entries: KeyEntryTable, keys: range, borders: list[int]) -> Iterator[tuple[range, int]]:
        """Split the range of positions `keys` into runs whose keys have the same target number of copies.

        Yields each run with its target. `borders` is the result of the `borders` method for the same `entries`.
        """
        inside = borders[bisect_right(borders, keys.start) : bisect_left(borders, keys.stop)]
        for start, end in pairwise((keys.start, *inside, keys.stop)):
            if start < end:
                yield range(start, end), self.of(entries.name(start))
