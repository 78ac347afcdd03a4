"""A tree of small test files whose names and contents use many encodings, line endings and special characters."""

import codecs
import itertools
import os
import sys
from pathlib import Path

TEXT = "Müller,7,„größer“\nÅsa,8,naïve\n"
TABLE = "sep=;\nName;Größe;Datum\n'0049;1.234,50 €;01.02.2024\n"
DOCUMENT = '{\n  "name": "Zoë",\n  "size": 1.0\n}\n'
JAPANESE = "名前,表示\n写真,ソート\n"  # in Shift JIS, these contain backslash bytes

CONTENTS = {
    "utf-8": TEXT.encode(),
    "utf-8 with a mark": codecs.BOM_UTF8 + TABLE.encode(),
    "utf-8, decomposed": "e\u0301te\u0301\n".encode(),
    "utf-16, little endian": codecs.BOM_UTF16_LE + TABLE.encode("utf-16-le"),
    "utf-16, big endian": codecs.BOM_UTF16_BE + DOCUMENT.encode("utf-16-be"),
    "utf-32": DOCUMENT.encode("utf-32"),
    "windows": TABLE.encode("cp1252").replace(b"\n", b"\r\n"),
    "old mac": "Müller\rÅsa\r".encode("mac_roman"),
    "dos": "Müller\r\n\x1a".encode("cp437"),
    "japanese": JAPANESE.encode("shift_jis"),
    "mixed line ends": b"a\r\nb\nc\rd\n\r",
    "no last line end": DOCUMENT.encode().rstrip(),
    "spaces at the ends": b" \t a , b \t \n \n\n",
    "only a mark": codecs.BOM_UTF8,
    "zeros": b"a\0b\0\n",
    "empty": b"",
    "one line end": b"\r\n",
    "longer than what the catalog keeps": TABLE.encode("cp1252").replace(b"\n", b"\r\n") * 200,
}

NAMES = [
    "größe.csv".encode(),
    "gro\u0308ße.csv".encode(),
    "größe.csv".encode("latin-1"),
    "表示 ソート.csv".encode("shift_jis"),
    "отчёт.txt".encode("cp1251"),
    b"\xff",
    b"half \xe2\x82",
    b"two\nlines\r.txt",
    b"\"quotes\" 'and' `ticks`.json",
    b"-rf",
    b"--help",
    b"ends with dots..",
    b"ends with spaces  ",
    b" ",
    b"C:\\Users\\me\\notes.txt",
    b"CON",
    b"what? * <1>|$HOME ~.txt",
    "👩‍👩‍👧 \u202egpj.exe".encode(),
    "‛xF6 ‛xff ‛folder".encode(),
    b"\x1b[31mred\x1b[0m",
    b"n" * 255,
    "ö".encode("latin-1") * 255,
    "€".encode() * 85,
]

Tree = dict[bytes, tuple[int, int, bytes]]


def save(folder: Path) -> None:
    """Write a file for each of CONTENTS, and for each of NAMES a directory that holds a file with another of them."""
    for content, data in CONTENTS.items():
        (folder / content).write_bytes(data)
    contents = itertools.cycle(CONTENTS.values())
    for number, name in enumerate(map(os.fsdecode, NAMES)):
        path = folder / name / os.fsdecode(NAMES[-1 - number])
        try:
            path.parent.mkdir()
            path.write_bytes(next(contents))
        except OSError:  # a file system that accepts only UTF-8 names
            assert sys.platform == "darwin", path
        else:
            os.utime(path, ns=(0, 1_000_000_007 * number - 5))


def tree(folder: Path) -> Tree:
    """Return the mode, mtime and content of everything below `folder`, by path. Directories have only a mode."""
    found: Tree = {}
    for path in folder.rglob("*"):
        status, is_file = path.lstat(), path.is_file()
        name = os.fsencode(path.relative_to(folder))
        found[name] = (status.st_mode, status.st_mtime_ns if is_file else 0, path.read_bytes() if is_file else b"")
    return found
