"""Create disks.tar.xz: the home directory that release 0.11.0 leaves after a clean shutdown.

    python -m tests.released.make_disks

It contains what 0.11.0 introduced: catalog format 11, a node with packs on three disks and a finished scrub, a vault
with restore points, and the dashboard's records of an unfinished upload and download. The directory `Synced` is a
synced folder, and `Backup` was stored with `put -r`. Each has a git repository, and excluded files that were moved.

In the archive, `HOME_MARK` stands for the path of the home directory. `facts.json` has what the release reported, and
the attributes of the user's files, which tar does not keep exactly.
"""

import asyncio
import importlib
import json
import os
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import msgspec

from dfs_core.client import Client, DfsError
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.limits import MIB
from dfs_core.local import LocalCluster
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.source import SystemClock
from dfs_tui.transfers.job_records import JobRecords
from dfs_tui.transfers.state import DownloadRequest, UploadRequest
from dfs_tui.transfers.tasks import OwnTransfers
from tests.support.cli import Cli
from tests.support.contents import noise
from tests.support.waiting import eventually, eventually_sync

from .make_buckets import join_vault, vault_running
from .make_synced import sync_daemon
from .program import run_here_or_there
from .recording import (
    BASE_PORT,
    HOME_MARK,
    assert_has_no_local_path,
    catalog_format,
    copy,
    pack,
    replace_path,
    sync_base_directory,
    write_files,
)

try:
    from dfs_core.store.hold.restore_point_index import read_receipts
    from tests.unit.tui.worlds import RealSource
except ImportError:  # under 0.11.0 and 0.12.0
    from dfs_core.store.restore_point_index import read_receipts
    from dfs_tui.cluster.source import Source, to_source_error

    class RealSource(Source):
        def __init__(self, client):
            self.client = client

        async def call(self, use, link="", *, wait_s=0.0):
            try:
                return await use(self.client)
            except DfsError as error:
                raise to_source_error(error, str(error)) from error


CATALOG_FORMAT = 11
DISKS = ("disk-1", "disk-2")
PACKED = {f"packed/{number}": noise(5000, number) for number in range(12)}
PURGED = ("purged", noise(5000, 100))  # only the first restore point has it
SYNCED, BACKUP = "Synced", "Backup"
INCLUDED = ("Documents/edited", "Documents/deleted", "Pictures/kept", "work/kept")
EXCLUDED = ("Downloads/tax.pdf", "Downloads/trip/1.jpg", "Downloads/stays.pdf", "work/private")
MOVES = {"Downloads/tax.pdf": "Documents/tax.pdf", "Downloads/trip": "Pictures/trip"}
CARD = ("card/done/1", "card/done/2", "card/failed/3")
DOWNLOADS = {"packed/0": "fetched/done", "packed/1": "fetched/failed"}


def git(repository: Path, *words: str) -> None:
    author = ("-c", "user.name=test", "-c", "user.email=test@example.invalid")
    environment = os.environ | {"GIT_CONFIG_GLOBAL": os.devnull}
    subprocess.run(["git", "-C", repository, *author, *words], check=True, env=environment)


def fill(directory: Path) -> None:
    write_files(directory, *INCLUDED, *EXCLUDED, "project/README")
    (directory / ".dfsignore").write_text("Downloads/*\nwork/private\n")
    git(directory / "project", "init", "--quiet", "--template=", "--initial-branch=main")
    git(directory / "project", "add", "README")
    git(directory / "project", "commit", "--quiet", "--message=Add a README")
    git(directory / "project", "branch", "topic")


def move_excluded(directory: Path) -> None:
    for old, new in MOVES.items():
        (directory / old).rename(directory / new)


def has_recorded_moves(directory: Path) -> bool:
    return len(list(directory.glob("*/.dfsignore?*"))) == len(MOVES)


def back_up(cli: Cli, directory: Path) -> None:
    fill(directory)
    cli.ok("put", "-r", directory)
    move_excluded(directory)
    assert b"tax.pdf" in cli.run("put", "-r", directory).stderr
    cli.ok("put", "-r", directory)
    assert has_recorded_moves(directory)


def sync(cli: Cli, directory: Path) -> None:
    def is_stored(name: str) -> bool:
        return cli.run("stat", f"{SYNCED}/{name}").returncode == 0

    fill(directory)
    pid_file = cli.home / "client/synced/runner"
    with sync_daemon(cli):
        eventually_sync(lambda: pid_file.exists() and pid_file.read_text())
        cli.ok("folder", "add", directory, "--yes")
        eventually_sync(lambda: is_stored("project/.git/index"))
        move_excluded(directory)
        eventually_sync(lambda: has_recorded_moves(directory))
        write_files(directory, "after the move")
        eventually_sync(lambda: is_stored("after the move"))
        cli.ok("check", directory, SYNCED)
    pid_file.with_suffix(".program").unlink()  # it has the path of the checkout


async def dashboard_transfers(client: Client, home: Path) -> OwnTransfers:
    """Return the transfers of a new dashboard, which has taken over the unfinished jobs."""
    bridge = Bridge(RealSource(client), SystemClock())
    transfers = bridge.own_transfers
    transfers.records = JobRecords(home / "dashboard-jobs" / (await client.status()).cluster)
    transfers.adopt(transfers.records.take_all())
    return transfers


