"""Draw a text as a QR code: for a terminal, or as an SVG or PNG image."""

from __future__ import annotations

import math
import unicodedata
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.local.recovery_sheet_builder import QUIET_ZONE, qr_code, qr_matrix

if TYPE_CHECKING:
    from PIL.Image import Image

_MODULE_PX, _MARGIN_PX, _FONT_PX, _LINE_PX = 8, 32, 16, 22
_LETTER_PX = 10  # the width of a letter in a monospaced font of that size
_PNG_SCALE = 2  # so that the letters stay sharp in print
_LETTER_GAP_PX = 3  # keeps the widest letters from touching their neighbours
_PAGE_HEIGHT_PER_WIDTH = 11 / 8.5  # of US Letter; A4 is taller

_BLACK_ON_WHITE, _RESET_COLOURS = "\x1b[30;107m", "\x1b[0m"

_HALVES = {(False, False): " ", (True, False): "▀", (False, True): "▄", (True, True): "█"}


def qr_lines(text: str) -> list[str]:
    """Render `text` as a QR code for a terminal, with two rows of the code in each returned line.

    The colours are set explicitly, because scanners need a dark code on a light background.
    """
    rows = qr_matrix(text)
    if len(rows) % 2:
        rows.append([False] * len(rows[0]))
    return [
        _BLACK_ON_WHITE + "".join(_HALVES[pair] for pair in zip(upper, lower, strict=True)) + _RESET_COLOURS
        for upper, lower in zip(rows[::2], rows[1::2], strict=True)
    ]


def qr_image(text: str, kind: str, heading: Sequence[str] = ()) -> bytes:
    """Render `text` as a QR code image, below the lines of `heading`. `kind` is "svg" or "png".

    The text is also embedded in the image's metadata, so that it can be read without a scanner.
    """
    return _svg_image(text, heading) if kind == "svg" else _png_image(text, heading)


def _page_width(content_width: int, height: int) -> int:
    """Return the width of a picture that fits one page when it is printed as wide as the paper."""
    return max(content_width, math.ceil(height / _PAGE_HEIGHT_PER_WIDTH))


def _svg_image(text: str, heading: Sequence[str]) -> bytes:
    from html import escape

    code = qr_code(text)
    side = int(code.symbol_size(_MODULE_PX, QUIET_ZONE)[0])
    top = _MARGIN_PX + _LINE_PX * len(heading)
    letters = max(map(len, heading), default=0)
    width = _page_width(max(side, 2 * _MARGIN_PX + letters * _LETTER_PX), top + side)
    parts = [
        '<?xml version="1.0" encoding="utf-8"?>',
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{top + side}" font-family="monospace"'
        f' font-size="{_FONT_PX}">',
        '<rect width="100%" height="100%" fill="white"/>',
    ]
    for number, line in enumerate(heading, 1):
        parts.append(f'<text x="{_MARGIN_PX}" y="{_MARGIN_PX + _LINE_PX * number}">{escape(line)}</text>')
    inner = code.svg_inline(scale=_MODULE_PX, border=QUIET_ZONE, desc=text)
    parts.append(f'<g transform="translate(0 {top})">{inner}</g></svg>\n')
    return "\n".join(parts).encode()


def _png_image(text: str, heading: Sequence[str]) -> bytes:
    import io

    from PIL import Image, PngImagePlugin

    code = io.BytesIO()
    qr_code(text).save(code, kind="png", scale=_PNG_SCALE * _MODULE_PX, border=QUIET_ZONE)
    square = Image.open(code)
    letters = _draw_lines(heading)
    height = letters.height + square.height
    page = Image.new("L", (_page_width(max(square.width, letters.width), height), height), "white")
    page.paste(letters, (0, 0))
    page.paste(square, (0, letters.height))
    buffer = io.BytesIO()
    comment = PngImagePlugin.PngInfo()
    comment.add_text("Comment", f"{text}\n")
    page.save(buffer, "png", pnginfo=comment)
    return buffer.getvalue()


def _draw_lines(lines: Sequence[str]) -> Image:
    """Draw each letter in a cell of fixed width. Pillow's only font is proportional, in which "vv" looks like "w"."""
    from PIL import Image

    margin, cell_width, cell_height = _PNG_SCALE * _MARGIN_PX, _PNG_SCALE * _LETTER_PX, _PNG_SCALE * _LINE_PX
    plain_lines = [_without_accents(line) for line in lines]  # the font has none
    cells = {letter: _draw_letter(letter, cell_width, cell_height) for letter in set("".join(plain_lines))}
    columns = max(map(len, plain_lines), default=0)
    picture = Image.new("L", (2 * margin + columns * cell_width, margin + len(lines) * cell_height), "white")
    for row, line in enumerate(plain_lines):
        for column, letter in enumerate(line):
            picture.paste(cells[letter], (margin + column * cell_width, margin + row * cell_height))
    return picture


def _draw_letter(letter: str, width: int, height: int) -> Image:
    """Draw a letter in the middle of a cell. A letter that is wider than the cell, such as "w", is made narrower."""
    from PIL import Image, ImageDraw, ImageFont

    font = ImageFont.load_default(_PNG_SCALE * _FONT_PX)
    letter_width = font.getlength(letter)
    cell = Image.new("L", (max(width, math.ceil(letter_width) + _LETTER_GAP_PX), height), "white")
    ImageDraw.Draw(cell).text(((cell.width - letter_width) / 2, 0), letter, "black", font)
    return cell.resize((width, height))


def _without_accents(line: str) -> str:
    parts = unicodedata.normalize("NFKD", line)
    return "".join(part for part in parts if not unicodedata.combining(part))


def is_image(path: Path) -> bool:
    """Return whether the file's extension is .svg or .png."""
    return path.suffix.lower() in (".svg", ".png")
