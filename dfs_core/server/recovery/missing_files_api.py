"""Tell a client which files are missing after a recovery, or have changed since a theft."""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path

from msgspec import msgpack
from msgspec.structs import replace

from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.untrusted_snapshot import changed_keys
from dfs_core.encoding.admin_messages import FindMissingFiles, MissingFile, MissingFilesFound
from dfs_core.errors import DfsError, NotFound
from dfs_core.model.ids import NodeId
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.databases.db_repair import CATALOG_NAME
from dfs_core.server.dispatch import answers
from dfs_core.server.node_names import NameRegistry
from dfs_core.server.records.record_store import RecordStore
from dfs_core.server.recovery.abandoned_files import AbandonedFiles
from dfs_core.server.recovery.lost_file_list import has_same_content
from dfs_core.server.recovery.restored_time import restored_time_ms
from dfs_core.server.recovery.vault_comparison import SILENT, UNREADABLE, VaultComparison
from dfs_core.server.recovery.vault_snapshots import VaultSnapshot, VaultSnapshots
from dfs_core.transport.exchange import Exchange
from dfs_core.util.zstd import zstd

PAGE_FILES = 1000


class _FileList:
    """Files in the order of their keys. A thief may have changed every file, so they are kept in compressed pages."""

    def __init__(self, files: Iterable[MissingFile] = ()) -> None:
        self._last_keys: list[str] = []
        self._pages: list[bytes] = []
        self.count, rest = 0, iter(files)
        while page := list(islice(rest, PAGE_FILES)):
            self._last_keys.append(page[-1].key)
            self._pages.append(zstd.compress(msgpack.encode(page)))
            self.count += len(page)

    def page_after(self, key: str) -> tuple[list[MissingFile], str]:
        """Return some files after `key`, and the key after which to continue, or "" if there are no more."""
        at = bisect_right(self._last_keys, key)
        if at == len(self._pages):
            return [], ""
        page = msgpack.decode(zstd.decompress(self._pages[at]), type=list[MissingFile])
        return [each for each in page if each.key > key], self._last_keys[at] if at + 1 < len(self._pages) else ""


_Result = tuple[MissingFilesFound, _FileList]  # the first has no files


class MissingFilesApi:
    """The handler of `recovery missing`, on a full node. It changes nothing."""

    def __init__(
        self,
        context: FullContext,
        names: NameRegistry,
        *,
        data_dir: Path,
        reader: FileReader,
        comparison: VaultComparison,
        abandoned_files: AbandonedFiles,
        records: RecordStore,
    ) -> None:
        self._context, self._names, self._data_dir, self._reader = context, names, data_dir, reader
        self._comparison, self._abandoned_files = comparison, abandoned_files
        self._records = records
        self._paged: dict[int, _Result] = {}  # the last result with several pages, by `before_ms`

    @answers(FindMissingFiles)
    async def _find(self, exchange: Exchange, request: FindMissingFiles) -> None:
        await self._records.synchronize()  # a node that has just joined lacks the findings and the open steps
        result = self._paged.get(request.before_ms) if request.after else None
        if result is None:
            result = await self._since_theft(request.before_ms) if request.before_ms else await self._after_recovery()
        found, files = result
        page, after = files.page_after(request.after)
        self._paged = {request.before_ms: result} if after else {}
        await exchange.respond(replace(found, files=page, after=after))

    def _not_checked(self, vault: NodeId, why: object) -> str:
        return self._names.in_text(f"{vault.short} is not checked: {why}")

    async def _after_recovery(self) -> _Result:
        states: dict[str, str] = {}
        unnamed = 0
        findings = self._abandoned_files.findings().values()
        groups = [("lost", each.gone) for each in findings]
        groups += [("lost", each.left_out) for each in findings]
        groups += [("recoverable", files) for each in findings for files in each.known.values()]
        for state, files in groups:
            states |= dict.fromkeys(files.names, state)
            unnamed += files.count - len(files.names)
        unchecked = [self._not_checked(vault, why) for vault, why in self._comparison.unchecked().items()]
        named = _FileList(MissingFile(*each) for each in sorted(states.items()))
        generation = await asyncio.to_thread(self._context.catalog.generation)
        restored_ms = restored_time_ms(self._records, generation.number)
        return MissingFilesFound([], len(states) + unnamed, unchecked, restored_ms=restored_ms), named

    async def _since_theft(self, before_ms: int) -> _Result:
        await catch_up_or_fail(self._context.consensus)
        vaults, alive = self._comparison.vaults(), self._context.peers.alive()
        failed: dict[NodeId, object] = {vault: SILENT for vault in vaults if vault not in alive}
        running = [vault for vault in vaults if vault in alive]
        unchecked = [] if vaults else ["the files are not checked: the cluster has no vault"]
        found, files = MissingFilesFound(), _FileList()
        async with self._comparison.reading(running) as snapshots:
            try:
                if running:
                    state, is_last = await _last_before(snapshots, before_ms)
                    files = await asyncio.to_thread(_FileList, self._changed_since(await snapshots.catalog(state)))
                    addresses = [address for vault in running for address in self._context.addresses_of(vault)[:1]]
                    found = MissingFilesFound([], files.count, arrived_ms=state.since_ms, vaults=addresses)
                    unchecked += [] if is_last else [f"the last files before then are not checked: {UNREADABLE}"]
            except DfsError as error:
                failed |= dict.fromkeys(running, error)
        return replace(found, unchecked=[*(self._not_checked(*each) for each in failed.items()), *unchecked]), files

    def _changed_since(self, snapshot: Path) -> Iterator[MissingFile]:
        """Yield the files of `snapshot` that the cluster no longer has with that content. Does blocking I/O."""
        with closing(CatalogReader(snapshot)) as before:
            for key in changed_keys(snapshot, self._data_dir / CATALOG_NAME):
                old, new = before.current(key), self._context.catalog.newest(key)
                if new is None or new.removed:
                    yield MissingFile(key, "removed" if new else "purged")
                elif old and not has_same_content(self._reader, old, self._context.catalog.current(key) or new):
                    yield MissingFile(key, "replaced")


async def _last_before(snapshots: VaultSnapshots, before_ms: int) -> tuple[VaultSnapshot, bool]:
    """Return the last readable snapshot that had arrived at `before_ms`, and whether no later one is unreadable."""
    await snapshots.find_snapshots()
    states = [state for state in reversed(snapshots.snapshots) if state.had_arrived(before_ms)]
    for state in states:
        if await snapshots.catalog_if_readable(state):
            return state, state == states[0] and not snapshots.unreadable_after(state.root, before_ms)
    raise NotFound("it has no readable snapshot from before that time")
