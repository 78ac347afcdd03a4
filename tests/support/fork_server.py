"""A fork server for `dfs-core`: forking from a process that has imported it takes a fifth of a normal start's CPU time.

A forked process is a real process with separate memory, files and signals. It differs from `python -m dfs_core` only in
when modules are imported and in the command line that the system shows. A normal start is tested in tests/unit/cli, the
installed program in tests/process/docs/test_readme.py, and nodes that a dashboard starts in
tests/process/tui/test_terminal_dashboard.py.

    with forked():
        subprocess.run([sys.executable, "-m", "dfs_core", "ls"], env=…)

Nodes that a forked `dfs-core local` starts are forked, too. If PYTHONPATH begins with another source tree, such as a
released version, that tree gets a separate fork server. All other programs start normally, and so does everything on
systems other than Linux.
"""

import atexit
import contextlib
import ctypes
import gc
import inspect
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextvars import ContextVar
from importlib import import_module
from pathlib import Path
from runpy import run_module
from typing import Any
from unittest import mock

import msgspec

import dfs_core
from dfs_core.local import process

ROOT = Path(__file__).parents[2]
# The programs that are forked when they are run with `python -m`.
MODULES = (
    "dfs_core",
    "tests.soak.thrash.skewed",
    "tests.released.client_workload",
    "tests.process.server.space.impatient_node",
)
PRELOADED: list[str] = []  # further modules for the servers to import, if most commands of a test run need them
_READ_AT_START = ("PYTHONHASHSEED", "PYTHONUTF8", "PYTHONIOENCODING", "LANG", "LC_ALL", "LC_CTYPE", "LD_PRELOAD")
_REQUEST_BYTES_MAX = 1 << 17
_SUBREAPER = 36  # PR_SET_CHILD_SUBREAPER

_enabled: ContextVar[bool] = ContextVar("forked", default=False)
_lock = threading.Lock()
_servers: dict[str, socket.socket] = {}  # by source directory
_execute = subprocess.Popen._execute_child
_parameters = inspect.signature(_execute)


@contextlib.contextmanager
def forked() -> Iterator[None]:
    """Within the block, make `subprocess` and asyncio start `dfs-core` through the fork server."""
    subprocess.Popen._execute_child = _execute_child
    before = _enabled.set(sys.platform == "linux")
    try:
        yield
    finally:
        _enabled.reset(before)


@contextlib.contextmanager
def forked_clusters() -> Iterator[None]:
    """Within the block, make every `LocalCluster` of this process start its nodes through the fork server."""
    spawn, run = process.spawn, process.run

    def forked_spawn(*arguments: Any) -> subprocess.Popen[bytes]:
        with forked():
            return spawn(*arguments)

    async def forked_run(*arguments: Any, **named: Any) -> bytes:
        with forked():
            return await run(*arguments, **named)

    with mock.patch.multiple(process, spawn=forked_spawn, run=forked_run):
        yield


