"""The methods of `Client` that store files.

Small data travels in a batch (`transfers/batch.py`). Every other upload goes through `store_source` and `_upload` to
`transfers/upload.py`, or to `transfers/delta_upload.py` if the node is on another machine.
"""

from __future__ import annotations

import time
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from dfs_core.client.api.key_calls import KeyCalls
from dfs_core.client.connections.acting_key import acting_key
from dfs_core.client.connections.connection import (
    is_node_unreachable,
    label_link_errors,
    naming_unanswered,
    uses_deltas,
    while_busy,
)
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.upload_sources import FileSource, StreamSource, open_found
from dfs_core.client.transfers import batch, rate_limit, upload
from dfs_core.client.transfers.repeatable_source import RepeatableSource
from dfs_core.client.transfers.upload_scope import record_uploads
from dfs_core.client.units.sqlite.sources import open_or_snapshot
from dfs_core.encoding.control_messages import (
    ComposeFile,
    FileStored,
    FileVersion,
    SettleStore,
    SmallFile,
    StoreFile,
    StoreFileWith,
    StoreSettled,
    VersionLock,
)
from dfs_core.errors import DfsError, NodeNotRunning, PeerUnreachable
from dfs_core.limits import DELTA_BYTES_MIN, REQUEST_TIMEOUT_S
from dfs_core.model.ids import as_list, check_key
from dfs_core.transport.link import Link

if TYPE_CHECKING:
    from dfs_core.client.local_files.upload_sources import Source
    from dfs_core.client.transfers.upload import Progress


