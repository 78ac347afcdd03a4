"""Writing downloaded files: temporary files, existing files, and names that a file system rejects."""

import errno
import fcntl
import itertools
import os
import stat
import tempfile
import threading
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock, patch

import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st

from dfs_core.client.local_files import confined_disk
from dfs_core.client.local_files.download_destination import Place
from dfs_core.client.local_files.partial_files import PartialFile, partial_name
from dfs_core.client.local_files.safe_renames import FinalName, numbered, rename_no_replace
from dfs_core.client.local_files.substitute_names import SupportedNames, substitute_name
from dfs_core.client.transfers.download_target import has_content, resolve_target
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import Cancelled, FileThere, FileUnusable, IntegrityError
from tests.support.odd_files import without_root
from tests.unit.client.conftest import refusing

TEA = blake3(b"tea").hexdigest()


def test_an_empty_partial_file_is_not_left_behind(tmp_path):
    PartialFile.open(tmp_path / "out", TEA).close()
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("mode", [0o444, 0])
def test_a_partial_file_that_already_has_its_final_mode_does_not_outlast_the_next_download(tmp_path, monkeypatch, mode):
    (tmp_path / partial_name("out", TEA)).touch(mode)
    if os.geteuid() == 0:
        without_root(monkeypatch)
    partial = PartialFile.open(tmp_path / "out", TEA)
    partial.append(memoryview(b"tea"))
    partial.finish(mode=0o444, mtime_ns=0)
    assert list(tmp_path.iterdir()) == [tmp_path / "out"]


def test_a_cancelled_caller_gets_no_file_from_a_slow_disk(tmp_path, monkeypatch):
    """Otherwise, repeating the cancelled download would create a second, numbered file."""
    close_waits = threading.Event()

    class Lock(threading.Semaphore):
        def __enter__(self) -> None:
            if not self.acquire(blocking=False):
                close_waits.set()
                self.acquire()

    with monkeypatch.context() as patch:
        patch.setattr("dfs_core.client.local_files.partial_files.threading", SimpleNamespace(Lock=Lock))
        partial = PartialFile.open(tmp_path / "out", TEA)
    partial.append(memoryview(b"tea"))
    closing = threading.Thread(target=partial.close)

    def slow(descriptor: int) -> None:
        closing.start()
        assert close_waits.wait(30)

    monkeypatch.setattr(os, "fsync", slow)
    with pytest.raises(Cancelled):
        partial.finish(mode=0, mtime_ns=0)
    closing.join()
    monkeypatch.undo()
    assert not (tmp_path / "out").exists()
    again = PartialFile.open(tmp_path / "out", TEA)
    assert again.size == 3, "what came is gone on with"
    again.discard()


def test_a_name_of_maximum_length_has_a_partial_file(tmp_path):
    target = tmp_path / ("n" * 255)
    partial = PartialFile.open(target, TEA)
    partial.append(memoryview(b"tea"))
    partial.finish(mode=0, mtime_ns=0)
    assert target.read_bytes() == b"tea"


def test_appending_after_closing_writes_nothing(tmp_path):
    partial = PartialFile.open(tmp_path / "out", TEA)
    partial.append(memoryview(b"te"))
    partial.close()
    with (tmp_path / "other").open("wb") as other:  # takes over the descriptor's number
        partial.append(memoryview(b"a"))
        assert other.tell() == 0
    assert (tmp_path / "other").read_bytes() == b""


def test_a_link_in_place_of_a_partial_file_is_not_followed(tmp_path):
    (tmp_path / "precious").write_bytes(b"precious")
    (tmp_path / partial_name("out", TEA)).symlink_to("precious")
    with pytest.raises(FileUnusable):
        PartialFile.open(tmp_path / "out", TEA)
    assert (tmp_path / "precious").read_bytes() == b"precious"


def test_a_target_is_resolved_to_the_file_that_would_be_written(tmp_path):
    (tmp_path / "link").symlink_to("real")
    assert resolve_target(tmp_path / "link") == (tmp_path / "real", False)
    assert resolve_target(Path("/dev/null")) == (Path("/dev/null"), True)
    with pytest.raises(FileUnusable, match="is a directory"):
        resolve_target(tmp_path)
    (tmp_path / "circle").symlink_to("circle")
    with pytest.raises(FileUnusable):
        resolve_target(tmp_path / "circle")


