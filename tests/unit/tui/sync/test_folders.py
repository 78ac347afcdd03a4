"""The Sync view: synced folders, confirmation of mass deletions, and the two versions of a conflict."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from dfs_core.client import Client, DfsError
from dfs_core.local import folder_service
from dfs_core.problems.cluster_kinds import FOLDER_WAITING
from dfs_core.sync.disk_reserve import room_for
from dfs_core.sync.service import state as state_module
from dfs_core.sync.service.config import (
    NodeTarget,
    SyncedFolder,
    default_config_dir,
    edit_folders,
    load_folders,
    now_ms,
)
from dfs_core.sync.service.reporter import host_name
from dfs_core.sync.service.state import FolderState, PendingFile, Question, write_state
from dfs_tui.cluster.connect import DEMO
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.source import SourceError, SystemClock
from dfs_tui.sync import tasks
from dfs_tui.sync.actions import SHOWN_S
from dfs_tui.sync.advice import with_keys
from dfs_tui.sync.questions import prompt_for
from dfs_tui.sync.render import stopped_text
from dfs_tui.sync.state import FolderChoices, FolderWithState
from dfs_tui.sync.tasks import node_target
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.real_node import dashboard_of, dialog_text

CLAUSES = "".join(f"clause {number}\n" for number in range(200))
CONTRACT = f"{CLAUSES}{'whereas ' * 30}the fee is 4000\n{CLAUSES}"
ASKED = Question("/srv/letters", "is empty, as if a disk were not mounted", "remove 3 files from letters/", 3)


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A machine with a runner, which does nothing."""
    monkeypatch.setenv("DFS_HOME", str(tmp_path / "dfs"))
    monkeypatch.setattr(state_module, "daemon_pid", lambda _: 1)
    monkeypatch.setattr(folder_service, "ensure_running", lambda: "")
    return tmp_path


def keep(path: Path | str, direction: str = "both", **state: object) -> SyncedFolder:
    made = SyncedFolder(Path(path).name, str(path), Path(path).name, direction=direction)
    with edit_folders() as folders:
        folders.append(made)
    write_state(FolderState(made.id, **state), default_config_dir())
    return made


async def test_a_folder_that_needs_confirmation_is_reported_and_can_be_confirmed(drive):
    keep("/srv/letters", state="waits", questions=(ASKED,))
    await drive.until(lambda: "needs your confirmation to sync: press 3" in drive.message)
    await drive.press("3")
    await drive.until(lambda: "/srv/letters: is empty" in drive.text)
    await drive.press("enter")
    await drive.press("enter")
    assert "remove 3 files" in drive.text, "enter is no answer to this question"
    await drive.press("y")
    await drive.until(lambda: load_folders()[0].wish.act == "keep")
    await drive.press("P")
    await drive.until(lambda: load_folders()[0].paused)
    await drive.until(lambda: "paused" in drive.text)


@pytest.mark.parametrize(
    ("kind", "answer"), [("went_back", "Undo the change"), ("returned", "Delete here"), ("merges", "Merge")]
)
async def test_the_question_about_a_restored_folder_offers_no_deletion_everywhere(drive, kind, answer):
    question = Question("/srv/letters", "3 files went back", "store the older versions", 3, **{kind: True})
    keep("/srv/letters", state="waits", questions=(question,))
    await drive.press("3")
    await drive.until(lambda: "3 files went back" in drive.text)
    await drive.press("enter")
    assert answer in drive.text and "Delete everywhere" not in drive.text
    await drive.press("y")
    await drive.until(lambda: load_folders()[0].wish.act == "remove")


async def test_a_folder_offers_to_sync_the_files_that_a_kept_copy_excludes(drive, home):
    (home / "letters").mkdir()
    (copy := home / "letters/.dfsignore.kept-1a2b3c4d").write_text("/private")
    keep(home / "letters", state="same", notes=("files stay here",), kept_copies={str(copy): "files stay here"})
    await drive.press("3")
    await drive.until(lambda: "files stay here; enter offers that" in drive.text)
    await drive.press("enter", "enter", "enter")
    assert "Sync the excluded files?" in drive.text and copy.exists(), "enter is no answer to this question"
    await drive.press("y")
    await drive.until(lambda: not copy.exists())


