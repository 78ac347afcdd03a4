"""Start node processes, and later identify, signal and suspend them safely.

A process that was started earlier may have exited, and its pid may have been reused. A process is therefore identified
by its pid and its *mark*, which is its start time (plus the boot id, on systems that count that time from boot). A
signal is sent only if the mark still matches the recorded one. Where the platform has pidfds, the signal is sent
through one, so it never reaches another process.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import select
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple, NoReturn, TypeVar

import msgspec

from dfs_core.disk.mounts import boot_id
from dfs_core.disk.whole_files import read_whole, read_whole_text
from dfs_core.errors import NodeFailed
from dfs_core.limits import NODE_LOG_BYTES_MAX, NODE_START_TIMEOUT_S
from dfs_core.local.stall_timeout import last_write_ns, stall_timeout
from dfs_core.paths import DATA_NAME
from dfs_core.problems.text_parsers import child_error
from dfs_core.util.child_python import python_command, python_environment
from dfs_core.util.shield import shield

Result = TypeVar("Result")


POLL_S = 0.02  # polling interval for files, and for processes that are not our children
_POLL_S_MAX = 0.5


PROC = Path("/proc")
_IN_UTC = " UTC"  # ends a mark from `ps`; up to 0.15.0, such marks were in local time and had no ending


def start_mark(pid: int) -> str | None:
    """Return a string that identifies process `pid` by its start time, so that a reuse of the pid can be detected.

    Returns None if the process does not exist or is a zombie.
    """
    if not _has_proc():
        started = _start_by_ps(pid, TZ="UTC")  # in local time, the mark would change with the machine's time zone
        return started and started + _IN_UTC
    try:
        stat_line = read_whole_text(PROC.joinpath(str(pid), "stat"))
    except (FileNotFoundError, ProcessLookupError):
        return None
    # The second field is the command's name in parentheses, which may contain spaces and parentheses.
    fields = stat_line[stat_line.rindex(")") + 2 :].split()
    state, threads, started = fields[0], int(fields[17]), fields[19]
    # A killed process shows as a zombie while some of its threads are still writing, with its files open and locked.
    return None if state in "ZX" and threads <= 1 else f"{boot_id()}:{started}"


def _has_proc() -> bool:
    return PROC.joinpath("self").exists()


def _start_by_ps(pid: int, **variables: str) -> str | None:
    """Return the start time of process `pid` from `ps`, or None if it has exited. For systems without /proc (macOS)."""
    arguments = ["ps", "-o", "stat=,lstart=", "-p", str(pid)]
    shown = subprocess.run(arguments, capture_output=True, text=True, check=False, env={"LC_ALL": "C", **variables})
    state, _, started = shown.stdout.strip().partition(" ")
    return None if not state or state.startswith("Z") else started.strip()


def is_running(pid: int, mark: str) -> bool:
    """Return whether process `pid` is still running. `mark`, from `start_mark`, detects a reuse of the pid."""
    if pid <= 0:
        return False
    is_in_local_time = not _has_proc() and not mark.endswith(_IN_UTC)
    return mark == (_start_by_ps(pid) if is_in_local_time else start_mark(pid))


def send_signal(pid: int, mark: str, number: signal.Signals) -> bool:
    """Send a signal to process `pid`, unless the pid was reused. `mark` is the process's recorded `start_mark`.

    Returns False if the process has exited, or if `pid` is 0.
    """
    if pid <= 0:
        return False
    try:
        descriptor = _open_pidfd(pid)
        try:
            # Check after opening the pidfd, so that the process that was checked is the one that gets the signal.
            if not is_running(pid, mark):
                return False
            if sys.platform != "linux" or descriptor is None:
                os.kill(pid, number)
            else:
                signal.pidfd_send_signal(descriptor, number)
        finally:
            if descriptor is not None:
                os.close(descriptor)
    except ProcessLookupError:
        return False
    return True


def _open_pidfd(pid: int) -> int | None:
    """Open a pidfd for the process. Returns None where pidfds are unavailable: macOS, Linux before 5.3, sandboxes."""
    opened = getattr(os, "pidfd_open", None)
    if opened is None:
        return None
    try:
        return int(opened(pid))
    except ProcessLookupError:
        raise
    except OSError:
        return None


async def wait_until(condition: Callable[[], Result | None]) -> Result:
    """Poll `condition` and return its first truthy result. The caller must set a timeout.

    The pauses grow with the wait, because polling dozens of starting nodes takes CPU time from them.
    """
    now = asyncio.get_running_loop().time
    began = now()
    while True:
        result = condition()
        if result:
            return result
        await asyncio.sleep(min(max(POLL_S, (now() - began) / 20), _POLL_S_MAX))


READY_NAME = "ready.json"

LOG_NAME = "node.log"

OWN_NAMES = frozenset((DATA_NAME, READY_NAME, LOG_NAME, f"{LOG_NAME}.1"))  # all that a node puts in its directory


# These variables configure one specific node, so child processes must not inherit them.
_PER_NODE_VARIABLES = ("DFS_DATA_DIR", "DFS_LISTEN", "DFS_ADVERTISE", "DFS_BOOTSTRAP", "DFS_NAME", "DFS_CONTROL")


class Ready(msgspec.Struct, frozen=True):
    """The JSON line that a node prints to stdout when it is ready."""

    event: str
    node_id: str
    listen: str
    control: str
    pid: int


class NodePlan(NamedTuple):
    """The parameters for starting a node process. `folder` holds its data directory, log and ready.json."""

    name: str
    folder: Path
    listen: str
    bootstrap: Sequence[str] = ()

    @property
    def data_dir(self) -> Path:
        return self.folder / DATA_NAME


def command(*arguments: str) -> list[str]:
    """Return the command line that runs `dfs-core` with these arguments under the current interpreter."""
    return python_command("dfs_core", *arguments)


def environment(name: str, extra: Mapping[str, str]) -> dict[str, str]:
    """Return the environment for a child node called `name`, set up to import the same dfs source as this process."""
    kept = {key: value for key, value in os.environ.items() if key not in _PER_NODE_VARIABLES}
    return {**python_environment(kept), "PYTHONUNBUFFERED": "1", "DFS_NAME": name, "DFS_MDNS": "off", **extra}


async def run(
    plan: NodePlan,
    arguments: Sequence[str],
    extra: Mapping[str, str],
    *,
    given: Callable[[], Awaitable[str]] | None = None,
) -> bytes:
    """Run `dfs-core init` or `dfs-core join` for a node and return its output.

    `given` is an async function that supplies the command's stdin. The command's stderr is appended to the node's log.
    Raises NodeFailed with the last line of stderr if the command fails, or if it times out. Cancelling the call kills
    the command first.
    """
    await asyncio.to_thread(plan.folder.mkdir, parents=True, exist_ok=True, mode=0o700)
    starting = asyncio.ensure_future(
        asyncio.create_subprocess_exec(
            *command(*arguments),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            cwd=plan.folder,
            env=environment(plan.name, extra),
        )
    )
    try:
        child = await shield(starting)  # if this were cancelled, uvloop would not reap the child
        text = await given() if given else ""
        async with stall_timeout(NODE_START_TIMEOUT_S, lambda: last_write_ns(plan.data_dir)):
            output, stderr = await child.communicate(text.encode())
    except TimeoutError:
        raise NodeFailed(
            plan.name, (f"'dfs-core {arguments[0]}' did not finish, and wrote nothing for {NODE_START_TIMEOUT_S:.0f} s")
        ) from None
    finally:
        child = await starting
        if child.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                child.kill()
            await child.wait()
    with plan.folder.joinpath(LOG_NAME).open("ab") as log:
        log.write(stderr)
    if child.returncode:
        lines = stderr.decode(errors="replace").strip().splitlines() or [f"exited with code {child.returncode}"]
        raise NodeFailed(plan.name, child_error(lines[-1]))
    return output


def spawn(plan: NodePlan, extra: Mapping[str, str]) -> subprocess.Popen[bytes]:
    """Start a node process without waiting for it. Does blocking I/O.

    Its stdout goes to the file READY_NAME, from which any process can read its ready line later, and its stderr goes to
    LOG_NAME. It runs in its own session, so that neither Ctrl-C nor the exit of this process stops it.
    """
    arguments = ["node", "--data-dir", str(plan.data_dir), "--listen", plan.listen]
    for address in plan.bootstrap:
        arguments += ["--bootstrap", address]
    with plan.folder.joinpath(READY_NAME).open("wb") as stdout, open_log(plan.folder) as stderr:
        return subprocess.Popen(
            command(*arguments),
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
            cwd=plan.folder,
            env=environment(plan.name, extra),
            start_new_session=True,
        )


def open_log(folder: Path) -> BinaryIO:
    """Open the log in `folder` for a node that is about to start. A large log is rotated first."""
    log = folder / LOG_NAME
    if log.exists() and log.stat().st_size > NODE_LOG_BYTES_MAX:
        log.replace(log.with_suffix(".log.1"))
    return log.open("ab")


def read_ready(folder: Path) -> Ready | None:
    """Return the ready line that the node in `folder` has printed, or None if it is missing or incomplete."""
    try:
        text = read_whole(folder.joinpath(READY_NAME))
    except FileNotFoundError:
        return None
    line, newline, _ = text.partition(b"\n")
    if not newline:
        return None
    try:
        return msgspec.json.decode(line, type=Ready)
    except msgspec.DecodeError:
        return None


def log_tail(folder: Path, lines: int) -> list[str]:
    """Return the last `lines` lines of a node's log, reading at most its last 256 KiB."""
    try:
        with folder.joinpath(LOG_NAME).open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - 256 * 1024))
            text = file.read(256 * 1024)
    except FileNotFoundError:
        return []
    return text.decode(errors="replace").splitlines()[-lines:] if lines > 0 else []


