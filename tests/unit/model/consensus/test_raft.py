"""The Raft core, one rule at a time. Scenarios with many nodes and faults are in tests/cluster."""

from random import Random

import pytest
from msgspec.structs import replace

from dfs_core.errors import InvalidInput, NotLeader, ProtocolError, Refused, RemoteProtocolError
from dfs_core.model.consensus.raft import Raft
from dfs_core.model.consensus.raft_types import (
    COMMAND,
    CONFIGURATION,
    NOOP,
    AppendAnswer,
    AppendEntries,
    Configuration,
    Envelope,
    HardState,
    InstallSnapshot,
    LogEntry,
    LogStart,
    RaftSettings,
    RequestVote,
    Role,
    SnapshotPlace,
    SnapshotWanted,
    TimeoutNow,
    VoteAnswer,
)
from tests.soak.simulation.raft_cluster import node_id
from tests.soak.simulation.raft_table import RaftTable

A, B, C, D = (node_id(number) for number in range(1, 5))
SETTINGS = RaftSettings(election_timeout_s_min=1.0, election_timeout_s_max=2.0, heartbeat_s=0.25)


def raft_of(*voters: bytes, hard_state: HardState | None = None, log: LogStart | None = None) -> Raft:
    return Raft(
        A,
        hard_state=hard_state or HardState(),
        log=log or LogStart(),
        configurations=[(0, Configuration.of(voters))],
        now=0.0,
        random=Random(0),
        settings=SETTINGS,
    )


def take(raft, now=0.0):
    """Collect all pending work, and report each write as persisted immediately."""
    readies = []
    while ready := raft.ready():
        raft.persisted(ready, now)
        readies.append(ready)
    return readies


def asked(raft: Raft) -> list[Envelope]:
    return [one for ready in take(raft) for one in ready.messages_after]


def answers(raft: Raft) -> list[object]:
    return [without_facts(one.message) for ready in take(raft) for one in ready.messages_after]


def without_facts(message):
    """An answer to a request for a vote, without what it says about the voter's log."""
    if isinstance(message, VoteAnswer):
        assert message.last_index >= 0 <= message.last_term
        return replace(message, last_index=-1, last_term=-1, configuration_index=-1, voters=[])
    return message


def test_a_single_voter_starts_its_election_immediately():
    assert raft_of(A).next_deadline() == 0.0
    assert raft_of(A, B).next_deadline() >= 1.0
    assert raft_of(B).next_deadline() >= 1.0


def test_a_leader_commits_durable_entries_and_batches_later_proposals_in_the_next_write():
    raft = raft_of(A)
    raft.tick(3.0)
    assert [entry for ready in take(raft) for entry in ready.committed] == [LogEntry(1, 1, NOOP, b"")], "of its term"
    index = raft.propose(b"one", 3.0)
    first = raft.ready()
    raft.propose(b"two", 3.0)
    raft.propose(b"three", 3.0)
    second = raft.ready()
    assert [entry.data for entry in second.entries] == [b"two", b"three"]
    with pytest.raises(ValueError, match="out of order"):
        raft.persisted(second, 3.0)
    assert raft.commit_index == index - 1
    raft.persisted(first, 3.0)
    assert raft.commit_index == index
    assert [entry.data for entry in raft.ready().committed] == [b"one"]
    with pytest.raises(ValueError, match="out of order"):
        raft.persisted(first, 3.0)


def test_after_a_restart_applying_continues_after_the_last_applied_entry():
    log = LogStart(last_index=4, terms=((1, 1), (3, 2)), applied=3)
    raft = raft_of(A, hard_state=HardState(2, A), log=log)
    assert (raft.term, raft.last_index, raft.commit_index) == (2, 4, 3)
    raft.tick(3.0)
    work = take(raft)
    (fetch,) = [fetch for ready in work for fetch in ready.fetch]
    assert (fetch.node, fetch.low) == (None, 4)
    raft.entries_read(fetch, [LogEntry(4, 2, COMMAND, b"old")], 3.0)
    assert [entry.index for ready in take(raft) for entry in ready.committed] == [4, 5]


