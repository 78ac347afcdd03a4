"""Follow docs/laptops.md with the Linux builds of rclone and restic, over HTTPS. Only addresses and secrets differ."""

import json
import os
import plistlib
import shutil
import ssl
import subprocess
import unicodedata
import urllib.request
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.manual import blocks, documented
from tests.support.programs import ended_well, found
from tests.support.waiting import eventually_sync

from .conftest import create_access
from .test_rclone_edits import DATE, write

NODES = 1
PAGE = "laptops.md"
SYNC = documented(PAGE, "run to sync")
SET_UP = documented(PAGE, "run to set up")
FILTER = '--filters-file "$HOME/litter.txt"'
LITTER = (".DS_Store", "._a.jpg", ".Spotlight-V100/a/b", ".Trashes/501/a", "Thumbs.db", "desktop.ini")
LITTER += ("$RECYCLE.BIN/S-1/a", "~$letter.docx")
NO_LITTER = ("letter.docx", ".profile", "a._b", "~draft", "$5.txt", "my desktop.ini", "Trashes/a", "RECYCLE.BIN/a")


@contextmanager
def serving(cli, gateway, authority, *options):
    """Run a gateway with a generated certificate, save its authority in the file `authority`, and yield its URL."""
    process = cli.start("serve", gateway, "--listen", "127.0.0.1:0", "--name", "127.0.0.1", *options)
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
        self._filled_in = {"https://nas:7443": url, "pass=SECRET": f"pass={secret}", "drive:docs": f"drive:{folder}"}
        self.documents.mkdir()
        self.linux.mkdir()
        (home / "bin").mkdir()
        (home / "bin/rclone").symlink_to(found("rclone-new"))

    def filled_in(self, script):
        for printed, actual in self._filled_in.items():
            script = script.replace(printed, actual)
        return script

    def on_laptop(self, script, bisync_option=""):
        script = self.filled_in(script).replace("bisync", f"bisync {bisync_option}")
        return ended_well(["sh", "-ec", script], self._environment(f"{self.home}/bin:{os.defpath}"), self.home)

    def scheduled_job_succeeds(self, **variables):
        """Run the page's job as launchd does: in the root directory, and without the user's variables."""
        job = plistlib.loads(blocks(PAGE, "dfs-laptop.plist").encode(), fmt=plistlib.FMT_XML)
        logs = self.home / "Library/Logs"
        logs.mkdir(parents=True, exist_ok=True)
        environment = self._environment("/usr/bin:/bin:/usr/sbin:/sbin") | variables
        ended = subprocess.run(job["ProgramArguments"], env=environment, cwd="/", timeout=100, check=False)
        print((logs / "dfs-laptop.log").read_text())
        return ended.returncode == 0

    def _environment(self, path):
        # SSL_CERT_FILE stands for the system's store, in which the page has installed the authority.
        authority = str(self.home / "authority.crt")
        return {"HOME": str(self.home), "PATH": path, "SSL_CERT_FILE": authority, "AWS_EC2_METADATA_DISABLED": "true"}

    def sync_linux(self):
        self._cli.ok("sync", self.linux, self._folder, "--both", "--merge", "--delete")

    def stored(self):
        return set(self.on_laptop("rclone lsf --recursive --files-only drive:docs").splitlines())


@pytest.fixture
def household(cluster, cli, bucket, tmp_path):
    _, secret = create_access(cli, "laptop", "--bucket", bucket, "--bucket", "last-run")
    home = tmp_path / "anna smith"
    home.mkdir()
    with serving(cli, "drive", home / "authority.crt") as url:
        yield Household(cli, home, bucket, url, secret)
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
def test_a_folder_that_is_replaced_by_a_file_stops_no_sync_and_loses_no_file(household):
    (household.documents / "Taxes").mkdir()
    for name in ("Taxes/old", "one", "two"):
        write(household.documents / name, name, DATE)
    household.on_laptop(SET_UP)

    shutil.rmtree(household.documents / "Taxes")
    write(household.documents / "Taxes", "a file", DATE)
    household.on_laptop(SYNC)
    household.on_laptop(SYNC)

    on_laptop = texts(household.documents)
    assert on_laptop.keys() == household.stored()
    assert on_laptop["Taxes"] == "a file" and "Taxes/old" in on_laptop.values()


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
    household.on_laptop(SET_UP, FILTER)
    assert household.stored() == from_laptop

    (household.linux / ".dfsignore").write_text(blocks(PAGE, ".dfsignore"))
    from_linux = write_all(household.linux, "from linux")
    household.sync_linux()
    household.on_laptop(SYNC, FILTER)
    assert household.stored() == from_laptop | from_linux | {".dfsignore"}


