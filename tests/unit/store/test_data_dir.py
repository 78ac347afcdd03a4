"""The data directory: two-phase creation, the marker, the lock, and secrets that are never overwritten."""

import errno
import os
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from dfs_core.autolock.disk_key import unlock_for_process
from dfs_core.autolock.passphrases import Passphrases
from dfs_core.autolock.slots import read_slots
from dfs_core.catalog.log_end_marker import LogPosition
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.marker_format import FORMAT, Marker
from dfs_core.errors import StoreError, StoreFull
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.replication.log.stamp_file import StampFile
from dfs_core.server.creation.locked_creation import begin_locked, give_sheet_slot
from dfs_core.store import data_dir as module
from dfs_core.store.data_dir import DataDir
from tests.support.autolock import also_with_autolock, reboot
from tests.support.crash_disk import RecordingDisk, make_tree, states_after
from tests.support.odd_files import KINDS, lengthen, make_odd

from .failing_disks import FailingDisk

MARKER = Marker(ClusterId(b"c" * 16), NodeId(b"n" * 32), "full", 5_000_000_000)
NEWER = replace(MARKER, format=FORMAT + 1).encode()
SECRETS = ClusterSecrets({1: b"s" * 32}, 1)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "node"


@pytest.fixture
def made(path: Path) -> Path:
    """The path of a finished node's folder that nobody uses."""
    with DataDir.create(path) as folder:
        folder.write_secret("identity", "node.pem", b"key")
        folder.commit(MARKER)
    return path


def mode(path: Path) -> int:
    return path.lstat().st_mode & 0o777


def everything_in(path: Path) -> dict[str, bytes | None]:
    return {str(each.relative_to(path)): each.read_bytes() if each.is_file() else None for each in path.rglob("*")}


@pytest.mark.parametrize(
    ("words", "before"),
    [
        ("not empty", {"holiday.jpg": b"precious"}),
        ("not empty", {"log.sqlite": b"the votes", "chunks/0": b"a node's, without its marker"}),
        ("already a data directory", {"marker": MARKER.encode()}),
        (r"holiday\.jpg", {"unfinished": b"", "holiday.jpg": b"precious"}),
        ("is a file", None),
    ],
)
def test_a_node_is_not_created_in_a_directory_that_is_already_used(tmp_path, path, words, before):
    for name, content in (before or {}).items():
        (path / name).parent.mkdir(parents=True, exist_ok=True)
        (path / name).write_bytes(content)
    if before is None:
        path.write_bytes(b"mine")
    there = everything_in(tmp_path)
    with pytest.raises(StoreError, match=words):
        DataDir.create(path)
    assert everything_in(tmp_path) == there


def test_a_node_is_created_in_a_directory_that_was_emptied_under_a_running_node(path):
    path.mkdir(parents=True)
    StampFile(path, MARKER.node).write(LogPosition(1, 1, False))
    assert any(path.iterdir())
    DataDir.create(path).close()
    assert (path / "chunks").is_dir()


@pytest.mark.parametrize(
    ("words", "spoil"),
    [
        ("not mounted", shutil.rmtree),
        (r"not mounted.*dfs-core init.*dfs-core join", lambda made: [shutil.rmtree(made), made.mkdir()]),
        (r"interrupted.*dfs-core join", lambda made: [shutil.rmtree(made), DataDir.create(made).close()]),
        ("marker is damaged", lambda made: (made / "marker").write_bytes(b"")),
        # Its copy does not replace it.
        ("upgrade dfs", lambda made: [DataDir.open(made).close(), (made / "marker").write_bytes(NEWER)]),
        ("not mounted", lambda made: [DataDir.open(made).close(), (made / "marker").unlink()]),
        ("secrets is missing", lambda made: (made / "secrets").rmdir()),
    ],
)
def test_an_incomplete_data_dir_is_refused_and_unchanged(tmp_path, made, words, spoil):
    spoil(made)
    there = everything_in(tmp_path)
    for _ in range(2):  # it is not locked afterwards
        with pytest.raises(StoreError, match=words):
            DataDir.open(made)
    assert everything_in(tmp_path) == there


def test_a_data_dir_is_committed_once_and_locked_until_then(path):
    with DataDir.create(path) as folder:
        with pytest.raises(ValueError, match="still being created"):
            _ = folder.marker
        with pytest.raises(StoreError, match="in use"):
            DataDir.create(path)
        folder.commit(MARKER)
        with pytest.raises(ValueError, match="already"):
            folder.commit(MARKER)


