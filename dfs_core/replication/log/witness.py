"""The witness: a vault that votes, so that a cluster with two full nodes accepts writes while one of them is offline.

A witness acknowledges an entry only when it has the whole entry on disk, and compacts only entries that every voting
full node has. Whatever one full node and the witness acknowledged can thus still reach the other full node, even if the
first never returns. The witness has the same log as any voter, but no catalog, and the data of its entries is encrypted
(`EntrySealer`). If it has no space for more entries, it accepts none but still votes.

It becomes leader only to bring a full node up to date, and then transfers leadership immediately. Its elections are
delayed, so that another node usually wins first (`RaftSettings.election_delay_s`).
"""

from __future__ import annotations

import asyncio
import logging
import shutil
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from random import Random

import msgspec

from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.catalog.log import LogStore
from dfs_core.crypto.seal import open_log_entry, seal_log_entry
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.disk import presence
from dfs_core.encoding.peer_messages import AskLogPlace, MembersKnown, PassEntries
from dfs_core.errors import InvalidInput, NotLeader, SealBroken, StoreError, StoreFull
from dfs_core.limits import FULL_WAIT_S, GIB, MIB
from dfs_core.model.consensus.raft_types import (
    COMMAND,
    AppendEntries,
    Configuration,
    LogEntry,
    RaftMessage,
    RaftSettings,
    SnapshotPlace,
    SnapshotWanted,
)
from dfs_core.model.consensus.raft_witness import WitnessCompaction
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.problems.advice import FREE_DISK, LET_ANOTHER_VOTE, START
from dfs_core.problems.node_kinds import WITNESS_FILLING, WITNESS_STOPPED
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.log.rollback_detection import StartCounter
from dfs_core.store.node_state import NodeState
from dfs_core.util.task_record import TaskRecord

LOG_NAME = "witness.sqlite"
DOCUMENT = "witness"  # the name under which the node's state records the generation of the log
LOG_BYTES_MAX = GIB  # the log grows while a full node is offline; at this size uploads fail, but nothing is lost
SPARE_BYTES = 32 * MIB  # kept free on the disk, for votes and for entries in flight
ELECTION_DELAY_S = 1.5
CHECK_INTERVAL_S = 0.2
TRIM_S = 5.0
TRIM_ENTRIES = 512  # deleted per transaction
REQUEST_TIMEOUT_S = 3.0
_log = logging.getLogger(__name__)


def stopped_witness(node: NodeId, error: BaseException) -> Problem:
    """Return the problem that the witness `node` has stopped voting because of `error`."""
    return WITNESS_STOPPED(
        f"this witness has stopped voting: {error}. Its chunks are not affected", LET_ANOTHER_VOTE(node=node.short)
    )


class UnusableLog:
    """A stand-in for the Raft log of a witness (a voting vault) that has voted before but can no longer open its log.

    It tells peers that entries were lost. Otherwise they would see a log that has become shorter, and refuse the node
    as a restored disk image. The report does no harm, because this witness no longer votes.
    """

    term = last_index = 0

    def is_whole(self) -> bool:
        """Return False, since the log lacks entries that this node has acknowledged."""
        return False


def has_voted(data_dir: Path, state: NodeState) -> bool:
    """Return whether this vault has ever had a witness log, even if that log is now lost. Does blocking I/O."""
    return state.get(DOCUMENT) is not None or presence.exists(data_dir / LOG_NAME)


class EntrySealer:
    """Encrypts the log entries that a full node sends to a witness, and decrypts the entries that come back from one.

    A witness is a vault that votes. It stores the log, but must not be able to read it.
    """

    def __init__(
        self,
        *,
        cluster: ClusterId,
        secrets: Callable[[], ClusterSecrets],
        newer_secrets: Callable[[], Sequence[ClusterSecrets]],
        is_vault: Callable[[bytes], bool],
    ) -> None:
        """Create the sealer of a full node.

        `newer_secrets()` returns cluster secrets that this node has received but not yet seen in its log; they are
        tried for decryption too. `is_vault(node)` returns whether `node` is a vault, and so must not be able to read
        the log.
        """
        self._cluster, self._secrets, self._newer_secrets, self.is_vault = cluster, secrets, newer_secrets, is_vault

    def outgoing(self, to: bytes, message: RaftMessage) -> RaftMessage:
        """Return `message` with its entries encrypted if `to` is a vault, and unchanged otherwise."""
        return self._map_entries(to, message, self._seal)

    def incoming(self, sender: bytes, message: RaftMessage) -> RaftMessage:
        """Return `message` with its entries decrypted if `sender` is a vault, and unchanged otherwise.

        Raises SealBroken if this node lacks the secret or an entry was tampered with.
        """
        return self._map_entries(sender, message, self._open)

    def _map_entries(self, other: bytes, message: RaftMessage, change: Callable[[LogEntry], bytes]) -> RaftMessage:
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
        for secrets in (self._secrets(), *self._newer_secrets()):
            with suppress(SealBroken):
                return open_log_entry(
                    entry.data, secrets=secrets, cluster_id=self._cluster, index=entry.index, term=entry.term
                )
        raise SealBroken(f"none of this node's cluster secrets can decrypt log entry {entry.index} from the witness")


