"""The member list, invitations, and which members vote."""

import asyncio
from dataclasses import replace
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

from dfs_core.encoding.peer_messages import MembersKnown
from dfs_core.errors import InvalidInput, NotLeader, Refused
from dfs_core.limits import VOTERS_MAX
from dfs_core.model.consensus.raft_types import Configuration, FollowerProgress
from dfs_core.model.members import voter_choice
from dfs_core.model.members.member import Member
from dfs_core.model.members.voter_choice import (
    effective_target_voters,
    next_configuration,
    target_voters,
    with_better_voter,
)
from dfs_core.replication.log.member_list import MemberList, known_members
from dfs_core.replication.log.voters import (
    CAUGHT_UP_ENTRIES,
    RECENT_S,
    VoterManager,
)
from tests.support.clock import ManualClock
from tests.support.context import context
from tests.support.virtual_time import settle
from tests.unit.replication.chunk_world import cancel
from tests.unit.replication.conftest import node_id, record


def known(revision, *numbers, copies=3):
    return MembersKnown(revision, copies, [record(number) for number in numbers])


def test_only_a_newer_list_is_accepted_and_it_is_in_place_before_listeners_are_called():
    members, heard = MemberList(known(5, 1)), list[tuple[int, int]]()
    members.listen(lambda now: heard.append((now.revision, members.layout.revision)))
    for revision, is_newer in ((6, True), (6, False), (4, False), (0, False), (9, True)):
        assert members.offer(known(revision, 1, revision, copies=2)) == is_newer
    assert heard == [(5, 5), (6, 6), (9, 9)]
    assert (members.layout.copies, members.member(node_id(9)) is None, members.member(node_id(4))) == (2, False, None)


def test_a_malformed_list_changes_nothing():
    members, heard = MemberList(known(5, 1)), list[int]()
    members.listen(lambda now: heard.append(now.revision))
    wrong = {"role": "king"}, {"state": "away"}, {"node": b"short"}, {"addresses": ["nowhere"]}
    damaged = [[record(1), msgspec.structs.replace(record(2), **fields)] for fields in wrong]
    for copies, listed in ((0, [record(1)]), (3, [record(1)] * 2), *((3, records) for records in damaged)):
        with pytest.raises(InvalidInput):
            members.offer(MembersKnown(6, copies, listed))
    assert (members.known, members.layout.revision, heard) == (known(5, 1), 5, [5])


def raw(number):
    return node_id(number).digest


def raws(*numbers):
    return frozenset(map(raw, numbers))


def member(number, *, zone="", role="full", state="joined"):
    return Member(node_id(number), b"cert", role, zone, 1 << 40, state, (), number)


def described(text):
    """Members such as "1 2@attic 3.out": node 2 is in a zone, node 3 is out. A guest comes and goes."""
    members = []
    for word in text.split():
        name, _, kind = word.partition(".")
        number, _, zone = name.partition("@")
        role = kind if kind in ("vault", "operator") else "vault" if kind == "witness" else "full"
        state = kind if kind in ("out", "removed") else "joined"
        one = member(int(number), zone=zone, role=role, state=state)
        members.append(replace(one, away_ms=int(kind == "guest"), witness=kind == "witness"))
    return members


def next_step(*arguments):
    return next_configuration(*arguments) or with_better_voter(*arguments)


