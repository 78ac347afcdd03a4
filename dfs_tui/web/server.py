"""Serves the dashboard to browsers. Each window gets a process of its own, through textual-serve.

Every request passes `_guard` first. Without a cookie, only `/enter` is allowed, and it requires the token. Everything
else requires the cookie, and the WebSocket an Origin as well. A refusal does not say what would have been right.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import secrets
import socket
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from importlib.resources import files
from pathlib import Path
from shlex import join
from urllib.parse import quote

from aiohttp import WSMsgType, web
from textual_serve.app_service import AppService
from textual_serve.download_manager import DownloadManager

from dfs_tui.transfers.temp_dirs import PrivateFolder
from dfs_tui.web import page
from dfs_tui.web.access import COOKIE, AccessControl, TokenCheck

BROWSERS_MAX = 8  # windows at once; each one is a process
FORM_BYTES_MAX = 4096
MESSAGE_BYTES_MAX = 1 << 20  # the largest message from a window: a large paste
LEAVE_S = 15.0  # for a dashboard whose window was closed, because it may have to stop nodes
SIDE_MAX = 1000  # largest width and height in cells

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class WebServer:
    """Serves the command `arguments` after the checks of `door`. `admitted` is called when a link was used."""

    def __init__(
        self, access: AccessControl, arguments: Sequence[str], title: str, admitted: Callable[[], None]
    ) -> None:
        self._access = access
        self._command = "exec " + join(arguments)  # textual-serve starts a shell; `exec` replaces it
        self._title = title
        self._admitted = admitted
        self._downloads = DownloadManager()
        self._windows = 0
        self._uploads: dict[str, tuple[AppService, Path]] = {}  # by window: its dashboard, and a folder

    def application(self) -> web.Application:
        """All routes, guarded."""
        app = web.Application(middlewares=[self._guard], client_max_size=FORM_BYTES_MAX)
        place = f"/{self._access.place}"
        app.add_routes(
            [
                web.get("/enter", self._enter),
                web.post("/enter", self._enter),
                web.get(f"{place}/", self._index),
                web.get(f"{place}/ws/{{window}}", self._websocket),
                web.post(f"{place}/upload/{{window}}/{{name}}", self._upload),
                web.get(f"{place}/download/{{key}}", self._download),
                web.static(f"{place}/static", Path(str(files("textual_serve"))) / "static"),
            ]
        )
        return app

    # -- admission

    @web.middleware
    async def _guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        access = self._access
        if not access.is_addressed(request.headers.get("Host")):
            raise web.HTTPMisdirectedRequest(text="Wrong host name: open the printed link.\n")
        acts = request.method != "GET" or request.headers.get("Upgrade", "").lower() == "websocket"
        origin = request.headers.get("Origin")
        if (acts or origin) and not access.is_own_page(origin, request.headers.get("Host")):
            raise web.HTTPForbidden(text="Only this server's own page may ask for that.\n")
        if request.path != "/enter" and not access.knows(request.cookies.get(COOKIE)):
            raise web.HTTPForbidden(text="Open the link that dfs-tui printed. It works once.\n")
        response = await handler(request)
        if not response.prepared:
            for name, value in page.HEADERS.items():
                response.headers.setdefault(name, value)
        return response

    async def _enter(self, request: web.Request) -> web.StreamResponse:
        if request.method == "POST":
            form = await request.post()
            token, password = str(form.get("token", "")), str(form.get("password", ""))
        else:
            token, password = request.query.get("token", ""), None
        match self._access.enter(token, password):
            case TokenCheck.ADMITTED:
                response = web.Response(status=303, headers={"Location": f"/{self._access.place}/"})
                response.set_cookie(
                    COOKIE, self._access.new_cookie(), path=f"/{self._access.place}/", httponly=True, samesite="Strict"
                )
                self._admitted()
                return response
            case TokenCheck.PASSWORD_WANTED:
                return _html(page.password_page(token, ""))
            case TokenCheck.PASSWORD_WRONG:
                return _html(page.password_page(token, "Wrong password."), status=403)
        raise web.HTTPForbidden(text="This link is not valid, or was used already. dfs-tui has printed a new one.\n")

    # -- after admission

    async def _index(self, request: web.Request) -> web.StreamResponse:
        nonce = secrets.token_urlsafe(12)
        return _html(page.terminal_page(self._title, nonce), nonce=nonce)

    async def _websocket(self, request: web.Request) -> web.StreamResponse:
        if self._windows >= BROWSERS_MAX:
            raise web.HTTPTooManyRequests(text=f"{BROWSERS_MAX} windows are open already.\n")
        socket = web.WebSocketResponse(heartbeat=15, max_msg_size=MESSAGE_BYTES_MAX)
        await socket.prepare(request)
        self._windows += 1
        try:
            async with self._dashboard(socket, _side(request, "width", 80), _side(request, "height", 24)) as service:
                with PrivateFolder() as folder:
                    self._uploads[request.match_info["window"]] = service, folder
                    async for message in socket:
                        if message.type is WSMsgType.TEXT:
                            await _pass_on(message.data, socket, service)
        finally:
            self._windows -= 1
            self._uploads.pop(request.match_info["window"], None)
        return socket

    @contextlib.asynccontextmanager
    async def _dashboard(self, socket: web.WebSocketResponse, width: int, height: int) -> AsyncIterator[AppService]:
        """Run a dashboard for one window. It has ended when the block is left."""
        service = AppService(
            self._command,
            write_bytes=socket.send_bytes,
            write_str=socket.send_str,
            close=socket.close,  # type: ignore[arg-type]
            download_manager=self._downloads,
        )
        await service.start(width, height)
        try:
            yield service
        finally:
            await _end(service)

    async def _upload(self, request: web.Request) -> web.StreamResponse:
        """Write a file that was dropped on a window to its folder, and paste its path like a terminal."""
        if request.match_info["window"] not in self._uploads:
            raise web.HTTPNotFound(text="This window has no dashboard.\n")
        service, folder = self._uploads[request.match_info["window"]]
        wanted = request.match_info["name"].rpartition("/")[2]
        name = "".join(char if char.isprintable() else "_" for char in wanted).strip(".") or "file"
        try:
            path = await asyncio.to_thread(tempfile.mkdtemp, dir=folder)
            with (Path(path) / name).open("xb") as file:
                async for data in request.content.iter_chunked(MESSAGE_BYTES_MAX):
                    await asyncio.to_thread(file.write, data)
        except OSError as error:
            raise web.HTTPInsufficientStorage(text=f"{error.strerror or error}\n") from None
        await service.send_bytes(f"\x1b[200~{path}/{name}\x1b[201~".encode())
        return web.Response(status=204)

    async def _download(self, request: web.Request) -> web.StreamResponse:
        key = request.match_info["key"]
        try:
            meta = await self._downloads.get_download_metadata(key)
        except KeyError:
            raise web.HTTPNotFound(text="There is no such download.\n") from None
        name = quote(meta.file_name, safe="")
        response = web.StreamResponse(headers={**page.HEADERS, "Content-Type": "application/octet-stream"})
        response.headers["Content-Disposition"] = f"attachment; filename*=UTF-8''{name}"
        await response.prepare(request)
        async for chunk in self._downloads.download(key):
            await response.write(chunk)
        await response.write_eof()
        return response


async def _end(service: AppService) -> None:
    """Tell the dashboard that its window is gone, then close its input, and end it if it does not leave."""
    process = service._process
    assert process is not None
    with contextlib.suppress(TimeoutError, ConnectionError):
        async with asyncio.timeout(LEAVE_S):
            await service.stop()  # returns early if the window was closed during a drawing
    assert process.stdin is not None
    process.stdin.close()  # otherwise its pipe outlives the window, and perhaps the loop
    with contextlib.suppress(ConnectionError):
        await process.stdin.wait_closed()
    reading = asyncio.create_task(_drain(process))
    try:
        async with asyncio.timeout(LEAVE_S):
            await process.wait()
    except TimeoutError:
        process.kill()
        await process.wait()
    finally:
        reading.cancel()


async def _drain(process: asyncio.subprocess.Process) -> None:
    """Read the remaining output, because a process blocks when its pipe is full."""
    assert process.stdout is not None
    with contextlib.suppress(ConnectionError):
        while await process.stdout.read(MESSAGE_BYTES_MAX):
            pass


async def _pass_on(text: str, socket: web.WebSocketResponse, service: AppService) -> None:
    """Handle one message of the page. Invalid ones are dropped, because the user can edit the page."""
    try:
        match json.loads(text):
            case ["stdin", str(data)]:
                await service.send_bytes(data.encode("utf-8", "replace"))
            case ["resize", {"width": int(width), "height": int(height)}]:
                await service.set_terminal_size(_bounded(width), _bounded(height))
            case ["ping", data]:
                await socket.send_json(["pong", data])
            case ["blur", *_]:
                await service.blur()
            case ["focus", *_]:
                await service.focus()
    except ValueError:
        return


def _bounded(side: int) -> int:
    return min(max(side, 1), SIDE_MAX)


def _side(request: web.Request, name: str, otherwise: int) -> int:
    said = request.query.get(name, "")
    return _bounded(int(said)) if said.isdecimal() else otherwise


def _html(text: str, *, status: int = 200, nonce: str = "") -> web.Response:
    response = web.Response(text=text, content_type="text/html", status=status)
    response.headers["Content-Security-Policy"] = page.policy(nonce or "none")
    return response


@contextlib.asynccontextmanager
async def listening(application: web.Application, taken: socket.socket) -> AsyncIterator[None]:
    """Listen on this socket, and close it at the end. OSError: another program listens there."""
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    try:
        await web.SockSite(runner, taken).start()
        yield
    finally:
        await runner.cleanup()
