"""The leader's task that moves the Raft voters towards the choice of `model/members/voter_choice.py`, one at a time."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable

from dfs_core.errors import NotLeader, Refused
from dfs_core.model.consensus.raft_types import Configuration
from dfs_core.model.ids import NodeId
from dfs_core.model.members.voter_choice import next_configuration, with_better_voter, with_successor
from dfs_core.model.storage_state import FAILED
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.log.space_admission import lacks_log_room

_log = logging.getLogger(__name__)


STEP_S = 0.1  # short, so that three nodes are voters within a second of joining


CAUGHT_UP_ENTRIES = 64  # a learner that lags by at most this many entries may be promoted


RECENT_S = 2.0


# A working voter is exchanged once the exchange has been possible for this long. The time doubles with each exchange,
# so that a node that comes and goes, or whose disk is full on and off, does not keep the voters changing.
STEADY_S, STEADY_S_MAX = 3.0, 600.0


class VoterManager:
    """The leader's task that promotes learners and demotes voters. Does nothing on other nodes."""

    def __init__(self, context: FullContext, reload: Callable[[], Awaitable[None]]) -> None:
        """Create the task that adjusts the voters. `reload` updates this node's member list from the catalog."""
        self._node, self._consensus = context.node, context.consensus
        self._members, self._clock, self._reports = context.members, context.clock, context.reports
        self._reload, self._reloaded_index = reload, 0
        self._watch = context.watch(STEP_S)
        self._steady_s, self._steady_since, self._checked_at = STEADY_S, 0.0, 0.0

    async def run(self) -> None:
        """Adjust the voters while this node is the leader. Runs until cancelled."""
        while True:
            if self._consensus.leads:
                await self.check()
            await self._watch.wait()

    async def check(self) -> None:
        """Reload the member list if a member may have been removed, then propose the next configuration change, if
        any.
        """
        removal = self._consensus.removal_index
        if self._reloaded_index < removal <= self._consensus.applied_index:
            await self._reload()
            self._reloaded_index = removal
        self.step()

    def step(self) -> None:
        """Propose the next configuration change, if one is due and the member list is up to date."""
        if self._members.revision == 0 or self._consensus.applied_index < self._members.revision:
            return
        if self._reloaded_index < self._consensus.removal_index:  # the list may contain a removed member
            return
        now, last = self._clock.now(), self._consensus.last_index
        ready = frozenset(
            follower.node
            for follower in self._consensus.followers()
            # A node that joined but never ran has acknowledged nothing. As a voter, it could block the cluster.
            if follower.match_index > 0
            and last - follower.match_index <= CAUGHT_UP_ENTRIES
            and now - follower.heard_at <= RECENT_S
        )
        layout = self._members.layout
        match_indexes = {each.node: each.match_index for each in self._consensus.followers()}
        full = [voter for voter in self._consensus.configuration.voters if layout.has_role(NodeId(voter), "full")]
        if any(match_indexes.get(voter, last) < self._members.revision for voter in full):
            # A witness could not bring a voter up to date that does not know of it yet.
            ready -= {node.digest for node in layout.witnesses}
        ready -= self._outdated_witnesses() | self._outdated_learners()
        members, current = list(layout.members), self._consensus.configuration
        if not ready.issuperset(match_indexes):  # no event announces the progress of a follower
            self._watch.check_soon()
        if self._consensus.needs_successor:
            wanted = with_successor(current, members, ready)
        else:
            without_room = {node.digest for node, report in self._reports.items() if lacks_log_room(report)}
            wanted = next_configuration(current, members, ready, self._node.digest, without_room)
            failed = {node.digest for node, report in self._reports.items() if report.storage == FAILED}
            ready -= failed.difference(current.voters)  # a failed voter keeps its vote, but a failed learner takes none
            wanted = wanted or self._if_steady(
                with_better_voter(current, members, ready, self._node.digest, without_room)
            )
        if wanted is None:
            return
        self._watch.check_soon()
        try:
            self._consensus.change_configuration(wanted)
        except (NotLeader, Refused):
            return
        names = ", ".join(NodeId(voter).short for voter in wanted.voters)
        _log.info("changing the Raft voters to %s; %d more nodes follow without voting", names, len(wanted.learners))

    def _if_steady(self, exchange: Configuration | None) -> Configuration | None:
        """Return `exchange` if an exchange of voters has been possible without a break for long enough, else None."""
        now = self._clock.now()
        if exchange is None or now - self._checked_at > RECENT_S:
            self._steady_since = now
        self._checked_at = now
        if exchange is not None:
            self._watch.check_soon()
        if now - self._steady_since < self._steady_s:
            return None
        self._steady_s, self._steady_since = min(2 * self._steady_s, STEADY_S_MAX), now
        return exchange

    def _outdated_learners(self) -> set[bytes]:
        """Return the learners that have not acknowledged the newest member list, and so must not become voters.

        Such a node may have died just before the change that would promote it. Its vote could then cost the majority.
        """
        voters, revision = self._consensus.configuration.voters, self._members.revision
        return {each.node for each in self._consensus.followers() if each.match_index < revision}.difference(voters)

    def _outdated_witnesses(self) -> set[bytes]:
        """Return the witnesses that do not know all current full nodes yet, and so must not become voters.

        A witness rejects connections from nodes that it does not know, and learns of a new full node only from an old
        one. If the old node were lost first, the witness and the new node could never connect to form a majority.
        """
        layout = self._members.layout
        newest = max((each.joined_at for each in layout.members if each.holds_secrets), default=0)
        return {
            node.digest
            for node in layout.witnesses
            if node not in self._reports or self._reports[node].applied < newest
        }
