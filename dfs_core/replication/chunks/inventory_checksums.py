"""The chunk inventory: a checksum per partition of the chunks on each node, which the leader audits against the
catalog.

A partition is the set of chunks that share the first 12 bits of their address; messages and the `ChunkStore` interface
call it a "bucket". `Inventory` holds this node's checksums, and `InventoriedStore` wraps the chunk store to report each
change to it. At startup, the checksums come from `ChunkStore.summarize` while the chunk store is in use; on a local
disk, most are saved (`store/local/partition_summaries.py`). `InventoryReports` collects those of all nodes on the
leader.

A checksum can be wrong if the effect of a change is unknown: a call was cancelled or failed, two changes to a chunk
overlapped, or another program deleted files. A suspect partition is recounted soon. So is one for which a listing by
scrub or the audit gives another checksum, or in which a chunk was not found (`missing_copies.py`). A wrong checksum is
harmless, because holders are queried for the chunk itself before anything is deleted.

HEALTHY must not rest on checksums that this node knows to be wrong. `Inventory.losses` therefore rises whenever copies
may be gone that the node has not deleted, and the inventory reports `recounting` until it knows which ones
(`model/audit/count_basis.py`). The earlier checksums stay in use for repair, because a slow disk may need an hour for
this.

A chunk that is listed with an impossible size is damaged, for example by a power failure. It is examined immediately,
because its node would otherwise count as a holder until the next scrub pass.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import compress, islice
from typing import TypeVar

from dfs_core.clock import Clock
from dfs_core.encoding.peer_messages import (
    CHUNK_HELD,
    PARTITION_SUM,
    AskBucket,
    AskInventory,
    BucketListed,
    InventoryKnown,
)
from dfs_core.errors import DfsError, RemoteProtocolError, StoreError
from dfs_core.limits import PARTITION_PAGE_MAX
from dfs_core.model.ids import DIGEST_BYTES, EMPTY_SUM, PARTITION_COUNT, Address, NodeId, PartitionSum, sum_of
from dfs_core.store.base import Buffer, ChunkStore, Summaries, Usage, is_possible_size
from dfs_core.transport.mesh import Mesh
from dfs_core.util.task_record import TaskRecord

Counted = TypeVar("Counted", Address, int)


PAGE = 1024  # chunks per page of a listing

RECOUNT_INTERVAL_S = 0.25  # between recounts of suspect partitions

# In partitions. A count of copies asks every node for every chunk, so in a large cluster it puts all partitions in
# doubt, again and again. Checking them must leave the node its time for repair.
DOUBTS_PER_INTERVAL = 4

RETRY_S = 5.0  # after a disk error


class _InventoryChange:
    """The effect of a chunk store operation in progress, which `InventoriedStore` fills in when it completes."""

    delta = 0  # +1 if the chunk was added, -1 if it was deleted
    certain = False


class Inventory:
    """The checksums of this node's chunks, one per partition. Not thread-safe: use it only in the event loop."""

    def __init__(self, nonce: bytes) -> None:
        """Create an inventory in which nothing is counted yet. `nonce` must be different each time the node starts."""
        self._nonce = nonce
        self.operations = 0  # those that have ended; each may have added or deleted one chunk
        self.losses = 0  # how often copies were, or may have been, lost
        self._sums: dict[int, PartitionSum] = {}  # empty partitions are omitted
        self._changed: dict[int, int] = {}  # partition → sequence number of its last change, oldest first
        self._sequence = 0
        self._uncounted = set(range(PARTITION_COUNT))
        self._outdated = set(self._uncounted)  # partitions to get from `ChunkStore.summarize`
        self._distrusted: set[int] = set()  # those of them that may have lost copies
        self._loss_searches = 0  # the open blocks of `searching_for_losses`
        self._suspect: dict[int, None] = {}
        self._doubted: dict[int, set[Address]] = {}  # the chunks that were not found, by partition
        self._changing: dict[Address, int] = {}  # the number of changes in progress, by chunk
        self._busy: dict[int, int] = {}  # the same, by partition
        self._changes = 0  # increases whenever a change ends
        self._touched: dict[int, int] = {}  # its value after the last change of each partition
        self._bad_sizes: list[Address] = []  # chunks listed with an impossible size and not examined yet
        self._change_ended = asyncio.Event()
        self._recount_requested = asyncio.Event()
        self.task = TaskRecord("inventory", "count the copies on this node")

    # -- checksums

    @property
    def counted(self) -> bool:
        """Whether every partition has been counted since the node started."""
        return not self._uncounted

    @property
    def chunks(self) -> int:
        """The number of chunks in the partitions that have been counted."""
        return sum(each.chunks for each in self._sums.values())

    def sum_of(self, partition: int) -> PartitionSum:
        """Return the checksum of `partition`, or the empty checksum if it has not been counted yet."""
        return self._sums.get(partition, EMPTY_SUM)

    def changes_since(self, nonce: bytes, since: int) -> InventoryKnown:
        """Return the partition checksums that changed after the sequence number `since`.

        `nonce` identifies the run of this node that `since` refers to. If this node has restarted since then, all
        checksums are returned.
        """
        if nonce != self._nonce:
            since = 0
        changed: list[bytes] = []
        for partition, sequence in reversed(self._changed.items()):
            if sequence <= since:
                break
            found = self.sum_of(partition)
            if found == EMPTY_SUM and self.counted and not since:
                continue
            changed.append(PARTITION_SUM.pack(partition, found.digest.to_bytes(DIGEST_BYTES, "big"), found.chunks))
        recounting = bool(self._distrusted or self._loss_searches)
        return InventoryKnown(self._nonce, self._sequence, self.counted, b"".join(changed), recounting)

    async def list_partition(self, store: ChunkStore, request: AskBucket) -> BucketListed:
        """Return one page of the chunks in the partition `request.bucket`, with their sizes.

        Raises RemoteProtocolError if there is no such partition, and InvalidInput if `request.after` is not an address.
        """
        if not 0 <= request.bucket < PARTITION_COUNT:
            raise RemoteProtocolError(
                f"malformed request: partitions are numbered 0 to {PARTITION_COUNT - 1}, not {request.bucket}"
            )
        after = Address(request.after) if request.after else None
        changes = self._changes
        page = await store.list_bucket(request.bucket, after, PARTITION_PAGE_MAX)
        if after is None and len(page) < PARTITION_PAGE_MAX and self._is_unchanged(request.bucket, changes):
            self.compare(request.bucket, sum_of(address.digest for address, _ in page), request.bucket + 1)
        packed = b"".join(CHUNK_HELD.pack(address.digest, size) for address, size in page)
        return BucketListed(packed, more=len(page) == PARTITION_PAGE_MAX)

    # -- changes

    @contextmanager
    def changing(self, address: Address) -> Iterator[_InventoryChange]:
        """Wrap a chunk store operation on `address`, whose effect the caller records in the yielded object.

        Afterwards, the partition's checksum is updated. If the effect is uncertain, a recount is scheduled.
        """
        partition = address.partition
        self._drop_doubt(address)
        overlaps = address in self._changing
        self._changing[address] = self._changing.get(address, 0) + 1
        self._busy[partition] = self._busy.get(partition, 0) + 1
        change = _InventoryChange()
        try:
            yield change
        finally:
            overlaps = overlaps or self._changing[address] > 1
            _decrement(self._changing, address)
            _decrement(self._busy, partition)
            self.operations += 1
            self._touch(partition)
            if partition not in self._uncounted:
                if change.delta:
                    before = self.sum_of(partition)
                    self._set(
                        partition, before.plus(address.digest) if change.delta > 0 else before.minus(address.digest)
                    )
                if overlaps or not change.certain:
                    self.schedule_recount(partition)
            self._change_ended.set()

    @contextmanager
    def changing_all(self, addresses: Sequence[Address]) -> Iterator[list[_InventoryChange]]:
        """Wrap a chunk store operation on several chunks, like `changing` for each of `addresses`."""
        with ExitStack() as stack:
            yield [stack.enter_context(self.changing(address)) for address in addresses]

    def _touch(self, partition: int) -> None:
        self._touched[partition] = self._changes = self._changes + 1

    def _is_unchanged(self, partition: int, since: int) -> bool:
        """Return whether no change to `partition` is in progress, or has ended since `_changes` was `since`."""
        return partition not in self._busy and self._touched.get(partition, 0) <= since

    def compare(self, partition: int, found: PartitionSum, end: int) -> None:
        """Check the inventory against a listing of the chunk store, and schedule a recount wherever they differ.

        `found` is the checksum that the listing gave for `partition`. The partitions after it and before `end` were
        empty.
        """
        for passed in [partition, *self._nonempty_between(partition, end)]:
            if passed not in self._uncounted and self.sum_of(passed) != (found if passed == partition else EMPTY_SUM):
                self.schedule_recount(passed)

    def _nonempty_between(self, partition: int, end: int) -> list[int]:
        """Return the partitions strictly between `partition` and `end` that the inventory records as not empty."""
        between = range(partition + 1, end)
        if len(between) > len(self._sums):
            return sorted(nonempty for nonempty in self._sums if nonempty in between)
        return [passed for passed in between if passed in self._sums]

    def schedule_recount(self, partition: int) -> None:
        """Schedule `partition` to be recounted soon, because its checksum may be wrong."""
        self._suspect[partition] = None
        self._recount_requested.set()

    def doubt(self, absent: Iterable[Address]) -> None:
        """Find out soon whether these chunks, which a lookup has not found, are still counted.

        Most were never here, and an upload is about to store them. So the check waits a moment, and is dropped for the
        chunks that have arrived by then.
        """
        for address in absent:
            if address.partition in self._sums:
                self._doubted.setdefault(address.partition, set()).add(address)
                self._recount_requested.set()

    def _drop_doubt(self, address: Address) -> None:
        if absent := self._doubted.get(address.partition):
            absent.discard(address)
            if not absent:
                del self._doubted[address.partition]

    def refresh(self, partitions: Iterable[int]) -> None:
        """Get the checksums of `partitions` from the chunk store again, because chunks may have come or gone."""
        for partition in partitions:
            self._outdated.add(partition)
            self._touch(partition)
        self._recount_requested.set()

    def distrust_all(self) -> None:
        """Count all partitions again, because any of them may have lost copies."""
        self.losses += 1
        self._distrusted.update(range(PARTITION_COUNT))
        self.refresh(range(PARTITION_COUNT))

    @contextmanager
    def searching_for_losses(self) -> Iterator[None]:
        """Wrap the chunk store's own recount after a loss. Until it ends, the store's summaries are wrong, too."""
        self.losses += 1
        self._loss_searches += 1
        try:
            yield
        finally:
            self._loss_searches -= 1
            self.distrust_all()

    def _set(self, partition: int, found: PartitionSum) -> None:
        if found == self.sum_of(partition):
            return
        if found.chunks < 0:  # more chunks were deleted than counted, and messages cannot carry a negative count
            self.schedule_recount(partition)
            return
        if found.chunks or found.digest:
            self._sums[partition] = found
        else:
            self._sums.pop(partition, None)
        self._report(partition)

    def _report(self, partition: int) -> None:
        self._sequence += 1
        self._changed.pop(partition, None)
        self._changed[partition] = self._sequence

    # -- counting

    async def run(
        self, store: ChunkStore, clock: Clock, examine: Callable[[Address], Awaitable[object]] | None = None
    ) -> None:
        """Count all partitions, then recount the suspect ones until cancelled. It does no I/O while there are none.

        `store` is the underlying chunk store, not the `InventoriedStore`. `examine` is called for each chunk with an
        impossible size, to read and repair it. A count that fails with a disk error is retried.
        """
        while True:
            self._recount_requested.clear()
            try:
                await self._count_outdated(store)
                while self._bad_sizes:
                    with suppress(StoreError):  # scrub finds the chunk again
                        address = self._bad_sizes.pop()
                        if examine is not None:
                            await examine(address)
                if self._suspect or self._doubted:
                    doubted = [*islice(self._doubted, DOUBTS_PER_INTERVAL)]
                    if self._suspect:
                        await self._count_suspect(store)
                    await clock.sleep(RECOUNT_INTERVAL_S)
                    await self._check_doubted(store, doubted)
                    self.task.succeeded()
                else:
                    self.task.succeeded()
                    await self._recount_requested.wait()
            except StoreError as error:  # the disk may work again later
                self.task.failed(error)
                await clock.sleep(RETRY_S)

    async def _count_suspect(self, store: ChunkStore) -> None:
        partition = next(iter(self._suspect))
        del self._suspect[partition]
        try:
            await self.count(store, partition)
        except StoreError:
            self._suspect[partition] = None
            raise

    async def _check_doubted(self, store: ChunkStore, partitions: Sequence[int]) -> None:
        """Refresh those of `partitions` that are still in doubt, if the chunk store has another checksum for them."""
        for partition in partitions:
            if self._doubted.pop(partition, None):
                try:
                    found = await store.summarize(range(partition, partition + 1))
                except StoreError:
                    self.schedule_recount(partition)
                    raise
                if found.unknown or found.sums.get(partition, EMPTY_SUM) != self.sum_of(partition):
                    self.refresh([partition])

    async def _count_outdated(self, store: ChunkStore) -> None:
        while self._outdated:
            first, changes = min(self._outdated), self._changes
            end = next((each for each in range(first, PARTITION_COUNT) if each not in self._outdated), PARTITION_COUNT)
            found = await store.summarize(range(first, end))
            done = set(range(first, found.end))
            changed = {each for each in (*self._touched, *self._busy) if not self._is_unchanged(each, changes)}
            self._accept(done - changed - found.unknown, found.sums)
            for partition in sorted(done.intersection(found.unknown.union(self._busy))):
                await self.count(store, partition)

    def _accept(self, partitions: set[int], sums: Mapping[int, PartitionSum]) -> None:
        """Record the checksums of `partitions`. Those that `sums` omits are empty."""
        for partition in sorted(each for each in partitions if each in sums or each in self._sums):
            found = sums.get(partition, EMPTY_SUM)
            if found.chunks < self.sum_of(partition).chunks and partition not in self._distrusted:
                self.losses += 1
            self._set(partition, found)
        self._outdated -= partitions
        self._distrusted -= partitions
        if new := self._uncounted & partitions:
            self._uncounted -= new
            self._sequence += 1  # finishing the count is a change to report, too
            for partition in sorted(new) if self._uncounted else ():  # until then, even an empty partition is news
                self._report(partition)

    async def count(self, store: ChunkStore, partition: int) -> None:
        """Read `partition` from the disk and update its checksum, starting over if it changes meanwhile.

        Raises StoreError if the disk cannot be read, leaving the checksum unchanged.
        """
        while True:
            while partition in self._busy:
                self._change_ended.clear()
                await self._change_ended.wait()
            changes = self._changes
            found = await store.summarize(range(partition, partition + 1), reread=True)
            sums = {partition: await self._list(store, partition)} if found.unknown else found.sums
            if self._is_unchanged(partition, changes):
                self._accept({partition}, sums)
                return

    async def _list(self, store: ChunkStore, partition: int) -> PartitionSum:
        found, after = EMPTY_SUM, None
        while page := await store.list_bucket(partition, after, PAGE):
            if bad := [address for address, size_bytes in page if not is_possible_size(size_bytes)]:
                self._bad_sizes += bad
                self._recount_requested.set()
            found, after = found.joined(sum_of(address.digest for address, _ in page)), page[-1][0]
        return found


