"""The Raft leader's state: batching, flow control, what each follower is sent, and read rounds."""

import pytest

from dfs_core.model.consensus.raft_leader import CHAIN_MAX, LeaderState, Progress, ReadRounds
from dfs_core.model.consensus.raft_log import Membership, RaftLog
from dfs_core.model.consensus.raft_types import (
    COMMAND,
    AppendAnswer,
    AppendEntries,
    Configuration,
    Envelope,
    LogEntry,
    LogStart,
    RaftSettings,
    ReadIndex,
)
from tests.soak.simulation.raft_cluster import node_id

A, B, C, D = (node_id(number) for number in range(1, 5))
ENTRY_BYTES = LogEntry(1, 1, COMMAND).size_bytes
SETTINGS = RaftSettings(entries_bytes_max=2 * ENTRY_BYTES, window_messages=2, recent_bytes_max=10**6)


class Bench:
    """A leader of term 1 with two followers."""

    def __init__(self, log: LogStart | None = None) -> None:
        self.log = RaftLog(log or LogStart(), SETTINGS.recent_bytes_max)
        self.membership = Membership([(0, Configuration.of([A, B, C]))])
        self.leading = LeaderState(A, 1, self.log, self.membership, SETTINGS, now=0.0, chain=lambda nodes: ())

    def append(self, count: int) -> None:
        first = self.log.last_index + 1
        self.log.append([LogEntry(index, 1, COMMAND) for index in range(first, first + count)])

    def sent(self, to: bytes = B, commit_index: int = 0) -> list[list[int]]:
        """The indexes in each message to one follower."""
        messages, _ = self.leading.collect(commit_index)
        return [
            [entry.index for entry in one.message.entries]
            for one in messages
            if one.to == to and isinstance(one.message, AppendEntries)
        ]

    def accept(self, index: int, node: bytes = B, now: float = 0.0, *, round_: int = 0) -> None:
        self.leading.record_response(node, AppendAnswer(1, True, index, round=round_), now)


@pytest.fixture
def bench() -> Bench:
    return Bench()


def test_a_new_leader_sends_a_message_to_every_member(bench):
    messages, _ = bench.leading.collect(0)
    assert messages == [Envelope(node, AppendEntries(1, 0, 0, 0)) for node in (B, C)]


def test_entries_go_in_batches_within_the_window(bench):
    bench.append(7)
    assert bench.sent() == [[1, 2]], "a probe"
    assert bench.sent() == []
    bench.accept(2)
    assert bench.sent() == [[3, 4], [5, 6]]
    assert bench.sent() == []
    bench.accept(4)
    assert bench.sent() == [[7]]


def test_a_large_entry_reaches_many_distant_members_in_short_chains():
    followers = [node_id(number) for number in range(2, 51)]
    log = RaftLog(LogStart(), 10**6)
    membership = Membership([(0, Configuration.of([A, *followers[:4]], followers[4:]))])
    leading = LeaderState(A, 1, log, membership, RaftSettings(), now=0.0, chain=lambda nodes: followers)
    leading.collect(0)
    for node in followers:
        leading.record_response(node, AppendAnswer(1, True, 0), 0.0)
    log.append([LogEntry(1, 1, COMMAND, bytes(100_000))])
    chains = [[each.to, *each.then] for each in leading.collect(0)[0]]
    assert [node for chain in chains for node in chain] == followers
    assert [len(chain) for chain in chains] == [CHAIN_MAX] * 6 + [1]


def test_a_new_commit_index_is_sent_immediately_and_only_once(bench):
    bench.sent(commit_index=0)
    assert bench.sent(commit_index=1) == [[]]
    assert bench.sent(commit_index=1) == []


def test_a_heartbeat_to_a_node_that_does_not_answer_is_empty(bench):
    bench.append(1)
    assert bench.sent() == [[1]]
    for _ in range(3):
        bench.leading.beat()
        assert bench.sent() == [[]]


def test_the_leader_counts_itself_in_a_majority_of_the_voters(bench):
    bench.append(3)
    bench.accept(3, B)
    assert bench.leading.durable_at_majority() == 0, "the leader's own are not durable yet"
    bench.accept(2, C)
    assert bench.leading.durable_at_majority() == 2
    bench.log.begin_write()
    bench.log.written()
    assert bench.leading.durable_at_majority() == 3
    assert not bench.leading.majority_responded_since(5.0)
    bench.accept(2, C, now=5.0)
    assert bench.leading.majority_responded_since(5.0)


def test_a_leader_outside_the_configuration_does_not_count_itself(bench):
    bench.append(1)
    bench.log.begin_write()
    bench.log.written()
    bench.membership.append([LogEntry(1, 1, 1, Configuration.of([B, C]).encode())])
    bench.leading.follow_membership(0.0)
    bench.accept(1, B)
    assert bench.leading.durable_at_majority() == 0
    bench.accept(1, C)
    assert bench.leading.durable_at_majority() == 1


def test_a_change_of_members_keeps_the_progress_of_the_others(bench):
    bench.append(2)
    bench.sent()
    bench.accept(2, B)
    bench.membership.append([LogEntry(2, 1, 1, Configuration.of([A, B], [D]).encode())])
    bench.leading.follow_membership(0.0)
    assert [(one.node, one.match_index) for one in bench.leading.progress()] == [(B, 2), (D, 0)]
    bench.accept(2, C)  # it left, and is ignored
    assert [one.node for one in bench.leading.progress()] == [B, D]


