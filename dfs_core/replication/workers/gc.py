"""Garbage collection and expiry, on the leader.

Two kinds of chunks are condemned after the grace time: those whose last reference is gone, which the catalog remembers
with the log time, and those that nodes hold but the catalog does not know, which the audit finds (`orphans.py`). The
leader only proposes. Applying the entry checks the references again (`catalog/apply_gc.py`), and a store that relied on
a condemned chunk is refused and sends it again. The grace time therefore only saves work, and this worker may be wrong,
late, or run on two nodes.

An error while looking for garbage ends the round without a proposal and raises an alarm. Stores never wait: an entry
condemns a limited number of chunks, and holders delete them independently (`chunks/gc_fence.py`). Log time advances
with entries, which get rare in an idle cluster; if chunks are due earlier, an entry is added for that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from dfs_core.catalog.query import ClusterFacts
from dfs_core.encoding.commands import Abandon, AnyCommand, Condemn, Expire, Forget, Outcome, Remove, Tick
from dfs_core.errors import DfsError, Refused
from dfs_core.limits import CONDEMN_CHUNKS_MAX, EXPIRE_VERSIONS_MAX, PARTS_KEPT_MS, SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.model.version_retention import Aged, Policy, deletable
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.log.context import FullContext
from dfs_core.replication.workers.orphans import OrphanTracker
from dfs_core.replication.workers.s3_version_retention import BucketVersions
from dfs_core.replication.workers.worker import WorkerStats

STEP_S = 1.0

STORING_MS = 3000  # whatever the grace time, an unknown chunk may belong to a store that is about to be committed

CONDEMNED_AT_ONCE = 256  # in one entry, so that holders delete them in a fraction of a second

UNKNOWN_LOOKED_AT = 4096  # in one step; the next one goes on behind them

FORGET_AFTER_S = 60.0  # stores in progress may still use an older log index

ID_BYTES = 16


@dataclass(frozen=True, slots=True)
class Due:
    """The chunks that may be condemned now, in address order, and when the next ones are due."""

    chunks: tuple[tuple[bytes, int], ...] = ()
    wait_ms: int = -1  # log time until the next one is due; -1: none


class GcWorker:
    """The worker that collects garbage while this node leads. `round` may be called on any full node."""

    name = "collect"

    def __init__(
        self,
        context: FullContext,
        *,
        unknown: Callable[[int, Address | None], Sequence[tuple[Address, int]]],
        strays: OrphanTracker,
        slowest: Callable[[], int],
        forbidden: Callable[[], str],
    ) -> None:
        """`unknown(limit, after)`: chunks that nodes hold but the catalog does not know, with their sizes, by address.

        `slowest()`: the log index up to which all relevant nodes have deleted condemned chunks. `forbidden()`: why
        nothing may be collected now, or an empty text.
        """
        self.consensus, self._catalog, self._events = context.consensus, context.catalog, context.events
        self._clock, self._token = context.clock, context.token
        self.unknown, self._slowest, self._forbidden = unknown, slowest, forbidden
        self.figures = WorkerStats()
        self._strays = strays
        self._after: Address | None = None  # the last unknown chunk that was looked at
        self._log_ms, self._log_ms_at = -1, 0.0
        self._ripe: tuple[int, float] | None = None  # the next horizon, and when it may be set
        self._round = asyncio.Lock()

    # -- the worker

    async def step(self) -> bool:
        """Condemn due chunks, or forget verdicts that all nodes have carried out. True: something was done.

        DfsError: the round ended without a proposal, or its outcome is unknown. It starts again.
        """
        if not self.consensus.leads:
            await self._strays.save(now=True)
            self._ripe = None
            self.figures.waiting, self.figures.detail = 0, "the leader does it"
            return False
        self.figures.detail = self._forbidden()
        if self.figures.detail:
            return False
        condemned = await self.round()
        return await self._forget() or condemned > 0

    async def wait(self) -> None:
        """Wait for a second."""
        await self._clock.sleep(STEP_S)

    async def round(self) -> int:
        """Condemn due chunks and return their number. 0: none is due, or collecting is forbidden.

        DfsError: as for `step`.
        """
        async with self._round:
            cluster = await asyncio.to_thread(self._catalog.cluster)
            if cluster is None or self._forbidden():
                return 0
            try:
                due = await self._find_due(cluster)
            except DfsError as error:
                self._events.record("error", f"nothing is collected: {error}")
                raise
            condemned = await self._condemn(due)
            await self._strays.save()
            self.figures.waiting = len(due.chunks) - condemned
            self.figures.done += condemned
            if not due.chunks:
                await self._let_time_pass(cluster, due.wait_ms)
            return condemned

    # -- the parts of a step

    async def _find_due(self, cluster: ClusterFacts) -> Due:
        """Up to CONDEMNED_AT_ONCE due chunks. Proposes nothing."""
        latest_ms = cluster.log_ms - cluster.settings["grace_ms"]
        rows = await asyncio.to_thread(self._catalog.unreferenced, CONDEMNED_AT_ONCE + 1)
        found = {address: size for address, size, since_ms in rows if since_ms <= latest_ms}
        waiting = [since_ms - latest_ms for _, _, since_ms in rows if since_ms > latest_ms]
        strays, after = await self._next_strays(cluster.log_ms)
        latest_ms = min(latest_ms, cluster.log_ms - STORING_MS)
        for address, size, since_ms in strays:
            if since_ms <= latest_ms:
                found.setdefault(address, size)
            else:
                waiting.append(since_ms - latest_ms)
        if len(found) <= CONDEMNED_AT_ONCE:  # otherwise the rest of them comes next
            self._after = after
        chosen = sorted(list(found.items())[:CONDEMNED_AT_ONCE])
        return Due(tuple(chosen), min(waiting, default=-1))

    async def _condemn(self, due: Due) -> int:
        """Propose them and return the number of condemned chunks. 0: none, or all are referenced."""
        if not due.chunks:
            return 0
        assert len(due.chunks) <= CONDEMN_CHUNKS_MAX
        addresses = b"".join(address for address, _ in due.chunks)
        command = Condemn(self._token(ID_BYTES), addresses, [size for _, size in due.chunks])
        outcome = await self.consensus.propose(command)
        self._strays.drop([address for address, _ in due.chunks])
        if outcome.reason not in ("", "referenced"):
            raise Refused(outcome.reason, outcome.text)
        return 0 if outcome.reason else len(due.chunks)

    async def _next_strays(self, log_ms: int) -> tuple[list[tuple[bytes, int, int]], Address | None]:
        """The next unknown chunks with their sizes, and the log time when each was found; and where to go on."""
        await self._strays.load()
        page = self.unknown(UNKNOWN_LOOKED_AT, self._after)
        addresses = [address.digest for address, _ in page]
        condemned = await asyncio.to_thread(self._catalog.condemned, addresses)
        slowest = self._slowest()
        known = await asyncio.to_thread(self._catalog.known_chunks, addresses)
        on_its_way = {address for address, index in condemned.items() if index > slowest}
        self._strays.drop([*known, *on_its_way])
        strays = [
            (address.digest, size, self._strays.since(address.digest, log_ms))
            for address, size in page
            # The scrub of its holder finds one with an impossible size.
            if address.digest not in known | on_its_way and 0 < size <= SEALED_BYTES_MAX
        ]
        return strays, page[-1][0] if len(page) == UNKNOWN_LOOKED_AT else None

    async def _forget(self) -> bool:
        """Forget verdicts that all nodes carried out some time ago."""
        now = self._clock.now()
        if self._ripe is None:
            horizon = await asyncio.to_thread(self._catalog.forgettable, self._slowest())
            if horizon:
                self._ripe = (horizon, now + FORGET_AFTER_S)
            return False
        horizon, ripe_at = self._ripe
        if now < ripe_at:
            return False
        self._ripe = None
        outcome = await self.consensus.propose(Forget(self._token(ID_BYTES), horizon))
        return not outcome.reason

    async def _let_time_pass(self, cluster: ClusterFacts, wait_ms: int) -> None:
        """Add an entry if something is due before log time advances by itself."""
        now = self._clock.now()
        if cluster.log_ms != self._log_ms:
            self._log_ms, self._log_ms_at = cluster.log_ms, now
        if wait_ms > 0 and now - self._log_ms_at >= wait_ms / 1000:
            await self.consensus.propose(Tick(bytes(ID_BYTES)))


STEP_VERSIONS = 1024  # read in one step: some milliseconds

STEP_COMMANDS = 64  # proposed in one step; applying them delays other proposals

PARTS_PERIOD_MS = 600_000  # of log time between searches for abandoned uploads


class Expiry:
    """The worker that deletes expired versions and abandoned stores, while this node leads.

    It goes through all histories in key order, a few versions in each step. Proposals name the versions explicitly, and
    applying checks the retention again, so a wrong or repeated proposal deletes nothing that should stay. Ages are in
    log time, which stands still while the cluster is off. What S3 shows of a bucket with versioning never expires.
    """

    name = "expire"

    def __init__(self, context: FullContext, reader: FileReader, forbidden: Callable[[], str] = str) -> None:
        """`forbidden()`: why nothing may expire now, or an empty text."""
        self._consensus, self._catalog, self._forbidden = context.consensus, context.catalog, forbidden
        self._reader = reader
        self._clock, self._token = context.clock, context.token
        self.figures = WorkerStats()
        self._after = ""
        self._parts_due_ms = 0

    async def step(self) -> bool:
        """Check the next few versions and all stores in progress. True: something expired.

        Does nothing unless this node leads. After an error of `Consensus.propose`, the same versions are checked again.
        """
        self.figures.detail = self._forbidden()
        if not self._consensus.leads or self.figures.detail:
            return False
        cluster = await asyncio.to_thread(self._catalog.cluster)
        if cluster is None:
            return False
        commands = await asyncio.to_thread(self._silent, cluster)
        commands += await asyncio.to_thread(self._parts, cluster)
        due, after = await asyncio.to_thread(self._due, cluster)
        commands += due
        outcomes = await self._propose(commands[:STEP_COMMANDS])
        if len(commands) <= STEP_COMMANDS:  # otherwise continue with the rest
            self._after = after
        ended = sum(not outcome.reason for outcome in outcomes)
        self.figures.done += ended
        self.figures.waiting = len(commands) - ended
        return ended > 0

    async def wait(self) -> None:
        """Wait for a second. A million versions are checked in a quarter of an hour."""
        await self._clock.sleep(STEP_S)

    async def _propose(self, commands: Sequence[AnyCommand]) -> list[Outcome]:
        """Propose them together, so that they share an entry."""
        return await asyncio.gather(*(self._consensus.propose(command) for command in commands))

    def _silent(self, cluster: ClusterFacts) -> list[AnyCommand]:
        latest_ms = cluster.log_ms - cluster.settings["upload_silence_ms"]
        silent = [upload for upload in self._catalog.uploads() if upload.touched_ms <= latest_ms]
        return [Abandon(self._token(ID_BYTES), upload.version_id) for upload in silent[:STEP_COMMANDS]]

    def _parts(self, cluster: ClusterFacts) -> list[AnyCommand]:
        """Parts of abandoned uploads. They are searched every few minutes, and until none is left."""
        if cluster.log_ms < self._parts_due_ms:
            return []
        parts = self._catalog.silent_parts(cluster.log_ms - PARTS_KEPT_MS, STEP_COMMANDS)
        if not parts:
            self._parts_due_ms = cluster.log_ms + PARTS_PERIOD_MS
        wall_ms = int(self._clock.wall() * 1000)
        return [Remove(self._token(ID_BYTES), part, wall_ms, purge=True) for part in parts]

    def _due(self, cluster: ClusterFacts) -> tuple[list[AnyCommand], str]:
        """The expired ones of the next few versions, and where to continue.

        At most EXPIRE_VERSIONS_MAX of one key, the oldest first; such a key is checked again before the next one.
        """
        policy = Policy.of(cluster.settings)
        locked, buckets = self._catalog.locked(), BucketVersions(self._reader)
        histories, go_on = self._catalog.histories(self._after, STEP_VERSIONS)
        commands: list[AnyCommand] = []
        before = self._after
        for key, rows in histories:
            numbers = deletable(rows, policy, cluster.log_ms)
            if numbers:
                kept = {row.number for row in rows if row.number in locked} | buckets.kept(key, rows)
                numbers = without(numbers, rows, kept)
            if numbers:
                commands.append(Expire(self._token(ID_BYTES), key, numbers[:EXPIRE_VERSIONS_MAX]))
            if len(numbers) > EXPIRE_VERSIONS_MAX or len(commands) >= STEP_COMMANDS:
                return commands, before if len(numbers) > EXPIRE_VERSIONS_MAX else key
            before = key
        return commands, go_on


def without(numbers: Sequence[int], rows: Sequence[Aged], kept: Collection[int]) -> list[int]:
    """The numbers that are not kept. A removal stays, too, while an older version does: it says that it is removed."""
    oldest = next((row.number for row in rows if row.number in kept), rows[-1].number)
    removals = {row.number for row in rows if row.removed and row.number > oldest}
    return [number for number in numbers if number not in kept and number not in removals]
