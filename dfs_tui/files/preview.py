"""Render the preview of a file: highlighted text, an image, the listing of an archive, or its type and a hex dump.

The file is read in pieces, and only as far as needed: `render_preview` raises `PieceMissing` for a piece that is not
loaded yet, and the caller loads it with `PartialFile.add` and tries again. So the thumbnail of a photograph, the
listing of a large archive or the start of a long log costs only a few pieces, however large the file is.
"""

from __future__ import annotations

import contextlib
import io
import tarfile
import zipfile
import zlib
from collections.abc import Iterator, Sequence
from importlib import import_module
from itertools import islice
from typing import IO, TYPE_CHECKING, cast

import msgspec
from rich.color import Color
from rich.style import Style

from dfs_core.util.pictures import DECODE_ERRORS, open_picture, upright
from dfs_core.util.typed_text import decode, encoding_of, is_binary
from dfs_tui.files.file_types import binary_type, document_type
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Span, cell

if TYPE_CHECKING:
    from PIL.Image import Image

PIECE_BYTES = 64 << 10
READ_AHEAD_BYTES = 1 << 20  # maximum read-ahead; a node would report a larger read as a transfer
TEXT_BYTES = 256 << 10  # how much of a text is shown at first; the user can ask for more
HIGHLIGHT_BYTES_MAX = 128 << 10  # longer texts are not highlighted, because that takes about a second per megabyte
ARCHIVE_ENTRIES_MAX = 1000  # the most archive entries to list
_UNPACKED_BYTES_MAX = 16 << 20  # how much of a compressed tar file is unpacked to find its entries
_PIXELS_MAX = 120_000_000
_IMAGE_FORMATS = ("JPEG", "PNG", "GIF", "WEBP", "BMP", "TIFF", "ICO", "PPM", "AVIF")
_TOO_LARGE = (cell("This file is too large to preview.", "dim"),)
# The module that unpacks a compressed file and the file's usual suffix, by its first bytes.
_COMPRESSIONS = {b"\x1f\x8b": ("gzip", ".gz"), b"\xfd7zXZ\0": ("lzma", ".xz"), b"BZh": ("bz2", ".bz2")}
_HEX_BYTES = 4096


class PieceMissing(Exception):
    """Raised when the preview needs bytes that are not loaded yet: those from `start` to `end`."""

    def __init__(self, start: int, end: int) -> None:
        super().__init__(start, end)
        self.start, self.end = start, end


class ReadLimitExceeded(OSError):
    """Raised when a read would load more of the file than the preview's size limit allows."""


