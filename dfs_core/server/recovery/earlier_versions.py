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
from itertools import chain, islice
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
_WHOLE_HISTORY = 2**31  # a limit that no history reaches
_HEAD_PART = 0  # the parts of a manifest are its head and its pages, which are numbered from 1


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
    intact_number: int  # the number of its newest intact version so far, or 0


class EarlierVersionSearch:
    """A search for earlier versions of the files in one catalog. It changes nothing."""

    def __init__(self, sheet: RecoverySheet, snapshots: VaultSnapshots, catalog: Path, epoch: int) -> None:
        """`catalog` must not be in the cache of `snapshots`. `epoch` is the secret epoch of its snapshot."""
        self._sheet = sheet
        self._snapshots = snapshots
        self._catalog = catalog
        self._epoch = epoch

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
        intact: dict[str, _Intact] = {}
        open_keys = await self._search(self._catalog, keys, intact)
        for snapshot in older:
            if not open_keys:
                break
            with suppress(DfsError):  # the snapshot is itself incomplete
                path = await self._snapshots.catalog(snapshot)
                if not await asyncio.to_thread(has_given_up, self._catalog, path):
                    open_keys = await self._search(path, open_keys, intact)
        return await asyncio.to_thread(self._replacements, keys, intact)

    def _replacements(self, keys: Sequence[str], intact: Mapping[str, _Intact]) -> Replacements:
        replacements = Replacements()
        with closing(CatalogReader(self._catalog)) as reader:
            for key in keys:
                earlier = intact.get(key)
                if earlier is None:
                    continue
                history = reader.file_history(key, _WHOLE_HISTORY)
                later_rows = (row for row in history if row.number > earlier.number)
                replacements.earlier.append(EarlierVersion(key, earlier.number, earlier.stored_ms, history[0].number))
                replacements.missing.update((row.key, row.number) for row in later_rows if not row.removed)
                if earlier.copy:
                    replacements.copies.append(earlier.copy)
        return replacements

    async def _search(self, catalog: Path, keys: Sequence[str], intact: dict[str, _Intact]) -> list[str]:
        """Add newer versions from `catalog` to `intact`. Return the keys for which older catalogs may have more."""
        open_keys = []
        with closing(CatalogReader(self._catalog)) as own_reader, closing(CatalogReader(catalog)) as reader:
            for start in range(0, len(keys), _FILES_PER_STEP):
                batch = keys[start : start + _FILES_PER_STEP]
                files = await asyncio.to_thread(_files, own_reader, batch, intact)
                candidates_of_files = await asyncio.to_thread(list, map(partial(_candidates, reader), files))
                incomplete_ids = await self._incomplete_ids(reader, list(chain.from_iterable(candidates_of_files)))
                for key, file, candidates in zip(batch, files, candidates_of_files, strict=True):
                    complete = [version for version in candidates if version.version_id not in incomplete_ids]
                    if complete:
                        with suppress(DfsError):  # its manifest is damaged or forged
                            intact[key] = await asyncio.to_thread(self._plan_restore, reader, file, complete[0])
                    # If the newest candidate is unusable, an older catalog may have a version that has expired here.
                    if candidates and candidates[0].number > _intact_number(intact, key):
                        open_keys.append(key)
        return open_keys

    def _plan_restore(self, reader: CatalogReader, file: _File, earlier: Version) -> _Intact:
        """Return how the version `earlier`, from the catalog of `reader`, becomes the current version of `file`."""
        current = file.history[0]
        rows_since = [row for row in reader.history(current.key, _WHOLE_HISTORY) if row.number >= earlier.number]
        is_in_same_history = current in rows_since and earlier in rows_since and earlier in file.history
        has_tombstone = any(row.removed for row in rows_since)
        if is_in_same_history and not has_tombstone:  # deleting the later versions is enough
            return _Intact(earlier.number, earlier.stored_ms, copy=None)
        return _Intact(earlier.number, earlier.stored_ms, self._copy_command(reader, earlier, current))

    def _copy_command(self, reader: CatalogReader, earlier: Version, missing: Version) -> Commit:
        """Return the command that gives the key of `missing` a new version with the content of `earlier`."""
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
                key=missing.key,
                version_id=VersionId(version_id),
                part=part,
            )

        pages = reader.pages(earlier.version_id)
        with_head = reader.version(earlier.key, earlier.number) or earlier  # a history is read without heads
        return Commit(
            id=version_id,
            version_id=version_id,
            key=missing.key,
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


def _intact_number(intact: Mapping[str, _Intact], key: str) -> int:
    return intact[key].number if key in intact else 0


def _files(reader: CatalogReader, keys: Sequence[str], intact: Mapping[str, _Intact]) -> list[_File]:
    return [_File(reader.file_history(key, _WHOLE_HISTORY), _intact_number(intact, key)) for key in keys]


def _candidates(reader: CatalogReader, file: _File) -> list[Version]:
    """Return the versions of `file` in a catalog that are newer than its intact one, newest first."""
    names = dict.fromkeys(row.key for row in file.history)  # an older catalog may have the file under an earlier name
    name = next((name for name in names if reader.current(name)), None)
    if name is None:
        return []
    rows = reader.file_history(name, _WHOLE_HISTORY, before=file.history[0].number + 1)
    return [row for row in rows if row.number > file.intact_number and not row.removed]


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
