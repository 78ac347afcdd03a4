"""The tiles and the preview of pictures in Chromium, on a real node."""

import asyncio
import io
import zipfile
from pathlib import Path

import pytest
from aiohttp import web

from dfs_core.gateway.drive import page_routes
from dfs_core.gateway.drive.errors import DriveError
from dfs_core.gateway.drive.login_token import login_link
from dfs_core.limits import MIB
from tests.support.drive import serving
from tests.support.pictures import photo
from tests.support.waiting import TEST_TIMEOUT_S
from tests.support.weak_link import weak_link

from .file_page import DESKTOP, PHONE
from .test_file_page import FOCUS, PICTURE_WIDTH, downloaded, key, page, shared_page

__all__ = ["key", "page", "shared_page"]

pytestmark = [pytest.mark.needs("chromium"), pytest.mark.timeout(TEST_TIMEOUT_S), pytest.mark.xdist_group("gallery")]

PICTURED = "[...document.querySelectorAll('#rows :is(img, canvas) + * + a')].map(link => link.title)"
FRAMES = """Object.fromEntries([...document.querySelectorAll('#rows canvas')].map(canvas => [
    canvas.parentElement.textContent, [canvas.width, canvas.getContext('2d').getImageData(9, 9, 1, 1).data[0] > 200]
]))"""
REQUESTED = "performance.getEntriesByType('resource').map(each => each.name).filter(url => url.includes('.jpg'))"
TITLE = "document.querySelector('.preview h2')?.textContent"
SAVE_DATA = "void Object.defineProperty(navigator, 'connection', {value: {saveData: true}})"
VIDEOS = {file.name: file.read_bytes() for file in sorted(Path(__file__).with_name("videos").glob("*.[mw][ope]*"))}
UNKNOWN_CODEC = VIDEOS["upright.mov"].replace(b"avc1", b"zzzz")  # like HEVC in a browser without its decoder


async def test_a_browser_that_saves_data_gets_originals_only_by_zoom_and_download(world, page, key, tmp_path):
    original = photo(size=(2000, 1500))
    for name in ("1.jpg", "2.jpg", "3.jpg", "papers/scan.jpg", "papers/a.pdf", "papers/b.pdf", "papers/c.pdf"):
        await world.put(name, data=original)
    await page.load(login_link(page.url, key))
    await page.expect(PICTURED, ["1.jpg", "2.jpg", "3.jpg"])
    await page.browser.value(SAVE_DATA)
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
    await page.shows("This picture is damaged")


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


async def test_a_picture_that_stays_on_screen_becomes_its_original_and_one_that_may_move_is_that_at_once(
    world, page, key
):
    await world.put("a.jpg", data=photo(size=(2000, 1500)))
    await world.put("b.webp", data=photo(size=(1800, 100), kind="WEBP"))
    await page.load(login_link(page.url, key))
    await page.click("a.jpg")
    await page.expect(PICTURE_WIDTH, 2000)
    await page.browser.value(SAVE_DATA)
    await page.click("Next")
    await page.expect(PICTURE_WIDTH, 1800)


async def test_a_mouse_zooms_and_moves_the_original(world, page, key):
    box = "document.querySelector('.stage img').getBoundingClientRect()"
    click = {"button": "left", "clickCount": 1}
    await world.put("a.png", "b.png", data=photo(size=(1000, 4000), kind="PNG"))
    await page.resize(DESKTOP)
    await page.load(login_link(page.url, key))
    await page.browser.value(SAVE_DATA)
    await page.click("a.png")
    await page.expect(f"!document.querySelector('[aria-busy]') && {PICTURE_WIDTH}", 400)
    fitted = await page.value(f"{box}.width")
    await page.mouse("mousePressed", 640, 400, **click)
    await page.mouse("mouseReleased", 640, 400, **click)
    await page.expect(PICTURE_WIDTH, 1000)
    await page.expect(f"Math.round({box}.width)", DESKTOP[0])
    top = await page.value(f"{box}.top")
    await page.mouse("mousePressed", 640, 400, **click)
    await page.mouse("mouseMoved", 640, 300, button="left", buttons=1)
    await page.mouse("mouseReleased", 640, 300, **click)
    await page.expect(f"Math.round({top} - {box}.top)", 100)

    await page.click("Next")
    await page.expect(f"{PICTURE_WIDTH} === 400 && {box}.width", fitted)
    await page.mouse("mouseWheel", 640, 400, deltaX=0, deltaY=-300)
    await page.expect(f"{PICTURE_WIDTH} === 1000 && Math.round({box}.width / {fitted})", 2)
    await page.mouse("mousePressed", 640, 400, **click)
    await page.mouse("mouseReleased", 640, 400, **click)
    await page.expect(f"{box}.width", fitted)


