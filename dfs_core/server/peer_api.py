"""Handlers for the requests that other nodes send to this node.

Whether the sender's role may send a request is checked earlier, by the link (`transport/sender_authorization.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager

import msgspec

from dfs_core.encoding.peer_messages import (
    ARRIVING,
    BAD,
    GOOD,
    HELD,
    MISSING,
    WANTED,
    AskBucket,
    AskChunks,
    AskInventory,
    AskMembers,
    AskName,
    AskTerm,
    CheckChunk,
    ChunkFollows,
    ChunksConfirmed,
    ChunksCopied,
    ChunksFollow,
    ChunksHeld,
    ConfirmChunks,
    CopyChunks,
    FetchChunk,
    FetchChunks,
    HurryRepair,
    MemberRecord,
    NameChecked,
    OfferAnswered,
    OfferChunks,
    Propose,
    ReadIndex,
    Redeem,
    RepairsDue,
    StoreChunk,
    StoreChunks,
    Stored,
    TermTold,
)
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, NotAllowed, RemoteProtocolError, StoreError
from dfs_core.limits import ASK_CHUNKS_MAX, ASSUMED_CHUNK_BYTES, CONFIRM_CHUNKS_MAX, SEALED_BYTES_MAX
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import Address, NodeId, split_addresses
from dfs_core.model.storage_state import FAILED
from dfs_core.replication.chunks.arrivals import Arrivals
from dfs_core.replication.chunks.chain_holder import KeptChunks, fetch_from_source, split_chunks, with_large_chunks
from dfs_core.replication.chunks.gc_fence import GcFence
from dfs_core.replication.chunks.inventory_checksums import Inventory
from dfs_core.replication.chunks.local_copies import read_small, reread, reread_many, which_intact
from dfs_core.replication.chunks.transfer_limits import PeerShares, WindowSizes
from dfs_core.replication.chunks.verify import AddressLocks
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.log.member_admission import Admission
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.workers.repair_requests import RepairRequests, check_revision
from dfs_core.server.dispatch import answers
from dfs_core.server.lock_membership.admission import LockAdmission
from dfs_core.server.node_names import NameRegistry
from dfs_core.store.base import Buffer, ChunkStore
from dfs_core.store.disks.snapshot_copies import SnapshotCopies
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.sender_authorization import RECOVERY
from dfs_core.util.buffers import recycled_buffer

Handler = Callable[[Exchange], Awaitable[None]]
StoreRequest = StoreChunk | StoreChunks | CopyChunks


class PeerApi:
    """Handles peers' requests to store and fetch chunks, use the log, list the members and join the cluster.

    `consensus` and both admissions are None on a vault.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        store: ChunkStore,
        snapshot_copies: SnapshotCopies | None,
        fence: GcFence,
        arrivals: Arrivals,
        consensus: Consensus | None,
        admission: Admission | None,
        lock_admission: LockAdmission | None,
        count_bytes: Callable[[int, int], None],
        windows: WindowSizes,
        names: NameRegistry,
        broadcast_name: Callable[[bytes], None],
        pass_on: Callable[[Sequence[Address], NodeId | None, int], None],
    ) -> None:
        """`count_bytes(stored, served)` updates the node's byte counters.

        `broadcast_name(record)` sends a new member's name record to all peers. `pass_on(addresses, sender, copies)`
        schedules forwarding these chunks to their other holders.
        """
        self._broadcast_name, self._pass_on, self._arrivals = broadcast_name, pass_on, arrivals
        self._store, self._members, self._consensus, self._admission = store, context.members, consensus, admission
        self._lock_admission = lock_admission
        self._context = context
        self._names = names
        self._snapshot_copies = snapshot_copies
        self._count_bytes, self._fence = count_bytes, fence
        self.window = PeerShares(windows.peers, windows.peer)
        self._failed_window = PeerShares(windows.peers, windows.peer)
        # Separate from `window`, or two holders that copy from each other could wait for each other's memory.
        self.copy_window = PeerShares(windows.peers, windows.peer)
        self._kept = KeptChunks(windows.upload)

    @answers(StoreChunk)
    async def _store_chunk(self, exchange: Exchange, request: StoreChunk) -> None:
        address = Address(request.address)
        if not 0 < request.size <= SEALED_BYTES_MAX:
            raise RemoteProtocolError(
                f"malformed request: an encrypted chunk must have 1 to {SEALED_BYTES_MAX} bytes, not {request.size}"
            )
        async with self._receive(exchange, [address], request) as data:
            stored = Stored(had=not await self._store.put(address, data))
        self._on_stored(exchange, request, [address], [data])
        await exchange.respond(stored)

    @answers(StoreChunks)
    async def _store_chunks(self, exchange: Exchange, request: StoreChunks) -> None:
        addresses = _batch_addresses(request)
        async with self._receive(exchange, addresses, request) as data:
            parts = split_chunks(data, request.sizes)
            await self._store.put_many(list(zip(addresses, parts, strict=True)))
        self._on_stored(exchange, request, addresses, parts)

    @answers(CopyChunks)
    async def _copy_chunks(self, exchange: Exchange, request: CopyChunks) -> None:
        addresses = _batch_addresses(request)
        self._arrivals.note_upload(exchange.link.peer)
        async with self._admit(exchange, addresses, request, self.copy_window):
            parts = await fetch_from_source(self._context.peers, request, addresses)
            if parts is not None:
                await self._store.put_many(list(zip(addresses, parts, strict=True)), verify=False)
                self._on_stored(exchange, request, addresses, parts)
        await exchange.respond(ChunksCopied(durable=parts is not None))

    def _on_stored(
        self, exchange: Exchange, request: StoreRequest, addresses: Sequence[Address], parts: Sequence[Buffer]
    ) -> None:
        self._count_bytes(request.size, 0)
        if request.keep:
            self._kept.keep(addresses, parts)
        if request.pass_on:
            self._pass_on(addresses, exchange.link.peer, request.copies)

    @asynccontextmanager
    async def _admit(
        self, exchange: Exchange, addresses: Sequence[Address], request: StoreRequest, window: PeerShares
    ) -> AsyncIterator[None]:
        """Wait until the chunks may be received and written. They count as arriving until the block ends."""
        _refuse_if_failed(self._context)
        with self._arrivals.claimed(addresses, exchange.link.peer):
            # Finish earlier deletions first: one that ran after this write would delete the new copy.
            await self._fence.wait_for(request.as_of)
            async with window.reserve(exchange.link.peer, request.size):
                yield

    @asynccontextmanager
    async def _receive(
        self, exchange: Exchange, addresses: Sequence[Address], request: StoreChunk | StoreChunks
    ) -> AsyncIterator[memoryview]:
        """Yield the bytes that follow `request`. They count against `window` until the block ends."""
        size = request.size
        self._context.peers.expect_load(size)
        async with self._admit(exchange, addresses, request, self.window):
            data = recycled_buffer(size)
            if await exchange.read_into(data) != size:
                what = "chunk has" if isinstance(request, StoreChunk) else "chunks have"
                raise RemoteProtocolError(f"malformed request: the {what} fewer bytes than announced")
            yield data

    @answers(OfferChunks)
    async def _offer_chunks(self, exchange: Exchange, request: OfferChunks) -> None:
        addresses = addresses_in(request.addresses, ASK_CHUNKS_MAX)
        await self._fence.wait_for(request.as_of)
        # Claim before the lookup: otherwise a transfer that ends in between would be seen by neither.
        claims = self._arrivals.accept_offer(addresses, exchange.link.peer)
        held = {each for each, here in zip(addresses, await self._store.which(addresses), strict=True) if here}
        self._arrivals.release({address: claim for address, claim in claims.items() if address in held})
        states = bytes(HELD if each in held else WANTED if each in claims else ARRIVING for each in addresses)
        await exchange.respond(OfferAnswered(states))

    @property
    def _read_window(self) -> PeerShares:
        """The memory for chunks that peers fetch. On failed storage, writes that hang may occupy all of `window`."""
        return self._failed_window if self._context.storage.current.state == FAILED else self.window

    @answers(FetchChunk)
    async def _fetch_chunk(self, exchange: Exchange, request: FetchChunk) -> None:
        address = Address(request.address)
        async with self._read_window.reserve(exchange.link.peer, ASSUMED_CHUNK_BYTES):
            try:
                data = await self._store.get(address)
            except ChunkNotFound:
                data = await self._recall(address)
            await exchange.respond(ChunkFollows(len(data)))
            await exchange.send(data, last=True)
        self._count_bytes(0, len(data))

    async def _recall(self, address: Address) -> bytes:
        """Return a chunk that this vault keeps only in the copy of a snapshot, or under its deletion hold.

        Raises ChunkNotFound if there is no such chunk, and also if it is damaged, because no node could repair it.
        """
        if self._snapshot_copies is not None and (data := await self._snapshot_copies.get(address)):
            return data
        try:
            return await self._store.recall(address)
        except ChunkCorrupt as error:
            raise ChunkNotFound(str(address), "this node has no good copy") from error

    @answers(FetchChunks)
    async def _fetch_chunks(self, exchange: Exchange, request: FetchChunks) -> None:
        addresses = addresses_in(request.addresses, ASK_CHUNKS_MAX)
        if not 0 < request.size_max <= SEALED_BYTES_MAX:
            raise RemoteProtocolError(
                f"malformed request: a peer can fetch 1 to {SEALED_BYTES_MAX} bytes at a time, not {request.size_max}"
            )
        async with self._read_window.reserve(exchange.link.peer, request.size_max):
            parts = self._kept.take(addresses, request.size_max) if request.kept else None
            if parts is None:
                parts = await read_small(self._store, addresses, request.size_max)
            if request.kept:
                parts = await with_large_chunks(self._store, addresses, parts, request.size_max)
            data = parts[0] if len(parts) == 1 else b"".join(parts)
            await exchange.respond(ChunksFollow([len(part) for part in parts], len(data)))
            await exchange.send(data, last=True)
        self._count_bytes(0, len(data))

    @answers(AskChunks)
    async def _ask_chunks(self, exchange: Exchange, request: AskChunks) -> None:
        raw = request.addresses
        if len(raw) % Address.size or len(raw) > ASK_CHUNKS_MAX * Address.size:
            raise RemoteProtocolError(
                f"malformed request: expected at most {ASK_CHUNKS_MAX} chunk addresses of {Address.size} bytes"
            )
        addresses = [Address(each) for each in split_addresses(raw)]
        if exchange.link.role != RECOVERY:
            _refuse_if_failed(self._context)
        await self._fence.wait_for(request.as_of)
        if request.verify:
            await exchange.respond(ChunksHeld(bytes(await which_intact(self._store, addresses))))
            return
        # Chunks under a deletion hold must not count as copies. Only a recovery looks for them.
        which = self._store.which_here if exchange.link.role == RECOVERY or request.with_held else self._store.which
        await exchange.respond(ChunksHeld(bytes(await which(addresses))))

    @answers(CheckChunk)
    async def _check_chunk(self, exchange: Exchange, request: CheckChunk) -> None:
        await exchange.respond(await reread(self._store, Address(request.address)))

    @answers(Propose)
    async def _propose(self, exchange: Exchange, request: Propose) -> None:
        await exchange.respond(self._require_consensus().accept(request, exchange.link.peer))

    @answers(ReadIndex)
    async def _read_index(self, exchange: Exchange, request: ReadIndex) -> None:
        await exchange.respond(await self._require_consensus().answer_read_index(exchange.link.peer, request.term))

    @answers(AskTerm)
    async def _ask_term(self, exchange: Exchange, _: AskTerm) -> None:
        await exchange.respond(TermTold(self._consensus.reported_term if self._consensus else 0))

    def _require_consensus(self) -> Consensus:
        if self._consensus is None:
            raise NotAllowed("a vault has no Raft log; send this request to a full node")
        return self._consensus

    @answers(AskMembers)
    async def _ask_members(self, exchange: Exchange, request: AskMembers) -> None:
        known = self._members.known
        if known.revision <= request.revision:
            known = msgspec.structs.replace(known, members=[])
        elif exchange.link.role == RECOVERY:
            known = msgspec.structs.replace(known, members=[*map(self._with_current_addresses, known.members)])
        if self._consensus is not None:
            known = msgspec.structs.replace(known, voters=list(self._consensus.configuration.voters))
        await exchange.respond(known)

    def _with_current_addresses(self, record: MemberRecord) -> MemberRecord:
        """Return `record` with the addresses that its node has announced, so that a recovery finds it if it runs.

        The member list has only the addresses with which a node joined, and none for the cluster's first node.
        """
        current = self._context.peers.addresses(NodeId(record.node))
        return msgspec.structs.replace(record, addresses=[*current] or record.addresses)

    def _current_admission(self) -> Admission:
        """Return the part that admits members, with its clock updated. Raises NotAllowed on a vault."""
        if self._admission is None:
            raise NotAllowed("a vault cannot admit members; join through a full node")
        self._admission.tick()
        return self._admission

    @answers(AskName)
    async def _ask_name(self, exchange: Exchange, request: AskName) -> None:
        await asyncio.to_thread(self._current_admission().check_open, request.secret)
        await exchange.respond(NameChecked(bool(request.name and self._names.with_name(request.name))))

    @answers(Redeem)
    async def _redeem(self, exchange: Exchange, request: Redeem) -> None:
        admission = self._current_admission()
        record, spent = await asyncio.to_thread(admission.check, request)
        assert self._lock_admission is not None, "a node with an admission has it"
        await self._lock_admission.check(record, request, exchange.link)
        await admission.admit(record, spent, request.level, request.room)
        if request.name:
            self._broadcast_name(request.name)
        admitted = await asyncio.to_thread(admission.welcome, record)
        shares_name = self._names.is_shared(NodeId(record.node))
        is_lock_next = await self._lock_admission.is_lock_next(record, request, exchange.link)
        await exchange.respond(msgspec.structs.replace(admitted, shares_name=shares_name, is_lock_next=is_lock_next))


