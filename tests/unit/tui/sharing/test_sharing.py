"""Links and access keys, made in the dashboard on a real node and used over HTTP."""

import asyncio
import re
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace
from unittest import mock

import aiohttp
import pytest
from yarl import URL

from dfs_core.client import RunningDrive
from dfs_core.gateway.drive.login_token import LINK, is_valid
from dfs_core.gateway.http.listener import running
from dfs_core.gateway.s3.key_mapping import SIGNER
from dfs_core.s3_import.local_bucket import LocalBucket
from dfs_core.s3_import.source_settings import POLICY
from dfs_core.server.creation.cluster_join import join
from dfs_tui.app.terminal_commands import TerminalCommands
from dfs_tui.cluster.connect import attached, connected
from dfs_tui.cluster.source import SystemClock
from dfs_tui.local_pane.tasks import FolderPair, SyncRequest, synchronise
from dfs_tui.sharing import device_actions, drive_setup, shared_address_actions
from dfs_tui.sharing.address_fields import BAD_PORT
from dfs_tui.sharing.device_dialog import DeviceDialog
from dfs_tui.sharing.render import terms
from dfs_tui.sharing.state import LOOPBACK, CreatedKey, DeviceLogin, DriveRoute, Gateway, Route, drives, gateways
from dfs_tui.widgets.cells import UNICODE, text_of
from tests.support.shared_address import ADDRESS, OWN_URL, SHARED_URL, give_address
from tests.support.virtual_time import advance
from tests.unit.gateway.conftest import policy
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.dialog_host import shown
from tests.unit.tui.qr_scanner import scanned


@asynccontextmanager
async def on(world, size):
    """Yield a dashboard of `world`, and the list of all events, which --record would write to a file."""
    source, events = attached(SystemClock(), control=str(world.control)), []
    async with dashboard(source=source, clock=SystemClock(), size=size) as drive:
        drive.app.bridge.tap = events.append
        try:
            yield drive, events
        finally:
            await drive.app.shares.gateways.stop()


@pytest.fixture(autouse=True)
def _network_is_loopback(monkeypatch):
    monkeypatch.setattr("dfs_tui.sharing.share_actions.machine_addresses", lambda _: [LOOPBACK])


async def fetch(url):
    async with aiohttp.request("GET", URL(url, encoded=True)) as response:
        return await response.read()


async def plain_text(drive):
    """Return the lines that the open dialog shows for selecting."""
    assert "t Text to select" in drive.text
    with mock.patch("dfs_tui.widgets.plain_text.lent_terminal") as lent:
        terminal = lent.return_value.__enter__.return_value
        terminal.wait_for_enter = mock.AsyncMock()
        await drive.press("t")
    assert lent.call_args.kwargs == {"has_secrets": True}
    return terminal.write.call_args.args[0].partition("Select and copy")[0].strip().splitlines()


async def test_a_temporary_link_ends_with_its_gateway(own_world):
    """It takes over a second because it drives a whole dashboard on a real node."""
    await own_world.client.store("my holiday.txt", b"sun")
    async with on(own_world, (80, 24)) as (drive, events):
        await drive.press("4")
        await drive.sees("my holiday.txt")
        await drive.press("L", "up")
        await drive.sees("Enter opens a port on 127.0.0.1")
        await drive.enter("8d")
        assert "between 1 second and 7 days" in drive.text
        assert not drive.app.shares.gateways.listed()
        await drive.enter("2h", instead=True)
        await drive.sees("The link was copied")
        link = drive.app.clipboard
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+/[\w-]{22}/my%20holiday\.txt", link)
        for text in (link, "but the link ends permanently"):
            assert text in drive.text
        assert await fetch(link) == b"sun"
        await drive.press("q")
        assert scanned(drive.text) == link
        await drive.press("escape", "q")
        await drive.sees("The links that this dashboard serves will stop working.")
        await drive.press("escape", "7")
        await drive.sees("this dashboard  links only")
        await drive.press("delete", "y")
        await drive.sees("No drive or S3 gateway is running.")
        with pytest.raises(aiohttp.ClientConnectionError):
            await fetch(link)
        assert link.split("/")[3] not in repr(events)