def test_entries_read_with_a_wrong_term_are_read_again():
    raft = raft_of(A, log=LogStart(last_index=1, terms=((1, 1),)), hard_state=HardState(1))
    raft.tick(3.0)
    (fetch,) = [fetch for ready in take(raft) for fetch in ready.fetch]
    raft.entries_read(fetch, [LogEntry(1, 9, COMMAND, b"of another log")], 3.0)
    (again,) = [fetch for ready in take(raft) for fetch in ready.fetch]
    raft.entries_read(fetch, [LogEntry(1, 1, COMMAND, b"")], 3.0)
    assert not raft.ready(), "an answer to a request that is over"
    raft.entries_read(again, [LogEntry(1, 1, COMMAND, b"")], 3.0)
    assert raft.ready().committed


@pytest.mark.parametrize(
    ("last_index", "last_term", "granted"), [(3, 2, True), (4, 2, True), (2, 2, False), (9, 1, False), (1, 3, True)]
)
def test_a_vote_is_granted_only_to_a_log_at_least_as_complete(last_index, last_term, granted):
    log = LogStart(last_index=3, terms=((1, 1), (2, 2)))
    for pre_vote in (True, False):
        raft = raft_of(A, B, C, hard_state=HardState(4), log=log)
        raft.receive(B, RequestVote(5, last_index, last_term, pre_vote=pre_vote), 0.1)
        (answer,) = answers(raft)
        assert (answer.granted, answer.pre_vote) == (granted, pre_vote)
        assert raft.term == (4 if pre_vote else 5)


def test_a_pre_vote_is_requested_after_the_term_is_on_disk():
    raft = raft_of(A, B, C)
    raft.receive(B, VoteAnswer(7, False), 0.1)
    raft.tick(raft.next_deadline())
    ready = raft.ready()
    assert ready.messages_now == ()
    assert ready.hard_state == HardState(7)
    assert [one.message for one in ready.messages_after] == [RequestVote(8, 0, 0, pre_vote=True)] * 2


def test_a_follower_votes_once_its_leader_was_silent_for_the_minimum_timeout():
    raft = raft_of(A, B, C)
    raft.receive(B, AppendEntries(1, 0, 0, 0), 0.0)
    take(raft)
    raft.receive(C, RequestVote(2, 0, 0), 1.0)
    assert answers(raft) == [VoteAnswer(2, True)]


def test_a_request_of_an_older_term_is_refused_with_the_current_term():
    raft = raft_of(A, B, C, hard_state=HardState(7))
    raft.receive(B, RequestVote(5, 9, 4), 0.1)
    raft.receive(B, RequestVote(5, 9, 4, pre_vote=True), 0.1)
    raft.receive(B, AppendEntries(5, 0, 0, 0), 0.1)
    raft.receive(B, InstallSnapshot(5, 4, 1), 0.1)
    assert raft.leader is None
    got = answers(raft)
    assert got[:2] == [VoteAnswer(7, False), VoteAnswer(7, False, True)]
    assert (got[2].term, got[2].accepted) == (7, False)
    assert got[3:] == [AppendAnswer(7, False, 0)]


def test_votes_of_other_elections_and_of_non_voters_are_not_counted():
    raft = raft_of(A, B, C, hard_state=HardState(3))
    raft.tick(3.0)
    raft.receive(B, VoteAnswer(3, True, True), 3.0)  # to an earlier one
    raft.receive(B, VoteAnswer(4, True, False), 3.0)  # it asked for no vote yet
    raft.receive(D, VoteAnswer(4, True, True), 3.0)  # no voter
    assert raft.role is Role.PRE_CANDIDATE
    raft.receive(B, VoteAnswer(4, True, True), 3.0)
    assert raft.role is Role.CANDIDATE


def test_a_node_without_a_vote_stands_only_if_a_voter_that_lost_entries_asks_it_to():
    for raft in (raft_of(B, C), raft_of()):
        raft.tick(raft.next_deadline())
        assert raft.role is Role.FOLLOWER
        assert raft.next_deadline() > 1.0
    learner = raft_of(B, C, log=LogStart(last_index=1, terms=((1, 1),)), hard_state=HardState(1))
    learner.receive(B, AppendEntries(1, 1, 1, 0), 3.0)
    learner.receive(C, TimeoutNow(1), 3.0)
    assert learner.role is Role.FOLLOWER, "a leader is alive"
    learner.receive(C, TimeoutNow(1), 9.0)
    assert learner.role is Role.PRE_CANDIDATE


