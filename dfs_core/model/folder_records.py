"""The record that the full nodes keep of a synced folder, and how a report of its sync service changes it.

Every change of a record is a write on all full nodes, so a report without news must leave it as it is.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

TOPIC = "folders"  # saved, and sent to other nodes
DAY_MS = 86_400_000
SILENT_AFTER_MS = 14 * DAY_MS

SYNCED = "synced"
FAILING = "failing"
WAITING = "waiting"  # for the user's confirmation

# The errors of a waiting folder that end when its disk is plugged in. Do not reword: they are stored in records.
NO_DIRECTORY = "its directory is missing"
NO_DISK = "a disk is missing or has changed"


class FolderRecord(msgspec.Struct, frozen=True):
    """A synced folder of the member with the id `machine`. All times are wall times of a node, or 0 for never."""

    machine: bytes
    host: str = ""
    path: str = ""
    key: str = ""
    paused: bool = False
    started_ms: int = 0  # when it was first reported, or last resumed
    result: str = ""  # of the last pass: SYNCED, FAILING or WAITING
    success_ms: int = 0
    error: str = ""
    error_ms: int = 0  # when the last error began

    @property
    def has_error(self) -> bool:
        return self.result in (FAILING, WAITING)

    @property
    def is_missing(self) -> bool:
        return self.result == WAITING and self.error in (NO_DIRECTORY, NO_DISK)

    @property
    def quiet_since_ms(self) -> int:
        return max(self.started_ms, self.success_ms)

    def state(self, now_ms: int) -> str:
        """Return the state that `RememberedFolder` shows. Neither silence nor a pause ends an error."""
        if self.has_error:
            return self.result
        if self.paused:
            return "paused"
        if now_ms - self.quiet_since_ms >= SILENT_AFTER_MS:
            return "silent"
        return self.result or "new"

    def with_pause(self, paused: bool, now_ms: int) -> FolderRecord:
        is_resumed = self.paused and not paused
        return replace(self, paused=paused, started_ms=now_ms if is_resumed else self.started_ms)

    def with_result(self, result: str, error: str, now_ms: int) -> FolderRecord:
        """Return the record after a pass with this result. An empty or unknown result changes nothing."""
        if result in (FAILING, WAITING):
            return replace(self, result=result, error=error, error_ms=self.error_ms if self.has_error else now_ms)
        is_recent = self.result == SYNCED and abs(now_ms - self.success_ms) < DAY_MS  # a clock may have been ahead
        if result == SYNCED and not is_recent:
            return replace(self, result=SYNCED, success_ms=now_ms)
        return self