_EXIT_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)

_GUARD_GRACE_S = 10.0  # time for the guard process to start and exit on a busy machine


async def freeze(pid: int, mark: str, seconds: float) -> bool:
    """Suspend a process for `seconds` to simulate a hung machine, whose sockets stay open.

    Returns False if the process has already exited. The process is always resumed, even if this call is cancelled or
    the calling process dies. A separate guard process ensures this: it resumes the process after `seconds`, on request,
    or when its stdin closes. If the guard itself is killed, this function resumes the process.
    """
    try:
        return await _freeze_with_guard(pid, mark, seconds)
    finally:  # even if the guard was killed
        send_signal(pid, mark, signal.SIGCONT)


async def _freeze_with_guard(pid: int, mark: str, seconds: float) -> bool:
    arguments = (str(pid), mark, str(seconds))
    guard = await asyncio.create_subprocess_exec(
        *python_command(__name__, *arguments),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.DEVNULL,
        env=environment("guard", {}),
        cwd="/",
        start_new_session=True,
    )
    try:
        async with asyncio.timeout(seconds + _GUARD_GRACE_S):
            return await guard.wait() == 0
    except TimeoutError:
        return True
    finally:
        assert guard.stdin is not None
        guard.stdin.close()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_GUARD_GRACE_S):
                await guard.wait()


def main(arguments: Sequence[str]) -> int:
    """Run the guard process of `freeze`: suspend a process, then resume it. `arguments` are PID MARK SECONDS."""
    pid, mark, seconds = int(arguments[0]), arguments[1], float(arguments[2])
    signalled, wakes = os.pipe()  # without this, a signal just before `select` would not interrupt it
    os.set_blocking(wakes, False)
    signal.set_wakeup_fd(wakes)
    for number in _EXIT_SIGNALS:
        signal.signal(number, _end)
    try:
        if not send_signal(pid, mark, signal.SIGSTOP):
            return 1
        select.select([sys.stdin, signalled], [], [], seconds)
    finally:
        send_signal(pid, mark, signal.SIGCONT)
    return 0


def _end(number: int, _: object) -> NoReturn:
    raise SystemExit(0)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