async def test_a_link_ends_when_the_dashboard_switches_to_another_cluster(world):
    await world.client.store(world.key("a"), b"sun")
    async with on(world, (80, 24)) as (drive, _):
        await drive.sees("nodes 1/1")
        link = await drive.app.shares.gateways.link(drive.app.bridge.source, LOOPBACK, world.key("a"), 60)
        assert await fetch(link) == b"sun"
        drive.offer()
        await drive.app.clusters.switch("second")
        with pytest.raises(aiohttp.ClientConnectionError):
            await fetch(link)


async def test_sharing_lists_the_links_of_members_and_ends_one(own_world):
    client = own_world.client
    await client.store("family/holiday/a", b"sun")
    member = await client.create_access("tablet", bucket="family")
    kept = await client.share_path("family/", 3600)
    await advance(1)
    await client.create_link(member.access_key_id, "family/holiday/", 3600)
    async with on(own_world, (80, 24)) as (drive, _):
        await drive.press("7")
        await drive.sees("2 links, 2 access keys")
        assert re.search(r"tablet: holid\S+ +link +read +family/holiday/", drive.text)
        await drive.press("tab", "down", "down", "delete")
        await drive.sees("1 link of other access keys will keep working.")
        await drive.press("escape", "g", "delete")
        await drive.sees("1 other link will still show it.")
        await drive.press("y")
        await drive.sees("1 link, 2 access keys")
    assert await client.list_links() == [kept.link]


async def test_sharing_names_what_a_paused_link_would_show_and_resumes_it(own_world):
    client = own_world.client
    await client.store("Photos/party.jpg", b"shared")
    await client.share_path("Photos/", 3600)
    await client.remove("Photos/party.jpg")
    await client.store("Photos/[b]passport.jpg", b"private")
    async with on(own_world, (80, 24)) as (drive, _):
        await drive.press("7")
        await drive.sees("read (paused)")
        await drive.press("a")
        await drive.sees("Resume")
        await drive.press("enter")
        await drive.sees("Photos/[b]passport.jpg (7 B, stored")
        await drive.press("y")
        await drive.sees("Resumed the link to Photos/")
    assert [link.paused for link in await client.list_links()] == [False]


@pytest.mark.parametrize("step", ["Resume", "End"])
async def test_to_do_resumes_or_ends_a_link_whose_name_is_taken(own_world, step):
    client = own_world.client
    await client.store("Photos/party.jpg", b"shared")
    await client.share_path("Photos/", 3600)
    await client.remove("Photos/party.jpg")
    await client.store("Photos/[b]passport.jpg", b"private")
    async with on(own_world, (80, 24)) as (drive, _):
        await drive.sees("To do")
        drive.app.perform("to_do")
        await drive.sees("the link to 'Photos/' is paused")
        table = drive.app.screen.table
        table.select(next(row for row in table.ids if "link_" in row))
        await drive.sees("enter: Resume / End")
        await drive.press("enter", *["down"] * (step == "End"), "enter")
        await drive.sees("Photos/[b]passport.jpg (7 B, stored" if step == "Resume" else "will never work again")
        assert [link.paused for link in await client.list_links()] == [True]
        await drive.press("y")
        await drive.sees("the link to Photos/")
    assert [link.paused for link in await client.list_links()] == ([False] if step == "Resume" else [])


