"""Sort names as file managers do: `chapter 2` before `chapter 10`, ignoring case and accents."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable

_NUMBER = re.compile(r"[0-9]+")
_ACCENTS = re.compile("[\u0300-\u036f]")


def sorted_naturally(names: Iterable[str], *, reverse: bool = False) -> list[str]:
    """Return `names` in natural order. Names that differ only in case, accents or leading zeros are in byte order."""
    listed = sorted(names, reverse=reverse)
    # Converting all names as one string is several times faster than converting each. No name contains NUL.
    ranks = natural_key("\0".join(listed)).split("\0")
    return [listed[at] for at in sorted(range(len(listed)), key=ranks.__getitem__, reverse=reverse)]


def natural_key(name: str) -> str:
    """Return the key by which `name` sorts in natural order."""
    text = name.casefold().replace("/", "\1")  # a folder's files precede a longer name
    if not text.isascii():
        text = _ACCENTS.sub("", unicodedata.normalize("NFD", text))
    return _NUMBER.sub(_with_length, text)


def _with_length(number: re.Match[str]) -> str:
    """Prefix a number with its length, so that comparing the texts compares the values."""
    digits = number[0].lstrip("0")
    return f"0{chr(len(digits) + 1)}{digits}"
