"""Plan and execute the removal or purge of files and folders.

The node selects the keys, and lists the versions of a purge. The removal then names exactly those keys. A purge, and
the repetition of a lost request, spare each file that has changed since the plan. A key counts as removed only if the
node has said so or, after a repetition, if its history shows it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby
from typing import TYPE_CHECKING

from dfs_core.client.connections.connection import naming_unanswered, with_reconnect
from dfs_core.client.connections.paged_listing import pages, pages_after
from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.conditional_removal import Remover, removal_obstacle
from dfs_core.client.operations.ending_settings import ending_settings
from dfs_core.client.operations.execution import UNANSWERED, Caller, KeyEffect, Outcome, current_entry, gather_each
from dfs_core.client.operations.warning_types import EarlierNames, OperationWarning, SettingsEnd, VersionsKept, of_type
from dfs_core.encoding.control_messages import KeyEntry, KeysRemoved
from dfs_core.encoding.trash_messages import PlannedRemoval, RemovalPage
from dfs_core.errors import DfsError, KeyNotFound, PeerError, Refused, VersionChanged
from dfs_core.limits import PURGE_NAMES_MAX
from dfs_core.model.ids import check_key
from dfs_core.model.s3.bucket_settings import bucket_of_entry

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client

KEYS_PER_REQUEST = 1000


@dataclass
class RemovalPlan:
    """A removal of the keys in `entries`. `missing` has the names that stand for nothing.

    A node before release 0.11.0 cannot plan. `up_to` is then 0, the entries list no versions, and a purge names its
    `folders` instead of their keys. With `is_conditional`, a key that has another version by then is not removed.
    """

    purge: bool = False
    entries: dict[str, PlannedRemoval] = field(default_factory=dict)
    missing: list[str] = field(default_factory=list)
    warnings: list[OperationWarning] = field(default_factory=list)
    up_to: int = 0
    folders: dict[str, list[str]] = field(default_factory=dict)
    is_conditional: bool = False

    @classmethod
    def of_file(cls, key: str, version: int) -> RemovalPlan:
        """Return the plan for a file whose current `version` the caller has just read, without asking the node."""
        return cls(entries={key: PlannedRemoval(key, version)})

    async def execute(self, call: Caller, outcome: Outcome) -> None:
        """Remove the keys in batches. A key that another client has changed does not stop the others."""
        folders = self.folders if self.purge and not self.up_to else {}
        below = {key for keys in folders.values() for key in keys}
        # Folder entries go last: a bucket keeps its settings as long as it has files.
        keys = sorted((key for key in self.entries if key not in below), key=_removal_order)
        replies: list[KeysRemoved] = []
        try:
            for names, prefix in ((keys, False), ([*folders], True)):
                for batch in _batches(names):
                    replies.append(await self._remove(call, outcome, batch, prefix=prefix))
        except DfsError as error:
            outcome.stopped_by = error
        if self.up_to and not outcome.errors:
            outcome.warnings += [one for one in self.warnings if not isinstance(one, SettingsEnd)]
        else:
            earlier = [reply.earlier_keys for reply in replies]
            outcome.warnings += _rename_warnings(earlier, [reply.kept for reply in replies], self.entries)
        ended = {bucket_of_entry(effect.key) for effect in outcome.effects}
        outcome.warnings += [one for one in of_type(self.warnings, SettingsEnd) if one.bucket in ended]

    async def _remove(self, call: Caller, outcome: Outcome, names: list[str], *, prefix: bool) -> KeysRemoved:
        keys = [key for folder in names for key in self.folders[folder]] if prefix else names
        is_repeated = False

        async def send(client: Client) -> KeysRemoved:
            nonlocal is_repeated
            try:
                if not (is_repeated or self.is_conditional):
                    with contextlib.suppress(VersionChanged):  # the node gives up a purge, perhaps after some keys
                        return await self._remove_together(client, names, prefix=prefix)
                    is_repeated = True
                return await self._remove_unchanged(client, keys)
            except PeerError:
                is_repeated = True
                raise

        try:
            with naming_unanswered(keys):
                reply = await call(lambda client: with_reconnect(partial(send, client)))
        except DfsError as error:
            if is_repeated or isinstance(error, UNANSWERED):
                outcome.unanswered |= {key: self.entries[key].version for key in names if key in self.entries}
            raise
        for key in reply.removed:
            outcome.add(KeyEffect(key, None, self.entries[key].version if key in self.entries else 0))
        if left := [key for key in reply.missing if key in self.entries]:
            with naming_unanswered(left if is_repeated else []):
                await self._account_for(call, outcome, left, is_repeated=is_repeated)
        return reply

    async def _account_for(self, call: Caller, outcome: Outcome, keys: list[str], *, is_repeated: bool) -> None:
        """Record what became of `keys`, which the last request did not find as they were planned."""

        async def obstacle_to(client: Client, key: str) -> DfsError | None:
            entry = self.entries[key]
            version = entry.version or max(entry.versions.get(key, [0]))
            return await removal_obstacle(client, key, version, purge=self.purge)

        obstacles = await call(lambda client: gather_each(keys, partial(obstacle_to, client)))
        for key, obstacle in zip(keys, obstacles, strict=True):
            if obstacle is not None:
                outcome.fail(key, obstacle)
            elif is_repeated:
                outcome.add(KeyEffect(key, None, self.entries[key].version))
            else:
                outcome.missing.append(key)

    async def _remove_together(self, client: Client, names: list[str], *, prefix: bool) -> KeysRemoved:
        if not self.purge:
            return await client.remove(names)
        if self.up_to:
            return await client.purge_planned(names, self.up_to)
        return await client.remove(names, prefix=prefix, purge=True)

    async def _remove_unchanged(self, client: Client, keys: list[str]) -> KeysRemoved:
        """Remove those of `keys` that still have their planned versions. The result has the others as missing."""
        reply = KeysRemoved([], [])
        remover = Remover(client)

        async def remove(key: str) -> None:
            try:
                if self.purge:
                    purged = await self._purge_unchanged(client, key)
                    reply.removed.extend(purged.removed)
                    reply.missing.extend(purged.missing)
                    return
                await remover.remove(key, self.entries[key].version)
                if not (bucket_of_entry(key) and await current_entry(client, key)):  # it stays as long as any file
                    reply.removed.append(key)
            except VersionChanged:
                reply.missing.append(key)

        for _, stage in groupby(sorted(keys, key=_removal_order), _removal_order):
            await gather_each([*stage], remove)
        reply.removed.sort(key={key: index for index, key in enumerate(keys)}.__getitem__)
        return reply

    async def _purge_unchanged(self, client: Client, key: str) -> KeysRemoved:
        if self.up_to:
            return await client.purge_planned(key, self.up_to)
        now = await current_entry(client, key)
        if now and now.version != self.entries[key].version:
            return KeysRemoved([], [key])
        return await client.remove(key, purge=True)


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
    plan, names, files = RemovalPlan(purge), [*dict.fromkeys(folders)], [*files]
    found: list[RemovalPage] = []
    with confirmed_reads():
        listings = await gather_each(names, lambda name: _pages(client, [name.rstrip("/")], prefix=True, purge=purge))
        for name, listing in zip(names, listings, strict=True):
            if keys := [entry.key for page in listing for entry in page.entries]:
                plan.folders[name] = keys
            elif name.endswith("/"):
                plan.missing.append(name.rstrip("/"))
            else:
                files.append(name)
        for batch in _batches([*dict.fromkeys(map(check_key, files))]):
            listing = await _pages(client, batch, prefix=False, purge=purge)
            found += listing
            plan.missing += listing[0].missing
    found += [page for listing in listings for page in listing]
    entries = {entry.key: entry for page in found for entry in page.entries}
    plan.entries = {key: entries[key] for key in files if key in entries} | entries  # in the order of the caller
    plan.up_to = min((page.up_to for page in found), default=0)
    earlier = [name for entry in plan.entries.values() for name in entry.versions]
    plan.warnings = _rename_warnings([earlier], [page.kept for page in found], plan.entries)
    with confirmed_reads():
        ending = await gather_each([*filter(None, map(bucket_of_entry, entries))], partial(ending_settings, client))
    plan.warnings += [warning for each in ending for warning in each]
    return plan


def _rename_warnings(
    earlier: Sequence[Sequence[str]], kept: Sequence[dict[str, str]], purged: dict[str, PlannedRemoval]
) -> list[OperationWarning]:
    """Return the warnings about renamed files, from the fields `earlier_keys` and `kept` of several replies."""
    warnings: list[OperationWarning] = []
    if names := [*dict.fromkeys(key for each in earlier for key in each if not (key in purged or is_folder_key(key)))]:
        warnings.append(EarlierNames(names, any(len(each) == PURGE_NAMES_MAX for each in earlier)))
    if moved := {now: old for each in kept for now, old in each.items() if not (now in purged or is_folder_key(old))}:
        warnings.append(VersionsKept(moved, any(len(each) == PURGE_NAMES_MAX for each in kept)))
    return warnings


async def _pages(client: Client, names: list[str], *, prefix: bool, purge: bool) -> list[RemovalPage]:
    fetch = partial(client.page_removal, names, prefix=prefix, purge=purge)
    try:
        first = await fetch()
    except Refused as error:
        if error.reason != "version":
            raise
        return [await _page_from_listings(client, names, prefix=prefix, purge=purge)]
    if not first.after:
        return [first]
    later = [page async for page in pages_after(fetch, first.after)]
    return [first, *later]


async def _page_from_listings(client: Client, names: list[str], *, prefix: bool, purge: bool) -> RemovalPage:
    """Select the keys of a removal through a node that cannot plan it."""

    async def newest(name: str) -> KeyEntry | None:
        try:
            entry = (await client.page_history(name, limit=1)).entries[0]
        except KeyNotFound:
            return None
        return entry if purge or not entry.removed else None

    missing: list[str] = []
    if prefix:
        listings = (pages(client, f"{names[0]}/", removed=removed) for removed in (False, True)[: 1 + purge])
        entries = [entry for listing in listings async for page in listing for entry in page.entries]
    else:
        found = await gather_each(names, newest)
        entries = [entry for entry in found if entry]
        missing = [name for name, entry in zip(names, found, strict=True) if not entry]
    return RemovalPage(
        [PlannedRemoval(one.key, 0 if one.removed else one.version) for one in entries], "", missing, {}, 0
    )
