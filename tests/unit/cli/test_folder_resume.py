"""`folder resume` says what the answer to a folder's question does."""

import pytest

from dfs_core.client.sync_service.config import SyncedFolder, default_config_dir, edit_folders
from dfs_core.client.sync_service.state import FolderState, Question, write_state
from dfs_core.local import folder_service


@pytest.mark.parametrize(
    ("went_back", "answer", "effect"),
    [
        (False, "--accept", "the missing files are being deleted everywhere"),
        (False, "--undo", "the missing files are being copied back"),
        (True, "--delete", "all machines get the changed files"),
        (True, "--bring-back", "it gets the cluster's versions back"),
    ],
)
def test_the_reply_fits_the_question(run, monkeypatch, tmp_path, went_back, answer, effect):
    monkeypatch.setattr(folder_service, "ensure_running", lambda: "")  # it would change the services of the tester
    with edit_folders() as folders:
        folders.append(SyncedFolder("1", str(tmp_path), "letters"))
    question = Question(str(tmp_path), "reason", "effect", 3, went_back=went_back)
    write_state(FolderState("1", "waits", questions=(question,)), default_config_dir())
    assert effect in run("folder", "resume", "letters", answer).out
