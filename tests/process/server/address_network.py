"""Three machines with the real keepalived, in network namespaces, and the faults that each can have.

Devices use the interfaces `lan`, and nodes the interfaces `back`, so a fault of one does not hide that of the other.
Two more full nodes run beside the device and never fail, so the cluster keeps its majority without any two machines.
"""

import fcntl
import os
import re
import signal
import struct
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from dfs_core.autolock import disk_key
from dfs_core.autolock.slots import SLOTS_COPY, SLOTS_NAME, KeySlots, PassphraseSlot, id_of, read_slots
from dfs_core.client import DfsError, SyncClient
from dfs_core.local import keepalived
from dfs_core.server.autolock.conversion import turn_on
from dfs_core.store.data_dir import DataDir
from tests.support.cli import Cli
from tests.support.programs import found
from tests.support.waiting import eventually_sync

ADDRESS = "192.0.2.100"
PASSPHRASE = "a long passphrase"
_SHUT_DOWN_EXT4 = 0x8004587D
# These two delays have no setting, and would take most of the test's time.
_NODE = """
from dfs_core.model import storage_state
storage_state.HUNG_S = 6.0
from dfs_core.server.problems import gateway_watch
gateway_watch.FROZEN_AFTER_S = 10.0
from dfs_core.__main__ import main
main()
"""


def patiently(request):
    """Return the result of `request`, which is repeated while it fails. On a busy machine, a node may respond late."""

    def attempt() -> list:
        with suppress(DfsError):
            return [request()]
        return []

    return eventually_sync(attempt)[0]


