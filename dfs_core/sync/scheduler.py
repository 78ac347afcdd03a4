"""Choose when the steps of a continuous sync are carried out: in their pass, beside later passes, or not yet.

The scheduler only delays steps, and never changes a decision. It keeps these invariants:

- A step that is left out is recorded nowhere in the sync base, and its key is compared again later.
- A pass does nothing with a key whose transfer was in flight at any time during its comparison. The listing, the disk
  and the sync base may show different moments of that transfer.
- The latest comparison of a key counts: it replaces the key's queued step, and cancels a transfer that has lost its
  source.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Protocol

from dfs_core.client.api.client import Client
from dfs_core.client.exclusions.excludes import is_ignore_file
from dfs_core.client.filename_key_mapping import folder_key, folders_above
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found, has_mtime
from dfs_core.client.local_files.partial_files import Afterwards
from dfs_core.client.transfers import rate_limit
from dfs_core.errors import InvalidInput
from dfs_core.limits import KIB, MIB
from dfs_core.sync.changing_files import ChangingFiles
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.pending_changes import PendingChanges
from dfs_core.sync.plan.batches import with_matching_files, with_packed_files
from dfs_core.sync.plan.steps import HoldReason, Step, SyncAction, holding, transfer_size
from dfs_core.sync.transfer_queue import Batch, TransferQueue
from dfs_core.sync.tree_diff import is_at_or_below

PASS_BYTES = 2 * MIB  # a pass itself transfers this much, which takes two seconds at 8 Mbit/s
_PASS_S = 2.0  # under a lower limit, it transfers only what takes this long
POLL_S = 15.0
_TINY_BYTES = 16 * KIB  # such files do not count, since comparing them again would cost more than their transfer
_REPEATS_MAX = 2  # how often a transfer is repeated because its file changed, before that is reported as a failure
_TRANSFERS = (SyncAction.STORE, SyncAction.RETRIEVE)


class BatchRunner(Protocol):
    """Carries out a batch with a client, and returns whether a file changed meanwhile (`Synchroniser.transfer`)."""

    async def __call__(self, batch: Batch, client: Client, *, may_repeat: bool) -> bool: ...


class Scheduler:
    """Delays the steps of one continuously synced folder. A pass calls the public methods in the order given here."""

    def __init__(self, client: Client, changes: PendingChanges, transfer: BatchRunner, rest_unit_s: float) -> None:
        self._changes, self._transfer = changes, transfer
        self._changing = ChangingFiles(rest_unit_s)
        self._queue = TransferQueue(client, self._transfer_batch, self._batch_ended)
        self.on_progress: Callable[[], None] = lambda: None  # called when a transfer has moved data or has ended
        self.error: Exception | None = None  # of a batch; it affects all files
        self.may_delay = True  # false while a run carries out an answer of the user, which no later run would know
        self._began_s, self._began_ns = 0.0, 0  # the start of the current comparison, by the loop's and the wall clock
        self._waiting: dict[str, Step] = {}  # files that are still changing
        self._removals: dict[str, Step] = {}  # removals that wait for the upload of a new file
        self._refused: dict[str, Step] = {}  # uploads that did not fit into the cluster; retried like any failed file
        self.over_quota: dict[str, Step] = {}  # the same for a quota; `quota_room` decides which removals wait for them
        self._after_transfer: dict[str, set[str]] = {}  # by key in flight: the keys to compare when it has ended
        self._new_uploads: list[Step] = []  # the new files that the current pass does not upload itself
        self._held_once: set[str] = set()  # removals that have waited for a changing file
        self._repeats = Counter[str]()
        self._needs_checkpoint = False  # a batch has created versions, and no pass is scheduled to record that

    @property
    def has_transfers(self) -> bool:
        return bool(self._queue.in_flight)

    @property
    def is_idle(self) -> bool:
        """Whether no step is waiting, queued or in flight, apart from those that wait for room."""
        return not (self._queue.in_flight or self._waiting or (self._removals and not self._refused))

    def pending(self) -> Iterator[Step]:
        """Yield the steps that are in flight, queued or waiting."""
        return chain(self._queue.steps(), self._waiting.values(), self._removals.values())

    def transfers(self) -> Iterator[Step]:
        """Yield the steps that are in flight or queued."""
        return self._queue.steps()

    def batches(self) -> list[Batch]:
        return [*self._queue.in_flight]

    async def drain(self) -> None:
        await self._queue.drain()

    async def close(self) -> None:
        self.on_progress = lambda: None  # a cancelled transfer must not look like a finished one
        await self._queue.close()

    # -- the calls of a pass

    def comparison_begins(self) -> None:
        self._began_s, self._began_ns = asyncio.get_running_loop().time(), time.time_ns()
        self._queue.started = {key for batch in self._queue.in_flight for key in batch.keys}
        self._changing.forget_quiet(self._began_s)

    async def with_delayable_files(self, seen: Observation, steps: list[Step]) -> list[Step]:
        """Return `steps` with those of the packed files that may have to wait, since a batch is never delayed."""
        if not seen.new_files.file_count:
            return steps
        busy = set(self._queue.started)
        in_flight = (step for batch in self._queue.in_flight for step in batch.steps)
        uploading = {_identity(step.pair.found) for step in in_flight if step.action is SyncAction.STORE}

        def may_wait(step: Step) -> bool:
            key, found, _ = step.pair
            if step.size > _TINY_BYTES or is_at_or_below(key, busy):
                return True
            if found is None:
                return False
            age_s = (self._began_ns - found.facts.st_mtime_ns) / 1e9
            is_changing = key in self._changes.open_keys or not self._changing.is_at_rest(key, step.size, age_s)
            return is_changing or _identity(found) in uploading

        return await asyncio.to_thread(with_packed_files, seen, steps, may_wait)

    async def hold_transfers_in_flight(
        self, seen: Observation, steps: list[Step], abandoned: list[Found]
    ) -> list[Step]:
        """Replace the earlier steps of the compared keys, and hold those of `steps` that would disturb a transfer.

        The files whose downloads are cancelled are added to `abandoned`, since their directories may be empty now.
        """
        busy = set(self._queue.started)
        is_compared = partial(is_at_or_below, others=set(seen.compared_keys))
        self._queue.discard(is_compared)
        self.over_quota = {key: step for key, step in self.over_quota.items() if not is_compared(key)}
        self._waiting = {key: step for key, step in self._waiting.items() if not is_compared(key)}
        self._removals = {key: step for key, step in self._removals.items() if not is_compared(key)}
        self._refused = {key: step for key, step in self._refused.items() if not is_compared(key)}
        self._new_uploads = []
        if not busy:
            return steps
        if seen.matching:
            steps = await asyncio.to_thread(with_matching_files, seen, steps, busy)
        seen.obsolete_keys = [key for key in seen.obsolete_keys if key not in busy]
        seen.recovered_uploads = {key: row for key, row in seen.recovered_uploads.items() if key not in busy}
        in_flight = [step for batch in self._queue.in_flight for step in batch.steps]
        compared, renamed = set(filter(is_compared, busy)), _new_names(steps, in_flight)
        # By key of a step that is left out: the key of the transfer that it waits for.
        awaited = _overlapping_keys(steps, in_flight, busy) | renamed | {key: key for key in compared}
        self._new_uploads = [one for one in in_flight if one.pair.entry is None and is_compared(one.pair.key)]
        abandoned += await self._cancel(seen, compared - _with_source(steps, in_flight) - set(renamed.values()))
        still = {key for batch in self._queue.in_flight for key in batch.keys}
        for key, transferred in awaited.items():
            if transferred in still:
                self._after_transfer.setdefault(transferred, set()).add(key)
            else:
                self._changes.add_transferred(key)
        return holding(steps, awaited.keys() | busy, HoldReason.IN_FLIGHT)

    def poll(self, steps: Sequence[Step]) -> None:
        """Compare the files that are in use again soon, because closing a file does not always cause an event."""
        for step in steps:
            if step.is_held_for(HoldReason.IN_USE):
                self._changes.add_at(step.pair.key, asyncio.get_running_loop().time() + POLL_S)

    def hold_changing_files(self, steps: list[Step]) -> list[Step]:
        """Hold the steps of local files that are still changing, and schedule their next comparison."""
        if not self.may_delay:
            return steps
        waits = {}
        for step in filter(_has_local_change, steps):
            key, found, _ = step.pair
            assert found is not None
            old = step.source.step.pair.entry if step.source is not None else None
            if old is not None and has_mtime(found, old):  # it was renamed
                continue
            age_s = (self._began_ns - found.facts.st_mtime_ns) / 1e9
            is_open, is_database = found.key in self._changes.open_keys, step.database is not None
            wait_s = self._changing.wait_s(
                key, found.facts, self._began_s, age_s, is_open=is_open, is_database=is_database
            )
            if wait_s:
                waits[key] = wait_s
        for step in steps if waits else ():
            if step.pair.key in waits:
                self._waiting[step.pair.key] = step
                self._changes.add_at(step.pair.key, self._began_s + waits[step.pair.key])
        return holding(steps, waits, HoldReason.CHANGING)

    def waiting_uploads(self) -> list[Step]:
        """Return the uploads that wait for a quota, or until their files are at rest."""
        changing = {key: step for key, step in self._waiting.items() if step.action is SyncAction.STORE}
        return list((self.over_quota | changing).values())

    def split(self, seen: Observation, steps: list[Step], read_only: Collection[str]) -> tuple[list[Step], list[Step]]:
        """Return the steps that the pass carries out itself, and the transfers that it passes to `start` at its end.

        `read_only` are the keys of the directories that are writable only during the pass.
        """
        if not self.may_delay or seen.summary.stale:  # a stale pass ends with an error, which ends the queue
            return steps, []
        read_only = {*read_only, *(step.pair.key.rpartition("/")[0] for step in steps if _locks_folder(step))}
        large = [step for step in steps if step.action in _TRANSFERS and transfer_size(step) > _TINY_BYTES]
        later, total = {}, 0
        for step in sorted(large, key=transfer_size):
            key = step.pair.key
            is_local_copy = step.action is SyncAction.RETRIEVE and (step.source is not None or step.similar)
            if (
                is_local_copy
                or is_ignore_file(key)
                or step.prerequisite is not None  # its kept copy is reviewed at the end of the pass
                or (step.action is SyncAction.RETRIEVE and is_at_or_below(key, read_only))
            ):
                continue
            total += transfer_size(step)
            if total > rate_limit.bytes_within(_PASS_S, PASS_BYTES):
                later[key] = step
        self._new_uploads += [step for step in later.values() if step.pair.entry is None]
        held = self._hold_removals(steps)
        return [step for step in steps if step.pair.key not in later and step.pair.key not in held], [*later.values()]

    def start(self, seen: Observation, steps: Sequence[Step]) -> None:
        """Queue the transfers that `split` has set aside. The pass must have saved its own results."""
        self._queue.add(seen, steps)
        for step in steps:
            if step.repository:  # its later waves wait for this transfer
                self._after_transfer.setdefault(step.pair.key, set()).add(step.repository)
        self._release_removals()

    @contextlib.contextmanager
    def uploading(self, keys: Collection[str]) -> Iterator[dict[str, int]]:
        """Keep uploads from causing another pass. The block enters each stored version into the yielded dict."""
        versions: dict[str, int] = {}
        self._changes.uploads_begin(keys)
        try:
            yield versions
        finally:
            self._changes.uploads_end(keys, versions)

    # -- removals

    def wait_for_room(self, refused: Iterable[Step], removals: Iterable[Step] = ()) -> None:
        """Keep holding removals, and these too, until the files of the `refused` uploads are stored or gone."""
        self._refused |= {step.pair.key: step for step in refused}
        self._removals |= {step.pair.key: step for step in removals}

    def _hold_removals(self, steps: Sequence[Step]) -> set[str]:
        """Hold back the removals of files that may live on, renamed and changed, in a file that is uploaded later.

        Otherwise the other machines would have neither version meanwhile. Returns the keys of these removals.
        """
        removals = [step for step in steps if step.action is SyncAction.REMOVE]
        if not removals:
            return set()
        changing = [step for step in self._waiting.values() if step.pair.entry is None]
        refused = [step for step in self._refused.values() if step.pair.entry is None]
        is_uploaded, is_changing = _predecessors(self._new_uploads + refused), _predecessors(changing)
        held = {}
        for step in removals:
            # A steady stream of new files must not keep delaying a removal.
            if is_uploaded(step) or (is_changing(step) and step.pair.key not in self._held_once):
                held[step.pair.key] = step
        folders = {folder_key(above) for key in held for above in folders_above(key)}
        held |= {step.pair.key: step for step in removals if step.pair.key in folders}
        self._held_once = self._held_once & self._removals.keys() | held.keys()
        self._removals |= held
        return set(held)

    def _release_removals(self) -> None:
        """Schedule the comparison of the held removals, once no new file is queued, in flight or refused."""
        if self._removals and not self._refused and not any(step.pair.entry is None for step in self._queue.steps()):
            due_s = min(filter(None, map(self._changes.due_s, self._waiting)), default=0.0)
            for key in self._removals:
                self._changes.add_at(key, due_s)

    # -- transfers

    async def _cancel(self, seen: Observation, keys: Collection[str]) -> list[Found]:
        """Cancel the transfers of `keys`, delete what their downloads have left on disk, and return those files."""
        abandoned: list[Found] = []
        batches = [batch for batch in self._queue.in_flight if any(key in keys for key in batch.keys)]
        await self._queue.cancel(batches)
        for step in chain.from_iterable(batch.steps for batch in batches):
            self._changes.add(step.pair.key)
            if step.action is SyncAction.RETRIEVE and step.pair.key in keys:
                abandoned += await asyncio.to_thread(_discard_download, seen, step.pair.key)
        return abandoned

    async def _transfer_batch(self, batch: Batch, client: Client) -> None:
        batch.on_progress = self.on_progress
        if batch.steps[0].action is SyncAction.RETRIEVE:
            self._changes.downloading.update(batch.keys)
        may_repeat = all(self._repeats[key] < _REPEATS_MAX for key in batch.keys)
        needs_repeat = await self._transfer(batch, client, may_repeat=may_repeat)
        for key in batch.keys:
            repeats = self._repeats.pop(key, 0)
            if needs_repeat and may_repeat:
                self._repeats[key] = repeats + 1
                self._changes.add(key)

    def _batch_ended(self, batch: Batch, error: BaseException | None) -> None:
        self._changes.downloading.difference_update(batch.keys)
        for key in batch.keys:
            for other in self._after_transfer.pop(key, ()):
                self._changes.add_transferred(other)
        self.wait_for_room(batch.refused)
        self.over_quota |= {step.pair.key: step for step in batch.over_quota}
        self._release_removals()
        self._schedule_checkpoint(batch)
        if isinstance(error, Exception):
            self.error = error
            self._changes.add_all(error)
        self.on_progress()

    def _schedule_checkpoint(self, ended: Batch) -> None:
        """Schedule a minimal pass after the last queued upload, because only a pass advances the `sync_checkpoint`.

        Without it, an uploaded file that a user purges would count as lost by the cluster, and be uploaded again.
        """
        self._needs_checkpoint |= ended.has_stored
        is_uploading = any(batch.steps[0].action is SyncAction.STORE for batch in self._queue.in_flight)
        if self._needs_checkpoint and not is_uploading:
            self._needs_checkpoint = False
            self._changes.add_transferred(folder_key(ended.seen.root.key))


def _new_names(steps: Sequence[Step], in_flight: Sequence[Step]) -> dict[str, str]:
    """Return the new keys of files that were renamed during their upload, each with the key that is being uploaded."""
    uploads = {_identity(one.pair.found): one.pair.key for one in in_flight if one.action is SyncAction.STORE}
    new = (step.pair for step in steps if step.action is SyncAction.STORE and step.pair.entry is None)
    return {key: old for key, found, _ in new if (old := uploads.get(_identity(found), key)) != key}


def _overlapping_keys(steps: Sequence[Step], in_flight: Sequence[Step], busy: Collection[str]) -> dict[str, str]:
    """Return the keys of the steps whose path overlaps that of a transfer, each with the key of that transfer.

    These are the files of a directory that has taken a file's name, and directories that a download may have created.
    """
    downloads = set(busy).difference(one.pair.key for one in in_flight if one.action is SyncAction.STORE)
    created = {folder_key(above): key for key in downloads for above in folders_above(key)}
    found = {}
    for step in steps:
        key, action = step.pair.key, step.action
        if other := next((above for above in folders_above(key) if above in busy), None):
            found[key] = other
        elif action is SyncAction.STORE and key in created:
            found[key] = created[key]
    return found


def _with_source(steps: Sequence[Step], in_flight: Sequence[Step]) -> set[str]:
    """Return the keys of the transfers in flight whose file still exists on the sending side and is not excluded."""
    actions = {one.pair.key: one.action for one in in_flight}
    return {
        key
        for key, found, entry in (step.pair for step in steps)
        if key in actions and (found if actions[key] is SyncAction.STORE else entry) is not None
    }


def _discard_download(seen: Observation, key: str) -> list[Found]:
    """Delete the temporary file of a cancelled download, and return the file if that worked. Does blocking I/O."""
    with contextlib.suppress(OSError, InvalidInput):
        path = seen.path(key, replaces_link=True)
        Afterwards().clear(path)
        return [Found(str(path), key, disk.lstat(path.parent))]
    return []


def _predecessors(new_files: Sequence[Step]) -> Callable[[Step], bool]:
    """Return a test for whether a removed file has about the size of one of `new_files`, and is not in their way."""
    magnitudes = {step.size.bit_length() + offset for step in new_files for offset in (-1, 0, 1)}
    keys = {step.pair.key for step in new_files}
    folders = {above for key in keys for above in folders_above(key)}

    def is_predecessor(step: Step) -> bool:
        key = step.pair.key
        is_alike = not step.is_folder and step.size.bit_length() in magnitudes and not is_ignore_file(key)
        return is_alike and key not in folders and not is_at_or_below(key, keys)

    return is_predecessor


def _has_local_change(step: Step) -> bool:
    """Return whether the step would upload or set aside a local file that was changed since the last sync."""
    key, found, _ = step.pair
    if found is None or step.is_folder or is_ignore_file(key):  # other files must not overtake an ignore file
        return False
    if step.action in (SyncAction.RETRIEVE, SyncAction.TOUCH):  # a sync that only downloads undoes local changes
        return step.base is not None and step.base.mtime_ns != found.facts.st_mtime_ns
    return step.action in (SyncAction.STORE, SyncAction.CONFLICT)


def _locks_folder(step: Step) -> bool:
    """Return whether the step makes a local directory read-only."""
    entry = step.pair.entry
    return step.action is SyncAction.RETRIEVE and step.is_folder and entry is not None and not entry.mode & stat.S_IWUSR


def _identity(found: Found | None) -> tuple[int, int]:
    assert found is not None
    return found.facts.st_dev, found.facts.st_ino
