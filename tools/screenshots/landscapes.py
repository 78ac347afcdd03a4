"""Generate landscapes that stand in for a household's photos. A number always gives the same picture."""

from __future__ import annotations

import random
from itertools import pairwise

from PIL import Image, ImageChops, ImageColor, ImageDraw, ImageFilter, ImageOps

WIDTH = 1200
HEIGHT = 900
# The top of the sky, its middle, the horizon, the farthest ridge and the nearest one.
_PALETTES = (
    ("#2f74c9", "#86bdec", "#e9f3f7", "#93b4d6", "#17402f"),
    ("#35306e", "#d9667a", "#ffcf8a", "#c9758a", "#231a3c"),
    ("#4aa3c7", "#b5dfe0", "#fdf3d0", "#b5cf9a", "#2f6429"),
    ("#e58a4e", "#f8bd6e", "#fff0c2", "#eba56b", "#6b2a1e"),
    ("#081230", "#1d3a70", "#6a93bd", "#41628f", "#060d1f"),
    ("#7fa9b8", "#cfe0df", "#f7f4ea", "#b0c9c6", "#143d3f"),
    ("#6f7fc9", "#d9b4dc", "#ffe3d6", "#b7a4d3", "#2e3166"),
    ("#1d86c4", "#7cc8e6", "#fbeed6", "#edc48f", "#a5532a"),
    ("#173f5f", "#4f9aa3", "#fbd78c", "#7fa39b", "#0d2733"),
    ("#5b93d6", "#b4d2f0", "#ffffff", "#dfeaf7", "#3c5d8a"),
    ("#6a9fcb", "#e6d9c0", "#ffe2a1", "#d3b577", "#4d4a19"),
)


def landscape(number: int) -> Image.Image:
    """Return mountains or hills in the haze, some with a lake or a forest."""
    rng = random.Random(number)
    top, middle, horizon, far, near = _PALETTES[number * 3 % len(_PALETTES)]
    has_lake = rng.random() < 0.45
    ground = int(HEIGHT * 0.66) if has_lake else HEIGHT
    picture = Image.new("RGB", (WIDTH, HEIGHT), horizon)
    picture.paste(ImageOps.colorize(_gradient(int(ground * 0.65)), top, horizon, middle))
    _draw_clouds(picture, rng, horizon)
    if rng.random() < 0.6:
        _draw_sun(picture, rng, ground)
    roughness = rng.choice((0.33, 0.48, 0.55))
    count = rng.randint(4, 6)
    for layer in range(count):
        depth = layer / (count - 1)
        heights = _ridge(rng, ground * (0.52 + 0.39 * depth), ground * (0.17 - 0.1 * depth), roughness)
        _draw_ridge(picture, heights, _mixed(far, near, depth), _mixed(horizon, near, depth))
    if rng.random() < 0.6:
        _draw_firs(picture, rng, heights, near)
    if has_lake:
        mirrored = ImageOps.flip(picture.crop((0, 0, WIDTH, ground))).resize((WIDTH, HEIGHT - ground))
        water = Image.blend(mirrored.filter(ImageFilter.BoxBlur((12, 1))), Image.new("RGB", mirrored.size, middle), 0.2)
        picture.paste(water, (0, ground))
    return picture


def _gradient(height: int) -> Image.Image:
    return Image.linear_gradient("L").resize((WIDTH, height), Image.Resampling.NEAREST)


def _mixed(start: str, end: str, share: float) -> tuple[int, ...]:
    channels = zip(ImageColor.getrgb(start), ImageColor.getrgb(end), strict=True)
    return tuple(round(a + (b - a) * share) for a, b in channels)


def _draw_clouds(picture: Image.Image, rng: random.Random, colour: str) -> None:
    noise = Image.new("L", (300, 225), 128)
    for across in (64, 32, 16, 8, 4):
        octave = Image.frombytes("L", (across, 3 * across), rng.randbytes(3 * across * across))
        noise = Image.blend(noise, octave.resize(noise.size), 0.45)
    clear = rng.randint(115, 165)
    picture.paste(colour, mask=noise.point(lambda value: max(0, value - clear) * 2.4).resize(picture.size))


def _draw_sun(picture: Image.Image, rng: random.Random, ground: int) -> None:
    centre = (WIDTH * rng.uniform(0.25, 0.75), ground * rng.uniform(0.25, 0.45))
    glow = Image.new("L", picture.size)
    ImageDraw.Draw(glow).circle(centre, 130, 170)
    disc = Image.new("L", picture.size)
    ImageDraw.Draw(disc).circle(centre, rng.uniform(28, 55), 255)
    light = ImageChops.screen(glow.filter(ImageFilter.GaussianBlur(90)), disc.filter(ImageFilter.BoxBlur(3)))
    picture.paste("#fffaeb", mask=light)


def _ridge(rng: random.Random, level: float, swing: float, roughness: float) -> list[float]:
    """Return a height for every x, by displacing the middles of ever shorter lines."""
    heights = [level + rng.uniform(-swing, swing) for _ in range(6)]
    while len(heights) < WIDTH:
        swing *= roughness
        halves = [(a, (a + b) / 2 + rng.uniform(-swing, swing)) for a, b in pairwise(heights)]
        heights = [*(height for half in halves for height in half), heights[-1]]
    return heights


def _draw_ridge(picture: Image.Image, heights: list[float], colour: tuple[int, ...], haze: tuple[int, ...]) -> None:
    shape = Image.new("L", picture.size)
    ImageDraw.Draw(shape).polygon([(0, HEIGHT), *enumerate(heights), (WIDTH, HEIGHT)], 255)
    slope = Image.new("RGB", picture.size, haze)
    slope.paste(ImageOps.colorize(_gradient(HEIGHT // 2), colour, haze), (0, int(min(heights))))
    picture.paste(slope, mask=shape)


def _draw_firs(picture: Image.Image, rng: random.Random, heights: list[float], colour: str) -> None:
    draw = ImageDraw.Draw(picture)
    for x in rng.sample(range(WIDTH), rng.randint(12, 60)):
        tall = rng.uniform(30, heights[x] / 5)
        for tier in range(8):
            tip = heights[x] - tall + tier * tall / 8
            half = tall * (tier + 2) / 42
            draw.polygon([(x, tip), (x - half, tip + tall / 4), (x + half, tip + tall / 4)], colour)
