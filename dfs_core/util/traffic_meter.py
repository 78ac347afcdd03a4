"""Count the bytes that clients store and retrieve through a node, for dashboards.

A *source* is a program that reports no jobs, such as the S3 gateway. Its requests do not reveal how many files its user
is transferring or whether that succeeds, so only its rate and its last file are kept.
"""

from __future__ import annotations

import msgspec

from dfs_core.util.rate_estimator import Rate

SOURCES_MAX = 16
IDLE_AFTER_S = 5.0
FIRST_INTERVAL_S = 1.0  # the first bytes of a source count as spread over this time, since their start is unknown


class SourceTraffic(msgspec.Struct, frozen=True):
    """The current transfers of one source in one direction."""

    source: str
    direction: str  # store | retrieve
    key: str  # the last file
    bytes_s: int


class ClientTraffic(msgspec.Struct, frozen=True):
    """The bytes of files that clients have transferred through a node since its start, and its busy sources."""

    boot: int = 0  # changes when the counters start again
    stored_bytes: int = 0
    retrieved_bytes: int = 0
    sources: list[SourceTraffic] = []


class _TrafficSource:
    def __init__(self, now: float) -> None:
        self.rate = Rate.begin(now - FIRST_INTERVAL_S)
        self.total = 0
        self.key = ""
        self.seen_at = now


class TrafficMeter:
    """The counters of one node. Times are monotonic."""

    def __init__(self) -> None:
        self._stored = 0
        self._retrieved = 0
        self._sources: dict[tuple[str, str], _TrafficSource] = {}

    def count(self, direction: str, size: int, source: str, key: str, now: float) -> None:
        """Count `size` bytes of the file `key`. `source` is empty for bytes that belong to none, as those of a job."""
        if direction == "store":
            self._stored += size
        elif direction == "retrieve":
            self._retrieved += size
        if source and (source, direction) not in self._sources and len(self._sources) < SOURCES_MAX:
            self._sources[source, direction] = _TrafficSource(now)
        if known := self._sources.get((source, direction)):
            known.total += size
            known.key = key
            known.seen_at = now

    def measure(self, now: float, boot: int = 0) -> ClientTraffic:
        """Return the counters, and forget the sources that have become idle."""
        self._sources = {name: each for name, each in self._sources.items() if now - each.seen_at < IDLE_AFTER_S}
        sources = []
        for (source, direction), each in self._sources.items():
            each.rate = each.rate.observe(now, each.total)
            sources.append(SourceTraffic(source, direction, each.key, round(each.rate.per_s)))
        return ClientTraffic(boot, self._stored, self._retrieved, sources)
