"""Catalog snapshots for vaults: the encrypted catalog as chunks, and the task that keeps a recent one.

The catalog is written to a file, which is cut, encrypted and stored like any file. What the catalog contains for a file
must be outside of it here, since a snapshot is needed when there is no catalog: the *root*, another chunk, lists the
others with their secrets and is encrypted with the snapshot secret (`crypto.recovery`). The root's address and the
recovery sheet are enough to restore the catalog.

    root, before sealing    msgpack map: format 1, taken_at, term, size, chunk_bytes, hash (BLAKE3 of the file),
                            epoch, pages: [addresses, page as in `model.manifest`] each,
                            spares: [address, secret, length] each, group: how many chunks share one,
                            taken_ms: when, by that node's clock

As for any store, all chunks are durable before the log refers to them.

Vaults have one copy of each chunk, and consecutive snapshots share most of their chunks, so one bad sector could damage
all of them. Each group of consecutive chunks therefore has a *spare*: all of them combined by exclusive or, with
inverted bits, so that the spare of a single chunk differs from it. It restores any one lost chunk of the group.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from io import BufferedReader
from pathlib import Path
from typing import BinaryIO, NamedTuple, Protocol

import msgspec
from blake3 import blake3

from dfs_core.catalog.query import ClusterFacts, KeptSnapshot
from dfs_core.catalog.snapshot import SnapshotFacts, write_snapshot
from dfs_core.crypto.identity import Identity
from dfs_core.crypto.recovery import ROOT_BYTES_MAX, ROOT_OVERHEAD_BYTES, SnapshotPointer, open_root, seal_root
from dfs_core.crypto.seal import open_chunk, open_manifest_part
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import DropSnapshot, KeepSnapshot, ManifestPage
from dfs_core.errors import DfsError, IntegrityError, InvalidInput, StoreError
from dfs_core.limits import CHUNK_BYTES_MAX, KIB, PAGE_CHUNKS_MAX, SNAPSHOT_CHUNK_BYTES, SNAPSHOTS_KEPT
from dfs_core.model.health import SealedCatalog
from dfs_core.model.ids import Address, ClusterId, NodeId, VersionId, split_addresses
from dfs_core.model.manifest import ChunkRef, Page, decode_page
from dfs_core.replication.chunks.copy_recount import renew
from dfs_core.replication.files.writer import FileWriter, StoreRequest, Upload
from dfs_core.replication.log.context import FullContext
from dfs_core.replication.snapshot_pointers import PointerBook
from dfs_core.replication.workers.worker import WorkerStats

GROUP = 8


def group_size(chunks: int) -> int:
    """The number of consecutive chunks that share a spare, so that all spares fit one manifest page."""
    return max(GROUP, -(-chunks // PAGE_CHUNKS_MAX))


def combine(blocks: Iterable[bytes | bytearray | memoryview], length: int) -> bytes:
    """The spare, of `length` bytes, of these chunks. Of a spare and all chunks but one: the missing one.

    `length` is that of the longest chunk; shorter ones are filled with zeros.
    """
    total = int.from_bytes(b"\xff" * length, "little")
    for block in blocks:
        total ^= int.from_bytes(block, "little")
    return total.to_bytes(length, "little")


SNAPSHOT_KEY = "\0catalog snapshot"  # the key for its manifest pages, which no file can have

FORMAT = 1

_SPARE_NAME = "snapshot.tmp"


class Root(msgspec.Struct, frozen=True):
    """The content of a root. `pages`: the addresses, concatenated, and the page without them, for each."""

    format: int
    taken_at: int  # log index
    term: int
    size: int
    chunk_bytes: int
    hash: bytes
    epoch: int
    pages: list[tuple[bytes, bytes]]
    spares: list[tuple[bytes, bytes, int]] = []  # address, secret and length of each
    group: int = 0  # number of consecutive chunks that share a spare
    taken_ms: int = 0  # by the clock of the node that created it

    def chunks(self) -> list[tuple[Page, ChunkRef]]:
        """The chunks in order. InvalidInput: a page is malformed."""
        found = []
        for addresses, plain in self.pages:
            page = decode_page(plain, split_addresses(addresses))
            found += [(page, ref) for ref in page.refs]
        return found


_decoder = msgspec.msgpack.Decoder(Root)


class _Spare(NamedTuple):
    """A stored spare: `length` without padding, `size` encrypted."""

    address: Address
    secret: bytes
    length: int
    size: int


class _FileSource:
    """A file as the source of an upload."""

    def __init__(self, file: BufferedReader) -> None:
        self._file = file

    async def read_into(self, buffer: memoryview) -> int:
        """As `ByteSource`."""
        return await asyncio.to_thread(self._file.readinto, buffer)


class SnapshotMaker:
    """Creates snapshots on a full node, one at a time."""

    def __init__(
        self,
        context: FullContext,
        *,
        folder: Path,
        secrets: Callable[[], ClusterSecrets],
        writer: FileWriter,
    ) -> None:
        """`folder` is the node's folder, whose disk needs space for a copy of the catalog in tmp/."""
        self._cluster, self._catalog = context.cluster, context.catalog
        self._clock, self._token = context.clock, context.token
        self._folder, self._secrets, self._writer = folder, secrets, writer
        self._one_at_a_time = asyncio.Lock()

    async def take(self) -> KeptSnapshot:
        """Store a snapshot of the catalog. Returns when the log refers to it and this is applied here.

        Refused: another node created one at the same time. StoreFull: no space for the copy. Other errors as for a
        store.
        """
        async with self._one_at_a_time:
            spare = self._folder / "tmp" / _SPARE_NAME
            try:
                facts = await asyncio.to_thread(write_snapshot, self._folder / "catalog.sqlite", spare)
                with await asyncio.to_thread(spare.open, "rb") as file:
                    number = await self._store(facts, file)
            finally:
                await asyncio.to_thread(spare.unlink, missing_ok=True)
        kept = await asyncio.to_thread(self._catalog.snapshots)
        return next(each for each in kept if each.number == number)

    async def _store(self, facts: SnapshotFacts, file: BufferedReader) -> int:
        epoch, chunk_bytes = self._writer.epoch, min(self._writer.chunk_bytes(), SNAPSHOT_CHUNK_BYTES)
        snapshot_id = VersionId(self._token(VersionId.size))
        request = StoreRequest(SNAPSHOT_KEY, snapshot_id, facts.size_bytes, 0, 0)
        upload = Upload(self._writer, request, epoch, chunk_bytes, lambda *_: None)
        try:
            source = _FileSource(file)
            first = bytearray(min(chunk_bytes, facts.size_bytes + 1))
            await upload.take(first, await source.read_into(memoryview(first)), source)
            last = await upload.last_page()
            earlier = await asyncio.to_thread(self._catalog.pages, snapshot_id.digest)
            needed = self._writer.needed(request)
            group = group_size(upload.sent.chunks)
            spares, spare_as_of = await self._store_spares(file, chunk_bytes, group, epoch, needed)
            number = await asyncio.to_thread(self._next_number)
            root = Root(
                format=FORMAT,
                taken_at=facts.index,
                term=facts.term,
                size=facts.size_bytes,
                chunk_bytes=chunk_bytes,
                hash=upload.content_hash(),
                epoch=epoch,
                pages=[(page.addresses, self._open(page, snapshot_id)) for page in (*earlier, last)],
                spares=[(spare.address.digest, spare.secret, spare.length) for spare in spares],
                group=group,
                taken_ms=int(self._clock.wall() * 1000),
            )
            sealed = seal_root(
                _encoded(root), secrets=self._secrets(), epoch=epoch, cluster=self._cluster, number=number
            )
            address = Address.of(sealed)
            as_of = min(spare_as_of, await self._put(address, sealed, needed))
            of_spares = b"".join(spare.address.digest for spare in spares)
            spare_page = ManifestPage(last.number + 1, of_spares, spares[0].size, spares[-1].size, b"spares")
            named = ManifestPage(last.number + 2, address.digest, len(sealed), len(sealed), b"root")
            beside = list(dict.fromkeys([address, *(spare.address for spare in spares)]))

            async def again() -> int:
                once_more = await renew(beside, needed, chunks=self._writer.chunks, window=self._writer.window)
                return min(once_more, await upload.renew_last())

            command = KeepSnapshot(
                id=snapshot_id.digest,
                number=number,
                taken_at=facts.index,
                epoch=epoch,
                snapshot_id=snapshot_id.digest,
                size=facts.size_bytes,
                pages=[last, spare_page, named],
                page_count=named.number,
                as_of=min(as_of, upload.as_of),
            )
            await self._writer.claim(command, again)
        except BaseException as error:
            await upload.give_up(error)
            raise
        upload.end()
        return number

    async def _store_spares(
        self, file: BinaryIO, chunk_bytes: int, group: int, epoch: int, needed: int
    ) -> tuple[list[_Spare], int]:
        """Store the spare of each group. Returns them, and the log index with which the holders were asked."""
        spares: list[_Spare] = []
        as_of = self._writer.chunks.fence.newest
        await asyncio.to_thread(file.seek, 0)
        while blocks := await asyncio.to_thread(_blocks, file, chunk_bytes, group):
            length = len(blocks[0])
            plain = bytearray(await asyncio.to_thread(combine, blocks, length))
            sealed = await asyncio.to_thread(self._writer.seal_chunk, plain, length, epoch)
            as_of = min(as_of, await self._put(sealed.address, sealed.data, needed))
            spares.append(_Spare(sealed.address, sealed.secret, length, len(sealed.data)))
        return spares, as_of

    def _next_number(self) -> int:
        kept = self._catalog.snapshots()
        return kept[-1].number + 1 if kept else 1

    def _open(self, page: ManifestPage, snapshot_id: VersionId) -> bytes:
        return open_manifest_part(
            page.sealed,
            secrets=self._secrets(),
            cluster_id=self._cluster,
            key=SNAPSHOT_KEY,
            version_id=snapshot_id,
            part=page.number,
        )

    async def _put(self, address: Address, data: bytes | memoryview, needed: int) -> int:
        """Store one chunk. Returns the log index with which its holders were asked."""
        chunks = self._writer.chunks
        as_of = await chunks.fence.as_of([address])
        await chunks.spread_one(address, data, needed, as_of)
        return as_of