async def test_each_change_of_files_names_the_link_that_it_pauses(own_world, tmp_path):
    client = own_world.client
    async with on(own_world, (80, 24)) as (drive, _):
        bridge = drive.app.bridge

        async def shared(key):
            await client.store(key, b"shared")
            await client.share_path(key, 3600)

        await shared("renamed")
        await bridge.files.move_or_copy({"new": ("renamed", ["renamed"])}, moves=True)
        await drive.sees("Paused the link to renamed. Moved")
        await client.share_path("new", 3600)
        await bridge.steps.undo()
        await drive.sees("Paused the link to new. Undid")
        await shared("deleted")
        await bridge.files.remove(["deleted"])
        await drive.sees("Paused the link to deleted. Removed")
        await shared("synced/gone")
        await client.store("synced/stays", b"x")
        (tmp_path / "stays").write_bytes(b"x")
        sync = bridge, FolderPair(str(tmp_path), "synced/"), SyncRequest("up", removes=True), {}
        question = await synchronise(*sync)
        await synchronise(*sync, lambda options: options.accepting(question))
        await drive.sees("Paused the link to synced/gone.")


async def test_sharing_folders_names_missing_ones_and_an_address_that_ends_and_outlasts_an_escape(
    own_world, monkeypatch
):
    """It takes over a second because it drives a whole dashboard on a real node."""
    client, may_start, local = own_world.client, asyncio.Event(), RunningDrive("http://127.0.0.1:7443", by_node=True)

    async def start(*_):  # a test must not listen on all addresses
        await may_start.wait()
        return RunningDrive("https://nas:7443")

    monkeypatch.setattr(device_actions, "set_drive", start)
    monkeypatch.setattr(drive_setup, "link_to_node", lambda *_: "node")
    row = Gateway(local.url, serves_s3=False, drive=local)
    for module in ("drive_setup", "view"):
        monkeypatch.setattr(f"dfs_tui.sharing.{module}.drives", lambda _: [row])
    await client.store("family/a", b"sun")
    async with on(own_world, (100, 40)) as (drive, _):
        await drive.press("7")
        await drive.sees("browsers and WebDAV clients")
        assert "S3 CLIENT" not in drive.text
        await drive.press("L", "down")
        await drive.sees(f"{local.url} stops")
        await drive.press("b", "ctrl+o", "tab")
        await drive.enter("family,new/b c")
        await drive.sees('Not found: "new/b c".')
        assert not await client.list_access()
        await drive.press("enter")
        await drive.sees("working ...")
        await drive.press("escape")
        await drive.sees("Please wait.")
        may_start.set()
        await drive.sees("secret, shown only now")
        assert [key.read_only for key in await client.list_access()] == [True]


async def test_an_existing_key_gets_a_new_code_for_the_address_of_a_proxy(own_world, monkeypatch):
    async def start(*_):
        return RunningDrive("http://127.0.0.1:7443")

    monkeypatch.setattr(device_actions, "set_drive", start)
    key = await own_world.client.create_access("annas", bucket="family")
    async with on(own_world, (80, 24)) as (drive, _):
        await drive.press("7")
        await drive.sees("annas")
        await drive.press("L", "b")
        await drive.sees("(*) read, write, delete")
        assert drive.app.focused.value == "b"
        await drive.press("escape", "L")
        await drive.sees("Enter shows a new code")
        await drive.press("shift+tab")
        await drive.enter("a.org/x")
        await drive.sees("without a path")
        assert "Cancel" in drive.text
        await drive.press("backspace", "enter")
        await drive.sees("The code and the link")
        await drive.press("l", "c")
        assert is_valid(drive.app.clipboard.removeprefix("https://a.org/#login="), key, LINK)
        assert key.secret_access_key[:20] not in drive.text
        assert await plain_text(drive) == ["link", drive.app.clipboard]


