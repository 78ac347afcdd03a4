"""Benchmark the drive's gallery in Chromium: the time to its first screen, its traffic and its memory.

    python -m bench.gallery [ROUNDS [FILES]]     defaults: 3 rounds, 10,000 files in the large folder

If `copyparty` is in PATH (`pip install copyparty pillow`), it shows the same photos, in turns with the drive. A round
has new servers and empty caches. The exit code is 1 if a target is missed. Linux only, since it reads /proc.
The tiles of videos are measured only if `ffmpeg` is in PATH.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path

import aiohttp
import psutil
from PIL import Image, ImageChops

from bench.drive import drive_of, one_node
from bench.figure import Figure, peak_mib, report
from bench.transfers import BASE_PORT, used_s
from dfs_core.client import AccessKey, Client
from dfs_core.gateway.drive.login_token import login_link
from dfs_core.local import LocalNode
from tests.support.drive import Visitor
from tests.support.pictures import photo, unusable_pictures
from tests.support.waiting import eventually_sync
from tests.support.weak_link import weak_link
from tests.system.browser.chromium import chromium
from tests.system.browser.file_page import DESKTOP, PHONE, FilePage
from tools.screenshots.landscapes import landscape

DEFAULTS = (3, 10_000)
PHOTOS = 60
UNUSABLE = 200
VIDEOS = 30
PHOTO_SIZE = (4000, 3000)
RESOURCES = "performance.getEntriesByType('resource')"
PREVIEWS = f"{RESOURCES}.filter(each => each.name.includes('picture=1600'))"
KB = ".reduce((sum, each) => sum + each.transferSize, 0) / 1000"
# Once every tile on the screen has its picture: their number, and when the last one arrived.
FIRST_SCREEN = """(() => {
  const bottom = document.getElementById('scroller')?.getBoundingClientRect().bottom ?? innerHeight;
  const ends = [...document.querySelectorAll('#rows > div, #ggrid > a')]
    .filter(tile => tile.getBoundingClientRect().top < bottom)
    .map(tile => tile.querySelector('img'))
    .map(picture => picture?.naturalWidth && performance.getEntriesByName(picture.src)[0]?.responseEnd);
  return ends.length && ends.every(Boolean) && [ends.length, Math.max(...ends)];
})()"""


def write_photos(folder: Path) -> None:
    """Write photos with coarse and fine grain, without which they and their thumbnails would be unusually small."""
    folder.mkdir()
    picture = landscape(0).resize(PHOTO_SIZE)
    for size, strength in (((320, 240), 14), ((1200, 900), 10), (PHOTO_SIZE, 4)):
        grain = Image.effect_noise(size, strength).resize(PHOTO_SIZE).convert("RGB")
        picture = ImageChops.add(picture, grain, offset=-128)
    for number in range(PHOTOS):
        ImageChops.offset(picture, 61 * number, 0).save(folder / f"IMG_{number:04}.jpg", quality=90)


def make_video(file: Path) -> bytes:
    """Return 100 MB of grainy Full HD with sound, by repeating two seconds. Its index is at the end."""
    clip = file.with_name("clip.mp4")
    sources = ("-f", "lavfi", "-i", "testsrc2=s=1920x1080:r=30,noise=alls=12:allf=t", "-f", "lavfi", "-i", "sine")
    coding = ("-t", "2", "-c:v", "libx264", "-preset", "ultrafast", "-pix_fmt", "yuv420p")
    rate = ("-b:v", "16M", "-maxrate", "16M", "-bufsize", "16M")
    subprocess.run(["ffmpeg", "-v", "error", *sources, *coding, *rate, clip], check=True)
    repetition = ("-stream_loop", "-1", "-i", clip, "-c", "copy", "-fs", "100M")
    subprocess.run(["ffmpeg", "-v", "error", *repetition, file], check=True)
    return file.read_bytes()


async def fill(client: Client, photos: Path, files: int) -> None:
    for number in range(PHOTOS):
        file = photos / f"IMG_{number:04}.jpg"
        await client.store(f"bench/photos/{file.name}", file.read_bytes())
    unusable = list(unusable_pictures().values())
    for number in range(UNUSABLE):
        await client.store(f"bench/unusable/{number}.jpg", unusable[number % len(unusable)] + bytes([number]))
    small = photo(size=(8, 6))
    for start in range(0, files, 100):
        await asyncio.gather(*(client.store(f"bench/many/{at}.jpg", small) for at in range(start, start + 100)))


@contextmanager
def copyparty_of(photos: Path) -> Iterator[str]:
    port = BASE_PORT + 9
    with tempfile.TemporaryDirectory() as state:
        command = ("copyparty", "-q", "-i", "127.0.0.1", "-p", str(port), "--grid", "--hist", state, f"-v{photos}::r")
        with subprocess.Popen(command, env=os.environ | {"XDG_CONFIG_HOME": state}, stdout=subprocess.DEVNULL) as party:
            try:
                process = psutil.Process(party.pid)
                eventually_sync(lambda: any(each.status == psutil.CONN_LISTEN for each in process.net_connections()))
                yield f"http://127.0.0.1:{port}"
            finally:
                party.terminate()


async def first_screen(page: FilePage, url: str) -> tuple[int, float]:
    await page.browser.call("Network.clearBrowserCache")
    await page.load(url)
    await page.browser.until(f"!!{FIRST_SCREEN}")
    tiles, ms = await page.value(FIRST_SCREEN)
    await page.browser.go("about:blank")
    return tiles, ms


async def cold_starts(page: FilePage, node: LocalNode, photos: Path, rounds: int) -> AsyncIterator[Figure]:
    for size in (DESKTOP, PHONE):
        await page.resize(size)
        ours = []
        theirs = []
        for _ in range(rounds):
            with drive_of(node) as (_, url):
                ours.append(await first_screen(page, f"{url}/#/bench/photos/"))
            if shutil.which("copyparty"):
                with copyparty_of(photos) as url:
                    theirs.append(await first_screen(page, url))
        target = 0.0
        if theirs:
            tiles, target = statistics.median_low(theirs)
            yield Figure(f"first screen at {size[0]} pixels: copyparty, {tiles} tiles", target)
        tiles, ms = statistics.median_low(ours)
        yield Figure(f"first screen at {size[0]} pixels: drive, {tiles} tiles", ms, target=round(target))


async def scroll_through(page: FilePage, url: str) -> None:
    await page.browser.call("Network.clearBrowserCache")
    await page.load(f"{url}/#/bench/photos/")
    await page.shows_tiles()
    while await page.value("document.activeElement.title") != f"IMG_{PHOTOS - 1:04}.jpg":
        await page.press("ArrowDown")
        await page.shows_tiles()


async def traffic(page: FilePage, pid: int, url: str, files: int) -> AsyncIterator[Figure]:
    await scroll_through(page, url)
    yield Figure(f"scroll through {PHOTOS} photos, with the page", await page.value(RESOURCES + KB), "kB", 2000)
    await page.press("ArrowLeft", "Enter")
    await page.expect(f"{PREVIEWS}.length", 2)
    yield Figure("open a photo, and prefetch the next", await page.value(PREVIEWS + KB), "kB", 1500)
    decoders = [each.pid for each in psutil.Process(pid).children()]
    before = used_s(decoders)
    await first_screen(page, f"{url}/#/bench/photos/")
    yield Figure("CPU time of the decoders for a second visit", (used_s(decoders) - before) * 1000, target=1)
    await page.load(f"{url}/#/bench/many/")
    await page.shows_tiles()
    requests = await page.value(f"{RESOURCES}.filter(each => each.name.includes('picture=')).length")
    yield Figure(f"requested at first, of {files:,} pictures", requests, "tiles", 60)


async def video_tiles(page: FilePage, node: LocalNode, url: str, video: bytes) -> Figure:
    async with Client.connect(node.control) as client:
        await client.store("bench/videos/0.mp4", video)
        for number in range(1, VIDEOS):
            await client.copy("bench/videos/0.mp4", f"bench/videos/{number}.mp4")
    async with weak_link(url) as link:  # it also counts bytes that the browser discards
        await page.load(f"{link.url}/#/bench/videos/")
        await page.expect("document.querySelectorAll('#rows canvas').length", VIDEOS)
    return Figure(f"tiles of {VIDEOS} videos of 100 MB, with the page", link.received / 1e6, "MB", 30)


async def memory_after_unusable(pid: int, url: str, key: AccessKey) -> Figure:
    written = psutil.Process(pid).io_counters().write_bytes
    async with aiohttp.ClientSession() as http:
        visitor = Visitor(http, url, key)
        requests = (visitor.status("GET", f"bench/unusable/{at}.jpg", query="picture=320") for at in range(UNUSABLE))
        assert set(await asyncio.gather(*requests)) == {415}
        assert await visitor.status("GET", "bench/photos/IMG_0000.jpg", query="picture=1600") == 200
    assert psutil.Process(pid).io_counters().write_bytes == written, "the drive has written to a disk"
    peaks = peak_mib(pid) + sum(peak_mib(each.pid) for each in psutil.Process(pid).children())
    return Figure(f"peak memory with decoders: {UNUSABLE} unusable pictures", peaks, "MiB", 250)


async def figures(photos: Path, node: LocalNode, rounds: int, files: int) -> AsyncIterator[Figure]:
    async with Client.connect(node.control) as client:
        await fill(client, photos, files)
        key = await client.create_access("bench", bucket="bench")
    async with chromium() as browser:
        page = FilePage(browser, "")
        await page.prepare()
        await page.resize(DESKTOP)
        with drive_of(node) as (pid, url):
            await page.load(login_link(url, key))  # the cookie is valid for the later drives too
            await page.shows("photos")
            async for figure in traffic(page, pid, url, files):
                yield figure
            yield await memory_after_unusable(pid, url, key)
            if shutil.which("ffmpeg"):
                yield await video_tiles(page, node, url, make_video(photos.with_name("video.mp4")))
        async for figure in cold_starts(page, node, photos, rounds):
            yield figure


async def report_each(measured: AsyncIterator[Figure]) -> int:
    return max([report([figure]) async for figure in measured])


def main() -> int:
    given = [int(word) for word in sys.argv[1:3]]
    rounds, files = (*given, *DEFAULTS[len(given) :])
    with one_node() as (folder, node):
        write_photos(folder / "photos")
        return asyncio.run(report_each(figures(folder / "photos", node, rounds, files)))


if __name__ == "__main__":
    sys.exit(main())
