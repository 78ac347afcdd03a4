"""Read the settings of S3 buckets, and the histories of their keys, from the catalog.

A version stays under the key with which it was stored, so the history of a key in a renamed bucket continues under the
bucket's former names. The newest of those versions has a *stand-in* under the present name: a copy, or a second
tombstone. Listings and downloads use the stand-in, and S3's list of versions shows the original.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from dfs_core.errors import IntegrityError
from dfs_core.limits import LIST_PAGE_MAX
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import FOLDER_PART, normal_forms
from dfs_core.model.s3.bucket_settings import FormerName, former_names, settings_in
from dfs_core.model.s3.s3_versioning import CREATED, STANDS_FOR, Spans, has_id, run_start, spans_of, visible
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


class _Era(NamedTuple):
    """The rows of `key` between the numbers `after` and `before` (0 for no end), when its bucket had that name."""

    key: str
    after: int
    before: int

    def includes(self, number: int) -> bool:
        return self.after < number and not 0 < self.before <= number


class KeyHistory:
    """The rows of one key of a bucket under all names of the bucket. Its methods do blocking I/O.

    It reads only the rows that are asked for, since S3 keeps any number of versions.
    """

    def __init__(self, reader: FileReader, eras: Sequence[_Era]) -> None:
        self._reader, self._catalog, self._eras = reader, reader.catalog, eras
        self.newest: Version | None = None  # of the rows that are no stand-ins
        self.has_own_rows = False  # under the present name
        self._stand_ins: list[tuple[Version, Version]] = []  # each after its original, oldest first
        for era in eras:
            rows = self._read(era, 1, 0, heads=False)
            self.has_own_rows = bool(rows)
            first: Version | None = self._catalog.version_after(era.key, era.after) if rows and self.newest else None
            if first and self.newest and self._stands_for(first, self.newest):
                self._stand_ins.append((self.newest, first))
                rows = [row for row in rows if row.number != first.number]
            self.newest = rows[0] if rows else self.newest

    def rows(self, limit: int, before: int = 0, *, heads: bool = False) -> list[Version]:
        """Return up to `limit` rows below the number `before` (0 for all), newest first and without the stand-ins."""
        stand_ins = {stand_in.number for _, stand_in in self._stand_ins}
        found: list[Version] = []
        for era in reversed(self._eras):
            if len(found) < limit:  # an era has at most one stand-in, which is its oldest row
                rows = self._read(era, limit - len(found), before, heads=heads)
                found += (row for row in rows if row.number not in stand_ins)
        return found

    def with_stand_ins(self, number: int) -> list[Version]:
        """Return the version that has the number `number`, or whose stand-in has it, followed by its stand-ins."""
        number = self._original(number)
        rows = (self._catalog.version(era.key, number) for era in self._eras if era.includes(number))
        return [*filter(None, rows), *(row for original, row in self._stand_ins if original.number == number)]

    def shown(self, spans: Spans, key: str, rows: Iterable[tuple[int, bool]]) -> set[int]:
        """Return those of the `rows` of `key` that S3 shows, with the stand-ins of such rows.

        A row is its number and whether it is a tombstone. `key` may be that under a former name of the bucket.
        """
        eras = [era for era in self._eras if era.key == key]
        own = {number: removed for number, removed in rows if any(era.includes(number) for era in eras)}
        null = [self.newest] if self.newest else []
        while null and has_id(spans, null[0].number):
            null = self.rows(1, run_start(spans, null[0].number))
        originals = [(self._original(number), removed) for number, removed in own.items()]
        numbers = visible(spans, [*((row.number, row.removed) for row in null), *originals])
        return {number for number in own if self._original(number) in numbers}

    def _original(self, number: int) -> int:
        return next((original.number for original, row in self._stand_ins if row.number == number), number)

    def _read(self, era: _Era, limit: int, before: int, *, heads: bool) -> list[Version]:
        end = min(filter(None, (before, era.before)), default=0)
        return [row for row in self._catalog.history(era.key, limit, end, heads=heads) if row.number > era.after]

    def _stands_for(self, row: Version, original: Version) -> bool:
        if row.removed or original.removed:
            return row.removed and original.removed
        with suppress(IntegrityError):
            return (STANDS_FOR, str(original.number)) in self._reader.head_of(row).attributes
        return False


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

    def history(self, key: str) -> KeyHistory:
        bucket, _, rest = key.partition("/")
        eras, after = [], 0
        for name, until in (*self.settings(bucket).former_names, (bucket, 0)):
            eras.append(_Era(f"{name}/{rest}", after, until and until + 1))
            after = until
        return KeyHistory(self._reader, eras)
