"""Serve the files of the page, which need no login.

Their URLs contain a hash of them all, so a browser keeps them indefinitely, and asks only for "/" again. That names the
current hash, and one script with all modules, so that a first visit fetches the whole page in one further round trip.
"""

from __future__ import annotations

import hashlib
import re
from importlib import resources

from aiohttp import web

from dfs_core.gateway.drive.page_script import join_modules
from dfs_core.gateway.drive.responses import CSP, PROTECTION, compressed
from dfs_core.gateway.s3.metadata import matches

_PAGE_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; media-src 'self' blob:;"
    " connect-src 'self'; frame-src 'self'; form-action 'none'; base-uri 'none'; frame-ancestors 'none';"
    " require-trusted-types-for 'script'"
)
_STATIC_TYPES = {
    "html": "text/html; charset=utf-8",
    "css": "text/css; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "svg": "image/svg+xml",
}
_INDEX, _MAIN, _JOINED = "index.html", "main.js", "joined.js"
_URL = re.compile(r"/\.page/(?:(?P<hash>[0-9a-f]{16})/)?(?P<name>[^/]+)")
_IMMUTABLE = {"cache-control": "max-age=31536000, immutable"}


class StaticFiles:
    """The files of the page as they were when the drive started."""

    def __init__(self) -> None:
        folder = resources.files(__package__) / "page"
        found = sorted(folder.iterdir(), key=lambda file: file.name) if folder.is_dir() else ()
        self._files = {file.name: file.read_bytes() for file in found if _extension(file.name) in _STATIC_TYPES}
        modules = {name: content.decode() for name, content in self._files.items() if _extension(name) == "js"}
        if modules:
            self._files[_JOINED] = join_modules(modules, _MAIN).encode()
        self._hash = hashlib.sha256(repr(self._files).encode()).hexdigest()[:16]
        index = self._files.pop(_INDEX, None)
        self._index = index and index.replace(b'"/.page/', f'"/.page/{self._hash}/'.encode())

    def response(self, request: web.BaseRequest, url: str) -> web.Response | None:
        """Return the response if the request reads `url` and that is one of the files, or else None."""
        if request.method not in ("GET", "HEAD"):
            return None
        if url == "/" and self._index:
            return self._send(request, _INDEX, self._index, is_immutable=False)
        found = _URL.fullmatch(url)
        if found is None or found["name"] not in self._files:
            return None
        # Another hash comes from a page that another release has served, during an upgrade or at a shared address.
        return self._send(request, found["name"], self._files[found["name"]], is_immutable=found["hash"] == self._hash)

    def _send(self, request: web.BaseRequest, name: str, content: bytes, *, is_immutable: bool) -> web.Response:
        headers = PROTECTION | {
            CSP: _PAGE_POLICY,
            "content-type": _STATIC_TYPES[_extension(name)],
            "etag": f'W/"{self._hash}"',  # weak, because the compressed file has the same
        }
        if is_immutable:
            headers |= _IMMUTABLE
        if matches(request.headers.get("if-none-match", ""), self._hash):
            return web.Response(status=304, headers=headers)
        return compressed(request, web.Response(headers=headers, body=content))


def _extension(name: str) -> str:
    return name.rpartition(".")[2]
