"""The record of acknowledged files, and its comparison with what a cluster returns."""

import asyncio
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec
from blake3 import blake3

from dfs_core.client import Client, DfsError, KeyEntry
from dfs_core.limits import MIB

REMOVED = "removed"
_BATCH_FILES = 256
_BATCH_BYTES = 4 * MIB
_READERS = 4


class Record(msgspec.Struct, frozen=True):
    """`digest` is computed from the original, never taken from dfs. `version` is 0 if the writer does not learn it."""

    key: str
    digest: str
    size: int = 0
    version: int = 0


def digest_of(path: Path) -> str:
    hasher = blake3()
    with path.open("rb") as file:
        while block := file.read(MIB):
            hasher.update(block)
    return hasher.hexdigest()


class Ledger:
    """Everything that was acknowledged, in order. It is also kept in `file`."""

    def __init__(self, file: Path) -> None:
        self._file = file
        file.touch()
        self.records = msgspec.json.Decoder(Record).decode_lines(file.read_bytes())

    def add(self, *records: Record) -> None:
        self.records += records
        with self._file.open("ab") as file:
            file.write(msgspec.json.Encoder().encode_lines(records))

    def distinct_bytes(self, prefix: str) -> int:
        return sum({each.digest: each.size for each in self.records if each.key.startswith(prefix)}.values())

    async def verify(self, client: Client) -> str:
        """Download every file and every numbered version, and return a summary. Raises AssertionError if one is wrong.

        Numbers matter because a repeated backup stores a lost file again, which would hide the loss.
        """
        latest = {each.key: each for each in self.records}
        listed = {entry.key: entry async for entry in client.keys("") if entry.key in latest}
        found = await _current_digests(client, listed.values())
        wrong = [(each, found.get(key)) for key, each in latest.items() if found.get(key, REMOVED) != each.digest]

        current = {(key, entry.version) for key, entry in listed.items()}
        older = {each for each in self.records if each.version and (each.key, each.version) not in current}
        for each in older:
            digest = await _stored_digest(client, each.key, each.version)
            if digest != each.digest:
                wrong.append((each, digest))

        assert not wrong, f"{len(wrong):,} of {len(latest):,} files are wrong: {wrong[:20]}"
        size = sum(entry.size for entry in listed.values())
        removed = len(latest) - len(listed)
        return f"{len(listed):,} files ({size:,} bytes), {len(older):,} older versions and {removed:,} removals"


async def _current_digests(client: Client, entries: Iterable[KeyEntry]) -> dict[str, str]:
    digests = {}
    batches = _batches(entries)

    async def read() -> None:
        for batch in batches:
            if len(batch) > 1:
                for entry, file in zip(batch, await client.retrieve_files(batch), strict=True):
                    if file.known:
                        digests[entry.key] = blake3(file.content).hexdigest()
            for entry in batch:
                if entry.key not in digests:
                    digests[entry.key] = await _stored_digest(client, entry.key, entry.version)

    await asyncio.gather(*(read() for _ in range(_READERS)))
    return digests


def _batches(entries: Iterable[KeyEntry]) -> Iterator[list[KeyEntry]]:
    batch: list[KeyEntry] = []
    size = 0
    for entry in entries:
        if len(batch) == _BATCH_FILES or size + entry.size > _BATCH_BYTES:
            yield batch
            batch = []
            size = 0
        batch.append(entry)
        size += entry.size
    yield batch


async def _stored_digest(client: Client, key: str, version: int) -> str:
    """Return the digest of a downloaded version, or the error."""
    hasher = blake3()
    try:
        async with client.retrieve_stream(key, version=version) as blocks:
            async for block in blocks:
                hasher.update(block)
    except DfsError as error:
        return repr(error)
    return hasher.hexdigest()
