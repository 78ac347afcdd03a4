"""Write millions of files into the catalogs of stopped nodes, and tiny, valid chunks into their stores.

The rows have the size of real ones, but the manifests are random, so the files cannot be read. Three files have five
chunks. Half of the chunks have a file each, and the others are in packs.
"""

from __future__ import annotations

import os
import random
import shutil
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.commands import AnyCommand, Commit, ManifestPage, encode_batch, encode_command
from dfs_core.limits import MIB
from dfs_core.model.consensus.raft_types import COMMAND, LogEntry
from dfs_core.model.ids import PARTITION_COUNT, Address
from dfs_core.store.durable_io import Disk
from dfs_core.store.local.packs import Packs

CHUNK_BYTES = 64
FILES_IN_ENTRY, ENTRIES_IN_TRANSACTION = 200, 100


def fill(nodes: Sequence[Path], files: int) -> None:
    """Add `files` files in the folders data/00 to data/99 to the data directories `nodes`, which must have packs."""
    first, scratch = nodes[0], nodes[0].parent / "scratch"
    for name in ("packs", "tmp"):
        (scratch / name).mkdir(parents=True)
    for node in nodes:
        for partition in range(PARTITION_COUNT):
            (node / f"chunks/{partition:03x}").mkdir(exist_ok=True)
    logs = [LogStore(node / "log.sqlite") for node in nodes]
    with (
        closing(Applier(first / "catalog.sqlite")) as applier,
        closing(Packs(str(scratch), Disk(), durable=False)) as packs,
    ):
        longest = max(logs, key=lambda log: log.last_index)
        while applier.applied_index < longest.last_index:
            applier.apply(longest.read(applier.applied_index + 1, longest.last_index, MIB))
        step = FILES_IN_ENTRY * ENTRIES_IN_TRANSACTION
        for start in range(0, files, step):
            commits = []
            for number in range(start, min(files, start + step)):
                key = f"data/{number * 100 // files:02}/album-{number // 100:05}/IMG_{number:08}.jpg"
                addresses = [_store_chunk(nodes, packs) for _ in range(2 if number % 3 else 1)]
                commits.append(_commit(key, addresses, applier.applied_index))
            _apply(applier, commits)
        place = applier.place()
    for node, log in zip(nodes, logs, strict=True):
        log.install(place)
        log.close()
        shutil.copytree(scratch / "packs", node / "packs", ignore=shutil.ignore_patterns("deleted"), dirs_exist_ok=True)
        for name in ("chunks.count", "chunks.sums", "expected.sums"):
            (node / name).unlink(missing_ok=True)
        if node != first:
            for old in node.glob("catalog.sqlite*"):
                old.unlink()
            shutil.copy(first / "catalog.sqlite", node)
    shutil.rmtree(scratch)


def _store_chunk(nodes: Sequence[Path], packs: Packs) -> Address:
    data = random.randbytes(CHUNK_BYTES)
    address = Address.of(data)
    if data[0] % 2:
        packs.add([(address, data)])
        return address
    name = f"chunks/{str(address)[:3]}/{address}"
    (nodes[0] / name).write_bytes(data)
    for node in nodes[1:]:
        os.link(f"{nodes[0]}/{name}", f"{node}/{name}")
    return address


def _commit(key: str, addresses: Sequence[Address], as_of: int) -> Commit:
    version_id, now_ms = new_upload_id(), int(time.time() * 1000)
    listed, sealed = b"".join(one.digest for one in addresses), random.randbytes(60 + 36 * len(addresses))
    pages = [ManifestPage(1, listed, CHUNK_BYTES, CHUNK_BYTES, sealed)]
    token, head = random.randbytes(32), random.randbytes(150)
    return Commit(version_id, version_id, key, 5000, 1, 0o644, token, head, pages, 1, as_of, bytes(32), now_ms)


def _apply(applier: Applier, commands: Sequence[AnyCommand]) -> None:
    batches = (commands[at : at + FILES_IN_ENTRY] for at in range(0, len(commands), FILES_IN_ENTRY))
    entries = [
        LogEntry(index, applier.applied_term, COMMAND, encode_batch(0, [*map(encode_command, batch)]))
        for index, batch in enumerate(batches, applier.applied_index + 1)
    ]
    for result in applier.apply(entries):
        assert not result.outcome.reason, result.outcome.text
