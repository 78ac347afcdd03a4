"""However an editor saves a document through the drive, the document keeps its history and its mode."""

from unittest.mock import patch

import pytest

from dfs_core.encoding.control_messages import CopyKey
from dfs_core.gateway.drive import editor_saves
from tests.support.drive import visiting, windows_date
from tests.support.virtual_time import advance, advance_until

# The requests of one save: NEW stands for the content, and DATE for Explorer's change of the date.
STYLES = {
    "in place": ["PUT doc NEW"],
    "Explorer": ["PUT doc", "PUT doc NEW", "PROPPATCH doc DATE"],
    "one rename": ["PUT new# NEW", "MOVE new# doc"],
    "vim": ["MOVE doc doc~", "PUT doc NEW", "DELETE doc~"],
    "Word": ["PUT new#", "PUT new# NEW", "MOVE doc old#", "PROPPATCH old# DATE", "MOVE new# doc", "DELETE old#"],
    "subfolder": ["MKCOL sb#", "PUT sb#/new NEW", "MOVE doc sb#/old", "MOVE sb#/new doc", "DELETE sb#"],
}


async def save(dav, folder, steps, number):
    for step in steps:
        method, name, more = [*step.replace("#", str(number)).split(), ""][:3]
        body = {"NEW": b"content %d" % number, "DATE": windows_date(2000 + number)}.get(more)
        to = f"{folder}/{more}" if method == "MOVE" else ""
        assert await dav.status(method, f"{folder}/{name}", body, to=to) < 300, step


async def restorable(dav, path):
    numbers = [each["version"] for each in (await dav("GET", path, query="versions")).json]
    return [(await dav("GET", path, query=f"version={number}")).body for number in numbers]


@pytest.mark.integration
async def test_ten_contents_outlast_fifteen_saves_a_rename_and_expiry(own_world, tmp_path):
    client, synced = own_world.client, tmp_path / "synced"
    synced.mkdir()
    async with visiting(own_world) as visitor:
        dav = visitor(await client.create_access("editor", all_buckets=True))
        for style in STYLES:
            await client.store(f"box/{style}/doc", b"content 0", mode=0o600)
        code, output = await own_world.run("sync", str(synced), "box", "--both", "--delete")
        assert code == 0, output
        for style, steps in STYLES.items():
            for number in range(1, 16):
                await save(dav, f"box/{style}", steps, number)
            await dav("MOVE", f"box/{style}/doc", to=f"box/{style}/renamed")
        assert (await client.page_deleted("box/", flat=True)).entries == []
        for setting in ("history_ms", "removed_ms"):
            await client.change_setting(setting, 1000)
        await advance(5)
        await client.store("box/tick", b"")  # log time advances with the log
        own_world.resume("expire")
        await client.collect()
        for style in STYLES:
            path, newest = f"box/{style}/renamed", [b"content %d" % number for number in range(15, 5, -1)]
            kept = await advance_until(lambda: restorable(dav, path), lambda kept: b"content 0" not in kept)  # noqa: B023
            assert kept[:10] == newest, style
        code, output = await own_world.run("sync", str(synced), "box", "--both", "--delete")
        assert code == 0, output
        for style in STYLES:
            (file,) = (synced / style).iterdir()
            assert (file.read_bytes(), file.stat().st_mode & 0o777) == (b"content 15", 0o600), style
            tenth = (await dav("GET", path := f"box/{style}/renamed", query="versions")).json[9]["version"]
            await dav("POST", path, query=f"restore={tenth}")
            assert await client.retrieve(path) == b"content 6"


@pytest.mark.slow
async def test_each_content_names_who_saved_or_restored_it_and_not_who_changed_its_date(world, visitor, box):
    anna, ben = [visitor(await world.client.create_access(name, bucket=box)) for name in ("anna", "ben")]

    async def versions(folder):
        return (await anna("GET", f"{folder}/doc", query="versions")).json

    for style, steps in STYLES.items():
        folder = f"{box}/{style}"
        await anna("MKCOL", folder)
        await save(anna, folder, STYLES["in place"], 1)
        await save(ben, folder, steps, 2)
        assert [each["author"] for each in await versions(folder)] == ["ben", "anna"], style
    await ben("POST", f"{folder}/doc", query=f"restore={(await versions(folder))[1]['version']}")
    assert [each["author"] for each in await versions(folder)] == ["ben", "ben"]


@pytest.mark.parametrize("case", ["late", "other folder", "no successor"])
async def test_an_ordinary_deletion_after_a_rename_goes_to_the_trash(world, dav, box, case):
    old = f"{box}/d/e/old" if case == "other folder" else f"{box}/old"
    await world.client.move(f"{box}/first", old)
    if case != "no successor":
        await dav("PUT", f"{box}/first", b"new")
    with patch.object(editor_saves, "SAVE_S", -3600 if case == "late" else 3600):
        await dav("DELETE", old)
    assert [each["path"] for each in (await dav("GET", box, query="trash")).json["entries"]] == [old]


async def test_an_edit_during_the_merge_of_a_backup_stays_current(world, dav, box):
    await save(dav, box, ["PUT doc NEW", *STYLES["vim"][:2]], 1)
    world.meanwhile[CopyKey] = lambda: world.client.store(f"{box}/doc", b"newer")
    assert await dav.status("DELETE", f"{box}/doc~") == 204
    assert (await dav("PROPFIND", box, depth="1")).paths == [f"/{box}/doc", f"/{box}/first"]
    assert await world.client.retrieve(f"{box}/doc") == b"newer"


@pytest.mark.parametrize("deleted", ["old/first", "old/"])
async def test_what_the_page_deletes_is_never_taken_for_a_backup(dav, box, deleted):
    await save(dav, box, ["MKCOL old", "MOVE first old/first", "PUT first NEW"], 1)
    await dav("DELETE", f"{box}/{deleted}", x_dfs_page="1")
    await dav("POST", box, query="undelete")
    assert (await dav("GET", f"{box}/old/first")).body == b"first"
