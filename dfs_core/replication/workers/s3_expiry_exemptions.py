"""Determine which versions are exempt from expiry because they belong to an S3 bucket with versioning.

Only S3 clients, lifecycle rules and `rm --purge` delete such versions.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from dfs_core.errors import IntegrityError
from dfs_core.model.default_retention import DefaultLock, default_lock
from dfs_core.model.file_history import FileHistory
from dfs_core.model.file_version import Version
from dfs_core.model.ids import FOLDER_PART, normal_forms
from dfs_core.model.s3_versioning import CREATED, Spans, spans_of, visible
from dfs_core.replication.files.reader import FileReader

_HISTORY_PAGE = 16
_ALL: Spans = ((0, 2**63),)


class BucketVersions:
    """Looks up the versioning and default retention of S3 buckets. Its methods do blocking I/O.

    It caches each bucket's versioning state, so create a new instance for each pass over the keys.
    """

    def __init__(self, reader: FileReader) -> None:
        self._reader = reader
        self._known: dict[str, tuple[Spans, int]] = {}

    def without_kept(self, file: FileHistory, numbers: Collection[int], locked: Collection[int]) -> dict[int, str]:
        """Return those of the version `numbers` of `file` that may expire, each mapped to its key.

        A version is kept if it is in `locked` or is visible through S3. So is a tombstone that is newer than a kept
        version of its key, because the removed file would otherwise reappear.
        """
        found: dict[int, str] = {}
        for key, rows, *_ in file:
            if any(row.number in numbers for row in rows):
                kept = {row.number for row in rows if row.number in locked} | self._kept(key)
                oldest = next((row.number for row in rows if row.number in kept), rows[-1].number)
                kept |= {row.number for row in rows if row.removed and row.number > oldest}
                found |= {row.number: key for row in rows if row.number in numbers and row.number not in kept}
        return found

    def _kept(self, key: str) -> set[int]:
        """Return the numbers of the versions of `key` that must not expire, because S3 versioning makes them visible.

        If `key` is the bucket's own folder entry, this includes the version that holds the bucket's configuration. If
        the configuration is damaged, all versions are kept.
        """
        bucket, _, rest = key.partition("/")
        if not rest:
            return set()
        if bucket not in self._known:
            self._known[bucket] = self._read_spans(bucket)
        spans, entry = self._known[bucket]
        rows = self._reader.catalog.history(key, -1) if spans else ()
        found = visible(spans, [(row.number, row.removed) for row in rows])
        return found | {entry} if rest == FOLDER_PART else found

    def has_versioning(self, bucket: str) -> bool:
        """Return whether S3 shows older versions in `bucket`."""
        return bool(self._read_spans(bucket)[0])

    def default_lock(self, bucket: str) -> DefaultLock | None:
        """Return the default Object Lock retention for new versions in `bucket`, or None if it has none.

        Raises IntegrityError if the bucket's entry is damaged.
        """
        attributes, number = self._entry(bucket)
        if attributes is None:
            raise IntegrityError(f"the Object Lock settings of bucket {bucket!r} are damaged (file version {number})")
        return default_lock(attributes)

    def _read_spans(self, bucket: str) -> tuple[Spans, int]:
        """Return the ranges of version numbers during which `bucket` had versioning enabled.

        Also returns the number of the version that holds the bucket's configuration. If the configuration is damaged,
        one range covers all versions.
        """
        attributes, number = self._entry(bucket)
        return _ALL if attributes is None else spans_of(attributes, number), number

    def _entry(self, bucket: str) -> tuple[Mapping[str, str] | None, int]:
        """Return the configuration of `bucket`, and the version number of the hidden file that stores it.

        The configuration is None if that file is damaged, and empty if `bucket` is a plain folder not created by S3.
        """
        for key in normal_forms(f"{bucket}/{FOLDER_PART}"):
            for version in self._history(key):
                if version.removed:
                    break
                try:
                    attributes = dict(self._reader.head_of(version).attributes)
                except IntegrityError:
                    return None, version.number
                if CREATED in attributes:  # newer versions without it only changed the folder's permissions
                    return attributes, version.number
        return {}, 0

    def _history(self, key: str) -> Iterator[Version]:
        """Yield the versions of `key`, newest first."""
        before = 0
        while versions := self._reader.catalog.history(key, _HISTORY_PAGE, before, heads=True):
            yield from versions
            before = versions[-1].number
