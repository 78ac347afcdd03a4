"""Draw images in terminals that support the kitty, iTerm2 or Sixel graphics protocol.

Inside the dashboard, an image is text: each of its cells holds a private-use character that identifies the image, the
row and the column. So an image can be scrolled, clipped and covered like any text, and no code has to track its
position. `Graphics.substitute` replaces these characters on their way to the terminal. kitty has placeholder characters
of its own. Other terminals receive blanks followed by the matching part of the image, which disappears when other text
overwrites it.
"""

from __future__ import annotations

import base64
import io
import re
import secrets
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:
    from PIL.Image import Image

Protocol = Literal["kitty", "iterm2", "sixel"]
SIDE_MAX = 255  # the most rows or columns of an image that kitty's placeholders can address
PIXELS_MAX = 1_000_000  # the most pixels to send to a terminal that scales images itself
_FIRST, _LAST = 0x100000, 0x10FFFD  # private-use characters; `format.printable` removes them from names and contents
_IMAGES_KEPT = 6  # images to keep; older ones are no longer on screen
_PLACEHOLDER_RUN = re.compile(f"[{chr(_FIRST)}-{chr(_LAST)}]+")
_COLOURS = 96  # palette size of a Sixel image; more colours need more bytes
_KITTY_CHUNK_BYTES = 4096  # bytes of image data per kitty command
_PLACEHOLDER = "\U0010eeee"
# kitty encodes row and column numbers with these combining characters.
_DIACRITIC_CODES = (
    "305 30d-30e 310 312 33d-33f 346 34a-34c 350-352 357 35b 363-36f 483-487 592-595 597-599 59c-5a1 5a8-5a9 5ab-5ac "
    "5af 5c4 610-617 657-65b 65d-65e 6d6-6dc 6df-6e2 6e4 6e7-6e8 6eb-6ec 730 732-733 735-736 73a 73d 73f-741 743 745 "
    "747 749-74a 7eb-7f1 7f3 816-819 81b-823 825-827 829-82d 951 953-954 f82-f83 f86-f87 135d-135f 17dd 193a 1a17 "
    "1a75-1a7c 1b6b 1b6d-1b73 1cd0-1cd2 1cda-1cdb 1ce0 1dc0-1dc1 1dc3-1dc9 1dcb-1dcc 1dd1-1de6 1dfe 20d0-20d1 "
    "20d4-20d7 20db-20dc 20e1 20e7 20e9 20f0 2cef-2cf1 2de0-2dff a66f a67c-a67d a6f0-a6f1 a8e0-a8f1"
)
_DIACRITICS = tuple(
    chr(code)
    for codes in _DIACRITIC_CODES.split()
    for code in range(int(codes.partition("-")[0], 16), int(codes.rpartition("-")[2], 16) + 1)
)


@dataclass(eq=False)
class _PlacedImage:
    """An image that has been assigned private-use characters, starting at the code point `first`.

    `number` is its id in the terminal.
    """

    first: int
    columns: int
    rows: int
    image: Image
    number: int
    sent: bool = False
    parts: dict[tuple[int, int, int, int], str] = field(default_factory=dict)  # cache of escape sequences, by rectangle

    @property
    def end(self) -> int:
        return self.first + self.columns * self.rows


@dataclass
class _ImagePart:
    """A rectangle of an image's cells that is sent to the terminal as a unit."""

    placed: _PlacedImage
    top: int
    left: int
    width: int
    height: int = 1