async def leave_jobs(client: Client, home: Path) -> None:
    """Let one file of an upload and of a download fail, and then remove the causes."""
    transfers = await dashboard_transfers(client, home)
    write_files(home, *CARD)
    # Only the recorded releases have these.
    scan = importlib.import_module("dfs_tui.transfers.scan").scan
    plan = importlib.import_module("dfs_tui.transfers.upload_plan").plan
    upload = UploadRequest(plan(await scan([str(home / "card")]), "", ()), str(home / "card"))
    (home / "card/failed").rename(home / "away")
    await transfers.store(upload)
    (home / "away").rename(home / "card/failed")

    (home / "fetched").mkdir()
    downloads = [DownloadRequest(key, len(PACKED[key]), str(home / name)) for key, name in DOWNLOADS.items()]
    await client.move("packed/1", "away")
    await transfers.retrieve_all(downloads)
    await client.move("away", "packed/1")
    assert len(transfers.jobs) == 2
    await transfers.close()


def receipts_of(vault: Path) -> list[dict[str, Any]]:
    """Return the receipts of the vault's restore points, newest first."""
    return msgspec.to_builtins(read_receipts(vault / "held.sqlite"))


async def add_restore_point(client: Client, vault: Path) -> None:
    number = (await client.take_snapshot()).snapshots[-1].number
    await asyncio.to_thread(eventually_sync, lambda: any(each["number"] >= number for each in receipts_of(vault)))


async def use(client: Client, home: Path) -> dict[str, Any]:
    """Fill the cluster, and return what it then reports."""
    for disk in (home / "local/n1/data", *(home / name for name in DISKS)):
        await client.add_disk(disk, 100 * MIB)
    for key, content in (*PACKED.items(), PURGED):
        await client.store(key, content)
    await add_restore_point(client, home / "vault")
    first = receipts_of(home / "vault")[0]
    await asyncio.sleep(2)  # `recovery files --at` takes whole seconds
    await asyncio.to_thread(back_up, Cli(home), home / BACKUP)
    await asyncio.to_thread(sync, Cli(home), home / SYNCED)
    await leave_jobs(client, home)
    await client.remove(PURGED[0], purge=True)
    await add_restore_point(client, home / "vault")
    before = await client.start_scrub()
    scrub = await eventually(client.scrub, lambda status: status.tours > before.tours)
    keys = [entry.key async for entry in client.keys("") if not is_folder_key(entry.key)]
    return {
        "cluster": (await client.status()).cluster,
        "hashes": {key: (await client.stat(key)).entry.hash for key in keys},
        "scrub": [scrub.tours, scrub.last_checked],
        "first receipt": first,
    }


def attributes_of(home: Path) -> dict[str, tuple[int, int, int]]:
    tops = [home / name for name in (SYNCED, BACKUP, "card", "fetched")]
    found = {str(path.relative_to(home)): path.stat() for top in tops for path in (top, *top.rglob("*"))}
    return {name: (each.st_ino, each.st_mode, each.st_mtime_ns) for name, each in found.items()}


async def make(home: Path) -> None:
    cluster = LocalCluster(home / "local")
    await cluster.up(1, base_port=BASE_PORT)
    try:
        async with await Client.connect(cluster.node("n1").control) as client:
            await join_vault(client, home / "vault")
            with vault_running(home / "vault") as process:
                facts = await use(client, home)
                process.terminate()
                process.wait()
    finally:
        await cluster.down()
    assert catalog_format(cluster) == CATALOG_FORMAT
    facts["receipts"] = receipts_of(home / "vault")
    facts["attributes"] = attributes_of(home)
    (home / "facts.json").write_text(json.dumps(facts))


def rename_sync_bases(home: Path, cluster: str, old: bytes, new: bytes) -> list[Path]:
    """Name the sync bases as the release would have, had its home directory been `new`. Return their directories."""

    def directory(top: bytes, key: str) -> Path:
        return sync_base_directory(home, cluster, top + b"/" + key.encode(), key)

    return [directory(old, key).rename(directory(new, key)) for key in (SYNCED, BACKUP, "card")]


def made() -> str:
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        home = Path(name, "home").resolve()
        kept = Path(name, "kept", "disks")
        os.environ["DFS_HOME"] = str(home)  # for the dashboard's transfers
        asyncio.run(make(home))
        copy(home, kept)
        replace_path(kept, bytes(home), HOME_MARK)
        rename_sync_bases(kept, json.loads((kept / "facts.json").read_text())["cluster"], bytes(home), HOME_MARK)
        assert_has_no_local_path(kept, name)
        for disk in ("local/n1/data", *DISKS):
            assert any((kept / disk).rglob("packs/*")), f"{disk} has no pack"
        pack(kept.parent, Path(__file__).with_name("disks.tar.xz"))
    return ""


if __name__ == "__main__":
    run_here_or_there("tests.released.make_disks", made, "0.11.0")
