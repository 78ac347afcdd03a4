"""Uploads from the file page in Chromium: repeated, interrupted, in parts, and through proxies."""

import asyncio
import os
import random
import time
from functools import partial

import pytest
import pytest_asyncio

from dfs_core.gateway.drive.login_token import login_link
from dfs_core.gateway.http.endpoint import Endpoint
from dfs_core.gateway.http.listener import running
from dfs_core.gateway.run import serve_drive
from dfs_core.limits import MIB
from tests.support.drive import serving, stored_parts
from tests.support.waiting import TEST_TIMEOUT_S, eventually
from tests.support.weak_link import weak_link

from .proxies import printed, proxy
from .test_file_page import contents, key, local_file, page, shared_page

__all__ = ("key", "page", "shared_page")

pytestmark = [pytest.mark.needs("chromium"), pytest.mark.timeout(TEST_TIMEOUT_S), pytest.mark.xdist_group("uploads")]

WAITS = "The upload will continue by itself."
FILM_BYTES = 18 * MIB  # two parts


@pytest_asyncio.fixture(loop_scope="module")
async def link(page, key):
    async with weak_link(page.url) as link:
        await page.load(login_link(link.url, key))
        await page.shows("This folder is empty")
        yield link


@pytest_asyncio.fixture(loop_scope="module")
async def film(world, page, link, tmp_path):
    """A file that is to replace another. The link has broken in its second part."""
    await world.put("film.bin", data=b"old")
    link.limit = 17 * MIB
    await page.choose(file := local_file(tmp_path / "film.bin", bytes(FILM_BYTES)))
    await page.click("Replace")
    await page.shows(WAITS)
    assert await contents(world) == {"film.bin": b"old"}
    return file


async def is_stored(world, file) -> bool:
    return await contents(world) == {file.name: file.read_bytes()}


def change_unnoticed(file) -> None:
    """Change both parts of a file, but neither its size nor its date."""
    before = file.stat()
    file.write_bytes(b"x" * FILM_BYTES)
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.mark.parametrize("has_checksums", [True, False])
async def test_only_contents_decide_which_files_are_skipped_or_asked_about(world, page, link, tmp_path, has_checksums):
    if not has_checksums:  # as over plain HTTP under another name than localhost
        await page.value("delete Crypto.prototype.subtle")
    names = ("a.txt", "twin/a.txt", "trio/a.txt", "b.txt", ".DS_Store")
    files = [local_file(tmp_path / name, name.encode()) for name in names]
    await page.choose(*files)
    await page.shows("5 files uploaded")
    await world.client.remove(world.key("a (2).txt"))
    for file in files:
        os.utime(file)
    await page.choose(*reversed(files))
    await page.shows("4 files already here")
    await page.shows("1 file uploaded")
    local_file(files[3], b"other")  # with the size and the date of the stored file
    await page.choose(*files[:4])
    await page.shows("A different “b.txt” is already here")
    await page.click("Keep both")
    await page.shows("3 files already here")
    await page.shows("1 file uploaded")
    await page.choose(*files[1:4])
    await page.shows("Nothing to upload")
    assert sorted((await contents(world)).values()) == sorted([b"other", *map(str.encode, names)])


async def test_a_large_file_is_compared_to_its_end_without_a_transfer(world, page, link, tmp_path):
    await world.put("same.bin", "other.bin", data=bytes(FILM_BYTES))
    same = local_file(tmp_path / "same.bin", bytes(FILM_BYTES))
    await page.choose(same, local_file(tmp_path / "other.bin", bytes(FILM_BYTES - 1) + b"x"))
    await page.shows("A different “other.bin” is already here")
    assert link.sent + link.received < MIB


async def test_a_stored_file_that_cannot_be_compared_holds_up_no_other(world, page, link, tmp_path):
    await world.put("a.bin", data=(data := random.randbytes(300_000)))
    chunk = (await world.client.stat(world.key("a.bin"), chunk_list=True)).chunks[-1]
    world.lose(chunk.address, str(world.node.node_id))
    await page.choose(local_file(tmp_path / "a.bin", data), local_file(tmp_path / "b.bin", b"b"))
    await page.shows("1 of 2 done · A file with this name and size is here, but the drive cannot read it.")
    await world.client.remove(world.key("a.bin"))
    await page.click("Retry")
    await page.shows("2 files uploaded")
    assert await world.names() == ["a.bin", "b.bin"]