# Fetches an encrypted chunk, checked against its address. ChunkNotFound, PeerError.
Fetch = Callable[[Address], Awaitable[bytes | bytearray]]


class Target(Protocol):
    """Where a snapshot is written."""

    def write(self, data: bytes | memoryview, /) -> int: ...


def open_snapshot_root(sealed: bytes | bytearray, *, secrets: ClusterSecrets, cluster: ClusterId, number: int) -> Root:
    """Decrypt and decode a root. SealBroken. InvalidInput: a newer format."""
    plain = open_root(sealed, secrets=secrets, cluster=cluster, number=number)
    try:
        root = _decoder.decode(plain)
    except msgspec.DecodeError as error:
        raise InvalidInput("the root of a snapshot is malformed") from error
    if root.format != FORMAT:
        raise InvalidInput("this snapshot was made by a newer dfs: upgrade this one")
    return root


async def fetch_snapshot(root: Root, fetch: Fetch, target: Target, *, cluster: ClusterId) -> None:
    """Write the snapshot to `target`. All chunks and the complete file are checked.

    A missing chunk is restored from the others of its group and the spare. ChunkNotFound, PeerError: several chunks of
    one group are missing. SealBroken, IntegrityError: the data is wrong.
    """
    whole = blake3()
    chunks = root.chunks()
    for place, (page, ref) in enumerate(chunks):
        try:
            plain: bytes | memoryview = await _plain(ref, page.epoch, fetch, cluster)
        except DfsError:
            if not root.group:  # created by an earlier release
                raise
            plain = await _made_again(root, chunks, place, fetch, cluster)
        whole.update(plain)
        await asyncio.to_thread(target.write, plain)
    if whole.digest() != root.hash:
        raise IntegrityError("the chunks of a snapshot do not make the file that was sealed")


