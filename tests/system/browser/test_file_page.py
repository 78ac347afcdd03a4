"""The drive's file page in Chromium, on a real node. The tests share one browser; each has its own folder and key."""

import asyncio
import io
import itertools
import json
import os
import random
import struct
import zipfile
from urllib.parse import quote, urlsplit

import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from PIL import Image

from dfs_core.gateway.drive import page_routes
from dfs_core.gateway.drive.login_token import login_link
from dfs_core.model.ids import FOLDER_PART
from tests.support.drive import serving
from tests.support.waiting import DEADLINE_S, TEST_TIMEOUT_S

from .chromium import chromium
from .file_page import DESKTOP, PHONE, FilePage

pytestmark = [pytest.mark.needs("chromium"), pytest.mark.timeout(TEST_TIMEOUT_S), pytest.mark.xdist_group("file page")]

AWKWARD_NAMES = (
    "<img src=x onerror=alert(1)>.txt",
    "\"'><script>alert(1)<%2Fscript>&amp;.txt",
    "50% of #1?deleted.txt",
    "back\\slash  and  spaces .txt",
    "javascript:alert(1).txt",
    "Übung 日本語 🙂.txt",
)
KEY_NUMBERS = itertools.count()  # no name is used twice, since the drive caches a revoked key for half a second
FOCUS = "document.activeElement.ariaLabel"
PICTURE_WIDTH = "document.querySelector('.stage img')?.naturalWidth"
GO_BACK_SLOWLY_ONCE = """history.back = () => {
    delete history.back;
    setTimeout(() => { window.leftAddress = location.hash; history.back(); }, 1200);
}"""


def picture(width: int, kind: str = "PNG") -> bytes:
    Image.new("RGB", (width, 30)).save(file := io.BytesIO(), kind)
    return file.getvalue()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared_page(world_of_file):
    async with serving(world_of_file.client) as url, chromium() as browser:
        page = FilePage(browser, url)
        await page.prepare()
        yield page


@pytest_asyncio.fixture(loop_scope="module")
async def key(world):
    world.folder = world.folder.replace(" ", "-")  # the name of a bucket
    await world.client.store(world.key(FOLDER_PART), b"")
    return await world.client.create_access(f"key-{next(KEY_NUMBERS)}", bucket=world.folder)


@pytest_asyncio.fixture(loop_scope="module")
async def page(shared_page, tmp_path):
    await shared_page.browser.call("Network.clearBrowserCookies")
    await shared_page.browser.save_downloads_in(tmp_path / "downloads")
    await shared_page.network()
    await shared_page.resize(PHONE)
    yield shared_page
    assert await shared_page.value("faults") == []
    # The next test must not learn of unfinished uploads.
    await shared_page.value(
        "location.origin === 'null' || (Storage.prototype.setItem = () => {}, localStorage.clear())"
    )


async def contents(world) -> dict[str, bytes]:
    names = [name for name in await world.names() if not name.endswith(FOLDER_PART)]
    return {name: await world.client.retrieve(world.key(name)) for name in names}


async def downloaded(path) -> bytes:
    async with asyncio.timeout(DEADLINE_S):
        while not path.exists() or not path.stat().st_size:
            await asyncio.sleep(0.03)
    return path.read_bytes()


def local_file(path, data: bytes):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
    os.utime(path, (1e9, 1e9))
    return path


