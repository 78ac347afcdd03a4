"""Generate the files that the pictures show. Their names, sizes and contents are the same in every run."""

from __future__ import annotations

import io
import math
import random
from pathlib import Path

from PIL import Image, ImageDraw, ImageOps

Files = dict[str, list[tuple[str, int]]]  # the names and sizes in each directory


def _numbered(pattern: str, count: int, size: int) -> list[tuple[str, int]]:
    """Return `count` files whose sizes vary around `size`."""
    rng = random.Random(pattern)
    return [(pattern.format(number), int(size * rng.uniform(0.6, 1.4))) for number in range(1, count + 1)]


FILES = {
    "music/Live in Oslo": _numbered("track {:02}.flac", 9, 6_000_000),
    "scans": _numbered("scan-{:03}.pdf", 14, 600_000),
    "books": [("birds of the coast.pdf", 14_000_000), ("bread.epub", 2_100_000), ("knots.epub", 870_000)],
    "backups": [("etc.tar.zst", 4_800_000), ("mail.tar.zst", 63_000_000), ("website.tar.zst", 21_000_000)],
    "videos": [("concert.mp4", 74_000_000), ("first snow.mp4", 38_000_000), ("school play.mp4", 66_000_000)],
    "photos/2024": _numbered("alps-{:03}.jpg", 18, 2_400_000) + _numbered("garden-{:03}.jpg", 12, 1_900_000),
    "photos/2025": [("beach.jpg", 2_400_000), ("dunes.jpg", 3_100_000), *_numbered("lisbon-{:03}.jpg", 16, 2_200_000)],
}
SYNCED = {
    "Documents": [("lease.pdf", 290_000), ("budget.ods", 42_400), ("passport.pdf", 820_000), ("cv.odt", 31_000)],
    "Documents/car": [("insurance.pdf", 184_000), ("old insurance.pdf", 171_000)],
    "Documents/taxes": _numbered("receipt-{:02}.pdf", 6, 120_000),
    "Notes": [("garden.odt", 22_900), ("recipes.odt", 61_400), ("packing list.odt", 18_200)],
}
EDITED = {"Documents": [("budget.ods", 43_100), ("letter to the bank.odt", 24_800)]}
NEW_PHOTOS = {"photos/2025": [("harbour.jpg", 2_700_000), ("night train.jpg", 1_900_000), ("beach.jpg", 2_600_000)]}
NEW_BACKUPS = {"backups": [("mail.tar.zst", 65_000_000)]}
# Large enough that the upload lasts a few seconds on a fast machine.
NEW_FILMS = {"films": [("birthday.mp4", 131_000_000), ("holiday.mp4", 187_000_000), ("wedding.mp4", 243_000_000)]}
_HUES = ((20, 110), (190, 60), (60, 130))  # (minimum red, blue) of the sky, the sunset and the hills


def write_files(home: Path, files: Files) -> None:
    """Write `files` below `home`."""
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