class CopiesApi:
    """Handles peers' requests about this node's chunk copies, for audits, repair and rebalancing. Also runs on vaults.

    Peers can list the copies, report missing or misplaced ones, and have copies verified before they delete their own.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        store: ChunkStore,
        inventory: Inventory,
        locks: AddressLocks,
        requests: RepairRequests,
        fence: Callable[[int], Awaitable[None]],
        hurry: Callable[[], Awaitable[None]],
    ) -> None:
        """`fence(as_of)` waits until this node has carried out all deletions up to the log index `as_of`."""
        self._context, self._node, self._members = context, context.node, context.members
        self._store, self._inventory, self._locks = store, inventory, locks
        self._requests = requests
        self._fence, self._hurry = fence, hurry

    @answers(AskInventory)
    async def _ask_inventory(self, exchange: Exchange, request: AskInventory) -> None:
        _refuse_if_failed(self._context)
        await exchange.respond(self._inventory.changes_since(request.nonce, request.since))

    @answers(AskBucket)
    async def _ask_bucket(self, exchange: Exchange, request: AskBucket) -> None:
        await exchange.respond(await self._inventory.list_partition(self._store, request))

    @answers(RepairsDue)
    async def _repairs_due(self, exchange: Exchange, request: RepairsDue) -> None:
        assert exchange.link.peer is not None, "only full nodes send this request"
        self._requests.announced(exchange.link.peer, request)

    @answers(ConfirmChunks)
    async def _confirm_chunks(self, exchange: Exchange, request: ConfirmChunks) -> None:
        addresses = addresses_in(request.addresses, CONFIRM_CHUNKS_MAX)
        _check_copies(addresses, request.copies)
        check_revision(request.revision, self._members.revision)
        _refuse_if_failed(self._context)  # the sender would delete its own copies
        await self._fence(request.as_of)
        async with self._locks.hold(addresses):
            check_revision(request.revision, self._members.revision)
            found = await self._verify_copies(addresses, request.copies or bytes(len(addresses)))
            check_revision(request.revision, self._members.revision)  # a slow disk may have taken many seconds
        await exchange.respond(ChunksConfirmed(found))

    async def _verify_copies(self, addresses: Sequence[Address], copies: bytes) -> bytes:
        """Reread and verify this node's copies of these chunks, and return GOOD, BAD or MISSING for each.

        A chunk that the layout does not assign to this node counts as MISSING. `copies` has each chunk's target number
        of copies; 0 means the cluster's setting.
        """
        layout = self._members.layout
        placed = [
            address
            for address, number in zip(addresses, copies, strict=True)
            if self._node in holders(address.digest, layout, number)
        ]
        states = {
            address: GOOD if checked.held else BAD if checked.damaged else MISSING
            for address, checked in zip(placed, await reread_many(self._store, placed), strict=True)
        }
        return bytes(states.get(address, MISSING) for address in addresses)

    @answers(HurryRepair)
    async def _hurry_repair(self, exchange: Exchange, _: HurryRepair) -> None:
        await self._hurry()


def _batch_addresses(request: StoreChunks | CopyChunks) -> list[Address]:
    """Return the addresses of a batch to store. Raises RemoteProtocolError if it is malformed."""
    addresses = addresses_in(request.addresses, ASK_CHUNKS_MAX)
    sizes = request.sizes
    if not (len(sizes) == len(addresses) and min(sizes, default=0) > 0 and sum(sizes) == request.size):
        raise RemoteProtocolError(
            f"malformed request: {len(addresses)} chunks, {len(sizes)} sizes and a total of {request.size} bytes"
            " are inconsistent"
        )
    if request.size > SEALED_BYTES_MAX:
        raise RemoteProtocolError(
            f"malformed request: a batch of chunks can have at most {SEALED_BYTES_MAX} bytes, not {request.size}"
        )
    return addresses


def _refuse_if_failed(context: NodeContext) -> None:
    """Raise StoreError if this node's storage has failed, so that no peer relies on it."""
    if context.is_out_of_service:
        raise StoreError(context.why_unusable(context.node))


def _check_copies(addresses: Sequence[Address], copies: bytes) -> None:
    if copies and len(copies) != len(addresses):
        raise RemoteProtocolError(f"malformed request: {len(addresses)} chunk addresses but {len(copies)} copy counts")


def addresses_in(packed: bytes, most: int) -> list[Address]:
    """Split `packed` into chunk addresses of 32 bytes each.

    Raises RemoteProtocolError if its length is not a multiple of 32, or if it has more than `most` addresses.
    """
    if len(packed) % Address.size or len(packed) > most * Address.size:
        raise RemoteProtocolError(
            f"malformed message: expected at most {most} chunk addresses of {Address.size} bytes,"
            f" got {len(packed)} bytes"
        )
    return [Address(each) for each in split_addresses(packed)]
