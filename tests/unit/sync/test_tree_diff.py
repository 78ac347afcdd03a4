"""Comparing a directory with its keys: how files and keys are paired, which match, and which cannot be compared."""

import socket
from pathlib import Path
from unittest.mock import patch

from dfs_core.client import KeyEntry, root_of
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.client.tree import Walked, stat_path
from dfs_core.sync import name_mapping
from dfs_core.sync.change_detection import attributes_match
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.tree_diff import TreeDiff, merge_remapped
from tests.unit.client.conftest import write

WHEN_NS = 1_600_000_000_123_456_789


async def compared(world, folder, **how):
    """Each pair as "key" with "<" if only on disk, ">" if only in the store, "=" if in both."""
    root = root_of(folder, key=world.key("k"), recursive=True)
    scan = TreeDiff(world.client, root, lambda pair: pair, Walked(**how))
    pairs = [pair async for batch in scan for pair in batch]
    return [f"{sign(pair)}{pair.key.partition('k/')[2]}" for pair in pairs], scan


def sign(pair: Pair) -> str:
    return ">" if pair.found is None else "<" if pair.entry is None else "="


async def test_every_key_and_file_comes_once_in_the_order_of_keys(world, folder):
    names = ["a-b", "a/b", "a/c/d", "a.txt", "é", "z", "日本", "b"]
    for name in names[:6]:
        write(folder / name)
    for name in names[2:]:
        await world.put(f"k/{name}", data=b"content")
    await world.put("kk", data=b"beside")
    found, comparison = await compared(world, folder)
    assert found == ["<a-b", "=a.txt", "<a/b", "=a/c/d", ">b", "=z", "=é", ">日本"]
    assert comparison.problems == []
    assert not comparison.stale


async def test_a_key_that_the_patterns_exclude_is_not_missing_on_disk(world, folder):
    write(folder / ".dfsignore", b"*.o\n/out/\n")
    write(folder / "sub/.dfsignore", b"!kept.o\n")
    write(folder / "cache/CACHEDIR.TAG", b"Signature: 8a477f597d28d172789f06886806bc55")
    write(folder / "x.o", b"an excluded file, too")
    for name in ("x.o", "out/a/b", "sub/kept.o", "sub/x.o", "gone/x.o", "gone/y", "cache/c", "mine.tmp", "sub/out/a"):
        await world.put(f"k/{name}", data=b"")
    found, _ = await compared(world, folder, excluded=Excluded(("*.tmp",), caches=True))
    assert found == ["<.dfsignore", ">gone/y", "<sub/.dfsignore", ">sub/kept.o", ">sub/out/a"]


async def test_what_cannot_be_read_or_belongs_to_dfs_is_reported_and_not_missing_on_disk(world, folder, monkeypatch):
    """The error comes once only, as that of a network file system: the keys below must not count as removed."""
    write(folder / "closed/a")
    write(folder / "node/marker", b"dfsF1")
    monkeypatch.chdir(folder)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("socket")
    (folder / "link").symlink_to("nothing")
    for name in ("closed/a", "closed/deep/b", "closer", "socket", "link", "node/secrets"):
        await world.put(f"k/{name}", data=b"")
    scan, failed = disk.entries, []

    def failing(path: str) -> object:
        if str(path).endswith("closed") and not failed:
            failed.append(path)
            raise PermissionError(13, "Permission denied", path)
        return scan(path)

    monkeypatch.setattr(disk, "entries", failing)
    found, comparison = await compared(world, folder)
    assert found == [">closer"]
    assert {Path(problem.name).name for problem in comparison.problems} == {"closed", "link", "socket"}
    assert comparison.left_out == [str(folder / "node")]


async def test_a_link_is_followed_unless_it_is_stored_as_a_link(world, folder):
    write(folder / "file", b"four")
    for name in ("kept", "file-now"):
        (folder / name).symlink_to("file")
    (folder / "dangling").symlink_to("gone")
    await world.client.store(world.key("k/kept"), b"file", mode=0o120777)
    await world.client.store(world.key("k/dangling"), b"gone", mode=0o120777)
    await world.client.store(world.key("k/file-now"), b"four", mode=0o644)
    root = root_of(folder, key=world.key("k"), recursive=True)
    pairs = {pair.key: pair async for batch in TreeDiff(world.client, root, lambda pair: pair) for pair in batch}
    facts = {key.removeprefix(world.key()): pair.found.facts for key, pair in pairs.items()}
    sizes = {key: (each.st_mode & 0o170000, each.st_size) for key, each in facts.items()}
    link, file = (0o120000, 4), (0o100000, 4)
    assert sizes == {"k/kept": link, "k/dangling": link, "k/file-now": file, "k/file": file}


def entry_of(path: Path, key: str = "k", **changed: object) -> tuple[Found, KeyEntry]:
    found = stat_path(str(path), key)
    facts = {"size": found.facts.st_size, "mtime_ns": found.facts.st_mtime_ns, "mode": found.facts.st_mode & 0o7777}
    return found, KeyEntry(key=key, version=1, stored_ms=0, chunks=0, **(facts | changed))


def test_a_file_looks_the_same_by_size_time_and_permissions(folder):
    path = write(folder / "file", when_ns=WHEN_NS)
    assert attributes_match(*entry_of(path))
    assert attributes_match(*entry_of(path, mode=0)), "its permissions are unknown"
    for changed in ({"size": 8}, {"mtime_ns": WHEN_NS + 1}, {"mode": 0o600}, {"mode": 0o120777}):
        assert not attributes_match(*entry_of(path, **changed)), changed
    path = write(path, when_ns=WHEN_NS // (2 * 10**9) * 2 * 10**9)  # as a file system with coarse times rounds it
    assert attributes_match(*entry_of(path, mtime_ns=WHEN_NS))
    assert not attributes_match(*entry_of(path, mtime_ns=WHEN_NS + 2 * 10**9))


def alone(*names: str, stored: bool) -> list[Pair]:
    entry, facts = KeyEntry("", 1, 0, 0, 0, 0, 0), Path("/").stat()
    return [Pair(name, None, entry) if stored else Pair(name, Found(name, name, facts), None) for name in names]


async def test_many_names_that_a_disk_refused_are_found_in_one_pass(folder):
    names = [f"k/{number}:" for number in range(200)]
    on_disk = [f"k/{substitute_name(name[2:])}" for name in names]
    with patch.object(name_mapping, "substitute_name", wraps=substitute_name) as made:
        both = [*alone(*names, stored=True), *alone(*on_disk, stored=False)]
        pairs, _ = await merge_remapped(both, root_of(folder, key="k", recursive=True), ())
    assert {pair.key: pair.found.key for pair in pairs if pair.found} == dict(zip(names, on_disk, strict=True))
    assert made.call_count == len(names)
