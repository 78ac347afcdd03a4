"""Files are stored and retrieved from the keyboard."""

import asyncio
import shutil
import threading
from pathlib import Path

import pytest

from dfs_tui.app.saved_state_format import SavedState, state_to_json
from dfs_tui.cluster.events import SourceOpened
from dfs_tui.transfers.actions import default_download_dir
from tests.unit.tui.app_driver import dashboard, make_tree
from tests.unit.tui.worlds import hang_until


@pytest.mark.slow
async def test_a_typed_path_is_completed_confirmed_and_stored(tmp_path, drive):
    (tmp_path / "holiday.raw").write_bytes(b"x" * 60_000_000)
    await drive.press("s")
    await drive.type(f"{tmp_path}/hol")
    await drive.press("tab")
    await drive.sees("0/holiday.raw")
    await drive.press("enter")
    await drive.sees("1 file, 57.2 MiB")
    await drive.press("enter")
    await drive.pass_time(0.5)
    await drive.sees("%")
    assert "↑ holiday.raw" in drive.text
    await drive.sees("✓ stored")
    await drive.sees("Stored holiday.raw")
    await drive.press("4", "slash")
    await drive.type("holiday")
    assert "holiday.raw" in drive.text.splitlines()[4]


@pytest.mark.slow
async def test_files_with_unchanged_content_are_skipped(tmp_path, drive):
    folder = make_tree(tmp_path)
    await drive.paste(str(folder))
    await drive.sees("2 files")
    await drive.press("enter")
    await drive.sees("Stored pics/ (2 files)")
    (folder / "new.raw").write_bytes(b"new")
    await drive.paste(str(folder))
    await drive.sees("2 files exist: new versions if changed")
    await drive.press("enter")
    await drive.sees("Stored pics/ (3 files); 2 already had the same content")
    (folder / "new.raw").write_bytes(b"from another card")
    await drive.paste(str(folder))
    await drive.sees("3 files exist")
    await drive.press("enter")
    await drive.sees("Stored pics/ (3 files); 1 file replaced; 2 already had")


@pytest.mark.slow
async def test_the_next_run_suggests_the_last_target_folder(tmp_path):
    state, folder = tmp_path / "state.json", tmp_path / "mine"
    (tmp_path / "file").touch()
    async with dashboard(state=state) as drive:
        await drive.press("4", "r")
        await drive.enter(f"{tmp_path}/file/", instead=True)
        await drive.sees("was not retrieved")
        assert (drive.app.preferences.saved_state.place, drive.app.bridge.transfers) == ("", {}), "it was not used"
        await drive.press("r")
        await drive.enter(f"{folder}/back.raw", instead=True)
        await drive.until(lambda: f"{folder}/" in state.read_text())
    async with dashboard(state=state) as drive:
        await drive.until(lambda: drive.app.transfers.download_dir == f"{folder}/")
        await drive.press("r")
        await drive.sees("mine/")
    shutil.rmtree(folder)
    folder.write_text("a file now")
    async with dashboard(state=state) as drive:
        await drive.sees("is no longer a directory")
        assert drive.app.transfers.download_dir == default_download_dir()
        assert drive.app.preferences.saved_state.place == f"{folder}/", "it may be there again the next time"


async def test_a_target_on_a_disk_that_hangs_does_not_block_the_dashboard(tmp_path, monkeypatch):
    (tmp_path / "state.json").write_text(state_to_json(SavedState(place="/dead/mount/", flat=True)))
    hangs = threading.Event()
    monkeypatch.setattr(Path, "is_dir", lambda path: hang_until(hangs) if str(path) == "/dead/mount" else False)
    async with dashboard(state=tmp_path / "state.json") as drive:
        await drive.press("4", "r")
        assert "Retrieve backups/" in drive.text
        assert "/dead/mount" not in drive.text
        hangs.set()


async def test_storing_is_disabled_while_most_nodes_are_down():
    async with dashboard(nodes=3) as drive:
        for name in ("n1", "n2"):
            drive.cluster.kill(name)
        await drive.until(lambda: not drive.app.bridge.view.can_store)
        await drive.press("s")
        assert "too few nodes are connected. S starts" in drive.message
        drive.app.bridge.receive(SourceOpened("attached", can_run_nodes=False))
        drive.app.pump()
        assert "Start n1 on its machine" in drive.app.transfers.why_not_store()
        assert len(drive.app.screen_stack) == 1


def test_files_are_retrieved_to_the_downloads_folder_if_it_exists(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    assert default_download_dir() == "~/"
    (tmp_path / "Downloads").mkdir()
    assert default_download_dir() == "~/Downloads/"


@pytest.mark.slow
async def test_a_store_confirmed_during_the_scan_starts_afterwards_or_says_why_not(drive, tmp_path, monkeypatch):
    may_end, scan = asyncio.Event(), drive.app.bridge.own_transfers.preview

    async def slow(*what):
        await may_end.wait()
        return await scan(*what)

    monkeypatch.setattr(drive.app.bridge.own_transfers, "preview", slow)
    (tmp_path / "early.txt").write_text("x")
    for name in ("early.txt", "missing"):
        drive.app.transfers.open_store([str(tmp_path / name)])
        await drive.sees("reading ...")
        await drive.press("enter", "5")
        await drive.sees(f"{name} will be stored as soon as it has been read")
    assert drive.app.view_name == "transfers"
    may_end.set()
    await drive.until(lambda: all(transfer.ended for transfer in drive.app.bridge.transfers.values()))
    states = {transfer.name: transfer.state for transfer in drive.app.bridge.transfers.values()}
    assert states == {"early.txt": "done", "missing": "failed"}
