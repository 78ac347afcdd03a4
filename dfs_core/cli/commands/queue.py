"""`--queue` and `dfs-core queue`: commands that could not store anything now are run again later.

A queued command is kept as it was typed, with its folder and its DFS_ variables. One process in the background runs all
that wait, again and again, and ends when none does any more. What is stored is what is on disk then. A command

- is stored when it has ended without an error, and the disks with its files were there, the same as when it was
  queued: a memory card that was taken out may look like an empty folder;
- waits as long as one of them is missing, after an error that may pass by itself (`WAITS`), and after an interruption;
  if the cluster was reached but cannot store it (`REFUSED`), it waits longer each time, since each attempt may send all
  files again;
- has failed after any other error, such as another cluster than the one that it was queued for.
"""

from __future__ import annotations

import fcntl
import json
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
from dfs_core.cli.run import INTERRUPTED, OK, QUEUED, QUEUED_FOR, WAITS, Where
from dfs_core.cli.terminal import out, printable, say
from dfs_core.disk.fsync import sync_path
from dfs_core.errors import DfsError, NotFound
from dfs_core.paths import home, meant_node, operator_dir
from dfs_core.util.format import format_wall, shell_line

PAUSE_S_MIN, PAUSE_S_MAX = 5.0, 60.0
REFUSED = 6  # exit code: too few nodes took a copy
REFUSED_S_MAX = 3600.0  # between two attempts of such a command
SHOWN_MS = 86_400_000  # for which stored files are listed
_FLAG = "--queue"


class Source(msgspec.Struct):
    """A file or folder that a command stores. `disks`: as `disks_of` returned when it was queued."""

    path: str
    key: str
    disks: dict[str, str]


class Job(msgspec.Struct):
    """A queued command. `state`: waits, stored or failed. `text`: what it said last, or what it waits for.

    `refused`: how many times in a row the cluster could not store it.
    """

    id: str
    words: list[str]
    folder: str
    queued_ms: int
    state: str = "waits"
    at_ms: int = 0
    text: str = ""
    environment: dict[str, str] = {}
    sources: list[Source] = []  # empty if an older release has queued it
    refused: int = 0

    @property
    def command(self) -> str:
        """As it was typed, safe to print."""
        return printable(shell_line(self.words))

    @property
    def next_ms(self) -> int:
        """When to run it again although the cluster could not store it. 0: it need not wait for that."""
        pause_s = min(PAUSE_S_MIN * 2.0 ** min(self.refused, 30), REFUSED_S_MAX)
        return self.at_ms + int(pause_s * 1000) if self.refused else 0

    @property
    def trouble(self) -> str:
        """Why waiting does not help, and how to forget the command; empty if it may."""
        if self.state == "stored" or (self.state == "waits" and not self.refused):
            return ""
        again = f"; tried again at {format_wall(self.next_ms)}" if self.refused else ""
        return f"{self.text}{again}; 'dfs-core queue remove {self.id}' forgets it"


def _place() -> Path:
    return home() / "client" / "queue"


def _jobs() -> list[Job]:
    """All jobs, the oldest first, without those that were stored long ago."""
    found = []
    for path in sorted(_place().glob("*.json")):
        job = _read(path)
        if job is not None and job.state == "stored" and _now_ms() - job.at_ms > SHOWN_MS:
            with suppress(OSError):  # the disk may be read-only
                path.unlink()
        elif job is not None:
            found.append(job)
    return found


def _read(path: Path) -> Job | None:
    """None: it was removed meanwhile. Names that are not UTF-8 have lone surrogates, which msgspec refuses in JSON."""
    try:
        return msgspec.convert(json.loads(path.read_bytes()), type=Job)
    except (FileNotFoundError, ValueError):
        return None


def _keep(job: Job) -> None:
    path = _place() / f"{job.id}.json"
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    temporary = path.with_suffix(".new")
    temporary.touch(mode=0o600)
    temporary.write_text(json.dumps(msgspec.to_builtins(job)))
    sync_path(temporary)
    temporary.replace(path)
    sync_path(path.parent)


def _now_ms() -> int:
    return int(time.time() * 1000)