class Graphics:
    """Keeps track of the images shown in one terminal and encodes them in its graphics protocol.

    `cell_size` is the width and height of a character cell in pixels. If `in_tmux` is set, commands are wrapped so that
    tmux passes them through.
    """

    def __init__(self, protocol: Protocol, cell_size: tuple[int, int], *, in_tmux: bool = False) -> None:
        self.protocol, self.cell_size = protocol, cell_size
        self._in_tmux = in_tmux
        self._placed: tuple[_PlacedImage, ...] = ()
        self._lock = threading.Lock()  # images are added on other threads than the one that draws
        self._next = _FIRST
        self._id_prefix = secrets.randbelow(255) + 1  # high byte of our image ids, to avoid those of other programs
        self._number = 15  # ids are sent as colours and start at 16, because colours 0-15 use other escape codes

    def add_image(self, image: Image, width: int, height: int) -> list[str]:
        """Register an image and return the lines of placeholder characters that display it.

        The image is scaled to fit `width` × `height` cells. This is slow, and may be called from any thread.
        """
        from PIL import ImageOps

        wide, high = self.cell_size
        width, height = min(width, SIDE_MAX), min(height, SIDE_MAX)
        scale = min(width * wide / image.width, height * high / image.height)
        columns = min(max(round(image.width * scale / wide), 1), width)
        rows = min(max(round(image.height * scale / high), 1), height)
        size = columns * wide, rows * high
        if self.protocol != "sixel":  # the terminal scales the image, so do not enlarge it here
            share = min(image.width / size[0], (PIXELS_MAX / (size[0] * size[1])) ** 0.5, 1)
            size = max(round(size[0] * share), 1), max(round(size[1] * share), 1)
        image = ImageOps.fit(image if _has_transparency(image) else image.convert("RGB"), size)
        if self.protocol == "sixel":
            image = _indexed(image)
        with self._lock:
            if self._next + columns * rows > _LAST + 1:
                self._next = _FIRST
            self._number = self._number + 1 if self._number < 255 else 16
            placed = _PlacedImage(self._next, columns, rows, image, self._number)
            self._next = placed.end
        self._encoded(_ImagePart(placed, 0, 0, columns, rows))
        with self._lock:
            self._placed = (*self._placed, placed)
        return ["".join(map(chr, range(start, start + columns))) for start in range(placed.first, placed.end, columns)]

    def substitute(self, text: str) -> str:
        """Return `text` with its image placeholders replaced by the escape sequences that draw the images."""
        if not self._placed or not _PLACEHOLDER_RUN.search(text):
            return text
        deletions = self._evict()
        found = [(run.start(), run.end(), list(self._parts(run[0]))) for run in _PLACEHOLDER_RUN.finditer(text)]
        last = self._merge_rows([part for _, _, parts in found for part in parts if isinstance(part, _ImagePart)])
        pieces, at = [deletions], 0
        for start, end, parts in found:
            pieces.append(text[at:start])
            for part in parts:
                pieces.append(" " * part if isinstance(part, int) else self._encode_row(part, last.get(id(part))))
            at = end
        return "".join([*pieces, text[at:]])

    def clear(self) -> str:
        """Return the escape sequences that delete our images, to be written before another program gets the terminal.

        Each image is sent again the next time it is drawn.
        """
        sent = [placed for placed in self._placed if placed.sent]
        for placed in sent:
            placed.sent = False
        return "".join(map(self._deletion, sent))

    def _evict(self) -> str:
        """Drop old images and those whose characters were reassigned. Return the commands that delete them."""
        kept: list[_PlacedImage] = []
        with self._lock:
            for placed in reversed(self._placed):
                if len(kept) < _IMAGES_KEPT and all(
                    placed.end <= other.first or placed.first >= other.end for other in kept
                ):
                    kept.append(placed)
            gone = [placed for placed in self._placed if placed not in kept]
            self._placed = tuple(placed for placed in self._placed if placed in kept)
        return "".join(self._deletion(placed) for placed in gone if placed.sent)

    def _parts(self, marks: str) -> Iterator[_ImagePart | int]:
        """Split a run of placeholder characters into the image parts that it stands for.

        For cells of an image that has been evicted, yield the number of blanks to write instead.
        """
        at = 0
        while at < len(marks):
            code = ord(marks[at])
            placed = next((each for each in self._placed if each.first <= code < each.end), None)
            if placed is None:
                yield 1
                at += 1
                continue
            row, column = divmod(code - placed.first, placed.columns)
            width = 1
            while column + width < placed.columns and marks[at + width : at + width + 1] == chr(code + width):
                width += 1
            yield _ImagePart(placed, row, column, width)
            at += width

    @staticmethod
    def _merge_rows(parts: list[_ImagePart]) -> dict[int, _ImagePart]:
        """Merge vertically adjacent one-row parts of images into rectangles.

        The result maps the `id()` of each rectangle's last row to the rectangle. A rectangle is drawn together with its
        last row, because blanks written for any later row would erase part of it.
        """
        joined: dict[int, _ImagePart] = {}
        above: dict[
            tuple[int, int, int, int], _ImagePart
        ] = {}  # each rectangle's last row, by the position of the next row
        for part in parts:
            place = id(part.placed), part.left, part.width
            before = above.pop((*place, part.top), None)
            whole = replace(part, height=0) if before is None else joined.pop(id(before))
            whole.height += 1
            joined[id(part)] = whole
            above[(*place, part.top + 1)] = part
        return joined

    def _encode_row(self, part: _ImagePart, whole: _ImagePart | None) -> str:
        """Return the terminal output for `part`, which is one row of an image.

        With kitty, this is placeholder characters; otherwise it is blanks. If `part` is the last row of a rectangle of
        the image, `whole` is that rectangle, and it is drawn over the blanks.
        """
        if self.protocol == "kitty":
            return self._placeholders(part)
        blanks = " " * part.width
        if whole is None:
            return blanks
        up = f"\x1b[{whole.height - 1}A" if whole.height > 1 else ""
        return f"{blanks}\x1b7{up}\x1b[{part.width}D{self._encoded(whole)}\x1b8"

    def _encoded(self, part: _ImagePart) -> str:
        placed = part.placed
        place = (part.top, part.left, part.width, part.height)
        if place not in placed.parts:
            image = placed.image
            if (part.width, part.height) != (placed.columns, placed.rows):
                wide, high = image.width / placed.columns, image.height / placed.rows
                box = (
                    part.left * wide,
                    part.top * high,
                    (part.left + part.width) * wide,
                    (part.top + part.height) * high,
                )
                image = image.crop(tuple(map(round, box)))  # type: ignore[arg-type]
            placed.parts[place] = {"kitty": self._kitty, "iterm2": _iterm2, "sixel": _sixel}[self.protocol](image, part)
        return placed.parts[place]

    # -- kitty

    def _placeholders(self, part: _ImagePart) -> str:
        placed = part.placed
        before = "" if placed.sent else self._encoded(_ImagePart(placed, 0, 0, placed.columns, placed.rows))
        placed.sent = True
        row, id_prefix = _DIACRITICS[part.top], _DIACRITICS[self._id_prefix]
        columns = _DIACRITICS[part.left : part.left + part.width]
        shown = "".join(f"{_PLACEHOLDER}{row}{column}{id_prefix}" for column in columns)
        return f"{before}\x1b[38;5;{placed.number}m{shown}\x1b[39m"

    def _kitty(self, image: Image, part: _ImagePart) -> str:
        name = f"i={self._id_prefix << 24 | part.placed.number}"
        data = base64.b64encode(_file(image, "PNG", compress_level=2)).decode()
        parts = [data[at : at + _KITTY_CHUNK_BYTES] for at in range(0, len(data), _KITTY_CHUNK_BYTES)]
        first = f"a=T,U=1,q=2,f=100,{name},c={part.width},r={part.height},m={int(len(parts) > 1)}"
        keys = [first, *("q=2,m=1" for _ in parts[2:]), *(["q=2,m=0"] if len(parts) > 1 else [])]
        return "".join(self._command(f"{key};{part}") for key, part in zip(keys, parts, strict=True))

    def _deletion(self, placed: _PlacedImage) -> str:
        return (
            self._command(f"a=d,d=I,q=2,i={self._id_prefix << 24 | placed.number}") if self.protocol == "kitty" else ""
        )

    def _command(self, text: str) -> str:
        command = f"\x1b_G{text}\x1b\\"
        return f"\x1bPtmux;{command.replace(chr(27), chr(27) * 2)}\x1b\\" if self._in_tmux else command


