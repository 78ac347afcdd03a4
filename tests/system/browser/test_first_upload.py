"""The three commands of the drive's guide, as printed, lead from a running cluster to an upload in a browser."""

import asyncio
import re
import socket
import subprocess

import pytest

from tests.support.manual import DOCS, blocks, choose_free_ports, commands, shell_environment
from tests.support.waiting import eventually

from .chromium import chromium
from .file_page import FilePage


@pytest.mark.needs("chromium")
async def test_three_commands_lead_to_an_upload(tmp_path):
    socket.create_server(("127.0.0.1", 7443)).close()  # fails early if another drive has the default port
    make_folder, make_key, serve = commands(blocks("drive.md", "run to start the drive"))
    guide = " ".join((DOCS / "drive.md").read_text(encoding="utf-8").split())
    url, name = re.findall(r"Open `(http://127[^`]+)`.*? the name `(\w+)`", guide)[0]
    (tmp_path / "hello.txt").write_text("sun")
    with shell_environment(tmp_path) as shell:
        choose_free_ports(shell)

        async def run(line: str) -> str:
            done = await asyncio.to_thread(subprocess.run, line, shell=True, env=shell, capture_output=True, text=True)
            return done.stdout

        await run("dfs-core local up --nodes 1")
        drive = None
        try:
            await run(make_folder)
            secret = (await run(make_key)).split()[-1]
            drive = await asyncio.create_subprocess_shell(f"exec {serve}", env=shell, stdout=subprocess.PIPE)
            assert url in (await drive.stdout.readline()).decode()
            async with chromium() as browser:
                page = FilePage(browser, url)
                await page.prepare()
                await page.load(url)
                await page.sign_in(name, secret)
                await page.choose(tmp_path / "hello.txt")
                await eventually(lambda: run("dfs-core cat family/hello.txt"), lambda text: text == "sun")
        finally:
            if drive is not None and drive.returncode is None:
                drive.terminate()
                await drive.wait()
            await run("dfs-core local down")
