"""A node's requests for repair work, which it gets from the leader a few partitions at a time.

The leader announces only how many chunks the node lacks or may delete (`repair_backlog.py`). A worker requests the next
addresses when it has run out of work, or when the leader knows chunks that are more endangered than those in the queue.
A paused worker therefore requests nothing.

Repairs are *postponed* while the node could store no chunk at its last attempt, as on a full disk. It then stops asking
once its queue has enough to try. A worker is *idle* if none of its queued repairs is due, and none is postponed.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from dfs_core.encoding.peer_messages import SURPLUS, AskRepairs, RepairsDue, RepairsListed
from dfs_core.errors import DfsError, NotLeader, RemoteProtocolError, StaleLayout
from dfs_core.limits import COPIES_MAX, REPAIRS_LISTED_MAX
from dfs_core.model.ids import Address, NodeId, split_addresses
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.workers.repair_queue import PendingCopies
from dfs_core.store.base import ChunkStore

_log = logging.getLogger(__name__)

ASK_TIMEOUT_S = 30.0  # the leader has the partitions listed by their holders first

RETRY_S = 2.0

_NOTHING_DUE = RepairsDue(0, [])


def check_revision(asked: int, own: int) -> None:
    """Raise StaleLayout if the layout revision in a request (`asked`) differs from this node's (`own`)."""
    if asked != own:
        raise StaleLayout(
            f"the cluster layout is changing: the sender has revision {asked} and this node has {own}; try again soon"
        )


@dataclass(slots=True)
class Schedule:
    """When one worker next requests one kind of work."""

    due_at: float = math.inf
    has_news: bool = False  # the leader may have work that it has never handed out
    again: bool = False  # work that has failed may succeed now