async def test_what_is_pending_and_each_conflict_are_shown_with_both_versions_side_by_side(home):
    copy = home / "letters/tea.conflict-20261224-180000-laptop.txt"
    copy.parent.mkdir()
    copy.write_text("tea\nmilk\nsugar\n")
    (home / "letters/tea.txt").write_text("tea\nlemon\n")
    waiting = (PendingFile("store", "large", 5 << 20, now_ms() - 5 * 3_600_000),)
    made = keep(home / "letters", state="same", pending=waiting)
    async with dashboard() as drive:
        await drive.press("3")
        await drive.until(lambda: "large" in drive.text)
        write_state(FolderState(made.id, "same", conflicts=(str(copy),), pending=waiting), default_config_dir())
        await drive.until(lambda: "1 conflict" in drive.text)
        assert "large (5.00 MiB); the stored copy is 5 h old" in drive.text
        await drive.press("enter", "enter")
        await drive.until(lambda: "Keep right" in drive.text)
        assert any("lemon" in line and "milk" in line for line in drive.text.splitlines())
        await drive.press("left", "y")
        await drive.until(lambda: not copy.exists())
    assert (home / "letters/tea.txt").read_text() == "tea\nmilk\nsugar\n"


@pytest.mark.parametrize(
    ("mine", "shown"),
    [
        (CONTRACT.replace("4000", "3000"), ("differ in 1 place", "from line 198", "fee is 3000", "fee is 4000")),
        (CONTRACT.replace("\n", "\r\n"), ("only the line endings differ",)),
        (CONTRACT, ("The contents are identical",)),
        ("\0", ("not text",)),
    ],
    ids=["one word", "line endings", "nothing", "binary"],
)
@pytest.mark.slow
async def test_the_conflict_dialog_opens_with_the_difference_in_view(home, mine, shown):
    copy = home / "letters/contract.conflict-20261224-180000-laptop.txt"
    copy.parent.mkdir()
    copy.write_text(mine)
    (home / "letters/contract.txt").write_text(CONTRACT)
    keep(home / "letters", state="same", conflicts=(str(copy),))
    async with dashboard(size=(80, 24)) as drive:
        await drive.sees("3 Sync ▲1")
        await drive.press("3", "enter", "enter")
        await drive.sees("Keep both")
        assert [text for text in shown if text not in drive.text] == []


def test_a_new_folder_uses_the_cluster_on_screen(home, monkeypatch):
    monkeypatch.delenv("DFS_DATA_DIR", raising=False)
    assert node_target("", "") == NodeTarget(), "any node of the local cluster"
    assert node_target("nas:7400", str(home)) == NodeTarget(connect="nas:7400", operator_dir=str(home))
    assert node_target(str(home), "") == NodeTarget(data_dir=str(home))
    assert node_target(str(home / "control.sock"), "") == NodeTarget(control=str(home / "control.sock"))
    monkeypatch.setenv("DFS_DATA_DIR", str(home))
    assert node_target(str(home), "") == NodeTarget(), "this machine's own node is the usual one"


def test_a_stopped_sync_service_is_shown_with_the_shortcut_that_starts_it():
    assert stopped_text(changeable=True).endswith(": ctrl+s starts it.")
    assert "dfs-core folder resume" in stopped_text(changeable=False)


async def test_no_folder_can_be_synced_with_the_demo(drive):
    drive.app.clusters.known = {DEMO: lambda: drive.app.bridge.source}
    await drive.press("3", "A")
    assert "it is deleted when you quit" in drive.message


