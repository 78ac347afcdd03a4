"""The Raft core's view of the log: the terms of all entries, the recent entries, durability and configurations."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.errors import InvalidInput
from dfs_core.model.consensus.raft_log import Membership, RaftLog
from dfs_core.model.consensus.raft_types import COMMAND, CONFIGURATION, Configuration, LogEntry, LogStart


def entries(first: int, *terms: int, size: int = 0) -> list[LogEntry]:
    return [LogEntry(index, term, COMMAND, b"x" * size) for index, term in enumerate(terms, first)]


def log_of(*terms: int, durable: bool = True) -> RaftLog:
    log = RaftLog(LogStart(), recent_bytes_max=10**6)
    log.append(entries(1, *terms))
    if durable:
        log.begin_write()
        log.written()
    return log


def test_terms_are_known_without_reading_entries():
    log = RaftLog(LogStart(first_index=1, last_index=6, terms=((1, 1), (4, 3), (6, 7))), recent_bytes_max=0)
    assert [log.term(index) for index in range(8)] == [0, 1, 1, 1, 3, 3, 7, None]
    assert log.last_term == 7
    assert log.entries(3, 6, 1000) is None, "they are on disk"
    compacted = RaftLog(LogStart(first_index=11, before_term=4, last_index=12, terms=((11, 5),)), recent_bytes_max=0)
    assert [compacted.term(index) for index in (9, 10, 11, 12, 13)] == [None, 4, 5, 5, None]
    empty = RaftLog(LogStart(first_index=11, before_term=4, last_index=10), recent_bytes_max=0)
    assert (empty.last_index, empty.last_term) == (10, 4)


def test_a_log_without_the_term_of_its_first_entry_is_refused():
    with pytest.raises(ValueError, match="first entry"):
        RaftLog(LogStart(last_index=3), recent_bytes_max=0)


@pytest.mark.parametrize("wrong", [entries(5, 2), entries(4, 1), entries(3, 2)])
def test_entries_with_a_gap_or_a_lower_term_are_refused(wrong):
    with pytest.raises(AssertionError):
        log_of(1, 1, 2).append(wrong)


def test_truncating_removes_terms_entries_and_their_durability():
    log = log_of(1, 1, 2, 2, 3)
    log.truncate_from(3)
    assert (log.last_index, log.last_term, log.durable_index) == (2, 1, 2)
    assert log.term(3) is None
    log.append(entries(3, 4))
    assert log.unwritten() == tuple(entries(3, 4))


def test_durable_entries_leave_memory_oldest_first():
    log = RaftLog(LogStart(), recent_bytes_max=1000)
    log.append(entries(1, *[1] * 10, size=200))
    assert log.entries(1, 10, 10**6) == entries(1, *[1] * 10, size=200), "nothing is durable, all stays"
    log.begin_write()
    log.written()
    assert log.entries(1, 1, 1000) is None
    assert log.entries(10, 10, 1000) == entries(10, 1, size=200)
    assert log.term(1) == 1


def test_a_batch_is_limited_in_bytes_but_has_at_least_one_entry():
    log = log_of(1, 1, 1)
    one = entries(1, 1)[0].size_bytes
    assert len(log.entries(1, 3, 2 * one) or ()) == 2
    assert len(log.entries(1, 3, 1) or ()) == 1
    assert len(log.entries(1, 2, 10**6) or ()) == 2


def test_entries_read_from_disk_are_checked_by_their_terms():
    log = log_of(1, 1, 2)
    assert log.holds(entries(2, 1, 2))
    assert not log.holds(entries(2, 1, 3))
    assert not log.holds(entries(3, 2, 2)), "the log ends before the second"


@given(
    st.lists(st.integers(1, 6), max_size=12).map(sorted),
    st.lists(st.integers(1, 6), max_size=12).map(sorted),
    st.integers(0, 15),
)
def test_the_search_for_a_common_entry_never_skips_one(ours, theirs, at):
    """For any two logs: after the last possible match, our terms are newer than the other log's term at `at`."""
    other = log_of(*theirs)
    at = min(at, other.last_index)
    term = other.term(at) or 0
    log = log_of(*ours)
    fit = log.last_possible_match(at, term)
    assert 0 <= fit <= min(at, log.last_index)
    assert (log.term(fit) or 0) <= term
    assert all((log.term(index) or 0) > term for index in range(fit + 1, min(at, log.last_index) + 1))


@pytest.mark.parametrize("index", range(1, 8))
def test_compacting_keeps_the_terms_of_the_remaining_entries(index):
    log = log_of(1, 1, 3, 3, 3, 7, 7)
    log.compact(index)
    assert log.first_index == index + 1
    assert [log.term(place) for place in range(index, 9)] == [1, 1, 3, 3, 3, 7, 7, None][index - 1 :]
    assert log.term(index - 1) is None
    assert (log.last_index, log.last_term, log.durable_index) == (7, 7, 7)
    assert (log.entries(index + 1, 7, 10**6) or []) == entries(1, 1, 1, 3, 3, 3, 7, 7)[index:]
    log.append(entries(8, 9))
    assert log.unwritten() == tuple(entries(8, 9))


