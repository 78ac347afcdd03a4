"""Downloading a tree of keys reproduces the uploaded files, whatever the destination contains and on any file
system.
"""

import contextlib
import errno
import fcntl
import os
import stat
import subprocess
import threading
from pathlib import Path

import pytest
from msgspec.structs import replace

from dfs_core.client import FileThere, FileUnusable, IfExists, InvalidInput, KeyNotFound, retrieve_folder
from dfs_core.client.connections import connection as lost_links
from dfs_core.client.filename_key_mapping import FOLDER_PART, folder_key
from dfs_core.client.local_files import batch_writer
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.batch_writer import DownloadedFile, write_batch
from dfs_core.client.local_files.partial_files import Afterwards, partial_name
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.encoding.control_messages import FilesRetrieved, ListKeys, RetrieveFile, RetrieveFiles, SmallContent
from dfs_core.errors import ChunkNotFound, IntegrityError, PeerUnreachable
from dfs_core.limits import MIB
from tests.unit.client.conftest import Watcher, damage, put_all, refusing, write

LINK, FOLDER = stat.S_IFLNK | 0o777, stat.S_IFDIR


def mode_of(path: Path) -> int:
    return stat.S_IMODE(path.lstat().st_mode)


async def bring(client, folder, if_exists=IfExists.FAIL, **more):
    watcher = Watcher()
    await retrieve_folder(client, "t", folder, watcher, if_exists=if_exists, **more)
    return watcher


def errors(watcher: Watcher) -> dict[str, type]:
    return {problem.name: type(problem.error) for problem in watcher.problems}


def tree(folder: Path) -> dict[str, bytes]:
    """Each file and link below `folder`, with its content."""
    return {
        str(path.relative_to(folder)): os.fsencode(path.readlink()) if path.is_symlink() else path.read_bytes()
        for path in folder.rglob("*")
        if path.is_symlink() or path.is_file()
    }


# -- permissions


@pytest.mark.parametrize(("stored", "wanted"), [(stat.S_IFREG, 0), (0o4755, 0o755), (0, 0o640)])
async def test_a_retrieved_file_has_its_permissions_and_is_recognised_later(client, put, tmp_path, stored, wanted):
    await put("t/a", b"x", mode=stored)
    mask = os.umask(0o027)
    try:
        await bring(client, tmp_path / "out")
        assert mode_of(tmp_path / "out" / "a") == wanted
        again = await bring(client, tmp_path / "out")
        assert [(there.skipped, there.differs) for there in again.came] == [(True, False)]
    finally:
        os.umask(mask)


@pytest.mark.parametrize(("mode", "pages"), [(0, 1), (0o500, 1), (0o711, 1), (0o1777, 1), (0o2775, 1), (0o700, 2)])
async def test_a_retrieved_folder_never_has_wider_permissions_than_stored(client, world, put, tmp_path, mode, pages):
    await put("t/in/a", b"x", mode=0o644)
    await put("t/in/deeper/b", b"x", mode=0o644)
    await put(folder_key("t/in"), b"", mode=FOLDER | mode)
    await put(folder_key("t/in/empty"), b"", mode=FOLDER | mode)
    await put(folder_key("t"), b"", mode=FOLDER | 0o700)
    # So that the folder's entry is on another page than its first file.
    await put_all(client, {f"t/in/b{number}": b"" for number in range(1000 * (pages - 1))})
    out = tmp_path / "out"
    seen: set[int] = set()

    class Looking(Watcher):
        def retrieved(self, outcome):
            seen.add(mode_of(out / "in"))
            super().retrieved(outcome)

    watcher = Looking()
    assert await retrieve_folder(client, "t", out, watcher) is False, "the list of keys is confirmed"
    assert len(world.asked(ListKeys)) == pages
    assert not watcher.problems
    assert len(watcher.came) == 2 + 1000 * (pages - 1), "folders are no files"
    assert seen == {mode & 0o1777 | 0o700}
    assert (mode_of(out), mode_of(out / "in")) == (0o700, mode)
    (out / "in").chmod(0o700)  # only root could look inside otherwise
    assert mode_of(out / "in" / "empty") == mode
    assert mode_of(out / "in" / "deeper") == 0o755
    assert len(tree(out)) == len(watcher.came)


