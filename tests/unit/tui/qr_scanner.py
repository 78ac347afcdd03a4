"""Read a QR code from the text of a screen."""

import zxingcpp

HALVES = {" ": (False, False), "▀": (True, False), "▄": (False, True), "█": (True, True)}
SCALE = 4


def scanned(text: str) -> str:
    """Return the text of the QR code on the screen."""
    lines = [line for line in text.splitlines() if any(half in line for half in "▀▄█")]
    left = min(min(line.find(half) for half in "▀▄█" if half in line) for line in lines) - 4
    width = max(line.rfind(half) for line in lines for half in "▀▄█") + 5 - left
    margin = " " * 4  # the one on screen may be narrower
    cells = [margin + line.ljust(200)[left + 4 : left + width - 4] + margin for line in lines]
    blank = [(False,) * width] * 4
    rows = [*blank, *(tuple(HALVES[half][low] for half in line) for line in cells for low in (0, 1)), *blank]
    pixels = b"".join(bytes(0 if dark else 255 for dark in row for _ in range(SCALE)) * SCALE for row in rows)
    image = memoryview(pixels).cast("B", shape=[len(rows) * SCALE, width * SCALE])
    (found,) = zxingcpp.read_barcodes(image, formats=zxingcpp.BarcodeFormat.QRCode)  # a row can resemble a bar code
    return str(found.text)