def enqueue(words: Sequence[str], given: Mapping[str, Any]) -> int:
    """Run this command again later. `given`: its parsed arguments. Returns the exit code."""
    kept = list(words)
    kept.remove(_FLAG)
    environment = {name: value for name, value in os.environ.items() if name.startswith("DFS_")}
    if cluster := _cluster_of(given["where"]):
        environment[QUEUED_FOR] = cluster
    job = Job(f"{time.time_ns():x}", kept, str(Path.cwd()), _now_ms(), environment=environment, sources=_sources(given))
    same = next((each for each in _jobs() if each.state == "waits" and _what(each) == _what(job)), None)
    if same:
        # It may just have read the files as they were. Who repeats a refused command may have added a node.
        job = msgspec.structs.replace(same, queued_ms=job.queued_ms, refused=0)
    _keep(job)
    for each in _jobs():
        if each.state == "failed" and _what(each) == _what(job):  # its cause was corrected
            (_place() / f"{each.id}.json").unlink(missing_ok=True)
    say(f"{'queued already' if same else 'queued'}, not stored yet; 'dfs-core queue' shows when it is")
    for other in hopeless():
        say(f"'{other.command}' is not stored completely either: {printable(other.trouble)}")
    resume()
    return QUEUED


def _what(job: Job) -> tuple[object, ...]:
    return job.words, job.folder, job.environment, job.sources


def _cluster_of(where: Where) -> str:
    """The id of the cluster that a command is for; empty if there is none yet."""
    from dfs_core.store.data_dir import marker_of  # listing the queue needs none of these

    if where.control:
        return ""
    with suppress(DfsError):
        folder = (where.operator_dir or operator_dir()) if where.elsewhere else meant_node(where.data_dir).folder
        return str(marker_of(folder).cluster) if folder else ""
    return ""


def _sources(given: Mapping[str, Any]) -> list[Source]:
    """What a command stores. A file that it cannot store is left out: it will say so itself."""
    from dfs_core.client.tree import root_of
    from dfs_core.disk.mounts import disks_of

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
    places = [(Path.cwd() / path, key) for path, key in found]
    return [Source(str(path), key, disks_of(path)) for path, key in places if _is_there(path)]


def _is_there(path: Path | str) -> bool:
    """Some disks are only mounted when somebody looks into their folder."""
    with suppress(OSError):
        os.scandir(path).close()
    return os.path.lexists(path)


def resume() -> None:
    """Start the process that sends, if something waits and none runs."""
    if not any(job.state == "waits" for job in _jobs()):
        return
    with _sending() as free:
        if not free:
            return
    subprocess.Popen(
        [sys.executable, "-m", "dfs_core", "queue", "send"],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )


