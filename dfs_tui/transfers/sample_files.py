"""Generate sample images for the built-in tutorial, for users who have no file at hand."""

from __future__ import annotations

import colorsys
import math
import random
from pathlib import Path

from PIL import Image, ImageChops, ImageDraw, ImageOps

PICTURES = 12
WIDTH, HEIGHT = 1200, 800  # uncompressed, an image has 2.7 MiB and fits into one chunk
RIDGES = 5
GRAIN = 16  # number of brightness levels of the noise

Colour = tuple[int, int, int]


def make_pictures(directory: Path) -> Path:
    """Write sample images to a new subdirectory of `directory`, and return its path. Does blocking I/O.

    The images are random, so that none is deduplicated and all of them are uploaded.
    """
    made = directory / "practice"
    made.mkdir(exist_ok=True)
    rng = random.Random()
    grain = _grain(rng)
    for number in range(1, PICTURES + 1):
        ImageChops.add(_landscape(rng), grain).save(made / f"evening-{number:02}.ppm")
    return made


def _grain(rng: random.Random) -> Image.Image:
    """Return noise. Without it, an image would be compressed to a few KiB, and the upload would show no traffic."""
    noise = Image.frombytes("RGB", (WIDTH, HEIGHT), rng.randbytes(WIDTH * HEIGHT * 3))
    return noise.point(lambda value: value % GRAIN)


def _landscape(rng: random.Random) -> Image.Image:
    """Draw a sunset behind mountain ridges, which get darker towards the viewer."""
    hue, glow = rng.uniform(0.55, 0.8), _colour(rng.uniform(0.0, 0.12), 0.55, 1.0)
    gradient = Image.linear_gradient("L").resize((1, HEIGHT))
    sky = ImageOps.colorize(gradient, _colour(hue, 0.65, 0.55), glow, whitepoint=140)
    image = sky.resize((WIDTH, HEIGHT), Image.Resampling.NEAREST)
    draw = ImageDraw.Draw(image)
    sun = rng.uniform(0.2, 0.8) * WIDTH, rng.uniform(0.3, 0.42) * HEIGHT
    draw.circle(sun, rng.uniform(0.06, 0.1) * HEIGHT, fill=(255, 244, 214))
    for ridge in range(RIDGES):
        nearness = ridge / (RIDGES - 1)
        outline = _ridge(rng, (0.5 + 0.38 * nearness) * HEIGHT)
        shade = _colour(hue + 0.15 * (1 - nearness), 0.35 + 0.3 * nearness, 0.8 - 0.5 * nearness)
        draw.polygon([(0, HEIGHT), *outline, (WIDTH, HEIGHT)], fill=shade)
    return image


def _ridge(rng: random.Random, level: float) -> list[tuple[float, float]]:
    """Return the points of a mountain ridge around the height `level`, as a sum of ever smaller waves."""
    waves = [(rng.uniform(4, 7) * 2**n / WIDTH, rng.uniform(0, math.tau), 0.05 * HEIGHT / 2**n) for n in range(5)]
    return [
        (x, level + sum(height * math.sin(frequency * x + phase) for frequency, phase, height in waves))
        for x in range(0, WIDTH + 1, 8)
    ]


def _colour(hue: float, saturation: float, value: float) -> Colour:
    red, green, blue = (round(255 * part) for part in colorsys.hsv_to_rgb(hue % 1, saturation, value))
    return red, green, blue