@pytest.mark.parametrize(
    ("now", "members", "ready", "then"),  # "1 2 + 3": 1 and 2 vote, 1 leads, and 3 is a learner; "": nothing changes
    [
        # A full node becomes a learner at once, and votes when it has caught up, one at a time.
        ("1", "1 2", "", "1 + 2"),
        ("1 + 2", "1 2", "2", "1 2"),
        ("1 + 2 3", "1 2 3", "2 3", "1 2 + 3"),
        ("1 2 + 3", "1 2 3", "2 3", "1 2 3"),
        ("1 2 3", "1 2 3", "2 3", ""),
        ("1", "1 2.vault 3.operator 4.removed", "2 3 4", ""),
        # A fourth one stays a learner until there is a fifth.
        ("1 2 3 + 4", "1 2 3 4", "2 3 4", ""),
        ("1 2 3 + 4 5", "1 2 3 4 5", "2 3 4 5", "1 2 3 4 + 5"),
        ("1 2 3 4 + 5", "1 2 3 4 5", "2 3 4 5", "1 2 3 4 5"),
        # Zones without a voter come first, then the oldest member.
        ("1 + 2 3 4", "1@attic 2@attic 3@cellar 4@cellar", "2 3 4", "1 3 + 2 4"),
        ("1 3 + 2 4", "1@attic 2@attic 3@cellar 4@cellar", "2 3 4", "1 2 3 + 4"),
        # Removed members leave first and one by one, but never the last voter.
        ("1 2 3 + 4", "1 2.removed 3 4", "2 3 4", "1 3 + 4"),
        ("1 3 + 4", "1 2.removed 3 4", "3 4", "1 3 4"),
        ("1 2 3", "1 2.removed 3.removed", "", "1 3"),
        ("1 3", "1 2.removed 3.removed", "", "1"),
        ("1", "1.removed", "", ""),
        ("1 + 2", "1 2.removed", "", "1"),
        # Of four voters one leaves: one that lags, then one that shares its zone, then the youngest; never the leader.
        ("4 1 2 3", "1 2 3 4", "1 2 3 4", "1 2 4 + 3"),
        ("1 2 3 4", "1 2 3 4", "1 2 3 4", "1 2 3 + 4"),
        ("1 2 3 4", "1@a 2@a 3@b 4@c", "1 2 3 4", "1 3 4 + 2"),
        ("1 2 3 4", "1@a 2@a 3@b 4@c", "1 2 4", "1 2 4 + 3"),
        ("1 2 3 4", "1@a 2@a 3 4", "1 2 3 4", "1 3 4 + 2"),
        # A learner of a zone with fewer voters joins them for an exchange, but only while all of them respond.
        ("1 2 3 + 4", "1@a 2@a 3@b 4@c", "2 3 4", "1 2 3 4"),
        ("1 2 3 + 4", "1@a 2@a 3@b 4@c", "2 4", ""),
        ("1 2 3 + 4", "1@a 2@a 3@b 4@b", "2 3 4", ""),
        # Three vote instead of five if that keeps one zone from having the majority.
        ("1 4 5 + 2 3", "1@a 2@a 3@a 4@b 5@c", "2 3 4 5", ""),
        ("1 4 5 + 2 3", "1@a 2@a 3@b 4@b 5@c", "2 3 4 5", "1 2 4 5 + 3"),
        # Room for the log counts more than the zone.
        ("1 2 3 + 4", "1@a 2@b 3@c.full 4@a", "2 3 4", "1 2 3 4"),
        ("1 2 3 4", "1@a 2@b 3@c.full 4@a", "2 3 4", "1 2 4 + 3"),
        ("1 2 4 + 3", "1@a 2@b 3@c.full 4@a", "2 3 4", ""),
        # A node that comes and goes votes only if there is no other; a leader of this kind hands over.
        ("1 2 3", "1 2 3.guest", "1 2 3", "1 2 + 3"),
        ("1 2 + 3", "1 2 3.guest", "1 2 3", ""),
        ("3 1", "1 3.guest", "1 3", "1 + 3"),
        ("3 + 4", "3.guest 4.guest", "3 4", "3 4"),
        # A witness is the third voter beside two full nodes; beside one of them it would help nobody.
        ("2 + 3", "2 1.witness 3", "1 3", "2 3"),
        ("2 3 + 1", "2 1.witness 3", "1 3", "1 2 3"),
        ("2 1 + 3", "2 1.witness 3", "1 3", "2 + 3"),
        ("1 2 3 + 4", "1 2 3.witness 4", "2 3", ""),  # 4 has joined and never ran
        ("1 2 3 + 4", "1 2 3.witness 4", "3 4", "1 2 3 4"),  # 2 is away
        ("1 2 3 4", "1 2 3.witness 4", "3 4", "1 2 4"),
        # A voter that is out gives its seat to a learner that has caught up, if the others are a majority.
        ("1 2 3 + 4", "1 2 3.out 4", "2", ""),
        ("1 2 3 + 4", "1 2 3.out 4", "2 4", "1 2 + 3 4"),
        ("1 2 + 3 4", "1 2 3.out 4", "2 4", "1 2 4 + 3"),
        ("1 2 4 + 3", "1 2 3.out 4", "2 4", ""),
        ("1 2 3 + 4", "1 2 3.out 4", "3 4", ""),  # 2 does not answer: 1 and 3 decide
        ("1 2 + 3", "1 2 3.out", "2 3", ""),
        ("1 2 + 3", "1 2 3", "2 3", "1 2 3"),
        # Without a replacement it keeps its vote, but of five voters two that are out leave.
        ("1 2 3", "1 2 3.out", "2", ""),
        ("1 2 3 4 5", "1 2 3 4 5.out", "2 3 4", ""),
        ("1 2 3 4 5", "1 2 3 4.out 5.out", "2 3", "1 2 3 5 + 4"),
        ("1 2 3 5 + 4", "1 2 3 4.out 5.out", "2 3", "1 2 3 + 4 5"),
        ("1 2 3 + 4 5", "1 2 3 4.out 5.out", "2 3", ""),
    ],
)
def test_one_voter_at_a_time_changes(now, members, ready, then):
    def numbers(text):
        voters, _, learners = text.partition("+")
        return [int(one) for one in voters.split()], [int(one) for one in learners.split()]

    voters, learners = numbers(now)
    before = Configuration.of(map(raw, voters), map(raw, learners))
    without_room = raws(*(int(word[0]) for word in members.split() if word.endswith(".full")))
    found = next_step(before, described(members), raws(*numbers(ready)[0]), raw(voters[0]), without_room)
    assert found == (Configuration.of(*(map(raw, each) for each in numbers(then))) if then else None)


