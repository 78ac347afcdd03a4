"""The GC fence: delete garbage chunks in log order, so that no upload counts a copy that is about to be deleted.

Garbage collection *condemns* chunks, that is, marks them for deletion with a log entry. Each such entry leaves a
*deletion record*, and every node that holds chunks carries out these records one by one. A node's *fence* is the log
index up to which it has done so. The fence is written to disk after the deletions.

A request that counts copies includes a log index `as_of`, and the holder responds only once its fence has reached that
index. A copy in such a response can therefore be deleted only by a later entry. The catalog detects this case: it
rejects the upload's commit if one of its chunks was condemned after `as_of`. After a crash, a holder repeats the record
that it was working on, which is harmless because no response has depended on it yet.

    request with as_of ──▶ fence < as_of: wait up to FENCE_WAIT_S, then FenceBehind (the requester repeats it)
                           fence ≥ as_of: look up or store the chunk, and respond

Full nodes read the deletion records from their catalog, while vaults query the voters. So does a full node that
lacks the space to follow the log, since deleting chunks gives it that space. Old records are eventually dropped, and a
node that was offline for long skips those. The audit later finds the chunks that it kept, and they are condemned again.

Any value of `as_of` is safe, but a low one gets more commits rejected and a high one makes holders wait.
`GcFence.as_of` therefore returns the lowest fence among the reachable holders, unless one of the chunks was condemned
after that fence.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Protocol, TypeVar

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.query import CatalogReader, DeletionRecord
from dfs_core.clock import Clock, awake_timeout
from dfs_core.encoding.peer_messages import AskVerdicts
from dfs_core.errors import DfsError, FenceBehind, NoMajority, RemoteProtocolError, StoreError
from dfs_core.model.ids import Address, NodeId, split_addresses
from dfs_core.store.base import ChunkStore
from dfs_core.store.node_state import NodeState
from dfs_core.transport.mesh import Mesh
from dfs_core.util.changes import Changes
from dfs_core.util.task_record import TaskRecord

FENCE_WAIT_S = 1.5  # short, because the requester repeats its query

RETRY_S = 1.0  # after a disk error, or without a majority of the voters

POLL_S = 1.0  # while the cluster changes, for records that only the voters know; others reach `source_changed`

FENCE_NAME = "fence"

STALLED_S = 30.0  # a holder whose fence has not advanced for this long counts as unreachable

Result = TypeVar("Result")


class DeletionRecordSource(Protocol):
    """Supplies a `GcFence` with deletion records: the lists of chunks that garbage collection has condemned."""

    @property
    def read_to(self) -> int:
        """The log index up to which this source knows all deletion records."""
        ...

    @property
    def newest(self) -> int:
        """The log index of the newest known deletion record.

        Read this property after `read_to`, so that it reflects at least the same part of the log.
        """
        ...

    @property
    def horizon(self) -> int:
        """The log index up to which old deletion records have been pruned and are no longer available."""
        ...

    async def next_record(self, after: int) -> DeletionRecord:
        """Return the oldest deletion record after the log index `after`.

        A record without addresses means that there is nothing to delete up to its index.
        """
        ...

    async def condemned(self, addresses: Sequence[Address]) -> dict[bytes, int]:
        """Return the chunks in `addresses` that are marked for deletion, each with the log index at which it was
        marked.
        """
        ...


class GcFence:
    """Deletes this node's copies of the chunks that garbage collection has marked for deletion, in log order.

    The *fence* is the log index up to which these deletions are done. `run` does the deleting. A request that counts
    copies calls `wait_for` first, so that it does not count a copy that is about to be deleted.
    """

    def __init__(
        self,
        *,
        store: ChunkStore,
        state: NodeState,
        clock: Clock,
        source: DeletionRecordSource,
        slowest: Callable[[], int],
        on_advanced: Callable[[int, int], None],
        before_delete: Callable[[Sequence[Address]], Awaitable[None]] | None = None,
        changes: Changes,
    ) -> None:
        """Load the saved fence from `state`. Does blocking I/O.

        - `slowest()` returns the lowest fence among the reachable holders.
        - `on_advanced(index, chunks)` is called after each deletion record, with the number of chunks deleted on this
          node.
        - `before_delete(addresses)` is called before chunks are deleted, so that repair does not restore them.
        """
        self._store, self._state, self._clock, self._source = store, state, clock, source
        self._slowest, self._on_advanced, self._before_delete = slowest, on_advanced, before_delete
        self._up_to = int.from_bytes(state.get(FENCE_NAME) or b"", "big")
        self._watch = changes.watch(clock, POLL_S)
        self._changed = asyncio.Event()
        self.task = TaskRecord("deletion", "delete unused chunks on this node")

    # -- state

    @property
    def up_to(self) -> int:
        """The log index up to which this node has durably carried out all deletions of garbage collection (its
        fence).
        """
        return self._up_to

    @property
    def newest(self) -> int:
        """The log index of the newest deletion record that this node knows.

        A request that uses it as `as_of` makes the holder finish all known deletions first.
        """
        return max(self._up_to, self._source.newest)

    @property
    def slowest(self) -> int:
        """The log index up to which all reachable holders have carried out the deletions."""
        return self._slowest()

    async def as_of(self, addresses: Iterable[Address]) -> int:
        """Return the log index up to which a holder must have finished its deletions before it reports on these chunks.

        The result is sent as the `as_of` field of requests that count copies. If possible, it is an index that all
        reachable holders have reached, so that none of them has to wait.
        """
        newest = self.newest
        slowest = min(newest, self._slowest())
        if slowest == newest or slowest < self._source.horizon:
            return newest
        condemned = await self._source.condemned(list(addresses))
        return max([newest, *condemned.values()]) if any(at > slowest for at in condemned.values()) else slowest

    # -- waiting

    async def wait_for(self, as_of: int) -> None:
        """Wait until all deletion records up to the log index `as_of` have been durably carried out on this node.

        Raises FenceBehind if that takes longer than `FENCE_WAIT_S`.
        """
        if self._is_reached(as_of):
            return
        try:
            async with awake_timeout(FENCE_WAIT_S):
                while not self._is_reached(as_of):
                    self._watch.check_now()
                    await self._changed.wait()
        except TimeoutError:
            raise FenceBehind(as_of, self._up_to) from None

    def _is_reached(self, as_of: int) -> bool:
        if as_of <= self._up_to:
            return True
        read_to = self._source.read_to  # must be read before `newest`, or a record added in between could be missed
        return as_of <= read_to and self._source.newest <= self._up_to

    # -- deleting

    def source_changed(self) -> None:
        """Wake `run` and the tasks in `wait_for`, because the source may have new deletion records."""
        if self._source.newest > self._up_to:
            self._watch.check_now()
        self._notify_waiters()

    async def run(self) -> None:
        """Carry out deletion records as they appear, until cancelled."""
        while True:
            with self.task.attempt():
                while await self.step():
                    self.task.succeeded()
            if self.task.error:
                await self._clock.sleep(RETRY_S)
                continue
            await self._watch.wait()

    async def step(self) -> bool:
        """Carry out the next deletion record and advance the fence. Returns False if there is no new record.

        Raises StoreError if deleting or saving fails; the next call then repeats the whole record.
        """
        record = await self._source.next_record(self._up_to)
        if record.index <= self._up_to:
            return False
        deleted = await self._delete([Address(address) for address in record.addresses])
        await self._save(record.index)
        self._up_to = record.index
        self._notify_waiters()
        self._on_advanced(record.index, deleted)
        return True

    async def _delete(self, addresses: Sequence[Address]) -> int:
        if self._before_delete is not None:
            await self._before_delete(addresses)
        return sum(await self._store.delete_many(addresses)) if addresses else 0  # one call, so that they share a flush

    async def _save(self, index: int) -> None:
        await self._state.put_using_reserve(FENCE_NAME, index.to_bytes(8, "big"))

    def _notify_waiters(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()


class FencePatience:
    """Repeats the requests that holders refuse because their fence is behind, as long as that fence advances."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._seen: dict[NodeId, tuple[int, float]] = {}  # each holder's fence at its last refusal, and since when

    async def request(self, node: NodeId, send: Callable[[], Awaitable[Result]]) -> Result:
        """Return the result of `send()`, a request to `node`. Raises FenceBehind if the node's fence has stalled."""
        while True:
            try:
                return await send()
            except FenceBehind as error:
                up_to, since = self._seen.get(node, (-1, 0.0))
                if error.up_to != up_to:
                    self._seen[node] = error.up_to, self._clock.now()
                elif self._clock.now() - since >= STALLED_S:
                    raise


