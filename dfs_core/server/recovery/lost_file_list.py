"""The files that a node's old catalogs list and the cluster lacks, as they come back one by one.

The list itself is computed from the catalogs after each start. `Progress` is saved, and has what cannot be computed
again: a file stays counted while the node with its chunks is off, and stays settled after it was purged.

A lost file is *counted* if it can be recovered, *gone* if it cannot, and *settled* once it needs no more attention.
With `recovery lift`, the owner gives up the files that were shown until then: counted ones become settled, and gone
ones become *named*, which means reported before. A named file is counted again if its chunks turn up.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

import msgspec
from blake3 import blake3

from dfs_core.catalog.apply_rollback import VERSIONS_SKIPPED_MIN
from dfs_core.catalog.given_up import files_only_in, vault_of, versions_only_in
from dfs_core.catalog.query import CatalogReader
from dfs_core.errors import DfsError, StoreError
from dfs_core.model.history.file_version import Version, VersionsLost
from dfs_core.replication.files.reader import FileReader
from dfs_core.server.databases.db_repair import CATALOG_NAME

_PAGE = 1000

_KEY_HASH_BYTES = 8
# A recovery skips at least VERSIONS_SKIPPED_MIN numbers. A much shorter gap has versions that a restore has left out.
_LEFT_OUT_GAP_MAX = VERSIONS_SKIPPED_MIN // 2

# A compact set of lost files. It maps the hash of a key to a version number, and includes all versions up to that one.
Marks = dict[bytes, int]


class Progress(msgspec.Struct):
    """What has become of the lost files."""

    catalogs: list[str] = []  # the old catalogs that still list a lost file, by relative path
    counted: Marks = {}  # all chunks were on reachable nodes
    gone: Marks = {}  # shown as lost for good
    # Already reported as lost, and not shown again. They are counted if a member that was off has their chunks.
    named: Marks = {}
    settled: Marks = {}  # stored again, or given up with `recovery lift`
    lifts: int = 0  # how many times this node has carried out `recovery lift`
    left_out: Marks = {}  # a restore has named them, so they raise no alarm, but are missing until `recovery lift`

    def lift(self) -> None:
        """Give up all files that are shown now."""
        _add_marks(self.settled, self.counted)
        _add_marks(self.named, self.gone)
        self.counted = {}
        self.gone = {}
        self.left_out = {}


class LostFile(NamedTuple):
    """The version `number` of `key` in the old `catalog`. It is current there, unless that is a vault's snapshot."""

    catalog: str
    key: str
    number: int

    def is_in(self, marks: Mapping[bytes, int]) -> bool:
        return self.number <= marks.get(_key_hash(self.key), 0)

    def add_to(self, marks: Marks) -> None:
        _add_marks(marks, {_key_hash(self.key): self.number})


def _key_hash(key: str) -> bytes:
    return blake3(key.encode()).digest(_KEY_HASH_BYTES)


def _add_marks(marks: Marks, others: Mapping[bytes, int]) -> None:
    for key_hash, number in others.items():
        if number > marks.get(key_hash, 0):
            marks[key_hash] = number


def _is_in_gap(number: int, gaps: Iterable[VersionsLost]) -> bool:
    return any(gap.first <= number <= gap.last for gap in gaps)


def _versions_before(catalog: CatalogReader, file: LostFile) -> Iterator[Version]:
    """Yield the earlier versions of `file`, newest first."""
    before = file.number
    while page := catalog.history(file.key, _PAGE, before=before):
        for row in page:
            if row.removed:  # older versions belong to a file that was deleted
                return
            yield row
        before = page[-1].number


def has_same_content(reader: FileReader, one: Version, other: Version) -> bool:
    """Return whether two versions have the same content. Their tokens differ if the secret was rotated in between."""
    if one.removed or other.removed or one.size != other.size:
        return False
    if one.content_token == other.content_token:
        return True
    try:
        return reader.head_of(one).content_hash == reader.head_of(other).content_hash
    except DfsError:  # the recovery has also lost the rotation whose secret encrypts it
        return one.mtime_ns == other.mtime_ns


