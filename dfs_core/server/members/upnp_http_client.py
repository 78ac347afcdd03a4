"""An HTTP client for UPnP that connects only to the router, whatever URLs the router's responses contain."""

from __future__ import annotations

from urllib.parse import urlsplit

from aiohttp import ClientError, ClientSession, ClientTimeout
from async_upnp_client.client import UpnpRequester
from async_upnp_client.const import HttpRequest, HttpResponse
from async_upnp_client.exceptions import UpnpConnectionError

RESPONSE_BYTES_MAX = 1 << 20
_TIMEOUT = ClientTimeout(total=10.0)


class RouterRequester(UpnpRequester):
    """Send UPnP requests to `host` only, since URLs in a router's description and redirects could lead anywhere."""

    def __init__(self, host: str) -> None:
        self._host = host

    async def async_http_request(self, http_request: HttpRequest) -> HttpResponse:
        if urlsplit(http_request.url).hostname != self._host:
            raise UpnpConnectionError(
                f"refusing to request {http_request.url!r}, which is on another machine than the router"
            )
        try:
            async with (
                ClientSession(timeout=_TIMEOUT) as http,
                http.request(
                    http_request.method,
                    http_request.url,
                    headers=http_request.headers,
                    data=http_request.body,
                    allow_redirects=False,
                ) as response,
            ):
                body = bytearray()
                async for part in response.content.iter_any():
                    body += part
                    if len(body) > RESPONSE_BYTES_MAX:
                        raise UpnpConnectionError("the router's response is too long")
                return HttpResponse(response.status, response.headers, body.decode(errors="replace"))
        except (ClientError, TimeoutError, ValueError) as error:
            raise UpnpConnectionError(repr(error)) from error