def _execute_child(popen: subprocess.Popen[bytes], *arguments: Any) -> None:
    """Replace `Popen._execute_child`: use the fork server if possible, and the original method otherwise."""
    named = _parameters.bind(popen, *arguments).arguments
    command, environment = list(named["args"]), named["env"]
    if command[1:2] == ["-P"]:  # a fork does not import from its working directory in any case
        del command[1]
    if not _enabled.get() or not _is_ours(command) or not _starts_alike(environment):
        _execute(popen, *arguments)
        return
    pipes = [named[name] for name in ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")]
    streams = [own if given == -1 else given for own, given in enumerate((pipes[0], pipes[3], pipes[5]))]
    request = {
        "module": command[2],
        "arguments": [os.fspath(word) for word in command[3:]],
        "environment": environment,
        "folder": os.fspath(named["cwd"] or Path.cwd()),
        "session": named["start_new_session"],
    }
    popen.pid = _fork(_source(environment), json.dumps(request).encode(), streams)
    popen._child_created = True
    popen._close_pipe_fds(*pipes)


def _is_ours(command: list[str]) -> bool:
    return command[:2] == [sys.executable, "-m"] and command[2] in MODULES


def _source(environment: dict[str, str] | None) -> str:
    """Return the first entry of PYTHONPATH if it contains `dfs_core`, or else an empty string."""
    first = (environment or {}).get("PYTHONPATH", "").split(os.pathsep)[0]
    return first if Path(first, "dfs_core").is_dir() else ""


def _starts_alike(environment: dict[str, str] | None) -> bool:
    """Return whether a fork has the same modules and encodings as a normal start in this environment."""
    if environment is None or not _source(environment):
        return False
    return all(environment.get(name) == os.environ.get(name) for name in _READ_AT_START)


def _fork(source: str, request: bytes, streams: list[int]) -> int:
    """Fork a new process, adopt it as a child of this process, and return its PID."""
    with _lock:
        if source not in _servers:
            _servers[source] = _start_server(source)
        server = _servers[source]
        # The intermediate process exits immediately, and this one adopts the orphan as a subreaper.
        ctypes.CDLL(None).prctl(_SUBREAPER, 1, 0, 0, 0)
        try:
            socket.send_fds(server, [request], streams)
            return int(server.recv(20))
        finally:
            ctypes.CDLL(None).prctl(_SUBREAPER, 0, 0, 0, 0)


def _start_server(source: str) -> socket.socket:
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    kept = {name: value for name, value in os.environ.items() if not name.startswith("DFS_")}
    with theirs:
        server = subprocess.Popen(
            [sys.executable, "-m", __name__, str(theirs.fileno()), *PRELOADED],
            cwd=source,  # Python searches the working directory first
            env={**kept, "PYTHONPATH": os.pathsep.join((source, str(ROOT)))},
            pass_fds=[theirs.fileno()],
            stdin=subprocess.DEVNULL,
        )

    def end() -> None:
        ours.close()  # the server exits when its socket closes
        server.wait()

    atexit.register(end)
    return ours


# -- in the fork server


def _serve(control: socket.socket) -> tuple[dict[str, Any], list[int]] | None:
    """Fork a process for each request.

    Returns the request and its streams in each new process. Returns None in the server when the socket is closed.
    """
    while True:
        request, streams, _, _ = socket.recv_fds(control, _REQUEST_BYTES_MAX, 3)
        if not request:
            return None
        reading, writing = os.pipe()
        between = os.fork()
        if not between:
            pid = os.fork()
            if not pid:
                return json.loads(request), streams
            os.write(writing, str(pid).encode())
            os._exit(0)
        os.waitpid(between, 0)
        control.send(os.read(reading, 20))
        for descriptor in (reading, writing, *streams):
            os.close(descriptor)


def _prepare() -> None:
    """Import modules and build message classes once, so that the forked processes need not."""
    main = import_module("dfs_core.cli.main")
    commands = getattr(main, "VERBS", None) or main.COMMANDS  # this also runs in the trees of 0.17.0 and older
    modules = ["server.process", *(f"cli.{command.module}" for command in commands.values())]
    for module in ("uvloop", "psutil", "difflib", "encodings.idna", *(f"dfs_core.{name}" for name in modules)):
        import_module(module)
    if Path(dfs_core.__file__).parents[1] != ROOT:
        return  # version 0.1.0 builds its message classes when they are imported
    from dfs_core.encoding.codec import CODECS
    from dfs_core.encoding.messages import BY_TAG
    from dfs_core.errors import RemoteProtocolError

    for module in sys.argv[2:]:
        import_module(module)
    for tag, kind in BY_TAG.items():
        with contextlib.suppress(RemoteProtocolError):  # most messages have fields
            CODECS["compact"].decode(msgspec.msgpack.encode([tag]))
        with contextlib.suppress(msgspec.ValidationError):  # msgspec describes a class when it first converts to it
            msgspec.convert(object(), kind, from_attributes=True)


def _fork_next() -> socket.socket | None:
    """Fork a second server for the nodes that this process will start.

    Returns the control socket in the new server, and None in this process.
    """
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    if not os.fork():
        ours.close()
        with Path(os.devnull).open("r+b") as nowhere:  # so that readers of our output do not wait for the server
            for number in range(3):
                os.dup2(nowhere.fileno(), number)
        return theirs
    theirs.close()
    _servers[str(ROOT)] = ours
    return None


def main() -> None:
    """Preload the program and serve requests. In each forked process, run the requested module."""
    _prepare()
    gc.collect()
    gc.freeze()
    control: socket.socket | None = socket.socket(fileno=int(sys.argv[1]))
    while control is not None:
        job = _serve(control)
        control.close()
        if job is None:
            os._exit(0)  # skip Python's slow shutdown; nothing needs cleaning up
        request, streams = job
        for number, stream in enumerate(streams):
            os.dup2(stream, number)
        os.closerange(3, 256)
        starts_nodes = request["arguments"][:1] == ["local"] and Path(dfs_core.__file__).parents[1] == ROOT
        control = _fork_next() if starts_nodes else None
    if request["session"]:
        os.setsid()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.chdir(request["folder"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.argv[1:] = request["arguments"]
    with forked_clusters() if starts_nodes else contextlib.nullcontext():
        run_module(request["module"], run_name="__main__")


if __name__ == "__main__":
    main()
