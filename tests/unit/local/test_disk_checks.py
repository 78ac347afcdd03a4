"""Which file systems are unsuitable for a node, and what is measured on a disk."""

from pathlib import Path

import pytest

from dfs_core.disk.mounts import Mount, mount_of
from dfs_core.local.disk_checks import measure_fsync, mount_problem

SOUND = frozenset({"rw", "relatime"})


@pytest.mark.parametrize(
    ("kind", "options", "said"),
    [
        *((kind, SOUND, "") for kind in ("ext4", "btrfs")),
        *((kind, SOUND, "another machine") for kind in ("nfs4", "fuse.sshfs", "fuse.gvfsd-fuse", "lustre")),
        ("fuseblk", SOUND, "no file permissions"),  # NTFS on older systems
        ("tmpfs", SOUND, "in memory"),
        ("vfat", SOUND, "no file permissions"),
        ("overlay", SOUND, "container"),
        ("ext4", SOUND | {"nobarrier"}, "power cut"),
    ],
)
def test_an_unsuitable_file_system_is_named_with_what_to_do(kind, options, said):
    trouble, advice = mount_problem(Mount(Path("/data"), kind, options=options))
    assert said in trouble and bool(trouble) == bool(advice) == bool(said)


def test_this_machine_is_measured_and_nothing_is_left_behind(tmp_path):
    assert mount_of(tmp_path) is not None
    assert measure_fsync(tmp_path) > 0
    assert list(tmp_path.iterdir()) == []