def test_old_entries_are_read_from_disk_once_and_then_sent():
    bench = Bench(LogStart(last_index=4, terms=((1, 1),)))
    bench.sent()
    bench.leading.record_response(B, AppendAnswer(1, False, 4, hint_index=0), 0.0)
    _, fetches = bench.leading.collect(0)
    assert [(fetch.node, fetch.low, fetch.high) for fetch in fetches] == [(B, 1, 4)]
    bench.leading.beat()
    messages, again = bench.leading.collect(0)
    assert again == []
    assert len(messages) == 2, "heartbeats do not wait for the disk"
    bench.leading.entries_read(fetches[0], [LogEntry(1, 1, COMMAND), LogEntry(2, 1, COMMAND)])
    assert bench.sent() == [[1, 2]]


def test_entries_read_for_a_follower_that_no_longer_needs_them_are_dropped():
    bench = Bench(LogStart(last_index=4, terms=((1, 1),)))
    bench.sent()
    bench.leading.record_response(B, AppendAnswer(1, False, 4, hint_index=0), 0.0)
    _, (fetch,) = bench.leading.collect(0)
    bench.accept(4, B)
    bench.leading.entries_read(fetch, [LogEntry(1, 1, COMMAND)])
    assert bench.sent() == []


WINDOW = 3


def entry(index: int) -> LogEntry:
    return LogEntry(index, 1, COMMAND)


@pytest.fixture
def probing() -> Progress:
    return Progress(b"f" * 32, next_index=10, now=0.0, settings=SETTINGS)


@pytest.fixture
def streaming(probing: Progress) -> Progress:
    probing.sent([entry(10)], 0)
    probing.accepted(10)
    return probing


def test_a_refusal_continues_probing_at_the_hint(streaming):
    streaming.sent([entry(11)], 0)
    streaming.sent([entry(12)], 0)
    streaming.refused(11, fit_index=10)
    assert streaming.next_index == 11
    streaming.sent([entry(11)], 0)
    assert not streaming.may_send(WINDOW)


@pytest.mark.parametrize("index", [9, 10])
def test_a_refusal_of_a_matching_entry_is_ignored_as_old(streaming, index):
    streaming.refused(index, fit_index=3)
    assert streaming.next_index == 11


def test_only_the_refusal_of_the_current_probe_counts(probing):
    for refused, fit_index, then in ((20, 4, 10), (9, 50, 9), (8, 4, 5), (8, 2, 5)):  # the last one came twice
        probing.refused(refused, fit_index=fit_index)
        assert probing.next_index == then


def test_a_follower_gets_one_message_until_it_accepts(probing):
    assert probing.may_send(WINDOW)
    probing.sent([entry(10)], 0)
    assert not probing.may_send(WINDOW)
    assert probing.next_index == 10, "nothing is assumed"
    for answer in (10, 4):  # a late one changes nothing
        probing.accepted(answer)
        assert (probing.match_index, probing.next_index) == (10, 11)
        assert probing.may_send(WINDOW)


def test_reads_share_a_round_and_wait_for_one_that_began_after_them():
    rounds = ReadRounds()
    rounds.add(7)
    rounds.add(8)
    assert rounds.begin(commit_index=5)
    rounds.add(9)
    assert rounds.begin(commit_index=6)
    assert rounds.confirm(1) == [ReadIndex(7, 5), ReadIndex(8, 5)]
    assert rounds.confirm(1) == []
    assert rounds.confirm(2) == [ReadIndex(9, 6)]


def test_reads_gather_while_two_rounds_are_under_way():
    rounds = ReadRounds()
    for context in range(1, 5):
        rounds.add(context)
        rounds.begin(context)
    assert [read.context for read in rounds.confirm(9)] == [1, 2]
    assert rounds.begin(5)
    assert rounds.confirm(3) == [ReadIndex(3, 5), ReadIndex(4, 5)]


def test_a_read_asks_only_the_voters():
    log = RaftLog(LogStart(), SETTINGS.recent_bytes_max)
    membership = Membership([(0, Configuration.of([A, B, C], [D]))])
    leading = LeaderState(A, 1, log, membership, SETTINGS, now=0.0, chain=lambda nodes: ())
    log.append([LogEntry(1, 1, COMMAND)])
    assert {one.to for one in leading.collect(1)[0]} == {B, C, D}
    leading.reads.add(7)
    assert {one.to for one in leading.collect(1)[0]} == {B, C}


def test_the_commit_index_alone_needs_no_answer(bench):
    bench.append(1)
    bench.sent()
    for node in (B, C):
        bench.accept(0, node)
        bench.accept(1, node)
    messages, _ = bench.leading.collect(1)
    assert [one.message for one in messages] == [AppendEntries(1, 1, 1, 1, quiet=True)] * 2
    bench.leading.beat()
    messages, _ = bench.leading.collect(1)
    assert [one.message for one in messages] == [AppendEntries(1, 1, 1, 1)] * 2


def test_losing_the_term_fails_waiting_and_started_reads():
    rounds = ReadRounds()
    rounds.add(7)
    rounds.begin(5)
    rounds.add(8)
    assert rounds.abandon() == [7, 8]
    assert rounds.confirm(9) == []