@pytest.mark.parametrize("seed", range(30))
def test_every_sequence_of_steps_ends_at_the_wanted_number_of_voters(seed):
    random = Random(seed)
    count = random.randint(1, 9)
    states = [random.choice(["joined", "joined", "draining", "removed"]) for _ in range(count)]
    members = [
        member(number, zone=random.choice("abc"), state="joined" if number == 1 else state)
        for number, state in enumerate(states, 1)
    ]
    full = {one.node.digest for one in members if one.holds_secrets}
    seats = random.sample(range(1, count + 1), random.randint(1, min(count, VOTERS_MAX)))
    now = Configuration.of([raw(number) for number in sorted({1, *seats})])
    for _ in range(4 * count + 4):
        wanted = next_step(now, members, frozenset(full), raw(1))
        if wanted is None:
            break
        assert len(set(now.voters) ^ set(wanted.voters)) <= 1
        assert raw(1) in wanted.voters
        now = wanted
    else:
        pytest.fail("the voters never come to rest")
    assert set(now.voters) | set(now.learners) == full
    zones = {one.node.digest: one.zone for one in members if one.holds_secrets}
    if len(set(zones.values())) < 3:
        assert len(now.voters) == target_voters(len(full))
    else:
        assert all(2 * sum(zones[voter] == zone for voter in now.voters) < len(now.voters) for zone in "abc")


