"""Undo and redo for changes to keys, without overwriting anything that another client has stored since.

Every request names the version that must be current (`expects`), so the node rejects it if the key has changed.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections import UserList
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from dfs_core.client import DfsError, KeyEntry, KeyNotFound, NotFound, Refused, VersionChanged
from dfs_core.client.connections.connection import is_node_unreachable
from dfs_core.client.connections.read_scope import confirmed_reads, own_folders_only
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.operations.folder_transfer import transfer_folder
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import NoResponse, SourceError, to_source_error
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge

UNDO_MAX = 20
RECENT_S = 120.0  # an older step is undone only after a confirmation
CONCURRENCY = 256  # concurrent requests; the log commits this many in one batch
SKIPPED_NAMED = 20  # keys listed by name when an undo skips some; the rest are only counted
COPY_TIMEOUT_S = 3600.0  # per file: in a folder with more copies, its chunks are replicated first
_REST = "rest of the "
Item = TypeVar("Item")


class Change(NamedTuple):
    """The effect of an action on one key, in terms of version numbers.

    - `by` is the version that the action created or, for a removal, the version that was current when it began.
    - `now` is the version that an undo expects to be current, or 0 if the key is removed. It changes when a later step
      is undone, because that restores the content as a new version.
    - `over` is the version that the action replaced, or 0 if there was none.
    """

    by: int
    now: int
    over: int = 0


def made(version: int, over: int = 0) -> Change:
    """Return the `Change` of an action that created `version`, replacing the version `over` (0 for a new key)."""
    return Change(version, version, over)


def removed(version: int) -> Change:
    """Return the `Change` of an action that removed a key whose current version was `version`."""
    return Change(version, 0)


Group = dict[str, Change]  # changes that are undone together, such as the source and destination of a move


def _is_creation(group: Group) -> bool:
    """Return whether `group` has only made new keys, so that reverting it restores nothing."""
    return all(change.now and not change.over for change in group.values())


class UndoStep(NamedTuple):
    """One entry of the undo or redo stack. `description` names the action in messages, as in "move of a.txt".

    `folders` has the old and new name of each folder that the step moved. `at` is when it ended (monotonic).
    """

    description: str
    changes: Sequence[Group]
    folders: Sequence[tuple[str, str]] = ()
    at: float = 0.0
    on_undone: Callable[[], None] | None = None

    @property
    def keys(self) -> tuple[str, ...]:
        return tuple(key for group in self.changes for key in group)

    def rest(self, left: Sequence[Group]) -> UndoStep:
        """Return the step of which only the changes `left` remain, after the others were reverted."""
        is_whole = len(left) == len(self.changes) or self.description.startswith(_REST)
        return self._replace(description=self.description if is_whole else _REST + self.description, changes=left)

    @property
    def new_files(self) -> list[str]:
        """The files that the step created, other than by a move. Reverting the step deletes them."""
        return [key for group in filter(_is_creation, self.changes) for key in group if not is_folder_key(key)]

    @property
    def replaced_files(self) -> list[str]:
        changes = (item for group in self.changes for item in group.items())
        return [key for key, change in changes if change.now and change.over and not is_folder_key(key)]


class Reversal:
    """Reverts the changes of one `UndoStep`. It records its own changes in `changes`, so that they can be reverted in
    turn.
    """

    def __init__(self) -> None:
        self.changes: list[Group] = []
        self.skipped: list[str] = []  # keys that were skipped because they have changed since the step
        self.copied: dict[tuple[str, int], int] = {}  # (key, version) -> the new version that restored its content

    async def revert(self, client: Client, group: Group) -> None:
        """Restore the keys of `group` to their state before the step that is being reverted.

        Each finished key is removed from `group`, so only those that need a retry remain. If any key has changed since
        the step, the whole group is skipped. Raises NotFound if a version that must be restored is no longer kept.
        """
        try:
            with confirmed_reads():
                plan = await self._plan(client, group)
        except NotFound as error:  # a retry cannot succeed
            restores = not _is_creation(group)
            group.clear()
            if not isinstance(error, KeyNotFound):
                raise
            if restores:  # not even its history is left
                raise NotFound(f"{error.key} has been purged and cannot be restored") from error
            return  # the purge has deleted the file already
        inverse: Group = {}
        self.changes.append(inverse)
        if len(plan) == 2 and await self._move_back(client, group, dict(plan), inverse):
            return
        # Restore keys before removing others, so that a moved file exists under some name at all times.
        for key, before in sorted(plan, key=lambda planned: planned[1] is None):
            # Record the removal in advance. If the response is lost, the opposite step checks whether it happened.
            if before is None:
                inverse[key] = removed(group[key].now)
            try:
                inverse[key] = await _revert_key(client, key, before, group[key].now)
            except VersionChanged:
                self.skipped.append(key)
                # Skip the group's other keys too, for both undo and redo: one of them may be the only remaining name of
                # a moved file.
                group.clear()
                inverse.clear()
                return
            if before is not None:
                self.copied[key, before.version] = inverse[key].now
            del group[key]

    async def is_kept(self, client: Client, group: Group) -> bool:
        """Return whether the cluster still has the versions that `revert` would restore. Nothing is changed."""
        try:
            with confirmed_reads():
                await self._plan(client, dict(group))
        except NotFound:
            return _is_creation(group)
        return True

    async def _move_back(
        self, client: Client, group: Group, plan: Mapping[str, KeyEntry | None], inverse: Group
    ) -> bool:
        """Revert a move by moving the file back, so that its history and its number of copies follow it.

        If the move had overwritten another file, that file is restored too. Returns False, and changes nothing, if the
        changes in `group` are not a move.
        """
        target, source = sorted(group, key=lambda key: (bool(group[key].now), plan[key] is None))
        before, replaced, version, over = plan[target], plan[source], group[source].now, group[target].now
        if before is None or not version or (over and replaced is not None):
            return False
        try:
            stored = await client.move(source, target, version, expects=over)
        except Refused as error:
            if error.reason not in ("changed", "moved", "source"):
                raise
            self.skipped.append(target if isinstance(error, VersionChanged) else source)
            group.clear()
            return True
        inverse |= {target: made(stored.version, over), source: removed(version)}
        self.copied[target, before.version] = stored.version
        del group[target]
        if replaced is not None:
            group[source] = group[source]._replace(now=0, over=replaced.version)  # what is left for a retry
            try:
                restored = await _revert_key(client, source, replaced, 0)
            except VersionChanged:
                self.skipped.append(source)
            else:
                inverse[source] = Change(stored.version, restored.now, version)
                self.copied[source, replaced.version] = restored.now
        group.clear()
        return True

    async def _plan(self, client: Client, group: Group) -> list[tuple[str, KeyEntry | None]]:
        """Return the keys of `group` that need reverting, each with the entry to restore (None to remove the key).

        Keys that need no change are removed from `group`. If any key has changed since the step, `group` is emptied and
        the result is empty.
        """
        plan: list[tuple[str, KeyEntry | None]] = []
        skipped: list[str] = []
        is_moved_back = False
        for key, change in [*group.items()]:
            entries = await _history(client, key, change)
            current = 0 if entries[0].removed else entries[0].version
            if current == change.by and not change.now:
                del group[key]  # the removal got no response, and did not take effect
                continue
            before = await _with_hash(client, _before(key, entries, change))
            if current == change.now:
                plan.append((key, before))
            elif await _is_reverted(client, entries[0], before):
                del group[key]  # an earlier attempt reverted this key, but its response was lost
                if before is not None:
                    self.copied[key, before.version] = entries[0].version
                    is_moved_back = not change.now
            elif is_moved_back and not current and before is not None:  # only the replaced file is still missing
                group[key] = change._replace(now=0, over=before.version)
                plan.append((key, before))
            else:
                skipped.append(key)
        if skipped:
            self.skipped += skipped
            group.clear()
            return []
        return plan

    def renumber(self, steps: Sequence[UndoStep]) -> None:
        """Update the version numbers that the earlier `steps` expect, so that they can still be undone.

        Reverting a step stores the old content under a new version number. Without this update, the earlier steps would
        treat that version as another client's change and skip the key.
        """
        for step in steps:
            for group in step.changes:
                for key, change in group.items():
                    group[key] = change._replace(now=self.copied.get((key, change.now), change.now))


async def _is_any_kept(client: Client, groups: Sequence[Group]) -> bool:
    reversal = Reversal()
    if await reversal.is_kept(client, groups[0]):  # the usual case, which needs only one request
        return True
    return any(await asyncio.gather(*(reversal.is_kept(client, group) for group in groups[1:])))


async def _changed_keys(client: Client, groups: Sequence[Group]) -> set[str]:
    """Return the keys whose version in `groups` is no longer current. One page of the listing settles many keys."""
    expected = {key: change.now for group in groups for key, change in group.items() if change.now}
    keys, changed, after = sorted(expected), set(expected), ""
    while (at := bisect_right(keys, after)) < len(keys):
        with confirmed_reads(), own_folders_only():
            page = await client.page_keys(after=max(after, keys[at][:-1]), folders=True)
        changed -= {entry.key for entry in page.entries if entry.version == expected.get(entry.key)}
        if not (after := page.after):
            break
    return changed


async def _history(client: Client, key: str, change: Change) -> list[KeyEntry]:
    """Return the versions of `key`, newest first, going back at least to the one before `change`.

    The newest two have their hashes, so that one request is usually enough. Raises NotFound if the key has no history.
    """
    down_to = change.by if change.now or change.over else change.by + 1
    page = await client.page_history(key, limit=2, hashes=True)
    entries = [*page.entries]
    while page.before and entries[-1].version >= down_to:
        page = await client.page_history(key, page.before)
        entries += page.entries
    return entries


def _before(key: str, entries: Sequence[KeyEntry], change: Change) -> KeyEntry | None:
    """Return the version that `key` had before `change`, or None if the key did not exist then.

    `entries` is the key's history, newest first. Raises NotFound if that version is no longer kept.
    """
    if change.now or change.over:
        found = next((entry for entry in entries if entry.version < change.by), None)
        if change.over and (found is None or found.version < change.over):
            raise NotFound(f"the replaced version of {key} is no longer kept")
        return None if found is None or found.removed else found
    # The step's tombstone is the first one after `change.by`. Other clients may have stored and removed the key again
    # since then.
    later = [at for at, entry in enumerate(entries) if entry.removed and entry.version > change.by]
    under = entries[later[-1] + 1 :] if later else ()
    if not under or under[0].version < change.by:
        raise NotFound(f"the removed version of {key} is no longer kept")
    return under[0]


async def _with_hash(client: Client, entry: KeyEntry | None) -> KeyEntry | None:
    """Return `entry` with its hash and attributes. Raises NotFound if that version is no longer kept."""
    if entry is None or entry.hash:
        return entry
    page = await client.page_history(entry.key, entry.version + 1, 1, hashes=True)
    if not page.entries or page.entries[0].version != entry.version:
        raise NotFound(f"version {entry.version} of {entry.key} is no longer kept")
    return page.entries[0]


async def _is_reverted(client: Client, newest: KeyEntry, before: KeyEntry | None) -> bool:
    """Return whether the key's `newest` version already matches `before` (None if the key should not exist)."""
    if before is None or newest.removed:
        return before is None and newest.removed
    found = await _with_hash(client, newest)
    return found is not None and _content(found) == _content(before)


