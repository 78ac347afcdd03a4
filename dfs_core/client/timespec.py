"""Durations and moments as users write them."""

from __future__ import annotations

from datetime import datetime, timedelta

from dfs_core.errors import InvalidInput
from dfs_core.model.quantities import parse_duration

__all__ = ["parse_duration", "parse_moment"]


def parse_moment(text: str) -> datetime:
    """The moment of "2026-12-01 18:00:00" (local time, unless it names a zone), of "2026-12-01" (its beginning) or of
    "2d" (ago). InvalidInput: it is none of these, or lies in the future.
    """
    now = datetime.now().astimezone()
    try:
        moment = datetime.fromisoformat(text.strip()).astimezone()
    except (ValueError, OverflowError):
        try:
            return now - timedelta(seconds=parse_duration(text.strip()))
        except (InvalidInput, OverflowError):
            raise InvalidInput(
                f"invalid moment {text!r}: write for example '2026-12-01 18:00:00', 2026-12-01, or 2d for two days ago"
            ) from None
    if moment > now:
        raise InvalidInput(f"{text!r} is in the future; it is {now:%Y-%m-%d %H:%M:%S} now")
    return moment
