"""A version whose Object Lock is the reason for a refusal."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import NamedTuple

_LAST_MS = 253_402_300_799_000  # the end of the year 9999


class LockedVersion(NamedTuple):
    """Version `number`, which is stored under `key`. `mode` is "" if only a legal hold protects it."""

    key: str
    number: int
    mode: str
    until_ms: int
    hold: bool

    @property
    def text(self) -> str:
        until = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=min(self.until_ms, _LAST_MS))
        reasons = [f"is locked in {self.mode} mode until {until:%Y-%m-%d %H:%M} UTC"] * bool(self.mode)
        return f"version {self.number} of {self.key!r} {' and '.join(reasons + ['has a legal hold'] * self.hold)}"
