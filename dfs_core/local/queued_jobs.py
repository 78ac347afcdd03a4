"""The files in which `--queue` saves commands. `cli/commands/queue_uploads.py` runs them."""

from __future__ import annotations

import json
import time
from contextlib import suppress
from pathlib import Path

import msgspec

from dfs_core.disk.file_replacement import Flush, replace_file
from dfs_core.disk.whole_files import read_whole
from dfs_core.paths import home
from dfs_core.util.format import format_wall, shell_line

PAUSE_S_MIN = 5.0
REFUSED_S_MAX = 3600.0  # maximum delay between attempts that the cluster refuses
SHOWN_MS = 86_400_000  # how long a completed job stays in the list


class Source(msgspec.Struct):
    """A file or directory that a queued command uploads.

    `disks` maps the mount points that held it when the command was queued to the UUIDs of their file systems.
    """

    path: str
    key: str
    disks: dict[str, str]


class Job(msgspec.Struct):
    """A queued command, as it is saved on disk.

    `state` is "waits", "stored" or "failed". `text` is the command's last message, or the reason why it is waiting.
    `refused` is the number of consecutive attempts that failed because too few nodes accepted a copy.
    """

    id: str
    words: list[str]
    folder: str
    queued_ms: int
    state: str = "waits"
    at_ms: int = 0
    text: str = ""
    environment: dict[str, str] = {}
    sources: list[Source] = []  # empty if an older release queued the job
    refused: int = 0

    @property
    def command(self) -> str:
        """The command line as it was typed."""
        return shell_line(self.words)

    @property
    def next_ms(self) -> int:
        """The earliest time at which a job that the cluster refused may be retried, or 0 for any other job.

        The delay doubles with each refusal, up to `REFUSED_S_MAX`.
        """
        pause_s = min(PAUSE_S_MIN * 2.0 ** min(self.refused, 30), REFUSED_S_MAX)
        return self.at_ms + int(pause_s * 1000) if self.refused else 0

    @property
    def problem(self) -> str:
        """The error of a failed or refused job, with a hint on how to remove it. Empty for all other jobs."""
        if self.state == "stored" or (self.state == "waits" and not self.refused):
            return ""
        again = f"; next attempt at {format_wall(self.next_ms)}" if self.refused else ""
        return f"{self.text}{again}; 'dfs-core queue remove {self.id}' removes it from the queue"


def queue_dir() -> Path:
    return home() / "client" / "queue"


def load_jobs() -> list[Job]:
    """Return all jobs, oldest first. Jobs that completed more than a day ago are deleted instead of returned."""
    found = []
    for path in sorted(queue_dir().glob("*.json")):
        job = load_job(path)
        if job is not None and job.state == "stored" and now_ms() - job.at_ms > SHOWN_MS:
            with suppress(OSError):  # the disk may be read-only
                path.unlink()
        elif job is not None:
            found.append(job)
    return found


def load_job(path: Path) -> Job | None:
    """Load a job from its file. Returns None if the file has been removed or is invalid.

    Uses `json` because file names that are not UTF-8 contain lone surrogates, which msgspec's JSON decoder rejects.
    """
    try:
        return msgspec.convert(json.loads(read_whole(path)), type=Job)
    except (FileNotFoundError, ValueError):
        return None


def save_job(job: Job) -> None:
    path = queue_dir() / f"{job.id}.json"
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    content = json.dumps(msgspec.to_builtins(job)).encode("ascii")
    replace_file(path, content, Flush.CONTENT_AND_NAME, mode=0o600)


def now_ms() -> int:
    return int(time.time() * 1000)


def stuck_jobs() -> list[Job]:
    """Return the jobs that need the user's attention: those that have failed or that the cluster has refused."""
    return [job for job in load_jobs() if job.problem]