def test_compacting_beyond_the_log_is_refused():
    with pytest.raises(AssertionError):
        log_of(1, 1).compact(3)


def test_a_snapshot_of_a_known_entry_keeps_the_entries_after_it():
    log = log_of(1, 2, 2, durable=False)
    assert log.install(2, 2)
    assert (log.first_index, log.last_index, log.durable_index) == (3, 3, 2)
    assert log.unwritten() == tuple(entries(3, 2))


@pytest.mark.parametrize(("index", "term"), [(2, 5), (9, 2)])
def test_a_snapshot_of_an_unknown_entry_empties_the_log(index, term):
    log = log_of(1, 2, 2, durable=False)
    log.begin_write()
    assert not log.install(index, term)
    assert (log.first_index, log.last_index, log.last_term) == (index + 1, index, term)
    assert not log.unwritten()
    log.append(entries(index + 1, term))
    log.written()
    assert log.durable_index == index, "the write that was under way is of entries that are gone"


A, B, C, D, E = (bytes([number]) * 32 for number in range(1, 6))


def entry(index: int, configuration: Configuration) -> LogEntry:
    return LogEntry(index, 1, CONFIGURATION, configuration.encode())


@pytest.fixture
def membership() -> Membership:
    return Membership([(0, Configuration.of([A, B, C]))])


def test_a_configuration_applies_once_appended_and_is_undone_by_truncation(membership):
    wider = Configuration.of([A, B, C, D])
    membership.append([LogEntry(4, 1, COMMAND, b""), entry(5, wider)])
    assert (membership.current, membership.current_index) == (wider, 5)
    membership.truncate_from(6)
    assert membership.current == wider
    membership.truncate_from(5)
    assert (membership.current, membership.current_index) == (Configuration.of([A, B, C]), 0)


def test_changing_learners_does_not_change_the_voters(membership):
    membership.append([entry(3, Configuration.of([A, B])), entry(4, Configuration.of([A, B], [C]))])
    assert membership.voters_index == 3
    assert membership.check_next(Configuration.of([A, B], [D])) is False
    assert membership.check_next(Configuration.of([A, B, C])) is True


@pytest.mark.parametrize("voters", [[A], [A, B, D], [A, B, C, D, E], []])
def test_voters_change_one_at_a_time_and_one_always_remains(membership, voters):
    with pytest.raises(InvalidInput):
        membership.check_next(Configuration.of(voters))


@pytest.mark.parametrize(
    ("values", "reached"), [([5], 5), ([5, 3], 3), ([5, 3, 4], 4), ([9, 1, 1, 1], 1), ([9, 8, 7, 1, 1], 7)]
)
def test_more_than_half_of_the_voters_are_a_majority(values, reached):
    voters = [bytes([number]) * 32 for number in range(len(values))]
    membership = Membership([(0, Configuration.of(voters, [E]))])
    assert membership.reached_by_majority(lambda voter: values[voter[0]]) == reached
    assert membership.is_majority(lambda voter: values[voter[0]] >= reached)
    assert not membership.is_majority(lambda voter: values[voter[0]] > reached)
    assert not Membership([(0, Configuration())]).is_majority(lambda voter: True), "there are no voters"


def test_a_configuration_history_must_start_at_the_log_and_be_ordered():
    with pytest.raises(ValueError, match="not sorted"):
        Membership([])
    with pytest.raises(ValueError, match="not sorted"):
        Membership([(3, Configuration()), (2, Configuration())])


def test_compacting_keeps_the_configuration_that_applies_there(membership):
    one, two = Configuration.of([A, B, C, D]), Configuration.of([A, B, C, D], [E])
    membership.append([entry(5, one), entry(9, two)])
    membership.compact(7)
    membership.truncate_from(9)
    assert membership.current == one
    with pytest.raises(AssertionError, match="applied"):
        membership.truncate_from(5)


def test_a_log_can_be_compacted_before_its_oldest_known_configuration():
    """After a restart the oldest configuration is the catalog's, and the log begins earlier (seeds 84 and 87)."""
    membership = Membership([(8, Configuration.of([A, B]))])
    membership.append([entry(12, Configuration.of([A, B, C]))])
    membership.compact(4)
    membership.truncate_from(12)
    assert (membership.current, membership.current_index) == (Configuration.of([A, B]), 8)


@pytest.mark.parametrize("keep", [True, False])
def test_a_snapshot_sets_the_configuration_unless_later_entries_change_it(membership, keep):
    one, two = Configuration.of([A, B]), Configuration.of([A, B, C, D])
    membership.append([entry(3, Configuration.of([A])), entry(9, two)])
    membership.install(7, (6, one), keep=keep)
    assert membership.current == (two if keep else one)
    membership.truncate_from(8)
    assert (membership.current, membership.current_index) == (one, 6)


def test_a_snapshot_without_voters_keeps_the_initial_configuration(membership):
    membership.append([entry(3, Configuration.of([A, B]))])
    membership.install(7, (0, Configuration()), keep=False)
    assert (membership.current_index, membership.current) == (0, Configuration.of([A, B, C]))