async def test_an_access_key_is_created_and_revoked_and_its_secret_is_only_in_the_dialog(own_world):
    """It takes over a second because it drives a whole dashboard on a real node."""
    client = own_world.client
    async with on(own_world, (80, 24)) as (drive, events):
        await drive.press("7")
        await drive.sees("There are no access keys")
        await client.store("photos/a", b"sun")
        await drive.app.shares.gateways.link(drive.app.bridge.source, LOOPBACK, "photos/a", 60)  # a gateway and its key
        await client.create_access("nas", all_buckets=True)
        grant = {"Principal": {"AWS": "arn:aws:iam:::user/nas"}, "Resource": "arn:aws:s3:::photos/*"}
        await LocalBucket(client, "photos", managed=True).set(POLICY, policy(grant).decode(), final=True)
        await client.revoke_access("nas")
        await drive.press("A")
        await drive.type("nas")
        await drive.press("tab")
        await drive.enter("backups/")
        await drive.sees("it will not be shown again")
        assert "the policy of photos already names 'nas'" in drive.text
        (listed,) = [key for key in await client.list_access() if key.name == "nas"]
        assert (listed.name, listed.bucket, listed.can, listed.read_only) == ("nas", "backups", "objects", False)
        secret = (await client.find_access(listed.access_key_id)).secret_access_key
        await drive.press("enter", "c")
        assert secret in drive.text
        assert drive.app.clipboard == secret
        assert secret in await plain_text(drive)
        assert secret not in drive.app.export_screenshot()
        await drive.press("escape")
        await drive.sees("objects only")
        await drive.press("delete")
        assert "Revoke nas?" in drive.text
        assert "nas (permissions: objects only; folders: backups)" in drive.text
        await drive.enter("nas")
        await drive.sees("1 access key")
        assert [key.name for key in await client.list_access()] == ["links"]
        assert "access create nas --bucket backups" in repr(events)
        assert "the policy of photos still names" in repr(events)
        assert secret not in repr(events)

        await drive.press("A")
        await drive.type("drop")
        await drive.press("down", "down", "down", "tab")
        await drive.enter("scans, backups/new/")
        await drive.sees("it will not be shown again")
        await drive.press("escape")
        await drive.sees("write only")
        listed = (await client.list_access())[0]
        assert (listed.can, list(map(str, listed.buckets))) == ("write-only", ["scans", "backups/new/"])


async def test_a_new_access_key_has_only_the_folders_that_are_typed(own_world):
    async with on(own_world, (80, 24)) as (drive, events):
        await drive.press("7")
        await drive.sees("There are no access keys")
        await drive.press("A")
        await drive.enter("phone")
        await drive.sees("Type the folders")
        assert not await own_world.client.list_access()
        await drive.enter("family, home/one")
        await drive.sees("it will not be shown again")
        await drive.press("escape", "A")
        await drive.type("tool")
        await drive.press("up", "tab")
        await drive.enter("*")
        await drive.sees("it will not be shown again")
    phone, tool = await own_world.client.list_access()
    assert (phone.can, list(map(str, phone.buckets))) == ("objects", ["family", "home/one/"])
    assert (tool.can, tool.bucket, tool.read_only) == ("", "", False)
    assert "access create tool --admin --all-buckets" in repr(events)


async def test_a_folder_that_a_key_names_is_renamed_only_after_a_question(own_world):
    client = own_world.client
    await client.store("family/a", b"sun")
    await client.create_access("phone", bucket="family")
    async with on(own_world, (80, 24)) as (drive, _):
        await drive.press("4")
        await drive.sees("family")
        for answer in ("escape", "y"):
            assert await client.retrieve("family/a") == b"sun"
            await drive.command("mv family/ to clan")
            await drive.sees("The access key phone does not follow")
            await drive.press(answer)
        await drive.sees("Moved")
    assert await client.retrieve("clan/a") == b"sun"


