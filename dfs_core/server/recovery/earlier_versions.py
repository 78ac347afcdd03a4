"""Find an intact earlier version of each file whose chunks are not all on the vaults.

A snapshot can reach a vault before the chunks of its newest files. A recovery then uses that snapshot for everything
that is intact, including removals, and goes back only for the other files: through their history, and through older
snapshots, because versions may have expired. The result has at least the state of the newest restore point.

`model/history/fallback.py` says which versions may take a file's place. A recovery adds two rules, because it must
keep that state: a version from another folder comes back under its own name, and a removed version comes back if it
was current at the newest restore point, since a program may save by deleting a file and creating it again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, islice
from pathlib import Path, PurePosixPath

from blake3 import blake3

from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.untrusted_snapshot import has_given_up
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.seal import open_manifest_part, seal_manifest_part
from dfs_core.encoding.commands import Commit
from dfs_core.errors import DfsError
from dfs_core.limits import ASK_CHUNKS_MAX
from dfs_core.model.history.fallback import Fallback, Standing
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import VersionId, check_key
from dfs_core.server.recovery.vault_snapshots import VaultSnapshot, VaultSnapshots

_FILES_PER_STEP = 256
_WHOLE_HISTORY = 2**31  # a limit that no history reaches
_HEAD_PART = 0  # the parts of a manifest are its head and its pages, which are numbered from 1


@dataclass(frozen=True, slots=True)
class EarlierVersion:
    """A file that gets its version `number`, stored at `stored_ms`, because its version `missing` is incomplete."""

    key: str
    number: int
    stored_ms: int
    missing: int
    moved_to: str = ""  # the key of `missing`, if the file had moved to another folder


@dataclass(slots=True)
class Replacements:
    """The earlier versions that were found, and the arguments of `drop_missing_versions` that make them current."""

    earlier: list[EarlierVersion] = field(default_factory=list)
    missing: set[tuple[str, int]] = field(default_factory=set)
    copies: list[Commit] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class _Intact:
    """An intact version that was stored under `key`, and how it becomes current."""

    key: str
    number: int
    stored_ms: int
    copy: Commit | None  # unless the version becomes current when the later ones are deleted


@dataclass(slots=True)
class _Found:
    """The intact versions of a file that were found so far."""

    in_place: _Intact | None = None
    elsewhere: _Intact | None = None  # from another folder, and newer than `in_place`
    passed: tuple[int, ...] = ()  # the numbers of those that are newer than `in_place`, and stay in the history

    @property
    def newest_number(self) -> int:
        newest = self.elsewhere or self.in_place
        return newest.number if newest else 0


@dataclass(frozen=True, slots=True)
class _File:
    """A file whose current version is incomplete. Nearly all files may be such, so only a few exist at a time."""

    history: list[Version]  # newest first
    found: _Found


class EarlierVersionSearch:
    """A search for earlier versions of the files in one catalog. It changes nothing."""

    def __init__(
        self, sheet: RecoverySheet, snapshots: VaultSnapshots, catalog: Path, epoch: int, point: VaultSnapshot | None
    ) -> None:
        """`catalog` must not be in the cache of `snapshots`. `epoch` is the secret epoch of its snapshot.

        `point` is the newest restore point, if that is older than the catalog.
        """
        self._sheet = sheet
        self._snapshots = snapshots
        self._catalog = catalog
        self._epoch = epoch
        self._point_index = point.taken_at if point else 0
        self._claims: dict[str, str] = {}  # the former names that come back, each with the present key of its file

    async def incomplete_files(self, paths: Sequence[str]) -> list[str]:
        """Return the keys at or below `paths` whose current version has a missing chunk. The path "" is the root."""
        keys: set[str] = set()
        with closing(CatalogReader(self._catalog)) as reader:
            pages = _pages_below(reader, paths)
            while (page := await asyncio.to_thread(next, pages, None)) is not None:
                incomplete_ids = await self._incomplete_ids(reader, page)
                keys.update(version.key for version in page if version.version_id in incomplete_ids)
        return sorted(keys)

    async def run(self, keys: Sequence[str], older: Iterable[VaultSnapshot]) -> Replacements:
        """Search for the files `keys`, whose current versions are incomplete. `older` must be ordered newest first."""
        found: dict[str, _Found] = {}
        open_keys = await self._search(self._catalog, keys, found)
        for snapshot in older:
            if not open_keys:
                break
            with suppress(DfsError):  # the snapshot is itself incomplete
                path = await self._snapshots.catalog(snapshot)
                if not await asyncio.to_thread(has_given_up, self._catalog, path):
                    open_keys = await self._search(path, open_keys, found)
        return await asyncio.to_thread(self._replacements, keys, found)

    def _replacements(self, keys: Sequence[str], found: Mapping[str, _Found]) -> Replacements:
        replacements = Replacements()
        in_place_numbers = {each.in_place.number for each in found.values() if each.in_place}
        with closing(CatalogReader(self._catalog)) as reader:
            for key in filter(found.__contains__, keys):
                history, file = reader.file_history(key, _WHOLE_HISTORY), found[key]
                missing = history[0].number
                rows = [row for row in history if not row.removed and row.number not in file.passed]
                if earlier := file.in_place:
                    replacements.earlier.append(EarlierVersion(key, earlier.number, earlier.stored_ms, missing))
                    replacements.missing.update((row.key, row.number) for row in rows if row.number > earlier.number)
                    replacements.copies += [earlier.copy] if earlier.copy else []
                # A later file of its former name may have gone back to the same version.
                if (moved := file.elsewhere) and moved.copy and moved.number not in in_place_numbers:
                    name = moved.copy.key
                    replacements.earlier.append(EarlierVersion(name, moved.number, moved.stored_ms, missing, key))
                    later = (row for row in rows if row.key == moved.key and row.number > moved.number)
                    replacements.missing.update((row.key, row.number) for row in later)
                    replacements.copies.append(moved.copy)
        return replacements

    async def _search(self, catalog: Path, keys: Sequence[str], found: dict[str, _Found]) -> list[str]:
        """Add newer versions from `catalog` to `found`. Return the keys for which older catalogs may have more."""
        open_keys = []
        with closing(CatalogReader(self._catalog)) as own_reader, closing(CatalogReader(catalog)) as reader:
            for start in range(0, len(keys), _FILES_PER_STEP):
                batch = keys[start : start + _FILES_PER_STEP]
                files = await asyncio.to_thread(_files, own_reader, batch, found)
                rows_of_files = await asyncio.to_thread(list, map(partial(_newer_rows, reader), files))
                incomplete_ids = await self._incomplete_ids(reader, list(chain.from_iterable(rows_of_files)))
                for key, file, rows in zip(batch, files, rows_of_files, strict=True):
                    complete = {row.number for row in rows if not row.removed and row.version_id not in incomplete_ids}
                    if complete:
                        found[key] = file.found
                        with suppress(DfsError):  # a manifest is damaged or forged
                            await asyncio.to_thread(self._choose, own_reader, reader, file, rows, complete)
                    # If the newest version is unusable, an older catalog may have a version that has expired here.
                    if any(row.number > file.found.newest_number and not row.removed for row in rows):
                        open_keys.append(key)
        return open_keys

    def _choose(
        self, own_reader: CatalogReader, reader: CatalogReader, file: _File, rows: list[Version], complete: set[int]
    ) -> None:
        """Update `file.found` with those `rows`, from the catalog of `reader`, whose numbers are in `complete`."""
        current, found = file.history[0], file.found
        by_number = {row.number: row for row in rows}
        only_own = (row for row in file.history if row.number not in by_number)
        history = sorted([*rows, *only_own], key=lambda row: -row.number)
        fallback = Fallback(current.key)
        for row in history:
            standing = fallback.standing(row)
            if row.number not in complete or row.number in found.passed:
                continue
            if standing is Standing.REMOVED and self._was_current_at_point(row, history):
                standing = Fallback(current.key).standing(row)  # as if nothing had happened since
            if standing is Standing.IN_PLACE:
                found.in_place = self._plan_restore(reader, file, row)
                if found.elsewhere and found.elsewhere.number < row.number:
                    found.elsewhere = None
                return
            found.passed += (row.number,)
            if standing is Standing.ELSEWHERE and row.number > found.newest_number:
                with suppress(DfsError):  # a damaged manifest must not end the search in the file's folder
                    copy = self._copy_command(reader, row, current, self._claim_name(own_reader, row, current.key))
                    found.elsewhere = _Intact(row.key, row.number, row.stored_ms, copy)

    def _was_current_at_point(self, version: Version, history: Sequence[Version]) -> bool:
        successors = (
            row for row in history if row.number > version.number and version.key in (row.key, row.renamed_from)
        )
        return version.index <= self._point_index and all(row.index > self._point_index for row in successors)

    def _claim_name(self, own_reader: CatalogReader, version: Version, present_key: str) -> str:
        """Return the key under which `version` comes back: its own, or one beside it if that is in use again."""
        name = version.key
        while (
            own_reader.current(name)
            or own_reader.names(f"{name}/", "", 1)
            or self._claims.setdefault(name, present_key) != present_key
        ):
            path = PurePosixPath(name)
            name = check_key(str(path.with_name(f"{path.stem}.version-{version.number}{path.suffix}")))
        return name

    def _plan_restore(self, reader: CatalogReader, file: _File, earlier: Version) -> _Intact:
        """Return how the version `earlier`, from the catalog of `reader`, becomes the current version of `file`."""
        current = file.history[0]
        rows_since = [row for row in reader.history(current.key, _WHOLE_HISTORY) if row.number >= earlier.number]
        is_in_same_history = current in rows_since and earlier in rows_since and earlier in file.history
        has_tombstone = any(row.removed for row in rows_since)
        is_uncovered = is_in_same_history and not has_tombstone  # deleting the later versions is enough
        copy = None if is_uncovered else self._copy_command(reader, earlier, current, current.key)
        return _Intact(earlier.key, earlier.number, earlier.stored_ms, copy)

    def _copy_command(self, reader: CatalogReader, earlier: Version, missing: Version, key: str) -> Commit:
        """Return the command that gives `key` a new version with the content of `earlier`, in place of `missing`."""
        version_id = blake3(earlier.version_id + missing.version_id).digest(VersionId.size)
        secrets = self._sheet.secrets
        cluster = self._sheet.cluster

        def reencrypted(sealed: bytes, part: int) -> bytes:
            old_id = VersionId(earlier.version_id)
            plain = open_manifest_part(
                sealed, secrets=secrets, cluster_id=cluster, key=earlier.key, version_id=old_id, part=part
            )
            return seal_manifest_part(
                plain,
                secrets=secrets,
                epoch=self._epoch,
                cluster_id=cluster,
                key=key,
                version_id=VersionId(version_id),
                part=part,
            )

        pages = reader.pages(earlier.version_id)
        with_head = reader.version(earlier.key, earlier.number) or earlier  # a history is read without heads
        return Commit(
            id=version_id,
            version_id=version_id,
            key=key,
            size=earlier.size,
            mtime_ns=earlier.mtime_ns,
            mode=earlier.mode,
            content_token=earlier.content_token,
            head=reencrypted(with_head.head, _HEAD_PART),
            pages=[page.reencrypted(page.number, reencrypted(page.encrypted, page.number)) for page in pages],
            page_count=earlier.page_count,
            as_of=0,  # set when it is applied
            stored_by=earlier.stored_by,
            wall_ms=missing.stored_ms,
        )

    async def _incomplete_ids(self, reader: CatalogReader, versions: Sequence[Version]) -> set[bytes]:
        """Return the ids of those `versions` that have a chunk which no source has."""
        chunked_ids = (version.version_id for version in versions if version.page_count)
        references = ((address, id_) for id_ in chunked_ids for address, _ in reader.chunks_of(id_))
        incomplete_ids: set[bytes] = set()
        while batch := await asyncio.to_thread(lambda: list(islice(references, ASK_CHUNKS_MAX))):
            addresses = list(dict.fromkeys(address for address, _ in batch))
            lacking = await self._snapshots.sources.lacking(addresses)
            incomplete_ids.update(id_ for address, id_ in batch if address in lacking)
        return incomplete_ids


def _files(reader: CatalogReader, keys: Sequence[str], found: Mapping[str, _Found]) -> list[_File]:
    return [_File(reader.file_history(key, _WHOLE_HISTORY), found.get(key) or _Found()) for key in keys]


def _newer_rows(reader: CatalogReader, file: _File) -> list[Version]:
    """Return the rows of `file` in a catalog that are newer than the version that takes its place, newest first."""
    names = dict.fromkeys(row.key for row in file.history)  # an older catalog may have the file under an earlier name
    name = next((name for name in names if reader.current(name)), None)
    if name is None:
        return []
    rows = reader.file_history(name, _WHOLE_HISTORY, before=file.history[0].number + 1)
    return [row for row in rows if not file.found.in_place or row.number > file.found.in_place.number]


def _pages_below(reader: CatalogReader, paths: Sequence[str]) -> Iterator[list[Version]]:
    """Yield the current versions at or below `paths`, a few at a time."""
    for path in paths:
        file = reader.current(path)
        yield [file] if file else []
        prefix = f"{path}/" if path else ""
        after = ""
        while page := reader.list(prefix, after):
            yield page
            after = page[-1].key