async def test_folders_of_older_releases_have_their_permissions_or_those_of_the_umask(client, put, tmp_path):
    """At first, folders had no entries, and then these kept no type bits."""
    await put("t/none/a", b"x")
    await put(f"t/none/{FOLDER_PART}", b"a file with this name", mode=0o644)
    await put(folder_key("t/in"), b"", mode=0o750)
    await put(folder_key("t/closed"), b"", mode=0)
    mask = os.umask(0o077)
    try:
        await bring(client, tmp_path / "out")
    finally:
        os.umask(mask)
    found = {path.name: mode_of(path) for path in (tmp_path / "out").iterdir()}
    assert found == {"none": 0o700, "in": 0o750, "closed": 0}
    assert tree(tmp_path / "out") == {"none/a": b"x", f"none/{FOLDER_PART}": b"a file with this name"}


@pytest.mark.parametrize(
    ("stored", "there", "left"),
    [(0o770, 0o700, 0o700), (0o555, 0o755, 0o555)],
    ids=["of the user", "left writable by an interrupted run"],
)
async def test_an_existing_folder_keeps_its_permissions_unless_replaced(client, put, tmp_path, stored, there, left):
    await put("t/in/a", b"x")
    await put(folder_key("t/in"), b"", mode=FOLDER | stored)
    await put(folder_key("t"), b"", mode=FOLDER | 0o777)
    (tmp_path / "in").mkdir()
    (tmp_path / "in").chmod(there)
    root = mode_of(tmp_path)
    for _ in range(2):
        await bring(client, tmp_path)
        assert mode_of(tmp_path / "in") == left
    await bring(client, tmp_path, IfExists.REPLACE)
    assert mode_of(tmp_path / "in") == stored
    assert mode_of(tmp_path) == root, "the folder that was named is the user's own"


# -- names


async def test_a_deeply_nested_folder_is_retrieved(client, put, tmp_path):
    deep = "/".join("d" * 1100)
    await put(f"t/{deep}", b"x")
    try:
        assert not (await bring(client, tmp_path / "out")).problems
        assert (tmp_path / "out" / deep).read_bytes() == b"x"
    finally:
        subprocess.run(["rm", "-rf", tmp_path / "out"], check=True)  # noqa: ASYNC221 - Python's own way is too recursive


async def test_files_with_impossible_names_get_other_names(client, put, tmp_path):
    long = "n" * 256
    wanted = {
        "a": "a",
        f"{long}.txt": f"{substitute_name(long + '.txt')}",
        f"{long}/below/{long}": f"{substitute_name(long)}/below/{substitute_name(long)}",
        "z": "z",
    }
    for key in wanted:
        await put(f"t/{key}", key.encode())
    await put(f"t/{long}l", b"a", mode=LINK)
    await put(folder_key(f"t/{long}"), b"", mode=FOLDER | 0o700)
    for there in (False, True):
        watcher = await bring(client, tmp_path / "out")
        assert not watcher.problems
        renamed = {found.entry.key for found in watcher.came if found.renamed}
        assert renamed == {f"t/{key}" for key in wanted if long in key}
        assert [found.skipped for found in watcher.came] == [there] * 5
    files = {name: key.encode() for key, name in wanted.items()}
    assert tree(tmp_path / "out") == files | {substitute_name(f"{long}l"): b"a"}
    assert mode_of(tmp_path / "out" / substitute_name(long)) == 0o700


async def test_a_folder_is_found_in_another_unicode_normal_form(client, put, tmp_path):
    for stored, typed in (("cafe\u0301", "caf\u00e9"), ("caf\u00e8", "cafe\u0300")):
        await put(f"{stored}/in/a", b"x")
        await put(folder_key(f"{stored}/in"), b"", mode=FOLDER | 0o700)
        await retrieve_folder(client, typed, tmp_path / stored, Watcher())
        assert tree(tmp_path / stored) == {"in/a": b"x"}
        assert mode_of(tmp_path / stored / "in") == 0o700


# -- what is there already


