"""Create migrated.tar.xz: the home directory that release 0.12.0 leaves after a clean shutdown.

    python -m tests.released.make_migrated

It contains catalog format 12, whose table `head` has been given a rowid, a vault with a snapshot of that catalog, a
purged small file that is still in the log, and the dashboard's records of an unfinished upload and download.

In the archive, `HOME_MARK` stands for the path of the home directory. `facts.json` has the hashes of the stored files,
and the attributes of the user's files, which tar does not keep exactly.
"""

import asyncio
import json
import os
import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path

from dfs_core.client import Client
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.local import LocalCluster
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .make_buckets import join_vault, vault_running
from .make_disks import DOWNLOADS, PACKED, add_restore_point, leave_jobs
from .program import run_here_or_there
from .recording import (
    BASE_PORT,
    HOME_MARK,
    assert_has_no_local_path,
    catalog_format,
    copy,
    pack,
    replace_path,
    write_files,
)

CATALOG_FORMAT = 12
SMALL = [f"{number}" for number in range(1000)]  # enough to start the migration
PURGED = "purged password"


def has_rowid(data_dir: Path) -> bool:
    with closing(sqlite3.connect(f"file:{data_dir}/catalog.sqlite?mode=ro", uri=True)) as connection:
        return connection.execute("SELECT type, wr FROM pragma_table_list('head')").fetchall() == [("table", 0)]


async def use(client: Client, home: Path, small: Path) -> dict[str, str]:
    """Fill the cluster, and return the hashes of its files."""
    await client.store(PURGED, b"a secret")
    await client.remove(PURGED, purge=True)
    await asyncio.to_thread(Cli(home).ok, "free", "--yes")
    write_files(small, *SMALL)
    await asyncio.to_thread(Cli(home).ok, "put", "-r", small)
    await asyncio.to_thread(eventually_sync, lambda: has_rowid(home / "local/n1/data"))
    for key in DOWNLOADS:
        await client.store(key, PACKED[key])
    await leave_jobs(client, home)
    await add_restore_point(client, home / "vault")
    keys = [entry.key async for entry in client.keys("") if not is_folder_key(entry.key)]
    return {key: (await client.stat(key)).entry.hash for key in keys}


async def make(home: Path, small: Path) -> None:
    cluster = LocalCluster(home / "local")
    await cluster.up(1, base_port=BASE_PORT)
    try:
        async with await Client.connect(cluster.node("n1").control) as client:
            await join_vault(client, home / "vault")
            with vault_running(home / "vault") as process:
                hashes = await use(client, home, small)
                process.terminate()
                process.wait()
    finally:
        await cluster.down()
    assert catalog_format(cluster) == CATALOG_FORMAT
    assert PURGED.encode() in (home / "local/n1/data/log.sqlite").read_bytes()
    found = {str(path.relative_to(home)): path.stat() for path in (home / "card").rglob("*")}
    attributes = {name: (each.st_ino, each.st_mode, each.st_mtime_ns) for name, each in found.items()}
    (home / "facts.json").write_text(json.dumps({"hashes": hashes, "attributes": attributes}))


def made() -> str:
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        home = Path(name, "home").resolve()
        kept = Path(name, "kept", "migrated")
        os.environ["DFS_HOME"] = str(home)  # for the dashboard's transfers
        asyncio.run(make(home, Path(name, "small")))
        copy(home, kept)
        replace_path(kept, bytes(home), HOME_MARK)
        assert_has_no_local_path(kept, name)
        pack(kept.parent, Path(__file__).with_name("migrated.tar.xz"))
    return ""


if __name__ == "__main__":
    run_here_or_there("tests.released.make_migrated", made, "0.12.0")
