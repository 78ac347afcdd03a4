"""`put -r` and `get -r` record their files in batches. A batch must not cost more because others came before it."""

import sqlite3
from contextlib import closing

from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry


def test_finding_out_whether_a_folder_is_recorded_does_not_read_its_entries(tmp_path, monkeypatch):
    connect, steps = sqlite3.connect, []

    def connect_and_count(*arguments, **named):
        connection = connect(*arguments, **named)
        connection.set_progress_handler(lambda: steps.append(1), 1)
        return connection

    def steps_beside(files):
        keys = [f"home/{number}" for number in range(files)]
        with closing(SyncBase("cluster", tmp_path, "home", path=tmp_path / f"{files}.sqlite")) as base:
            base.add({key: SyncBaseEntry.of(key, 1, tmp_path.stat()) for key in keys})
            steps.clear()
            assert base.has("home", or_below=True)
            assert not base.has("hom", or_below=True)
            return len(steps)

    monkeypatch.setattr(sqlite3, "connect", connect_and_count)
    assert 0 < steps_beside(100) == steps_beside(1000)