LOST = LogStart(last_index=1, terms=((1, 1),), voters_before=frozenset((A, B, C)))


def test_a_voter_that_lost_entries_waits_for_all_voters_but_only_briefly_for_non_voters():
    raft = raft_of(A, B, log=LOST, hard_state=HardState(2, whole_from=2))
    assert raft.awaited == [B, C]
    raft.tick(60.0)
    assert raft.awaited == [B]
    raft.receive(B, VoteAnswer(1, False), 60.0)
    raft.receive(B, VoteAnswer(2, False, False, 3, 1, 3, [A, B, D]), 60.0)  # it has replaced C
    assert raft.awaited == [D]


def test_a_voter_that_lost_entries_asks_the_member_with_the_fullest_log_to_stand():
    raft = raft_of(A, B, C, log=LOST, hard_state=HardState(2, whole_from=2))
    for voter, end in ((B, 3), (C, 4)):
        raft.receive(voter, VoteAnswer(1, False), 0.0)
        raft.tick(raft.next_deadline())
        assert not [each for each in asked(raft) if isinstance(each.message, TimeoutNow)]
        raft.receive(voter, VoteAnswer(2, False, False, end, 1), 3.0)
    raft.tick(raft.next_deadline())
    assert [each for each in asked(raft) if isinstance(each.message, TimeoutNow)] == [Envelope(C, TimeoutNow(2))]


