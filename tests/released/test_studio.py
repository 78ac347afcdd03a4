"""The current version carries on with the nodes, vault, rights and laptop that 0.17.0 left (`make_studio.py`)."""

import json
import shlex
import tarfile
from datetime import datetime

import aiohttp
import pytest
from msgspec.structs import replace

from dfs_core.client import Client, SyncClient
from dfs_core.reader import read_dfs
from dfs_core.server import NodeConfig
from dfs_tui.app.config import parse_settings
from tests.process.gateway.conftest import Endpoint, refusal, start_endpoint, stop_endpoint
from tests.support.cli import Cli
from tests.support.drive import Visitor, opened, serving
from tests.support.waiting import eventually_sync
from tests.unit.reader.stored_cluster import files_in

from .archives import HERE, move_sync_base, node_running
from .make_household import HOST, MAIL_FILE, receiving
from .make_locked import PASSPHRASE
from .make_studio import (
    BACKUP,
    BACKUP_KEY,
    DISMISSED,
    EDIT,
    EDITED,
    EXCLUDED,
    FIRST_FILES,
    LAST_FILES,
    NEW_NAME,
    OLD_NAME,
    PORTS,
    RECEIVER_PORT,
    RECEIVERS,
    RECORDED_IN,
    REMOVED,
    SETTINGS,
    SYNCED,
    USER_FILES,
    add_restore_point,
    back_up,
)
from .make_synced import sync_daemon
from .program import extract
from .recording import replace_path

pytestmark = pytest.mark.xdist_group("studio")  # the nodes and the receivers have fixed ports

SECOND_FILES = {  # of the second restore point
    **{key: content for key, content in FIRST_FILES.items() if key not in (REMOVED, OLD_NAME)},
    EDITED: EDIT,
    NEW_NAME: FIRST_FILES[OLD_NAME],
    **{f"{BACKUP_KEY}/{name}": name.encode() for name in USER_FILES},
    **{f"{SYNCED}/{name}": name.encode() for name in USER_FILES if name != "given-up"},
}


@pytest.fixture
def studio(tmp_path):
    """The directory with the unpacked machines."""
    with tarfile.open(HERE / "studio.tar.xz") as archive:
        extract(archive, tmp_path)
    return tmp_path.resolve() / "studio"


@pytest.fixture
def facts(studio):
    return json.loads((studio / "facts.json").read_text())


@pytest.fixture
def cli(studio):
    """The command line on the desk."""
    return Cli(studio, {"DFS_MDNS": "off", "DFS_DATA_DIR": str(studio / "desk")})


def started(cli, name):
    return node_running(cli, cli.home / name, listen=f"127.0.0.1:{PORTS[name]}")


@pytest.fixture
def client(cli):
    """A client of the desk. The other nodes are off."""
    with started(cli, "desk") as ready, SyncClient.connect(ready["control"]) as client:
        eventually_sync(lambda: not client.page_keys().stale)
        yield client


@pytest.fixture
def laptop(studio, facts):
    """The command line on the laptop, whose paths and sync bases are as if the release had run there."""
    home, recorded = studio / "laptop", RECORDED_IN / "laptop"
    replace_path(home, bytes(recorded), bytes(home))
    for name, key in ((SYNCED, SYNCED), (BACKUP, BACKUP_KEY)):
        move_sync_base(home, facts["cluster"], key, recorded / name, home / name)
    return Cli(home, {"DFS_MDNS": "off"})


def stored_files(client, folder=""):
    prefix = f"{folder}/" if folder else ""
    files = [entry for entry in client.keys(prefix) if not entry.key.endswith(read_dfs.FOLDER_ENTRY)]
    # By version, because a sync may remove a file after it was listed.
    return {one.key.removeprefix(prefix): client.retrieve(one.key, version=one.version) for one in files}


def assert_has_files_and_history(client):
    assert stored_files(client) == SECOND_FILES | LAST_FILES
    for key, first_key in ((EDITED, EDITED), (REMOVED, REMOVED), (NEW_NAME, OLD_NAME)):
        *_, first = client.history(key)
        assert client.retrieve(key, version=first.version) == FIRST_FILES[first_key]


def test_the_killed_node_has_its_files_history_and_settings(cli, client):
    assert_has_files_and_history(client)
    assert {each.name: each.value for each in client.settings().settings}.items() >= SETTINGS.items()
    assert client.dismissed_suggestions() == [DISMISSED]
    assert [each.author for each in client.history(REMOVED)] == ["", "desk"], "that release recorded only the node"
    config = NodeConfig.load(cli.home / "desk")
    assert (config.drive_url, config.drive_thumbnails, config.s3_stale_reads) == (f"https://{HOST}", "off", "on")


@pytest.mark.needs("sqlite3mc", "tmpfs")
@pytest.mark.parametrize("way", ["sheet", "passphrase"])
def test_the_node_with_autolock_opens_alone(cli, way):
    attic = cli.home / "attic"
    given = (cli.home / "sheet.txt").read_bytes() if way == "sheet" else PASSPHRASE.encode()
    cli.ok("unlock", "--data-dir", attic, given=given)
    with started(cli, "attic") as ready, SyncClient.connect(ready["control"]) as client:
        assert_has_files_and_history(client)


@pytest.mark.needs("sqlite3mc", "tmpfs")
def test_the_desk_unlocks_the_node_with_autolock(cli, client):
    with started(cli, "attic") as ready, SyncClient.connect(ready["control"]) as of_attic:
        client.store("new", b"new")
        eventually_sync(lambda: "new" in [entry.key for entry in of_attic.keys("")])
        assert stored_files(of_attic) == SECOND_FILES | LAST_FILES | {"new": b"new"}