async def _plain(ref: ChunkRef, epoch: int, fetch: Fetch, cluster: ClusterId) -> bytes | memoryview:
    sealed = await fetch(Address(ref.address))
    return await asyncio.to_thread(
        open_chunk, sealed, secret=ref.secret, epoch=epoch, cluster_id=cluster, length=ref.length
    )


async def _made_again(
    root: Root, chunks: Sequence[tuple[Page, ChunkRef]], place: int, fetch: Fetch, cluster: ClusterId
) -> bytes:
    """Restore the chunk at `place` from the others of its group."""
    number = place // root.group
    first = number * root.group
    spare = ChunkRef(*root.spares[number])
    others = [each for at, each in enumerate(chunks[first : first + root.group], first) if at != place]
    blocks = [await _plain(spare, root.epoch, fetch, cluster)]
    blocks += [await _plain(ref, page.epoch, fetch, cluster) for page, ref in others]
    return combine(blocks, spare.length)[: chunks[place][1].length]


def _blocks(file: BinaryIO, size: int, count: int) -> list[bytes]:
    """The next `count` blocks of the file; fewer at its end, where the last one may be shorter."""
    return [block for _ in range(count) if (block := file.read(size))]


def _encoded(root: Root) -> bytes:
    plain = msgspec.msgpack.encode(root)
    if len(plain) > ROOT_BYTES_MAX - ROOT_OVERHEAD_BYTES:
        raise StoreError(
            f"a catalog of {root.size} bytes has too many chunks for one root; raise the cluster's"
            f" chunk_bytes (now {root.chunk_bytes}, at most {CHUNK_BYTES_MAX})"
        )
    return plain


