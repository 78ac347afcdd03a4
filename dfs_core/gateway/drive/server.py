"""The HTTP layer of the drive: check the connection and the login, route the request, and send errors as text.

It has the limits of the S3 gateway's HTTP layer, and likewise acts only on reads that a majority has confirmed. It must
never share a port with that gateway, which serves uploaded HTML unchanged.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from functools import partial

from aiohttp import web
from aiohttp.http_exceptions import LineTooLong

from dfs_core.client import Client, DfsError, QuotaExceeded, confirmed_reads
from dfs_core.client.connections.acting_key import act_for
from dfs_core.gateway.drive import (
    dav_xml,
    link_routes,
    link_visits,
    lock_methods,
    login,
    page_files,
    page_routes,
    properties,
    webdav,
)
from dfs_core.gateway.drive.drive_request import DriveRequest
from dfs_core.gateway.drive.errors import QUOTA_HEADER, DriveError, drive_error
from dfs_core.gateway.drive.failed_uploads import FailedUploads
from dfs_core.gateway.drive.files import Files
from dfs_core.gateway.drive.locks import Locks
from dfs_core.gateway.drive.permissions import Permissions
from dfs_core.gateway.drive.responses import ALLOW, XML, json_reply, reply
from dfs_core.gateway.drive.running_requests import RunningRequests
from dfs_core.gateway.drive.space import SpaceCache
from dfs_core.gateway.drive.thumbnails import Thumbnails
from dfs_core.gateway.drive.unfilled_files import UnfilledFiles
from dfs_core.gateway.s3 import server as s3_server
from dfs_core.gateway.s3.dispatch import S3Dispatcher
from dfs_core.gateway.s3.errors import S3Error
from dfs_core.gateway.s3.http_sender import sender_of
from dfs_core.gateway.s3.quotas import disclose
from dfs_core.gateway.s3.request import failing_over
from dfs_core.model.shared_links import check_drive_url

LINGER_S = 30.0  # a browser shows the status of a refused upload only if it can finish sending
_LINGER_BYTES_MAX, SHORT_LINGER_S = 512 * 2**20, 2.0  # a longer body would rarely end in time
_HEADER_BYTES_MAX = 32 * 1024  # a browser also sends the cookies of the other applications on this host
_TOO_LONG = "The address or a header of this request is too long. In a browser, delete the cookies of this host."

log = logging.getLogger("dfs.drive")


class _DriveConnection(web.RequestHandler):
    """A client's HTTP connection. Malformed HTTP requests are not logged."""

    __slots__ = ()

    def handle_error(
        self, request: web.BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        if status != 400:
            log.error("%s %r failed", request.method, request.path, exc_info=exc)
        if request.writer.output_size > 0:
            raise ConnectionError("the response has already started")
        invalid = _TOO_LONG if isinstance(exc, LineTooLong) else "This is not a valid HTTP request."
        response = reply(status, invalid if status == 400 else "The drive has failed.")
        response.force_close()
        return response


def connection_to(server: web.Server) -> web.RequestHandler:
    """Return the asyncio protocol for a new connection to a `server` whose handler is `Drive.handle`."""
    return s3_server.limited_connection(_DriveConnection, server, linger_s=LINGER_S, header_bytes_max=_HEADER_BYTES_MAX)


def _error_response(request: web.BaseRequest, error: DriveError) -> web.Response:
    if error.status == 507 and login.PAGE_HEADER not in request.headers:
        document = dav_xml.no_room_document(error.text, is_quota=QUOTA_HEADER in error.headers)
        return reply(507, document, XML, error.headers)
    return reply(error.status, error.text, headers=error.headers)


def _opens_in_tab(request: web.BaseRequest) -> bool:
    """Return whether a browser opens the address of a file or folder in a tab, as from a bookmark or a message."""
    return request.method == "GET" and request.headers.get("sec-fetch-dest") == "document" and not request.query_string


class Drive:
    """The HTTP request handler of the drive. It serves a cluster's files through one `Client`."""

    def __init__(self, client: Client, *, thumbnails: bool = True, url: str = "") -> None:
        """`url` is the public address, without which members cannot create links."""
        self._client, self._dispatcher, self._logins = client, S3Dispatcher(client), login.Logins(client)
        self._locks, self._static = Locks(), page_files.StaticFiles()
        self._unfilled = UnfilledFiles(client)
        self._in_flight, self._failed_uploads = 0, FailedUploads()
        self._running = RunningRequests()
        self._thumbnails = Thumbnails(enabled=thumbnails)
        self._routes = (
            page_routes.ROUTES | page_routes.archive_routes() | link_routes.routes(url and check_drive_url(url))
        )
        self._visits = link_visits.LinkVisits(client, self._dispatcher, self._thumbnails)
        self._methods: dict[str, Callable[[DriveRequest], Awaitable[web.StreamResponse]]] = {
            "GET": webdav.get,
            "HEAD": webdav.get,
            "PUT": partial(webdav.put, failed_uploads=self._failed_uploads),
            "DELETE": partial(webdav.delete, failed_uploads=self._failed_uploads),
            "MKCOL": webdav.mkcol,
            "COPY": partial(webdav.transfer, failed_uploads=self._failed_uploads, move=False),
            "MOVE": partial(webdav.transfer, failed_uploads=self._failed_uploads, move=True),
            "PROPFIND": partial(properties.propfind, space=SpaceCache()),
            "PROPPATCH": properties.proppatch,
            "LOCK": partial(lock_methods.lock, failed_uploads=self._failed_uploads),
            "UNLOCK": lock_methods.unlock,
        }

    async def aclose(self) -> None:
        """End the drive's child processes and tasks. Call this after the last request."""
        self._locks.close()
        self._thumbnails.close()

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Handle one HTTP request and return its response. A client that disconnects is not treated as an error."""
        self._in_flight += 1
        try:
            with self._failed_uploads.watching(request), confirmed_reads(), failing_over():
                if self._in_flight > s3_server.REQUESTS_MAX:
                    raise DriveError(503, "The drive is busy. Try again in a moment.", {"retry-after": "1"})
                with self._running.watching(request):
                    response = await self._respond(request)
        except (DriveError, S3Error, DfsError) as error:
            known = drive_error(error)
            if isinstance(cause := error.__cause__ or error, DfsError) and known.status >= 500:
                log.warning("%s %r: %s", request.method, request.path, cause)
            response = _error_response(request, known)
        except (ConnectionError, web.RequestPayloadError) as error:
            error.__traceback__ = None  # `request` holds the error, whose traceback would keep the buffers alive
            request.protocol.force_close()
            return reply(400)
        finally:
            self._in_flight -= 1
        if not request.content.is_eof():
            response.force_close()  # the unread body, if it is sent, would be parsed as the next request
            unread = (request.content_length or 0) - request.content.total_bytes
            if unread > _LINGER_BYTES_MAX and request.transport:
                asyncio.get_running_loop().call_later(SHORT_LINGER_S, request.transport.abort)
        return response

    async def _respond(self, request: web.BaseRequest) -> web.StreamResponse:
        login.check_connection(request)
        method, query = request.method, request.query
        if method == "OPTIONS":  # Explorer sends it without a login
            return reply(200, headers={"dav": "1, 2", "ms-author-via": "DAV", **ALLOW})
        is_visit = link_visits.is_visit(request)
        url = "/" if is_visit and link_visits.asks_for_page(request) else request.raw_path
        if (static := self._static.response(request, url)) is not None:
            return static
        if not is_visit and _opens_in_tab(request) and not await self._is_signed_in(request):
            return reply(302, headers={"location": f"/#{request.raw_path}"})  # the page keeps this through the login
        login.check_site(request)
        if is_visit:
            return await self._visits.respond(request)
        if method == "POST" and "running" in query:  # without a login, because only its sender knows an id
            return json_reply(self._running.is_running(query["running"]))
        if method == "POST" and "logout" in query:
            login.set_cookie(request, response := reply(204), None)
            return response
        signs_in = method == "POST" and "login" in query
        key = await self._logins.authenticate(request, signs_in=signs_in)
        act_for(key.name)
        permissions = Permissions(self._dispatcher, key, sender_of(request))
        if signs_in:
            login.set_cookie(request, response := await page_routes.session(permissions), key)
            return response
        routes = (self._routes.get((method, name)) for name in query)
        if (handler := next(filter(None, routes), self._methods.get(method))) is None:
            raise DriveError(405, "The drive does not support this method.", ALLOW)
        files = Files(self._client, self._dispatcher, permissions)
        try:
            answer = await handler(DriveRequest(request, files, self._locks, self._unfilled, self._thumbnails))
        except QuotaExceeded as error:
            await disclose(error, permissions.may_list_folder)
            raise
        login.renew_cookie(request, answer, key)
        return answer

    async def _is_signed_in(self, request: web.BaseRequest) -> bool:
        try:
            await self._logins.authenticate(request, signs_in=False)
        except DriveError:
            return False
        return True