@pytest.mark.parametrize("damaged", [b"xxxx of 1998", b"will of 19", b""])
async def test_a_damaged_local_file_is_reported_and_replaced_on_request(client, put, tmp_path, damaged):
    await put("t/will", b"will of 1998", mtime_ns=5, mode=0o644)
    await put("t/whole", b"whole", mtime_ns=5, mode=0o600)
    (tmp_path / "will").write_bytes(damaged)
    (tmp_path / "whole").write_bytes(b"whole")
    os.utime(tmp_path / "will", ns=(5, 5))
    watcher = await bring(client, tmp_path)
    assert errors(watcher) == {"t/will": FileThere}
    assert [(there.entry.key, there.skipped, there.differs) for there in watcher.came] == [("t/whole", True, True)]
    assert (tmp_path / "will").read_bytes() == damaged
    whole = (tmp_path / "whole").stat()
    assert whole.st_mtime_ns != 5, "what is there is left alone"

    watcher = await bring(client, tmp_path, IfExists.REPLACE, keep_same=True)
    came = {there.entry.key: (there.skipped, there.replaced, there.differs) for there in watcher.came}
    assert came == {"t/will": (False, True, False), "t/whole": (True, False, False)}
    assert (tmp_path / "will").read_bytes() == b"will of 1998"
    assert (tmp_path / "whole").stat().st_ino == whole.st_ino
    assert ((tmp_path / "whole").stat().st_mtime_ns, mode_of(tmp_path / "whole")) == (5, 0o600)


async def test_a_link_to_a_file_with_the_right_content_is_kept(client, put, tmp_path):
    """Links are followed when a tree is stored; it may be retrieved over itself."""
    await put("t/latest", b"three")
    await put("t/v3", b"three")
    (tmp_path / "latest").symlink_to("v3")
    for if_exists in (IfExists.FAIL, IfExists.REPLACE):
        watcher = await bring(client, tmp_path, if_exists, keep_same=True)  # at first what it leads to is missing
        assert not watcher.problems
        assert (tmp_path / "latest").is_symlink()
        assert tree(tmp_path) | {"latest": b""} == {"latest": b"", "v3": b"three"}


async def test_what_is_in_the_way_is_replaced_only_on_request(client, put, tmp_path):
    """Of a link, only itself and not its target."""
    names = ("link", "link to folder", "notes/today")
    for name in (*names, "other"):
        await put(f"t/{name}", b"stored")
    await put(folder_key("t/empty"), b"", mode=FOLDER | 0o755)
    out = tmp_path / "out"
    out.mkdir()
    write(tmp_path / "outside/mine", "mine")
    (out / "link").symlink_to("../outside/mine")
    (out / "link to folder").symlink_to("../outside")
    for name in ("notes", "empty"):
        (out / name).write_bytes(b"mine")
    before = tree(out)
    assert errors(await bring(client, out)) == dict.fromkeys([f"t/{name}" for name in (*names, "empty")], FileThere)
    assert tree(out) == before | {"other": b"stored"}
    assert not (await bring(client, out, IfExists.REPLACE)).problems
    assert tree(out) == dict.fromkeys((*names, "other"), b"stored")
    assert (out / "empty").is_dir()
    assert tree(tmp_path / "outside") == {"mine": b"mine"}


async def test_a_folder_in_place_of_a_file_is_kept(client, put, tmp_path):
    await put("t/notes", b"x")
    await put("t/other", b"x")
    write(tmp_path / "notes/mine", "mine")
    for if_exists in IfExists:
        watcher = await bring(client, tmp_path, if_exists)
        assert list(errors(watcher)) == ["t/notes"]
    assert tree(tmp_path)["notes/mine"] == b"mine"


async def test_a_file_with_the_name_of_a_folder_gets_another_name(client, put, tmp_path):
    for key in ("a", "a b", "a-b", "a.txt", "a/1", "a/1/2", "a/3", "ab", "b"):
        await put(f"t/{key}", key.encode())
    for _ in range(2):
        watcher = await bring(client, tmp_path / "out")
        assert errors(watcher) == {}
        assert {found.entry.key for found in watcher.came if found.renamed} == {"t/a", "t/a/1"}
        wanted = {key: key.encode() for key in ("a b", "a-b", "a.txt", "a/1/2", "a/3", "ab", "b")}
        assert tree(tmp_path / "out") == wanted | {substitute_name("a"): b"a", f"a/{substitute_name('1')}": b"a/1"}


@pytest.mark.parametrize("file_last", [True, False])
async def test_of_a_file_and_an_empty_folder_with_one_name_the_newer_is_written(client, put, tmp_path, file_last):
    if not file_last:
        await put("t/a", b"x")
    await put(folder_key("t/a"), b"", mode=FOLDER | 0o755)
    if file_last:
        await put("t/a", b"x")
    await put("t/b", b"x")
    watcher = await bring(client, tmp_path / "out", IfExists.REPLACE)
    assert (tmp_path / "out" / "a").is_file() == file_last
    assert errors(watcher) == {}
    assert [found.entry.key for found in watcher.came if found.renamed] == ([] if file_last else ["t/a"])


