"""Create synced.tar.xz: the home directory that release 0.8.0 leaves after a clean shutdown.

    python -m tests.released.make_synced

It contains what 0.8.0 introduced: a folder with its own number of copies (catalog format 7), an access key that was
imported from another service (catalog format 8), and a synced folder with the state of its last sync.
"""

import asyncio
import contextlib
import json
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from dfs_core.client import Client
from dfs_core.local import LocalCluster

from ..support.cli import Cli
from .program import run_here_or_there
from .recording import BASE_PORT, LEFT_OUT, pack, until

FILM = ("Films/holiday.mkv", bytes(range(256)) * 100)
IMPORTED_KEY = ("minioadmin", "a secret of the other service")
DOCUMENTS = {name: f"the text of {name}".encode() for name in ("kept", "edited", "deleted-here", "deleted-there")}


@contextlib.contextmanager
def sync_daemon(cli: Cli) -> Iterator[None]:
    """Run `dfs-core folder run`. While it runs, `folder add` does not start another daemon."""
    with cli.start("folder", "run") as daemon:
        try:
            yield
        finally:
            daemon.terminate()
            daemon.communicate()


async def sync_documents(home: Path) -> None:
    """Create the directory `Documents` below `home`, and sync it once with the local cluster, which must run."""
    cli, documents = Cli(home), home / "Documents"
    documents.mkdir()
    for name, content in DOCUMENTS.items():
        (documents / name).write_bytes(content)

    async def daemon_runs() -> bool:
        pid_file = home / "client" / "synced" / "runner"
        return pid_file.exists() and bool(pid_file.read_text())

    async def in_sync() -> bool:
        return json.loads(cli.run("folder", "list", "--json").stdout)["files"] == len(DOCUMENTS)

    with sync_daemon(cli):
        await until(daemon_runs)
        cli.ok("folder", "add", documents, "--yes")
        await until(in_sync)


async def make(directory: Path) -> None:
    home = directory / "home"
    cluster = LocalCluster(home / "local")
    await cluster.up(3, base_port=BASE_PORT)
    key_id, secret = IMPORTED_KEY
    Cli(home).ok("access", "create", "imported", "--key-id", key_id, "--secret-file", "-", given=secret.encode())
    async with await Client.connect(cluster.node("n1").control) as client:
        await client.set_copies("Films", 2)
        await client.store(*FILM)
    await sync_documents(home)
    await cluster.down()
    shutil.copytree(home, directory / "kept" / "synced", ignore=lambda _, names: LEFT_OUT.intersection(names))


def made() -> str:
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        asyncio.run(make(Path(name)))
        pack(Path(name) / "kept", Path(__file__).with_name("synced.tar.xz"))
    return ""


if __name__ == "__main__":
    run_here_or_there("tests.released.make_synced", made, "0.8.0")
