"""Random changes to a real node and to a model in which files have identities: history, trash and `--at` must agree.

`DFS_HISTORY_SEEDS=200` runs a longer search.
"""

import os
import random
import time
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime

import pytest

from dfs_core.errors import KeyNotFound
from dfs_core.replication.workers.expiry import ExpiryWorker
from tests.support.virtual_time import advance

KEYS = [f"{folder}/{name}" for folder in "xyz" for name in "ab"]
KEPT = 3
STEPS = 70


@dataclass(eq=False)
class State:
    """One content of a file, or its deletion if `content` is None. Each rename adds a version number."""

    content: bytes | None
    numbers: list[int]
    successor: "State | None" = None

    def later(self):
        state = self
        while state := state.successor:
            yield state


@dataclass(eq=False)
class File:
    states: list[State] = field(default_factory=list)  # the newest is last
    # For each move to the present name that met a file: its source, the new version, and that file's states.
    met: list[tuple[str, int, list[State]]] = field(default_factory=list)

    @property
    def content(self):
        return self.states[-1].content

    @property
    def is_restorable(self):
        return any(state.content for state in self.states)

    def add(self, state):
        if self.states:
            self.states[-1].successor = state
        self.states.append(state)

    def undone(self):
        """Return each deletion that a restore has undone, with the contents that were restored."""
        found = {}
        for state in self.states:
            later = [*state.later()]
            for at, deletion in enumerate(later):
                if state.content and not deletion.content and state.content in (each.content for each in later[at:]):
                    found.setdefault(deletion, set()).add(state.content)
        return found

    def expire(self, shown, deletions_expire):
        """Drop the expired states. The node may keep a restored content for longer, and has the versions `shown`."""
        undone = self.undone()
        kept = [state for state in self.states if is_kept(state, deletions_expire, undone)]
        needed = {
            content for state in kept if state.content for each in state.later() for content in undone.get(each, ())
        }
        self.keep({*kept, *(state for state in self.states if state.content in needed and state.numbers[-1] in shown)})
        if deletions_expire:
            self.keep({*(state for state in self.states if state.content), *self.undone()})

    def keep(self, kept):
        self.states = [state for state in self.states if state in kept]
        for state in self.states:
            state.successor = next((each for each in state.later() if each in kept), None)


