"""Signing in, uploading and downloading in Chromium and in Firefox, also over HTTPS with the drive's authority."""

import asyncio
import io
import random
import zipfile
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio

from dfs_core.gateway.drive.login_token import login_link
from dfs_core.gateway.http.endpoint import AUTHORITY_PATH, Endpoint
from dfs_core.gateway.http.listener import running
from dfs_core.gateway.run import serve_drive
from dfs_core.limits import MIB
from tests.support.drive import serving
from tests.support.waiting import TEST_TIMEOUT_S, eventually
from tests.support.weak_link import weak_link

from .authority import CHROMIUM_DATABASE, trust
from .chromium import chromium
from .file_page import FilePage
from .firefox import FirefoxPage, firefox
from .test_file_page import AWKWARD_NAMES, contents, key, local_file

__all__ = ("key",)

pytestmark = [
    pytest.mark.needs("chromium", "firefox-esr", "certutil"),
    pytest.mark.timeout(TEST_TIMEOUT_S),
    pytest.mark.xdist_group("both browsers"),
]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def urls(world_of_file):
    ready = asyncio.Queue()
    secure = serve_drive(world_of_file.client, Endpoint("127.0.0.1", 0, names=("127.0.0.1",)), ready.put_nowait)
    async with serving(world_of_file.client) as plain, running(secure):
        yield {"http": plain, "https": (await ready.get()).url}


@pytest_asyncio.fixture(scope="module", loop_scope="module", params=["chromium", "firefox"])
async def browser(request, urls, tmp_path_factory):
    """A page in a browser that trusts the drive's authority, and the folder of its downloads."""
    home = tmp_path_factory.mktemp("home")
    authority, downloads = home / "authority.crt", home / "downloads"
    downloads.mkdir()
    async with aiohttp.ClientSession() as http, http.get(urls["https"] + AUTHORITY_PATH, ssl=False) as answer:
        authority.write_bytes(await answer.read())
    if request.param == "firefox":
        trust(authority, home / "profile")
        async with firefox(home / "profile", downloads) as started:
            await (page := FirefoxPage(started, "")).prepare()
            yield page, downloads
    else:
        trust(authority, home / CHROMIUM_DATABASE)
        async with chromium(home=home) as started:
            await started.save_downloads_in(downloads)
            await (page := FilePage(started, "")).prepare()
            yield page, downloads


@pytest_asyncio.fixture(loop_scope="module", params=["http", "https"])
async def page(request, browser, urls):
    page, _ = browser
    page.url = urls[request.param]
    yield page
    assert await page.value("faults") == []
    await page.value("fetch('/?logout', {method: 'POST', headers: {'X-Dfs-Page': '1'}}).then(() => null)")


async def take_download(path: Path, is_complete) -> bytes:
    async def read() -> bytes:
        return path.read_bytes() if path.exists() else b""

    content = await eventually(read, is_complete)
    path.unlink()
    return content


async def test_a_secret_and_a_qr_code_sign_in_until_the_user_signs_out(world, page, key):
    await page.load(page.url)
    await page.sign_in(key.name, "wrong")
    await page.shows("The name or the secret is wrong.")
    await page.sign_in(key.name, key.secret_access_key)
    await page.shows("This folder is empty")
    await page.load(page.url)
    await page.click(f"Signed in as {key.name}", "Sign out")
    await page.shows("Sign in to your files")
    await page.load(page.url)
    await page.shows("Sign in to your files")
    await page.load(login_link(page.url, key))
    await page.shows("This folder is empty")


async def test_small_empty_and_large_files_are_uploaded_across_a_broken_connection(world, page, key, tmp_path):
    files = {AWKWARD_NAMES[-1]: b"small", "empty": b"", "film.bin": random.randbytes(1000) + bytes(16 * MIB)}
    chosen = [local_file(tmp_path / name, content) for name, content in files.items()]
    async with weak_link(page.url) as link:
        await page.load(login_link(link.url.replace("http", page.url.partition(":")[0]), key))
        await page.shows("This folder is empty")
        link.limit = link.sent + MIB
        await page.choose(*chosen)
        await page.shows("The upload will continue by itself.")
        link.mend()
        await page.shows("3 files uploaded")
        assert await contents(world) == files
        await page.choose(*chosen[:2])
        await page.shows("2 files already here")
        await page.load(page.url)


async def test_a_file_and_a_folder_are_downloaded(world, page, browser, key):
    _, downloads = browser
    content = random.randbytes(300_000)
    await world.put("Köln/a.bin", "Übung.bin", data=content)
    await page.load(login_link(page.url, key))
    await page.click("Actions for Übung.bin", "Download")
    await take_download(downloads / "Übung.bin", lambda found: found == content)
    await page.click("Actions for Köln", "Download")
    archive = await take_download(downloads / "Köln.zip", lambda found: zipfile.is_zipfile(io.BytesIO(found)))
    assert zipfile.ZipFile(io.BytesIO(archive)).read("Köln/a.bin") == content