def test_a_link_counts_as_an_existing_file_if_nothing_may_be_replaced(tmp_path):
    (tmp_path / "link").symlink_to("nothing")
    (tmp_path / "folder").symlink_to(tmp_path)
    assert resolve_target(tmp_path / "link", follow=False) == (tmp_path / "link", False)
    assert resolve_target(tmp_path / "folder" / "link", follow=False) == (tmp_path / "link", False)
    assert resolve_target(tmp_path / "new", follow=False) == (tmp_path / "new", False)
    assert resolve_target(Path("/dev/null"), follow=False) == (Path("/dev/null"), True)


def test_a_partial_file_renamed_by_the_user_is_not_written(tmp_path):
    """A crash between the target's link and the end of the hidden name leaves one file with two names."""
    partial = PartialFile.open(tmp_path / "out", TEA)
    partial.append(memoryview(b"tea"))
    hidden = partial.path
    partial.close()
    (tmp_path / "out").hardlink_to(hidden)
    again = PartialFile.open(tmp_path / "out", TEA)
    assert again.size == 0
    again.append(memoryview(b"x"))
    again.discard()
    assert (tmp_path / "out").read_bytes() == b"tea"
    assert [path.name for path in tmp_path.iterdir()] == ["out"]


def test_a_file_system_without_link_counts_causes_no_endless_loop(tmp_path, monkeypatch):
    facts = os.fstat

    def uncounted(descriptor: int) -> os.stat_result:
        return os.stat_result(value if field != stat.ST_NLINK else 0 for field, value in enumerate(facts(descriptor)))

    def unlinked(path: Path) -> None:
        raise AssertionError(f"{path} was removed")

    with monkeypatch.context() as patched:
        patched.setattr(os, "fstat", uncounted)
        patched.setattr(os.path, "samestat", lambda one, other: True)
        patched.setattr(confined_disk, "unlink", unlinked)
        partial = PartialFile.open(tmp_path / "out", TEA)
    partial.discard()


BLOCK = 4096


@pytest.mark.parametrize("step", [1000, BLOCK, 3 * BLOCK + 1, 1 << 20])
@pytest.mark.parametrize("content", ["zeros", "boot and zeros", "zeros and end", "islands", "odd length"])
def test_a_sparse_file_uses_little_space_and_has_its_content(tmp_path, content, step):
    data = bytearray(100 * BLOCK + (7 if content == "odd length" else 0))
    if content == "boot and zeros":
        data[:4] = b"boot"
    elif content == "zeros and end":
        data[-3:] = b"end"
    elif content == "islands":
        for place in range(12 * BLOCK + 5, len(data), 25 * BLOCK):
            data[place : place + 9] = b"an island"
    digest = blake3(data).hexdigest()
    partial = PartialFile.open(tmp_path / "out", digest)
    for start in range(0, len(data), step):
        if start >= 50 * BLOCK and partial.size == start:  # interrupted, and gone on with
            partial.close()
            partial = PartialFile.open(tmp_path / "out", digest)
            assert partial.size == start
        partial.append(memoryview(data)[start : start + step])
    partial.check(digest)
    partial.finish(mode=0, mtime_ns=0)
    assert (tmp_path / "out").read_bytes() == data
    if step % BLOCK == 0:
        assert (tmp_path / "out").stat().st_blocks * 512 <= 16 * BLOCK


@given(data=st.lists(st.tuples(st.booleans(), st.integers(1, 9000)), max_size=6), step=st.integers(500, 20_000))
@settings(max_examples=50)
def test_any_sequence_of_data_and_zeros_is_written_correctly(data, step):
    wanted = b"".join((b"x" if filled else b"\0") * length for filled, length in data)
    with tempfile.TemporaryDirectory() as folder:
        partial = PartialFile.create(Path(folder, "out"))
        for start in range(0, len(wanted), step):
            partial.append(memoryview(wanted)[start : start + step])
        partial.finish(mode=0, mtime_ns=0)
        assert Path(folder, "out").read_bytes() == wanted


