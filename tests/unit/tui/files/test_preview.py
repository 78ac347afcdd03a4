"""File previews, and how little of a file is read to render them."""

import gzip
import io
import os
import random
import struct
import tarfile
import zipfile
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from PIL import Image
from rich.color import Color

from dfs_tui.files.preview import PIECE_BYTES, PartialFile, PieceMissing, render_preview
from dfs_tui.files.tasks import load_preview
from dfs_tui.files.terminal_images import Graphics
from dfs_tui.widgets.cells import text_of
from dfs_tui.widgets.format import Terminal

MANY = 1 << 24


def seen(name, data, bytes_max=MANY, width=40, height=10, **options):
    """What it looks like, and how many bytes of it were read."""
    file, read = PartialFile(len(data), bytes_max), 0
    while True:
        try:
            return render_preview(name, file, width, height, **options), read
        except PieceMissing as piece:
            file.add(piece.start, data[piece.start : piece.end])
            read += piece.end - piece.start


def saved(picture, kind, **options):
    file = io.BytesIO()
    picture.save(file, kind, **options)
    return file.getvalue()


def texts(looked):
    return [text_of(line) for line in looked.lines]


def test_the_beginning_of_a_long_log_is_shown_without_reading_all_of_it():
    found, read = seen("a.log", b"2026-01-01 started\n" * 1_000_000)
    assert texts(found)[0] == texts(found)[-1] == "2026-01-01 started"
    assert found.more and read < 19_000_000 / 50


def test_the_end_of_a_long_log_is_shown_without_reading_all_of_it():
    data = b"".join(b"2026-01-01 %06d \xc3\xbc\n" % number for number in range(900_000))
    found, read = seen("a.log", data, text_bytes=-100_000)
    assert texts(found)[-1] == "2026-01-01 899999 ü"
    assert found.cut and found.what.startswith("the last 4,") and read < 400_000
    assert {len(line) for line in texts(found)} == {19}
    assert texts(seen("a.log", b"one\ntwo\n", text_bytes=-100)[0]) == ["one", "two"]


