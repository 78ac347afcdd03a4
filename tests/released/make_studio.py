"""Create studio.tar.xz: four machines, as release 0.17.0 leaves them after a power cut.

    python -m tests.released.make_studio

| directory | machine |
|---|---|
| `desk` | the only voter, with access keys, a link, alert receivers and the note of a given-up file |
| `attic` | an intermittent full node with autolock and a passphrase, whose key the desk keeps |
| `vault` | a vault with two restore points; the second has everything but `LAST_FILES` |
| `laptop` | an operator's DFS_HOME, with a synced folder, the sync base of a backup, and the dashboard's settings |

Whatever has rights got them by the defaults of the release. `facts.json` has what the release reported.
"""

import json
import os
import shutil
import subprocess
import sys
import time
from contextlib import AbstractContextManager
from pathlib import Path
from random import Random
from typing import Any

from dfs_core.autolock.disk_key import forget
from dfs_core.autolock.slots import read_slots
from dfs_core.client import SyncClient
from dfs_core.gateway.drive_links import url_of_link
from dfs_core.store.hold.restore_point_index import read_receipts
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .archives import node_running
from .make_household import HOST
from .make_household import RECEIVERS as HOUSEHOLD_RECEIVERS
from .make_locked import LINK_VALID_S, MTIME_S, NODE_WITH_LASTING_LINKS, PASSPHRASE
from .make_synced import sync_daemon
from .program import run_here_or_there
from .recording import assert_has_no_local_path, copy, pack, until_killed, write_files

RECORDED_IN = Path("/tmp/dfs-studio")  # the databases name the synced folder, so its path is the same on all machines
# Saved in the archive, so they are below the ports that tests and the kernel choose.
PORTS, RECEIVER_PORT = {"desk": 19_020, "attic": 19_021, "vault": 19_022}, 19_023
SETTINGS = {"history_versions": 20, "removed_ms": 3650 * 86_400_000}
NODE_SETTINGS = f'drive_url = "https://{HOST}"\ndrive_thumbnails = "off"\ns3_stale_reads = "on"\n'
USER_COMMAND = '[[commands]]\nname = "Page through"\nkey = "ctrl+e"\nrun = "less {key}"\nterminal = true\n'
RECEIVERS = {
    **{kind: f"http://127.0.0.1:{RECEIVER_PORT}/{kind}" for kind in ("webhook", "ntfy", "heartbeat")},
    "mail": HOUSEHOLD_RECEIVERS["mail"],
}
DISMISSED = "no_autolock"
ACCESS_KEYS = {"default": (), "prefix": ("--bucket", "home/one")}

EDITED, REMOVED, OLD_NAME, NEW_NAME = "work/edited", "work/removed", "work/draft", "work/final"
FIRST_FILES = {  # of the first restore point
    EDITED: Random("edited").randbytes(6000),
    REMOVED: b"removed later",
    OLD_NAME: b"renamed later",
    "album/photo": Random("photo").randbytes(6000),
    "home/one/own": b"in the folder of the key",
    "home/one-old/beside": b"its name only begins like that folder",
    "home/two/other": b"outside that prefix",
}
EDIT = b"an edit " + FIRST_FILES[EDITED]
LAST_FILES = {"last/small": b"only the logs have it", "last/large": Random("last").randbytes(6000)}

SYNCED, BACKUP, BACKUP_KEY = "Documents", "Projects", "backups/laptop"
USER_FILES = ("deleted-here", "deleted-there", "edited", "given-up", "kept")
EXCLUDED = "draft.tmp"


def started(cli: Cli, name: str) -> AbstractContextManager[dict[str, Any]]:
    return until_killed(cli, RECORDED_IN / name, NODE_WITH_LASTING_LINKS)


def options_of(name: str) -> list[str]:
    place = ["--data-dir", str(RECORDED_IN / name), "--listen", f"127.0.0.1:{PORTS[name]}"]
    return [*place, "--name", name, "--zone", name, "--capacity", "1G"]


def invitation(cli: Cli, role: str) -> str:
    return json.loads(cli.ok("invite", "--role", role, "--json"))["line"]


def back_up(laptop: Cli) -> subprocess.CompletedProcess[bytes]:
    """Run the nightly backup of the release's manual."""
    return laptop.run("sync", "-q", laptop.home / BACKUP, BACKUP_KEY, "--delete", "--links", "keep")


def add_restore_point(client: SyncClient, vault: Path) -> int:
    """Take a snapshot, wait until it is a restore point, and return when it became one, in milliseconds."""
    taken_at = client.take_snapshot().snapshots[-1].taken_at
    index = vault / "held.sqlite"
    receipt, *_ = eventually_sync(lambda: [each for each in read_receipts(index) if each.taken_at >= taken_at])
    return receipt.completed_ms


