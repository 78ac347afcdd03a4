"""Fixtures that keep a source's state about local files in the test's temporary directory."""

import pytest


@pytest.fixture(autouse=True)
def _own_record(tmp_path, monkeypatch):
    monkeypatch.setenv("DFS_HOME", str(tmp_path / ".dfs"))
