"""Three machines under the cluster lock, in network namespaces: which networks let them unlock each other."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from dfs_core.encoding.cluster_lock_node_messages import ConvertToLock
from dfs_core.errors import DfsError
from dfs_core.transport.control_socket import find_control_socket
from dfs_core.transport.link import connect_local
from tests.process.server.address_network import Machine, Namespace, patiently
from tests.support.autolock import reboot
from tests.support.lock_machines import EPOCH, SECRET
from tests.support.waiting import eventually_sync

pytestmark = [pytest.mark.needs("ip", "root", "sqlite3mc", "tmpfs"), pytest.mark.xdist_group("lock_networks")]

# Joins two new devices like a VPN, until its standard input ends. The flags 0x1001 make tun devices, and 0x1002 tap.
_TUNNEL = """
import contextlib, fcntl, os, select, struct, sys
ends = [os.open("/dev/net/tun", os.O_RDWR) for _ in range(2)]
for end, name in zip(ends, (b"near", b"far")):
    fcntl.ioctl(end, 0x400454CA, struct.pack("16sH22x", name, int(sys.argv[1], 16)))
print(flush=True)
while 0 not in (ready := select.select([0, *ends], [], [])[0]):
    for end in ready:
        with contextlib.suppress(OSError):
            os.write(sum(ends) - end, os.read(end, 65536))
"""
# Forwards a port to the node of its machine, like `ssh -L`.
_PROXY = """
import select, socket, sys
server = socket.create_server(("0.0.0.0", 7421))
print(flush=True)
others = {}
while 0 not in (ready := select.select([0, server, *others], [], [])[0]):
    for end in ready:
        if end is server:
            near, far = server.accept()[0], socket.create_connection((sys.argv[1], 7420))
            others |= {near: far, far: near}
            continue
        try:
            data = end.recv(65536)
            others[end].sendall(data)
        except OSError:
            data = b""
        if not data:
            del others[end]
"""


class Home:
    """The machines n1 to n3, each with the interface `lan` on one switch. n3 is the one that tests steal."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.switch = Namespace(stack)
        self.switch.shell("ip link add switch type bridge mcast_snooping 0; ip link set switch up")
        self.machines = [Machine(f"n{number}", Namespace(stack), directory, stack) for number in (1, 2, 3)]
        for machine in self.machines:
            self.plug(machine.network, machine.name)
            machine.environment["DFS_MDNS"] = "on"
        self.give_addresses("10.1.0.{}/24")
        first = self.machines[0]
        first.create("0.0.0.0:7420", "init")
        for machine in self.machines[1:]:
            with first.connect() as client:
                machine.create("0.0.0.0:7420", "join", patiently(client.invite).line)
        with first.connect() as client:
            patiently(lambda: client.store("file", b"content"))
        self.lock()

    def lock(self) -> None:
        for machine in self.machines:
            request = ConvertToLock(os.urandom(16), EPOCH, SECRET)
            eventually_sync(lambda: asyncio.run(_is_converted(machine, request)))  # noqa: B023

    def plug(self, network: Namespace, port: str) -> None:
        self.switch.shell(
            f"ip link add {port} type veth peer name lan netns {network.pid}; ip link set {port} master switch up"
        )
        network.shell("ip link set lan up")

    def give_addresses(self, pattern: str) -> None:
        for number, machine in enumerate(self.machines, 1):
            options = "nodad" if ":" in pattern else ""
            machine.network.shell(f"ip address add {pattern.format(number)} dev lan {options}")

    def connect_by_tunnel(self, stack: ExitStack, flags: str) -> None:
        """Let n3 reach n1 at 10.2.0.1."""
        run_beside(stack, self.switch, _TUNNEL, flags)
        for machine, device, number in ((self.machines[0], "near", 1), (self.machines[2], "far", 3)):
            self.switch.shell(f"ip link set {device} netns {machine.network.pid}")
            machine.network.shell(f"ip address add 10.2.0.{number}/24 dev {device}; ip link set {device} up")

    def cut_power(self) -> None:
        for machine in self.machines:
            machine.kill_node()
        for machine in self.machines:
            reboot(machine.data_dir)
            machine.network.shell("ip address flush dev lan")
            (machine.directory / "node.log").write_text("")


async def _is_converted(machine: Machine, request: ConvertToLock) -> bool:
    try:
        link = await connect_local(find_control_socket(machine.data_dir))
        try:
            return (await link.call(request, timeout_s=60)).is_done
        finally:
            await link.close()
    except DfsError:
        return False


def start(machine: Machine, **settings: str) -> None:
    before = machine.environment
    machine.environment = before | {f"DFS_{name.upper()}": value for name, value in settings.items()}
    machine.start_node()
    machine.environment = before


