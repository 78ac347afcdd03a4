"""Count the bytes that the file page sends for a large file whose upload is cut by the death of the drive.

    python -m bench.cut_upload

One local node, `dfs-core serve drive` and Chromium run on this machine. Nothing is clicked after the file is chosen.
The exit code is 1 if the target is missed.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from pathlib import Path

from bench.drive import drive_of, one_node
from bench.figure import Figure, report
from dfs_core.client import Client
from dfs_core.gateway.drive.login_token import login_link
from dfs_core.local import LocalNode
from tests.browser.chromium import chromium
from tests.browser.file_page import FilePage
from tests.support.weak_link import weak_link

MB = 10**6
FILE_MB = 200
CUT_MB = 160
TARGET_MB = 220
ABSENCE_S = 15


async def sent_bytes(node: LocalNode, file: Path) -> int:
    content = os.urandom(FILE_MB * MB)
    await asyncio.to_thread(file.write_bytes, content)
    async with Client.connect(node.control) as client, weak_link("") as link, chromium() as browser:
        await client.store("bench/first", b"")
        page = FilePage(browser, link.url)
        await page.prepare()
        with drive_of(node) as (pid, link.target):
            await page.load(login_link(link.url, await client.create_access("phone", bucket="bench")))
            link.limit = CUT_MB * MB
            await page.choose(file)
            await page.shows("The drive does not answer.")
            os.kill(pid, signal.SIGKILL)
        await asyncio.sleep(ABSENCE_S)
        with drive_of(node) as (_, link.target):
            link.mend()
            await page.shows("1 file uploaded")
        assert await client.retrieve(f"bench/{file.name}") == content
        return link.sent


def main() -> int:
    with one_node() as (folder, node):
        sent_mb = asyncio.run(sent_bytes(node, folder / "film.bin")) / MB
    return report([Figure(f"sent for {FILE_MB} MB, cut at {CUT_MB} MB", sent_mb, "MB", TARGET_MB)])


if __name__ == "__main__":
    sys.exit(main())
