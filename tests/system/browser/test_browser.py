"""The dashboard in a real browser: its URL opens it, keys control it, and retrieving a file downloads it."""

import asyncio
import sys
from pathlib import Path

import pytest

from dfs_tui.app.saved_state_format import SavedState, state_to_json
from dfs_tui.web.access import ListenAddress
from tests.support.waiting import DEADLINE_S
from tests.unit.tui.web.test_server import serve

from .chromium import Browser, chromium

pytestmark = pytest.mark.needs("chromium")

PNG = b"\x89PNG\r\n\x1a\n"
DRAWN = "document.body !== null && document.body.classList.contains('-first-byte')"
FOCUSED = "document.activeElement.className === 'xterm-helper-textarea'"


async def full_screenshot(browser: Browser) -> bytes:
    """Wait for a screenshot of more than 20 kB, which means that the screen is full of text, and return it."""
    async with asyncio.timeout(DEADLINE_S):
        while len(picture := await browser.picture()) <= 20_000:
            await asyncio.sleep(0.3)
    return picture


def is_complete_download(path: Path) -> bool:
    """Chromium writes to a hidden file and then to a `.crdownload`, and may reserve the name with an empty file."""
    return not path.name.startswith(".") and path.suffix != ".crdownload" and path.stat().st_size > 0


async def check_foreign_page(browser: Browser, own_url: str) -> None:
    """Assert that a page of another origin can neither read the dashboard's page nor open its WebSocket."""
    async with browser.other_page():
        await browser.go("data:text/html,<title>foreign</title>")
        await browser.until("document.title === 'foreign'")
        for url in (own_url, own_url.replace("127.0.0.1", "localhost")):
            socket = url.replace("http", "ws", 1) + "ws/w"
            script = f"new Promise(done => {{ const s = new WebSocket('{socket}');"
            script += "s.onopen = () => done('open'); s.onerror = () => done('refused'); })"
            assert await browser.value(script) == "refused"
            assert await browser.value(f"fetch('{url}').then(() => 'read', () => 'refused')") == "refused"


@pytest.mark.timeout(300)
async def test_the_link_opens_the_dashboard_for_its_own_page_and_a_retrieved_file_is_a_download(tmp_path, monkeypatch):
    monkeypatch.setenv("DFS_HOME", str(tmp_path))
    (tmp_path / "dashboard.json").write_text(state_to_json(SavedState(view="keys", flat=True, welcomed=True)))
    saved = tmp_path / "downloads"
    saved.mkdir()
    dashboard = [sys.executable, "-m", "tests.unit.tui.generated"]
    async with serve(ListenAddress("127.0.0.1", 0), command=dashboard) as served, chromium() as browser:
        await browser.save_downloads_in(saved)
        await browser.go(served.access.link)
        await browser.until(DRAWN)
        await browser.until(FOCUSED)
        own_url = await browser.value("location.href")
        assert "token" not in own_url
        assert (await full_screenshot(browser)).startswith(PNG)

        await check_foreign_page(browser, own_url)

        async with asyncio.timeout(DEADLINE_S):
            while not any(saved.iterdir()):  # each further download would delay the first one
                await browser.type("r")  # the first time, the keys may not be listed yet
                await asyncio.sleep(1.0)
            while not any(map(is_complete_download, saved.iterdir())):
                await asyncio.sleep(0.1)

        async with asyncio.timeout(DEADLINE_S):
            while not await browser.value("document.body.classList.contains('-closed')"):
                await browser.type("q")
                await asyncio.sleep(0.5)
                await browser.type("y")  # a download may still run
                await asyncio.sleep(0.5)
