"""The control socket is in the data directory or at a path recorded there, and never accessible to other users."""

import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from dfs_core.errors import StoreError
from dfs_core.limits import CONTROL_PATH_BYTES_MAX
from dfs_core.transport.control_socket import control_socket_path, find_control_socket


@pytest.fixture
def short():
    """A folder with a path that leaves room for a socket's, wherever the tests' own folders are."""
    with TemporaryDirectory(dir="/tmp", prefix="d") as folder:
        yield Path(folder)


@pytest.fixture
def state(short: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where this user's programs keep what lasts."""
    monkeypatch.setenv("XDG_STATE_HOME", str(short))
    return short


@pytest.fixture
def deep(tmp_path: Path) -> Path:
    """A data folder whose path is too long for a socket."""
    folder = tmp_path / ("d" * CONTROL_PATH_BYTES_MAX)
    folder.mkdir()
    return folder


def test_a_short_data_directory_holds_the_socket_even_if_the_directory_is_missing(short):
    assert control_socket_path(short) == short / "control.sock" == find_control_socket(short)
    assert list(short.iterdir()) == []
    assert find_control_socket(short / "away") == short / "away" / "control.sock"


def test_the_length_of_a_socket_path_counts_in_bytes(short, state):
    room = CONTROL_PATH_BYTES_MAX - len(os.fsencode(short)) - len("//control.sock")
    fits, exceeds = short / ("x" * room), short / ("é" * (room // 2 + 1))
    for folder in (fits, exceeds):
        folder.mkdir()
    assert control_socket_path(fits).parent == fits
    assert control_socket_path(exceeds).parent != exceeds


def test_for_a_long_path_the_socket_is_in_a_directory_of_the_user(deep, state):
    path = control_socket_path(deep)
    assert path.parent == state / "dfs"
    assert path.parent.stat().st_mode & 0o777 == 0o700
    assert find_control_socket(deep) == path == control_socket_path(deep)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
    other = deep.with_name("e" * CONTROL_PATH_BYTES_MAX)
    other.mkdir()
    assert control_socket_path(other) != path


def test_a_restart_on_a_full_disk_needs_no_new_pointer_file(deep, state):
    path = control_socket_path(deep)
    (pointer,) = deep.iterdir()
    written = pointer.stat().st_ino
    assert control_socket_path(deep) == path
    assert pointer.stat().st_ino == written


def test_the_same_directory_by_a_relative_path_has_the_same_socket(deep, state, monkeypatch):
    path = control_socket_path(deep)
    monkeypatch.chdir(deep.parent)
    assert control_socket_path(Path(deep.name)) == path
    assert find_control_socket(Path(deep.name)) == path


def test_a_data_directory_moved_to_a_short_path_contains_its_socket_again(short, deep, state):
    control_socket_path(deep)
    moved = Path(shutil.move(deep, short / "moved"))  # perhaps to another disk
    assert control_socket_path(moved) == moved / "control.sock" == find_control_socket(moved)
    assert list(moved.iterdir()) == []


def test_the_socket_is_not_in_a_directory_that_is_deleted_at_logout(short, deep, monkeypatch):
    monkeypatch.delenv("XDG_STATE_HOME", raising=False)
    monkeypatch.setenv("HOME", str(short / "ann"))
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(short / "run"))
    monkeypatch.setenv("TMPDIR", str(short / "tmp"))
    assert control_socket_path(deep).parent == short / "ann/.local/state/dfs"


@pytest.mark.parametrize("kind", ["open to others", "a link", "a file"])
def test_a_directory_that_others_can_access_is_not_used(deep, state, monkeypatch, kind):
    if kind == "open to others":
        (state / "dfs").mkdir()
        (state / "dfs").chmod(0o755)
    elif kind == "a link":
        (state / "trap").mkdir(mode=0o700)
        (state / "dfs").symlink_to(state / "trap")
    else:
        (state / "dfs").touch()
    monkeypatch.setenv("HOME", str(state / "ann"))
    assert control_socket_path(deep).parent == state / "ann/.local/state/dfs"


def test_without_a_private_directory_the_error_gives_advice(deep, state, monkeypatch):
    monkeypatch.setenv("HOME", str(state))
    monkeypatch.setattr(os, "geteuid", lambda: 10**CONTROL_PATH_BYTES_MAX)  # with it, no path in /tmp is short enough
    with pytest.raises(StoreError, match=r"not a private directory of yours.*XDG_STATE_HOME"):
        control_socket_path(deep)


@pytest.mark.parametrize("content", [b"", b"relative", b"/a\0b", b"/" + b"x" * 4096])
def test_a_pointer_file_without_a_socket_is_an_error(tmp_path, content):
    (tmp_path / "control.path").write_bytes(content)
    with pytest.raises(StoreError, match="restart the node"):
        find_control_socket(tmp_path)


def test_finding_the_socket_imports_few_modules():
    program = "import sys, dfs_core.transport.control_socket; print(*sys.modules)"
    ran = subprocess.run([sys.executable, "-I", "-c", program], check=True, capture_output=True, text=True, timeout=60)
    loaded = set(ran.stdout.split())
    assert not loaded & {"asyncio", "ssl", "socket", "sqlite3", "cryptography", "dfs_core.store"}
