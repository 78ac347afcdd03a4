"""The tiles and the preview of pictures in Chromium, on a real node."""

import asyncio

import pytest

from dfs_core.gateway.drive.login_token import login_link
from tests.support.pictures import photo
from tests.support.waiting import TEST_TIMEOUT_S

from .file_page import DESKTOP, PHONE
from .test_file_page import FOCUS, PICTURE_WIDTH, downloaded, key, page, shared_page

__all__ = ["key", "page", "shared_page"]

pytestmark = [pytest.mark.needs("chromium"), pytest.mark.timeout(TEST_TIMEOUT_S), pytest.mark.xdist_group("gallery")]

PICTURED = "[...document.querySelectorAll('#rows img + * + a')].map(link => link.title)"
REQUESTED = "performance.getEntriesByType('resource').map(each => each.name).filter(url => url.includes('.jpg'))"


async def test_a_folder_of_pictures_opens_as_tiles_and_only_zoom_and_download_get_originals(world, page, key, tmp_path):
    original = photo(size=(2000, 1500))
    for name in ("1.jpg", "2.jpg", "3.jpg", "papers/scan.jpg", "papers/lease.pdf"):
        await world.put(name, data=original)
    await page.load(login_link(page.url, key))
    await page.expect(PICTURED, ["1.jpg", "2.jpg", "3.jpg"])
    await page.click("1.jpg")
    await page.expect(PICTURE_WIDTH, 1600)
    await page.expect(f"{REQUESTED}.some(url => url.includes('2.jpg?picture=1600'))")
    assert all("?picture=" in url for url in await page.value(REQUESTED))
    await page.click("Download")
    assert await downloaded(tmp_path / "downloads/1.jpg") == original
    await page.browser.call("Emulation.setPageScaleFactor", pageScaleFactor=2)
    await page.expect(PICTURE_WIDTH, 2000)
    await page.browser.call("Emulation.setPageScaleFactor", pageScaleFactor=1)

    await page.click("Close", "papers", "Show as tiles")
    await page.expect(PICTURED, ["scan.jpg"])


async def test_a_picture_without_a_thumbnail_keeps_its_name_and_its_preview(world, page, key):
    await world.put("a.jpg", data=photo())
    await world.put("b.jpg", data=photo(size=(50, 30), kind="BMP"))
    await world.put("c.jpg", data=b"damaged")
    await page.load(login_link(page.url, key))
    await page.shows_tiles()
    assert await page.value(PICTURED) == ["a.jpg"]
    await page.click("a.jpg", "Next")
    await page.expect(PICTURE_WIDTH, 50)
    await page.click("Next")
    await page.shows("This browser cannot show this file.")


async def test_a_preview_says_that_it_loads_and_takes_the_keys_of_its_buttons(world, page, key):
    note = "getComputedStyle(document.querySelector('.stage') ?? document.body, '::before').content"
    await world.put("a.jpg", data=photo())
    await page.browser.call("Fetch.enable", patterns=[{"urlPattern": "*picture=1600*"}])
    await page.load(login_link(page.url, key))
    await page.click("a.jpg")
    await page.expect(note, '"Loading…"')
    await page.browser.call("Fetch.disable")
    await page.expect(note, "none")
    await page.press("Delete")
    await page.shows("Delete “a.jpg”?")


async def test_the_keyboard_works_among_many_tiles_of_which_few_are_requested(world, page, key):
    await asyncio.gather(*(world.put(f"{number}.jpg", data=photo(size=(8, 6))) for number in range(200)))
    await page.resize(DESKTOP)
    await page.load(login_link(page.url, key))
    await page.shows_tiles()
    assert len(await page.value(REQUESTED)) <= 60
    await page.press("ArrowDown", "ArrowRight")
    await page.expect(FOCUS, "7.jpg")
    await page.press(" ", "Shift+ArrowDown")
    await page.shows("7 selected")
    await page.press("Escape", "Enter")
    await page.shows("14 of 200")
    await page.press("ArrowRight", "Escape")
    await page.expect(FOCUS, "14.jpg")

    await page.press(*["ArrowDown"] * 15, "g")
    await page.expect(f"!!spot('Show as tiles') && !!spot('104.jpg') && {FOCUS}", "104.jpg")
    await page.press("g")
    await page.resize(PHONE)
    await page.expect(f"{PICTURED}.includes('104.jpg') && !!spot('104.jpg')")
    await page.press("Tab", "Enter")
    await page.shows("Rename")


async def test_tiles_that_leave_are_cancelled_and_failed_ones_return_with_the_connection(world, page, key):
    await asyncio.gather(*(world.put(f"{number:02}.jpg", data=photo(size=(8, 6))) for number in range(99)))
    await page.browser.call("Fetch.enable", patterns=[{"urlPattern": "*/0?.jpg*"}])  # these never get an answer
    await page.load(login_link(page.url, key))
    await page.expect(FOCUS, "00.jpg")
    await page.press("End")
    await page.expect(f"{PICTURED}.includes('98.jpg')")
    await page.browser.call("Fetch.disable")

    await page.network(offline=True)
    await page.press("Home")
    await page.shows_tiles()
    assert "10.jpg" not in await page.value(PICTURED)
    await page.network()
    await page.expect(f"{PICTURED}.includes('10.jpg')")
