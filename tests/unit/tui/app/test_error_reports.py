"""A bug ends neither the dashboard nor its transfers, but it fails a test."""

import tempfile
from unittest.mock import AsyncMock

import pytest

from dfs_tui.app.event_bridge import Bridge
from dfs_tui.app.help import HelpDialog
from dfs_tui.app.view_switcher import ViewSwitcher
from dfs_tui.files.actions import KeyActions
from dfs_tui.files.view import KeysPane
from dfs_tui.transfers.drop_handler import DropHandler
from dfs_tui.widgets.table import VirtualTable
from tests.unit.tui.app_driver import dashboard

SECRET = "hunter2"


def broken(*_):
    raise KeyError(SECRET)


def start_broken_task(owner):
    async def task():
        broken()

    owner.run_worker(task(), exit_on_error=False)


BUGS = {
    "action": (KeyActions, "do_remove", broken, "delete"),
    "key queue": (DropHandler, "opens_field", broken, "j"),
    "view": (KeysPane, "show", broken, "j"),
    "rendering": (VirtualTable, "render_line", broken, "j"),
    "dialog": (HelpDialog, "compose", broken, "question_mark"),
    "task": (KeyActions, "do_history", lambda keys: start_broken_task(keys.app), "H"),
    "task of a dialog": (
        HelpDialog,
        "choose",
        lambda dialog, _: start_broken_task(dialog),
        "question_mark enter escape",
    ),
    "timer": (KeyActions, "do_remove", lambda keys: keys.app.set_interval(0.1, broken), "delete"),
}


@pytest.mark.parametrize(("owner", "name", "bug", "keys"), BUGS.values(), ids=BUGS)
async def test_a_bug_is_reported_in_one_line_and_the_upload_goes_on(owner, name, bug, keys, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    with (tmp_path / "big.raw").open("wb") as file:
        file.truncate(90_000_000)
    has_survived = False
    with pytest.raises(KeyError, match=SECRET):
        async with dashboard(size=(80, 24), nodes=3, keys=2) as drive:
            await drive.paste(str(tmp_path / "big.raw"))
            await drive.sees("1 file")
            await drive.press("enter", "4")
            await drive.until(lambda: drive.cluster.transfers)
            with monkeypatch.context() as patch:
                patch.setattr(owner, name, bug)
                await drive.press(*keys.split())
                await drive.sees("Internal error")
            assert SECRET not in drive.text
            (saved,) = [path for path in tmp_path.glob("*.txt") if SECRET in path.read_text()]
            assert str(saved) in drive.app.bridge.log.text
            await drive.press("escape", "5")
            await drive.until(lambda: "big.raw" in drive.cluster.keys)
            has_survived = drive.app.view_name == "transfers"
    assert has_survived


@pytest.mark.parametrize(("owner", "name"), [(ViewSwitcher, "enter"), (Bridge, "watch")])
async def test_a_bug_during_the_start_is_reported_like_any_other(owner, name, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    has_survived = False
    with pytest.raises(KeyError, match=SECRET), monkeypatch.context() as patch:
        patch.setattr(owner, name, broken if name == "enter" else AsyncMock(side_effect=broken))
        async with dashboard(size=(80, 24), nodes=3, keys=2) as drive:
            patch.undo()
            await drive.sees("Internal error")
            await drive.press("5")
            has_survived = drive.app.view_name == "transfers"
    assert has_survived
