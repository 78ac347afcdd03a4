"""Upload one file: send its source to the node, and determine the outcome if the connection is lost.

Nothing is stored before the stream ends: a reset or a lost connection discards the upload. Once the stream has ended,
the node may commit the version even if its reply is lost. The client then reconnects and sends a `SettleStore` request
with the upload id. The node answers that the upload was committed, or else records in the log that it never may be.
OutcomeUnknown is raised only if no node replies within SETTLE_TIMEOUT_S.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Protocol, TypeVar

import msgspec

from dfs_core.client.connections.connection import THE_NODE, is_own_link_error, naming_unanswered
from dfs_core.client.local_files.upload_sources import FileSource, Source
from dfs_core.client.transfers import rate_limit
from dfs_core.encoding.control_messages import (
    ComposeFile,
    CopyKey,
    DescribeStore,
    FileMoved,
    FileStored,
    KeyDetail,
    StoreFile,
    StoreFileWith,
    StoreSettled,
)
from dfs_core.errors import (
    Cancelled,
    DfsError,
    NodeNotRunning,
    NoMajority,
    NotFound,
    OutcomeUnknown,
    PeerError,
    PeerUnreachable,
    RemoteProtocolError,
)
from dfs_core.limits import CLIENT_REPLY_TIMEOUT_S, REQUEST_TIMEOUT_S, SETTLE_TIMEOUT_S
from dfs_core.problems.text_parsers import reworded
from dfs_core.transport.fd_passing import pass_file

if TYPE_CHECKING:
    from dfs_core.transport.exchange import Exchange
    from dfs_core.transport.link import Link


Result = TypeVar("Result")


def new_upload_id() -> bytes:
    """Return a new upload id. Ids sort by time, so the catalog appends them to the end of its index.

    Fully random ids are valid too, but each would dirty a different page of a large catalog.
    """
    return (int(time.time() * 1000) % 2**48).to_bytes(6, "big") + os.urandom(10)


Progress = Callable[[int], None]  # called with the number of bytes transferred so far
_REDIAL_FIRST_S = 0.05
_REDIAL_MAX_S = 1.0
WHOLE_UPLOAD_TIMEOUT_S = 30 * 86400.0  # covers a whole upload, which the node may reject at any time


class OutcomeQueries(Protocol):
    """The `Client` methods that determine an upload's outcome. They reconnect if the connection was lost."""

    async def settle(self, store_id: bytes) -> StoreSettled: ...
    async def stat(self, key: str, version: int = 0) -> KeyDetail: ...


async def store(
    link: Link,
    request: StoreFile,
    source: Source,
    client: OutcomeQueries,
    progress: Progress | None = None,
    attributes: Mapping[str, str] | None = None,
) -> FileStored:
    """Upload `source` under the request's key, and return once the node has committed and applied the version.

    Nothing is stored if the upload fails or is cancelled before the last byte. Raises FileChanged if the source changed
    during the upload, and PeerUnreachable if the connection was lost and the file was not stored. Raises OutcomeUnknown
    if the connection was lost after the last byte and no node replied in time.
    """
    async with _pass_descriptor(link, source) as token:
        named = msgspec.structs.replace(request, lent=token)
        exchange = await link.open(named, timeout_s=REQUEST_TIMEOUT_S)
        transfer = _SourceTransfer(
            exchange, source, progress or (lambda _: None), partial(describe, link, request, attributes)
        )
        send = transfer.send_descriptor if token else transfer.send_blocks
        return await run_transfer(exchange, request, send, lambda: transfer.end_sent, client)


