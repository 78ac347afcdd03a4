"""A node's local state: incarnations, invitations, address records, the resync queue, and the backup file."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from dfs_core.errors import FileDamaged, InvalidInput, StoreError
from dfs_core.limits import RESYNC_BACKOFF_S_MAX, RESYNC_BACKOFF_S_MIN, UPTIME_SAVE_PERIOD_S
from dfs_core.model.ids import Address, NodeId
from dfs_core.store.node_state import COPY_NAME, NodeState, ResyncQueue, StateFile, was_used_by_older_release
from tests.support.odd_files import lengthen

LINE, OTHER = b"l" * 32, b"o" * 32


@pytest.fixture
def path(tmp_path):
    return tmp_path / "state.sqlite"


@pytest.fixture
def state(path):
    state = NodeState(path)
    yield state
    state.close()


def test_a_corrupt_column_name_is_reported_as_damage(path):
    """Read without checksums, since an older release writes none."""
    NodeState(path).close()
    data = path.read_bytes()
    place = data.index(b"boot ", data.index(b"CREATE TABLE life"))
    path.write_bytes(data[:place] + b"`" + data[place + 1 :])
    with pytest.raises(FileDamaged):
        was_used_by_older_release(path)


def test_a_boot_number_is_durable_before_it_is_returned(state, path):
    assert state.next_boot() == 1
    other = NodeState(path)  # as after a kill: the first one was never closed
    assert other.next_boot() == 2
    other.close()


def test_threads_get_different_boot_numbers(state):
    with ThreadPoolExecutor(4) as pool:
        boots = list(pool.map(lambda _: state.next_boot(), range(40)))
    assert sorted(boots) == list(range(1, 41))


def test_an_invitation_expires_by_the_nodes_running_time(state):
    state.add_running_time(1000.0)
    state.issue_invitation(LINE, "full", 60.0, elapsed_s=4.0)
    assert state.invitation_role(LINE, elapsed_s=63.9) == "full"
    assert state.invitation_role(LINE, elapsed_s=64.0) is None, "what is not saved yet counts"
    state.add_running_time(63.5)
    assert state.invitation_role(LINE) == "full"
    state.add_running_time(0.5)
    assert state.invitation_role(LINE) is None


def test_a_call_without_a_time_does_not_shorten_an_invitation(state):
    state.issue_invitation(LINE, "full", 5.0)
    state.add_running_time(UPTIME_SAVE_PERIOD_S)  # all but a moment of it before the line was made
    assert state.invitation_role(LINE, elapsed_s=4.9) == "full"
    state.add_running_time(5.0)
    assert state.invitation_role(LINE) is None


def test_invitations_expire_on_a_node_that_is_killed_again_and_again(state):
    state.issue_invitation(LINE, "full", 60.0, elapsed_s=0.0)
    for _ in range(int(60.0 / UPTIME_SAVE_PERIOD_S)):
        state.next_boot()
    assert state.invitation_role(LINE) is None


def test_running_time_cannot_be_reduced(state):
    for elapsed_s in (-1.0, float("nan")):
        with pytest.raises(ValueError, match="negative"):
            state.add_running_time(elapsed_s)


def test_open_invitations_are_limited_and_expired_ones_do_not_count(state, monkeypatch):
    monkeypatch.setattr("dfs_core.store.node_state.INVITATIONS_OPEN_MAX", 5)
    state.issue_invitation(LINE, "full", 1.0, elapsed_s=0.0)
    for number in range(4):
        state.issue_invitation(number.to_bytes(32, "big"), "full", 60.0)
    with pytest.raises(InvalidInput, match="5 invitations are open"):
        state.issue_invitation(OTHER, "full", 60.0)
    assert state.invitation_role(OTHER) is None
    state.add_running_time(1.0)
    state.issue_invitation(OTHER, "full", 60.0)
    assert state.invitation_role(OTHER) == "full"


def test_the_newest_address_record_is_kept_in_any_order(state, path):
    first, second = NodeId(b"1" * 32), NodeId(b"2" * 32)
    state.save_address_record(second, b"low", 2**63 - 1)
    state.save_address_record(second, b"highest", 2**64 - 1)
    state.save_address_record(first, b"old", 5)
    state.save_address_record(first, b"new", 256)
    state.save_address_record(first, b"older", 255)
    state.save_address_record(first, b"same", 256)
    state.close()
    assert NodeState(path).address_records() == [b"new", b"highest"]


def test_only_the_owner_can_access_the_database_files(path):
    file = StateFile(path)
    assert {entry.name: oct(entry.stat().st_mode & 0o777) for entry in path.parent.iterdir()} == {
        "state.sqlite": "0o600",
        "state.sqlite-wal": "0o600",
        "state.sqlite-shm": "0o600",
    }
    file.close()


def test_a_change_is_synced_before_the_call_returns(path):
    file = StateFile(path)
    with file.reading() as connection:
        assert connection.execute("PRAGMA journal_mode").fetchone() == ("wal",)
        assert connection.execute("PRAGMA synchronous").fetchone() == (2,)  # FULL
    file.close()


def test_a_closed_state_raises_store_errors(path):
    file = StateFile(path)
    file.close()
    file.close()
    with pytest.raises(StoreError, match="closed"), file.reading() as connection:
        connection.execute("SELECT 1")
    with pytest.raises(StoreError, match="closed"), file.writing():
        pass


NOW = 1_700_000_000.0
YEAR_S = 365 * 86400.0


def item(chunk: int, node: int = 0) -> tuple[Address, NodeId]:
    return Address(chunk.to_bytes(32, "big")), NodeId(node.to_bytes(32, "big"))


@pytest.fixture
def queue(state: NodeState) -> ResyncQueue:
    return ResyncQueue(state)


def fail(queue: ResyncQueue, which: tuple[Address, NodeId], now: float) -> None:
    """Take the item, alone, and fail."""
    assert queue.take(now, 10) == [which]
    queue.failed(*which, now, "it is down")


def test_chunks_with_the_fewest_copies_come_first(queue):
    queue.add_all([item(3)], NOW, copies=3)
    queue.add_all([item(2)], NOW + 1, copies=0)
    queue.add_all([item(1)], NOW + 2, copies=2)
    assert [queue.take(NOW + 3, 10) for _ in range(4)] == [[item(2)], [item(1)], [item(3)], []]


def test_updating_the_number_of_copies_keeps_the_backoff(queue):
    queue.add_all([item(1), item(2)], NOW, copies=2)
    assert queue.take(NOW, 1) == [item(1)]
    queue.failed(*item(1), NOW, "it is down")
    queue.add_all([item(1)], NOW, copies=0)
    assert queue.take(NOW, 10) == [item(2)]
    assert queue.take(NOW + RESYNC_BACKOFF_S_MIN, 10) == [item(1)]
    assert (queue.length(0, 1), queue.length(2, 2), queue.length()) == (1, 1, 2)


def test_each_part_of_the_queue_is_taken_and_counted_separately(queue, state):
    queue.add_all([item(1), item(2)], NOW, copies=1)
    queue.add_all([item(3)], NOW + 5, copies=3)
    assert queue.take(NOW + 5, 10, 3) == [item(3)]
    assert queue.take(NOW + 5, 10, 0, 2) == [item(1), item(2)]
    assert (queue.oldest(NOW + 7, 3), queue.oldest(NOW + 7), queue.oldest(NOW + 7, 5)) == (2.0, 7.0, None)
    queue.done([item(1), item(3)])
    assert (queue.length(0, 2), queue.length(3), ResyncQueue(state).length()) == (1, 0, 1)


def test_the_tasks_of_an_absent_holder_wait_together_or_until_it_returns(queue):
    away, here = item(0, node=1)[1], item(0, node=2)[1]
    queue.add_all([item(chunk, node=1) for chunk in range(5)], NOW, copies=1)
    queue.add_all([item(9, node=1), item(9, node=2)], NOW, copies=2)
    queue.requeue(queue.take(NOW, 2))
    queue.postpone(away, NOW, "it is down")
    assert queue.take(NOW, 10) == [(item(9)[0], here)]
    queue.postpone(away, NOW + RESYNC_BACKOFF_S_MIN, "it is still down")
    assert queue.take(NOW + 2 * RESYNC_BACKOFF_S_MIN, 10) == [], "each pause is twice as long"
    queue.retry_now(away, NOW)
    assert len(queue.take(NOW, 10)) == 5
    assert queue.take(NOW, 10) == [item(9, node=1)]
    for node in (1, 2):
        queue.failed(*item(9, node), NOW, "it is down")
    queue.retry_now(None, NOW)
    assert len(queue.take(NOW, 10)) == 2, "those of all holders"


def test_threads_take_different_tasks(queue):
    queue.add_all([item(number) for number in range(100)], NOW)
    with ThreadPoolExecutor(4) as pool:
        taken = [found for batch in pool.map(lambda _: queue.take(NOW, 7), range(20)) for found in batch]
    assert sorted(taken) == [item(number) for number in range(100)]


def test_the_pause_doubles_with_each_failure_up_to_its_limit(queue):
    queue.add_all([item(1)], NOW)
    now, wait_s = NOW, RESYNC_BACKOFF_S_MIN
    for _ in range(80):
        fail(queue, item(1), now)
        assert queue.take(now + wait_s - 0.01, 1) == []
        now += wait_s
        wait_s = min(2 * wait_s, RESYNC_BACKOFF_S_MAX)
    assert wait_s == RESYNC_BACKOFF_S_MAX


def test_the_task_that_waited_longest_comes_first(queue):
    queue.add_all([item(1)], NOW)
    fail(queue, item(1), NOW)
    queue.add_all([item(2)], NOW + RESYNC_BACKOFF_S_MIN / 2)
    queue.add_all([item(0)], NOW + RESYNC_BACKOFF_S_MIN * 2)
    assert queue.take(NOW + 10, 3) == [item(2), item(1), item(0)]


def test_a_long_error_text_is_shortened(queue, state):
    queue.add_all([item(1)], NOW)
    queue.take(NOW, 1)
    queue.failed(*item(1), NOW, "no! " * 10_000)
    with state.file.reading() as connection:
        assert connection.execute("SELECT length(error) FROM resync").fetchone() == (500,)


def test_a_clock_set_back_delays_a_task_by_at_most_its_backoff(queue):
    queue.add_all([item(1)], NOW)
    fail(queue, item(1), NOW)
    queue.add_all([item(2)], NOW)
    back = NOW - YEAR_S
    assert queue.take(back, 10) == [item(2)], "what was due is due"
    assert queue.take(back + RESYNC_BACKOFF_S_MIN, 10) == [item(1)]


def test_the_age_of_the_oldest_task_counts_from_its_addition(queue):
    assert queue.oldest(NOW) is None
    queue.add_all([item(1)], NOW)
    queue.add_all([item(2)], NOW + 50)
    fail_at = NOW + 60
    assert queue.take(fail_at, 1) == [item(1)]
    queue.failed(*item(1), fail_at, "it is down")
    assert queue.oldest(NOW + 100) == 100.0
    assert queue.oldest(NOW - YEAR_S) == 0.0, "a clock set back does not make it negative"
    queue.take(NOW + 100, 10)
    queue.done([item(1)])
    assert queue.oldest(NOW + 100) == 50.0


STEPS = st.lists(
    st.tuples(st.sampled_from(["add", "take", "done", "failed", "restart"]), st.integers(0, 3), st.floats(-900, 900)),
    max_size=40,
)


@given(steps=STEPS)
@settings(max_examples=40, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_after_any_sequence_exactly_the_unfinished_tasks_are_returned(steps, tmp_path_factory):
    state = NodeState(tmp_path_factory.mktemp("state") / "state.sqlite")
    queue, now = ResyncQueue(state), NOW
    owed: set[tuple[Address, NodeId]] = set()
    working: set[tuple[Address, NodeId]] = set()
    for what, number, moved_s in steps:
        which, now = item(number), now + moved_s
        if what == "add":
            queue.add_all([which], now)
            owed.add(which)
        elif what == "take":
            taken = queue.take(now, 2)
            assert set(taken) <= owed - working
            working.update(taken)
        elif what == "restart":
            queue, working = ResyncQueue(state), set()
        elif which in working:
            working.remove(which)
            if what == "done":
                queue.done([which])
                owed.remove(which)
            else:
                queue.failed(*which, now, "it is down")
        assert queue.length() == len(owed)
    queue.take(now, 10)  # notices a clock that was set back
    found = set(ResyncQueue(state).take(now + RESYNC_BACKOFF_S_MAX, 10))
    assert found == owed
    state.close()


def test_a_lost_or_older_state_continues_with_the_copy(tmp_path):
    path = tmp_path / "state.sqlite"
    state = NodeState(path)
    state.put("members", b"old")
    state.next_boot()
    state.close()
    older = path.read_bytes()
    state = NodeState(path)
    state.next_boot()
    state.put("members", b"new")
    state.put("fence", b"7")
    state.put("addresses", b"told by others")
    state.close()

    path.write_bytes(older)
    state = NodeState(path)
    assert (state.get("members"), state.next_boot()) == (b"new", 3)
    state.close()
    path.unlink()
    state = NodeState(path)
    assert (state.get("members"), state.get("fence"), state.get("addresses")) == (b"new", b"7", None)
    assert state.next_boot() == 4
    state.close()


def test_invitations_survive_a_lost_state_and_expire_no_later(tmp_path):
    path = tmp_path / "state.sqlite"
    state = NodeState(path)
    state.issue_invitation(LINE, "vault", 60.0, elapsed_s=0.0)
    state.issue_invitation(OTHER, "full", 30.0, elapsed_s=0.0)
    state.add_running_time(40.0)
    for passed_s, role in ((0.0, "vault"), (20.0, None)):
        state.add_running_time(passed_s)
        state.close()
        path.unlink()
        state = NodeState(path)
        assert (state.invitation_role(LINE), state.invitation_role(OTHER)) == (role, None)
    state.close()


def flip_the_last_bit(path):
    data = bytearray(path.read_bytes())
    data[-1] ^= 1
    path.write_bytes(data)


@pytest.mark.parametrize("damage", [flip_the_last_bit, lengthen])
def test_a_damaged_copy_is_ignored_and_written_again(tmp_path, damage):
    for _ in range(2):
        state = NodeState(tmp_path / "state.sqlite")
        boot = state.next_boot()
        state.close()
        damage(tmp_path / COPY_NAME)
    assert boot == 2


def test_the_copy_does_not_contradict_what_an_older_release_wrote(tmp_path):
    state = NodeState(tmp_path / "state.sqlite")
    state.put("members", b"old")
    state.next_boot()
    with state.file.writing() as connection:  # it knows neither hashes nor the copy
        connection.execute("DELETE FROM seal")
        connection.execute("UPDATE kept SET value = ? WHERE name = 'members'", (b"new",))
        connection.execute("UPDATE life SET boot = boot + 1")
    state.close()
    state = NodeState(tmp_path / "state.sqlite")
    assert (state.get("members"), state.next_boot()) == (b"new", 3)
    state.close()


def test_a_file_that_ends_within_a_large_document_is_reported_as_damage(tmp_path):
    path = tmp_path / "state.sqlite"
    state = NodeState(path)
    state.next_boot()
    state.put("members", bytes(range(256)) * 64)
    state.close()
    content = path.read_bytes()
    for missing in range(1000, len(content), 4096):
        path.write_bytes(content[:-missing])
        with pytest.raises(FileDamaged):
            was_used_by_older_release(path)
            NodeState(path).close()
