"""The HTTP server that serves the dashboard to browsers. Each window gets its own process, through textual-serve.

Every request passes `_guard` first. Without a cookie, only `/enter` is allowed, and it requires the token. Everything
else requires the cookie, and the WebSocket also requires a matching Origin. A refusal never reveals the expected value.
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

from dfs_tui.transfers.temp_dirs import PrivateTempDir
from dfs_tui.web import page
from dfs_tui.web.access import COOKIE, AccessControl, TokenCheck

BROWSERS_MAX = 8  # concurrent windows; each one is a process
FORM_BYTES_MAX = 4096
MESSAGE_BYTES_MAX = 1 << 20  # the largest message from a window: a large paste
LEAVE_S = 15.0  # time for a dashboard to exit after its window closes; it may have to stop nodes
SIDE_MAX = 1000  # largest width and height in cells

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class WebServer:
    """The web server of the dashboard. It starts one dashboard process for each browser window that has logged in.

    `arguments` is the command line of that process. `admitted` is called whenever a login link has been used.
    """

    def __init__(
        self, access: AccessControl, arguments: Sequence[str], title: str, admitted: Callable[[], None]
    ) -> None:
        self._access = access
        self._command = "exec " + join(arguments)  # textual-serve starts a shell; `exec` replaces it
        self._title = title
        self._admitted = admitted
        self._downloads = DownloadManager()
        self._windows = 0
        self._uploads: dict[str, tuple[AppService, Path]] = {}  # by window: its dashboard and its upload directory

    def application(self) -> web.Application:
        """Return the aiohttp application, with the access checks in front of every route."""
        app = web.Application(middlewares=[self._guard], client_max_size=FORM_BYTES_MAX)
        prefix = f"/{self._access.secret_path}"
        app.add_routes(
            [
                web.get("/enter", self._enter),
                web.post("/enter", self._enter),
                web.get(f"{prefix}/", self._index),
                web.get(f"{prefix}/ws/{{window}}", self._websocket),
                web.post(f"{prefix}/upload/{{window}}/{{name}}", self._upload),
                web.get(f"{prefix}/download/{{key}}", self._download),
                web.static(f"{prefix}/static", Path(str(files("textual_serve"))) / "static"),
            ]
        )
        return app

    # -- login

    @web.middleware
    async def _guard(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        access = self._access
        if not access.is_valid_host(request.headers.get("Host")):
            raise web.HTTPMisdirectedRequest(text="Wrong host name: open the printed link.\n")
        changes_state = request.method != "GET" or request.headers.get("Upgrade", "").lower() == "websocket"
        origin = request.headers.get("Origin")
        if (changes_state or origin) and not access.is_same_origin(origin, request.headers.get("Host")):
            raise web.HTTPForbidden(text="Requests from other web pages are not allowed.\n")
        if request.path != "/enter" and not access.is_valid_cookie(request.cookies.get(COOKIE)):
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
                response = web.Response(status=303, headers={"Location": f"/{self._access.secret_path}/"})
                response.set_cookie(
                    COOKIE,
                    self._access.new_cookie(),
                    path=f"/{self._access.secret_path}/",
                    httponly=True,
                    samesite="Strict",
                )
                self._admitted()
                return response
            case TokenCheck.PASSWORD_WANTED:
                return _html(page.password_page(token, ""))
            case TokenCheck.PASSWORD_WRONG:
                return _html(page.password_page(token, "Wrong password."), status=403)
        raise web.HTTPForbidden(text="This link is not valid, or was already used. dfs-tui has printed a new one.\n")

    # -- after login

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
                with PrivateTempDir() as directory:
                    self._uploads[request.match_info["window"]] = service, directory
                    async for message in socket:
                        if message.type is WSMsgType.TEXT:
                            await _forward_message(message.data, socket, service)
        finally:
            self._windows -= 1
            self._uploads.pop(request.match_info["window"], None)
        return socket

    @contextlib.asynccontextmanager
    async def _dashboard(self, socket: web.WebSocketResponse, width: int, height: int) -> AsyncIterator[AppService]:
        """Run a dashboard process for one browser window, and stop it when the `async with` block exits."""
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
            await _stop_dashboard(service)

    async def _upload(self, request: web.Request) -> web.StreamResponse:
        """Save a file that the user dropped on a browser window, and paste the saved file's path into the dashboard.

        To the dashboard, this looks the same as a file that is dropped on a terminal.
        """
        if request.match_info["window"] not in self._uploads:
            raise web.HTTPNotFound(text="This window has no dashboard.\n")
        service, directory = self._uploads[request.match_info["window"]]
        wanted = request.match_info["name"].rpartition("/")[2]
        name = "".join(char if char.isprintable() else "_" for char in wanted).strip(".") or "file"
        try:
            path = await asyncio.to_thread(tempfile.mkdtemp, dir=directory)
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


async def _stop_dashboard(service: AppService) -> None:
    """Stop a dashboard process: notify it that its window is gone, close its input, and kill it after a timeout."""
    process = service._process
    assert process is not None
    with contextlib.suppress(TimeoutError, ConnectionError):
        async with asyncio.timeout(LEAVE_S):
            await service.stop()  # returns early if the window was closed in the middle of a frame
    assert process.stdin is not None
    process.stdin.close()  # otherwise the pipe outlives the window, and perhaps the event loop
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
    """Read and discard the process's remaining output, because it would block on a full pipe."""
    assert process.stdout is not None
    with contextlib.suppress(ConnectionError):
        while await process.stdout.read(MESSAGE_BYTES_MAX):
            pass


async def _forward_message(text: str, socket: web.WebSocketResponse, service: AppService) -> None:
    """Forward one WebSocket message from the web page to the dashboard process.

    Invalid messages are ignored: the user can edit the page, so it may send anything.
    """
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
    value = request.query.get(name, "")
    return _bounded(int(value)) if value.isdecimal() else otherwise


def _html(text: str, *, status: int = 200, nonce: str = "") -> web.Response:
    response = web.Response(text=text, content_type="text/html", status=status)
    response.headers["Content-Security-Policy"] = page.policy(nonce or "none")
    return response


@contextlib.asynccontextmanager
async def listening(application: web.Application, listener: socket.socket) -> AsyncIterator[None]:
    """Serve `application` on the socket `listener` during the `async with` block, then close the socket.

    Raises OSError if another program already listens on its address.
    """
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    try:
        await web.SockSite(runner, listener).start()
        yield
    finally:
        await runner.cleanup()
