"""Generate sample images for the built-in tutorial, which needs an upload that takes a while."""

from __future__ import annotations

import random
from pathlib import Path

PICTURES = 40
WIDTH = HEIGHT = 1182  # with the header, an image is just smaller than one chunk
SKY = 400  # rows of pixels; the rest is black and is written as a sparse hole


def make_pictures(directory: Path) -> Path:
    """Write sample images to a new subdirectory of `directory`, and return its path. Does blocking I/O.

    The colours are random, so that no image is deduplicated and all of them are uploaded.
    """
    made = directory / "practice"
    made.mkdir(exist_ok=True)
    rng = random.SystemRandom()
    for number in range(1, PICTURES + 1):
        above, below = (rng.choices(range(30, 226), k=3) for _ in range(2))
        with (made / f"evening-{number:02}.ppm").open("wb") as image:
            image.write(f"P6 {WIDTH} {HEIGHT} 255\n".encode())
            for line in range(SKY):
                colour = ((a * (SKY - line) + b * line) // SKY for a, b in zip(above, below, strict=True))
                image.write(bytes(colour) * WIDTH)
            image.truncate(image.tell() + (HEIGHT - SKY) * WIDTH * 3)
    return made
