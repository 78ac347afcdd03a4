"""What was done to keys, and how it is taken back without touching what somebody else has stored since.

Every change names the version that must be current (`expects`), so a node refuses it if the key has another one.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from types import MappingProxyType
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from dfs_core.client import FileVersion, KeyEntry, NotFound, VersionChanged
from dfs_tui.cluster.source import SourceError, Unanswered
from dfs_tui.cluster.types import Level
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge, RunningAction

UNDO_MAX = 20
AT_ONCE = 256  # requests: the log decides that many together
TOLD_EVERY = 100  # keys after which an action on many tells how far it is
KEPT_NAMED = 20  # keys that an undo has left as they are; more are only counted
Item = TypeVar("Item")


class Change(NamedTuple):
    """What an action did to one key.

    `by`: the version that it made; for a removal, the one that was current when it began. `now`: the version that the
    key has since then, which is another one after a later step was undone; 0: it is removed. `over`: the version that
    was current before the action made its own; 0: there was none.
    """

    by: int
    now: int
    over: int = 0


def made(version: int, over: int = 0) -> Change:
    """The action made this version, and replaced the version `over`."""
    return Change(version, version, over)


def removed(version: int) -> Change:
    """The action removed this version."""
    return Change(version, 0)


Group = dict[str, Change]  # keys that changed together


class Step(NamedTuple):
    """Something to undo. `did`: what was done, as in "move of a.txt"."""

    did: str
    changes: Sequence[Group]

    @property
    def keys(self) -> tuple[str, ...]:
        return tuple(key for group in self.changes for key in group)

    @property
    def only_made(self) -> bool:
        """Did it make keys that would be gone without it, and no other name of them?"""
        return any(all(change.now and not change.over for change in group.values()) for group in self.changes)


class Reversal:
    """A step that is taken back. `changes` is the step in the other direction."""

    def __init__(self) -> None:
        self.changes: list[Group] = []
        self.kept: list[str] = []  # keys that somebody has changed since then, and that stay as they are
        self.copied: dict[tuple[str, int], int] = {}  # by key and version: the new version with the same content

    async def take_back(self, client: Client, group: Group) -> None:
        """Give the keys of a group what they had before. What needs no other try leaves `group`.

        If one of them was changed since then, all stay as they are. NotFound: a removed version is no longer kept.
        """
        try:
            plan = await self._plan(client, group)
        except NotFound:  # trying again is no use
            group.clear()
            raise
        since: Group = {}
        self.changes.append(since)
        # Files come back before others go, so what was moved has a name at any moment.
        for key, before in sorted(plan, key=lambda planned: planned[1] is None):
            if before is None:  # noted first: if the answer is lost, the other direction looks whether it is removed
                since[key] = removed(group[key].now)
            try:
                since[key] = await _put_back(client, key, before, group[key].now)
            except VersionChanged:
                self.kept.append(key)
                # The others stay, too, in both directions: one of them may have the only name of what was moved.
                group.clear()
                since.clear()
                return
            if before is not None:
                self.copied[key, before.version] = since[key].now
            del group[key]

    async def _plan(self, client: Client, group: Group) -> list[tuple[str, KeyEntry | None]]:
        """The keys to change, and what they had before. The others leave `group`."""
        plan: list[tuple[str, KeyEntry | None]] = []
        kept: list[str] = []
        for key, change in [*group.items()]:
            entries = await _history(client, key, change.by)
            current = 0 if entries[0].removed else entries[0].version
            if current == change.by and not change.now:
                del group[key]  # the removal was not answered, and did not happen
                continue
            before = await _with_hash(client, _before(key, entries, change))
            if current == change.now:
                plan.append((key, before))
            elif await _is_back(client, entries[0], before):
                del group[key]  # an earlier try did this, and its answer was lost
                if before is not None:
                    self.copied[key, before.version] = entries[0].version
            else:
                kept.append(key)
        if kept:
            self.kept += kept
            group.clear()
            return []
        return plan

    def renumber(self, steps: Sequence[Step]) -> None:
        """Let earlier steps expect the versions that now stand for those that they left."""
        for step in steps:
            for group in step.changes:
                for key, change in group.items():
                    group[key] = change._replace(now=self.copied.get((key, change.now), change.now))


async def _history(client: Client, key: str, down_to: int) -> list[KeyEntry]:
    """The versions of a key, newest first, to the first one below `down_to`. NotFound: it never existed."""
    page = await client.page_history(key)
    entries = [*page.entries]
    while page.before and entries[-1].version >= down_to:
        page = await client.page_history(key, page.before)
        entries += page.entries
    return entries


def _before(key: str, entries: Sequence[KeyEntry], change: Change) -> KeyEntry | None:
    """What the key had before a change. None: it did not exist."""
    if change.now:
        found = next((entry for entry in entries if entry.version < change.by), None)
        if change.over and (found is None or found.version < change.over):
            raise NotFound(f"the version of {key} that was replaced is no longer kept")
        return None if found is None or found.removed else found
    # The first removal is the one of the step. Others may have stored and removed the key again since then.
    later = [at for at, entry in enumerate(entries) if entry.removed and entry.version > change.by]
    under = entries[later[-1] + 1 :] if later else ()
    if not under or under[0].version < change.by:
        raise NotFound(f"the removed version of {key} is no longer kept")
    return under[0]


async def _with_hash(client: Client, entry: KeyEntry | None) -> KeyEntry | None:
    """The entry with its hash and attributes."""
    if entry is None:
        return None
    page = await client.page_history(entry.key, entry.version + 1, 1, hashes=True)
    if not page.entries or page.entries[0].version != entry.version:
        raise NotFound(f"version {entry.version} of {entry.key} is no longer kept")
    return page.entries[0]


async def _is_back(client: Client, newest: KeyEntry, before: KeyEntry | None) -> bool:
    """Does the key have again what it had before?"""
    if before is None or newest.removed:
        return before is None and newest.removed
    found = await _with_hash(client, newest)
    return found is not None and _content(found) == _content(before)


def _content(entry: KeyEntry) -> tuple[object, ...]:
    """What `_put_back` restores of a version."""
    return entry.hash, entry.attributes, entry.mode, entry.mtime_ns


async def _put_back(client: Client, key: str, before: KeyEntry | None, now: int) -> Change:
    """VersionChanged: the key's current version is not `now` (0: there is none)."""
    if before is None:
        from dfs_core.client.folders.remove import Remover  # imported here: the first picture does not need it

        await Remover(client).remove(key, now)
        return removed(now)
    # A copy has no `expects`, but a file that is composed of one version is the same.
    stored = await client.compose(
        before.key,
        FileVersion(before.key, before.version),
        mode=before.mode,
        mtime_ns=before.mtime_ns,
        expects=now,
        attributes=before.attributes,
    )
    return made(stored.version, now)


