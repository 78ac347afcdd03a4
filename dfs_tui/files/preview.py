"""What a stored file looks like: text with colours, a picture, the contents of an archive, or its bytes.

A file is read in pieces, as far as it is needed: `look` raises `Missing` for a piece that is not here, and is called
again after `Pieces.add`. So the small picture in a photograph, the names in a large archive or the beginning of a long
log cost a few pieces, however large the file is.
"""

from __future__ import annotations

import contextlib
import gzip
import io
import struct
import tarfile
import zipfile
import zlib
from collections.abc import Iterator, Sequence
from typing import IO, TYPE_CHECKING, cast

import msgspec
from rich.color import Color
from rich.style import Style

from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Span, cell

if TYPE_CHECKING:
    from PIL.Image import Image

PIECE_BYTES = 64 << 10
AHEAD_BYTES = 1 << 20  # a node reports larger parts as transfers
TEXT_BYTES = 256 << 10  # of a text, at first; more on request
COLOURED_BYTES = 128 << 10  # colouring takes about a second for each megabyte
NAMED_MAX = 1000  # entries of an archive
_PIXELS_MAX = 120_000_000
_PICTURES = ("JPEG", "PNG", "GIF", "WEBP", "BMP", "TIFF", "ICO", "PPM", "AVIF")
_TOO_LARGE = (cell("It is too large to be shown here.", "dim"),)
# What Pillow's decoders raise for damaged pictures.
_DAMAGED = (
    *(ArithmeticError, EOFError, LookupError, OSError, RuntimeError, SyntaxError, TypeError, ValueError),
    *(struct.error, zlib.error),
)
_HEX_BYTES = 4096
_HEX_WIDTH = 74  # columns that 16 bytes need


class Missing(Exception):
    """A piece of the file is needed: the bytes from `start` to `end`."""

    def __init__(self, start: int, end: int) -> None:
        super().__init__(start, end)
        self.start, self.end = start, end


class TooMuch(OSError):
    """More of the file would have to be read than is allowed."""


