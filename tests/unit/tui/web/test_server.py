"""The web server: pages, headers, and the dashboard process behind each window."""

import asyncio
import contextlib
import json
import os
import re
import signal
import subprocess
import sys
from contextlib import asynccontextmanager
from dataclasses import dataclass

import aiohttp
import pytest

from dfs_tui.web import page
from dfs_tui.web.access import AccessControl, ListenAddress
from dfs_tui.web.server import BROWSERS_MAX, WebServer, listening
from dfs_tui.web.web_command import bind_socket

PASSWORD = "correct horse battery"
ESCAPE = "\x1b[27u"  # in kitty's encoding: a busy dashboard would read a lone escape byte and the next key as one key


@dataclass
class Served:
    access: AccessControl
    http: aiohttp.ClientSession
    used: list[str]

    @property
    def base(self):
        return f"http://127.0.0.1:{self.access.address.port}"

    @property
    def home(self):
        return f"{self.base}/{self.access.secret_path}/"

    async def status(self, url, **headers):
        async with self.http.get(url, headers=headers, allow_redirects=False) as answer:
            return answer.status

    async def socket_status(self, **headers):
        """Return the HTTP status of a WebSocket handshake."""
        try:
            async with self.http.ws_connect(f"{self.home}ws/w", headers=headers):
                return 101
        except aiohttp.WSServerHandshakeError as refused:
            return refused.status

    async def enter(self):
        return await self.status(self.access.link)


@asynccontextmanager
async def serve(where, password="", command=None):
    taken = bind_socket(where)
    access = AccessControl(ListenAddress(where.host, taken.getsockname()[1]), password)
    used: list[str] = []
    server = WebServer(access, command or ["false"], "dfs", lambda: used.append(access.new_token()))
    cookies = aiohttp.CookieJar(unsafe=True)
    async with listening(server.application(), taken), aiohttp.ClientSession(cookie_jar=cookies) as http:
        yield Served(access, http, used)


@pytest.fixture
async def served():
    async with serve(ListenAddress("127.0.0.1", 0)) as one:
        yield one


async def test_a_client_without_a_cookie_gets_nothing(served):
    """They can connect, and know the port; they have neither the link nor the cookie."""
    for path in ("/", "/enter", "/enter?token=", "/enter?token=guess", "/download/x", "/static/js/textual.js"):
        assert await served.status(served.base + path) == 403, path
    for path in ("", "ws/w", "download/x", "static/js/textual.js"):
        assert await served.status(served.home + path) == 403, "not even with the place's name"
    assert await served.socket_status(Origin=served.base) == 403
    assert not served.used, "the link still works"


async def test_a_link_is_exchanged_for_a_cookie_once(served):
    link = served.access.link
    async with served.http.get(link, allow_redirects=False) as answer:
        assert answer.status == 303
        cookie = answer.headers["Set-Cookie"]
    for wanted in ("HttpOnly", "SameSite=Strict", f"Path=/{served.access.secret_path}/"):
        assert wanted in cookie
    assert "Domain" not in cookie
    assert await served.status(served.home) == 200
    async with aiohttp.ClientSession() as another, another.get(link) as answer:
        assert answer.status == 403
    assert len(served.used) == 1
    assert served.access.link != link


async def test_a_foreign_host_name_is_refused_even_with_the_cookie(served):
    await served.enter()
    evil = f"evil.example:{served.access.address.port}"
    assert await served.status(served.home, Host=evil) == 421
    assert await served.status(served.access.link, Host=evil) == 421
    assert await served.socket_status(Host=evil, Origin=f"http://{evil}") == 421
    assert await served.status(served.home) == 200


@pytest.mark.parametrize("origin", ["https://evil.example", "null", "http://127.0.0.1:1", ""])
async def test_a_foreign_page_cannot_open_the_dashboard_even_with_the_cookie(served, origin):
    """A browser sends the cookie along in the worst case; it never lies about the Origin."""
    await served.enter()
    headers = {"Origin": origin} if origin else {}
    assert await served.socket_status(**headers) == 403
    assert await served.status(served.home, Origin="https://evil.example") == 403


async def test_responses_forbid_frames_foreign_scripts_caching_and_referrers_and_only_static_files_are_served(served):
    await served.enter()
    async with served.http.get(served.home) as answer:
        headers = answer.headers
        text = await answer.text()
    policy = headers["Content-Security-Policy"]
    assert "frame-ancestors 'none'" in policy
    assert "unsafe-eval" not in policy
    (nonce,) = re.findall(r"script-src 'self' 'nonce-([^']+)'", policy)
    assert f'nonce="{nonce}"' in text
    assert headers["X-Frame-Options"] == "DENY"
    assert headers["Referrer-Policy"] == "no-referrer"
    assert headers["Cache-Control"] == "no-store"
    for file in ("static/js/textual.js", "static/css/xterm.css", "static/fonts/RobotoMono-VariableFont_wght.ttf"):
        assert file in text
        assert await served.status(served.home + file) == 200
    for path in ("static/../server.py", "static/%2e%2e/server.py", "static/..%2fserver.py", "static/"):
        assert await served.status(served.home + path) in (403, 404), path