class RepairRequests:
    """Requests this node's missing and surplus copies from the leader, and hands them to the workers."""

    def __init__(
        self,
        context: NodeContext,
        *,
        store: ChunkStore,
        pending: PendingCopies,
        release: Callable[[Sequence[Address], int, bytes], None],
    ) -> None:
        """`release` is `SurplusCopies.release`."""
        self._node = context.node
        self._peers = context.peers
        self._members = context.members
        self._clock = context.clock
        self._store = store
        self._pending = pending
        self._release = release
        self._leader = context.node  # the sender of the announcement
        self._announcement = _NOTHING_DUE
        self._schedules: list[Schedule] = []
        self.own_backlog: Callable[[NodeId, AskRepairs], Awaitable[RepairsListed]] | None = None  # on a full node

    def new_schedule(self) -> Schedule:
        self._schedules.append(Schedule())
        return self._schedules[-1]

    @property
    def surplus(self) -> int:
        """The number of surplus copies that this node may delete, according to the leader."""
        return sum(total.chunks for total in self._announcement.backlog if total.priority == SURPLUS)

    # -- events

    def announced(self, leader: NodeId, due: RepairsDue) -> None:
        """Record the work that `leader` has for this node, unless a later leader has announced its own."""
        is_former_reachable = self._leader == self._node or self._leader in self._peers.alive()
        # A restore may lower the term. So a lower one counts too if the same leader sends it, or the former is gone.
        if due.term >= self._announcement.term or leader == self._leader or not is_former_reachable:
            self._leader = leader
            self._set_announcement(due)

    def _set_announcement(self, announcement: RepairsDue) -> None:
        self._announcement = announcement
        for schedule in self._schedules:
            schedule.due_at = -math.inf
            schedule.has_news = True
        missing = {total.priority: total.chunks for total in announcement.backlog if total.priority <= COPIES_MAX}
        self._pending.set_backlog(missing)

    def retry_now(self) -> None:
        """Request the work that has failed again, for example because a peer has returned."""
        for schedule in self._schedules:
            schedule.due_at = -math.inf
            schedule.has_news = True
            schedule.again = True
        self._pending.wake()

    # -- requesting

    async def request_missing(self, schedule: Schedule, least: int, most: int) -> None:
        """Queue the next chunks that this node lacks and that have `least` to `most` copies, if it can use them."""
        queued_priority = self._pending.most_urgent(least, most)
        postponed = self._pending.postponed
        if queued_priority is not None:
            most = queued_priority - 1  # only chunks that are more endangered than all in the queue
        if postponed >= REPAIRS_LISTED_MAX:
            # Only a chunk without a counted copy may still be in this vault's deletion hold, and then needs no space.
            most = min(most, 0)
        is_idle = queued_priority is None and not postponed
        if not self._pending.backlog(least, most):
            if is_idle:
                schedule.due_at = math.inf
            return
        listed = await self._request(schedule, least, most, is_idle=is_idle)
        if listed is None:
            return
        addresses = [Address(address) for address in split_addresses(listed.addresses)]
        held = await self._store.which(addresses)  # the leader's view may be some seconds old
        lacking_indexes = [index for index, is_held in enumerate(held) if not is_held]
        lacking = [addresses[index] for index in lacking_indexes]
        copies = [listed.copies[index] for index in lacking_indexes]
        await self.accept_missing(lacking, copies)

    async def request_surplus(self, schedule: Schedule) -> None:
        """Queue the next surplus copies of this node for deletion."""
        if not self.surplus:
            schedule.due_at = math.inf
            return
        listed = await self._request(schedule, SURPLUS, SURPLUS, is_idle=True)
        if listed is not None:
            addresses = [Address(address) for address in split_addresses(listed.addresses)]
            self._release(addresses, listed.as_of, listed.copies)
            self._pending.wake()

    def wake_at(self, schedule: Schedule) -> float:
        """Return when an idle worker should next call `request_missing`, unless the queue wakes it earlier."""
        return math.inf if self._pending.postponed else schedule.due_at

    async def _request(self, schedule: Schedule, least: int, most: int, *, is_idle: bool) -> RepairsListed | None:
        """Send a request if `schedule` has one due. Returns None if none is due, or if it fails or yields no chunk.

        Only an idle worker gets work that has failed before, since that could keep it from all other work.
        """
        is_due = schedule.due_at <= self._clock.now() if is_idle else schedule.has_news
        if not is_due:
            return None
        announcement = self._announcement
        again = schedule.again and is_idle
        # These are reset before the request, so that an event during it can set them again.
        schedule.has_news = False
        if is_idle:
            schedule.due_at = math.inf
            schedule.again = False
        try:
            listed = await self._call(AskRepairs(self._members.revision, least, most, is_idle, again))
        except DfsError as error:
            _log.debug("cannot get repair work from %s: %s", self._leader.short, error)
            if isinstance(error, NotLeader) and announcement is self._announcement:  # no new leader has announced
                self._set_announcement(_NOTHING_DUE)
            schedule.due_at = min(schedule.due_at, self._clock.now() + RETRY_S)
            schedule.again |= again
            return None
        if is_idle and listed.again_s >= 0:
            schedule.due_at = min(schedule.due_at, self._clock.now() + listed.again_s)
        if not listed.addresses:
            return None
        schedule.has_news = True
        self._pending.wake()
        return listed

    async def _call(self, request: AskRepairs) -> RepairsListed:
        if self._leader == self._node and self.own_backlog is not None:
            return await self.own_backlog(self._node, request)
        listed = await self._peers.call(self._leader, request, timeout_s=ASK_TIMEOUT_S)
        count, stray_bytes = divmod(len(listed.addresses), Address.size)
        omits_copies = request.least == SURPLUS and not listed.copies  # which only a list of surplus copies may do
        has_matching_copies = len(listed.copies) == count or omits_copies
        if stray_bytes or count > REPAIRS_LISTED_MAX or not has_matching_copies:
            raise RemoteProtocolError("malformed reply: the chunk addresses and their copy counts do not match")
        check_revision(request.revision, self._members.revision)
        return listed

    # -- accepting

    async def accept_missing(self, addresses: Sequence[Address], copies: Sequence[int]) -> None:
        """Queue chunks that this node lacks. `copies` has the number of existing copies of each."""
        if not self._members.layout.has_role(self._node, "vault"):
            for address, copy_count in zip(addresses, copies, strict=True):
                self._pending.add(address, self._node, copy_count)
            return
        # Held chunks come first: their hold ends, and a full vault stops at the first chunk that needs space. The
        # leader's most urgent ones follow, which are those of the catalog snapshots.
        held = await self._store.which_here(addresses)
        for address, copy_count, is_held in zip(addresses, copies, held, strict=True):
            priority = 0 if is_held else max(1, copy_count)
            self._pending.add(address, self._node, priority, is_first=copy_count == 0)
