"""Take the pictures of the drive's file page, in Chromium and on a real node."""

from __future__ import annotations

import asyncio
import io
from datetime import datetime, timedelta
from pathlib import Path

from PIL import Image, ImageOps

from dfs_core.client import Client
from tests.support.drive import serving
from tests.support.pictures import encoded
from tests.system.browser.chromium import chromium
from tests.system.browser.file_page import DESKTOP, PHONE, FilePage
from tests.world import World

from .landscapes import landscape
from .sample_files import content

FILES = {
    "family/House/lease.pdf": 290_000,
    "family/School/timetable.pdf": 82_000,
    "family/Birthday song.mp3": 3_800_000,
    "family/Budget.ods": 42_400,
    "family/First steps.mp4": 18_000_000,
    "family/Garden in June.jpg": 1_900_000,
    "family/Train tickets.pdf": 310_000,
}
SHOPPING = ("bread", "apples", "olive oil", "candles for Saturday")
UPLOADS = {"Lake.jpg": 5_200_000, "Night train.jpg": 3_400_000, "Summit.jpg": 4_100_000, "Valley.jpg": 2_900_000}
PHOTOS = 36
MANY = 10_000
Pictures = dict[str, Image.Image]


async def fill(client: Client) -> None:
    for age, (key, size) in enumerate(FILES.items()):
        modified = datetime.now() - timedelta(hours=5 + 90 * (age * 7 % 10))
        await client.store(key, content(key, size), mtime_ns=int(modified.timestamp()) * 10**9)
    for number in range(PHOTOS):
        await client.store(f"family/Holidays/IMG_{2040 + number}.jpg", encoded(landscape(number), quality=90))
    for count in range(2, len(SHOPPING) + 1):
        await client.store("family/Shopping.txt", "\n".join(SHOPPING[:count]).encode())
        await asyncio.sleep(1.5)  # the list of versions shows seconds


async def capture(directory: Path, *, everything: bool) -> None:
    """Write the pictures of the manual to `directory`, and with `everything` all states at both widths to all/."""
    async with World.running(Path.home()) as world, serving(world.client) as url, chromium() as browser:
        await world.client.change_setting("copies", 1)
        await fill(world.client)
        key = await world.client.create_access("phone", bucket="family")
        page = FilePage(browser, url)
        await page.prepare()
        # Chromium would take the system's default font, which on Debian is wider than that of any phone.
        font = "onload = () => document.documentElement.style.fontFamily = 'Roboto, sans-serif'"
        await browser.call("Page.addScriptToEvaluateOnNewDocument", source=font)
        await page.load(url)
        await page.sign_in(key.name, key.secret_access_key)
        await page.shows("Budget")
        albums = [await album(page, DESKTOP), await album(page, PHONE, dark=True)]
        save(side_by_side(albums), directory / "gallery.png")
        desktop, phone = await tour(page, DESKTOP), await tour(page, PHONE, dark=True)
        save(desktop["upload"], directory / "drive.png")
        save(side_by_side([phone[name] for name in ("folder", "preview", "versions")]), directory / "drive-phone.png")
        if everything:
            await fill_large_folder(world.client)
            desktop |= await other_states(page, DESKTOP)
            phone |= await other_states(page, PHONE)
            for width, pictures in ((DESKTOP[0], desktop), (PHONE[0], phone)):
                for name, picture in pictures.items():
                    save(picture, directory / "all" / f"drive-{width}-{name}.png")


async def album(page: FilePage, size: tuple[int, int], *, dark: bool = False) -> Image.Image:
    await page.resize(size, dark=dark)
    await page.load(f"{page.url}/#/family/Holidays/")
    await page.shows_tiles()
    return await take(page)


async def tour(page: FilePage, size: tuple[int, int], *, dark: bool = False) -> Pictures:
    pictures = {}
    await page.resize(size, dark=dark)
    await page.load(f"{page.url}/#/family/")
    await page.shows("Budget")
    pictures["folder"] = await take(page)
    await page.click("Garden in June.jpg")
    await page.expect("document.querySelector('.stage img')?.complete")
    pictures["preview"] = await take(page)
    await page.click("Close", "Actions for Shopping.txt", "Versions")
    await page.shows("Current")
    pictures["versions"] = await take(page)
    await page.click("Close")
    for name, length in UPLOADS.items():
        (Path.home() / name).write_bytes(content(name, length))
    await page.network(upload_bytes_per_s=1_000_000)
    await page.choose(*(Path.home() / name for name in UPLOADS))
    await page.shows(" left")
    pictures["upload"] = await take(page)
    await page.network(offline=True)
    await page.shows("will continue by itself")
    pictures["error"] = await take(page)
    await page.click("Stop uploading", "Stop", "Close")
    await page.network()
    return pictures


async def fill_large_folder(client: Client) -> None:
    small = encoded(landscape(0).reduce(8))
    for start in range(0, MANY, 200):
        await asyncio.gather(*(client.store(f"family/Camera/IMG_{at}.jpg", small) for at in range(start, start + 200)))


async def other_states(page: FilePage, size: tuple[int, int]) -> Pictures:
    pictures = {}
    await page.resize(size, dark=size == DESKTOP)
    await page.load(f"{page.url}/#/family/")
    await page.click("Actions for Budget.ods")
    pictures["menu"] = await take(page)
    await page.click("Select", "Select House")
    pictures["selection"] = await take(page)
    await page.click("Move")
    await page.shows("School")
    pictures["move"] = await take(page)
    await page.click("Cancel", "Delete")
    pictures["delete"] = await take(page)
    await page.click("Delete")
    await page.shows("Undo")
    pictures["undo"] = await take(page)
    await page.click("Deleted files")
    await page.shows("Budget")
    pictures["deleted"] = await take(page)
    await page.click("Select all", "Restore")
    await page.shows("Restored")
    await page.click("Dismiss", "Back to the files", "Camera")
    await page.shows(f"{MANY:,} items")
    await page.shows_tiles()
    pictures["many"] = await take(page)
    await page.click("New folder")
    await page.write(f"A folder {size[0]}")
    pictures["name"] = await take(page)
    await page.click("Create", f"A folder {size[0]}")
    await page.shows("is empty")
    pictures["empty"] = await take(page)
    await page.click("Back to the enclosing folder", f"Actions for A folder {size[0]}", "Delete", "Delete")
    await page.shows("Undo")
    return pictures


async def take(page: FilePage) -> Image.Image:
    await page.browser.call("Input.dispatchMouseEvent", type="mouseMoved", x=0, y=0)
    return Image.open(io.BytesIO(await page.browser.picture())).convert("RGB")


def side_by_side(pictures: list[Image.Image], gap: int = 32) -> Image.Image:
    framed = [ImageOps.expand(picture, 1, "#858e9b") for picture in pictures]
    sheet = Image.new("RGBA", (sum(picture.width + gap for picture in framed) - gap, framed[0].height))
    left = 0
    for picture in framed:
        sheet.paste(picture, (left, 0))
        left += picture.width + gap
    return sheet


def save(picture: Image.Image, path: Path) -> None:
    path.parent.mkdir(exist_ok=True)
    picture.save(path, optimize=True)
    print(path)
