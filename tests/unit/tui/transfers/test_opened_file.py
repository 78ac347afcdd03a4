"""Saving a file that was opened from the dashboard never silently replaces a version that the user has not seen."""

from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from dfs_core.client import Client
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.source import SystemClock
from dfs_tui.transfers import open_with
from dfs_tui.transfers.render import transfer_cells
from dfs_tui.widgets.cells import ASCII, text_of
from tests.unit.tui.app_driver import dashboard

NEWER = "newer version than the one you opened"


@asynccontextmanager
async def editing(world, monkeypatch):
    """A dashboard, and a function that saves the text of list.txt, which it has opened."""
    opened = []

    async def open_file(path):
        opened.append(Path(path))

    monkeypatch.setattr(open_with, "open_file", open_file)
    monkeypatch.setattr(open_with, "why_unavailable", lambda: "")
    await world.put("list.txt", data=b"milk")
    entry = (await world.client.stat(world.key("list.txt"))).entry
    async with dashboard(source=LiveSource(SystemClock(), "", dial=lambda: Client.connect(world.control))) as drive:
        await drive.until(lambda: entry.key in drive.app.bridge.keys.entries)
        drive.app.transfers.run(drive.app.transfers.open_key(entry), "open")
        await drive.until(lambda: bool(opened))

        async def save(text):
            opened[0].write_text(text)
            await drive.sees("1 file, ")

        yield drive, save


async def store(drive):
    drive.app.ignore_keys_until = 0.0
    await drive.press("enter")


async def stored(drive, world):
    await drive.until(lambda: not drive.app.transfers.unstored)
    return {name: await world.client.retrieve(world.key(name)) for name in await world.names()}


async def test_the_users_own_saves_replace_each_other(world, monkeypatch):
    async with editing(world, monkeypatch) as (drive, save):
        for text in ("eggs", "eggs and tea"):
            await save(text)
            assert NEWER not in drive.text
            await store(drive)
            assert await stored(drive, world) == {"list.txt": text.encode()}


@pytest.mark.parametrize("arrives", ["before the save", "while the dialog is open"])
async def test_a_newer_version_is_named_and_kept_beside_the_edit(world, monkeypatch, arrives):
    async with editing(world, monkeypatch) as (drive, save):
        if arrives == "before the save":
            await world.put("list.txt", data=b"bread")
            await save("eggs")
        else:
            await save("eggs")
            await world.put("list.txt", data=b"bread")
            await store(drive)
        await drive.sees(NEWER)
        rows = (transfer_cells(row, 0.0, ASCII) for row in drive.app.bridge.transfers.values())
        is_explained = any("skipped: changed in the cluster" in text_of(row.get(">progress", ())) for row in rows)
        assert is_explained == (arrives == "while the dialog is open")
        await drive.sees("becomes list-2.txt")
        await store(drive)
        assert await stored(drive, world) == {"list.txt": b"bread", "list-2.txt": b"eggs"}
        await save("eggs and tea")
        await store(drive)
        assert await stored(drive, world) == {"list.txt": b"bread", "list-2.txt": b"eggs and tea"}


async def test_the_user_can_choose_to_replace_the_newer_version(world, monkeypatch):
    async with editing(world, monkeypatch) as (drive, save):
        await world.put("list.txt", data=b"bread")
        await save("eggs")
        drive.app.ignore_keys_until = 0.0
        await drive.press("ctrl+t", "enter")
        assert await stored(drive, world) == {"list.txt": b"eggs"}


async def test_saving_a_file_that_was_renamed_says_so(world, monkeypatch):
    async with editing(world, monkeypatch) as (drive, save):
        await world.client.move(world.key("list.txt"), world.key("shopping.txt"))
        await save("eggs")
        assert "deleted or renamed since you opened it" in drive.text
        await store(drive)
        assert await stored(drive, world) == {"list.txt": b"eggs", "shopping.txt": b"milk"}