class PartialFile(io.RawIOBase):
    """A read-only file object of which only some pieces are loaded, at most `bytes_max` bytes in total."""

    def __init__(self, size: int, bytes_max: int) -> None:
        self.size = size
        self._loaded_bytes, self._bytes_max = 0, bytes_max
        self._next = 0  # end offset of the piece that was added last
        self._pieces: dict[int, bytes] = {}
        self._at = 0

    def add(self, start: int, data: bytes) -> None:
        """Add the bytes at offset `start` that a `PieceMissing` exception requested."""
        for at in range(0, len(data), PIECE_BYTES):
            self._pieces[(start + at) // PIECE_BYTES] = data[at : at + PIECE_BYTES]
        self._loaded_bytes += len(data)
        self._next = start + len(data)

    @property
    def whole(self) -> bool:
        """Whether the whole file fits within the limit on loaded bytes."""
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
            raise OSError("cannot seek before the start of the file")
        self._at = at
        return at

    def readinto(self, buffer: bytearray | memoryview) -> int:  # type: ignore[override]
        data = self.peek(self._at, min(self._at + len(buffer), self.size))
        buffer[: len(data)] = data
        self._at += len(data)
        return len(data)

    def peek(self, start: int, end: int) -> bytes:
        """Return the bytes from `start` to `end` without changing the file position.

        Raises PieceMissing if some are not loaded yet, or ReadLimitExceeded if loading them would exceed the limit.
        """
        if start >= end:
            return b""
        first, last = start // PIECE_BYTES, (end - 1) // PIECE_BYTES
        lacking = [number for number in range(first, last + 1) if number not in self._pieces]
        if lacking:
            begin, close = lacking[0] * PIECE_BYTES, (lacking[-1] + 1) * PIECE_BYTES
            if begin == self._next:  # a sequential read: read ahead by as much as is already loaded
                ahead = min(self._loaded_bytes, self._bytes_max - self._loaded_bytes, READ_AHEAD_BYTES)
                close = max(close, begin + ahead // PIECE_BYTES * PIECE_BYTES)
            missing = PieceMissing(begin, min(close, self.size))
            if self._loaded_bytes + missing.end - missing.start > self._bytes_max:
                raise ReadLimitExceeded
            raise missing
        data = b"".join(self._pieces[number] for number in range(first, last + 1))
        return data[start - first * PIECE_BYTES : end - first * PIECE_BYTES]


class FilePreview(msgspec.Struct, frozen=True):
    """The rendered preview of a file.

    `what` is a short description, such as "12 lines". `more` is true if the file has more content than `lines` shows.
    `cut` is true if only the start or the end of a text is shown, and the user can switch between them. `is_image` is
    true if `lines` form an image.
    """

    what: str
    lines: Sequence[Cell]
    more: bool = False
    cut: bool = False
    is_image: bool = False


def render_preview(
    name: str, file: PartialFile, width: int, height: int, *, text_bytes: int = TEXT_BYTES
) -> FilePreview:
    """Render a preview of the file called `name` for a window of `width` × `height` cells. May block for a while.

    `text_bytes` is how much of a text to show: from its start or, if negative, from its end. If it is below TEXT_BYTES,
    a photograph may be shown as its blurry thumbnail to save reading, a binary file has no hex dump, and only the
    lines that can be seen without scrolling are highlighted.

    Raises PieceMissing if a piece of the file must be loaded first.
    """
    if not file.size:
        return FilePreview("empty", ())
    start = file.peek(0, min(file.size, PIECE_BYTES))
    is_full = abs(text_bytes) >= TEXT_BYTES
    visible = None if is_full else 2 * height  # the enlarged detail box gives an image half its height, and a text more
    if document := document_type(name, start):
        return _render_binary(document, file, start, width, with_dump=is_full)
    found = (
        _render_image(file, start, width, height, sharp=is_full)
        or _render_archive(file, start)
        or _render_compressed(name, file, start, text_bytes, visible)
        or _render_text(name, file, start, text_bytes, visible)
    )
    if found is not None:
        return found
    return _render_binary(binary_type(name, start) or "Binary data", file, start, width, with_dump=is_full)


def _render_binary(file_type: str, file: PartialFile, start: bytes, width: int, *, with_dump: bool) -> FilePreview:
    """Render the type and size of a file, and on request the hex dump of its start."""
    lines = [cell(file_type, "strong"), cell(fmt.size(file.size))]
    if with_dump:
        lines += [(), *_hex_dump(start[:_HEX_BYTES], width)]
    return FilePreview(file_type, lines)


def _render_image(file: PartialFile, start: bytes, width: int, height: int, *, sharp: bool) -> FilePreview | None:
    """Render the file as an image, or return None if it is not a readable image.

    Use the terminal's graphics protocol if it has one. Otherwise use half-block characters, where each cell shows two
    pixels, one above the other.
    """
    if start[:1] in b"\t\n\r #/<{[\"'" or start[:64].isalnum():  # rules out most texts without probing
        return None
    from PIL import Image  # imported here: few sessions show images

    wanted = max(width, 1), max(2 * height, 2)
    try:
        with open_picture(cast("IO[bytes]", file), _IMAGE_FORMATS) as image:
            what = f"{image.format} {image.width} x {image.height}"
            too_large = image.width * image.height > _PIXELS_MAX
            enough = wanted
            if (graphics := fmt.Terminal.graphics()) is not None:
                wide, high = graphics.cell_size
                wanted = max(width, 1) * wide, max(height, 1) * high
                enough = wanted if sharp and file.whole and not too_large else (2 * width, 4 * height)
            small = _thumbnail(image, enough)
            if small is None and too_large:
                return FilePreview(what, _TOO_LARGE)
            image.draft("RGB", (2 * wanted[0], 2 * wanted[1]))  # decode a JPEG at a reduced size
            try:
                shown = upright(small or image)
            except ReadLimitExceeded:
                return FilePreview(what, _TOO_LARGE)
            if graphics is not None:
                drawn = graphics.add_image(shown.convert("RGBA"), width, height)
                return FilePreview(what, [cell(line) for line in drawn], is_image=True)
            scale = min(wanted[0] / shown.width, wanted[1] / shown.height)
            # At least one pixel each way, so that a very thin image stays visible.
            size = max(round(shown.width * scale), 1), max(round(shown.height * scale), 1)
            fitted = shown.convert("RGBA").resize(size)
    except Image.DecompressionBombError:  # Pillow's own size limit, raised before we learn the dimensions
        return FilePreview("image", _TOO_LARGE)
    except DECODE_ERRORS:
        return None
    return FilePreview(what, tuple(_half_blocks(fitted)), is_image=True)


def _thumbnail(image: Image, wanted: tuple[int, int]) -> Image | None:
    """Return the EXIF thumbnail of a JPEG, or None if there is none or it is too small for `wanted` pixels."""
    from PIL import Image, ImageOps
    from PIL.ExifTags import IFD, Base

    if image.format != "JPEG":
        return None
    exif = image.getexif()
    place = exif.get_ifd(IFD.IFD1)
    start, length = place.get(Base.JpegIFOffset), place.get(Base.JpegIFByteCount)
    whole = image.info.get("exif", b"")
    if not isinstance(start, int) or not isinstance(length, int) or not length:
        return None
    found = Image.open(io.BytesIO(whole[6 + start : 6 + start + length]), formats=["JPEG"])
    fits = ImageOps.contain(found, wanted).size
    if fits[0] > found.width:
        return None
    found.getexif()[Base.Orientation] = exif.get(Base.Orientation, 1)
    return found


def _half_blocks(image: Image) -> Iterator[Cell]:
    width, height = image.size
    pixels = image.load()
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
        yield tuple(_merge_spans(spans))


def _merge_spans(spans: Sequence[Span]) -> Iterator[Span]:
    """Merge adjacent spans that have the same style."""
    text, style = "", spans[0][1]
    for part, part_style in spans:
        if part_style != style:
            yield text, style
            text, style = "", part_style
        text += part
    yield text, style


def _render_archive(file: PartialFile, start: bytes) -> FilePreview | None:
    """List the names and sizes in a zip or tar archive, or return None if the file is not a readable archive.

    A compressed tar file can only be read sequentially, so only the entries near its start are listed.
    """
    file.seek(0)
    entries: list[tuple[str, int]] = []
    more = False
    try:
        if start[:4] in (b"PK\3\4", b"PK\5\6"):
            with zipfile.ZipFile(file) as zipped:
                entries = [(entry.filename, entry.file_size) for entry in zipped.infolist()]
        elif start[257:262] == b"ustar":
            more = not _list_tar(file, entries)
        elif _is_compressed_tar(file, start):
            with _unpacked(file, start) as packed:
                more = not _list_tar(_UnpackedStart(packed), entries)
        else:
            return None
    except (zipfile.BadZipFile, tarfile.TarError, EOFError, OSError, RuntimeError, ValueError):
        return None
    count = fmt.plural(min(len(entries), ARCHIVE_ENTRIES_MAX) if more else len(entries), "entry", "entries")
    return FilePreview(
        f"archive, the first {count}" if more else f"archive with {count}",
        tuple(map(_entry, entries[:ARCHIVE_ENTRIES_MAX])),
    )


def _compression(start: bytes) -> tuple[str, str]:
    """Return the entry of _COMPRESSIONS for a file that begins with `start`, or ("", "") if it is not compressed."""
    return next((found for magic, found in _COMPRESSIONS.items() if start.startswith(magic)), ("", ""))


@contextlib.contextmanager
def _unpacked(file: PartialFile, start: bytes) -> Iterator[io.BufferedIOBase]:
    """Yield the content of a compressed file. Raises OSError or EOFError if it cannot be unpacked."""
    try:
        module = import_module(_compression(start)[0])
    except ImportError as error:  # Python can be built without lzma and bz2
        raise OSError(error) from error
    file.seek(0)
    try:
        with module.open(file) as packed:
            yield packed
    except getattr(module, "LZMAError", zlib.error) as error:
        raise OSError(error) from error


def _is_compressed_tar(file: PartialFile, start: bytes) -> bool:
    if not _compression(start)[0]:
        return False
    with _unpacked(file, start) as packed:
        return packed.read(262)[257:] == b"ustar"


class _UnpackedStart(io.RawIOBase):
    """The content of a compressed file. Raises ReadLimitExceeded instead of unpacking more than _UNPACKED_BYTES_MAX."""

    def __init__(self, packed: io.BufferedIOBase) -> None:
        self._packed = packed

    def tell(self) -> int:
        return self._packed.tell()

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        if whence != io.SEEK_SET or not self.tell() <= offset <= _UNPACKED_BYTES_MAX:  # going back unpacks all again
            raise ReadLimitExceeded
        return self._packed.seek(offset)

    def read(self, size: int = -1) -> bytes:
        if not 0 <= size <= _UNPACKED_BYTES_MAX - self.tell():
            raise ReadLimitExceeded
        return self._packed.read(size)


def _list_tar(file: io.RawIOBase, entries: list[tuple[str, int]]) -> bool:
    """Append the name and size of each tar member to `entries`. Returns False if a limit cut the listing short."""
    with contextlib.suppress(ReadLimitExceeded), tarfile.open(fileobj=file, mode="r:") as tar:
        for entry in tar:
            entries.append((entry.name + "/" * entry.isdir(), entry.size))
            if len(entries) > ARCHIVE_ENTRIES_MAX:
                return False
        return True
    return False


def _entry(entry: tuple[str, int]) -> Cell:
    name, size = entry
    folder, slash, leaf = fmt.printable(name).rpartition("/")
    size_text = "" if name.endswith("/") else fmt.size(size)
    return (f"{size_text:>9}  ", "dim"), (folder + slash, "dim"), (leaf, "")


def _render_compressed(
    name: str, file: PartialFile, start: bytes, text_bytes: int, visible: int | None
) -> FilePreview | None:
    """Render the start of a compressed text, such as a rotated log. Returns None for any other file."""
    if not (suffix := _compression(start)[1]):
        return None
    unpacked, more = bytearray(), True
    with contextlib.suppress(EOFError, OSError), _unpacked(file, start) as packed:
        while more and len(unpacked) <= abs(text_bytes):  # read one extra byte to detect whether there is more
            part = packed.read1(abs(text_bytes) + 1 - len(unpacked))
            unpacked += part
            more = bool(part)
    data = bytes(unpacked)
    if more:  # cut off at the limit, or the rest is damaged: drop the incomplete last line
        data = data[: data.rfind(b"\n") + 1] or data
    whole = PartialFile(len(data), len(data))
    whole.add(0, data)
    found = _render_text(name.removesuffix(suffix), whole, data[:PIECE_BYTES], len(data), visible) if data else None
    if found is None:
        return None
    return FilePreview(f"{'the first ' * more}{found.what}, compressed", found.lines, more)


def _render_text(
    name: str, file: PartialFile, start: bytes, text_bytes: int, visible: int | None
) -> FilePreview | None:
    if is_binary(start):
        return None
    begin = max(file.size + text_bytes, 0) if text_bytes < 0 else 0
    data = file.peek(begin - begin % 4, file.size if text_bytes < 0 else min(file.size, text_bytes))
    head = start[:4] if begin else b""  # only the start of the file shows its encoding
    text = decode(head + data, replace=True)[len(decode(head, replace=True)) :]
    if "\0" in text:  # the file starts as text, but this part is binary
        return None
    cut = abs(text_bytes) < file.size
    if begin:  # skip the partial first line, which may start inside a character
        text = text[text.find("\n") + 1 :]
    elif cut:
        text = text[: text.rfind("\n") + 1] or text.removesuffix("\ufffd")
    encoding = encoding_of(start).removesuffix("-sig")
    lines = _text_lines(name, text, visible if len(data) <= HIGHLIGHT_BYTES_MAX else 0)
    count = fmt.plural(len(lines), "line")
    what = f"{count}{'' if encoding == 'utf-8' else f', {encoding}'}"
    return FilePreview(f"the {'last' if text_bytes < 0 else 'first'} {what}" if cut else what, lines, cut, cut)


def _text_lines(name: str, text: str, highlighted: int | None) -> list[Cell]:
    """Split `text` into lines, and highlight the first `highlighted` of them, or all if that is None."""
    from dfs_tui.files.syntax_highlighting import highlighted_lines  # imported here: it loads Pygments

    plain = [_printable_line(line) for line in text.splitlines()]
    first = [*islice(highlighted_lines(name, "\n".join([*plain, ""])), highlighted)]
    return [*first, *map(cell, plain[len(first) :])]


def _printable_line(line: str) -> str:
    return fmt.printable(line.expandtabs(4))


def _hex_dump(data: bytes, width: int) -> Iterator[Cell]:
    row = next((count for count in (16, 8) if 9 + 4 * count <= width), 4)  # the offset, and four cells per byte
    for start in range(0, len(data), row):
        part = data[start : start + row]
        letters = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in part)
        yield (f"{start:06x}  ", "dim"), (f"{part.hex(' '):<{row * 3}} ", ""), (letters, "accent")
