"""Give up all lost files at once (`dfs-core lost --give-up-all`).

A survey counts the lost versions for the question to the user. `give_up_lost_files` then searches again, and changes
only the versions that both searches have found. Both work in batches, and keep only the numbers of the versions.
"""

from __future__ import annotations

import time
from array import array
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dfs_core.client.api.version_notes import note_given_up
from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.operations.conditional_removal import remove_if_current
from dfs_core.errors import DfsError, KeyNotFound, QuotaExceeded, Refused
from dfs_core.limits import LOOKUP_KEYS_MAX, METADATA_OPS_IN_FLIGHT
from dfs_core.model.history.fallback import Fallback, Standing
from dfs_core.model.ids import is_hidden
from dfs_core.problems.cluster_kinds import GC_PAUSED
from dfs_core.problems.health_kinds import DISK_LOST
from dfs_core.problems.name_lists import NAMES_MAX

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.admin_messages import HealthItem
    from dfs_core.encoding.control_messages import KeyEntry

BATCH_VERSIONS = 2048
_BUCKETS = 4096


class VersionNumbers:
    """A set of version numbers that needs eight bytes for each."""

    def __init__(self) -> None:
        self._buckets: defaultdict[int, array[int]] = defaultdict(lambda: array("q"))

    def add(self, number: int) -> None:
        self._buckets[number % _BUCKETS].append(number)

    def __contains__(self, number: int) -> bool:
        return number in self._buckets[number % _BUCKETS]


@dataclass
class LostFiles:
    """The result of a survey. A version is lost if one of its chunks is on no node and on no missing disk."""

    versions: int = 0
    files: int = 0  # whose current version is among `versions`
    names: list[str] = field(default_factory=list)  # the first of `files`
    names_with_old_versions: list[str] = field(default_factory=list)  # the first keys of the other versions
    files_by_folder: dict[str, int] = field(default_factory=dict)  # for the first folders at the top level
    spared: int = 0  # unreadable versions that an offline node or a missing disk may have
    too_old: list[str] = field(default_factory=list)  # the names of such nodes that only need an upgrade
    numbers: VersionNumbers = field(default_factory=VersionNumbers)

    @property
    def is_uncertain(self) -> bool:
        return self.spared > 0

    def add(self, item: HealthItem, *, is_current: bool) -> None:
        self.versions += 1
        self.numbers.add(item.version)
        if is_hidden(item.key):  # such as a part of an unfinished upload
            return
        names = self.names if is_current else self.names_with_old_versions
        if len(names) < NAMES_MAX and item.key not in names:
            names.append(item.key)
        if not is_current:
            return
        self.files += 1
        folder, slash, _ = item.key.partition("/")
        if slash and (folder in self.files_by_folder or len(self.files_by_folder) < NAMES_MAX):
            self.files_by_folder[folder] = self.files_by_folder.get(folder, 0) + 1


@dataclass(frozen=True)
class IntactVersion:
    """The earlier version `entry` of the given-up file at `key`."""

    key: str
    entry: KeyEntry
    expires_ms: int = 0  # set if the file was removed, so that only its history has the version

    @property
    def is_set_back(self) -> bool:
        return not self.expires_ms


@dataclass
class GivenUp:
    """What `give_up_lost_files` has done."""

    restored: int = 0  # files that got an earlier version
    removed: int = 0  # files without a version to go back to
    deleted: int = 0  # versions
    left: int = 0  # versions that still cannot be read
    failures: list[str] = field(default_factory=list)  # the first reasons for that

    def add_failure(self, key: str, reason: str) -> None:
        if len(self.failures) < NAMES_MAX:
            self.failures.append(f"{key}: {reason}")


async def is_deletion_paused(client: Client) -> bool:
    """Return whether a recovery has paused deletions, so that no version can be given up."""
    return any(problem.kind == GC_PAUSED.name for problem in (await client.status()).problems)


async def survey_lost_files(client: Client) -> LostFiles:
    """Count the lost versions and files, by asking the nodes about every chunk. Changes nothing."""
    lost = LostFiles()
    with confirmed_reads():
        async for lost_items, spared in _unreadable_batches(client):
            lost.spared += spared
            current_numbers = await _current_numbers(client, lost_items)
            for item in lost_items:
                lost.add(item, is_current=item.version in current_numbers)
    if lost.is_uncertain:
        lost.too_old = [peer.name for peer in await client.peers() if peer.too_old and peer.capacity]
    return lost


async def give_up_lost_files(
    client: Client,
    lost: LostFiles,
    progress: Callable[[int, int], None] = lambda _done, _total: None,
    report: Callable[[IntactVersion], None] = lambda _intact: None,
) -> GivenUp:
    """Delete the versions of the survey `lost` that are still lost.

    A file whose current version is among them is first set back to an earlier version, or removed. `report` gets each
    of these files that has an intact version. `progress` gets the number of deleted versions and their total. An
    interrupted run can be repeated.
    """
    outcome = GivenUp()
    removed_ms = next(each.value for each in (await client.settings()).settings if each.name == "removed_ms")
    with confirmed_reads():
        async for lost_items, spared in _unreadable_batches(client):
            confirmed_items = [item for item in lost_items if item.version in lost.numbers]
            deleted_before = outcome.deleted
            await _Batch(client, lost, outcome, report, removed_ms).give_up(confirmed_items)
            outcome.left += spared + len(lost_items) - (outcome.deleted - deleted_before)
            progress(outcome.deleted, lost.versions)
    return outcome


