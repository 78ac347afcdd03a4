"""`dfs-core mount` with node processes: nodes that are killed or hang, an ordinary user, and the last release."""

import asyncio
import errno
import os
import shutil
import sys
import tempfile
from datetime import datetime
from pathlib import Path

import pytest

from dfs_core.local import LocalCluster
from tests.process.helpers import content, paused
from tests.released.program import LAST_RELEASE, program
from tests.support.cli import Cli, draw_base_port
from tests.support.mounts import described, mounts
from tests.support.programs import ended_well, place_of

__all__ = ["mounts"]

fusermount3, rsync = place_of("fusermount3"), place_of("rsync")
NOBODY = 65534


def stored_tree(cli: Cli, place: Path) -> Path:
    tree = place / "tree"
    (tree / "private").mkdir(parents=True, mode=0o700)
    (tree / "empty").mkdir()
    for name in ("first", "private/second", "third"):
        (tree / name).write_bytes(content(name, 600_000))
    (tree / "link").symlink_to("first")
    cli.ok("store", "-r", "--links", "keep", "tree", cwd=place)
    return tree


def joined_as_reader(cli: Cli, directory: Path) -> Path:
    invitation = cli.ok("invite", "--role", "operator", "--can", "read").split()[-1].decode()
    cli.ok("join", invitation, "--data-dir", directory)
    return directory


def test_a_killed_node_causes_no_error(make_cluster, mounts, tmp_path):
    cluster = make_cluster(3)
    tree = stored_tree(mounts.cli, tmp_path)
    operator = joined_as_reader(mounts.cli, tmp_path / "operator")
    remote = ("--connect", cluster.node("n1").listen, "--operator-dir", operator)
    places = [mounts.start("tree", "--cache-size", "0", *how, name=f"m{len(how)}") for how in ((), remote)]
    with (places[0] / "third").open("rb") as opened:
        asyncio.run(cluster.kill("n1"))
        assert opened.read() == (tree / "third").read_bytes()
    assert [described(place) for place in places] == [described(tree)] * 2
    late = mounts.start("tree", "--cache-size", "0", *remote, name="late")  # its node is down from the start
    assert described(late) == described(tree)
    report = mounts.cli.run("doctor", "--control", tmp_path / "no-node").stdout.decode()
    assert [line.split()[0] for line in report.splitlines() if f"{late}:" in line] == ["ok"], report


def test_without_a_connection_cached_files_are_readable_and_others_fail(make_cluster, mounts, tmp_path):
    """The mount waits twelve seconds for a node that hangs."""
    cluster = make_cluster(1)
    tree = stored_tree(mounts.cli, tmp_path)
    mounted = mounts.start("tree", "--keep-cache")

    def check_offline():
        assert (mounted / "private/second").read_bytes() == (tree / "private/second").read_bytes()
        assert sorted(os.listdir(mounted)) == sorted(os.listdir(tree))
        with pytest.raises(OSError) as raised:
            (mounted / "third").read_bytes()
        assert raised.value.errno in (errno.EHOSTDOWN, errno.EIO)

    (mounted / "private/second").read_bytes()
    with paused(cluster, "n1"):
        check_offline()
    mounts.stop(mounted)
    asyncio.run(cluster.kill("n1"))
    assert mounts.cli.run("mount", mounted, "tree").returncode
    mounts.start("tree", "--keep-cache")
    check_offline()
    asyncio.run(cluster.start("n1"))
    ended_well(["sh", "-c", f"until cmp -s {tree}/third {mounted}/third; do sleep 0.2; done"], os.environ)


# Some machines let only root open /dev/fuse, so the user gets a device file in a mount namespace of this test.
AS_NOBODY = f"""
mkdir dev; mount -t tmpfs tmpfs dev; mknod -m 666 dev/fuse c 10 229; mount --bind dev/fuse /dev/fuse
exec setpriv --reuid {NOBODY} --regid {NOBODY} --clear-groups sh -ec "$1"
"""
COPIES = """
dfs() { "$PYTHON" -m dfs_core "$@" --operator-dir operator; }
dfs retrieve -r tree -o retrieved
dfs mount mounted
trap 'fusermount3 -u -z mounted' EXIT
cp -a mounted/tree cp
rsync -a mounted/tree/ rsync
mkdir tar; tar c --format=posix -C mounted/tree . | tar xp -C tar
diff -r retrieved mounted/tree
git -C mounted/repository fsck --strict
test -z "$(git -C mounted/repository status --porcelain)"
"""


@pytest.mark.needs("git", "setpriv")
def test_an_ordinary_user_copies_and_checks_files_as_a_read_only_operator(make_cluster, fusermount3, rsync, tmp_path):
    make_cluster(1)
    cli = Cli(tmp_path)
    tree = stored_tree(cli, tmp_path)
    shutil.copytree(tree, tmp_path / "repository", symlinks=True)
    commit = "git init -q; git add .; git -c user.name=n -c user.email=n@example.org commit -qm files; git gc -q"
    ended_well(["sh", "-ec", commit], os.environ, tmp_path / "repository")
    cli.ok("store", "-r", "--links", "keep", "repository", cwd=tmp_path)
    with tempfile.TemporaryDirectory(dir="/tmp") as name:  # other users cannot enter pytest's directories
        home = Path(name)
        joined_as_reader(cli, home / "operator")
        command = ["sh", "-ec", COPIES]
        if os.getuid() == 0:
            ended_well(["chown", "-R", f"{NOBODY}:{NOBODY}", home], os.environ)
            command = ["unshare", "--mount", "sh", "-ec", AS_NOBODY, "sh", COPIES]
        ended_well(command, Cli(home, {"HOME": name, "PYTHON": sys.executable}).environment, home)
        assert [described(home / copy) for copy in ("retrieved", "cp", "rsync", "tar")] == [described(tree)] * 4


@pytest.mark.needs("history")
def test_a_node_of_the_last_release_can_be_mounted(mounts, tmp_path):
    released = Cli(tmp_path, {"PYTHONPATH": str(program(LAST_RELEASE))})
    try:
        up = released.command("local", "up", "--nodes", "1", "--base-port", str(draw_base_port()))
        ended_well(up, released.environment, tmp_path)
        tree = stored_tree(mounts.cli, tmp_path)
        assert f'"{LAST_RELEASE}"'.encode() in mounts.cli.ok("status", "--json")
        mounted = mounts.start("tree")
        assert described(mounted) == described(mounted / f".history/{datetime.now()}") == described(tree)
        assert len(os.listdir(mounted / ".history/versions/first")) == 1
    finally:
        asyncio.run(LocalCluster(tmp_path / "local").down())
