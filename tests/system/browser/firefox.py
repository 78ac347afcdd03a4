"""Drive a headless Firefox over WebDriver BiDi: navigate, click, type and choose files."""

import asyncio
import json
import os
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import aiohttp

from tests.support.programs import found
from tests.support.waiting import DEADLINE_S

from .file_page import PROBES, FilePage

# Besides these, remote control switches off updates, telemetry and the checks of the connection.
PREFERENCES = {
    "network.dns.disabled": True,  # the tests use only 127.0.0.1
    "network.trr.mode": 5,
    "network.captive-portal-service.enabled": False,
    "network.connectivity-service.enabled": False,
    "network.manage-offline-status": False,
    "services.settings.server": "data:,#remote-settings-dummy/v1",
    "browser.region.network.url": "",
    "browser.safebrowsing.downloads.enabled": False,
    "dom.push.connection.enabled": False,
    "media.gmp-manager.updateEnabled": False,
    "security.OCSP.enabled": 0,
    "browser.download.folderList": 2,  # the folder of `browser.download.dir`
    "browser.download.alwaysOpenPanel": False,
    "browser.newtabpage.enabled": False,
    "dom.ipc.processPrelaunch.enabled": False,
    "fission.autostart": False,
}
KEYS = {"Ctrl": "\ue009"}


class Firefox:
    """A BiDi session that controls one tab."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket
        self._serial = 0
        self.context = ""

    async def call(self, method: str, **parameters: object) -> dict[str, Any]:
        self._serial += 1
        await self._socket.send_json({"id": self._serial, "method": method, "params": parameters})
        async with asyncio.timeout(DEADLINE_S):
            while (answer := await self._socket.receive_json()).get("id") != self._serial:
                pass
        assert answer["type"] == "success", answer
        return answer["result"]

    async def go(self, url: str) -> None:
        await self.call("browsingContext.navigate", context=self.context, url=url, wait="complete")

    async def evaluate(self, expression: str) -> dict[str, Any]:
        target = {"context": self.context}
        reply = await self.call("script.evaluate", expression=expression, target=target, awaitPromise=True)
        assert reply["type"] == "success", reply
        return reply["result"]

    async def value(self, expression: str) -> Any:
        return (await self.evaluate(expression)).get("value")

    async def act(self, kind: str, *actions: dict[str, object]) -> None:
        source = {"type": kind, "id": kind, "actions": actions}
        await self.call("input.performActions", context=self.context, actions=[source])


class FirefoxPage(FilePage):
    browser: Firefox

    async def prepare(self) -> None:
        await self.browser.call("script.addPreloadScript", functionDeclaration=f"() => {{ {PROBES} }}")

    async def click_at(self, spot: dict[str, float]) -> None:
        moves = ({"type": "pointerMove", "x": round(x), "y": round(y)} for x, y in ((0, 0), spot.values()))
        presses = ({"type": kind, "button": 0} for kind in ("pointerDown", "pointerUp"))
        await self.browser.act("pointer", *moves, *presses)

    async def press(self, *keys: str) -> None:
        for combination in keys:
            values = [KEYS.get(key, key) for key in combination.split("+")]
            downs = ({"type": "keyDown", "value": value} for value in values)
            await self.browser.act("key", *downs, *({"type": "keyUp", "value": value} for value in reversed(values)))

    async def write(self, text: str) -> None:
        await self.expect("document.activeElement.matches('input')")
        await self.browser.act(
            "key", *({"type": kind, "value": char} for char in text for kind in ("keyDown", "keyUp"))
        )

    async def choose(self, *files: Path) -> None:
        await self.spot("Upload")
        element = {"sharedId": (await self.browser.evaluate("document.getElementById('choose-files')"))["sharedId"]}
        await self.browser.call(
            "input.setFiles", context=self.browser.context, element=element, files=[*map(str, files)]
        )


@asynccontextmanager
async def firefox(profile: Path, downloads: Path) -> AsyncIterator[Firefox]:
    """Run a browser with the directory `profile` for the duration of the block."""
    preferences = PREFERENCES | {"browser.download.dir": str(downloads)}
    lines = (f"user_pref({json.dumps(name)}, {json.dumps(value)});\n" for name, value in preferences.items())
    (profile / "user.js").write_text("".join(lines))
    process = await asyncio.create_subprocess_exec(
        found("firefox-esr"),
        *("--headless", "--no-remote", "--remote-debugging-port=0", "--profile", profile, "about:blank"),
        # With this variable, Firefox ends rather than connect to another machine.
        env=os.environ | {"MOZ_DISABLE_NONLOCAL_CONNECTIONS": "1", "MOZ_CRASHREPORTER_DISABLE": "1"},
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.DEVNULL,
        start_new_session=True,
    )
    try:
        address = profile / "WebDriverBiDiServer.json"
        async with asyncio.timeout(DEADLINE_S):
            while not (address.is_file() and address.read_text().endswith("}")):
                assert process.returncode is None, "the browser did not start"
                await asyncio.sleep(0.1)
        url = f"ws://127.0.0.1:{json.loads(address.read_text())['ws_port']}/session"
        async with aiohttp.ClientSession() as http, http.ws_connect(url) as socket:
            browser = Firefox(socket)
            await browser.call("session.new", capabilities={})
            browser.context = (await browser.call("browsingContext.getTree"))["contexts"][0]["context"]
            yield browser
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()
