"""A witness: a vault that votes, so that two full nodes can store while one of them is away.

A witness acknowledges an entry only when it has all of its sealed bytes on disk, and forgets only what every full voter
has. So whatever was acknowledged by one full node and the witness can still be given to the other full node, even if
the first one never returns. Its log is that of any voter, but it has no catalog, and the data of its entries is sealed
(`EntrySealer`). If there is no room for more entries, it takes none, but still votes.

It leads only to bring a full node up to date, and hands over at once. Other nodes can usually win an election before it
tries (`RaftSettings.election_delay_s`).
"""

from __future__ import annotations

import asyncio
import logging
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from random import Random

import msgspec

from dfs_core.advice import LET_ANOTHER_VOTE, START, advised
from dfs_core.catalog.apply_context import Applied
from dfs_core.catalog.log import LogStore
from dfs_core.crypto.seal import open_log_entry, seal_log_entry
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.peer_messages import AskLogPlace, LogPlace, MembersKnown, PassEntries
from dfs_core.errors import DfsError, InvalidInput, NotLeader, SealBroken, StoreError, StoreFull
from dfs_core.limits import FULL_WAIT_S, GIB, MIB
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.raft_types import (
    COMMAND,
    AppendEntries,
    Configuration,
    LogEntry,
    RaftMessage,
    RaftSettings,
    SnapshotPlace,
    SnapshotWanted,
)
from dfs_core.model.raft_witness import WitnessCompaction
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.log.context import NodeContext
from dfs_core.replication.log.start_counter import StartCounter, waits_for
from dfs_core.store.node_state import NodeState

LOG_NAME = "witness.sqlite"
DOCUMENT = "witness"  # the generation of its log
LOG_BYTES_MAX = GIB  # while a full node is away; then stores fail, and nothing is lost
SPARE_BYTES = 32 * MIB  # left on the disk, for votes and for entries under way
ELECTION_DELAY_S = 1.5
LOOK_S = 0.2
TRIM_S = 5.0
TRIM_ENTRIES = 512  # in one transaction
ASK_TIMEOUT_S = 3.0
_log = logging.getLogger(__name__)


def does_not_vote(node: NodeId, error: BaseException) -> str:
    """For people: what is wrong with a witness, and what to do."""
    return advised(f"this witness does not vote: {error}. It keeps its chunks", LET_ANOTHER_VOTE(node=node.short))


class UnusableLog:
    """What a vault tells others of its log if it has voted and cannot open the log any more.

    It does not vote, so it may have forgotten its votes. Without this, others would take it for a restored disk.
    """

    term = last_index = 0

    def is_whole(self) -> bool:
        """As `LogStore.is_whole`."""
        return False


def has_voted(folder: Path, state: NodeState) -> bool:
    """Whether this vault has ever opened a log, which may be lost by now. Blocks."""
    return state.get(DOCUMENT) is not None or (folder / LOG_NAME).exists()


class EntrySealer:
    """On a full node: entries leave for a witness sealed, and are opened when they come back from one."""

    def __init__(
        self,
        *,
        cluster: ClusterId,
        secrets: Callable[[], ClusterSecrets],
        ahead: Callable[[], Sequence[ClusterSecrets]],
        is_vault: Callable[[bytes], bool],
    ) -> None:
        """`ahead()`: secrets of a part of the log that this node lacks. `is_vault(node)`: it must not read the log."""
        self._cluster, self._secrets, self._ahead, self.is_vault = cluster, secrets, ahead, is_vault

    def outgoing(self, to: bytes, message: RaftMessage) -> RaftMessage:
        """The message as `to` may have it."""
        return self._changed(to, message, self._seal)

    def incoming(self, sender: bytes, message: RaftMessage) -> RaftMessage:
        """The message in clear. SealBroken: a secret is missing here, or an entry was changed."""
        return self._changed(sender, message, self._open)

    def _changed(self, other: bytes, message: RaftMessage, change: Callable[[LogEntry], bytes]) -> RaftMessage:
        if not isinstance(message, AppendEntries) or not message.entries or not self.is_vault(other):
            return message
        entries = [
            msgspec.structs.replace(each, data=change(each)) if each.kind == COMMAND else each
            for each in message.entries
        ]
        return msgspec.structs.replace(message, entries=entries)

    def _seal(self, entry: LogEntry) -> bytes:
        return seal_log_entry(
            entry.data, secrets=self._secrets(), cluster_id=self._cluster, index=entry.index, term=entry.term
        )

    def _open(self, entry: LogEntry) -> bytes:
        for secrets in (self._secrets(), *self._ahead()):
            with suppress(SealBroken):
                return open_log_entry(
                    entry.data, secrets=secrets, cluster_id=self._cluster, index=entry.index, term=entry.term
                )
        raise SealBroken(f"entry {entry.index} of the log does not open with any secret of this node")


