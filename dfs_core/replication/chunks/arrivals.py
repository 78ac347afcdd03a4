"""Track the chunks that are on their way to this node, so that each is transferred once.

A node that was offline fetches its missing chunks, while other nodes send it the same chunks and readers request them.
Each of these first claims the chunk here. A reader that finds it claimed waits for that transfer, and repair tries
again later.

An arriving chunk never counts as a copy: only the chunk store says what this node holds. A claim is only a hint. It is
void once its sender is unreachable or `CLAIM_S` have passed, so a stalled transfer costs at most a second one.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

from dfs_core.errors import DfsError
from dfs_core.limits import MIB
from dfs_core.model.ids import Address, NodeId
from dfs_core.store.base import Buffer, ChunkStore, intact

_log = logging.getLogger(__name__)

CLAIM_S = 30.0  # as long as a fetch waits for its response

UPLOADING_S = 60.0  # a node counts as uploading for this long, since a slow holder sees few of its chunks

OFFERS_MAX = 65_536  # claims of peers that are remembered; further offers are accepted without a claim

UNWRITTEN_BYTES_MAX = 64 * MIB  # if the disk is slower than the readers, further chunks are left to repair


@dataclass(slots=True, eq=False)
class Claim:
    """One transfer of a chunk to this node. `sender` is None if this node fetches the chunk."""

    sender: NodeId | None
    since: float
    data: Buffer | None = None  # unverified; set while a fetched chunk is being written
    ready: asyncio.Event = field(default_factory=asyncio.Event)  # set once there is `data`, or the transfer has ended


class Arrivals:
    """The table of chunks that are being transferred to this node."""

    def __init__(self, alive: Callable[[], frozenset[NodeId]]) -> None:
        self._alive = alive
        self._claims: dict[Address, Claim] = {}
        self._uploading_until: dict[NodeId | None, float] = {}

    def note_upload(self, node: NodeId | None) -> None:
        """Record that `node` has made this node part of an upload's chain."""
        self._uploading_until[node] = asyncio.get_running_loop().time() + UPLOADING_S

    def is_uploading(self, node: NodeId) -> bool:
        """Return whether uploads of `node` have needed its port recently."""
        return asyncio.get_running_loop().time() < self._uploading_until.get(node, 0.0)

    def get(self, address: Address) -> Claim | None:
        """Return the valid claim on a chunk, or None if there is none."""
        claim = self._claims.get(address)
        if claim is None:
            return None
        expired = asyncio.get_running_loop().time() >= claim.since + CLAIM_S
        if expired or (claim.sender is not None and claim.sender not in self._alive()):
            self.release({address: claim})
            return None
        return claim

    def claim(self, addresses: Iterable[Address], sender: NodeId | None = None) -> dict[Address, Claim]:
        """Claim the chunks that are not arriving yet, and return the claims. A sender also gets its earlier claims."""
        now, claims = asyncio.get_running_loop().time(), {}
        for address in addresses:
            claim = self.get(address)
            if claim is None:
                claims[address] = self._claims[address] = Claim(sender, now)
            elif sender is not None and claim.sender == sender:
                claims[address] = claim
        return claims

    def release(self, claims: Mapping[Address, Claim]) -> None:
        for address, claim in claims.items():
            claim.ready.set()
            if self._claims.get(address) is claim:
                del self._claims[address]

    @contextmanager
    def claimed(self, addresses: Iterable[Address], sender: NodeId | None = None) -> Iterator[dict[Address, Claim]]:
        """Hold the result of `claim` during the block. Claims that the block removes from it are not released."""
        claims = self.claim(addresses, sender)
        try:
            yield claims
        finally:
            self.release(claims)

    def accept_offer(self, addresses: Sequence[Address], sender: NodeId | None) -> dict[Address, Claim]:
        """Claim chunks that `sender` is about to send. The claims end with its request to store them, or expire."""
        while self._claims and self.get(next(iter(self._claims))) is None:
            pass  # `get` has dropped the oldest claim, whose chunk was never sent
        claims = self.claim(addresses, sender)
        if len(self._claims) > OFFERS_MAX:
            self.release(claims)
        return claims

    async def wait(self, claim: Claim, patience_s: float) -> bool:
        """Wait for a transfer until it is `patience_s` old. Return whether it has ended or its data has arrived."""
        if not claim.ready.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout_at(claim.since + patience_s):
                    await claim.ready.wait()
        return claim.ready.is_set()


class ReadCopyWriter:
    """Stores the chunks that this node should hold and has fetched for a reader, in the background.

    A chunk that is not stored, for whatever reason, is left to repair.
    """

    def __init__(
        self,
        store: ChunkStore,
        arrivals: Arrivals,
        *,
        has_room: Callable[[int], bool],
        referenced: Callable[[Sequence[Address]], Awaitable[list[bool]]] | None,
        restored: Callable[[Address, int], None] | None,
    ) -> None:
        self._store, self._arrivals = store, arrivals
        self._has_room, self._referenced, self._restored = has_room, referenced, restored
        self._writes: set[asyncio.Task[None]] = set()
        self._unwritten_bytes = 0

    def keep(self, fetched: Mapping[Address, Buffer], claims: dict[Address, Claim]) -> None:
        """Start storing the `fetched` chunks that are in `claims`, and take their claims out of it until that ends."""
        chunks = {address: data for address, data in fetched.items() if address in claims}
        size = sum(map(len, chunks.values()))
        for address, data in chunks.items():
            claims[address].data = chunks[address] = bytes(data)  # the reader owns its buffer
            claims[address].ready.set()
        if not chunks or self._unwritten_bytes + size > UNWRITTEN_BYTES_MAX or not self._has_room(size):
            return
        taken = {address: claims.pop(address) for address in chunks}

        def finish(task: asyncio.Task[None]) -> None:
            self._writes.discard(task)
            self._unwritten_bytes -= size
            self._arrivals.release(taken)

        self._unwritten_bytes += size
        task = asyncio.create_task(self._write(chunks), name="keep-read-chunks")
        self._writes.add(task)
        task.add_done_callback(finish)

    async def _write(self, chunks: Mapping[Address, Buffer]) -> None:
        addresses = list(chunks)
        try:
            parts = await asyncio.to_thread(intact, addresses, list(chunks.values()))
            # Garbage collection may have deleted a chunk during the read. If it does so after this check, the audit
            # finds the copy, as it does after a repair.
            needed = await self._referenced(addresses) if self._referenced else [True] * len(addresses)
            good = [(address, part) for address, part, ok in zip(addresses, parts, needed, strict=True) if part and ok]
            if len(good) == 1:
                await self._store.put(*good[0], verify=False)
            elif good:
                await self._store.put_many(good, verify=False)
        except DfsError as error:
            _log.debug("cannot keep %d chunks that were fetched for a reader: %s", len(chunks), error)
            return
        if self._restored:
            for address, part in good:
                self._restored(address, len(part))

    async def close(self) -> None:
        """Wait for the writes that have begun."""
        await asyncio.gather(*self._writes, return_exceptions=True)
