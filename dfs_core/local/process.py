"""Processes of nodes: starting them, recognising and signalling them later, and suspending them.

A process that was started earlier may have ended, and its id may have been reused. The mark of a process is its start
time, with the id of the boot where the kernel counts from the boot. Signals are sent only if the mark is still the
recorded one, and through a process descriptor where the platform has them, so they never reach another process.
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
from typing import NamedTuple, NoReturn, TypeVar

import msgspec

import dfs_core
from dfs_core.disk.mounts import boot_id
from dfs_core.errors import NodeFailed
from dfs_core.limits import NODE_LOG_BYTES_MAX, NODE_START_TIMEOUT_S
from dfs_core.paths import DATA_NAME

Answer = TypeVar("Answer")


POLL_S = 0.02  # for files, and processes that are not our children


PROC = Path("/proc")


def mark_of(pid: int) -> str | None:
    """The mark of process `pid`; None if it does not exist or has ended, even if its parent has not waited for it."""
    if not PROC.joinpath("self").exists():
        return _mark_by_ps(pid)
    try:
        facts = PROC.joinpath(str(pid), "stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return None
    # The second field is the command's name in parentheses, which may contain spaces and parentheses.
    fields = facts[facts.rindex(")") + 2 :].split()
    state, threads, started = fields[0], int(fields[17]), fields[19]
    # A killed process is shown as a zombie while threads of it still write, with its files open and locked.
    return None if state in "ZX" and threads <= 1 else f"{boot_id()}:{started}"


def _mark_by_ps(pid: int) -> str | None:
    """For platforms without /proc, such as macOS."""
    shown = subprocess.run(
        ["ps", "-o", "stat=,lstart=", "-p", str(pid)], capture_output=True, text=True, check=False, env={"LC_ALL": "C"}
    )
    state, _, started = shown.stdout.strip().partition(" ")
    return None if not state or state.startswith("Z") else started.strip()


def is_running(pid: int, mark: str) -> bool:
    """Whether the process with this id and mark still runs."""
    return pid > 0 and mark_of(pid) == mark


def send_signal(pid: int, mark: str, number: signal.Signals) -> bool:
    """Send a signal to this process only. False: it has ended, or `pid` is 0."""
    if pid <= 0:
        return False
    try:
        descriptor = _descriptor_of(pid)
        try:
            # after opening the descriptor, so that the checked process is the one that gets the signal
            if not is_running(pid, mark):
                return False
            if descriptor is None:
                os.kill(pid, number)
            else:
                signal.pidfd_send_signal(descriptor, number)
        finally:
            if descriptor is not None:
                os.close(descriptor)
    except ProcessLookupError:
        return False
    return True


def _descriptor_of(pid: int) -> int | None:
    """A process descriptor; None where there are none: macOS, Linux before 5.3, some sandboxes."""
    opened = getattr(os, "pidfd_open", None)
    if opened is None:
        return None
    try:
        return int(opened(pid))
    except ProcessLookupError:
        raise
    except OSError:
        return None


async def wait_until(condition: Callable[[], Answer | None]) -> Answer:
    """The first true result of `condition`, which is called every POLL_S. The caller sets the time limit."""
    while True:
        answer = condition()
        if answer:
            return answer
        await asyncio.sleep(POLL_S)


READY_NAME = "ready.json"

LOG_NAME = "node.log"

OWN_NAMES = frozenset((DATA_NAME, READY_NAME, LOG_NAME, f"{LOG_NAME}.1"))  # everything in a node's folder

_SOURCE = Path(dfs_core.__file__).parent.parent


# These variables name one node and must not apply to all.
_OF_ONE_NODE = ("DFS_DATA_DIR", "DFS_LISTEN", "DFS_ADVERTISE", "DFS_BOOTSTRAP", "DFS_NAME", "DFS_CONTROL")


class Ready(msgspec.Struct, frozen=True):
    """The line that a node prints when it is ready."""

    event: str
    node_id: str
    listen: str
    control: str
    pid: int


class NodePlan(NamedTuple):
    """How a node is started. `folder` contains its data, its log and its ready line."""

    name: str
    folder: Path
    listen: str
    bootstrap: Sequence[str] = ()

    @property
    def data_dir(self) -> Path:
        return self.folder / DATA_NAME


def command(*arguments: str) -> list[str]:
    """The `dfs-core` command line with this interpreter."""
    return [sys.executable, "-m", "dfs_core", *arguments]


def environment(name: str, extra: Mapping[str, str]) -> dict[str, str]:
    """The environment for a child process called `name` that uses the same source."""
    kept = {key: value for key, value in os.environ.items() if key not in _OF_ONE_NODE}
    path = os.pathsep.join(filter(None, (str(_SOURCE), kept.get("PYTHONPATH"))))
    return {**kept, "PYTHONPATH": path, "PYTHONUNBUFFERED": "1", "DFS_NAME": name, "DFS_MDNS": "off", **extra}


async def run(
    plan: NodePlan,
    arguments: Sequence[str],
    extra: Mapping[str, str],
    *,
    given: Callable[[], Awaitable[str]] | None = None,
) -> bytes:
    """Run `init` or `join` for a node and return its output. `given` is its standard input, and may wait for it.

    NodeFailed: with the last line of its standard error, which is also in the node's log. Cancelling this ends the
    command first.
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
        child = await asyncio.shield(starting)  # if this were cancelled, uvloop would not wait for the child's end
        text = await given() if given else ""
        async with asyncio.timeout(NODE_START_TIMEOUT_S):
            output, said = await child.communicate(text.encode())
    except TimeoutError:
        raise NodeFailed(
            plan.name, (f"'dfs-core {arguments[0]}' did not end within {NODE_START_TIMEOUT_S:.0f} s")
        ) from None
    finally:
        child = await starting
        if child.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                child.kill()
            await child.wait()
    with plan.folder.joinpath(LOG_NAME).open("ab") as log:
        log.write(said)
    if child.returncode:
        lines = said.decode(errors="replace").strip().splitlines() or [f"ended with exit code {child.returncode}"]
        raise NodeFailed(plan.name, lines[-1].removeprefix("dfs-core: "))
    return output