async def run_transfer(
    exchange: Exchange[FileStored],
    request: StoreFile,
    send: Callable[[], Awaitable[FileStored]],
    end_sent: Callable[[], bool],
    client: OutcomeQueries,
) -> FileStored:
    """Return the result of `send`. If it fails, abort the upload, or determine its outcome if `end_sent()` is true."""
    try:
        return await send()
    except PeerError as error:
        if not is_own_link_error(error, exchange.link):
            await exchange.reset(error)
            raise
        if not end_sent():
            raise not_stored(request.key, error) from error
        return await settle_request(request, error, client)
    except DfsError as error:
        await exchange.reset(error)
        raise
    except BaseException:  # cancelled, or the caller's stream raised
        await exchange.reset(Cancelled("the client aborted the upload"))
        raise


def _pass_descriptor(link: Link, source: Source) -> AbstractAsyncContextManager[bytes]:
    """Pass the source's file descriptor to the node, so that the node reads the file directly.

    The context yields the token that names the file, or b"" if the data must be sent over the connection.
    """
    if isinstance(source, FileSource) and source.descriptor >= 0 and not rate_limit.is_limited():
        return pass_file(link, source.descriptor, source.path)
    return nullcontext(b"")


async def describe(link: Link, request: StoreFile, attributes: Mapping[str, str] | None) -> None:
    """Send the new version's `attributes` to the node again if the caller has changed them since the upload began."""
    if isinstance(request, StoreFileWith) and attributes is not None and attributes != request.attributes:
        await link.call(DescribeStore(request.id, dict(attributes)), timeout_s=REQUEST_TIMEOUT_S)


class _SourceTransfer:
    """The transfer of one source to the node.

    `end_sent` is true once the client has begun to signal the end of the data. From then on the node may commit it.
    """

    def __init__(
        self,
        exchange: Exchange[FileStored],
        source: Source,
        progress: Progress,
        describe: Callable[[], Awaitable[None]],
    ) -> None:
        """Prepare the transfer. `describe` is awaited after the source has ended and before the last block is sent."""
        self._exchange, self._source, self._progress, self._describe = exchange, source, progress, describe
        self.end_sent = False

    async def send_blocks(self) -> FileStored:
        """Send the source's blocks over the connection and return the node's reply."""
        exchange = self._exchange
        refusal: asyncio.Task[FileStored] | None = None
        try:
            held_back = b""  # delay by one block, so that the last one is sent only after the source's final check
            sent = 0

            def on_piece(count: int) -> None:
                self._progress(sent + count)

            async for block in self._source.blocks():
                if held_back:
                    await rate_limit.send(exchange, held_back, on_piece)
                    sent += len(held_back)
                    self._progress(sent)
                    if refusal is None:
                        refusal = asyncio.create_task(exchange.reply(timeout_s=WHOLE_UPLOAD_TIMEOUT_S))
                    elif refusal.done():  # the node rejected the upload early, for example because a disk is full
                        return refusal.result()
                    await asyncio.sleep(0)  # after a refusal, `send` no longer waits, and the source may not either
                held_back = block
            try:
                await self._describe()
            except NotFound:  # the node has aborted this upload, and its reply carries the reason
                return await exchange.reply(timeout_s=CLIENT_REPLY_TIMEOUT_S)
            self.end_sent = True
            await rate_limit.send(exchange, held_back, on_piece, last=True)
            self._progress(sent + len(held_back))
            return await exchange.reply(timeout_s=CLIENT_REPLY_TIMEOUT_S)
        finally:
            if refusal is not None:
                refusal.cancel()
                await asyncio.gather(refusal, return_exceptions=True)

    async def send_descriptor(self) -> FileStored:
        """Wait while the node reads the file through its descriptor, then confirm that the file has not changed."""
        assert isinstance(self._source, FileSource)
        while (moved := await self._exchange.interim()) is not None:
            if not isinstance(moved, FileMoved):
                continue
            if moved.hash:
                await self._source.check_read(moved.hash)
                self.end_sent = True
                await self._exchange.finish()
            self._progress(moved.done)
            if self.end_sent:
                return await self._exchange.reply(timeout_s=CLIENT_REPLY_TIMEOUT_S)
        raise RemoteProtocolError("malformed reply: the node ended the upload before the file was checked for changes")


