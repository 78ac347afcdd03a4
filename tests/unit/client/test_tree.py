"""Paths and keys: every file name round-trips, and no key maps to a path outside the target directory."""
# ruff: noqa: PTH101, PTH102, PTH115, PTH116, PTH211 (names are bytes here)

import os
import socket
import stat
import subprocess
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from dfs_core.client import Found, IfExists, Problem, Root, path_below, retrieve_folder, root_of, store_roots, walk
from dfs_core.client.filename_key_mapping import FOLDER_PART, file_name, is_folder_key, key_part, typed_key
from dfs_core.client.local_files.found_files import mtime_of
from dfs_core.client.local_files.partial_files import partial_name
from dfs_core.client.tree import STAT_CACHE_NAME, Walked
from dfs_core.encoding.marker_format import Marker
from dfs_core.encoding.operator_file_format import OPERATOR_NAME, OperatorRecord, encode_operator
from dfs_core.encoding.peer_messages import MembersKnown
from dfs_core.errors import FileUnusable, InvalidInput
from dfs_core.local.state import ClusterRecord, save
from dfs_core.model.ids import ClusterId, NodeId, check_key
from dfs_core.store.data_dir import DataDir
from dfs_core.sync.state.stat_cache import StatCache
from tests.support import isolation

from .conftest import Watcher


def names() -> st.SearchStrategy[str]:
    """Names that a file may have and a key's part can be."""
    characters = st.characters(exclude_characters="/\0", exclude_categories=["Cs"])
    return st.text(characters, min_size=1, max_size=12).filter(lambda name: name not in (".", ".."))


def test_a_file_is_stored_under_its_base_name_below_the_prefix(tmp_path):
    (tmp_path / "a.jpg").write_bytes(b"")
    path = str(tmp_path / "a.jpg")
    assert root_of(path) == Root(path, "a.jpg", False)
    assert root_of(path, prefix="photos").key == "photos/a.jpg"
    assert root_of(path, prefix="photos/2024/").key == "photos/2024/a.jpg"
    assert root_of(path, key="other/name").key == "other/name"


def test_a_folder_is_stored_under_its_name_with_its_contents_below(tmp_path, monkeypatch):
    (tmp_path / "photos" / "2024").mkdir(parents=True)
    (tmp_path / "photos" / "2024" / "a.jpg").write_bytes(b"x")
    for path in (str(tmp_path / "photos"), f"{tmp_path}/photos/"):
        root = root_of(path, recursive=True)
        assert root.key == "photos"
        assert [item.key for item in walk(root) if isinstance(item, Found)] == ["photos/2024/a.jpg"]
    assert root_of(str(tmp_path / "photos"), key="pix/", recursive=True).key == "pix"
    monkeypatch.chdir(tmp_path / "photos")
    assert root_of(".", recursive=True).key == "photos"
    monkeypatch.chdir("2024")
    assert root_of("..", recursive=True).key == "photos"


def test_a_path_without_a_valid_name_is_refused(tmp_path):
    with pytest.raises(InvalidInput, match="--key"):
        root_of("/", recursive=True)
    with pytest.raises(FileUnusable, match="No such file"):
        root_of(str(tmp_path / "missing"))
    (tmp_path / "a").write_bytes(b"")
    with pytest.raises(InvalidInput):
        root_of(str(tmp_path / "a"), prefix="../up")


def test_special_files_are_reported_and_the_others_found(tmp_path):
    (tmp_path / "good").write_bytes(b"x")
    (tmp_path / "to good").symlink_to("good")
    (tmp_path / "dangling").symlink_to("nowhere")
    (tmp_path / "folder").mkdir()
    (tmp_path / "to folder").symlink_to("folder")
    os.mkfifo(tmp_path / "fifo")
    with socket.socket(socket.AF_UNIX) as bound:
        bound.bind(str(tmp_path / "socket"))
    with open(os.fsencode(tmp_path) + b"/not utf-8 \xff", "wb"):  # noqa: PTH123 - a name that no Path prints
        pass
    items = list(walk(Root(str(tmp_path), "t", True)))
    found = [item.key for item in items if isinstance(item, Found)]
    assert found == ["t/good", "t/not utf-8 ‛xFF", "t/to good"]
    reasons = {Path(item.name).name: str(item.error) for item in items if isinstance(item, Problem)}
    wanted = {
        "dangling": "a symlink to nothing",
        "to folder": "to a directory",
        "fifo": "a fifo",
        "socket": "a socket",
    }
    assert reasons.keys() == wanted.keys() and all(why in reasons[name] for name, why in wanted.items())


