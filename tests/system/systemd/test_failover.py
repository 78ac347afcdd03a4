"""Set up a shared address as "When a machine fails" says, with the real keepalived, and let its machine fail.

The tests share the machines. These begin with the package of the last release, and the first test upgrades them.
`pytest -s` shows the pauses of the clients, which the tests do not judge: they depend on the load of the host.
"""

import asyncio
import json
import shlex
import shutil
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from dfs_core import __version__
from tests.system.browser.authority import CHROMIUM_DATABASE, trust
from tests.system.browser.chromium import chromium
from tests.system.browser.file_page import FilePage

from . import manual
from .checks import install, invitations
from .device import AUTHORITY, Device
from .images import DEBIAN_12, DEBIAN_13, old_package, output_of
from .machines import ADMIN, SHARE, Machine, Network, eventually, on_each

ADDRESS = "10.43.0.100"
CONFIGURATION = "/etc/dfs/keepalived.conf"
OWN_CONFIGURATION = "/etc/keepalived/keepalived.conf"
# The owner's own keepalived, on one machine. Its router id is that of the shared address.
OWN_KEEPALIVED = """
vrrp_instance own {
    interface host0
    virtual_router_id 100
    priority 200
    virtual_ipaddress {
        10.43.0.200/24
    }
}
"""


def here(script: str) -> str:
    return script.replace(manual.SHARED_ADDRESS, ADDRESS)


class Home:
    """Three machines with a node each, and a laptop without dfs."""

    def __init__(self, network: Network) -> None:
        suites = {"nas": DEBIAN_12, "desk": DEBIAN_13, "attic": DEBIAN_12}
        self.machines = [network.boot(name, suite) for name, suite in suites.items()]
        self.laptop = network.boot("laptop", DEBIAN_12)
        self.outdated = list(self.machines)

    def holders(self) -> list[Machine]:
        show = f"ip -oneline address show to {ADDRESS}"
        return [each for each in self.machines if each.is_on and each.run(show)]

    def holder(self) -> Machine:
        """Wait until exactly one machine has the address, and return it."""

        def only_one() -> Machine:
            holders = self.holders()
            assert len(holders) == 1, holders
            return holders[0]

        return eventually(only_one)

    def others(self, machine: Machine) -> list[Machine]:
        return [each for each in self.machines if each is not machine]

    def dfs(self, words: str) -> str:
        """Repeat a command on the running machines until it succeeds on one."""

        def on_any() -> str:
            *first, last = (each for each in self.machines if each.is_on)
            for machine in first:
                if (done := machine.attempt(f"set -o pipefail; dfs-core {words}")).returncode == 0:
                    return done.stdout.strip()
            return last.run(f"set -o pipefail; dfs-core {words}")

        return eventually(on_any)

    def problems(self) -> set[str]:
        return {each["kind"] for each in json.loads(self.dfs("status --json"))["problems"]}

    def wait_until_all_take_part(self) -> None:
        def check() -> None:
            states = sorted(peer["address_state"] for peer in json.loads(self.dfs("status --json"))["peers"])
            assert states == ["holder", "standby", "standby"]

        on_each(self.machines, lambda machine: machine.soon("dfs-core health"))
        eventually(check)

    def rolling_upgrade(self) -> None:
        """Upgrade the machines that are outdated, each if possible while it has the address."""
        while self.outdated:
            machine = holder if (holder := self.holder()) in self.outdated else self.outdated[0]
            install(machine, manual.UPGRADE)
            self.outdated.remove(machine)
            self.wait_until_all_take_part()


@pytest.fixture(scope="module")
def installation(network: Network) -> Home:
    home = Home(network)
    nas, *others = home.machines
    shutil.copytree(old_package(), network.share / "old")
    on_each(home.machines, lambda machine: install(machine, directory=f"{SHARE}/old"))
    for machine, invitation in zip(others, invitations(nas.login(manual.FIRST_MACHINE)), strict=True):
        machine.login(manual.OTHER_MACHINE.replace(manual.INVITATION, invitation))

    def prepare(machine: Machine) -> None:
        settings = shlex.quote(manual.GATEWAY_SETTINGS)
        machine.run(f"printf %s {settings} >>/var/lib/dfs/node.toml")
        machine.login(manual.PREPARE_MACHINE)

    on_each(home.machines, prepare)
    on_each(home.machines, lambda machine: machine.soon("dfs-core health"))
    nas.run(f"echo {shlex.quote(OWN_KEEPALIVED)} >{OWN_CONFIGURATION}; systemctl start keepalived")
    nas.login(here(manual.SET_ADDRESS))
    for machine in home.machines:
        machine.login(manual.TAKE_PART)
    home.wait_until_all_take_part()
    return home