async def test_videos_get_their_first_frame_from_a_few_ranges(world, page, key):
    padding = (8 * MIB).to_bytes(4) + b"free" + bytes(8 * MIB - 8)
    index = VIDEOS["upright.mov"].rindex(b"moov") - 4
    for name, data in VIDEOS.items():
        at = index if name == "upright.mov" else len(data)
        await world.put(name, data=data[:at] + padding + data[at:])
    for name, data in {"codec.mov": UNKNOWN_CODEC, "cut.mov": VIDEOS["upright.mov"][:-300], "empty.mp4": b""}.items():
        await world.put(name, data=data)
    async with weak_link(page.url) as link:
        await page.load(login_link(link.url, key))
        await page.shows_tiles()
    assert await page.value(FRAMES) == {name: [180 if name == "upright.mov" else 320, True] for name in VIDEOS}
    assert link.received < 2 * MIB


async def test_a_tile_waits_for_a_frame_that_comes_after_the_end_of_the_seek(world, page, key):
    # A busy Chromium does this by itself, but only for about one video in fifty.
    draw_nothing_at_first = """{
        const context = CanvasRenderingContext2D.prototype, draw = context.drawImage;
        let calls = 0;
        context.drawImage = function (...values) { if (++calls > 3) draw.apply(this, values); };
    }"""
    await world.put("trip/day.mov", data=VIDEOS["upright.mov"])
    await page.load(login_link(page.url, key))
    await page.browser.value(draw_nothing_at_first)
    await page.click("trip")
    await page.expect(PICTURED, ["day.mov"])
    assert await page.value(FRAMES) == {"day.mov": [180, True]}


async def test_swipes_pass_videos_and_leave_out_sidecars(world, page, key):
    await world.put("1.jpg", "4.jpg", "5.jpg", data=photo())
    await world.put("1.jpg.json", "1.xmp", "2.AAE", "4.CR3", "4.THM")
    await world.put("2.mov", data=VIDEOS["upright.mov"])
    await world.put("3.mov", data=UNKNOWN_CODEC)
    await page.load(login_link(page.url, key))
    await page.click("1.jpg")
    await page.shows("1 of 5")
    await page.swipe(-150)
    await page.expect("document.querySelector('.stage video')?.videoHeight", 320)
    video = await page.value("document.querySelector('.stage video').getBoundingClientRect()")
    await page.swipe(150, y=video["bottom"] - 20)  # on the slider
    await page.swipe(-150, y=video["top"] + 100)
    await page.shows("This browser cannot play this video")
    await page.shows("Download (")
    await page.click("Next", "Delete")
    await page.shows("Delete “4.jpg”?")
    await page.click("Delete")
    await page.expect(TITLE, "5.jpg")
    await page.click("Close", "1.jpg.json", "Previous")
    await page.expect(TITLE, "1.xmp")


async def test_a_third_of_pictures_opens_as_tiles_and_a_choice_lasts_until_signing_out(world, page, key):
    await world.put("1.jpg", data=photo())
    await world.put("1.CR3", "1.xmp")
    await page.load(login_link(page.url, key))
    await page.click("Show as a list")
    await page.load(page.url)
    await page.expect("!!spot('Show as tiles')")
    await page.click(f"Signed in as {key.name}", "Sign out")
    await page.shows("Sign in to your files")
    assert world.folder not in await page.value("Object.keys(localStorage).join()")


CAPTIONS = """[...document.querySelectorAll("#rows > div")].map((tile) => [...tile.querySelectorAll(".above, .stem")]
  .filter((text) => text.checkVisibility({opacityProperty: true})).map((text) => text.textContent))"""


async def test_the_open_folder_is_downloaded_and_found_and_deleted_files_have_tiles(world, page, key, tmp_path):
    await world.put("trip/day.jpg", "gone.jpg", data=photo())
    await world.put("trip/day.mov", "gone.mov", data=VIDEOS["upright.mov"])
    await world.client.remove([world.key("gone.jpg"), world.key("gone.mov")])
    await page.load(login_link(page.url, key))
    await page.click("Download")
    with zipfile.ZipFile(io.BytesIO(await downloaded(tmp_path / f"downloads/{world.folder}.zip"))) as archive:
        assert archive.read(world.key("trip/day.jpg")) == photo()
    await page.click("Filter by name")
    await page.write("day")
    await page.click("Search subfolders")
    await page.expect(PICTURED, ["trip/day.jpg", "trip/day.mov"])
    await page.expect(CAPTIONS, [["trip/", "day"]] * 2)
    await page.click("Deleted files")
    await page.expect(f"{PICTURED}.sort()", ["gone.jpg", "gone.mov"])
    await page.click("Restore gone.jpg")
    await page.expect(PICTURED, ["gone.mov"])


async def test_a_temporary_failure_is_told_in_the_drives_words_and_tried_again(world, page, key, monkeypatch):
    is_busy = True

    async def picture(request):
        if is_busy:
            raise DriveError(503, "The <b>decoder</b> is busy.")
        return web.Response(body=photo(), content_type="image/jpeg")

    monkeypatch.setitem(page_routes.ROUTES, ("GET", "picture"), picture)
    await world.put("a.png", data=b"like a HEIC, the original is of no use to the browser")
    async with serving(world.client) as url:
        await page.load(login_link(url, key))
        await page.shows_tiles()
        await page.click("a.png")
        await page.shows("The <b>decoder</b> is busy.")
        is_busy = False
        await page.expect(PICTURE_WIDTH, 400)
        await page.expect(PICTURED, ["a.png"])
