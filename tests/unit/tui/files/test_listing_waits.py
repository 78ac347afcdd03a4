"""The dashboard on a real node whose listing is far from the folder z/: what it shows, and how actions wait."""

import asyncio
import os
import re
from contextlib import asynccontextmanager

import pytest

from dfs_core.client import Client
from dfs_core.encoding.control_messages import ListKeys, ListLevel, SmallFile
from dfs_core.limits import INLINE_BYTES_MAX
from dfs_tui.cluster import key_listing
from dfs_tui.cluster.connect import attached
from dfs_tui.cluster.source import SystemClock
from dfs_tui.files.folder_listing import PARENT
from tests.unit.tui.app_driver import dashboard

PAGE_S = 0.5
FILES = [*(f"m/b/{number:03}" for number in range(300)), "letter", "z/letter", "z/newest-2", "z/x/1", "z/x/y/2"]
FILES += ["z/x/y/3", "z/y/x/1", "z/y/z"]


@asynccontextmanager
async def while_listing(world, monkeypatch):
    """Yield a dashboard whose listing stays in the folder m/ for 50 s. Only `z/newest` is listed as a new file."""
    await world.client.store_files([SmallFile(key, os.urandom(16), 0, 0, b"12345") for key in FILES])
    await world.client.store("z/newest", os.urandom(INLINE_BYTES_MAX + 1))
    page_keys = Client.page_keys

    async def slow_in_order(client, *arguments, **options):
        await asyncio.sleep(PAGE_S if options.get("limit") == key_listing.PAGE_KEYS else 0)
        return await page_keys(client, *arguments, **options)

    monkeypatch.setattr(Client, "page_keys", slow_in_order)
    monkeypatch.setattr(key_listing, "PAGE_KEYS", 3)
    monkeypatch.setattr(key_listing, "NEWEST_MAX", 1)
    clock = SystemClock()
    async with dashboard(source=attached(clock, control=str(world.control)), clock=clock, folders=True) as drive:
        await drive.sees("z/newest")
        yield drive
        assert "m/b/299" not in drive.app.bridge.keys.entries


async def select(drive, row):
    await drive.press("4")
    await drive.until(lambda: drive.app.keys.pane.table.select(row))
    await drive.look()


async def test_the_newest_files_and_the_open_folder_come_first_without_partial_totals(own_world, monkeypatch):
    async with while_listing(own_world, monkeypatch) as drive:
        keys, table = drive.app.bridge.keys, drive.app.keys.pane.table
        await drive.until(lambda: keys.entries["z/newest"].copies == 1)
        assert sum(request.copies for request in own_world.asked(ListKeys)) < 6, "the files before it are not counted"
        await drive.press("4")
        await drive.until(lambda: list(table.ids) == ["m/", "z/", "letter"])
        drive.app.folders.open("z/")
        await drive.until(lambda: list(table.ids) == [PARENT, "z/x/", "z/y/", "z/letter", "z/newest", "z/newest-2"])
        await drive.until(lambda: "z/x/1" in keys.entries, what="the preview of the first row")
        assert table.cursor_id == "z/x/"
        assert re.search("▸ +x/ +… +│", drive.text), drive.text  # one of its three files is known
        assert "still being listed" in drive.text and "empty" not in drive.text


@pytest.mark.parametrize(
    ("row", "keys", "command", "question"),
    [
        ("z/", ["delete"], "", "Delete 8 files"),
        ("z/", [], "mv to new", "Moved z/ to new/"),
        ("letter", [], "mv to z/", "Replace this file?"),
        ("letter", [], "cp to z/y", "Copied letter to z/y/letter"),
        ("letter", [], "mv z/x to z/y/x", "Replace this file?"),
        ("letter", [], "rm z/x/y/3", "Delete this file?"),
        ("letter", [], "retrieve z/x", "15 B"),
    ],
)
async def test_an_action_waits_for_the_files_that_it_asks_about(own_world, monkeypatch, row, keys, command, question):
    async with while_listing(own_world, monkeypatch) as drive:
        await select(drive, row)
        await (drive.command(command) if command else drive.press(*keys))
        await drive.sees(question)


async def test_a_key_cancels_the_action_that_waits(own_world, monkeypatch):
    async with while_listing(own_world, monkeypatch) as drive:
        await select(drive, "letter")
        answers = own_world.hold(ListLevel)
        await drive.command("mv to z/x/")
        await drive.pass_time(20)
        assert "Waiting until z/ is listed" in drive.message
        await drive.press("k")
        await drive.sees("Nothing was done")
        answers.set()
        await drive.pass_time(5)
    assert await own_world.client.retrieve("letter")


async def test_an_upload_that_keeps_both_files_finds_a_free_name(own_world, monkeypatch, tmp_path):
    (tmp_path / "newest").write_bytes(b"new")
    async with while_listing(own_world, monkeypatch) as drive:
        await drive.command(f"store {tmp_path}/newest as z/")
        await drive.sees("exists")
        await drive.press("ctrl+t", "ctrl+t", "enter")
        await drive.sees("Stored z/newest-3")
