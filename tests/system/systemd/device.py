"""A machine without dfs that uses the shared address with restic, Chromium, davfs2 and a link, all at the same time.

Each activity is an async context manager that is at work when its block begins, and checks its result after the block.
It records the longest time for which it made no progress in `Device.pauses`.
"""

import asyncio
import hashlib
import json
import os
import shlex
import time
import uuid
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from itertools import count, pairwise
from pathlib import Path

from tests.system.browser.file_page import FilePage

from .machines import ADMIN, PATIENCE_S, Machine

MIB = 1 << 20
MOUNT = "/mnt/drive"
AUTHORITY = f"/home/{ADMIN}/gateway.crt"  # where the guide's commands leave it


def longest_gap(times: Iterable[float]) -> float:
    return max(later - earlier for earlier, later in pairwise(sorted(times)))


class Device:
    """`dfs(words)` runs a command of dfs-core on a machine that stays up, and returns its output."""

    def __init__(self, machine: Machine, address: str, key: dict[str, str], dfs: Callable[[str], str]) -> None:
        self.machine, self.key, self.dfs = machine, key, dfs
        self.drive, self.s3 = f"https://{address}:7443", f"https://{address}:7480"
        self.pauses: dict[str, float] = {}

    async def _run(self, script: str) -> str:
        return await asyncio.to_thread(self.machine.run, script)

    async def _stored(self, folder: str) -> dict[str, dict]:
        lines = (await asyncio.to_thread(self.dfs, f"ls --json {folder}")).splitlines()
        return {entry["key"]: entry for entry in map(json.loads, lines)}

    async def _wait_for(self, folder: str, is_reached: Callable[[dict[str, dict]], object]) -> dict[str, dict]:
        async with asyncio.timeout(PATIENCE_S):
            while not is_reached(stored := await self._stored(folder)):
                await asyncio.sleep(1)
        return stored

    @asynccontextmanager
    async def _repeating(self, step: str, consumer: str = "cat") -> AsyncIterator[asyncio.Task[str]]:
        """Repeat a shell command during the block, and pipe its output into `consumer`."""
        stop = f"/run/stop-{uuid.uuid4().hex}"
        async with asyncio.TaskGroup() as group:
            try:
                yield group.create_task(self._run(f"until [ -e {stop} ]; do {step}; done | {consumer}"))
            finally:
                await self._run(f"touch {stop}")

    @asynccontextmanager
    async def backup(self) -> AsyncIterator[None]:
        """Run restic with one connection, so that no other hides a request that hangs."""
        folder = f"restic/{uuid.uuid4().hex}"
        restic = (
            f"env HOME=/root AWS_EC2_METADATA_DISABLED=true AWS_ACCESS_KEY_ID={self.key['access_key_id']}"
            f" AWS_SECRET_ACCESS_KEY={shlex.quote(self.key['secret_access_key'])} RESTIC_PASSWORD=secret"
            f" restic --repo s3:{self.s3}/{folder}"
        )
        await self._run(f"{restic} init")
        backup = f"{restic} backup --stdin --pack-size 4 --limit-upload 4096 --option s3.connections=1"
        async with self._repeating("head -c 1M /dev/urandom", f"tee /tmp/sent | {backup}"):
            await self._wait_for(folder, lambda stored: any("/data/" in key for key in stored))
            yield
        await self._run(f"{restic} check --read-data; {restic} dump latest stdin | cmp - /tmp/sent")
        packs = await self._stored(f"{folder}/data/")
        self.pauses["restic"] = longest_gap(each["stored_ms"] / 1000 for each in packs.values())

    @asynccontextmanager
    async def visits(self, link: str) -> AsyncIterator[None]:
        """Open a link twice a second, without waiting for earlier visits."""
        visit = f"curl --silent --fail --max-time 10 --cacert {AUTHORITY} --output /dev/null {shlex.quote(link)}"
        async with self._repeating(f"({visit} && date +%s.%N) & sleep 0.5") as times:
            yield
            await asyncio.to_thread(self.machine.soon, f"{visit}; sleep 2")
        self.pauses["link"] = longest_gap(map(float, times.result().split()))

    def mount(self, settings: str) -> None:
        self.machine.run(f"printf %s {shlex.quote(settings)} >>/etc/davfs2/davfs2.conf")
        secret = f"{MOUNT} {self.key['name']} {self.key['secret_access_key']}"
        self.machine.run(f"echo {shlex.quote(secret)} >>/etc/davfs2/secrets; mkdir {MOUNT}")
        self.machine.run(f"mount -t davfs {self.drive} {MOUNT} >/dev/null 2>&1")

    @asynccontextmanager
    async def open_document(self) -> AsyncIterator[None]:
        """Keep a document open, which locks it, and save it at the end of the block."""
        key = f"family/{uuid.uuid4().hex}.txt"
        await self._run(f"echo draft >{MOUNT}/{key}")
        await self._wait_for("family/", lambda stored: key in stored and stored[key]["size"])
        editor = f"exec 3>>{MOUNT}/{key}; touch /run/open; read <>/run/save; echo final >&3"
        await self._run("rm -f /run/open /run/save; mkfifo /run/save")
        editing = asyncio.ensure_future(self._run(editor))
        await asyncio.to_thread(self.machine.soon, "test -e /run/open")
        try:
            yield
        finally:
            saved_at = float(await self._run("date +%s.%N; echo >/run/save"))
            await editing
        stored = await self._wait_for("family/", lambda stored: stored[key]["size"] > len("draft\n"))
        assert await asyncio.to_thread(self.dfs, f"cat {key}") == "draft\nfinal"
        self.pauses["davfs2"] = stored[key]["stored_ms"] / 1000 - saved_at

    @asynccontextmanager
    async def uploads(self, page: FilePage, directory: Path) -> AsyncIterator[None]:
        """Upload one large file after the other in the page."""
        progress_at: list[float] = []
        has_begun, must_end = asyncio.Event(), asyncio.Event()
        checksums = {}

        async def upload(name: str) -> None:
            (directory / name).write_bytes(content := os.urandom(40 * MIB))
            checksums[name] = hashlib.sha256(content).hexdigest()
            await page.choose(directory / name)
            await page.shows("Uploading")
            before = 0.0
            while "1 file uploaded" not in (text := await page.value("document.body.innerText")):
                assert "not uploaded" not in text
                if (now := await page.value("document.querySelector('progress').value")) > before:
                    progress_at.append(time.monotonic())
                    has_begun.set()
                before = now
                await asyncio.sleep(0.2)

        async def upload_until_ended() -> None:
            for number in count():
                await upload(f"{prefix}-{number}.bin")
                if must_end.is_set():
                    return

        prefix = uuid.uuid4().hex
        await page.network(upload_bytes_per_s=3 * MIB)
        async with asyncio.TaskGroup() as group:
            uploading = group.create_task(upload_until_ended())
            await asyncio.wait_for(has_begun.wait(), PATIENCE_S)
            yield
            must_end.set()
            await asyncio.wait_for(uploading, PATIENCE_S)
        for name, checksum in checksums.items():
            assert (await asyncio.to_thread(self.dfs, f"cat family/{name} | sha256sum")).startswith(checksum)
        self.pauses["Chromium"] = longest_gap(progress_at)