async def test_an_operator_with_store_shares_through_a_running_drive_and_ends_its_own_link(own_world, tmp_path):
    client = own_world.client
    await client.store("letter", b"sun")
    owners = await client.share_path("letter", 3600)
    await asyncio.to_thread(join, (await client.invite("operator")).line, tmp_path / "laptop", name="laptop")
    source = connected(SystemClock(), str(own_world.node.ready_line["listen"]), str(tmp_path / "laptop"))
    async with dashboard(source=source, clock=SystemClock(), size=(100, 40)) as drive:
        await drive.press("4")
        await drive.sees("letter")
        await drive.press("L")
        await drive.sees("No drive runs")
        await drive.press("escape")
        served = RunningDrive("https://nas:7443", by_node=True)
        async with running(client.announce_drive(served), client.announce_gateway("https://nas:7480")):
            await drive.until(lambda: drives(drive.app.bridge.view) and gateways(drive.app.bridge.view))
            await drive.press("L", "tab")
            await drive.enter("https://nas:7480")
            await drive.sees("leads to an S3 gateway")
            await drive.enter("https://proxy.example.org", instead=True)
            await drive.sees("The link was copied")
        assert drive.app.clipboard.startswith("https://proxy.example.org/.link/")
        await drive.press("escape", "7")
        await drive.sees("1 link, 2 access keys")
        await drive.sees("No drive or S3 gateway")
        await drive.press("tab", "down", "delete")
        await drive.sees("can only read and store files")
        await drive.press("up", "delete", "y")
        await drive.sees("Ended the link")
    assert await client.list_links() == [owners.link]


@pytest.mark.parametrize(
    ("route", "said", "unsaid"),
    [
        (Route(host="192.168.1.5"), "can connect to 192.168.1.5; the link and the file travel unencrypted", "public"),
        (Route(host="8.8.8.8"), "which is a public internet address", "only people"),
        (Route(endpoint="https://s3.example.org"), "whenever the gateway at https://s3.example.org runs", "dashboard"),
        (Route(endpoint="http://s3.example.org"), "unencrypted", "only people"),
        (Route(endpoint="http://localhost:7480"), "only people on the gateway's machine", "dashboard"),
    ],
)
def test_the_terms_of_a_link_say_who_can_use_it_and_when_it_ends(route, said, unsaid):
    text = " ".join(map(text_of, terms(route, 0.0, 200)))
    assert said in text
    assert unsaid not in text


@pytest.mark.parametrize("width", [80, 120])
async def test_a_long_link_is_on_one_line_or_can_be_shown_without_frames(own_world, width):
    await own_world.client.store("a long name that does not fit into the dialog.txt", b"sun")
    async with on(own_world, (width, 24)) as (drive, _):
        await drive.press("4")
        await drive.sees("a long name")
        await drive.press("L", "up", "enter")
        await drive.sees("The link was copied")
        assert (drive.app.clipboard in drive.text) == (width == 120)
        assert await plain_text(drive) == [drive.app.clipboard]


@pytest.mark.slow
async def test_the_shared_address_is_set_its_authority_replaced_and_the_address_removed(own_world):
    client = own_world.client
    async with on(own_world, (120, 36)) as (drive, _):
        await drive.press("7")
        await drive.sees("No drive or S3 gateway is running.")
        drive.app.shared_address.do_shared_address()
        await drive.sees("Choose the name now")
        await drive.enter("nas")
        await drive.sees("must be an IPv4 address")
        await drive.enter("192.0.2.100", instead=True)
        await drive.sees("192.0.2.100 must install the new")
        await drive.press("escape")
        (first,) = (await client.shared_address()).authorities
        await drive.sees(first.fingerprint[:11].replace(":", " "))
        drive.app.shared_address.do_replace_authority()
        await drive.sees("and fails until it has it")
        await drive.press("y")
        await drive.sees("Replaced the authority")
        assert first not in (await client.shared_address()).authorities
        drive.app.shared_address.do_shared_address()
        await drive.sees("no shared address")
        await drive.press("down", "enter")
        await drive.sees("The cluster has no shared address.")
    assert not (await client.shared_address()).address