@pytest.mark.parametrize("date", ["undefined", "NaN", "0", "3600000", "-1e12", "5e12", "1e30"])
async def test_a_file_with_an_absurd_date_gets_that_of_its_upload(world, page, link, tmp_path, date):
    await world.put("a.txt")
    await page.browser.value(f"void Object.defineProperty(File.prototype, 'lastModified', {{value: {date}}})")
    before_ns = time.time_ns()
    await page.choose(local_file(tmp_path / "a.txt", b"new"))
    await page.expect("front().innerText.includes('Yours: 3 bytes\\n')")
    await page.click("Replace")
    await page.shows("1 file uploaded")
    assert before_ns <= (await world.client.find(world.key("a.txt")))[0].mtime_ns <= time.time_ns()


async def test_uploads_outlast_an_absent_drive_and_lost_answers(world, page, link, tmp_path):
    link.limit = 0
    await page.choose(*(local_file(tmp_path / name, b"") for name in "abcde"))
    await page.shows(WAITS)
    link.mend()
    link.fatal_answer = b"HTTP/1.1 201"
    await page.shows("0 of 5 done · The drive does not answer.")
    link.mend()
    await page.shows("5 files uploaded")
    assert await contents(world) == dict.fromkeys("abcde", b"")


async def test_an_interrupted_upload_leaves_the_old_file_and_continues_with_the_connection(world, page, link, tmp_path):
    await world.put("film.bin", data=b"old")
    link.limit = MIB  # Chromium's emulated offline mode would let the upload finish
    await page.choose(file := local_file(tmp_path / "film.bin", bytes(3 * MIB)))
    await page.click("Replace")
    await page.shows(WAITS)
    assert await contents(world) == {"film.bin": b"old"}
    link.mend()
    await page.shows("1 file uploaded")
    assert await is_stored(world, file)


async def test_an_upload_gives_up_its_connection_when_the_device_goes_offline(world, page, link, tmp_path):
    link.silent_at = MIB
    await page.choose(file := local_file(tmp_path / "film.bin", bytes(3 * MIB)))
    await link.silenced.wait()
    await page.value("dispatchEvent(new Event('offline'))")
    await page.shows("1 file uploaded")
    assert await is_stored(world, file)


async def test_an_upload_gives_up_its_connection_when_the_shared_address_has_moved(world, page, key, tmp_path):
    await world.client.set_shared_address("127.0.0.1")
    await page.browser.call("Security.setIgnoreCertificateErrors", ignore=True)
    ready = asyncio.Queue()
    drives = (serve_drive(world.client, Endpoint("127.0.0.1", 0, names=("nas",)), ready.put_nowait) for _ in range(2))
    async with running(*drives), weak_link((await ready.get()).url) as link:
        await page.load(login_link(link.url.replace("http:", "https:"), key))
        await page.shows("This folder is empty")
        link.silent_at = link.sent + MIB
        await page.choose(file := local_file(tmp_path / "film.bin", bytes(3 * MIB)))
        await link.silenced.wait()
        link.target = (await ready.get()).url
        for writer in link.writers:
            if writer.transport.is_reading():  # the next machine resets a connection only if the browser sends on it
                writer.transport.abort()
        await page.shows("1 file uploaded")
    await world.client.unset_shared_address()
    assert await is_stored(world, file)


async def test_an_upload_waits_for_a_new_login(world, page, key, link, tmp_path):
    await world.put("a.txt")
    await page.choose(file := local_file(tmp_path / "a.txt", b"new"))
    await page.shows("A different “a.txt” is already here")
    await page.browser.call("Network.clearBrowserCookies")
    await page.click("Replace")
    await page.sign_in(key.name, key.secret_access_key)
    await page.shows("1 file uploaded")
    assert await is_stored(world, file)


async def test_a_large_upload_continues_by_itself_with_a_restarted_drive(world, page, link, film):
    async with serving(world.client) as link.target:
        link.mend()
        await page.shows("1 file uploaded")
    assert link.sent < FILM_BYTES + 3 * MIB
    assert await is_stored(world, film)


