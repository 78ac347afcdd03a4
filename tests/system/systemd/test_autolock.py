"""Two full nodes with autolock and a witness, as system services: they return from reboots without a person."""

from typing import NamedTuple

import pytest

from . import manual
from .checks import invitations, process_of
from .images import DEBIAN_12
from .machines import SHARE, Machine, Network, on_each

PASSPHRASE = "a long passphrase"
REHEARSED_SLOTS = r"LC_ALL=C grep -ao $'is_rehearsed\xc3' /var/lib/dfs/autolock | wc -l"  # 0xc3 is true in msgpack

# The machines share a kernel, and the sandbox of a service shows its real boot id. The witness would get no key.
OWN_KERNEL = r"""
printf '[Manager]\nDefaultEnvironment=DFS_TEST_MACHINE=%s\n' "$HOSTNAME" >/etc/systemd/system.conf.d/machine.conf
systemctl daemon-reexec
"""


class Cluster(NamedTuple):
    server: Machine
    nas: Machine
    witness: Machine

    def wait_until_readable(self) -> None:
        for machine in (self.server, self.nas):
            assert machine.soon("dfs-core cat note.txt") == "a secret note"
            machine.soon(f"test $({REHEARSED_SLOTS}) = 2")


@pytest.fixture(scope="module")
def cluster(network: Network) -> Cluster:
    cluster = Cluster(*(network.boot(name, DEBIAN_12) for name in ("server", "nas", "witness")))
    on_each(cluster, lambda machine: machine.run(OWN_KERNEL))
    on_each(cluster, lambda machine: machine.login(f"cd {SHARE}\n{manual.INSTALL}"))
    cluster.server.run(f"echo {PASSPHRASE} | dfs-core init --system --autolock --passphrase-file /dev/stdin")
    for machine, role in ((cluster.nas, "full"), (cluster.witness, "witness")):
        (invitation,) = invitations(cluster.server.run(f"dfs-core invite --role {role}"))
        machine.run(f"dfs-core join {invitation} --system")
    cluster.server.soon("echo a secret note >/run/note.txt; dfs-core put /run/note.txt")
    cluster.wait_until_readable()
    return cluster


def unlocked_by(machine: Machine) -> list[str]:
    """Return who has unlocked the service's present process."""
    journal = machine.run(f"journalctl --output=cat _PID={process_of(machine, 'dfs')} --boot")
    return [line.rpartition("unlocked by ")[2] for line in journal.splitlines() if "unlocked by " in line]


def test_a_restart_of_the_service_needs_no_keeper(cluster):
    cluster.nas.run("dfs-core service restart")
    assert unlocked_by(cluster.nas) == []
    cluster.wait_until_readable()


def test_one_machine_and_then_all_return_from_a_reboot(cluster):
    cluster.nas.reboot()
    cluster.wait_until_readable()
    assert unlocked_by(cluster.nas) in (["server"], ["witness"])

    on_each(cluster, Machine.shut_down)
    on_each(cluster, Machine.start)
    cluster.wait_until_readable()
    assert "witness" in unlocked_by(cluster.server) + unlocked_by(cluster.nas)


def test_without_the_witness_one_passphrase_brings_back_both_full_nodes(cluster):
    on_each(cluster, Machine.shut_down)
    on_each((cluster.server, cluster.nas), Machine.start)
    cluster.server.soon("systemctl show --property=StatusText dfs | grep 'is locked.*witness.*cannot be reached'")
    refused = cluster.server.attempt("dfs-core ls")
    assert refused.returncode == 18 and "'dfs-core unlock'" in refused.stderr
    assert cluster.server.login(f"echo {PASSPHRASE} | sudo dfs-core unlock") == "unlocked"
    assert cluster.nas.soon("dfs-core cat note.txt") == "a secret note"

    cluster.nas.shut_down()
    cluster.server.reboot()
    cluster.server.run("systemctl stop dfs")
    assert "not running" in cluster.server.login(f"echo {PASSPHRASE} | sudo dfs-core unlock")
    cluster.server.run("systemctl start dfs")
    assert unlocked_by(cluster.server) == []
    on_each((cluster.nas, cluster.witness), Machine.start)
    cluster.wait_until_readable()
