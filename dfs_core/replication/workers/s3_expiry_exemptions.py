"""Determine which versions are exempt from expiry because they belong to an S3 bucket with versioning.

Only S3 clients, lifecycle rules and `rm --purge` delete such versions.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import cached_property

from dfs_core.model.history.file_history import FileHistory
from dfs_core.model.history.version_retention import VersionAge
from dfs_core.model.ids import FOLDER_PART
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.files.stored_buckets import StoredBuckets


class BucketVersions:
    """Its methods do blocking I/O. It caches the buckets' settings, so create a new instance for each pass."""

    def __init__(self, reader: FileReader) -> None:
        self._buckets = StoredBuckets(reader)
        self._versioned: set[str] = set()

    def settings_version(self, bucket: str) -> int:
        """Return the number of the version that holds the settings of `bucket`, or 0 for a plain folder."""
        return self._buckets.settings(bucket).entry

    def versioned(self) -> dict[str, int]:
        """Return the `settings_version` of each bucket whose versioning was applied so far."""
        return {bucket: self.settings_version(bucket) for bucket in self._versioned}

    def without_kept(self, file: FileHistory, numbers: Collection[int], locked: Collection[int]) -> dict[int, str]:
        """Return those of the version `numbers` of `file` that may expire, each mapped to its key.

        A version is kept if it is in `locked` or is visible through S3. So is a tombstone that is newer than a kept
        version of its key, because the removed file would otherwise reappear. The file's newest row is then kept too:
        without it, the versions under a shared name would no longer belong to a file that was moved to a private one.
        """
        found: dict[int, str] = {}
        keeps_version = False
        for key, rows, *_ in file:
            if any(row.number in numbers for row in rows):
                kept = {row.number for row in rows if row.number in locked} | self._kept(key, rows)
                keeps_version |= any(row.number in kept and not row.removed for row in rows)
                oldest = next((row.number for row in rows if row.number in kept), rows[-1].number)
                kept |= {row.number for row in rows if row.removed and row.number > oldest}
                found |= {row.number: key for row in rows if row.number in numbers and row.number not in kept}
        if keeps_version:
            found.pop(file[0].rows[-1].number, None)
        return found

    def keeps_any(self, key: str, rows: Sequence[VersionAge]) -> bool:
        """Return whether one of these `rows` of `key` is exempt from expiry."""
        return not self._kept(key, rows).isdisjoint(row.number for row in rows)

    def _kept(self, key: str, rows: Sequence[VersionAge]) -> set[int]:
        """Return the numbers of those `rows` of `key` that S3 shows, in its bucket or in one that had that name.

        If `key` is the bucket's own folder entry, this includes the version that holds the bucket's settings.
        """
        bucket, _, rest = key.partition("/")
        if not rest:
            return set()
        found = {self._buckets.settings(bucket).entry} if rest == FOLDER_PART else set()
        for name in {bucket, *self._later_names.get(bucket, ())}:
            if spans := self._buckets.settings(name).spans:
                self._versioned.add(name)
                history = self._buckets.history(f"{name}/{rest}")
                found |= history.shown(spans, key, ((row.number, row.removed) for row in rows))
        return found

    @cached_property
    def _later_names(self) -> dict[str, list[str]]:
        """The present names of renamed buckets, by each former name."""
        found: dict[str, list[str]] = {}
        for name in self._buckets.names():
            for former in self._buckets.settings(name).former_names:
                found.setdefault(former.name, []).append(name)
        return found
