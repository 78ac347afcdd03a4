"""The requests of the file page that reach into subfolders: deleted files, their restore, search and archives."""

import asyncio
import io
import json
import re
import stat
import unicodedata
import zipfile
from urllib.parse import quote

import pytest

from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.gateway.drive import name_search, page_routes
from dfs_core.gateway.drive.archive import Archive
from dfs_core.gateway.drive.zip_format import Directory, Member
from tests.support.drive import LOCK, new_link, opened, zip_of


async def store(world, folder, *names):
    await asyncio.gather(*(world.client.store(f"{folder}/{name}", name.encode()) for name in names))


async def names_in(world, folder):
    return [key.removeprefix(f"{folder}/") for key in (await world.client.page_names(f"{folder}/", folders=True)).names]


async def undeleted(dav, folder, selection, query="undelete"):
    """Restore a selection, and return the number of files that have returned at each of its paths, in their order."""
    return [each["files"] for each in (await dav("POST", folder, json.dumps(selection), query=query)).json.values()]


def members(answer):
    assert answer.status == 200, answer
    with zipfile.ZipFile(io.BytesIO(answer.body)) as archive:
        assert len(set(archive.namelist())) == len(archive.namelist())
        return {name: archive.read(name) for name in archive.namelist()}


async def test_a_folder_returns_as_with_the_command(world, dav, box):
    kept = [".git/HEAD", "text.odt"]
    harmful = [".git/refs/heads/main", ".~lock.text.odt#"]
    wanted = [".DS_Store", "empty/‛folder", "notes.txt"]
    for folder in (f"{box}/page", f"{box}/command"):
        await store(world, folder, *kept, *harmful, *wanted, "old/name", "old/‛folder")
        await world.client.store(f"{folder}/link", b"notes.txt", mode=stat.S_IFLNK | 0o777)
        await world.client.move(f"{folder}/old/name", f"{folder}/new")
        await world.client.remove([f"{folder}/{name}" for name in (*harmful, *wanted, "link", "old/‛folder")])
    await world.run("restore", "-r", f"{box}/command")
    planned = (await dav("POST", f"{box}/page/", query="undelete&check")).json
    (result,) = (await dav("POST", f"{box}/page/", query="undelete")).json.values()
    assert planned == {f"{box}/page/": result} and (result["files"], result["folders"], result["earlier"]) == (3, 1, 0)
    assert result["left_out"] == [f"{box}/page/{name}" for name in harmful]
    assert await names_in(world, f"{box}/page") == await names_in(world, f"{box}/command")
    for selection, restored in ((harmful, 0), (harmful[:1], 1)):
        assert sum(await undeleted(dav, f"{box}/page/", selection)) == restored


async def test_undo_brings_back_a_journal_unless_its_file_was_written_since(world, dav, box):
    await store(world, box, "travel", "travel-journal", "db", "db-journal")
    await world.client.remove([f"{box}/travel-journal", f"{box}/db-journal"])
    await store(world, box, "db")
    assert await undeleted(dav, box, ["db-journal", "travel-journal"]) == [0, 0]
    assert await undeleted(dav, box, ["db-journal", "travel-journal"], "undelete&after=0&undo") == [0, 1]


async def test_the_latest_deletion_of_a_folder_is_not_one_of_hidden_files_alone(world, dav, box):
    names = ["d/junk", "d/a", "d/b", "d/.DS_Store"]
    await store(world, box, *names)
    for name, pause_s in zip(names, (0, 61, 50, 61), strict=True):
        world.node.context.clock.ahead_s += pause_s
        await world.client.remove(f"{box}/{name}")
    (result,) = (await dav("POST", box, b'["d/"]', query="undelete")).json.values()
    assert (await names_in(world, f"{box}/d"), result["earlier"]) == ([".DS_Store", "a", "b"], 1)


async def test_a_moved_folder_lists_the_deleted_files_of_its_earlier_name_to_those_who_may_see_them(
    world, visitor, dav, box
):
    await store(world, box, "private/old/gone", "private/old/kept", "private/busy/gone", "private/busy/stays")
    await store(world, box, "private/busy/leaves")
    await world.client.remove([f"{box}/private/old/gone", f"{box}/private/busy/gone"])
    await dav("MKCOL", f"{box}/shared")
    await dav("MOVE", f"{box}/private/old", to=f"{box}/shared/new")
    await dav("MOVE", f"{box}/private/busy/leaves", to=f"{box}/shared/new/leaves")
    limited = visitor(await world.client.create_access(box, bucket=box, prefix="shared/"))
    for one, paths in ((dav, [f"{box}/private/old/gone"]), (limited, [])):
        for query in ("trash", "trash&name=gone"):
            assert [
                row["path"] for row in (await one("GET", f"{box}/shared/new", query=query)).json["entries"]
            ] == paths