def test_the_vault_alone_has_the_files_of_both_restore_points(cli, facts):
    command = ("recovery", "files", cli.home / "sheet.txt", "--from", cli.home / "vault")
    for completed_ms, files in zip(facts["restore points"], (FIRST_FILES, SECOND_FILES), strict=True):
        at = datetime.fromtimestamp(completed_ms / 1000 + 1).isoformat(" ", "seconds")
        cli.ok(*command, "--at", at, "--to", cli.home / at)
        assert files_in(cli.home / at) == files


def test_the_vault_adds_a_restore_point_that_the_sheet_opens(cli, client):
    with started(cli, "vault"):
        eventually_sync(lambda: [each.liveness for each in client.peers() if each.role == "vault"] == ["up"])
        add_restore_point(client, cli.home / "vault")
        cli.ok("recovery", "check", cli.home / "sheet.txt")
    source = [str(cli.home / "vault"), "--sheet", str(cli.home / "sheet.txt")]
    assert read_dfs.main([*source, "--to", str(cli.home / "read")]) == 0
    assert files_in(cli.home / "read") == SECOND_FILES | LAST_FILES


def test_the_access_keys_keep_their_rights(cli, client, facts):
    process, url = start_endpoint(cli)
    try:
        default, prefix = (
            Endpoint(url, key["access_key_id"], key["secret_access_key"]).client()
            for key in map(facts["access keys"].get, ("default", "prefix"))
        )
        assert default.get_object(Bucket="work", Key="edited")["Body"].read() == EDIT
        default.put_object(Bucket="album", Key="new", Body=b"new")
        default.put_bucket_versioning(Bucket="work", VersioningConfiguration={"Status": "Enabled"})

        for name in ("one/own", "one-old/beside"):
            assert prefix.get_object(Bucket="home", Key=name)["Body"].read() == FIRST_FILES[f"home/{name}"]
        prefix.put_object(Bucket="home", Key="one/new", Body=b"new")
        assert refusal(prefix.get_object, Bucket="home", Key="two/other") == "AccessDenied"
        assert refusal(prefix.get_object, Bucket="work", Key="edited") == "AccessDenied"
    finally:
        stop_endpoint(process)


def test_the_printed_commands_replace_the_access_keys_with_the_same_rights(cli, client, facts):
    def rights():
        return [replace(key, access_key_id="", created_ms=0) for key in client.list_access()]

    before = rights()
    for name in facts["access keys"]:
        command = cli.run("access", "revoke", name).stderr.decode().partition("replace it with: dfs-core ")[2]
        cli.ok(*shlex.split(command))
    assert rights() == before


def test_the_operator_keeps_its_rights(client, laptop):
    assert [(each.name, each.can) for each in client.operators()] == [("laptop", "manage")]
    assert laptop.ok("cat", EDITED) == EDIT
    laptop.ok("rm", "--purge", "--yes", EDITED)
    assert EDITED not in [each.key for each in (*client.keys(""), *client.page_deleted("work/").entries)]


async def test_the_link_opens(cli, client, facts):
    of_drive = Client.connect(data_dir=cli.home / "desk")
    async with of_drive as connected, serving(connected) as url, aiohttp.ClientSession() as http:
        guest = await opened(facts, Visitor(http, url))
        assert (await guest("GET", "album/photo")).body == FIRST_FILES["album/photo"]


def test_the_receivers_get_alerts(cli, client):
    assert {each.kind for each in client.alerts().receivers} == RECEIVERS.keys()
    with receiving(port=RECEIVER_PORT) as accepted:
        cli.ok("alerts", "test")
    assert all(accepted.values()) and (cli.home / MAIL_FILE).read_text()


def test_the_synced_folder_continues_and_keeps_the_last_copy_of_a_given_up_file(client, laptop):
    """Deletions propagate only if the sync base is still read. Without the note, `given-up` would be one of them."""
    directory = laptop.home / SYNCED
    (directory / "deleted-here").unlink()
    (directory / "edited").write_bytes(b"another text")
    client.remove(f"{SYNCED}/deleted-there")
    expected = {"edited": b"another text", "kept": b"kept"}
    with sync_daemon(laptop):
        eventually_sync(lambda: stored_files(client, SYNCED), lambda found: found == expected)
        eventually_sync(lambda: not (directory / "deleted-there").exists())
        eventually_sync(lambda: b"given-up: was not deleted" in laptop.run("folder", "list", "--json").stdout)
    assert files_in(directory) == expected | {"given-up": b"given-up", EXCLUDED: EXCLUDED.encode()}


def test_the_nightly_backup_continues(client, laptop):
    directory = laptop.home / BACKUP
    (directory / "deleted-here").unlink()
    (directory / "edited").write_bytes(b"another text")
    done = back_up(laptop)
    assert (done.returncode, done.stdout, done.stderr) == (0, b"", b"")
    assert stored_files(client, BACKUP_KEY) == files_in(directory)


def test_the_sync_base_of_the_backup_tells_which_files_it_never_stored(client, laptop):
    client.store(f"{BACKUP_KEY}/foreign", b"from a phone")
    done = back_up(laptop)
    assert done.returncode == 16, done.stderr
    assert client.retrieve(f"{BACKUP_KEY}/foreign") == b"from a phone"


def test_the_settings_of_the_dashboard_apply(studio):
    settings = parse_settings((studio / "laptop/dashboard.toml").read_text())
    assert not settings.mistakes and not settings.mouse
    assert [(each.name, each.key) for each in settings.commands.values()] == [("Page through", "ctrl+e")]