# -- kept links


async def test_stored_symlinks_are_created_unless_they_point_outside(client, put, tmp_path):
    good = {
        "to file": "v3",
        "to folder": "in",
        "in/up": "../v3",
        "dangling": "nothing",
        "circle": "circle",
        "root": ".",
    }
    bad = {
        "absolute": str(tmp_path),
        "climbing": "../x",
        "in/climbing": "../../x",
        "by another": "in/over/../x",  # over -> ..: each of them alone would stay inside
        "by nothing": "no/../../x",
        "by a bad one": "climbing/x",
    }
    await put("t/v3", b"x")
    await put("t/in/over", b"..", mode=LINK, mtime_ns=5)
    for name, text in (good | bad).items():
        await put(f"t/{name}", text.encode(), mode=LINK, mtime_ns=5)
    await put("t/empty", b"", mode=LINK)
    await put("t/long", b"x" * 5000, mode=LINK)
    out = tmp_path / "out"
    for _ in range(2):
        watcher = await bring(client, out)
        assert errors(watcher) == dict.fromkeys([f"t/{name}" for name in (*bad, "empty", "long")], FileUnusable)
        assert {name: os.readlink(out / name) for name in good} == good  # noqa: PTH115
        assert not any(os.path.lexists(out / name) for name in (*bad, "empty", "long"))
        assert (out / "to file").lstat().st_mtime_ns == 5
    assert all(there.skipped for there in watcher.came)


async def test_a_symlink_that_escapes_through_an_existing_one_is_removed(client, put, tmp_path):
    """`folder` is to be a link to somewhere inside, but is a link out of the user's own."""
    out = tmp_path / "out"
    out.mkdir()
    (out / "mine").symlink_to(tmp_path)
    await put("t/in/a", b"x")
    await put("t/mine", b"in", mode=LINK)
    await put("t/over", b"mine/x", mode=LINK)
    watcher = await bring(client, out)
    assert errors(watcher) == {"t/mine": FileThere, "t/over": FileUnusable}
    assert not os.path.lexists(out / "over")


@pytest.mark.parametrize("if_exists", list(IfExists))
async def test_existing_files_are_treated_alike_for_links_and_files(client, put, tmp_path, if_exists):
    await put("t/link", b"a", mode=LINK)
    await put("t/a", b"x")
    (tmp_path / "link").write_bytes(b"mine")
    watcher = await bring(client, tmp_path, if_exists)
    replaced = if_exists is IfExists.REPLACE
    assert (tmp_path / "link").is_symlink() == replaced
    assert os.path.lexists(tmp_path / "link-2") == (if_exists is IfExists.NUMBER)
    assert errors(watcher) == ({"t/link": FileThere} if if_exists is IfExists.FAIL else {})
    assert [path.name for path in tmp_path.iterdir() if path.name.endswith("partial")] == []


async def test_a_single_stored_link_may_not_leave_its_folder(client, put, tmp_path):
    await put("k", b"v3", mode=LINK)
    await put("out", b"../v3", mode=LINK)
    (tmp_path / "v3").mkdir()
    for there in (False, True):
        done = await client.retrieve_path("k", tmp_path / "k", if_exists=IfExists.FAIL)
        assert (done.skipped, os.readlink(tmp_path / "k")) == (there, "v3")  # noqa: PTH115
    with pytest.raises(FileUnusable, match="leads out of"):
        await client.retrieve_path("out", tmp_path / "out")
    assert await client.retrieve("out") == b"../v3"
    await client.retrieve_path("k", "/dev/null")
    assert stat.S_ISCHR(Path("/dev/null").lstat().st_mode)


@pytest.mark.parametrize("mode", [LINK, FOLDER | 0o700])
async def test_retrieving_by_hash_returns_the_content_also_of_a_link(client, put, tmp_path, mode):
    entry = await put("k", b"v3", mode=mode)
    await client.retrieve_path(f"b3:{entry.hash}", tmp_path / "out")
    assert not (tmp_path / "out").is_symlink()
    assert ((tmp_path / "out").read_bytes(), mode_of(tmp_path / "out") & 0o111) == (b"v3", 0)


