"""Small pictures for the tests of thumbnails, and files that only claim to be pictures."""

import io
import random
import struct
import zlib

from PIL import Image
from PIL.ExifTags import Base


def encoded(image: Image.Image, kind: str = "JPEG", **options) -> bytes:
    file = io.BytesIO()
    image.save(file, kind, **options)
    return file.getvalue()


def photo(seed: object = 0, size: tuple[int, int] = (400, 300), kind: str = "JPEG") -> bytes:
    """Return a picture whose content differs for each `seed`."""
    colours = Image.frombytes("RGB", (4, 3), random.Random(str(seed)).randbytes(36))
    return encoded(colours.resize(size, Image.Resampling.NEAREST), kind)


def iphone_photo(size: tuple[int, int]) -> bytes:
    """Return an upright HEIC, which is stored sideways and in tiles. This needs `pillow_heif`."""
    import pillow_heif

    pillow_heif.register_heif_opener()
    exif = Image.Exif()
    exif[Base.Orientation] = 6
    options = {"quality": 40, "tile_size": 512, "enc_params": {"preset": "ultrafast"}}
    return encoded(Image.new("RGB", size, "red"), "HEIF", exif=exif.tobytes(), **options)


def huge_png(side: int) -> bytes:
    """Return a valid, small PNG of `side` × `side` pixels, without ever holding them in memory."""

    def chunk(body: bytes) -> bytes:
        return struct.pack("!I", len(body) - 4) + body + struct.pack("!I", zlib.crc32(body))

    packer = zlib.compressobj(1)
    rows = b"".join(packer.compress(bytes(1 + (side + 7) // 8)) for _ in range(side)) + packer.flush()
    header = struct.pack("!IIBBBBB", side, side, 1, 0, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR" + header) + chunk(b"IDAT" + rows) + chunk(b"IEND")


def unusable_pictures() -> dict[str, bytes]:
    """Return files that get no thumbnail, by name."""
    cut = {f"cut.{kind}": photo(kind=kind) for kind in ("jpeg", "png", "gif", "webp")}
    progressive = encoded(Image.new("RGB", (401, 301)), progressive=True)
    return {name: content[: len(content) // 2] for name, content in cut.items()} | {
        "noise.jpg": random.Random(0).randbytes(5000),
        "tiff.jpg": photo(kind="TIFF"),
        "huge.png": huge_png(9400),
        "wide.jpg": progressive.replace(struct.pack("!HH", 301, 401), struct.pack("!HH", 65000, 65000)),
    }
