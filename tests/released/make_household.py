"""Create household.tar.xz: a node that a household uses, as release 0.14.0 leaves it after a kill.

    python -m tests.released.make_household

Its catalog has format 14, a quota, a link that works and one that is paused. Its drive has a generated authority. Its
state has a receiver of each kind, a dismissed suggestion, and an expected backup that is overdue. The alert about that
backup has reached the webhook and the mail command, and is still queued for ntfy.
"""

import json
import subprocess
import sys
import tempfile
import threading
from collections.abc import Container, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from dfs_core.client import SyncClient
from dfs_core.gateway.drive_links import url_of_link
from tests.support.cli import Cli
from tests.support.waiting import eventually_sync

from .make_locked import LINK_VALID_S, NODE_WITH_LASTING_LINKS
from .program import run_here_or_there
from .recording import assert_has_no_local_path, copy, pack

HOST = "files.example.org"
SHARED, PAUSED = "family/recipe.txt", "family/scan.pdf"
FILES = {SHARED: b"flour and water " * 1000, PAUSED: b"the shared scan " * 1000}
QUOTA_BYTES = 2**20
BACKUP = "last-backup/laptop"
DISMISSED = "no_vault"
RECEIVER_PORT = 19_014  # saved in the archive, so it is below the ports that tests and the kernel choose
MAIL_FILE = "mail.txt"  # in DFS_HOME
RECEIVERS = {
    "webhook": f"http://127.0.0.1:{RECEIVER_PORT}/webhook",
    "ntfy": f"http://127.0.0.1:{RECEIVER_PORT}/ntfy",
    "mail": f"""sh -c 'cat >>"$DFS_HOME/{MAIL_FILE}"'""",
}


@contextmanager
def receiving(refused: Container[str] = (), port: int = RECEIVER_PORT) -> Iterator[dict[str, list[str]]]:
    """Serve the webhook and the ntfy topic, and yield the bodies that each accepts."""
    accepted: dict[str, list[str]] = {"webhook": [], "ntfy": []}

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            kind = self.path.removeprefix("/")
            body = self.rfile.read(int(self.headers["content-length"]))
            if kind not in refused:
                accepted[kind].append(body.decode())
            self.send_response(503 if kind in refused else 200)
            self.end_headers()

        def do_GET(self):  # a heartbeat
            self.send_response(200)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield accepted
        finally:
            server.shutdown()


def share(client: SyncClient) -> dict[str, dict[str, str]]:
    """Store and share `FILES`, delete one of them, and return the links by path."""
    issuer = client.create_access("phone", buckets=["family"])
    links = {}
    for path, content in FILES.items():
        client.store(path, content)
        link = client.create_link(issuer.access_key_id, path, LINK_VALID_S)
        links[path] = {"url": url_of_link(f"https://{HOST}", link)}
    client.remove(PAUSED)
    assert [each.path for each in client.list_links() if each.paused] == [PAUSED]
    return links


def raise_alert(cli: Cli, client: SyncClient) -> None:
    cli.ok("settings", "out_ms", "5s")  # the delay of the alert
    with receiving(refused={"ntfy"}) as accepted:
        for kind, address in RECEIVERS.items():
            client.add_alert(kind, address)
        client.expect_backup(BACKUP, 1)
        eventually_sync(lambda: BACKUP in "".join(accepted["webhook"]) and (cli.home / MAIL_FILE).exists())
        eventually_sync(lambda: b"alert_undelivered" in cli.run("health", "--json").stdout)


def make(home: Path, kept: Path) -> None:
    node = home / "node"
    cli = Cli(home, {"DFS_DATA_DIR": str(node), "DFS_MDNS": "off"})
    cli.ok("init", "--listen", "127.0.0.1:0", "--name", "household", "--zone", "one", "--capacity", "1G")
    with (node / "node.toml").open("a") as settings:
        settings.write(f'drive = "127.0.0.1:0"\ndrive_names = ["{HOST}"]\n')
    command = [sys.executable, "-c", NODE_WITH_LASTING_LINKS, "node"]
    with subprocess.Popen(command, env=cli.environment, stdout=subprocess.PIPE) as process:
        try:
            ready = json.loads(process.stdout.readline())
            with SyncClient.connect(ready["control"]) as client:
                cli.ok("settings", "copies", "1", "--yes")
                cli.ok("settings", "removed_ms", "3650d")  # the link is deleted with the history of its file
                cli.ok("mkdir", "family")
                client.set_quota("family", QUOTA_BYTES)
                client.dismiss_suggestion(DISMISSED)
                links = share(client)
                raise_alert(cli, client)
                eventually_sync((node / "certificates/1/server.pem").exists)
        finally:
            process.kill()
    copy(node, kept / "node")
    (kept / "links.json").write_text(json.dumps(links))
    (kept / "installed.crt").write_bytes((node / "certificates/1/authority.crt").read_bytes())


def made() -> str:
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        kept = Path(name, "kept", "household")
        make(Path(name), kept)
        assert_has_no_local_path(kept, name)
        pack(kept.parent, Path(__file__).with_name("household.tar.xz"))
    return ""


if __name__ == "__main__":
    run_here_or_there("tests.released.make_household", made, "0.14.0")
