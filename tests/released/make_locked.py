"""Create locked.tar.xz: the data directory of a node with autolock, as release 0.13.0 leaves it after a kill.

    python -m tests.released.make_locked

The node has a passphrase, a key file and a rotated secret, and its write-ahead logs are not checkpointed.
"""

import json
import tempfile
from pathlib import Path

from dfs_core.autolock.disk_key import forget
from dfs_core.autolock.slots import read_slots
from tests.support.cli import Cli

from .make_buckets import pack
from .make_renamed import copy

PASSPHRASE, KEY_FILE = "the passphrase of the archive", bytes(range(200, 232))
FILES = {"small": b"kept in the catalog", "large": b"kept in a chunk " * 20_000}


def make(folder: Path) -> None:
    node, kept = folder / "node", folder / "kept" / "locked"
    cli = Cli(folder, {"DFS_DATA_DIR": str(node), "DFS_MDNS": "off"})
    (folder / "passphrase").write_text(PASSPHRASE)
    (folder / "key").write_bytes(KEY_FILE)
    unlocking = ("--passphrase-file", folder / "passphrase", "--key-file", folder / "key")
    cli.ok("init", "--listen", "127.0.0.1:0", "--name", "locked", "--capacity", "1G", *unlocking)
    with cli.start("node") as process:
        try:
            assert json.loads(process.stdout.readline())["event"] == "ready"
            for name, content in FILES.items():
                cli.ok("put", "-", "--key", name, given=content)
                cli.ok("rotate")
            sheet = cli.ok("recovery", "show")
        finally:
            process.kill()
    forget(node, read_slots(node).key_id)
    copy(node, kept / "node")
    for name in ("node.toml", "identity/node.toml"):  # without the path of the key file
        (kept / "node" / name).write_text('listen = "127.0.0.1:0"\n')
    (kept / "sheet").write_bytes(sheet)
    for path in filter(Path.is_file, kept.rglob("*")):
        assert bytes(folder) not in path.read_bytes(), path
    pack(kept.parent, Path(__file__).with_name("locked.tar.xz"))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        make(Path(name))
