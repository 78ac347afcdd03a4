"""Compare what a cluster reports about its space with the disks, and its files with what was acknowledged."""

import asyncio
import shutil
import subprocess
from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from dfs_core.client import Client
from dfs_core.encoding.space_messages import FreeableFound
from dfs_core.limits import KIB
from dfs_core.model.space.space_account import CURRENT, DEAD, DELETED, HELD, ORPHANS, SURPLUS, UNLISTED, SpaceAccount
from tests.process.helpers import addresses_of, keys_of
from tests.process.server.space.small_cluster import SmallCluster, SmallNode
from tests.support.chunks_on_disk import chunks_on_disk
from tests.support.waiting import eventually

TOLERANCE_BYTES = 64 * KIB  # the log keeps growing while the disks are measured
SMALL_BYTES, SMALL_AT_ONCE = 128 * KIB, 64  # the limits of `Client.find_files`


def du(folder: Path) -> int:
    """Return the disk space of `folder`. The exit code is ignored, because files may vanish during the walk."""
    return KIB * int(subprocess.run(["du", "-sk", str(folder)], capture_output=True, check=False).stdout.split()[0])


def _bytes_on_disk(node: SmallNode, addresses: Collection[str]) -> int:
    chunks = [chunk for address, chunk in chunks_on_disk(node.data_dir).items() if address in addresses]
    return sum(chunk.stat().st_size if isinstance(chunk, Path) else chunk.size for chunk in chunks)


def _differences(node: SmallNode, account: SpaceAccount, current: Collection[str]) -> list[str]:
    """Return how `account` differs from the disk of `node`. `current` has the chunk addresses of the current files."""
    try:
        size, in_files = du(node.data_dir), _bytes_on_disk(node, current)
    except FileNotFoundError as error:
        return [f"{node.name} is still deleting: {error}"]
    used, usable = account.used, max(0, shutil.disk_usage(node.disk).free - account.reserve)
    wrong = {
        "it is incomplete": not account.complete or UNLISTED in used,
        f"du reports {size}, not {account.used_bytes}": abs(size - account.used_bytes) > TOLERANCE_BYTES,
        f"current files use {in_files}": not 0 <= in_files - used.get(CURRENT, 0) <= used.get(SURPLUS, 0),
        f"only {usable} are free": account.free > usable + TOLERANCE_BYTES,
        "no upload is running": account.reservations,
    }
    return [f"{text}: {account}" for text, applies in wrong.items() if applies]


async def matching_accounts(
    cluster: SmallCluster,
    client: Client,
    current: Collection[str],
    also: Callable[[FreeableFound], list[str]] = lambda _: [],
) -> FreeableFound:
    """Wait until the accounts match the disks and `also` finds no fault, and return them.

    Waiting is needed because repair and cleanup change the disks between the two measurements.
    """
    found = None

    async def faults() -> list[str]:
        nonlocal found
        for node in cluster.nodes:
            node.check_running()
        found = await client.space()
        accounts = {account.name: account for account in found.accounts}
        measured = [await asyncio.to_thread(_differences, node, accounts[node.name], current) for node in cluster.nodes]
        if texts := [text for texts in measured for text in texts] + also(found):
            await asyncio.sleep(0.5)  # a survey is too expensive for fast polling
        return texts

    await eventually(faults, lambda texts: not texts)
    return found


def not_freed(before: FreeableFound, after: FreeableFound, kinds: Collection[str]) -> list[str]:
    """Return how the accounts `after` fall short of what `before` reported as reclaimable for `kinds`."""
    promised = sum(each.disk_bytes for each in before.kinds if each.kind in kinds)
    gained = 0
    for old, new in zip(before.accounts, after.accounts, strict=True):
        # Repair, snapshots and the log may use the freed space at once.
        needed = new.used.keys() - {ORPHANS, DEAD, SURPLUS}
        growth = {name: max(0, new.used[name] - old.used.get(name, 0)) for name in needed}
        if growth.pop(HELD, 0) or HELD in new.used:  # a vault keeps deleted chunks, so it only must not count as a loss
            gained += max(0, old.used_bytes - new.used_bytes + sum(growth.values()))
        else:
            gained += old.used_bytes - new.used_bytes + sum(growth.values())
    left = [each for each in after.kinds if each.kind in {*kinds, DELETED} and each.disk_bytes > TOLERANCE_BYTES]
    faults = [f"still reclaimable: {each}: {after.accounts}" for each in left]
    if gained < promised - TOLERANCE_BYTES:
        faults.append(f"{promised} bytes were promised, but {gained} freed: {before} became {after}")
    return faults


async def check_files(client: Client, files: Mapping[str, bytes]) -> None:
    """Assert that the cluster has exactly `files`."""
    assert {key for key in await keys_of(client) if not key.endswith("/")} == files.keys()
    small = [key for key, content in files.items() if len(content) <= SMALL_BYTES]
    for start in range(0, len(small), SMALL_AT_ONCE):
        keys = small[start : start + SMALL_AT_ONCE]
        for key, (_, content) in zip(keys, await client.find_files(keys, small=True), strict=True):
            is_intact = (content or await client.retrieve(key)) == files[key]
            assert is_intact, key
    for key in files.keys() - small:
        is_intact = await client.retrieve(key) == files[key]  # pytest would need minutes to show the difference
        assert is_intact, key


class ChunkAddresses:
    """Looks up the chunks of files, once for each key and content."""

    def __init__(self) -> None:
        self._known: dict[tuple[str, int], list[str]] = {}

    async def of(self, client: Client, files: Mapping[str, bytes]) -> set[str]:
        """Return the addresses of the chunks of `files`."""
        chunked = [(key, hash(content)) for key, content in files.items() if len(content) > 4 * KIB]
        for file in chunked:
            if file not in self._known:
                self._known[file] = await addresses_of(client, file[0])
        return {address for file in chunked for address in self._known[file]}