def test_a_full_disk_is_not_taken_for_a_missing_feature(tmp_path, monkeypatch):
    partial = PartialFile.open(tmp_path / "out", TEA)
    monkeypatch.setattr(os, "ftruncate", refusing(errno.ENOSPC))
    with pytest.raises(FileUnusable, match="No space left"):
        partial.append(memoryview(bytes(2 * BLOCK)))
    partial.discard()


@pytest.mark.parametrize("mtime_ns", [-(2**63) + 1, -(2**62), -1, 0, 1, 4_294_967_296_000_000_000, 2**63 - 1])
def test_every_storable_mtime_can_be_set(tmp_path, mtime_ns):
    partial = PartialFile.create(tmp_path / "out")
    partial.finish(mode=0, mtime_ns=mtime_ns)
    found = (tmp_path / "out").stat().st_mtime_ns
    assert found == mtime_ns or mtime_ns < -(2**31) * 10**9, "ext4 begins in 1901"


@pytest.mark.parametrize("writer", ["client", "node"])
def test_without_locks_the_bytes_on_the_disk_are_checked(tmp_path, monkeypatch, writer):
    monkeypatch.setattr(fcntl, "flock", refusing(errno.ENOLCK))
    partial = PartialFile.open(tmp_path / "out", TEA)
    if writer == "node":
        os.pwrite(partial.descriptor, b"tea", 0)
        partial.accept_written(3, TEA)
    else:
        partial.append(memoryview(b"tea"))
    partial.check(TEA)
    partial.path.write_bytes(b"tee")  # another process, which nothing could keep away
    with pytest.raises(IntegrityError):
        partial.check(TEA)
    partial.discard()