def first_stop():
    """What stops a cluster that works: members of all kinds join, leave and are away in any order. Empty: nothing."""
    random = Random(1)
    for _ in range(2000):
        members = [
            replace(
                member(number, role="vault" if kind == "witness" else "full", state=random.choice(["joined", "out"])),
                away_ms=int(kind == "guest"),
                witness=kind == "witness",
                zone=random.choice(["", "a", "a", "b"]),
            )
            for number in range(1, random.randint(2, 8))
            for kind in [random.choice(["", "", "guest", "witness"])]
        ]
        numbers = [each.joined_at for each in members]
        voters = random.sample(numbers, random.randint(1, min(len(numbers), VOTERS_MAX)))
        leader, alive = raw(voters[0]), raws(*voters[: len(voters) // 2 + 1])
        alive |= raws(*(number for number in numbers if random.random() < 0.3))
        now = Configuration.of([raw(number) for number in voters])
        for _ in range(40):
            wanted = next_step(now, members, alive, leader)
            if wanted is None or leader not in wanted.voters:  # then it hands over
                break
            if 2 * len(alive.intersection(wanted.voters)) <= len(wanted.voters):
                return f"{now} becomes {wanted}, and only {alive} are there"
            now = wanted
        else:
            return f"the voters of {members} never come to rest"
    return ""


def test_no_change_of_voters_stops_a_cluster_that_works():
    assert first_stop() == ""


@pytest.mark.ablation
def test_without_the_liveness_check_a_change_of_voters_stops_the_cluster(monkeypatch):
    monkeypatch.setattr(voter_choice, "is_majority", lambda alive, voters: True)
    monkeypatch.setattr(voter_choice, "checked", lambda wanted, *_: wanted)
    assert "becomes" in first_stop()


def test_the_number_of_voters_tolerates_the_most_failures():
    def due(present, out):
        listed = [member(number, state="joined" if number < present else "out") for number in range(present + out)]
        return effective_target_voters(listed)

    assert [due(present, 0) for present in (*range(9), 200)] == [0, 1, 2, 3, 3, 5, 5, 5, 5, VOTERS_MAX]
    assert [due(4, 1), due(3, 2), due(2, 3), due(3, 1), due(2, 1)] == [5, 3, 3, 3, 3]


class Leader:
    """What `VoterManager` sees of consensus, set by hand."""

    def __init__(self):
        self.leads = True
        self.applied_index = 100
        self.removal_index = 0
        self.needs_successor = False
        self.read_at: list[int] = []
        self.last_index = 1000
        self.configuration = Configuration.of([raw(1)], [raw(2), raw(3)])
        self.progress: list[FollowerProgress] = []
        self.asked: list[Configuration] = []
        self.refusal: NotLeader | Refused | None = None

    async def reload(self):
        self.read_at.append(self.applied_index)

    def followers(self):
        return self.progress

    def change_configuration(self, configuration):
        if self.refusal is not None:
            raise self.refusal
        self.asked.append(configuration)

    def hears(self, number, *, lacks=0, at=50.0):
        self.progress.append(FollowerProgress(raw(number), self.last_index - lacks, at, False))


@pytest.fixture
def leader():
    return Leader()


@pytest.fixture
def clock():
    return ManualClock(now=50.0)


@pytest.fixture
def upkeep(leader, clock):
    members = MemberList(known_members(100, 3, [member(1), member(2), member(3)]))
    return VoterManager(context(node=node_id(1), consensus=leader, members=members, clock=clock), leader.reload)


@pytest.mark.parametrize(
    ("lacks", "log", "heard_s", "applied", "promoted"),
    [
        (CAUGHT_UP_ENTRIES, 1000, RECENT_S - 0.1, 100, True),
        (CAUGHT_UP_ENTRIES + 1, 1000, 0, 100, False),
        (CAUGHT_UP_ENTRIES, CAUGHT_UP_ENTRIES, 0, 100, False),  # it has nothing of a young log: it never ran
        (0, 1000, RECENT_S + 0.1, 100, False),
        (0, 1000, 0, 99, False),  # the member list is ahead of the log
    ],
)
def test_a_responsive_learner_that_lacks_few_entries_is_promoted(
    upkeep, leader, clock, lacks, log, heard_s, applied, promoted
):
    leader.last_index, leader.applied_index = log, applied
    leader.hears(3, lacks=lacks, at=clock.now() - heard_s)
    upkeep.step()
    assert leader.asked == [Configuration.of([raw(1), raw(3)], [raw(2)])] * promoted


def test_each_exchange_of_working_voters_waits_longer(leader, clock):
    members = MemberList(known_members(100, 3, described("1@a 2@a 3@b 4@c")))
    upkeep = VoterManager(context(node=node_id(1), consensus=leader, members=members, clock=clock), leader.reload)
    leader.configuration, exchanges = Configuration.of(raws(1, 2, 3), raws(4)), []
    for second in range(30):
        leader.progress.clear()
        for number in (2, 3, 4) if second != 2 else (2, 3):
            leader.hears(number, at=clock.now())
        upkeep.step()
        exchanges += [second] * (len(leader.asked) - len(exchanges))
        clock.advance(1)
    assert exchanges == [5, 11, 23]


@pytest.mark.parametrize("refusal", [NotLeader(), Refused("not_settled", "one at a time")])
def test_a_refused_step_is_tried_again_later(upkeep, leader, refusal):
    leader.hears(2)
    leader.refusal = refusal
    upkeep.step()
    leader.refusal = None
    upkeep.step()
    assert len(leader.asked) == 1


async def test_no_node_is_promoted_before_removals_are_applied(upkeep, leader):
    leader.hears(2)
    leader.removal_index = 101
    await upkeep.check()
    assert (leader.asked, leader.read_at) == ([], [])
    leader.applied_index = 101
    upkeep.step()
    assert leader.asked == [], "the list may be the one from before"
    await upkeep.check()
    assert len(leader.asked) == 1
    await upkeep.check()
    assert leader.read_at == [101], "it is read once"


def test_a_witness_votes_only_after_it_knows_all_full_nodes(leader, clock):
    witness = replace(member(9, role="vault"), witness=True)
    members = MemberList(known_members(100, 3, [member(1), member(2), witness]))
    reports = {}
    here = context(node=node_id(1), consensus=leader, members=members, clock=clock, reports=reports)
    leader.configuration = Configuration.of([raw(1), raw(2)], [raw(9)])
    leader.hears(2)
    leader.hears(9)
    upkeep = VoterManager(here, leader.reload)
    upkeep.step()
    reports[node_id(9)] = SimpleNamespace(applied=1, log_room=-1, storage="")  # node 2 joined later
    upkeep.step()
    assert leader.asked == []
    reports[node_id(9)] = SimpleNamespace(applied=2, log_room=-1, storage="")
    upkeep.step()
    assert leader.asked == [Configuration.of([raw(1), raw(2), raw(9)])]


async def test_only_the_leader_changes_voters(upkeep, leader, clock):
    leader.hears(2)
    leader.leads = False
    running = asyncio.create_task(upkeep.run())
    await clock.sleeping()
    assert leader.asked == []
    leader.leads = True
    clock.advance(1)
    leader.progress.clear()
    leader.hears(2, at=clock.now())
    await settle()
    assert len(leader.asked) == 1
    await cancel(running)


def test_a_vault_takes_new_voters_only_from_a_majority_of_the_previous_voters():
    everybody = [member(number) for number in range(1, 6)]
    nodes = [each.node for each in everybody]

    def named(*voters, revision=1):
        known = known_members(revision, 3, everybody)
        return msgspec.structs.replace(known, voters=[nodes[voter].digest for voter in voters])

    members = MemberList(known_members(1, 3, everybody))
    members.offer(named(0, 1, 2), nodes[0])
    assert members.voters == tuple(nodes[:3]), "the first answer, since nothing is known"
    members.offer(named(3), nodes[3])
    members.offer(named(3), nodes[0])
    assert members.voters == tuple(nodes[:3]), "a liar is not believed, nor one that is not a voter"
    members.offer(named(0, 1, 3), nodes[0])
    members.offer(named(0, 1, 3), nodes[1])
    assert members.voters == (nodes[0], nodes[1], nodes[3])
    with pytest.raises(InvalidInput, match="implausible revision"):
        members.offer(named(0, revision=2**63 - 1), nodes[0])
    members.offer(named(4))
    assert members.voters == (nodes[4],), "the owner of the sheet decides alone"


@pytest.mark.parametrize(
    ("voters", "alive", "why"),
    [((1,), (1, 2, 3), "at most one"), ((1, 2, 3, 4), (1, 2, 3), "caught up"), ((1, 3), (1, 2), "majority")],
)
def test_an_unsafe_change_of_voters_is_refused_whatever_rule_gave_it(voters, alive, why):
    def digests(numbers):
        return [node_id(number).digest for number in numbers]

    members, current = MemberList(known(1, 1, 2, 3, 4)).layout.members, Configuration.of(digests((1, 2, 3)))
    with pytest.raises(AssertionError, match=why):
        voter_choice.checked(Configuration.of(digests(voters)), current, members, digests(alive))