# -- file systems that have less


@pytest.mark.parametrize("code", [errno.EPERM, errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS])
async def test_missing_features_of_a_file_system_lose_no_file(client, put, tmp_path, monkeypatch, code):
    data = {"a": os.urandom(MIB), "in/b": bytes(MIB), "in/c": b""}
    for name, content in data.items():
        await put(f"t/{name}", content, mode=0o600)
    await put(folder_key("t/in"), b"", mode=FOLDER | 0o500)
    for place, name in ((os, "chmod"), (os, "utime"), (os, "link"), (os, "fsync"), (os, "ftruncate"), (fcntl, "flock")):
        monkeypatch.setattr(place, name, refusing(code))
    for there in (False, True):
        watcher = await bring(client, tmp_path / "out")
        assert errors(watcher) == {}
        assert [found.skipped for found in watcher.came] == [there] * 3
    assert tree(tmp_path / "out") == data


@pytest.mark.parametrize("if_exists", [IfExists.FAIL, IfExists.REPLACE])
async def test_names_that_a_file_system_considers_equal_lose_no_file(client, put, tmp_path, monkeypatch, if_exists):
    data = {"README": b"one", "Readme": b"two", "Docs/a": b"three", "docs/a": b"four", "plain": b"five"}
    others = {"Readme": substitute_name("Readme"), "docs/a": f"{substitute_name('docs')}/a"}
    for name, content in data.items():
        await put(f"t/{name}", content)

    def folding(path: Path | str) -> bool:
        with contextlib.suppress(OSError):
            return Path(path).name.lower() in map(str.lower, os.listdir(Path(path).parent))  # noqa: PTH208
        return False

    (tmp_path / "README").write_bytes(b"one")
    (tmp_path / "Docs").mkdir()
    monkeypatch.setattr(disk, "lexists", folding)
    for _ in range(2):
        watcher = await bring(client, tmp_path, if_exists)
        assert not watcher.problems
        assert {found.entry.key for found in watcher.came if found.renamed} == {f"t/{name}" for name in others}
    assert tree(tmp_path) == {others.get(name, name): content for name, content in data.items()}


# -- cost, and going on


async def test_partial_files_of_interrupted_runs_are_removed(client, put, tmp_path, monkeypatch):
    await put_all(client, {f"t/{number}": b"%d" % number for number in range(200)})
    for name, content in (("7", "0" * 64), ("8", "1" * 64), ("not of this tree", "2" * 64)):
        (tmp_path / partial_name(name, content)).write_bytes(b"older")
    (tmp_path / "8").write_bytes(b"8")
    looked: list[str] = []
    entries = disk.entries
    monkeypatch.setattr(disk, "entries", lambda path: (looked.append(str(path)), entries(path))[1])
    await bring(client, tmp_path)
    assert looked == [str(tmp_path)] * 4  # is it empty; which files it has; which names are taken; the partial files
    monkeypatch.undo()
    left = [path.name for path in tmp_path.iterdir() if path.name.endswith("partial")]
    assert left == [partial_name("not of this tree", "2" * 64)]


async def test_a_download_continues_after_a_lost_connection(client, world, put, tmp_path):
    data = os.urandom(5 * MIB)
    await put("t/a", data)
    world.cut_after = 3 * MIB
    watcher = await bring(client, tmp_path)
    assert (tmp_path / "a").read_bytes() == data
    assert watcher.came[0].resumed >= MIB
    assert watcher.bytes == len(data)


async def test_a_node_that_does_not_return_ends_the_run(client, world, put, tmp_path):
    await put("t/a", bytes(MIB))
    world.answers[RetrieveFile] = lambda _: world.link.drop("the node is gone")
    with pytest.raises(PeerUnreachable, match=r"^the node: "):
        await bring(client, tmp_path)
    assert len(world.asked(RetrieveFile)) == 1 + len(lost_links.RECONNECT_DELAYS_S)
    assert len(world.asked(ListKeys)) == 1


