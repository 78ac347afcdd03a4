"""The HTTP side of the S3 endpoint: who asks, for what, and the answer or an error that S3 clients understand.

Everything a client can make grow is bounded: its headers and their time (aiohttp), bodies (`body`), documents, how long
a block may take in either direction, and how many requests are answered at once.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import secrets
import time
from collections.abc import Awaitable, Mapping, Sequence
from urllib.parse import parse_qsl, quote, unquote, urlsplit

from aiohttp import web
from aiohttp.web_request import BaseRequest

from dfs_core.client import Client, DfsError, KeyNotFound
from dfs_core.gateway.body import Body
from dfs_core.gateway.checksums import HEADERS
from dfs_core.gateway.cors import cors_headers
from dfs_core.gateway.dispatch import Service
from dfs_core.gateway.errors import S3Error
from dfs_core.gateway.metadata import hoisted
from dfs_core.gateway.post_object import read_form
from dfs_core.gateway.request import (
    Access,
    Granted,
    Peer,
    S3Request,
    S3Response,
    from_any_node,
    s3_error,
    subresources,
)
from dfs_core.gateway.s3_xml import written
from dfs_core.gateway.signing import V2_RESOURCE, Claim, SignedRequest, read_claim
from dfs_core.gateway.streaming import send_blocks

REQUESTS_MAX = 256
IDLE_MAX_S = 75.0  # for a connection without a request, and for the headers of one
_READ_BUFFER_BYTES = 256 * 1024
_ACCESS_KNOWN_FOR_S = 0.5
ANSWER_AFTER_S = 10.0  # a long operation sends spaces from then on, as S3 does
_QUERY_FIELDS_MAX = 100
_OF_BROWSER = ("referer", "user-agent")  # what policies ask for, and a form has no fields for
_OF_MINIO = ("x-minio-force-delete", "x-minio-extract")  # delete all that is below; read files within a zip file
_LOCAL = "localhost"
_HEALTH = "/minio/health/"  # load balancers and `mc ready` ask there

log = logging.getLogger("dfs.s3")


class _Content:
    """The body of a request. `100 Continue` is sent at the first read."""

    def __init__(self, request: BaseRequest) -> None:
        self._request = request
        self.awaited = request.headers.get("expect", "").lower() == "100-continue"

    async def want(self) -> None:
        """Tell a client that waits to send the body."""
        if self.awaited:
            self.awaited = False
            await self._request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            self._request.writer.output_size = 0

    async def readany(self) -> bytes:
        await self.want()
        return await self._request.content.readany()


class _Nothing:
    """The body of requests that need none. What a client sends nevertheless is not read."""

    async def readany(self) -> bytes:
        return b""


_WITHOUT_BODY = ("GET", "HEAD", "DELETE")
_NO_BODY = Body(_Nothing(), {})


class Connection(web.RequestHandler):
    """A client's connection. Requests that are not HTTP are answered with an S3 error and not logged."""

    __slots__ = ()

    def handle_error(
        self, request: BaseRequest, status: int = 500, exc: BaseException | None = None, message: str | None = None
    ) -> web.StreamResponse:
        if status == 400:
            error = S3Error("InvalidRequest", (message or "This is no HTTP request").splitlines()[0][:200])
        else:
            log.error("%s %s failed", request.method, request.path, exc_info=exc)
            error = S3Error("InternalError", "We encountered an internal error. Please try again")
        if request.writer.output_size > 0:
            raise ConnectionError("the answer has begun, so it can only be cut off")
        response = web.Response(
            status=error.status, content_type="application/xml", body=_error_document(error, request, "")
        )
        response.force_close()
        return response