class _NoCatalog:
    """In place of the catalog: committed entries have no effect here."""

    def __init__(self, applied_index: int) -> None:
        self.applied_index = applied_index

    def is_short(self, entries: Sequence[LogEntry]) -> bool:
        return True

    def apply(self, entries: Sequence[LogEntry]) -> list[Applied]:
        self.applied_index = entries[-1].index
        return []


class Witness:
    """The log of a vault that votes."""

    def __init__(
        self,
        context: NodeContext,
        folder: Path,
        state: NodeState,
        starts: StartCounter,
        *,
        random: Random,
        settings: RaftSettings,
    ) -> None:
        """Open the log. Blocks. StoreFull: try again. StoreError: it may have forgotten votes, and must not vote."""
        self._node, self._members, self._peers = context.node, context.members, context.peers
        self._clock, self._state, self._random = context.clock, state, random
        self._settings = replace(settings, election_delay_s=ELECTION_DELAY_S * settings.election_timeout_s_max)
        self._folder, self._trouble = folder, ""
        lost = StoreError("its log is lost")
        is_new = not (folder / LOG_NAME).exists()
        if is_new and has_voted(folder, state):  # a new one would lack the votes
            raise lost
        self.log = LogStore(folder / LOG_NAME)
        try:
            if self.log.lost_term:
                raise lost
            if not is_new:
                starts.check(self.log, [each.node for each in context.members.layout.members if each.holds_secrets])
            starts.begin(self.log)
        except BaseException:
            self.log.close()
            raise
        self._disk_is_full = False
        self._forgetting = WitnessCompaction()
        self._moved = asyncio.Event()  # to another generation of the log
        self._wanted: SnapshotWanted | None = None
        self._asked_at = -TRIM_S
        self._catalog, self._consensus = _NoCatalog(0), None  # type: tuple[_NoCatalog, Consensus | None]
        context.members.listen(self._changed)

    def _changed(self, known: MembersKnown) -> None:
        self._moved.set()

    def receive(self, sender: NodeId, message: RaftMessage) -> None:
        """Process a Raft message of a full node."""
        if self._consensus is not None:
            self._consensus.receive(sender, message, has_room=not self._is_full)

    def receive_passed(self, passed: PassEntries) -> None:
        """Process entries that a full node passes on."""
        if self._consensus is not None:
            self._consensus.receive_passed(passed, has_room=not self._is_full)

    @property
    def _is_full(self) -> bool:
        return self._disk_is_full or self.log.size_bytes > LOG_BYTES_MAX

    @property
    def voters(self) -> tuple[NodeId, ...]:
        """As far as this witness has read the log; empty while it does not vote."""
        return tuple(map(NodeId, self._consensus.configuration.voters)) if self._consensus is not None else ()

    def alarm(self) -> list[str]:
        """Why this witness does not vote, or soon takes no more."""
        if self._trouble:
            return [self._trouble] if self._node in self._members.layout.witnesses else []
        if self._consensus is not None and self._consensus.leader is None:
            return [*filter(None, [waits_for(self._consensus.awaited_voters())])]
        if self._is_full or self.log.size_bytes > LOG_BYTES_MAX // 2:
            fact = (
                f"this witness keeps {self.log.size_bytes >> 20} MiB of log for a full node that is away. From "
                f"{LOG_BYTES_MAX >> 20} MiB on, or with a full disk, nothing can be stored until that node is back"
            )
            return [advised(fact, START(it="it"))]
        return []

    async def run(self) -> None:
        """Vote for ever, or until the log cannot be used: then `alarm` says so, and the vault goes on."""
        try:
            await self._vote()
        except* StoreError as failed:
            error: BaseException = failed
            while isinstance(error, BaseExceptionGroup):
                error = error.exceptions[0]
            self._trouble = does_not_vote(self._node, error)
            _log.error("%s", self._trouble)
        finally:
            self._consensus = None

    async def _vote(self) -> None:
        """A forced recovery begins another log, and this one then begins anew, too."""
        while True:
            generation = self._generation()
            await self._once_there_is_room(generation)
            consensus = self._consensus = self._seat()
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(consensus.run()), group.create_task(self._look_after(consensus))]
                while self._generation() == generation:
                    self._moved.clear()
                    await self._moved.wait()
                for task in tasks:
                    task.cancel()

    def _generation(self) -> bytes:
        known = self._members.known
        return b"%d %s" % (known.generation, known.generation_id.hex().encode())

    async def _once_there_is_room(self, generation: bytes) -> None:
        while True:
            try:
                return await asyncio.to_thread(self._begin, generation)
            except StoreFull as error:
                _log.warning("this witness votes as soon as there is disk space: %s", error)
            await self._clock.sleep(FULL_WAIT_S)

    def _begin(self, generation: bytes) -> None:
        if (self._state.get(DOCUMENT) or generation) != generation:
            self.log.install(SnapshotPlace(0, 0, Configuration(), 0))  # keeps the term, in which it may have voted
        self._state.put(DOCUMENT, generation)

    def _seat(self) -> Consensus:
        self._catalog, self._forgetting = _NoCatalog(self.log.first_index - 1), WitnessCompaction()
        return Consensus(
            node=self._node,
            log=self.log,
            applier=self._catalog,
            peers=self._peers,
            clock=self._clock,
            random=self._random,
            settings=self._settings,
            applied=lambda results: None,
            snapshots=self,
        )

    # -- looking after the log

    async def _look_after(self, consensus: Consensus) -> None:
        while True:
            await self._clock.sleep(LOOK_S)
            if consensus.leads:
                self._hand_over(consensus)
            elif self._clock.now() - self._asked_at >= (LOOK_S if self._wanted else TRIM_S):
                self._asked_at = self._clock.now()
                self._disk_is_full = (await asyncio.to_thread(shutil.disk_usage, self._folder)).free < SPARE_BYTES
                try:
                    await self._ask(consensus)
                except DfsError as error:  # the leader does not know, or the disk is full: try again
                    _log.debug("the log of this witness stays as it is: %s", error)

    def _hand_over(self, consensus: Consensus) -> None:
        """Let the full voter lead that has most of the log. Raft waits until it has all of it."""
        alive, voters = self._peers.alive(), consensus.configuration.voters
        others = [each for each in consensus.followers() if each.node in voters and NodeId(each.node) in alive]
        if others:
            with suppress(NotLeader, InvalidInput):
                consensus.transfer_leadership(NodeId(max(others, key=lambda each: each.match_index).node))

    async def _ask(self, consensus: Consensus) -> None:
        """Forget what every full voter has, or begin after it if the leader no longer has the entries before."""
        leader = consensus.leader
        if leader is None:
            return
        committed = consensus.commit_index  # before the question: leaders of 0.5.0 also count what is not committed
        told = await self._peers.call(leader, AskLogPlace(), timeout_s=ASK_TIMEOUT_S)
        assert isinstance(told, LogPlace)
        wanted = self._wanted
        if wanted is not None and told.index >= wanted.index:
            voting = Configuration.of(told.voters, told.learners)
            self._wanted = None
            consensus.take_snapshot(SnapshotPlace(told.index, told.term, voting, told.configuration_index))
            return
        self._forgetting.hear(leader.digest, min(told.leader_index, committed))
        full = consensus.possible_voters() - {self._node.digest}
        index = min(self._forgetting.last(full, told.index), self._catalog.applied_index)
        if index >= self.log.first_index:
            consensus.compact(index)
            while self.log.first_index <= index:
                await asyncio.to_thread(self.log.cut, min(index, self.log.first_index + TRIM_ENTRIES))

    # -- what `Consensus` asks of snapshots: their place in the log is enough

    def want(self, wanted: SnapshotWanted) -> None:
        """The leader no longer has the next entries."""
        self._wanted = wanted

    def install(self, place: SnapshotPlace) -> None:
        """Begin the log after `place`. Blocks."""
        self.log.install(place)
        self._catalog.applied_index = place.index

    def installed(self) -> None:
        """Nobody else has to know."""