def spawn(plan: NodePlan, extra: Mapping[str, str]) -> subprocess.Popen[bytes]:
    """Start a node without waiting. It writes its ready line to READY_NAME and the rest to LOG_NAME. Blocks.

    Its session is its own, so that neither Ctrl-C nor the end of this process stops it. Any process can read its ready
    line later.
    """
    arguments = ["node", "--data-dir", str(plan.data_dir), "--listen", plan.listen]
    for address in plan.bootstrap:
        arguments += ["--bootstrap", address]
    log = plan.folder / LOG_NAME
    if log.exists() and log.stat().st_size > NODE_LOG_BYTES_MAX:
        log.replace(log.with_suffix(".log.1"))
    with plan.folder.joinpath(READY_NAME).open("wb") as stdout, log.open("ab") as stderr:
        return subprocess.Popen(
            command(*arguments),
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
            cwd=plan.folder,
            env=environment(plan.name, extra),
            start_new_session=True,
        )


def read_ready(folder: Path) -> Ready | None:
    """The ready line of the node in `folder`, or None if it is not complete yet."""
    try:
        text = folder.joinpath(READY_NAME).read_bytes()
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
    """The last `lines` lines of a node's log, within its last 256 KiB."""
    try:
        with folder.joinpath(LOG_NAME).open("rb") as file:
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - 256 * 1024))
            text = file.read()
    except FileNotFoundError:
        return []
    return text.decode(errors="replace").splitlines()[-lines:] if lines > 0 else []


_ENDINGS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)

_PATIENCE_S = 10.0  # for the guard to start and end on a busy machine


async def freeze(pid: int, mark: str, seconds: float) -> bool:
    """Suspend a process for `seconds`, like a machine that hangs: its sockets stay open. False: it has ended.

    The process is running again on return, also after cancellation. A guard process ensures this: it resumes the
    process after the given time, on request, and when its standard input closes because this process has ended. If the
    guard itself is killed, this process resumes the other one.
    """
    try:
        return await _guarded(pid, mark, seconds)
    finally:  # even if the guard was killed
        send_signal(pid, mark, signal.SIGCONT)


async def _guarded(pid: int, mark: str, seconds: float) -> bool:
    arguments = (str(pid), mark, str(seconds))
    guard = await asyncio.create_subprocess_exec(
        sys.executable,
        "-m",
        __name__,
        *arguments,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.DEVNULL,
        env=environment("guard", {}),
        cwd="/",  # prevents imports of files in the user's folder that are named like our modules
        start_new_session=True,
    )
    try:
        async with asyncio.timeout(seconds + _PATIENCE_S):
            return await guard.wait() == 0
    except TimeoutError:
        return True
    finally:
        assert guard.stdin is not None
        guard.stdin.close()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_PATIENCE_S):
                await guard.wait()


def main(arguments: Sequence[str]) -> int:
    """The guard process. Arguments: PID MARK SECONDS."""
    pid, mark, seconds = int(arguments[0]), arguments[1], float(arguments[2])
    signalled, wakes = os.pipe()  # a signal right before `select` would not end it
    os.set_blocking(wakes, False)
    signal.set_wakeup_fd(wakes)
    for number in _ENDINGS:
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
