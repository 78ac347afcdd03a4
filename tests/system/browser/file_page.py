"""Use the drive's file page as a person does: find controls by their labels, and send real clicks, keys and drops."""

import asyncio
import json
import math
from pathlib import Path
from typing import Any

from tests.support.waiting import DEADLINE_S

from .chromium import Browser

PHONE, DESKTOP = (390, 760), (1280, 760)
KEY_CODES = {"Backspace": 8, "Tab": 9, "Enter": 13, "Escape": 27, " ": 32, "End": 35, "Home": 36, "Delete": 46}
KEY_CODES |= {"ArrowLeft": 37, "ArrowUp": 38, "ArrowRight": 39, "ArrowDown": 40, "F2": 113}
SECOND_TAP_PIXELS = 40
MODIFIERS = {"Ctrl": 2, "Shift": 8}

# `front` is all that the user can reach. `spot` finds a control only if a click at its centre would hit it.
PROBES = """
window.faults = [];
for (const kind of ["error", "unhandledrejection", "securitypolicyviolation"]) {
  addEventListener(kind, (event) => faults.push(String(event.reason?.stack ?? event.message ?? event.blockedURI)));
}
// However slow the machine is, a notice stays and nothing times out. The pauses between retries, 2^n seconds, do end.
window.ends = (ms) => !(ms >= 10000) || Number.isInteger(Math.log2(ms / 1000));
window.held = new Map();
window.setTimeout = ((real) => (run, ms) => {
  const timer = real(run, ends(ms) ? ms : 1e9);
  if (!ends(ms)) held.set(timer, {run, ms});
  return timer;
})(setTimeout);
window.clearTimeout = ((real) => (timer) => held.delete(timer) | real(timer))(clearTimeout);
window.expire = (ms) => [...held].filter(([, one]) => one.ms >= ms).forEach(([timer, {run}]) => {
  clearTimeout(timer);
  run();
});
window.taps = 0;
for (const kind of ["pointerup", "pointercancel"]) addEventListener(kind, () => taps++, {capture: true});
window.front = () => [...document.querySelectorAll("dialog[open]")].at(-1) ?? document.body;
window.spot = (label) => {
  for (const control of front()?.querySelectorAll("button:enabled, a, input, label") ?? []) {
    if (![control.ariaLabel, control.textContent.trim(), control.title].includes(label)) continue;
    const box = control.getBoundingClientRect(), x = box.x + box.width / 2, y = box.y + box.height / 2;
    if (control.contains(document.elementFromPoint(x, y))) return {x, y};
  }
};
"""