@given(st.lists(names(), min_size=1, max_size=5), st.lists(names(), max_size=3))
def test_a_key_below_a_prefix_has_the_same_path_below_the_folder(parts, prefix):
    key = check_key("/".join([*prefix, *parts]))
    assert path_below(Path("/target"), "/".join(prefix), key) == Path("/target", *parts)


@given(st.text(max_size=40))
def test_no_key_leads_out_of_the_target_folder(text):
    try:
        path = path_below(Path("/no/such/target"), "", text)
    except InvalidInput:
        return
    assert os.path.normpath(path) == str(path)
    assert path.is_relative_to("/no/such/target/")


def test_folders_can_be_nested_deeper_than_the_recursion_limit(tmp_path):
    depth = sys.getrecursionlimit() + 100
    descriptor = os.open(tmp_path, os.O_RDONLY)
    for _ in range(depth):
        os.mkdir("d", dir_fd=descriptor)
        inner = os.open("d", os.O_RDONLY, dir_fd=descriptor)
        os.close(descriptor)
        descriptor = inner
    os.close(os.open("file", os.O_CREAT | os.O_WRONLY, dir_fd=descriptor))
    os.close(descriptor)
    try:
        assert [item.key for item in walk(Root(str(tmp_path), "t", True))] == ["t/" + "d/" * depth + "file"]
    finally:
        subprocess.run(["rm", "-rf", tmp_path / "d"], check=True)  # shutil.rmtree does not get down there


@pytest.mark.parametrize("kind", ["node", "unfinished node", "operator", "cluster", "record", "partial"])
def test_data_directories_of_dfs_are_omitted(tmp_path, kind):
    """Files that only resemble them are stored."""
    alike = ["cluster.json", "letter", "marker", "operator", "secrets", "seen.sqlite", "x.dfs-partial"]
    for name in alike:
        (tmp_path / name).write_bytes(b"SQLite format 3\0")
    ours = tmp_path / "client"
    ours.mkdir()
    if kind == "node":
        folder = DataDir.create(ours)
        folder.commit(Marker(ClusterId(bytes(16)), NodeId(bytes(32)), "full", 1))
        folder.close()
    elif kind == "unfinished node":
        DataDir.create(ours).close()
    elif kind == "operator":
        (ours / OPERATOR_NAME).write_bytes(encode_operator(OperatorRecord(b"", MembersKnown(0, [], []), [])))
    elif kind == "cluster":
        save(ours, ClusterRecord())
    elif kind == "record":
        StatCache("cluster", ours / STAT_CACHE_NAME).close()
    else:
        ours.rmdir()
        ours = tmp_path / partial_name("letter", "ab" * 32)
        ours.write_bytes(b"half")
    left_out = []
    items = list(walk(Root(str(tmp_path), "t", True), Walked(left_out=left_out.append)))
    assert [item.key for item in items] == [f"t/{name}" for name in alike]
    assert left_out == [str(ours)]


raw_names = st.one_of(
    st.binary(min_size=1, max_size=40), st.text("‛xF68E2abfolder", min_size=1, max_size=12).map(str.encode)
).filter(lambda name: name not in (b".", b"..") and b"/" not in name and b"\0" not in name)


@given(raw_names)
@example(FOLDER_PART.encode())
@example("‛xF6".encode())
@example("‛x41 and ‛xZZ".encode())
def test_every_file_name_round_trips_as_a_key(name):
    part = key_part(name)
    assert check_key(part) == part
    assert os.fsencode(file_name(part)) == name
    assert not is_folder_key(part)


@given(raw_names, raw_names)
def test_different_names_have_different_keys(one, other):
    assert (key_part(one) == key_part(other)) == (one == other)


def test_a_utf8_name_is_its_own_key():
    assert key_part("größe 100%.txt".encode()) == "größe 100%.txt"
    assert key_part(b"gr\xf6\xdfe") == "gr‛xF6‛xDFe"


