"""What a thief finds on the disk of a busy full node: nothing with autolock, and everything without it."""

import asyncio
import json
import os
import re
import subprocess
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from dfs_core.autolock.conversion_commit import files_below
from dfs_core.autolock.encrypted_file import PREFIX
from dfs_core.autolock.slots import read_slots
from dfs_core.client import Client
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.db.page_encryption import SQLITE_HEADER, key_text
from dfs_core.local.cluster import SHEET_NAME
from tests.process.helpers import clients_of, content
from tests.support.cli import Cli, draw_base_port
from tests.support.drive import Visitor
from tests.support.fork_server import forked
from tests.support.programs import found
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("sqlite3mc")

# The files that may be readable. A kind of file that is added to this list must reveal no content, name or secret.
HARMLESS = re.compile(
    r"(identity/)?(marker|autolock|node\.toml|disks\.json)|node\.(lock|start|end|stamp)|log\.end|reserve"
    r"|lock-keys"  # they open only other machines
    r"|control\.path|certificates/\d+/(authority\.crt|hosts)"
    r"|README-dfs\.txt|read_dfs\.py|format\.md"  # the same on every node
    r"|(chunks|packs)/.+|chunks\.(count|sums)|tmp/[0-9a-f]{64}\.\d+"  # chunks are sealed
    r"|(quarantine/)?\w+\.sqlite-(wal|shm)(\.\w+)?"  # as encrypted as their database
)
DATABASE = re.compile(r"(quarantine/)?\w+\.sqlite(\.\w+)?")
READABLE = ("early-name", "drive-name", "access-name", "alert-token", "mail-command", "event-token", "backup-name")
SEALED = ("small-content", "large-content", "access-secret", "purged-name")  # or erased, also without autolock


def marked(name: str) -> str:
    return f"marked-{name}"


def assert_encrypted_or_harmless(data_dir: Path, files: list[Path]) -> None:
    for path in files:
        name, start = os.path.relpath(path, data_dir), path.read_bytes()[: len(SQLITE_HEADER)]
        is_encrypted = start.startswith(PREFIX) or (DATABASE.fullmatch(name) and start != SQLITE_HEADER)
        assert is_encrypted or HARMLESS.fullmatch(name) or not start, name


class Victim:
    """A third full node, which has its data directory and its temporary directory on `disk`.

    Its machine cannot keep a key in memory, so it starts with a key file, and has to pass the key to its gateway.
    """

    def __init__(self, place: Path, disk: Path, cluster) -> None:
        self.cluster, self.data_dir, self.port = cluster, disk / "node", draw_base_port()
        self.log, self.key_file, self.sheet = place / "log", place / "key", cluster.root / SHEET_NAME
        self.vault = place / "vault"
        self.cli = Cli(disk / "home", {"TMPDIR": str(disk), "DFS_KEY_MEMORY": "/proc", "DFS_MDNS": "off"})
        self.key_file.write_text(os.urandom(16).hex())
        self.epochs = RecoverySheet.parse(self.sheet.read_text()).secrets.epochs
        self.readable = {marked(name).encode() for name in READABLE} | {b"PRIVATE KEY", *self.epochs.values()}
        self.hooks_called: set[str] = set()
        self.authorities: set[bytes] = set()

    async def run(self, *words, given: str = "", data_dir: Path | None = None) -> bytes:
        where = ("--data-dir", data_dir or self.data_dir)
        return await asyncio.to_thread(self.cli.ok, *words, *where, given=given.encode())

    @asynccontextmanager
    async def running(self, data_dir: Path):
        command = self.cli.command("node", "--data-dir", data_dir)
        with self.log.open("ab") as log, forked():
            process = await asyncio.create_subprocess_exec(
                *command, stdout=subprocess.PIPE, stderr=log, env=self.cli.environment
            )
        try:
            ready = json.loads(await process.stdout.readline())
            async with await Client.connect(ready["control"]) as client:
                yield client
        finally:
            process.kill()  # as a thief would pull the plug
            await process.wait()

    async def join(self, hook: str, *options) -> None:
        async with clients_of(self.cluster, "n1", "n2") as (first, second):
            for client in (first, second):
                await client.set_worker("snapshot", "resume")
            await first.store(marked("early-name"), marked("small-content").encode())
            await first.store("gone", b"")
            await first.remove("gone", purge=True)
            await first.take_snapshot()
            await first.free("deleted")  # this compacts the logs, so that a new node needs a Raft snapshot
            as_vault, as_full = (await first.invite("vault")).line, (await first.invite()).line
        self.data_dir.mkdir()
        (self.data_dir / "node.toml").write_text(
            f's3 = "127.0.0.1:{self.port + 2}"\ns3_events = "{hook}/{marked("event-token")}"\n'
            f'drive = "127.0.0.1:{self.port + 3}"\ndrive_names = ["localhost"]\n'
        )
        await self.run("join", as_full, "--listen", f"127.0.0.1:{self.port}", "--capacity", "64M", *options)
        await self.run("join", as_vault, "--listen", f"127.0.0.1:{self.port + 1}", data_dir=self.vault)

    async def use_gateway(self) -> None:
        """Upload through the drive over TLS, and wait until the S3 gateway has called its webhook."""
        self.hooks_called.clear()
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=False)) as http:
            drive = Visitor(http, f"https://127.0.0.1:{self.port + 3}", self.access_key)

            async def upload() -> bool:
                try:
                    data = content(os.urandom(8), 100_000) + marked("large-content").encode()
                    status = await drive.status("PUT", f"bucket/{marked('drive-name')}", data)
                except aiohttp.ClientConnectionError:
                    return False
                assert status in (201, 204, 503)  # on a synchronous mount, a new catalog's spare pages take seconds
                return status != 503 and marked("event-token") in self.hooks_called

            await eventually(upload)
            self.authorities.add((await drive("GET", ".authority.crt")).body)

    async def live(self, hook: str) -> None:
        async with self.running(self.vault), self.running(self.data_dir) as client:
            await eventually(lambda: client.store("bucket/first", b""))
            assert "installed a catalog snapshot" in self.log.read_text()
            self.access_key = await client.create_access(
                marked("access-name"), key_id="IMPORTED", secret=marked("access-secret"), all_buckets=True, admin=True
            )
            await client.add_alert("webhook", f"{hook}/{marked('alert-token')}")
            await client.add_alert("mail", f"true {marked('mail-command')}")
            await client.expect_backup(marked("backup-name"), 86_400)
            await client.try_alerts()
            assert marked("alert-token") in self.hooks_called
            await self.use_gateway()
            await client.store(marked("purged-name"), b"")
            await client.remove(marked("purged-name"), purge=True)
            await client.free("deleted")
            await client.take_snapshot()
            drill = ("recovery", "drill", self.sheet, "--data-dir", self.data_dir)
            await eventually(lambda: asyncio.to_thread(self.cli.run, *drill), lambda done: done.returncode == 0)
        with (self.data_dir / "catalog.sqlite").open("r+b") as catalog:
            catalog.seek(100)
            catalog.write(b"damage" * 1000)
        (self.data_dir / "catalog.sqlite-wal").write_bytes(b"")  # it could replace the damaged pages
        await self.restart()
        assert list(self.data_dir.glob("quarantine/catalog.sqlite*"))

    async def restart(self) -> None:
        async with self.running(self.data_dir) as client:
            await eventually(lambda: client.retrieve(marked("early-name")))
            await self.use_gateway()
        assert len(self.authorities) == 1

    def marks_in(self, *files: Path) -> set[bytes]:
        marks = self.readable | {marked(name).encode() for name in SEALED}
        return {mark for data in map(Path.read_bytes, files) for mark in marks if mark in data}

    def check_files(self) -> None:
        files = [path for path in files_below(self.data_dir.parent) if path.is_file()]
        assert not self.marks_in(*files)
        disk_key = read_slots(self.data_dir).open_with_secrets(self.epochs)
        for key in (disk_key, disk_key.hex().encode(), key_text(disk_key).encode()):
            assert not [path for path in (*files, self.log) if key in path.read_bytes()]
        assert_encrypted_or_harmless(self.data_dir, files)