@pytest.mark.parametrize(
    ("question", "offered"),
    [
        (Question("/srv/letters", "is not mounted", "sync it without that disk", 1, deletes=False), ["Sync anyway"]),
        (Question("/srv/letters", "is missing"), ["Bring back", "It was moved"]),
        (Question("/srv/letters", "was renamed", "sync it", renamed_to="post"), ["Follow", "Stay", "Delete here"]),
    ],
)
def test_a_question_about_a_disk_or_a_rename_does_not_speak_of_a_deletion(question, offered):
    folder = SyncedFolder("letters", "/srv/letters", "letters")
    prompt = prompt_for(FolderWithState(folder, FolderState(folder.id, "waits", questions=(question,))))
    assert [choice.label for choice in prompt.choices] == offered
    assert "Deleted" not in "".join(prompt.paragraphs)


async def test_a_folder_that_cannot_be_synced_marks_the_tab():
    keep("/srv/letters", state="trouble", problem="the node is not running")
    async with dashboard(size=(80, 24)) as drive:
        await drive.sees("3 Sync ▲1")


async def test_a_conflict_marks_the_tab_and_a_download_only_folder_cannot_keep_the_copy(home):
    copy = home / "letters/tea.conflict-20261224-180000-laptop.txt"
    copy.parent.mkdir()
    copy.write_text("mine")
    (home / "letters/tea.txt").write_text("theirs")
    made = keep(home / "letters", direction="down", state="same", conflicts=(str(copy),))
    async with dashboard(size=(80, 24)) as drive:
        await drive.sees("3 Sync ▲1")
        await drive.press("3", "enter", "enter")
        await drive.sees("the cluster's version keeps the name")
        assert "Keep both" in drive.text and "Keep right" not in drive.text
        await drive.press("tab", "y")
        await drive.until(lambda: not copy.exists())
        write_state(FolderState(made.id, "same"), default_config_dir())
        await drive.sees("[3 Sync]  4 Files")
    assert (home / "letters/tea.txt").read_text() == "theirs"


async def test_a_large_window_shows_the_settings_of_the_selected_folder(drive):
    await drive.press("3")
    await drive.sees("How sync works")
    keep("/srv/letters", "down", state="same", files=12)
    await drive.sees("only from the cluster")
    assert "12 on both sides" in drive.text


async def test_the_folders_are_shown_even_if_reading_them_takes_longer_than_the_polling_interval(drive, monkeypatch):
    read = tasks.folders

    async def slowly():
        await drive.clock.sleep(3 * SHOWN_S)
        return await read()

    monkeypatch.setattr(tasks, "folders", slowly)
    keep("/srv/letters", state="same")
    await drive.press("3")
    await drive.sees("/srv/letters")


async def test_a_folder_gets_its_name_excludes_and_new_place_without_a_command(own_world, home):
    async with dashboard() as drive:
        drive.app.clusters.known = {str(own_world.control): lambda: drive.app.bridge.source}
        await drive.press("3", "A")
        await drive.paste(str(home / "letters"))
        (home / "letters").mkdir()
        await drive.press("down", *"post", "down", "x", "down", *"500", "enter")
        assert "write at least 10K" in drive.text
        await drive.press("K")
        assert "synced with post/ in the cluster" in drive.text
        await drive.press("enter")
        await drive.until(lambda: drive.app.synced.pane.selected)
        await drive.act("Exclude")
        await drive.enter("*.tmp")
        await drive.until(lambda: load_folders()[0].excludes == ("x", "*.tmp"))
        assert load_folders()[0].limit_rate == 500 * 1024
        with pytest.raises(SourceError, match='choose "Remove"'):
            await tasks.check_folder(FolderChoices(str(home / "letters"), "other"), lambda: load_folders()[0].reach)
        (home / "letters").rename(home / "papers")
        await drive.act("Moved")
        await drive.paste(str(home / "papers"))
        await drive.press("enter")
        await drive.until(lambda: [(one.path, one.key) for one in load_folders()] == [(str(home / "papers"), "post")])


