"""The methods of `Client` that read the content of files.

Small files come from `transfers/batch.py`. Every other download goes through `_download` to `transfers/download.py`.
A download into a pipe always resumes after a lost connection.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

import msgspec

from dfs_core.client.api.key_calls import KeyCalls
from dfs_core.client.api.version_history import HistoryCalls
from dfs_core.client.connections.connection import label_link_errors, repeated_requests, uses_deltas, while_busy
from dfs_core.client.connections.read_scope import confirmed_if, current_demand
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.download_destination import IfExists, Place
from dfs_core.client.transfers import batch, download
from dfs_core.encoding.batch_lookup_messages import FilesFound
from dfs_core.encoding.control_messages import KeyEntry, RetrieveFile, SmallContent
from dfs_core.errors import DfsError
from dfs_core.limits import BATCH_BYTES_MAX
from dfs_core.model.ids import as_list, check_key
from dfs_core.transport.link import Link

if TYPE_CHECKING:
    from datetime import datetime

    from dfs_core.client.local_files.partial_files import Afterwards
    from dfs_core.client.transfers.download import Retrieval, Retrieved
    from dfs_core.client.transfers.upload import Progress

Result = TypeVar("Result")


class DownloadCalls(KeyCalls, HistoryCalls):
    """The mixin that provides the download methods of `Client`. It needs its two bases to select a version."""

    # -- downloads

    async def retrieve(
        self, name: str, *, version: int = 0, start: int = 0, end: int = -1, at: datetime | None = None
    ) -> bytes:
        """Return the content of a file, or its bytes from `start` to `end` (exclusive).

        `name` is a key, or "b3:" followed by a content hash. `at` selects the version that was current at that time
        (see `version_at`).
        """

        async def read() -> bytes:
            async with self.retrieve_stream(name, version=version, start=start, end=end, at=at) as retrieval:
                return b"".join([block async for block in retrieval])

        return await self._repeat_if_allowed(read)

    @contextlib.asynccontextmanager
    async def retrieve_stream(
        self, name: str, *, version: int = 0, start: int = 0, end: int = -1, at: datetime | None = None
    ) -> AsyncIterator[Retrieval]:
        """Open a stored file for a streaming download.

        Use `async with client.retrieve_stream(name) as file:`, then `async for block in file`. `file.entry` describes
        the version, and `file.stale` is true if no leader confirmed that it is current. The iteration ends normally
        only if all data arrived intact (see `Retrieval`).
        """
        request = await self._download_request(name, version, start, end, at)
        request = msgspec.structs.replace(request, at_once=True)  # short content then comes inside the reply
        async with contextlib.AsyncExitStack() as opened:

            async def begin(link: Link) -> Retrieval:
                retrieval = await opened.enter_async_context(download.Retrieval(link, request))
                opened.enter_context(label_link_errors(link))
                return retrieval

            yield await self._download(begin)

    async def _download_request(
        self, name: str, version: int, start: int, end: int, at: datetime | None
    ) -> RetrieveFile:
        """Build the request for a download. Within `confirmed_reads`, it always names a version or a content hash.

        The current version is looked up first in that case, because a download cannot be taken back once it has begun.
        """
        version = await self._version(name, version, at)
        request = download.request_for(name, version=version, start=start, end=end)
        if request.version or request.hash or current_demand() is None:
            return request
        current = await self.stat(name, holders=False)
        return msgspec.structs.replace(request, version=current.entry.version)

    async def retrieve_path(
        self,
        name: str,
        path: Path | str,
        *,
        version: int = 0,
        start: int = 0,
        end: int = -1,
        progress: Progress | None = None,
        if_exists: IfExists = IfExists.REPLACE,
        follow: bool = True,
        afterwards: Afterwards | None = None,
        at: datetime | None = None,
        replaces: os.stat_result | None = None,
        mode: int = 0,
        similar: Path | None = None,
    ) -> Retrieved:
        """Download a file to `path`, which is replaced atomically at the end.

        `name` is a key, or "b3:" followed by a content hash; see `retrieve` for `at`. An interrupted download of a
        whole file is resumed. If `path` is a device or fifo, the data is written into it. `progress` is called with the
        number of bytes received.

        `if_exists` says what to do if a file exists at `path` or appears during the download. With `follow=False`, a
        symlink at `path` is itself replaced, instead of the file that it points to. If you pass an earlier `os.stat`
        result of the existing file as `replaces`, the file is replaced only if it has not changed since then. The
        object `afterwards` fsyncs directories and deletes leftover temporary files; pass the same object to all calls
        if you download many files. A nonzero `mode` gives the file these permissions instead of the stored ones, but
        only if the whole file is downloaded with `IfExists.REPLACE`. A node on another machine does not send the
        blocks that the local file `similar` has, which defaults to the one at `path`.

        Raises KeyNotFound or VersionNotFound if the file does not exist, and FileThere if `if_exists` or `replaces`
        forbids replacing the file at `path`. Raises IntegrityError if the data does not match the stored hash; nothing
        is written then. Raises FileUnusable if permission is denied, the disk is full, or `path` is a directory. Raises
        NoMajority if the download would replace a local file with a version that may be out of date. To replace the
        file anyway, pass `version`.
        """
        # A stale read must not replace a local file with an outdated version.
        needs_confirmation = False
        if not version and if_exists is IfExists.REPLACE:
            needs_confirmation = await asyncio.to_thread(_is_replaceable, path)
        with confirmed_if(needs_confirmation):
            request = await self._download_request(name, version, start, end, at)
        place = Place(Path(path), if_exists, replaces, mode, similar)

        def retrieve(link: Link) -> Awaitable[Retrieved]:
            return download.retrieve_to(
                link,
                request,
                place,
                progress,
                with_reconnect=self._download_into_pipe,
                follow=follow,
                afterwards=afterwards,
            )

        # A task that was started during a folder transfer inherits the confinement to that folder. Lift it here,
        # because the caller has named `path` and lets it lead anywhere.
        with disk.unconfined() if follow else contextlib.nullcontext():
            return await self._download(retrieve)

    async def retrieve_into(
        self,
        name: str,
        write: Callable[[memoryview], int],
        *,
        version: int = 0,
        start: int = 0,
        end: int = -1,
        progress: Progress | None = None,
        at: datetime | None = None,
    ) -> Retrieved:
        """Download a file and pass its data in order to `write`, which is called in a thread.

        If the connection is lost, the method tries to reconnect for up to 15 s and resumes at the next byte of the same
        version. If the data is corrupt, IntegrityError is raised only after all of it has been written. See `retrieve`
        for `at`.
        """
        pipe = download.PipeDownload(await self._download_request(name, version, start, end, at), write, progress)
        return await self._download_into_pipe(pipe.run)

    async def find(self, key: str, *, small: bool = False) -> tuple[KeyEntry, bytes]:
        """Return the current version of a key, with its content if the file is small and b"" otherwise.

        The content is included for files of up to 4 KiB. `small=True` raises that limit, usually to 128 KiB. Raises
        KeyNotFound if the key does not exist, and IntegrityError if the content does not match the stored hash.
        """
        return await self._repeat_if_allowed(partial(self._find, key, small=small))

    async def _find(self, key: str, *, small: bool) -> tuple[KeyEntry, bytes]:
        find_in_batch = None
        if self._batchers is not None:
            # `small` asks for the content of all small files, and not only of tiny ones; each kind has its batcher.
            batcher = self._batchers.reads if small else self._batchers.finds
            find_in_batch = partial(batcher.submit, check_key(key))
        find_alone = partial(batch.find_files, keys=[key], small=small)
        reply = await self._send_checked(find_alone, first_attempt=find_in_batch)
        outcome = batch.verify_found_file(reply.files[0], stale=reply.stale)
        if isinstance(outcome, DfsError):
            raise outcome
        return outcome

    async def _find_batch(self, keys: Sequence[str], *, small: bool = False) -> list[FilesFound]:
        """Look up the keys of several concurrent calls of `find`, and return a reply of its own for each."""
        link = await self._open_link()
        with label_link_errors(link):
            reply = await batch.find_files(link, keys, small=small)
        return [FilesFound([file], reply.stale) for file in reply.files]

    async def find_files(
        self, keys: str | Sequence[str], *, small: bool = False
    ) -> list[tuple[KeyEntry, bytes] | DfsError]:
        """Look up as many as 64 keys with one request, like `find`, and return the result or the error for each."""
        send = partial(batch.find_files, keys=as_list(keys, str), small=small)
        reply = await self._repeat_if_allowed(partial(self._send_checked, send))
        return [batch.verify_found_file(file, stale=reply.stale) for file in reply.files]

    async def retrieve_files(
        self, entries: KeyEntry | Sequence[KeyEntry], *, views: bool = False
    ) -> list[SmallContent]:
        """Return the contents of up to 512 files, 8 MiB in total.

        A result whose `known` field is false lacks its content; retrieve that file individually. With `views`, contents
        may be `memoryview`s of the receive buffer instead of copies.
        """
        return await self._download(partial(batch.retrieve_batch, entries=as_list(entries, KeyEntry), views=views))

    async def uses_deltas(self) -> bool:
        """Return whether transfers leave out the blocks that the receiver has, as they do between two machines."""
        return uses_deltas(await self._repeat_if_allowed(self._open_link))

    async def grouped_bytes_max(self) -> int:
        """Return the size in bytes of the largest file that the node accepts and sends as part of a batch."""
        return BATCH_BYTES_MAX

    async def _download(self, use: Callable[[Link], Awaitable[Result]]) -> Result:
        """Call `use` with the connection. Call it again if the node is busy or, if allowed, the connection is lost."""

        def attempt() -> Awaitable[Result]:
            return self._send_checked(use, names_version=True)  # see `_download_request`

        def attempt_while_busy() -> Awaitable[Result]:
            return while_busy(attempt, self.busy_retry_s, lambda: not self._closed)

        return await self._repeat_if_allowed(attempt_while_busy)

    async def _download_into_pipe(self, use: Callable[[Link], Awaitable[Result]]) -> Result:
        """Like `_download`, but always resume, since the caller cannot take back what was written."""
        with repeated_requests():
            return await self._download(use)


def _is_replaceable(path: Path | str) -> bool:
    """Return whether a download to `path` would replace something: a regular file or a dangling symlink."""
    return os.path.isfile(path) or (os.path.islink(path) and not os.path.exists(path))  # noqa: PTH110, PTH113, PTH114
