"""Read the settings of S3 buckets, and the histories of their keys, from the catalog.

A version stays under the key with which it was stored, so the history of a key in a renamed bucket continues under the
bucket's former names. The newest of those versions has a *stand-in* under the present name: a copy, or a second
tombstone. Listings and downloads use the stand-in, and S3's list of versions shows the original.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from dfs_core.errors import IntegrityError
from dfs_core.limits import LIST_PAGE_MAX
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import FOLDER_PART, normal_forms
from dfs_core.model.s3.bucket_settings import FormerName, former_names, settings_in
from dfs_core.model.s3.s3_versioning import CREATED, STANDS_FOR, Spans, spans_of
from dfs_core.replication.files.reader import FileReader

_HISTORY_PAGE = 16
_ALL: Spans = ((0, 2**63),)


class StoredSettings(NamedTuple):
    """A bucket's settings, and the version of its folder entry that holds them. `entry` is 0 for a plain folder."""

    attributes: Mapping[str, str] = {}
    entry: int = 0
    is_damaged: bool = False

    @property
    def spans(self) -> Spans:
        """The ranges of version numbers with versioning enabled. If the settings are damaged, that is all of them."""
        return _ALL if self.is_damaged else spans_of(self.attributes, self.entry)

    @property
    def former_names(self) -> list[FormerName]:
        """The earlier names under which the bucket has versions."""
        return [each for each in former_names(self.attributes) if each.until] if self.attributes else []

    def was_renamed_from(self, name: str) -> bool:
        return [each.name for each in former_names(self.attributes)[-1:]] == [name]


@dataclass
class KeyHistory:
    """The rows of one key of a bucket under all names of the bucket, newest first and without the stand-ins."""

    rows: list[Version] = field(default_factory=list)
    stand_ins: dict[int, list[Version]] = field(default_factory=dict)  # by the number of the original, oldest first
    has_own_rows: bool = False  # under the present name

    def with_stand_ins(self, number: int) -> list[Version]:
        """Return the version that has the number `number`, or whose stand-in has it, followed by its stand-ins."""
        groups = ([row, *self.stand_ins.get(row.number, ())] for row in self.rows)
        return next((group for group in groups if any(row.number == number for row in group)), [])


class StoredBuckets:
    """Its methods do blocking I/O. It caches the settings, so create a new instance for each request or pass."""

    def __init__(self, reader: FileReader) -> None:
        self._reader, self._catalog = reader, reader.catalog
        self._known: dict[str, StoredSettings] = {}

    def settings(self, bucket: str) -> StoredSettings:
        if bucket not in self._known:
            found = (self.settings_before(key, 0) for key in normal_forms(f"{bucket}/{FOLDER_PART}"))
            self._known[bucket] = next((each for each in found if each.entry), StoredSettings())
        return self._known[bucket]

    def settings_before(self, entry: str, before: int) -> StoredSettings:
        """Return the settings that the folder entry `entry` had before the version number `before` (0 for now)."""
        while versions := self._catalog.history(entry, _HISTORY_PAGE, before, heads=True):
            for version in versions:
                if version.removed:
                    return StoredSettings()
                try:
                    attributes = dict(self._reader.head_of(version).attributes)
                except IntegrityError:
                    return StoredSettings({}, version.number, is_damaged=True)
                if CREATED in attributes:
                    return StoredSettings(settings_in(attributes), version.number)
            before = versions[-1].number
        return StoredSettings()

    def names(self) -> Iterator[str]:
        """Yield the names of all top-level folders."""
        after = ""
        while page := self._catalog.list_with_delimiter("", after, LIST_PAGE_MAX):
            yield from (each[:-1] for each in page if isinstance(each, str))
            after = page[-1] if isinstance(page[-1], str) else page[-1].key

    def history(self, key: str, *, heads: bool = False) -> KeyHistory:
        bucket, _, rest = key.partition("/")
        found, after = KeyHistory(), 0
        for name, until in (*self.settings(bucket).former_names, (bucket, 0)):
            stored = self._catalog.history(f"{name}/{rest}", -1, until and until + 1, heads=heads)
            rows = [row for row in stored if row.number > after]
            found.has_own_rows = bool(rows)
            if rows and found.rows and self._stands_for(rows[-1], found.rows[0]):
                found.stand_ins.setdefault(found.rows[0].number, []).append(rows.pop())
            found.rows, after = rows + found.rows, until
        return found

    def _stands_for(self, row: Version, original: Version) -> bool:
        if row.removed or original.removed:
            return row.removed and original.removed
        if (whole := self._catalog.version(row.key, row.number)) is not None:
            with suppress(IntegrityError):
                return (STANDS_FOR, str(original.number)) in self._reader.head_of(whole).attributes
        return False