@pytest.mark.parametrize("meanwhile", ["new date", "changed", "expired"])
async def test_after_a_reload_only_equal_parts_are_used(world, page, link, film, meanwhile):
    await page.browser.value("Event.prototype.preventDefault = () => {}")  # the page would ask before it is left
    await page.load(page.url)
    if meanwhile == "new date":
        os.utime(film, (2e8, 2e8))
    if meanwhile == "changed":
        change_unnoticed(film)
    if meanwhile == "expired":
        await world.client.remove(await stored_parts(world.client, world.folder))
    link.mend()
    await page.load(link.url)
    await page.choose(film)
    await page.click("Replace")
    await page.shows("1 file uploaded")
    assert (link.sent < FILM_BYTES + 3 * MIB) == (meanwhile == "new date")
    assert await is_stored(world, film)
    assert (await world.client.find(world.key(film.name)))[0].mtime_ns == film.stat().st_mtime_ns


async def test_a_file_that_changes_during_its_upload_is_not_stored(world, page, link, film):
    change_unnoticed(film)
    link.mend()
    await page.shows("This file has changed or gone since you chose it.")
    assert await contents(world) == {"film.bin": b"old"}


async def test_a_conflict_at_the_end_is_asked_about_and_keeps_the_parts(world, page, link, film):
    await world.put("film.bin", data=b"changed meanwhile")
    link.mend()
    await page.click("Retry", "Replace")
    await page.shows("1 file uploaded")
    assert link.sent < FILM_BYTES + 5 * MIB
    assert await is_stored(world, film)


async def test_stopping_removes_the_parts_once_the_drive_is_back(world, page, link, film):
    parts = partial(stored_parts, world.client, world.folder)
    await page.click("Stop uploading", "Stop")
    await page.shows("1 file not uploaded")
    assert await parts()
    link.mend()
    await eventually(parts, lambda left: not left)
    assert await contents(world) == {"film.bin": b"old"}


@pytest.mark.needs("nginx", "caddy")
@pytest.mark.parametrize(("program", "limit", "mib"), [("nginx", "0", 2), ("caddy", "0", 2), ("nginx", "20000000", 20)])
async def test_the_page_works_behind_the_proxies_of_the_guide(world, page, key, tmp_path, program, limit, mib):
    site = printed(program, page.url).replace("client_max_body_size 0", f"client_max_body_size {limit}")
    await page.browser.call("Security.setIgnoreCertificateErrors", ignore=True)
    async with proxy(program, site, tmp_path) as url:
        await page.load(login_link(url, key))
        await page.choose(file := local_file(tmp_path / "50% of #1?ü.bin", bytes(mib * MIB)))
        await page.shows("1 file uploaded")
        assert await is_stored(world, file)
        await page.click(f"Actions for {file.name}", "Rename")
        await page.write("renamed")
        await page.click("Rename")
        await page.lists("renamed.bin")


async def test_the_page_shows_the_room_of_the_open_folder_in_one_line_on_a_phone(world, page, key):
    limited = "a folder with a name that is too long for a phone"
    await world.put(f"{limited}/a", "family/a", data=bytes(2048))
    await world.client.set_quota(world.key(limited), 6 * MIB)
    await page.resize((390, 780))
    await page.load(login_link(page.url, key))
    await page.shows("used in your folders")
    await page.value(f"location.hash = '#/{world.key(limited)}/'")
    await page.shows("6.00 MiB free · 2.00 KiB of 6.00 MiB used in")
    await page.expect("space.scrollHeight <= space.clientHeight && document.body.scrollWidth <= innerWidth")
    await page.value(f"location.hash = '#/{world.key('family')}/'")
    await page.shows("used in your folders")


@pytest.mark.parametrize("size", [12 * MIB, FILM_BYTES], ids=["whole", "in parts"])
async def test_the_page_names_a_quota_and_goes_on_once_it_is_raised(world, page, key, tmp_path, size):
    await world.client.set_quota(world.folder, 500)
    await page.load(login_link(page.url, key))
    await page.shows(f"500 bytes free · 0 bytes of 500 bytes used in {world.folder}")
    await page.choose(file := local_file(tmp_path / "film.bin", bytes(size)))
    await page.shows("The folder is too full.")
    assert not await stored_parts(world.client, world.folder)
    await world.client.set_quota(world.folder, size)
    await page.click("Retry")
    await page.shows("1 file uploaded")
    assert await is_stored(world, file)
