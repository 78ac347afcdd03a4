"""Find the versions that `dfs-core free` may delete, and measure the space that this frees."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from dfs_core.encoding.space_messages import Freeable, FreeableFound, HeldOn
from dfs_core.model.file_history import moved_copies
from dfs_core.model.ids import is_hidden
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.s3_expiry_exemptions import BucketVersions

DELETED, UNFINISHED, COPIES, REMOVED, VERSIONS = "deleted", "unfinished", "copies", "removed", "versions"
KINDS = (DELETED, UNFINISHED, COPIES, REMOVED, VERSIONS)  # the least valuable first
ABANDONED_AFTER_MS = 3_600_000  # a multipart upload without a new part for this long counts as abandoned
PAGE_ROWS = 1024  # versions per catalog query
PARTS_MAX = 1_000_000


class OldVersions(NamedTuple):
    """Deletable versions of one file: its noncurrent versions, or the history of a removed file."""

    kind: str
    keys: Mapping[int, str]  # by version number
    versions: int  # how many they are without the rows that only record a rename


class Reclaimable:
    """Finds the data that can be deleted to free space. All methods do blocking I/O."""

    def __init__(self, context: FullContext, reader: FileReader) -> None:
        self._context, self._catalog, self._reader = context, context.catalog, reader

    def abandoned_parts(self) -> list[str]:
        """Return the keys of the parts of abandoned multipart uploads."""
        cluster = self._catalog.cluster()
        assert cluster is not None, "the leader has applied the first entry"
        return self._catalog.stale_multipart_parts(cluster.log_ms - ABANDONED_AFTER_MS, PARTS_MAX)

    def estimate(self, surplus: int) -> FreeableFound:
        """Estimate how much space each kind of deletion would free.

        Does blocking I/O, and reads the manifests of all old versions.
        """
        catalog, cluster = self._catalog, self._catalog.cluster()
        assert cluster is not None, "the leader has applied the first entry"
        counts = catalog.counts()
        average = counts.chunk_bytes // max(1, counts.chunks)
        parts = self.abandoned_parts()
        of_parts = ((part, version.number) for part in parts if (version := catalog.current(part)) is not None)
        kinds = [
            Freeable(DELETED, counts.unreferenced, counts.unreferenced_bytes),
            Freeable(UNFINISHED, len(parts), self._exclusive_bytes(of_parts)),
            Freeable(COPIES, surplus, surplus * average // max(1, cluster.copies)),
        ]
        all_old = [*self.old_versions()]
        for kind in (REMOVED, VERSIONS):
            old = [each for each in all_old if each.kind == kind]
            numbers = ((key, number) for each in old for number, key in each.keys.items())
            count = len(old) if kind == REMOVED else sum(each.versions for each in old)
            kinds.append(Freeable(kind, count, self._exclusive_bytes(numbers)))
        held = [
            HeldOn(str(node), report.held)
            for node, report in sorted(self._context.reports.items())
            if report.held and self._context.members.member(node) is not None
        ]
        return FreeableFound(kinds, held)

    def _exclusive_bytes(self, versions: Iterator[tuple[str, int]]) -> int:
        """Return the total size of the chunks that only `versions` reference."""
        counted: dict[bytes, list[int]] = {}
        for key, number in versions:
            version = self._catalog.version(key, number)
            if version is None or version.removed:
                continue
            for address, size in self._catalog.chunks_of(version.version_id):
                counted.setdefault(address, [0, size])[0] += 1
        references = self._catalog.references(counted)
        return sum(size for address, (count, size) in counted.items() if references[address] == count)

    def old_versions(self) -> Iterator[OldVersions]:
        locked, buckets, after = self._catalog.locked(), BucketVersions(self._reader), ""
        while True:
            histories, after = self._catalog.histories(after, PAGE_ROWS)
            for file in histories:
                if is_hidden(file[0].key):
                    continue
                newest = file[0].rows[-1]
                numbers = {row.number for each in file for row in each.rows if row != newest or newest.removed}
                if keys := buckets.without_kept(file, numbers, locked):
                    renames = {*moved_copies(file), *(each.move.number for each in file if each.move)}
                    yield OldVersions(REMOVED if newest.removed else VERSIONS, keys, len(keys.keys() - renames))
            if not after:
                return