@asynccontextmanager
async def busy_node(place: Path, disk: Path, make_cluster, *, has_autolock: bool):
    """Yield a stopped node that has done all that writes to a disk. Its webhooks answer until the block ends."""
    victim = Victim(place, disk, await asyncio.to_thread(make_cluster, 2))

    async def called(request: web.Request) -> web.Response:
        victim.hooks_called.add(request.match_info["token"])
        return web.Response()

    hooks = web.Application()
    hooks.router.add_post("/{token}", called)
    async with TestServer(hooks, host="127.0.0.1") as server:
        hook = f"http://127.0.0.1:{server.port}"
        await victim.join(hook, *(("--autolock", "--key-file", victim.key_file) if has_autolock else ()))
        await victim.live(hook)
        yield victim


@contextmanager
def mounted(image: Path):
    disk = image.with_name("disk")
    disk.mkdir()
    subprocess.run([found("mkfs.ext4"), "-q", "-E", "nodiscard", image, "256M"], check=True, capture_output=True)
    subprocess.run(["mount", "-o", "loop,sync", image, disk], check=True)  # with sync, deleted files reach it too
    try:
        yield disk
    finally:
        os.sync()
        subprocess.run(["umount", "--lazy", disk], check=True)


async def test_turning_autolock_on_and_off_converts_every_kind_of_file(make_cluster, tmp_path):
    (tmp_path / "disk").mkdir()
    async with busy_node(tmp_path, tmp_path / "disk", make_cluster, has_autolock=False) as victim:
        assert victim.marks_in(*filter(Path.is_file, files_below(victim.data_dir))) >= victim.readable
        await victim.run("autolock", "on", "--sheet", victim.sheet, "--key-file", victim.key_file, "--yes")
        victim.check_files()
        async with victim.running(victim.data_dir):
            await victim.use_gateway()
            await victim.run("autolock", "off", "--yes")
            await victim.use_gateway()
        await victim.restart()


@pytest.mark.needs("root", "mount", "mkfs.ext4")
@pytest.mark.parametrize("has_autolock", [True, False])
async def test_the_raw_image_of_a_disk_reveals_marks_only_without_autolock(make_cluster, tmp_path, has_autolock):
    with mounted(tmp_path / "image") as disk:
        async with busy_node(tmp_path, disk, make_cluster, has_autolock=has_autolock) as victim:
            if has_autolock:
                victim.check_files()
    marks = victim.marks_in(tmp_path / "image")
    if has_autolock:
        assert not marks
    else:
        assert marks >= victim.readable