def _content(entry: KeyEntry) -> tuple[object, ...]:
    """Return the properties of a version that `_revert_key` restores, for comparing two versions."""
    return entry.hash, entry.mode, entry.mtime_ns


async def _revert_key(client: Client, key: str, before: KeyEntry | None, now: int) -> Change:
    """Make the content of `before` the current version of `key`, or remove the key if `before` is None.

    Raises VersionChanged unless the key's current version is `now` (0 if the key must not exist).
    """
    if before is None:
        from dfs_core.client.operations.conditional_removal import remove_if_current  # here for a faster start

        await remove_if_current(client, key, now)
        return removed(now)
    stored = await client.copy(before.key, before.key, before.version, expects=now)
    return made(stored.version, now)


def upload_step(names: str, made: Mapping[str, int], over: Mapping[str, int]) -> UndoStep:
    """Return the step for an upload, whose files `names` describes in messages.

    `made` maps the keys to their new versions, and `over` to the versions that they replaced.
    """
    return UndoStep(f"upload of {names}", _UploadChanges(made, over))


class _UploadChanges(UserList[Group]):
    """The changes of an upload. They take ten times the memory of its versions, so they are built on first use."""

    def __init__(self, made: Mapping[str, int], over: Mapping[str, int]) -> None:
        self._made, self._over = made, over

    @cached_property
    def data(self) -> list[Group]:  # type: ignore[override]
        return [{key: Change(now, now, self._over.get(key, 0))} for key, now in self._made.items()]

    def __getitem__(self, index: Any) -> Any:
        return self.data[index]