class Steps:
    """What was done to the keys of one cluster. It can be undone while the dashboard is open, and later from the
    history of each key.
    """

    def __init__(self, bridge: Bridge) -> None:
        self.bridge = bridge
        self._steps: list[Step] = []
        self._undone: list[Step] = []
        self._changing: list[str] = []

    @property
    def changing(self) -> str:
        """Which change of keys is running, as a sentence; empty: none."""
        return self._changing[0] if self._changing else ""

    @contextmanager
    def runs(self, said: str) -> Iterator[None]:
        self._changing.append(said)
        try:
            yield
        finally:
            self._changing.remove(said)

    @contextmanager
    def changes(self, did: str) -> Iterator[list[Group]]:
        """What an action does to keys. `did`: as in a `Step`. What is done can be undone, also if the rest fails."""
        done: list[Group] = []
        with self.runs(f"The {did} still runs; z undoes it afterwards."):
            try:
                yield done
            finally:
                if done:
                    self.did(Step(did, done))

    def did(self, step: Step) -> None:
        self._steps.append(step)
        del self._steps[:-UNDO_MAX]
        self._undone.clear()

    def next_undo(self) -> tuple[str, ...]:
        """The keys that `undo` would change."""
        return self._steps[-1].keys if self._steps else ()

    def next_redo(self) -> Step | None:
        """The step that `redo` would repeat."""
        return self._undone[-1] if self._undone else None

    def stored(self, said: str, made: Mapping[str, int], over: Mapping[str, int] = MappingProxyType({})) -> None:
        """Let `undo` take back these versions. `over`: those that were current before them."""
        self.did(Step(f"store of {said}", [{key: Change(now, now, over.get(key, 0))} for key, now in made.items()]))
        self.bridge.note(Level.INFO, f"{said} {'is' if len(made) == 1 else 'are'} stored; z undoes it")

    async def undo(self) -> None:
        """Take back the last step. What failed, but may work once more nodes answer, is still the last step then."""
        await self._revert(self._steps, self._undone, ":undo", "Undid the {}", "; Z does it again")

    async def redo(self, step: Step | None = None) -> None:
        """Do again what `undo` took back. No data is sent. `step`: only if it is the next one."""
        if step is not None and self.next_redo() is not step:
            self.bridge.note(Level.WARNING, f"The {step.did} was not done again: something else was changed meanwhile")
            return
        await self._revert(self._undone, self._steps, ":redo", "Did the {} again", "; z undoes it")

    async def _revert(self, steps: list[Step], others: list[Step], line: str, said: str, then: str) -> None:
        """Give the keys of the last step what they had before it, which is a step in the other direction.

        Only one runs at a time: the next would expect versions that this one replaces.
        """
        if self.changing or not steps:  # the key was pressed again before the first one began
            self.bridge.note(Level.WARNING, self.changing or "Nothing is left to undo or to do again")
            return
        step, reversal = steps.pop(), Reversal()
        did = "undone" if steps is self._steps else "done again"
        with (
            self.runs(f"The {step.did} is still being {did}."),
            self.bridge.doing(line, f"The {step.did} was not {did}") as doing,
        ):
            try:
                await with_each(self.bridge, doing, did, step.changes, reversal.take_back)
            except SourceError as error:
                if isinstance(error, Unanswered):
                    doing.trouble = f"It is not known whether the {step.did} was {did}; press the key again to find out"
                if reversal.kept:
                    self.bridge.note(Level.WARNING, _kept(reversal.kept))
                raise
            finally:
                reversal.renumber(steps)
                if done := [group for group in reversal.changes if group]:
                    others.append(step._replace(changes=done))
                if left := [group for group in step.changes if group]:
                    steps.append(step._replace(changes=left))
            if reversal.kept and not done and not reversal.copied:
                raise SourceError(_kept(reversal.kept))
            doing.outcome = said.format(step.did)
            if reversal.kept:
                doing.level = Level.WARNING
                doing.outcome += f", in part: {_kept(reversal.kept)}"
            doing.said = doing.outcome + then * bool(done)
            if not done and not reversal.kept:
                doing.said = f"The {step.did} needs no change: all is already as it would be"


