"""`?picture` gives an upright JPEG without metadata, from child processes whose failures harm no other picture."""

import asyncio
import io
import struct
import sys
from pathlib import Path

import psutil
import pytest
from PIL import Image, ImageCms, ImageOps
from PIL.ExifTags import GPS, IFD, Base
from PIL.PngImagePlugin import PngInfo

from dfs_core.gateway.drive import thumbnail_process, thumbnails
from tests.support.pictures import encoded, photo, unusable_pictures
from tests.support.waiting import eventually_sync

pytestmark = [pytest.mark.integration, pytest.mark.real_time]

SMALL = "picture=320"
LARGE = "picture=1600"
NEVER_ANSWERS = [sys.executable, "-c", "input()"]
# From `iphone_photo` in tests/support/pictures.py, which would take 15 s of CPU time to encode them.
PHOTOS = Path(__file__).with_name("photos")


def decoders() -> list[psutil.Process]:
    running = [each for each in psutil.Process().children() if each.status() != psutil.STATUS_ZOMBIE]
    return [each for each in running if "dfs_core.util.thumbnail_child" in each.cmdline()]


def kill_decoders() -> None:
    for each in decoders():
        each.kill()
        eventually_sync(lambda each=each: each.status() == psutil.STATUS_ZOMBIE)


async def thumbnail(dav, path: str, content: bytes, query: str = SMALL) -> Image.Image:
    await dav("PUT", path, content)
    answer = await dav("GET", path, query=query)
    assert answer.status == 200, answer
    return Image.open(io.BytesIO(answer.body), formats=["JPEG"])


def colours(image: Image.Image) -> list[int]:
    return list(image.convert("RGB").resize((12, 12), Image.Resampling.NEAREST).tobytes())


@pytest.mark.parametrize("kind", ["jpeg", "png", "webp", pytest.param("heif", marks=pytest.mark.needs("pillow_heif"))])
async def test_all_orientations_are_upright_and_no_metadata_remain(dav, box, kind):
    if kind == "heif":
        import pillow_heif

        pillow_heif.register_heif_opener()
    original = Image.open(io.BytesIO(photo()))
    for orientation in range(1, 9):
        exif = original.getexif()
        exif[Base.Orientation] = orientation
        exif.get_ifd(IFD.GPSInfo)[GPS.GPSAreaInformation] = b"at home"
        content = encoded(original, kind, exif=exif.tobytes(), comment=b"at home", xmp=b"<at-home/>")
        shown = await thumbnail(dav, f"{box}/a.{kind}", content)
        assert shown.size == ((320, 240) if orientation < 5 else (240, 320))
        assert colours(shown) == pytest.approx(colours(ImageOps.exif_transpose(original)), abs=16)
        assert [name for name, _ in shown.applist] == ["APP0"]


async def test_unusual_pictures_keep_their_colours(dav, box):
    red = Image.new("RGB", (40, 30), "red")
    white_logo = Image.new("RGBA", (40, 30))
    white_logo.paste("white", (20, 20, 40, 30))
    srgb = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
    red_is_blue = srgb.replace(b"rXYZ", b"?XYZ").replace(b"bXYZ", b"rXYZ").replace(b"?XYZ", b"bXYZ")
    long_text = PngInfo()
    long_text.add_text("Raw profile type xmp", "x" * 1_700_000, zip=True)
    for content, colour in (
        (encoded(Image.new("RGBA", (40, 30)), "PNG"), (255, 255, 255)),
        (encoded(white_logo, "PNG"), (105, 105, 105)),
        (encoded(Image.new("I;16", (40, 30), 0x8000), "PNG"), (128, 128, 128)),
        (encoded(red.convert("CMYK")), (255, 0, 0)),
        (encoded(red.resize((4000, 1))), (255, 0, 0)),
        (encoded(red, "GIF"), (255, 0, 0)),
        (encoded(red)[:-2], (255, 0, 0)),
        (encoded(red, progressive=True)[:-2], (255, 0, 0)),
        (encoded(red, "PNG", pnginfo=long_text), (255, 0, 0)),
        (encoded(red, "PNG", exif=b"Exif\0\0damaged!"), (255, 0, 0)),
        (encoded(red, icc_profile=b"damaged"), (255, 0, 0)),
        (encoded(red, icc_profile=red_is_blue), (0, 0, 255)),
    ):
        shown = await thumbnail(dav, f"{box}/a.JPG", content)
        assert shown.getpixel((0, 0)) == pytest.approx(colour, abs=8)
        assert "icc_profile" not in shown.info


async def test_there_are_two_sizes_and_a_browser_can_revalidate_them(dav, box):
    path = f"{box}/a.jpg"
    several_chunks = photo(size=(2000, 1000)) + bytes(5 * 2**20)
    assert (await thumbnail(dav, path, several_chunks, LARGE)).size == (1600, 800)
    assert await dav.status("GET", path, query="picture=321") == 400
    etag = (await dav("GET", path, query=SMALL)).headers["etag"]
    assert await dav.status("GET", path, query=SMALL, if_none_match=etag) == 304
    await dav("PUT", path, photo())
    assert await dav.status("GET", path, query=SMALL, if_none_match=etag) == 200


async def test_two_processes_decode_each_file_once_also_an_unusable_one(dav, box):
    files = unusable_pictures() | {"empty.jpg": b"", "photo.txt": photo(), "good.jpg": photo(box)}
    for name, content in files.items():
        await dav("PUT", f"{box}/{name}", content)
    for processes in (2, 0):
        kill_decoders()
        statuses = await asyncio.gather(*(dav.status("GET", f"{box}/{name}", query=SMALL) for name in files))
        assert statuses == [415] * (len(files) - 1) + [200]
        assert [each.num_fds() for each in decoders()] == [3] * processes


