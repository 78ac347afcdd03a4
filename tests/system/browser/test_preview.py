"""The preview and the tiles under a finger, in the dark, on a narrow screen, and when the drive goes away."""

import asyncio
import io
import struct

import pytest
from PIL import Image
from PIL.ExifTags import Base

from dfs_core.encoding.control_messages import RetrieveFile
from dfs_core.errors import NoMajority
from dfs_core.gateway.drive.login_token import login_link
from dfs_core.limits import MIB
from tests.support.pictures import encoded, photo
from tests.support.waiting import TEST_TIMEOUT_S
from tests.support.weak_link import weak_link

from .file_page import PHONE
from .test_file_page import FOCUS, PICTURE_WIDTH, key, page, shared_page

__all__ = ("key", "page", "shared_page")

pytestmark = [pytest.mark.needs("chromium"), pytest.mark.timeout(TEST_TIMEOUT_S), pytest.mark.xdist_group("preview")]

TITLE = "document.querySelector('.preview h2')"
PLAYER = "document.querySelector('.stage audio')"


async def test_a_long_swipe_shows_the_previous_photo_and_a_double_tap_zooms(world, page, key):
    await world.put("1.jpg", "2.jpg", data=photo())
    await page.load(login_link(page.url, key))
    await page.click("2.jpg")
    await page.expect(PICTURE_WIDTH, 400)
    moves = [("touchMove", [{"x": x, "y": 350}]) for x in range(70, 330, 10)]
    for kind, points in (("touchStart", [{"x": 60, "y": 350}]), *moves, ("touchEnd", [])):
        await page.browser.call("Input.dispatchTouchEvent", type=kind, touchPoints=points)
    await page.expect(f"{PICTURE_WIDTH} && {TITLE}.textContent", "1.jpg")
    await page.browser.value("void Object.defineProperty(Event.prototype, 'timeStamp', {value: 0})")  # however slow
    for width in (2.5 * PHONE[0], PHONE[0]):
        for _ in range(2):
            await page.tap({"x": 200, "y": 350})
        await page.expect("Math.round(document.querySelector('.stage img').getBoundingClientRect().width)", width)
    assert await page.value(f"{TITLE}?.textContent") == "1.jpg", "the browser has gone back"


async def test_a_text_follows_its_byte_order_mark_and_undecodable_bytes_are_replaced(world, page, key):
    for encoding, shown in (("utf-8", "für"), ("utf-16-le", "für"), ("utf-16-be", "für"), ("cp1252", "f\ufffdr")):
        await world.put(f"{encoding}.txt", data="\ufefffür".encode(encoding, "ignore"))
        await page.load(login_link(page.url, key))
        await page.click(f"{encoding}.txt")
        await page.expect(f"{TITLE}?.textContent", f"{encoding}.txt")
        await page.expect("document.querySelector('.stage pre')?.textContent", shown)


async def test_a_black_drawing_stays_visible_in_the_dark_and_a_turned_webp_is_upright(world, page, key):
    drawing = Image.new("RGBA", (300, 300))
    drawing.paste("black", (0, 0, 100, 300))
    exif = Image.Exif()
    exif[Base.Orientation] = 6
    await world.put("a.png", data=encoded(drawing, "PNG"))
    await world.put("b.webp", data=encoded(Image.new("RGB", (80, 20)), "WEBP", exif=exif.tobytes()))
    await page.resize(PHONE, dark=True)
    await page.load(login_link(page.url, key))
    await page.click("a.png")
    await page.expect("!!document.querySelector('.stage img:not([src*=picture], [aria-busy])')")
    screen = Image.open(io.BytesIO(await page.browser.picture())).convert("L")
    assert screen.getpixel((250, 350)) - screen.getpixel((90, 350)) > 128
    await page.click("Next")
    await page.expect(PICTURE_WIDTH, 20)


async def test_a_player_goes_on_where_it_was_when_the_drive_went_away(world, page, key):
    length = 24 * MIB  # 50 minutes, and more than a browser loads ahead
    header = struct.pack(
        "<4sI8sIHHIIHH4sI", b"RIFF", length + 36, b"WAVEfmt ", 16, 1, 1, 8000, 8000, 1, 8, b"data", length
    )
    await world.put("talk.wav", data=header + bytes(length))
    async with weak_link(page.url) as link:
        await page.load(login_link(link.url, key))
        await page.click("talk.wav")
        await page.expect(f"{PLAYER}?.duration > 3000")
        await page.value(f"{PLAYER}.play()")
        # After a broken connection alone, Chromium would try by itself for half a minute before it fails.
        world.refuse(RetrieveFile, NoMajority([]))
        link.cut()
        link.mend()
        await page.value(f"{PLAYER}.currentTime = 2500")
        await page.shows("Download (")
        world.calm()
        await page.expect(f"{PLAYER}?.currentTime > 2500 && !{PLAYER}.paused")


async def test_notices_and_buttons_leave_room_on_a_small_screen(world, page, key):
    is_whole = "(text) => text.scrollWidth <= text.clientWidth"
    await world.put(*(f"IMG_20261224_18000{number}.jpg" for number in range(3)), data=photo())
    await page.load(login_link(page.url, key))
    await page.click("IMG_20261224_180000.jpg", "Delete", "Delete")
    await page.shows("1 of 2")
    assert await page.value("['Undo', 'Previous', 'Next'].every(spot)")
    await page.resize((PHONE[1], PHONE[0]))
    await page.expect(f"({is_whole})({TITLE}) && ['Delete', 'Download', 'Next'].every(spot)")
    await page.resize(PHONE)
    await page.click("Close")
    await page.value("document.documentElement.style.fontSize = '150%'")
    await page.expect(f"[...tools.querySelectorAll('span'), tools].every({is_whole})")


async def test_shift_and_an_arrow_shrink_a_selection_and_a_reload_keeps_the_place(world, page, key):
    await asyncio.gather(*(world.put(f"{number}.jpg", data=photo(size=(8, 6))) for number in range(40)))
    await page.load(login_link(page.url, key))
    await page.expect(FOCUS, "0.jpg")
    await page.press(" ", "ArrowDown", *["Shift+ArrowRight"] * 3, "Shift+ArrowLeft")
    await page.shows("4 selected")
    await page.press("Escape", "End")
    await page.expect("!!spot('39.jpg') && history.state?.position?.[1].id.endsWith('39.jpg')")
    with pytest.raises(AssertionError, match=r"navigated|destroyed"):
        await page.value("new Promise(() => location.reload())")
    await page.spot("39.jpg")
