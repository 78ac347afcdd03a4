"""Upload or download a batch of small files with one request.

The request or reply lists the files, and their contents follow on the same stream. One request per file would cost a
round trip each, and for uploads a log entry each.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate
from typing import TYPE_CHECKING, TypeVar, cast

import msgspec
from blake3 import blake3

from dfs_core.client.connections.connection import is_node_unreachable, label_link_errors, uses_deltas, while_busy
from dfs_core.client.transfers import rate_limit
from dfs_core.client.transfers.batch_stream import send_batch
from dfs_core.client.transfers.download import open_stream
from dfs_core.client.transfers.upload import (
    OutcomeQueries,
    new_upload_id,
    outcome_unknown,
    retry_until_reply,
    settle_upload,
)
from dfs_core.encoding.batch_lookup_messages import FilesFound, FindFiles, FoundFile
from dfs_core.encoding.control_messages import (
    FilesStored,
    FileStored,
    FileVersion,
    KeyEntry,
    RetrieveFiles,
    SmallContent,
    SmallFile,
    SmallFileOutcome,
    StoreFiles,
)
from dfs_core.errors import (
    DfsError,
    IntegrityError,
    NodeBusy,
    NodeNotRunning,
    NoMajority,
    NotAllowed,
    NotEnoughCopies,
    NotFound,
    PeerError,
    PeerTimeout,
    PeerUnreachable,
    Refused,
    RemoteProtocolError,
    from_wire,
)
from dfs_core.limits import (
    BATCH_BYTES_MAX,
    CLIENT_REPLY_TIMEOUT_S,
    DELTA_BYTES_MIN,
    INLINE_BYTES_MAX,
    LOOKUP_KEYS_MAX,
    REQUEST_TIMEOUT_S,
    SETTLE_TIMEOUT_S,
    SMALL_FILES_MAX,
)
from dfs_core.util.batcher import Batcher
from dfs_core.util.gathering_batcher import GatheringBatcher

if TYPE_CHECKING:
    from dfs_core.transport.link import Link

IN_REQUEST_BYTES_MAX = 64 * 1024  # contents up to this total size are sent inside the request
FIND_CONTENT_BYTES_MAX = 128 * 1024  # `find(small=True)` requests contents up to this size along with their entries
_SETTLED_AT_ONCE = 16  # queries about the outcome of an earlier attempt
_RETRY_DELAY_S = 0.2  # between retries
Dial = Callable[[], Awaitable["Link"]]


EntryAndContent = tuple[KeyEntry, bytes]
_CONCURRENCY = 2  # requests of each kind in flight; with only one, two alternating callers would wait for each other
# One file can cause these errors for others of its request, which are then unchanged. An upload may lack room, exceed
# a quota, need more copies than the others, or go into a bucket with damaged settings. A removal may end a bucket with
# locked versions. Both may need a right that the other files do not need.
_UPLOAD_REFUSALS = (NotEnoughCopies, IntegrityError, NotAllowed)
_REMOVAL_REFUSALS = (Refused, NotAllowed)
Request = TypeVar("Request")
Response = TypeVar("Response")


class RequestBatchers:
    """Batchers that coalesce concurrent lookups, small uploads and removals into one request of each kind.

    A request for many keys costs little more than a request for one. The files belong to unrelated callers, so each is
    sent again alone if the node refuses their batch for a reason that may concern only one of them.
    """

    def __init__(
        self,
        find: Callable[..., Awaitable[Sequence[FilesFound]]],
        store: Callable[[Sequence[SmallFile]], Awaitable[Sequence[FileStored | DfsError]]],
        remove: Callable[[str, Sequence[str]], Awaitable[Sequence[bool]]],
    ) -> None:
        self._store = store
        self._remove = remove
        store_together = partial(_send_together, store, _UPLOAD_REFUSALS)
        self.finds: Batcher[str, FilesFound] = Batcher(find, concurrency=_CONCURRENCY, batch_size_max=LOOKUP_KEYS_MAX)
        self.reads: Batcher[str, FilesFound] = Batcher(
            partial(find, small=True), concurrency=_CONCURRENCY, batch_size_max=LOOKUP_KEYS_MAX
        )
        self._inline_uploads: Batcher[SmallFile, FileStored] = GatheringBatcher(
            store_together, concurrency=_CONCURRENCY, batch_size_max=LOOKUP_KEYS_MAX
        )
        self._chunked_uploads: Batcher[SmallFile, FileStored] = GatheringBatcher(
            store_together, concurrency=_CONCURRENCY, batch_size_max=LOOKUP_KEYS_MAX
        )
        self._removals: dict[str, Batcher[str, bool]] = {}  # by access key, since a request has only one author

    async def store(self, file: SmallFile) -> FileStored:
        """Upload one small file as part of a batch.

        Each batch costs every node a log entry and a flush, so concurrent uploads wait briefly for each other. Tiny
        files are stored inline in the catalog. They have a batcher of their own, so that they do not wait until the
        chunks of larger files are replicated.
        """
        batcher = self._inline_uploads if len(file.content) <= INLINE_BYTES_MAX else self._chunked_uploads
        with suppress(_RefusedInBatch):
            return await batcher.submit(file)
        renewed = msgspec.structs.replace(file, id=new_upload_id())  # a lost connection may have barred the first id
        (stored,) = await self._store([renewed])
        if isinstance(stored, DfsError):
            raise stored
        return stored

    async def remove(self, key: str, access_key: str) -> bool:
        """Remove one key as part of a batch, and return whether it existed. `access_key` is that of `RemoveKeys`."""
        if access_key not in self._removals:
            together = partial(_send_together, partial(self._remove, access_key), _REMOVAL_REFUSALS)
            self._removals[access_key] = Batcher(together, concurrency=_CONCURRENCY, batch_size_max=LOOKUP_KEYS_MAX)
        with suppress(_RefusedInBatch):
            return await self._removals[access_key].submit(key)
        (existed,) = await self._remove(access_key, [key])
        return existed


class _RefusedInBatch(Exception):
    """The node has refused a request that shared its batch with others, perhaps because of one of them."""


async def _send_together(
    send: Callable[[Sequence[Request]], Awaitable[Sequence[Response | Exception]]],
    refusals: tuple[type[DfsError], ...],
    requests: Sequence[Request],
) -> Sequence[Response | Exception]:
    """Return the responses to `requests`. If there are several, _RefusedInBatch replaces each of `refusals`."""
    if len(requests) == 1:
        return await send(requests)
    try:
        responses = await send(requests)
    except refusals:
        return [_RefusedInBatch() for _ in requests]
    return [_RefusedInBatch() if isinstance(response, refusals) else response for response in responses]


async def find_files(link: Link, keys: Sequence[str], *, small: bool) -> FilesFound:
    """Look up the current versions of `keys` with one request. See `Client.find` for `small`."""
    reply = await link.call(FindFiles(list(keys), small * FIND_CONTENT_BYTES_MAX), timeout_s=CLIENT_REPLY_TIMEOUT_S)
    # The node sets `stale` only for files that it has found. The error for a missing key has its own mark.
    errors = (from_wire(file.code, file.text, file.facts) for file in reply.files if file.entry is None)
    return FilesFound(reply.files, reply.stale or any(isinstance(one, NotFound) and one.stale for one in errors))


def verify_found_file(file: FoundFile, *, stale: bool) -> EntryAndContent | DfsError:
    """Return the entry and content of one lookup result, or the error that the node reported for it.

    `stale` applies to a NotFound. Returns an IntegrityError if the content does not match its hash.
    """
    if file.entry is None:
        error = from_wire(file.code, file.text, file.facts)
        return error.set_stale(stale) if isinstance(error, NotFound) else error
    if file.content and blake3(file.content).hexdigest() != file.entry.hash:
        return IntegrityError(f"{file.entry.key!r}: the received data is corrupt; do not use it")
    return file.entry, file.content


async def store_batch(
    files: Sequence[SmallFile], dial: Dial, client: OutcomeQueries, busy_retry_s: float = 0.0
) -> list[FileStored | DfsError]:
    """Upload a batch of files with one request, and retry it if the connection is lost. Returns each file's result.

    A retry stores nothing twice, because each file has an upload id. Raises OutcomeUnknown if the retries have not
    succeeded after SETTLE_TIMEOUT_S. If the first attempt fails for a reason other than a lost connection, its error is
    raised unchanged.
    """

    async def send() -> list[FileStored | DfsError]:
        link = await dial()
        with label_link_errors(link):
            reply = await while_busy(partial(_send, link, files), busy_retry_s)
        return [_result(file, outcome, reply.copies) for file, outcome in zip(files, reply.outcomes, strict=True)]

    try:
        return await send()
    except (PeerUnreachable, PeerTimeout) as error:
        if isinstance(error, NodeBusy) or (isinstance(error, PeerTimeout) and not is_node_unreachable(error)):
            raise
        lost = error
    unknown, now = outcome_unknown(files[0].id, lost), asyncio.get_running_loop().time
    end = now() + SETTLE_TIMEOUT_S
    while True:
        await retry_until_reply(dial, unknown, lost)
        try:
            results = await send()  # no deadline: on a slow network this takes longer than SETTLE_TIMEOUT_S
        except (NodeNotRunning, NoMajority, PeerError) as error:
            if now() > end:
                raise unknown from error
            await asyncio.sleep(_RETRY_DELAY_S)
            continue
        except DfsError as error:
            results = await _settle_failures(files, [error] * len(files), lost, client)
            if all(result is error for result in results):
                raise
            return results
        return await _settle_failures(files, results, lost, client)


async def _settle_failures(
    files: Sequence[SmallFile], results: Sequence[FileStored | DfsError], lost: PeerError, client: OutcomeQueries
) -> list[FileStored | DfsError]:
    """Return the `results` of a retry, without the errors of the files that an earlier attempt has stored.

    A node can refuse a retry, for example because a disk has become full, without knowing about the earlier attempt.
    """
    slots = asyncio.Semaphore(_SETTLED_AT_ONCE)

    async def settled(file: SmallFile, result: FileStored | DfsError) -> FileStored | DfsError:
        if isinstance(result, FileStored):
            return result
        async with slots:
            return await settle_upload(file.key, file.id, lost, client) or result

    tasks = [asyncio.create_task(settled(*each)) for each in zip(files, results, strict=True)]
    try:
        return await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()


def _result(file: SmallFile, outcome: SmallFileOutcome, log_copies: int) -> FileStored | DfsError:
    if outcome.code:
        return from_wire(outcome.code, outcome.text, outcome.facts)
    size, inline = len(file.content), not outcome.chunks
    return FileStored(
        key=file.key,
        version=outcome.version,
        size=size,
        hash=outcome.hash,
        chunks=outcome.chunks,
        new_chunks=outcome.new_chunks,
        sent_bytes=size if inline else outcome.sent_bytes,
        copies=log_copies if inline else outcome.copies,
    )


async def _send(link: Link, files: Sequence[SmallFile]) -> FilesStored:
    for file in files:
        link.connection.check_understood(file)  # the link itself checks only the fields of the request
    size = sum(len(file.content) for file in files)
    await rate_limit.wait_for_turn(len(files), size)
    if uses_deltas(link) and DELTA_BYTES_MIN <= size <= BATCH_BYTES_MAX and len(files) <= SMALL_FILES_MAX:
        from dfs_core.client.transfers import delta_upload  # imported late: local clients do not need zstd

        if (stored := await delta_upload.store_batch(link, files)) is not None:
            return stored
    if size <= IN_REQUEST_BYTES_MAX:
        return await send_batch(link, StoreFiles(list(files)), [])
    described = [msgspec.structs.replace(file, content=b"") for file in files]
    contents = [file.content for file in files]
    return await send_batch(link, StoreFiles(described, [len(content) for content in contents]), contents)


async def retrieve_batch(link: Link, entries: Sequence[KeyEntry], *, views: bool = False) -> list[SmallContent]:
    """Download the contents of these versions with one request, and verify their hashes.

    A result's `known` field is false if its content is missing or has the wrong hash. With `views`, contents may be
    memoryviews of the receive buffer instead of copies. Raises PeerError if the connection fails.
    """
    files = [FileVersion(entry.key, entry.version) for entry in entries]
    size_max = min(sum(entry.size for entry in entries), BATCH_BYTES_MAX)
    request = RetrieveFiles(files, size_max, delta=uses_deltas(link), rate=rate_limit.current_rate())
    await rate_limit.wait_for_turn(len(files))
    async with await link.open(request, timeout_s=REQUEST_TIMEOUT_S) as exchange:
        reply = await exchange.wait_reply()  # no deadline: the node first fetches the contents from other nodes
        if not reply.sizes:
            return await asyncio.to_thread(_verify_contents, reply.contents, [one.content for one in reply.contents])
        size = sum(reply.sizes)
        if len(reply.sizes) != len(reply.contents) or min(reply.sizes) < 0 or size > size_max:
            raise RemoteProtocolError(
                f"malformed reply: the node announced {size} bytes, but at most {size_max} were requested"
            )
        data = memoryview(bytearray(size))
        read = await open_stream(exchange, size, delta=request.delta)
        exchange.widen_window()
        if await read(data) != size:
            raise RemoteProtocolError(f"malformed reply: the node announced {size} bytes but sent fewer")
    ends = accumulate(reply.sizes)
    contents = [data[end - length : end] for length, end in zip(reply.sizes, ends, strict=True)]
    return await asyncio.to_thread(_verify_contents, reply.contents, contents, views=views)


def _verify_contents(
    files: Sequence[SmallContent], contents: Sequence[bytes | memoryview], *, views: bool = False
) -> list[SmallContent]:
    return [
        SmallContent(cast("bytes", content) if views else bytes(content), file.hash, known=True)
        if file.known and blake3(content).digest().hex() == file.hash
        else SmallContent()
        for file, content in zip(files, contents, strict=True)
    ]
