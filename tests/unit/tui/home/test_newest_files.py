"""Home's list of the newest files."""

import re

import pytest

from dfs_tui.cluster.connect import attached
from dfs_tui.cluster.events import NewestChangesListed
from dfs_tui.cluster.source import SystemClock
from dfs_tui.home.newest_files import NewestFiles
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.values import entry_of

SHOWN = {
    "docs/letter.txt": "docs/letter.txt",
    "practice/evening-10.ppm": "…/evening-10.ppm",
    "photos/summer/2025/beach.jpg": "…/2025/beach.jpg",
    "scans/letter to the bank.pdf": "letter to the bank.pdf",
    "scans/second letter to the bank.pdf": "second…to the bank.pdf",
}


async def test_a_narrow_list_drops_folders_before_it_cuts_a_name():
    async with dashboard(size=(80, 24), keys=0, nodes=3) as drive:
        changes = (entry_of(key, version, 10, drive.clock.wall(), 3, "laptop") for version, key in enumerate(SHOWN, 1))
        drive.app.bridge.receive(NewestChangesListed(tuple(changes)))
        await drive.look()
        assert [name for name in SHOWN.values() if f" {name} " not in drive.text] == [], drive.text


async def test_the_hash_of_a_newest_file_can_be_copied():
    async with dashboard() as drive:
        newest = drive.app.main_widget(NewestFiles, "#newest-table")
        newest.focus()
        await drive.look()
        detail = await drive.app.bridge.files.inspect(newest.changes[newest.cursor_id].key)
        await drive.press("y")
        await drive.choose("Hash")
        assert drive.app.clipboard == detail.entry.hash != ""


def dashboard_of(world, size):
    clock = SystemClock()
    return dashboard(source=attached(clock, control=str(world.control)), clock=clock, size=size, folders=True)


async def shows(drive, pattern):
    await drive.until(lambda: re.search(pattern, drive.text, re.DOTALL), what=pattern)


@pytest.mark.parametrize("size", [(80, 24), (160, 48)])
async def test_changes_are_listed_with_their_authors_and_a_deleted_file_is_restored_from_there(own_world, size):
    client, laptop = own_world.client, await own_world.operator("laptop")
    await client.rename_node(str(own_world.node.node_id), "desk")
    await laptop.store("draft", b"text")
    await laptop.store("secret", b"text")
    async with dashboard_of(own_world, size) as drive:
        await drive.sees("secret")
        await client.move("draft", "letter")
        await laptop.remove("letter")
        await client.remove("secret", purge=True)
        await shows(drive, r"✖ letter[^│]*laptop.*→ letter[^│]*desk.* draft[^│]*laptop")
        await drive.until(lambda: "secret" not in drive.app.main_widget(NewestFiles, "#newest-table").keys_on_screen)

        await drive.press("tab", "enter")
        await shows(drive, r"History of letter.*laptop[^│]*removed.*desk[^│]*renamed from")
        await drive.press("down", "U")
        await drive.sees("Restore this version?")
        await drive.press("y")
        await shows(drive, r" letter[^│]*desk.*✖ letter")
        assert await client.retrieve("letter") == b"text"


async def test_files_have_their_own_age_and_deleted_files_that_of_the_deletion_with_its_author(own_world):
    client, laptop = own_world.client, await own_world.operator("laptop")
    two_years_ago_ns = int((SystemClock().wall() - 800 * 86400) * 1e9)
    await client.store("today", b"text")
    for key in ("font", "gone"):
        await client.store(key, b"text", mtime_ns=two_years_ago_ns)
    await laptop.remove("gone")
    async with dashboard_of(own_world, (160, 48)) as drive:
        await shows(drive, r" font [^│]* \d+ s ")
        await drive.press("4")
        await shows(drive, r"MODIFIED.* font [^│]* 2 y .* today [^│]* \d+ s ")
        await drive.command("filter age>1d")
        await drive.until(lambda: list(drive.app.keys.pane.table.ids) == ["font"])
        await drive.press("escape", "d")
        await shows(drive, r"BY[^│]*DELETED.* gone [^│]* laptop +\d+ s ")
