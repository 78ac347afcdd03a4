"""Drive a headless Chromium over the DevTools protocol: navigate, press keys and take screenshots."""

import asyncio
import base64
import os
import signal
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Any

import aiohttp

from tests.support.programs import found
from tests.support.waiting import DEADLINE_S

# Each costs CPU time at every start or navigation. Chromium ignores the names that it does not know.
UNUSED_FEATURES = (
    "InitialWebUI", "WebUIReloadButton", "WebUIOmniboxPopup", "WebUIOmniboxAimPopup",  # the toolbar as web pages
    "BackForwardCache", "ProactivelySwapBrowsingInstance", "SpareRendererForSitePerProcess",
    "MediaRouter", "OptimizationHints", "Translate",
)  # fmt: skip
FLAGS = (
    "--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run",
    "--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-extensions",
    "--disable-quic", "--window-size=1280,800", "--remote-debugging-port=0", "--no-startup-window",
    f"--disable-features={','.join(UNUSED_FEATURES)}",
)  # fmt: skip


class Browser:
    """A DevTools connection that controls one page at a time."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse, process: asyncio.subprocess.Process) -> None:
        self._process = process
        self._socket = socket
        self._serial = 0
        self._page = ""
        self.download_states: set[str] = set()  # as reported during calls

    async def call(self, method: str, **parameters: object) -> dict[str, Any]:
        self._serial += 1
        request: dict[str, Any] = {"id": self._serial, "method": method, "params": parameters}
        if self._page:
            request["sessionId"] = self._page
        await self._socket.send_json(request)
        async with asyncio.timeout(DEADLINE_S):
            while True:
                answer = await self._socket.receive_json()
                if answer.get("method") == "Browser.downloadProgress":
                    self.download_states.add(answer["params"]["state"])
                if answer.get("method") == "Page.javascriptDialogOpening":
                    await self._leave_page(answer)
                if answer.get("id") == self._serial:
                    assert "error" not in answer, answer
                    result: dict[str, Any] = answer["result"]
                    return result

    async def _leave_page(self, dialog: dict[str, Any]) -> None:
        """Agree to leave a page with unfinished uploads. The open question would block all later tests."""
        request = {"id": 0, "method": "Page.handleJavaScriptDialog", "params": {"accept": True}}
        await self._socket.send_json(request | {"sessionId": dialog["sessionId"]})
        assert dialog["params"]["type"] == "beforeunload", dialog

    async def attach(self) -> None:
        """Open a blank page and direct all further calls to it."""
        target = await self.call("Target.createTarget", url="about:blank")
        attached = await self.call("Target.attachToTarget", targetId=target["targetId"], flatten=True)
        self._page = attached["sessionId"]

    @asynccontextmanager
    async def other_page(self) -> AsyncIterator[None]:
        """Within the block, direct calls to a new page of the same browser."""
        page, self._page = self._page, ""
        try:
            await self.attach()
            yield
        finally:
            self._page = page
            await self.call("Page.bringToFront")

    async def save_downloads_in(self, folder: Path) -> None:
        page, self._page = self._page, ""
        await self.call("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(folder), eventsEnabled=True)
        self._page = page

    async def go(self, url: str) -> None:
        await self.call("Page.navigate", url=url)

    async def value(self, expression: str) -> Any:
        reply = await self.call("Runtime.evaluate", expression=expression, awaitPromise=True)
        assert "exceptionDetails" not in reply, reply
        return reply["result"].get("value")

    async def until(self, expression: str) -> None:
        async with asyncio.timeout(DEADLINE_S):
            while not await self.value(expression):
                await asyncio.sleep(0.1)

    async def type(self, text: str) -> None:
        for char in text:
            await self.call("Input.dispatchKeyEvent", type="keyDown", text=char, key=char)
            await self.call("Input.dispatchKeyEvent", type="keyUp", key=char)

    async def quit(self) -> None:
        """Close the browser as a user does, so that it saves its profile."""
        await self._socket.send_json({"id": 0, "method": "Browser.close"})
        await asyncio.wait_for(self._process.wait(), DEADLINE_S)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Within the block, the browser keeps its open files and its locks, but writes nothing."""
        os.killpg(self._process.pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.killpg(self._process.pid, signal.SIGCONT)

    async def picture(self) -> bytes:
        return base64.b64decode((await self.call("Page.captureScreenshot"))["data"])


@asynccontextmanager
async def chromium(profile: Path | None = None, *, home: Path | None = None) -> AsyncIterator[Browser]:
    """Run a browser for the duration of the block, by default with an empty temporary profile.

    It trusts the authorities in the certificate database of `home`.
    """
    with tempfile.TemporaryDirectory(prefix="dfs-chromium-", ignore_cleanup_errors=True) as temporary:
        profile = profile or Path(temporary)
        port = profile / "DevToolsActivePort"
        port.unlink(missing_ok=True)
        environment = os.environ | {"TMPDIR": temporary}  # it leaves sockets there when terminated
        if home:
            environment["HOME"] = str(home)
        process = await asyncio.create_subprocess_exec(
            found("chromium"),
            *FLAGS,
            f"--user-data-dir={profile}",
            env=environment,
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.DEVNULL,
            start_new_session=True,
        )
        try:
            async with asyncio.timeout(DEADLINE_S):
                while not port.is_file() or len(port.read_text().split()) < 2:
                    assert process.returncode is None, "the browser did not start"
                    await asyncio.sleep(0.1)
            number, path = port.read_text().split()[:2]
            async with (
                aiohttp.ClientSession() as http,
                http.ws_connect(f"ws://127.0.0.1:{number}{path}", max_msg_size=1 << 26) as socket,
            ):
                browser = Browser(socket, process)
                await browser.attach()
                yield browser
        finally:
            if process.returncode is None:
                process.terminate()
            await process.wait()
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # its child processes still write to the profile