def wait_for_log(machine: Machine, words: str) -> str:
    return eventually_sync((machine.directory / "node.log").read_text, lambda log: words in log)


def run_beside(stack: ExitStack, network: Namespace, script: str, argument: str) -> None:
    command = [*network.enter, sys.executable, "-c", script, argument]
    assert stack.enter_context(
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    ).stdout.readline()


@pytest.fixture(scope="module")
def built(tmp_path_factory) -> Iterator[Home]:
    with ExitStack() as stack:
        yield Home(tmp_path_factory.mktemp("home"), stack)


@pytest.fixture
def home(built: Home) -> Home:
    built.cut_power()
    return built


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as made:
        yield made


def test_two_machines_return_with_new_addresses_that_come_late(home):
    for machine in home.machines[:2]:
        start(machine)
    for machine in home.machines[:2]:
        wait_for_log(machine, "still locked")
    home.give_addresses("192.168.7.{}/24")
    for machine in home.machines[:2]:
        wait_for_log(machine, "unlocked by")
    with home.machines[0].connect() as client:
        patiently(lambda: client.store("after moving house", b"needs a majority"))


def test_two_machines_unlock_each_other_over_ipv6_on_addresses_that_come_late(home):
    for machine, own, other in zip(home.machines, (1, 2), (2, 1), strict=False):
        start(machine, listen=f"[fd00::{own}]:7420", bootstrap=f"[fd00::{other}]:7420", mdns="off")
    for machine in home.machines[:2]:
        wait_for_log(machine, "cannot unlock other nodes yet")
    home.give_addresses("fd00::{}/64")
    for machine in home.machines[:2]:
        wait_for_log(machine, "unlocked by")


def assert_stays_locked(home: Home, address: str, reason: str, listen: str = "0.0.0.0:7420") -> None:
    """The stolen machine asks n1 at `address`. It hands out no key itself, so n1 stays locked."""
    keeper, _, stolen = home.machines
    start(keeper, listen=listen, mdns="off")
    start(stolen, listen="127.0.0.1:7420", bootstrap=address, mdns="off")
    assert "unlocked by" not in wait_for_log(stolen, f"n1 {reason}")


@pytest.mark.parametrize("flags", ["1001", "1002"], ids=["tun", "tap"])
def test_a_machine_that_asks_through_a_tunnel_stays_locked(home, stack, flags):
    home.connect_by_tunnel(stack, flags)
    assert_stays_locked(home, "10.2.0.1:7420", "refuses it, because it asks through a tunnel")


@pytest.mark.parametrize("target", ["127.0.0.1", "10.3.0.1"])
def test_a_machine_that_asks_through_a_proxy_on_its_keeper_stays_locked(home, stack, target):
    home.give_addresses("10.3.0.{}/24")
    run_beside(stack, home.machines[0].network, _PROXY, target)
    assert_stays_locked(home, "10.3.0.1:7421", "refuses it, because it asks through a program")


@pytest.mark.parametrize("kind", ["IPv4", "IPv6", "proxy ARP"])
def test_a_machine_that_asks_through_a_router_stays_locked(home, stack, kind):
    keeper, _, stolen = (machine.network for machine in home.machines)
    stolen.shell("ip link set lan down")
    stack.callback(stolen.shell, "ip link set lan up")
    router = Namespace(stack)
    home.plug(router, "router")
    stack.callback(router.shell, "ip link delete lan; ip link delete wan")
    router.shell(f"ip link add wan type veth peer name wan netns {stolen.pid}; ip link set wan up")
    router.shell("cd /proc/sys/net; echo 1 | tee ipv4/ip_forward ipv6/conf/all/forwarding ipv4/conf/lan/proxy_arp")
    near, far, length = ("fd04::", "fd05::", "64 nodad") if kind == "IPv6" else ("10.4.0.", "10.4.1.", "24")
    router.shell(f"ip address add dev lan {near}9/{length}; ip address add dev wan {far}9/{length}")
    stolen.shell(f"ip link set wan up; ip address add dev wan {far}3/{length}; ip route add {near}1 via {far}9")
    refusal = "refuses it, because it asks through a router"
    if kind == "proxy ARP":  # as with address translation, the stolen machine seems to be in the keeper's subnet
        keeper.shell("ip address add dev lan 10.4.0.1/16")
        refusal = "would unlock it, but is off, or cannot be reached (it does not answer, or a router is in between)"
    else:
        keeper.shell(f"ip address add dev lan {near}1/{length}; ip route add {far}3 via {near}9")
    address = f"[{near}1]:7420" if kind == "IPv6" else f"{near}1:7420"
    assert_stays_locked(home, address, refusal, listen=address)
