"""The real vim edits documents in a synced folder and on the drive. After their purge, no version has their text."""

import subprocess

import pytest

from dfs_core.client import SyncClient
from tests.process.gateway.drive.test_drive import access_to_box, on_davfs2, started

NODES = 1
SECRET = "my PIN is 4711"
RARE_ENDING = "for each in a b c d e f g h i j k l m n o p; do : > .busy.sw$each; done"  # so that vim takes .svz


def edit(name, text, meanwhile):
    """The command with which vim adds `text` to a document, and runs `meanwhile` while its swap file has that."""
    steps = ("set updatecount=200 backupskip= shortmess+=A", f"e {name}", f"normal o{text}", "preserve")
    return "vim -u NONE -i NONE -N -es " + " ".join(f"-c '{step}'" for step in (*steps, f"!{meanwhile}", "wq"))


def edits(meanwhile):
    texts = {"letter.txt": SECRET, ".notes": SECRET, "notes": "buy milk", "busy": SECRET}
    steps = [f"echo dear > {name}; {edit(name, text, meanwhile)}; {meanwhile}" for name, text in texts.items()]
    return "; ".join([RARE_ENDING, *steps])


def keys_with(client, folder, text):
    """Return the keys, current or deleted, of which any version has `text`."""
    keys = [entry.key for removed in (False, True) for entry in client.page_keys(f"{folder}/", removed=removed).entries]
    rows = [row for key in keys for row in client.history(key, follow=False) if not row.removed]
    return {row.key.partition("/")[2] for row in rows if text.encode() in client.retrieve(row.key, version=row.version)}


def check_purge(cluster, cli, folder):
    with SyncClient.connect(cluster.nodes()[0].control) as client:
        swap_files = {".letter.txt.swp", ".notes.swp", ".busy.svz"}
        assert keys_with(client, folder, SECRET) >= swap_files
        done = cli.run("rm", "--purge", *(f"{folder}/{name}" for name in ("letter.txt", ".notes", "busy")))
        assert done.returncode == 0 and all(name.encode() in done.stderr for name in swap_files), done.stderr
        assert keys_with(client, folder, SECRET) == set()
        assert keys_with(client, folder, "buy milk") >= {"notes", ".notes.swp"}


@pytest.mark.needs("vim")
def test_in_a_synced_folder(cluster, cli, tmp_path):
    (folder := tmp_path / "synced").mkdir()
    sync = " ".join(map(str, cli.command("sync", folder, "synced", "--both", "--delete")))
    subprocess.run(["sh", "-ec", edits(sync)], cwd=folder, env=cli.environment, check=True, stdin=subprocess.DEVNULL)
    check_purge(cluster, cli, "synced")


@pytest.mark.needs("mount.davfs", "mount", "root", "vim")
def test_on_the_drive(cluster, cli, tmp_path):
    key = access_to_box(cluster)
    with started(cli) as (_, url):
        on_davfs2(f"{url.rstrip('/')}/box/", key, tmp_path, edits("true"))
    check_purge(cluster, cli, "box")
