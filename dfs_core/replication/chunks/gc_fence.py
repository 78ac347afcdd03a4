"""Deleting condemned chunks in log order, so that no store relies on a copy that will be deleted.

Each holder deletes condemned chunks entry by entry. Its *fence* is the log index up to which this is done; it is
written to disk afterwards. Requests that count copies name a log index `as_of` and are answered only when the fence has
reached it. A copy in such an answer can therefore be deleted only by a later entry, and applying compares that one with
`as_of`. After a crash, the same entry is carried out again, which is harmless because no answer has relied on it.

    asked with as_of ──▶ fence < as_of: wait, at most REACH_S, then FenceBehind (this holder counts as unreachable)
                         fence ≥ as_of: look, store, confirm, answer

Full nodes read verdicts from their catalog, vaults ask the voters. Nobody carries out a verdict that the log has
forgotten, however long a node was away: the audit finds such chunks and condemns them again.

Any `as_of` is safe. A low one is refused more often, a high one makes holders wait. `Fence.as_of` therefore returns the
lowest fence of all reachable holders, unless one of the chunks was condemned since.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Protocol

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.query import CatalogReader, Verdict
from dfs_core.clock import Clock, awake
from dfs_core.encoding.peer_messages import AskVerdicts, VerdictTold
from dfs_core.errors import DfsError, FenceBehind, NoMajority, RemoteProtocolError, StoreError
from dfs_core.model.ids import Address, NodeId, split_addresses
from dfs_core.replication.log.members import MemberList
from dfs_core.store.base import ChunkStore
from dfs_core.store.node_state import NodeState
from dfs_core.transport.mesh import Mesh

_log = logging.getLogger(__name__)


REACH_S = 1.5  # requesters give up after two seconds

RETRY_S = 1.0  # after a disk error, or without a majority of the voters

FENCE_NAME = "fence"

_DELETES_AT_ONCE = 8


class VerdictSource(Protocol):
    """Provides verdicts. `poll_s`: how often to ask if nobody calls `Fence.source_changed`."""

    poll_s: float | None

    @property
    def read_to(self) -> int:
        """All verdicts up to this log index are known."""
        ...

    @property
    def newest(self) -> int:
        """The newest known verdict. Read it after `read_to`, so that it is not older."""
        ...

    @property
    def horizon(self) -> int:
        """Verdicts up to this index are forgotten."""
        ...

    async def verdict(self, after: int) -> Verdict:
        """The oldest verdict after `after`; without addresses if none up to its index is in force."""
        ...

    async def condemned(self, addresses: Sequence[Address]) -> dict[bytes, int]:
        """The condemned ones of these chunks, with the index of the entry."""
        ...


class Fence:
    """The fence of one node. Call `follow` with the source of verdicts, then `run`."""

    def __init__(
        self,
        *,
        store: ChunkStore,
        kept: NodeState,
        clock: Clock,
        source: VerdictSource,
        slowest: Callable[[], int],
        carried_out: Callable[[int, int], None],
        forget: Callable[[Sequence[Address]], Awaitable[None]] | None = None,
    ) -> None:
        """Blocks while it reads `kept`. `slowest()`: the lowest fence of all reachable holders.

        `forget(addresses)` is called before chunks are deleted, so that repair does not bring them back.
        `carried_out(index, chunks)` is called after each step with the number of chunks deleted here.
        """
        self._store, self._kept, self._clock, self._source = store, kept, clock, source
        self._slowest, self._carried_out, self._forget = slowest, carried_out, forget
        self._up_to = int.from_bytes(kept.get(FENCE_NAME) or b"", "big")
        self._wake = asyncio.Event()
        self._moved = asyncio.Event()

    # -- state

    @property
    def up_to(self) -> int:
        """All verdicts up to this log index are carried out durably."""
        return self._up_to

    @property
    def newest(self) -> int:
        """The newest verdict that this node knows: the strictest `as_of`."""
        return max(self._up_to, self._source.newest)

    async def as_of(self, addresses: Iterable[Address]) -> int:
        """The log index with which to ask the holders of these chunks, if possible one for which they need not wait."""
        newest = self.newest
        slowest = min(newest, self._slowest())
        if slowest == newest or slowest < self._source.horizon:
            return newest
        condemned = await self._source.condemned(list(addresses))
        return max([newest, *condemned.values()]) if any(at > slowest for at in condemned.values()) else slowest

    # -- waiting

    async def reach(self, as_of: int) -> None:
        """Wait until all verdicts up to `as_of` are carried out durably. FenceBehind."""
        if self._is_reached(as_of):
            return
        try:
            async with awake(REACH_S):
                while not self._is_reached(as_of):
                    self._wake.set()
                    await self._moved.wait()
        except TimeoutError:
            raise FenceBehind(as_of, self._up_to) from None

    def _is_reached(self, as_of: int) -> bool:
        if as_of <= self._up_to:
            return True
        read_to = self._source.read_to  # before `newest`, see there
        return as_of <= read_to and self._source.newest <= self._up_to

    # -- deleting

    def source_changed(self) -> None:
        """The source may have new verdicts."""
        if self._source.newest > self._up_to:
            self._wake.set()
        self._tell()

    async def run(self) -> None:
        """Carry out verdicts for ever. Errors are logged once when they begin."""
        failed: type[DfsError] | None = None
        while True:
            self._wake.clear()
            try:
                while await self.step():
                    pass
                failed = None
            except DfsError as error:
                again, failed = type(error) is failed, type(error)
                _log.log(logging.DEBUG if again else logging.WARNING, "what was condemned stays for now: %s", error)
                await self._clock.sleep(RETRY_S)
                continue
            try:
                async with asyncio.timeout(self._source.poll_s):
                    await self._wake.wait()
            except TimeoutError:
                continue

    async def step(self) -> bool:
        """Carry out the next verdict. False: there is none. StoreError: it will be repeated completely."""
        verdict = await self._source.verdict(self._up_to)
        if verdict.index <= self._up_to:
            return False
        gone = await self._delete([Address(address) for address in verdict.addresses])
        await self._save(verdict.index)
        self._up_to = verdict.index
        self._tell()
        self._carried_out(verdict.index, gone)
        return True

    async def _delete(self, addresses: Sequence[Address]) -> int:
        gone = 0
        if self._forget is not None:
            await self._forget(addresses)
        for start in range(0, len(addresses), _DELETES_AT_ONCE):
            gone += sum(await self._store.delete_many(addresses[start : start + _DELETES_AT_ONCE]))
        return gone

    async def _save(self, index: int) -> None:
        await asyncio.to_thread(self._kept.put, FENCE_NAME, index.to_bytes(8, "big"))

    def _tell(self) -> None:
        moved, self._moved = self._moved, asyncio.Event()
        moved.set()


ASK_TIMEOUT_S = 2.0

POLL_S = 1.0


class OwnVerdicts:
    """The verdicts of a full node, from its catalog."""

    poll_s: float | None = None  # `Fence.source_changed` is called after applying

    def __init__(self, applier: Applier, catalog: CatalogReader, caught_up: Callable[[], Awaitable[bool]]) -> None:
        """`caught_up()`: whether the catalog has everything that was acknowledged before the call."""
        self._applier, self._catalog, self._caught_up = applier, catalog, caught_up

    @property
    def read_to(self) -> int:
        return self._applier.applied_index

    @property
    def newest(self) -> int:
        return self._applier.condemned_at

    @property
    def horizon(self) -> int:
        return self._applier.horizon

    async def verdict(self, after: int) -> Verdict:
        """From the catalog. StoreError.

        A node that has lost its fence asks for the first one. A catalog that is made again from the log condemns chunks
        that were stored again later, so it must catch up before anything is deleted.
        """
        if not after and self.newest and not await self._caught_up():
            raise StoreError("this node does not know yet which chunks were stored again")
        return await asyncio.to_thread(self._catalog.verdict, after)

    async def condemned(self, addresses: Sequence[Address]) -> dict[bytes, int]:
        """From the catalog. StoreError."""
        return await asyncio.to_thread(self._catalog.condemned, [address.digest for address in addresses])


class VoterVerdicts:
    """The verdicts of a vault, on which a majority of the voters agrees.

    A vault trusts no single node. Voters that have applied the same entries give the same answers; until a majority
    agrees, the vault asks again. A witness has no verdicts, so of two full nodes and a witness, both full nodes must
    agree: while one of them is away, vaults delete nothing.
    """

    poll_s: float | None = POLL_S
    read_to = newest = horizon = 0  # a vault knows only the verdicts that it has carried out

    def __init__(self, peers: Mesh, members: MemberList) -> None:
        self._peers, self._members = peers, members

    async def verdict(self, after: int) -> Verdict:
        """The verdict of a majority; without addresses while none is agreed. NoMajority."""
        voters = self._members.voters
        if not voters:
            return Verdict(after, ())
        alive = self._peers.alive()
        asked = [voter for voter in voters if voter in alive]
        answers = await asyncio.gather(*(self._ask(voter, after) for voter in asked))
        told = Counter(answer for answer in answers if answer is not None)
        if 2 * told.total() <= len(voters):
            raise NoMajority([str(voter) for voter in voters if voter not in alive])
        verdict, alike = told.most_common(1)[0]
        return verdict if 2 * alike > len(voters) else Verdict(after, ())

    async def _ask(self, voter: NodeId, after: int) -> Verdict | None:
        try:
            answer = await self._peers.call(voter, AskVerdicts(after), timeout_s=ASK_TIMEOUT_S)
            assert isinstance(answer, VerdictTold)
            if len(answer.addresses) % Address.size:
                raise RemoteProtocolError("a verdict names addresses of 32 bytes")
        except DfsError:
            return None
        return Verdict(answer.index, tuple(split_addresses(answer.addresses)))

    async def condemned(self, addresses: Sequence[Address]) -> dict[bytes, int]:
        """Unknown to a vault, which uses its own fence as `as_of`."""
        return {}
