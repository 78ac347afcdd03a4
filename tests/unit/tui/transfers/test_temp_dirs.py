"""Private temporary directories, and cleaning up those that killed processes leave behind."""

import subprocess
import sys
import tempfile

import pytest

from dfs_tui.transfers.temp_dirs import PrivateTempDir

CODE = """
import os
from dfs_tui.transfers.temp_dirs import PrivateTempDir, mtime_ns, mark_opened
kept = PrivateTempDir()
for name in ("changed", "exported", "as it was"):
    file = kept.path / name.replace(" ", "-") / "letter.odt"
    file.parent.mkdir()
    file.write_text("dear")
    mark_opened(file, mtime_ns(file) - (name == "changed"))
    if name == "exported": file.with_suffix(".pdf").touch()
if "crash" in os.environ: os._exit(9)
"""


@pytest.mark.parametrize("crash", [True, False])
def test_only_opened_files_with_changes_that_are_not_stored_outlive_their_process(crash, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    env = {"TMPDIR": str(tmp_path)} | ({"crash": "1"} if crash else {})
    subprocess.run([sys.executable, "-c", CODE], env=env, check=False)
    with PrivateTempDir() as folder, PrivateTempDir():  # a second one leaves that of a living process alone
        assert folder.is_dir()
        left = {file.parent.name for file in tmp_path.rglob("letter.odt") if file.read_text()}
        assert left == {"changed", "exported"}
    assert len(list(tmp_path.iterdir())) == 1


def test_other_folders_are_left_alone(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    other = tmp_path / "dfs-tui-notes-1"
    other.mkdir()
    with PrivateTempDir():
        assert other.is_dir()


def test_the_folder_of_a_process_in_a_container_is_left_alone(tmp_path, monkeypatch):
    """Its number means another process here, or none."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with PrivateTempDir() as folder:
        seen = folder.rename(tmp_path / f"dfs-tui-{2**31 - 1}-x")
        with PrivateTempDir():
            assert seen.is_dir()
    with PrivateTempDir():
        assert seen.is_dir() is False