def test_only_the_owner_can_access_a_new_data_dir(made):
    assert mode(made) == 0o700
    for entry in made.rglob("*"):
        assert mode(entry) == (0o700 if entry.is_dir() else 0o600), entry
    assert {entry.name for entry in made.iterdir() if entry.is_dir()} == {
        "chunks", "tmp", "quarantine", "identity", "secrets",
    }  # fmt: skip


@pytest.mark.parametrize("name", ["node.toml", "lost+found"])
def test_a_configuration_file_or_lost_and_found_may_exist_before(path, name):
    path.mkdir(mode=0o755)
    (path / name).write_text("")
    with DataDir.create(path) as folder:
        folder.commit(MARKER)
    assert (path / name).exists()
    assert mode(path) == 0o700


def test_continuing_an_interrupted_creation_keeps_only_its_secrets(path):
    with DataDir.create(path) as folder:
        folder.write_secret("identity", "node.pem", b"key")
        (path / "log.sqlite").write_text("half")
        (path / "state.sqlite-wal").write_text("half")
        (path / "tmp" / "x").write_text("half")
        folder.replace_document("node.toml", b"listen = 1")
    with DataDir.create(path) as folder:
        assert folder.read_secret("identity", "node.pem") == b"key"
    assert sorted(entry.name for entry in path.iterdir() if entry.is_file()) == ["node.lock", "node.toml", "unfinished"]
    assert list((path / "tmp").iterdir()) == []


def test_undoing_a_creation_removes_its_own_files_only(tmp_path):
    path = tmp_path / "a" / "b" / "node"
    with DataDir.create(path) as folder:
        folder.write_secret("identity", "node.pem", b"key")
        (path / "catalog.sqlite").write_bytes(b"rows")
        (tmp_path / "a" / "letter").write_text("x")
        folder.abort_create()
    assert [file.name for file in (tmp_path / "a").iterdir()] == ["letter"]


def test_undoing_a_creation_keeps_earlier_files(path):
    path.mkdir(mode=0o755)
    (path / "node.toml").write_text("")
    (path / "node.lock").write_text("")
    with DataDir.create(path) as folder:
        folder.abort_create()
    assert ({file.name for file in path.iterdir()}, mode(path)) == ({"node.toml", "node.lock"}, 0o755)


def test_a_finished_or_previously_interrupted_creation_is_not_undone(path):
    with DataDir.create(path) as folder:
        folder.write_secret("identity", "node.pem", b"key")
    with DataDir.create(path) as folder:
        folder.abort_create()
        assert folder.read_secret("identity", "node.pem") == b"key"
        folder.commit(MARKER)
        folder.abort_create()
    DataDir.open(path).close()


def test_a_process_that_waited_for_an_undone_creation_does_not_lock_a_deleted_file(path, monkeypatch):
    folder, flock = DataDir.create(path), module.fcntl.flock

    def locks_late(file: int, how: int) -> None:
        folder.abort_create()
        folder.close()
        path.mkdir()
        (path / "node.lock").write_text("")
        flock(file, how)

    monkeypatch.setattr(module.fcntl, "flock", locks_late)
    with pytest.raises(StoreError, match="try again"):
        DataDir.create(path)


def make(path: Path, disk: RecordingDisk, autolock: bool) -> tuple[bytes, int]:
    """What a joiner does. Returns the key with which it redeems its invitation, and after how many steps."""
    with DataDir.create(path, disk=disk) as folder:
        begin_locked(folder, autolock, Passphrases(), SECRETS)
        give_sheet_slot(folder, SECRETS, 1)
        if not folder.has_secret("identity", "node.pem"):
            folder.write_secret("identity", "node.pem", os.urandom(8))
        redeemed = folder.read_secret("identity", "node.pem"), len(disk.steps)
        folder.commit(MARKER)
    return redeemed


