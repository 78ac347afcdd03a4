"""Compare the version strings that nodes report, to find out what their release can do."""

from __future__ import annotations

import re


def release_of(version: str) -> tuple[int, ...]:
    """Return the major and minor number of a dfs version string, for comparisons: "0.8.1" gives (0, 8)."""
    return tuple(int(number) for number in re.findall(r"\d+", version)[:2])