async def test_a_deleted_empty_folder_is_listed_and_a_renamed_one_is_not(dav, box):
    for name in ("deleted", "renamed"):
        await dav("MKCOL", f"{box}/{name}")
    await dav("DELETE", f"{box}/deleted")
    await dav("MOVE", f"{box}/renamed", to=f"{box}/new")
    rows = (await dav("GET", box, query="trash")).json["entries"]
    assert [(row["path"], row["files"]) for row in rows] == [(f"{box}/deleted/", 0)]
    await undeleted(dav, box, ["deleted/"])
    assert await dav.status("GET", f"{box}/deleted", query="list") == 200


async def test_the_archive_of_a_link_lacks_what_its_page_hides(world, dav, box):
    shown, hidden = ["d/a.jpg", "d/sub/b.jpg"], ["d/._a.jpg", "d/~$budget.docx", "d/sub/.DS_Store", "d/._sub/c"]
    await store(world, box, *shown, *hidden)
    guest = await opened(await new_link(dav, f"{box}/d/"), dav)
    assert [*members(await guest("GET", "d", query="zip"))] == shown
    assert [*members(await zip_of(guest, "d", b'["a.jpg", "sub/"]'))] == ["a.jpg", "sub/b.jpg"]
    assert len(members(await dav("GET", f"{box}/d", query="zip"))) == len(shown + hidden)


async def test_a_restore_respects_locks_and_names_that_are_taken(world, dav, box):
    await store(world, box, "a", "b", "c", "locked/d", "locked/e")
    await world.client.remove([f"{box}/{name}" for name in ("a", "b", "c", "locked/d")])
    await store(world, box, "a", "b/inside")
    await dav("LOCK", f"{box}/locked/", LOCK)
    assert await dav.status("POST", box, b'["c", "locked/"]', query="undelete") == 423
    assert await undeleted(dav, box, ["a", "b", "c"]) == [0, 0, 1]
    assert await names_in(world, box) == ["a", "b/inside", "c", "first", "locked/e"]


async def test_the_pages_of_deleted_files_have_each_subfolder_once(world, visitor, box, monkeypatch):
    monkeypatch.setattr(page_routes, "DELETED_PER_PAGE", 1)
    deleted = ["a/busy/1", "a/old", "b/calm/1", "a/gone/1", "a/busy/deep/2", "b/new", "c/foreign", "a/mac/.DS_Store"]
    await store(world, box, "a/busy/stays", "b/calm/stays", *deleted)
    for name in deleted:
        await world.client.remove(f"{box}/{name}")
    dav = visitor(await world.client.create_access(box, buckets=[f"{box}/a/", f"{box}/b/"]))
    pages = [(await dav("GET", box, query="trash")).json]
    while pages[-1]["next"]:
        pages.append((await dav("GET", box, query=f"trash={pages[-1]['next']}")).json)
    rows = [(row["path"].removeprefix(f"{box}/"), row.get("files")) for page in pages for row in page["entries"]]
    assert len(pages[0]["entries"]) == 2
    assert sorted(rows) == [("a/busy/", 2), ("a/gone/", 1), ("a/old", None), ("b/calm/1", None), ("b/new", None)]
    assert await dav.status("GET", box, query="trash=1") == await dav.status("GET", box, query="trash=x-1") == 400


@pytest.mark.parametrize("text", ["ärzte", "a\u0308rzte", "TE arz"])
async def test_a_search_finds_files_and_folders_whatever_the_case_and_the_accents(world, dav, box, text):
    decomposed = unicodedata.normalize("NFD", "b/Zahnärzte.txt")
    await store(world, box, "a/Ärzte/1", "a/Ärzte/2", "a/ÄRZTE 2/‛folder", decomposed, "b/._Ärzte", "arz/te")
    found = (await dav("GET", box, query=f"search={quote(text)}")).json["entries"]
    rows = [(row["path"].removeprefix(f"{box}/"), row["folder"]) for row in found]
    assert rows == [("a/ÄRZTE 2", True), ("a/Ärzte", True), (decomposed, False)]


