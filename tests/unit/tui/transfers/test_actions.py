"""Transfers are paused, repeated, opened and, in a browser, downloaded."""

from pathlib import Path
from unittest import mock

import pytest
from textual.events import DeliveryComplete, DeliveryFailed

from dfs_core.client.progress.job_progress import Job
from dfs_tui.app.dashboard import DfsApp
from dfs_tui.cluster.events import JobReported
from dfs_tui.cluster.source import SourceError
from dfs_tui.transfers import open_with
from tests.unit.tui.app_driver import Drive
from tests.unit.tui.generated.source import GeneratedClient


async def begin(drive: Drive, folder: Path) -> None:
    with (folder / "big.raw").open("wb") as file:
        file.truncate(160 << 20)
    await drive.paste(str(folder / "big.raw"))
    await drive.sees("size    1 file")
    await drive.press("enter", "5")
    await drive.sees("%")


async def test_an_upload_shows_durable_bytes_and_details_and_continues_after_a_pause(tmp_path, drive):
    await begin(drive, tmp_path)
    await drive.until(lambda: "▰▬" in drive.text and "▬▭" in drive.text)
    await drive.press("enter")
    await drive.sees("on enough nodes")
    assert "with all copies" in drive.text
    await drive.press("escape", "P")
    await drive.sees("○ paused")
    assert "1 paused" in drive.text
    assert not drive.cluster.transfers, "nothing is sent any more"
    assert "P Resume" in drive.text.splitlines()[-1]
    await drive.press("a")
    assert "Resume" in drive.text and "Pause" not in drive.text
    assert "retry transfers" not in drive.text and "clear the list" not in drive.text
    await drive.press("escape", "q")
    await drive.sees("1 transfer is paused")
    assert "x Quit now" in drive.text
    await drive.press("escape")
    await drive.press("P")
    await drive.until(lambda: "✓ stored" in drive.text, seconds=0.5)
    assert "big.raw" in drive.cluster.keys


async def test_a_failed_transfer_keeps_its_reason_and_can_be_retried_once(tmp_path, drive):
    await begin(drive, tmp_path)
    (transfer,) = drive.cluster.transfers.values()
    transfer.fails = "1 of 2 required copies could be made: n4: no room. Uploaded data is kept"
    await drive.until(lambda: "✖ failed after" in drive.text)
    await drive.press("enter")
    await drive.sees("Uploaded data is kept")
    assert "big.raw" not in drive.cluster.keys
    await drive.press("escape", "R")
    await drive.until(lambda: "✓ stored" in drive.text, seconds=0.5)
    await drive.press("R")
    assert "failed or cancelled transfers can be retried" in drive.message


async def test_a_transfer_that_is_under_way_is_selected_and_can_be_cancelled_and_retried(tmp_path, drive):
    (tmp_path / "x").write_bytes(b"x")
    await drive.paste(str(tmp_path / "x"))
    await drive.sees("size    1 file")
    await drive.press("enter", "5")
    await drive.sees("✓ stored")
    await drive.press("4")
    await begin(drive, tmp_path)
    await drive.press("x")
    await drive.sees("○ cancelled")
    await drive.pass_time(5.0)
    assert "big.raw" not in drive.cluster.keys
    await drive.press("x")
    assert "No running transfer" in drive.message
    await drive.act("Clear")
    assert "forgets 1 unfinished transfer" in drive.text
    await drive.press("enter", "escape", "R")
    await drive.until(lambda: drive.text.count("✓ stored") == 2, seconds=0.5)
    assert "big.raw" in drive.cluster.keys
    await drive.act("Clear")
    assert "✓ stored" not in drive.text


async def queue(drive: Drive, folder: Path, names: str) -> None:
    """A folder of five large files, of which one has to wait, and behind it single ones."""
    for path in (*(folder / "many" / str(number) for number in range(5)), *(folder / name for name in names)):
        path.parent.mkdir(exist_ok=True)
        with path.open("wb") as file:
            file.truncate(400 << 20)
    for name in ("many", *names):
        await drive.paste(str(folder / name))
        await drive.sees("size    5 files" if name == "many" else "size    1 file")
        await drive.press("enter", "5")
        await drive.look()


async def test_marked_transfers_are_cancelled_together(tmp_path, drive):
    await queue(drive, tmp_path, "xyz")
    await drive.press("g", "j", "space", "space")
    assert "2 marked" in drive.text
    await drive.press("x")
    await drive.until(lambda: drive.text.count("○ cancelled") == 2)
    assert "marked" not in drive.text
    await drive.until(lambda: "z" in drive.cluster.keys, seconds=0.5)
    assert not {"x", "y"} & set(drive.cluster.keys)


