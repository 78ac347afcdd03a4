"""Answer the kernel's requests on /dev/fuse. The protocol is defined in <linux/fuse.h>, and described in fuse(4).

The mount speaks this protocol itself because it needs an inode for each version of a file, and must be able to make the
kernel drop inodes. The path-based interface of libfuse allows neither (decision 0110).

The file system is mounted read-only, so the kernel refuses all changes with EROFS before they get here.
"""

from __future__ import annotations

import asyncio
import errno
import itertools
import logging
import os
import stat
import struct
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from dfs_core.client.local_files.symlink_following import MARK_NS
from dfs_core.mount.connection import ReconnectingClient, os_error
from dfs_core.mount.inodes import InodeTable
from dfs_core.mount.reader import BLOCK_BYTES, OpenFile, Reader
from dfs_core.mount.tree import NAME_BYTES_MAX, Directory, DirectoryEntry, File, Node

_log = logging.getLogger(__name__)

_LOOKUP, _FORGET, _GETATTR, _READLINK, _OPEN, _READ, _STATFS, _RELEASE = 1, 2, 3, 5, 14, 15, 17, 18
_INIT, _OPENDIR, _READDIR, _RELEASEDIR, _ACCESS, _INTERRUPT, _BATCH_FORGET = 26, 27, 28, 29, 34, 36, 42
_READDIRPLUS = 44
_NOTIFY_INVAL_ENTRY = 3
_PROTOCOL = 7, 28
_ASYNC_READ, _PARALLEL_DIROPS, _MAX_PAGES, _CACHE_SYMLINKS = 1 << 0, 1 << 18, 1 << 22, 1 << 23
_DO_READDIRPLUS = 1 << 13  # always: the kernel's adaptive mode hardly ever asks for attributes in a large directory
_FOPEN_KEEP_CACHE = 1 << 1

_IN_HEADER = struct.Struct("=IIQQ16x")  # length, opcode, request id, inode
_OUT_HEADER = struct.Struct("=IiQ")  # length, negated error number, request id
_INIT_IN = struct.Struct("=IIII")  # major, minor, read-ahead, flags
_INIT_OUT = struct.Struct("=IIIIHHIIH34x")  # the same, two queue limits, write size, time resolution, pages
_ATTRIBUTES = struct.Struct("=QQQqqqIIIIIIIII4x")
_ENTRY_OUT = struct.Struct("=QQQQII")  # inode, generation, validity of name and attributes in s, then in ns
_NO_ENTRY = bytes(_ENTRY_OUT.size + _ATTRIBUTES.size)  # the kernel looks such a name up when it needs it
_ATTRIBUTES_OUT = struct.Struct("=QI4x")
_OPEN_OUT = struct.Struct("=QI4x")  # handle, flags
_READ_IN = struct.Struct("=QQI")  # handle, offset, size
_DIRENT = struct.Struct("=QQII")  # inode, offset of the next entry, name length, type
_STATFS_OUT = struct.Struct("=QQQQQIII28x")
_INVAL_ENTRY_OUT = struct.Struct("=QI4x")
_U32, _U64, _FORGET_ONE = struct.Struct("=I"), struct.Struct("=Q"), struct.Struct("=QQ")

_VALID_NS = 250_000_000  # how long the kernel uses a name without asking; this delays the changes of other machines
_REQUEST_BYTES_MAX = 64 << 10
_REQUESTS_AT_ONCE = 64  # then the event loop gets a turn
_STATFS_BLOCK = 4096

_Reply = Sequence[bytes | memoryview]


