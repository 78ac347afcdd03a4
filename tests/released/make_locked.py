"""Create locked.tar.xz: a node with autolock and the state of its client, as release 0.13.0 leaves them after a kill.

    python -m tests.released.make_locked

The node has a passphrase, a key file and a rotated secret, and its write-ahead logs are not checkpointed. Its catalog
has format 13, placement groups, a link of the drive, and the nightly backup of the files of `write_user_files`.
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from dfs_core.autolock.disk_key import forget
from dfs_core.autolock.slots import read_slots
from dfs_core.client import SyncClient
from tests.support.cli import Cli

from .program import run_here_or_there
from .recording import assert_has_no_local_path, copy, pack, write_files

try:
    from dfs_core.gateway.drive_links import url_of_link
except ImportError:  # under 0.13.0
    from dfs_core.gateway.drive.link_visits import url_of_link

PASSPHRASE, KEY_FILE = "the passphrase of the archive", bytes(range(200, 232))
FILES = {"family/small": b"kept in the catalog", "family/large": b"kept in a chunk " * 20_000}
USER_FILES = ("Documents/deleted", "Documents/edited", "Documents/kept")
BACKUP = "home"
SYNC_BASE = "client/sync/backup"  # its real name is a hash of the path of the user's directory
MTIME_S = 1_700_000_000
LINK_VALID_S = 200 * 365 * 86400
# The release allows 30 days, after which no test could open the link.
NODE_WITH_LASTING_LINKS = f"""
import runpy
from dfs_core.model import shared_links
shared_links.VALID_S_MAX = {LINK_VALID_S}
runpy.run_module("dfs_core", run_name="__main__")
"""


def write_user_files(directory: Path) -> None:
    """Create the files of the backup, always with the same modes and times."""
    write_files(directory, *USER_FILES)
    (directory / "symlink").symlink_to("Documents/kept")
    for path in (directory, *directory.rglob("*")):
        path.chmod(0o700 if path.is_dir() else 0o600)
        os.utime(path, (MTIME_S, MTIME_S), follow_symlinks=False)


def back_up(cli: Cli, directory: Path) -> subprocess.CompletedProcess[bytes]:
    """Run the cron line of the release's manual."""
    return cli.run("sync", "-q", directory, BACKUP, "--delete", "--links", "keep")


def use(cli: Cli, client: SyncClient) -> dict[str, str]:
    """Fill the cluster, and return its id and the address of the link."""
    cli.ok("layout", "groups", "--yes")
    write_user_files(cli.home / "user")
    back_up(cli, cli.home / "user").check_returncode()
    cli.ok("mkdir", "family")
    issuer = client.create_access("phone", buckets=["family"])
    link = client.create_link(issuer.access_key_id, "family/", LINK_VALID_S)
    for name, content in FILES.items():
        client.store(name, content)
        cli.ok("rotate")
    return {"cluster": client.status().cluster, "url": url_of_link("https://files.example.org", link)}


def make(home: Path, kept: Path) -> None:
    node = home / "node"
    cli = Cli(home, {"DFS_DATA_DIR": str(node), "DFS_MDNS": "off"})
    (home / "passphrase").write_text(PASSPHRASE)
    (home / "key").write_bytes(KEY_FILE)
    unlocking = ("--passphrase-file", home / "passphrase", "--key-file", home / "key")
    cli.ok("init", "--listen", "127.0.0.1:0", "--name", "locked", "--zone", "one", "--capacity", "1G", *unlocking)
    command = [sys.executable, "-c", NODE_WITH_LASTING_LINKS, "node"]
    with subprocess.Popen(command, env=cli.environment, stdout=subprocess.PIPE) as process:
        try:
            ready = json.loads(process.stdout.readline())
            with SyncClient.connect(ready["control"]) as client:
                facts = use(cli, client)
            sheet = cli.ok("recovery", "show")
        finally:
            process.kill()
    forget(node, read_slots(node).key_id)
    copy(node, kept / "node")
    for name in ("node.toml", "identity/node.toml"):  # without the path of the key file
        (kept / "node" / name).write_text('listen = "127.0.0.1:0"\n')
    copy(home / "client", kept / "client")
    (sync_base,) = (kept / "client/sync").iterdir()
    sync_base.rename(kept / SYNC_BASE)
    (kept / "sheet").write_bytes(sheet)
    (kept / "facts.json").write_text(json.dumps(facts))


def made() -> str:
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        kept = Path(name, "kept", "locked")
        make(Path(name), kept)
        assert_has_no_local_path(kept, name)
        pack(kept.parent, Path(__file__).with_name("locked.tar.xz"))
    return ""


if __name__ == "__main__":
    run_here_or_there("tests.released.make_locked", made, "0.13.0")
