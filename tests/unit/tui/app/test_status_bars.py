"""The dock and the message line."""

from dfs_tui.app.cluster_status_text import NOTICE_MAX_S
from dfs_tui.app.status_bars import STAYS_S
from dfs_tui.cluster.events import TransferAdvanced, TransferEnded, TransferQueued
from dfs_tui.cluster.shared_value_types import Direction, TransferState
from dfs_tui.transfers.render import DOCK_ROWS
from dfs_tui.widgets.text_lines import Lines
from tests.unit.tui.app_driver import dashboard


def docked(drive):
    return bool(drive.app.main_widget(Lines, "#dock").display)


async def test_running_transfers_are_shown_below_all_other_views_until_a_moment_after_their_end(drive):
    await drive.press("2")
    assert not docked(drive)
    drive.app.bridge.receive(TransferQueued("own/1", Direction.STORE, "beach.raw", 2048, 1))
    drive.app.bridge.receive(TransferAdvanced("own/1", 1024, 0))
    await drive.look()
    assert "1 active" not in drive.message, "it is said once"
    assert len(drive.app.main_widget(Lines, "#dock").shown) == 1 + DOCK_ROWS, (
        "as high as with more, so that nothing jumps"
    )
    for key in ("3", "4", "6", "7"):
        await drive.press(key)
        assert docked(drive)
    for key in ("1", "5"):
        await drive.press(key)
        assert not docked(drive)
    await drive.press("2")
    drive.app.bridge.receive(TransferEnded("own/1", TransferState.DONE))
    await drive.look()
    assert docked(drive)
    await drive.pass_time(STAYS_S + 1.0)
    assert not docked(drive)


async def test_a_long_message_keeps_its_advice_at_80_columns():
    async with dashboard(size=(80, 24), keys=3) as drive:
        height = drive.app.pane.size.height
        for words in (30, 300):
            drive.app.status.show_message(f"It failed: {'why ' * words}so run 'dfs-core folder resume'")
            assert drive.app.pane.size.height < height
            await drive.look()
            assert "It failed: why" in drive.message and drive.message.endswith("run 'dfs-core folder resume'")
        await drive.pass_time(NOTICE_MAX_S)
        await drive.look()
        assert drive.app.pane.size.height == height


async def test_a_warning_ends_with_a_change_of_view_or_a_drop(tmp_path, drive):
    (tmp_path / "a").touch()
    for go_on in (lambda: drive.press("5"), lambda: drive.paste(str(tmp_path / "a"))):
        await drive.paste("file://[")
        await drive.sees("Not a file on this machine")
        await go_on()
        await drive.pass_time(1.0)
        assert "Not a file" not in drive.text