@also_with_autolock
def test_a_creation_interrupted_at_any_step_can_be_finished_with_the_same_key(tmp_path, autolock):
    """Whatever a power cut at that step leaves: so each file is synced before the next one says that it is there."""
    disk, root = RecordingDisk(), tmp_path / "disk"
    root.mkdir()
    key, redeemed_after = make(root / "node", disk, autolock)
    assert (key in (root / "node/identity/node.pem").read_bytes()) != autolock
    for length in range(len(disk.steps) + 1):
        for number, tree in enumerate(states_after(root, {}, disk.steps[:length])):
            path = tmp_path / f"{length}-{number}" / "node"
            make_tree(tree, root, path.parent)
            for each in path.parent.rglob("*"):
                each.chmod(0o700 if each.is_dir() else 0o600)
            reboot(path)
            if (slots := read_slots(path)) and (disk_key := slots.open_with_secrets(SECRETS.epochs)):
                unlock_for_process(disk_key)
            try:
                DataDir.open(path).close()  # the marker was there already
            except StoreError:
                assert length < len(disk.steps), "what is committed stays"
                make(path, RecordingDisk(), autolock)
            with DataDir.open(path) as folder:
                assert folder.read_secret("identity", "node.pem") == key or length < redeemed_after
                assert folder.marker == MARKER.with_autolock(autolock)
            assert not (path / "unfinished").exists()
            assert list((path / "tmp").iterdir()) == []


@pytest.mark.parametrize("step", ["create", "sync_folder"])
def test_a_creation_goes_on_after_an_error_of_the_disk(path, step):
    disk = FailingDisk(errno.EIO, step)
    with pytest.raises(StoreError, match="disk is failing"):
        DataDir.create(path, disk=disk)
    disk.armed = False
    with DataDir.create(path, disk=disk) as folder:
        disk.armed = True
        with pytest.raises(StoreError, match="disk is failing"):
            folder.commit(MARKER)
        disk.armed = False
        folder.commit(MARKER)
    DataDir.open(path).close()


@pytest.mark.parametrize("damaged", [b"", b"\0" * 99, MARKER.encode()[:-1]])
def test_a_damaged_marker_is_replaced_by_the_copy_of_the_first_start(made, damaged):
    DataDir.open(made).close()
    (made / "marker").write_bytes(damaged)
    for _ in range(2):
        with DataDir.open(made) as folder:
            assert folder.marker == MARKER
        assert (made / "marker").read_bytes() == MARKER.encode()
    (made / "marker").write_bytes(damaged)
    (made / "identity" / "marker").write_bytes(b"damaged, too")
    with pytest.raises(StoreError, match=r"node/marker is damaged"):
        DataDir.open(made)


@pytest.mark.parametrize("kind", KINDS)
def test_an_entry_that_is_no_longer_a_regular_file_counts_as_missing(made, kind):
    DataDir.open(made).close()
    (made / "packs").mkdir()
    names = ("state.sqlite", "log.sqlite-wal", "log.end", "state.copy", "chunks.count", "reserve", "packs/deleted")
    for name in ("marker", "node.lock", "tmp", *names):
        if name == "tmp":
            (made / name).rmdir()
        make_odd(made / name, kind)
    with DataDir.open(made) as folder:
        assert folder.marker == MARKER
        with pytest.raises(StoreError, match="in use"):
            DataDir.open(made)
    assert (made / "marker").read_bytes() == MARKER.encode()
    make_odd(made / "identity" / "marker", kind)
    DataDir.open(made).close()
    assert (made / "identity" / "marker").read_bytes() == MARKER.encode()
    assert [name for name in names if os.path.lexists(made / name)] == []


def test_a_database_with_a_corrupt_file_size_is_truncated_to_its_real_size(made):
    for pages in (b"log" * 50_000, b"catalog"):
        (made / "log.sqlite").write_bytes(pages)
        lengthen(made / "log.sqlite")
        DataDir.open(made).close()
        content = (made / "log.sqlite").read_bytes()
        assert content.rstrip(b"\0") == pages and len(content) % 65_536 == 0


def test_opening_deletes_temporary_files_only(made):
    for folder in ("tmp", "quarantine", "chunks"):
        (made / folder / "left").write_text("x")
    DataDir.open(made).close()
    assert {path.parent.name for path in made.glob("*/left")} == {"quarantine", "chunks"}


def test_a_locked_data_dir_is_refused_and_the_process_is_named(made):
    with DataDir.open(made), pytest.raises(StoreError, match=f"in use by the process {os.getpid()}, so its node"):
        DataDir.open(made)


