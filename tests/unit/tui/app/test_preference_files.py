"""Locating, reading and writing the state file."""

from pathlib import Path
from unittest import mock

import pytest

from dfs_core.disk.whole_files import TYPED_BYTES_MAX
from dfs_tui.app import preference_files


def test_the_path_of_the_state_file_follows_the_environment(monkeypatch):
    monkeypatch.setenv("DFS_TUI_STATE", "/somewhere/file.json")
    assert preference_files.state_path() == Path("/somewhere/file.json")
    monkeypatch.delenv("DFS_TUI_STATE")
    monkeypatch.setenv("DFS_HOME", "/home/of/dfs")
    assert preference_files.state_path() == Path("/home/of/dfs/dashboard.json")
    monkeypatch.delenv("DFS_HOME")
    assert preference_files.state_path().name == "dashboard.json"


def test_a_missing_state_file_is_none_and_a_written_one_round_trips(tmp_path):
    path = tmp_path / "new" / "dashboard.json"
    assert preference_files.read(path) is None
    preference_files.write(path, "größe")
    preference_files.write(path, "größer")
    assert preference_files.read(path) == "größer"
    path.write_text("größer", encoding="utf-8-sig")
    assert preference_files.read(path) == "größer", "as Notepad writes it"
    assert [entry.name for entry in path.parent.iterdir()] == ["dashboard.json"]


def test_an_oversized_state_file_is_ignored(tmp_path):
    path = tmp_path / "f"
    path.write_bytes(b"x" * (TYPED_BYTES_MAX + 1))
    with pytest.raises(OSError, match="too large"):
        preference_files.read(path)


def test_a_failed_write_keeps_the_old_state_file(tmp_path, monkeypatch):
    path = tmp_path / "f"
    preference_files.write(path, "before")

    monkeypatch.setattr(Path, "replace", mock.Mock(side_effect=OSError("no space")))
    with pytest.raises(OSError, match="no space"):
        preference_files.write(path, "after")
    assert path.read_text() == "before"
    assert [entry.name for entry in tmp_path.iterdir()] == ["f"]