ASK_TIMEOUT_S = 2.0


class CatalogRecordSource:
    """The source of deletion records on a full node, which reads them from its own catalog."""

    def __init__(
        self,
        applier: Applier,
        catalog: CatalogReader,
        caught_up: Callable[[], Awaitable[bool]],
        instead: Callable[[], VoterRecordSource | None] = lambda: None,
    ) -> None:
        """Create the source of deletion records.

        `caught_up()` returns whether this node's catalog is up to date with the cluster's log. `instead()` returns
        the source to use while the catalog cannot follow the log, and None at other times.
        """
        self._applier, self._catalog, self._caught_up, self._instead = applier, catalog, caught_up, instead

    @property
    def read_to(self) -> int:
        return self._applier.applied_index

    @property
    def newest(self) -> int:
        return self._applier.condemned_at

    @property
    def horizon(self) -> int:
        return self._applier.horizon

    async def next_record(self, after: int) -> DeletionRecord:
        """Return the catalog's oldest deletion record after the log index `after`.

        `after` is 0 if this node has lost track of its deletions. In that case the catalog must be up to date first: a
        catalog that is still replaying the log may list a chunk for deletion that was uploaded again later. Raises
        StoreError if the catalog has not caught up or cannot be read.
        """
        if (voters := self._instead()) is not None:
            return await voters.next_record(after)
        if 0 < self.newest <= after:
            return DeletionRecord(after, ())
        if self._has_no_record_yet(after):
            return DeletionRecord(0, ())
        if not after and self.newest and not await self._caught_up():
            raise StoreError(
                "no chunks are deleted until this node's catalog has caught up, since some may be in use again"
            )
        return await asyncio.to_thread(self._catalog.next_deletion_record, after)

    def _has_no_record_yet(self, after: int) -> bool:
        """Return whether this node has neither carried out (`after` is 0) nor applied any deletion record so far.

        The catalog is then not queried, since the query could find an outdated record that a replay of the log has just
        added.
        """
        return not after and not self.newest

    async def condemned(self, addresses: Sequence[Address]) -> dict[bytes, int]:
        """Return the chunks in `addresses` that are marked for deletion, each with the log index at which it was
        marked.

        Raises StoreError if the catalog cannot be read.
        """
        return await asyncio.to_thread(self._catalog.condemned, [address.digest for address in addresses])


