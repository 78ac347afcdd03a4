"""Scripted Raft scenarios for situations that random runs rarely reach.

Most tests run the same steps twice: with the real core, which is safe, and with a core that lacks one rule.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from random import Random
from typing import Any

import pytest

from dfs_core.errors import InvalidInput, Refused
from dfs_core.model.consensus.raft import TIMEOUT_FACTOR_MAX, Raft
from dfs_core.model.consensus.raft_leader import LeaderState
from dfs_core.model.consensus.raft_types import (
    AppendEntries,
    Configuration,
    LogEntry,
    Ready,
    RequestVote,
    Role,
    SnapshotPlace,
    VoteAnswer,
)
from tests.soak.simulation.cluster import SimCluster
from tests.soak.simulation.raft_cluster import RaftCluster, RaftViolation, SimNode, node_id
from tests.soak.simulation.raft_table import SETTINGS, RaftTable
from tests.soak.simulation.scenarios import run_scenario, store

from .test_raft_ablation import ConfirmsReadsWithoutARound, NeverCampaignsWhileBeingRemoved, send_early

ONE_ENTRY_EACH = replace(SETTINGS, entries_bytes_max=1)


def members(voters: Sequence[int], learners: Sequence[int] = ()) -> Configuration:
    return Configuration.of([node_id(number) for number in voters], [node_id(number) for number in learners])


def change(table: RaftTable, leader: int, configuration: Configuration) -> None:
    table.act(leader, lambda raft, now: raft.change_configuration(configuration, now))


# -- a vote counts only once it is durable


class AnswersVotesBeforeTheyAreDurable(Raft):
    def ready(self) -> Ready:
        return send_early(super().ready(), VoteAnswer)


def play_a_voter_that_forgets(raft: type[Raft]) -> RaftTable:
    table = RaftTable(raft=raft)
    table.time_out(1)
    table.deliver(to=2)  # the pre-vote request
    table.deliver(to=1)  # the pre-vote
    table.deliver(to=2, kind=RequestVote, write=False)  # the vote is not durable
    table.deliver(to=1, kind=VoteAnswer)  # the vote must not be counted
    table.restart(2)
    table.mail.clear()
    table.elect(3, among=[2, 3])
    return table


def test_a_vote_sent_before_it_is_durable_makes_two_leaders():
    assert [*play_a_voter_that_forgets(Raft).checks.leaders.values()] == [node_id(3)]
    with pytest.raises(RaftViolation, match="election safety"):
        play_a_voter_that_forgets(AnswersVotesBeforeTheyAreDurable)


class CountsItsOwnVoteBeforeItIsDurable(Raft):
    def _campaign(self, role: Role, now: float, *, transfer: bool = False) -> None:
        super()._campaign(role, now, transfer=transfer)
        if role is Role.CANDIDATE:
            self._messages_now += self._messages_after
            self._messages_after = []
            self._count_vote(self.node, now)


def play_a_candidate_that_forgets(raft: type[Raft]) -> RaftTable:
    table = RaftTable(raft=raft)
    table.time_out(1)
    table.deliver(to=2)
    table.deliver(to=1, write=False)  # 1 is a candidate; its own vote is not durable
    table.deliver(to=2, kind=RequestVote)
    table.deliver(to=1, kind=VoteAnswer, write=False)
    table.restart(1)
    table.mail.clear()
    table.elect(3, among=[1, 3])
    return table


def test_a_candidate_that_counts_its_vote_before_it_is_durable_makes_two_leaders():
    assert [*play_a_candidate_that_forgets(Raft).checks.leaders.values()] == [node_id(3)]
    with pytest.raises(RaftViolation, match="election safety"):
        play_a_candidate_that_forgets(CountsItsOwnVoteBeforeItIsDurable)


# -- figure 8


class CommitsEntriesOfOlderTerms(Raft):
    def _commit(self, lead: LeaderState, now: float) -> None:
        self._commit_index = max(self._commit_index, lead.durable_at_majority())


def play_figure_8(raft: type[Raft]) -> RaftTable:
    """Figure 8 from (b) on: S1 led term 2 and its entry reached S2; S5 led term 3; S1 leads term 4 (c), then S5 term
    5 (d).
    """
    logs = {1: [1, 2], 2: [1, 2], 3: [1], 4: [1], 5: [1, 3]}
    table = RaftTable(5, raft=raft, settings=ONE_ENTRY_EACH, terms=logs)
    table.time_out(1)
    for _ in range(2):  # pre-votes, then votes; S5 receives nothing
        table.deliver(to=2)
        table.deliver(to=3)
        table.deliver(to=1)
    if table.core(1).role is not Role.LEADER:
        raise AssertionError("S1 does not lead")
    table.drop(to=2)  # the first entry of its term is lost
    table.deliver(to=3)
    table.deliver(to=1)  # S3 does not have entry 2
    table.deliver(to=3)  # S3 receives it
    table.deliver(sender=3, to=1)
    table.drop(to=3)
    table.beat(1)
    table.deliver(to=2)  # a heartbeat; S2 responds that it has entry 2
    table.deliver(sender=2, to=1)
    assert table.terms(3) == [1, 2]
    table.mail.clear()
    table.elect(5, among=[2, 3, 4, 5])
    return table


def test_counting_copies_of_an_older_term_loses_a_committed_entry_figure_8():
    table = play_figure_8(Raft)
    assert table.core(1).commit_index == 0
    assert table.terms(2)[:2] == [1, 3], "S5 overwrote an entry that was never acknowledged"
    with pytest.raises(RaftViolation, match="leader completeness"):
        play_figure_8(CommitsEntriesOfOlderTerms)


# -- changes of voters


class ChangesVotersBeforeItsTermIsSettled(Raft):
    def _is_settled(self, lead: LeaderState) -> bool:
        return self._commit_index >= self._membership.voters_index


def play_two_leaders_that_change_voters(raft: type[Raft]) -> RaftTable:
    """Reproduce the bug in single-server changes that Ongaro reported to the raft-dev list in July 2015."""
    table = RaftTable(4, 1, raft=raft)
    table.elect(1)
    change(table, 1, members([1, 2, 3, 4], [5]))
    table.settle()
    change(table, 1, members([1, 2, 3, 4, 5]))
    table.settle(among=[1, 5])  # two of five: not committed
    table.time_out(2)
    for _ in range(2):
        for number in (3, 4, 2):
            table.deliver(to=number, kind=RequestVote)
            table.deliver(to=number, kind=VoteAnswer)
    table.drop(kind=AppendEntries)
    change(table, 2, members([2, 3, 4], [5]))  # its own term has no committed entry yet
    table.beat(2)
    table.settle(among=[2, 3])  # two of three: committed, if the change was allowed
    table.restart(1)
    table.elect(1, among=[1, 4, 5])  # three of five that do not know the change
    return table


def test_without_the_2015_correction_two_majorities_are_disjoint():
    with pytest.raises(Refused) as refused:
        play_two_leaders_that_change_voters(Raft)
    assert refused.value.reason == "not_settled"
    with pytest.raises(RaftViolation, match="leader completeness"):
        play_two_leaders_that_change_voters(ChangesVotersBeforeItsTermIsSettled)


class ChangesVotersTwiceAtOnce(Raft):
    def _is_settled(self, lead: LeaderState) -> bool:
        return self._commit_index >= lead.first_index


def play_two_changes_at_once(raft: type[Raft]) -> RaftTable:
    table = RaftTable(3, 2, raft=raft)
    table.elect(1)
    change(table, 1, members([1, 2, 3], [4, 5]))
    table.settle()
    change(table, 1, members([1, 2, 3, 4], [5]))
    change(table, 1, members([1, 2, 3, 4, 5]))
    table.settle(among=[1, 4, 5])
    table.elect(2, among=[2, 3])
    return table


def test_two_changes_at_once_lose_a_committed_entry():
    with pytest.raises(Refused) as refused:
        play_two_changes_at_once(Raft)
    assert refused.value.reason == "not_settled"
    with pytest.raises(RaftViolation, match="leader completeness"):
        play_two_changes_at_once(ChangesVotersTwiceAtOnce)


class KeepsTruncatedConfigurations(Raft):
    def _take_entries(self, entries: Sequence[LogEntry]) -> None:
        kept = list(self._membership._history)
        super()._take_entries(entries)
        self._membership._history = kept


def play_a_change_that_is_truncated(raft: type[Raft]) -> RaftTable:
    table = RaftTable(3, raft=raft)
    table.elect(1)
    table.settle()
    change(table, 1, members([1, 2]))  # no other node receives it
    table.mail.clear()
    table.elect(2, among=[2, 3])
    table.propose(2, b"new")
    table.beat(2)
    table.settle()  # truncates the change on 1
    table.elect(1)
    table.settle()
    change(table, 1, members([1]))
    table.mail.clear()
    table.elect(2, among=[2, 3])
    return table


def test_keeping_a_truncated_configuration_loses_a_committed_entry():
    with pytest.raises(InvalidInput, match="one at a time"):
        play_a_change_that_is_truncated(Raft)
    with pytest.raises(RaftViolation, match="leader completeness"):
        play_a_change_that_is_truncated(KeepsTruncatedConfigurations)


def play_a_removal_that_is_not_committed(raft: type[Raft]) -> RaftTable:
    """One of two voters removes itself, but the entry is not replicated. Neither can lead without the other's vote."""
    table = RaftTable(2, raft=raft)
    table.elect(2)
    table.settle()
    change(table, 2, members([1]))
    table.mail.clear()
    table.restart(2)
    for _ in range(5):
        for number in (1, 2):
            table.time_out(number)
            table.settle()
    return table