def test_the_lock_of_a_killed_process_is_free(made):
    program = "import os, sys, pathlib; from dfs_core.store.data_dir import DataDir\n"
    program += "folder = DataDir.open(pathlib.Path(sys.argv[1])); os._exit(7)"
    ended = subprocess.run([sys.executable, "-c", program, str(made)], check=False, timeout=60)
    assert ended.returncode == 7
    DataDir.open(made).close()


def test_closing_twice_is_harmless(made):
    folder = DataDir.open(made)
    folder.close()
    folder.close()
    with pytest.raises(ValueError, match="closed"):
        folder.replace_document("node.toml", b"")


def test_a_secret_is_never_overwritten(made):
    secret = made / "identity" / "node.pem"
    before = secret.stat()
    with DataDir.open(made) as folder:
        folder.write_secret("identity", "node.pem", b"key")
        with pytest.raises(StoreError, match="never overwritten"):
            folder.write_secret("identity", "node.pem", b"other")
        assert folder.read_secret("identity", "node.pem") == b"key"
    assert (secret.stat().st_ino, secret.stat().st_mtime_ns) == (before.st_ino, before.st_mtime_ns)


def test_a_missing_secret_is_an_error_that_names_it(made):
    with DataDir.open(made) as folder:
        assert not folder.has_secret("secrets", "cluster")
        with pytest.raises(StoreError, match="cluster is missing"):
            folder.read_secret("secrets", "cluster")


@pytest.mark.parametrize("rights", [0o640, 0o604, 0o620, 0o644])
def test_a_secret_that_others_can_access_is_refused_with_the_chmod_command(made, rights):
    secret = made / "identity" / "node.pem"
    secret.chmod(rights)
    with DataDir.open(made) as folder, pytest.raises(StoreError, match=f"chmod -R go-rwx {made}'"):
        folder.read_secret("identity", "node.pem")


@pytest.mark.parametrize("name", ["../marker", "a/b", "", ".hidden", "x\0"])
def test_a_secrets_name_cannot_escape_its_directory(made, name):
    with DataDir.open(made) as folder:
        with pytest.raises(ValueError, match="invalid secret name"):
            folder.write_secret("identity", name, b"x")
        with pytest.raises(ValueError, match="invalid secret name"):
            folder.read_secret("identity", name)


@pytest.mark.parametrize("name", ["marker", "node.lock", "state.sqlite", "identity", "../x"])
def test_reserved_file_names_cannot_be_written_as_documents(made, name):
    with DataDir.open(made) as folder, pytest.raises(ValueError, match="invalid name for a file"):
        folder.replace_document(name, b"x")


def test_a_document_survives_a_write_on_a_full_disk(made):
    (made / "node.toml").write_bytes(b"old")
    with DataDir.open(made, disk=FailingDisk(errno.ENOSPC, "write")) as folder:
        with pytest.raises(StoreFull, match="free up space"):
            folder.replace_document("node.toml", b"new")
        with pytest.raises(StoreFull, match="free up space"):
            folder.write_secret("secrets", "cluster", b"new")
        assert not folder.has_secret("secrets", "cluster")
    assert (made / "node.toml").read_bytes() == b"old"
    assert list((made / "tmp").iterdir()) == []


def test_a_document_is_replaced_also_after_a_failed_write(made):
    DataDir.open(made).close()  # the first start writes, too
    disk = FailingDisk(errno.EIO, "rename")
    with DataDir.open(made, disk=disk) as folder:
        with pytest.raises(StoreError, match="disk is failing"):
            folder.replace_document("node.toml", b"one")
        disk.armed = False
        for content in (b"two", b"three"):
            folder.replace_document("node.toml", content)
    assert (made / "node.toml").read_bytes() == b"three"
    assert mode(made / "node.toml") == 0o600
    assert list((made / "tmp").iterdir()) == []


PATH = Path("/data/marker")


def test_the_bytes_on_disk_are_those_of_format_1():
    written = (
        "6466734631" "b0e079ad1807f374ae85e03f3f7dd7de"
        "84a7636c7573746572c41063636363636363636363636363636363"
        "a46e6f6465c4206e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e6e"
        "a4726f6c65a57661756c74a86361706163697479cf000000012a05f200"
    )  # fmt: skip
    assert Marker.decode(bytes.fromhex(written), PATH) == replace(MARKER, role="vault")


def test_a_marker_with_an_unknown_role_is_damaged():
    with pytest.raises(StoreError, match="damaged"):
        Marker.decode(replace(MARKER, role="king").encode(), PATH)