@pytest.mark.parametrize("error", [PeerUnreachable("ab" * 32, "gone"), ChunkNotFound("cd" * 32), InvalidInput("odd")])
async def test_an_unavailable_file_is_reported_and_the_others_are_written(client, world, tmp_path, error):
    await put_all(client, dict.fromkeys(("t/a", "t/b", "t/c"), b"x" * 5000))

    def refuse(request):
        if request.key == "t/b":
            raise error

    world.answers[RetrieveFile] = refuse
    world.changes[FilesRetrieved] = lambda reply: FilesRetrieved([SmallContent() for _ in reply.contents])
    watcher = await bring(client, tmp_path)
    assert errors(watcher) == {"t/b": type(error)}
    assert tree(tmp_path) == {"a": b"x" * 5000, "c": b"x" * 5000}


async def test_a_folder_without_keys_is_an_error(client, put, tmp_path):
    await put("tea", b"x")
    with pytest.raises(KeyNotFound):
        await bring(client, tmp_path / "out")
    assert not (tmp_path / "out").exists()


async def test_small_files_are_retrieved_together_and_succeed_or_fail_separately(client, world, tmp_path, monkeypatch):
    files = {f"{number % 3}/f{number}": b"%d" % number for number in range(600)}
    await put_all(client, {f"t/{name}": data for name, data in files.items()}, mtime_ns=5, mode=0o600)
    out = tmp_path / "out"
    write(out / "0/f0", "there before")
    put_new = batch_writer.rename_if_free

    def taken_meanwhile(source: str, target: str) -> bool:
        path = Path(target)
        if path.name == "f1" and not path.exists():
            path.write_bytes(b"there now")
        return put_new(source, target)

    monkeypatch.setattr(batch_writer, "rename_if_free", taken_meanwhile)
    watcher = await bring(client, out)
    assert errors(watcher) == {"t/0/f0": FileThere, "t/1/f1": FileThere}
    assert tree(out) == files | {"0/f0": b"there before", "1/f1": b"there now"}
    assert {path.stat().st_mtime_ns for path in out.rglob("f?") if path.name not in ("f0", "f1")} == {5}
    assert len(watcher.came) == 598
    assert watcher.bytes == sum(map(len, files.values())) - 2
    assert len(world.asked(RetrieveFiles)) == 3
    assert len(world.asked(RetrieveFile)) < 10


async def test_an_interrupted_batch_of_small_files_leaves_no_partial_files(client, put, tmp_path, monkeypatch):
    await put_all(client, {f"t/f{number}": b"x" for number in range(40)})

    (tmp_path / "out").mkdir()

    def power_cut(*_: object) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patched, pytest.raises(KeyboardInterrupt):
        patched.setattr(batch_writer, "fsync_files", power_cut)
        write_batch([DownloadedFile((await client.stat("t/f1")).entry, tmp_path / "out" / "f1", b"x")], Afterwards())
    assert len(list((tmp_path / "out").iterdir())) == 1
    await bring(client, tmp_path / "out")
    assert sorted(tree(tmp_path / "out")) == sorted(f"f{number}" for number in range(40))


async def test_a_damaged_small_file_is_reported_and_the_others_are_written(client, world, tmp_path):
    def damage_last(reply):
        *others, last = reply.contents
        return replace(reply, contents=[*others, replace(last, hash="ab" * 32)])

    await put_all(client, {f"t/f{number}": b"%d" % number for number in range(6)})
    world.changes[FilesRetrieved] = damage_last
    damage(world)
    watcher = await bring(client, tmp_path / "out")
    assert errors(watcher) == {"t/f5": IntegrityError}
    assert len(watcher.came) == 5


@pytest.mark.real_time
async def test_the_next_batches_are_fetched_while_the_disk_is_busy(client, put, tmp_path, monkeypatch):
    files = {f"{number}": os.urandom(MIB // 4) for number in range(8)}
    for name, data in files.items():
        await put(f"t/{name}", data)
    fetch, fetched, all_fetched = client.retrieve_files, [], threading.Event()

    async def counted(entries, **options):
        contents = await fetch(entries, **options)
        fetched.extend(one for one in contents if one.known)
        if len(fetched) == len(files):
            all_fetched.set()
        return contents

    def write_late(*batch):
        assert all_fetched.wait(30)
        return write_batch(*batch)

    monkeypatch.setattr("dfs_core.client.transfers.rate_limit.BATCH_BYTES_MAX", MIB // 2)
    monkeypatch.setattr("dfs_core.sync.retrieve.write_batch", write_late)
    monkeypatch.setattr(client, "retrieve_files", counted)
    await bring(client, tmp_path / "out")
    assert all_fetched.is_set()
    assert tree(tmp_path / "out") == files
