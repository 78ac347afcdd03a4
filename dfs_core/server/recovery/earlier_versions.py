"""Find an intact earlier version of each file whose chunks are not all on the vaults.

A snapshot can reach a vault before the chunks of its newest files. A recovery then uses that snapshot for everything
that is intact, including removals, and goes back only for the other files: through their history, and through older
snapshots, because versions may have expired. The result has at least the state of the newest restore point.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from pathlib import Path

from blake3 import blake3

from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.untrusted_snapshot import has_given_up
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.crypto.seal import open_manifest_part, seal_manifest_part
from dfs_core.encoding.commands import Commit
from dfs_core.errors import DfsError
from dfs_core.limits import ASK_CHUNKS_MAX
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import VersionId
from dfs_core.server.recovery.vault_snapshots import VaultSnapshot, VaultSnapshots

_FILES_PER_STEP = 256
_WHOLE_HISTORY = 2**31


@dataclass(frozen=True, slots=True)
class EarlierVersion:
    """A file that gets its version `number`, stored at `stored_ms`, because its version `missing` is incomplete."""

    key: str
    number: int
    stored_ms: int
    missing: int


@dataclass(slots=True)
class Replacements:
    """The earlier versions that were found, and the arguments of `drop_missing_versions` that make them current."""

    earlier: list[EarlierVersion] = field(default_factory=list)
    missing: set[tuple[str, int]] = field(default_factory=set)
    copies: list[Commit] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class _Intact:
    """The newest intact version of a file that was found so far."""

    number: int
    stored_ms: int
    copy: Commit | None  # unless the version becomes current when the later ones are deleted


@dataclass(frozen=True, slots=True)
class _File:
    """A file whose current version is incomplete. Nearly all files may be such, so only a few exist at a time."""

    history: list[Version]  # newest first
    floor: int  # the number of its newest intact version so far, or 0


class EarlierVersionSearch:
    """A search for earlier versions of the files in one catalog. It changes nothing."""

    def __init__(self, sheet: RecoverySheet, snapshots: VaultSnapshots, catalog: Path, epoch: int) -> None:
        """`catalog` must not be in the cache of `snapshots`. `epoch` is the secret epoch of its snapshot."""
        self._sheet, self._snapshots, self._catalog, self._epoch = sheet, snapshots, catalog, epoch

    async def incomplete_files(self, paths: Sequence[str]) -> list[str]:
        """Return the keys at or below `paths` whose current version has a missing chunk. The path "" is the root."""
        found: set[str] = set()
        with closing(CatalogReader(self._catalog)) as reader:
            pages = _pages_below(reader, paths)
            while (page := await asyncio.to_thread(next, pages, None)) is not None:
                incomplete = await self._incomplete(reader, page)
                found.update(each.key for each in page if each.version_id in incomplete)
        return sorted(found)

    async def run(self, keys: Sequence[str], older: Iterable[VaultSnapshot]) -> Replacements:
        """Search for the files `keys`, whose current versions are incomplete. `older` must be ordered newest first."""
        intact: dict[str, _Intact] = {}
        unsettled = await self._search(self._catalog, keys, intact)
        for state in older:
            if unsettled:
                with suppress(DfsError):  # the snapshot is itself incomplete
                    path = await self._snapshots.catalog(state)
                    if not await asyncio.to_thread(has_given_up, self._catalog, path):
                        unsettled = await self._search(path, unsettled, intact)
        return await asyncio.to_thread(self._replacements, keys, intact)

    def _replacements(self, keys: Sequence[str], intact: Mapping[str, _Intact]) -> Replacements:
        found = Replacements()
        with closing(CatalogReader(self._catalog)) as reader:
            for key in keys:
                if version := intact.get(key):
                    history = reader.file_history(key, _WHOLE_HISTORY)
                    later = (row for row in history if row.number > version.number)
                    found.earlier.append(EarlierVersion(key, version.number, version.stored_ms, history[0].number))
                    found.missing.update((row.key, row.number) for row in later if not row.removed)
                    found.copies += [version.copy] if version.copy else []
        return found

    async def _search(self, catalog: Path, keys: Sequence[str], intact: dict[str, _Intact]) -> list[str]:
        """Add newer versions from `catalog` to `intact`. Return the keys for which older catalogs may have more."""
        unsettled = []
        with closing(CatalogReader(self._catalog)) as own, closing(CatalogReader(catalog)) as reader:
            for start in range(0, len(keys), _FILES_PER_STEP):
                some = keys[start : start + _FILES_PER_STEP]
                files = await asyncio.to_thread(_files, own, some, intact)
                histories = await asyncio.to_thread(list, map(partial(_candidates, reader), files))
                incomplete = await self._incomplete(reader, [row for rows in histories for row in rows])
                for key, file, rows in zip(some, files, histories, strict=True):
                    if newest := next((row for row in rows if row.version_id not in incomplete), None):
                        with suppress(DfsError):  # its manifest is damaged or forged
                            intact[key] = await asyncio.to_thread(self._take, reader, file, newest)
                    if rows and rows[0].number > _floor(intact, key):
                        unsettled.append(key)
        return unsettled

    def _take(self, reader: CatalogReader, file: _File, intact: Version) -> _Intact:
        current = file.history[0]
        rows = [row for row in reader.history(current.key, _WHOLE_HISTORY) if row.number >= intact.number]
        is_below = current in rows and intact in rows and intact in file.history
        is_below = is_below and not any(row.removed for row in rows)
        return _Intact(intact.number, intact.stored_ms, None if is_below else self._copy(reader, intact, current))

    def _copy(self, reader: CatalogReader, earlier: Version, missing: Version) -> Commit:
        """Return the command that gives the key of `missing` a new version with the content of `earlier`."""
        version_id = blake3(earlier.version_id + missing.version_id).digest(VersionId.size)
        secrets, cluster = self._sheet.secrets, self._sheet.cluster

        def reencrypted(sealed: bytes, part: int) -> bytes:
            old, new = VersionId(earlier.version_id), VersionId(version_id)
            plain = open_manifest_part(
                sealed, secrets=secrets, cluster_id=cluster, key=earlier.key, version_id=old, part=part
            )
            return seal_manifest_part(
                plain,
                secrets=secrets,
                epoch=self._epoch,
                cluster_id=cluster,
                key=missing.key,
                version_id=new,
                part=part,
            )

        pages = reader.pages(earlier.version_id)
        return Commit(
            id=version_id,
            version_id=version_id,
            key=missing.key,
            size=earlier.size,
            mtime_ns=earlier.mtime_ns,
            mode=earlier.mode,
            content_token=earlier.content_token,
            head=reencrypted((reader.version(earlier.key, earlier.number) or earlier).head, 0),
            pages=[page.reencrypted(page.number, reencrypted(page.encrypted, page.number)) for page in pages],
            page_count=earlier.page_count,
            as_of=0,  # set when it is applied
            stored_by=earlier.stored_by,
            wall_ms=missing.stored_ms,
        )

    async def _incomplete(self, reader: CatalogReader, versions: Sequence[Version]) -> set[bytes]:
        """Return the ids of those `versions` that have a chunk which no source has."""
        ids = (each.version_id for each in versions if each.page_count)
        references = ((address, id_) for id_ in ids for address, _ in reader.chunks_of(id_))
        found: set[bytes] = set()
        while batch := await asyncio.to_thread(lambda: list(islice(references, ASK_CHUNKS_MAX))):
            lacking = await self._snapshots.sources.lacking(list(dict(batch)))
            found.update(id_ for address, id_ in batch if address in lacking)
        return found


def _floor(intact: Mapping[str, _Intact], key: str) -> int:
    return intact[key].number if key in intact else 0


def _files(reader: CatalogReader, keys: Sequence[str], intact: Mapping[str, _Intact]) -> list[_File]:
    return [_File(reader.file_history(key, _WHOLE_HISTORY), _floor(intact, key)) for key in keys]


def _candidates(reader: CatalogReader, file: _File) -> list[Version]:
    """Return the versions of `file` in a catalog that are newer than its intact one, newest first."""
    names = dict.fromkeys(row.key for row in file.history)
    name = next(filter(reader.current, names), "")
    rows = reader.file_history(name, _WHOLE_HISTORY, file.history[0].number + 1) if name else []
    return [row for row in rows if row.number > file.floor and not row.removed]


def _pages_below(reader: CatalogReader, paths: Sequence[str]) -> Iterator[list[Version]]:
    """Yield the current versions at or below `paths`, a few at a time."""
    for path in paths:
        yield [version] if (version := reader.current(path)) else []
        after = ""
        while page := reader.list(f"{path}/" if path else "", after):
            yield page
            after = page[-1].key
