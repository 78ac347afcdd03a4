"""Record the events of a dashboard session to a file, and replay them.

The file has one JSON object per line. The first line holds the format version and the start time. Every other line
holds the seconds since the start (`at`), the wall-clock time (`wall`), the name of a class in `cluster.events`, and its
fields. An incomplete last line is ignored. Any other damage is an error that gives the line number, because a replay
with gaps would mislead the viewer. Actions are refused during a replay.
"""

from __future__ import annotations

import asyncio
import json
import os
import queue
import stat
import threading
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any, get_args

import msgspec
from msgspec.structs import replace

from dfs_core.client import AccessEntry, KeyEntry, NodeStatus, PeerStatus, Transfer, WatchedFolder, WorkerStatus
from dfs_tui.cluster import events
from dfs_tui.cluster.events import SourceEvent
from dfs_tui.cluster.local_fs import expand_home
from dfs_tui.cluster.shared_value_types import Level, zero_values
from dfs_tui.cluster.source import Clock, ClusterSource, Emit, SourceError
from dfs_tui.widgets import format as fmt

FORMAT = 2  # dfs 0.3 and older wrote format 1
BYTES_MAX = 1 << 28
_HEADER_LENGTH_MAX = 4096
CLOSE_S = 10.0
READ_AHEAD = 200  # events
_RETIRED_KIND = '"kind": "TransferPrioritised"'  # in recordings before 0.12.0
KINDS: dict[str, type[SourceEvent]] = {kind.__name__: kind for kind in get_args(SourceEvent)}


class Recorder:
    """Writes events to a recording from a background thread, so that a slow disk never delays the screen."""

    def __init__(self, path: Path, clock: Clock) -> None:
        """Create the recording file. Does blocking I/O. Raises OSError if it already exists or cannot be created."""
        self._path = path
        self._clock = clock
        self._began: float | None = None  # when the first event arrived
        self._bytes_left = BYTES_MAX
        self._waiting: queue.SimpleQueue[tuple[float, float, SourceEvent] | None] = queue.SimpleQueue()
        self.error = ""  # why recording has stopped; empty while it works
        self._file = os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", encoding="utf-8")
        self._write(json.dumps({"dfs_recording": FORMAT, "wall": clock.wall()}))
        self._thread = threading.Thread(target=self._keep_writing, name="recorder", daemon=True)
        self._thread.start()

    def record(self, event: SourceEvent) -> None:
        """Record an event with the current time."""
        now = self._clock.now()
        self._began = now if self._began is None else self._began
        self._waiting.put((now - self._began, self._clock.wall(), event))

    def close(self) -> None:
        """Write the queued events and close the file. Blocks for at most CLOSE_S."""
        self._waiting.put(None)
        self._thread.join(CLOSE_S)

    def _keep_writing(self) -> None:
        with self._file:
            while (taken := self._waiting.get()) is not None:
                at, wall, event = taken
                if self.error:
                    continue
                entry = {"at": round(at, 3), "wall": round(wall, 3), "kind": type(event).__name__}
                try:
                    self._write(json.dumps(entry | {"event": msgspec.to_builtins(event)}))
                except OSError as error:
                    self.error = f"{self._path}: {error.strerror or error}"

    def _write(self, line: str) -> None:
        self._bytes_left -= len(line) + 1
        if self._bytes_left < 0:
            self.error = f"{self._path} has reached the maximum size of a recording"
            return
        self._file.write(f"{line}\n")
        if self._waiting.empty():
            self._file.flush()


def is_recording(path: Path) -> bool:
    """Return whether the file starts with the header of a recording. Does blocking I/O."""
    try:
        with path.open("rb") as file:
            return file.read(64).startswith(b'{"dfs_recording"')
    except OSError:
        return False


def read(path: Path) -> Iterator[tuple[float, float, SourceEvent]]:
    """Yield (seconds since the start, wall-clock time, event) for each line of a recording. Does blocking I/O.

    Raises SourceError if the file is unreadable, damaged or not a recording.
    """
    try:
        if path.stat().st_size > BYTES_MAX + (1 << 20):
            raise SourceError(f"{path} exceeds the maximum size of a recording")
        with path.open(encoding="utf-8", newline="\n") as lines:
            first = lines.readline(_HEADER_LENGTH_MAX)
            if not is_recording(path):
                raise SourceError(f"{path} is not a dashboard recording; make one with 'dfs-tui --record FILE'")
            old = first.startswith('{"dfs_recording": 1,')
            for number, line in enumerate(lines, 2):
                if line.endswith("\n") and _RETIRED_KIND not in line:  # the last one may be incomplete
                    yield _event(path, number, line, old=old)
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not text"
        raise SourceError(f"{path} cannot be read: {reason}") from error