async def test_on_other_addresses_three_wrong_passwords_use_up_the_link():
    async with serve(ListenAddress("0.0.0.0", 0), PASSWORD) as served:
        link = served.access.link
        own = {"Origin": served.base}
        async with served.http.get(link) as answer:
            assert answer.status == 200
            assert "Password" in await answer.text()
        form = {"token": link.partition("token=")[2], "password": "wrong"}
        assert (await served.http.post(f"{served.base}/enter", data=form)).status == 403, "no Origin"
        assert (await served.http.post(f"{served.base}/enter", data=form, headers=own)).status == 403
        form["password"] = PASSWORD
        async with served.http.post(f"{served.base}/enter", data=form, headers=own) as answer:
            assert answer.status == 200
            assert 'id="terminal"' in await answer.text()


@pytest.mark.real_time
async def test_a_window_shows_the_dashboard_and_ends_with_it():
    async with serve(
        ListenAddress("127.0.0.1", 0), command=[sys.executable, "-m", "tests.unit.tui.generated"]
    ) as served:
        await served.enter()
        own = {"Origin": served.base}
        async with served.http.ws_connect(f"{served.home}ws/w?width=100&height=30", headers=own) as ws:
            seen = b""
            while b"HEALTHY" not in seen:
                seen += await ws.receive_bytes(timeout=60)
            await ws.send_str("not json")
            await ws.send_str(json.dumps(["resize", {"width": -5, "height": 10**9}]))
            await ws.send_str(json.dumps({"what": 1}))
            await ws.send_str(json.dumps(["resize", {"width": 100, "height": 30}]))
            wanted = f"{served.home}upload/w/..%2Fnotes%1b[201~q.txt"
            async with served.http.post(wanted, data=b"hello", headers=own) as answer:
                assert answer.status == 204
            seen = b""
            while b"notes_[201~q.txt" not in seen or b"5 B" not in seen:  # the dialog, and no key was pressed
                seen += await ws.receive_bytes(timeout=60)
            await ws.send_str(json.dumps(["ping", 7]))
            await asyncio.sleep(0.5)  # keys that come at once were not meant for a dialog that opens by itself
            await ws.send_str(json.dumps(["stdin", f"{ESCAPE}q"]))
            kinds = set()
            async with asyncio.timeout(60):
                async for message in ws:
                    kinds.add(message.data if message.type is aiohttp.WSMsgType.TEXT else message.type)
        assert '["pong", 7]' in kinds
        assert ws.closed


@pytest.mark.real_time
async def test_a_dashboard_that_does_not_exit_is_killed(monkeypatch):
    monkeypatch.setattr("dfs_tui.web.server.LEAVE_S", 0.05)
    async with serve(ListenAddress("127.0.0.1", 0), command=["sleep", "600"]) as served:
        await served.enter()
        socket = await served.http.ws_connect(f"{served.home}ws/w", headers={"Origin": served.base})
        await socket.close()
    # `listening` waits for what it served: had the process lived on, this test would have hung.


@pytest.mark.real_time
async def test_the_number_of_windows_is_limited():
    async with serve(ListenAddress("127.0.0.1", 0), command=["head", "-c", "1"]) as served:
        await served.enter()
        own = {"Origin": served.base}
        sockets = [await served.http.ws_connect(f"{served.home}ws/w", headers=own) for _ in range(BROWSERS_MAX)]
        assert await served.socket_status(**own) == 429
        for socket in sockets:
            await socket.close()


async def test_an_occupied_port_is_an_error(served):
    with pytest.raises(OSError, match="in use"):
        bind_socket(served.access.address)
    with contextlib.closing(bind_socket(served.access.address, others=5)) as next_free:
        assert 0 < next_free.getsockname()[1] - served.access.address.port <= 5


@pytest.mark.parametrize("text", [page.terminal_page("dfs", "n"), page.password_page("t", "")])
def test_the_page_loads_nothing_from_other_servers(text):
    assert not re.findall(r"https?://|//\w", re.sub(r"/\^http/", "", text))


def test_texts_in_the_page_are_escaped():
    assert "<b>" not in page.terminal_page("<b>", "n")
    assert '"><script>' not in page.password_page('"><script>', '"><script>')


@pytest.mark.parametrize("end", ["input", "output", "signal"])
def test_a_dashboard_ends_with_its_window(end, tmp_path):
    driver = {"TEXTUAL_DRIVER": "textual.drivers.web_driver:WebDriver", "DFS_HOME": str(tmp_path)}
    with subprocess.Popen(
        [sys.executable, "-m", "tests.unit.tui.generated"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env={**os.environ, **driver},
    ) as process:
        seen = b""
        while b"HEALTHY" not in seen:
            more = os.read(process.stdout.fileno(), 65536)
            assert more, seen
            seen += more
        if end == "input":
            process.stdin.close()
        elif end == "output":
            process.stdout.close()
        else:
            process.send_signal(signal.SIGTERM)
        if end != "output":
            process.stdout.read()
        assert process.wait(60.0) == 128 + (signal.SIGTERM if end == "signal" else signal.SIGHUP)
        assert b"Traceback" not in process.stderr.read()