@pytest.mark.parametrize("damaged", [False, True])
def test_the_beginning_of_a_compressed_log_is_shown(damaged):
    data = gzip.compress(b"".join(b"2026-01-01 %06d\n" % number for number in range(100_000)))
    found, _ = seen("a.log.gz", data[: len(data) // 2] + b"?" * 99 if damaged else data, text_bytes=50_000)
    assert texts(found)[1] == "2026-01-01 000001"
    assert found.what == "the first 2,777 lines, compressed" and found.more
    assert seen("a.gz", gzip.compress(b"\0\1\2" * 99))[0].what == "gzip archive"


def test_all_parts_of_a_compressed_log_are_shown():
    data = b"".join(gzip.compress(b"part %d\n" % number) for number in range(9000))
    found, _ = seen("a.log.gz", data)
    assert (found.what, found.more) == ("9,000 lines, compressed", False)
    assert texts(found)[-1] == "part 8999"
    assert seen("a.log.gz", data, text_bytes=7)[0].what == "the first 1 line, compressed"


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("length", [1000, 1001])
def test_the_end_of_a_long_text_has_the_encoding_of_its_start(encoding, length):
    data = "\ufeff".encode(encoding) + "".join(f"{number:06} 　Ċü\n" for number in range(40_000)).encode(encoding)
    found, _ = seen("a.txt", data, text_bytes=-length)
    assert texts(found)[-1] == "039999 　Ċü" and {len(line) for line in texts(found)} == {10}
    assert found.cut and found.what.startswith("the last ")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32", "cp1252"])
def test_a_text_is_read_in_its_encoding(encoding):
    first = "Gr\ufffd\ufffde" if encoding == "cp1252" else "Grüße"
    assert texts(seen("notes.txt", "Grüße\nund mehr\n".encode(encoding))[0]) == [first, "und mehr"]


def test_a_character_cut_by_the_end_of_a_piece_is_no_damage():
    data = b"x" + "ü".encode() * PIECE_BYTES
    assert seen("a.txt", data)[0].what == "1 line"
    assert texts(seen("a.txt", data, text_bytes=4)[0]) == ["xü"]


def test_code_has_colours_and_its_blank_lines_and_nothing_controls_the_terminal():
    found, _ = seen("a.py", b"def f():\n    return '\x1b[2J'\n\n\ny = 2\n")
    assert texts(found) == ["def f():", "    return '\\x1b[2J'", "", "", "y = 2"]
    assert texts(seen("a.py", b"\n\nx = 1\n")[0]) == ["", "", "x = 1"]
    assert found.lines[0][0][1] != found.lines[0][2][1]  # a keyword and a name


@pytest.mark.parametrize(
    "kind", ["PNG", "GIF", "WEBP", "BMP", "JPEG", pytest.param("HEIF", marks=pytest.mark.needs("pillow_heif"))]
)
def test_a_picture_is_drawn_in_half_blocks(kind):
    if kind == "HEIF":
        import pillow_heif

        pillow_heif.register_heif_opener()
    picture = Image.new("RGB", (200, 100), "red")
    picture.paste("blue", (0, 50, 200, 100))
    found, _ = seen("a", saved(picture, kind))
    assert found.what == f"{kind} 200 x 100"
    assert {text_of(line) for line in found.lines} == {"▀" * 40}
    top, bottom = found.lines[0][0][1].color.triplet, found.lines[-1][0][1].color.triplet
    assert top.red > 200 > 60 > top.blue
    assert bottom.blue > 200 > 60 > bottom.red


async def test_a_lack_of_memory_is_reported_as_such(monkeypatch):
    data = saved(Image.new("RGB", (20, 10)), "PNG")
    monkeypatch.setattr(Image.Image, "convert", Mock(side_effect=MemoryError))
    entry = SimpleNamespace(key="a.png", size=len(data))
    assert "too little free memory" in await load_preview(entry, AsyncMock(return_value=data), 40, 20, 1000)


def photograph():
    """Noise, with a small picture that is red and green."""
    small = Image.new("RGB", (160, 107), "lime")
    small.paste("red", (0, 0, 80, 107))
    small = saved(small, "JPEG")
    at = 8 + 2 + 12 + 4  # of the second directory, which names the small picture
    exif = b"Exif\0\0MM\0*" + struct.pack(">IHHHIHHI", 8, 1, 0x112, 3, 1, 6, 0, at)  # turned by a quarter
    exif += struct.pack(">HHHIIHHIII", 2, 0x201, 4, 1, at + 30, 0x202, 4, 1, len(small), 0) + small
    return saved(Image.frombytes("RGB", (900, 600), os.urandom(900 * 600 * 3)), "JPEG", exif=exif)


def test_a_photograph_is_shown_by_its_thumbnail_the_right_way_up():
    found, read = seen("IMG_1.JPG", photograph(), width=60, height=20)
    assert (found.what, read) == ("JPEG 900 x 600", PIECE_BYTES)
    assert len(found.lines) == 20 and len(text_of(found.lines[0])) == 27  # upright
    assert found.lines[0][0][1].color.triplet.red > 200 and found.lines[-1][0][1].color.triplet.green > 200


def test_a_photograph_is_sharp_unless_only_a_little_of_it_may_be_read(monkeypatch):
    graphics = Graphics("kitty", (8, 17))
    monkeypatch.setattr(Terminal, "graphics", lambda: graphics)
    data = photograph()
    assert seen("IMG_1.JPG", data, width=60, height=20)[1] == len(data)
    assert seen("IMG_1.JPG", data, width=60, height=20, text_bytes=16 << 10)[1] == PIECE_BYTES
    assert seen("IMG_1.JPG", data, len(data) - 1, width=60, height=20)[1] == PIECE_BYTES


def test_transparent_parts_of_a_picture_stay_empty():
    picture = Image.new("RGBA", (4, 4), (0, 0, 0, 0))
    picture.putpixel((0, 3), (255, 0, 0, 255))
    lines = seen("a.png", saved(picture, "PNG"), width=4, height=2)[0].lines
    assert [text_of(line) for line in lines] == ["    ", "▄   "]
    assert lines[1][0][1].color == Color.from_rgb(255, 0, 0)


def test_a_terminal_with_ascii_only_gets_pictures_without_other_characters(monkeypatch):
    monkeypatch.setattr(Terminal, "ascii_only", True)
    found, _ = seen("a.png", saved(Image.new("RGB", (200, 100), "red"), "PNG"))
    assert found.what.isascii() and {text_of(line) for line in found.lines} == {" " * 40}
    assert found.lines[0][0][1].bgcolor == Color.from_rgb(255, 0, 0)


def test_a_picture_beyond_the_limit_is_named_only():
    noise = saved(Image.frombytes("RGB", (400, 400), os.urandom(480_000)), "PNG")
    found, read = seen("a.png", noise, bytes_max=2 * PIECE_BYTES)
    assert found.what == "PNG 400 x 400" and texts(found) == ["This file is too large to preview."]
    assert read <= 2 * PIECE_BYTES
    huge = bytearray(saved(Image.new("RGB", (8, 8)), "BMP"))
    huge[18:26] = struct.pack("<ii", 20_000, 20_000)  # beyond Pillow's own limit as well
    found, _ = seen("a.bmp", bytes(huge))
    assert texts(found) == ["This file is too large to preview."]


def test_a_very_thin_picture_is_a_line():
    for size, lines, cells in (((1, 1000), 10, 1), ((1000, 1), 1, 40)):
        found, _ = seen("a.png", saved(Image.new("RGB", size), "PNG"))
        assert (found.what[:3], len(found.lines), len(texts(found)[0])) == ("PNG", lines, cells)


@pytest.mark.filterwarnings("ignore")  # Pillow also warns of damage
def test_a_damaged_picture_is_no_error():
    whole, chance = saved(Image.effect_noise((64, 64), 60), "TIFF"), random.Random(5)
    for _ in range(150):
        data = bytearray(whole)
        for _ in range(4):
            data[chance.choice((chance.randrange(64), -chance.randrange(1, 200)))] = chance.randrange(256)
        assert seen("a.tiff", bytes(data))[0].what


def test_archives_are_listed_without_reading_what_is_in_them():
    content = os.urandom(3 * PIECE_BYTES)
    zipped, tarred = io.BytesIO(), io.BytesIO()
    with zipfile.ZipFile(zipped, "w") as archive, tarfile.open(fileobj=tarred, mode="w") as tar:
        for number in range(10):
            archive.writestr(f"photos/{number}", content)
            entry = tarfile.TarInfo(f"photos/{number}")
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    for data, most in ((zipped.getvalue(), 2), (tarred.getvalue(), 11)):
        found, read = seen("a", data)
        assert found.what == "archive with 10 entries"
        assert texts(found)[9] == "  192 KiB  photos/9"
        assert read <= most * PIECE_BYTES
    found, _ = seen("a", tarred.getvalue(), bytes_max=5 * PIECE_BYTES)
    assert found.what == "archive, the first 5 entries"


@pytest.mark.parametrize(
    ("compression", "size", "what"),
    [
        *((compression, 100_000, "archive with 3 entries") for compression in ("gz", "xz", "bz2")),
        ("gz", 9 << 20, "archive, the first 2 entries"),
    ],
)
def test_a_compressed_tar_file_is_listed_as_far_as_a_limit(compression, size, what):
    packed, level = io.BytesIO(), {"preset" if compression == "xz" else "compresslevel": 1}
    with tarfile.open(fileobj=packed, mode=f"w:{compression}", **level) as tar:
        for number in range(3):
            entry = tarfile.TarInfo(f"photos/{number}")
            entry.size = size
            tar.addfile(entry, io.BytesIO(os.urandom(100_000).ljust(size)))
    found, _ = seen("a.tgz", packed.getvalue())
    assert found.what == what
    assert texts(found)[1].endswith("photos/1")
    for damaged in (packed.getvalue()[:5000], packed.getvalue()[:10].ljust(5000, b"\0")):
        assert texts(seen("a.tgz", damaged)[0])[1] == "4.88 KiB"


@pytest.mark.parametrize(
    "data",
    [random.Random(1).randbytes(5000), b"\xff\xd8\xff\xe0" + bytes(300), b"PK\3\4" + bytes(99), b"BM\0"],
    ids=("noise", "jpeg", "zip", "bmp"),
)
def test_anything_else_is_shown_as_bytes(data):
    found, _ = seen("a", data)
    assert texts(found)[3].startswith(f"000000  {data[:2].hex(' ')}")


def zipped(name):
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr(name, "x")
    return file.getvalue()


BINARY_FILES = [
    ("scan", b"%PDF-1.4\n1 0 obj\n<< /Type /Catalog >>\nendobj\n", "PDF document"),
    ("bill.PDF", b"\r\n%PDF-1.7\n", "PDF document"),
    ("letter.docx", zipped("word/document.xml"), "Word document"),
    ("IMG_1.HEIC", b"\0\0\0\x18ftypheic\0\0\0\0", "HEIC image"),
    ("clip", b"\0\0\0\nftypisom\0\0", "MPEG-4 video"),
    ("places.db", b"SQLite format 3\0\x10\0", "SQLite database"),
    ("ls", b"\x7fELF\2\1\1\0", "Linux program or library"),
    ("song.mp3", b"\xff\xfb\x90\0\0", "MP3 audio"),
    ("unknown", b"\1\0\2", "Binary data"),
]


@pytest.mark.parametrize(("name", "data", "file_type"), BINARY_FILES, ids=[each[0] for each in BINARY_FILES])
def test_a_binary_file_shows_its_type_and_size_and_only_on_request_a_hex_dump(name, data, file_type):
    lines = texts(seen(name, data)[0])
    assert lines[:2] == [file_type, f"{len(data)} B"]
    assert lines[3].startswith(f"000000  {data[:4].hex(' ')}")
    assert texts(seen(name, data, text_bytes=16 << 10)[0]) == lines[:2], "beside the list"


def test_a_text_that_resembles_a_binary_format_is_shown_as_text():
    for name, text in (("notes", "MZ is a motorcycle"), ("old.doc", "plain words"), ("pdf.md", "It begins %PDF-1.4")):
        assert texts(seen(name, text.encode())[0]) == [text]
