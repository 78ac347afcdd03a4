"""Whatever damages a node's databases on disk, a read either returns what was written or raises FileDamaged."""

import itertools
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pytest

from dfs_core.catalog import log, log_end_marker
from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.schema import logical_rows, open_catalog
from dfs_core.db import page_checksums
from dfs_core.encoding.commands import encode_batch, encode_command
from dfs_core.errors import FileDamaged
from dfs_core.model.consensus.raft_types import NOOP, HardState, LogEntry
from dfs_core.model.ids import Address
from dfs_core.store import node_state
from dfs_core.store.node_state import NodeState
from dfs_core.store.objects.object_index import Entry, ObjectIndex
from tests.support.autolock import also_with_encrypted_databases

SECTOR = 4096
CHANGES, SEEDS = 40, 42


@dataclass(frozen=True)
class Kind:
    """One of a node's files. `change` is called with 1, 2, …"""

    open: Callable[[Path], Any]
    change: Callable[[Any, int], object]
    read: Callable[[Any, Path], object]
    may_be_older: bool = False  # after damage, the last changes may be missing
    older_pages: bool = True  # they are noticed


def content(number: int) -> bytes:
    return Random(number).randbytes(10 ** (number % 5))


def read_log(opened: LogStore, _: Path) -> object:
    loaded = opened.load(0)
    return loaded.hard_state, opened.read(1, loaded.last_index, 10**9)


def read_catalog(applier: Applier, path: Path) -> object:
    reader, connection = CatalogReader(path), open_catalog(path)
    try:
        reader.check()
        return applier.applied_index, list(logical_rows(connection))
    finally:
        reader.close()
        connection.close()


@pytest.fixture
def kinds(drafts) -> dict[str, Kind]:
    pages = ([drafts.page(1, 3 * number)] for number in itertools.count(1))
    commands = itertools.chain([drafts.found()], (drafts.commit(f"key {n}", next(pages)) for n in itertools.count()))
    return {
        "log": Kind(
            LogStore,
            lambda opened, n: opened.save(HardState(n, b"v" * 32), [LogEntry(n, n, NOOP, content(n))]),
            read_log,
        ),
        "catalog": Kind(
            Applier,
            lambda applier, n: applier.apply([entry_of(n, next(commands))]),
            read_catalog,
            may_be_older=True,  # the log has the rest
        ),
        "state": Kind(
            NodeState,
            lambda opened, n: opened.put(f"document {n % 7}", content(n)),
            lambda opened, _: [opened.get(f"document {n}") for n in range(7)],
            may_be_older=True,
        ),
        "objects": Kind(
            lambda path: ObjectIndex(path, synced=True),
            lambda index, n: index.put(Entry(Address(Random(n).randbytes(32)), n, True)),
            lambda index, _: (index.page(None, 1000), index.totals),
            may_be_older=True,
            older_pages=False,  # the next scrub compares the list with the service
        ),
    }


def entry_of(number: int, command: Any) -> LogEntry:
    return LogEntry(number, 1, 0, encode_batch(0, [encode_command(command)]))


def copy(folder: Path, to: Path) -> None:
    """What is on disk if the process is killed now."""
    shutil.copytree(folder, to, ignore=shutil.ignore_patterns("*-shm"))


def damage(path: Path, older: Path, random: Random, older_pages: bool) -> str:
    """Change the file in one way; what was done. Only the node can tell that a whole database is missing."""
    data = bytearray(path.read_bytes())
    at = random.randrange(0, max(len(data), 1), SECTOR)
    ways = ["flip", "zero", "cut", "empty"] + ["remove"] * path.name.endswith("-wal")
    how = random.choice(ways + ["older page", "older file"] * (older_pages and older.exists()))
    if how == "flip":
        data[min(at + random.randrange(SECTOR), len(data) - 1)] ^= 1 << random.randrange(8)
    elif how == "zero":
        data[at : at + SECTOR] = bytes(len(data[at : at + SECTOR]))
    elif how == "cut":
        del data[at + random.choice([0, random.randrange(SECTOR)]) :]
    elif how == "empty":
        data.clear()
    elif how == "older page":
        data[at : at + SECTOR] = older.read_bytes()[at : at + SECTOR] or data[at : at + SECTOR]
    elif how == "older file":
        data = bytearray(older.read_bytes())
    path.write_bytes(data)
    if how == "remove":
        path.unlink()
    return f"{how} at {at}"


def damaged_reads(kind: Kind, name: str, killed: bool, tmp_path: Path) -> tuple[int, list[str]]:
    """Damage one file for each seed. Returns how often that was noticed, and what led to a wrong answer."""
    folder = tmp_path / "node"
    folder.mkdir()
    path = folder / f"{name}.sqlite"
    opened = kind.open(path)
    seen = [kind.read(opened, path)]
    for number in range(1, CHANGES + 1):
        kind.change(opened, number)
        seen.append(kind.read(opened, path))
        if number == CHANGES // 2:
            if not killed:
                opened.close()
            copy(folder, tmp_path / "older")
            opened = opened if killed else kind.open(path)
    copy(folder, tmp_path / "whole")
    opened.close()
    if not killed:
        shutil.rmtree(tmp_path / "whole")
        copy(folder, tmp_path / "whole")
    right, found, wrong = seen if kind.may_be_older else seen[-1:], 0, []
    for seed in range(SEEDS):
        random, place = Random(seed), tmp_path / str(seed)
        copy(tmp_path / "whole", place)
        victim = random.choice(sorted(place.glob("*.sqlite*")))
        done = damage(victim, tmp_path / "older" / victim.name, random, kind.older_pages)
        try:
            again = kind.open(place / path.name)
            try:
                if kind.read(again, place / path.name) not in right:
                    wrong.append(f"seed {seed}: {victim.name}: {done}")
            finally:
                again.close()
        except FileDamaged:
            found += 1
        shutil.rmtree(place)
    return found, wrong


@pytest.mark.slow
@also_with_encrypted_databases
@pytest.mark.parametrize("killed", [False, True], ids=["stopped", "killed"])
@pytest.mark.parametrize("name", ["log", "catalog", "state", "objects"])
def test_damage_is_noticed_or_does_no_harm(kinds, tmp_path, name, killed):
    found, wrong = damaged_reads(kinds[name], name, killed, tmp_path)
    assert not wrong
    assert found > SEEDS // 20 or (name, killed) == ("catalog", True), "it is all in the WAL, of which it needs nothing"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("place", "safeguard", "without", "name", "killed"),
    [
        (page_checksums, "connect", partial(page_checksums.connect, checked=False), "objects", False),
        (log, "hash_of", lambda _: b"", "log", False),
        (log_end_marker.LogEndMarker, "read", lambda _: None, "log", True),
        (node_state, "_hash", lambda _: b"", "state", False),
    ],
    ids=["checksums of pages", "hashes of entries", "the end of the log", "hashes of documents"],
)
def test_each_safeguard_is_needed(kinds, tmp_path, monkeypatch, place, safeguard, without, name, killed):
    monkeypatch.setattr(place, safeguard, without)
    assert damaged_reads(kinds[name], name, killed, tmp_path)[1]
