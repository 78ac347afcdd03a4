"""A replaced file is whole, and as durable as its writer has chosen."""

import os
import shutil
import stat
from pathlib import Path
from subprocess import CompletedProcess

import pytest

from dfs_core.disk.file_replacement import Flush, replace_file, replace_private_file, replacing
from dfs_core.local import keepalived
from dfs_core.machine.node_record import RecordedNode, write_record

DURABLE = ["flush content", "rename", "flush directory"]


@pytest.fixture
def steps(monkeypatch) -> list[str]:
    """The flushes and renames, in their order."""
    steps, rename = [], Path.replace

    def recorded_fsync(file: int) -> None:
        status = os.fstat(file)
        if stat.S_ISDIR(status.st_mode):
            steps.append("flush directory")
        else:
            steps.append("flush content" if status.st_size else "flush an empty file")

    def recorded_rename(source: Path, target: Path) -> Path:
        steps.append("rename")
        return rename(source, target)

    monkeypatch.setattr(os, "fsync", recorded_fsync)
    monkeypatch.setattr(Path, "replace", recorded_rename)
    return steps


@pytest.mark.parametrize("replace", [replace_file, replace_private_file])
@pytest.mark.parametrize(
    ("flush", "expected"),
    [(Flush.NOTHING, ["rename"]), (Flush.CONTENT, ["flush content", "rename"]), (Flush.CONTENT_AND_NAME, DURABLE)],
)
def test_a_replacement_flushes_what_its_caller_has_chosen(tmp_path, steps, replace, flush, expected):
    path = tmp_path / "file"
    path.write_bytes(b"old and longer")
    replace(path, b"new", flush)
    assert steps == expected
    assert path.read_bytes() == b"new"
    assert list(tmp_path.iterdir()) == [path]


def test_a_private_file_is_unreadable_for_others_whatever_the_old_one_allowed(tmp_path):
    first, second = tmp_path / "first", tmp_path / "second"
    for path in (first, second):
        path.touch()
        path.chmod(0o644)
    replace_file(first, b"secret", Flush.NOTHING, mode=0o600)
    replace_private_file(second, b"secret", Flush.NOTHING)
    assert [stat.S_IMODE(path.stat().st_mode) for path in (first, second)] == [0o600, 0o600]


@pytest.mark.parametrize("clean_up", [False, True])
def test_a_failed_write_leaves_the_old_file(tmp_path, clean_up):
    path, temporary = tmp_path / "file", tmp_path / "draft"
    path.write_bytes(b"old")
    with pytest.raises(OSError, match="no space"), replacing(path, temporary, Flush.CONTENT, clean_up=clean_up):
        temporary.write_bytes(b"ha")
        raise OSError("no space")
    assert path.read_bytes() == b"old"
    assert temporary.exists() != clean_up


def test_the_record_of_the_machines_node_survives_a_power_cut(tmp_path, steps):
    write_record(tmp_path / "node.json", RecordedNode(str(tmp_path)))
    assert steps == DURABLE


def test_the_files_for_keepalived_survive_a_power_cut(tmp_path, steps, monkeypatch):
    monkeypatch.setenv("DFS_SYSTEM_ROOT", str(tmp_path))
    monkeypatch.setattr(shutil, "which", lambda name, path: f"/usr/bin/{name}")
    monkeypatch.setattr(keepalived, "run_program", lambda command: CompletedProcess(command, 0))
    keepalived.install(keepalived.AddressPlan("5e" * 16, "192.0.2.100", "eth0"))
    assert steps == DURABLE + DURABLE  # the configuration and the unit
