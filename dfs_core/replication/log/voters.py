"""Choose which members are Raft voters, and move the configuration towards that choice one server at a time."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial

from dfs_core.errors import NotLeader, Refused
from dfs_core.limits import VOTERS_MAX
from dfs_core.model.ids import NodeId
from dfs_core.model.member import Member
from dfs_core.model.raft_types import Configuration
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


def target_voters(full_nodes: int) -> int:
    """Return how many of `full_nodes` nodes should vote: the largest odd number possible, but at most five.

    As an exception, two nodes both vote.
    """
    if full_nodes <= 2:
        return full_nodes
    return min(VOTERS_MAX, full_nodes if full_nodes % 2 else full_nodes - 1)


def voting_members(members: Sequence[Member], voters: Collection[bytes]) -> list[Member]:
    """Return the members that are eligible to vote.

    These are the full nodes. Intermittent ones, such as laptops, are eligible only if there are no others. If exactly
    two nodes are eligible and both are already `voters`, a witness (a voting vault) is added, so that the cluster keeps
    a majority while one of the two is offline.
    """
    full = [member for member in members if member.holds_secrets]
    full = [member for member in full if not member.is_intermittent] or full
    witnesses = [member for member in members if member.witness and member.listed]
    if len(full) == 2 and witnesses and all(member.node.digest in voters for member in full):
        full.append(
            min(witnesses, key=lambda each: (each.state == "out", each.node.digest not in voters, each.joined_at))
        )
    return full


def effective_target_voters(full: Sequence[Member]) -> int:
    """Return how many of the full nodes `full` should vote, allowing for those that are marked out (long offline).

    The usual target of five voters drops to three if at most three of the nodes are not marked out. Nodes that are out
    never lower the target below three. It is also three if one zone would have most of five votes, but only one of
    three.
    """
    wanted = target_voters(len(full))
    zones = Counter(member.failure_domain for member in full)
    if len(zones) >= 3 and sum(min(count, wanted // 2) for count in zones.values()) < wanted:
        wanted = 3
    present = sum(member.state != "out" for member in full)
    return min(wanted, max(3, present if present % 2 else present + 1))


def is_majority(alive: Collection[bytes], voters: Sequence[bytes]) -> bool:
    """Return whether `alive` contains a majority of `voters`."""
    return 2 * sum(voter in alive for voter in voters) > len(voters)


def next_configuration(
    current: Configuration,
    members: list[Member],
    ready: frozenset[bytes],
    leader: bytes,
    without_room: Collection[bytes] = (),
) -> Configuration | None:
    """Return the next Raft configuration on the way to the target set of voters, or None if no change is due.

    There should be 1, 3 or 5 voters (2 if there are two nodes), in as many zones as possible. The other nodes are
    learners, and are promoted only after they have caught up (`ready`). Learners may change freely, voters one at a
    time:

    - A removed member loses its vote first.
    - Any other voter is demoted only if a majority of the remaining voters is alive. Otherwise the change could never
      be committed, and the cluster would stop.
    - A voter that is no longer eligible (`voting_members`) stays until enough others vote, unless it makes the number
      of voters even, in which case it adds no fault tolerance.
    - A voter that is marked out is replaced by a learner that has caught up. If there is none, the voter stays, since
      it may return. But if two of five are out, both are demoted: three live voters tolerate another failure, while
      three of five do not.
    - If there are too many voters, one is demoted: never the leader, and preferably one that lags. Next is one that is
      `without_room` for its log, and then one of the zone with the most voters.
    """
    full = {member.node.digest: member for member in voting_members(members, current.voters)}
    follow = [each.node.digest for each in members if each.holds_secrets and each.node.digest not in full]
    listed = {member.node.digest for member in members if member.listed}
    voters = [voter for voter in current.voters if voter in full]
    learners = [node for node in (*full, *follow) if node not in current.voters]
    cost = partial(_cost, voters=voters, full=full, without_room=without_room)

    def without(voter: bytes) -> Configuration:
        remaining = [other for other in current.voters if other != voter]
        return Configuration.of(remaining, [*learners, *([voter] if voter in full or voter in follow else [])])

    def can_demote(voter: bytes) -> bool:
        return is_majority(ready | {leader}, [other for other in current.voters if other != voter])

    if removed := [voter for voter in current.voters if voter not in listed]:
        return without(removed[0]) if len(current.voters) > 1 else None
    target = effective_target_voters(list(full.values()))
    surplus = [voter for voter in current.voters if voter not in full]
    for voter in surplus if len(voters) >= target or len(current.voters) % 2 == 0 else []:
        if can_demote(voter):
            return without(voter)
    candidates = [node for node in full if node in learners and node in ready and full[node].state != "out"]
    out = [voter for voter in voters if full[voter].state == "out" and voter != leader]
    for voter in out if len(voters) > target or (candidates and len(voters) == target) else []:
        if can_demote(voter):
            return without(voter)
    if candidates and len(voters) < target:
        chosen = min(candidates, key=lambda node: (cost(node), full[node].joined_at, node))
        return Configuration.of([*current.voters, chosen], [node for node in learners if node != chosen])
    if len(voters) > target and not out:
        others = (voter for voter in voters if voter != leader)
        return without(max(others, key=lambda node: (node not in ready, cost(node), full[node].joined_at, node)))
    wanted = Configuration.of(current.voters, learners)
    return wanted if wanted != current else None


def with_better_voter(
    current: Configuration,
    members: list[Member],
    ready: frozenset[bytes],
    leader: bytes,
    without_room: Collection[bytes] = (),
) -> Configuration | None:
    """Return a configuration that promotes a learner which makes a better voter than a present one, or None.

    `next_configuration` then demotes the worst voter. The result is None while a voter with room is not `ready`,
    because that voter would be demoted instead.
    """
    others = [voter for voter in current.voters if voter != leader]
    if not others or not current.learners or not ready.union(without_room).issuperset(others):
        return None
    full = {member.node.digest: member for member in voting_members(members, current.voters)}
    if not full.keys() >= set(current.voters):
        return None
    worst = max(others, key=lambda node: _cost(node, current.voters, full, without_room))
    cost = partial(_cost, voters=set(current.voters) - {worst}, full=full, without_room=without_room)
    learners = [node for node in current.learners if node in full and node in ready and full[node].state != "out"]
    best = min([worst, *learners], key=cost)
    if best == worst:
        return None
    return Configuration.of([*current.voters, best], [node for node in current.learners if node != best])


def _cost(
    node: bytes, voters: Collection[bytes], full: Mapping[bytes, Member], without_room: Collection[bytes]
) -> tuple[bool, int]:
    """Rank `node` as a voter, lowest first: by whether its log lacks room, then by the other voters in its zone."""
    zone = full[node].failure_domain
    return node in without_room, sum(voter != node and full[voter].failure_domain == zone for voter in voters)


def with_successor(current: Configuration, members: list[Member], ready: frozenset[bytes]) -> Configuration | None:
    """Return a configuration that promotes a second voter, so that the only voter can be removed.

    Returns None if there is already a second voter, or if no learner has caught up. The successor may be an
    intermittent node: if there were a better choice, it would already be a voter.
    """
    others = [each for each in members if each.holds_secrets and each.node.digest in ready.difference(current.voters)]
    if len(current.voters) > 1 or not others:
        return None
    chosen = min(others, key=lambda each: (each.state == "out", each.joined_at)).node.digest
    return Configuration.of([*current.voters, chosen], [node for node in current.learners if node != chosen])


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