def test_a_voter_to_be_removed_that_never_leads_blocks_the_others():
    table = play_a_removal_that_is_not_committed(Raft)
    assert table.core(1).role is Role.LEADER
    assert table.core(1).configuration == members([1])
    table = play_a_removal_that_is_not_committed(NeverCampaignsWhileBeingRemoved)
    assert [table.core(number).leader for number in (1, 2)] == [None, None]


# -- a follower acknowledges only what it has compared


class AcceptsMoreThanItWasSent(Raft):
    def _accept(self, leader: bytes, index: int, read_round: int = 0) -> None:
        super()._accept(leader, self.last_index, read_round)


def play_a_heartbeat_to_a_follower_with_another_entry(raft: type[Raft]) -> None:
    table = RaftTable(raft=raft, terms={1: [1, 1], 2: [1], 3: [1]})
    table.time_out(2)
    while table.deliver(to=3, kind=RequestVote):
        table.deliver(kind=VoteAnswer)
    table.drop()  # only the new leader has its first entry
    table.beat(2)
    table.deliver(to=1)
    table.deliver(to=2)
    table.elect(1, among=[1, 3])


def test_acknowledging_the_whole_log_loses_a_committed_entry():
    play_a_heartbeat_to_a_follower_with_another_entry(Raft)
    with pytest.raises(RaftViolation, match="leader completeness"):
        play_a_heartbeat_to_a_follower_with_another_entry(AcceptsMoreThanItWasSent)


