"""Without a passwd entry or HOME, as in a container, the dashboard works but needs full paths."""

import pwd
from pathlib import Path
from unittest import mock

import pytest

from dfs_core.client import ConfigError, IfExists
from dfs_tui.__main__ import clusters_of, options_of
from dfs_tui.app import preference_files
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.source import SourceError
from dfs_tui.transfers.actions import default_download_dir


@pytest.fixture(autouse=True)
def _no_home(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HOME", "DFS_HOME", "DFS_TUI_STATE", "XDG_STATE_HOME", "XDG_DATA_HOME", "DFS_DATA_DIR"):
        monkeypatch.delenv(name, raising=False)
    for name in ("getpwuid", "getpwnam"):
        monkeypatch.setattr(pwd, name, mock.Mock(side_effect=KeyError))


async def test_without_a_home_directory_the_current_directory_is_offered(drive):
    drive.app.preferences.load()
    assert drive.app.preferences.file is None
    await drive.press("4", "r")
    assert str(Path.cwd())[:20] in drive.text


async def test_without_a_home_directory_a_tilde_is_refused(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert default_download_dir() == f"{tmp_path}/"
    assert preference_files.state_path() is None
    with pytest.raises(SourceError, match="give the full path"):
        await local_fs.prepare_target("~/x/", "a", IfExists.NUMBER)
    with pytest.raises(ConfigError, match="set DFS_HOME"):
        clusters_of(options_of([]))
    assert not list(tmp_path.iterdir())
