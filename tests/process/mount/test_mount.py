"""`dfs-core mount` on a real FUSE mount, with one node that runs in a thread of the test's process."""

import asyncio
import errno
import mmap
import os
import random
import re
import shlex
import stat
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack
from datetime import datetime
from pathlib import Path

import pytest

from dfs_core.client import EventsDropped, SmallFile
from dfs_core.disk.mounts import dfs_mounts
from dfs_core.encoding.control_messages import RetrieveFile, Watch
from tests.process.helpers import content
from tests.support.mounts import described, mounts
from tests.support.programs import ended_well, place_of
from tests.support.waiting import eventually_sync
from tests.world import World

__all__ = ["mounts"]

fusermount3, mount = place_of("fusermount3"), place_of("mount")
KIB, MIB = 1 << 10, 1 << 20


class Node:
    """A `World` in a thread of its own, because a test blocks while the mount waits for the node."""

    def __init__(self, place: Path) -> None:
        self._loop, self._stack = asyncio.new_event_loop(), AsyncExitStack()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()
        self.world = self.run(self._stack.enter_async_context(World.running(place)))
        self.client = self.world.client
        self.option = "--control", str(self.world.control)

    def run(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    def store(self, key, data=b"x", **options):
        return self.run(self.client.store(key, data, **options))

    def store_many(self, files):
        small = [SmallFile(key, os.urandom(16), 1, 0o644, data) for key, data in files.items()]
        for start in range(0, len(small), 500):
            self.run(self.client.store_files(small[start : start + 500]))

    def requests_during(self, work):
        before = len(self.world.requests)
        work()
        return [request for request in self.world.requests[before:] if not isinstance(request, Watch)]

    def close(self):
        self.run(self._stack.aclose())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


@pytest.fixture(scope="module")
def node(tmp_path_factory) -> Iterator[Node]:
    made = Node(tmp_path_factory.mktemp("node"))
    yield made
    made.close()


def error_of(call, *arguments):
    with pytest.raises(OSError) as raised:
        call(*arguments)
    return raised.value.errno


def shell(script, place):
    return ended_well(["sh", "-ec", script], os.environ, place)


def test_copies_of_a_mount_agree_with_retrieve(node, mounts, tmp_path):
    node.store("tree/script", b"#!/bin/sh\necho ran\n", mode=0o755, mtime_ns=1_234_567_890_123_456_789)
    node.store("tree/private/large", content(1, 700 * KIB), mode=0o600)
    node.store("tree/private/‛folder", b"", mode=stat.S_IFDIR | 0o700)
    node.store("tree/empty/‛folder", b"", mode=stat.S_IFDIR | 0o750)
    node.store("tree/link", b"private/large", mode=stat.S_IFLNK | 0o777)
    odd = ["a", "a/b", "a.txt", "n" * 300 + ".txt", "é" * 200 + "/inner", "gr‛xF6‛xDFe", "new\nline", ".history/real"]
    node.store_many({f"tree/{name}": name.encode() for name in odd} | {"tree/nothing": b""})
    node.store("‛uploads/bucket~1/00001")
    mounts.cli.ok("retrieve", "-r", "tree", "-o", tmp_path / "retrieved", *node.option)
    mounted = mounts.start(*node.option)
    tar = "mkdir tar; tar c --format=posix -C mounted/tree . | tar xp -C tar"
    assert (
        shell(f"cp -a mounted/tree cp; {tar}; diff -r retrieved mounted/tree; mounted/tree/script", tmp_path) == "ran\n"
    )
    expected = described(tmp_path / "retrieved")
    assert len(expected) == 17
    assert [described(tmp_path / copy) for copy in ("mounted/tree", "cp", "tar")] == [expected] * 3
    assert "versions" in os.listdir(mounted / "tree/.history~")
    assert not any("uploads" in name for name in os.listdir(mounted)) and not (mounted / "‛uploads").exists()
    assert all(entry.inode() == entry.stat(follow_symlinks=False).st_ino for entry in os.scandir(mounted / "tree"))
    assert os.statvfs(mounted).f_bavail > 0
    assert error_of((mounted / "tree/script").write_bytes, b"") == error_of((mounted / "new").mkdir) == errno.EROFS


def test_walking_and_reading_a_tree_takes_few_requests(node, mounts, tmp_path):
    files = {f"many/d{n // 20}/f{n}": b"needle %d\n" % n * 50 for n in range(500)}
    node.store_many(files)
    mounted = mounts.start("many", *node.option)
    assert len(node.requests_during(lambda: shell("ls -lR mounted", tmp_path))) <= 25
    assert len(node.requests_during(lambda: shell("grep -r needle mounted", tmp_path))) <= 70
    assert {key: (mounted / key.removeprefix("many/")).read_bytes() for key in files} == files


def test_the_date_of_a_directory_changes_with_its_entries(node, mounts):
    node.store_many({"dated/a/one": b"", "dated/b/one": b""})
    mounted = mounts.start("dated", *node.option)

    def dates():
        assert [*os.walk(mounted)]  # unlike `rglob`, it skips a directory that vanishes during the walk
        return {name: (mounted / name).stat().st_mtime_ns for name in (".", "a", "b")}

    def changed_by(change):
        before = dates()
        change()
        eventually_sync(lambda: dates()["a"] > before["a"])
        return [name for name, date in dates().items() if date != before[name]]

    # All dates advance for a moment when the mount has subscribed to the cluster's events, which may be late.
    changed_by(lambda: node.store("dated/a/two"))
    eventually_sync(lambda: dates() == dates())
    assert changed_by(lambda: node.store("dated/a/new/deep/file")) == ["a"]
    assert changed_by(lambda: node.run(node.client.remove("dated/a/new/deep/file"))) == ["a"]


def test_changes_appear_and_an_open_file_keeps_its_version(node, mounts):
    old, new = content("old", 2 * MIB), content("new", MIB)
    for key, data in (("live/file", old), ("live/purged", old), ("live/gone/deep/file", b"x")):
        node.store(key, data)
    mounted = mounts.start("live", *node.option)
    assert sorted(os.listdir(mounted)) == ["file", "gone", "purged"]
    with (mounted / "file").open("rb") as opened, (mounted / "purged").open("rb") as purged:
        mapped = mmap.mmap(opened.fileno(), 0, prot=mmap.PROT_READ)
        assert opened.read(10) == old[:10]
        node.store("live/file", new)
        node.store("live/added/file")
        node.run(node.client.remove("live/gone/deep/file"))
        node.run(node.client.remove("live/purged", purge=True))
        eventually_sync(
            lambda: sorted(os.listdir(mounted)) == ["added", "file"] and (mounted / "file").read_bytes() == new
        )
        assert os.fstat(opened.fileno()).st_size == len(old) and opened.read() == old[10:]
        assert mapped[:] == old  # only after the read above: a page fault would block the node's thread
        mapped.close()
        assert error_of(purged.read) in (errno.ESTALE, errno.EIO)


@pytest.mark.parametrize("gap", ["dropped events", "reconnect"])
def test_changes_whose_events_are_lost_appear(node, mounts, monkeypatch, gap):
    node.store(f"{gap}/first")
    mounted = mounts.start(gap, *node.option)
    events = node.world.node.full.context.events
    eventually_sync(lambda: events.watched)
    assert os.listdir(mounted) == ["first"]
    link, publish = node.world.link, events.publish
    monkeypatch.setattr(events, "publish", lambda event: None)
    node.store(f"{gap}/second")

    async def end_the_gap():
        link.drop("dropped by the test") if gap == "reconnect" else publish(EventsDropped(1))

    node.run(end_the_gap())
    eventually_sync(lambda: os.listdir(mounted) == ["first", "second"])


def test_history_shows_points_in_time_and_versions(node, mounts):
    for key in ("past/notes.txt", "past/sub/removed.txt"):
        node.store(key, b"first")
    node.store("past/sub/‛folder", b"", mode=stat.S_IFDIR | 0o710)
    time.sleep(0.01)
    then = datetime.now().isoformat(" ")
    time.sleep(0.01)
    node.store("past/notes.txt", b"second")
    node.run(node.client.move("past/notes.txt", "past/renamed.txt"))
    node.run(node.client.remove("past/sub", prefix=True))
    mounted = mounts.start("past", *node.option)
    history = mounted / ".history"
    assert os.listdir(mounted) == ["renamed.txt"]
    before = described(history / then)
    assert before.keys() == {"notes.txt", "sub", "sub/removed.txt"}
    assert (before["notes.txt"][2], before["sub"]) == (b"first", ("drwx--x---",))
    assert described(mounts.start("past", "--at", then, *node.option, name="at")) == before
    assert (os.listdir(history / str(datetime.now())), os.listdir(history / "2d-ago")) == (["renamed.txt"], [])

    def versions(name):
        return [path.read_bytes() for path in sorted((history / "versions" / name).iterdir(), key=number_of)]

    def number_of(path):
        return int(re.search(r" v(\d+) ", path.name)[1])

    assert sorted(os.listdir(history / "versions")) == ["notes.txt", "renamed.txt", "sub"]
    assert versions("renamed.txt") == [b"first", b"second", b"second"]
    assert versions("sub/removed.txt") == [b"first"]
    assert all((history / name).is_dir() for name in os.listdir(history))
    assert error_of(os.listdir, history / "31d-ago") == errno.ENODATA
    assert {error_of(os.listdir, history / name) for name in ("2999-01-01", "soon", "versions/no")} == {errno.ENOENT}


def test_a_kept_cache_is_private_survives_a_kill_and_is_verified(node, mounts):
    data = content("cached", 8 * MIB)
    node.store("cached/file", data)

    def fetched_to_read(mounted):
        def read():
            with (mounted / "file").open("rb") as file:
                assert os.pread(file.fileno(), 100, 5 * MIB) == data[5 * MIB : 5 * MIB + 100]

        return sum(one.end - one.start for one in node.requests_during(read) if isinstance(one, RetrieveFile))

    def blocks():
        return [path for path in mounts.cache.iterdir() if path.stat().st_size > 256 * KIB]

    mounted = mounts.start("cached", "--keep-cache", *node.option)
    assert fetched_to_read(mounted) == 256 * KIB
    eventually_sync(blocks)
    assert stat.S_IMODE(mounts.cache.stat().st_mode) == 0o700
    mounts.kill(mounted)
    assert fetched_to_read(mounts.start("cached", "--keep-cache", *node.option)) == 0
    mounts.stop(mounted)
    (block,) = blocks()
    block.write_bytes(block.read_bytes()[:40] + b"damage" + block.read_bytes()[46:])
    assert fetched_to_read(mounts.start("cached", "--keep-cache", *node.option)) == 256 * KIB


def readable_in_cache(mounts, text):
    """Return whether `text` is in a file of the cache, also in one without a name."""
    opened = [file for process in mounts.processes.values() for file in Path(f"/proc/{process.pid}/fd").iterdir()]
    unnamed = [file for file in opened if file.readlink().parent == mounts.cache]
    return any(text in path.read_bytes() for path in (*mounts.cache.iterdir(), *unnamed))


def test_a_cache_ends_with_its_mount_unless_some_directory_wants_it_kept(node, mounts):
    text = b"my PIN is 4711"
    node.store("ends/letter", text)
    node.store("ends/film", content("film", 40 * MIB))  # it displaces the letter in memory

    def read_through(*options, name="mounted"):
        mounted = mounts.start("ends", *options, *node.option, name=name)
        assert (mounted / "letter").read_bytes() == text
        return mounted

    def read_again():
        with (mounted / "letter").open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            assert file.read() == text

    mounted = read_through()
    (mounted / "film").read_bytes()
    assert not [one for one in node.requests_during(read_again) if isinstance(one, RetrieveFile)]
    assert not readable_in_cache(mounts, text)
    mounts.kill(mounted)
    assert os.listdir(mounts.cache) == ["CACHEDIR.TAG"]

    mounts.stop(read_through("--keep-cache", name="kept"))
    mounts.stop(read_through())
    assert readable_in_cache(mounts, text)
    read_through(name="kept")
    assert not readable_in_cache(mounts, text)


def test_a_purged_file_vanishes_from_the_past_also_under_an_earlier_name(node, mounts):
    node.store("purged/draft")
    node.store("purged/other")
    time.sleep(1)  # --at counts whole seconds
    mounted = mounts.start("purged", "--at", f"{datetime.now():%Y-%m-%d %H:%M:%S}", *node.option)
    node.run(node.client.move("purged/draft", "purged/letter"))
    time.sleep(0.5)  # the start of the mount's events outdates all listings, which would hide the fault
    assert (mounted / "draft").read_bytes() == b"x"
    node.run(node.client.remove("purged/letter", purge=True))
    eventually_sync(lambda: not (mounted / "draft").exists())


def test_the_command_returns_when_the_mount_works_and_refuses_bad_directories(node, mounts, tmp_path):
    node.store("a,b/file")
    node.store("removed/file")
    node.run(node.client.remove("removed/file"))
    (tmp_path / "full").mkdir()
    (tmp_path / "full/file").touch()
    mounts.cli.ok("mount", "outer/mounted", "dfs:a,b", *node.option, cwd=tmp_path)
    assert os.listdir(tmp_path / "outer/mounted") == ["file"]
    assert [one.source for one in dfs_mounts() if one.path.is_relative_to(tmp_path)] == ["dfs:a,b"]
    for command, code, text in (
        ("mount outer/mounted", 2, "already mounted"),
        ("mount full", 2, "not empty"),
        ("mount new missing", 3, "missing/"),
        ("mount new a,b --at 2d-ago", 3, "at that time"),
        ("mount new removed", 3, "--at TIME"),
        (f"rm {tmp_path}/outer/mounted/file", 2, "dfs-core rm a,b/file"),
        ("mount new --at 31d", 2, "only complete since"),
        ("folder add outer/mounted", 2, "is in the mount"),
    ):
        done = mounts.cli.run(*command.split(), *node.option, cwd=tmp_path)
        assert (done.returncode, text in done.stderr.decode()) == (code, True), done.stderr
    assert b"rm dfs:a,b/file" in mounts.cli.run("rm", "file", *node.option, cwd=tmp_path / "outer/mounted").stderr
    mounts.cli.environment["PATH"] = str(tmp_path)
    (line,) = mounts.cli.run("mount", tmp_path / "new", *node.option).stderr.splitlines()
    assert b"install the package fuse3" in line
    assert not (tmp_path / "new").exists()


def stored_below(node, prefix):
    return {entry.key.removeprefix(prefix) for entry in node.run(node.client.page_keys(prefix)).entries}


def test_folder_commands_skip_a_mount_that_works_or_is_stale(node, mounts, tmp_path):
    node.store("shown/file")
    (tmp_path / "user/cluster").mkdir(parents=True)
    (tmp_path / "user/diary").write_text("monday")
    backup = "sync user backup --delete"
    mounts.cli.ok(*backup.split(), *node.option, cwd=tmp_path)
    directory = mounts.start("shown", *node.option, name="user/cluster")
    mounts.cli.ok("put", "-r", directory, "--key", "copy", *node.option)
    assert stored_below(node, "copy/") == {"file"}  # the user has named the mount itself
    node.store("backup/cluster/hidden")
    commands = (backup, f"{backup} --both", "put -r user --key backup", "check user backup", "get -r backup -o user")
    for is_stale in (False, True):
        if is_stale:
            mounts.kill(directory)
        for command in commands:
            done = mounts.cli.run(*command.split(), *node.option, cwd=tmp_path)
            assert (done.returncode, b"dfs itself: user/cluster" in done.stderr) == (0, True), (command, done.stderr)
        assert stored_below(node, "backup/") == {"diary", "cluster/hidden"}
    mounts.close()
    mounts.cli.ok(*backup.split(), "--both", *node.option, cwd=tmp_path)
    assert os.listdir(directory) == ["hidden"]


def test_a_continuous_sync_goes_on_while_a_mount_comes_and_goes(node, mounts, tmp_path):
    node.store("visitor/file")
    folder, written = tmp_path / "user", set()
    first = mounts.start("visitor", *node.option, name="user/first")
    watch = mounts.cli.start("sync", folder, "watched", "--both", "--delete", "--watch", *node.option)

    def write_and_wait(name):
        (folder / name).write_text(name)
        written.add(name)
        eventually_sync(lambda: stored_below(node, "watched/") == written)

    try:
        write_and_wait("a")
        second = mounts.start("visitor", *node.option, name="user/second")
        write_and_wait("b")
        mounts.kill(first)
        (folder / ".dfsignore").write_text("/first\n")  # this has the whole folder compared
        written.add(".dfsignore")
        write_and_wait("c")
        mounts.stop(second)
        second.mkdir(exist_ok=True)
        write_and_wait("second/d")
    finally:
        watch.terminate()
        errors = watch.communicate(timeout=60)[1].decode()
    assert all("belongs to dfs itself" in line for line in errors.splitlines()), errors


def test_the_commands_of_the_manual_run(node, mounts, tmp_path):
    node.store("work/notes.txt", b"buy milk\n")
    time.sleep(1)
    manual = (Path(__file__).parents[3] / "docs/mount.md").read_text(encoding="utf-8")
    blocks = "".join(re.findall(r"<!-- run -->\n```console\n(.*?)```", manual, re.DOTALL))
    program = tmp_path / "bin/dfs-core"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m dfs_core "$@"\n')
    program.chmod(0o755)
    environment = mounts.cli.environment | {"HOME": str(tmp_path), "DFS_DATA_DIR": str(node.world.place / "n1")}
    environment["PATH"] = f"{program.parent}:{environment['PATH']}"
    script = "\n".join(line[2:] for line in blocks.splitlines() if line.startswith("$ "))
    assert "buy milk" in ended_well(["sh", "-ec", script], environment, tmp_path)
    assert (tmp_path / "restored/notes.txt").read_bytes() == b"buy milk\n"
    assert not mounts.mounted()


def test_a_directory_of_several_pages_is_listed_and_searched(node, mounts):
    """The first page has 2,000 names, and ends between a file and the folder of the same name."""
    names = [f"{n:04}" for n in range(2100)]
    node.store_many({f"wide/{name}": b"" for name in (*names, "1999/inner", "2050/inner", "é/inner")})
    node.store("wide/2050/‛folder", b"", mode=stat.S_IFDIR | 0o711)
    mounted = mounts.start("wide", *node.option)
    assert (mounted / "2090").is_file() and not (mounted / "2090a").exists()
    assert stat.filemode((mounted / "2050").stat().st_mode) == "drwx--x--x"
    listed = os.listdir(mounted)
    substitutes = sorted(name for name in listed if "~" in name)
    assert sorted(listed) == sorted([*names, "é", *substitutes])
    assert [name[:5] for name in substitutes if (mounted / name).is_file()] == ["1999~", "2050~"]


@pytest.mark.parametrize(("seed", "options"), [(1, []), (2, ["--keep-cache"])])
def test_reads_at_random_offsets_agree_with_a_model_while_files_change(node, mounts, seed, options):
    """Each open file must be exactly one stored version. The caches of the two mounts are smaller than the files."""
    dice, folder = random.Random(seed), f"model{seed}"
    versions = {}  # by modification time

    def change(name):
        stamp = len(versions) + 1
        versions[stamp] = name, dice.randbytes(dice.choice([0, 10, 5000, 100 * KIB, 256 * KIB, 900 * KIB, 3 * MIB]))
        node.store(f"{folder}/{name}", versions[stamp][1], mtime_ns=stamp)
        return stamp

    current = {name: change(name) for name in ("a", "b", "d/c", "d/e")}
    places = [mounts.start(folder, "--cache-size", "2M", *options, *node.option, name=name) for name in ("one", "two")]
    opened = []
    try:
        for _ in range(400):
            name, roll = dice.choice(list(current)), dice.random()
            if roll < 0.08:
                current[name] = change(name)
            elif roll < 0.3 or not opened:
                opened.append((name, os.open(dice.choice(places) / name, os.O_RDONLY)))
            else:
                name, file = dice.choice(opened)
                status = os.fstat(file)
                stored_as, data = versions[status.st_mtime_ns]
                offset, size = dice.randrange(len(data) + 10), dice.choice([1, 4096, 300 * KIB, 2 * MIB])
                assert (stored_as, status.st_size) == (name, len(data))
                assert os.pread(file, size, offset) == data[offset : offset + size]
    finally:
        for _, file in opened:
            os.close(file)
    for place in places:
        eventually_sync(lambda: all((place / name).read_bytes() == versions[one][1] for name, one in current.items()))  # noqa: B023
        mounts.stop(place)
    assert 0 < sum(path.stat().st_size for path in mounts.cache.iterdir()) <= 2 * MIB


def test_a_full_disk_under_the_cache_causes_no_error(node, mounts, mount):
    data = content("full", 3 * MIB)
    node.store("full/file", data)
    mounts.cache.mkdir()
    subprocess.run([mount, "-t", "tmpfs", "-o", "size=1m", "tmpfs", mounts.cache], check=True)
    try:
        for options in ([], ["--keep-cache"], ["--keep-cache"]):
            mounted = mounts.start("full", *options, *node.option)
            assert (mounted / "file").read_bytes() == data
            mounts.stop(mounted)
    finally:
        subprocess.run(["umount", "--lazy", mounts.cache], check=True)


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_shell_in_a_detached_mount_cannot_use_relative_keys(node, mounts, is_killed):
    node.store_many({"left.txt": b"top", "left/left.txt": b"inner"})
    mounted = mounts.start("left", *node.option)
    with subprocess.Popen(["sh"], cwd=mounted, env=mounts.cli.environment, text=True, stdin=-1, stdout=-1) as user:
        if is_killed:
            mounts.kill(mounted)
            mounts.start("left", *node.option)
        else:
            mounts.cli.ok("unmount", "--lazy", mounted)
        lines = ("rm --purge left.txt", f"put {__file__}", "cat dfs:left.txt")
        script = "".join(f"{sys.executable} -m dfs_core {line} {shlex.join(node.option)} 2>&1\n" for line in lines)
        output = user.communicate(script)[0]
    assert output.count("leave the directory with 'cd'") == 2 and output.endswith("\ntop"), output


def test_the_time_in_the_name_of_a_version_selects_that_version(node, mounts, tmp_path):
    node.store("timed/a", b"first")
    mounted = mounts.start("timed", *node.option)
    when = os.listdir(mounted / ".history/versions/a")[0].partition(" v")[0]
    assert (mounted / ".history" / when / "a").read_bytes() == b"first"
    said = mounts.cli.ok("mount", tmp_path / "past", "timed", "--at", when, *node.option).decode()
    assert (tmp_path / "past/a").read_bytes() == b"first" and f"as of {when.replace('.', ':')} " in said


def test_an_upload_does_not_read_through_a_symlink_in_a_mount(node, mounts, tmp_path):
    private = tmp_path / "private"
    private.write_bytes(b"only on this machine")
    node.store("linked/link", bytes(private), mode=stat.S_IFLNK | 0o777)
    mounts.start("linked", *node.option)
    shell("cp -a mounted copied", tmp_path)
    for name in ("mounted", "copied"):
        mounts.cli.ok("put", "-r", tmp_path / name, "--prefix", "again", *node.option)
        assert mounts.cli.ok("cat", f"again/{name}/link", *node.option) == bytes(private)


def test_a_stored_history_folder_takes_the_place_of_the_hidden_one(node, mounts):
    node.store("editor/file")
    mounted = mounts.start("editor", *node.option)
    assert "versions" in os.listdir(mounted / ".history")
    node.store("editor/.history/draft")
    eventually_sync(lambda: os.listdir(mounted / ".history") == ["draft"])
    node.run(node.client.remove("editor/.history/draft"))
    eventually_sync(lambda: "versions" in os.listdir(mounted / ".history"))


@pytest.mark.needs("root")
def test_other_users_read_one_folder_as_far_as_its_permissions_allow_and_not_its_history(node, mounts):
    node.store("films/‛folder", b"", mode=stat.S_IFDIR | 0o700)
    node.store("films/new/from a phone")
    node.store("films/private", mode=0o600)
    node.store("films/locked/‛folder", b"", mode=stat.S_IFDIR | 0o700)
    node.store("films/locked/film", mode=0o644)
    names = ("new/from a phone", "private", "locked/film", ".history/versions", "new/.history/versions")

    def readable_by_nobody(directory):
        nobody = {"user": 65534, "group": 65534, "extra_groups": [], "cwd": directory}
        return [name for name in names if not subprocess.run(["test", "-r", name], **nobody).returncode]

    umask = os.umask(0o077)
    try:
        shared = mounts.start("films", "--allow-other", *node.option, name="shared")
    finally:
        os.umask(umask)
    assert b"only users who may enter" in mounts.processes[shared].stdout.readline()
    assert readable_by_nobody(shared) == ["new/from a phone"] and not (shared / ".history").exists()
    assert readable_by_nobody(mounts.start("films", *node.option)) == []


def reads_of(process):
    """Return the number of read calls of a process. A mount makes at least one for each request of the kernel."""
    return int(re.search(r"syscr: (\d+)", Path(f"/proc/{process.pid}/io").read_text())[1])


def test_a_listing_with_attributes_costs_the_kernel_no_request_for_each_file(node, mounts):
    node.store_many({f"sized/{number:03}": bytes(number) for number in range(400)})
    mounted = mounts.start("sized", *node.option)

    def list_with_few_requests():
        before = reads_of(mounts.processes[mounted])
        assert [entry.stat().st_size for entry in os.scandir(mounted)] == list(range(400))
        return reads_of(mounts.processes[mounted]) - before < 200

    def list_after_the_attributes_have_expired():
        time.sleep(0.3)
        return list_with_few_requests()

    eventually_sync(list_after_the_attributes_have_expired)  # on a busy machine, they can expire before they are used


def test_a_slow_listing_brings_back_no_replaced_version(node, mounts):
    node.store_many({f"slow/{number:04}{'x' * 200}": b"old" for number in range(1500)} | {"slow/last": b"old"})
    mounted = mounts.start("slow", *node.option)
    with os.scandir(mounted) as entries:
        next(entries)
        node.store("slow/last", b"newer")
        eventually_sync(lambda: (mounted / "last").read_bytes() == b"newer")
        assert [entry.name for entry in entries][-1] == "last"
        assert (mounted / "last").read_bytes() == b"newer"
