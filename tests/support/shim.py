"""`dfs-core` for shell scripts of tests: the script starts a small program, which has this process fork the real one.

A script with fifty commands then takes a third of the processor time (`tests.support.fork_server`). The small program
ends as the real one does, and hands its signals on.
"""

import contextlib
import json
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
_ASKS = f"""
import json, os, signal, socket, sys
server = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
server.connect(sys.argv[1])
for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
    signal.signal(number, lambda number, frame: server.send(bytes([number])))
request = dict(arguments=sys.argv[2:], folder=os.getcwd(), environment=dict(os.environ))
socket.send_fds(server, [json.dumps(request).encode()], [0, 1, 2])
code = int(server.recv({_REQUEST_BYTES_MAX}) or b"1")
if code < 0:
    signal.signal(-code, signal.SIG_DFL)
    os.kill(os.getpid(), -code)
os._exit(code)
"""


@contextlib.contextmanager
def shim(command: Path) -> Iterator[None]:
    """Inside, `command` is an executable file that does what `dfs-core` of this source does."""
    with (
        tempfile.TemporaryDirectory(prefix="dfs-") as name,
        socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as door,
    ):
        door.bind(f"{name}/door")
        door.listen(100)
        Path(name, "asks.py").write_text(_ASKS)
        command.write_text(f'#!/bin/sh\nexec "{sys.executable}" -IS {name}/asks.py {name}/door "$@"\n')
        command.chmod(0o755)
        threading.Thread(target=_accept, args=(door,), daemon=True).start()
        try:
            yield
        finally:
            door.shutdown(socket.SHUT_RDWR)


def _accept(door: socket.socket) -> None:
    with contextlib.suppress(OSError):  # it was closed
        while True:
            threading.Thread(target=_run, args=(door.accept()[0],), daemon=True).start()


def _run(asking: socket.socket) -> None:
    """Start the program, hand on signals, and answer with its exit code. It ends with the one that asked for it."""
    request, streams, _, _ = socket.recv_fds(asking, _REQUEST_BYTES_MAX, 3)
    asked = json.loads(request)
    with forked():
        process = subprocess.Popen(
            [sys.executable, "-m", "dfs_core", *asked["arguments"]],
            **dict(zip(("stdin", "stdout", "stderr"), streams, strict=True)),
            cwd=asked["folder"],
            env=asked["environment"],
        )
    for stream in streams:
        os.close(stream)

    def hand_on() -> None:
        with asking:
            while number := asking.recv(1):
                process.send_signal(number[0])
        process.kill()

    threading.Thread(target=hand_on, daemon=True).start()
    code = process.wait()
    with contextlib.suppress(OSError):  # it has gone, and so has its socket
        asking.send(b"%d" % code)
        asking.shutdown(socket.SHUT_RDWR)
