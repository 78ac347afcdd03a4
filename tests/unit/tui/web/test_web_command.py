"""`dfs-tui --web`: its password prompt, its output and its shutdown."""

import asyncio
import signal
import sys
import urllib.error
import urllib.request

import pytest

from dfs_tui.web import web_command
from dfs_tui.web.access import ListenAddress


def test_a_password_is_required_only_on_addresses_of_other_machines(monkeypatch):
    assert web_command.password_for(ListenAddress("127.0.0.1", 1), {}) == ""
    assert web_command.password_for(ListenAddress("localhost", 1), {web_command.PASSWORD: "given"}) == "given"
    monkeypatch.setattr(sys.stdin, "isatty", lambda: False, raising=False)
    assert web_command.password_for(ListenAddress("0.0.0.0", 1), {web_command.PASSWORD: "given"}) == "given"
    with pytest.raises(ValueError, match=web_command.PASSWORD):
        web_command.password_for(ListenAddress("0.0.0.0", 1), {})


@pytest.mark.parametrize("where", ["localhost:x", "192.0.2.1:7480"])
def test_an_address_that_cannot_be_served_is_reported(where, capsys, monkeypatch):
    monkeypatch.setenv(web_command.PASSWORD, "correct horse battery")
    assert web_command.main(where, [], "dfs") == 2
    assert "dfs-tui: --web:" in capsys.readouterr().err


@pytest.mark.real_time
async def test_the_server_prints_a_link_and_stops_on_request():
    command = (sys.executable, "-m", "dfs_tui", "--demo", "--web", "127.0.0.1:0")
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    link = ""
    while not link:
        line = (await process.stdout.readline()).decode()
        assert line, "it ended"
        link = line.strip() if "/enter?token=" in line else ""

    def refused() -> int:
        with pytest.raises(urllib.error.HTTPError) as error:
            urllib.request.urlopen(link.partition("/enter")[0] + "/", timeout=30)
        error.value.close()
        return error.value.code

    try:
        assert await asyncio.to_thread(refused) == 403
    finally:
        process.send_signal(signal.SIGINT)
        assert await process.wait() == 0
