"""Let concurrent copies, moves and restores share one request, so that a folder does not cost a request for each file.

A batch saves work and changes no rule: each file has its own commit and upload id. The node returns no result for a
file that needs special treatment or is refused. Its caller then sends it alone, and so gets its own error.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dfs_core.client.connections.connection import is_own_link_error
from dfs_core.client.transfers import upload
from dfs_core.encoding.folder_move_messages import COPIES_PER_REQUEST_MAX, CopyKeys
from dfs_core.errors import OutcomeUnknown, PeerError
from dfs_core.util.shield import shield

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import CopyKey, FileStored
    from dfs_core.transport.link import Link


class _Batch:
    """The requests of one round of the event loop. It is sent in the next round, so no request waits for others."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._awaited: dict[bytes, CopyKey] = {}
        self._is_sent = False
        self._sending = asyncio.create_task(self._send())

    def has_room(self, link: Link) -> bool:
        return link is self._link and not self._is_sent and 0 < len(self._awaited) < COPIES_PER_REQUEST_MAX

    async def result_of(self, request: CopyKey) -> FileStored | None:
        """Add `request`, and return its result. The batch is cancelled when the last of its callers is."""
        self._awaited[request.id] = request
        try:
            return (await shield(self._sending)).get(request.id)
        finally:
            del self._awaited[request.id]
            if not self._awaited:
                self._sending.cancel()

    async def _send(self) -> dict[bytes, FileStored | None]:
        self._is_sent = True
        requests = list(self._awaited.values())
        if len(requests) == 1:
            return {}
        reply = await self._link.call(CopyKeys(requests), timeout_s=upload.WHOLE_UPLOAD_TIMEOUT_S)
        return {request.id: stored for request, stored in zip(requests, reply.stored, strict=True)}


class CopyBatches:
    """Sends the copies, moves and restores of one client."""

    def __init__(self, client: upload.OutcomeQueries) -> None:
        self._client = client
        self._batch: _Batch | None = None

    async def send(self, link: Link, request: CopyKey) -> FileStored:
        """Carry out `request` like `upload.derive`, and raise the same errors."""
        is_restore = request.source == request.target  # for which `Client` has tried `send_in_batch` already
        stored = None if is_restore else await self.send_in_batch(link, request)
        return stored or await upload.derive(link, request, self._client)

    async def send_in_batch(self, link: Link, request: CopyKey) -> FileStored | None:
        """Send `request` with the concurrent ones. Returns None if there are none, or if the node has left it out."""
        if self._batch is None or not self._batch.has_room(link):
            self._batch = _Batch(link)
        try:
            return await self._batch.result_of(request)
        except OutcomeUnknown as error:  # it names the upload id of only one file
            raise OutcomeUnknown(request.id.hex()) from error
        except PeerError as error:
            if not is_own_link_error(error, link):
                raise
            return await upload.settle_request(request, error, self._client)
