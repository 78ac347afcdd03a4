"""A gateway that runs inside another program, such as the dashboard, and serves short links until that program ends.

A short link is a random token that stands for a presigned URL. It fits into a small QR code. The presigned URL never
leaves the process, so the link cannot outlive the gateway, and the S3 gateway checks it like any other: it expires, and
revoking the access key that signed it revokes it.

The gateway has no certificate. Set `serves_s3` only on a loopback address. Without it, the gateway serves nothing
but its links, so that access keys and other files never cross the network unencrypted.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from urllib.parse import quote, urlsplit

from aiohttp import web
from aiohttp.web_request import BaseRequest
from yarl import URL

from dfs_core.client import Client
from dfs_core.gateway.http.idle_connections import LimitedServer
from dfs_core.gateway.s3.server import S3Connection, S3Gateway, connection_to
from dfs_core.gateway.share_links import link_to

TOKEN_BYTES = 16
NAME_CHARACTERS_MAX = 50  # a link with a longer name would need a QR code of more than 24 lines
_INTERNAL = "http://localhost"  # the endpoint for which the hidden URLs are signed
_CLOSE_TIMEOUT_S = 0.1


class TemporaryGateway:
    """A gateway on a free port of one address. `url` is empty until it has started."""

    def __init__(self, host: str, *, serves_s3: bool, client: Callable[[], Awaitable[Client | None]]) -> None:
        """`client` returns a connected client for each request, or None while no node answers."""
        self.url, self.serves_s3 = "", serves_s3
        self._host, self._client = host, client
        self._links: dict[str, URL] = {}  # the path and query of a presigned URL, by token
        self._current: tuple[Client, S3Gateway] | None = None
        self._server = LimitedServer(self._handle)
        self._listening: asyncio.Server | None = None

    @property
    def has_links(self) -> bool:
        return bool(self._links)

    async def start(self) -> None:
        """Listen for connections. Raises OSError if the address cannot be bound."""
        self._listening = await asyncio.get_running_loop().create_server(self._connection, self._host, 0)
        self.url = f"http://{self._host}:{self._listening.sockets[0].getsockname()[1]}"

    async def stop(self) -> None:
        """Forget all links, stop listening and abort the downloads in progress."""
        self._links.clear()
        if self._listening is not None:
            self._listening.close()
        self._server.pre_shutdown()
        await self._server.shutdown(_CLOSE_TIMEOUT_S)

    async def add_link(self, client: Client, key: str, for_s: float) -> str:
        """Return a short link to the file `key` that is valid for `for_s` seconds. Raises the errors of `link_to`."""
        signed = urlsplit(await link_to(client, key, for_s, _INTERNAL))
        token = secrets.token_urlsafe(TOKEN_BYTES)
        self._links[token] = URL(f"{signed.path}?{signed.query}", encoded=True)
        return f"{self.url}/{token}/{_download_name(key)}"

    def _connection(self) -> S3Connection:
        return connection_to(self._server)

    async def _handle(self, request: BaseRequest) -> web.StreamResponse:
        signed = self._links.get(request.raw_path.removeprefix("/").partition("/")[0])
        if signed is not None and request.method in ("GET", "HEAD"):
            return await self._serve_link(request, signed)
        if self.serves_s3:
            return await self._forward(request)
        return web.Response(status=404, text="There is no such link.\n")

    async def _serve_link(self, request: BaseRequest, signed: URL) -> web.StreamResponse:
        """Respond to the request for a short link as if it were for the presigned URL `signed`."""
        headers = request.headers.copy()
        headers["host"] = urlsplit(_INTERNAL).netloc
        response = await self._forward(request.clone(rel_url=signed, headers=headers))
        is_error = response.status >= HTTPStatus.BAD_REQUEST
        if is_error and isinstance(response, web.Response) and response.content_type == "application/xml":
            is_gone = response.status in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND)
            response.content_type = "text/plain"  # the error document of S3 would reveal the file's path
            response.text = "This link no longer works.\n" if is_gone else f"{response.reason}\n"
        return response

    async def _forward(self, request: BaseRequest) -> web.StreamResponse:
        """Pass a request to the S3 gateway of the current client."""
        client = await self._client()
        if client is None:
            return web.Response(status=503, text="No node answers. Try again later.\n", headers={"retry-after": "5"})
        if self._current is None or self._current[0] is not client:
            self._current = client, S3Gateway(client)
        return await self._current[1].handle(request)


def _download_name(key: str) -> str:
    """Return the end of a link, under which browsers save the file. A long name loses its start, not its extension."""
    name = key.rpartition("/")[2][-NAME_CHARACTERS_MAX:]
    while len(quote(name)) > NAME_CHARACTERS_MAX:
        name = name[1:]
    return quote(name)