class VoterRecordSource:
    """The source of deletion records on a vault, which accepts a record only if a majority of the voters returns it.

    A vault trusts no single node. Voters that have applied the same entries return the same record, and the vault keeps
    polling until a majority agrees. A witness has no deletion records. With two full nodes and a witness, both full
    nodes must therefore agree, and vaults delete nothing while one of them is unreachable.
    """

    read_to = newest = horizon = 0  # a vault knows only the records that it has carried out

    def __init__(self, peers: Mesh, voters: Callable[[], Sequence[NodeId]]) -> None:
        """`voters()` returns the nodes to query."""
        self._peers, self._voters = peers, voters

    async def next_record(self, after: int) -> DeletionRecord:
        """Return the next deletion record on which a majority of the voters agrees, or an empty one if they disagree.

        Raises NoMajority if no majority of the voters responds.
        """
        voters = self._voters()
        if not voters:
            return DeletionRecord(after, ())
        alive = self._peers.alive()
        reachable = [voter for voter in voters if voter in alive]
        responses = await asyncio.gather(*(self._query_voter(voter, after) for voter in reachable))
        votes = Counter(response for response in responses if response is not None)
        if 2 * votes.total() <= len(voters):
            raise NoMajority([str(voter) for voter in voters if voter not in alive])
        record, agreeing = votes.most_common(1)[0]
        return record if 2 * agreeing > len(voters) else DeletionRecord(after, ())

    async def _query_voter(self, voter: NodeId, after: int) -> DeletionRecord | None:
        try:
            response = await self._peers.call(voter, AskVerdicts(after), timeout_s=ASK_TIMEOUT_S)
            if len(response.addresses) % Address.size:
                raise RemoteProtocolError("malformed response: the list of chunks to delete has an incomplete address")
        except DfsError:
            return None
        return DeletionRecord(response.index, tuple(split_addresses(response.addresses)))

    async def condemned(self, addresses: Sequence[Address]) -> dict[bytes, int]:
        """Return an empty mapping, because a vault has no catalog in which to look up the chunks marked for
        deletion.
        """
        return {}
