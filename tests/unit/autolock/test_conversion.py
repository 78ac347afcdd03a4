"""Turning autolock on and off keeps a node's content, hides it, and survives a kill at every step."""

import os
import shutil
import sqlite3
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from dfs_core.autolock import disk_key, key_memory
from dfs_core.autolock.conversion_commit import files_below
from dfs_core.autolock.encrypted_file import open_private
from dfs_core.autolock.slots import KeySlots, PassphraseSlot, SheetSlot, id_of, read_slots
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.given_up import keep_copy
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.snapshot import check_snapshot, write_snapshot
from dfs_core.catalog.untrusted_snapshot import adopt_snapshot
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.db.portable import portable_path
from dfs_core.disk import fsync
from dfs_core.errors import NodeLocked, StoreError
from dfs_core.server.autolock.conversion import turn_off, turn_on
from dfs_core.server.creation.cluster_init import init
from dfs_core.store.data_dir import DataDir, marker_of
from dfs_core.store.node_state import NodeState, saved_incarnation
from tests.support.autolock import Killed
from tests.support.crash_disk import RecordingDisk, Step, make_tree, read_tree, states_after

pytestmark = pytest.mark.needs("sqlite3mc")

MARK = b"a marked secret"


class Stopped:
    """A stopped node with a secret in each kind of file."""

    def __init__(self, path):
        self.path, self.key = path, os.urandom(32)
        self.secrets = RecoverySheet.parse(init(path, capacity=1 << 30).recovery_sheet).secrets
        epoch = self.secrets.current
        self.slots = KeySlots(id_of(self.key), (SheetSlot.new(self.key, epoch, self.secrets.epochs[epoch]),))
        with closing(LogStore(path / "log.sqlite")) as log, closing(Applier(path / "catalog.sqlite")) as applier:
            applier.apply(log.read(1, log.load(applied=0).last_index, 1 << 20))
        with closing(NodeState(path / "state.sqlite")) as state:
            state.put("name", MARK)
            state.next_boot()
        keep_copy(path / "catalog.sqlite")
        (path / "former-1").mkdir()
        for name in ("quarantine/catalog.sqlite.1f", "former-1/log.sqlite-wal", "former-1/state.new"):
            (path / name).write_bytes(MARK)
        self.marks = (MARK, b"PRIVATE KEY", b"CREATE TABLE", self.secrets.epochs[epoch])

    def turn_on(self, disk=None):
        with DataDir.open(self.path, disk=disk) as directory:
            turn_on(directory, self.key, self.slots)

    def turn_off(self, disk=None):
        with DataDir.open(self.path, disk=disk) as directory:
            turn_off(directory)

    def marks_in(self, path):
        return {mark for file in files_below(path) for mark in self.marks if mark in file.read_bytes()}


def content(path):
    with DataDir.open(path) as directory, closing(NodeState(path / "state.sqlite")) as state:
        with closing(LogStore(path / "log.sqlite")) as log:
            entries = log.read(1, log.load(applied=0).last_index, 1 << 20)
        with open_private(path / "quarantine/catalog.sqlite.1f", "rb") as file:
            quarantined = file.read()
        digests = [check_snapshot(path / name).digest for name in ("catalog.sqlite", "catalog.given-up-1.sqlite")]
        secrets = directory.read_secret("identity", "node.pem"), directory.read_secret("secrets", "cluster")
        return entries, quarantined, digests, secrets, state.get("name")


@pytest.fixture
def node(tmp_path):
    return Stopped(tmp_path / "node")


def test_a_kill_at_any_step_leaves_the_whole_content_either_hidden_or_clear(node):
    before = content(node.path)
    assert node.marks_in(node.path) == set(node.marks)
    for convert in (node.turn_on, node.turn_off):
        disk = Killed(node.path)
        convert(disk)
        disk_key.unlock_for_process(node.key)
        states = set()
        for path in (*map(Path, disk.copies), node.path):
            assert content(path) == before
            with DataDir.open(path) as directory:
                states.add(is_on := directory.marker.has_autolock)
            assert node.marks_in(path) == (set() if is_on else set(node.marks))
            assert (read_slots(path) is not None) == is_on
        assert states == {True, False}
        assert is_on == (convert == node.turn_on)


class Erasing(RecordingDisk):
    """Also records that a file was overwritten before its deletion, which does not go through a `Disk`."""

    def unlink(self, path):
        if (data := Path(path).read_bytes()) and not any(data):
            self.steps += [Step("write", path, data=data, at=0), Step("sync", path)]
        super().unlink(path)


def power_cuts_during(convert, path, monkeypatch):
    """Return the trees that a power cut can leave from the moment at which the converted copies are flushed."""
    disk, start, fsync_tree = Erasing(), {}, fsync.fsync_tree

    def flushed(staging):
        fsync_tree(staging)
        start.update(read_tree(path))
        del start[str(staging)]  # its name is not durable yet
        disk.steps[:] = [Step("make_folder", str(staging))]

    with monkeypatch.context() as patch:
        patch.setattr(fsync, "fsync_tree", flushed)
        convert(disk)
    cuts = (states_after(path, start, disk.steps[:end]) for end in range(1, len(disk.steps) + 1))
    return [dict(tree) for tree in dict.fromkeys(frozenset(tree.items()) for trees in cuts for tree in trees)]


