"""Pictures of the dashboard, made from a real cluster: `make screenshots`.

Three nodes are started in a temporary folder, files with invented content are stored, and each screen is brought up by
the keys a person would press. SVG always; PNG as well where the `cairosvg` package can be imported. Sizes are 120x36
and 80x24, and 200x60 where a screen uses the room. What is in the pictures (names, sizes, keys) comes from one seed;
ids, ports and times are those of the run.
`first-minute.gif` shows the first steps of a new user, with a cluster of its own. `BASE_PORT=4000` takes other ports.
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
from dfs_tui.cluster import choose  # noqa: E402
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
LARGE = (200, 60)  # for the screens that use the room
PATIENCE_S = 120.0
BASE_PORT = int(os.environ["BASE_PORT"]) if "BASE_PORT" in os.environ else None
FONTS = "'DejaVu Sans Mono', Menlo, Consolas, monospace"
RARE = re.compile(r"<text[^>]*>[^<]*[\u2800-\u28ff\u27f3][^<]*</text>")  # not in DejaVu Sans Mono: boxes otherwise
RARE_FONT, RARE_SIZE = "DejaVu Sans", 16.67
PNG_WIDTH, PNG_LARGER, PNG_COLOURS = 1200, 3, 256
LETTER_WIDTH = 12.2  # in a drawing of Textual's
DEJAVU_SHARE = 1.0134  # DejaVu Sans Mono is that much narrower than the font Textual lays its pictures out for

TAKEN: list[Path] = []  # drawings of this run

FILES = {
    "photos/2024": [(f"alps-{number:03}.jpg", 900_000 + 37_000 * number) for number in range(1, 9)],
    "photos/2025": [("beach.jpg", 2_400_000), ("dunes.jpg", 3_100_000), ("family.heic", 410_000)],
    "notes": [("ideas.md", 2_900), ("q3.md", 12_400), ("größe & übersicht.md", 5_200)],
    "backups": [("etc.tar.zst", 4_800_000), ("mail-2025-06.tar.zst", 6_300_000)],
    "music/flac": [(f"{number:02} - side a.flac", 1_100_000) for number in range(1, 4)],
}
NEW_PHOTOS = (("2025/harbour.jpg", 2_700_000), ("2025/night train.jpg", 1_900_000), ("2025/beach.jpg", 2_600_000))


def content(name: str, size: int) -> bytes:
    """A photograph of hills in the evening, or random bytes."""
    dice = random.Random(name)
    if not name.endswith(".jpg"):
        return dice.randbytes(size)
    width, height = 1500, 1000
    sky, sun, hills = ((dice.randrange(low, low + 60), dice.randrange(40, 120), blue) for low, blue in _HUES)
    picture = ImageOps.colorize(Image.linear_gradient("L").resize((width, height)), sky, sun)
    draw = ImageDraw.Draw(picture)
    for depth in range(1, 5):
        waves = [(dice.uniform(0.5, 2) * number, dice.uniform(0, 6), 60 / number) for number in range(1, 6)]
        top = height * (0.35 + 0.13 * depth)
        ridge = [
            (x, top + sum(math.sin(x / width * 6 * speed + start) * high for speed, start, high in waves))
            for x in range(0, width + 10, 10)
        ]
        draw.polygon([(0, height), *ridge, (width, height)], fill=tuple(part // depth for part in hills))
    file = io.BytesIO()
    picture.save(file, "JPEG", quality=90)
    return file.getvalue() + dice.randbytes(size - file.tell())  # what follows the picture is ignored


_HUES = ((20, 110), (190, 60), (60, 130))  # of sky, sunset and hills: the least red, and blue


def make_files(home: Path) -> None:
    """A home folder with things worth storing."""
    dice = random.Random(2024)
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
            film.write(dice.randbytes(1_000_000))


class Camera:
    """The dashboard of the cluster, headless."""

    def __init__(self, app: DfsApp, pilot: Pilot[None], size: tuple[int, int]) -> None:
        self.app, self.pilot, self.size = app, pilot, size

    @property
    def healthy(self) -> bool:
        """Does the headline say so?"""
        newest = self.app.bridge.view.freshest
        return newest is not None and newest.report.health == "HEALTHY" and self.app.bridge.view.can_store

    @property
    def transfers(self) -> Collection[Transfer]:
        """All since the dashboard was opened."""
        return self.app.bridge.transfers.values()

    @property
    def moves(self) -> bool:
        """Is a transfer under way?"""
        return any(not transfer.ended for transfer in self.transfers)

    async def rest(self) -> None:
        """Wait until the message line has nothing to say."""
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
        while len(self.app.screen_stack) < 2:  # on a busy machine no node may answer for a moment: it is refused then
            await self.until(lambda: self.app.bridge.view.connection is Connection.LIVE)
            self.app.post_message(events.Paste(str(path)))
            for _ in range(50):
                if len(self.app.screen_stack) < 2:
                    await self.pilot.pause(0.1)
        await self.pilot.pause(1.0)

    async def until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(PATIENCE_S):
            while not condition():
                await self.pilot.pause(0.1)

    def shows(self, text: str) -> bool:
        """Is this on screen?"""
        visible_screen_stack.set(self.app._background_screens)  # a dialog draws what is below it
        return any(text in "".join(part.text for part in line) for line in self.app.screen._compositor.render_strips())

    async def store(self, path: Path, prefix: str = "") -> None:
        """Store a path and wait until it is done."""
        before = sum(t.ended for t in self.transfers)
        await self.drop(path)
        for char in prefix:
            await self.pilot.press({"/": "slash"}.get(char, char))
        await self.press("enter")
        await self.until(lambda: sum(t.ended for t in self.transfers) > before)

    async def snap(self, name: str) -> None:
        """Keep what is on screen as NAME-WIDTHxHEIGHT.svg."""
        await self.pilot.pause(0.4)
        path = HERE / f"{name}-{self.size[0]}x{self.size[1]}.svg"
        path.write_text(tidy(self.app.export_screenshot(title="dfs")), encoding="utf-8")
        TAKEN.append(path)
        print(path.stem)


def paint() -> None:
    """Write the drawings as PNG, too. Each takes seconds, in which a dashboard would lose its nodes."""
    while TAKEN:
        path = TAKEN.pop()
        image = painted(path.read_text(encoding="utf-8"), PNG_WIDTH)
        image = image.quantize(PNG_COLOURS, Image.Quantize.FASTOCTREE, dither=Image.Dither.NONE)
        image.save(path.with_suffix(".png"), optimize=True)


def painted(drawing: str, width: int) -> Image.Image:
    """The drawing in pixels. Painted large and made smaller: letters are as wide as a whole number of pixels, and lines
    of them would come out longer or shorter than they are."""
    import cairosvg

    size = re.search(r'viewBox="0 0 ([\d.]+)', drawing)
    assert size is not None
    share = math.ceil(LETTER_WIDTH * width * PNG_LARGER / float(size[1])) / LETTER_WIDTH

    wide = re.sub(r"font-size: (\d+)px", lambda found: f"font-size: {int(found[1]) * DEJAVU_SHARE:.2f}px", drawing)
    wide = RARE.sub(_in_rare_font, wide)
    large = cairosvg.svg2png(bytestring=wide.encode(), output_width=round(float(size[1]) * share))
    image = Image.open(io.BytesIO(large)).convert("RGB")
    return image.resize((width, round(image.height * width / image.width)), Image.Resampling.LANCZOS)


def _in_rare_font(found: re.Match[str]) -> str:
    """Its signs are wider, and its blanks narrower: set smaller, and moved to where the first sign belongs."""
    signs = re.sub(r"^<text[^>]*>|</text>$", "", found[0]).replace("&#160;", "\u2800")
    place, length = (float(re.search(rf'{name}="([\d.]+)"', found[0])[1]) for name in (" x", "textLength"))  # type: ignore[index]
    kept = signs.lstrip("\u2800")
    moved = place + length / len(signs) * (len(signs) - len(kept))
    look = f"font-family: {RARE_FONT}; font-size: {RARE_SIZE}px; font-weight: normal"  # its bold signs are wider
    text = re.sub(r' x="[\d.]+"', f' x="{moved:.1f}"', found[0]).replace("<text", f'<text style="{look}"', 1)
    return re.sub(r">[^<]*<", f">{kept}<", text)


def tidy(drawing: str) -> str:
    """No fonts from elsewhere, and nothing that differs between two pictures of the same screen."""
    drawing = re.sub(r"@font-face\s*{[^}]*}", "", drawing)
    drawing = re.sub(r"font-family:\s*Fira Code[^;]*;", f"font-family: {FONTS};", drawing)
    drawing = re.sub(r"terminal-\d+", "terminal", drawing)
    return re.sub(r"[ \t]+\n", "\n", drawing)


@contextlib.asynccontextmanager
async def camera(size: tuple[int, int]) -> AsyncIterator[Camera]:
    """The dashboard at one size, with every node up and every key listed."""
    clock = SystemClock()
    app = DfsApp(Bridge(choose.local(clock, nodes=3, base_port=BASE_PORT), clock), UNICODE)
    async with app.run_test(size=size) as pilot:
        made = Camera(app, pilot, size)
        bridge = app.bridge
        await made.until(lambda: bridge.view.connection is Connection.LIVE and len(bridge.view.reports) == 3)
        await made.until(lambda: not bridge.keys.loading)
        yield made


async def take(home: Path, size: tuple[int, int], *, first: bool) -> None:
    """Every screen at one size."""
    async with camera(size) as shot:
        await storing(shot, home, first=first)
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
        await shot.rest()
        await shot.snap("killed")
        await logs(shot)
        for key, name in (("7", "repair"), ("t", "timeline"), ("at", "activity")):
            await shot.press(key)
            await shot.rest()
            await shot.snap(name)
        await shot.press("1", "S")
        await shot.until(lambda: set(shot.app.bridge.keys.by_copies) == {3})
        if size == SIZES[-1]:
            await shot.app.bridge.source.close(stop_nodes=True)


async def clusters(shot: Camera, home: Path) -> None:
    """The list of all clusters, with a second one."""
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
    await shot.rest()
    await shot.snap("clusters")
    await shot.press("1")
    known.known = {}
    await office.down()


BUSY_S = 75.0  # two minutes fill a graph of this width; it shows what there is


async def keep_busy(shot: Camera, home: Path) -> None:
    """Store new files and retrieve them, sometimes more and sometimes less."""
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
    await shot.until(lambda: not shot.moves)


async def take_large(home: Path) -> None:
    """A long store in a large window, whose graphs show it."""
    async with camera(LARGE) as shot:
        await shot.until(lambda: shot.healthy)
        await keep_busy(shot, home)
        await shot.drop(home / "films")
        if shot.app.bridge.keys.entries:
            await shot.press("ctrl+t")  # they are stored already: once more, as new versions
        await shot.press("enter")
        await shot.press("1")
        await shot.until(lambda: any(60e6 < t.done_bytes < t.size_bytes for t in shot.transfers if not t.ended))
        for key, name in (("1", "cluster"), ("2", "nodes")):
            await shot.press(key)
            await shot.snap(name)
        await shot.until(lambda: not shot.moves)
        await shot.app.bridge.source.close(stop_nodes=True)


async def storing(shot: Camera, home: Path, *, first: bool) -> None:
    """The dialogs for storing, and a store under way. `first`: the cluster is still empty."""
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
    await shot.until(lambda: len(shot.app.screen_stack) == 1)  # a closing dialog takes keys, too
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
        await shot.press("ctrl+t")  # they are stored already: once more, as new versions
    await shot.press("enter")
    await shot.until(lambda: any(t.done_bytes > 60_000_000 for t in shot.transfers))
    await shot.snap("cluster")
    await shot.press("5")
    await shot.snap("transfers")
    await shot.until(lambda: not shot.moves)


async def nodes(shot: Camera) -> None:
    """The nodes, and what can be done with one of them."""
    await shot.press("escape", "2", "G")
    await shot.snap("nodes")
    for key, name in (("x", "node-actions"), ("D", "drain"), ("ctrl+d", "remove-node")):
        await shot.press(key)
        await shot.until(lambda: len(shot.app.screen_stack) > 1)
        await shot.snap(name)
        await shot.press("escape")
    await shot.press("a")
    await shot.until(lambda: isinstance(shot.app.screen, AddNodeDialog))
    await shot.press(*"attic", "tab", "tab", *str(BASE_PORT or 3000), "tab", *"500G")  # n1 listens there
    await shot.until(lambda: "--capacity 500G" in dialog_command(shot))
    await shot.snap("add-node")
    await shot.press("escape")
    await shot.press("colon", *"chaos", "space", *"30s", "enter")
    await shot.until(lambda: isinstance(shot.app.screen, ConfirmDialog))
    await shot.snap("chaos")
    await shot.press("escape")


def dialog_command(shot: Camera) -> str:
    """What the dialog of a new node shows as its command."""
    return shot.app.screen.command if isinstance(shot.app.screen, AddNodeDialog) else ""


async def logs(shot: Camera) -> None:
    """The log as it is, and with what can be done to it."""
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
    """Pictures of one dashboard, each with the time for which it is shown."""

    def __init__(self, shot: Camera) -> None:
        self._shot = shot
        self._taken: list[tuple[str, float]] = []

    async def show(self, seconds: float, *keys: str) -> None:
        """Press keys and show the result."""
        await self._shot.press(*keys)
        await self._shot.pilot.pause(0.5)
        self._taken.append((tidy(self._shot.app.export_screenshot(title="dfs")), seconds))

    async def run_until(self, condition: Callable[[], bool]) -> None:
        """Show what happens, quicker than it is, until this is so."""
        while not condition():
            await self.show(0.25)

    def save(self, path: Path) -> None:
        """Save it as GIF. Of each picture, only the pixels that changed are kept."""
        named = Counter(name for drawing, _ in self._taken for name in re.findall("#[0-9a-f]{6}", drawing))
        colours = [ImageColor.getrgb(name)[:3] for name, _ in named.most_common(FILM_COLOURS)]
        ground = colours[0]  # letters have soft edges: the same colours, nearer to that of the ground
        shades = [
            tuple((a * part + b * (3 - part)) // 3 for a, b in zip(each, ground, strict=True))
            for each in colours
            for part in (3, 2, 1)
        ]
        palette = Image.new("P", (1, 1))
        palette.putpalette([value for shade in shades for value in shade])
        kept: list[Image.Image] = []
        before = None
        for drawing, _ in self._taken:
            now = painted(drawing, FILM_WIDTH).quantize(palette=palette, dither=Image.Dither.NONE)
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
    """The first steps, as the dashboard leads through them."""
    clock = SystemClock()
    app = DfsApp(Bridge(choose.local(clock, nodes=3, base_port=BASE_PORT), clock), UNICODE)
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
        await shot.until(lambda: shot.shows("enter Store"))  # the practice pictures are made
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
        await film.run_until(lambda: shot.healthy and not shot.moves)
        await film.show(4.0)
        await app.bridge.source.close(stop_nodes=True)
    film.save(HERE / "first-minute.gif")


async def make() -> None:
    """All pictures."""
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
            paint()


if __name__ == "__main__":
    asyncio.run(make())