async def test_on_a_phone_a_file_is_uploaded_renamed_deleted_and_restored(world, page, key, tmp_path):
    await page.load(page.url)
    await page.sign_in(key.name, "wrong")
    await page.shows("The name or the secret is wrong.")
    await page.sign_in(key.name, key.secret_access_key)
    await page.shows("This folder is empty")

    await page.choose(file := local_file(tmp_path / AWKWARD_NAMES[0], b"hello"))
    await page.lists(file.name)
    assert (await world.client.find(world.key(file.name)))[0].mtime_ns // 10**9 == int(file.stat().st_mtime)
    await page.click(f"Actions for {file.name}", "Rename")
    await page.write("renamed")
    await page.click("Rename", "Actions for renamed.txt", "Delete", "Delete")
    await page.shows("This folder is empty")
    assert await contents(world) == {}

    await page.click("Deleted files")
    await page.shows(f" by {key.name}")
    await page.click("Restore renamed.txt")
    await page.shows("No deleted files")
    await page.click("Back to the files", "Actions for renamed.txt", "Download")
    assert await downloaded(tmp_path / "downloads/renamed.txt") == b"hello"
    assert await page.value("document.documentElement.scrollWidth") == PHONE[0]

    await page.click(f"Signed in as {key.name}", "Sign out")
    await page.shows("Sign in to your files")
    assert "renamed" not in await page.value("document.body.textContent")
    assert await page.value("fetch('/?session').then(answer => answer.status)") == 401


async def test_the_link_of_a_qr_code_signs_in_and_revoking_the_key_signs_out(world, page, key):
    await page.load(f"{page.url}/#login=expired")
    await page.shows("This QR code is no longer valid.")
    await page.load(login_link(page.url, key))
    await page.shows("This folder is empty")
    assert await page.value("location.hash") == f"#/{world.key()}"
    await world.client.revoke_access(key.name)
    await page.expect("dispatchEvent(new Event('online')) && front().innerText.includes('Your session has ended.')")


async def test_the_address_of_a_folder_leads_through_the_sign_in_form(world, page, key):
    await world.put("holidays/beach.txt")
    await page.load(f"{page.url}/{quote(world.key('holidays/'))}")
    await page.shows("Sign in to your files")
    await page.sign_in(key.name, key.secret_access_key)
    await page.lists("beach.txt")


async def test_no_uploaded_file_runs_a_script_with_the_login(world, page, key, tmp_path):
    script = "<script>localStorage.ran = location.href</script>"
    html, svg = script.encode(), f'<svg xmlns="http://www.w3.org/2000/svg">{script}</svg>'.encode()
    attachments = {"a.html": html, "b.svg": svg, "c.xhtml": svg, "d.xml": svg, "e": html}
    disguised = {"f.txt": html, "g.png": svg, "h.mp4": html, "i.pdf": html}
    files = attachments | disguised
    await page.resize(DESKTOP)
    await page.load(login_link(page.url, key))
    await page.choose(*(local_file(tmp_path / name, data) for name, data in files.items()))
    await page.lists(*files)

    await page.click("a.html")
    await page.shows(script)
    for number in range(2, len(files) + 1):
        await page.click("Next")
        await page.shows(f"{number} of {len(files)}")
        await page.expect("!!document.querySelector('.stage :is(pre:not(:empty), .placeholder, iframe)')")
    for name, data in files.items():
        url = f"{page.url}/{quote(world.key(name))}"
        if name in attachments:
            await page.browser.go(url)
            assert await downloaded(tmp_path / "downloads" / name) == data
        else:
            await page.load(url)
    await page.load(page.url)
    assert await page.value("localStorage.ran") is None


async def test_a_page_on_another_port_of_the_host_cannot_use_the_login(world, page, key):
    """The S3 port serves uploaded HTML unchanged, and cookies ignore ports."""

    async def uploaded_html(request: web.BaseRequest) -> web.Response:
        return web.Response(text=f'<a href="{photo}">link</a>', content_type="text/html")

    photo = f"{page.url}/{quote(world.key('photo.png'))}"
    await world.put("photo.png", data=picture(40))
    await page.load(login_link(page.url, key))
    await page.lists("photo.png")
    async with RawTestServer(uploaded_html, host="127.0.0.1") as other:
        await page.load(str(other.make_url("/")))
        for options in ({}, {"method": "DELETE"}, {"method": "POST", "headers": {"X-Dfs-Page": "1"}}):
            request = f"fetch('{photo}', {json.dumps(options | {'credentials': 'include'})})"
            assert await page.value(f"{request}.then(() => 'answered', () => 'refused')") == "refused"
        shown = f"Object.assign(new Image(), {{src: '{photo}'}}).decode().then(() => true, () => false)"
        assert not await page.value(shown)
        await page.click("link")
        status = "performance.getEntriesByType('navigation')[0]?.responseStatus"
        await page.expect(f"location.href === '{photo}' && {status}", 403)
    await page.load(photo)
    assert await page.value("document.images[0].naturalWidth") == 40


