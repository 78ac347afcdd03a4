"""Decode files that people type, in the encodings and with the line ends that their editors save.

Every reader of such a file decodes it here, and reports a mistake as a `TypingMistake`. These files may hold secrets,
so the messages of this module never quote a line.
"""

from __future__ import annotations

import codecs
import re
import unicodedata
from collections.abc import Iterable, Iterator

_MARKS = (  # UTF-32 comes first, because its mark begins with that of UTF-16
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
# A carriage return stays in "[\r]" and before "\r\n", which are the two ways to name the file "Icon\r" of macOS.
_LINE_END = re.compile(r"\r\n|(?!(?<=\[)\r\])\r(?!\r\n)")
UNDECODED = re.compile("[\udc80-\udcff]+")  # bytes that `decode` could not decode
NOT_UTF8 = "this line is not UTF-8 text: save the file as UTF-8"
QUOTE_PAIRS = ('""', "''", "“”", "‘’", "„“", "””", "«»")


class TypingMistake(ValueError):
    """A mistake in a typed file. The message has the line and the cause; the caller adds the name of the file."""

    def __init__(self, line: int, cause: str) -> None:
        super().__init__(f"line {line}: {cause}")
        self.cause = cause


def encoding_of(data: bytes) -> str:
    """Return the name of the file's encoding: UTF-16 or UTF-32 if its first bytes show that, and otherwise UTF-8."""
    for mark, name in _MARKS:
        if data.startswith(mark):
            return name
    if re.match(rb"(?:[^\0]\0){2}", data):
        return "utf-16-le"
    return "utf-16-be" if re.match(rb"(?:\0[^\0]){2}", data) else "utf-8"


def decode(data: bytes) -> str:
    """Return the text of a file without byte order marks, and with a line feed at the end of each line.

    Bytes that are invalid in the file's encoding become characters that `UNDECODED` matches.
    """
    encoding = encoding_of(data)
    if encoding == "utf-8":
        text = data.decode(encoding, "surrogateescape")
    else:
        text = data.decode(encoding, "replace").replace("\ufffd", "\udcff")
    # Files that were joined with `cat` have a mark in the middle.
    return _LINE_END.sub("\n", text).removeprefix("\ufeff").replace("\n\ufeff", "\n")


def encode(text: str) -> bytes:
    """Return a decoded text as UTF-8, with its undecoded bytes, such as those of a comment, as they were."""
    return text.encode(errors="surrogateescape")


def decode_lines(parts: Iterable[bytes]) -> Iterator[str]:
    """Yield the lines of a short input as its parts arrive, for a reader that must not wait for its end."""
    data, count = b"", 0
    for part in parts:
        data += part
        if len(data) < len(codecs.BOM_UTF32):  # too short to show the encoding
            continue
        complete = decode(data).split("\n")[:-1]
        yield from complete[count:]
        count = len(complete)
    yield from decode(data).split("\n")[count:]


def check_plain_text(text: str, *, allow_undecoded: bool = False) -> None:
    """Raise TypingMistake if decoded text is rich text, has zero bytes, or has undecoded bytes outside of comments."""
    if text.startswith("{\\rtf"):
        raise TypingMistake(1, "the file is rich text (RTF): save it as plain text")
    for number, line in enumerate(text.split("\n"), 1):
        if "\0" in line:
            raise TypingMistake(number, "this line has zero bytes: save the file as plain text in UTF-8")
        if not allow_undecoded and UNDECODED.search(line) and not line.lstrip().startswith("#"):
            raise TypingMistake(number, NOT_UTF8)


def unquoted(text: str) -> str:
    """Return `text` without the pair of straight or typographic quotes around it, if it has one."""
    return text[1:-1] if len(text) > 1 and text[0] + text[-1] in QUOTE_PAIRS else text


def describe_character(character: str) -> str:
    """Name a character that may be invisible or look like another one, such as "U+00A0 (no-break space)"."""
    return f"U+{ord(character):04X} ({unicodedata.name(character, 'a control character').lower()})"