class UndoStack:
    """The undo and redo stacks for the changes that this dashboard has made to the keys of one cluster.

    The stacks are lost when the dashboard exits. After that, older versions can still be restored from each key's
    history.
    """

    def __init__(self, bridge: Bridge) -> None:
        self.bridge = bridge
        self._steps: list[UndoStep] = []
        self._undone: list[UndoStep] = []
        self._running: list[str] = []
        self.is_last_action = False  # whether the user has done nothing else since the last step or reversal

    @property
    def busy_message(self) -> str:
        """A message that names a change to keys that is still running, or "" if there is none."""
        return self._running[0] if self._running else ""

    @contextmanager
    def running(self, message: str) -> Iterator[None]:
        self._running.append(message)
        try:
            yield
        finally:
            self._running.remove(message)
            self.bridge.show_changes_soon()

    @contextmanager
    def record_changes(self, description: str, folders: Sequence[tuple[str, str]] = ()) -> Iterator[list[Group]]:
        """Record an action as one undoable step. The `with` block appends its changes to the yielded list.

        The changes made so far can be undone even if the block fails. The arguments are those of `UndoStep`.
        """
        done: list[Group] = []
        with self.running(f"The {description} is still running; press {KEY_OF['undo']} when it is done."):
            try:
                yield done
            finally:
                if done:
                    self.push(UndoStep(description, done, folders))

    def push(self, step: UndoStep) -> None:
        self._steps.append(step._replace(at=self.bridge.now()))
        self.is_last_action = True
        del self._steps[:-UNDO_MAX]
        self._undone.clear()

    def joined(self, earlier: UndoStep | None, step: UndoStep) -> UndoStep:
        """Return the upload `step` together with its `earlier` attempt, if that can be undone, and unstack the latter.

        Of a key that someone has changed between the two, only the later upload can be undone.
        """
        found = next((each for each in self._steps if earlier and each.changes is earlier.changes), None)
        if found is None:
            return step
        self._steps[:] = [each for each in self._steps if each is not found]
        changes = {key: change for group in found.changes for key, change in group.items()}
        for group in step.changes:
            for key, change in group.items():
                first = changes.get(key)
                changes[key] = first._replace(now=change.now) if first and first.now == change.over else change
        return step._replace(changes=[{key: change} for key, change in changes.items()])

    def next_undo(self) -> tuple[str, ...]:
        """Return the keys that `undo` would change, or an empty tuple if there is nothing to undo."""
        return self._steps[-1].keys if self._steps else ()

    def unexpected_undo(self) -> UndoStep | None:
        """Return the step that `undo` would revert if the user must confirm that, or else None.

        That is so if files would be deleted, if the step is old, or if an action that cannot be undone has followed it.
        """
        if not self._steps:
            return None
        step = self._steps[-1]
        is_recent = self.is_last_action and self.bridge.now() - step.at <= RECENT_S
        return step if step.new_files or not is_recent else None

    async def drop_if_purged(self, step: UndoStep) -> bool:
        """Remove `step` from the undo stack if no version that it would restore is kept, and return whether it was.

        Any client can purge versions, and they expire, so only a node knows. Raises SourceError if none responds.
        """
        for start in range(0, len(step.changes), CONCURRENCY):
            if await self.bridge.source.call(partial(_is_any_kept, groups=step.changes[start : start + CONCURRENCY])):
                return False
        self._steps[:] = [each for each in self._steps if each is not step]
        return True

    async def revertible(self, step: UndoStep) -> UndoStep:
        """Return `step` without the keys that have changed since, which an undo leaves alone. Raises SourceError."""
        changed = await self.bridge.source.call(partial(_changed_keys, groups=step.changes), wait_s=None)
        return step._replace(changes=[group for group in step.changes if changed.isdisjoint(group)])

    def next_redo(self) -> UndoStep | None:
        """Return the step that `redo` would repeat, or None if there is nothing to redo."""
        return self._undone[-1] if self._undone else None

    def record_upload(self, names: str, made: Mapping[str, int]) -> None:
        """Record the upload of new files as an undoable step, and tell the user. See `upload_step`."""
        self.push(upload_step(names, made, {}))
        self.bridge.announce(f"{names} {'is' if len(made) == 1 else 'are'} stored; {KEY_OF['undo']} undoes it")

    async def undo(self) -> None:
        """Undo the last step. Changes that fail but can be retried, as when nodes are offline, stay on the stack."""
        await self._revert(self._steps, self._undone, ":undo", "Undid the {}", f"{KEY_OF['redo']} redoes it")

    async def redo(self, step: UndoStep | None = None) -> None:
        """Redo the step that was undone last, without uploading any data.

        If `step` is given and is no longer the next one to redo, only log a warning.
        """
        if step is not None and self.next_redo() is not step:
            self.bridge.note(
                Level.WARNING, f"The {step.description} was not redone: another change was made in the meantime"
            )
            return
        await self._revert(self._undone, self._steps, ":redo", "Redid the {}", f"{KEY_OF['undo']} undoes it")

    async def _revert(self, steps: list[UndoStep], others: list[UndoStep], line: str, message: str, hint: str) -> None:
        """Pop the last step from the stack `steps`, revert it, and push the opposite step onto the stack `others`.

        Only one reversal runs at a time. Each creates new versions, so a concurrent one would expect outdated version
        numbers.
        """
        if self.busy_message or not steps:  # the user pressed the shortcut again before the first task had started
            self.bridge.note(Level.WARNING, self.busy_message or "Nothing is left to undo or redo")
            return
        step, reversal = steps.pop(), Reversal()
        back = [(new, old) for old, new in step.folders]
        did = "undone" if steps is self._steps else "redone"
        with (
            self.running(f"The {step.description} is still being {did}."),
            self.bridge.track_action(line, f"The {step.description} was not {did}") as action,
        ):
            try:
                count = action.start_counting(len(step.changes), did)
                async with self.bridge.noting_paused_links(action), _moving_folders(self.bridge, back):
                    await run_for_each(self.bridge, step.changes, reversal.revert, lambda _: count())
            except SourceError as error:
                if any(reversal.changes) and len(step.changes) > 1:
                    action.error_prefix = f"The {step.description} was {did} only in part"
                if isinstance(error, NoResponse):
                    action.error_prefix = (
                        f"It is not known whether the {step.description} was {did}; try again to find out"
                    )
                if reversal.skipped:
                    self.bridge.note(Level.WARNING, _skipped_message(reversal.skipped))
                raise
            finally:
                reversal.renumber(steps)
                step, self.is_last_action = step._replace(at=self.bridge.now()), True
                if done := [group for group in reversal.changes if group]:
                    others.append(step._replace(changes=done, folders=back, on_undone=None))
                if left := [group for group in step.changes if group]:
                    steps.append(step.rest(left))
            if reversal.skipped and not done and not reversal.copied:
                raise SourceError(_skipped_message(reversal.skipped))
            if step.on_undone is not None:
                step.on_undone()
            action.outcome = message.format(step.description)
            if reversal.skipped:
                action.level = Level.WARNING
                action.outcome += f", in part: {_skipped_message(reversal.skipped)}"
            action.message = action.outcome
            action.advice = hint if done else ""
            if not done and not reversal.skipped:
                action.message = f"The {step.description} is already {did}: no file had to be changed"


