"""Copying, moving, composing, removing and repairing versions.

A manifest is encrypted for its key and version id, so a new version needs a new manifest, but it refers to the same
chunks. Copying and moving name the source in the commit: it must still exist, and for a move it must be current and is
removed by the same entry.

Composing needs the hash of the complete file. A client that has seen all parts can name it; otherwise this node reads
them once. A wrong hash harms only the file that the client makes, which it could as well fill with wrong data. A part
whose content is in its version's head is stored as a chunk first.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from typing import NamedTuple

import msgspec
from blake3 import blake3

from dfs_core.encoding.admin_messages import FileMended
from dfs_core.encoding.commands import AnyCommand, Commit, Expire, ManifestPage, Outcome, Refer, Remove, SetSetting
from dfs_core.encoding.control_messages import FileStored
from dfs_core.errors import NotFound, Refused
from dfs_core.limits import ENTRY_COMMANDS_MAX, EXPIRE_VERSIONS_MAX, INLINE_BYTES_MAX, LIST_PAGE_MAX
from dfs_core.model.ids import Address, VersionId, is_hidden
from dfs_core.model.manifest import ChunkRef, Head, Part, check_parts, encode_page
from dfs_core.replication.chunks.copy_recount import renew
from dfs_core.replication.files.chunk_batch import Progress
from dfs_core.replication.files.reader import FileReader, OpenVersion
from dfs_core.replication.files.writer import ByteSource, FileWriter, StoreRequest, refusal
from dfs_core.replication.log.context import FullContext

CLAIMS_AT_ONCE = 32  # manifest pages in one log entry: at most 6 MB


class _Claim(NamedTuple):
    """A page of the new manifest. Its chunks existed at the log index `as_of`; `renew` returns a newer one."""

    page: ManifestPage
    as_of: int
    renew: Callable[[], Awaitable[int]]


class FileCopier:
    """Creates versions from other versions."""

    def __init__(self, *, reader: FileReader, writer: FileWriter) -> None:
        self._reader, self._writer = reader, writer

    async def copy(
        self, source: OpenVersion, target: str, version_id: VersionId, *, move: bool, expects: int = -1
    ) -> FileStored:
        """Commit `target` with the content of `source`. `move`: remove `source` in the same step.

        Refused: the source was removed, or for a move is no longer current. Other errors as for `FileWriter.store`.
        `expects`: as in `StoreRequest`.
        """
        version = source.version
        request = StoreRequest(target, version_id, version.size, version.mtime_ns, version.mode)

        def named(commit: Commit) -> Commit:
            return msgspec.structs.replace(
                commit, source_key=version.key, source_version=version.number, moves=move, expects=expects
            )

        return await self._commit(request, source.head, [source], named)

    async def compose(self, request: StoreRequest, sources: Sequence[OpenVersion], progress: Progress) -> FileStored:
        """Commit a version with the contents of all sources in this order.

        `progress` is called with the number of bytes read. InvalidInput: too many parts. Refused: a source was deleted.
        Other errors as for reading and for `FileWriter.store`.
        """
        head = await self._head(request, sources, progress)
        return await self._commit(request, head, sources, lambda commit: commit)

    async def _head(self, request: StoreRequest, sources: Sequence[OpenVersion], progress: Progress) -> Head:
        filled = [source for source in sources if source.head.size] or sources[:1]
        heads = [source.head for source in filled]
        size, chunk_bytes = sum(head.size for head in heads), max(head.chunk_bytes for head in heads)
        if size <= INLINE_BYTES_MAX and all(head.inline is not None for head in heads):
            content = b"".join(head.inline or b"" for head in heads)
            return Head(chunk_bytes, size, blake3(content).digest(), content, request.attributes())
        parts = tuple(part for head in heads for part in head.parts or (Part(head.size, head.chunk_bytes),))
        if len(parts) == 1:
            return Head(chunk_bytes, size, heads[0].content_hash, None, request.attributes())
        check_parts(parts, size, chunk_bytes)
        if len(heads) == 1:
            content_hash = heads[0].content_hash
        elif request.content_hash:
            content_hash = request.content_hash
            progress(size, frozenset(), size)
        else:
            content_hash = await self._hash(filled, progress)
        return Head(chunk_bytes, size, content_hash, None, request.attributes(), parts)

    async def _hash(self, sources: Sequence[OpenVersion], progress: Progress) -> bytes:
        whole = blake3()
        for source in sources:
            async with aclosing(self._reader.stream(source, 0, None)) as pieces:
                async for piece in pieces:
                    await asyncio.to_thread(whole.update, piece)
                    progress(len(piece), frozenset(), len(piece))
        return whole.digest()

    async def _commit(
        self, request: StoreRequest, head: Head, sources: Sequence[OpenVersion], change: Callable[[Commit], Commit]
    ) -> FileStored:
        """Refer to the chunks of all sources and commit. `change` may modify the command."""
        epoch, chunks = self._writer.epoch, 0
        last: _Claim | None = None  # its page goes with the commit
        waiting: list[_Claim] = []
        try:
            if head.inline is None:
                async for claim in self._claims(request, sources, epoch):
                    chunks += len(claim.page.addresses) // Address.size
                    waiting += [last] if last else []
                    last = claim
                    if len(waiting) == CLAIMS_AT_ONCE:
                        await self._refer(request, waiting)
                        waiting = []
                await self._refer(request, waiting)
            pages = [last.page] if last else []
            as_of = last.as_of if last else self._writer.chunks.fence.newest
            commit = self._writer.commit_of(request, epoch, head, pages, head.pages, as_of)
            outcome = await self._writer.claim(change(commit), last.renew if last else partial(self._as_of, sources[0]))
        except BaseException:
            if head.pages > 1:
                self._writer.abandon(request.version_id)
            raise
        return FileStored(
            key=request.key,
            version=outcome.version,
            size=head.size,
            hash=head.content_hash.hex(),
            chunks=chunks,
            new_chunks=0,
            sent_bytes=0,
            copies=0,
        )

    async def _refer(self, request: StoreRequest, claims: Sequence[_Claim]) -> None:
        """Refer to these pages in the log until the commit."""
        id_, copies = request.version_id.digest, await self._writer.chunks.wanted.for_keys([request.key])
        commands = (
            (Refer(self._writer.command_id(), id_, claim.page, claim.as_of, copies), claim.renew) for claim in claims
        )
        done = await asyncio.gather(*(self._writer.claim(*one) for one in commands), return_exceptions=True)
        for outcome in done:
            if isinstance(outcome, BaseException):
                raise outcome

    async def _claims(self, request: StoreRequest, sources: Sequence[OpenVersion], epoch: int) -> AsyncIterator[_Claim]:
        """The pages of all sources in order, encrypted for the new version."""
        number = 0
        for source in sources:
            if source.head.inline is not None:
                if source.head.size:
                    number += 1
                    yield await self._stored(request, source.head.inline, number, epoch)
                continue
            proof = partial(self._as_of, source)
            as_of = await proof()
            for own in range(1, source.head.pages + 1):
                number += 1
                page, stored = await self._reader.page(source, own)
                sealed = self._writer.seal_part(encode_page(page), request.key, request.version_id, number, epoch)
                yield _Claim(msgspec.structs.replace(stored, number=number, sealed=sealed), as_of, proof)

    async def _as_of(self, source: OpenVersion) -> int:
        """A log index at which the source's chunks existed: read first, and the source still exists afterwards.

        Since the source refers to them, they were not condemned before.
        """
        as_of = self._writer.chunks.fence.newest
        version = source.version
        try:
            await self._reader.find(version.key, version.number, stale=source.stale)
        except NotFound as error:
            raise Refused("source", f"{version.key!r} has no version {version.number} any more") from error
        return as_of

    async def _stored(self, request: StoreRequest, content: bytes, number: int, epoch: int) -> _Claim:
        """A page with one new chunk."""
        chunks = self._writer.chunks
        copies = await chunks.wanted.for_keys([request.key])
        needed = self._writer.needed(request, copies)
        sealed = await asyncio.to_thread(self._writer.seal_chunk, memoryview(content), len(content), epoch)
        placed = await chunks.spread_one(sealed.address, sealed.data, needed, chunks.fence.newest, copies=copies)
        ref = ChunkRef(sealed.address.digest, sealed.secret, len(content))
        again = partial(renew, [sealed.address], needed, chunks=chunks, window=self._writer.window)
        return _Claim(self._writer.seal_page([ref], number, request, epoch), placed.as_of, again)


class KeyRemover:
    """Removes keys by adding a tombstone, which can be undone while the history is kept, or by deleting everything
    (`purge`).
    """

    def __init__(self, context: FullContext, writer: FileWriter) -> None:
        self._catalog, self._clock, self._writer = context.catalog, context.clock, writer

    async def below(self, folder: str, *, purge: bool = False) -> list[str]:
        """All current keys below `folder` in this node's catalog, sorted.

        `purge`: also removed keys that still have a history.
        """
        found: list[str] = []
        while True:
            after = found[-1] if found else ""
            page = await asyncio.to_thread(self._page, f"{folder}/", after, purge)
            found.extend(page)
            if len(page) < LIST_PAGE_MAX:
                return found

    def _page(self, prefix: str, after: str, purge: bool) -> Sequence[str]:
        if purge:
            return self._catalog.remembered(prefix, after, LIST_PAGE_MAX)
        return [version.key for version in self._catalog.list(prefix, after, LIST_PAGE_MAX)]

    async def remove(self, keys: Sequence[str], *, purge: bool = False) -> tuple[list[str], list[str]]:
        """Returns the removed keys and those that did not exist. After an error, some may be removed.

        Each key is a command of its own, and many share a log entry. `purge` deletes the complete history, also of keys
        that were removed before.
        """
        removed: list[str] = []
        missing: list[str] = []
        parts = [key for key in keys if purge and is_hidden(key)]
        of_parts = await asyncio.to_thread(self._chunks_of, parts) if parts else {}
        for start in range(0, len(keys), ENTRY_COMMANDS_MAX):
            part = keys[start : start + ENTRY_COMMANDS_MAX]
            wall_ms = int(self._clock.wall() * 1000)
            commands = [Remove(self._writer.command_id(), key, wall_ms, purge) for key in part]
            for key, outcome in zip(part, await self._writer.consensus.propose_all(commands), strict=True):
                if outcome.reason not in ("", "missing"):
                    raise refusal(outcome)
                (missing if outcome.reason else removed).append(key)
        self._writer.discard_unreferenced(of_parts)  # an upload that was given up leaves nothing behind
        return removed, missing

    def _chunks_of(self, keys: Sequence[str]) -> dict[bytes, int]:
        """The chunks of the current versions, with their sizes."""
        versions = filter(None, map(self._catalog.current, keys))
        return {address: size for each in versions for address, size in self._catalog.chunks_of(each.version_id)}


KEEPS_CURRENT = {"history_versions": 1, "history_ms": 0, "removed_ms": 1000}  # the shortest possible retention

TOMBSTONE_AGE_S = 1.1  # the age at which `removed_ms` above allows deleting a removed version


class FileRepairer:
    """Restores lost chunks from an intact copy of the file, or deletes versions with lost chunks."""

    def __init__(self, context: FullContext, reader: FileReader, writer: FileWriter) -> None:
        self._consensus, self._catalog, self._clock = context.consensus, context.catalog, context.clock
        self._reader, self._writer, self._chunks = reader, writer, writer.chunks

    async def mend(self, opened: OpenVersion, source: ByteSource) -> FileMended:
        """Store each chunk of the version that no reachable node has, with data from `source`.

        Reads `source` to its end. NotEnoughCopies: there are too few nodes; restored chunks stay.
        """
        buffer = bytearray(opened.head.chunk_bytes)
        mended = missing = 0
        for number in range(1, opened.head.pages + 1):
            page, _ = await self._reader.page(opened, number)
            as_of = self._chunks.fence.newest
            addresses = [Address(ref.address) for ref in page.refs]
            held = await self._chunks.held_by(addresses, self._chunks.reachable(), as_of)
            there = frozenset[Address]().union(*held.values())
            for ref, address in zip(page.refs, addresses, strict=True):
                length = await source.read_into(memoryview(buffer)[: ref.length])
                if address in there:
                    continue
                if length == ref.length and await self._put_back(ref, buffer, page.epoch, as_of):
                    mended += 1
                else:
                    missing += 1
        while await source.read_into(memoryview(buffer)):
            pass
        return FileMended(opened.version.key, opened.version.number, opened.version.chunks, mended, missing)

    async def _put_back(self, ref: ChunkRef, buffer: bytearray, epoch: int, as_of: int) -> bool:
        """False: the data differs from the stored chunk."""
        sealed = await asyncio.to_thread(self._writer.seal_chunk, buffer, ref.length, epoch)
        if sealed.address.digest != ref.address:
            return False
        copies = (await self._chunks.wanted.of([sealed.address])).get(sealed.address, 0)
        needed = self._writer.needed(copies=copies)
        await self._chunks.spread_one(sealed.address, sealed.data, needed, as_of, copies=copies)
        return True

    async def give_up(self, key: str, numbers: Sequence[int]) -> list[int]:
        """Delete these versions of the key for ever. Returns the deleted ones.

        The current version stays, and also the newest one of a key that was removed a moment ago. Refused: after a
        forced recovery, nothing is deleted until an operator allows it.
        """
        wanted = sorted(set(numbers))
        for start in range(0, len(wanted), EXPIRE_VERSIONS_MAX):
            part = wanted[start : start + EXPIRE_VERSIONS_MAX]
            outcome = await self._expire(key, part)
            if outcome.reason == "kept" and await self._is_removed(key):
                await self._clock.sleep(TOMBSTONE_AGE_S)
                outcome = await self._expire(key, part)
            if outcome.reason not in ("", "kept"):
                raise Refused(outcome.reason, outcome.text)
        left = await asyncio.gather(*(asyncio.to_thread(self._catalog.version, key, number) for number in wanted))
        return [number for number, version in zip(wanted, left, strict=True) if version is None]

    async def _is_removed(self, key: str) -> bool:
        newest = await asyncio.to_thread(self._catalog.newest, key)
        return newest is not None and newest.removed

    async def _expire(self, key: str, numbers: list[int]) -> Outcome:
        cluster = await asyncio.to_thread(self._catalog.cluster)
        now = cluster.settings if cluster is not None else {}
        return await self._consensus.propose(
            Expire(self._writer.command_id(), key, numbers),
            before=self._set(KEEPS_CURRENT),
            behind=self._set({name: now[name] for name in KEEPS_CURRENT}),
        )

    def _set(self, settings: Mapping[str, int]) -> list[AnyCommand]:
        return [SetSetting(self._writer.command_id(), name, value) for name, value in settings.items()]