class UploadCalls(KeyCalls):
    """The mixin that provides the upload methods of `Client`. They look up a lost result with `stat` of its base."""

    # -- uploads

    async def store(
        self,
        key: str,
        data: bytes,
        *,
        mode: int = 0,
        mtime_ns: int | None = None,
        min_copies: int = 0,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
        lock: VersionLock | None = None,
    ) -> FileStored:
        """Store `data` under `key`. See `store_stream` for `lock`, and `store_path` for everything else."""
        data = _checked_bytes(data)
        # Small data travels inside the request, as a batch of one file. A batch has no `min_copies` and no `lock`.
        if len(data) <= batch.IN_REQUEST_BYTES_MAX and not min_copies and lock is None:
            if mtime_ns is None:
                mtime_ns = time.time_ns()
            file = SmallFile(
                key=check_key(key),
                id=upload.new_upload_id(),
                mtime_ns=mtime_ns,
                mode=mode,
                content=data,
                expects=expects,
                attributes=dict(attributes or {}),
                access_key=acting_key(),
            )
            return await self._store_small(file)

        def store_as_stream() -> Awaitable[FileStored]:
            return self.store_stream(
                _one_block(data),
                key,
                size=len(data),
                mode=mode,
                mtime_ns=mtime_ns,
                min_copies=min_copies,
                expects=expects,
                attributes=attributes,
                lock=lock,
            )

        return await self._repeat_if_allowed(store_as_stream)

    async def _store_small(self, file: SmallFile) -> FileStored:
        """Store `file` in a batch, which it shares with concurrent calls after `gather`."""
        if self._batchers is not None:
            return await self._batchers.store(file)
        (outcome,) = await self.store_files(file)
        if isinstance(outcome, DfsError):
            raise outcome
        return outcome

    async def store_stream(
        self,
        stream: AsyncIterable[bytes],
        key: str,
        *,
        size: int = -1,
        mode: int = 0,
        mtime_ns: int | None = None,
        min_copies: int = 0,
        progress: Progress | None = None,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
        lock: VersionLock | None = None,
    ) -> FileStored:
        """Store the blocks of an async iterable under `key`. If the iterable raises, nothing is stored.

        Pass -1 as `size` and 0 as `mode` if you do not know them. `mtime_ns` defaults to the current time. The caller
        may modify `attributes` until the stream ends. See `store_path` for the other arguments and the errors.

        `lock` locks the version at the moment when it is created. Without it, the version gets the default
        retention of its S3 bucket, if there is one.
        """
        if mtime_ns is None:
            mtime_ns = time.time_ns()
        source = StreamSource(stream, size=size, mtime_ns=mtime_ns, mode=mode)
        return await self.store_source(
            source, key, min_copies=min_copies, progress=progress, expects=expects, attributes=attributes, lock=lock
        )

    async def store_path(
        self,
        path: Path | str,
        key: str,
        *,
        min_copies: int = 0,
        progress: Progress | None = None,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
    ) -> FileStored:
        """Store a regular file under `key`, with its modification time and permissions, or a snapshot of a database.

        Returns once the new version is committed and `min_copies` copies are flushed to disk. With `min_copies=0`, the
        call waits for the usual number of copies, the cluster's write quorum. `progress` is called with the number of
        bytes sent. A cancelled upload stores nothing, but a retry reuses the chunks that have already reached the
        nodes.

        `expects` makes the upload conditional: it is the number of the version that must be current, or 0 if the key
        must not exist. `attributes` (at most 16 KiB) are encrypted and stored with the version (`KeyEntry.attributes`).
        A symlink at `path` is followed, unless `key` is stored as a symlink; it is then stored as one again.

        Raises FileUnusable if the file cannot be read, and FileChanged if it changes during the upload. Raises
        VersionChanged if the current version is not `expects`. Raises NotEnoughCopies or NoMajority if too few nodes
        are available. Raises Refused if a node's release does not support `expects` or `attributes`. In all these cases
        nothing is stored. Raises OutcomeUnknown if the connection was lost after the last byte; it is safe to store the
        file again.
        """
        from dfs_core.client.transfers.stored_symlinks import stored_symlink  # it would slow down every command's start

        link = await stored_symlink(self, path, key)
        with disk.unconfined():  # the caller has named this path
            source = await (open_or_snapshot(Path(path)) if link is None else open_found(link))
        return await self.store_source(
            source,
            key,
            min_copies=min_copies,
            progress=progress,
            expects=expects,
            attributes=attributes,
        )

    async def store_source(
        self,
        source: Source,
        key: str,
        *,
        min_copies: int = 0,
        progress: Progress | None = None,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
        lock: VersionLock | None = None,
    ) -> FileStored:
        """Store the data of an open `Source` under `key`, and close the source.

        See `store_stream` for `lock`, and `store_path` for the other arguments and the errors.
        """
        try:
            request = StoreFile(
                key=check_key(key),
                id=b"",  # each attempt gets its own
                size=source.size,
                mtime_ns=source.mtime_ns,
                mode=source.mode,
                min_copies=min_copies,
                access_key=acting_key(),
            )
            if attributes is not None or expects != -1 or lock is not None:
                fields = msgspec.structs.asdict(request)
                request = StoreFileWith(**fields, expects=expects, attributes=dict(attributes or {}), lock=lock)
            return await self._upload(request, source, progress, attributes)
        finally:
            await source.close()

    async def _upload(
        self, request: StoreFile, source: Source, progress: Progress | None, attributes: Mapping[str, str] | None
    ) -> FileStored:
        """Send `source`.

        It is sent again while the node is busy. Within `repeated_requests`, so is a file after a lost connection.
        """
        if self.busy_retry_s and not isinstance(source, FileSource):
            source = RepeatableSource(source)
        connection_loss: PeerUnreachable | None = None  # the last error that interrupted an attempt

        async def attempt() -> FileStored:
            nonlocal connection_loss
            link = await self._open_link()
            try:
                with label_link_errors(link):
                    return await self._send_source(link, request, source, progress, attributes)
            except PeerUnreachable as error:
                connection_loss = error
                raise

        def can_repeat() -> bool:
            if self._closed:
                return False
            return not isinstance(source, RepeatableSource) or source.can_repeat

        attempt_while_busy = partial(while_busy, attempt, self.busy_retry_s, can_repeat)
        if not isinstance(source, FileSource):
            return await attempt_while_busy()
        try:
            return await self._repeat_if_allowed(attempt_while_busy)
        except (NodeNotRunning, PeerUnreachable) as error:
            if connection_loss is not None and error is not connection_loss and is_node_unreachable(error):
                # Reconnecting has failed. The earlier error is more useful: it says that the file was not stored.
                raise connection_loss from error
            raise

    async def _send_source(
        self,
        link: Link,
        request: StoreFile,
        source: Source,
        progress: Progress | None,
        attributes: Mapping[str, str] | None,
    ) -> FileStored:
        """Make one attempt to upload `source`, from its beginning."""
        await rate_limit.wait_for_turn(files=1)
        request = msgspec.structs.replace(request, id=upload.new_upload_id())  # the node may have barred an earlier id
        record_uploads([request])
        if isinstance(source, FileSource):
            source.rewind()
        is_small = 0 <= source.size < DELTA_BYTES_MIN  # an unknown size is -1
        if uses_deltas(link) and not is_small:
            from dfs_core.client.transfers import delta_upload  # imported late: local clients do not need zstd

            return await delta_upload.store(link, request, source, self, progress, attributes)
        return await upload.store(link, request, source, self, progress, attributes)

    async def compose(
        self,
        key: str,
        parts: FileVersion | Sequence[FileVersion],
        *,
        mode: int = 0,
        mtime_ns: int | None = None,
        expects: int = -1,
        attributes: Mapping[str, str] | None = None,
        content_hash: str = "",
        lock: VersionLock | None = None,
    ) -> FileStored:
        """Create a version of `key` by concatenating the versions in `parts`. No chunks are transferred.

        `content_hash` is the BLAKE3 hash of the result in hexadecimal, if known. A wrong hash makes the file impossible
        to retrieve. Without `content_hash`, the node reads the parts once to compute the hash, unless there is only one
        part. See `store_path` for `expects` and `attributes`, and `store_stream` for `lock`.

        Raises NotFound if a part does not exist, and Refused if a part is deleted during the call.
        """
        request = ComposeFile(
            key=check_key(key),
            id=b"",  # each attempt gets its own
            parts=as_list(parts, FileVersion),
            mtime_ns=time.time_ns() if mtime_ns is None else mtime_ns,
            mode=mode,
            expects=expects,
            attributes=dict(attributes or {}),
            hash=bytes.fromhex(content_hash),
            lock=lock,
        )
        return await self._derive(request, lambda link, attempt: upload.derive(link, attempt, self))

    async def store_files(self, files: SmallFile | Sequence[SmallFile]) -> list[FileStored | DfsError]:
        """Store a batch of up to 512 files, 8 MiB in total, with one log entry.

        Returns the result or the error for each file. Raises NoMajority or NotEnoughCopies if too few nodes are
        available; no file is stored then. Raises OutcomeUnknown if the connection to the node was lost; it is safe to
        store the files again.
        """
        files = as_list(files, SmallFile)
        record_uploads(files)
        send = partial(batch.store_batch, files, self._open_link, self, self.busy_retry_s)
        with naming_unanswered(file.key for file in files):
            return await self._repeat_if_allowed(send)  # for a node that is away before the batch is first sent

    async def settle(self, store_id: bytes) -> StoreSettled:
        """Return whether the upload with the id `store_id` was committed. If it was not, prevent a later commit."""
        return await self._call(SettleStore(store_id), timeout_s=REQUEST_TIMEOUT_S)


def _checked_bytes(data: bytes | str) -> bytes:
    """Return `data` if it is bytes or another buffer, such as an mmap. Raises TypeError otherwise."""
    try:
        memoryview(data).release()  # type: ignore[arg-type]
    except TypeError:
        raise TypeError(
            "'data' must be bytes: for a text, pass text.encode(); for a file, call store_path with its path"
        ) from None
    return data  # type: ignore[return-value]


async def _one_block(data: bytes) -> AsyncIterator[bytes]:
    if data:
        yield data
