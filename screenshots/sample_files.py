"""Generate the files that the pictures show. Their names, sizes and contents are the same in every run."""

from __future__ import annotations

import io
import math
import random
from pathlib import Path

from PIL import Image, ImageDraw, ImageOps

FILES = {
    "photos/2024": [(f"alps-{number:03}.jpg", 900_000 + 37_000 * number) for number in range(1, 9)],
    "photos/2025": [("beach.jpg", 2_400_000), ("dunes.jpg", 3_100_000), ("family.jpg", 410_000)],
    "backups": [("etc.tar.zst", 4_800_000), ("mail-2025-06.tar.zst", 6_300_000)],
    "music": [(f"{number:02} - side a.flac", 1_100_000) for number in range(1, 4)],
    "Documents": [("lease.pdf", 290_000), ("budget.ods", 42_400), ("passport.pdf", 820_000)],
    "Notes": [("garden.odt", 22_900), ("recipes.odt", 61_400)],
    # Large enough that the upload lasts a few seconds on a fast machine.
    "films": [(f"{name}.mp4", 120_000_000) for name in ("birthday", "first steps", "holiday", "wedding")],
}
NEW_PHOTOS = {"photos/2025": [("harbour.jpg", 2_700_000), ("night train.jpg", 1_900_000), ("beach.jpg", 2_600_000)]}
_HUES = ((20, 110), (190, 60), (60, 130))  # (minimum red, blue) of the sky, the sunset and the hills


def write_files(home: Path, files: dict[str, list[tuple[str, int]]]) -> None:
    """Write `files`, which has the names and sizes for each directory, below `home`."""
    for directory, entries in files.items():
        (home / directory).mkdir(parents=True, exist_ok=True)
        for name, size in entries:
            (home / directory / name).write_bytes(content(name, size))


def content(name: str, size: int) -> bytes:
    """Return `size` bytes for the file `name`: a JPEG of hills at sunset for *.jpg, and otherwise random bytes."""
    rng = random.Random(f"{name} {size}")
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
