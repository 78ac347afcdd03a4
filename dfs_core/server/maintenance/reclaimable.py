"""Find the versions that `dfs-core free` may delete, and the chunks that no current file uses."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from dfs_core.model.history.file_history import FileHistory, moved_copies
from dfs_core.model.ids import PARTITION_COUNT, is_hidden, partition_of, split_addresses, to_nfc
from dfs_core.model.space.folder_history import FolderSums, common_folder, is_inside, listed_folder
from dfs_core.model.space.space_account import ORPHAN, REMOVED, SNAPSHOTS, UNFINISHED, VERSIONS, ChunkUse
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
    kept: Mapping[int, str]  # the same for those that a lock, an S3 bucket or another folder keeps
    key: str  # the file's last name


@dataclass
class NoncurrentChunks:
    """The chunks in the partitions before `end` that no current file uses."""

    end: int = PARTITION_COUNT
    uses: dict[bytes, ChunkUse] = field(default_factory=dict)
    counts: Counter[str] = field(default_factory=Counter)  # deletable parts, files and versions of the whole catalog
    inline_bytes: Counter[str] = field(default_factory=Counter)  # their content that is in the catalog, by kind
    inline_folders: FolderSums = field(default_factory=FolderSums)  # the same by folder
    moved_in: int = 0  # as in `FreeableFound`


class Reclaimable:
    """Finds the data that can be deleted to free space. All methods do blocking I/O."""

    def __init__(
        self,
        reader: FileReader,
        interrupted: Collection[bytes] = (),
        progress: Callable[[str], object] = str,
        *,
        folder: str = "",
    ) -> None:
        """`interrupted` has the version ids of the uploads that have manifest pages, but that no node is running.

        With `folder`, a version may be deleted only if both its own key and its file's last name are in that folder.
        Any other version is a part of another folder's past, or of the history of a file there.
        """
        self._catalog = reader.catalog
        self._reader = reader
        self._interrupted = frozenset(interrupted)
        self._progress = progress
        self.folder = to_nfc(folder)

    def abandoned_parts(self) -> list[str]:
        """Return the keys of the parts of abandoned multipart uploads."""
        cluster = self._catalog.cluster()
        if cluster is None:
            return []
        return self._catalog.stale_multipart_parts(cluster.log_ms - ABANDONED_AFTER_MS, PARTS_MAX)

    def old_versions(self, as_of: int = -1) -> Iterator[list[OldVersions]]:
        """Yield the noncurrent versions of each file that has any, in pages.

        Files that changed after version `as_of` are left out, unless that is -1.
        """
        buckets = BucketVersions(self._reader)
        after = ""
        while True:
            files, after = self._catalog.old_histories(after, PAGE_FILES)
            locked = self._catalog.locked(row.number for file in files for stretch in file for row in stretch.rows)
            page = []
            for file in files:
                last_stretch = file[0]  # a stretch has the rows under one of the file's names
                has_changed = as_of >= 0 and last_stretch.rows[-1].number > as_of
                if not is_hidden(last_stretch.key) and not has_changed:
                    page.append(self._old_versions_of(file, locked, buckets))
            yield page
            if not after:
                return

    def _old_versions_of(self, file: FileHistory, locked: Collection[int], buckets: BucketVersions) -> OldVersions:
        last_stretch = file[0]
        newest = last_stretch.rows[-1]
        old = {row.number: stretch.key for stretch in file for row in stretch.rows if row != newest or newest.removed}
        deletable = self._deletable(file, old, locked, buckets)
        rename_numbers = {*moved_copies(file), *(stretch.move.number for stretch in file if stretch.move)}
        return OldVersions(
            kind=REMOVED if newest.removed else VERSIONS,
            keys=deletable,
            versions=len(deletable.keys() - rename_numbers),
            kept={number: key for number, key in old.items() if number not in deletable},
            key=last_stretch.key,
        )

    def _deletable(
        self, file: FileHistory, old: Mapping[int, str], locked: Collection[int], buckets: BucketVersions
    ) -> Mapping[int, str]:
        """Return those of the `old` rows of `file` that may be deleted. Both have each row's key by its number."""
        if not is_inside(file[0].key, self.folder):
            return {}
        spared = {
            row.number
            for stretch in file
            for row in stretch.rows
            if row.number in locked or not is_inside(stretch.key, self.folder)
        }
        return buckets.without_kept(file, old, spared)

    def noncurrent_chunks(self, first: int) -> NoncurrentChunks:
        """Return the chunks that no current file uses, for as many partitions from `first` on as fit in memory.

        Reads the manifests of all old versions, but none of a current file: a chunk is in a current file if it has more
        references than were found here.
        """
        chunks = NoncurrentChunks()
        references: Counter[bytes] = Counter()
        for addresses, use in self._manifests(chunks):
            for address in addresses:
                if not first <= partition_of(address) < chunks.end:
                    continue
                chunks.uses[address] = chunks.uses.get(address, use).shared_with(use)
                references[address] += 1
                if len(references) > CHUNKS_MAX and chunks.end > first + 1:
                    _halve_partitions(first, chunks, references)
        for address, count in self._catalog.references(references).items():
            if count > references[address]:
                del chunks.uses[address]
        return chunks

    def _manifests(self, totals: NoncurrentChunks) -> Iterator[tuple[Iterable[bytes], ChunkUse]]:
        """Yield the chunks and the use of each manifest that is not that of a current file.

        Fills in the counts and inline sizes of `totals` on the way.
        """
        catalog = self._catalog
        abandoned = set(self.abandoned_parts())
        totals.counts[UNFINISHED] = len(abandoned)
        uses = {snapshot.snapshot_id: ChunkUse(SNAPSHOTS) for snapshot in catalog.snapshots()}
        for upload in catalog.uploads():
            uses[upload.version_id] = ORPHAN if upload.version_id in self._interrupted else ChunkUse(UNFINISHED)
        for part in catalog.multipart_parts():
            uses[part.version_id] = ChunkUse(UNFINISHED, UNFINISHED if part.key in abandoned else "")
        for version_id, use in uses.items():
            yield (address for address, _ in catalog.chunks_of(version_id)), use
        file_count = 0
        for page in self.old_versions():
            version_uses: dict[tuple[str, int], ChunkUse] = {}
            for old in page:
                self._count(old, totals)
                version_uses |= self._uses(old)
            for version, inline_bytes, addresses in catalog.contents_of(version_uses):
                use = version_uses[version]
                if use.kind:  # it may be deleted
                    totals.inline_bytes[use.kind] += inline_bytes
                    totals.inline_folders.add(use.folder, use.kind, inline_bytes)
                yield split_addresses(addresses), use
            file_count += len(page)
            self._progress(f"counted the old versions of {file_count:,} files")

    def _count(self, old: OldVersions, totals: NoncurrentChunks) -> None:
        """Add one file to `totals`. A removed file counts once, however many versions it has."""
        if old.kind == REMOVED:
            totals.counts[REMOVED] += 1 if old.keys else 0
        else:
            totals.counts[VERSIONS] += old.versions
        if is_inside(old.key, self.folder) and any(not is_inside(key, self.folder) for key in old.kept.values()):
            totals.moved_in += 1

    def _uses(self, old: OldVersions) -> dict[tuple[str, int], ChunkUse]:
        """Return the use of the chunks of each version in `old`, by its key and number."""
        uses = {(key, number): ChunkUse(old.kind) for number, key in old.kept.items()}
        last_folder = listed_folder(old.key, self.folder)
        for number, key in old.keys.items():
            folder = last_folder
            if key != old.key:  # only freeing a folder that contains both names deletes this version
                folder = common_folder(last_folder, listed_folder(key, self.folder))
            uses[key, number] = ChunkUse(category=old.kind, kind=old.kind, folder=sys.intern(folder))
        return uses


def _halve_partitions(first: int, chunks: NoncurrentChunks, references: Counter[bytes]) -> None:
    """Forget the upper half of the partitions from `first` to `chunks.end`, which a later call will cover."""
    chunks.end = (first + chunks.end) // 2
    dropped = [address for address in references if partition_of(address) >= chunks.end]
    for address in dropped:
        del references[address]
        del chunks.uses[address]
