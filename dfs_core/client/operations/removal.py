"""Plan and execute the removal or purge of files and folders.

The node selects the keys, and lists the versions of a purge. The removal then names exactly those keys. A purge, and
the repetition of a lost request, spare each file that has changed since the plan. A key counts as removed only if the
node has said so or, after a repetition, if its history shows it.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence, Sized
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, groupby
from typing import TYPE_CHECKING

from dfs_core.client.api.swap_files import delete_from_shared
from dfs_core.client.connections.connection import naming_unanswered, with_reconnect
from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.conditional_removal import removal_obstacle, remove_if_current
from dfs_core.client.operations.ending_settings import ending_settings
from dfs_core.client.operations.execution import UNANSWERED, Caller, KeyEffect, Outcome, current_entry, gather_each
from dfs_core.client.operations.warning_types import EarlierNames, OperationWarning, SettingsEnd, VersionsKept, of_type
from dfs_core.encoding.control_messages import KeysRemoved
from dfs_core.encoding.trash_messages import PlannedRemoval, RemovalPage, SwapFile
from dfs_core.errors import DfsError, PeerError, VersionChanged
from dfs_core.limits import PURGE_NAMES_MAX
from dfs_core.model.ids import check_key
from dfs_core.model.s3.bucket_settings import bucket_of_entry

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client

KEYS_PER_REQUEST = 1000


@dataclass
class RemovalPlan:
    """A removal of the keys in `entries`. `missing` has the names that stand for nothing.

    `folders` has the keys of each folder that was named. A purge spares versions with a number above `up_to`.
    With `is_conditional`, a key that has another version by then is not removed. Of the `swap_files` of a
    purge, those that go entirely are in `entries` too.
    """

    purge: bool = False
    entries: dict[str, PlannedRemoval] = field(default_factory=dict)
    missing: list[str] = field(default_factory=list)
    warnings: list[OperationWarning] = field(default_factory=list)
    up_to: int = 0
    folders: dict[str, list[str]] = field(default_factory=dict)
    is_conditional: bool = False
    swap_files: list[SwapFile] = field(default_factory=list)

    @classmethod
    def of_file(cls, key: str, version: int) -> RemovalPlan:
        """Return the plan for a file whose current `version` the caller has just read, without asking the node."""
        return cls(entries={key: PlannedRemoval(key, version)})

    async def execute(self, call: Caller, outcome: Outcome) -> None:
        """Remove the keys in batches. A key that another client has changed does not stop the others."""
        replies: list[KeysRemoved] = []
        try:
            if self.swap_files:  # before their documents, without which a second purge would not find them
                await call(lambda client: with_reconnect(partial(delete_from_shared, client, self.swap_files)))
            # Folder entries go last: a bucket keeps its settings as long as it has files.
            swap_keys = [each.key for each in self.swap_files if each.key in self.entries]
            for batch in _batches(sorted(dict.fromkeys([*swap_keys, *self.entries]), key=_removal_order)):
                replies.append(await self._remove(call, outcome, batch))
        except DfsError as error:
            outcome.stopped_by = error
        if not outcome.errors:  # the plan was carried out, so its warnings are true
            outcome.warnings += [warning for warning in self.warnings if not isinstance(warning, SettingsEnd)]
        else:
            earlier_keys = [reply.earlier_keys for reply in replies]
            outcome.warnings += _rename_warnings(earlier_keys, [reply.kept for reply in replies], self.entries)
        ended_buckets = {bucket_of_entry(effect.key) for effect in outcome.effects}
        ending = of_type(self.warnings, SettingsEnd)
        outcome.warnings += [warning for warning in ending if warning.bucket in ended_buckets]

    async def _remove(self, call: Caller, outcome: Outcome, keys: list[str]) -> KeysRemoved:
        """Remove one batch, and record the result in `outcome`."""
        is_repeated = False  # an earlier attempt may have removed some of the keys

        async def send(client: Client) -> KeysRemoved:
            nonlocal is_repeated
            try:
                if not is_repeated and not self.is_conditional:
                    try:
                        return await (client.purge_planned(keys, self.up_to) if self.purge else client.remove(keys))
                    except VersionChanged:  # the node gives up a purge, perhaps after some keys
                        is_repeated = True
                return await self._remove_unchanged(client, keys)
            except PeerError:  # `with_reconnect` may call `send` again
                is_repeated = True
                raise

        try:
            with naming_unanswered(keys):
                reply = await call(lambda client: with_reconnect(partial(send, client)))
        except DfsError as error:
            if is_repeated or isinstance(error, UNANSWERED):
                outcome.unanswered |= {key: self.entries[key].version for key in keys}
            raise
        for key in reply.removed:
            planned_version = self.entries[key].version if key in self.entries else 0
            outcome.add(KeyEffect(key, None, planned_version))
        missing_keys = [key for key in reply.missing if key in self.entries]
        if missing_keys:
            perhaps_removed = missing_keys if is_repeated else []
            with naming_unanswered(perhaps_removed):
                await self._account_for(call, outcome, missing_keys, is_repeated=is_repeated)
        return reply

    async def _account_for(self, call: Caller, outcome: Outcome, keys: list[str], *, is_repeated: bool) -> None:
        """Record what became of `keys`, which the last request did not find as they were planned."""

        async def obstacle_to(client: Client, key: str) -> DfsError | None:
            entry = self.entries[key]
            # A purge also covers keys that were removed earlier. They have no current version, so their newest counts.
            version = entry.version or max(entry.versions.get(key, [0]))
            return await removal_obstacle(client, key, version, purge=self.purge)

        obstacles = await call(lambda client: gather_each(keys, partial(obstacle_to, client)))
        for key, obstacle in zip(keys, obstacles, strict=True):
            if obstacle is not None:
                outcome.fail(key, obstacle)
            elif is_repeated:  # the earlier attempt has removed it
                outcome.add(KeyEffect(key, None, self.entries[key].version))
            else:
                outcome.missing.append(key)

    async def _remove_unchanged(self, client: Client, keys: list[str]) -> KeysRemoved:
        """Remove those of `keys` that still have their planned versions. The result has the others as missing."""
        reply = KeysRemoved(removed=[], missing=[])

        async def remove(key: str) -> None:
            try:
                if self.purge:
                    purged = await client.purge_planned(key, self.up_to)
                    reply.removed.extend(purged.removed)
                    reply.missing.extend(purged.missing)
                    return
                await remove_if_current(client, key, self.entries[key].version)
                if bucket_of_entry(key) and await current_entry(client, key):
                    return  # the folder entry of a bucket stays as long as the bucket has any file
                reply.removed.append(key)
            except VersionChanged:
                reply.missing.append(key)

        for _, stage in groupby(sorted(keys, key=_removal_order), _removal_order):
            await gather_each([*stage], remove)
        positions = {key: position for position, key in enumerate(keys)}
        reply.removed.sort(key=lambda key: positions[key])
        return reply


def _removal_order(key: str) -> int:
    """Return 0 for a file, and a higher number for a folder entry, the highest for that of a top-level folder."""
    if not is_folder_key(key):
        return 0
    is_top_level = key.count("/") == 1
    return 2 if is_top_level else 1


def _batches(names: list[str]) -> list[list[str]]:
    return [names[start : start + KEYS_PER_REQUEST] for start in range(0, len(names), KEYS_PER_REQUEST)]


async def plan_removal(
    client: Client, files: Iterable[str] = (), folders: Iterable[str] = (), *, purge: bool = False
) -> RemovalPlan:
    """Plan the removal of `files`, and of everything in `folders`. With `purge`, their history is deleted too.

    A name in `folders` without a trailing slash means a file if there is no such folder. Raises Refused if the cluster
    would refuse any part, such as the purge of a locked version.
    """
    plan = RemovalPlan(purge)
    folder_names = list(dict.fromkeys(folders))
    file_names = list(files)
    folder_pages: list[RemovalPage] = []
    file_pages: list[RemovalPage] = []

    async def list_folder(name: str) -> list[RemovalPage]:
        return await _pages(client, [name.rstrip("/")], prefix=True, purge=purge)

    with confirmed_reads():
        listings = await gather_each(folder_names, list_folder)
        for name, listing in zip(folder_names, listings, strict=True):
            folder_pages += listing
            keys = [entry.key for page in listing for entry in page.entries]
            if keys:
                plan.folders[name] = keys
            elif name.endswith("/"):
                plan.missing.append(name.rstrip("/"))
            else:
                file_names.append(name)
        file_keys = list(dict.fromkeys(check_key(name) for name in file_names))
        for batch in _batches(file_keys):
            listing = await _pages(client, batch, prefix=False, purge=purge)
            file_pages += listing
            plan.missing += listing[0].missing  # only the first page has them

    all_pages = [*file_pages, *folder_pages]
    entries = {entry.key: entry for page in all_pages for entry in page.entries}
    named_files = {name: entries[name] for name in file_names if name in entries}
    plan.entries = named_files | entries  # the named files come first, in the order of the caller
    plan.swap_files = _swap_files_of(all_pages, plan.entries)
    plan.up_to = min((page.up_to for page in all_pages), default=0)
    earlier_keys = [name for entry in plan.entries.values() for name in entry.versions]
    plan.warnings = _rename_warnings([earlier_keys], [page.kept for page in all_pages], plan.entries)
    buckets = [bucket for bucket in map(bucket_of_entry, entries) if bucket]
    with confirmed_reads():
        for warnings in await gather_each(buckets, partial(ending_settings, client)):
            plan.warnings += warnings
    return plan


def _swap_files_of(pages: Sequence[RemovalPage], entries: Container[str]) -> list[SwapFile]:
    """Return the swap files of `pages`. One that a page would spare is left out if another page takes it by name."""
    found = [swap_file for page in pages for swap_file in page.swap_files]
    return [each for each in found if each.key not in entries or not (each.is_current or each.only_versions)]


def _rename_warnings(
    earlier_keys: Sequence[Sequence[str]], kept: Sequence[dict[str, str]], purged: dict[str, PlannedRemoval]
) -> list[OperationWarning]:
    """Return the warnings of a purge about renamed files. The first two arguments have one item for each reply.

    `earlier_keys` are former names of purged files. `kept` maps the key of each file that survives, because it was
    renamed, to its purged former name.
    """
    warnings: list[OperationWarning] = []
    distinct_keys = dict.fromkeys(chain.from_iterable(earlier_keys))
    earlier_names = [key for key in distinct_keys if key not in purged and not is_folder_key(key)]
    if earlier_names:
        warnings.append(EarlierNames(earlier_names, _is_cut_off(earlier_keys)))
    renames = chain.from_iterable(of_reply.items() for of_reply in kept)
    survivors = {
        new_key: old_key for new_key, old_key in renames if new_key not in purged and not is_folder_key(old_key)
    }
    if survivors:
        warnings.append(VersionsKept(survivors, _is_cut_off(kept)))
    return warnings


def _is_cut_off(names_by_reply: Iterable[Sized]) -> bool:
    """Return whether a reply has as many names as a node sends at most, so that there may be more."""
    return any(len(names) == PURGE_NAMES_MAX for names in names_by_reply)


async def _pages(client: Client, names: list[str], *, prefix: bool, purge: bool) -> list[RemovalPage]:
    fetch = partial(client.page_removal, names, prefix=prefix, purge=purge)
    first = await fetch()
    if not first.after:
        return [first]
    later = [page async for page in pages_after(fetch, first.after)]
    return [first, *later]
