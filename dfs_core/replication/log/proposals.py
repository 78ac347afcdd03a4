"""Submit this node's commands to the Raft leader in batches, and return their outcomes to the callers.

1. `Proposals.propose` queues a command and waits for its outcome.
2. A *submitter* task (`Proposals.run`) sends the queued commands to the leader, which appends them as one log entry.
   If that entry is lost, for example in a change of leader, the submitter sends its commands again.
3. Once this node has applied the entry, `Proposals.applied` passes each outcome to its caller.

A caller gets NoMajority only if no leader can have received its command, so that the command will never be applied.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from math import inf
from typing import Protocol

from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.clock import Clock, awake_timeout
from dfs_core.encoding.commands import AnyCommand, Outcome, encode_command
from dfs_core.encoding.peer_messages import Propose, Proposed
from dfs_core.errors import DfsError, NoMajority, NotLeader, OutcomeUnknown, PeerError
from dfs_core.limits import (
    COMMIT_TIMEOUT_S,
    COMMIT_TIMEOUTS_MAX,
    ENTRY_BYTES_MAX,
    ENTRY_COMMANDS_MAX,
    PROPOSALS_PENDING_MAX,
    WAN_ENTRY_BYTES,
)
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.follower_relay import QUEUE_POLL_S, QUEUED_BYTES
from dfs_core.transport.mesh import Mesh
from dfs_core.util.shield import shield

_log = logging.getLogger(__name__)

RESUBMIT_S = 2.0  # a lost command is resubmitted after this time; its id prevents applying it twice

EXTRA_SUBMITTERS = 3  # additional Propose requests that may be in flight to a distant leader

# The timeout for a distant leader's response. A slow link still delivers a message after its sender has timed out, so
# resubmitting too early would fill the link with duplicates.
DISTANT_TIMEOUT_S = COMMIT_TIMEOUT_S

FULL_POLL_S = 0.05  # the poll interval while too many proposals are pending

RETRY_S = 0.05  # the longest pause after a failed submission, or while there is no leader

COMMAND_OVERHEAD_BYTES = 16  # allowed for the encoding of each command within an entry


class ProposalLog(Protocol):
    """The methods of `Consensus` that `Proposals` uses. This is a protocol to avoid a circular import."""

    @property
    def leader(self) -> NodeId | None: ...
    @property
    def leads(self) -> bool: ...
    @property
    def has_distant_voters(self) -> bool: ...
    def expects_commits(self) -> bool: ...
    def is_in_flight(self, place: Proposed | None) -> bool: ...
    def majority_alive(self) -> bool: ...
    def no_majority(self, detail: str = "") -> NoMajority: ...
    def append(self, commands: list[bytes]) -> Proposed: ...


class _Proposal:
    """A command that is being proposed, along with the commands that must share its log entry."""

    __slots__ = ("accepted_at", "callers", "commands", "future", "position", "submitted")

    def __init__(self, commands: list[bytes], future: asyncio.Future[Outcome]) -> None:
        self.commands = commands
        self.future = future
        self.submitted = False  # true if a leader may have received the command
        self.accepted_at = inf  # when a leader confirmed the command; infinite while it is queued or being sent
        self.position: Proposed | None = None  # in that leader's log
        self.callers = 0  # how many callers wait for the outcome


class Proposals:
    """The commands that this node has proposed and not yet applied.

    Queued commands are sent as one batch, so many small uploads share a log entry. A command may be submitted
    repeatedly, but its id ensures that it is applied only once. A caller waits until this node has applied its command.
    If the caller times out before the command was submitted, the command is dropped (NoMajority). After submission its
    outcome is unknown (OutcomeUnknown) until `Consensus.settle` determines it.
    """

    def __init__(self, consensus: ProposalLog, peers: Mesh, clock: Clock) -> None:
        self._consensus = consensus
        self._peers = peers
        self._clock = clock
        self._queue: deque[_Proposal] = deque()  # the proposals that must be sent, or sent again
        self._unresolved: dict[bytes, _Proposal] = {}  # all proposals that a caller waits for, by command id
        self._wake = asyncio.Event()
        self._queue_poll = asyncio.Lock()  # only one submitter at a time polls the link's send queue
        # The timeout of each request in flight, and the leader that it went to
        self._in_flight: dict[asyncio.Timeout, NodeId] = {}

    def leader_changed(self) -> None:
        """Wake the submitters, and abort any request that is still waiting for a previous leader."""
        self._wake.set()
        for timeout, leader in self._in_flight.items():
            if self._consensus.leader not in (None, leader) and not timeout.expired():
                timeout.reschedule(0.0)  # expires at once

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """Pass the outcomes of newly applied commands to the callers that are waiting for them."""
        for result in results:
            proposal = self._unresolved.get(result.command_id)
            if proposal is not None and not proposal.future.done():
                proposal.future.set_result(result.outcome)

    async def propose(
        self,
        commands: Sequence[AnyCommand],
        *,
        timeout_s: float,
        before: Sequence[AnyCommand] = (),
        after: Sequence[AnyCommand] = (),
    ) -> list[Outcome]:
        """Commit `commands`, wait until this node has applied them all, and return their outcomes.

        Each command is applied at most once. The commands in `before` and `after` go into the same log entry as each
        command, so they are applied with it or not at all. Raises NoMajority if no command was submitted, in which case
        none ever will be. Raises OutcomeUnknown if some may still be applied, as they also may after a cancellation;
        `Consensus.settle` then determines the outcome.

        While a majority is connected, the timeout is renewed, up to `COMMIT_TIMEOUTS_MAX` timeouts in all.
        """
        began = self._clock.now()
        while len(self._unresolved) >= PROPOSALS_PENDING_MAX:
            timeouts = COMMIT_TIMEOUTS_MAX if self._consensus.expects_commits() else 1
            if self._clock.now() - began >= timeouts * timeout_s:
                raise self._consensus.no_majority(" (too many proposals are pending)")
            await self._clock.sleep(FULL_POLL_S)
        proposals = [(command.id, self._register(command, before, after)) for command in commands]
        try:
            for _ in range(COMMIT_TIMEOUTS_MAX):
                with suppress(TimeoutError):
                    async with awake_timeout(timeout_s):
                        return [await shield(proposal.future) for _, proposal in proposals]
                if not self._consensus.expects_commits():
                    break
            for command_id, proposal in proposals:
                if proposal.submitted or proposal.callers > 1:  # another caller may still get it submitted
                    raise OutcomeUnknown(command_id.hex())
            raise self._consensus.no_majority()
        finally:
            for command_id, proposal in proposals:
                proposal.callers -= 1
                if not proposal.callers:
                    proposal.future.cancel()
                    del self._unresolved[command_id]

    def _register(self, command: AnyCommand, before: Sequence[AnyCommand], after: Sequence[AnyCommand]) -> _Proposal:
        """Return the proposal for `command`, queueing a new one if none is in progress, and count one more caller."""
        proposal = self._unresolved.get(command.id)
        if proposal is None:
            encoded = [encode_command(each) for each in (*before, command, *after)]
            proposal = _Proposal(encoded, asyncio.get_running_loop().create_future())
            self._unresolved[command.id] = proposal
            self._queue.append(proposal)
            self._wake.set()
        proposal.callers += 1
        return proposal

    async def run(self, *, extra: bool = False) -> None:
        """Submit queued commands to the leader in batches. Runs until cancelled.

        An `extra` submitter is active only while some voter has high latency. It lets new commands be sent without
        waiting for the response to the previous batch.
        """
        while True:
            self._resubmit_overdue()
            if not self._queue or (extra and not self._consensus.has_distant_voters):
                self._wake.clear()
                with suppress(TimeoutError):  # an unresolved proposal may become overdue
                    async with asyncio.timeout(RESUBMIT_S / 2 if self._unresolved else None):
                        await self._wake.wait()
                continue
            if not self._consensus.majority_alive() or self._consensus.leader is None:
                await self._wait_before_retry()
                continue
            if self._link_is_congested():
                async with self._queue_poll:
                    while self._link_is_congested():
                        await self._clock.sleep(QUEUE_POLL_S)
                continue
            if not await self._submit_next_batch():
                await self._wait_before_retry()

    def _link_is_congested(self) -> bool:
        """Return whether the send queue to a distant leader is so long that more proposals would only delay Raft."""
        leader = self._consensus.leader
        return (
            self._consensus.has_distant_voters
            and leader is not None
            and self._peers.queued_bytes(leader) > QUEUED_BYTES
        )

    async def _submit_next_batch(self) -> bool:
        """Submit the next batch of queued commands. If that fails, requeue the batch and return False.

        This is a separate method so that the loop in `run` does not keep the last batch in memory while idle.
        """
        batch = self._take_batch()
        if not batch or await self._submit(batch):
            return True
        self._queue.extendleft(reversed(batch))
        return False

    def _take_batch(self) -> list[_Proposal]:
        """Remove and return as many queued proposals as fit into one log entry, but at least one if there is any."""
        batch: list[_Proposal] = []
        size_max = WAN_ENTRY_BYTES if self._consensus.has_distant_voters else ENTRY_BYTES_MAX
        size = count = 0
        while self._queue:
            proposal = self._queue[0]
            if proposal.future.done():  # it was applied, or its callers have given up
                self._queue.popleft()
                continue
            size += sum(len(data) + COMMAND_OVERHEAD_BYTES for data in proposal.commands)
            count += len(proposal.commands)
            if batch and (size > size_max or count > ENTRY_COMMANDS_MAX):
                break
            batch.append(self._queue.popleft())
        return batch

    async def _submit(self, batch: list[_Proposal]) -> bool:
        """Submit `batch` to the leader, and return whether the leader confirmed it.

        After a timeout the result is False, but the leader may still have appended the commands.
        """
        commands = [data for proposal in batch for data in proposal.commands]
        submitted_before = [proposal.submitted for proposal in batch]
        leader = self._consensus.leader
        for proposal in batch:
            proposal.submitted = True
        try:
            if leader is None:
                raise NotLeader
            if self._consensus.leads:
                position = self._consensus.append(commands)
            else:
                position = await self._send_to_leader(leader, commands)
            for proposal in batch:
                proposal.position = position
                proposal.accepted_at = self._clock.now()
        except (PeerError, TimeoutError):  # the leader may have appended them anyway
            return False
        except DfsError as error:  # NotLeader, or the leader does not know this node yet
            if not isinstance(error, NotLeader):
                _log.info("the leader is not accepting proposals at the moment: %s", error)
            # This attempt has certainly appended nothing, so only earlier attempts count.
            for proposal, submitted in zip(batch, submitted_before, strict=True):
                proposal.submitted = submitted
            return False
        return True

    async def _send_to_leader(self, leader: NodeId, commands: list[bytes]) -> Proposed:
        """Send `commands` to the leader and return their position in its log.

        Raises PeerError if the leader does not respond, and TimeoutError if another node becomes leader in the
        meantime.
        """
        timeout_s = DISTANT_TIMEOUT_S if self._consensus.has_distant_voters else RESUBMIT_S
        async with asyncio.timeout(None) as timeout:  # only `leader_changed` lets it expire
            self._in_flight[timeout] = leader
            try:
                answer = await self._peers.call(leader, Propose(commands), timeout_s=timeout_s)
            finally:
                del self._in_flight[timeout]
        return answer

    def _resubmit_overdue(self) -> None:
        """Queue the proposals again that a leader has accepted, but whose entries may have been lost since."""
        now = self._clock.now()
        for proposal in self._unresolved.values():
            overdue = now - proposal.accepted_at >= RESUBMIT_S
            if overdue and not self._consensus.is_in_flight(proposal.position) and not proposal.future.done():
                proposal.accepted_at = inf
                self._queue.append(proposal)

    async def _wait_before_retry(self) -> None:
        """Wait until the submitters are woken, for example by a leader change, but for at most `RETRY_S`."""
        self._wake.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(RETRY_S):
                await self._wake.wait()