def use_laptop(laptop: Cli) -> None:
    for name in (SYNCED, BACKUP):
        write_files(laptop.home / name, *USER_FILES)
        for path in (laptop.home / name).iterdir():
            os.utime(path, (MTIME_S, MTIME_S))  # tar keeps only whole seconds exactly
    write_files(laptop.home / SYNCED, EXCLUDED)
    back_up(laptop).check_returncode()
    pid_file = laptop.home / "client/synced/runner"
    with sync_daemon(laptop):
        eventually_sync(lambda: pid_file.exists() and pid_file.read_text())
        laptop.ok("folder", "add", laptop.home / SYNCED, "--exclude", "*.tmp", "--yes")
        eventually_sync(lambda: json.loads(laptop.run("folder", "list", "--json").stdout)["files"] == len(USER_FILES))
    pid_file.with_suffix(".program").unlink()  # it has the path of the checkout

    defaults = subprocess.check_output([sys.executable, "-m", "dfs_tui", "--print-settings"], text=True)
    edited = defaults.replace("\nmouse = true", "\nmouse = false").replace("\n[keys]\n", '\n[keys]\nsooner = "f9"\n')
    assert "sooner" in edited  # an action that the release still accepts, and no longer lists
    (laptop.home / "dashboard.toml").write_text(edited + USER_COMMAND)


def change_files(client: SyncClient) -> None:
    client.store(EDITED, EDIT)
    client.remove(REMOVED)
    client.move(OLD_NAME, NEW_NAME)
    given_up = client.stat(f"{SYNCED}/given-up").entry
    client.remove(given_up.key)
    assert client.give_up_versions(given_up.key, given_up.version) == [given_up.version]


def use(cli: Cli, client: SyncClient, laptop: Cli) -> dict[str, Any]:
    """Fill the cluster, and return what it reports."""
    for name, value in SETTINGS.items():
        client.change_setting(name, value)
    for key, content in FIRST_FILES.items():
        client.store(key, content)
    restore_points = [add_restore_point(client, RECORDED_IN / "vault")]
    time.sleep(2)  # `recovery files --at` takes whole seconds
    use_laptop(laptop)
    change_files(client)
    keys = {name: json.loads(cli.ok("access", "create", name, *more, "--json")) for name, more in ACCESS_KEYS.items()}
    link = client.share_path("album/", LINK_VALID_S)
    for kind, address in RECEIVERS.items():
        client.add_alert(kind, address)
    client.dismiss_suggestion(DISMISSED)
    restore_points.append(add_restore_point(client, RECORDED_IN / "vault"))
    eventually_sync(lambda: [each for each in read_slots(RECORDED_IN / "attic").keepers if each.is_rehearsed])
    return {
        "cluster": client.status().cluster,
        "restore points": restore_points,
        "access keys": keys,
        "url": url_of_link(f"https://{HOST}", link),
    }


def make(kept: Path) -> None:
    cli = Cli(RECORDED_IN, {"DFS_DATA_DIR": str(RECORDED_IN / "desk"), "DFS_MDNS": "off"})
    laptop = Cli(RECORDED_IN / "laptop", {"DFS_MDNS": "off"})
    (passphrase := RECORDED_IN / "passphrase").write_text(PASSPHRASE)
    cli.ok("init", *options_of("desk"))
    with (RECORDED_IN / "desk/node.toml").open("a") as settings:
        settings.write(NODE_SETTINGS)
    with started(cli, "desk") as ready, SyncClient.connect(ready["control"]) as client:
        cli.ok("recovery", "export", kept / "sheet.txt")
        cli.ok("recovery", "confirm")
        locking = ("--autolock", "--passphrase-file", passphrase)
        cli.ok("join", invitation(cli, "full"), *options_of("attic"), "--away", "30d", *locking)
        cli.ok("join", invitation(cli, "vault"), *options_of("vault"))
        laptop.ok("join", invitation(cli, "operator"), "--name", "laptop")
        with started(cli, "vault"):
            # A clean stop empties the write-ahead logs, which do not compress with autolock.
            with node_running(cli, RECORDED_IN / "attic", listen=f"127.0.0.1:{PORTS['attic']}"):
                eventually_sync(lambda: sum(each.liveness == "up" for each in client.peers()) == 2)
                facts = use(cli, client, laptop)
            with started(cli, "attic") as attic, SyncClient.connect(attic["control"]) as of_attic:
                eventually_sync(lambda: not of_attic.page_keys().stale)
                for key, content in LAST_FILES.items():
                    of_attic.store(key, content)
    forget(RECORDED_IN / "attic", read_slots(RECORDED_IN / "attic").key_id)
    for name in (*PORTS, "laptop"):
        copy(RECORDED_IN / name, kept / name)
    (kept / "facts.json").write_text(json.dumps(facts))


def made() -> str:
    RECORDED_IN.mkdir()
    try:
        (kept := RECORDED_IN / "kept" / "studio").mkdir(parents=True)
        make(kept)
        assert_has_no_local_path(kept, str(Path.home()))
        pack(kept.parent, Path(__file__).with_name("studio.tar.xz"))
    finally:
        shutil.rmtree(RECORDED_IN)
    return ""


if __name__ == "__main__":
    run_here_or_there("tests.released.make_studio", made, "0.17.0")
