"""`--queue` and `dfs-core queue`: save uploads that cannot run now, and retry them in the background.

A queued command (a job) is saved as it was typed, with its working directory and its DFS_ variables. One background
process retries all waiting jobs and exits when none is left. A job uploads the files as they are on disk when it runs.
Its state is one of:

- "stored": the command exited without an error, and the disks with its files were mounted and were the same as when it
  was queued. The check is needed because the mount point of a removed memory card can look like an empty directory.
- "waits": one of these disks is missing, the error may be temporary (`RETRYABLE_CODES`), or the command was
  interrupted. If the cluster was reached but could not store the files (`REFUSED`), the delay grows with each attempt,
  because each attempt may send all files again.
- "failed": any other error, for example that the machine no longer has the cluster that the job was queued for.
"""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import click
import msgspec

from dfs_core.cli.options import json_option
from dfs_core.cli.output import out_json, out_table
from dfs_core.cli.run import INTERRUPTED, OK, QUEUED, QUEUED_FOR, RETRYABLE_CODES, NodeSelector
from dfs_core.cli.terminal import out, printable, say
from dfs_core.client.connections.tied_cluster import cluster_in
from dfs_core.errors import DfsError, NotFound
from dfs_core.local.queued_jobs import (
    PAUSE_S_MIN,
    Job,
    Source,
    load_job,
    load_jobs,
    now_ms,
    queue_dir,
    save_job,
    stuck_jobs,
)
from dfs_core.paths import home, meant_node, operator_dir
from dfs_core.problems.text_parsers import child_error
from dfs_core.util.child_python import python_command, python_environment
from dfs_core.util.format import format_wall, shell_line

PAUSE_S_MAX = 60.0
REFUSED = 6  # exit code: the upload did not reach its write quorum
_FLAG = "--queue"


def enqueue(words: Sequence[str], given: Mapping[str, Any]) -> int:
    """Queue the command line `words` to be retried later, and return the exit code. `given` is its parsed arguments."""
    kept = list(words)
    kept.remove(_FLAG)
    environment = {name: value for name, value in os.environ.items() if name.startswith("DFS_")}
    if cluster := _cluster_of(given["where"]):
        environment[QUEUED_FOR] = cluster
    job = Job(f"{time.time_ns():x}", kept, str(Path.cwd()), now_ms(), environment=environment, sources=_sources(given))
    same = next((each for each in load_jobs() if each.state == "waits" and _identity(each) == _identity(job)), None)
    if same:
        # A running attempt may have read the files before they changed, so the new `queued_ms` forces another run. The
        # backoff is reset because the user may have added a node.
        job = msgspec.structs.replace(same, queued_ms=job.queued_ms, refused=0)
    save_job(job)
    for each in load_jobs():
        if each.state == "failed" and _identity(each) == _identity(job):  # the user has presumably fixed the cause
            (queue_dir() / f"{each.id}.json").unlink(missing_ok=True)
    say(f"{'queued already' if same else 'queued'}, not stored yet; 'dfs-core queue' shows the status")
    for other in stuck_jobs():
        say(printable(f"the queued command '{other.command}' has not stored all its files either: {other.problem}"))
    resume()
    return QUEUED


def _identity(job: Job) -> tuple[object, ...]:
    return job.words, job.folder, job.environment, job.sources


def _cluster_of(where: NodeSelector) -> str:
    """Return the id of the cluster that `where` selects, or "" if it cannot be read from a local directory."""
    if where.control:
        return ""
    with suppress(DfsError):
        folder = (where.operator_dir or operator_dir()) if where.is_remote else meant_node(where.data_dir).folder
        return cluster_in(folder) if folder else ""
    return ""


