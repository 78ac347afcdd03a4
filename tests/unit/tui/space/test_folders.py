"""Free up offers one folder before all of them."""

from tests.unit.tui.real_node import dashboard_of, dialog_text


async def test_one_folder_is_purged_after_its_own_preview(own_world):
    for key in ("home/one/a", "home/one/b", "home/one2/a"):
        await own_world.client.store(key, b"x")
        await own_world.client.remove(key)
    async with dashboard_of(own_world) as drive:
        await drive.press("u")
        await drive.sees("measured at")
        await drive.press("j", "j")
        await drive.sees("home/one 2 B, home/one2 1 B")
        await drive.act("Free this")
        await drive.sees("One folder ...")
        await drive.press("enter")
        await drive.sees("Free which folder?")
        await drive.press("enter")
        await drive.sees("Purge 2 deleted files permanently?")
        assert "in the folder 'home/one'" in dialog_text(drive)
        await drive.enter("purge")
        await drive.sees("will be freed in the background")
    assert [each.folder for each in (await own_world.client.space()).folders] == ["home/one2"]
