"""Free up and Copies give the warnings of `dfs-core free` and `dfs-core copies`."""

from msgspec.structs import replace

from dfs_core.client import FreeableFound
from dfs_core.client.texts.space_text import OUTDATED_SNAPSHOT
from tests.unit.tui.real_node import dashboard_of, dialog_text
from tests.unit.tui.worlds import notes


async def test_purging_warns_of_an_unreachable_node_and_then_of_the_snapshot_and_settings(own_world):
    vault = await own_world.join()
    await own_world.client.store("a", b"old")
    await own_world.client.store("a", b"new")
    await own_world.client.store("b", b"gone")
    await own_world.client.set_copies("b", 2)
    await own_world.client.remove("b")
    await own_world.run("recovery", "snapshot")
    async with dashboard_of(own_world) as drive:
        await drive.until(lambda: drive.app.bridge.view.reference.vaults.until_ms)
        await own_world.stop(vault)
        await drive.command("free")
        await drive.sees("What you lose:")
        assert "not connected, so the last report is shown" in dialog_text(drive)
        await drive.press("tab", "y")
        await drive.enter("purge", instead=True)
        await drive.until(lambda: any(OUTDATED_SNAPSHOT.problem in note for note in notes(drive.app.bridge)))
        assert any("'dfs-core copies --default b' removes it" in note for note in notes(drive.app.bridge))


async def test_free_up_says_why_deleting_is_paused(own_world):
    own_world.changes[FreeableFound] = lambda found: replace(found, paused="a restore is running")
    async with dashboard_of(own_world) as drive:
        await drive.command("free")
        await drive.until(lambda: "Nothing can be freed now: a restore is running" in drive.message)


async def test_copies_of_an_empty_folder_warn_of_too_few_nodes(own_world):
    async with dashboard_of(own_world) as drive:
        await drive.command("copies photos 4")
        await drive.until(lambda: any("files get 1 of 4 copies" in note for note in notes(drive.app.bridge)))
