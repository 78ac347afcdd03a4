"""Pictures for terminals that can draw them, by the protocols of kitty, iTerm2 or Sixel.

On screen, a picture is text: each of its cells has one private character that stands for the picture, the row and the
column. So it can be scrolled, cut and covered like any text, and nothing has to remember where it is. On the way to the
terminal, `Graphics.drawn` replaces these characters. kitty knows such characters itself; other terminals get blanks and
then the part of the picture that belongs there, which disappears when something else is written over it.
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
SIDE_MAX = 255  # rows and columns of a picture that kitty can count
PIXELS_MAX = 1_000_000  # sent to a terminal that scales pictures itself
_FIRST, _LAST = 0x100000, 0x10FFFD  # private characters, which never come from a name or a file: `format.printable`
_KEPT = 6  # pictures; older ones are not on screen any more
_MARKS = re.compile(f"[{chr(_FIRST)}-{chr(_LAST)}]+")
_COLOURS = 96  # of a Sixel picture: more need more bytes
_PART = 4096  # bytes of a picture in one command of kitty's
_PLACEHOLDER = "\U0010eeee"
# kitty counts rows and columns by these combining characters.
_COUNTING_CODES = (
    "305 30d-30e 310 312 33d-33f 346 34a-34c 350-352 357 35b 363-36f 483-487 592-595 597-599 59c-5a1 5a8-5a9 5ab-5ac "
    "5af 5c4 610-617 657-65b 65d-65e 6d6-6dc 6df-6e2 6e4 6e7-6e8 6eb-6ec 730 732-733 735-736 73a 73d 73f-741 743 745 "
    "747 749-74a 7eb-7f1 7f3 816-819 81b-823 825-827 829-82d 951 953-954 f82-f83 f86-f87 135d-135f 17dd 193a 1a17 "
    "1a75-1a7c 1b6b 1b6d-1b73 1cd0-1cd2 1cda-1cdb 1ce0 1dc0-1dc1 1dc3-1dc9 1dcb-1dcc 1dd1-1de6 1dfe 20d0-20d1 "
    "20d4-20d7 20db-20dc 20e1 20e7 20e9 20f0 2cef-2cf1 2de0-2dff a66f a67c-a67d a6f0-a6f1 a8e0-a8f1"
)
_COUNTING = tuple(
    chr(code)
    for codes in _COUNTING_CODES.split()
    for code in range(int(codes.partition("-")[0], 16), int(codes.rpartition("-")[2], 16) + 1)
)


@dataclass(eq=False)
class _Placed:
    """A picture that has its characters. `number`: its name in the terminal."""

    first: int
    columns: int
    rows: int
    picture: Image
    number: int
    sent: bool = False
    parts: dict[tuple[int, int, int, int], str] = field(default_factory=dict)  # as the terminal gets them

    @property
    def end(self) -> int:
        return self.first + self.columns * self.rows


@dataclass
class _Part:
    """Cells of a picture that are written together: whole lines between two columns."""

    placed: _Placed
    top: int
    left: int
    width: int
    height: int = 1


class Graphics:
    """The pictures of one terminal. `cell_size`: the pixels of a cell. `in_tmux`: commands must pass through tmux."""

    def __init__(self, protocol: Protocol, cell_size: tuple[int, int], *, in_tmux: bool = False) -> None:
        self.protocol, self.cell_size = protocol, cell_size
        self._in_tmux = in_tmux
        self._placed: tuple[_Placed, ...] = ()
        self._changing = threading.Lock()  # pictures are placed by other threads than the one that draws
        self._next = _FIRST
        self._family = secrets.randbelow(255) + 1  # other programs in the same window have pictures, too
        self._number = 15  # the terminal's own 16 colours have other codes than the rest

    def place(self, picture: Image, width: int, height: int) -> list[str]:
        """Lines for a picture, at most `width` × `height` cells. Takes a while, and may be called in any thread."""
        from PIL import ImageOps

        wide, high = self.cell_size
        width, height = min(width, SIDE_MAX), min(height, SIDE_MAX)
        scale = min(width * wide / picture.width, height * high / picture.height)
        columns = min(max(round(picture.width * scale / wide), 1), width)
        rows = min(max(round(picture.height * scale / high), 1), height)
        size = columns * wide, rows * high
        if self.protocol != "sixel":  # the terminal scales it, so do not send more than there is
            share = min(picture.width / size[0], (PIXELS_MAX / (size[0] * size[1])) ** 0.5, 1)
            size = max(round(size[0] * share), 1), max(round(size[1] * share), 1)
        picture = ImageOps.fit(picture if _is_clear(picture) else picture.convert("RGB"), size)
        if self.protocol == "sixel":
            picture = _indexed(picture)
        with self._changing:
            if self._next + columns * rows > _LAST + 1:
                self._next = _FIRST
            self._number = self._number + 1 if self._number < 255 else 16
            placed = _Placed(self._next, columns, rows, picture, self._number)
            self._next = placed.end
        self._encoded(_Part(placed, 0, 0, columns, rows))
        with self._changing:
            self._placed = (*self._placed, placed)
        return ["".join(map(chr, range(start, start + columns))) for start in range(placed.first, placed.end, columns)]

    def drawn(self, text: str) -> str:
        """What the terminal gets instead of this text."""
        if not self._placed or not _MARKS.search(text):
            return text
        forgotten = self._forget()
        found = [(run.start(), run.end(), list(self._parts(run[0]))) for run in _MARKS.finditer(text)]
        last = self._joined([part for _, _, parts in found for part in parts if isinstance(part, _Part)])
        pieces, at = [forgotten], 0
        for start, end, parts in found:
            pieces.append(text[at:start])
            for part in parts:
                pieces.append(" " * part if isinstance(part, int) else self._written(part, last.get(id(part))))
            at = end
        return "".join([*pieces, text[at:]])

    def cleared(self) -> str:
        """What to write before the terminal is given to somebody else. Afterwards, all pictures are sent again."""
        sent = [placed for placed in self._placed if placed.sent]
        for placed in sent:
            placed.sent = False
        return "".join(map(self._deletion, sent))

    def _forget(self) -> str:
        """Drop old pictures, and those whose characters were given to a newer one."""
        kept: list[_Placed] = []
        with self._changing:
            for placed in reversed(self._placed):
                if len(kept) < _KEPT and all(placed.end <= other.first or placed.first >= other.end for other in kept):
                    kept.append(placed)
            gone = [placed for placed in self._placed if placed not in kept]
            self._placed = tuple(placed for placed in self._placed if placed in kept)
        return "".join(self._deletion(placed) for placed in gone if placed.sent)

    def _parts(self, marks: str) -> Iterator[_Part | int]:
        """The parts of pictures that neighbouring characters stand for; numbers are cells of forgotten pictures."""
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
            yield _Part(placed, row, column, width)
            at += width

    @staticmethod
    def _joined(parts: list[_Part]) -> dict[int, _Part]:
        """Rows below each other as one part, by the last of its rows: the cursor is there when all are written."""
        joined: dict[int, _Part] = {}
        above: dict[tuple[int, int, int, int], _Part] = {}  # the last row, by where the next one would be
        for part in parts:
            place = id(part.placed), part.left, part.width
            before = above.pop((*place, part.top), None)
            whole = replace(part, height=0) if before is None else joined.pop(id(before))
            whole.height += 1
            joined[id(part)] = whole
            above[(*place, part.top + 1)] = part
        return joined

    def _written(self, part: _Part, whole: _Part | None) -> str:
        """One row; with its last row, the whole part is drawn."""
        if self.protocol == "kitty":
            return self._placeholders(part)
        blanks = " " * part.width
        if whole is None:
            return blanks
        up = f"\x1b[{whole.height - 1}A" if whole.height > 1 else ""
        return f"{blanks}\x1b7{up}\x1b[{part.width}D{self._encoded(whole)}\x1b8"

    def _encoded(self, part: _Part) -> str:
        placed = part.placed
        place = (part.top, part.left, part.width, part.height)
        if place not in placed.parts:
            picture = placed.picture
            if (part.width, part.height) != (placed.columns, placed.rows):
                wide, high = picture.width / placed.columns, picture.height / placed.rows
                box = (
                    part.left * wide,
                    part.top * high,
                    (part.left + part.width) * wide,
                    (part.top + part.height) * high,
                )
                picture = picture.crop(tuple(map(round, box)))  # type: ignore[arg-type]
            placed.parts[place] = {"kitty": self._kitty, "iterm2": _iterm2, "sixel": _sixel}[self.protocol](
                picture, part
            )
        return placed.parts[place]

    # -- kitty

    def _placeholders(self, part: _Part) -> str:
        placed = part.placed
        before = "" if placed.sent else self._encoded(_Part(placed, 0, 0, placed.columns, placed.rows))
        placed.sent = True
        row, family = _COUNTING[part.top], _COUNTING[self._family]
        columns = _COUNTING[part.left : part.left + part.width]
        shown = "".join(f"{_PLACEHOLDER}{row}{column}{family}" for column in columns)
        return f"{before}\x1b[38;5;{placed.number}m{shown}\x1b[39m"

    def _kitty(self, picture: Image, part: _Part) -> str:
        name = f"i={self._family << 24 | part.placed.number}"
        data = base64.b64encode(_file(picture, "PNG", compress_level=2)).decode()
        parts = [data[at : at + _PART] for at in range(0, len(data), _PART)]
        first = f"a=T,U=1,q=2,f=100,{name},c={part.width},r={part.height},m={int(len(parts) > 1)}"
        keys = [first, *("q=2,m=1" for _ in parts[2:]), *(["q=2,m=0"] if len(parts) > 1 else [])]
        return "".join(self._command(f"{key};{part}") for key, part in zip(keys, parts, strict=True))

    def _deletion(self, placed: _Placed) -> str:
        return self._command(f"a=d,d=I,q=2,i={self._family << 24 | placed.number}") if self.protocol == "kitty" else ""

    def _command(self, text: str) -> str:
        command = f"\x1b_G{text}\x1b\\"
        return f"\x1bPtmux;{command.replace(chr(27), chr(27) * 2)}\x1b\\" if self._in_tmux else command


def _file(picture: Image, kind: str, **options: int) -> bytes:
    file = io.BytesIO()
    picture.save(file, kind, **options)
    return file.getvalue()


def _is_clear(picture: Image) -> bool:
    """Can something be seen through it?"""
    return picture.mode == "RGBA" and picture.getchannel("A").histogram()[255] < picture.width * picture.height


def _iterm2(picture: Image, part: _Part) -> str:
    data = _file(picture, "PNG") if _is_clear(picture) else _file(picture, "JPEG", quality=88)
    size = f"size={len(data)};width={part.width};height={part.height};preserveAspectRatio=0"
    return f"\x1b]1337;File=inline=1;{size}:{base64.b64encode(data).decode()}\x07"


def _indexed(picture: Image) -> Image:
    """The picture with few colours. Where something can be seen through it, the colour is _COLOURS."""
    indexed = picture.convert("RGB").quantize(_COLOURS)
    if picture.mode == "RGBA":
        indexed.paste(_COLOURS, mask=picture.getchannel("A").point([255] * 128 + [0] * 128))
    return indexed


def _sixel(indexed: Image, _: _Part) -> str:
    """Each character is a column of six pixels that have one colour; a colour is drawn over the others.

    xterm and mlterm scroll after a picture that reaches the last line of the screen. The dashboard has its keys there.
    """
    width, height = indexed.size
    palette = indexed.getpalette() or []
    said = [f'\x1bP0;1;0q"1;1;{width};{height}']
    for number in range(min(_COLOURS, len(palette) // 3)):
        red, green, blue = (round(value / 2.55) for value in palette[3 * number : 3 * number + 3])
        said.append(f"#{number};2;{red};{green};{blue}")
    pixels = indexed.tobytes()
    only = [bytes(number == each for each in range(256)) for number in range(_COLOURS)]
    empty = int.from_bytes(b"?" * width, "big")
    for top in range(0, height, 6):
        rows = [pixels[start : start + width] for start in range(top * width, min(top + 6, height) * width, width)]
        for number in sorted(set(b"".join(rows)) - {_COLOURS}):
            bits = sum(int.from_bytes(row.translate(only[number]), "big") << bit for bit, row in enumerate(rows))
            line = (bits + empty).to_bytes(width, "big").rstrip(b"?").decode()
            said.append(f"#{number}{_REPEATED.sub(_shorter, line)}$")
        said.append("-")
    return "".join([*said[:-1], "\x1b\\"])


_REPEATED = re.compile(r"(.)\1{3,}")


def _shorter(repeated: re.Match[str]) -> str:
    return f"!{len(repeated[0])}{repeated[1]}"
