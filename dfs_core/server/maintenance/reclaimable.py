"""Find the versions that `dfs-core free` may delete, and the chunks that no current file uses."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from dfs_core.model.file_history import moved_copies
from dfs_core.model.ids import PARTITION_COUNT, is_hidden, partition_of, split_addresses
from dfs_core.model.space_account import ORPHAN, REMOVED, SNAPSHOTS, UNFINISHED, VERSIONS, ChunkUse
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.workers.s3_expiry_exemptions import BucketVersions

ABANDONED_AFTER_MS = 3_600_000  # a multipart upload without a new part for this long counts as abandoned
PAGE_FILES = 1024  # per catalog query
PARTS_MAX = 1_000_000
CHUNKS_MAX = 200_000  # in memory at a time: about 40 MB


class OldVersions(NamedTuple):
    """The noncurrent versions of one file, or the history of a removed file."""

    kind: str
    keys: Mapping[int, str]  # of the versions that may be deleted, by version number
    versions: int  # how many these are without the rows that only record a rename
    kept: Mapping[int, str]  # the same for those that a lock or an S3 bucket keeps


@dataclass
class NoncurrentChunks:
    """The chunks in the partitions before `end` that no current file uses."""

    end: int = PARTITION_COUNT
    uses: dict[bytes, ChunkUse] = field(default_factory=dict)
    counts: Counter[str] = field(default_factory=Counter)  # deletable parts, files and versions of the whole catalog
    inline_bytes: Counter[str] = field(default_factory=Counter)  # their content that is in the catalog, by kind


class Reclaimable:
    """Finds the data that can be deleted to free space. All methods do blocking I/O."""

    def __init__(
        self, reader: FileReader, interrupted: Collection[bytes] = (), progress: Callable[[str], object] = str
    ) -> None:
        """`interrupted` has the version ids of the uploads that have manifest pages, but that no node is running."""
        self._catalog, self._reader, self._interrupted = reader.catalog, reader, frozenset(interrupted)
        self._progress = progress

    def abandoned_parts(self) -> list[str]:
        """Return the keys of the parts of abandoned multipart uploads."""
        cluster = self._catalog.cluster()
        return self._catalog.stale_multipart_parts(cluster.log_ms - ABANDONED_AFTER_MS, PARTS_MAX) if cluster else []

    def old_versions(self, as_of: int = -1) -> Iterator[list[OldVersions]]:
        """Yield the noncurrent versions of each file that has any, in pages.

        Files that changed after version `as_of` are left out.
        """
        buckets, after = BucketVersions(self._reader), ""
        while True:
            histories, after = self._catalog.old_histories(after, PAGE_FILES)
            locked = self._catalog.locked(row.number for file in histories for each in file for row in each.rows)
            page = []
            for file in histories:
                newest = file[0].rows[-1]
                if is_hidden(file[0].key) or 0 <= as_of < newest.number:
                    continue
                old = {row.number: each.key for each in file for row in each.rows if row != newest or newest.removed}
                keys = buckets.without_kept(file, old, locked)
                renames = {*moved_copies(file), *(each.move.number for each in file if each.move)}
                kept = {number: key for number, key in old.items() if number not in keys}
                page.append(
                    OldVersions(REMOVED if newest.removed else VERSIONS, keys, len(keys.keys() - renames), kept)
                )
            yield page
            if not after:
                return

    def noncurrent_chunks(self, first: int) -> NoncurrentChunks:
        """Return the chunks that no current file uses, for as many partitions from `first` on as fit in memory.

        Reads the manifests of all old versions, but none of a current file: a chunk is in a current file if it has more
        references than were found here.
        """
        found, references = NoncurrentChunks(), Counter[bytes]()
        for addresses, use in self._manifests(found.counts, found.inline_bytes):
            for address in addresses:
                if first <= partition_of(address) < found.end:
                    found.uses[address] = found.uses.get(address, use).shared_with(use)
                    references[address] += 1
                    if len(references) > CHUNKS_MAX and found.end > first + 1:
                        found.end = (first + found.end) // 2
                        for dropped in [each for each in references if partition_of(each) >= found.end]:
                            del references[dropped], found.uses[dropped]
        for address, count in self._catalog.references(references).items():
            if count > references[address]:
                del found.uses[address]
        return found

    def _manifests(
        self, counts: Counter[str], inline_bytes: Counter[str]
    ) -> Iterator[tuple[Iterable[bytes], ChunkUse]]:
        """Yield the chunks and the use of each manifest that is not that of a current file.

        Adds the number of deletable parts, removed files and old versions to `counts`, and the size of those that
        are stored in the catalog to `inline_bytes`.
        """
        catalog, abandoned = self._catalog, set(self.abandoned_parts())
        counts[UNFINISHED] = len(abandoned)
        uses = {each.snapshot_id: ChunkUse(SNAPSHOTS) for each in catalog.snapshots()}
        for upload in catalog.uploads():
            uses[upload.version_id] = ORPHAN if upload.version_id in self._interrupted else ChunkUse(UNFINISHED)
        for part in catalog.multipart_parts():
            uses[part.version_id] = ChunkUse(UNFINISHED, UNFINISHED if part.key in abandoned else "")
        for version_id, use in uses.items():
            yield (address for address, _ in catalog.chunks_of(version_id)), use
        files = 0
        for page in self.old_versions():
            versions: dict[tuple[str, int], ChunkUse] = {}
            for old in page:
                counts[old.kind] += bool(old.keys) if old.kind == REMOVED else old.versions
                for keys, use in ((old.keys, ChunkUse(old.kind, old.kind)), (old.kept, ChunkUse(old.kind))):
                    versions |= {(key, number): use for number, key in keys.items()}
            for version, inline, addresses in catalog.contents_of(versions):
                if versions[version].kind:
                    inline_bytes[versions[version].kind] += inline
                yield split_addresses(addresses), versions[version]
            files += len(page)
            self._progress(f"counted the old versions of {files:,} files")