class FilePage:
    def __init__(self, browser: Browser, url: str) -> None:
        self.browser, self.url = browser, url.rstrip("/")
        self._clicked = {"x": 0.0, "y": 0.0}

    async def prepare(self) -> None:
        await self.browser.call("Page.enable")
        await self.browser.call("Network.enable")
        await self.browser.call("Page.addScriptToEvaluateOnNewDocument", source=PROBES)

    async def resize(self, size: tuple[int, int], *, dark: bool = False, scale: float = 1) -> None:
        call, is_phone = self.browser.call, size == PHONE
        metrics = {"width": size[0], "height": size[1], "deviceScaleFactor": scale, "mobile": is_phone}
        await call("Emulation.setDeviceMetricsOverride", **metrics)
        await call("Emulation.setTouchEmulationEnabled", enabled=is_phone)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        await call("Emulation.setEmulatedMedia", features=[scheme])

    async def network(self, *, offline: bool = False, upload_bytes_per_s: int = -1) -> None:
        conditions = {"latency": 0, "downloadThroughput": -1, "uploadThroughput": upload_bytes_per_s}
        await self.browser.call("Network.emulateNetworkConditions", offline=offline, **conditions)

    async def load(self, url: str) -> None:
        """Load a new document, also if only the fragment of the address changes."""
        await self.browser.go("about:blank")
        await self.expect("location.protocol === 'about:' && document.readyState", "complete")
        await self.browser.go(url)
        await self.expect("location.protocol !== 'about:' && document.readyState", "complete")

    async def sign_in(self, name: str, secret: str) -> None:
        await self.shows("Sign in to your files")  # the listing has a heading "Name" too
        for label, text in (("Name", name), ("Secret", secret)):
            await self.click(label)
            await self.press("Ctrl+a")
            await self.write(text)
        await self.click("Sign in")

    async def value(self, expression: str) -> Any:
        return json.loads(await self.browser.value(f"(async () => JSON.stringify(await ({expression}) ?? null))()"))

    async def expect(self, expression: str, wanted: object = True) -> None:
        found = None
        try:
            async with asyncio.timeout(DEADLINE_S):
                while (found := await self.value(expression)) != wanted:
                    await asyncio.sleep(0.03)
        except TimeoutError:
            screen = await self.value("[front()?.innerText, faults]")
            raise AssertionError(f"{expression} is {found!r}, not {wanted!r}; the page shows {screen}") from None

    async def shows(self, text: str) -> None:
        await self.expect(f"front()?.innerText.includes({json.dumps(text)})")

    async def lists(self, *names: str) -> None:
        """Wait until the rows have these names, in this order, and no dialog covers them."""
        rows = "[...document.querySelectorAll('#rows a')].map(link => link.textContent)"
        await self.expect(f"!document.querySelector('dialog, .late') && {rows}", list(names))

    async def shows_tiles(self) -> None:
        """Wait until there are tiles, and each has its picture or has failed to get one."""
        await self.expect("!!document.querySelector('[data-picture]')")
        await self.expect("!document.querySelector('[data-picture=waiting]')")

    async def click(self, *labels: str) -> None:
        for label in labels:
            await self.click_at(await self.spot(label))

    async def click_at(self, spot: dict[str, float]) -> None:
        if math.dist(spot.values(), self._clicked.values()) < SECOND_TAP_PIXELS:
            await self.mouse("mouseMoved", 0, 0)  # or the page would take it for the second half of a double click
        self._clicked = spot
        for kind in ("mousePressed", "mouseReleased"):
            await self.browser.call("Input.dispatchMouseEvent", type=kind, button="left", clickCount=1, **spot)

    async def spot(self, label: str) -> dict[str, float]:
        """Wait until a control with this label can be reached, and return its centre."""
        spot = None
        while not spot:
            await self.expect(f"!!spot({json.dumps(label)})")
            spot = await self.value(f"spot({json.dumps(label)})")
        return spot

    async def tap(self, spot: dict[str, float]) -> None:
        taps = await self.value("taps")
        for kind, points in (("touchStart", [spot]), ("touchEnd", [])):
            await self.browser.call("Input.dispatchTouchEvent", type=kind, touchPoints=points)
        await self.expect("new Promise(requestAnimationFrame).then(() => taps)", taps + 1)

    async def lose_patience(self) -> None:
        """Let the page's timeouts for silent requests end now."""
        await self.value("expire(30000)")

    async def press(self, *keys: str) -> None:
        for *modifiers, key in (each.split("+") for each in keys):
            code = KEY_CODES.get(key) or ord(key.upper())
            event = {"key": key, "windowsVirtualKeyCode": code, "modifiers": sum(MODIFIERS[name] for name in modifiers)}
            text = "\r" if key == "Enter" else key if len(key) == 1 and not modifiers else ""
            await self.browser.call("Input.dispatchKeyEvent", type="keyDown", text=text, **event)
            await self.browser.call("Input.dispatchKeyEvent", type="keyUp", **event)

    async def write(self, text: str) -> None:
        await self.expect("document.activeElement.matches('input')")
        await self.browser.call("Input.insertText", text=text)

    async def swipe(self, pixels: int, y: float = 300) -> None:
        for kind, points in (("touchStart", [200]), ("touchMove", [200 + pixels]), ("touchEnd", [])):
            await self.browser.call(
                "Input.dispatchTouchEvent", type=kind, touchPoints=[{"x": x, "y": y} for x in points]
            )

    async def mouse(self, kind: str, x: int, y: int, **more: object) -> None:
        await self.browser.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, **more)

    async def choose(self, *files: Path, chooser: str = "choose-files") -> None:
        """Answer the browser's file chooser."""
        await self.expect("!!spot('Upload')")
        found = await self.browser.call("Runtime.evaluate", expression=f"document.getElementById('{chooser}')")
        await self.browser.call(
            "DOM.setFileInputFiles", objectId=found["result"]["objectId"], files=list(map(str, files))
        )

    async def drop(self, *paths: Path) -> None:
        await self.expect("!!spot('Upload')")
        data = {"items": [], "files": list(map(str, paths)), "dragOperationsMask": 1}
        for kind in ("dragEnter", "dragOver", "drop"):
            await self.browser.call("Input.dispatchDragEvent", type=kind, x=200, y=300, data=data)