async def test_closing_a_preview_does_not_undo_the_next_step(world, page, key):
    await world.put("trip/a.txt", data=b"arrived")
    await page.load(login_link(page.url, key))
    await page.click("trip", "a.txt")
    await page.shows("arrived")
    await page.value("front().close(), document.getElementById('up').click()")  # as on a busy phone
    await page.lists("trip")
    await page.value("history.back()")
    await page.lists("a.txt")
    await page.click("a.txt")
    await page.shows("arrived")
    deleted = "[...document.querySelectorAll('button')].find(button => button.textContent.includes('Deleted files'))"
    await page.browser.value(GO_BACK_SLOWLY_ONCE)
    await page.value(f"front().close(), {deleted}.click()")
    await page.expect("window.leftAddress?.endsWith('a.txt')")
    await page.shows("Back to the files")
    await page.value("history.back()")
    await page.lists("a.txt")


async def test_awkward_names_stay_text_and_name_their_own_files(world, page, key, tmp_path):
    await page.load(login_link(page.url, key))
    await page.click("New folder")
    await page.write(folder := "<b>50% #?\\")
    await page.click("Create", folder)
    await page.shows("This folder is empty")
    await page.choose(*(local_file(tmp_path / name, f"in {name}".encode()) for name in AWKWARD_NAMES))
    await page.shows(f"{len(AWKWARD_NAMES)} items")
    assert await contents(world) == {f"{folder}/{name}": f"in {name}".encode() for name in AWKWARD_NAMES}
    for name in AWKWARD_NAMES:
        await page.click(name)
        await page.shows(f"in {name}")
        await page.click("Close")
        await page.expect("location.hash.endsWith('/')")

    await page.click(AWKWARD_NAMES[2])
    await page.shows(f"in {AWKWARD_NAMES[2]}")
    await page.load(await page.value("location.href"))
    await page.shows(f"in {AWKWARD_NAMES[2]}")
    assert await page.value("document.title") == f"{folder} – dfs"

    await world.put("photo\u202egpj.exe")
    for link in ("#//elsewhere/", f"#/{world.folder}/%2e%2e/", "#/%ff/"):
        await page.value(f"location.hash = '{link}'")
        await page.lists(world.folder)
        await page.click(world.folder)
        await page.lists(folder, "photo\ufffdgpj.exe")


async def test_an_upload_replaces_a_file_only_if_the_user_has_agreed(world, page, key, tmp_path):
    await world.put("trip/day/a.txt", data=b"old")
    local_file(tmp_path / "trip/day/a.txt", b"new")
    local_file(tmp_path / "trip/night/b.txt", b"b")
    (tmp_path / "trip/empty").mkdir()
    expected = {"trip/day/a.txt": b"old", "trip/night/b.txt": b"b"}
    await page.resize(DESKTOP)
    await page.load(login_link(page.url, key))
    await page.drop(tmp_path / "trip")
    await page.click("Skip")
    await page.shows("2 items uploaded")
    await page.shows("1 different file skipped")
    assert await contents(world) == expected
    await page.click("Close", "trip")
    await page.lists("day", "empty", "night")

    await page.click("day")
    await page.lists("a.txt")
    await page.drop(tmp_path / "trip/day/a.txt")
    await page.click("Keep both")
    await page.lists("a.txt", "a (2).txt")
    expected["trip/day/a (2).txt"] = b"new"
    assert await contents(world) == expected

    await page.drop(tmp_path / "trip/day/a.txt")
    await page.shows("A different “a.txt” is already here")
    await world.put("trip/day/a.txt", data=b"changed meanwhile")
    await page.click("Replace")
    await page.shows("1 file not uploaded")
    assert await contents(world) == expected | {"trip/day/a.txt": b"changed meanwhile"}
    await page.click("Retry", "Replace")
    await page.shows("1 file uploaded")
    assert await contents(world) == expected | {"trip/day/a.txt": b"new"}