@pytest.fixture(params=["links", "no links"])
def disk(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder on a file system with hard links, and on one without."""
    if request.param == "no links":
        monkeypatch.setattr(os, "link", refusing(errno.EPERM))
    (tmp_path / "source").write_bytes(b"new")
    return tmp_path


@pytest.mark.parametrize("there", ["file", "empty file", "link", "link to nothing", "folder"])
def test_renaming_never_replaces_an_existing_file(disk, there):
    target = disk / "target"
    (disk / "mine").write_bytes(b"mine")
    made = {
        "file": lambda: target.write_bytes(b"mine"),
        "empty file": target.touch,
        "link": lambda: target.symlink_to("mine"),
        "link to nothing": lambda: target.symlink_to("nothing"),
        "folder": target.mkdir,
    }
    made[there]()
    before = target.lstat()
    assert not rename_no_replace(disk / "source", target)
    assert os.path.samestat(before, target.lstat())
    assert target.lstat().st_size == before.st_size
    assert (disk / "source").read_bytes() == b"new"


def test_a_failed_rename_releases_the_claimed_name(disk, monkeypatch):
    for name in ("replace", "link"):
        if not isinstance(getattr(os, name), MagicMock):
            monkeypatch.setattr(os, name, refusing(errno.EIO))
    with pytest.raises(OSError, match="Input/output error"):
        rename_no_replace(disk / "source", disk / "target")
    assert [path.name for path in disk.iterdir()] == ["source"]


def test_a_claimed_name_that_another_program_wrote_to_is_kept(tmp_path, monkeypatch):
    """Without hard links, the target is briefly an empty file, which another program may open."""
    (tmp_path / "source").write_bytes(b"new")
    target = tmp_path / "target"
    opened = os.open

    def open_and_be_late(path: Path, flags: int, mode: int, dir_fd: None) -> int:
        descriptor = opened(path, flags, mode)
        target.write_bytes(b"mine")
        return descriptor

    monkeypatch.setattr(os, "link", refusing(errno.ENOTSUP))
    with patch.object(os, "open", open_and_be_late):  # pytest needs the real one to delete tmp_path
        assert not rename_no_replace(tmp_path / "source", target)
    assert target.read_bytes() == b"mine"


def test_a_link_call_with_a_lost_reply_counts_as_successful(tmp_path):
    (tmp_path / "source").write_bytes(b"new")
    os.link(tmp_path / "source", tmp_path / "target")
    assert rename_no_replace(tmp_path / "source", tmp_path / "target")
    assert [path.name for path in tmp_path.iterdir()] == ["target"]


def test_a_number_is_inserted_before_the_suffix():
    for start, suffix in (("a.tar", ".zst"), ("plain", ""), (".hidden", "")):
        found = [path.name for path in itertools.islice(numbered(Path(f"/x/{start}{suffix}")), 3)]
        assert found == [f"{start}{suffix}", f"{start}-2{suffix}", f"{start}-3{suffix}"]


def entry_of(data: bytes, *, mtime_ns: int = 7, mode: int = 0) -> KeyEntry:
    return KeyEntry("a", 1, len(data), mtime_ns, mode, 0, 1, hash=blake3(data).hexdigest())


def test_a_file_that_was_rewritten_with_its_old_mtime_is_not_replaced(tmp_path):
    target, source = tmp_path / "vault", tmp_path / "new"
    target.write_bytes(b"last week")
    source.write_bytes(b"stored")
    before = target.stat()
    target.write_bytes(b"this week")
    os.utime(target, ns=(before.st_mtime_ns, before.st_mtime_ns))
    with pytest.raises(FileThere):
        FinalName.choose(target, Place(target, replaces=before)).put(source)
    assert target.read_bytes() == b"this week"


def test_an_existing_file_is_compared_by_content(tmp_path):
    path = tmp_path / "a"
    path.write_bytes(b"abc")
    os.utime(path, ns=(7, 7))
    (tmp_path / "link").symlink_to("a")
    for there in (path, tmp_path / "link"):
        assert has_content(there, entry_of(b"abc", mtime_ns=5))
        assert not has_content(there, entry_of(b"abd"))
        assert not has_content(there, entry_of(b"ab"))
    assert not has_content(tmp_path / "none", entry_of(b"abc"))
    assert not has_content(tmp_path, entry_of(b"abc"))


def test_a_file_unreadable_for_its_owner_is_compared_and_keeps_its_mode(tmp_path, monkeypatch):
    path = tmp_path / "a"
    path.write_bytes(b"abc")
    path.chmod(0)
    opened = confined_disk.open

    def refuse(path, *words, **named):  # as for everybody but root
        if not path.stat().st_mode & stat.S_IRUSR:
            raise PermissionError(errno.EACCES, "Permission denied")
        return opened(path, *words, **named)

    monkeypatch.setattr(confined_disk, "open", refuse)
    assert has_content(path, entry_of(b"abc"))
    assert stat.S_IMODE(path.stat().st_mode) == 0


LONG = ["n" * 300, "é" * 200, f"{'n' * 200}.jpeg"]
ODD = ["10:30.txt", "what?", "a*b", "tab\t", "dot.", "space ", "gr\udcf6\udcdfe", *LONG]


@pytest.mark.parametrize("name", [*ODD, "README", ".hidden", ".a:b", "a.tar.gz", f"a.{'x' * 90}"])
def test_a_replacement_name_is_valid_and_unused(name):
    other = substitute_name(name)
    assert name != other == substitute_name(name) != substitute_name(f"{name}x")
    assert len(other.encode()) <= 143
    assert not set(other) & set('"*:<>?\\|\t')
    assert not other.endswith((".", " "))
    if name.endswith((".txt", ".jpeg")):
        assert Path(other).suffix == Path(name).suffix


@pytest.mark.parametrize("name", ODD)
def test_a_name_is_changed_only_if_necessary(tmp_path, name):
    names = SupportedNames()
    if len(os.fsencode(name)) < 256:
        assert names.of(tmp_path / name) == tmp_path / name
    assert os.listdir(tmp_path) == []  # noqa: PTH208
    opened = os.open
    code = errno.ENOSPC

    def refuse(path: Path, flags: int, mode: int, dir_fd: None) -> int:
        if Path(path).name == name:
            raise OSError(code, os.strerror(code))
        return opened(path, flags, mode)

    with patch.object(os, "open", refuse):  # pytest needs the real one to delete tmp_path
        assert SupportedNames().of(tmp_path / name) == tmp_path / name, "a full disk does not make it invalid"
        code = errno.EINVAL
        assert names.of(tmp_path / name) == tmp_path / substitute_name(name)
    assert os.listdir(tmp_path) == []  # noqa: PTH208
