"""Sending the commands of one node to the leader, and telling their callers the outcome."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from math import inf
from typing import Protocol

from dfs_core.catalog.apply_context import Applied
from dfs_core.clock import Clock, awake
from dfs_core.encoding.commands import AnyCommand, Outcome, encode_command
from dfs_core.encoding.peer_messages import Propose, Proposed
from dfs_core.errors import DfsError, NoMajority, NotLeader, OutcomeUnknown, PeerError
from dfs_core.limits import (
    COMMIT_TIMEOUT_S,
    ENTRY_BYTES_MAX,
    ENTRY_COMMANDS_MAX,
    FAR_ENTRY_BYTES,
    PROPOSALS_PENDING_MAX,
)
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.forwarding import QUEUE_LOOK_S, QUEUED_BYTES
from dfs_core.transport.mesh import Mesh

_log = logging.getLogger(__name__)

RESUBMIT_S = 2.0  # then a command that got lost is submitted again, which its id makes harmless

PATIENCE = 4  # how often a caller waits as long again while other entries are committed: the line is slow

FURTHER_SUBMITTERS = 3  # so many more messages with commands are on the way to a far leader

# For the answer of a far leader. A slow line still carries a message whose sender has given up. Sending its commands
# again too early would fill the line with copies.
FAR_ANSWER_S = COMMIT_TIMEOUT_S

FULL_LOOK_S = 0.05  # between checks whether more proposals are possible

COMMAND_OVERHEAD_BYTES = 16


class Log(Protocol):
    """The part of `Consensus` that is needed here; a protocol, since that imports this module."""

    @property
    def leader(self) -> NodeId | None: ...
    @property
    def leads(self) -> bool: ...
    @property
    def is_far(self) -> bool: ...
    @property
    def commit_index(self) -> int: ...
    def is_under_way(self, place: Proposed | None) -> bool: ...
    def majority_alive(self) -> bool: ...
    def no_majority(self, detail: str = "") -> NoMajority: ...
    def append(self, commands: list[bytes]) -> Proposed: ...


class _Proposal:
    """A command in progress, with those in the same entry. `submitted`: a leader may have it. `accepted_at`: when a
    leader said so; infinite while the command waits or is on the way. `place`: where the leader has put it. `waiting`:
    number of callers.
    """

    __slots__ = ("accepted_at", "commands", "future", "place", "submitted", "waiting")

    def __init__(self, commands: list[bytes], future: asyncio.Future[Outcome]) -> None:
        self.commands, self.future = commands, future
        self.submitted = False
        self.accepted_at = inf
        self.place: Proposed | None = None
        self.waiting = 0


class Proposals:
    """The commands that this node has proposed and not applied yet.

    Waiting commands are sent together, so many small stores share an entry. A command may be submitted repeatedly, but
    its id ensures that it is applied once. Callers wait until it is applied on this node. If time runs out before it
    was submitted, it never will be (NoMajority); after that, its outcome is open (OutcomeUnknown) and can be settled.
    """

    def __init__(self, consensus: Log, peers: Mesh, clock: Clock) -> None:
        self._consensus, self._peers, self._clock = consensus, peers, clock
        self._pending: deque[_Proposal] = deque()
        self._waiting: dict[bytes, _Proposal] = {}
        self._wake = asyncio.Event()
        self._room = asyncio.Lock()  # one submitter looks whether the line has room
        self._asked: dict[asyncio.Timeout, NodeId] = {}  # the leaders whose answers are awaited

    def leadership_moved(self) -> None:
        """There may be a new leader."""
        self._wake.set()
        for answer, asked in self._asked.items():
            if self._consensus.leader not in (None, asked) and not answer.expired():
                answer.reschedule(0.0)

    def applied(self, results: Sequence[Applied]) -> None:
        """These commands were applied."""
        for applied in results:
            proposal = self._waiting.get(applied.command_id)
            if proposal is not None and not proposal.future.done():
                proposal.future.set_result(applied.outcome)

    async def propose(
        self,
        commands: Sequence[AnyCommand],
        *,
        timeout_s: float,
        before: Sequence[AnyCommand] = (),
        behind: Sequence[AnyCommand] = (),
    ) -> list[Outcome]:
        """Commit `commands` and wait until all are applied on this node, each at most once.

        `before` and `behind` are in the same entry as each command and are applied with it or not at all. NoMajority:
        none was submitted or ever will be. OutcomeUnknown: some may be applied later; `settle` tells. The same holds
        after a cancellation.
        """
        deadline = self._clock.now() + timeout_s
        while len(self._waiting) >= PROPOSALS_PENDING_MAX:
            if self._clock.now() >= deadline:
                raise self._consensus.no_majority(" (too many proposals wait)")
            await self._clock.sleep(FULL_LOOK_S)
        proposals = [(command.id, self._take(command, before, behind)) for command in commands]
        try:
            for _ in range(PATIENCE):
                committed = self._consensus.commit_index
                with suppress(TimeoutError):
                    async with awake(timeout_s):
                        return [await asyncio.shield(proposal.future) for _, proposal in proposals]
                if committed == self._consensus.commit_index or not self._consensus.majority_alive():
                    break
            for command_id, proposal in proposals:
                if proposal.submitted or proposal.waiting > 1:  # another caller waits for it
                    raise OutcomeUnknown(command_id.hex())
            raise self._consensus.no_majority()
        finally:
            for command_id, proposal in proposals:
                proposal.waiting -= 1
                if not proposal.waiting:
                    proposal.future.cancel()
                    del self._waiting[command_id]

    def _take(self, command: AnyCommand, before: Sequence[AnyCommand], behind: Sequence[AnyCommand]) -> _Proposal:
        """The proposal of `command`, new or already in progress, with one more caller."""
        proposal = self._waiting.get(command.id)
        if proposal is None:
            encoded = [encode_command(each) for each in (*before, command, *behind)]
            proposal = _Proposal(encoded, asyncio.get_running_loop().create_future())
            self._waiting[command.id] = proposal
            self._pending.append(proposal)
            self._wake.set()
        proposal.waiting += 1
        return proposal

    async def run(self, *, further: bool = False) -> None:
        """Submit waiting commands to the leader, all together, for ever.

        `further`: only while voters are far from each other, so that further commands need not wait for an answer.
        """
        while True:
            self._resubmit_overdue()
            if not self._pending or (further and not self._consensus.is_far):
                self._wake.clear()
                try:
                    async with asyncio.timeout(RESUBMIT_S / 2 if self._waiting else None):
                        await self._wake.wait()
                except TimeoutError:
                    pass
                continue
            if not self._consensus.majority_alive() or (self._consensus.leader is None):
                await self._leader_changes()
                continue
            if self._line_is_full():
                async with self._room:
                    while self._line_is_full():
                        await self._clock.sleep(QUEUE_LOOK_S)
                continue
            if not await self._hand_over_waiting():
                await self._leader_changes()

    def _line_is_full(self) -> bool:
        """Whether so much waits for the line to a far leader that more would only delay Raft's messages."""
        leader = self._consensus.leader
        return self._consensus.is_far and leader is not None and self._peers.queued_bytes(leader) > QUEUED_BYTES

    async def _hand_over_waiting(self) -> bool:
        """Apart from the loop, which would keep the last batch in memory while it waits. False: it waits again."""
        batch = self._take_batch()
        if not batch or await self._hand_over(batch):
            return True
        self._pending.extendleft(reversed(batch))
        return False

    def _take_batch(self) -> list[_Proposal]:
        batch: list[_Proposal] = []
        most = FAR_ENTRY_BYTES if self._consensus.is_far else ENTRY_BYTES_MAX
        size = count = 0
        while self._pending:
            proposal = self._pending[0]
            if proposal.future.done():
                self._pending.popleft()
                continue
            size += sum(len(data) + COMMAND_OVERHEAD_BYTES for data in proposal.commands)
            count += len(proposal.commands)
            if batch and (size > most or count > ENTRY_COMMANDS_MAX):
                break
            batch.append(self._pending.popleft())
        return batch

    async def _hand_over(self, batch: list[_Proposal]) -> bool:
        """False: no leader has accepted them, as far as known."""
        commands = [data for proposal in batch for data in proposal.commands]
        before = [proposal.submitted for proposal in batch]
        leader = self._consensus.leader
        for proposal in batch:
            proposal.submitted = True
        try:
            if leader is None:
                raise NotLeader
            if self._consensus.leads:
                place = self._consensus.append(commands)
            else:
                place = await self._ask(leader, commands)
            for proposal in batch:
                proposal.place, proposal.accepted_at = place, self._clock.now()
        except (PeerError, TimeoutError):  # it may have accepted them
            return False
        except DfsError as error:  # NotLeader, or the leader does not know this node yet
            if not isinstance(error, NotLeader):
                _log.info("the leader does not take proposals now: %s", error)
            for proposal, submitted in zip(batch, before, strict=True):
                proposal.submitted = submitted
            return False
        return True

    async def _ask(self, leader: NodeId, commands: list[bytes]) -> Proposed:
        """Send commands to the leader. PeerError: there is no answer. TimeoutError: another node leads now."""
        timeout_s = FAR_ANSWER_S if self._consensus.is_far else RESUBMIT_S
        async with asyncio.timeout(None) as waiting:
            self._asked[waiting] = leader
            try:
                answer = await self._peers.call(leader, Propose(commands), timeout_s=timeout_s)
            finally:
                del self._asked[waiting]
        assert isinstance(answer, Proposed)
        return answer

    def _resubmit_overdue(self) -> None:
        now = self._clock.now()
        for proposal in self._waiting.values():
            overdue = now - proposal.accepted_at >= RESUBMIT_S
            if overdue and not self._consensus.is_under_way(proposal.place) and not proposal.future.done():
                proposal.accepted_at = inf
                self._pending.append(proposal)

    async def _leader_changes(self) -> None:
        """Wait a moment, or until leadership changes."""
        self._wake.clear()
        try:
            async with asyncio.timeout(0.05):
                await self._wake.wait()
        except TimeoutError:
            return