@pytest.mark.parametrize("answer", ["merge", "another name"])
async def test_a_folder_is_merged_with_other_files_only_by_an_answer(own_world, home, answer):
    await own_world.client.store("letters/theirs", b"theirs")
    (home / "letters").mkdir()
    (home / "letters/mine").write_text("mine")
    async with dashboard() as drive:
        drive.app.clusters.known = {str(own_world.control): lambda: drive.app.bridge.source}
        await drive.press("3", "A")
        await drive.paste(str(home / "letters"))
        await drive.press("down", "down", "x", "enter")
        await drive.sees("Merge these folders?")
        await drive.press("enter")
        await drive.sees("Enter does not confirm this")
        assert load_folders() == []
        await drive.press(answer[0])
        if answer == "another name":
            await drive.sees("It will be synced with letters-")
            await drive.press("2", "enter")
        await drive.until(load_folders)
    key = "letters" if answer == "merge" else f"letters-{host_name()}2"
    assert [(one.path, one.key, one.excludes) for one in load_folders()] == [(str(home / "letters"), key, ("x",))]
    assert load_folders()[0].may_merge == (answer == "merge")


async def test_the_files_of_a_folder_that_only_downloads_are_restored_in_files(own_world):
    for key in ("letters/tea", "other/tea"):
        await own_world.client.store(key, b"tea")
        await own_world.client.remove(key)
    keep("/srv/letters", "down", state="waits", questions=(ASKED,))
    source = LiveSource(SystemClock(), "", dial=lambda: Client.connect(own_world.control))
    async with dashboard(source=source, folders=True) as drive:
        await drive.press("3")
        await drive.sees("/srv/letters: is empty")
        await drive.press("enter", "tab", "y")
        await drive.sees("other/")
        await drive.press("U")
        await drive.sees("Restored letters/tea")


async def test_a_problem_of_the_sync_service_names_the_menu_instead_of_a_command(home):
    with pytest.raises(DfsError, match="dfs-core") as refusal:
        async with room_for(home / "huge", 1 << 60):
            pass
    assert with_keys(str(refusal.value)).endswith('free. Make room, or choose "Exclude" in the menu (a)')


async def test_a_folder_is_mixed_with_files_of_the_new_cluster_only_after_a_question(own_world, home):
    with edit_folders() as folders:
        folders += [SyncedFolder(name, str(home / name), name, cluster="f" * 32) for name in ("free", "taken")]
    await own_world.client.store("taken/a", b"theirs")
    (home / "taken").mkdir()
    (home / "taken/a").write_text("mine")
    cluster = (await own_world.client.status()).cluster
    async with dashboard_of(own_world) as drive:
        drive.app.clusters.locations[""] = str(own_world.control)
        drive.app.take_along.run(drive.app.take_along.take(load_folders()), "take along")
        await drive.sees("with this cluster?")
        assert "both have files" in dialog_text(drive)
        await drive.press("enter", "escape", "3")
        assert [one.cluster for one in load_folders()] == [cluster, "f" * 32]
        await drive.sees("taken/")
        await drive.press("G")
        await drive.act("Take along")
        await drive.sees("with this cluster?")
        await drive.press("y")
        await drive.until(lambda: load_folders()[1].cluster == cluster)
    assert load_folders()[1].reach == NodeTarget(control=str(own_world.control)) and load_folders()[1].may_merge


async def test_a_waiting_folder_is_this_users_unless_another_machine_reports_it(drive):
    keep("/srv/letters", state="waits", questions=(ASKED,))
    await drive.press("3")
    await drive.sees("/srv/letters: is empty")
    assert drive.app.synced.has_stopped_folder(FOLDER_WAITING("it waits"))
    assert not drive.app.synced.has_stopped_folder(FOLDER_WAITING("it waits", nodes=["f" * 12]))


async def test_a_conflict_is_not_resolved_with_read_only(home):
    copy = home / "letters/tea.conflict-20261224-180000-laptop.txt"
    copy.parent.mkdir()
    copy.write_text("mine")
    (home / "letters/tea.txt").write_text("theirs")
    keep(home / "letters", state="same", conflicts=(str(copy),))
    async with dashboard() as drive:
        drive.app.read_only = True
        await drive.press("3")
        await drive.sees("1 conflict")
        await drive.press("enter", "enter")
        await drive.sees("Keep right")
        await drive.press("left", "y")
        await drive.sees("Cannot resolve conflicts with --read-only")
    assert copy.exists()
