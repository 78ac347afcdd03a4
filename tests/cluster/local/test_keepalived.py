"""`shared-address install` on a private network with one other machine.

`make suite WHAT=systemd` also runs the service.
"""

import asyncio
import os
import pwd
import shlex
import shutil
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from dfs_core.client import RunningDrive
from dfs_core.gateway.http.listener import running
from dfs_core.local import keepalived
from dfs_core.util.child_python import python_command, python_environment
from tests.support.programs import found
from tests.support.shared_address import ADDRESS, SHARED_URL, connect_interfaces, give_address
from tests.support.waiting import eventually

pytestmark = [pytest.mark.needs("keepalived", "curl", "setpriv", "root", "mount"), pytest.mark.real_time]

STRANGER = "192.0.2.7"


class Machine:
    """A network namespace with the interface `lan`, a `systemctl` that only records, and an empty /etc."""

    def __init__(self, world, directory: Path, stack: ExitStack) -> None:
        self.world, self.root = world, directory / "root"
        self._pid, stranger = (self._namespace(stack) for _ in range(2))
        link = f"ip link add lan type veth peer name lan netns {stranger}"
        for pid, script in ((self._pid, f"{link}; ip address add 192.0.2.1/24"), (stranger, f"ip a add {STRANGER}/24")):
            subprocess.run([*self._enter(pid), "sh", "-ec", f"{script} dev lan; ip link set lan up"], check=True)
        self.calls = directory / "calls"
        (directory / "systemctl").write_text(f'#!/bin/sh\necho "$@" >>{shlex.quote(str(self.calls))}\n')
        (directory / "systemctl").chmod(0o755)
        self._variables = {"PATH": f"{directory}:{os.environ['PATH']}", "DFS_SYSTEM_ROOT": str(self.root)}

    @staticmethod
    def _namespace(stack: ExitStack) -> int:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        keeper = stack.enter_context(subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec cat"], **pipes))
        assert keeper.stdout.readline()
        return keeper.pid

    @staticmethod
    def _enter(pid: int) -> list[str]:
        return ["nsenter", f"--target={pid}", "--net"]

    async def run(self, *command: str) -> tuple[int, str]:
        done = await asyncio.to_thread(
            subprocess.run,
            [*self._enter(self._pid), *command],
            env=python_environment() | self._variables,
            capture_output=True,
            text=True,
        )
        return done.returncode, done.stdout + done.stderr

    async def install(self) -> tuple[int, str]:
        data_dir = str(self.world.node.data_dir)
        return await self.run(*python_command("dfs_core", "shared-address", "install", "--data-dir", data_dir))

    async def test_config(self, text: str) -> tuple[int, str]:
        """Let keepalived check a configuration. As root, its release 2.2.7 ends itself if a script has another user."""
        with tempfile.NamedTemporaryFile("w", dir="/tmp") as file:
            print(text, file=file, flush=True)
            os.fchmod(file.fileno(), 0o644)
            as_nobody = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups")
            return await self.run(*as_nobody, found("keepalived"), "--config-test", f"--use-file={file.name}")

    def files(self) -> dict[str, str]:
        return {str(path.relative_to(self.root)): path.read_text() for path in self.root.rglob("*") if path.is_file()}

    def write(self, name: str, text: str) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)


@pytest.fixture
def machine(own_world, tmp_path):
    (directory := tmp_path / "machine").mkdir()
    with ExitStack() as stack:
        yield Machine(own_world, directory, stack)


async def test_keepalived_accepts_the_configuration_and_undoing_it_leaves_the_owners(own_world, machine):
    machine.write("etc/keepalived/keepalived.conf", "mine")
    await own_world.client.set_shared_address(ADDRESS)
    give_address(own_world, own_world.node)
    code, output = await machine.install()
    assert code == 0 and f"{ADDRESS} is on " in output, output
    assert "enable --now dfs-address" in machine.calls.read_text()
    config = machine.files()["etc/dfs/keepalived.conf"]
    assert f"{ADDRESS}/32 dev lan\n" in config
    assert await machine.test_config(config) == (0, "")

    assert (await machine.run(*python_command("dfs_core", "shared-address", "uninstall")))[0] == 0
    assert "disable --now dfs-address" in machine.calls.read_text()
    assert machine.files() == {"etc/keepalived/keepalived.conf": "mine"}


