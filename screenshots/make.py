"""Take screenshots of the dashboard on a real cluster: `make screenshots`.

The script starts three nodes in a temporary directory, uploads generated files, and opens each screen with the keys
that a user would press. It always writes SVG files. If the `cairosvg` package is installed, it also writes PNG files
and `first-minute.gif`, which shows a new user's first steps on a separate cluster.

The sizes are 120x36 and 80x24, and 200x60 for screens that use the extra space. File names, sizes and contents come
from fixed seeds; ids, ports and times differ between runs. Set BASE_PORT (for example to 4000) to use other ports.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib.util
import io
import math
import os
import random
import re
import sys
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection
from pathlib import Path

from PIL import Image, ImageChops, ImageColor, ImageDraw, ImageOps
from textual import events
from textual._context import visible_screen_stack
from textual.pilot import Pilot

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parent))

from dfs_core.client import Client  # noqa: E402
from dfs_core.local import LocalCluster  # noqa: E402
from dfs_tui.app.dashboard import DfsApp  # noqa: E402
from dfs_tui.app.event_bridge import Bridge  # noqa: E402
from dfs_tui.cluster import connect  # noqa: E402
from dfs_tui.cluster.source import SystemClock  # noqa: E402
from dfs_tui.cluster.state import Connection  # noqa: E402
from dfs_tui.nodes.add_dialog import AddNodeDialog  # noqa: E402
from dfs_tui.transfers.state import Transfer  # noqa: E402
from dfs_tui.transfers.store_dialog import StoreDialog  # noqa: E402
from dfs_tui.widgets.cells import UNICODE  # noqa: E402
from dfs_tui.widgets.confirm_dialogs import ConfirmDialog  # noqa: E402
from dfs_tui.widgets.path_dialogs import BrowseDialog  # noqa: E402
from dfs_tui.widgets.table import VirtualTable  # noqa: E402

SIZES = ((120, 36), (80, 24))
LARGE = (200, 60)  # for the screens that use the extra space
TIMEOUT_S = 120.0
BASE_PORT = int(os.environ["BASE_PORT"]) if "BASE_PORT" in os.environ else None
FONTS = "'DejaVu Sans Mono', Menlo, Consolas, monospace"
RARE = re.compile(r"<text[^>]*>[^<]*[\u2800-\u28ff\u27f3][^<]*</text>")  # glyphs that DejaVu Sans Mono lacks
RARE_FONT, RARE_SIZE = "DejaVu Sans", 16.67
PNG_WIDTH, PNG_LARGER, PNG_COLOURS = 1200, 3, 256
LETTER_WIDTH = 12.2  # of one character cell in Textual's SVG
DEJAVU_SHARE = 1.0134  # scales DejaVu Sans Mono up to the width of the font that Textual assumes

TAKEN: list[Path] = []  # the SVG files written by this run

FILES = {
    "photos/2024": [(f"alps-{number:03}.jpg", 900_000 + 37_000 * number) for number in range(1, 9)],
    "photos/2025": [("beach.jpg", 2_400_000), ("dunes.jpg", 3_100_000), ("family.heic", 410_000)],
    "notes": [("ideas.md", 2_900), ("q3.md", 12_400), ("größe & übersicht.md", 5_200)],
    "backups": [("etc.tar.zst", 4_800_000), ("mail-2025-06.tar.zst", 6_300_000)],
    "music/flac": [(f"{number:02} - side a.flac", 1_100_000) for number in range(1, 4)],
}
NEW_PHOTOS = (("2025/harbour.jpg", 2_700_000), ("2025/night train.jpg", 1_900_000), ("2025/beach.jpg", 2_600_000))


def content(name: str, size: int) -> bytes:
    """Return `size` bytes for the file `name`: a generated JPEG of hills at sunset for *.jpg, otherwise random
    bytes.
    """
    rng = random.Random(name)
    if not name.endswith(".jpg"):
        return rng.randbytes(size)
    width, height = 1500, 1000
    sky, sun, hills = ((rng.randrange(low, low + 60), rng.randrange(40, 120), blue) for low, blue in _HUES)
    picture = ImageOps.colorize(Image.linear_gradient("L").resize((width, height)), sky, sun)
    draw = ImageDraw.Draw(picture)
    for depth in range(1, 5):
        waves = [(rng.uniform(0.5, 2) * number, rng.uniform(0, 6), 60 / number) for number in range(1, 6)]
        top = height * (0.35 + 0.13 * depth)
        ridge = [
            (x, top + sum(math.sin(x / width * 6 * speed + start) * high for speed, start, high in waves))
            for x in range(0, width + 10, 10)
        ]
        draw.polygon([(0, height), *ridge, (width, height)], fill=tuple(part // depth for part in hills))
    file = io.BytesIO()
    picture.save(file, "JPEG", quality=90)
    return file.getvalue() + rng.randbytes(size - file.tell())  # padding, which JPEG decoders ignore


_HUES = ((20, 110), (190, 60), (60, 130))  # (minimum red, blue) of the sky, the sunset and the hills


def make_files(home: Path) -> None:
    """Fill the home directory with sample files to upload."""
    rng = random.Random(2024)
    for folder, files in FILES.items():
        place = home / folder
        place.mkdir(parents=True)
        for name, size in files:
            (place / name).write_bytes(content(name, size))
    (home / "Downloads").mkdir()
    big = home / "films"
    big.mkdir()
    with (big / "holiday 2024.mp4").open("wb") as film:
        for _ in range(300):
            film.write(rng.randbytes(1_000_000))


class Camera:
    """Drive a headless dashboard and take screenshots of it."""

    def __init__(self, app: DfsApp, pilot: Pilot[None], size: tuple[int, int]) -> None:
        self.app, self.pilot, self.size = app, pilot, size

    @property
    def healthy(self) -> bool:
        """Whether the cluster is HEALTHY and accepts uploads."""
        newest = self.app.bridge.view.freshest
        return newest is not None and newest.report.health == "HEALTHY" and self.app.bridge.view.can_store

    @property
    def transfers(self) -> Collection[Transfer]:
        """All transfers since the dashboard was opened."""
        return self.app.bridge.transfers.values()

    @property
    def transferring(self) -> bool:
        """Whether a transfer is in progress."""
        return any(not transfer.ended for transfer in self.transfers)

    async def wait_for_no_message(self) -> None:
        """Wait until the message line is empty."""
        await self.until(lambda: self.app.status.notices.at(self.app.bridge.now()) is None)

    async def type(self, text: str) -> None:
        """Type into the field that has the focus."""
        names = {" ": "space", "/": "slash", ".": "full_stop", "~": "tilde", "-": "minus"}
        await self.press(*(names.get(char, char) for char in text))

    async def press(self, *keys: str) -> None:
        for key in keys:
            await self.pilot.press(key)
            await self.pilot.pause(0.1)

    async def drop(self, path: Path) -> None:
        while len(self.app.screen_stack) < 2:  # retry: a drop is refused while no node responds, as on a busy machine
            await self.until(lambda: self.app.bridge.view.connection is Connection.LIVE)
            self.app.post_message(events.Paste(str(path)))
            for _ in range(50):
                if len(self.app.screen_stack) < 2:
                    await self.pilot.pause(0.1)
        await self.pilot.pause(1.0)

    async def until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while not condition():
                await self.pilot.pause(0.1)

    def shows(self, text: str) -> bool:
        """Return whether `text` is on screen."""
        visible_screen_stack.set(self.app._background_screens)  # needed to render the screens behind a dialog
        return any(text in "".join(part.text for part in line) for line in self.app.screen._compositor.render_strips())

    async def store(self, path: Path, prefix: str = "") -> None:
        """Upload a path by dropping it on the dashboard, and wait until the upload has ended."""
        before = sum(t.ended for t in self.transfers)
        await self.drop(path)
        for char in prefix:
            await self.pilot.press({"/": "slash"}.get(char, char))
        await self.press("enter")
        await self.until(lambda: sum(t.ended for t in self.transfers) > before)

    async def snap(self, name: str) -> None:
        """Save the screen as NAME-WIDTHxHEIGHT.svg."""
        await self.pilot.pause(0.4)
        path = HERE / f"{name}-{self.size[0]}x{self.size[1]}.svg"
        path.write_text(tidy(self.app.export_screenshot(title="dfs")), encoding="utf-8")
        TAKEN.append(path)
        print(path.stem)


def write_pngs() -> None:
    """Convert the SVG files of this run to PNG.

    Call this after the dashboards have closed: each file blocks for seconds, and a dashboard would lose its
    connections.
    """
    while TAKEN:
        path = TAKEN.pop()
        image = rasterise(path.read_text(encoding="utf-8"), PNG_WIDTH)
        image = image.quantize(PNG_COLOURS, Image.Quantize.FASTOCTREE, dither=Image.Dither.NONE)
        image.save(path.with_suffix(".png"), optimize=True)


def rasterise(svg: str, width: int) -> Image.Image:
    """Render an SVG screenshot to an image that is `width` pixels wide.

    It is rendered larger and then scaled down. Glyph widths are rounded to whole pixels, so at the final size lines of
    text would come out too long or too short.
    """
    import cairosvg

    size = re.search(r'viewBox="0 0 ([\d.]+)', svg)
    assert size is not None
    share = math.ceil(LETTER_WIDTH * width * PNG_LARGER / float(size[1])) / LETTER_WIDTH

    wide = re.sub(r"font-size: (\d+)px", lambda found: f"font-size: {int(found[1]) * DEJAVU_SHARE:.2f}px", svg)
    wide = RARE.sub(_in_rare_font, wide)
    large = cairosvg.svg2png(bytestring=wide.encode(), output_width=round(float(size[1]) * share))
    image = Image.open(io.BytesIO(large)).convert("RGB")
    return image.resize((width, round(image.height * width / image.width)), Image.Resampling.LANCZOS)


def _in_rare_font(found: re.Match[str]) -> str:
    """Rewrite an SVG text element to use the fallback font RARE_FONT.

    That font has wider glyphs and narrower spaces, so the text is set smaller, and leading blanks become an offset.
    """
    glyphs = re.sub(r"^<text[^>]*>|</text>$", "", found[0]).replace("&#160;", "\u2800")
    place, length = (float(re.search(rf'{name}="([\d.]+)"', found[0])[1]) for name in (" x", "textLength"))  # type: ignore[index]
    kept = glyphs.lstrip("\u2800")
    moved = place + length / len(glyphs) * (len(glyphs) - len(kept))
    style = f"font-family: {RARE_FONT}; font-size: {RARE_SIZE}px; font-weight: normal"  # its bold glyphs are wider
    text = re.sub(r' x="[\d.]+"', f' x="{moved:.1f}"', found[0]).replace("<text", f'<text style="{style}"', 1)
    return re.sub(r">[^<]*<", f">{kept}<", text)


def tidy(svg: str) -> str:
    """Remove web fonts and the random id from an SVG, so that the same screen always gives the same file."""
    svg = re.sub(r"@font-face\s*{[^}]*}", "", svg)
    svg = re.sub(r"font-family:\s*Fira Code[^;]*;", f"font-family: {FONTS};", svg)
    svg = re.sub(r"terminal-\d+", "terminal", svg)
    return re.sub(r"[ \t]+\n", "\n", svg)


@contextlib.asynccontextmanager
async def camera(size: tuple[int, int]) -> AsyncIterator[Camera]:
    """Open a dashboard of this size, and yield its Camera once all three nodes have reported and all keys are
    listed.
    """
    clock = SystemClock()
    app = DfsApp(Bridge(connect.local(clock, nodes=3, base_port=BASE_PORT), clock), UNICODE)
    async with app.run_test(size=size) as pilot:
        made = Camera(app, pilot, size)
        bridge = app.bridge
        await made.until(lambda: bridge.view.connection is Connection.LIVE and len(bridge.view.reports) == 3)
        await made.until(lambda: not bridge.keys.loading)
        yield made


async def take(home: Path, size: tuple[int, int], *, first: bool) -> None:
    """Take all screenshots at one size. `first` means that the cluster is still empty."""
    async with camera(size) as shot:
        await uploads(shot, home, first=first)
        await shot.press("4", "slash", *"photos", "enter", "j", "j")
        await shot.until(lambda: shot.app.bridge.preview is not None or not shot.app.keys.pane.detail.display)
        await shot.snap("keys")
        await shot.press("r")
        await shot.snap("retrieve")
        await shot.press("escape")
        for keys, name in (
            (("o",), "sort"),
            (("ctrl+d",), "delete"),
            (("y",), "copy"),
            (("colon", *"node k"), "command"),
            (("ctrl+p",), "palette"),
            (("h",), "history"),
            (("i",), "look"),
        ):
            await shot.press(*({" ": "space"}.get(key, key) for key in keys))
            await shot.until(lambda: len(shot.app.screen_stack) > 1)
            await shot.snap(name)
            await shot.press("escape")
        await nodes(shot)
        await clusters(shot, home)
        await shot.press("3")
        await shot.snap("peers")
        await shot.press("question_mark")
        await shot.snap("help")
        await shot.press("escape", "1", "g", "j", "j", "K")
        await shot.snap("kill")
        await shot.press("k")
        await shot.until(lambda: 2 in shot.app.bridge.keys.by_copies)
        await shot.wait_for_no_message()
        await shot.snap("killed")
        await logs(shot)
        for key, name in (("7", "repair"), ("t", "timeline"), ("at", "activity")):
            await shot.press(key)
            await shot.wait_for_no_message()
            await shot.snap(name)
        await shot.press("1", "S")
        await shot.until(lambda: set(shot.app.bridge.keys.by_copies) == {3})
        if size == SIZES[-1]:
            await shot.app.bridge.source.close(stop_nodes=True)


async def clusters(shot: Camera, home: Path) -> None:
    """Start a second cluster, and take the screenshot of the list of clusters."""
    office = LocalCluster(home / "office")
    (node,) = await office.up(1, base_port=(BASE_PORT or 3000) + 900)
    async with Client.connect(node.control) as client:
        for name, size in FILES["notes"]:
            await client.store(name, content(name, size))
    known = shot.app.clusters
    known.known = {"home": lambda: shot.app.bridge.source, "office": lambda: shot.app.bridge.source}
    known.locations = {"office": str(node.control)}
    await shot.press("w")
    await shot.until(lambda: shot.shows("AT RISK"))
    await shot.wait_for_no_message()
    await shot.snap("clusters")
    await shot.press("1")
    known.known = {}
    await office.down()


BUSY_S = 75.0  # long enough to fill most of a graph, which spans two minutes at this width


async def keep_busy(shot: Camera, home: Path) -> None:
    """Upload and download new files of varying size for BUSY_S, to give the graphs some data."""
    folder = home / "camera"
    folder.mkdir()
    begun, number = shot.app.bridge.now(), 0
    while (passed := shot.app.bridge.now() - begun) < BUSY_S:
        number += 1
        path = folder / f"evening-{number:03}.raw"
        size = round(14e6 * (1.2 + math.sin(passed / 7) * math.sin(passed / 23)))
        path.write_bytes(random.Random(number).randbytes(size))
        await shot.store(path)
        if number % 3 == 0:
            await shot.press("colon")
            await shot.type(f"retrieve {path.name} to {home}/Downloads/")
            await shot.press("enter")
        await shot.pilot.pause(0.5)
    await shot.until(lambda: not shot.transferring)


async def take_large(home: Path) -> None:
    """Take the screenshots of the large window during a long upload."""
    async with camera(LARGE) as shot:
        await shot.until(lambda: shot.healthy)
        await keep_busy(shot, home)
        await shot.drop(home / "films")
        if shot.app.bridge.keys.entries:
            await shot.press("ctrl+t")  # the files exist already: upload them again as new versions
        await shot.press("enter")
        await shot.press("1")
        await shot.until(lambda: any(60e6 < t.done_bytes < t.size_bytes for t in shot.transfers if not t.ended))
        for key, name in (("1", "cluster"), ("2", "nodes")):
            await shot.press(key)
            await shot.snap(name)
        await shot.until(lambda: not shot.transferring)
        await shot.app.bridge.source.close(stop_nodes=True)


async def uploads(shot: Camera, home: Path, *, first: bool) -> None:
    """Take the screenshots of the upload dialogs and of a running upload. `first` means that the cluster is empty."""
    if first:
        await shot.snap("empty")
        for folder in ("photos", "notes", "backups", "music"):
            await shot.store(home / folder)
        await shot.until(lambda: len(shot.app.bridge.keys.by_copies) == 1 and 3 in shot.app.bridge.keys.by_copies)
        for name, length in NEW_PHOTOS:
            (home / "photos" / name).write_bytes(content(name, length))
    await shot.drop(home / "photos")
    await shot.snap("store")
    await shot.press("escape")
    await shot.until(lambda: len(shot.app.screen_stack) == 1)  # a dialog that is closing still consumes keys
    await shot.press("s")
    await shot.until(lambda: isinstance(shot.app.screen, StoreDialog))
    await shot.press("ctrl+o")
    await shot.until(lambda: isinstance(shot.app.screen, BrowseDialog))
    await shot.until(lambda: any(table.ids for table in shot.app.screen.query(VirtualTable)))
    await shot.press("j", "space")
    await shot.snap("browse")
    await shot.press("escape", "escape")
    await shot.drop(home / "films")
    if not first:
        await shot.press("ctrl+t")  # the files exist already: upload them again as new versions
    await shot.press("enter")
    await shot.until(lambda: any(t.done_bytes > 60_000_000 for t in shot.transfers))
    await shot.snap("cluster")
    await shot.press("5")
    await shot.snap("transfers")
    await shot.until(lambda: not shot.transferring)


async def nodes(shot: Camera) -> None:
    """Take the screenshots of the Nodes view and its dialogs."""
    await shot.press("escape", "2", "G")
    await shot.snap("nodes")
    for key, name in (("x", "node-actions"), ("D", "drain"), ("ctrl+d", "remove-node")):
        await shot.press(key)
        await shot.until(lambda: len(shot.app.screen_stack) > 1)
        await shot.snap(name)
        await shot.press("escape")
    await shot.press("a")
    await shot.until(lambda: isinstance(shot.app.screen, AddNodeDialog))
    await shot.press(*"attic", "tab", "tab", *str(BASE_PORT or 3000), "tab", *"500G")  # n1's port, so in use
    await shot.until(lambda: "--capacity 500G" in dialog_command(shot))
    await shot.snap("add-node")
    await shot.press("escape")
    await shot.press("colon", *"chaos", "space", *"30s", "enter")
    await shot.until(lambda: isinstance(shot.app.screen, ConfirmDialog))
    await shot.snap("chaos")
    await shot.press("escape")


def dialog_command(shot: Camera) -> str:
    """Return the command line that the dialog for adding a node shows, or an empty string if it is not open."""
    return shot.app.screen.command if isinstance(shot.app.screen, AddNodeDialog) else ""


async def logs(shot: Camera) -> None:
    """Take the screenshots of the Logs view and its dialogs."""
    await shot.press("6")
    await shot.snap("logs")
    await shot.press("0")
    await shot.snap("log-window")
    await shot.press("3", "m", "t", "w")
    await shot.snap("log-wrapped")
    await shot.press("w", "t", "t", "t", "ctrl+s")
    await shot.snap("log-save")
    await shot.press("escape", "escape")


FILM_SIZE, FILM_WIDTH, FILM_COLOURS = (100, 30), 900, 40


class Film:
    """Record frames of a dashboard, each with its duration, for an animated GIF."""

    def __init__(self, shot: Camera) -> None:
        self._shot = shot
        self._taken: list[tuple[str, float]] = []

    async def show(self, seconds: float, *keys: str) -> None:
        """Press `keys`, and record a frame that is shown for `seconds`."""
        await self._shot.press(*keys)
        await self._shot.pilot.pause(0.5)
        self._taken.append((tidy(self._shot.app.export_screenshot(title="dfs")), seconds))

    async def run_until(self, condition: Callable[[], bool]) -> None:
        """Record frames as a time lapse until `condition` is true."""
        while not condition():
            await self.show(0.25)

    def save(self, path: Path) -> None:
        """Save the frames as a GIF. Each frame contains only the pixels that changed."""
        named = Counter(name for svg, _ in self._taken for name in re.findall("#[0-9a-f]{6}", svg))
        colours = [ImageColor.getrgb(name)[:3] for name, _ in named.most_common(FILM_COLOURS)]
        background = colours[0]  # antialiased text needs each colour blended with the background
        shades = [
            tuple((a * part + b * (3 - part)) // 3 for a, b in zip(each, background, strict=True))
            for each in colours
            for part in (3, 2, 1)
        ]
        palette = Image.new("P", (1, 1))
        palette.putpalette([value for shade in shades for value in shade])
        kept: list[Image.Image] = []
        before = None
        for svg, _ in self._taken:
            now = rasterise(svg, FILM_WIDTH).quantize(palette=palette, dither=Image.Dither.NONE)
            kept.append(now.copy())
            if before is not None:
                changed = ImageChops.difference(now.convert("RGB"), before.convert("RGB")).convert("L")
                kept[-1].paste(len(shades), mask=changed.point(lambda value: 0 if value else 255))
            before = now
        first, *others = kept
        durations = [round(seconds * 1000) for _, seconds in self._taken]
        clear = {"transparency": len(shades), "disposal": 1, "optimize": False}
        first.save(path, save_all=True, append_images=others, duration=durations, loop=0, **clear)
        print(path.name)


async def first_minute(folder: Path) -> None:
    """Record first-minute.gif: the guided tour that a new user sees."""
    clock = SystemClock()
    app = DfsApp(Bridge(connect.local(clock, nodes=3, base_port=BASE_PORT), clock), UNICODE)
    app.preferences.load(folder / "settings.json")
    async with app.run_test(size=FILM_SIZE) as pilot:
        shot = Camera(app, pilot, FILM_SIZE)
        film = Film(shot)

        def on(step: int) -> Callable[[], bool]:
            return lambda: app.preferences.guide.step == step

        await shot.until(lambda: len(app.bridge.view.reports) == 3 and not app.bridge.keys.loading)
        await pilot.pause(3.0)
        await film.show(2.5)
        await film.show(1.5, "s")
        await shot.press("enter")
        await shot.until(lambda: shot.shows("enter Store"))  # the sample files have been generated
        await film.show(2.0)
        await film.show(1.0, "enter")
        await shot.until(lambda: len(app.bridge.keys.entries) > 5)
        await film.show(1.5)
        await film.show(2.5, "K")
        await film.show(1.5, "k")
        await film.run_until(on(3))
        await film.show(1.5)
        await film.show(1.5, "a")
        await film.show(0.5, "enter")
        await film.run_until(on(5))
        await film.show(4.0)
        await film.show(0.5, "S")
        await film.run_until(on(6))
        await film.run_until(lambda: shot.healthy and not shot.transferring)
        await film.show(4.0)
        await app.bridge.source.close(stop_nodes=True)
    film.save(HERE / "first-minute.gif")


async def make() -> None:
    """Create the animation and all screenshots."""
    with tempfile.TemporaryDirectory(prefix="dfs-pictures-") as folder:
        home = Path(folder) / "home"
        home.mkdir()
        os.environ |= {"HOME": str(home), "DFS_HOME": str(home / ".first"), "TZ": "UTC"}
        make_files(home)
        try:
            if importlib.util.find_spec("cairosvg") is not None:
                await first_minute(home)
            os.environ["DFS_HOME"] = str(home / ".local/share/dfs")
            for size in SIZES:
                await take(home, size, first=size == SIZES[0])
            await take_large(home)
        finally:
            await LocalCluster().down()
            await LocalCluster(home / "office").down()
        if importlib.util.find_spec("cairosvg") is not None:
            write_pngs()


if __name__ == "__main__":
    asyncio.run(make())