async def _unreadable_batches(client: Client) -> AsyncIterator[tuple[list[HealthItem], int]]:
    """Yield some lost versions at a time, with the number of unreadable ones that may still exist somewhere."""
    batch: list[HealthItem] = []
    async for item in client.short_files(copyless=True):
        batch.append(item)
        if len(batch) == BATCH_VERSIONS:
            yield await _without_spared(client, batch)
            batch = []
    if batch:
        yield await _without_spared(client, batch)


async def _without_spared(client: Client, unreadable: list[HealthItem]) -> tuple[list[HealthItem], int]:
    # Nodes report the chunks of a missing disk as lost, and no node knows which chunks these are.
    health = await client.health()
    lacks_disk = any(problem.kind == DISK_LOST.name for problem in health.problems)
    lost_items = [] if lacks_disk else [item for item in unreadable if item.lost]
    return lost_items, len(unreadable) - len(lost_items)


async def _current_numbers(client: Client, items: Sequence[HealthItem]) -> set[int]:
    """Return the numbers of the current versions of the keys of `items`."""
    keys = sorted({item.key for item in items})
    numbers = set()
    for start in range(0, len(keys), LOOKUP_KEYS_MAX):
        for result in await client.find_files(keys[start : start + LOOKUP_KEYS_MAX]):
            if not isinstance(result, DfsError):
                numbers.add(result[0].version)
            elif not isinstance(result, KeyNotFound):
                raise result
    return numbers


class _Batch:
    """Gives up some versions. The note comes first, so that no sync sees a change without it."""

    def __init__(
        self,
        client: Client,
        lost: LostFiles,
        outcome: GivenUp,
        report: Callable[[IntactVersion], None],
        removed_ms: int,
    ) -> None:
        self._client, self._lost, self._outcome = client, lost, outcome
        self._report, self._removed_ms = report, removed_ms
        self._numbers_by_key: defaultdict[str, list[int]] = defaultdict(list)

    async def give_up(self, items: Sequence[HealthItem]) -> None:
        for item in items:
            self._numbers_by_key[item.key].append(item.version)
        await note_given_up(self._client, self._numbers_by_key)
        current_numbers = await _current_numbers(self._client, items)
        current_items = (item for item in items if item.version in current_numbers)
        await run_concurrently(as_async(current_items), self._replace_or_leave, METADATA_OPS_IN_FLIGHT)
        await run_concurrently(as_async(self._numbers_by_key), self._delete_versions, METADATA_OPS_IN_FLIGHT)

    async def _replace_or_leave(self, item: HealthItem) -> None:
        try:
            await self._replace(item)
        except (*PER_FILE_ERRORS, QuotaExceeded) as error:
            self._outcome.add_failure(item.key, str(error))
            del self._numbers_by_key[item.key]

    async def _replace(self, item: HealthItem) -> None:
        """Make an intact version or a removal current instead of the lost version, unless the file has changed."""
        intact = await self._intact_version(item)
        if intact and intact.is_set_back:
            await self._client.restore(item.key, intact.entry.version, expects=item.version)
            self._outcome.restored += 1
        else:
            await remove_if_current(self._client, item.key, item.version)
            self._outcome.removed += not is_hidden(item.key)
        if intact and not is_hidden(item.key):
            self._report(intact)

    async def _intact_version(self, item: HealthItem) -> IntactVersion | None:
        """Return the version to which the file of `item` is set back, or else its newest intact one, or None.

        Raises Refused if the former has become unreadable since the survey, as when a node goes offline.
        """
        fallback = Fallback(item.key)
        removal_ms = int(time.time() * 1000)  # a version expires with the first removal after it
        newest = None
        async with aclosing(self._client.history(item.key)) as rows:
            async for row in rows:
                is_allowed = fallback.standing(row) is Standing.IN_PLACE
                if row.version >= item.version:
                    continue
                if row.removed:
                    removal_ms = min(removal_ms, row.stored_ms)
                    continue
                if (is_allowed or not newest) and await self._is_readable(row):
                    if is_allowed:
                        return IntactVersion(item.key, row)
                    newest = IntactVersion(item.key, row, removal_ms + self._removed_ms)
                elif is_allowed and row.version not in self._lost.numbers:
                    raise Refused("unreadable", f"its earlier version {row.version} cannot be read at the moment")
        return newest

    async def _is_readable(self, row: KeyEntry) -> bool:
        return not row.chunks or bool((await self._client.stat(row.key, row.version)).entry.copies)

    async def _delete_versions(self, key: str) -> None:
        numbers = self._numbers_by_key[key]
        deleted = await self._client.give_up_versions(key, numbers, is_noted=True)
        self._outcome.deleted += len(deleted)
        if len(deleted) < len(numbers):
            self._outcome.add_failure(key, "a locked version cannot be deleted yet")
