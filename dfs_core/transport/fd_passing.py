"""Pass a file descriptor from a client to a local node, so that the node reads or writes the file directly.

A client sends its requests over a *link*, a connection to the node's Unix socket. asyncio's transports discard file
descriptors, so each descriptor is passed on a separate connection to the same socket:

    client ── MARK and the descriptor ──► node     the first bytes of a link never equal MARK
    client ◄── the file's token ────────── node     a request with this token uses the file
    client ── end of the stream ────────► node     a file that no request has used is closed
    client ◄── end of the stream ───────── node     the node has closed the file

The client calls `pass_file`. The node calls `is_passing_file` and `PassedFiles.receive` for the connection, and then
`PassedFiles.take` for the request.

If the node cannot use the file, it closes the connection without sending a token, and the data is sent over the link
instead. Since the client opened the file, the node needs no permission to access it.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import socket
import stat
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.clock import awake_timeout
from dfs_core.disk.direct_io import write_direct
from dfs_core.errors import FileUnusable, InvalidInput
from dfs_core.limits import HELLO_TIMEOUT_S, PASSED_FILES_MAX
from dfs_core.model.content.chunking import split_zero_blocks
from dfs_core.transport.sockets import readable

if TYPE_CHECKING:
    from dfs_core.transport.link import Link

MARK = b"dfs-file"  # a link begins with a HELLO frame, whose first byte is 0
TOKEN_BYTES = 16
OFFSET_BYTES = 8  # size of the file offset that follows the token
THE_FILE = "the file"  # placeholder in error messages, since only the client knows the path
_DESCRIPTORS_MAX = 253  # the kernel's limit per message; unexpected ones must be received to be closed
RELEASE_TIMEOUT_S = 2.0  # time for the node to finish a read or write


# -- client


def can_pass_file(link: Link) -> bool:
    """Return whether the link leads to a node on this machine that accepts file descriptors."""
    return link.role == "local" and hasattr(os, "preadv")


@contextlib.asynccontextmanager
async def pass_file(
    link: Link, descriptor: int, path: Path, on_not_released: Callable[[], None] = lambda: None
) -> AsyncIterator[bytes]:
    """Pass the open file `descriptor` to the node at the other end of `link`, for the duration of the block.

    Yields the token by which requests refer to the file, or b"" if the node cannot use it. `path` is used in error
    messages. On exit this waits until the node has closed the file; if the node does not do so in time,
    `on_not_released` is called in a thread.
    """
    if not can_pass_file(link):
        yield b""
        return
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.setblocking(False)
        token = b""
        with contextlib.suppress(OSError):  # includes TimeoutError
            async with awake_timeout(HELLO_TIMEOUT_S):
                await loop.sock_connect(connection, link.address)
                socket.send_fds(connection, [MARK], [descriptor])
                token = await loop.sock_recv(connection, TOKEN_BYTES)
        try:
            yield token
        except FileUnusable as error:
            if error.path != THE_FILE:
                raise
            raise FileUnusable(str(path), error.reason) from error
        finally:
            if token:
                await _wait_for_release(connection, on_not_released)


async def _wait_for_release(connection: socket.socket, on_not_released: Callable[[], None]) -> None:
    """End the client's stream, and wait until the node ends its own to show that it has closed the file."""
    try:
        connection.shutdown(socket.SHUT_WR)
        async with awake_timeout(RELEASE_TIMEOUT_S):
            await asyncio.get_running_loop().sock_recv(connection, 1)
    except TimeoutError:
        await asyncio.to_thread(on_not_released)
    except OSError:  # the node has exited
        pass


# -- node


async def is_passing_file(connection: socket.socket) -> bool:
    """Return whether a new connection to the control socket passes a file descriptor instead of opening a link.

    Waits for the first bytes, without consuming them.
    """
    try:
        async with awake_timeout(HELLO_TIMEOUT_S):
            await readable(connection)
        return connection.recv(len(MARK), socket.MSG_PEEK) == MARK
    except OSError:  # timed out or disconnected: treat it as a link, which reports the error
        return False


