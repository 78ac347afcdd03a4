"""Serve a mounted folder with a real minidlna, as docs/mount.md shows it."""

import pytest
from PIL import Image

from . import manual
from .checks import process_of
from .images import DEBIAN_12
from .machines import SHARE, Machine, Network

PICTURES = 62
MOUNT = "$(systemctl show --property=BindsTo --value minidlna)"
FORGET_LIBRARY = "systemctl stop minidlna; rm /var/cache/minidlna/files.db"  # minidlna scans only without one


@pytest.fixture(scope="module")
def nas(network: Network) -> Machine:
    for number in range(PICTURES):
        album = network.share / "films" / f"album {number % 3}"
        album.mkdir(parents=True, exist_ok=True)
        Image.effect_noise((320, 240), 50).save(album / f"{number}.jpg")
    machine = network.boot("nas", DEBIAN_12)
    machine.login(f"cd {SHARE}\n{manual.INSTALL}\nsudo apt install minidlna fuse3 curl")
    machine.login(manual.FIRST_MACHINE)
    machine.login(f"cd {SHARE}; sudo dfs-core put -r films")
    assert "every user of this machine can read" in machine.login(manual.MOUNT_FOR_MINIDLNA)
    await_library(machine)
    return machine


def await_library(nas: Machine) -> None:
    nas.soon(f"curl --silent http://{nas.address}:8200/ | grep 'Image files</td><td>{PICTURES}<'")


def test_minidlna_finds_all_files_after_a_reboot(nas):
    nas.run(f"{FORGET_LIBRARY}; rm -r ~root/.cache/dfs")
    nas.reboot()
    await_library(nas)
    assert "dfs:films on /mnt/films: mounted read-only; comes back at boot" in nas.login("sudo dfs-core status")


def test_minidlna_waits_for_a_node_that_starts_late(nas):
    nas.run(f"{FORGET_LIBRARY}; systemctl disable dfs")
    nas.reboot()
    nas.soon(f"[ $(systemctl show --property=NRestarts --value {MOUNT}) -gt 0 ]")
    assert not process_of(nas, "minidlna")
    assert "sudo systemctl restart dfs-mount-films" in nas.attempt("dfs-core doctor").stdout
    nas.run("systemctl enable --now dfs")
    await_library(nas)


@pytest.mark.parametrize(
    "event",
    [
        f"systemctl kill --signal=KILL {MOUNT}",
        "umount /mnt/films",
        "dfs-core service restart",
        "dfs-core mount /mnt/films films --allow-other --system --cache-size 2G",
    ],
)
def test_minidlna_stops_and_returns_with_the_mount(nas, event):
    before = process_of(nas, "minidlna")
    nas.run(f"rm /var/cache/minidlna/files.db; {event}")
    nas.soon(f"test ! -e /proc/{before}")
    await_library(nas)


def test_a_forgotten_mount_releases_minidlna(nas):
    nas.login(manual.FORGET_MOUNT)
    assert not process_of(nas, "minidlna")
    nas.run("systemctl start minidlna")
    assert not nas.run("find /mnt/films /etc/systemd/system -path '/mnt/films/*' -o -name 'dfs-mount-*'")
