"""Keep the dashboard's unfinished jobs on disk, so that the next start can offer to continue them.

A record is written when its job begins, because the dashboard may be killed, and is deleted when the job is done. It
has one JSON object per line, and later lines override earlier ones. A dashboard locks the records that it shows, so
that no other one offers them. Methods do blocking I/O and ignore its errors: a full disk must not prevent an upload.
"""

from __future__ import annotations

import fcntl
import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

import msgspec

from dfs_core.client.job_progress import Job
from dfs_tui.transfers.state import DownloadRequest, UploadRequest

Work = UploadRequest | list[DownloadRequest] | None  # None if the user must start the job again


class RecordedJob(NamedTuple):
    """The content of a record. `done` is that of `RunningJob`."""

    job: Job
    work: Work
    advice: str
    done: dict[str, int]


class JobRecord:
    """The open and locked file of one job. Raises OSError if it cannot be opened, or another dashboard has it."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file: BinaryIO = os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600), "r+b", 0)
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            self._file.close()
            raise

    def write(self, **fields: object) -> None:
        """Add `job`, `done`, `advice`, `upload`, `downloads`, or `download` with its `index`."""
        # The standard encoder keeps file names that are not UTF-8. The line before may be incomplete.
        line = f"\n{json.dumps(msgspec.to_builtins(fields))}".encode()
        with suppress(OSError, ValueError):  # ValueError: the record was closed meanwhile
            self._file.write(line)

    def read(self) -> RecordedJob:
        """Raises ValueError if the record is damaged."""
        fields: dict[str, Any] = {}
        for line in self._file.read().splitlines():
            with suppress(ValueError, TypeError, LookupError):
                fields |= json.loads(line)
                if "download" in fields:
                    fields["downloads"][fields["index"]] = fields.pop("download")
        work: Work = msgspec.convert(fields.get("upload"), UploadRequest | None) or msgspec.convert(
            fields.get("downloads"), list[DownloadRequest] | None
        )
        done = msgspec.convert(fields.get("done") or {}, dict[str, int])
        return RecordedJob(msgspec.convert(fields.get("job"), Job), work, str(fields.get("advice", "")), done)

    def close(self) -> None:
        self._file.close()

    def delete(self) -> None:
        with suppress(OSError):
            self._path.unlink()
        self.close()


class JobRecords:
    """The records of one cluster, which are in `directory`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def create(self, job_id: str) -> JobRecord | None:
        with suppress(OSError):
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            return JobRecord(self._directory / job_id)
        return None

    def take_all(self) -> list[tuple[JobRecord, RecordedJob]]:
        """Lock and read the records that no other dashboard has."""
        found = []
        with suppress(OSError):
            for path in sorted(self._directory.iterdir()):
                with suppress(OSError):
                    record = JobRecord(path)
                    try:
                        found.append((record, record.read()))
                    except ValueError:
                        record.delete()
        return found
