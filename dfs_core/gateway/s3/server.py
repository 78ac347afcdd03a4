"""The HTTP layer of the S3 gateway: parse and authenticate each request, and send its response or S3 error.

Every resource that a client can consume is bounded: the size of headers and the time to send them (aiohttp), bodies
(`body.py`), XML documents, the time that a block may take in either direction, and the number of concurrent requests.

Each request runs within `confirmed_reads`, so no handler sees an answer that a majority has not confirmed, and no cache
holds one. The few reads that may do without a majority (`stale_reads.py`) are repeated with caches of their own.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import secrets
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Generic, TypeVar
from urllib.parse import parse_qsl, quote, unquote, urlsplit

from aiohttp import web
from aiohttp.web_request import BaseRequest

from dfs_core.client import AccessKey, Client, DfsError, KeyNotFound, NoMajority, confirmed_reads
from dfs_core.client.connections.read_scope import OTHER_NODES_S
from dfs_core.gateway.http.socket_reader import READ_BYTES_MAX
from dfs_core.gateway.http.transfer_buffers import is_crowded
from dfs_core.gateway.s3 import own_cluster, stale_reads
from dfs_core.gateway.s3.body import Body
from dfs_core.gateway.s3.checksums import HEADERS
from dfs_core.gateway.s3.cors import cors_headers
from dfs_core.gateway.s3.dispatch import S3Dispatcher
from dfs_core.gateway.s3.download_streaming import send_blocks
from dfs_core.gateway.s3.errors import S3Error, slow_down
from dfs_core.gateway.s3.http_sender import headers_of, sender_of
from dfs_core.gateway.s3.key_mapping import SIGNER
from dfs_core.gateway.s3.metadata import hoisted_headers
from dfs_core.gateway.s3.post_object import read_form
from dfs_core.gateway.s3.request import (
    Access,
    GrantedAccess,
    S3Request,
    S3Response,
    failing_over,
    page_of,
    s3_error,
    subresources,
)
from dfs_core.gateway.s3.s3_xml import to_xml
from dfs_core.gateway.s3.signing import V2_RESOURCE, Claim, SignedRequest, read_claim
from dfs_core.util.shield import shield

REQUESTS_MAX = 256
IDLE_MAX_S = 75.0  # timeout for an idle connection, and for receiving a request's headers
_READ_BUFFER_BYTES = 16 * 1024  # aiohttp stops reading at twice this; the rest waits in the kernel
ACCESS_CACHE_TTL_S = 0.5
KEEPALIVE_INTERVAL_S = 10.0  # after this long, a slow operation sends spaces as a keep-alive, as S3 does
_QUERY_FIELDS_MAX = 100
_LOCAL = "localhost"
_HEALTH = "/minio/health/"  # polled by load balancers and `mc ready`

Found = TypeVar("Found")
Handler = TypeVar("Handler", bound=web.RequestHandler)
log = logging.getLogger("dfs.s3")


class RequestContent:
    """The raw body of an HTTP request. If the client expects `100 Continue`, that is sent at the first read."""

    def __init__(self, request: BaseRequest) -> None:
        self._request = request
        self.expects_continue = request.headers.get("expect", "").lower() == "100-continue"

    async def send_continue(self) -> None:
        """Send `100 Continue` if the client is still waiting for it."""
        if self.expects_continue:
            self.expects_continue = False
            await self._request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            self._request.writer.output_size = 0

    async def readany(self) -> bytes:
        await self.send_continue()
        content = self._request.content
        if not is_crowded() and hasattr(content, "set_read_chunk_size"):  # older releases of aiohttp lack it
            content.set_read_chunk_size(READ_BYTES_MAX)  # pausing after each read costs half as much CPU time again
        return await content.readany()


class EmptyContent:
    """An empty body, for methods that take none. Any body that the client sends anyway is not read."""

    async def readany(self) -> bytes:
        return b""


_WITHOUT_BODY = ("GET", "HEAD", "DELETE")
NO_BODY = Body(EmptyContent(), {})


class S3Connection(web.RequestHandler):
    """A client's HTTP connection. Malformed HTTP requests get an S3 error response and are not logged."""

    __slots__ = ()

    def handle_error(
        self, request: BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        if status == 400:
            error = S3Error("InvalidRequest", (message or "This is not a valid HTTP request").splitlines()[0][:200])
        else:
            log.error("%s %s failed", request.method, request.path, exc_info=exc)
            error = S3Error("InternalError", "We encountered an internal error. Please try again")
        if request.writer.output_size > 0:
            raise ConnectionError(
                "cannot send an error because the response has already started; closing the connection"
            )
        response = web.Response(
            status=error.status, content_type="application/xml", body=_error_document(error, request, "")
        )
        response.force_close()
        return response


def connection_to(server: web.Server) -> S3Connection:
    """Return the asyncio protocol for a new connection. `server` tracks all connections and calls their handler."""
    return limited_connection(S3Connection, server, linger_s=2.0)


def limited_connection(
    kind: type[Handler], server: web.Server, *, linger_s: float, header_bytes_max: int = 8190
) -> Handler:
    """Return a connection with the gateway's limits. It discards an unread request body for up to `linger_s`."""
    return kind(
        server,
        loop=asyncio.get_running_loop(),
        access_log=None,  # type: ignore[arg-type] # no access log
        keepalive_timeout=IDLE_MAX_S,
        read_bufsize=_READ_BUFFER_BYTES,
        auto_decompress=False,
        lingering_time=linger_s,
        max_field_size=header_bytes_max,
    )


class S3Gateway:
    """The HTTP request handler of the S3 gateway. It serves a cluster's files to S3 clients through one `Client`."""

    def __init__(self, client: Client, domains: Sequence[str] = (), *, allow_stale_reads: bool = False) -> None:
        """Create a gateway that accepts the host name BUCKET.DOMAIN for `localhost` and for each of `domains`.

        With `allow_stale_reads`, a GET or HEAD that no majority confirms is answered from the node's own catalog.
        """
        self._allow_stale_reads = allow_stale_reads
        self._confirmed, self._unconfirmed = _Responder(client, domains), _Responder(client, domains)
        self._in_flight = 0
        self._client, self._cluster_mark = client, ""
        self.lifecycle = self._confirmed.dispatcher.lifecycle

    async def handle(self, request: BaseRequest) -> web.StreamResponse:
        """Handle one HTTP request and return its response. A client that disconnects is not treated as an error."""
        headers = {"x-amz-request-id": secrets.token_hex(8).upper(), "server": "dfs"}  # sent with every response
        content = RequestContent(request)
        self._in_flight += 1
        try:
            if self._in_flight > REQUESTS_MAX and not request.raw_path.startswith(_HEALTH):
                raise slow_down()
            with failing_over():
                if asked := request.headers.get(own_cluster.ASKS):
                    self._cluster_mark = self._cluster_mark or await own_cluster.cluster_mark(self._client)
                    headers |= {own_cluster.CONFIRMS: asked} if asked == self._cluster_mark else {}
                return await self._respond(request, content, headers)
        except S3Error as error:
            return await self._error_response(request, content, error, headers)
        except DfsError as error:
            if isinstance(error, NoMajority) and not self._allow_stale_reads:
                error = stale_reads.refusal(request.method, error)
            if not request.raw_path.startswith(_HEALTH):  # a load balancer polls every second
                log.warning("%s %s: %s", request.method, request.path, error)
            return await self._error_response(request, content, s3_error(error), headers)
        except (ConnectionError, web.RequestPayloadError) as error:  # the client disconnected
            error.__traceback__ = None  # `request` holds the error, whose traceback would keep the buffers alive
            request.protocol.force_close()
            return web.Response(status=400)
        finally:
            self._in_flight -= 1

    async def _respond(
        self, request: BaseRequest, content: RequestContent, common: dict[str, str]
    ) -> web.StreamResponse:
        """Execute a request and send its response.

        Raises NoMajority if the response must be up to date, but no majority of the voters confirms that it is.
        """
        path, query = _target(request)
        may_be_stale = stale_reads.is_allowed(request.method, query, every_read=self._allow_stale_reads)
        quick = may_be_stale or path.startswith(_HEALTH)
        with confirmed_reads(OTHER_NODES_S) if quick else confirmed_reads():
            try:
                result = await self._confirmed.respond(request, content, common)
            except NoMajority as error:
                if not may_be_stale:
                    raise
                no_majority = error
            else:
                return await self._send(request, result, common)
        try:
            result = await self._unconfirmed.respond(request, content, common)
        except (S3Error, DfsError) as error:
            if not self._allow_stale_reads and stale_reads.needs_confirmation(error):
                raise no_majority from None
            common |= stale_reads.MARK
            raise
        return await self._send(request, result, common | stale_reads.MARK)

    # -- responses

    async def _send(self, request: BaseRequest, result: S3Response, common: Mapping[str, str]) -> web.StreamResponse:
        if result.later is not None:
            return await self._send_later(request, result.later, common)
        headers = {**result.headers, **common}
        if result.stream is None:
            if request.method == "HEAD":
                return web.Response(status=result.status, headers=headers | {"content-length": str(result.size)})
            return web.Response(status=result.status, headers=headers, body=result.body)
        streamed = web.StreamResponse(status=result.status, headers=headers)
        streamed.content_length = result.size
        async with contextlib.aclosing(result.stream) as blocks:  # type: ignore[type-var]
            await streamed.prepare(request)
            try:
                await send_blocks(request, streamed, blocks)
            except DfsError as error:  # the status is already sent, so closing the connection is the only signal
                log.warning("GET %s was aborted: %s", request.path, error)
                request.protocol.force_close()
                return streamed
        await streamed.write_eof()
        return streamed

    async def _send_later(
        self, request: BaseRequest, later: Awaitable[S3Response], common: Mapping[str, str]
    ) -> web.StreamResponse:
        """Wait for a slow operation and send its response.

        After KEEPALIVE_INTERVAL_S, start a 200 response and send spaces periodically, so that the client does not time
        out. An error is then reported in the body.
        """
        task = asyncio.ensure_future(later)
        try:
            done, _ = await asyncio.wait([task], timeout=KEEPALIVE_INTERVAL_S)
            if done:
                return await self._send(request, await task, common)
            response = web.StreamResponse(headers={"content-type": "application/xml", **common})
            await response.prepare(request)
            declaration, _, _ = to_xml("Error", {}).partition(b"\n")
            await response.write(declaration)
            while not (await asyncio.wait([task], timeout=KEEPALIVE_INTERVAL_S))[0]:
                await response.write(b" ")
            try:
                body = task.result().body
            except (S3Error, DfsError) as error:
                known = error if isinstance(error, S3Error) else s3_error(error)
                body = _error_document(known, request, common["x-amz-request-id"])
            await response.write(body.removeprefix(declaration))
            await response.write_eof()
            return response
        finally:
            task.cancel()

    async def _error_response(
        self, request: BaseRequest, content: RequestContent, error: S3Error, common: Mapping[str, str]
    ) -> web.StreamResponse:
        headers = {**error.headers, **common, "content-type": "application/xml"}
        body = b"" if request.method == "HEAD" else _error_document(error, request, common["x-amz-request-id"])
        response = web.Response(status=error.status, headers=headers, body=body)
        if content.expects_continue or not request.content.is_eof():
            response.force_close()  # the unread body, if it is sent, would be parsed as the next request
        return response


class _Responder:
    """Parses, authenticates and executes HTTP requests. It caches access keys and buckets for up to a second."""

    def __init__(self, client: Client, domains: Sequence[str]) -> None:
        self._client, self._domains = client, domains
        self._access_keys = AccessCache(client)
        self.dispatcher = S3Dispatcher(client, sends_md5s=True)
        self._buckets = self.dispatcher.buckets

    async def respond(self, request: BaseRequest, content: RequestContent, common: dict[str, str]) -> S3Response:
        """Parse an HTTP request and return its S3 response.

        The CORS headers are added to `common` first, so that they are also sent with an error or a delayed response.
        """
        raw_path, raw_query = _target(request)
        headers = headers_of(request)
        try:
            query = parse_qsl(
                raw_query, keep_blank_values=True, errors="surrogateescape", max_num_fields=_QUERY_FIELDS_MAX
            )
            path = unquote(raw_path, errors="strict").removeprefix("/")
        except ValueError as error:
            raise S3Error("InvalidURI", f"Couldn't parse the specified URI: {error}") from None
        bucket = await self._bucket_of_host(headers.get("host", ""), creates=request.method == "PUT" and not path)
        by_host, key = bool(bucket), path
        if not by_host:
            bucket, _, key = path.partition("/")
        if request.method == "OPTIONS":  # CORS preflight requests are unsigned
            if "origin" not in headers or "access-control-request-method" not in headers:
                raise S3Error("InvalidRequest", "Insufficient information. Origin request header needed.")
            allowed = await self._cors(bucket, headers, "OPTIONS")
            if not allowed:
                raise S3Error("AccessDenied", "CORSResponse: This CORS request is not allowed")
            return S3Response(headers=allowed)
        common |= await self._cors(bucket, headers, request.method)
        signed = SignedRequest(request.method, raw_path, query, headers)
        return await self._authenticate_and_execute(request, content, signed, bucket, key, by_host=by_host)

    async def _cors(self, bucket: str, headers: Mapping[str, str], method: str) -> dict[str, str]:
        """Return the CORS response headers for a request to `bucket`, or {} if no CORS rule allows it."""
        if "origin" not in headers or not bucket:
            return {}
        try:
            found = await self._buckets.get(bucket)
            return cors_headers(found.documents.get("cors", ""), headers, method)
        except S3Error:
            return {}

    async def _bucket_of_host(self, host: str, *, creates: bool) -> str:
        """Return the bucket in the host name of a virtual-hosted-style request, or "" for a path-style request.

        NAME.localhost may also be the gateway's own name. So NAME counts as a bucket only if that bucket exists, or if
        the request `creates` it.
        """
        name = host.rpartition(":")[0] or host
        for domain in self._domains:
            bucket = name.removesuffix(f".{domain}")
            if bucket != name:
                return bucket
        bucket = name.removesuffix(f".{_LOCAL}")
        if bucket == name:
            return ""
        if not creates:
            try:
                await self._buckets.get(bucket)
            except S3Error:
                return ""
        return bucket

    async def _authenticate_and_execute(
        self,
        request: BaseRequest,
        content: RequestContent,
        signed: SignedRequest,
        bucket: str,
        key: str,
        *,
        by_host: bool,
    ) -> S3Response:
        """Authenticate a request and execute it. `by_host` is true if the host name, not the path, names the bucket."""
        query, headers = signed.query, dict(signed.headers)
        if request.method == "POST" and not key and not query and "authorization" not in headers:
            return await self._post_object(request, content, bucket)
        claim = read_claim(signed, time.time())
        peer = sender_of(request).peer
        if claim is None:
            if signed.path.startswith(_HEALTH) and request.method in ("GET", "HEAD"):
                await page_of(self._client, "", limit=1)  # a read that needs confirmation
                return S3Response()
            body = NO_BODY if request.method in _WITHOUT_BODY else _with_md5(Body(content, headers))
            return await self.dispatcher.execute(
                S3Request(
                    request.method,
                    bucket,
                    key,
                    dict(query),
                    headers,
                    GrantedAccess(),
                    body,
                    frozenset(),
                    peer,
                )
            )
        if claim.version == 2 and by_host:  # SigV2 signs the bucket as part of the path, and not the host name
            signed = signed._replace(path=f"/{bucket}{signed.path}")
        access = await self._access_of(claim)
        claim.check(signed, access.secret_access_key, head_as_get=access.name == SIGNER)
        if claim.version == 2 and subresources(dict(query)) - V2_RESOURCE:
            raise S3Error(
                "AccessDenied",
                "This request needs signature version 4; version 2 does not sign all of its query parameters",
            )
        if claim.presigned:
            headers |= hoisted_headers(query)
        if request.method in _WITHOUT_BODY:
            body = NO_BODY
        elif request.method == "POST" and any(name == "uploadId" for name, _ in query):  # CompleteMultipartUpload
            # Its checksum headers describe the whole object, not this body.
            body_headers = {name: value for name, value in headers.items() if name not in HEADERS}
            body = Body(content, body_headers, claim, access.secret_access_key)
        else:
            body = Body(content, headers, claim, access.secret_access_key)
            body = _with_md5(body) if claim.presigned else body
        parsed = S3Request(
            request.method, bucket, key, dict(query), headers, access, body, None, peer, url=_url(request)
        )
        return await self.dispatcher.execute(parsed)

    async def _post_object(self, request: BaseRequest, content: RequestContent, bucket: str) -> S3Response:
        """Handle POST Object (POST /bucket): an upload with an HTML form that carries the signature in a field."""
        await content.send_continue()
        form = await read_form(request)
        claim = form.claim()
        access: Access = GrantedAccess() if claim is None else await self._access_of(claim)
        if claim is not None:
            form.check(claim, access.secret_access_key, bucket, time.time())
        anyone = frozenset[str]() if claim is None else None
        sender = sender_of(request)
        headers = {**form.headers, **sender.browser_headers}
        body = _with_md5(Body(form, headers))
        stored = await self.dispatcher.execute(
            S3Request("PUT", bucket, form.key, {}, headers, access, body, anyone, sender.peer)
        )
        return form.response(stored, bucket, f"{_url(request).rstrip('/')}/{quote(form.key)}")

    async def _access_of(self, claim: Claim) -> Access:
        try:
            return await self._access_keys.find(claim.access_key_id)
        except KeyNotFound:
            raise S3Error(
                "InvalidAccessKeyId",
                "The access key id you provided does not exist",
                {"AWSAccessKeyId": claim.access_key_id},
            ) from None


class LookupCache(Generic[Found]):
    """Keeps each result of `look_up` for ACCESS_CACHE_TTL_S, so that a revocation takes effect within a second."""

    def __init__(self, look_up: Callable[[str], Awaitable[Found]]) -> None:
        self._look_up = look_up
        self._cache: dict[str, tuple[float, Found]] = {}
        self._lookups: dict[str, asyncio.Task[Found]] = {}

    async def find(self, id_: str) -> Found:
        """Return what has this id. Raises KeyNotFound if there is nothing."""
        at, found = self._cache.get(id_, (-ACCESS_CACHE_TTL_S, None))
        now = time.monotonic()
        if found is None or now - at >= ACCESS_CACHE_TTL_S:
            self._cache.pop(id_, None)
            if id_ not in self._lookups:  # concurrent requests share one lookup
                self._lookups[id_] = asyncio.ensure_future(self._look_up(id_))
                self._lookups[id_].add_done_callback(lambda _: self._lookups.pop(id_, None))
            found = await shield(self._lookups[id_])
            self._cache[id_] = now, found
        return found


class AccessCache(LookupCache[AccessKey]):
    """Looks up access keys with their secrets, by their ids."""

    def __init__(self, client: Client) -> None:
        super().__init__(client.find_access)


def _with_md5(body: Body) -> Body:
    """Make `body` compute its MD5, whatever its size. This is for anonymous, presigned and form uploads.

    Such uploads do not come from an S3 SDK, and their senders (GitLab, for example) compare the ETag with their own
    MD5. No other digest is computed for these bodies.
    """
    body.add_digest("md5")
    return body


def _target(request: BaseRequest) -> tuple[str, str]:
    """Return the raw path and query of a request.

    `urlsplit` is avoided for a plain path, because it would take two leading slashes for the start of a host name.
    """
    raw = request.raw_path
    if not raw.startswith("/"):  # an absolute URL, as sent to a proxy
        with contextlib.suppress(ValueError):
            found = urlsplit(raw)
            return found.path, found.query
    path, _, query = raw.partition("?")
    return path, query


def _url(request: BaseRequest) -> str:
    """Return the URL that the client requested, without its query. Honours X-Forwarded-Proto from a TLS proxy."""
    scheme = request.headers.get("x-forwarded-proto", "")
    if scheme not in ("http", "https"):
        scheme = "https" if request.secure else "http"
    return f"{scheme}://{request.headers.get('host', '')}{_target(request)[0]}"


def _error_document(error: S3Error, request: BaseRequest, request_id: str) -> bytes:
    return to_xml(
        "Error",
        {
            "Code": error.code,
            "Message": error.text,
            "Resource": unquote(_target(request)[0]),
            "RequestId": request_id,
            **error.details,
        },
        namespace="",
    )
