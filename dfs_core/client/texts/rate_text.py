"""Parse the speed that users type for `--limit-rate`."""

from __future__ import annotations

from dfs_core.errors import InvalidInput
from dfs_core.limits import KIB
from dfs_core.model.quantities import parse_size

_RATE_MIN = 10 * KIB  # a lower number is more likely meant as KiB, as in rclone and restic
_RATE_MAX = 2**50  # it is multiplied as a float


def parse_rate(text: str) -> int:
    """Parse a limit such as "500K" or "2MiB/s" into bytes per second, or 0. Raises InvalidInput if it is invalid."""
    try:
        rate = parse_size(text.removesuffix("/s"))
    except InvalidInput:
        raise InvalidInput(f"invalid speed {text!r}: write bytes per second, for example 500K or 2M") from None
    if 0 < rate < _RATE_MIN:
        raise InvalidInput(f"{text} is only {rate:,} bytes per second: write at least 10K, for example 500K or 2M")
    return min(rate, _RATE_MAX)