def _decrement(counts: dict[Counted, int], key: Counted) -> None:
    counts[key] -= 1
    if not counts[key]:
        del counts[key]


class InventoriedStore(ChunkStore):
    """A chunk store wrapper that reports every added or deleted chunk to an `Inventory`."""

    def __init__(self, store: ChunkStore, inventory: Inventory) -> None:
        self._store, self._inventory = store, inventory

    async def put(self, address: Address, data: Buffer, *, verify: bool = True) -> bool:
        with self._inventory.changing(address) as change:
            had = await self._store.has(address)  # needed because `put` also returns True if it replaces a damaged copy
            new = await self._store.put(address, data, verify=verify)
            change.delta, change.certain = int(new and not had), True
        return new

    async def put_many(self, chunks: Sequence[tuple[Address, Buffer]], *, verify: bool = True) -> list[bool]:
        addresses = [address for address, _ in chunks]
        with self._inventory.changing_all(addresses) as changes:
            had = await self._store.which(addresses)
            new = await self._store.put_many(chunks, verify=verify)
            for change, is_new, was_here in zip(changes, new, had, strict=True):
                change.delta, change.certain = int(is_new and not was_here), True
        return new

    async def settle(self, addresses: Sequence[Address]) -> None:
        await self._store.settle(addresses)

    async def which_packed(self, addresses: Sequence[Address]) -> list[bool]:
        return await self._store.which_packed(addresses)

    async def list_packed(self, after: bytes, limit: int) -> list[tuple[bytes, Address, int]]:
        return await self._store.list_packed(after, limit)

    async def delete(self, address: Address) -> bool:
        return (await self.delete_many([address]))[0]

    async def delete_many(self, addresses: Sequence[Address]) -> list[bool]:
        with self._inventory.changing_all(addresses) as changes:
            had = await self._store.which(addresses)  # a copy that was never flushed was not counted
            were_here = await self._store.delete_many(addresses)
            for change, was_here, was_counted in zip(changes, were_here, had, strict=True):
                change.delta, change.certain = -int(was_here and was_counted), True
        return were_here

    async def quarantine(self, address: Address) -> bool:
        with self._inventory.changing(address) as change:
            quarantined = await self._store.quarantine(address)
            change.delta, change.certain = -int(quarantined), True
        if quarantined:
            self._inventory.losses += 1
        return quarantined

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        return await self._store.get(address, verify=verify)

    async def get_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        return await self._store.get_many(addresses, size_max)

    async def recall(self, address: Address) -> bytes:
        return await self._store.recall(address)

    async def list_held(self, after: bytes, limit: int) -> Sequence[Address]:
        return await self._store.list_held(after, limit)

    async def has(self, address: Address) -> bool:
        return await self._store.has(address)

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        return await self._store.which(addresses)

    async def which_here(self, addresses: Sequence[Address]) -> list[bool]:
        return await self._store.which_here(addresses)

    async def list_bucket(self, bucket: int, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        return await self._store.list_bucket(bucket, after, limit)

    async def list(self, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        return await self._store.list(after, limit)

    async def summarize(self, partitions: range, *, reread: bool = False) -> Summaries:
        return await self._store.summarize(partitions, reread=reread)

    def set_capacity(self, capacity_bytes: int) -> None:
        self._store.set_capacity(capacity_bytes)

    async def usage(self) -> Usage:
        return await self._store.usage()

    async def reclaim(self) -> None:
        await self._store.reclaim()

    async def recount(self) -> None:
        await self._store.recount()

    async def close(self) -> None:
        await self._store.close()


ASK_TIMEOUT_S = 2.0

LIST_TIMEOUT_S = 10.0

_CHUNKS_BYTES = 4

_SUM_BYTES = DIGEST_BYTES + _CHUNKS_BYTES

_EMPTY_SUM = bytes(_SUM_BYTES)

_UNKNOWN = bytes([1]) + bytes(255)


class InventoryReport:
    """The partition checksums that one node last reported, packed into 20 bytes per partition."""

    def __init__(self) -> None:
        self.nonce, self.sequence, self.counted = b"", 0, False
        self.recounting = False  # as in InventoryKnown
        self.chunks = 0  # the total over all partitions
        self.nonempty: set[int] = set()  # partitions that are not empty
        self._sums = bytearray(PARTITION_COUNT * _SUM_BYTES)
        self._known = bytearray(PARTITION_COUNT)

    def knows(self, partition: int) -> bool:
        """Return whether the node has counted and reported `partition`."""
        return self.counted or self._known[partition] == 1

    def sum_of(self, partition: int) -> PartitionSum:
        """Return the reported checksum of `partition`, or the empty checksum if none was reported."""
        at = partition * _SUM_BYTES
        digest = self._sums[at : at + DIGEST_BYTES]
        chunks = self._sums[at + DIGEST_BYTES : at + _SUM_BYTES]
        return PartitionSum(int.from_bytes(digest, "big"), int.from_bytes(chunks, "big"))

    def merge(self, response: InventoryKnown) -> Sequence[int]:
        """Merge the node's `response` into this report, and return the partitions that changed."""
        changed: set[int] = set()
        if response.counted and not self.counted:
            changed.update(compress(range(PARTITION_COUNT), self._known.translate(_UNKNOWN)))
        for partition, digest, chunks in PARTITION_SUM.iter_unpack(response.buckets):
            self.chunks += chunks - self.sum_of(partition).chunks
            at = partition * _SUM_BYTES
            packed_sum = digest + chunks.to_bytes(_CHUNKS_BYTES, "big")
            self._sums[at : at + _SUM_BYTES] = packed_sum
            if packed_sum == _EMPTY_SUM:
                self.nonempty.discard(partition)
            else:
                self.nonempty.add(partition)
            self._known[partition] = 1
            changed.add(partition)
        self.nonce, self.sequence, self.counted = response.nonce, response.sequence, response.counted
        self.recounting = response.recounting
        return sorted(changed)


class InventoryReports:
    """The latest inventory report of every node, including this one. The leader pulls changes once per second."""

    def __init__(self, *, node: NodeId, inventory: Inventory, store: ChunkStore, peers: Mesh) -> None:
        self._node, self._inventory, self._store, self._peers = node, inventory, store, peers
        self._reports: dict[NodeId, InventoryReport] = {}

    def clear(self) -> None:
        """Discard all reports, for example when this node becomes the leader."""
        self._reports.clear()

    def empty_copy(self) -> InventoryReports:
        """Return a new, empty `InventoryReports` for the same node, which pulls reports independently of this one."""
        return InventoryReports(node=self._node, inventory=self._inventory, store=self._store, peers=self._peers)

    def of(self, node: NodeId) -> InventoryReport | None:
        """Return the latest report of `node`, or None if it has not responded yet."""
        return self._reports.get(node)

    def nonce_of(self, node: NodeId) -> bytes:
        """Return the nonce of the node's inventory, which changes when it restarts, or b"" before its first report."""
        report = self._reports.get(node)
        return report.nonce if report else b""

    def all_counted(self, nodes: Collection[NodeId]) -> bool:
        """Return whether each of `nodes` has counted and reported all its partitions."""
        return all((report := self._reports.get(node)) is not None and report.counted for node in nodes)

    def recounting(self, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Return those of `nodes` whose checksums may include copies that they have lost."""
        return [node for node in nodes if (report := self._reports.get(node)) is not None and report.recounting]

    def discard_recounting(self) -> None:
        """Discard the reports of the nodes that are recounting, so that only their listings can prove a copy."""
        for node in self.recounting(self._reports):
            del self._reports[node]

    def nonempty(self, nodes: Collection[NodeId]) -> set[int]:
        """Return the partitions in which at least one of `nodes` has chunks."""
        return set().union(*(report.nonempty for node in nodes if (report := self._reports.get(node)) is not None))

    def knows(self, node: NodeId, partition: int) -> bool:
        """Return whether `node` has reported its checksum for `partition`."""
        report = self._reports.get(node)
        return report is not None and report.knows(partition)

    def sums_in(self, partition: int, nodes: Iterable[NodeId]) -> list[tuple[NodeId, PartitionSum]]:
        """Return the checksums for `partition` of those of `nodes` that have reported one."""
        return [(node, self._reports[node].sum_of(partition)) for node in nodes if self.knows(node, partition)]

    def matches(self, node: NodeId, partition: int, expected: PartitionSum) -> bool:
        """Return whether `node` has reported the checksum `expected` for `partition`."""
        return self.knows(node, partition) and self._reports[node].sum_of(partition) == expected

    async def pull(self, nodes: Collection[NodeId]) -> dict[NodeId, Sequence[int]]:
        """Request inventory changes from `nodes`, and return the changed partitions by node.

        Nodes that do not respond are omitted.
        """
        targets = sorted(nodes)
        responses = await asyncio.gather(*(self._query_node(node) for node in targets))
        changed: dict[NodeId, Sequence[int]] = {}
        for node, response in zip(targets, responses, strict=True):
            if response is not None:
                changed[node] = self._merge(node, response)
        return changed

    def _merge(self, node: NodeId, response: InventoryKnown) -> Sequence[int]:
        report = self._reports.get(node)
        if report is not None and report.nonce == response.nonce:
            return report.merge(response)
        report = self._reports[node] = InventoryReport()
        report.merge(response)
        return range(PARTITION_COUNT)

    async def _query_node(self, node: NodeId) -> InventoryKnown | None:
        report = self._reports.get(node)
        nonce, since = (report.nonce, report.sequence) if report else (b"", 0)
        if node == self._node:
            return self._inventory.changes_since(nonce, since)
        try:
            response = await self._peers.call(node, AskInventory(nonce, since), timeout_s=ASK_TIMEOUT_S)
        except DfsError:
            return None
        return response if len(response.buckets) % PARTITION_SUM.size == 0 else None

    async def list_partition(self, node: NodeId, partition: int) -> dict[bytes, int]:
        """Return the size by address of each chunk that `node` currently has in `partition`.

        Raises DfsError if the node does not respond.
        """
        held: dict[bytes, int] = {}
        after = b""
        while True:
            request = AskBucket(partition, after)
            if node == self._node:
                page = await self._inventory.list_partition(self._store, request)
            else:
                page = await self._peers.call(node, request, timeout_s=LIST_TIMEOUT_S)
            listed = list(CHUNK_HELD.iter_unpack(page.chunks[: len(page.chunks) // CHUNK_HELD.size * CHUNK_HELD.size]))
            held.update(listed)
            if not page.more or not listed or listed[-1][0] <= after:
                return held
            after = listed[-1][0]
