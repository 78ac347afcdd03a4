"""Which file systems are mounted in and above a directory."""

import os
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from dfs_core.disk import mounts
from dfs_core.disk.mounts import Mount, devices_without_ctime, misses_inotify_events, mount_of, mounts_of

TABLE = rb"""22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
30 22 8:2 / /home rw - ext4 /dev/sda2 rw,nobarrier
31 30 0:40 / /home/ann/my\040disk rw - autofs systemd-1 rw
32 31 8:17 / /home/ann/my\040disk rw master:2 - vfat /dev/sdb1 rw
33 30 0:41 / /home/ann/share rw - autofs systemd-1 rw
34 22 0:42 / /homes rw - nfs4 server:/homes rw
"""


def test_the_mount_of_a_directory_and_the_mounts_below_it_are_found(tmp_path, monkeypatch):
    """A folder that mounts its disk when somebody looks has none before."""
    table = tmp_path / "mountinfo"
    table.write_bytes(TABLE)
    monkeypatch.setattr(mounts, "TABLE", table)
    disk = Mount(Path("/home/ann/my disk"), "vfat", "/dev/sdb1", frozenset({"rw"}), os.makedev(8, 17))
    home = Mount(Path("/home"), "ext4", "/dev/sda2", frozenset({"rw", "nobarrier"}), os.makedev(8, 2))
    assert mounts_of(Path("/home/ann")) == [home, disk]
    assert (mount_of(disk.path / "photos"), mount_of(Path("/home2")).path) == (disk, Path("/"))
    assert mounts_of(disk.path / "photos") == [disk]
    table.unlink()
    assert Path("/") in {mount.path for mount in mounts_of(Path("/"))}, "as on systems without a table"


def test_only_mounts_related_to_a_directory_are_queried_for_their_device_number(tmp_path, monkeypatch):
    """As on a Mac. A server that is off does not answer."""
    card, server = tmp_path / "photos/card", tmp_path / "server"
    for path in (card / "DCIM", server):
        path.mkdir(parents=True)
    disks = [
        SimpleNamespace(mountpoint=str(server), device="server", fstype="macfuse", opts="rw"),
        SimpleNamespace(mountpoint=card, device="/dev/disk4s1", fstype="exfat", opts="rw"),
    ]
    monkeypatch.setattr(mounts, "TABLE", tmp_path / "missing")
    monkeypatch.setattr(psutil, "disk_partitions", lambda **_: disks)
    stat = os.stat

    def answer(path, **options):
        assert path != server, "it would hang"
        return stat(path, **options)

    monkeypatch.setattr(os, "stat", answer)
    for path in (card, card / "DCIM", card.parent):
        assert devices_without_ctime(path) == {stat(card).st_dev}
    assert mount_of(card / "DCIM").kind == "exfat"
    assert devices_without_ctime(tmp_path / "other") == frozenset()
    with pytest.raises(AssertionError, match="hang"):
        devices_without_ctime(server)


@pytest.mark.parametrize(
    ("kind", "uuid", "keeps"),
    [
        ("ext4", "", True),
        ("exfat", "64A5-F009", False),
        ("fuseblk", "64A5-F009", False),  # exfat-fuse
        ("fuseblk", "01D9A1B2C3D4E5F6", True),  # ntfs-3g
        ("fuseblk", "", False),  # a system without udev
        ("fuse.sshfs", "", False),
        ("fuse.gvfsd-fuse", "", False),
        ("fuse.mergerfs", "", True),
    ],
)
def test_file_systems_without_a_reliable_ctime_are_recognised(tmp_path, monkeypatch, kind, uuid, keeps):
    disk = tmp_path / "sdb1"
    disk.touch()
    (tmp_path / "uuids").mkdir()
    if uuid:
        (tmp_path / "uuids" / uuid).symlink_to(disk)
    (tmp_path / "mountinfo").write_text(f"32 31 8:17 / /media/card rw master:2 - {kind} {disk} rw\n")
    monkeypatch.setattr(mounts, "TABLE", tmp_path / "mountinfo")
    monkeypatch.setattr(mounts, "UUIDS", tmp_path / "uuids")
    assert devices_without_ctime(Path("/media/card")) == (frozenset() if keeps else {os.makedev(8, 17)})


def test_shares_that_other_machines_can_change_are_recognised():
    """inotify(7) reports neither what other machines change nor what a program for FUSE does by itself."""
    shares = "nfs4 cifs lustre virtiofs fuse.gvfsd-fuse fuse.ceph-fuse fuse.juicefs fuse.mergerfs fuse"
    assert all(map(misses_inotify_events, shares.split()))
    assert not any(map(misses_inotify_events, ("ext4", "btrfs", "vfat", "fuseblk", "tmpfs", "")))


@pytest.mark.parametrize(
    ("kind", "source", "is_shared"),
    [
        ("nfs4", "server:/photos", True),
        ("cifs", "//server/photos", True),
        ("fuse.mergerfs", "/mnt/a:/mnt/b", False),
        ("bcachefs", "/dev/sda:/dev/sdb", False),
    ],
)
def test_two_equal_machines_share_only_a_network_disk(tmp_path, monkeypatch, kind, source, is_shared):
    monkeypatch.setattr(mounts, "mounts_of", lambda path: [mounts.Mount(path, kind, source)])
    ids = set()
    for machine in ("one", "two"):
        monkeypatch.setattr(mounts, "boot_id", lambda machine=machine: machine)
        ids.add(mounts.disk_id(tmp_path))
    assert (len(ids) == 1) == is_shared


@pytest.mark.parametrize(("size", "is_shared"), [(100 << 30, False), ((100 << 30) + (3 << 17), True)])
def test_zfs_datasets_share_their_pool_unless_they_have_a_quota(monkeypatch, size, is_shared):
    monkeypatch.setattr(mounts, "mounts_of", lambda path: [mounts.Mount(path, "zfs", f"tank{path}")])
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_blocks=size >> 17, f_frsize=1 << 17))
    assert (mounts.disk_id(Path("/")) == mounts.disk_id(Path("/dev"))) == is_shared