def _sources(given: Mapping[str, Any]) -> list[Source]:
    """Return the files and directories that a `store` or `sync` command uploads. `given` is its parsed arguments.

    Paths that cannot be stored are skipped here; the command reports them when it runs.
    """
    from dfs_core.client.tree import root_of
    from dfs_core.disk.mounts import mount_uuids

    if "folder" in given:
        found = [(given["folder"], given["key"].rstrip("/"))]
    else:
        found = []
        for path in given["paths"]:
            with suppress(DfsError):
                keeps = given["links"] == "keep"
                root = root_of(
                    path, key=given["key"], prefix=given["prefix"], recursive=given["recursive"], keep_links=keeps
                )
                found.append((path, root.key))
    absolute = [(Path.cwd() / path, key) for path, key in found]
    return [Source(str(path), key, mount_uuids(path)) for path, key in absolute if _exists(path)]


def _exists(path: Path | str) -> bool:
    """Return whether `path` exists. Opens it first, since some disks are only mounted on access (automount)."""
    with suppress(OSError):
        os.scandir(path).close()
    return os.path.lexists(path)


def resume() -> None:
    """Start the background process that sends the queue, if a job is waiting and no such process is running."""
    if not any(job.state == "waits" for job in load_jobs()):
        return
    with _sender_lock() as acquired:
        if not acquired:
            return
    subprocess.Popen(
        python_command("dfs_core", "queue", "send"),
        env=python_environment(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )


@contextmanager
def _sender_lock(*, wait: bool = False) -> Iterator[bool]:
    """Try to take the lock that lets one process send the queue, and yield whether it was acquired.

    The lock is held until the end of the block. With `wait`, it is always acquired.
    """
    queue_dir().mkdir(mode=0o700, parents=True, exist_ok=True)
    with (queue_dir() / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if wait:
                say("another process is running the queued commands, and retries them regularly; waiting for it")
                fcntl.flock(lock, fcntl.LOCK_EX)
            acquired = wait
        else:
            acquired = True
        yield acquired


@click.group(invoke_without_command=True)
@json_option
@click.pass_context
def queue(context: click.Context, as_json: bool) -> int:
    """List the commands queued by 'put --queue' and 'sync --queue', including those completed in the last day.

    Queued commands are retried automatically until they succeed. This continues after a reboot if the machine's node
    runs as a service of the same user. Each attempt uploads the files as they are at that time.

    A command waits until the cluster is reachable and the disks with its files are mounted. If too few nodes can accept
    the files, it is retried at growing intervals of up to an hour; repeat the command to retry immediately. After a
    permanent error, it is marked as failed: fix the cause and repeat it, or delete it with 'dfs-core queue remove'.
    """
    if context.invoked_subcommand is not None:
        return OK
    jobs = load_jobs()
    if as_json:
        out_json(*(msgspec.structs.replace(job, environment={}) for job in jobs))
        return OK
    if not jobs:
        say("nothing is queued")
        return OK
    rows = [(job.id, format_wall(job.queued_ms), _state(job), printable(job.command)) for job in jobs]
    out_table(("ID", "QUEUED", "STATE", "COMMAND"), rows)
    for job in jobs:
        if job.text and job.state != "stored":
            say(f"{job.id}: {printable(job.problem or job.text)}")
    resume()
    return OK


def _state(job: Job) -> str:
    return "not stored yet" if job.state == "waits" else f"{job.state} {format_wall(job.at_ms)}"


@queue.command()
def send() -> int:
    """Run the queued commands, and wait until all have finished. 'dfs-core queue' then shows whether they succeeded.

    Normally, a background process runs them automatically. If it is running, this command waits for it.
    """
    for job in load_jobs():
        if job.refused and sys.stderr.isatty():  # a user who runs this by hand may have added a node
            save_job(msgspec.structs.replace(job, refused=0))
    with _sender_lock(wait=True):
        pause_s = 0.0
        while waiting := [job for job in load_jobs() if job.state == "waits"]:
            time.sleep(pause_s)
            pause_s = min(max(PAUSE_S_MIN, 2 * pause_s), PAUSE_S_MAX)
            for job in waiting:
                if _run(job.id):
                    pause_s = 0.0
    resume()  # in case a job was queued just before the lock was released
    return OK


def _run(id_: str) -> bool:
    """Run the job `id_` unless it must wait, and save its new state. Return True if it has finished or was removed."""
    path = queue_dir() / f"{id_}.json"
    job = load_job(path)
    if job is None:  # removed while other jobs were running
        return True
    if job.at_ms <= now_ms() < job.next_ms:  # back off, unless the clock was set back
        return False
    missing = _missing_disk(job) or _blocking_job(job)
    code, message = (1, missing) if missing else _execute(job)
    if not missing:
        missing = _missing_disk(job)  # a disk that was removed during the run means that only some files were stored
    now = load_job(path)
    if now is None:
        return True
    stopped = code < 0 or code == INTERRUPTED  # by a signal or by Ctrl-C
    if missing or stopped or code in RETRYABLE_CODES or now.queued_ms != job.queued_ms:
        state = "waits"
    else:
        state = "failed" if code else "stored"
    if state != "waits":
        say(f"{state}: {shell_line(job.words)}")
    if not missing or missing != now.text:  # avoid writing to disk every minute while nothing changes
        refused = now.refused + 1 if code == REFUSED and not missing else 0
        save_job(msgspec.structs.replace(now, state=state, at_ms=now_ms(), text=missing or message, refused=refused))
    return state != "waits"


def _missing_disk(job: Job) -> str:
    """Return a message that names a missing disk or working directory of the job, or "" if none is missing.

    A deleted file is no reason to wait: the command stores the other files and reports the missing one.
    """
    from dfs_core.disk.mounts import mount_uuids

    if not _exists(job.folder):
        return f"the working directory {job.folder} is missing"
    for source in job.sources:
        for path in (source.path, *source.disks):
            _exists(path)
        now = mount_uuids(Path(source.path))
        for mount, disk in source.disks.items():
            if mount not in now or (disk and now[mount] and disk != now[mount]):
                return f"{source.path}: waiting for the disk that was mounted at {mount} when the command was queued"
    return ""


def _blocking_job(job: Job) -> str:
    """Return a message if the job must wait for an earlier job that writes the same key, otherwise "".

    If the earlier job ran last, its older file would replace the newer one. There is one exception: a directory upload
    does not wait for a job whose disk is missing. Two memory cards can both have a `DCIM` directory with different
    photos, and one card must not hold up the other.
    """
    for other in load_jobs():
        if other.id == job.id:
            break
        same = [
            mine.path
            for mine in job.sources
            for theirs in other.sources
            if mine.key == theirs.key and mine.path != theirs.path and other.state == "waits"
        ]
        if same and not (_only_adds(job, other) and all(map(os.path.isdir, same)) and _missing_disk(other)):
            return f"waiting for the earlier command {other.id}, which stores a different file under the same key"
    return ""


def _only_adds(*jobs: Job) -> bool:
    """Return whether none of the jobs can remove keys. A `sync` job may remove keys that another job has stored."""
    return not any("sync" in job.words for job in jobs)


def _execute(job: Job) -> tuple[int, str]:
    """Run the job's command in a subprocess. Return its exit code and the last line of its standard error."""
    others = {name: value for name, value in os.environ.items() if not name.startswith("DFS_")}
    try:
        process = subprocess.run(
            python_command("dfs_core", *job.words),
            cwd=job.folder,
            env=python_environment({**others, QUEUED_FOR: "", **job.environment, "DFS_HOME": str(home())}),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            check=False,
        )
    except OSError as error:
        return 1, f"{job.folder}: {error.strerror}"
    lines = process.stderr.decode(errors="replace").strip().splitlines()
    return process.returncode, child_error(lines[-1]) if lines else ""


@queue.command()
@click.argument("job", metavar="ID")
def remove(job: str) -> int:
    """Remove a command from the queue."""
    found = [each for each in load_jobs() if each.id == job]
    if not found:
        raise NotFound(f"no queued command has the id {job!r}; 'dfs-core queue' lists the ids")
    (queue_dir() / f"{found[0].id}.json").unlink(missing_ok=True)
    out(f"removed {job} from the queue")
    return OK