def _event(path: Path, number: int, line: str, *, old: bool) -> tuple[float, float, SourceEvent]:
    try:
        entry = json.loads(line)
        event: Any = entry["event"]
        if old:
            event = {name: _upgrade_field(name, value) for name, value in event.items()}
        if entry["kind"] == "NodeReported" and event["report"].get("problems") is None:
            event["report"]["problems"] = []  # recorded from a node that had no such list
        kind = KINDS[entry["kind"]]
        return float(entry["at"]), float(entry["wall"]), msgspec.convert(event, kind, strict=False)
    except (ValueError, TypeError, LookupError, AttributeError, msgspec.ValidationError) as error:
        raise SourceError(f"{path} is damaged: line {number} is invalid") from error


# For each event field of format 1: the struct that it holds today, and the old and new names of renamed fields.
_FIELDS: dict[str, tuple[type[msgspec.Struct], dict[str, str]]] = {
    "report": (NodeStatus, {"repair_limit": "repair_bytes_s"}),
    "peers": (PeerStatus, {}),
    "folders": (WatchedFolder, {}),
    "workers": (WorkerStatus, {}),
    "transfer": (Transfer, {"size_bytes": "bytes_total", "done_bytes": "bytes_done", "copied_bytes": "bytes_copied"}),
    "entry": (KeyEntry, {"size_bytes": "size"}),
    "entries": (KeyEntry, {"size_bytes": "size"}),
    "keys": (AccessEntry, {"id": "access_key_id"}),
}
_NAMES = {"size_bytes": "bytes", "capacity_bytes": "capacity", "free_bytes": "free"}
_TIMESTAMPS = frozenset(("since_s", "changed_s", "stored_s", "created_s"))  # now in milliseconds


def _upgrade_field(field: str, value: Any) -> Any:
    """Convert one field of an event from recording format 1 (dfs 0.3 and older) to the current format.

    Values that format 1 lacks become 0 or empty.
    """
    if isinstance(value, list):
        return [_upgrade_field(field, each) for each in value]
    if field not in _FIELDS or not isinstance(value, dict):
        return value
    kind, names = _FIELDS[field]
    found = {**zero_values(kind)}
    for name, each in value.items():
        if name in _TIMESTAMPS:
            found[f"{name[:-2]}_ms"] = round(each * 1000)
        elif name == "address":
            found["addresses"] = [each] if each else []
        elif name == "vaults":
            found["vaults"] = {"text": each}
        elif name == "link":
            found["mode"] = stat.S_IFLNK if each else 0
        else:
            found[(_NAMES | names).get(name) or name] = _upgrade_field(name, each)
    return found


class ReplaySource(ClusterSource):
    """A source that replays a recording at `speed` times its original speed."""

    refusal = "this is a recording: nothing can be changed"

    def __init__(self, path: Path, clock: Clock, speed: float = 1.0) -> None:
        self._path, self._clock, self._speed = path, clock, speed

    async def watch(self, emit: Emit) -> None:
        began, at = self._clock.now(), 0.0
        entries = read(expand_home(str(self._path)))
        try:
            while batch := await asyncio.to_thread(lambda: list(islice(entries, READ_AHEAD))):
                for at, wall, event in batch:
                    due = began + at / self._speed
                    if due > self._clock.now():
                        await self._clock.sleep(due - self._clock.now())
                    emit(self._as_of_now(event, at, wall))
        except SourceError as error:
            emit(events.SourceFailed(str(error)))
            return
        length = fmt.duration(at) if at else "nothing"
        emit(events.Noted(Level.INFO, f"The recording is over ({length}); this is its final state"))
        await asyncio.Event().wait()

    def _as_of_now(self, event: SourceEvent, at: float, wall: float) -> SourceEvent:
        match event:
            case events.SourceOpened():
                return replace(event, label=f"recording of {event.label}", can_run_nodes=False, attached="")
            # The health check may be older than the report
            case events.NodeReported(report=report) if report.health_age_s > 0:
                age_s = report.health_age_s / self._speed
                return replace(event, report=replace(report, health_age_s=age_s))
            case events.LinkLost() if event.retry_at >= 0:
                return replace(event, retry_at=self._clock.now())
            case events.Noted(wall_s=0.0):
                return replace(event, wall_s=wall)
        return event
