"""Parse durations and sizes as users write them, such as "1h30m" or "500G"."""

from __future__ import annotations

import re

from dfs_core.errors import InvalidInput

_BINARY = {"K": 1024, "M": 1024**2, "G": 1024**3, "T": 1024**4, "P": 1024**5}
_DECIMAL = {"KB": 1000, "MB": 1000**2, "GB": 1000**3, "TB": 1000**4, "PB": 1000**5}
_UNITS = {"": 1, "B": 1, **_BINARY, **{f"{letter}IB": size for letter, size in _BINARY.items()}, **_DECIMAL}
_SIZE = r"([0-9]{1,30}(?:\.[0-9]{1,30})?) ?([A-Za-z]*)"  # compiled on first use
_DURATION = "".join(f"(?:([0-9]{{1,30}}){unit})?" for unit in "wdhms")  # compiled on first use


def parse_duration(text: str) -> float:
    """Parse a duration such as "90s", "7d", "2w" or "1h30m" into seconds. Raises InvalidInput if it is invalid or 0."""
    match = re.fullmatch(_DURATION, text)
    weeks, days, hours, minutes, seconds = (int(part or 0) for part in match.groups()) if match else (0, 0, 0, 0, 0)
    total = (((weeks * 7 + days) * 24 + hours) * 60 + minutes) * 60 + seconds
    if not total:
        raise InvalidInput(f"invalid duration {text!r}: write for example 90s, 30m, 1h or 7d")
    return float(total)


def exact_duration(seconds: int) -> str:
    """Format a positive duration without rounding, as `parse_duration` reads it: "3d" or "1d12h"."""
    text = ""
    for unit, unit_s in (("d", 86_400), ("h", 3600), ("m", 60), ("s", 1)):
        count, seconds = divmod(seconds, unit_s)
        if count:
            text += f"{count}{unit}"
    return text


def parse_size(text: str) -> int:
    """Parse a size such as "500G", "1.5TiB", "750GB" or "4096" into bytes. Raises InvalidInput if it is invalid.

    K and KiB are powers of 1024, KB is a power of 1000.
    """
    match = re.fullmatch(_SIZE, text)
    unit = match and _UNITS.get(match[2].upper())
    if not match or unit is None:
        raise InvalidInput(f"invalid size {text!r}: write for example 500G, 1.5TiB or 750GB")
    whole, _, fraction = match[1].partition(".")
    # Integer arithmetic, because 1.1TiB is not exact as a float.
    return int(whole) * unit + (int(fraction) * unit // 10 ** len(fraction) if fraction else 0)