async def test_an_upload_replaces_a_file_whose_accents_are_stored_decomposed(world, page, key, tmp_path):
    await world.put("cafe\u0301.txt", data=b"old")
    await page.load(login_link(page.url, key))
    await page.choose(local_file(tmp_path / "caf\u00e9.txt", b"new"))
    await page.click("Replace")
    await page.shows("1 file uploaded")
    assert await contents(world) == {"cafe\u0301.txt": b"new"}


async def test_rename_move_and_delete_touch_only_what_the_user_has_seen_and_can_be_undone(world, page, key):
    await world.put("a.txt", "b.txt", data=b"top")
    await world.put("box/a.txt", "box/deep/c.txt", "box/long gone.txt", data=b"box")
    await world.client.remove(world.key("box/long gone.txt"))
    before = await contents(world)
    await page.load(login_link(page.url, key))
    await page.click("Actions for a.txt", "Rename")
    await page.write("b")
    await page.click("Rename")
    await page.shows("Something here already has this name.")
    await page.click("Cancel", "Select a.txt", "Select b.txt", "Move", "box")
    await page.shows("deep")
    await page.click("Move here")
    await page.shows("Moved “b.txt” to “box”. “a.txt” was not moved.")
    await page.lists("box", "a.txt")
    await page.click("Undo")
    await page.lists("box", "a.txt", "b.txt")
    assert await contents(world) == before

    await page.click("Select all", "Delete")
    await world.put("b.txt", data=b"changed meanwhile")
    await page.click("Delete")
    await page.shows("Deleted 2 items. “b.txt” was not deleted. Somebody has changed this file meanwhile.")
    await page.click("Undo")
    await page.shows("Restored 2 items with 3 files.")
    assert await contents(world) == before | {"b.txt": b"changed meanwhile"}


async def test_a_deleted_folder_is_one_row_and_is_restored_whole(world, page, key):
    await world.put("kept.txt", "box/a.txt", "box/deep/b.txt")
    before = await contents(world)
    await world.client.remove([world.key("box/a.txt"), world.key("box/deep/b.txt")])
    await page.load(login_link(page.url, key))
    await page.click("Deleted files", "box")
    await page.expect("document.querySelectorAll('#rows a').length", 2)
    await page.click("a.txt")
    await page.expect("document.querySelector('.stage pre')?.textContent", "x")
    await page.value("history.back()")
    await page.expect("!document.querySelector('dialog')")
    await page.click("Back to the enclosing folder")
    await page.lists("box")
    await page.click("Restore box")
    await page.shows("No deleted files")
    assert await contents(world) == before


async def test_older_deletions_are_reached_and_a_repository_is_left_alone(world, page, key, monkeypatch):
    monkeypatch.setattr(page_routes, "DELETED_PER_PAGE", 1)
    deleted = ("contract.pdf", "thesis/.git/refs/heads/main", "thesis/notes.txt")
    await world.put("thesis/.git/HEAD", *deleted)
    for name in deleted:
        await world.client.remove(world.key(name))
    await page.load(login_link(page.url, key))
    await page.click("Deleted files")
    await page.lists("thesis")
    await page.click("Filter by name")
    await page.write("CONTR")
    await page.lists("contract.pdf")
    await page.press("Escape")
    await page.lists("thesis")
    await page.click("Show older")
    await page.shows("contract")
    await page.click("Restore thesis")
    await page.shows("Restored “thesis” with 1 file. Left out “main”, which could damage")
    assert [*await contents(world)] == ["thesis/.git/HEAD", "thesis/notes.txt"]


