"""Parse the durations and points in time that users type, as in `--at` and `--since`."""

from __future__ import annotations

import re
import time
from datetime import datetime, timedelta

from dfs_core.errors import InvalidInput, NotFound
from dfs_core.model.quantities import parse_duration

__all__ = ["empty_at_time_error", "parse_duration", "parse_moment"]

_DOTTED = re.compile(r"(\d{4}-\d\d-\d\d \d\d)\.(\d\d)\.(\d\d)")


def empty_at_time_error(prefix: str) -> NotFound:
    """Return the error for a folder that had no files at the requested point in time."""
    return NotFound(f"{prefix or 'the cluster'} was empty at that time, or its history has expired")


def parse_moment(text: str) -> datetime:
    """Parse a point in time: "2026-12-01 18:00:00", "2026-12-01" (midnight) or a duration ago: "2d" or "2d-ago".

    Times are local unless they include a time zone. The form "2026-12-01 18.00.00", which a mount uses in the names of
    versions, means the end of that second, so that it selects the version with that name. Raises InvalidInput if the
    text has none of these forms, or if the time is in the future.
    """
    moment, now = parse_any_moment(text), _now()
    if moment.replace(microsecond=0) > now:
        raise InvalidInput(f"{text!r} is in the future; it is {now:%Y-%m-%d %H:%M:%S} now")
    return moment


def _now() -> datetime:
    return datetime.fromtimestamp(time.time()).astimezone()  # the clock that the rest of the client reads


def parse_any_moment(text: str) -> datetime:
    """Parse a point in time like `parse_moment`, but accept the future, since another machine's clock may be ahead."""
    dotted = _DOTTED.fullmatch(text.strip())
    try:
        parsed = datetime.fromisoformat(dotted.expand(r"\1:\2:\3") if dotted else text.strip()).astimezone()
    except (ValueError, OverflowError):
        try:
            return _now() - timedelta(seconds=parse_duration(text.strip().removesuffix("-ago")))
        except (InvalidInput, OverflowError):
            raise InvalidInput(
                f"invalid time {text!r}: write for example '2026-12-01 18:00:00', 2026-12-01, or 2d for two days ago"
            ) from None
    return parsed.replace(microsecond=999_000) if dotted else parsed


def last_ms(at: datetime) -> int:
    """Return the last millisecond that a point in time covers: a whole second, unless it is given in milliseconds."""
    is_exact = at.microsecond and at.microsecond % 1000 == 0
    return round(at.timestamp() * 1000) + (0 if is_exact else 999)
