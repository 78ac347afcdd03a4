"""Write the new refs and the copy that `rules.survivors` asks for, on the losing side and before its state goes."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.concurrent_work import as_async, run_concurrently
from dfs_core.client.connections.paged_listing import pages
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.download_destination import IfExists, Place
from dfs_core.client.local_files.partial_files import PartialFile
from dfs_core.client.local_files.safe_renames import FinalName
from dfs_core.client.units.git.names import GitFileRole, path_of, role_of
from dfs_core.client.units.git.rules import Survivors
from dfs_core.client.units.git.state import own_files, ref_file
from dfs_core.limits import METADATA_OPS_IN_FLIGHT

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.control_messages import KeyEntry

_COPIED = (
    GitFileRole.STATE,
    GitFileRole.OBJECT,
)  # a copy needs its own objects, since `git gc` in the original does not see its refs
_BLOCK_BYTES = 1 << 20


def rescue_on_disk(repository: str, kept: Survivors) -> None:
    """Write into the git directory with the path `repository`. Does blocking I/O."""
    for ref in kept.refs:
        _create(repository, ref.name, [ref_file(ref.tip)], mode=0)
    if not kept.whole_copy:
        return
    for found in own_files(repository, _COPIED):
        name = f"{kept.whole_copy}/{found.key}"
        if not disk.lexists(path_of(repository, name)):
            with disk.reader(found.path) as file:
                _create(repository, name, iter(partial(file.read, _BLOCK_BYTES), b""), found.facts.st_mode)


def _create(repository: str, name: str, blocks: Iterable[bytes], mode: int) -> None:
    path = Path(path_of(repository, name))
    for folder in reversed(path.parents[: name.count("/")]):
        with contextlib.suppress(FileExistsError):
            disk.mkdir(folder)
    final_name = FinalName.choose(path, Place(path, IfExists.FAIL))
    file = PartialFile.create(path)
    try:
        for block in blocks:
            file.append(memoryview(block))
        file.finish(mode=mode, mtime_ns=time.time_ns(), put=final_name.put)
    finally:
        file.discard()


async def rescue_in_cluster(client: Client, repository: str, kept: Survivors) -> None:
    """Write into the git directory with the key `repository`."""
    for ref in kept.refs:
        await client.store(f"{repository}/{ref.name}", ref_file(ref.tip))
    if not kept.whole_copy:
        return
    stored = {entry.key: entry async for page in pages(client, f"{repository}/") for entry in page.entries}

    async def copy(entry: KeyEntry) -> None:
        name = entry.key[len(repository) + 1 :]
        target = f"{repository}/{kept.whole_copy}/{name}"
        if role_of(name) in _COPIED and target not in stored:
            await client.copy(entry.key, target, entry.version)

    await run_concurrently(as_async(stored.values()), copy, METADATA_OPS_IN_FLIGHT)


def rescue_notes(repository: str, kept: Survivors) -> Iterator[str]:
    """Yield the sentences that say where the loser's commits are. `repository` is its path or key."""
    for ref in kept.refs:
        if ref.name != ref.original:
            yield f"{repository}: {ref.original} has commits that the other side lacks; they are kept as {ref.name}"
    if kept.whole_copy:
        yield (
            f"{repository}: both sides have changed this repository; the replaced state is kept in its directory "
            f"{kept.whole_copy}, from which 'git fetch' gets the branches"
        )