FIGURE_7 = {
    "a": [1, 1, 1, 4, 4, 5, 5, 6, 6],
    "b": [1, 1, 1, 4],
    "c": [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
    "d": [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
    "e": [1, 1, 1, 4, 4, 4, 4],
    "f": [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
}
LEADER_OF_FIGURE_7 = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6]


@pytest.mark.parametrize("follower", FIGURE_7)
def test_a_new_leader_repairs_every_log_of_figure_7_after_two_refusals_at_most(follower):
    # Some of these logs are fuller than the leader's and would not vote for it; the third node does.
    table = RaftTable(3, terms={1: LEADER_OF_FIGURE_7, 2: FIGURE_7[follower], 3: LEADER_OF_FIGURE_7})
    table.elect(1, among=[1, 3])
    table.beat(1)
    refusals = 0
    while table.terms(2) != table.terms(1):
        table.deliver(to=2)
        refusals += sum(isinstance(one[2], AppendAnswer) and not one[2].accepted for one in table.mail)
        table.deliver(to=1)
    assert refusals <= 2, "one for each term that differs"
    assert table.terms(1) == [*LEADER_OF_FIGURE_7, table.core(1).term]
    assert table.seats[2].disk.log == table.seats[1].disk.log


def test_a_heartbeat_is_answered_during_a_write_with_what_is_on_disk():
    raft = raft_of(A, B, hard_state=HardState(1))
    raft.receive(B, AppendEntries(1, 0, 0, 0, [LogEntry(1, 1, COMMAND)]), 0.0)
    assert raft.ready().entries
    raft.receive(B, AppendEntries(1, 1, 1, 0, round=3), 0.0)
    assert [one.message for one in raft.ready().messages_now] == [AppendAnswer(1, True, 0, round=3)]


def test_a_heartbeat_is_not_answered_before_its_term_and_a_snapshot_are_on_disk():
    raft = raft_of(A, B, hard_state=HardState(1))
    raft.receive(B, AppendEntries(2, 0, 0, 0), 0.0)
    first = raft.ready()
    assert first.hard_state and first.messages_after and not first.messages_now
    raft.persisted(first, 0.0)
    assert raft.install_snapshot(SnapshotPlace(5, 2, Configuration.of([A, B]), 0), 0.0)
    second = raft.ready()
    raft.receive(B, AppendEntries(2, 5, 2, 5), 0.0)
    assert not raft.ready().messages_now
    raft.persisted(second, 0.0)
    raft.receive(B, AppendEntries(2, 5, 2, 5), 0.0)
    assert [one.message for one in raft.ready().messages_now] == [AppendAnswer(2, True, 5)]


def test_a_message_that_only_brings_the_commit_index_is_answered_only_if_it_does_not_fit():
    raft = raft_of(A, B, hard_state=HardState(1), log=LogStart(last_index=2, terms=((1, 1),)))
    raft.receive(B, AppendEntries(1, 2, 1, 2, quiet=True), 0.0)
    assert raft.commit_index == 2
    (ready,) = take(raft)
    assert ready.committed or ready.fetch
    assert not ready.messages_now and not ready.messages_after
    raft.receive(B, AppendEntries(1, 4, 1, 4, quiet=True), 0.0)
    assert answers(raft) == [AppendAnswer(1, False, 4, hint_index=2, hint_term=1)]


@pytest.mark.parametrize(
    "entries",
    [
        [LogEntry(5, 1, COMMAND)],
        [LogEntry(1, 3, COMMAND)],
        [LogEntry(1, 2, COMMAND), LogEntry(2, 1, COMMAND)],
        [LogEntry(1, 2, CONFIGURATION, b"\xc1")],
    ],
)
def test_invalid_entries_are_refused_and_change_nothing(entries):
    raft = raft_of(A, B)
    with pytest.raises(ProtocolError):
        raft.receive(B, AppendEntries(2, 0, 0, 0, entries), 0.0)
    assert (raft.term, raft.last_index) == (0, 0)
    assert not raft.ready()


def test_a_leader_that_would_replace_committed_entries_is_refused():
    """A voter's disk was restored from a backup. Files can still be read on this node."""
    raft = raft_of(A, B)
    raft.receive(B, AppendEntries(1, 0, 0, 1, [LogEntry(1, 1, COMMAND)]), 0.0)
    with pytest.raises(RemoteProtocolError, match="committed"):
        raft.receive(C, AppendEntries(2, 0, 0, 0, [LogEntry(1, 2, COMMAND)]), 0.0)


def test_a_follower_refuses_requests_and_names_the_leader():
    raft = raft_of(A, B, C)
    for act in (
        lambda: raft.propose(b"", 0.0),
        lambda: raft.request_read(1, 0.0),
        lambda: raft.transfer_leadership(None, 0.0),
        lambda: raft.change_configuration(Configuration.of([A]), 0.0),
    ):
        with pytest.raises(NotLeader) as unknown:
            act()
        assert unknown.value.leader == ""
    raft.receive(B, AppendEntries(1, 0, 0, 0), 0.0)
    with pytest.raises(NotLeader) as known:
        raft.propose(b"", 0.0)
    assert known.value.leader == B.hex()


def test_a_silent_leader_is_forgotten_after_the_timeout():
    raft = raft_of(B, C)  # a learner, or one that is not in yet
    raft.receive(B, AppendEntries(1, 0, 0, 0), 0.0)
    assert raft.leader == B
    raft.tick(raft.next_deadline())
    assert raft.leader is None


def test_a_transfer_without_a_target_chooses_the_most_complete_log_and_refuses_proposals_meanwhile():
    table = RaftTable(3)
    table.elect(1)
    table.settle()
    table.propose(1, b"tea")
    table.settle(among=[1, 3])
    table.act(1, lambda raft, now: raft.transfer_leadership(None, now))
    with pytest.raises(NotLeader) as refused:
        table.core(1).propose(b"", table.now)
    assert refused.value.leader == ""
    table.settle()
    assert table.core(3).role is Role.LEADER


@pytest.mark.parametrize("heir", [A, D])
def test_leadership_is_transferred_only_to_another_voter(heir):
    table = RaftTable(3, 1)
    table.elect(1)
    with pytest.raises(InvalidInput, match="another voter"):
        table.core(1).transfer_leadership(heir, table.now)


def test_an_answer_beyond_the_end_of_the_log_is_a_protocol_error():
    table = RaftTable(3)
    table.elect(1)
    with pytest.raises(RemoteProtocolError):
        table.core(1).receive(B, AppendAnswer(1, True, 99), table.now)


def test_learners_can_change_while_a_change_of_voters_is_pending():
    table = RaftTable(3, 1)
    table.elect(1)
    table.settle()
    table.core(1).change_configuration(Configuration.of([A, B]), table.now)
    with pytest.raises(Refused):
        table.core(1).change_configuration(Configuration.of([A, B, C]), table.now)
    index = table.core(1).change_configuration(Configuration.of([A, B], [C, D]), table.now)
    assert table.core(1).change_configuration(Configuration.of([A, B], [C, D]), table.now) == index
    assert table.core(1).last_index == index, "asked again, it appends nothing"
    table.work(1)
    table.settle()
    assert table.core(1).commit_index == table.core(1).last_index


def test_a_change_of_the_configuration_and_its_rollback_are_reported():
    raft = raft_of(A, B)
    wider = Configuration.of([A, B, C])
    raft.receive(B, AppendEntries(1, 0, 0, 0, [LogEntry(1, 1, CONFIGURATION, wider.encode())]), 0.0)
    assert [ready.configuration for ready in take(raft)] == [wider]
    raft.receive(B, AppendEntries(2, 0, 0, 0, [LogEntry(1, 2, NOOP)]), 0.0)
    assert [ready.configuration for ready in take(raft)] == [Configuration.of([A, B])]


def test_entries_are_not_deleted_before_they_are_applied():
    table = RaftTable()
    table.elect(1)
    index = table.propose(1, b"one")
    with pytest.raises(ValueError, match="not applied"):
        table.core(1).compact(index)
    table.settle()
    table.core(1).compact(index)
    table.core(1).compact(index - 1)
    assert table.core(1).first_index == index + 1


def test_a_follower_that_needs_a_snapshot_is_notified_at_each_heartbeat_and_keeps_following():
    table = RaftTable()
    table.elect(1)
    for word in (b"one", b"two", b"three", b"four"):
        table.propose(1, word)
    table.settle(among=[1, 2])
    table.compact(1, 5)
    for _ in range(3):
        table.beat(1)
        table.deliver(to=3)
        table.deliver(to=1)
    wanted = [ready.snapshot_wanted for ready in table.seats[3].writes]
    assert table.core(3).leader == A and not wanted
    assert table.core(3).progress() == [], "only a leader knows it"
    assert [(one.node, one.needs_snapshot) for one in table.core(1).progress()] == [(B, False), (C, True)]
    table.core(3).receive(A, InstallSnapshot(table.core(1).term, 5, table.core(1).term), table.now)
    assert table.core(3).ready().snapshot_wanted == SnapshotWanted(A, 5)


def test_a_follower_that_has_all_deleted_entries_needs_no_snapshot():
    raft = raft_of(A, B, log=LogStart(last_index=5, terms=((1, 1),)), hard_state=HardState(1))
    raft.receive(B, InstallSnapshot(2, 4, 1), 3.0)
    (ready, *_) = take(raft)
    assert ready.snapshot_wanted is None
    assert [one.message for one in ready.messages_after] == [AppendAnswer(2, True, 4)]


def test_the_configuration_of_a_snapshot_applies_after_it():
    raft = raft_of(B, hard_state=HardState(1))
    voting = Configuration.of([B, C], [A])
    assert raft.install_snapshot(SnapshotPlace(9, 1, voting, 7), 3.0)
    assert raft.configuration == voting
    (ready, *_) = take(raft)
    assert ready.snapshot == SnapshotPlace(9, 1, voting, 7)
    assert ready.must_persist
    assert (raft.commit_index, raft.first_index, raft.last_index) == (9, 10, 9)


def test_a_node_learns_that_an_entry_is_committed_from_a_member_that_applied_it():
    """The only voter has lost its catalog, and asks a learner for it before that one heard of the commit."""
    table = RaftTable()
    table.elect(1)
    table.settle()
    index = table.propose(1, b"one")
    table.deliver(to=2)
    learner, term = table.core(2), table.core(1).term
    before = learner.commit_index
    learner.learn_committed(index, term + 1)
    learner.learn_committed(index + 1, term)
    assert learner.commit_index == before
    learner.learn_committed(index, term)
    assert learner.commit_index == index > before
