"""A fast `dfs-core` executable for shell scripts in tests: a small stub asks this process to fork the real program.

A script with fifty commands then takes a third of the CPU time (see `tests.support.fork_server`). The stub forwards
signals to the real program and exits with the same status.
"""

import contextlib
import marshal
import os
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

from tests.support.fork_server import forked

_REQUEST_BYTES_MAX = 1 << 17
# It imports only modules that are written in C: `json`, `signal` and `socket` would take as long as most commands.
_STUB = f"""
import _signal, _socket, marshal, posix, sys
server = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
server.connect(sys.argv[1])
for number in (_signal.SIGINT, _signal.SIGTERM, _signal.SIGHUP):
    _signal.signal(number, lambda number, frame: server.send(bytes([number])))
request = marshal.dumps((sys.argv[2:], posix.getcwd(), posix.environ))
streams = b"".join(number.to_bytes(4, sys.byteorder) for number in range(3))
server.sendmsg([request], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, streams)])
code = int(server.recv({_REQUEST_BYTES_MAX}) or b"1")
if code < 0:
    _signal.signal(-code, _signal.SIG_DFL)
    posix.kill(posix.getpid(), -code)
posix._exit(code)
"""


@contextlib.contextmanager
def shim(command: Path) -> Iterator[None]:
    """Write an executable to `command` that behaves like this source tree's `dfs-core` within the block."""
    with (
        tempfile.TemporaryDirectory(prefix="dfs-") as name,
        socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener,
    ):
        listener.bind(f"{name}/sock")
        listener.listen(100)
        Path(name, "stub.py").write_text(_STUB)
        command.write_text(f'#!/bin/sh\nexec "{sys.executable}" -IS {name}/stub.py {name}/sock "$@"\n')
        command.chmod(0o755)
        threading.Thread(target=_accept, args=(listener,), daemon=True).start()
        try:
            yield
        finally:
            listener.shutdown(socket.SHUT_RDWR)


def _accept(listener: socket.socket) -> None:
    with contextlib.suppress(OSError):  # the listener was closed
        while True:
            threading.Thread(target=_run, args=(listener.accept()[0],), daemon=True).start()


def _run(stub: socket.socket) -> None:
    """Run the program for one stub: forward its signals and send it the exit code.

    The program is killed if the stub exits first.
    """
    request, streams, _, _ = socket.recv_fds(stub, _REQUEST_BYTES_MAX, 3)
    arguments, folder, environment = marshal.loads(request)
    with forked():
        process = subprocess.Popen(
            [sys.executable, "-m", "dfs_core", *arguments],
            **dict(zip(("stdin", "stdout", "stderr"), streams, strict=True)),
            cwd=folder,
            env={os.fsdecode(name): os.fsdecode(value) for name, value in environment.items()},
        )
    for stream in streams:
        os.close(stream)

    def forward_signals() -> None:
        with stub:
            while number := stub.recv(1):
                process.send_signal(number[0])
        process.kill()

    threading.Thread(target=forward_signals, daemon=True).start()
    code = process.wait()
    with contextlib.suppress(OSError):  # the stub has already exited
        stub.send(b"%d" % code)
        stub.shutdown(socket.SHUT_RDWR)
