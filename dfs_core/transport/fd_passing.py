"""Passing an open file from a client to the node behind a control socket, which then reads or writes it directly.

asyncio's transports discard file descriptors, so each has a connection of its own:

    client ── MARK and the descriptor ──► node     no HELLO begins like this
    client ◄── the file's token ────────── node     a request with this token uses the file
    client ── end of the stream ────────► node     a file that no request has used is closed
    client ◄── end of the stream ───────── node     the node has closed the file

If the node cannot use the file, it closes the connection without a token, and the data is sent over the link. The
client opened the file, so the node needs no permission of its own.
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

from dfs_core.clock import awake
from dfs_core.errors import FileUnusable, InvalidInput
from dfs_core.limits import HELLO_TIMEOUT_S, LENT_FILES_MAX
from dfs_core.model.chunking import split_zero_blocks
from dfs_core.transport.sockets import readable

if TYPE_CHECKING:
    from dfs_core.transport.link import Link

MARK = b"dfs-file"  # the first byte of a HELLO is 0
_AREA_MARK = b"dfs-area"  # older clients lend memory, too, and send the bytes over the link if the node takes none
TOKEN_BYTES = 16
PLACE_BYTES = 8  # of a position in the file, which follows the token
THE_FILE = "the file"  # its name in errors, since only the client knows the path
_PROTOCOL = 2  # the first version in which nodes accept files
_DESCRIPTORS_MOST = 253  # the most in one message: unexpected ones must be closed
LET_GO_S = 2.0  # time for the node to finish a read or write


# -- client


def may_lend(link: Link) -> bool:
    """Whether the other side is a node on this machine that accepts files."""
    return link.role == "local" and link.hello.protocol_max >= _PROTOCOL and hasattr(os, "preadv")


@contextlib.asynccontextmanager
async def lent(
    link: Link, descriptor: int, path: Path, kept: Callable[[], None] = lambda: None
) -> AsyncIterator[bytes]:
    """Let the node at the other end of `link` use the open file at `path`. Yields its token; empty: the node cannot use
    it.

    Afterwards the node has closed the file. If it hangs, `kept` is called, in a thread.
    """
    if not may_lend(link):
        yield b""
        return
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.setblocking(False)
        token = b""
        with contextlib.suppress(OSError):  # includes TimeoutError
            async with awake(HELLO_TIMEOUT_S):
                await loop.sock_connect(connection, link.address)
                socket.send_fds(connection, [MARK], [descriptor])
                token = await loop.sock_recv(connection, TOKEN_BYTES)
        try:
            yield token
        except FileUnusable as error:
            if error.path != THE_FILE:
                raise
            raise FileUnusable(str(path), str(error).removeprefix(f"{THE_FILE}: ")) from error
        finally:
            if token:
                try:
                    connection.shutdown(socket.SHUT_WR)
                    async with awake(LET_GO_S):
                        await loop.sock_recv(connection, 1)
                except TimeoutError:
                    await asyncio.to_thread(kept)
                except OSError:  # the node has ended
                    pass


# -- node


async def is_lending(connection: socket.socket) -> bool:
    """Whether this connection passes a file instead of being a link.

    Waits for the first bytes, without consuming them.
    """
    try:
        async with awake(HELLO_TIMEOUT_S):
            await readable(connection)
        return connection.recv(len(MARK), socket.MSG_PEEK) in (MARK, _AREA_MARK)
    except OSError:  # no bytes in time, or the connection is lost: the link reports it
        return False


class PassedFile:
    """An open file of a client. `read_into` and `write` block: call them in a thread, one at a time."""

    def __init__(self, descriptor: int) -> None:
        self.released = asyncio.Event()
        self._descriptor = descriptor
        self._lock = threading.Lock()  # after a cancellation, the thread may still use the file

    def check(self) -> None:
        """FileUnusable: it is not a regular file, or this process cannot use it."""
        with self._in_use() as descriptor:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise OSError("is no regular file")
            os.preadv(descriptor, [bytearray(1)], 0)
            if fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDWR:
                os.pwrite(descriptor, b"", 0)

    def read_into(self, buffer: memoryview, at: int) -> int:
        """Fill `buffer` from offset `at`. Returns the number of bytes, which is smaller only at the end.

        FileUnusable.
        """
        count = 0
        with self._in_use() as descriptor:
            while count < len(buffer) and (more := os.preadv(descriptor, [buffer[count:]], at + count)):
                count += more
        return count

    def write(self, data: memoryview, at: int) -> None:
        """Write `data` at the end of the file, at offset `at`. Blocks of zeros become holes. FileUnusable: no space."""
        with self._in_use() as descriptor:
            for part, zeros in split_zero_blocks(data, at):
                at += len(part)
                if not (zeros and _reach(descriptor, at)):
                    _write(descriptor, part, at - len(part))

    def close(self) -> None:
        """Close the file once no thread uses it; then `released` is set. Idempotent."""
        if self._lock.acquire(blocking=False):
            self._lock.release()
            self._close()
            self.released.set()
        else:
            closing = asyncio.get_running_loop().run_in_executor(None, self._close)
            closing.add_done_callback(lambda _: self.released.set())

    @contextlib.contextmanager
    def _in_use(self) -> Iterator[int]:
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
    """Files from clients that no request has used yet."""

    def __init__(self) -> None:
        self._waiting: dict[bytes, PassedFile] = {}

    def take(self, token: bytes) -> PassedFile:
        """The file with this token, once. The caller closes it. InvalidInput: there is none."""
        file = self._waiting.pop(token, None)
        if file is None:
            raise InvalidInput("there is no open file with this token")
        return file

    async def receive(self, connection: socket.socket) -> None:
        """Receive the file of this connection. Returns after this node has closed it."""
        descriptor = _received(connection)
        if descriptor < 0:
            return
        file = PassedFile(descriptor)
        import secrets  # clients need no tokens

        loop = asyncio.get_running_loop()
        token = secrets.token_bytes(TOKEN_BYTES)
        self._waiting[token] = file
        try:
            if len(self._waiting) <= LENT_FILES_MAX:
                await asyncio.to_thread(file.check)
                await loop.sock_sendall(connection, token)
                await loop.sock_recv(connection, 1)
        except (OSError, FileUnusable):
            pass  # the client is gone, or sends the data over the link
        finally:
            if self._waiting.pop(token, None) is not None:
                file.close()
        await file.released.wait()


def _received(connection: socket.socket) -> int:
    """The received file. -1: there was none, or something else, which is closed."""
    mark, descriptors = b"", list[int]()
    with contextlib.suppress(OSError):
        mark, descriptors, _, _ = socket.recv_fds(connection, len(MARK), _DESCRIPTORS_MOST)
    if len(descriptors) == 1 and mark == MARK:
        os.set_inheritable(descriptors[0], False)
        return descriptors[0]
    for descriptor in descriptors:
        os.close(descriptor)
    return -1


def _write(descriptor: int, data: memoryview, at: int) -> None:
    while data:
        count = os.pwrite(descriptor, data, at)
        data, at = data[count:], at + count


def _reach(descriptor: int, size: int) -> bool:
    """Extend the file without writing. False: not possible here."""
    try:
        if os.fstat(descriptor).st_size < size:
            os.ftruncate(descriptor, size)
    except OSError:  # if the disk is full, the following write reports it
        return False
    return True
