"""Keep the reader, the specification and their README (`dfs_core.reader`) beside this node's chunks.

They are compared once after each start, and when a disk is added or returns. The disk is awake at these times, and
nothing touches it afterwards. The node itself never uses the copies, so a failure is only logged and retried. They are
not flushed either: the next start replaces a copy that a power cut has damaged.
"""

from __future__ import annotations

import asyncio
import shutil
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from pathlib import Path

from dfs_core import reader
from dfs_core.disk.damage_tolerant_open import read_small
from dfs_core.disk.file_replacement import Flush, replacing
from dfs_core.errors import StoreError, StoreFull
from dfs_core.limits import RESERVE_BYTES_MIN
from dfs_core.reader.originals import original
from dfs_core.server.node_info import NodeInfo
from dfs_core.store.blocking_io import finish_in_thread
from dfs_core.store.disks.node_disk import NodeDisk
from dfs_core.store.objects.object_url import ObjectUrl
from dfs_core.store.open import owned_objects
from dfs_core.util.task_record import TaskRecord

RETRY_S, RETRY_S_MAX = 60.0, 86_400.0  # the pause doubles, so that a disk that refuses the files can sleep

Place = NodeDisk | Path | str  # an added disk, the data directory, or the URL of a bucket


class ReaderCopies:
    """Writes the copies to the data directory, to each added disk and to the bucket."""

    def __init__(self, info: NodeInfo) -> None:
        self._info = info
        self._renewed: set[Place] = set()
        # The node's list of tasks does not get this record, because a failure must not become a problem of the node.
        self._task = TaskRecord("reader_copies", "put the reader and its README beside the chunks")

    async def run(self) -> None:
        """Renew the copies until cancelled."""
        changed = self._info.disks.have_changed if self._info.disks else asyncio.Event()
        retry_s = RETRY_S
        while True:
            changed.clear()
            failures = await self._renew_all()
            if failures:
                self._task.failed(StoreError("; ".join(failures)))
            else:
                self._task.succeeded()
            with suppress(TimeoutError):
                async with asyncio.timeout(retry_s if failures else None):
                    await changed.wait()
            retry_s = RETRY_S if changed.is_set() else min(2 * retry_s, RETRY_S_MAX)

    async def _renew_all(self) -> list[str]:
        """Renew the copies in each place that was not handled yet, and return the failures."""
        places = self._places()
        self._renewed &= places.keys()  # a disk that returns may have been changed
        failures: list[str] = []
        for place, renew in places.items():
            if place in self._renewed:
                continue
            try:
                failed = await renew()
            except Exception as error:  # noqa: BLE001 - no failure of these copies may stop the node
                failed = [str(error)]
            failures += failed
            if not failed:
                self._renewed.add(place)
        return failures

    def _places(self) -> dict[Place, Callable[[], Awaitable[list[str]]]]:
        config, disks = self._info.config, self._info.disks
        places: dict[Place, Callable[[], Awaitable[list[str]]]] = {}
        places[config.data_dir] = partial(finish_in_thread, _renew_in, config.data_dir)
        for disk in disks.store.disks if disks else ():
            if disk.entry.id and disk.takes_chunks:
                places[disk] = partial(_renew_on_disk, disk)
        if config.chunks:
            places[config.chunks] = partial(_renew_in_bucket, config.chunks, str(self._info.node))
        return places


async def _renew_on_disk(disk: NodeDisk) -> list[str]:
    return await disk.call(lambda _: asyncio.to_thread(_renew_in, disk.directory, is_added_disk=True))


async def _renew_in_bucket(address: str, node: str) -> list[str]:
    """Renew the copies in a daemon thread, so that the process can end while the service hangs."""
    outcome: Future[None] = Future()
    outcome.set_running_or_notify_cancel()

    def renew() -> None:
        try:
            _renew_objects(address, node)
        except Exception as error:  # noqa: BLE001 - raised in the task that waits
            outcome.set_exception(error)
        else:
            outcome.set_result(None)

    done = asyncio.wrap_future(outcome)
    threading.Thread(target=renew, name="reader copies", daemon=True).start()
    await done
    return []


def _renew_objects(address: str, node: str) -> None:
    objects = owned_objects(address, node)
    for name in reader.FILE_NAMES:
        content = original(name)
        with suppress(ValueError):  # the object is too large or damaged
            if objects.get(name, len(content)) == content:
                continue
        if directory := ObjectUrl.parse(address).directory:
            _check_room(directory)
        objects.put(name, content)


def _renew_in(directory: Path, *, is_added_disk: bool = False) -> list[str]:
    """Renew the copies in the directory of a chunk store. Returns the failures, which must not count against a disk."""
    modes = {directory / name: 0o600 for name in reader.FILE_NAMES}
    if is_added_disk:  # its top shows nothing but a directory that only the node's user can open
        modes[directory.parent / reader.README_NAME] = 0o644
    failures = []
    for path, mode in modes.items():
        try:
            _renew_file(path, mode, directory / "tmp")
        except (OSError, StoreFull) as error:
            failures.append(str(error))
    return failures


def _renew_file(path: Path, mode: int, temporary_dir: Path) -> None:
    """Replace `path` unless it is current. An empty mount point has no `temporary_dir`, so nothing is written there."""
    content = original(path.name)
    with suppress(OSError):
        if read_small(path, len(content) + 1) == content:
            return
    _check_room(temporary_dir)
    temporary = temporary_dir / path.name
    temporary.unlink(missing_ok=True)
    with replacing(path, temporary, Flush.NOTHING, clean_up=True):
        temporary.touch(mode, exist_ok=False)
        temporary.write_bytes(content)
        with suppress(OSError):  # FAT has no modes
            temporary.chmod(mode)


def _check_room(directory: Path) -> None:
    """Raise StoreFull if the log may need the last free space. A full chunk store leaves more than that."""
    if shutil.disk_usage(directory).free < RESERVE_BYTES_MIN // 2:
        raise StoreFull(f"the disk of {directory} is full")
