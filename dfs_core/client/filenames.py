"""File names as parts of keys.

Key names are the bytes of file names read as UTF-8, whatever the locale. Three cases need a special form:

- A byte that is not UTF-8 (in a Latin-1 or Shift JIS name) becomes "‛x" and two hexadecimal digits: b"gr\xf6\xdfe" is
  stored as "gr‛xF6‛xDFe". In a name that already contains such a sequence, "‛" is written in the same way, so every
  name can be restored.
- A folder that is empty or has other permissions than 0755 has an entry of its own: an empty file named `FOLDER_PART`.
  Listings omit it unless asked.
- macOS returns decomposed names ("e" and an accent). Their keys are composed, as on other systems.
"""

from __future__ import annotations

import os
import re
import sys
import unicodedata
from collections.abc import Iterator

from dfs_core.model.ids import FOLDER_PART as FOLDER_PART
from dfs_core.model.ids import check_key as check_key
from dfs_core.model.ids import one_spelling as one_spelling

_ESCAPED = re.compile("‛x([89A-F][0-9A-F])")
_AMBIGUOUS = re.compile("‛(?=x[89A-F][0-9A-F])|^‛(?=(?:folder|uploads)$)")
CONFLICT_MARK = ".conflict-"  # in the name that `sync` gives to one of two versions, followed by time and machine
_CONFLICT = re.compile(rf"{re.escape(CONFLICT_MARK)}[0-9]{{8}}-[0-9]{{6}}(-[A-Za-z0-9-]*)?(?=(\.[^.]*)?$)")
_QUOTE = "".join(f"‛x{byte:02X}" for byte in "‛".encode())


def key_part(name: str | bytes) -> str:
    """The part of a key for a file name."""
    raw = os.fsencode(name)
    text = _AMBIGUOUS.sub(_QUOTE, raw.decode("utf-8", "surrogateescape"))
    if sys.platform == "darwin":
        text = unicodedata.normalize("NFC", text)
    return _spelled(text)


def _spelled(text: str) -> str:
    """Replace bytes that are not UTF-8, which Python represents as lone surrogates."""
    return "".join(f"‛x{ord(char) - 0xDC00:02X}" if "\udc80" <= char <= "\udcff" else char for char in text)


def file_name(part: str) -> str:
    """The file name for a part of a key; the inverse of `key_part`."""
    raw = _ESCAPED.sub(lambda found: chr(0xDC00 + int(found[1], 16)), part)
    return os.fsdecode(raw.encode("utf-8", "surrogateescape"))


def typed_key(text: str) -> str:
    """The key for text from the command line, whatever the locale."""
    return _spelled(os.fsencode(text).decode("utf-8", "surrogateescape"))


def folder_key(key: str) -> str:
    """The key of the entry for the folder `key`."""
    return f"{key}/{FOLDER_PART}"


def is_folder_key(key: str) -> bool:
    """Whether `key` is the entry of a folder. `key_part` never creates such a name for a file."""
    return key == FOLDER_PART or key.endswith(f"/{FOLDER_PART}")


def folders_above(key: str) -> Iterator[str]:
    """The key folders with `key`, beginning with the nearest."""
    while "/" in key:
        key = key.rpartition("/")[0]
        yield key


def is_below(key: str, folder: str) -> bool:
    """Whether `key` is in the key folder `folder`."""
    return key.startswith(f"{folder}/")


def original_name(name: str) -> str:
    """The name of the file that was in conflict with this one; empty if `sync` has not set this file aside."""
    found = _CONFLICT.search(name)
    return name[: found.start()] + name[found.end() :] if found else ""
