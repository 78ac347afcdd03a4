"""The versions that only S3 clients, lifecycle rules and `rm --purge` delete: those of buckets with versioning."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from dfs_core.errors import IntegrityError
from dfs_core.model.default_retention import DefaultLock, default_lock
from dfs_core.model.ids import FOLDER_PART, spellings
from dfs_core.model.s3_versioning import CREATED, Spans, spans_of, visible
from dfs_core.model.version import Version
from dfs_core.model.version_retention import Aged
from dfs_core.replication.files.reader import FileReader

_ENTRIES_AT_ONCE = 16
_ALL: Spans = ((0, 2**63),)


class BucketVersions:
    """Reads the entry of each bucket once, so it is made anew for each pass over the keys. Blocks."""

    def __init__(self, reader: FileReader) -> None:
        self._reader = reader
        self._known: dict[str, tuple[Spans, int]] = {}

    def kept(self, key: str, rows: Sequence[Aged]) -> set[int]:
        """Those of a key's versions that S3 shows, if its bucket has versioning.

        Of the bucket's own entry, also the version that says so. If the entry is damaged, all versions.
        """
        bucket, _, rest = key.partition("/")
        if not rest:
            return set()
        if bucket not in self._known:
            self._known[bucket] = self._look(bucket)
        spans, entry = self._known[bucket]
        found = visible(spans, [(row.number, row.removed) for row in reversed(rows)]) if spans else set()
        return found | {entry} if rest == FOLDER_PART else found

    def default_lock(self, bucket: str) -> DefaultLock | None:
        """How the bucket locks new versions. IntegrityError: its entry is damaged."""
        attributes, number = self._entry(bucket)
        if attributes is None:
            raise IntegrityError(f"version {number}, which says how {bucket!r} locks new files, is damaged")
        return default_lock(attributes)

    def _look(self, bucket: str) -> tuple[Spans, int]:
        """Which versions of the bucket have ids, and the version of its entry that says so. If this is damaged, all."""
        attributes, number = self._entry(bucket)
        return _ALL if attributes is None else spans_of(attributes, number), number

    def _entry(self, bucket: str) -> tuple[Mapping[str, str] | None, int]:
        """What the bucket's entry says, and the number of its version. Other folders have none, or say nothing.

        None: it is damaged.
        """
        for key in spellings(f"{bucket}/{FOLDER_PART}"):
            for version in self._history(key):
                if version.removed:
                    break
                try:
                    attributes = dict(self._reader.head_of(version).attributes)
                except IntegrityError:
                    return None, version.number
                if CREATED in attributes:  # otherwise the shell has changed the folder's permissions since
                    return attributes, version.number
        return {}, 0

    def _history(self, key: str) -> Iterator[Version]:
        """Newest first."""
        before = 0
        while versions := self._reader.catalog.history(key, _ENTRIES_AT_ONCE, before, heads=True):
            yield from versions
            before = versions[-1].number
