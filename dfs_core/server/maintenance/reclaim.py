"""List the kinds of data that can be deleted to free up space, with their sizes, and delete them on request.

The leader handles these requests, because only it counts surplus copies. Versions are deleted individually by number,
so a file stored in the meantime is never affected. Locked versions stay, and so do those that are visible through an S3
bucket.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from dfs_core.encoding.commands import AnyCommand, EndVersion, Remove
from dfs_core.encoding.space_messages import Freeable, FreeableFound, FreeSpace, HeldOn
from dfs_core.errors import InvalidInput, PeerTooOld, Refused
from dfs_core.limits import ENTRY_COMMANDS_MAX
from dfs_core.model.file_history import moved_copies
from dfs_core.model.ids import is_hidden
from dfs_core.model.layout import LEVEL_S3
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.gc import ID_BYTES
from dfs_core.replication.workers.s3_expiry_exemptions import BucketVersions
from dfs_core.server.api.dispatch import answers
from dfs_core.server.maintenance.aborted_uploads import AbortedUploads
from dfs_core.server.members.surplus_copy_grace import ReturnGrace
from dfs_core.transport.exchange import Exchange

DELETED, UNFINISHED, COPIES, REMOVED, VERSIONS = "deleted", "unfinished", "copies", "removed", "versions"
KINDS = (DELETED, UNFINISHED, COPIES, REMOVED, VERSIONS)  # the least valuable first
ABANDONED_AFTER_MS = 3_600_000  # a multipart upload without a new part for this long counts as abandoned
PAGE_ROWS = 1024  # versions per catalog query
DELETE_BATCH_CHUNKS = 65_536
PARTS_MAX = 1_000_000
LEADER_TIMEOUT_S = 600.0


class _OldVersions(NamedTuple):
    """Deletable versions of one file: its noncurrent versions, or the history of a removed file."""

    kind: str
    keys: Mapping[int, str]  # by version number
    versions: int  # how many they are without the rows that only record a rename


class ReclaimApi:
    """Handle `FreeSpace` requests on a full node: report what can be deleted, and delete the chosen kinds."""

    def __init__(
        self,
        context: FullContext,
        *,
        reader: FileReader,
        levels: FeatureLevels,
        aborted_uploads: AbortedUploads,
        return_grace: ReturnGrace,
        surplus: Callable[[], int],
        forbidden: Callable[[], str],
        in_background: Callable[[asyncio.Task[None]], None],
    ) -> None:
        """`surplus()` returns the leader's count of copies on nodes where they do not belong.

        `forbidden()` returns why garbage collection is paused, or "" if it is not.
        """
        self._forbidden = forbidden
        self._context, self._catalog, self._reader, self._levels = context, context.catalog, reader, levels
        self._aborted_uploads, self._return_grace, self._surplus = aborted_uploads, return_grace, surplus
        self._in_background = in_background

    @answers(FreeSpace)
    async def _free(self, exchange: Exchange, request: FreeSpace) -> None:
        if unknown := [kind for kind in request.kinds if kind not in KINDS]:
            raise InvalidInput(f"unknown kind of data to free: {unknown[0]!r} is not one of {', '.join(KINDS)}")
        consensus = self._context.consensus
        if not consensus.leads:
            if consensus.leader is None:
                raise consensus.no_majority()
            try:
                answer = await self._context.peers.call(consensus.leader, request, timeout_s=LEADER_TIMEOUT_S)
            except PeerTooOld as error:
                raise Refused(error.reason, f"only the leader can free space, but {error}") from error
            await exchange.respond(answer)
            return
        if request.kinds and (why := self._forbidden()):
            raise Refused("held", why)
        if not await consensus.catch_up() and request.kinds:  # a deposed leader may take a current version for old
            raise consensus.no_majority()
        found = await asyncio.to_thread(self._estimate, self._surplus())
        if request.kinds:
            await self._delete(request.kinds)
        await exchange.respond(found)

    def _estimate(self, surplus: int) -> FreeableFound:
        """Estimate how much space each kind of deletion would free.

        Does blocking I/O, and reads the manifests of all old versions.
        """
        catalog, cluster = self._catalog, self._catalog.cluster()
        assert cluster is not None, "the leader has applied the first entry"
        counts = catalog.counts()
        average = counts.chunk_bytes // max(1, counts.chunks)
        parts = catalog.stale_multipart_parts(cluster.log_ms - ABANDONED_AFTER_MS, PARTS_MAX)
        of_parts = ((part, version.number) for part in parts if (version := catalog.current(part)) is not None)
        kinds = [
            Freeable(DELETED, counts.unreferenced, counts.unreferenced_bytes),
            Freeable(UNFINISHED, len(parts), self._exclusive_bytes(of_parts)),
            Freeable(COPIES, surplus, surplus * average // max(1, cluster.copies)),
        ]
        all_old = [*self._old_versions()]
        for kind in (REMOVED, VERSIONS):
            old = [each for each in all_old if each.kind == kind]
            numbers = ((key, number) for each in old for number, key in each.keys.items())
            count = len(old) if kind == REMOVED else sum(each.versions for each in old)
            kinds.append(Freeable(kind, count, self._exclusive_bytes(numbers)))
        held = [
            HeldOn(str(node), report.held)
            for node, report in sorted(self._context.reports.items())
            if report.held and self._context.members.member(node) is not None
        ]
        return FreeableFound(kinds, held)

    def _exclusive_bytes(self, versions: Iterator[tuple[str, int]]) -> int:
        """Return the total size of the chunks that only `versions` reference."""
        counted: dict[bytes, list[int]] = {}
        for key, number in versions:
            version = self._catalog.version(key, number)
            if version is None or version.removed:
                continue
            for address, size in self._catalog.chunks_of(version.version_id):
                counted.setdefault(address, [0, size])[0] += 1
        references = self._catalog.references(counted)
        return sum(size for address, (count, size) in counted.items() if references[address] == count)

    def _old_versions(self) -> Iterator[_OldVersions]:
        locked, buckets, after = self._catalog.locked(), BucketVersions(self._reader), ""
        while True:
            histories, after = self._catalog.histories(after, PAGE_ROWS)
            for file in histories:
                if is_hidden(file[0].key):
                    continue
                newest = file[0].rows[-1]
                numbers = {row.number for each in file for row in each.rows if row != newest or newest.removed}
                if keys := buckets.without_kept(file, numbers, locked):
                    renames = {*moved_copies(file), *(each.move.number for each in file if each.move)}
                    yield _OldVersions(REMOVED if newest.removed else VERSIONS, keys, len(keys.keys() - renames))
            if not after:
                return

    async def _delete(self, kinds: Collection[str]) -> None:
        cluster = self._catalog.cluster()
        assert cluster is not None, "it was read before"
        if UNFINISHED in kinds:
            wall_ms = int(self._context.clock.wall() * 1000)
            parts = await asyncio.to_thread(
                self._catalog.stale_multipart_parts, cluster.log_ms - ABANDONED_AFTER_MS, PARTS_MAX
            )
            await self._propose([Remove(self._context.token(ID_BYTES), part, wall_ms, purge=True) for part in parts])
        if REMOVED in kinds or VERSIONS in kinds:
            await self._levels.require(LEVEL_S3)
            old = await asyncio.to_thread(lambda: [each for each in self._old_versions() if each.kind in kinds])
            numbers = [(each.keys[number], number) for each in old for number in sorted(each.keys)]
            await self._propose([EndVersion(self._context.token(ID_BYTES), key, number) for key, number in numbers])
        if COPIES in kinds:
            self._return_grace.end_grace_period()
        self._in_background(asyncio.create_task(self._delete_unreferenced(), name="free"))

    async def _propose(self, commands: Sequence[AnyCommand]) -> None:
        for start in range(0, len(commands), ENTRY_COMMANDS_MAX):
            for outcome in await self._context.consensus.propose_all(commands[start : start + ENTRY_COMMANDS_MAX]):
                if outcome.reason not in ("", "missing", "locked"):
                    raise Refused(outcome.reason, outcome.text)

    async def _delete_unreferenced(self) -> None:
        """Delete all unreferenced chunks without waiting for the grace period."""
        self._aborted_uploads.hurry()
        while rows := await asyncio.to_thread(self._catalog.unreferenced, DELETE_BATCH_CHUNKS):
            chunks = {address: size for address, size, _ in rows}
            await self._aborted_uploads.discard(chunks, immediately=True, insists=True)
            if set(chunks) <= await asyncio.to_thread(self._catalog.known_chunks, list(chunks)):
                return  # no progress: GC is paused, or uploads have pinned all of these chunks
