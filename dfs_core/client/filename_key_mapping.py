"""Convert file names to key components and back.

A key component is the file name's bytes decoded as UTF-8, regardless of the locale. Three cases need special handling:

- A byte that is not valid UTF-8 (in a Latin-1 or Shift JIS name) is escaped as "‛x" and two hexadecimal digits:
  b"gr\xf6\xdfe" is stored as "gr‛xF6‛xDFe". If a name already contains such a sequence, its "‛" is escaped in the same
  way, so that every name can be restored.
- A directory that is empty or has permissions other than 0755 gets a folder entry: an empty file named `FOLDER_PART`.
  Listings omit folder entries by default.
- macOS returns names in decomposed form ("e" followed by an accent). Their keys use the composed form, as on other
  systems.
"""

from __future__ import annotations

import os
import re
import sys
import unicodedata
from collections.abc import Iterator

from dfs_core.model.conflict_mark import CONFLICT_MARK as CONFLICT_MARK
from dfs_core.model.conflict_mark import original_name as original_name
from dfs_core.model.ids import FOLDER_PART as FOLDER_PART
from dfs_core.model.ids import check_key as check_key
from dfs_core.model.ids import to_nfc as to_nfc

_ESCAPED = re.compile("‛x([89A-F][0-9A-F])")
_AMBIGUOUS = re.compile("‛(?=x[89A-F][0-9A-F])|^‛(?=(?:folder|uploads)$)")
_QUOTE = "".join(f"‛x{byte:02X}" for byte in "‛".encode())


def key_part(name: str | bytes) -> str:
    """Return the key component for a file name."""
    if isinstance(name, str) and name.isascii():  # nearly all names of a walk
        return name
    raw = os.fsencode(name)
    text = _AMBIGUOUS.sub(_QUOTE, raw.decode("utf-8", "surrogateescape"))
    if sys.platform == "darwin":
        text = unicodedata.normalize("NFC", text)
    return _escape_invalid_bytes(text)


def _escape_invalid_bytes(text: str) -> str:
    """Escape bytes that are not valid UTF-8, which Python represents as lone surrogates."""
    return "".join(f"‛x{ord(char) - 0xDC00:02X}" if "\udc80" <= char <= "\udcff" else char for char in text)


def file_name(part: str) -> str:
    """Return the file name for a key component. This is the inverse of `key_part`."""
    if part.isascii():
        return part
    raw = _ESCAPED.sub(lambda found: chr(0xDC00 + int(found[1], 16)), part)
    return os.fsdecode(raw.encode("utf-8", "surrogateescape"))


def typed_key(text: str) -> str:
    """Return the key for a command-line argument, decoding its bytes as UTF-8 regardless of the locale."""
    return _escape_invalid_bytes(os.fsencode(text).decode("utf-8", "surrogateescape"))


def folder_key(key: str) -> str:
    """Return the key of the "folder entry" of the folder `key`: the empty file that represents it in the cluster."""
    return f"{key}/{FOLDER_PART}"


_FOLDER_SUFFIX = f"/{FOLDER_PART}"


def is_folder_key(key: str) -> bool:
    """Return whether `key` is a "folder entry", which represents a directory. No real file gets such a key."""
    return key.endswith(_FOLDER_SUFFIX) or key == FOLDER_PART


def parts_below(prefix: str, key: str) -> list[str]:
    """Return the components of `key` that name its file or directory below the folder `prefix`."""
    parts = key.removeprefix(f"{prefix}/").split("/")
    return parts[:-1] if is_folder_key(key) else parts


def folders_above(key: str) -> Iterator[str]:
    """Yield the parent folders of `key`, innermost first."""
    while "/" in key:
        key = key.rpartition("/")[0]
        yield key


def is_below(key: str, folder: str) -> bool:
    """Return whether `key` is inside `folder`, at any depth."""
    return key.startswith(f"{folder}/")