class Namespace:
    """A network namespace, which ends with `stack`."""

    def __init__(self, stack: ExitStack) -> None:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        keeper = stack.enter_context(subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec cat"], **pipes))
        assert keeper.stdout.readline()
        self.pid = keeper.pid
        self.enter = ["nsenter", f"--target={self.pid}", "--net"]
        self.shell("ip link set lo up")

    def shell(self, script: str) -> str:
        return subprocess.check_output([*self.enter, "sh", "-ec", script], text=True)


class Machine:
    """A full node in `network`. Its data directory is on `disk`."""

    def __init__(self, name: str, network: Namespace, directory: Path, stack: ExitStack) -> None:
        self.name, self.network, self.directory = name, network, directory / name
        self.disk = self.directory / "disk"
        self.disk.mkdir(parents=True)
        self.data_dir = self.disk / "node"
        variables = {"DFS_DATA_DIR": str(self.data_dir), "DFS_SYSTEM_ROOT": str(self.directory), "DFS_MDNS": "off"}
        variables |= {"DFS_TEST_MACHINE": name, "PATH": f"{directory}:{os.environ['PATH']}"}
        self.environment = Cli(self.directory, variables).environment
        self.lan_address = ""
        self.node: subprocess.Popen[bytes] | None = None
        self._keepalived: subprocess.Popen[bytes] | None = None
        stack.callback(self._switch_off)

    def _switch_off(self) -> None:
        self.stop_keepalived()
        self.kill_node()
        if self.disk.is_mount():
            subprocess.run(["umount", "--lazy", self.disk], check=True)

    def _spawn(self, log: str, *command: str) -> subprocess.Popen[bytes]:
        with (self.directory / log).open("a") as file:
            streams = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file}
            return subprocess.Popen([*self.network.enter, *command], env=self.environment, **streams)

    def dfs(self, *words: str, given: str = "") -> tuple[int, str]:
        command = [*self.network.enter, sys.executable, "-m", "dfs_core", *words]
        done = subprocess.run(command, env=self.environment, input=given, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout + done.stderr

    def mount(self) -> None:
        # `mount -o loop` would return a dead file system again, if another test's mount namespace has a copy of it.
        script = 'loop=$(losetup --find --show "$0"); mount "$loop" "$1"; losetup --detach "$loop"'
        subprocess.run(["sh", "-ec", script, self.directory / "image", self.disk], check=True)

    def create(self, listen: str, *how: str) -> None:
        code, output = self.dfs(*how, "--name", self.name, "--listen", listen, "--capacity", "500M")
        assert code == 0, output
        if self.lan_address:
            with (self.data_dir / "node.toml").open("a") as file:
                file.write('\ndrive = "0.0.0.0:7443"\n')
                # As usual, the others know its address in the devices' network. Only the node does not listen there.
                file.write(f'advertise = ["{listen}", "{self.lan_address.partition("/")[0]}:7420"]\n')
        self.start_node()

    def start_node(self) -> None:
        self.node = self._spawn("node.log", sys.executable, "-c", _NODE, "node")

    def gateways(self) -> list[int]:
        """Return the ids of the node's child processes."""
        with suppress(FileNotFoundError):
            return [
                int(each) for each in Path(f"/proc/{self.node.pid}/task/{self.node.pid}/children").read_text().split()
            ]
        return []

    def signal_gateways(self, number: int) -> None:
        for pid in self.gateways():
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def kill_node(self) -> None:
        if self.node is not None and self.node.poll() is None:
            self.node.send_signal(signal.SIGSTOP)  # or it would start another gateway
            self.signal_gateways(signal.SIGKILL)
            self.node.kill()
            self.node.wait()

    def unlock(self) -> None:
        eventually_sync(lambda: self.dfs("unlock", given=PASSPHRASE), lambda result: result[0] == 0)

    def connect(self) -> SyncClient:
        return patiently(lambda: SyncClient.connect(data_dir=self.data_dir))

    def start_keepalived(self) -> None:
        files = (f"--use-file={self.config}", f"--pid={self.directory}/1.pid", f"--vrrp_pid={self.directory}/2.pid")
        options = ("--dont-fork", "--vrrp", "--no-syslog", "--log-console", *files)
        self._keepalived = self._spawn("keepalived.log", found("keepalived"), *options)

    def stop_keepalived(self) -> None:
        if self._keepalived is not None:
            self._keepalived.terminate()
            self._keepalived.wait()

    @property
    def config(self) -> Path:
        return self.directory / "etc/dfs/keepalived.conf"

    def has_address(self) -> bool:
        return f" {ADDRESS}\n" in Path(f"/proc/{self.network.pid}/net/fib_trie").read_text()


class Home:
    """The cluster, whose shared address is set. `client` is connected to a node that never fails."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        (directory / "systemctl").write_text("#!/bin/sh\n")  # the tests start keepalived themselves
        (directory / "systemctl").chmod(0o755)
        self.device = Namespace(stack)
        for bridge, own in (("lan", "192.0.2.250"), ("back", "198.51.100.250")):
            self.device.shell(f"ip link add {bridge} up type bridge; ip address add {own}/24 dev {bridge}")
        self.machines = [Machine(name, Namespace(stack), directory, stack) for name in ("nas", "desk", "attic")]
        for number, machine in enumerate(self.machines, 1):
            self._plug_in(machine, number)
        first, second = (Machine(name, self.device, directory, stack) for name in ("first", "second"))
        first.create("198.51.100.250:7420", "init")
        self.client = stack.enter_context(first.connect())
        self.client.store("family/letter", b"hello")
        self._key = self.client.create_access("anna", bucket="family")
        plan = keepalived.AddressPlan(self.client.status().cluster, ADDRESS, "lan")
        invitations = re.findall(r"dfs1-\S{20,}", first.dfs("invite", "--count", "4")[1])
        listens = [*(f"198.51.100.{number}:7420" for number in (1, 2, 3)), "198.51.100.250:7421"]
        with ThreadPoolExecutor() as threads:
            list(threads.map(Machine.create, [*self.machines, second], listens, ["join"] * 4, invitations))
        eventually_sync(lambda: sum(peer.voter for peer in patiently(self.client.peers)) == 5)
        patiently(lambda: self.client.set_shared_address(ADDRESS))
        for machine in self.machines:
            machine.config.parent.mkdir(parents=True)
            machine.config.write_text(keepalived.config_text(plan))
            machine.start_keepalived()

    def _plug_in(self, machine: Machine, number: int) -> None:
        machine.lan_address = f"192.0.2.{number}/24"
        for bridge, own in (("lan", machine.lan_address), ("back", f"198.51.100.{number}/24")):
            cable = f"type veth peer name {bridge} netns {machine.network.pid}"
            self.device.shell(f"ip link add {bridge}{number} up master {bridge} {cable}")
            machine.network.shell(f"ip address add {own} dev {bridge}; ip link set {bridge} up")
        subprocess.run([found("mkfs.ext4"), "-q", machine.directory / "image", "1G"], check=True, capture_output=True)
        machine.mount()

    @contextmanager
    def phone_with_address(self) -> Iterator[None]:
        with ExitStack() as stack:
            phone = Namespace(stack)
            self.device.shell(f"ip link add phone up master lan type veth peer name lan netns {phone.pid}")
            phone.shell(f"ip address add {ADDRESS}/24 dev lan; ip link set lan up")
            yield
            self.device.shell("ip link delete phone")

    def holders(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.has_address()]

    def device_error(self) -> str:
        """Save a file at the shared address, and read it again. Returns "" if that works."""
        curl = f"curl -sSk --noproxy '*' --max-time 20 --user anna:{self._key.secret_access_key}"
        url, text = f"https://{ADDRESS}:7443/family/note", os.urandom(8).hex()
        output = self.device.shell(f"exec 2>&1; {curl} -X PUT --data {text} {url} && {curl} {url} || true")
        return "" if output == text else f"the device gets {output!r}"


@contextmanager
def _repeating(action: Callable[[], None]) -> Iterator[None]:
    ended = threading.Event()

    def repeat() -> None:
        while not ended.wait(0.05):
            action()

    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(repeat)
        try:
            yield
        finally:
            ended.set()
            running.result()


FAULTS = {}  # by name: a context manager that takes the machine, and repairs it at the end


def fault(cause):
    FAULTS[cause.__name__] = contextmanager(cause)
    return cause


@contextmanager
def _undone(machine: Machine, script: str, undo: str) -> Iterator[None]:
    machine.network.shell(script)
    try:
        yield
    finally:
        machine.network.shell(undo)


@contextmanager
def _then_restarted(machine: Machine) -> Iterator[None]:
    try:
        yield
    finally:
        machine.kill_node()
        machine.start_node()


@fault
def none(machine):
    yield


@fault
def dead_disk(machine):
    subprocess.run(["sync", machine.data_dir / "node.toml"], check=True)  # the test has edited it
    root = os.open(machine.disk, os.O_RDONLY)
    fcntl.ioctl(root, _SHUT_DOWN_EXT4, struct.pack("I", 1))
    os.close(root)
    try:
        yield
    finally:
        machine.kill_node()
        subprocess.run(["umount", "--lazy", machine.disk], check=True)
        machine.mount()
        machine.start_node()
        if read_slots(machine.data_dir):  # an earlier case has turned on autolock
            machine.unlock()


@fault
def hanging_disk(machine):
    with _undone(machine, f"fsfreeze --freeze {machine.disk}", f"fsfreeze --unfreeze {machine.disk}"):
        yield


@fault
def full_disk(machine):
    """Another program takes each byte that becomes free."""

    def fill() -> None:
        for step in (64 << 20, 1 << 20, 4096):
            with suppress(OSError):
                while True:
                    os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, step)

    with tempfile.TemporaryFile(dir=machine.disk) as file, _repeating(fill):
        yield


@fault
def dead_node(machine):
    with _then_restarted(machine):
        machine.kill_node()
        yield


@fault
def frozen_node(machine):
    machine.node.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        machine.node.send_signal(signal.SIGCONT)


@fault
def locked_node(machine):
    """The node starts again after a power cut, and no other node keeps its key."""
    machine.kill_node()
    if not (slots := read_slots(machine.data_dir)):
        key = os.urandom(32)
        slots = KeySlots(id_of(key), passphrases=(PassphraseSlot.new(key, PASSPHRASE),))
        with DataDir.open(machine.data_dir) as directory:
            turn_on(directory, key, slots)
    for name in (SLOTS_NAME, SLOTS_COPY):
        (machine.data_dir / name).write_bytes(KeySlots(slots.key_id, passphrases=slots.passphrases).encode())
    disk_key.forget(machine.data_dir, slots.key_id)
    machine.start_node()
    try:
        eventually_sync(lambda: machine.dfs("ls"), lambda result: "is locked" in result[1])
        yield
    finally:
        machine.unlock()


@fault
def dead_gateway(machine):
    with _then_restarted(machine), _repeating(lambda: machine.signal_gateways(signal.SIGKILL)):
        yield


@fault
def frozen_gateway(machine):
    machine.signal_gateways(signal.SIGSTOP)
    try:
        yield
    finally:
        machine.signal_gateways(signal.SIGCONT)


@fault
def no_majority(machine):
    with _undone(machine, "ip link set back down", "ip link set back up"):
        yield


@fault
def interface_down(machine):
    with _undone(machine, "ip link set lan down", "ip link set lan up"):
        yield


@fault
def interface_renamed(machine):
    rename = "ip link set {0} down; ip link set {0} name {1}; ip link set {1} up"
    with _undone(machine, rename.format("lan", "eth1"), rename.format("eth1", "lan")):
        yield


@fault
def other_subnet(machine):
    move = "ip address add {1} dev lan; ip address delete {0} dev lan"
    own, other = machine.lan_address, machine.lan_address.replace("192.0.2.", "203.0.113.")
    with _undone(machine, move.format(own, other), move.format(other, own)):
        yield
