"""Create recovered.tar.xz: the node that is left after a forced recovery, as release 0.15.0 leaves it after a kill.

    python -m tests.released.make_recovered

Its catalog has format 16, a working and a paused link, and a shared address. The authority of the address was taken
over from the node, and that of its name is new. `root` has the files that `shared-address install` writes.

All steps after the recovery are open. A webhook was told that garbage collection is paused. It was not told of an
overdue backup, whose alert is due but muted.
"""

import json
import os
import subprocess
import tempfile
import time
from pathlib import Path
from unittest import mock

from dfs_core.client import SyncClient
from dfs_core.encoding import alert_messages
from dfs_core.gateway.drive_links import url_of_link
from dfs_core.local import keepalived
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .make_household import BACKUP, FILES, HOST, PAUSED, RECEIVERS, receiving
from .make_locked import LINK_VALID_S, NODE_WITH_LASTING_LINKS
from .program import run_here_or_there
from .recording import assert_has_no_local_path, copy, pack, until_killed

ADDRESS = "127.0.0.1"  # so that a test can reach the drive at the shared address
INTERFACE = "lan"
CHUNKED = "family/film"
CHUNKED_CONTENT = b"kept in a chunk " * 20_000
SUCCESSOR = b"another file of the same name"
GC_PAUSED = "if no files are missing"  # in the alert about that problem
MUTE_S = LINK_VALID_S
ALERT_DELAY_S = 5
STEPS = {"gc_paused", "lost_changes", "lost_machines", "nodes_not_replaced"}
# The release allows a year, after which no test would find the mute.
NODE_WITH_LASTING_MUTES = f"""
from dfs_core.encoding import alert_messages
alert_messages.MUTE_S_MAX = {MUTE_S}
{NODE_WITH_LASTING_LINKS}
"""


def share(client: SyncClient) -> dict[str, dict[str, str]]:
    """Store and share `FILES`, give the name of one to another file, and return the links by path."""
    issuer = client.create_access("phone", buckets=["family"])
    links = {}
    for path, content in FILES.items():
        client.store(path, content)
        link = client.create_link(issuer.access_key_id, path, LINK_VALID_S)
        links[path] = {"url": url_of_link(f"https://{HOST}", link)}
    client.pause_links(PAUSED)  # as a sync does
    client.store(PAUSED, SUCCESSOR)
    assert [each.path for each in client.list_links() if each.paused] == [PAUSED]
    return links


def download_authorities(client: SyncClient, directory: Path) -> None:
    """Get the authorities of the shared address and of its name, as the manual tells a device to."""
    (url,) = eventually_sync(lambda: [each.url for node in client.peers() for each in node.drives if HOST in each.url])
    port = url.rpartition(":")[2]
    curl = ["curl", "--silent", "--noproxy", "*", "--resolve", f"{HOST}:{port}:{ADDRESS}", "--insecure", "--fail"]
    for host in (ADDRESS, HOST):
        source = f"https://{host}:{port}/.authority.crt"
        subprocess.run([*curl, "--output", directory / f"{host}.crt", source], check=True)


def install_keepalived(cluster: str, root: Path) -> None:
    """Write the files of the service below `root`, as they are on a machine that has them below /."""
    no_systemctl = mock.patch.object(keepalived, "run_program", return_value=subprocess.CompletedProcess([], 0))
    with mock.patch.dict(os.environ, {"DFS_SYSTEM_ROOT": str(root)}), no_systemctl:
        keepalived.install(keepalived.AddressPlan(cluster, ADDRESS, INTERFACE))
        unit = keepalived.unit_path()
    unit.write_text(unit.read_text().replace(str(root), ""))


def use_two_nodes(cli: Cli, node: Path, kept: Path) -> None:
    lost = cli.home / "lost"
    options = ("--listen", "127.0.0.1:0", "--capacity", "1G")
    cli.ok("init", "--name", "desk", "--zone", "desk", *options)
    with (node / "node.toml").open("a") as settings:
        settings.write('drive = "127.0.0.1:0"\ndrive_names = ["desk.example.org"]\n')
    with until_killed(cli, node, NODE_WITH_LASTING_MUTES) as ready, SyncClient.connect(ready["control"]) as client:
        invitation = json.loads(cli.ok("invite", "--json"))["line"]
        cli.ok("join", invitation, "--data-dir", lost, "--name", "attic", "--zone", "attic", *options)
        with until_killed(cli, lost, NODE_WITH_LASTING_MUTES):
            eventually_sync(lambda: sum(each.voter for each in client.peers()) == 2)
            cli.ok("settings", "copies", "2", "--yes")
            cli.ok("settings", "removed_ms", "3650d")  # the link is deleted with the history of its file
            cli.ok("recovery", "confirm")
            cli.ok("shared-address", "set", ADDRESS, "--name", HOST)
            download_authorities(client, kept)
            install_keepalived(client.status().cluster, kept / "root")
            cli.ok("mkdir", "family")
            client.store(CHUNKED, CHUNKED_CONTENT)
            (kept / "links.json").write_text(json.dumps(share(client)))


def raise_alerts(cli: Cli, client: SyncClient) -> None:
    cli.ok("settings", "out_ms", f"{ALERT_DELAY_S}s")
    with receiving() as accepted:
        client.add_alert("webhook", RECEIVERS["webhook"])
        eventually_sync(lambda: GC_PAUSED in "".join(accepted["webhook"]))
        time.sleep(3 * ALERT_DELAY_S)  # a later message would name the muted problem, which then counts as told
        client.expect_backup(BACKUP, 1)
        eventually_sync(lambda: any(each.kind == "backup_overdue" for each in client.health().problems))
        with mock.patch.object(alert_messages, "MUTE_S_MAX", MUTE_S):
            client.mute_alerts("backup_overdue", MUTE_S)
        time.sleep(3 * ALERT_DELAY_S)  # until its alert is due, which no command shows
        assert BACKUP not in "".join(accepted["webhook"])


def make(home: Path, kept: Path) -> None:
    node = home / "node"
    cli = Cli(home, {"DFS_DATA_DIR": str(node), "DFS_MDNS": "off"})
    kept.mkdir(parents=True)
    use_two_nodes(cli, node, kept)
    cli.ok("recovery", "force-quorum", "--destroyed", "attic", "--yes")
    with until_killed(cli, node, NODE_WITH_LASTING_MUTES) as ready, SyncClient.connect(ready["control"]) as client:
        eventually_sync(lambda: {each.kind for each in client.health().problems} >= STEPS)
        raise_alerts(cli, client)
    copy(node, kept / "node")


def made() -> str:
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        kept = Path(name, "kept", "recovered")
        make(Path(name), kept)
        assert_has_no_local_path(kept, name)
        pack(kept.parent, Path(__file__).with_name("recovered.tar.xz"))
    return ""


if __name__ == "__main__":
    run_here_or_there("tests.released.make_recovered", made, "0.15.0")
