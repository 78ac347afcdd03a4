"""How people write the values of cluster settings, which the catalog stores as integers."""

from __future__ import annotations

UNLOCK_WITHIN, UNLOCK_FROM = "unlock_within", "unlock_from"

WORDS = {"compress": ("off", "on"), UNLOCK_FROM: ("same-network", "anywhere")}  # for the values 0 and 1


def is_duration(name: str) -> bool:
    """Return whether the setting is a number of milliseconds."""
    return name.endswith("_ms") or name == UNLOCK_WITHIN


def is_size(name: str) -> bool:
    """Return whether the setting is a number of bytes, or of bytes per second."""
    return name.endswith(("_bytes", "_bytes_s"))