@pytest.fixture
def home(installation: Home) -> Home:
    installation.rolling_upgrade()  # if the first test was not selected
    installation.wait_until_all_take_part()
    return installation


@pytest.fixture(scope="module")
def device(installation: Home) -> Device:
    home = installation
    home.dfs("mkdir family")
    home.dfs("mkdir restic")
    home.machines[0].run("echo hello >letter.txt; dfs-core put letter.txt family/letter.txt")
    key = json.loads(home.dfs("access create anna --bucket family --bucket restic --json"))
    home.laptop.login("sudo DEBIAN_FRONTEND=noninteractive apt install curl ca-certificates restic davfs2")
    fingerprint = home.laptop.login(here(manual.TRUST_AUTHORITY)).partition("Fingerprint=")[2].split()[0]
    assert fingerprint in home.dfs("shared-address")
    device = Device(home.laptop, ADDRESS, key, home.dfs)
    device.mount(manual.DAVFS_SETTINGS)
    return device


@pytest.fixture
async def page(device: Device, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """The folder `family` in a Chromium that has only the authority which the laptop has installed."""
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "dfs.crt").write_text(device.machine.run(f"cat {AUTHORITY}"))
    with device.machine.its_network():
        async with chromium() as browser:
            assert (await browser.call("Page.navigate", url=device.drive))["errorText"].endswith("AUTHORITY_INVALID")
        trust(tmp_path / "dfs.crt", Path.home() / CHROMIUM_DATABASE)
        async with chromium() as browser:
            page = FilePage(browser, device.drive)
            await page.prepare()
            await page.load(device.drive)
            await page.sign_in(device.key["name"], device.key["secret_access_key"])
            await page.click("family")
            await page.shows("letter")
            yield page


async def assert_clients_go_on(
    home: Home, device: Device, page: FilePage, directory: Path, failure: Callable[[], object]
) -> None:
    link = device.dfs("share family/letter.txt --drive")
    presigned = device.dfs("share family/letter.txt --s3")
    async with AsyncExitStack() as activities:
        await activities.enter_async_context(device.backup())
        await activities.enter_async_context(device.visits(presigned))
        document = await activities.enter_async_context(AsyncExitStack())
        await document.enter_async_context(device.open_document())
        await activities.enter_async_context(device.uploads(page, directory))
        await asyncio.to_thread(failure)
        await document.aclose()  # the address may still be on its way
    print(f"\n{failure.__name__}:", ", ".join(f"{name} {pause:.1f} s" for name, pause in device.pauses.items()))
    await page.load(await page.value("location.href"))  # unlike a reload, this waits for the new document
    await page.shows("letter")  # without signing in again
    await page.load(link)
    await page.shows("hello")
    assert device.machine.run(f"curl --silent --fail {shlex.quote(presigned)}") == "hello"


async def test_clients_go_on_during_a_rolling_upgrade(installation, device, page, tmp_path):
    home = installation
    await assert_clients_go_on(home, device, page, tmp_path, home.rolling_upgrade)
    assert {peer["version"] for peer in json.loads(home.dfs("status --json"))["peers"]} == {__version__}
    for machine in home.machines:
        machine.run(f"test ! -e {CONFIGURATION}.old")  # nobody has edited it


def test_status_names_the_machine_that_has_the_address(home):
    for machine in home.machines:
        assert f"{ADDRESS} is on {home.holder()}; " in machine.login(manual.SHOW_HOLDER)
    assert not {kind for kind in home.problems() if "address" in kind or "gateway" in kind}


