"""Create segments.tar.xz: a sheet, a vault and the last full node, as release 0.16.0 leaves them during a recovery.

    python -m tests.released.make_segments

The node was off while the others stored `MISSED`, and they were then lost. After `force-quorum`, only the vault lists
these files, and the node has raised its alarm about them. The owner has stored `ADDED`, and taken no step.

The vault has the reader's files, and two bases: one from before the recovery, and one from after it. Each has a chain
of segments with effects. Both nodes were killed.
"""

import tempfile
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from random import Random
from typing import Any

from dfs_core.client import SyncClient
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.model.ids import Address
from dfs_core.replication.snapshot_content import RootChunk, open_snapshot_root
from dfs_core.store.hold.restore_point_index import read_receipts
from dfs_core.store.offline_chunk_scan import chunks_in_directory
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .program import run_here_or_there
from .recording import BASE_PORT, assert_has_no_local_path, copy, pack, until_killed

NODES = ("node", "attic", "cellar", "vault")
IN_BASE = {
    "film": Random("film").randbytes(20_000),
    "notes/draft": b"renamed in a segment",
    "notes/edited": b"replaced in a segment",
    "notes/purged": b"purged in a segment",
    "notes/removed": b"removed in a segment",
    "notes/reverted": b"current again after its successor was deleted",
}
EDITED = {"notes/edited": b"the second version"}
BEFORE_THE_LOSS = {
    "film": IN_BASE["film"],
    "notes/final": IN_BASE["notes/draft"],
    "notes/reverted": IN_BASE["notes/reverted"],
    **EDITED,
}
MISSED = {"missed/large": Random("missed").randbytes(20_000), "missed/small": b"only the vault lists it"}
ADDED = {"added/large": Random("added").randbytes(20_000), "added/small": b"stored during the recovery"}
FILES = BEFORE_THE_LOSS | ADDED  # of the node, and of the newest snapshot
STEPS = {"files_abandoned", "gc_paused", "lost_changes", "lost_machines", "nodes_not_replaced"}
# With the release's own sizes, a chain of segments needs a catalog of several MiB.
NODE_WITH_SHORT_SEGMENTS = """
import runpy
from dfs_core.replication.workers import snapshot_base
snapshot_base.WHOLE_BELOW_BYTES = snapshot_base.SEGMENT_BYTES_MIN = 0
runpy.run_module("dfs_core", run_name="__main__")
"""


def started(cli: Cli, name: str) -> AbstractContextManager[dict[str, Any]]:
    return until_killed(cli, cli.home / name, NODE_WITH_SHORT_SEGMENTS)


def options_of(cli: Cli, name: str) -> list[str]:
    listen = f"127.0.0.1:{BASE_PORT + NODES.index(name)}"
    return ["--data-dir", str(cli.home / name), "--name", name, "--zone", name, "--listen", listen, "--capacity", "1G"]


def store(client: SyncClient, files: dict[str, bytes]) -> None:
    for key, content in files.items():
        client.store(key, content)


def add_restore_point(client: SyncClient, home: Path) -> RootChunk:
    """Take a snapshot, wait until it or a later one is a restore point, and return that root from the vault."""
    taken_at = client.take_snapshot().snapshots[-1].taken_at
    index = home / "vault" / "held.sqlite"
    receipt, *_ = eventually_sync(lambda: [each for each in read_receipts(index) if each.taken_at >= taken_at])
    chunks = chunks_in_directory(home / "vault", lambda *_: None)
    sealed = next(chunk.read() for chunk in chunks if chunk.address == Address(receipt.root))
    sheet = RecoverySheet.read((home / "sheet.txt").read_bytes())
    return open_snapshot_root(sealed, secrets=sheet.secrets, cluster=sheet.cluster, number=receipt.number)


def store_in_segments(client: SyncClient, home: Path, files: dict[str, bytes]) -> None:
    """Store each file in a segment of its own."""
    for key, content in files.items():
        client.store(key, content)
        root = add_restore_point(client, home)
    assert root.base and root.segments
    assert all(each.effects for each in (*root.segments, root))


def change_files(client: SyncClient, home: Path) -> None:
    """Make each kind of change that has an effect in a segment."""
    store(client, EDITED)
    client.remove("notes/removed")
    client.remove("notes/purged", purge=True)
    client.move("notes/draft", "notes/final")
    client.forget("notes/reverted", client.stat("notes/reverted").entry.version)
    root = add_restore_point(client, home)
    assert [version.key for each in (*root.segments, root) for version in each.reverted] == ["notes/reverted"]


def use_until_the_loss(cli: Cli) -> None:
    cli.ok("init", *options_of(cli, "node"))
    with ExitStack() as others:
        controls = {}
        with started(cli, "node") as ready, SyncClient.connect(ready["control"]) as client:
            for name in NODES[1:]:
                invitation = client.invite("vault" if name == "vault" else "full")
                cli.ok("join", invitation.line, *options_of(cli, name))
                controls[name] = others.enter_context(started(cli, name))["control"]
            eventually_sync(lambda: sum(each.voter for each in client.peers()) == 3)
            cli.ok("recovery", "export", cli.home / "sheet.txt")
            cli.ok("recovery", "confirm")
            store(client, IN_BASE)
            client.store("notes/reverted", b"current in the base, and deleted in a segment")
            add_restore_point(client, cli.home)
            change_files(client, cli.home)
        with SyncClient.connect(controls["attic"]) as client:
            store_in_segments(client, cli.home, MISSED)


def make(home: Path, kept: Path) -> None:
    cli = Cli(home, {"DFS_DATA_DIR": str(home / "node"), "DFS_MDNS": "off"})
    use_until_the_loss(cli)
    cli.ok("recovery", "force-quorum", "--destroyed", "attic", "--destroyed", "cellar", "--yes")
    with started(cli, "vault"), started(cli, "node") as ready, SyncClient.connect(ready["control"]) as client:
        eventually_sync(lambda: {each.key for each in client.missing_files().files} == {*MISSED})
        add_restore_point(client, home)
        store_in_segments(client, home, ADDED)
        eventually_sync(lambda: {each.kind for each in client.health().problems}, lambda kinds: kinds >= STEPS)
    for name in ("node", "vault"):
        copy(home / name, kept / name)
    (kept / "sheet.txt").write_bytes((home / "sheet.txt").read_bytes())


def made() -> str:
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        kept = Path(name, "kept", "segments")
        make(Path(name), kept)
        assert_has_no_local_path(kept, name)
        pack(kept.parent, Path(__file__).with_name("segments.tar.xz"))
    return ""


if __name__ == "__main__":
    run_here_or_there("tests.released.make_segments", made, "0.16.0")
