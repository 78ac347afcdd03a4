"""Parse the speeds that users type, such as that of `--limit-rate`."""

from __future__ import annotations

import re

from dfs_core.errors import InvalidInput
from dfs_core.limits import KIB
from dfs_core.model.quantities import parse_size

_RATE_MIN = 10 * KIB  # a lower number is more likely meant as KiB, as in rclone and restic
_RATE_MAX = 2**50  # it is multiplied as a float
_PREFIXES = {"K": "kilo", "M": "mega", "G": "giga"}


def refuse_bits(text: str) -> None:
    """Raise InvalidInput if the speed `text` has a unit such as "Mb/s", which usually means bits and not bytes."""
    if found := re.fullmatch(r"([0-9]{1,30}(?:\.[0-9]{1,30})?) ?([kKmMgG])i?b(?:/s|ps)?", text.strip()):
        number, prefix = found[1], found[2].upper()
        bits = parse_size(f"{number}{prefix}B")
        word = _PREFIXES[prefix]
        raise InvalidInput(
            f"{text} is ambiguous: write {number}{prefix} for {word}bytes per second,"
            f" or {max(1, bits // 8 // KIB)}K for {word}bits"
        )


def parse_rate(text: str) -> int:
    """Parse a limit such as "500K" or "2MiB/s" into bytes per second, or 0. Raises InvalidInput if it is invalid."""
    refuse_bits(text)
    try:
        rate = parse_size(text.removesuffix("/s"))
    except InvalidInput:
        raise InvalidInput(f"invalid speed {text!r}: write bytes per second, for example 500K or 2M") from None
    if 0 < rate < _RATE_MIN:
        raise InvalidInput(f"{text} is only {rate:,} bytes per second: write at least 10K, for example 500K or 2M")
    return min(rate, _RATE_MAX)
