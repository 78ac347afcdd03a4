"""A node's local state: incarnations, invitations, address records, the resync queue, and the backup file."""

import errno
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest

from dfs_core.errors import FileDamaged, InvalidInput, StoreError, StoreFull
from dfs_core.limits import UPTIME_SAVE_PERIOD_S
from dfs_core.model.ids import NodeId
from dfs_core.store.node_state import COPY_NAME, NodeState, StateFile, was_used_by_older_release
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
    state.put("names", b"told by others")
    state.close()

    path.write_bytes(older)
    state = NodeState(path)
    assert (state.get("members"), state.next_boot()) == (b"new", 3)
    state.close()
    path.unlink()
    state = NodeState(path)
    assert (state.get("members"), state.get("fence"), state.get("names")) == (b"new", b"7", None)
    assert state.next_boot() == 4
    state.close()


def test_the_copy_has_each_table_and_any_new_document(state, path):
    """A new table fails this test until the copy has its rows, or it is listed as one that holds no setting."""
    without_settings = {"address_record", "resync"}

    def content(state):
        with state.file.reading() as connection:
            tables = {name for (name,) in connection.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")}
            return {name: connection.execute(f"SELECT * FROM {name}").fetchall() for name in tables - without_settings}

    state.next_boot()
    state.put("a future setting", b"on")
    state.issue_invitation(LINE, "vault", 60.0)
    before = content(state)
    assert all(before.values()), "put a row into each table"
    state.close()
    path.unlink()
    with closing(NodeState(path)) as restored:
        assert content(restored) == before


def test_a_node_starts_although_its_copy_has_no_room_to_grow(state, path):
    state.next_boot()
    with patch.object(Path, "touch", side_effect=OSError(errno.ENOSPC, "No space left on device")):
        with pytest.raises(StoreFull):
            state.put("records", bytes(100_000))
        assert state.next_boot() == 2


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
