"""The files that a node's old catalogs list and the cluster lacks, as they come back one by one.

The list itself is computed from the catalogs after each start. `Progress` is saved, and has what cannot be computed
again: a file stays counted while the node with its chunks is off, and stays settled after it was purged.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

import msgspec
from blake3 import blake3

from dfs_core.catalog.apply_rollback import VERSIONS_SKIPPED_MIN
from dfs_core.catalog.given_up import files_only_in, vault_of, versions_only_in
from dfs_core.catalog.query import CatalogReader
from dfs_core.errors import DfsError, StoreError
from dfs_core.model.history.file_version import Version
from dfs_core.replication.files.reader import FileReader
from dfs_core.server.databases.db_repair import CATALOG_NAME

_PAGE = 1000

Marks = dict[bytes, int]  # by `_mark` of a key, the newest of its versions to which a fact applies


class Progress(msgspec.Struct):
    """What has become of the lost files."""

    catalogs: list[str] = []  # those that still list one, by relative path
    counted: Marks = {}  # all chunks were on reachable nodes
    gone: Marks = {}  # shown as lost for good
    named: Marks = {}  # were shown so, and are not again; they are counted if a member that was off has their chunks
    settled: Marks = {}  # stored again, or given up with `recovery lift`
    lifts: int = 0  # how many of them this node has carried out
    left_out: Marks = {}  # a restore has named them, so they raise no alarm, but are missing until `recovery lift`

    def lift(self) -> None:
        _raise_marks(self.settled, self.counted)
        _raise_marks(self.named, self.gone)
        self.counted = {}
        self.gone = {}
        self.left_out = {}


class LostFile(NamedTuple):
    """The version `number` of `key` in the old `catalog`. It is current there, unless that is a vault's snapshot."""

    catalog: str
    key: str
    number: int

    def is_in(self, marks: Mapping[bytes, int]) -> bool:
        return self.number <= marks.get(_mark(self.key), 0)

    def add_to(self, marks: Marks) -> None:
        _raise_marks(marks, {_mark(self.key): self.number})


def _mark(key: str) -> bytes:
    return blake3(key.encode()).digest(8)


def _raise_marks(marks: Marks, others: Mapping[bytes, int]) -> None:
    marks.update({mark: number for mark, number in others.items() if number > marks.get(mark, 0)})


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
        self._data_dir, self._reader, self.progress = data_dir, reader, progress
        self.files: list[LostFile] = []
        self._read_until = 0  # the newest version of the cluster that was compared with `files`

    def add(self, name: str, old_catalogs: Sequence[str]) -> None:
        """Add the files of the catalog `name`, one of `old_catalogs`. Raises StoreError if it cannot be read."""
        path = self._data_dir / name
        added = []
        newest = self._reader.catalog.last_version()  # the numbers of a rival restore may be higher
        for each in versions_only_in(path, self._data_dir / CATALOG_NAME):
            added.append(LostFile(name, each.key, each.number))
            if each.is_stored_again:
                added[-1].add_to(self.progress.settled)
        if vault_of(path):
            added += self._earlier_versions(name, added, newest)
        self.files += added
        self._read_until = min([newest, *(each.number - 1 for each in self.files)])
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
        gaps, found = self._reader.catalog.version_gaps(), []
        with closing(CatalogReader(self._data_dir / name)) as catalog:
            for file in files:
                for row in takewhile(lambda row: not row.removed, catalog.history(file.key, _PAGE, file.number)):
                    if row.number > newest or any(gap.first <= row.number <= gap.last for gap in gaps):
                        found.append(LostFile(name, file.key, row.number))
        return found

    def _drop_removed(self, name: str, later: str) -> None:
        """Drop the files of a vault's snapshot that were removed or purged before the catalog `later` was given up."""
        files = [each for each in self.files if each.catalog == name]
        if not files or not vault_of(self._data_dir / name):
            return
        never_had = files_only_in(self._data_dir / name, self._data_dir / later)
        with closing(CatalogReader(self._data_dir / later)) as catalog:
            removed = {each for each in files if each.key not in never_had and catalog.current(each.key) is None}
        self.files = [each for each in self.files if each not in removed]

    def _mark_named_by_restore(self, files: Iterable[LostFile]) -> None:
        """Mark the incomplete versions that a restore has dropped from its snapshot, since it has named them itself."""
        lost = self._reader.catalog.version_gaps()
        ranges = [each for each in lost if each.last - each.first < VERSIONS_SKIPPED_MIN // 2]  # no recovery's gap
        for file in files:
            is_left_out = any(each.first <= file.number <= each.last for each in ranges)
            if is_left_out and not file.is_in(self.progress.named):
                file.add_to(self.progress.named)
                file.add_to(self.progress.left_out)

    def drop_settled(self, elsewhere: Iterable[Marks]) -> None:
        """Drop the files that were stored again, or that are settled here or `elsewhere`."""
        by_key: dict[str, list[LostFile]] = {}
        for file in self.files:
            by_key.setdefault(file.key, []).append(file)
        while by_key and (page := self._reader.catalog.stored_after(self._read_until, _PAGE)):
            self._settle((file, new) for new in page for file in by_key.get(new.key, ()))
            self._read_until = page[-1].number
        for marks in (self.progress.settled, *elsewhere):
            self.files = [each for each in self.files if not each.is_in(marks)]
        left = {_mark(each.key) for each in self.files}
        for marks in (self.progress.counted, self.progress.gone, self.progress.left_out):
            for mark in marks.keys() - left:
                del marks[mark]

    def drop_named(self) -> None:
        """Drop the files that were given up and are not counted. Another old catalog may still bring them back."""
        self.files = [file for file in self.files if not self._is_given_up(file)]

    def _is_given_up(self, file: LostFile) -> bool:
        if file.is_in(self.progress.counted) or file.is_in(self.progress.left_out):
            return False
        return file.is_in(self.progress.named)

    def _settle(self, pairs: Iterable[tuple[LostFile, Version]]) -> None:
        stored: dict[LostFile, list[Version]] = {}
        for file, new in pairs:
            stored.setdefault(file, []).append(new)
        for file, _, old in self._versions(list(stored)):
            if any(has_same_content(self._reader, old, new) for new in stored[file]):
                file.add_to(self.progress.settled)

    def _versions(self, files: Sequence[LostFile]) -> Iterator[tuple[LostFile, CatalogReader, Version]]:
        """Yield each of `files` with its open catalog and its version, unless that catalog cannot be read any more."""
        for name in sorted({each.catalog for each in files}):
            with suppress(StoreError), closing(CatalogReader(self._data_dir / name)) as catalog:
                for file in files:
                    if file.catalog == name and (version := catalog.version(file.key, file.number)):
                        yield file, catalog, version

    def uncounted(self) -> list[LostFile]:
        return [each for each in self.files if not each.is_in(self.progress.counted)]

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
        counted = (each for each in self.files if each.is_in(self.progress.counted))
        newest = {each.key: each.catalog for each in sorted(counted, key=lambda each: each.number)}
        found: dict[str, list[str]] = {}
        for key, catalog in sorted(newest.items()):
            found.setdefault(catalog, []).append(key)
        return found

    def uncounted_keys(self, marks: Marks) -> list[str]:
        """Return the keys of the files in `marks` that have no counted version."""
        marked = {file.key for file in self.files if file.is_in(marks)}
        counted = {file.key for file in self.files if file.is_in(self.progress.counted)}
        return sorted(marked - counted)
