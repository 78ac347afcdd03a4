"""Home's list of the newest files."""

from dfs_tui.cluster.events import KeyStored
from dfs_tui.home.newest_files import NewestFiles
from tests.tui.app_driver import dashboard
from tests.tui.values import entry_of

SHOWN = {
    "docs/letter.txt": "docs/letter.txt",
    "practice/evening-10.ppm": "…/evening-10.ppm",
    "photos/summer/2025/beach.jpg": "…/2025/beach.jpg",
    "scans/letter to the bank.pdf": "letter to the bank.pdf",
    "scans/second letter to the bank.pdf": "second…to the bank.pdf",
}


async def test_a_narrow_list_drops_folders_before_it_cuts_a_name():
    async with dashboard(size=(80, 24), keys=0, nodes=3) as drive:
        for version, key in enumerate(SHOWN, 1):
            drive.app.bridge.receive(KeyStored(entry_of(key, version, 10, drive.clock.wall(), 3)))
        await drive.look()
        assert [name for name in SHOWN.values() if f" {name} " not in drive.text] == [], drive.text


async def test_the_hash_of_a_newest_file_can_be_copied():
    async with dashboard() as drive:
        newest = drive.app.main_widget(NewestFiles, "#newest-table")
        newest.focus()
        await drive.look()
        detail = await drive.app.bridge.files.inspect(newest.cursor_id)
        await drive.press("y")
        await drive.choose("Hash")
        assert drive.app.clipboard == detail.entry.hash != ""