@pytest.mark.autolock
@pytest.mark.parametrize("turns_on", [True, False], ids=["on", "off"])
def test_a_power_cut_at_any_step_leaves_the_whole_content_either_hidden_or_clear(node, tmp_path, monkeypatch, turns_on):
    before, after, states = content(node.path), tmp_path / "after", set()
    if not turns_on:
        node.turn_on()
    for tree in power_cuts_during(node.turn_on if turns_on else node.turn_off, node.path, monkeypatch):
        disk_key.unlock_for_process(node.key)
        make_tree(tree, node.path, after)
        for file in files_below(after):
            file.chmod(0o600)
        assert content(after) == before
        states.add(is_on := marker_of(after).has_autolock)
        assert node.marks_in(after) == (set() if is_on else set(node.marks))
        assert (read_slots(after) is not None) == is_on
        shutil.rmtree(after)
    assert states == {True, False}


def test_a_damaged_catalog_stops_the_conversion_before_anything_changes(node):
    with (node.path / "catalog.sqlite").open("r+b") as file:
        file.truncate(file.seek(0, os.SEEK_END) // 2)
    with pytest.raises(StoreError, match=r"catalog\.sqlite is damaged"):
        node.turn_on()
    assert not (node.path / "converting").exists()
    assert b"PRIVATE KEY" in (node.path / "identity/node.pem").read_bytes()
    assert read_slots(node.path) is None


def test_a_missing_key_is_not_taken_for_damage(node):
    before = content(node.path)
    node.turn_on()
    disk_key.forget(node.path, node.slots.key_id)
    files = {path: path.read_bytes() for path in files_below(node.path)}
    for use in (
        DataDir.open,
        lambda path: Applier(path / "catalog.sqlite"),
        lambda path: LogStore(path / "log.sqlite"),
    ):
        with pytest.raises(NodeLocked):
            use(node.path)
    assert saved_incarnation(node.path) == 0
    assert {path: path.read_bytes() for path in files_below(node.path)} == files
    (node.path / "autolock").write_bytes(b"damaged")
    disk_key.unlock_for_process(read_slots(node.path).open_with_secrets(node.secrets.epochs))
    assert content(node.path) == before
    (node.path / "identity/autolock").unlink()  # opening has mended the other one
    assert content(node.path) == before
    for name in ("autolock", "identity/autolock"):
        (node.path / name).unlink()
    with pytest.raises(StoreError, match="is encrypted, but"):
        DataDir.open(node.path)


def test_the_clear_files_are_overwritten_before_their_blocks_are_freed(node):
    secret = [path for path in files_below(node.path) if any(mark in path.read_bytes() for mark in node.marks)]
    assert {"catalog.sqlite", "node.pem", "cluster"} <= {path.name for path in secret}
    with ExitStack() as stack:
        originals = [stack.enter_context(path.open("rb")) for path in secret]
        node.turn_on()
        assert not [file.name for file in originals if set(file.read()) != {0}]


def test_replaced_slots_are_overwritten_unless_a_backup_links_to_them(node, tmp_path):
    """A remnant would let a former passphrase, sheet or keeper unlock the disk."""
    node.turn_on()
    os.link(node.path / "identity/autolock", tmp_path / "backup")
    with DataDir.open(node.path) as directory, (node.path / "autolock").open("rb") as replaced:
        directory.update_slots(lambda slots: KeySlots(slots.key_id))
        assert replaced.read() == bytes(len(node.slots.encode()))
    assert (tmp_path / "backup").read_bytes() == node.slots.encode()


@pytest.mark.needs("tmpfs")
def test_the_key_in_memory_does_not_open_a_copy_of_the_directory(node, tmp_path, monkeypatch):
    assert key_memory.save(node.path, node.key)
    assert key_memory.load(node.path, node.slots.key_id) == node.key
    assert key_memory.load(shutil.copytree(node.path, tmp_path / "copy"), node.slots.key_id) is None
    monkeypatch.setenv(key_memory.MEMORY_VARIABLE, "/proc")
    assert not key_memory.save(node.path, node.key)


@pytest.mark.needs("tmpfs")
def test_the_key_is_not_kept_in_a_directory_that_other_users_can_open(tmp_path, monkeypatch):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        monkeypatch.setenv(key_memory.MEMORY_VARIABLE, memory)
        assert key_memory.save(tmp_path, os.urandom(32))
        (saved,) = files_below(Path(memory))
        saved.parent.chmod(0o777)
        assert not key_memory.save(tmp_path, os.urandom(32))
        assert list(files_below(Path(memory))) == [saved]


def test_a_passphrase_opens_in_any_unicode_form():
    slots = KeySlots(b"", passphrases=(PassphraseSlot.new(bytes(32), "caf\u00e9"),))
    assert slots.open_with_passphrase("cafe\u0301\n") == bytes(32)
    assert slots.open_with_passphrase("cafe") is None


def test_a_snapshot_travels_as_an_ordinary_database_and_is_never_on_the_disk_as_one(node, tmp_path):
    node.turn_on()
    sent = portable_path(node.path / "tmp/sent")
    info = write_snapshot(node.path / "catalog.sqlite", sent)
    with open_private(sent, "rb") as file:
        data = file.read()
    assert len(data) == info.size_bytes
    (tmp_path / "clear").write_bytes(data)
    with closing(sqlite3.connect(tmp_path / "clear")) as database:
        assert database.execute("SELECT digest FROM applied").fetchall() == [(info.digest,)]
    assert check_snapshot(tmp_path / "clear").digest == info.digest
    received = node.path / "tmp/received"
    with open_private(portable_path(received), "wb") as file:
        file.write((tmp_path / "clear").read_bytes())  # with page checksums by now
    assert not node.marks_in(node.path)
    adopt_snapshot(received)
    assert check_snapshot(received).digest == info.digest
    assert not node.marks_in(node.path)
