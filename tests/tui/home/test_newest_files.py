"""Home's list of the newest files."""

from dfs_tui.cluster.events import KeyStored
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
