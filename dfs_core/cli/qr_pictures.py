"""Draw a text as a QR code: for a terminal, or as an SVG or PNG image."""

import zlib
from collections.abc import Sequence
from pathlib import Path

from dfs_core.local.recovery_sheet_builder import QUIET_ZONE, qr_code, qr_matrix

_PNG_END = b"\0\0\0\0IEND"
_MODULE_PX, _MARGIN_PX, _FONT_PX, _LINE_PX = 8, 32, 16, 22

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


def _svg_image(text: str, heading: Sequence[str]) -> bytes:
    from html import escape

    code = qr_code(text)
    side = code.symbol_size(_MODULE_PX, QUIET_ZONE)[0]
    top = _MARGIN_PX + _LINE_PX * len(heading)
    letters = max(map(len, heading), default=0)
    width = max(side, 2 * _MARGIN_PX + letters * _FONT_PX * 5 // 8)  # the width of a letter in a monospaced font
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
    import unicodedata

    from PIL import Image, ImageDraw, ImageFont

    code = io.BytesIO()
    qr_code(text).save(code, kind="png", scale=_MODULE_PX, border=QUIET_ZONE)
    square = Image.open(code)
    font = ImageFont.load_default(_FONT_PX)
    top = _MARGIN_PX + _LINE_PX * len(heading)
    width = max([square.width, *(2 * _MARGIN_PX + int(font.getlength(line)) for line in heading)])
    page = Image.new("L", (width, top + square.height), "white")
    page.paste(square, (0, top))
    for number, line in enumerate(heading):
        parts = unicodedata.normalize("NFKD", line)
        plain = "".join(each for each in parts if not unicodedata.combining(each))  # the font has no accents
        ImageDraw.Draw(page).text((_MARGIN_PX, _MARGIN_PX + _LINE_PX * number), plain, "black", font)
    buffer = io.BytesIO()
    page.save(buffer, "png")
    return buffer.getvalue().replace(_PNG_END, _png_comment(text) + _PNG_END)


def _png_comment(text: str) -> bytes:
    """Encode `text` as a PNG tEXt chunk: length, chunk type, the keyword "Comment", the text, and a CRC."""
    body = b"tEXtComment\0" + text.encode("ascii") + b"\n"
    return (len(body) - 4).to_bytes(4, "big") + body + zlib.crc32(body).to_bytes(4, "big")


def is_image(path: Path) -> bool:
    """Return whether the file's extension is .svg or .png."""
    return path.suffix.lower() in (".svg", ".png")