def _file(image: Image, kind: str, **options: int) -> bytes:
    file = io.BytesIO()
    image.save(file, kind, **options)
    return file.getvalue()


def _has_transparency(image: Image) -> bool:
    """Return whether the image has any pixel that is not fully opaque."""
    return image.mode == "RGBA" and image.getchannel("A").histogram()[255] < image.width * image.height


def _iterm2(image: Image, part: _ImagePart) -> str:
    data = _file(image, "PNG") if _has_transparency(image) else _file(image, "JPEG", quality=88)
    size = f"size={len(data)};width={part.width};height={part.height};preserveAspectRatio=0"
    return f"\x1b]1337;File=inline=1;{size}:{base64.b64encode(data).decode()}\x07"


def _indexed(image: Image) -> Image:
    """Reduce an image to a palette of _COLOURS colours. Transparent pixels get the extra index _COLOURS."""
    indexed = image.convert("RGB").quantize(_COLOURS)
    if image.mode == "RGBA":
        indexed.paste(_COLOURS, mask=image.getchannel("A").point([255] * 128 + [0] * 128))
    return indexed


def _sixel(indexed: Image, _: _ImagePart) -> str:
    """Encode a palette image as a Sixel escape sequence.

    Each character describes a column of six pixels for one colour, and the colours are drawn over each other.

    xterm and mlterm scroll after an image that reaches the last line of the screen. That does not happen here, because
    the dashboard's footer occupies that line.
    """
    width, height = indexed.size
    palette = indexed.getpalette() or []
    output = [f'\x1bP0;1;0q"1;1;{width};{height}']
    for number in range(min(_COLOURS, len(palette) // 3)):
        red, green, blue = (round(value / 2.55) for value in palette[3 * number : 3 * number + 3])
        output.append(f"#{number};2;{red};{green};{blue}")
    pixels = indexed.tobytes()
    only = [bytes(number == each for each in range(256)) for number in range(_COLOURS)]
    empty = int.from_bytes(b"?" * width, "big")
    for top in range(0, height, 6):
        rows = [pixels[start : start + width] for start in range(top * width, min(top + 6, height) * width, width)]
        for number in sorted(set(b"".join(rows)) - {_COLOURS}):
            bits = sum(int.from_bytes(row.translate(only[number]), "big") << bit for bit, row in enumerate(rows))
            line = (bits + empty).to_bytes(width, "big").rstrip(b"?").decode()
            output.append(f"#{number}{_REPEATED.sub(_run_length, line)}$")
        output.append("-")
    return "".join([*output[:-1], "\x1b\\"])


_REPEATED = re.compile(r"(.)\1{3,}")


def _run_length(repeated: re.Match[str]) -> str:
    return f"!{len(repeated[0])}{repeated[1]}"