async def test_an_unusable_address_or_a_foreign_file_is_refused_and_nothing_changes(own_world, machine):
    async def assert_refused(reason: str) -> None:
        before = machine.files()
        code, output = await machine.install()
        assert code == 2 and reason in output, output
        assert machine.files() == before and not machine.calls.exists()

    await assert_refused("the cluster has no shared address")
    reasons = {
        "198.51.100.9": "outside this machine's subnets (192.0.2.0/24)",
        "192.0.2.255": "no machine can have",
        STRANGER: "a machine outside the cluster has",
    }
    for address, reason in reasons.items():
        await own_world.client.set_shared_address(address)
        await assert_refused(reason)
    await own_world.client.set_shared_address(ADDRESS)
    await machine.run("ip", "address", "add", f"{ADDRESS}/24", "dev", "lan")
    await assert_refused(f"this machine has {ADDRESS} already")
    machine.write("etc/dfs/keepalived.conf", keepalived.config_text(keepalived.AddressPlan("0" * 32, STRANGER, "lan")))
    await assert_refused("another cluster")
    machine.write("etc/dfs/keepalived.conf", "mine")
    await assert_refused("was not written by dfs")


async def test_install_prefers_the_interface_of_the_default_route(own_world, machine):
    await own_world.client.set_shared_address(ADDRESS)
    give_address(own_world, own_world.node)
    second_card = "ip link add usb type veth peer name hub; ip link set usb up; ip link set hub up"
    routes = "ip route add default via 192.0.2.254 dev lan metric 600; ip route add default via 192.0.2.254 dev usb"
    assert await machine.run("sh", "-ec", f"{second_card}; ip address add 192.0.2.2/24 dev usb; {routes}") == (0, "")
    assert "uses the interface usb" in (await machine.install())[1]


async def test_install_warns_if_it_cannot_tell_the_holder_from_a_stranger(own_world, machine):
    await own_world.client.set_shared_address(STRANGER)
    own_world.addresses = {name: [STRANGER] for name in own_world.folders.values()}
    code, output = await machine.install()
    assert code == 0 and "cannot tell whether" in output, output


@pytest.mark.parametrize("program", ["perl", "curl"])
async def test_the_configured_checks_work_as_the_user_nobody(own_world, monkeypatch, program):
    which = shutil.which
    monkeypatch.setattr(shutil, "which", lambda name, path: which(name, path=path) if name == program else None)
    connect_interfaces(monkeypatch, lan="192.0.2.0/24")
    await own_world.client.set_shared_address(ADDRESS)
    text = keepalived.config_text(keepalived.AddressPlan((await own_world.client.status()).cluster, ADDRESS, "lan"))
    scripts = [line.split('"')[1].split() for line in text.splitlines() if line.strip().startswith('script "')]
    assert "script_user nobody" in text

    async def results() -> list[bool]:
        nobody = pwd.getpwnam("nobody").pw_uid
        return [not await asyncio.to_thread(subprocess.call, script, user=nobody, env={}) for script in scripts]

    async with running(own_world.client.announce_drive(RunningDrive(SHARED_URL))):
        await eventually(results, all)
        connect_interfaces(monkeypatch, renamed="192.0.2.0/24")
        assert await results() == [False, True]


def test_no_two_addresses_of_a_network_share_a_group_and_a_router_id():
    def identity(address: str) -> tuple[str, ...]:
        text = keepalived.config_text(keepalived.AddressPlan("a" * 32, address, "lan"))
        return tuple(text.partition(name)[2].split()[0] for name in ("vrrp_mcast_group4", "virtual_router_id"))

    addresses = [f"10.0.{third}.{fourth}" for third in range(64) for fourth in (1, 100, 254)]
    identities = set(map(identity, addresses))
    assert len(identities) == len(addresses)
    assert all(group.startswith("224.0.0.") and group != "224.0.0.18" for group, _ in identities)