async def test_a_search_shows_paths_and_its_results_can_be_used(world, page, key):
    await world.put("a/Ärzte 1.txt", "b/deep/Ärzte 2.txt", "b/Ärzte/list.txt")
    before = await contents(world)
    results = ("b/Ärzte", "a/Ärzte 1.txt", "b/deep/Ärzte 2.txt")
    await page.load(login_link(page.url, key))
    await page.shows("3 bytes used in your folders")
    await page.click("Filter by name")
    await page.write("ärzte")
    await page.click("Search subfolders")
    await page.lists(*results)
    await page.click(results[2], "Close", results[0])
    await page.lists("list.txt")
    await page.value("history.back()")
    await page.click(f"Select {results[1]}", f"Select {results[2]}", "Move", "Back to the enclosing folder", "b")
    await page.shows("deep")
    await page.click("Move here")
    await page.lists("b/Ärzte", "b/Ärzte 1.txt", "b/Ärzte 2.txt")
    await page.click("Undo")
    await page.shows("Moved back 2 items.")
    await page.lists(*results)
    assert await contents(world) == before
    await page.click(f"Actions for {results[1]}", "Delete", "Delete")
    await page.shows("2 bytes used in your folders")
    await page.press("Escape")
    await page.lists("a", "b")

    await page.click("All files")
    await page.lists(world.folder)
    await page.click("Filter by name")
    await page.write("list.txt")
    await page.click("Search subfolders", f"Actions for {world.key('b/Ärzte/list.txt')}")
    await page.shows("Rename")


async def test_a_folder_or_a_selection_is_one_archive_and_a_lost_chunk_fails_it(world, page, key, tmp_path):
    async def unpacked(name: str) -> dict[str, bytes]:
        with zipfile.ZipFile(io.BytesIO(await downloaded(tmp_path / "downloads" / name))) as archive:
            return {member: archive.read(member) for member in archive.namelist()}

    tree = {"Köln/a.txt": b"a", "Köln/leer/": b"", "Köln/Süd/film": random.randbytes(300_000)}
    for name, data in tree.items():
        await world.put(name + FOLDER_PART * name.endswith("/"), data=data)
    await world.put("b.txt", "c.txt")
    await page.load(login_link(page.url, key))
    await page.click("Actions for Köln", "Download")
    assert await unpacked("Köln.zip") == tree
    await page.click("Select Köln", "Select b.txt", "Download")
    assert await unpacked(f"{world.folder}.zip") == tree | {"b.txt": b"x"}

    await world.put("Köln/unread", data=random.randbytes(300_000))
    chunk = (await world.client.stat(world.key("Köln/unread"), chunk_list=True)).chunks[-1]
    world.lose(chunk.address, str(world.node.node_id))
    page.browser.download_states.clear()
    await page.click("Download")
    async with asyncio.timeout(DEADLINE_S):
        while "canceled" not in page.browser.download_states:
            await page.value("new Promise(resolve => setTimeout(resolve, 30))")
    assert len([*(tmp_path / "downloads").glob("*.zip")]) == 2


