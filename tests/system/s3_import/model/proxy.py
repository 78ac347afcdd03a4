"""An HTTP proxy between the import and its source, which answers some requests with an error or cuts them off."""

import http.client
import re
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

_ERRORS = {"403": "AccessDenied", "503": "SlowDown"}
FAULT_KINDS = (*_ERRORS, "cut before the reply", "cut within the reply")


@dataclass
class Fault:
    """Lets `skip` requests that match `pattern` pass, and makes the next `times` of them fail."""

    kind: str  # one of FAULT_KINDS, or "kill"
    pattern: str  # searched in the method and path, such as "GET /photos?policy"
    skip: int
    times: int


class Proxy(ThreadingHTTPServer):
    request_queue_size = 64  # the import opens many connections at once

    def __init__(self, target: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.target = urlsplit(target).netloc
        self.url = f"http://127.0.0.1:{self.server_port}"
        self._lock = threading.Lock()
        self.reset(None)

    def reset(self, fault: Fault | None) -> None:
        self.fault = fault
        self.kill: Callable[[], None] = lambda: None
        self.refused: list[str] = []
        self.injected = self._matches = 0

    def fault_for(self, request: str) -> str:
        """Return the kind of fault to inject into a request, or "" if it passes."""
        with self._lock:
            if self.fault is None or not re.search(self.fault.pattern, request):
                return ""
            self._matches += 1
            if not self.fault.skip < self._matches <= self.fault.skip + self.fault.times:
                return ""
            self.injected += 1
            return self.fault.kind


class _Handler(BaseHTTPRequestHandler):
    """Forwards the requests that only read."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Proxy

    def handle(self) -> None:
        with suppress(ConnectionError):  # the import was killed, or gave up
            super().handle()

    def do_GET(self) -> None:
        fault = self.server.fault_for(f"{self.command} {self.path}")
        if fault == "kill":
            self.server.kill()
        if fault in ("kill", "cut before the reply"):
            self.close_connection = True
        elif fault in _ERRORS:
            body = f"<Error><Code>{_ERRORS[fault]}</Code><Message>injected</Message></Error>".encode()
            self._reply(int(fault), [("Content-Type", "application/xml")], body)
        else:
            with closing(http.client.HTTPConnection(self.server.target)) as connection:
                connection.request(self.command, self.path, headers=dict(self.headers))  # the signature covers Host
                reply = connection.getresponse()
                self._reply(reply.status, reply.getheaders(), reply.read(), cut=bool(fault))

    def do_PUT(self) -> None:
        self.server.refused.append(self.requestline)
        self.send_error(405)

    do_HEAD = do_OPTIONS = do_GET  # noqa: N815 (http.server defines these names)
    do_POST = do_DELETE = do_PUT  # noqa: N815

    def _reply(self, status: int, headers: list[tuple[str, str]], body: bytes, cut: bool = False) -> None:
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("transfer-encoding", "connection"):
                self.send_header(name, value)
        if not any(name.lower() == "content-length" for name, _ in headers):
            self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body[: len(body) // 2] if cut else body)
        self.close_connection |= cut

    def log_message(self, *_: object) -> None:
        """Log nothing."""


@contextmanager
def proxy_to(target: str) -> Iterator[Proxy]:
    with Proxy(target) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
