"""A minimal S3 server on 127.0.0.1 that can reject or delay requests, to imitate the limits of real services."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, unquote, urlsplit
from xml.sax.saxutils import escape

Answer = tuple[int, str] | None  # status and error code
Rule = Callable[["Request"], Answer]


class Request(BaseHTTPRequestHandler):
    """The handler of one request. `key` is the part of the path after the bucket."""

    protocol_version = "HTTP/1.1"
    wbufsize = -1  # send the headers and body of a response together
    server: Service
    key = ""
    body = b""

    def log_message(self, *_: object) -> None:
        """Suppress the request log."""

    def _serve(self) -> None:
        parts = urlsplit(self.path)
        self.key = unquote(parts.path).lstrip("/").partition("/")[2]
        with self.server.counted(self.command):
            self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            refused = self.server.rule(self)
            if refused is not None:
                status, code = refused
                self._respond(status, f"<Error><Code>{code}</Code></Error>".encode())
            else:
                getattr(self, f"_{self.command.lower()}")(parse_qs(parts.query))

    do_GET = do_PUT = do_DELETE = do_HEAD = _serve  # noqa: N815 - names of the library

    def _respond(self, status: int, body: bytes = b"", **headers: str) -> None:
        self.send_response(status)
        headers = {"Content-Length": str(len(body)), "ETag": '"0"', **self.server.headers, **headers}
        headers.setdefault("Last-Modified", "Thu, 01 Jan 2026 00:00:00 GMT")
        for name, value in headers.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def _put(self, _: dict[str, list[str]]) -> None:
        objects = self.server.objects
        if self.headers.get("If-None-Match") == "*" and self.key in objects:
            self._respond(412, b"<Error><Code>PreconditionFailed</Code></Error>")
            return
        source = self.headers.get("x-amz-copy-source")
        objects[self.key] = objects[unquote(source).lstrip("/").partition("/")[2]] if source else self.body
        self._respond(200, b"<CopyObjectResult><ETag>0</ETag></CopyObjectResult>" if source else b"")

    def _get(self, query: dict[str, list[str]]) -> None:
        if "list-type" in query:
            self._list(query.get("prefix", [""])[0])
        elif self.key not in self.server.objects:
            self._respond(404, b"<Error><Code>NoSuchKey</Code></Error>")
        else:
            body = self.server.objects[self.key]
            first, _, last = self.headers.get("Range", "").removeprefix("bytes=").partition("-")
            if last:
                part = body[int(first) : int(last) + 1]
                self._respond(206, part, Content_Range=f"bytes {first}-{int(first) + len(part) - 1}/{len(body)}")
            else:
                self._respond(200, body)

    def _head(self, query: dict[str, list[str]]) -> None:
        self._get(query)

    def _delete(self, _: dict[str, list[str]]) -> None:
        self.server.objects.pop(self.key, None)
        self._respond(204)

    def _list(self, prefix: str) -> None:
        found = "".join(
            f"<Contents><Key>{escape(key)}</Key><Size>{len(body)}</Size><ETag>0</ETag>"
            "<LastModified>2026-01-01T00:00:00.000Z</LastModified>"
            f"<StorageClass>{'GLACIER' if key.startswith(self.server.archived) else ''}</StorageClass></Contents>"
            for key, body in sorted(self.server.objects.items())
            if key.startswith(prefix)
        )
        self._respond(200, f"<ListBucketResult><IsTruncated>false</IsTruncated>{found}</ListBucketResult>".encode())


class Service(ThreadingHTTPServer):
    """An S3 server that keeps objects in memory. `rule` may reject or delay each request after its body has arrived."""

    daemon_threads = True
    request_queue_size = 100

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.objects: dict[str, bytes] = {}
        self.rule: Rule = lambda request: None
        self.headers: dict[str, str] = {}  # added to each response
        self.archived = "?"  # key prefix of the objects that are listed with the storage class GLACIER
        self.served: list[str] = []  # the HTTP method of each request
        self.most = 0  # peak number of concurrent uploads
        self._uploads = 0
        self._lock = threading.Lock()

    @property
    def address(self) -> str:
        """The URL to pass to `--chunks`."""
        return f"s3://bucket/vault?credentials=none&endpoint=http://127.0.0.1:{self.server_port}"

    def handle_error(self, *_: object) -> None:
        """Ignore errors, because a client may disconnect at any time."""

    @contextmanager
    def counted(self, method: str) -> Iterator[None]:
        upload = method == "PUT"
        with self._lock:
            self.served.append(method)
            self._uploads += upload
            self.most = max(self.most, self._uploads)
        try:
            yield
        finally:
            with self._lock:
                self._uploads -= upload


@contextmanager
def serving() -> Iterator[Service]:
    service = Service()
    thread = threading.Thread(target=service.serve_forever, kwargs={"poll_interval": 0.05})
    thread.start()
    try:
        yield service
    finally:
        service.shutdown()
        service.server_close()
        thread.join()
