"""Plan what `store -r` does to a stored git directory besides uploading files."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Iterator, Mapping

import msgspec

from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.routine_notes import Routine
from dfs_core.client.units.git.leftovers import leftover_names
from dfs_core.client.units.git.names import GitFileRole, holds_refs, is_git_directory, name_in, path_of, role_of
from dfs_core.client.units.git.removal_notes import Removal, removal_of
from dfs_core.client.units.git.rescue import rescue_notes
from dfs_core.client.units.git.rules import Survivors, falsifying, survivors
from dfs_core.client.units.git.state import Base, Read, State, own_files
from dfs_core.encoding.control_messages import KeyEntry


class UploadPlan(msgspec.Struct):
    """What to write before the state of the git directory `key` is uploaded, and what to remove afterwards."""

    key: str
    kept: Survivors = msgspec.field(default_factory=Survivors)
    state: list[KeyEntry] = msgspec.field(default_factory=list)
    objects: list[KeyEntry] = msgspec.field(default_factory=list)
    foreign_refs: list[str] = msgspec.field(default_factory=list)  # those of another directory, which stay
    removal: Removal = msgspec.field(default_factory=Removal)

    def notes(self, *, is_dry_run: bool) -> Iterator[str]:
        yield from rescue_notes(self.key, self.kept)
        if self.foreign_refs:
            yield Routine(f"{self.key}: keeps what another directory has stored: {', '.join(self.foreign_refs)}")
        yield from self.removal.notes(self.key, is_dry_run=is_dry_run)


async def plan_upload(
    path: str, base: Base, stored: Mapping[str, KeyEntry], read: Read, *, is_repacked: bool
) -> UploadPlan:
    """Plan the upload of the git directory `path` over git's `stored` files. `is_repacked` says that a pack is new."""
    files = {found.key: found for found in await asyncio.to_thread(list, own_files(path))}
    local = await State.on_disk(files)
    plan = UploadPlan(base.key)
    # Without a new pack, a missing object was lost, and the stored one may be the last copy.
    examined = [name for name in stored if is_repacked or role_of(name) is not GitFileRole.OBJECT]
    gone = await asyncio.to_thread(_missing, path, [name for name in examined if name not in files])
    unknown = {name for name in examined if not await base.has_version(name, stored[name])}
    unknown = {name for name in unknown if role_of(name) is not GitFileRole.TRANSIENT}
    foreign = {name for name in unknown if not is_folder_key(name)}
    has_foreign_state = any(role_of(name) is GitFileRole.STATE for name in foreign)
    replaced = None
    if has_foreign_state and await _only_adds(local, stored, foreign):
        plan.kept = Survivors(unknown)
    elif has_foreign_state:
        leftovers = await leftover_names(stored, read)
        valid = {name: entry for name, entry in stored.items() if name not in leftovers}
        replaced = await State.in_cluster(valid, read, local)
        plan.kept = await survivors(replaced, local, base)
        foreign -= leftovers | falsifying(foreign, local)
    staying = foreign | plan.kept.files
    plan.foreign_refs = [name for name in gone if name in staying and holds_refs(name)]
    plan.foreign_refs += [ref.name for ref in plan.kept.refs if ref.name == ref.original]
    for name in gone:
        if name in staying or name in plan.foreign_refs:
            continue
        if role_of(name) is not GitFileRole.OBJECT:
            plan.state.append(stored[name])
        elif not plan.kept and not plan.foreign_refs:
            plan.objects.append(stored[name])
    with contextlib.suppress(*PER_FILE_ERRORS):  # the upload replaces an unreadable ref
        replaced = replaced or await State.in_cluster(stored, read, local)
        removed = [name_in(base.key, entry.key) for entry in (*plan.state, *plan.objects)]
        plan.removal = await removal_of(replaced, local, plan.kept, removed)
    return plan


async def _only_adds(local: State, stored: Mapping[str, KeyEntry], foreign: Collection[str]) -> bool:
    """Return whether `local` replaces no stored file, and has none of the `foreign` ones, such as their HEAD.

    It is then no other state of the repository, but completes the stored one, as the files of `recovery files --lost`.
    """
    common = [name for name in local.names if name in stored]
    return all([name not in foreign and stored[name].hash == await local.hash(name) for name in common])


def _missing(repository: str, names: list[str]) -> list[str]:
    """Return the locks among `names`, and those that the git directory lacks. Does blocking I/O."""

    def is_missing(name: str) -> bool:
        path = path_of(repository, name)
        has_other_type = disk.lexists(path) and disk.is_dir(path) != is_folder_key(name)
        return role_of(name) is GitFileRole.TRANSIENT or has_other_type or disk.is_absent(path)

    missing = list(filter(is_missing, names))
    return missing if is_git_directory(repository) else []