@pytest.mark.slow
async def test_sharing_names_the_holder_and_hands_the_terminal_over_for_keepalived(own_world, monkeypatch):
    commands = []

    async def hand_over(terminal, command):
        commands.append(terminal.line_of(command))

    monkeypatch.setattr(TerminalCommands, "hand_over", hand_over)
    await own_world.client.set_shared_address(ADDRESS)
    async with on(own_world, (80, 24)) as (drive, _):
        monkeypatch.setattr(shared_address_actions, "os", SimpleNamespace(geteuid=lambda: 1000))
        await drive.press("7")
        await drive.sees(f"no machine has {ADDRESS}")
        give_address(own_world, own_world.node)
        await drive.sees(f"{ADDRESS} is on {(await own_world.client.status()).name}")
        for action in ("install_address", "uninstall_address"):
            drive.app.perform(action)
            await drive.sees("The dashboard runs this in the terminal")
            await drive.press("tab", "y")
    install = f"sudo dfs-core shared-address install --data-dir {own_world.node.data_dir}"
    assert commands == [install, "sudo dfs-core shared-address uninstall"]


@pytest.mark.slow
async def test_a_link_has_the_drives_own_address_while_no_machine_has_the_shared_one(own_world):
    await own_world.client.store("letter", b"hello")
    await own_world.client.set_shared_address(ADDRESS)
    announcement = own_world.client.announce_drive(RunningDrive(SHARED_URL, own_url=OWN_URL))
    async with running(announcement), on(own_world, (80, 24)) as (drive, _):
        await drive.press("7")
        await drive.sees(SHARED_URL)
        await drive.press("4")
        await drive.sees("letter")
        await drive.press("L")
        await drive.sees("no machine has the shared address now")
        await drive.press("enter")
        await drive.sees("The link was copied")
        assert drive.app.clipboard.startswith(OWN_URL) and "no machine has the shared address now" in drive.text


async def test_the_form_does_not_propose_a_key_to_all_files(own_world):
    await own_world.client.create_access("rclone", all_buckets=True)
    async with on(own_world, (80, 24)) as (drive, _):
        await drive.press("7")
        await drive.sees("rclone")
        await drive.press("L")
        await drive.sees("(*) read, write, delete")
        assert drive.app.focused.value == ""


async def test_the_form_for_a_device_names_each_mistake_and_its_login_has_a_certificate_and_a_secret(own_world):
    created = await own_world.client.create_access("phone", bucket="family")
    login = DeviceLogin(CreatedKey(created, ()), RunningDrive("https://nas:7443", fingerprint="AB:CD"), is_new=True)
    doubts = mock.AsyncMock(side_effect=["no node answers", []])
    route = DriveRoute("nas", "link", "127.0.0.1", 7443)
    dialog = partial(DeviceDialog, lambda _: route, doubts, mock.AsyncMock(return_value=login), lambda: 0.0, UNICODE)
    async with shown(dialog, (120, 40)) as form:
        for field, value, message in (
            ("name", "", "Type a name."),
            ("name", SIGNER, "is reserved."),
            ("name", "phone", "Type the folders"),
            ("port", "x", "Type the folders"),
            ("folders", "family", BAD_PORT[:20]),
            ("port", "", "no node answers"),
            ("port", "", "first needs the certificate"),
        ):
            form.app.screen.query_one(f"#{field}").value = value
            await form.press("enter")
            await form.sees(message)
        await form.press("c")
        assert form.app.clipboard == created.secret_access_key
        form.app.screen.hide_secrets()
        await form.sees("hidden for a screenshot")
        assert "▀" not in form.text, "the QR code signs in too"
        await form.press("tab")
        assert "AB CD" in form.text and "▀" in form.text
        await form.press("tab", "s")
        assert created.secret_access_key[:20] in form.text
        await form.pilot.resize_terminal(50, 40)
        await form.sees("Enlarge the window")