def outcome_unknown(upload_id: bytes, lost: PeerError) -> OutcomeUnknown:
    """Return the error for a change whose connection was `lost`, and about which no node has replied since."""
    error = OutcomeUnknown(upload_id.hex())
    return error.reword(error.explanation.within(f"{THE_NODE}: {reworded(lost.reason)}; "))


async def retry_until_reply(call: Callable[[], Awaitable[Result]], unknown: OutcomeUnknown, lost: PeerError) -> Result:
    """Retry `call` until a node replies, and raise the error `unknown` if none does within SETTLE_TIMEOUT_S.

    `call` must reconnect by itself. `lost` is the connection error that made the retries necessary.
    """
    pause_s = _REDIAL_FIRST_S
    try:
        async with asyncio.timeout(SETTLE_TIMEOUT_S):
            while True:
                try:
                    return await call()
                except (NodeNotRunning, NoMajority, PeerError):
                    await asyncio.sleep(pause_s)
                    pause_s = min(2 * pause_s, _REDIAL_MAX_S)
    except TimeoutError:
        raise unknown from lost


async def derive(link: Link, request: ComposeFile | CopyKey, client: OutcomeQueries) -> FileStored:
    """Create a version from existing versions (compose, copy or move), without sending any content.

    Raises PeerUnreachable if the connection was lost and nothing was changed, and OutcomeUnknown if it was lost and no
    node reported the outcome in time.
    """
    try:
        reply = await link.call(request, timeout_s=WHOLE_UPLOAD_TIMEOUT_S)
    except PeerError as error:
        if not is_own_link_error(error, link):
            raise
        return await settle_request(request, error, client)
    return reply


async def settle_request(
    request: StoreFile | ComposeFile | CopyKey, lost: PeerError, client: OutcomeQueries
) -> FileStored:
    """Find out whether a request that creates a version succeeded, after its connection was lost.

    Retries until a node replies, and returns the result if the version was committed. Otherwise the cluster makes sure
    that it never will be, and this raises PeerUnreachable.
    """
    key = request.target if isinstance(request, CopyKey) else request.key
    with naming_unanswered([request.source, key] if isinstance(request, CopyKey) and request.move else [key]):
        stored = await settle_upload(key, request.id, lost, client)
    if stored is None:
        raise (not_stored(key, lost) if isinstance(request, StoreFile) else _not_derived(request, lost)) from lost
    return stored


async def settle_upload(key: str, upload_id: bytes, lost: PeerError, client: OutcomeQueries) -> FileStored | None:
    """Return the result of an upload whose reply was `lost`, or None if it was not committed and now never will be.

    Raises OutcomeUnknown if no node replies in time.
    """
    unknown = outcome_unknown(upload_id, lost)
    settled = await retry_until_reply(lambda: client.settle(upload_id), unknown, lost)
    if not settled.stored:
        return None
    # Retry this request too: callers would take PeerUnreachable to mean that nothing was stored.
    entry = (await retry_until_reply(lambda: client.stat(key, settled.version), unknown, lost)).entry
    return FileStored(
        key=key,
        version=settled.version,
        size=entry.size,
        hash=entry.hash,
        chunks=entry.chunks,
        new_chunks=0,
        sent_bytes=0,
        copies=entry.copies,
    )


def _not_derived(request: ComposeFile | CopyKey, lost: PeerError) -> PeerUnreachable:
    if isinstance(request, ComposeFile):
        return PeerUnreachable(THE_NODE, f"{lost.reason}; {request.key!r} was not changed; try again")
    done = "moved" if request.move else "restored" if request.source == request.target else "copied"
    return PeerUnreachable(THE_NODE, f"{lost.reason}; {request.source!r} was not {done}; try again")


def not_stored(key: str, lost: PeerError) -> PeerUnreachable:
    """Return the error for an upload whose connection was lost before the node could commit it."""
    return PeerUnreachable(THE_NODE, f"{lost.reason}; {key!r} was not stored; store it again")