def test_names_from_macos_are_stored_in_composed_form(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    assert key_part("gro\u0308ße".encode()) == "größe"


def test_an_mtime_outside_the_range_is_clamped(tmp_path):
    for found_ns, kept_ns in ((910_000_000_000 * 10**9, 2**63 - 1), (-(2**70), -(2**63) + 1), (-5, -5)):
        assert mtime_of(SimpleNamespace(st_mtime_ns=found_ns)) == kept_ns


def test_a_typed_key_is_decoded_as_utf8_in_any_locale(monkeypatch):
    for key in ("größe", "‛xF6", "a/b", "日本"):
        assert typed_key(key) == key
    assert typed_key("gr\udcf6/x") == "gr‛xF6/x"
    monkeypatch.setattr(os, "fsencode", lambda text: text.encode("latin-1"))
    assert typed_key("größe".encode().decode("latin-1")) == "größe"


class Thing(NamedTuple):
    """The state of a path: its permissions, and a file's content and mtime or a symlink's target."""

    kind: str
    mode: int = 0
    content: bytes = b""
    mtime_ns: int = 0


_names = st.one_of(
    st.binary(min_size=1, max_size=8).filter(lambda name: not {0, ord("/")} & set(name) and name not in (b".", b"..")),
    st.sampled_from([b"gr\xf6\xdfe", "‛folder".encode(), "‛xF6".encode(), b"a", b"a.b", b"a b", "cafe\u0301".encode()]),
)

_times = st.integers(-(2**31), 2**33 - 1).map(lambda seconds: seconds * 1_000_000_000 + 123_456_789)

_contents = st.one_of(st.binary(max_size=50), st.sampled_from([bytes(10_000), b"x" + bytes(8191) + b"y"]))

_files = st.builds(Thing, st.just("file"), st.integers(0, 0o777), _contents, _times)

_links = st.builds(Thing, st.just("link"), content=st.sampled_from([b"a", b"nothing", b"./a b", b"gr\xf6\xdfe"]))

_folders = st.integers(0, 0o777).map(lambda mode: Thing("folder", mode))

_trees = st.recursive(
    st.tuples(_folders, st.just({})),
    lambda inner: st.tuples(_folders, st.dictionaries(_names, st.one_of(_files, _links, inner), max_size=5)),
    max_leaves=12,
)


def make(path: bytes, tree: object, granted: int) -> None:
    """Create `tree`. Folders also get the permissions `granted`, and files get the read permissions among them."""
    if isinstance(tree, Thing):
        if tree.kind == "link":
            os.symlink(tree.content, path)
            return
        Path(os.fsdecode(path)).write_bytes(tree.content)
        os.chmod(path, tree.mode | granted & 0o444)
        os.utime(path, ns=(0, tree.mtime_ns))
        return
    folder, inside = tree
    os.mkdir(path)
    for name, thing in inside.items():
        make(path + b"/" + name, thing, granted)
    os.chmod(path, folder.mode | granted)


def look(root: bytes) -> dict[bytes, Thing]:
    """Everything below `root` and itself, by its path."""
    found = {b"": Thing("folder", stat.S_IMODE(os.stat(root).st_mode))}
    for folder, folders, files in os.walk(root):
        for name in folders + files:
            path = folder + b"/" + name
            facts = os.lstat(path)
            mode = stat.S_IMODE(facts.st_mode)
            if stat.S_ISLNK(facts.st_mode):
                thing = Thing("link", 0, os.readlink(path))
            elif stat.S_ISDIR(facts.st_mode):
                thing = Thing("folder", mode)
            else:
                thing = Thing("file", mode, Path(os.fsdecode(path)).read_bytes(), facts.st_mtime_ns)
            found[path.removeprefix(root)] = thing
    return found


@pytest.mark.parametrize("granted", [0o500, pytest.param(0, marks=pytest.mark.needs("root"))], ids=["readable", "any"])
@given(tree=_trees)
@settings(max_examples=25, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
async def test_any_folder_tree_round_trips(client, world, granted, tree):
    home = tempfile.mkdtemp()
    await world.empty()
    try:
        make(os.fsencode(f"{home}/t"), tree, granted)
        wanted = look(os.fsencode(f"{home}/t"))
        watcher = Watcher()
        await store_roots(client, [root_of(f"{home}/t", recursive=True)], watcher, keep_links=True)
        for again in (False, True):
            await retrieve_folder(client, "t", Path(home, "back"), watcher, if_exists=IfExists.FAIL)
            assert not watcher.problems
            assert look(os.fsencode(f"{home}/back")) == wanted
            assert all(found.skipped and not found.differs for found in watcher.came) or not again
            watcher.came.clear()
    finally:
        isolation.remove(Path(home))