@contextmanager
def _sending() -> Iterator[bool]:
    """Yields whether no other process sends. None does until the end of the block."""
    _place().mkdir(mode=0o700, parents=True, exist_ok=True)
    with (_place() / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            yield False
        else:
            yield True


@click.group(invoke_without_command=True)
@json_option
@click.pass_context
def queue(context: click.Context, as_json: bool) -> int:
    """List what 'store --queue' and 'sync --queue' could not store yet, and what was stored since yesterday.

    Queued commands are run again by themselves until they are stored, also after this machine was restarted, if its
    node runs as a service of the same user. They store the files as they are then.

    A command waits for the cluster, and for the disks that its files were on. If too few nodes can take the files, it
    is tried less and less often, at least once an hour; repeat it to try at once. After an error that will not pass by
    itself, it has failed: correct the cause and repeat it. 'dfs-core queue remove' forgets it.
    """
    if context.invoked_subcommand is not None:
        return OK
    jobs = _jobs()
    if as_json:
        out_json(*(msgspec.structs.replace(job, environment={}) for job in jobs))
        return OK
    if not jobs:
        say("nothing is queued")
        return OK
    rows = [(job.id, format_wall(job.queued_ms), _state(job), job.command) for job in jobs]
    out_table(("ID", "QUEUED", "STATE", "COMMAND"), rows)
    for job in jobs:
        if job.text and job.state != "stored":
            say(f"{job.id}: {printable(job.trouble or job.text)}")
    resume()
    return OK


def hopeless() -> list[Job]:
    """The commands that are not stored by waiting."""
    return [job for job in _jobs() if job.trouble]


def _state(job: Job) -> str:
    return "not stored yet" if job.state == "waits" else f"{job.state} {format_wall(job.at_ms)}"


@queue.command()
def send() -> int:
    """Send what is queued now, and wait until everything is stored. Without this, it happens in the background."""
    with _sending() as free:
        if not free:
            say("another process sends already")
            return OK
        for job in _jobs():
            if job.refused and sys.stderr.isatty():  # who sends by hand may have added a node
                _keep(msgspec.structs.replace(job, refused=0))
        pause_s = 0.0
        while waiting := [job for job in _jobs() if job.state == "waits"]:
            time.sleep(pause_s)
            pause_s = min(max(PAUSE_S_MIN, 2 * pause_s), PAUSE_S_MAX)
            for job in waiting:
                if _run(job.id):
                    pause_s = 0.0
    resume()  # for what was queued just before the lock was free
    return OK


def _run(id_: str) -> bool:
    """Run a queued command, if it need not wait. Returns whether it waits no more."""
    path = _place() / f"{id_}.json"
    job = _read(path)
    if job is None:  # removed while others were sent
        return True
    if job.at_ms <= _now_ms() < job.next_ms:  # unless the clock was set back
        return False
    missing = _missing(job) or _older(job)
    code, said = (1, missing) if missing else _ended(job)
    if not missing:
        missing = _missing(job)  # it may have been taken out meanwhile, so that only a part was stored
    now = _read(path)
    if now is None:
        return True
    stopped = code < 0 or code == INTERRUPTED  # by the system or by hand
    if missing or stopped or code in WAITS or now.queued_ms != job.queued_ms:
        state = "waits"
    else:
        state = "failed" if code else "stored"
    if state != "waits":
        say(f"{state}: {shell_line(job.words)}")
    if not missing or missing != now.text:  # otherwise, a disk would be written to each minute
        refused = now.refused + 1 if code == REFUSED and not missing else 0
        _keep(msgspec.structs.replace(now, state=state, at_ms=_now_ms(), text=missing or said, refused=refused))
    return state != "waits"


def _missing(job: Job) -> str:
    """Which disk must be there before the command can be run; empty: none is missing.

    A deleted file is no reason to wait: the command stores the others, and says which one it has not found.
    """
    from dfs_core.disk.mounts import disks_of

    if not _is_there(job.folder):
        return f"{job.folder} is not there"
    for source in job.sources:
        for path in (source.path, *source.disks):
            _is_there(path)
        now = disks_of(Path(source.path))
        for mount, disk in source.disks.items():
            if mount not in now or (disk and now[mount] and disk != now[mount]):
                return f"{source.path}: the disk is not there that was at {mount} when this was queued"
    return ""


def _older(job: Job) -> str:
    """Why the command must wait for one that was queued before; empty: it need not.

    Otherwise the older file would replace the newer one. Folders do not wait for a disk that is missing: two memory
    cards have a folder `DCIM` with different photos.
    """
    for other in _jobs():
        if other.id == job.id:
            break
        same = [
            mine.path
            for mine in job.sources
            for its in other.sources
            if mine.key == its.key and mine.path != its.path and other.state == "waits"
        ]
        if same and not (_only_adds(job, other) and all(map(os.path.isdir, same)) and _missing(other)):
            return f"{other.id} comes first, since it stores another file under the same key"
    return ""


def _only_adds(*jobs: Job) -> bool:
    """Whether the commands certainly remove nothing: `sync` may remove what another folder has stored."""
    return not any("sync" in job.words for job in jobs)


def _ended(job: Job) -> tuple[int, str]:
    """Run a queued command. Returns its exit code and its last line."""
    others = {name: value for name, value in os.environ.items() if not name.startswith("DFS_")}
    try:
        ended = subprocess.run(
            [sys.executable, "-m", "dfs_core", *job.words],
            cwd=job.folder,
            env={**others, **job.environment, "DFS_HOME": str(home())},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            check=False,
        )
    except OSError as error:
        return 1, f"{job.folder}: {error.strerror}"
    said = ended.stderr.decode(errors="replace").strip().splitlines()
    return ended.returncode, said[-1].removeprefix("dfs-core: ") if said else ""


@queue.command()
@click.argument("job", metavar="ID")
def remove(job: str) -> int:
    """Forget a queued command."""
    found = [each for each in _jobs() if each.id == job]
    if not found:
        raise NotFound(f"nothing is queued as {job!r}; 'dfs-core queue' lists it")
    (_place() / f"{found[0].id}.json").unlink(missing_ok=True)
    out(f"{job} is not sent any more")
    return OK
