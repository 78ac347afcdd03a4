"""`folder resume` says what the answer to a folder's question does."""

import pytest

from dfs_core.local import folder_service
from dfs_core.sync.service.config import SyncedFolder, default_config_dir, edit_folders
from dfs_core.sync.service.state import FolderState, Question, write_state


@pytest.mark.parametrize(
    ("kind", "answer", "effect"),
    [
        ({}, "--accept", "the missing files are being deleted everywhere"),
        ({}, "--undo", "the missing files are being copied back"),
        ({"deletes": False}, "--accept", "the disk is synced as it is now"),
        ({"went_back": True}, "--delete", "all machines get the changed files"),
        ({"went_back": True}, "--bring-back", "it gets the cluster's versions back"),
        ({"returned": True}, "--accept", "the files are being uploaded again"),
        ({"returned": True}, "--undo", "the files are being deleted here"),
        ({"returned": True}, "--delete", "or --undo to delete them here"),
        ({"merges": True}, "--accept", "it is being merged with the stored files"),
        ({"merges": True}, "--undo", "or 'dfs-core folder remove' to keep it apart"),
        ({"renamed_to": "post"}, "--undo", "it stays with the old name"),
        ({"renamed_to": "post"}, "--delete", "the files are being deleted here"),
    ],
)
def test_the_reply_fits_the_question(run, monkeypatch, tmp_path, kind, answer, effect):
    monkeypatch.setattr(folder_service, "ensure_running", lambda: "")  # it would change the services of the tester
    with edit_folders() as folders:
        folders.append(SyncedFolder("1", str(tmp_path), "letters"))
    question = Question(str(tmp_path), "reason", "effect", 3, **kind)
    write_state(FolderState("1", "waits", questions=(question,)), default_config_dir())
    result = run("folder", "resume", "letters", answer)
    assert effect in result.out + result.err


@pytest.mark.parametrize(
    ("wish", "answer", "refusal"),
    [("", "--accept", "is missing; if it was moved"), ("effect", "--undo", "is download-only; restore the files")],
)
def test_an_answer_that_cannot_work_is_refused(run, tmp_path, wish, answer, refusal):
    with edit_folders() as folders:
        folders.append(SyncedFolder("1", str(tmp_path), "letters", direction="down"))
    write_state(FolderState("1", "waits", questions=(Question(str(tmp_path), "reason", wish),)), default_config_dir())
    result = run("folder", "resume", "letters", answer)
    assert result.code == 2 and refusal in result.err