class PassedFile:
    """A file that a client has opened and passed to this node.

    `read_into` and `write` do blocking I/O: call them in a thread, one at a time.
    """

    def __init__(self, descriptor: int) -> None:
        self.released = asyncio.Event()
        self._descriptor = descriptor
        self._lock = threading.Lock()  # after a cancellation, the thread may still use the file

    def check(self) -> None:
        """Raise FileUnusable unless this is a regular file that this process can read (and write, if opened for it)."""
        with self._in_use() as descriptor:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise OSError("is not a regular file")
            os.preadv(descriptor, [bytearray(1)], 0)
            if fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDWR:
                os.pwrite(descriptor, b"", 0)

    def read_into(self, buffer: memoryview, offset: int) -> int:
        """Fill `buffer` from `offset`. Returns the number of bytes, which is smaller only at the end of the file.

        Raises FileUnusable if reading fails.
        """
        total = 0
        with self._in_use() as descriptor:
            while total < len(buffer):
                count = os.preadv(descriptor, [buffer[total:]], offset + total)
                if not count:
                    break
                total += count
        return total

    def write(self, data: memoryview, offset: int, *, exclusive: bool = False) -> None:
        """Write `data` at `offset`, which must be the end of the file. Blocks of zeros become holes.

        `exclusive` means that the client does not read the file meanwhile, which allows direct I/O.
        Raises FileUnusable if writing fails, for example on a full disk.
        """
        with self._in_use() as descriptor:
            for part, is_zeros in split_zero_blocks(data, offset):
                became_hole = is_zeros and _extend(descriptor, offset + len(part))
                if not became_hole:
                    written = write_direct(descriptor, part, offset) if exclusive else 0
                    _write_all(descriptor, part[written:], offset + written)
                offset += len(part)

    def close(self) -> None:
        """Close the file as soon as no thread is using it, then set `released`. Idempotent."""
        if self._lock.acquire(blocking=False):  # no thread is using the file, so closing does not block the loop
            self._lock.release()
            self._close()
            self.released.set()
        else:
            closing = asyncio.get_running_loop().run_in_executor(None, self._close)
            closing.add_done_callback(lambda _: self.released.set())

    @contextlib.contextmanager
    def _in_use(self) -> Iterator[int]:
        """Yield the descriptor, keep it open during the block, and turn an OSError into FileUnusable."""
        try:
            with self._lock:
                yield self._descriptor  # -1 after `close`: every call then fails
        except OSError as error:
            raise FileUnusable(THE_FILE, error.strerror or str(error)) from error

    def _close(self) -> None:
        with self._lock:
            if self._descriptor >= 0:
                os.close(self._descriptor)
                self._descriptor = -1


class PassedFiles:
    """A registry, by token, of the files that clients have passed to this node and that no request has claimed yet."""

    def __init__(self) -> None:
        self._unclaimed: dict[bytes, PassedFile] = {}

    def take(self, token: bytes) -> PassedFile:
        """Remove and return the file with this token; the caller must close it.

        Raises InvalidInput if the token is unknown or was already used.
        """
        file = self._unclaimed.pop(token, None)
        if file is None:
            raise InvalidInput("malformed request: its token matches no open file that was passed to the node")
        return file

    async def receive(self, connection: socket.socket) -> None:
        """Receive a file descriptor on `connection` and reply with its token. Returns once the file has been closed."""
        descriptor = _receive_descriptor(connection)
        if descriptor < 0:
            return
        file = PassedFile(descriptor)
        import secrets  # imported late: clients never create tokens

        loop = asyncio.get_running_loop()
        token = secrets.token_bytes(TOKEN_BYTES)
        self._unclaimed[token] = file
        try:
            if len(self._unclaimed) <= PASSED_FILES_MAX:
                await asyncio.to_thread(file.check)
                await loop.sock_sendall(connection, token)
                await loop.sock_recv(connection, 1)  # returns when the client ends its stream
        except (OSError, FileUnusable):
            pass  # the client has disconnected, or will send the data over the link
        finally:
            if self._unclaimed.pop(token, None) is not None:  # otherwise a request has taken the file and closes it
                file.close()
        await file.released.wait()


def _receive_descriptor(connection: socket.socket) -> int:
    """Receive one file descriptor from the connection.

    Returns -1 if none arrived or the message was unexpected; any descriptors that came with it are closed.
    """
    try:
        mark, descriptors, _, _ = socket.recv_fds(connection, len(MARK), _DESCRIPTORS_MAX)
    except OSError:
        return -1
    if len(descriptors) == 1 and mark == MARK:
        os.set_inheritable(descriptors[0], False)
        return descriptors[0]
    for descriptor in descriptors:
        os.close(descriptor)
    return -1


def _write_all(descriptor: int, data: memoryview, offset: int) -> None:
    while data:
        count = os.pwrite(descriptor, data, offset)
        data = data[count:]
        offset += count


def _extend(descriptor: int, size: int) -> bool:
    """Extend the file to `size` with a hole, without writing. Returns False if that fails."""
    try:
        if os.fstat(descriptor).st_size < size:
            os.ftruncate(descriptor, size)
    except OSError:  # if the disk is full, the following write reports it
        return False
    return True