class _OpenDirectory:
    """A directory that a program is reading. Offsets count its entries, and only the current batch is in memory."""

    def __init__(self, directory: Directory) -> None:
        self.directory = directory
        self._rewind()

    def _rewind(self) -> None:
        own, parent = self.directory, self.directory.parent or self.directory
        self._batches, self._first, self._failed = own.entries(), 0, False
        self._batch = [DirectoryEntry(".", own.inode, stat.S_IFDIR), DirectoryEntry("..", parent.inode, stat.S_IFDIR)]

    async def entries_from(self, offset: int, count: int) -> list[DirectoryEntry]:
        """Return up to `count` entries, or none at the end of the directory."""
        if offset < self._first or self._failed:
            self._rewind()
        while offset >= self._first + len(self._batch):
            self._failed = True  # a generator that has raised would look like the end of the directory
            batch = await anext(self._batches, None)
            self._failed = False
            if batch is None:
                return []
            self._first, self._batch = self._first + len(self._batch), batch
        return self._batch[offset - self._first : offset - self._first + count]


class FuseServer:
    """Serves one mount from the descriptor `device`."""

    def __init__(self, device: int, inodes: InodeTable, reader: Reader, connection: ReconnectingClient) -> None:
        self._device, self._inodes, self._reader, self._connection = device, inodes, reader, connection
        self._files: dict[int, OpenFile] = {}
        self._directories: dict[int, _OpenDirectory] = {}
        self._handles = itertools.count(1)
        self._tasks: set[asyncio.Future[None]] = set()
        self._unmounted = asyncio.Event()
        self._owner = os.getuid(), os.getgid()
        self._examined = 0  # the directory of the last lookup
        self._handlers: dict[int, Callable[[int, bytes], Awaitable[_Reply]]] = {
            _INIT: self._init,
            _LOOKUP: self._lookup,
            _GETATTR: self._getattr,
            _ACCESS: self._access,
            _READLINK: self._readlink,
            _OPEN: self._open,
            _READ: self._read,
            _RELEASE: self._release,
            _OPENDIR: self._opendir,
            _READDIR: self._readdir,
            _READDIRPLUS: self._readdirplus,
            _RELEASEDIR: self._releasedir,
            _STATFS: self._statfs,
        }

    async def serve(self) -> None:
        """Answer requests until the file system is unmounted."""
        loop = asyncio.get_running_loop()
        os.set_blocking(self._device, False)
        loop.add_reader(self._device, self._receive)
        try:
            await self._unmounted.wait()
        finally:
            loop.remove_reader(self._device)
            for task in self._tasks:
                task.cancel()

    # -- messages

    def _receive(self) -> None:
        for _ in range(_REQUESTS_AT_ONCE):
            try:
                message = os.read(self._device, _REQUEST_BYTES_MAX)
            except (BlockingIOError, FileNotFoundError):  # ENOENT: the request was withdrawn
                return
            except OSError:
                self._unmounted.set()
                return
            _, opcode, request, inode = _IN_HEADER.unpack_from(message)
            body = message[_IN_HEADER.size :]
            if opcode == _FORGET:
                self._inodes.forget(inode, *_U64.unpack_from(body))
            elif opcode == _BATCH_FORGET:
                for forgotten, references in _FORGET_ONE.iter_unpack(body[8:]):
                    self._inodes.forget(forgotten, references)
            elif opcode in self._handlers:
                self._start(self._answer(request, opcode, inode, body))
            elif opcode != _INTERRUPT:  # many programs mishandle EINTR from a file, and every request has a deadline
                self._send(request, -errno.ENOSYS, ())

    def _start(self, work: Awaitable[None]) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _answer(self, request: int, opcode: int, inode: int, body: bytes) -> None:
        try:
            self._send(request, 0, await self._handlers[opcode](inode, body))
        except OSError as error:
            self._send(request, -(error.errno or errno.EIO), ())
        except Exception:  # noqa: BLE001 - the calling program would wait forever without a reply
            _log.exception("request %d of the kernel failed", opcode)
            self._send(request, -errno.EIO, ())

    def _send(self, request: int, code: int, parts: _Reply) -> None:
        header = _OUT_HEADER.pack(_OUT_HEADER.size + sum(map(len, parts)), code, request)
        with suppress(OSError):  # the request was withdrawn, or the file system was unmounted
            os.writev(self._device, [header, *parts])

    def _drop_names(self, nodes: list[Node]) -> None:
        """Make the kernel forget these nodes. This runs in a thread, since the kernel waits for pending lookups."""
        for node in self._inodes.without_working_directories(nodes):
            if node.parent is not None and not node.uses:
                name = os.fsencode(node.name)
                self._send(0, _NOTIFY_INVAL_ENTRY, [_INVAL_ENTRY_OUT.pack(node.parent.inode, len(name)), name + b"\0"])

    async def _init(self, inode: int, body: bytes) -> _Reply:
        _, _, read_ahead, offered = _INIT_IN.unpack_from(body)
        flags = offered & (_ASYNC_READ | _PARALLEL_DIROPS | _MAX_PAGES | _CACHE_SYMLINKS | _DO_READDIRPLUS)
        return [_INIT_OUT.pack(*_PROTOCOL, read_ahead, flags, 64, 48, 4096, 1, 256)]

    # -- names and attributes

    def _attributes(self, node: Node) -> bytes:
        if isinstance(node, File):
            size, modified_ns, changed_ns = node.version.size, node.version.mtime_ns, node.version.stored_ms * 10**6
        else:
            assert isinstance(node, Directory)
            size, modified_ns = 0, node.modified_ns
            changed_ns = modified_ns
        accessed_ns = MARK_NS if stat.S_ISLNK(node.mode) else modified_ns  # uploads must not follow a stored symlink
        seconds = accessed_ns // 10**9, modified_ns // 10**9, changed_ns // 10**9
        nanoseconds = accessed_ns % 10**9, modified_ns % 10**9, changed_ns % 10**9
        blocks, links, device = -(-size // 512), 1, 0  # for a directory, one link means "subdirectories not counted"
        return _ATTRIBUTES.pack(
            node.inode, size, blocks, *seconds, *nanoseconds, node.mode, links, *self._owner, device, BLOCK_BYTES
        )

    def _directory(self, inode: int) -> Directory:
        if not isinstance(node := self._inodes[inode], Directory):
            raise os_error(errno.ENOTDIR)
        return node

    def _file(self, inode: int) -> File:
        if not isinstance(node := self._inodes[inode], File):
            raise os_error(errno.EISDIR)
        return node

    async def _lookup(self, inode: int, body: bytes) -> _Reply:
        name = body.partition(b"\0")[0]
        if len(name) > NAME_BYTES_MAX:
            raise os_error(errno.ENAMETOOLONG)
        self._examined = inode
        node = self._inodes.add_reference(await self._directory(inode).lookup(os.fsdecode(name)))
        if isinstance(node, Directory):
            await node.refresh()
        self._drop_surplus()
        return [self._entry(node)]

    def _entry(self, node: Node) -> bytes:
        return _ENTRY_OUT.pack(node.inode, 0, 0, 0, _VALID_NS, _VALID_NS) + self._attributes(node)

    def _drop_surplus(self) -> None:
        if surplus := self._inodes.surplus():
            self._start(asyncio.to_thread(self._drop_names, surplus))

    async def _getattr(self, inode: int, body: bytes) -> _Reply:
        node = self._inodes[inode]
        if isinstance(node, Directory):
            await node.refresh()
        return [_ATTRIBUTES_OUT.pack(0, _VALID_NS), self._attributes(node)]

    async def _access(self, inode: int, body: bytes) -> _Reply:
        """Check only the permission to execute. The user may read every stored file, whatever its mode."""
        node = self._inodes[inode]
        if _U32.unpack_from(body)[0] & os.X_OK and isinstance(node, File) and not node.mode & 0o111:
            raise os_error(errno.EACCES)
        return ()

    async def _statfs(self, inode: int, body: bytes) -> _Reply:
        """Report the figures of the last status, because desktops call this all the time and must never wait."""
        status = self._connection.status
        sizes = (status.logical_bytes, max(0, status.room.free_bytes), status.keys) if status else (0, 0, 0)
        used, free, files = -(-sizes[0] // _STATFS_BLOCK), sizes[1] // _STATFS_BLOCK, sizes[2]
        return [
            _STATFS_OUT.pack(used + free, free, free, files + free, free, _STATFS_BLOCK, NAME_BYTES_MAX, _STATFS_BLOCK)
        ]

    # -- files

    async def _readlink(self, inode: int, body: bytes) -> _Reply:
        link = self._file(inode)
        self._reader.note_opened(link)
        return await self._reader.read(OpenFile(link), 0, link.version.size)

    async def _open(self, inode: int, body: bytes) -> _Reply:
        if _U32.unpack_from(body)[0] & os.O_ACCMODE != os.O_RDONLY:  # root may have remounted the file system
            raise os_error(errno.EROFS)
        file, handle = self._file(inode), next(self._handles)
        self._files[handle] = OpenFile(file)
        _count_handle(file, 1)
        self._reader.note_opened(file)
        return [_OPEN_OUT.pack(handle, _FOPEN_KEEP_CACHE)]  # the content of an inode never changes

    async def _read(self, inode: int, body: bytes) -> _Reply:
        handle, offset, size = _READ_IN.unpack_from(body)
        return await self._reader.read(self._files[handle], offset, size)

    async def _release(self, inode: int, body: bytes) -> _Reply:
        _count_handle(self._files.pop(*_U64.unpack_from(body)).file, -1)
        return ()

    # -- directories

    async def _opendir(self, inode: int, body: bytes) -> _Reply:
        directory, handle = self._directory(inode), next(self._handles)
        self._directories[handle] = _OpenDirectory(directory)
        _count_handle(directory, 1)
        return [_OPEN_OUT.pack(handle, 0)]

    async def _readdir(self, inode: int, body: bytes) -> _Reply:
        return [b"".join(record for _, record in await self._next_records(body, 0))]

    async def _readdirplus(self, inode: int, body: bytes) -> _Reply:
        """List the files with their attributes, which saves a lookup of each. A folder's may need a request."""
        directory = self._directory(inode)
        records = await self._next_records(body, len(_NO_ENTRY))
        first = next((entry.version for entry, _ in records if entry.version), None)
        is_current = first is not None and directory.is_current(first)  # a program may take long to read a directory
        # Making the kernel drop other files costs as much again, which is wasted on a program that wants only names.
        is_useful = self._inodes.has_room(len(records)) or self._examined == inode
        parts: list[bytes] = []
        for entry, record in records:
            if is_current and is_useful and entry.version:
                file = File(directory, entry.name, entry.version, entry.inode)
                parts += self._entry(self._inodes.add_reference(file)), record
            else:
                parts += _NO_ENTRY, record
        self._drop_surplus()
        return [b"".join(parts)]

    async def _next_records(self, body: bytes, extra_bytes: int) -> list[tuple[DirectoryEntry, bytes]]:
        """Return the entries of one batch that fit into the reply with `extra_bytes` each, and their records."""
        handle, offset, room = _READ_IN.unpack_from(body)
        entries = await self._directories[handle].entries_from(offset, room // (extra_bytes + _DIRENT.size + 8))
        records = []
        for following, entry in enumerate(entries, offset + 1):
            name = os.fsencode(entry.name)
            record = _DIRENT.pack(entry.inode, following, len(name), entry.kind >> 12) + name + bytes(-len(name) % 8)
            room -= extra_bytes + len(record)
            if room < 0:
                break
            records.append((entry, record))
        return records

    async def _releasedir(self, inode: int, body: bytes) -> _Reply:
        _count_handle(self._directories.pop(*_U64.unpack_from(body)).directory, -1)
        return ()


def _count_handle(node: Node, change: int) -> None:
    node.view.use()
    node.uses += change
    node.view.open_handles += change