@pytest.mark.needs("rclone-new")
def test_a_failed_run_of_the_script_causes_no_conflict_with_earlier_changes(household, cli):
    cli.ok("mkdir", "-p", "last-run")
    lines = blocks(PAGE, "dfs-laptop.sh").splitlines()
    script = "\n".join(line for line in lines if not line.startswith("restic"))
    (household.home / "dfs-laptop.sh").write_text(household.filled_in(script))
    for name in ("letter", "bills", "notes"):
        write(household.documents / name, name, DATE)
    household.on_laptop(SET_UP)
    write(household.documents / "letter", "at nine", DATE + 10)
    write(household.documents / "draft", "draft", DATE + 10)
    assert household.scheduled_job_succeeds()

    write(household.documents / "video", "video", DATE + 20)
    assert not household.scheduled_job_succeeds(RCLONE_MAX_TRANSFER="1B")  # its upload breaks off
    write(household.documents / "letter", "at nine and at eleven", DATE + 30)
    (household.documents / "draft").unlink()
    assert household.scheduled_job_succeeds()

    assert texts(household.documents).keys() == household.stored() == {"letter", "bills", "notes", "video"}


@pytest.fixture
def restic_setup(household, cli):
    """Create the repository and save the script, as the page says. Yields the commands that set restic's variables."""
    for folder in ("restic", "last-run"):
        cli.ok("mkdir", "-p", folder)
    key_id, secret = create_access(cli, "backup", "--no-delete", "--bucket", "restic")
    (household.home / "bin/restic").symlink_to(found("restic"))
    with serving(cli, "s3", household.home / "gateway.crt") as url:

        def with_key(text):
            return text.replace("=ID", f"={key_id}").replace("=SECRET", f"={secret}").replace("https://nas:7480", url)

        repository, init, _ = with_key(documented("gateways.md", "run with restic over HTTPS")).splitlines()
        variables = f"{with_key(documented('gateways.md', 'run to use a key'))}\n{repository}"
        household.on_laptop(f"{variables}\n{init}")
        script = household.home / "dfs-laptop.sh"
        script.write_text(household.filled_in(with_key(blocks(PAGE, "dfs-laptop.sh"))))
        protect, _ = documented(PAGE, "run to schedule").splitlines()
        household.on_laptop(protect)
        assert script.stat().st_mode & 0o077 == 0
        yield variables


@pytest.mark.needs("rclone-new", "restic")
def test_the_scheduled_script_stores_a_date_only_after_a_success(household, restic_setup, cli):
    def watched():
        return json.loads(cli.ok("expect", "--json"))

    def backed_up():
        dump = 'restic --cacert gateway.crt --quiet dump latest "$HOME/Documents/budget.txt"'
        return household.on_laptop(f"{restic_setup}\n{dump}")

    assert SYNC in blocks(PAGE, "dfs-laptop.sh")
    _, expect, date_file, days = documented(PAGE, "run to expect the script").split()
    cli.ok(expect, date_file, days)
    earlier = watched()["stored_ms"]  # another test may have run the script
    for name in ("budget.txt", "untouched"):
        write(household.documents / name, "rent 100", DATE)

    # The sync fails, because it is not set up. The backup is made anyway.
    assert not household.scheduled_job_succeeds()
    assert backed_up() == "rent 100"
    assert watched()["stored_ms"] == earlier

    household.on_laptop(SET_UP)
    write(household.documents / "budget.txt", "rent 200", DATE + 10)
    assert household.scheduled_job_succeeds()
    household.sync_linux()
    assert backed_up() == texts(household.linux)["budget.txt"] == "rent 200"
    first_success = watched()["stored_ms"]
    assert first_success > earlier

    assert household.scheduled_job_succeeds()  # although no file has changed
    last_success = watched()["stored_ms"]
    assert last_success > first_success

    (household.home / "gateway.crt").unlink()  # now only the backup fails
    assert not household.scheduled_job_succeeds()
    assert watched()["stored_ms"] == last_success

    cli.ok(expect, date_file, "1s")  # in place of waiting for days
    eventually_sync(lambda: b"backup_overdue" in cli.run("status", "--json").stdout)
