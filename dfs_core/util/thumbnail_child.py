"""The child process that turns pictures into small JPEGs. The parent's side is `gateway/drive/thumbnail_process.py`.

It writes READY, and then answers requests until its input ends. A request is a REQUEST followed by the file. A response
is a RESPONSE followed by the JPEG, which is empty if the file is damaged, too large or of another format. The
parent remembers that answer, so the process ends without one if its own lack of resources may be the reason.
"""

from __future__ import annotations

import contextlib
import io
import mmap
import resource
import struct
import sys
import threading
from typing import TYPE_CHECKING

from dfs_core.util.malloc import use_one_heap
from dfs_core.util.pictures import DECODE_ERRORS, open_picture, upright

if TYPE_CHECKING:
    from PIL.Image import Image

READY = b"ready"
REQUEST = struct.Struct("!II")  # the longest side of the thumbnail, and the length of the file
RESPONSE = struct.Struct("!I")  # the length of the JPEG
MEMORY_MAX = 640 * 2**20
_PICTURE_MEMORY = 512 * 2**20  # enough for a picture within the limits on pixels
_FORMATS = ("JPEG", "PNG", "GIF", "WEBP")  # few, because a flaw in any of their decoders is open to every uploader
_PIXELS_MAX = 26_000_000  # that must be decoded: a large JPEG is decoded at a fraction of its size
_HEIC_PIXELS_MAX = 65_000_000  # the panoramas of iPhones; a pixel takes 8 bytes, where one of a WebP takes 16
_JPEG_START, _JPEG_END = b"\xff\xd8", b"\xff\xd9"
_QUALITY = 78
_NEARLY_WHITE = 224


def _thumbnail(content: bytes, side: int) -> bytes:
    try:
        return _scaled(content, side)
    except OSError:
        if not content.startswith(_JPEG_START):
            raise
    # Some cameras omit the end marker. The picture itself is whole if bytes after its data make no difference.
    one, other = (_scaled(content + filler * 4096 + _JPEG_END, side) for filler in (b"\x55", b"\xaa"))
    return one if one == other else b""


def _scaled(content: bytes, side: int) -> bytes:
    from PIL import Image

    image = open_picture(io.BytesIO(content), _FORMATS)
    scale = side / max(image.size)
    image.draft("RGB", (max(1, int(image.width * scale)), max(1, int(image.height * scale))))
    if image.width * image.height > (_HEIC_PIXELS_MAX if image.format == "HEIF" else _PIXELS_MAX):
        return b""
    profile = image.info.get("icc_profile")
    image = upright(image)
    mode = "RGBA" if image.has_transparency_data else "RGB"
    if image.mode != mode:
        image = image.convert(mode)
    image.thumbnail((side, side))
    sheet = Image.new("RGB", image.size, _background(image))  # a new image has none of the original's metadata
    sheet.paste(image, mask=image if mode == "RGBA" else None)
    if profile:
        _convert_to_srgb(sheet, profile)
    output = io.BytesIO()
    sheet.save(output, "JPEG", quality=_QUALITY, optimize=True)
    return output.getvalue()


def _background(image: Image) -> str:
    """Return the colour for the transparent parts of `image`: white, unless all the rest would vanish on it."""
    if image.mode != "RGBA" or not image.getbbox():
        return "white"
    counts = image.convert("L").histogram(mask=image.getchannel("A"))
    return "white" if any(counts[:_NEARLY_WHITE]) else "dimgray"


def _convert_to_srgb(image: Image, profile: bytes) -> None:
    """Apply a colour profile, without which the photos of phones look pale. An unusable one is ignored."""
    from PIL import ImageCms

    with contextlib.suppress(ImageCms.PyCMSError):
        ImageCms.profileToProfile(image, io.BytesIO(profile), ImageCms.createProfile("sRGB"), inPlace=True)


def _limit_resources() -> None:
    sys.dont_write_bytecode = True
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # a core dump would hold the picture in plaintext
    if sys.platform == "linux":  # macOS does not enforce this limit, so the parent also watches the memory
        with contextlib.suppress(ValueError):  # the limit is lower already
            resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_MAX, MEMORY_MAX))


def _require_resources() -> None:
    """Raise OSError or RuntimeError unless there are the memory and a thread to decode a picture.

    Decoders report the lack of either with the same errors as a damaged file.
    """
    mmap.mmap(-1, _PICTURE_MEMORY, mmap.MAP_PRIVATE).close()  # costs nothing, since no page is touched
    thread = threading.Thread()
    thread.start()
    thread.join()


def _send(data: bytes) -> None:
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()


def main() -> None:
    from PIL import Image  # the parent imports this module too, and needs no Pillow

    Image.MAX_IMAGE_PIXELS = None  # it would refuse the JPEGs of 200-megapixel cameras
    Image.preinit()  # while bytecode can still be written, which shortens the next start
    use_one_heap()  # or each thread of the HEIC decoder keeps memory of its own, until none is left
    _limit_resources()
    _send(READY)
    while header := sys.stdin.buffer.read(REQUEST.size):
        side, length = REQUEST.unpack(header)
        content = sys.stdin.buffer.read(length)
        try:
            jpeg = _thumbnail(content, side)
        except DECODE_ERRORS:
            jpeg = b""
        del content
        if not jpeg:
            _require_resources()
        _send(RESPONSE.pack(len(jpeg)) + jpeg)


if __name__ == "__main__":
    main()
