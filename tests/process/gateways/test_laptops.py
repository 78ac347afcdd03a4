"""Follow docs/laptops.md with the Linux builds of rclone and restic, over HTTPS. Only addresses and secrets differ."""

import json
import os
import ssl
import unicodedata
import urllib.request
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.manual import blocks, documented
from tests.support.programs import ended_well, found

from .conftest import create_access
from .test_rclone_edits import DATE, write

NODES = 1
PAGE = "laptops.md"
SYNC = documented(PAGE, "run to sync")
SET_UP = documented(PAGE, "run to set up")
LITTER = (".DS_Store", "._a.jpg", ".Spotlight-V100/a/b", ".Trashes/501/a", "Thumbs.db", "desktop.ini")
LITTER += ("$RECYCLE.BIN/S-1/a", "~$letter.docx")
NO_LITTER = ("letter.docx", ".profile", "a._b", "~draft", "$5.txt", "my desktop.ini", "Trashes/a", "RECYCLE.BIN/a")


@contextmanager
def serving(cli, gateway, authority):
    """Run a gateway with a generated certificate, save its authority in the file `authority`, and yield its URL."""
    process = cli.start("serve", gateway, "--listen", "127.0.0.1:0", "--name", "127.0.0.1")
    try:
        url = json.loads(process.stdout.readline())["url"].rstrip("/")
        with urllib.request.urlopen(f"{url}/.authority.crt", context=ssl._create_unverified_context()) as response:
            authority.write_bytes(response.read())
        yield url
    finally:
        process.terminate()
        errors = process.communicate(timeout=30)[1].decode()
    assert "Traceback" not in errors, errors


def texts(directory: Path) -> dict[str, str]:
    return {str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*") if path.is_file()}


class Household:
    """A laptop that syncs `documents` with rclone, and a Linux machine that syncs `linux` with dfs."""

    def __init__(self, cli, home, folder, url, secret):
        self._cli, self._folder = cli, folder
        self.home, self.documents, self.linux = home, home / "Documents", home / "linux"
        self._filled_in = {"https://nas:7443": url, "SECRET": secret, "drive:docs": f"drive:{folder}"}
        self.documents.mkdir()
        self.linux.mkdir()
        (home / "rclone").symlink_to(found("rclone-new"))

    def on_laptop(self, script, bisync_option=""):
        for printed, actual in self._filled_in.items():
            script = script.replace(printed, actual)
        script = script.replace("bisync", f"bisync {bisync_option}")
        # SSL_CERT_FILE stands for the system's store, in which the page has installed the authority.
        environment = {"HOME": str(self.home), "PATH": f"{self.home}:{os.defpath}", "SSL_CERT_FILE": "authority.crt"}
        return ended_well(["sh", "-ec", script], environment, self.home)

    def sync_linux(self):
        self._cli.ok("sync", self.linux, self._folder, "--both", "--delete")

    def stored(self):
        return set(self.on_laptop("rclone lsf --recursive --files-only drive:docs").splitlines())


@pytest.fixture
def household(cluster, cli, bucket, tmp_path):
    _, secret = create_access(cli, "laptop", "--objects-only", "--bucket", bucket)
    with serving(cli, "drive", tmp_path / "authority.crt") as url:
        yield Household(cli, tmp_path, bucket, url, secret)
    cli.ok("access", "revoke", "laptop")


@pytest.mark.needs("rclone-new")
def test_both_edits_of_the_same_size_are_kept(household):
    for name in ("budget.txt", "untouched"):  # bisync refuses to run if all files have changed
        write(household.linux / name, "rent 100", DATE)
    household.sync_linux()
    household.on_laptop(SET_UP)

    write(household.documents / "budget.txt", "rent 200", DATE + 10)
    write(household.linux / "budget.txt", "rent 300", DATE + 20)
    household.sync_linux()
    household.on_laptop(SYNC)
    household.sync_linux()

    expected = {"budget.txt.conflict1": "rent 200", "budget.txt.conflict2": "rent 300", "untouched": "rent 100"}
    assert texts(household.documents) == texts(household.linux) == expected


@pytest.mark.needs("rclone-new")
def test_an_edit_of_a_file_with_decomposed_accents_does_not_stop_the_sync(household):
    as_finder_writes = unicodedata.normalize("NFD", "résumé.txt")
    for name in (as_finder_writes, "untouched"):
        write(household.documents / name, "draft", DATE)
    household.on_laptop(SET_UP)

    for number, text in enumerate(("second draft", "the final text"), 1):
        write(household.documents / as_finder_writes, text, DATE + 10 * number)
        assert household.on_laptop(SYNC) == ""
    household.sync_linux()

    assert texts(household.documents) == {as_finder_writes: "the final text", "untouched": "draft"}
    assert texts(household.linux) == {"résumé.txt": "the final text", "untouched": "draft"}


@pytest.mark.needs("rclone-new")
def test_the_filter_and_the_dfsignore_exclude_the_same_litter(household):
    def write_all(directory, subfolder):
        """Write each name at two depths, and return the paths that are no litter."""
        for name in (*LITTER, *NO_LITTER):
            write(directory / name, name, DATE)
            write(directory / subfolder / name, name, DATE)
        return {*NO_LITTER, *(f"{subfolder}/{name}" for name in NO_LITTER)}

    (household.home / "litter.txt").write_text(blocks(PAGE, "litter.txt"))
    from_laptop = write_all(household.documents, "from laptop")
    household.on_laptop(SET_UP, "--filters-file litter.txt")
    assert household.stored() == from_laptop

    (household.linux / ".dfsignore").write_text(blocks(PAGE, ".dfsignore"))
    from_linux = write_all(household.linux, "from linux")
    household.sync_linux()
    household.on_laptop(SYNC, "--filters-file litter.txt")
    assert household.stored() == from_laptop | from_linux | {".dfsignore"}


@pytest.mark.needs("restic")
def test_restic_restores_its_backup(cluster, cli, tmp_path):
    key_id, secret = create_access(cli, "backup", "--objects-only", "--bucket", "restic")
    write(tmp_path / "Documents/budget.txt", "rent 100", DATE)
    (tmp_path / "restic").symlink_to(found("restic"))
    environment = {"HOME": str(tmp_path), "PATH": f"{tmp_path}:{os.defpath}", "AWS_EC2_METADATA_DISABLED": "true"}
    script = documented(PAGE, "run with restic").replace("=ID", f"={key_id}").replace("=SECRET", f"={secret}")

    with serving(cli, "s3", tmp_path / "gateway.crt") as url:
        ended_well(["sh", "-ec", script.replace("https://nas:7480", url)], environment, tmp_path)

    assert texts(tmp_path / "restored") == {"Documents/budget.txt": "rent 100"}