# -- reads


def play_a_read_at_a_leader_that_was_left_behind(raft: type[Raft]) -> tuple[RaftTable, int]:
    table = RaftTable(raft=raft)
    table.elect(1)
    table.settle()
    table.elect(2, among=[2, 3])
    index = table.propose(2, b"acknowledged before the read")
    table.settle(among=[2, 3])
    table.act(1, lambda raft, now: raft.request_read(7, now))
    return table, index


def test_a_read_without_a_heartbeat_round_is_stale():
    table, _ = play_a_read_at_a_leader_that_was_left_behind(Raft)
    assert table.seats[1].reads == {}
    table.settle()
    assert table.seats[1].reads_failed == [7]
    table, index = play_a_read_at_a_leader_that_was_left_behind(ConfirmsReadsWithoutARound)
    assert table.seats[1].reads[7] < index


def test_a_voter_in_a_later_term_does_not_confirm_reads():
    table, index = play_a_read_at_a_leader_that_was_left_behind(Raft)
    leader, voter = table.core(1), table.core(3)
    assert leader.read_index_if({voter.node}, voter.reported_term) is None
    stale = leader.read_index_if({voter.node}, leader.term)
    assert stale is not None
    assert stale < index


def test_a_voter_that_has_lost_its_log_does_not_confirm_reads():
    table, index = play_a_read_at_a_leader_that_was_left_behind(Raft)
    seat = table.seats[3]
    seat.applied.clear()
    seat.disk.applied = 0
    seat.disk.lose_entries(0, seat.initial_configuration, terms=100)
    table.restart(3)
    leader, voter = table.core(1), table.core(3)
    assert leader.read_index_if({voter.node}, voter.reported_term) is None
    stale = leader.read_index_if({voter.node}, voter.term)
    assert stale is not None
    assert stale < index


# -- rules that keep a healthy leader in office


class SkipsThePreVote(Raft):
    def _campaign(self, role: Role, now: float, *, transfer: bool = False) -> None:
        super()._campaign(Role.CANDIDATE, now, transfer=transfer)


class VotesThoughALeaderLives(Raft):
    def _leader_is_alive(self, now: float) -> bool:
        return False


