"""A client cannot compare its clock, so it ends by a date only what it can do without."""

import time

import pytest

from dfs_core.client.transfers.upload_journal import UploadJournal
from dfs_core.client.units.sqlite.snapshot import private_path
from dfs_core.local.queued_jobs import Job, load_jobs, now_ms, save_job


@pytest.mark.parametrize("years", [1, -1])
def test_a_wrong_clock_deletes_only_leftovers(tmp_path, monkeypatch, years):
    monkeypatch.setenv("DFS_HOME", str(tmp_path))
    for state in ("waits", "failed", "stored"):
        save_job(Job(state, ["put"], "/", now_ms(), state, now_ms()))
    UploadJournal(b"cluster", "key")
    with private_path() as copy:
        leftovers = [copy.parent.with_name("killed"), next(tmp_path.rglob("uploads")) / "interrupted"]
    leftovers[0].mkdir()
    leftovers[1].touch()
    wall = time.time()
    monkeypatch.setattr(time, "time", lambda: wall + years * 365 * 86_400)

    UploadJournal(b"cluster", "key")
    with private_path():
        assert [path.exists() for path in leftovers] == [years < 0] * 2
    assert {job.id for job in load_jobs()} == {"waits", "failed", *["stored"] * (years < 0)}