class LostFileList:
    """The lost files of one data directory. All methods do blocking work, and must not run concurrently."""

    def __init__(self, data_dir: Path, reader: FileReader, progress: Progress) -> None:
        self._data_dir = data_dir
        self._reader = reader
        self.progress = progress
        self.files: list[LostFile] = []
        self._read_until = 0  # the newest version of the cluster that was compared with `files`

    def add(self, name: str, old_catalogs: Sequence[str]) -> None:
        """Add the files of the catalog `name`, one of `old_catalogs`. Raises StoreError if it cannot be read."""
        path = self._data_dir / name
        added = []
        newest = self._reader.catalog.last_version()  # the numbers of a rival restore may be higher
        for version in versions_only_in(path, self._data_dir / CATALOG_NAME):
            file = LostFile(name, version.key, version.number)
            added.append(file)
            if version.is_stored_again:
                file.add_to(self.progress.settled)
        if vault_of(path):
            added += self._earlier_versions(name, added, newest)
        self.files += added
        # `drop_settled` must go back to the oldest lost file, since any later version may have stored it again.
        self._read_until = min([newest, *(file.number - 1 for file in self.files)])
        for other in old_catalogs:
            if other != name:
                with suppress(StoreError):  # a deleted or damaged catalog must not hide the files of another
                    self._drop_removed(name, other)
                    self._drop_removed(other, name)
        if vault_of(path):
            self._mark_named_by_restore(added)

    def _earlier_versions(self, name: str, files: Iterable[LostFile], newest: int) -> list[LostFile]:
        """Return the earlier versions of `files` that the cluster, whose last version is `newest`, never had.

        A snapshot can reach a vault before the chunks of a file. `recovery files` then writes an earlier version.
        """
        gaps = self._reader.catalog.version_gaps()
        earlier_versions = []
        with closing(CatalogReader(self._data_dir / name)) as catalog:
            for file in files:
                for row in _versions_before(catalog, file):
                    if row.number > newest or _is_in_gap(row.number, gaps):
                        earlier_versions.append(LostFile(name, file.key, row.number))
        return earlier_versions

    def _drop_removed(self, name: str, later: str) -> None:
        """Drop the files of a vault's snapshot that were removed or purged before the catalog `later` was given up."""
        files = [file for file in self.files if file.catalog == name]
        if not files or not vault_of(self._data_dir / name):
            return
        never_had = files_only_in(self._data_dir / name, self._data_dir / later)
        with closing(CatalogReader(self._data_dir / later)) as catalog:
            removed = {file for file in files if file.key not in never_had and catalog.current(file.key) is None}
        self.files = [file for file in self.files if file not in removed]

    def _mark_named_by_restore(self, files: Iterable[LostFile]) -> None:
        """Mark the incomplete versions that a restore has dropped from its snapshot, since it has named them itself."""
        gaps = self._reader.catalog.version_gaps()
        left_out_gaps = [gap for gap in gaps if gap.last - gap.first < _LEFT_OUT_GAP_MAX]
        for file in files:
            if _is_in_gap(file.number, left_out_gaps) and not file.is_in(self.progress.named):
                file.add_to(self.progress.named)
                file.add_to(self.progress.left_out)

    def drop_settled(self, elsewhere: Iterable[Marks]) -> None:
        """Drop the files that were stored again, or that are settled here or `elsewhere`."""
        self._settle_stored_again()
        for marks in (self.progress.settled, *elsewhere):
            self.files = [file for file in self.files if not file.is_in(marks)]
        remaining_hashes = {_key_hash(file.key) for file in self.files}
        for marks in (self.progress.counted, self.progress.gone, self.progress.left_out):
            for key_hash in marks.keys() - remaining_hashes:
                del marks[key_hash]

    def _settle_stored_again(self) -> None:
        """Compare the files with the versions that the cluster has stored since the last call."""
        if not self.files:
            return
        files_by_key: dict[str, list[LostFile]] = {}
        for file in self.files:
            files_by_key.setdefault(file.key, []).append(file)
        while page := self._reader.catalog.stored_after(self._read_until, _PAGE):
            new_versions: dict[LostFile, list[Version]] = {}
            for version in page:
                for file in files_by_key.get(version.key, ()):
                    new_versions.setdefault(file, []).append(version)
            self._settle_if_equal(new_versions)
            self._read_until = page[-1].number

    def _settle_if_equal(self, new_versions: Mapping[LostFile, Sequence[Version]]) -> None:
        """Mark each file as settled whose content one of its `new_versions` has."""
        for file, _, lost_version in self._versions(list(new_versions)):
            if any(has_same_content(self._reader, lost_version, version) for version in new_versions[file]):
                file.add_to(self.progress.settled)

    def drop_named(self) -> None:
        """Drop the files that were given up and are not counted. Another old catalog may still bring them back."""
        self.files = [file for file in self.files if not self._is_given_up(file)]

    def _is_given_up(self, file: LostFile) -> bool:
        if file.is_in(self.progress.counted) or file.is_in(self.progress.left_out):
            return False
        return file.is_in(self.progress.named)

    def _versions(self, files: Sequence[LostFile]) -> Iterator[tuple[LostFile, CatalogReader, Version]]:
        """Yield each of `files` with its open catalog and its version, unless that catalog cannot be read any more."""
        for name in sorted({file.catalog for file in files}):
            with suppress(StoreError), closing(CatalogReader(self._data_dir / name)) as catalog:
                for file in files:
                    if file.catalog == name and (version := catalog.version(file.key, file.number)):
                        yield file, catalog, version

    def uncounted(self) -> list[LostFile]:
        return [file for file in self.files if not file.is_in(self.progress.counted)]

    def chunks_of(self, files: Sequence[LostFile]) -> dict[LostFile, list[bytes]]:
        """Return the addresses of the chunks of each of `files`."""
        return {
            file: [address for address, _ in catalog.chunks_of(version.version_id)]
            for file, catalog, version in self._versions(files)
        }

    def mark_gone(self) -> None:
        """Mark each file as lost for good that is not counted, unless it was shown so before."""
        self.progress.gone = {}
        for file in self.files:
            if not file.is_in(self.progress.counted) and not file.is_in(self.progress.named):
                file.add_to(self.progress.gone)

    def counted_keys(self) -> dict[str, list[str]]:
        """Return the counted files by the catalog that has their newest version."""
        counted = [file for file in self.files if file.is_in(self.progress.counted)]
        counted.sort(key=lambda file: file.number)
        catalog_by_key = {file.key: file.catalog for file in counted}  # the newest version comes last, and wins
        keys_by_catalog: dict[str, list[str]] = {}
        for key, catalog in sorted(catalog_by_key.items()):
            keys_by_catalog.setdefault(catalog, []).append(key)
        return keys_by_catalog

    def uncounted_keys(self, marks: Marks) -> list[str]:
        """Return the keys of the files in `marks` that have no counted version."""
        marked = {file.key for file in self.files if file.is_in(marks)}
        counted = {file.key for file in self.files if file.is_in(self.progress.counted)}
        return sorted(marked - counted)