async def with_each(
    bridge: Bridge,
    doing: RunningAction,
    did: str,
    items: Sequence[Item],
    act: Callable[[Client, Item], Awaitable[object]],
) -> None:
    """Do this with all items, many at once. SourceError: some have failed; the others are `did`.

    Unanswered: of some, the outcome is not known.
    """
    from dfs_core.client.folders.common import each, in_flight  # imported here: the first picture does not need it

    failed: list[str] = []
    done, kind = 0, SourceError

    async def one(item: Item) -> None:
        nonlocal done, kind
        try:
            await bridge.source.ask(lambda client: act(client, item))
        except SourceError as error:
            failed.append(str(error))
            kind = Unanswered if isinstance(error, Unanswered) else kind
        done += 1
        if done % TOLD_EVERY == 0:
            doing.advance(done, len(items), did)

    await in_flight(each(items), one, AT_ONCE)
    if failed:
        for why in [*dict.fromkeys(failed)][1:UNDO_MAX]:
            bridge.note(Level.ERROR, why)
        raise kind(f"{f'{len(failed)} of {len(items)}: ' if len(items) > 1 else ''}{failed[0]}")


def _kept(keys: Sequence[str]) -> str:
    """That an undo has left these keys as they are."""
    if len(keys) == 1:
        return f"{keys[0]} was changed since then and stays as it is"
    more = [f"{len(keys) - KEPT_NAMED:,} more"] if len(keys) > KEPT_NAMED else []
    return f"{fmt.named([*keys[:KEPT_NAMED], *more])} were changed since then and stay as they are"