async def test_a_full_cache_drops_the_tile_that_was_used_longest_ago_and_none_for_a_preview(dav, box, monkeypatch):
    await thumbnail(dav, f"{box}/a.jpg", photo() + b"a")
    tile = (await dav("GET", f"{box}/a.jpg", query=SMALL)).body
    monkeypatch.setattr(thumbnails, "CACHE_BYTES", dict.fromkeys((320, 1600), 2.9 * len(tile)))
    for name in "bac":
        await thumbnail(dav, f"{box}/{name}.jpg", photo() + name.encode())
        await thumbnail(dav, f"{box}/preview.jpg", photo((box, name)), LARGE)
    kill_decoders()
    for name, processes in (("a", 0), ("b", 1)):
        assert await dav.status("GET", f"{box}/{name}.jpg", query=SMALL) == 200
        assert len(decoders()) == processes


async def used_decoder(dav, box) -> psutil.Process:
    kill_decoders()
    await thumbnail(dav, f"{box}/before.jpg", photo((box, "before")))
    (decoder,) = decoders()
    return decoder


@pytest.mark.parametrize(("limit", "reason"), [("TIME_MAX_S", "too long"), ("MEMORY_MAX", "too much memory")])
async def test_a_decoder_that_exceeds_a_limit_is_replaced_and_the_picture_is_not_blamed(
    dav, box, monkeypatch, caplog, limit, reason
):
    await dav("PUT", f"{box}/a.jpg", photo(box))
    decoder = await used_decoder(dav, box)
    decoder.suspend()
    with monkeypatch.context() as patch:
        patch.setattr(thumbnail_process, limit, 0)
        # A real replacement could answer before its memory is first measured.
        patch.setattr(thumbnail_process, "python_command", lambda _: NEVER_ANSWERS)
        assert await dav.status("GET", f"{box}/a.jpg", query=SMALL) == 503
    assert reason in caplog.text and not decoder.is_running()
    assert await dav.status("GET", f"{box}/a.jpg", query=SMALL) == 200


@pytest.mark.parametrize("command", [["/no/such/python"], [sys.executable, "-c", "print(end='ready')"]])
async def test_a_decoder_that_cannot_start_or_ends_is_not_held_against_the_picture(dav, box, monkeypatch, command):
    await dav("PUT", f"{box}/a.jpg", photo(box))
    kill_decoders()
    with monkeypatch.context() as patch:
        patch.setattr(thumbnail_process, "python_command", lambda _: command)
        assert await dav.status("GET", f"{box}/a.jpg", query=SMALL) == 503
    assert await dav.status("GET", f"{box}/a.jpg", query=SMALL) == 200


@pytest.mark.needs("linux")
async def test_a_new_decoder_takes_over_from_a_full_one(dav, box):
    decoder = await used_decoder(dav, box)
    decoder.rlimit(psutil.RLIMIT_DATA, (decoder.memory_info().data + 20 * 2**20,) * 2)
    progressive = encoded(Image.new("RGB", (5000, 4000)), progressive=True)  # out of memory, libjpeg reports damage
    assert (await thumbnail(dav, f"{box}/a.jpg", progressive)).size == (320, 256)
    assert not decoder.is_running()


async def test_a_picture_on_which_a_decoder_hangs_leaves_the_other_one_free(dav, box, monkeypatch):
    await dav("PUT", f"{box}/a.jpg", photo(box))
    decoder = await used_decoder(dav, box)
    decoder.suspend()
    requests, asked = asyncio.Semaphore(0), thumbnails.Thumbnails.get

    async def get(*arguments):
        requests.release()
        return await asked(*arguments)

    monkeypatch.setattr(thumbnails.Thumbnails, "get", get)
    waiting = [asyncio.create_task(dav.status("GET", f"{box}/a.jpg", query=SMALL)) for _ in range(3)]
    for _ in waiting:
        await requests.acquire()
    await thumbnail(dav, f"{box}/other.jpg", photo((box, "other")))
    assert not any(each.done() for each in waiting)
    decoder.kill()
    assert await asyncio.gather(*waiting) == [200] * 3


@pytest.mark.needs("pillow_heif")
async def test_a_heic_of_48_megapixels_has_a_preview_and_a_tile(dav, box):
    content = (PHOTOS / "8064x6048.heic").read_bytes()
    assert (await thumbnail(dav, f"{box}/a.HEIC", content, LARGE)).size == (1200, 1600)
    assert (await thumbnail(dav, f"{box}/a.HEIC", content)).size == (240, 320)


@pytest.mark.needs("linux", "pillow_heif")
async def test_a_decoder_does_not_grow_with_a_row_of_heics(dav, box):
    decoder = await used_decoder(dav, box)
    content = (PHOTOS / "4032x3024.heic").read_bytes()
    for number in range(20):
        await thumbnail(dav, f"{box}/a.HEIC", content + struct.pack("!I4sI", 12, b"free", number))  # another hash
    assert decoders() == [decoder] and decoder.memory_info().data < 180 * 2**20


@pytest.mark.needs("linux")
async def test_a_decoder_gets_no_gigabyte_and_can_write_no_file(dav, box):
    progressive = encoded(Image.new("RGB", (401, 301)), progressive=True)  # decoded at full size, whatever is needed
    await dav("PUT", f"{box}/a.jpg", progressive.replace(struct.pack("!HH", 301, 401), struct.pack("!H", 20000) * 2))
    kill_decoders()
    assert await dav.status("GET", f"{box}/a.jpg", query=SMALL) == 415
    (decoder,) = decoders()
    assert decoder.rlimit(psutil.RLIMIT_FSIZE) == decoder.rlimit(psutil.RLIMIT_CORE) == (0, 0)
