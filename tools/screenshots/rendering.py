"""Draw a screen of the dashboard as a terminal would, and save screens as PNG or GIF files."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from functools import cache
from pathlib import Path

from PIL import Image, ImageChops, ImageDraw, ImageFont
from rich.style import Style
from textual.strip import Strip

Screen = Sequence[Strip]
Colour = tuple[int, int, int]

WIDTH, HEIGHT, MARGIN = 10, 20, 8  # in pixels: a character cell, and the border around the screen
LARGER = 4  # glyphs are drawn this much larger and scaled down, so that their lines meet those of the next cell
FONT_SIZE, BASELINE = 16.7, 15.5
FONTS = ("DejaVuSansMono.ttf", "DejaVuSansMono-Bold.ttf", "DejaVuSans.ttf")  # regular, bold, and for rare symbols
BRAILLE = 0x2800
BRAILLE_DOTS = ((0, 0), (0, 1), (0, 2), (1, 0), (1, 1), (1, 2), (0, 3), (1, 3))  # column and row of each bit
GIF_COLOURS = 48  # each has five shades, which leaves room in the palette for a transparent colour


@cache
def load_fonts() -> list[ImageFont.FreeTypeFont]:
    """Return the FONTS, or exit with a hint if they are not installed."""
    try:
        return [ImageFont.truetype(name, FONT_SIZE * LARGER) for name in FONTS]
    except OSError:
        raise SystemExit("The pictures need the DejaVu fonts (on Debian: apt install fonts-dejavu-core).") from None


@cache
def _glyph(character: str, bold: bool) -> Image.Image:
    """Return the mask of a character in one cell."""
    width, height = WIDTH * LARGER, HEIGHT * LARGER
    mask = Image.new("L", (width, height))
    draw = ImageDraw.Draw(mask)
    if BRAILLE <= ord(character) <= BRAILLE + 0xFF:  # the dots of a graph
        for bit, (column, row) in enumerate(BRAILLE_DOTS):
            if ord(character) >> bit & 1:
                draw.circle(((column + 0.5) * width / 2, (row + 0.5) * height / 4), width / 6, fill=255)
        return mask.reduce(LARGER)
    regular, heavy, rare = load_fonts()
    font = heavy if bold else regular
    if bytes(font.getmask(character)) == bytes(font.getmask("\uffff")):
        font = rare
    draw.text((width / 2, BASELINE * LARGER), character, fill=255, font=font, anchor="ms")
    if "─" <= character <= "▟":  # lines and blocks must fill the cell, which is a little higher than the font
        mask = mask.resize(mask.size, Image.Resampling.NEAREST, box=(1, LARGER, width - 1, height - LARGER))
    return mask.reduce(LARGER)


def _blend(front: Colour, back: Colour, share: float) -> Colour:
    red, green, blue = (round(a * share + b * (1 - share)) for a, b in zip(front, back, strict=True))
    return red, green, blue


def _colours(style: Style) -> tuple[Colour, Colour]:
    """Return the colours of the text and of the background."""
    front = style.color.get_truecolor() if style.color else (220, 220, 220)
    back = style.bgcolor.get_truecolor(foreground=False) if style.bgcolor else (0, 0, 0)
    if style.reverse:
        front, back = back, front
    return _blend(front, back, 0.6 if style.dim else 1), back


def _count_colours(screens: Sequence[Screen]) -> Counter[tuple[Colour, Colour]]:
    """Count the cells for each pair of text and background colours."""
    counts: Counter[tuple[Colour, Colour]] = Counter()
    for segment in (segment for screen in screens for line in screen for segment in line):
        counts[_colours(segment.style or Style())] += len(segment.text)
    return counts


def draw_screen(screen: Screen) -> Image.Image:
    """Return the image of a screen whose characters are all one cell wide."""
    (((_, background), _),) = _count_colours([screen]).most_common(1)
    size = (screen[0].cell_length * WIDTH + 2 * MARGIN, len(screen) * HEIGHT + 2 * MARGIN)
    image = Image.new("RGB", size, background)
    for row, line in enumerate(screen):
        left, top = MARGIN, MARGIN + row * HEIGHT
        for segment in line:
            style = segment.style or Style()
            front, back = _colours(style)
            for character in segment.text:
                image.paste(back, (left, top, left + WIDTH, top + HEIGHT))
                image.paste(front, (left, top), _glyph(character, bool(style.bold)))
                left += WIDTH
    return image


def save_png(screen: Screen, path: Path) -> None:
    """Save a screen with a palette of 256 colours, which keeps the file small."""
    image = draw_screen(screen).quantize(256, Image.Quantize.MAXCOVERAGE, kmeans=1, dither=Image.Dither.NONE)
    image.save(path, optimize=True)


def save_gif(frames: Sequence[tuple[Screen, float]], path: Path) -> None:
    """Save screens, each with its duration in seconds, as an animation. A frame has only the pixels that changed."""
    pairs = _count_colours([screen for screen, _ in frames]).most_common(GIF_COLOURS)
    shades = list(dict.fromkeys(_blend(*pair, share / 4) for pair, _ in pairs for share in range(5)))
    palette = Image.new("P", (1, 1))
    palette.putpalette([value for shade in shades for value in shade])
    images: list[Image.Image] = []
    before = None
    for screen, _ in frames:
        now = draw_screen(screen).quantize(palette=palette, dither=Image.Dither.NONE)
        images.append(now.copy())
        if before is not None:
            changed = ImageChops.difference(now.convert("RGB"), before.convert("RGB")).convert("L")
            images[-1].paste(len(shades), mask=changed.point(lambda value: 0 if value else 255))
        before = now
    durations = [round(seconds * 1000) for _, seconds in frames]
    clear = {"transparency": len(shades), "disposal": 1, "optimize": False}
    images[0].save(path, save_all=True, append_images=images[1:], duration=durations, loop=0, **clear)