STEP_S = 2.0  # between checks

FIRST_AFTER_S = 20.0  # after the first file, which others usually follow

FIRST_AFTER_MS = 10 * 60_000  # of log time: the first snapshot of a cluster without files

PAUSE_MS_LEAST = 60_000

BYTES_S = 4 * KIB  # average size of all snapshots per second, since replaced ones use space for another day


def pause_ms(size: int, changed: int = 0, versions: int = 1) -> int:
    """How long a snapshot of this size lasts, given how many of all versions are newer.

    The more versions are missing in it, the shorter, so a snapshot from the beginning of a large import is replaced
    soon.
    """
    missing = min(1.0, changed / max(1, versions))
    return max(PAUSE_MS_LEAST, int(size * 1000 / BYTES_S * max(1 / 16, (1 - missing) ** 2)))


class SnapshotUpkeep:
    """The worker that keeps a recent snapshot while this node leads.

    The first snapshot is created soon after the first file was stored. Another one is due when something has changed
    and the last one is old enough for its size: a minute or two for a small catalog, some hours for one of 100 MB, so
    that all snapshots together write about `BYTES_S`. It is created earlier if many versions are missing in the last
    one, and in any case once a day of log time (the setting `snapshot_ms`). The first one is soon followed by a second,
    since its root is a single chunk that may be damaged. After a recovery, one is created at once.

    Each snapshot needs a pointer signed by a current full node; if there is none, this node signs one. The chunks of an
    old snapshot are released when there are enough newer ones and all nodes that are not out have a newer pointer, so
    that every pointer leads to existing chunks.
    """

    name = "snapshot"

    def __init__(
        self,
        context: FullContext,
        *,
        identity: Identity,
        maker: SnapshotMaker,
        book: PointerBook,
        known: Callable[[NodeId], int],
    ) -> None:
        """`known(node)`: the newest snapshot to which that node has a durable pointer; 0: none or unknown."""
        self._consensus, self._catalog, self._members = context.consensus, context.catalog, context.members
        self._cluster, self._clock, self._token = context.cluster, context.clock, context.token
        self._identity, self.maker, self._book, self._known = identity, maker, book, known
        self._first_seen_at: float | None = None  # when the first file was seen, without any snapshot
        self._taken_ms: dict[int, int] = {}  # when each was created, by this node's clock
        self.sealed = SealedCatalog()  # at the last check
        self.figures = WorkerStats()

    async def step(self) -> bool:
        """Sign missing pointers, create a snapshot if one is due, and release an old one. True: something was done."""
        if not self._consensus.leads:
            return False
        cluster = await asyncio.to_thread(self._catalog.cluster)
        if cluster is None or not await asyncio.to_thread(self._catalog.secret_epochs):
            return False
        kept = await asyncio.to_thread(self._catalog.snapshots)
        await self._sign(kept)
        if await self._due(kept, cluster):
            taken = await self.maker.take()
            await self._sign([taken])
            self.figures.done += 1
            self.figures.done_bytes += taken.size
            return True
        old = self.droppable(kept)
        if old is None:
            return False
        outcome = await self._consensus.propose(DropSnapshot(self._token(16), old))
        return not outcome.reason

    async def wait(self) -> None:
        """Wait a moment. Due times are in log time, which advances ever more rarely in an idle cluster."""
        await self._clock.sleep(STEP_S)

    async def take(self) -> None:
        """Create a snapshot now, on any full node, and sign its pointer."""
        taken = await self.maker.take()
        await self._sign([taken])

    async def _due(self, kept: Sequence[KeptSnapshot], cluster: ClusterFacts) -> bool:
        period_ms = cluster.settings["snapshot_ms"]
        if not kept:
            return await self._has_files_for_long() or cluster.log_ms >= min(period_ms, FIRST_AFTER_MS)
        last = kept[-1]
        if await asyncio.to_thread(self._is_of_earlier_generation, last):
            return True
        passed_ms = cluster.log_ms - last.log_ms
        if passed_ms >= period_ms:
            return True
        if passed_ms < PAUSE_MS_LEAST:
            return False
        changed = await self._stored_since(last)
        counts = await asyncio.to_thread(self._catalog.counts)
        return (changed > 0 or len(kept) == 1) and passed_ms >= pause_ms(last.size, changed, counts.versions)

    async def update_sealed(self) -> None:
        """On the leader, note which versions the vaults can restore; also while the worker is paused."""
        cluster = await asyncio.to_thread(self._catalog.cluster) if self._consensus.leads else None
        if cluster is None:
            return
        kept = await asyncio.to_thread(self._catalog.snapshots)
        vaults = self._members.layout.vaults
        known = max((self._known(vault) for vault in vaults), default=0)
        counts = await asyncio.to_thread(self._catalog.counts)
        newest = [snapshot for snapshot in kept if snapshot.number <= known][-1:]
        if not newest:
            self.sealed = SealedCatalog(files=counts.files)
            return
        (last,) = newest
        if last.number not in self._taken_ms:
            self._taken_ms = {last.number: int(self._clock.wall() * 1000) - (cluster.log_ms - last.log_ms)}
        newer = await self._stored_since(last)
        self.sealed = SealedCatalog(self._taken_ms[last.number], newer, counts.files)

    async def _has_files_for_long(self) -> bool:
        if not await asyncio.to_thread(self._catalog.newest_version):
            return False
        now = self._clock.now()
        if self._first_seen_at is None:
            self._first_seen_at = now
        return now - self._first_seen_at >= FIRST_AFTER_S

    async def _stored_since(self, snapshot: KeptSnapshot) -> int:
        """How many versions and tombstones are newer than a snapshot, approximately: some may be deleted."""
        return await asyncio.to_thread(self._catalog.stored_since, snapshot.taken_at)

    def _is_of_earlier_generation(self, snapshot: KeptSnapshot) -> bool:
        return self._catalog.generation(snapshot.log_index).number < self._catalog.generation().number

    async def _sign(self, kept: Sequence[KeptSnapshot]) -> None:
        """The newest generation wins, so the snapshots before a recovery keep the one in which they were made."""
        kept = kept[-SNAPSHOTS_KEPT:]
        logs = await asyncio.to_thread(lambda: [self._catalog.generation(each.log_index) for each in kept])
        for snapshot, log in zip(kept, logs, strict=True):
            pointer = SnapshotPointer(
                cluster=self._cluster,
                epoch=snapshot.epoch,
                generation=log.number,
                number=snapshot.number,
                taken_at=snapshot.taken_at,
                root=Address(snapshot.root),
                root_bytes=snapshot.root_bytes,
                size=snapshot.size,
                public_key=b"",
            )
            if self._book.lacks(pointer.rank):
                self._book.add(pointer.signed(self._identity))

    def droppable(self, kept: Sequence[KeptSnapshot]) -> int | None:
        """The oldest snapshot that is no longer needed, or None."""
        if len(kept) <= SNAPSHOTS_KEPT:
            return None
        keepers = [each.node for each in self._members.layout.members if each.is_node and each.state != "out"]
        oldest = kept[0].number
        return oldest if all(self._known(node) > oldest for node in keepers) else None
