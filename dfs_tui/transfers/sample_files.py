"""Practice pictures for the first steps, since not everybody has files at hand that take a while to store."""

from __future__ import annotations

import random
from pathlib import Path

PICTURES = 40
WIDTH = HEIGHT = 1182  # together with the header, just below one chunk
SKY = 400  # lines; the ground is black and takes no space in the folder


def make_pictures(folder: Path) -> Path:
    """Write pictures of evening skies to a folder in `folder`. Each is a new one, so that all are sent. Blocks."""
    made = folder / "practice"
    made.mkdir(exist_ok=True)
    dice = random.SystemRandom()
    for number in range(1, PICTURES + 1):
        above, below = (dice.choices(range(30, 226), k=3) for _ in range(2))
        with (made / f"evening-{number:02}.ppm").open("wb") as picture:
            picture.write(f"P6 {WIDTH} {HEIGHT} 255\n".encode())
            for line in range(SKY):
                colour = ((a * (SKY - line) + b * line) // SKY for a, b in zip(above, below, strict=True))
                picture.write(bytes(colour) * WIDTH)
            picture.truncate(picture.tell() + (HEIGHT - SKY) * WIDTH * 3)
    return made