class Both:
    """Applies each change to the node and to the model."""

    def __init__(self, world, seed):
        self.world, self.client, self.random = world, world.client, random.Random(seed)
        self.files: dict[str, File] = {}  # by current name, including deleted files
        self.past: list[tuple[datetime, dict[str, int]]] = []  # since the last expiry

    def existing(self):
        return {key: file.states[-1].numbers[-1] for key, file in sorted(self.files.items()) if file.content}

    async def store(self):
        key, content = self.random.choice(KEYS), self.random.randbytes(8)
        self.files.setdefault(key, File()).add(State(content, [(await self.client.store(key, content)).version]))

    async def rename(self, old, new):
        number = (await self.client.move(old, new)).version
        file = self.files.pop(old)
        file.states[-1].numbers.append(number)
        await self.leave_behind(file, old, new)
        if replaced := self.files.get(new):
            replaced.states[-1].successor = file.states[-1]
            file.states[:0] = replaced.states
            file.met = [*replaced.met, (old, number, replaced.states)]
        self.files[new] = file

    async def leave_behind(self, file, old, new):
        """Keep under `old` a file that was deleted before `file` came, or that it replaced when it came from `new`."""
        met, file.met = file.met, []
        while met:
            source, _, states = met.pop()
            states = [state for state in states if state in file.states]
            if states and (states[-1].content is None or source == new):
                file.states = [state for state in file.states if state not in states]
                stays = self.files[old] = File(states, met)
                states[-1].successor = None
                if stays.content:
                    stays.add(State(None, [(await self.client.page_history(old, limit=1)).entries[0].version]))
                return

    async def move(self):
        old = self.random.choice([*self.existing()])
        await self.rename(old, self.random.choice([key for key in KEYS if key != old]))

    async def move_folder(self):
        old = self.random.choice([*self.existing()])[0]
        new = self.random.choice([folder for folder in "xyz" if folder != old])
        for key in [key for key in self.existing() if key[0] == old]:
            await self.rename(key, new + key[1:])

    async def swap(self):
        one, other = self.random.sample([*self.existing()], 2)
        for old, new in ((one, "temporary"), (other, one), ("temporary", other)):
            await self.rename(old, new)

    async def delete(self):
        key = self.random.choice([*self.existing()])
        await self.client.remove(key)
        self.files[key].add(State(None, [(await self.client.page_history(key, limit=1)).entries[0].version]))
        return key

    async def restore(self):
        await self.restore_version(
            self.random.choice(sorted(key for key in self.files if self.files[key].is_restorable))
        )

    async def undelete(self):
        await self.restore_version(await self.delete())

    async def restore_version(self, key):
        state = self.random.choice([state for state in self.files[key].states if state.content])
        stored = await self.client.restore(key, state.numbers[-1])
        assert await self.client.retrieve(key) == state.content
        self.files[key].add(State(state.content, [stored.version]))

    async def purge(self):
        key = self.random.choice(KEYS)
        file = self.files.pop(key, None)
        names = {entry.key async for entry in self.client.history(key) if not entry.removed} if file else set()
        purged = await self.client.remove(key, purge=True)
        assert bool(purged.removed) == bool(file) and set(purged.earlier_keys) == names - {key}
        self.past.clear()

    async def expire(self, *, deleted=False):
        """Keep only the newest versions for a moment. With `deleted`, let all deletions and renames grow old first."""
        await advance(1.05 * deleted)
        before = {setting.name: setting.value for setting in (await self.client.settings()).settings}
        short = {"history_versions": KEPT, "history_ms": 0} | ({"removed_ms": 1000} if deleted else {})
        for name, value in short.items():
            await self.client.change_setting(name, value)
        worker = ExpiryWorker(
            self.world.node.full.context, self.world.node.full.reader, self.world.node.chunk_service.state
        )
        while await worker.step():
            pass
        for name in short:
            await self.client.change_setting(name, before[name])
        for key, file in [*self.files.items()]:
            file.expire({entry.version async for entry in self.history(key)}, deleted)
            if not file.states:
                del self.files[key]
            elif file.met:  # old names expire too, and a rename that the history no longer shows is forgotten
                sources = {entry.version: entry.renamed_from async for entry in self.client.history(key)}
                file.met = [(sources[number], number, met) for _, number, met in file.met if sources.get(number)]
        self.past.clear()

    async def history(self, key):
        with suppress(KeyNotFound):
            async for entry in self.client.history(key):
                yield entry

    async def check(self):
        for key, file in self.files.items():
            own = {state.numbers[-1] for state in file.states if state.content}
            names = {number for state in file.states for number in state.numbers}
            others = {number for each in self.files.values() for state in each.states for number in state.numbers}
            shown = [entry async for entry in self.client.history(key) if not entry.removed]
            assert own <= {entry.version for entry in shown}, f"{key} has lost a version"
            for entry in shown:  # the versions of an earlier file with this name may be shown too
                assert entry.version in (others if entry.key == key else names), f"{key} has a foreign version"
        trash = {key: file for key, file in self.files.items() if not file.content and file.is_restorable}
        gone = sorted((-file.states[-1].numbers[-1], key) for key, file in trash.items())
        assert [entry.key for entry in (await self.client.page_deleted(flat=True)).entries] == [key for _, key in gone]
        await advance(0.002)  # `--at` counts in milliseconds
        self.past.append((datetime.fromtimestamp(time.time(), UTC), self.existing()))
        await advance(0.002)
        at, expected = self.random.choice(self.past)
        assert {entry.key: entry.version async for entry in self.client.keys(at=at)} == expected


def is_kept(state, deletions_expire, undone):
    if deletions_expire and any(not each.content and each not in undone for each in (state, *state.later())):
        return False
    later = [each.content for each in state.later()]
    if not state.content:
        return deletions_expire or all(later)
    newer = [*filter(None, later)]
    return len(newer if state.content in newer else {*newer}) < KEPT


@pytest.mark.model
@pytest.mark.parametrize("seed", range(int(os.environ.get("DFS_HISTORY_SEEDS", "2"))))
async def test_history_trash_and_past_listings_agree_with_the_model(own_world, seed):
    both = Both(own_world, seed)
    weights = {both.store: 16, both.move: 8, both.move_folder: 3, both.swap: 3, both.delete: 4, both.restore: 4}
    weights |= {both.undelete: 4, both.purge: 1, both.expire: 2}
    for step in range(STEPS):
        (change,) = both.random.choices([*weights], weights.values())
        await (change if len(both.existing()) > 1 else both.store)()
        if step == STEPS * 2 // 3:
            await both.expire(deleted=True)
        await both.check()
    for key in both.files:
        await both.client.remove(key, purge=True)
    catalog = own_world.node.full.context.catalog
    assert catalog.counts().versions == 0, "a purge by the current name leaves nothing under earlier names"
    catalog.check()
