"""Choose which members are Raft voters, and the next step towards that choice. Every step passes `checked`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from functools import partial

from dfs_core.limits import VOTERS_MAX
from dfs_core.model.consensus.raft_types import Configuration
from dfs_core.model.members.member import Member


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
    time. The first rule of `_VoterRules` that applies decides.
    """
    rules = _VoterRules(current, members, ready, leader, without_room)
    if rules.removed:
        wanted = rules.demote_removed()
    else:
        wanted = (
            rules.demote_ineligible()
            or rules.demote_out()
            or rules.promote_learner()
            or rules.demote_excess()
            or rules.update_learners()
        )
    return checked(wanted, current, members, ready | {leader})


class _VoterRules:
    """Each public method is one rule. It returns the next configuration, or None if the rule does not apply."""

    def __init__(
        self,
        current: Configuration,
        members: list[Member],
        ready: frozenset[bytes],
        leader: bytes,
        without_room: Collection[bytes],
    ) -> None:
        self._current = current
        self._ready = ready
        self._leader = leader
        self._without_room = without_room
        self._eligible = {member.node.digest: member for member in voting_members(members, current.voters)}
        self._followers = {*self._eligible, *(member.node.digest for member in members if member.holds_secrets)}
        self._voters = [voter for voter in current.voters if voter in self._eligible]
        self._target = effective_target_voters(list(self._eligible.values()))
        listed = {member.node.digest for member in members if member.listed}
        self.removed = [voter for voter in current.voters if voter not in listed]

    def demote_removed(self) -> Configuration | None:
        """A removed member loses its vote first, unless it is the only voter."""
        if len(self._current.voters) == 1:
            return None
        return self._without(self.removed[0])

    def demote_ineligible(self) -> Configuration | None:
        """A voter that is no longer eligible (`voting_members`) stays until enough others vote.

        It goes at once if it makes the number of voters even, because it then adds no fault tolerance.
        """
        is_needed = len(self._voters) < self._target and len(self._current.voters) % 2 == 1
        if is_needed:
            return None
        return self._demote_safely([voter for voter in self._current.voters if voter not in self._eligible])

    def demote_out(self) -> Configuration | None:
        """A voter that is marked out makes room for a learner that has caught up. Without one it stays, as it may
        return.

        If two of five are out, the target drops and both are demoted: three live voters tolerate another failure, while
        three of five do not.
        """
        is_excess = len(self._voters) > self._target
        is_replaceable = len(self._voters) == self._target and bool(self._candidates())
        if not is_excess and not is_replaceable:
            return None
        return self._demote_safely(self._out())

    def promote_learner(self) -> Configuration | None:
        """If there are too few voters, the best learner that has caught up is promoted."""
        candidates = self._candidates()
        if not candidates or len(self._voters) >= self._target:
            return None
        return self._with_voters([*self._current.voters, min(candidates, key=self._rank)])

    def demote_excess(self) -> Configuration | None:
        """If there are too many voters, one is demoted: never the leader, and preferably one that lags.

        Next is one without room for its log, and then one of the zone with the most voters.
        """
        if len(self._voters) <= self._target or self._out():
            return None
        others = [voter for voter in self._voters if voter != self._leader]
        return self._without(max(others, key=lambda node: (node not in self._ready, self._rank(node))))

    def update_learners(self) -> Configuration | None:
        """Every other full node is a learner, and so is an eligible witness."""
        wanted = self._with_voters(self._current.voters)
        return wanted if wanted != self._current else None

    def _is_out(self, node: bytes) -> bool:
        return self._eligible[node].state == "out"

    def _out(self) -> list[bytes]:
        return [voter for voter in self._voters if self._is_out(voter) and voter != self._leader]

    def _candidates(self) -> list[bytes]:
        learners = [node for node in self._eligible if node not in self._current.voters]
        return [node for node in learners if node in self._ready and not self._is_out(node)]

    def _rank(self, node: bytes) -> tuple[tuple[bool, int], int, bytes]:
        return _cost(node, self._voters, self._eligible, self._without_room), self._eligible[node].joined_at, node

    def _demote_safely(self, voters: Sequence[bytes]) -> Configuration | None:
        """Demote the first of `voters` without which a majority is alive. Another change could never be committed."""
        for voter in voters:
            wanted = self._without(voter)
            if is_majority(self._ready | {self._leader}, wanted.voters):
                return wanted
        return None

    def _without(self, voter: bytes) -> Configuration:
        return self._with_voters([other for other in self._current.voters if other != voter])

    def _with_voters(self, voters: Sequence[bytes]) -> Configuration:
        return Configuration.of(list(voters), list(self._followers.difference(voters)))


def checked(
    wanted: Configuration | None, current: Configuration, members: Sequence[Member], alive: Collection[bytes]
) -> Configuration | None:
    """Return `wanted`, the result of any rule. Raises AssertionError if it is not a safe step from `current`."""
    if wanted is None:
        return None
    promoted = set(wanted.voters).difference(current.voters)
    demoted = set(current.voters).difference(wanted.voters)
    listed = {member.node.digest for member in members if member.listed}
    if not wanted.voters or len(promoted) + len(demoted) > 1:
        raise AssertionError("a change of voters must change at most one, and leave at least one")
    if not promoted <= listed.intersection(alive):
        raise AssertionError("a new voter must be a member that has caught up")
    loses_majority = is_majority(alive, current.voters) and not is_majority(alive, wanted.voters)
    if loses_majority and demoted <= listed:
        raise AssertionError("a change of voters must keep a majority alive")
    return wanted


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
    return checked(_promoted(current, best), current, members, ready | {leader})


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
    return checked(_promoted(current, chosen), current, members, ready.union(current.voters))


def _promoted(current: Configuration, learner: bytes) -> Configuration:
    return Configuration.of([*current.voters, learner], [node for node in current.learners if node != learner])