@pytest.fixture
def downloads(monkeypatch: pytest.MonkeyPatch) -> dict[str, Path]:
    """What was handed to the browser."""
    files: dict[str, Path] = {}

    def deliver(_: DfsApp, file: Path, *, save_filename: str, mime_type: str) -> str:
        assert file.name == save_filename
        files["delivery"] = file
        return "delivery"

    monkeypatch.setattr(DfsApp, "is_web", property(lambda self: True))
    monkeypatch.setattr(DfsApp, "deliver_binary", deliver)
    return files


async def retrieve(drive: Drive, downloads: dict[str, Path]) -> tuple[str, Path]:
    await drive.press("4", "r")
    await drive.until(lambda: bool(downloads))
    return downloads.popitem()


async def test_in_a_browser_r_downloads_the_file_without_a_dialog_and_leaves_none(downloads, monkeypatch, drive):
    key, file = await retrieve(drive, downloads)
    assert "stands for the demo's" in file.read_text()
    assert len(drive.app.screen_stack) == 1
    drive.app.post_message(DeliveryComplete(key))
    await drive.until(lambda: not file.parent.exists())
    key, file = await retrieve(drive, downloads)
    drive.app.post_message(DeliveryFailed(key, OSError()))
    await drive.sees("did not accept the download")
    await drive.until(lambda: not file.parent.exists())
    refused = mock.AsyncMock(side_effect=SourceError("chunk 112 is held by no node"))
    monkeypatch.setattr(GeneratedClient, "retrieve_path", refused)
    await drive.press("4", "r")
    await drive.sees("was not retrieved")
    await drive.until(lambda: not list(file.parent.parent.iterdir()))
    assert not downloads


@pytest.fixture
def opened(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The paths that were handed to the opener."""
    paths: list[str] = []

    async def open_file(path: str) -> None:
        if not Path(path).exists():
            raise SourceError("the file no longer exists")
        paths.append(path)

    monkeypatch.setattr(open_with, "open_file", open_file)
    return paths


async def test_enter_opens_a_retrieved_file_but_a_program_only_after_a_question(tmp_path, opened, drive):
    await drive.press("4", "r")
    await drive.enter(f"{tmp_path}/", instead=True)
    path = tmp_path / drive.app.pane.main_table().cursor_id.rpartition("/")[2]
    await drive.sees("✓ Retrieved")
    await drive.press("y")
    await drive.choose("Path")
    await drive.look()
    assert drive.app.clipboard == str(path)
    await drive.press("5")
    assert "enter Open" in drive.text
    await drive.press("enter")
    await drive.sees("✓ Opened")
    assert opened == [str(path)]
    await drive.press("1")
    await drive.command("open")
    await drive.until(lambda: len(opened) == 2)
    path.chmod(0o755)
    await drive.press("5", "enter")
    await drive.sees("Open this program?")
    await drive.press("escape")
    assert len(opened) == 2
    await drive.press("enter")
    await drive.sees("Open this program?")
    await drive.press("y")
    await drive.until(lambda: len(opened) == 3)
    path.unlink()
    await drive.press("enter")
    await drive.sees("Not opened: the file no longer exists")
    await drive.press("at")
    await drive.sees(f"{open_with.program()} ")


async def test_only_files_on_this_machine_are_opened_and_none_in_a_browser(tmp_path, opened, drive):
    await drive.press("5")
    drive.app.perform("open")
    await drive.sees("Only files that were retrieved completely can be opened")
    await drive.press("1")
    drive.app.transfers.open_retrieved()
    assert "Only files that were retrieved completely can be opened" in drive.message
    with mock.patch.object(DfsApp, "is_web", True):
        await drive.press("5")
        assert "enter Open" not in drive.text
        drive.app.transfers.open_retrieved()
        await drive.sees("from the browser's downloads")
    assert not opened


async def test_the_job_of_a_command_is_continued_by_repeating_the_command(drive):
    drive.app.bridge.receive(JobReported("n1", Job("1", "store", "photos/", is_command=True, state="stopped")))
    await drive.press("5")
    await drive.sees("photos/")
    await drive.press("R")
    assert "repeat the command" in drive.message


async def test_the_command_transfers_filters_by_state(drive):
    for state in ("active", "done", "stopped"):
        drive.app.bridge.receive(JobReported("n1", Job(state, "store", "failed.txt", state=state)))
    await drive.command("transfers failed /txt")
    table = drive.app.pane.main_table()
    await drive.until(lambda: table.ids == ["job/stopped"])
    await drive.command("transfers sunk")
    await drive.sees("no state 'sunk'")