class Endpoint:
    """Answers the requests of S3 clients with the files of one node's cluster."""

    def __init__(self, client: Client, domains: Sequence[str] = ()) -> None:
        """`domains`: host names below which each bucket has one of its own, besides `localhost`."""
        self._client, self._domains = client, domains
        self._access: dict[str, tuple[float, Access]] = {}
        self._asking: dict[str, asyncio.Task[Access]] = {}
        self._under_way = 0
        self._service = Service(client)
        self._buckets, self.lifecycle = self._service.buckets, self._service.lifecycle

    def connection(self, server: web.Server) -> Connection:
        """The protocol of a new connection. `server` keeps all of them and calls `handle`."""
        return Connection(
            server,
            loop=asyncio.get_running_loop(),
            access_log=None,  # type: ignore[arg-type]  # none is written
            keepalive_timeout=IDLE_MAX_S,
            read_bufsize=_READ_BUFFER_BYTES,
            auto_decompress=False,
            lingering_time=2.0,
        )

    async def handle(self, request: BaseRequest) -> web.StreamResponse:
        """Answer one request. A client that disconnected is not an error."""
        headers = {"x-amz-request-id": secrets.token_hex(8).upper(), "server": "dfs"}  # of every answer
        content = _Content(request)
        self._under_way += 1
        try:
            if self._under_way > REQUESTS_MAX and not request.raw_path.startswith(_HEALTH):
                raise S3Error("SlowDown", "Please reduce your request rate", headers={"retry-after": "1"})
            answer = await self._answer(request, content, headers)
            return await self._send(request, answer, headers)
        except S3Error as error:
            return await self._refuse(request, content, error, headers)
        except DfsError as error:
            log.warning("%s %s: %s", request.method, request.path, error)
            return await self._refuse(request, content, s3_error(error), headers)
        except (ConnectionError, web.RequestPayloadError) as error:  # the client went away
            error.__traceback__ = None  # `request` keeps the error, which would keep the memory of the transfer
            request.protocol.force_close()
            return web.Response(status=400)
        finally:
            self._under_way -= 1

    async def _answer(self, request: BaseRequest, content: _Content, common: dict[str, str]) -> S3Response:
        """`common` gets the headers that a web page needs to read the answer, or the error, however late it comes."""
        raw_path, raw_query = _target(request)
        headers = {name.lower(): ",".join(request.headers.getall(name)) for name in request.headers}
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
        if request.method == "OPTIONS":  # browsers ask without a signature
            if "origin" not in headers or "access-control-request-method" not in headers:
                raise S3Error("InvalidRequest", "Insufficient information. Origin request header needed.")
            allowed = await self._cors(bucket, headers, "OPTIONS")
            if not allowed:
                raise S3Error("AccessDenied", "CORSResponse: This CORS request is not allowed")
            return S3Response(headers=allowed)
        common |= await self._cors(bucket, headers, request.method)
        signed = SignedRequest(request.method, raw_path, query, headers)
        return await self._identified(request, content, signed, bucket, key, by_host=by_host)

    async def _cors(self, bucket: str, headers: Mapping[str, str], method: str) -> dict[str, str]:
        """What lets a web page of another host read the answer."""
        if "origin" not in headers or not bucket:
            return {}
        try:
            found = await self._buckets.get(bucket)
            return cors_headers(found.documents.get("cors", ""), headers, method)
        except (S3Error, DfsError):
            return {}

    async def _bucket_of_host(self, host: str, *, creates: bool) -> str:
        """The bucket that the host name begins with; empty: the path names it.

        Below `localhost`, an endpoint may have any name, so there must be such a bucket, or the request `creates` it.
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

    async def _identified(
        self,
        request: BaseRequest,
        content: _Content,
        signed: SignedRequest,
        bucket: str,
        key: str,
        *,
        by_host: bool,
    ) -> S3Response:
        """Find out who asks, and answer. `by_host`: the host name, and not the path, begins with the bucket."""
        query, headers = signed.query, dict(signed.headers)
        if request.method == "POST" and not key and not query and "authorization" not in headers:
            return await self._posted(request, content, bucket)
        claim = read_claim(signed, time.time())
        if claim is None:
            if signed.path.startswith(_HEALTH) and request.method in ("GET", "HEAD"):
                return S3Response(200 if (await self._client.status()).leader else 503)
            body = _NO_BODY if request.method in _WITHOUT_BODY else _sent_by_hand(Body(content, headers))
            return await self._repeated(
                S3Request(
                    request.method, bucket, key, dict(query), headers, Granted(), body, frozenset(), _peer(request)
                )
            )
        if claim.version == 2 and by_host:  # it signs the bucket, but not the host name
            signed = signed._replace(path=f"/{bucket}{signed.path}")
        access = await self._access_of(claim)
        claim.check(signed, access.secret_access_key)
        if claim.version == 2 and subresources(dict(query)) - V2_RESOURCE:
            raise S3Error("AccessDenied", "This needs signature version 4: version 2 would not cover it")
        if claim.presigned:
            headers |= hoisted(query)
        if request.method in _WITHOUT_BODY:
            body = _NO_BODY
        elif request.method == "POST" and any(name == "uploadId" for name, _ in query):  # checksums of the object
            own = {name: value for name, value in headers.items() if name not in HEADERS}
            body = Body(content, own, claim, access.secret_access_key)
        else:
            body = Body(content, headers, claim, access.secret_access_key)
            body = _sent_by_hand(body) if claim.presigned else body
        parsed = S3Request(
            request.method, bucket, key, dict(query), headers, access, body, None, _peer(request), url=_url(request)
        )
        return await self._repeated(parsed)

    async def _repeated(self, parsed: S3Request) -> S3Response:
        """Carry it out. What only reads goes on with another node if its own ends."""
        if parsed.method in ("GET", "HEAD"):
            return await from_any_node(lambda: self._service.carry_out(parsed))
        return await self._service.carry_out(parsed)

    async def _posted(self, request: BaseRequest, content: _Content, bucket: str) -> S3Response:
        """POST /bucket with an HTML form, which has the signature in a field."""
        await content.want()
        form = await read_form(request)
        claim = form.claim()
        access: Access = Granted() if claim is None else await self._access_of(claim)
        if claim is not None:
            form.check(claim, access.secret_access_key, bucket, time.time())
        anyone = frozenset[str]() if claim is None else None
        headers = form.headers | {name: request.headers[name] for name in _OF_BROWSER if name in request.headers}
        body = _sent_by_hand(Body(form, headers))
        stored = await self._service.carry_out(
            S3Request("PUT", bucket, form.key, {}, headers, access, body, anyone, _peer(request))
        )
        return form.answer(stored, bucket, f"{_url(request).rstrip('/')}/{quote(form.key)}")

    async def _access_of(self, claim: Claim) -> Access:
        at, access = self._access.get(claim.access_key_id, (-_ACCESS_KNOWN_FOR_S, None))
        now = time.monotonic()
        if access is None or now - at >= _ACCESS_KNOWN_FOR_S:
            self._access.pop(claim.access_key_id, None)
            id_ = claim.access_key_id
            if id_ not in self._asking:  # requests that come meanwhile share the question
                self._asking[id_] = asyncio.ensure_future(from_any_node(lambda: self._client.find_access(id_)))
                self._asking[id_].add_done_callback(lambda _: self._asking.pop(id_, None))
            try:
                access = await asyncio.shield(self._asking[id_])
            except KeyNotFound:
                raise S3Error(
                    "InvalidAccessKeyId",
                    "The access key id you provided does not exist",
                    {"AWSAccessKeyId": claim.access_key_id},
                ) from None
            self._access[claim.access_key_id] = now, access
        return access

    # -- answers

    async def _send(self, request: BaseRequest, answer: S3Response, common: Mapping[str, str]) -> web.StreamResponse:
        if answer.later is not None:
            return await self._send_later(request, answer.later, common)
        headers = {**answer.headers, **common}
        if answer.stream is None:
            if request.method == "HEAD":
                return web.Response(status=answer.status, headers=headers | {"content-length": str(answer.size)})
            return web.Response(status=answer.status, headers=headers, body=answer.body)
        streamed = web.StreamResponse(status=answer.status, headers=headers)
        streamed.content_length = answer.size
        async with contextlib.aclosing(answer.stream) as blocks:  # type: ignore[type-var]
            await streamed.prepare(request)
            try:
                await send_blocks(request, streamed, blocks)
            except DfsError as error:  # the status was sent: only a closed connection can report it
                log.warning("GET %s was cut off: %s", request.path, error)
                request.protocol.force_close()
                return streamed
        await streamed.write_eof()
        return streamed

    async def _send_later(
        self, request: BaseRequest, later: Awaitable[S3Response], common: Mapping[str, str]
    ) -> web.StreamResponse:
        """Wait for a long operation. After a while the answer begins, with spaces: so the client goes on waiting."""
        task = asyncio.ensure_future(later)
        try:
            done, _ = await asyncio.wait([task], timeout=ANSWER_AFTER_S)
            if done:
                return await self._send(request, await task, common)
            response = web.StreamResponse(headers={"content-type": "application/xml", **common})
            await response.prepare(request)
            declaration, _, _ = written("Error", {}).partition(b"\n")
            await response.write(declaration)
            while not (await asyncio.wait([task], timeout=ANSWER_AFTER_S))[0]:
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

    async def _refuse(
        self, request: BaseRequest, content: _Content, error: S3Error, common: Mapping[str, str]
    ) -> web.StreamResponse:
        headers = {**error.headers, **common, "content-type": "application/xml"}
        body = b"" if request.method == "HEAD" else _error_document(error, request, common["x-amz-request-id"])
        response = web.Response(status=error.status, headers=headers, body=body)
        if content.awaited or not request.content.is_eof():
            response.force_close()  # the client may or may not send its body: the next request would be read from it
        return response


def _sent_by_hand(body: Body) -> Body:
    """The body of a request that no S3 library has made, whatever its size.

    Such programs, GitLab for example, compare the ETag with their own MD5. Nothing else of these bodies is hashed.
    """
    body.also("md5")
    return body


def _target(request: BaseRequest) -> tuple[str, str]:
    """Path and query. The path may begin with two slashes, which `urlsplit` would take for the beginning of a host."""
    raw = request.raw_path
    if not raw.startswith("/"):  # with scheme and host, as for a proxy
        with contextlib.suppress(ValueError):
            found = urlsplit(raw)
            return found.path, found.query
    path, _, query = raw.partition("?")
    return path, query


def _url(request: BaseRequest) -> str:
    """The URL that the client has asked for, without its query, also behind a proxy for TLS that says so."""
    scheme = request.headers.get("x-forwarded-proto", "")
    if scheme not in ("http", "https"):
        scheme = "https" if request.secure else "http"
    return f"{scheme}://{request.headers.get('host', '')}{_target(request)[0]}"


def _peer(request: BaseRequest) -> Peer:
    return Peer(request.remote or "", request.secure)


def _error_document(error: S3Error, request: BaseRequest, request_id: str) -> bytes:
    return written(
        "Error",
        {
            "Code": error.code,
            "Message": error.text,
            "Resource": unquote(_target(request)[0]),
            "RequestId": request_id,
            **error.facts,
        },
        namespace="",
    )
