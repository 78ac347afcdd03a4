"""Keep the dashboard's unfinished jobs on disk, so that the next start can offer to continue them.

A record is written when its job begins, because the dashboard may be killed, and is deleted when the job is done or
cancelled. It has one JSON object per line, and later lines override earlier ones, except that the `versions` of an
upload add up. A dashboard locks the records that it shows, so that no other one offers them. Methods do blocking I/O
and ignore its errors: a full disk must not prevent an upload.
"""

from __future__ import annotations

import fcntl
import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

import msgspec
from msgspec.structs import replace

from dfs_core.client.progress.job_progress import Job
from dfs_core.disk.whole_files import read_rest
from dfs_tui.transfers.state import DownloadRequest, UploadRequest
from dfs_tui.transfers.upload_history import NOT_OWN, UploadHistory
from dfs_tui.transfers.upload_plan import Conflict, PlannedFile, PlannedUpload

Work = UploadRequest | list[DownloadRequest] | None  # None if the user must start the job again

_BYTES_MAX = 1 << 30  # a job may have a million files


class RecordedJob(NamedTuple):
    """The content of a record. `done` is that of `RunningJob`."""

    job: Job
    work: Work
    advice: str
    done: dict[str, int]
    history: UploadHistory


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
        """Add `job`, `done`, `advice`, `request`, `downloads`, or `download` with its `index`.

        An upload also adds its `history`, and then the changes to it: `versions`, `existing`, `sent` and `settled`.
        """
        # The standard encoder keeps file names that are not UTF-8. The line before may be incomplete.
        line = f"\n{json.dumps(msgspec.to_builtins(fields))}".encode()
        with suppress(OSError, ValueError):  # ValueError: the record was closed meanwhile
            self._file.write(line)

    def read(self) -> RecordedJob | None:
        """Return None if the user has cancelled the job. Raises ValueError if the record is damaged."""
        fields: dict[str, Any] = {}
        history = UploadHistory()
        is_of_0_11 = False
        for line in read_rest(self._file, _BYTES_MAX).splitlines():
            with suppress(ValueError, TypeError, LookupError):
                added = dict(json.loads(line))
                fields |= added
                is_of_0_11 |= "job" in added and "node" not in added["job"]
                if "download" in fields:
                    fields["downloads"][fields["index"]] = fields.pop("download")
                history = _updated(history, added)
        job = msgspec.convert(fields.get("job"), Job)
        done = msgspec.convert(fields.get("done") or {}, dict[str, int])
        work: Work = msgspec.convert(fields.get("downloads"), list[DownloadRequest] | None)
        # Release 0.12.0 kept cancelled jobs. In 0.11.0, those that ended with the dashboard were "cancelled" too.
        if job.state == "cancelled" and not is_of_0_11:
            return None
        if "request" in fields:
            work = _request_of(fields["request"])
        elif fields.get("upload"):  # of release 0.11.0
            request = _request_of(fields["upload"])
            work = replace(request, plan=_with_choices(request.plan, fields["upload"]["plan"]))
            begun_ms = int(job.serial / 1000 - job.elapsed_s * 1000)
            history = UploadHistory(begun_ms, versions=dict.fromkeys(done, NOT_OWN))
        return RecordedJob(job, work, str(fields.get("advice", "")), done, history)

    def close(self) -> None:
        self._file.close()

    def delete(self) -> None:
        with suppress(OSError):
            self._path.unlink()
        self.close()


def _updated(history: UploadHistory, line: dict[str, Any]) -> UploadHistory:
    """Return `history` after the changes in one line of a record."""
    if "history" in line:
        return msgspec.convert(line["history"], UploadHistory)
    history.versions |= msgspec.convert(line.get("versions", {}), dict[str, int])
    if history.existing is not None:
        history.existing |= msgspec.convert(line.get("existing", {}), dict[str, int])
    for key in line.get("settled", ()):
        history.in_flight.pop(key, None)
    history.in_flight |= msgspec.convert(line.get("sent", {}), dict[str, bytes])
    return history


def _request_of(recorded: dict[str, Any]) -> UploadRequest:
    """Return the request of a record. Releases up to 0.12.0 described a single file in the plan's `files`."""
    request = msgspec.convert(recorded, UploadRequest)
    files = msgspec.convert(recorded["plan"].get("files", ()), tuple[PlannedFile, ...])
    if len(files) == 1 and files[0].path == request.origin:
        return replace(request, plan=replace(request.plan, keys=frozenset({files[0].key})))
    return request


def _with_choices(plan: PlannedUpload, recorded: dict[str, Any]) -> PlannedUpload:
    """Return a plan of release 0.11.0, which lists its files but not all the user's choices, with those choices."""
    files = msgspec.convert(recorded.get("files"), tuple[PlannedFile, ...])
    paths = [file.path for file in files] + [one.path for one in plan.skipped if one.unread]
    return replace(
        plan,
        roots=tuple(_absolute(root, paths) for root in plan.roots),
        typed=f"{plan.typed.strip()}/",
        renamed=files,  # they keep their keys
        keeps_existing=plan.conflict is Conflict.RENAME,
        limited_to=frozenset(paths),
    )


def _absolute(root: str, paths: list[str]) -> str:
    """Return `root`, which may be relative to an earlier working directory, as it occurs in the absolute `paths`."""
    part = f"/{Path(root)}/"
    inside = [path for path in paths if part in f"{path}/"]
    if Path(root).is_absolute() or not inside:
        return str(Path(root).absolute())
    working_directory = f"{os.path.commonpath(inside)}/".rpartition(part)[0]
    return f"{working_directory}/{Path(root)}"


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
                        content = record.read()
                    except ValueError:
                        content = None
                    if content is None:
                        record.delete()
                    else:
                        found.append((record, content))
        return found