@asynccontextmanager
async def _moving_folders(bridge: Bridge, folders: Sequence[tuple[str, str]]) -> AsyncIterator[None]:
    """Tell the cluster that the `with` block moves files of `folders`, which are (source, target) pairs.

    See `transfer_folder`. Its errors, such as a lack of space for the target's copies, are raised as SourceError.
    """

    async def begin(client: Client, source: str, target: str) -> None:
        await stack.enter_async_context(transfer_folder(client, source, target, move=True, may_leave_files=True))

    try:
        async with AsyncExitStack() as stack:
            for source, target in folders:
                await bridge.source.call(partial(begin, source=source, target=target), wait_s=COPY_TIMEOUT_S)
            yield
    except DfsError as error:
        raise to_source_error(error, str(error)) from error


async def run_for_each(
    bridge: Bridge,
    items: Sequence[Item],
    operation: Callable[[Client, Item], Awaitable[object]],
    on_done: Callable[[Item], object],
) -> None:
    """Run `operation` concurrently for all `items`, and call `on_done` with each item for which it has succeeded.

    An operation is repeated after a lost connection. All items are attempted even if some fail, unless no node responds
    any more. Afterwards, raises NoResponse if the outcome of any is unknown, or else SourceError if any has failed.
    """
    from dfs_core.client.concurrent_work import as_async, run_concurrently  # imported here for a faster start

    failed: list[str] = []
    done, kind, is_cut_off = 0, SourceError, False

    async def one(item: Item) -> None:
        nonlocal done, kind, is_cut_off
        if is_cut_off:
            return
        try:
            await bridge.source.call(lambda client: operation(client, item), wait_s=None)
        except SourceError as error:
            failed.append(str(error))
            kind = NoResponse if isinstance(error, NoResponse) else kind
            is_cut_off |= isinstance(error.__cause__, DfsError) and is_node_unreachable(error.__cause__)
            return
        done += 1
        on_done(item)

    await run_concurrently(as_async(items), one, CONCURRENCY)
    if failed:
        for why in [*dict.fromkeys(failed)][1:UNDO_MAX]:
            bridge.note(Level.ERROR, why)
        raise kind(f"{f'{len(items) - done:,} of {len(items):,} failed: ' if len(items) > 1 else ''}{failed[0]}")


def _skipped_message(keys: Sequence[str]) -> str:
    """Return the message that an undo or redo has skipped `keys` because they have changed since the step."""
    if len(keys) == 1:
        return f"{keys[0]} has changed in the meantime and was skipped"
    more = [f"{len(keys) - SKIPPED_NAMED:,} more"] if len(keys) > SKIPPED_NAMED else []
    return f"{fmt.join_names([*keys[:SKIPPED_NAMED], *more])} have changed in the meantime and were skipped"