async def test_only_the_own_matches_cut_a_search(world, visitor, box, monkeypatch):
    monkeypatch.setattr(name_search, "RESULTS_MAX", 2)
    dav = visitor(await world.client.create_access(box, bucket=box, prefix="own/"))
    await store(world, box, "foreign/z1", "foreign/z2", "foreign/z3", "own/z1", "own/z2")
    for more in (False, True):
        found = (await dav("GET", "", query="search=z")).json
        assert [row["path"] for row in found["entries"]] == [f"{box}/own/z1", f"{box}/own/z2"]
        assert found["more"] == more
        await store(world, box, "own/z3")


async def test_an_archive_has_the_own_files_under_safe_names(world, visitor, dav, box):
    await store(world, box, "own/..\\a", "own/deep/b", "foreign/c")
    await world.client.store(f"{box}/own/old", b"", mtime_ns=1)
    await world.client.store(f"{box}/own/link", b"old", mode=stat.S_IFLNK | 0o777)
    limited = visitor(await world.client.create_access(box, bucket=box, prefix="own/"))
    names = [*members(await limited("GET", box, query="zip"))]
    assert names == [f"{box}/own/..%5Ca", f"{box}/own/deep/b", f"{box}/own/old"]
    selection = b'["deep/", "deep/b", "old"]'
    assert members(await zip_of(limited, f"{box}/own", selection)) == {"deep/b": b"own/deep/b", "old": b""}
    token = (await limited("POST", f"{box}/own", selection, query="zip")).json["selection"]
    assert await dav.status("GET", f"{box}/own", query=f"zip={token}") == 404


async def test_an_archive_has_each_file_under_a_name_of_its_own_that_windows_allows(world, dav, box):
    allowed = ["console.txt", ".a b", "Ärzte~1", "100%", "a_b", "a%3Ab"]
    refused = [*(f"a{sign}b" for sign in '<>:"|?*\t\\'), "a.", "a ", "CON", "aux.tar.gz", "Com1 .txt", "x" * 256]
    alike = ["a%5Cb", substitute_name("a:b")]
    paths = [f"in/{name}" for name in allowed + refused + alike] + ["in/what?/1", "in/what?/2", "in/nul/3"]
    await store(world, box, *paths)
    found = members(await dav("GET", f"{box}/in", query="zip"))
    names = {content.decode(): name for name, content in found.items()}
    assert sorted(names) == sorted(paths)
    assert [names[f"in/{name}"] for name in allowed] == [f"in/{name}" for name in allowed]
    assert [names[f"in/what?/{name}"] for name in "12"] == [f"in/{substitute_name('what?')}/{name}" for name in "12"]
    for part in "/".join(found).split("/"):
        assert not re.search(r'[<>:"|?*\t\\]|[. ]$|.{256}|^(con|aux|nul|com1) *(\.|$)', part, re.IGNORECASE)


async def test_a_selection_with_a_missing_or_malformed_name_gives_no_archive(dav, box):
    for name, status in (
        ("gone", 404),
        ("gone/", 404),
        ("../a", 400),
        ("/", 400),
        ("", 400),
        (1, 400),
        ("\ud800", 400),
    ):
        assert (await zip_of(dav, box, json.dumps(["first", name]).encode())).status == status, name


async def test_an_archive_has_the_files_as_they_were_when_it_began(world, dav, box, monkeypatch):
    await world.client.store(f"{box}/large", large := bytes(300_000))
    collect = Archive.collect

    async def collect_and_change(archive, paths):
        size = await collect(archive, paths)
        await world.client.store(f"{box}/first", b"changed")
        await world.client.move(f"{box}/large", f"{box}/moved")
        return size

    monkeypatch.setattr(Archive, "collect", collect_and_change)
    assert members(await dav("GET", box, query="zip")) == {f"{box}/first": b"first", f"{box}/large": large}


def test_a_member_is_found_behind_one_of_more_than_4_gib(tmp_path):
    directory, records = Directory(), b""
    with (tmp_path / "sparse.zip").open("w+b") as file:
        for member in (Member(b"large", 5 << 30, 0o100644, 0), Member(b"empty", 0, 0o100644, 2**40)):
            file.write(member.header())
            file.seek(member.size, io.SEEK_CUR)
            file.write(member.descriptor(0))
            records += directory.add(member, 0)
        file.write(records + directory.end())
        assert file.tell() == directory.archive_size
        with zipfile.ZipFile(file) as archive:
            assert archive.getinfo("large").file_size == 5 << 30
            assert archive.read("empty") == b""
