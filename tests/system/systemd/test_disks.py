"""The system service with added disks, which its sandbox must let in and let go of."""

import re

import pytest

from . import manual
from .checks import process_of
from .images import DEBIAN_12
from .machines import SHARE, Machine, Network

DISKS = ("/mnt/data/one", "/mnt/data/two")
READ_FILM = "dfs-core cat film | cmp - /srv/film"


@pytest.fixture(scope="module")
def nas(network: Network) -> Machine:
    """A single node that keeps all its chunks, and those of a film, on `DISKS`."""
    nas = network.boot("nas", DEBIAN_12)
    nas.login(f"cd {SHARE}\n{manual.INSTALL}")
    nas.login(manual.FIRST_MACHINE)
    for disk in DISKS:
        nas.login(f"sudo dfs-core disk add {disk} --capacity 1G")
    nas.login("sudo dfs-core disk remove /var/lib/dfs")
    nas.run("head -c 9000000 /dev/urandom >/srv/film; dfs-core store /srv/film --key film")
    return nas


def test_the_sandbox_is_opened_only_for_the_added_disks(nas):
    in_sandbox = f"nsenter --mount --target {process_of(nas, 'dfs')}"
    assert "Read-only" in nas.attempt(f"{in_sandbox} touch /srv/file").stderr
    assert "busy" in nas.attempt("umount /mnt/data").stderr
    nas.reboot()
    nas.soon(f"dfs-core disk list; {READ_FILM}")


def test_a_failed_disk_is_unmounted_and_used_again_as_advised(nas):
    nas.run("chown root /mnt/data/*/dfs-*")  # the machines have no devices that could fail
    assert nas.attempt(READ_FILM).returncode != 0
    nas.soon("dfs-core disk list | grep 'stop the system service'")
    nas.login(f"{manual.STOP_FOR_DISK}; sudo umount /mnt/data; sudo mount /mnt/data")
    nas.run("chown dfs /mnt/data/*/dfs-*")
    nas.login(manual.START_WITH_DISK)
    nas.soon(f"dfs-core disk list; {READ_FILM}")


def test_a_restored_node_takes_over_the_disks_of_another_account(nas):
    nas.login("sudo dfs-core recovery show > sheet.txt; sudo dfs-core recovery snapshot")
    nas.run("systemctl stop dfs; rm -r /var/lib/dfs; dfs-core service remove --system")
    nas.login(f"DISK1={DISKS[0]}; DISK2={DISKS[1]}; {manual.RESTORE_FROM_DISKS} --yes < sheet.txt")
    nas.run(f"chown -R bob {DISKS[0]}")
    refused = nas.attempt(f"dfs-core disk add {DISKS[0]}")
    nas.login(re.search(r"'(sudo chown [^']+)'", refused.stderr)[1])
    for disk in DISKS:
        nas.login(f"DISK={disk}; {manual.TAKE_OVER_DISK}")
    nas.soon(READ_FILM)