class SkipsCheckQuorum(Raft):
    def _heartbeat(self, lead: LeaderState, now: float) -> None:
        for follower in lead._followers.values():
            follower.heard_at = now
        super()._heartbeat(lead, now)


def settled(seed: int = 1, **more: Any) -> tuple[RaftCluster, SimNode, SimNode]:
    """Return a cluster one second after an election, with its leader and one follower."""
    cluster = RaftCluster(Random(seed), **more)
    leader = cluster.leader()
    cluster.run_for(1.0)
    return cluster, leader, next(node for node in cluster.nodes.values() if node is not leader)


def is_deposed(raft: type[Raft], *, returns: bool) -> bool:
    """Return whether a follower that receives nothing from the leader for a while forces a new term.

    With `returns`, the follower is isolated and then reconnected. Otherwise only the leader's messages to it are
    blocked.
    """
    cluster, leader, follower = settled(raft=raft)
    before = cluster.core(leader).term
    if returns:
        cluster.isolate(follower)
        cluster.run_for(3.0)
        cluster.heal()
    else:
        cluster.cut([leader], [follower], both_ways=False)
    cluster.run_for(3.0)
    return cluster.core(cluster.leader()).term > before


def test_without_pre_votes_a_returning_node_deposes_the_leader():
    assert not is_deposed(Raft, returns=True)
    assert is_deposed(SkipsThePreVote, returns=True)


def test_without_the_lease_a_node_without_contact_deposes_the_leader():
    assert not is_deposed(Raft, returns=False)
    assert is_deposed(VotesThoughALeaderLives, returns=False)


def role_of_a_leader_cut_off(raft: type[Raft]) -> Role:
    cluster = RaftCluster(Random(1), raft=raft)
    leader = cluster.leader()
    cluster.isolate(leader)
    cluster.run_for(1.0)
    return cluster.core(leader).role


def test_without_check_quorum_an_isolated_leader_never_steps_down():
    assert role_of_a_leader_cut_off(Raft) is not Role.LEADER
    assert role_of_a_leader_cut_off(SkipsCheckQuorum) is Role.LEADER


# -- leadership transfer


def test_a_leader_keeps_leading_when_the_transfer_target_is_down():
    cluster, leader, successor = settled(2)
    cluster.isolate(successor)
    cluster.act(leader, lambda raft, now: raft.transfer_leadership(successor.id, now))
    cluster.run_for(1.0)
    cluster.propose(leader, b"again")
    cluster.run_until(lambda: len(cluster.checks.acknowledged) == 1)


def test_a_leader_that_removed_itself_transfers_leadership_without_an_election_timeout():
    cluster, leader, _ = settled(3)
    rest = Configuration.of([node for node in cluster.nodes if node != leader.id])
    cluster.act(leader, lambda raft, now: raft.change_configuration(rest, now))
    cluster.run_until(
        lambda: bool(cluster.leaders()) and cluster.leaders()[0] is not leader and len(cluster.leaders()) == 1,
        limit_s=0.1,
    )
    assert cluster.core(leader).role is Role.FOLLOWER


# -- snapshots


def log_compacted_beyond(number: int, raft: type[Raft]) -> RaftTable:
    """Return a table in which node 1 leads and has compacted entries that node `number` never received."""
    table = RaftTable(raft=raft)
    table.elect(1)
    for word in (b"one", b"two", b"three"):
        table.propose(1, word)
    table.settle(among=[one for one in (1, 2, 3) if one != number])
    table.beat(1)
    table.settle(among=[one for one in (1, 2, 3) if one != number])
    table.compact(1, 3)
    return table


class InstallsOutdatedSnapshots(Raft):
    def install_snapshot(self, position: SnapshotPlace, now: float) -> bool:
        self._commit_index = position.index - 1
        return super().install_snapshot(position, now)


def test_a_late_snapshot_does_not_replace_applied_entries():
    table = log_compacted_beyond(3, Raft)
    assert not table.offer_snapshot(2, source=2)
    with pytest.raises(RaftViolation, match="a snapshot up to"):
        log_compacted_beyond(3, InstallsOutdatedSnapshots).offer_snapshot(2, source=2)


class KeepsEntriesThatConflictWithASnapshot(Raft):
    def install_snapshot(self, position: SnapshotPlace, now: float) -> bool:
        install, log = self._log.install, self._log

        def keeping(index: int, term: int) -> bool:
            own = log.term(index)
            kept = install(index, term if own is None else own)
            log._before_term = term
            return kept

        self._log.install = keeping
        return super().install_snapshot(position, now)