async def test_clients_go_on_after_a_power_cut(home, device, page, tmp_path):
    holder = home.holder()
    await assert_clients_go_on(home, device, page, tmp_path, holder.cut_power)
    successor = home.holder()
    assert "gateway_offline" not in home.problems()
    holder.start()
    home.wait_until_all_take_part()
    assert home.holder() is successor


async def test_clients_go_on_while_the_service_is_stopped(home, device, page, tmp_path):
    holder = home.holder()

    def stop_service() -> None:
        holder.run("systemctl stop dfs")

    await assert_clients_go_on(home, device, page, tmp_path, stop_service)
    assert home.holder() is not holder
    holder.run("systemctl start dfs")


def test_a_node_without_a_majority_yields_the_address_unless_no_other_does_better(home, device):
    cut_off = home.holder()
    rules = ("ipproto 6 dport 7420 blackhole", "ipproto 6 sport 7420 blackhole")
    cut_off.run("; ".join(f"ip rule add {rule}" for rule in rules))

    def check_moved() -> None:
        assert home.holder() is not cut_off

    eventually(check_moved)
    successor = home.holder()
    (third,) = set(home.others(cut_off)) - {successor}
    third.run("systemctl stop dfs")
    login = shlex.quote(f"anna:{device.key['secret_access_key']}")
    upload = f"curl --silent --user {login} --upload-file /etc/hostname {device.drive}/family/"
    device.machine.soon(f"{upload} | grep -i -e majority -e 'too few nodes'")
    third.run("systemctl start dfs")
    cut_off.run("; ".join(f"ip rule delete {rule}" for rule in rules))


def test_two_holders_are_reported_while_the_network_drops_vrrp(home, network):
    def set_flooding(state: str) -> None:
        # For all machines: a holder that still heard the others would yield to one with a higher address.
        for machine in home.machines:
            output_of(*network.enter, "bridge", "link", "set", "dev", f"vb-{machine}", "mcast_flood", state)

    nas = home.machines[0]
    set_flooding("off")
    try:
        nas.soon("dfs-core status | grep VRRP")
    finally:
        set_flooding("on")
    nas.soon("! dfs-core status | grep VRRP")


def test_an_address_that_a_stranger_has_is_refused_and_the_old_one_is_given_up(home):
    nas = home.machines[0]
    nas.run(f"dfs-core shared-address set {home.laptop.address}")
    refused = nas.attempt(manual.TAKE_PART, ADMIN, login=True)
    assert refused.returncode == 2 and "a machine outside the cluster has" in refused.stderr
    nas.soon("dfs-core status | grep 'no machine has the shared address'")
    assert home.holders() == []
    nas.login(here(manual.SET_ADDRESS))


def assert_uninstalled(machine: Machine) -> None:
    machine.run(f"test ! -e {CONFIGURATION}; ! systemctl cat dfs-address 2>/dev/null")
    assert not machine.run("find /etc/systemd -name 'dfs-address*'")


def test_removing_the_package_stops_the_service_until_it_is_installed_again(home):
    machine = home.holder()
    machine.login(manual.REMOVE)
    machine.run("! systemctl is-active dfs-address")
    assert home.holder() is not machine
    machine.reboot()
    machine.run("systemctl is-system-running --wait || true; ! systemctl is-active dfs-address")
    install(machine)
    machine.run("systemctl is-enabled dfs-address")
    home.wait_until_all_take_part()


def test_purging_the_package_uninstalls_the_service(home):
    machine = home.holder()
    machine.login(manual.PURGE)
    assert_uninstalled(machine)
    machine.run("! systemctl is-active dfs-address")
    assert home.holder() is not machine
    install(machine)
    machine.login(f"{manual.START_AFTER_PURGE}\n{manual.TAKE_PART}")


def test_undoing_it_hands_the_address_over_and_leaves_the_owners_keepalived(home):
    nas = home.machines[0]
    for machine in home.machines:
        assert home.holder()
        machine.login(manual.LEAVE)
        assert machine not in home.holders()
        assert_uninstalled(machine)
    assert nas.run(f"cat {OWN_CONFIGURATION}") == OWN_KEEPALIVED.strip()
    assert nas.soon("ip -oneline address show to 10.43.0.200 | grep host0")
    on_each(home.machines, lambda machine: machine.login(manual.TAKE_PART))
