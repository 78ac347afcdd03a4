"""What --quiet hides on a terminal. `transcripts/quiet.txt` has everything else."""

import pytest

from dfs_core.cli import progress


@pytest.mark.real_time
async def test_quiet_hides_the_progress_bar(at, tmp_path, monkeypatch):
    monkeypatch.setattr(progress, "APPEARS_AFTER_S", 0.0)
    monkeypatch.setenv("TERM", "xterm-256color")
    (tmp_path / "a").write_text("a")
    assert "storing" in (await at("put", str(tmp_path / "a"), watched=True)).err
    assert await at("put", "-q", str(tmp_path / "a"), watched=True) == (0, "", "")