class _NoCatalog:
    """The stub state machine of a witness: applying entries only advances the applied index."""

    def __init__(self, applied_index: int) -> None:
        self.applied_index = applied_index

    def is_short(self, entries: Sequence[LogEntry]) -> bool:
        return True

    def apply(self, entries: Sequence[LogEntry]) -> list[ApplyResult]:
        self.applied_index = entries[-1].index
        return []


class Witness:
    """The Raft voter on a witness vault: keeps an encrypted log, votes, and compacts the log."""

    def __init__(
        self,
        context: NodeContext,
        data_dir: Path,
        state: NodeState,
        starts: StartCounter,
        *,
        random: Random,
        settings: RaftSettings,
    ) -> None:
        """Open the witness log. Does blocking I/O.

        Raises StoreFull if the disk is full, in which case the caller may retry. Raises another StoreError if the log
        is lost or damaged; the witness may then have lost votes and must not vote again.
        """
        self._node, self._members, self._peers = context.node, context.members, context.peers
        self._clock, self._state, self._random, self._log_writes = context.clock, state, random, context.storage.log
        self._settings = replace(settings, election_delay_s=ELECTION_DELAY_S * settings.election_timeout_s_max)
        self._data_dir = data_dir
        self._error: Problem | None = None
        lost = StoreError("its log is lost")
        is_new = not presence.exists(data_dir / LOG_NAME)
        if is_new and has_voted(data_dir, state):  # a new log would lack the earlier votes
            raise lost
        self.log = LogStore(data_dir / LOG_NAME)
        try:
            if self.log.lost_term:
                raise lost
            if not is_new:
                starts.check(self.log, [each.node for each in context.members.layout.members if each.holds_secrets])
            starts.begin(self.log)
        except BaseException:
            self.log.close()
            raise
        self._disk_free_bytes = sys.maxsize
        self._compaction = WitnessCompaction()
        self._members_changed = (
            asyncio.Event()
        )  # set when the member list changes, since the log generation may have changed
        self._wanted: SnapshotWanted | None = None
        self._queried_at = -TRIM_S
        self._catalog, self._consensus = _NoCatalog(0), None  # type: tuple[_NoCatalog, Consensus | None]
        self._changes = context.changes
        self._watch = context.watch(CHECK_INTERVAL_S)
        context.members.listen(self._on_members_changed)
        self._task = context.tasks.add(TaskRecord("witness_log", "compact the witness log"))

    def _on_members_changed(self, known: MembersKnown) -> None:
        self._members_changed.set()

    def receive(self, sender: NodeId, message: RaftMessage) -> None:
        """Process a Raft message from a full node."""
        if self._consensus is not None:
            self._consensus.receive(sender, message, has_space=not self._is_full)

    def receive_forwarded(self, passed: PassEntries) -> None:
        """Process log entries that a full node has forwarded on behalf of the leader."""
        if self._consensus is not None:
            self._consensus.receive_forwarded(passed, has_space=not self._is_full)

    @property
    def _is_full(self) -> bool:
        return self._disk_free_bytes < SPARE_BYTES or self.log.size_bytes > LOG_BYTES_MAX

    @property
    def log_room(self) -> int:
        """The bytes that the log may still grow by before they use the space for deletions."""
        return max(0, min(self._disk_free_bytes - SPARE_BYTES, LOG_BYTES_MAX - self.log.size_bytes) - SPARE_BYTES // 2)

    @property
    def voters(self) -> tuple[NodeId, ...]:
        """The voters according to this witness's log, or an empty tuple while the witness is not running."""
        return tuple(map(NodeId, self._consensus.configuration.voters)) if self._consensus is not None else ()

    def awaited_voters(self) -> list[NodeId]:
        """Return the nodes that this witness must reach before it votes, because its log may lack entries."""
        return self._consensus.awaited_voters() if self._consensus is not None else []

    def problems(self) -> list[Problem]:
        """Return a problem if this witness is not voting or its log is filling up."""
        if self._error:
            return [self._error] if self._node in self._members.layout.witnesses else []
        if self._consensus is not None and self._consensus.leader is None:
            return []
        if self._disk_free_bytes + self.log.size_bytes < SPARE_BYTES:  # even an empty log would not help
            fact = "the disk of this witness is too full for its log: if a full node fails, nothing can be stored"
            return [WITNESS_FILLING(fact, FREE_DISK())]
        if self._is_full or self.log.size_bytes > LOG_BYTES_MAX // 2:
            full_nodes = (node for node in self._peers.silences() if self._members.layout.has_role(node, "full"))
            absence = self._peers.absence(full_nodes)
            state = "not connected" if absence.to_upgrade else "offline"
            fact = (
                f"this witness keeps {self.log.size_bytes >> 20} MiB of log for a full node that is {state}. If this"
                f" reaches {LOG_BYTES_MAX >> 20} MiB or fills the disk, nothing can be stored until that node is back"
            )
            return [absence.advising(WITNESS_FILLING(fact, START(it="it")))]
        return []

    async def run(self) -> None:
        """Take part in Raft until cancelled or until the log becomes unusable.

        In the latter case `problems` reports the error, and the vault keeps running without voting.
        """
        try:
            await self._vote()
        except* StoreError as failed:
            error: BaseException = failed
            while isinstance(error, BaseExceptionGroup):
                error = error.exceptions[0]
            self._error = stopped_witness(self._node, error)
            _log.error("%s", self._error.text)
        finally:
            self._consensus = None
            self._task.succeeded()

    async def _vote(self) -> None:
        """Run Raft, and restart it with an empty log whenever a forced recovery starts a new log generation."""
        while True:
            generation = self._generation()
            await self._begin_when_disk_has_space(generation)
            consensus = self._consensus = self._new_consensus()
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(consensus.run()), group.create_task(self._maintain(consensus))]
                while self._generation() == generation:
                    self._members_changed.clear()
                    await self._members_changed.wait()
                for task in tasks:
                    task.cancel()

    def _generation(self) -> bytes:
        known = self._members.known
        return b"%d %s" % (known.generation, known.generation_id.hex().encode())

    async def _begin_when_disk_has_space(self, generation: bytes) -> None:
        while True:
            try:
                return await asyncio.to_thread(self._begin, generation)
            except StoreFull as error:
                _log.warning("this witness cannot vote until there is free disk space: %s", error)
            await self._clock.sleep(FULL_WAIT_S)

    def _begin(self, generation: bytes) -> None:
        if (self._state.get(DOCUMENT) or generation) != generation:
            self.log.install(SnapshotPlace(0, 0, Configuration(), 0))  # keeps the term, in which it may have voted
        self._state.put(DOCUMENT, generation)

    def _new_consensus(self) -> Consensus:
        self._catalog, self._compaction = _NoCatalog(self.log.first_index - 1), WitnessCompaction()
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
            log_writes=self._log_writes,
            on_changed=self._changes.notify,
        )

    # -- log maintenance

    async def _maintain(self, consensus: Consensus) -> None:
        while True:
            await self._watch.wait(self._queried_at + TRIM_S)
            if consensus.leads or self._wanted:
                self._watch.check_soon()
            if consensus.leads:
                self._transfer_leadership(consensus)
            elif self._clock.now() - self._queried_at >= (CHECK_INTERVAL_S if self._wanted else TRIM_S):
                self._queried_at = self._clock.now()
                self._disk_free_bytes = (await asyncio.to_thread(shutil.disk_usage, self._data_dir)).free
                with self._task.attempt():  # the leader did not respond or the disk is full: retry later
                    await self._compact(consensus)

    def _transfer_leadership(self, consensus: Consensus) -> None:
        """Transfer leadership to the reachable voter with the longest log. Raft first brings that voter up to date."""
        alive, voters = self._peers.alive(), consensus.configuration.voters
        others = [each for each in consensus.followers() if each.node in voters and NodeId(each.node) in alive]
        if others:
            with suppress(NotLeader, InvalidInput):
                consensus.transfer_leadership(NodeId(max(others, key=lambda each: each.match_index).node))

    async def _compact(self, consensus: Consensus) -> None:
        """Query the leader for the log position that every voting full node has, and compact the log up to there.

        If this witness needs entries that the leader has already compacted, restart the log at that position instead.
        """
        leader = consensus.leader
        if leader is None:
            return
        place = await self._peers.call(leader, AskLogPlace(), timeout_s=REQUEST_TIMEOUT_S)
        wanted = self._wanted
        if wanted is not None and place.index >= wanted.index:
            voting = Configuration.of(place.voters, place.learners)
            self._wanted = None
            consensus.offer_snapshot(SnapshotPlace(place.index, place.term, voting, place.configuration_index))
            return
        self._compaction.record(leader.digest, place.leader_index)
        full = consensus.possible_voters() - {self._node.digest}
        index = min(self._compaction.last(full, place.index), self._catalog.applied_index)
        if index >= self.log.first_index:
            consensus.compact(index)
            while self.log.first_index <= index:
                await asyncio.to_thread(self.log.cut, min(index, self.log.first_index + TRIM_ENTRIES))

    # -- the `Snapshots` protocol: a witness needs only a snapshot's log position

    def want(self, wanted: SnapshotWanted) -> None:
        """Record that the leader has compacted entries that this witness lacks.

        The witness will later skip them, by restarting its log at a newer position.
        """
        self._wanted = wanted
        self._watch.check_soon()

    def install(self, place: SnapshotPlace) -> None:
        """Restart the log after the position `place`. Does blocking I/O."""
        self.log.install(place)
        self._catalog.applied_index = place.index

    def installed(self) -> None:
        """Do nothing, since no other component of a witness depends on the log."""