async def test_previews_follow_the_order_and_an_earlier_version_can_be_seen_and_restored(world, page, key):
    await world.put("1.png", data=picture(10))
    await world.put("1.png", data=picture(11))
    await world.put("2.jpg", data=picture(20, "JPEG"))
    sound = struct.pack("<4sI8sIHHIIHH4sI", b"RIFF", 8036, b"WAVEfmt ", 16, 1, 1, 8000, 8000, 1, 8, b"data", 8000)
    await world.put("10.wav", data=sound + bytes(8000))
    await world.put("11.pdf", data=picture(10, "PDF"))
    await page.load(login_link(page.url, key))
    await page.click("1.png")
    await page.expect(PICTURE_WIDTH, 11)
    await page.swipe(-150)
    await page.expect(PICTURE_WIDTH, 20)
    await page.click("Next")
    await page.expect("document.querySelector('audio')?.duration", 1)
    await page.click("Next")
    await page.shows("Open the PDF")
    await page.value("history.back()")
    await page.lists("1.png", "2.jpg", "10.wav", "11.pdf")

    await page.click("Actions for 1.png", "Versions")
    await page.shows(f" by {(await world.client.status()).name}")
    await page.click("Preview", "Next")
    await page.expect(PICTURE_WIDTH, 10)
    await page.click("Restore")
    await page.shows("Restored “1.png”")
    await page.expect("document.querySelector('#rows img')?.naturalWidth", 10)  # the new tile has replaced the old one
    await page.click("1.png")
    await page.expect(PICTURE_WIDTH, 10)
    assert (await contents(world))["1.png"] == picture(10)


async def test_the_keyboard_alone_works_in_a_folder_of_which_few_rows_exist(world, page, key):
    await asyncio.gather(*(world.put(f"many/note {number}.txt", data=bytes(number % 7)) for number in range(200)))
    await page.resize(DESKTOP)
    await page.load(page.url)
    await page.write(key.name)
    await page.press("Tab")
    await page.write(key.secret_access_key)
    await page.press("Enter")
    await page.expect(FOCUS, "many, folder")
    await page.press("Enter")
    await page.expect(FOCUS, "note 0.txt")
    await page.press("End", "ArrowUp")
    await page.expect(f"spot('note 198.txt') && {FOCUS}", "note 198.txt")
    assert await page.value("document.querySelectorAll('#rows a').length") < 60

    await page.press("Delete", "Enter")  # Cancel has the focus
    await page.expect(FOCUS, "note 198.txt")
    await page.press(" ", "/")
    await page.write("NÖTE 77")
    await page.lists("note 77.txt", "note 177.txt")
    await page.press("ArrowDown", "Delete")
    await page.shows("Delete “note 77.txt”?")  # and not the selected file, which the filter hides
    await page.press("Tab", "Enter")
    await page.lists("note 177.txt")
    await page.press("F2")
    await page.write("note 77 renamed")
    await page.press("Enter")
    await page.expect(FOCUS, "note 77 renamed.txt")
    await page.press("Ctrl+z")
    await page.lists("note 77.txt", "note 77 renamed.txt")
    await page.press("Escape", "Backspace")
    await page.expect(FOCUS, "many, folder")
    await page.press("Enter")
    await page.expect(FOCUS, "note 77 renamed.txt")
    await page.click("Size")
    await page.expect("document.querySelector('#rows a').textContent", "note 6.txt")
    await page.click("Name")


async def test_a_key_that_may_only_read_is_offered_no_changes(world, page, key):
    await world.put("a.txt")
    await page.load(login_link(page.url, await world.client.create_access("reader", True, world.folder)))
    await page.click("Actions for a.txt")
    await page.expect(
        "[...front().querySelectorAll('button')].map(one => one.textContent)", ["Select", "Download", "Share"]
    )
    assert "Upload" not in await page.value("document.body.innerText")


async def test_a_first_visit_fetches_all_files_of_the_page_at_once_and_a_later_one_none(page, world, key):
    await world.put("note.txt", data=b"tea")
    for _ in range(2):
        await page.load(login_link(page.url, key))
        await page.lists("note.txt")
    files = await page.value("performance.getEntriesByType('resource').filter(({name}) => name.includes('/.page/'))")
    document = await page.value("document.documentElement.outerHTML")
    paths = {urlsplit(file["name"]).path for file in files}
    assert 1 < len(paths) <= 6, "a browser has six connections"
    assert [path for path in paths if path not in document] == [], "they would need another round trip"
    assert [file["name"] for file in files if file["transferSize"] and not file["name"].endswith(".svg")] == []