def play_a_leader_that_comes_back_behind(raft: type[Raft]) -> RaftTable:
    """Give a snapshot to node 3, a former leader with unreplicated entries, after nodes 1 and 2 continued without
    it.
    """
    table = RaftTable(raft=raft)
    table.elect(3)
    for word in (b"lost", b"lost, too", b"and this", b"and that"):
        table.propose(3, word)
    table.drop()
    table.elect(1, among=[1, 2])
    table.propose(1, b"kept")
    table.settle(among=[1, 2])
    table.restart(3)
    entries = list(table.seats[3].disk.log)
    check_log_of_node_3(table, entries)
    assert table.offer_snapshot(3, source=1)
    check_log_of_node_3(table, entries)
    return table


def check_log_of_node_3(table: RaftTable, entries: Sequence[LogEntry]) -> None:
    """Check log matching for those of `entries` that node 3 still has."""
    for entry in entries:
        before = table.core(3).term_at(entry.index - 1)
        if before is not None and table.core(3).term_at(entry.index) == entry.term:
            table.checks.saw_entry(entry, before)


def test_keeping_entries_that_conflict_with_a_snapshot_breaks_log_matching():
    table = play_a_leader_that_comes_back_behind(Raft)
    kept = table.core(1).last_index
    assert (table.core(3).last_index, table.core(3).commit_index) == (kept, kept)
    table.propose(1, b"next")
    table.settle()
    table.beat(1)
    table.settle()
    assert table.terms(3) == [table.core(1).term]
    with pytest.raises(RaftViolation, match="log matching"):
        play_a_leader_that_comes_back_behind(KeepsEntriesThatConflictWithASnapshot)


LATE_S = 0.25  # as long as an election timeout


def terms_under_congestion(delay_s: Callable[[bytes], float]) -> int:
    """Return the number of new terms in a minute during which messages are delayed every other half second."""
    cluster, _, _ = settled(delay_s=delay_s)
    before = max(cluster.checks.leaders)
    for _ in range(60):
        for late_s in (LATE_S, 0.001):
            cluster.conditions.delay_s_min = cluster.conditions.delay_s_max = late_s
            cluster.run_for(0.5)
    assert cluster.leaders()
    return max(cluster.checks.leaders) - before


def test_without_measured_round_trips_a_congested_network_changes_the_leader():
    assert terms_under_congestion(lambda node: LATE_S) == 0
    assert terms_under_congestion(lambda node: 0.0) > 3


@pytest.mark.parametrize("slow_s", [0.0, 60.0])
def test_a_dead_leader_is_replaced_however_slow_the_network_was(slow_s):
    cluster, dead, _ = settled(delay_s=lambda node: slow_s)
    cluster.crash(dead)
    cluster.run_until(lambda: bool(cluster.leaders()), limit_s=0.7 if not slow_s else 0.7 * TIMEOUT_FACTOR_MAX)


KEPT_BYTES = 2_000  # about six uploads


def all_caught_up(cluster: SimCluster) -> bool:
    appliers = [node.ready.full.applier for node in cluster.nodes]
    return len({(applier.applied_index, applier.digest) for applier in appliers}) == 1


def test_a_node_behind_the_log_gets_a_snapshot_although_it_crashes_and_uploads_continue(tmp_path):
    async def scenario(cluster: SimCluster) -> None:
        first, _, away = cluster.nodes
        await cluster.kill(away, silently=True)
        await store(cluster, first, 0, 25)
        await cluster.until(lambda: first.ready.full.log.first_index > 20, "the log was compacted", 10.0)
        for moment in range(12):
            await cluster.start(away)
            await cluster.nodes[0].clock.sleep(0.05 + 0.04 * moment)
            await cluster.kill(away, silently=moment % 2 == 0)
        await cluster.start(away)
        await store(cluster, first, 25, 15)  # these overlap with the download of the snapshot
        await cluster.until(lambda: all_caught_up(cluster), "all have the same catalog", 30.0)
        assert away.ready.full.log.first_index > 20, "it must get a snapshot, not all entries"
        await cluster.kill(first, silently=False)
        await store(cluster, away, 40, 1)  # the majority now depends on its log
        assert await cluster.ask(away, away.ready.retrieve("key 3")) == b"3"

    run_scenario(3, tmp_path, scenario, log_kept_bytes=KEPT_BYTES)