class Pieces(io.RawIOBase):
    """A file of which only some pieces are here, and at most `bytes_max` will be."""

    def __init__(self, size: int, bytes_max: int) -> None:
        self.size = size
        self._known, self._bytes_max = 0, bytes_max
        self._next = 0  # where the piece that came last ends
        self._pieces: dict[int, bytes] = {}
        self._at = 0

    def add(self, start: int, data: bytes) -> None:
        """Add the bytes that `Missing` asked for."""
        for at in range(0, len(data), PIECE_BYTES):
            self._pieces[(start + at) // PIECE_BYTES] = data[at : at + PIECE_BYTES]
        self._known += len(data)
        self._next = start + len(data)

    @property
    def whole(self) -> bool:
        """May all of it be read?"""
        return self.size <= self._bytes_max

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._at

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        at = offset + {io.SEEK_SET: 0, io.SEEK_CUR: self._at, io.SEEK_END: self.size}[whence]
        if at < 0:
            raise OSError("before the start of the file")
        self._at = at
        return at

    def readinto(self, buffer: bytearray | memoryview) -> int:  # type: ignore[override]
        data = self.peek(self._at, min(self._at + len(buffer), self.size))
        buffer[: len(data)] = data
        self._at += len(data)
        return len(data)

    def peek(self, start: int, end: int) -> bytes:
        """The bytes from `start` to `end`. Missing, or TooMuch: some are not here."""
        if start >= end:
            return b""
        first, last = start // PIECE_BYTES, (end - 1) // PIECE_BYTES
        lacking = [number for number in range(first, last + 1) if number not in self._pieces]
        if lacking:
            begin, close = lacking[0] * PIECE_BYTES, (lacking[-1] + 1) * PIECE_BYTES
            if begin == self._next:  # it is read from the start to the end, so ask for as much as is here
                ahead = min(self._known, self._bytes_max - self._known, AHEAD_BYTES)
                close = max(close, begin + ahead // PIECE_BYTES * PIECE_BYTES)
            missing = Missing(begin, min(close, self.size))
            if self._known + missing.end - missing.start > self._bytes_max:
                raise TooMuch
            raise missing
        data = b"".join(self._pieces[number] for number in range(first, last + 1))
        return data[start - first * PIECE_BYTES : end - first * PIECE_BYTES]


class FilePreview(msgspec.Struct, frozen=True):
    """`more`: a longer part can be shown; `cut`: also the other end. `picture`: the lines are one."""

    what: str
    lines: Sequence[Cell]
    more: bool = False
    cut: bool = False
    picture: bool = False


def look(name: str, file: Pieces, width: int, height: int, *, text_bytes: int = TEXT_BYTES) -> FilePreview:
    """What the file called `name` looks like in a window of `width` × `height` cells. Blocks.

    `text_bytes`: how much of a text is shown; if negative, of its end. With less than TEXT_BYTES, a photograph may be
    blurred if less of it is read then. Missing: a piece of the file is needed.
    """
    if not file.size:
        return FilePreview("empty", ())
    start = file.peek(0, min(file.size, PIECE_BYTES))
    return (
        _picture(file, start, width, height, sharp=abs(text_bytes) >= TEXT_BYTES)
        or _archive(file, start)
        or _compressed(name, file, start, text_bytes)
        or _text(name, file, start, text_bytes)
        or FilePreview(
            f"{fmt.size(file.size)} of data",
            tuple(_hexadecimal(start[:_HEX_BYTES], 16 if width > _HEX_WIDTH else 8)),
            file.size > _HEX_BYTES,
        )
    )


def _picture(file: Pieces, start: bytes, width: int, height: int, *, sharp: bool) -> FilePreview | None:
    """A picture as the terminal can draw it; else in half blocks: each cell shows two pixels, one above the other."""
    if start[:1] in b"\t\n\r #/<{[\"'" or start[:64].isalnum():  # most texts, without asking each format
        return None
    from PIL import Image, ImageOps  # imported here: few dashboards show pictures

    Image.init()
    file.seek(0)
    wanted = max(width, 1), max(2 * height, 2)
    try:
        with Image.open(cast("IO[bytes]", file), formats=_PICTURES) as picture:
            what = f"{picture.format} {picture.width} x {picture.height}"
            too_large = picture.width * picture.height > _PIXELS_MAX
            enough = wanted
            if (graphics := fmt.Terminal.graphics()) is not None:
                wide, high = graphics.cell_size
                wanted = max(width, 1) * wide, max(height, 1) * high
                enough = wanted if sharp and file.whole and not too_large else (2 * width, 4 * height)
            small = _thumbnail(picture, enough)
            if small is None and too_large:
                return FilePreview(what, _TOO_LARGE)
            picture.draft("RGB", (2 * wanted[0], 2 * wanted[1]))  # a JPEG is decoded at a fraction of its size
            try:
                upright = ImageOps.exif_transpose(small or picture)
            except TooMuch:
                return FilePreview(what, _TOO_LARGE)
            if graphics is not None:
                drawn = graphics.place(upright.convert("RGBA"), width, height)
                return FilePreview(what, [cell(line) for line in drawn], picture=True)
            scale = min(wanted[0] / upright.width, wanted[1] / upright.height)
            size = max(round(upright.width * scale), 1), max(round(upright.height * scale), 1)  # a line stays visible
            fitted = upright.convert("RGBA").resize(size)
    except Image.DecompressionBombError:  # Pillow has a limit of its own, before it tells the size
        return FilePreview("picture", _TOO_LARGE)
    except _DAMAGED:
        return None
    return FilePreview(what, tuple(_half_blocks(fitted)), picture=True)


def _thumbnail(picture: Image, wanted: tuple[int, int]) -> Image | None:
    """The small picture that cameras put at the start of a file, if it has enough pixels."""
    from PIL import Image, ImageOps
    from PIL.ExifTags import IFD, Base

    if picture.format != "JPEG":
        return None
    exif = picture.getexif()
    place = exif.get_ifd(IFD.IFD1)
    start, length = place.get(Base.JpegIFOffset), place.get(Base.JpegIFByteCount)
    whole = picture.info.get("exif", b"")
    if not isinstance(start, int) or not isinstance(length, int) or not length:
        return None
    found = Image.open(io.BytesIO(whole[6 + start : 6 + start + length]), formats=["JPEG"])
    fits = ImageOps.contain(found, wanted).size
    if fits[0] > found.width:
        return None
    found.getexif()[Base.Orientation] = exif.get(Base.Orientation, 1)
    return found


def _half_blocks(picture: Image) -> Iterator[Cell]:
    width, height = picture.size
    pixels = picture.load()
    assert pixels is not None

    def colour(x: int, y: int) -> Color | None:
        if y >= height:
            return None
        red, green, blue, alpha = pixels[x, y]  # type: ignore[misc]
        return Color.from_rgb(red, green, blue) if alpha > 127 else None

    for y in range(0, height, 2):
        spans: list[Span] = []
        for x in range(width):
            above, below = colour(x, y), colour(x, y + 1)
            if fmt.Terminal.ascii_only:
                spans.append((" ", Style(bgcolor=above or below)))
            elif above is None:
                spans.append((" " if below is None else "▄", Style(color=below)))
            else:
                spans.append(("▀", Style(color=above, bgcolor=below)))
        yield tuple(_joined(spans))


def _joined(spans: Sequence[Span]) -> Iterator[Span]:
    """Neighbours of the same style as one span."""
    text, style = "", spans[0][1]
    for part, its in spans:
        if its != style:
            yield text, style
            text, style = "", its
        text += part
    yield text, style


def _archive(file: Pieces, start: bytes) -> FilePreview | None:
    """The names and sizes in an archive. A compressed tar file would have to be read from its start, and is not."""
    file.seek(0)
    entries: list[tuple[str, int]] = []
    more = False
    try:
        if start[:4] in (b"PK\3\4", b"PK\5\6"):
            with zipfile.ZipFile(file) as zipped:
                entries = [(entry.filename, entry.file_size) for entry in zipped.infolist()]
        elif start[257:262] == b"ustar":
            more = not _list_tar(file, entries)
        else:
            return None
    except (zipfile.BadZipFile, tarfile.TarError, OSError, ValueError, NotImplementedError):
        return None
    count = fmt.plural(min(len(entries), NAMED_MAX) if more else len(entries), "entry", "entries")
    return FilePreview(
        f"archive, the first {count}" if more else f"archive with {count}", tuple(map(_entry, entries[:NAMED_MAX]))
    )


def _list_tar(file: Pieces, entries: list[tuple[str, int]]) -> bool:
    """Add the entries to `entries`. False: there may be more."""
    with contextlib.suppress(TooMuch), tarfile.open(fileobj=file, mode="r:") as tar:
        for entry in tar:
            entries.append((entry.name + "/" * entry.isdir(), entry.size))
            if len(entries) > NAMED_MAX:
                return False
        return True
    return False


def _entry(entry: tuple[str, int]) -> Cell:
    name, size = entry
    folder, slash, leaf = fmt.printable(name).rpartition("/")
    said = "" if name.endswith("/") else fmt.size(size)
    return (f"{said:>9}  ", "dim"), (folder + slash, "dim"), (leaf, "")


def _compressed(name: str, file: Pieces, start: bytes, most: int) -> FilePreview | None:
    """The beginning of a text that was compressed with gzip, such as an old log."""
    if start[:2] != b"\x1f\x8b":
        return None
    file.seek(0)
    unpacked, more = bytearray(), True
    with contextlib.suppress(EOFError, OSError, zlib.error), gzip.GzipFile(fileobj=file) as packed:
        while more and len(unpacked) <= abs(most):  # one byte beyond it shows that there is more
            part = packed.read1(abs(most) + 1 - len(unpacked))
            unpacked += part
            more = bool(part)
    data = bytes(unpacked)
    if more:  # or the rest is damaged
        data = data[: data.rfind(b"\n") + 1] or data
    whole = Pieces(len(data), len(data))
    whole.add(0, data)
    found = _text(name.removesuffix(".gz"), whole, data[:PIECE_BYTES], len(data)) if data else None
    if found is None:
        return None
    return FilePreview(f"{'the first ' * more}{found.what}, compressed", found.lines, more)


def _text(name: str, file: Pieces, start: bytes, most: int) -> FilePreview | None:
    known = _decoded(start, whole=len(start) == file.size)
    if known is None:
        return None
    begin, end = max(file.size + most, 0) if most < 0 else 0, min(file.size, abs(most))
    data = file.peek(begin - begin % 2, file.size if most < 0 else end)
    if begin and known[1].startswith("utf-16"):  # only the start says so
        text = data.decode(known[1], errors="replace")
        found: tuple[str, str] | None = (text[text.find("\n") + 1 :], known[1])
    else:
        if begin:
            data = data[data.find(b"\n") + 1 :]  # whole lines, and so whole characters
        found = _decoded(data, whole=most < 0 or end == file.size)
    if found is None:  # only its start is text
        return None
    text, encoding = found
    cut = abs(most) < file.size
    if cut and most > 0:
        text = text[: text.rfind("\n") + 1] or text
    lines = _coloured(name, text) if len(data) <= COLOURED_BYTES else [cell(_shown(line)) for line in text.splitlines()]
    count = fmt.plural(len(lines), "line")
    what = f"{count}{'' if encoding == 'utf-8' else f', {encoding}'}"
    return FilePreview(f"the {'last' if most < 0 else 'first'} {what}" if cut else what, lines, cut, cut)


def _decoded(data: bytes, *, whole: bool) -> tuple[str, str] | None:
    """The text and its encoding. None: it is no text."""
    for mark, encoding in ((b"\xef\xbb\xbf", "utf-8-sig"), (b"\xff\xfe", "utf-16-le"), (b"\xfe\xff", "utf-16-be")):
        if data.startswith(mark):
            return data.decode(encoding, errors="replace").lstrip("\ufeff"), encoding.removesuffix("-sig")
    if b"\0" in data:
        return None
    try:
        return data.decode("utf-8"), "utf-8"
    except UnicodeDecodeError as error:
        if not whole and error.start >= len(data) - 3:  # the end is within a character
            return data[: error.start].decode("utf-8"), "utf-8"
    controls = sum(byte < 32 and byte not in b"\t\n\r\f\x1b" for byte in data)
    return (data.decode("cp1252", errors="replace"), "windows-1252") if controls * 100 < len(data) else None


def _coloured(name: str, text: str) -> list[Cell]:
    """The lines in the colours of the terminal, which fit every theme."""
    from pygments.lexers import get_lexer_for_filename  # type: ignore[import-untyped]
    from pygments.util import ClassNotFound  # type: ignore[import-untyped]
    from rich.console import Console
    from rich.syntax import Syntax

    shown = "\n".join(map(_shown, text.splitlines()))
    try:
        lexer = get_lexer_for_filename(name, shown, stripnl=False)  # `Syntax.guess_lexer` loads all 240
    except ClassNotFound:
        lexer = "default"
    syntax = Syntax(shown, lexer, theme="ansi_dark")
    console = Console(width=80, color_system="truecolor")
    lines = syntax.highlight(shown).split("\n", allow_blank=True)
    if lines and not lines[-1].plain:
        lines.pop()
    return [
        tuple((part.text, part.style or "") for part in line.render(console) if part.text != "\n") for line in lines
    ]


def _shown(line: str) -> str:
    return fmt.printable(line.expandtabs(4))


def _hexadecimal(data: bytes, row: int) -> Iterator[Cell]:
    for start in range(0, len(data), row):
        part = data[start : start + row]
        letters = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in part)
        yield (f"{start:06x}  ", "dim"), (f"{part.hex(' '):<{row * 3}} ", ""), (letters, "accent")
