"""One seed of the model: two or three computers share a folder for some days, and the laws are checked after each day.

A seed has only some of the habits and troubles, so that those few meet often.

A real node and the computers' sync services run in virtual time. Users edit, rename and delete files and directories,
make symlinks and hard links, change ignore files and permissions, download, write databases and restore backups.
Machines have different umasks or an exFAT disk, lose events and connections, fill their disk, and are off while the
history expires. New files are synced in batches of two. On some days a user runs `put -r`, `get -r` or any mode of
`sync` instead of the service.

Whenever all report that they are in sync, the laws in `laws.py` must hold: the machines agree, nothing is lost or back,
no excluded file was stored, a tree outside the folders was neither opened nor changed, and a full comparison finds
nothing to do. `bench/months_lab.py` tries the same with real programs.
"""

import asyncio
import contextlib
import shutil
import stat
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

from dfs_core.client import Client
from dfs_core.client.api import upload_calls
from dfs_core.client.connections import connection
from dfs_core.client.transfers import batch, delta_upload
from dfs_core.encoding.control_messages import KeyChanged, KeyEntry
from dfs_core.errors import KeyNotFound, NotFound, Unconfirmed
from dfs_core.sync import scheduler
from dfs_core.sync.excluded_paths import MOVED_MARK
from dfs_core.sync.observe import new_files
from dfs_core.transport.link import Link
from tests.soak.sync_model import laws
from tests.soak.sync_model.commands import BATCH_FILES, DOWNLOADS, TWO_WAY, UPLOADS, run_command
from tests.soak.sync_model.computer import Computer, simulated_disks
from tests.soak.sync_model.ledger import PATTERNS, Ledger, patterns_matching
from tests.soak.sync_model.loop import HOST, SkippingLoop
from tests.soak.sync_model.trees import Item, Sentinel, Tree, read_tree, tokens_in
from tests.soak.sync_model.user import FILES, ODD_FILES, User
from tests.world import World

DAYS = (1, 1, 2, 3)  # short seeds find more for their time, and are easier to read
HABITS = ("directories", "ignore files", "attributes", "symlinks", "hard links", "databases", "large files")
HABITS += ("exFAT", "downloads", "backups", "projects")
TROUBLES = ("", "", "off", "paused", "unmounted", "lost events", "lost connection", "expired history", "full disk")
_EXCLUDING_HABITS = {"ignore files", "projects"}
_SETTLE_S = 1500.0
_QUIET_S = 1.25  # longer than the interval at which a service writes its state


class Month:
    """The computers, their users and the cluster of one seed."""

    def __init__(self, world: World, place: Path, seed: int) -> None:
        self._world, self._random, self._ledger = world, Random(seed), Ledger()
        self._loop: SkippingLoop = asyncio.get_running_loop()
        self._habits = {habit for habit in HABITS if self._random.random() < 0.4}
        self._commands = Random(f"commands {seed}")  # decides which days have them
        self._sentinel = Sentinel(place / "outside")
        names = "ABC" if self._random.random() < 0.25 else "AB"
        exfat = names[-1] if "exFAT" in self._habits else ""
        self._computers = [self._new_computer(place / name, is_exfat=name == exfat) for name in names]
        self._users = [User(one, self._ledger, self._random, self._sentinel.folder) for one in self._computers]
        for user in self._users if "exFAT" in self._habits else ():
            user.names = FILES[:4] + ODD_FILES
        self._changes: list[KeyEntry] = []  # all versions that were stored or removed
        self._start = laws.Snapshot({}, {})  # the files when the machines were last in sync
        self._last_stored: dict[str, set[bytes]] = {}  # the tokens in the last version of each excludable key
        self._stored_tokens: set[bytes] = set()
        self._left: tuple[Computer, Tree] | None = None  # the files as the last action of this day has left them
        self._log = self._ledger.log
        self._answer = "remove"
        self._has_used_commands = False  # on this day
        self._ledger.diary += [f"habits: {', '.join(sorted(self._habits))}", *map(str, self._computers)]

    @property
    def diary(self) -> list[str]:
        return self._ledger.diary

    def _new_computer(self, home: Path, *, is_exfat: bool) -> Computer:
        options = {"links": "follow" if home.name == "B" and self._random.random() < 0.3 else "keep"}
        if self._random.random() < 0.5:
            options["outside_links"] = True
        umask = self._random.choice((0o022, 0o022, 0o002, 0o077))
        options |= self._computer_options(home.name)
        return Computer(self._world, home, Random(self._random.random()), umask=umask, is_exfat=is_exfat, **options)

    # `limited.py` overrides these three, to connect the computers as operators.

    def _computer_options(self, name: str) -> dict[str, Any]:
        return {}

    def _client_of(self, computer: Computer) -> contextlib.AbstractAsyncContextManager[Client]:
        return contextlib.nullcontext(self._world.client)

    def _last_used_link(self) -> Link:
        return self._world.link

    async def live(self) -> None:
        """Run all days. Raises AssertionError with the diary and all files if a law is broken."""
        observer = asyncio.create_task(self._observe())
        try:
            self._furnish()
            for computer in self._computers:
                computer.start()
            await self._check(compares=False)
            for left in reversed(range(self._random.choice(DAYS))):
                await self._day(is_last=not left)
        except AssertionError as error:
            states = [f"{one.name} {one.state()}\n{one.service.log}" for one in self._computers]
            report = [str(error), *self.diary, str(await self._snapshot()), *states]
            raise AssertionError("\n".join(report)) from None
        finally:
            for computer in self._computers:
                await computer.stop()
            observer.cancel()
            self._sentinel.close()

    def _furnish(self) -> None:
        """Give the first computer some files."""
        first = self._users[0]
        for name in self._random.sample(first.names, 4):
            first.act(lambda name=name: first.write(name))
        first.act(first.unpack)
        if self._habits & {"ignore files", "projects"}:
            first.act(lambda: first.edit_ignore_file("d/", PATTERNS))
            first.act(lambda: first.write("d/x.env"))
            first.act(lambda: first.write("d/build/o"))

    async def _observe(self) -> None:
        """Record each new version, with the tokens in it."""
        events = self._world.node.events.subscribe()
        try:
            while True:
                event = await events.next()
                if isinstance(event, KeyChanged) and event.entry.key.startswith(self._world.key()):
                    entry = event.entry
                    self._changes.append(entry)
                    name = entry.key.removeprefix(self._world.key("k/"))
                    self._log(f"    cluster {'removes' if entry.removed else 'stores'} {name}")
                    if not entry.removed and patterns_matching(name):
                        with contextlib.suppress(NotFound):  # it was renamed, which is another event
                            data = await self._world.client.retrieve(entry.key, version=entry.version)
                            self._stored_tokens |= Item(0, data).tokens
                            self._last_stored[name] = Item(0, data).tokens
        finally:
            self._world.node.events.unsubscribe(events)

    # -- days

    async def _day(self, *, is_last: bool) -> None:
        random = self._random
        if "backups" in self._habits and random.random() < 0.2:
            await self._restore_backup(random.choice(self._users))
        elif self._commands.random() < 0.25:
            await self._use_commands(self._users[0])
        else:
            away = random.choice(self._computers)
            async with self._trouble(away, random.choice(TROUBLES)):
                present = [user for user in self._users if user.computer.is_mounted]
                users = [random.choice(present)] if random.random() < 0.4 else present
                await self._work(users)
        await self._check(compares=is_last)

    async def _work(self, users: list[User], between: Callable[[], Awaitable[None]] | None = None) -> None:
        random, download = self._random, None
        if (
            "downloads" in self._habits
            and random.random() < 0.4
            and not (user := random.choice(users)).computer.is_full
        ):
            download = asyncio.create_task(user.download())
        for _ in range(random.randrange(3, 9)):
            user = random.choice(users)
            actions = [user.delete, user.rename] if user.computer.is_full else user.actions(self._habits)
            self._check_single_user()
            user.act(random.choice(actions))
            self._left = user.computer, read_tree(user.computer.folder)
            if between is not None:
                await between()
            draw = random.random()
            if draw < 0.2:  # the next action falls into the middle of a sync
                await self._loop.after_calls(random.randrange(80))
            else:
                await asyncio.sleep(0.001 if draw < 0.9 else 1.5)
        if download is not None:
            await download

    @contextlib.asynccontextmanager
    async def _trouble(self, computer: Computer, trouble: str) -> AsyncIterator[None]:
        """Put a computer into this trouble for the duration of the block."""
        self._log(f"-- a new day{f', {computer.name}: {trouble}' if trouble else ''}")
        if trouble in ("off", "expired history"):
            await computer.stop()
        elif trouble == "paused":
            computer.pause(paused=True)
        elif trouble == "unmounted":
            computer.toggle_mount()
        computer.loses_events, computer.is_full = trouble == "lost events", trouble == "full disk"
        if trouble == "lost connection":
            cut = asyncio.create_task(self._cut_connection(self._random.uniform(0.3, 0.4)))
        yield
        if trouble in ("expired history", "full disk", "unmounted") or self._random.random() < 0.5:
            await asyncio.sleep(2)
        if trouble == "expired history":
            await self._world.client.free(("removed", "versions"))
            await asyncio.sleep(1)
        self._log("-- the trouble ends" if trouble else "-- the day ends")
        computer.loses_events = computer.is_full = False
        if trouble in ("off", "expired history"):
            computer.start()
        elif trouble == "paused":
            computer.pause(paused=False)
        elif trouble == "unmounted":
            computer.toggle_mount()
            computer.service.wish("run")
        elif trouble == "lost connection":
            await cut

    async def _use_commands(self, user: User) -> None:
        """Stop a user's service for a day, and run commands instead. A one-way command runs only while it is safe."""
        computer, ledger, others = user.computer, self._ledger, self._users[1:]
        # `retrieve -r` knows no excludes, so it would replace the user's excluded files.
        downloads = [one for one in DOWNLOADS if "retrieve" not in one or not self._habits & _EXCLUDING_HABITS]
        ways = (([user], UPLOADS), (others, [*downloads, "retrieve"]), (self._users, TWO_WAY))
        users, commands = self._commands.choice(ways)

        async def run(command: str) -> None:
            HOST.set(computer)
            outside_links = computer.options.get("outside_links", False)
            with contextlib.suppress(Unconfirmed, KeyNotFound):
                async with self._client_of(computer) as client:
                    await run_command(
                        client, command, computer.folder, self._world.key("k"), outside_links=outside_links
                    )

        async def between() -> None:
            if self._commands.random() < 0.6:
                self._log(f"{computer.name}: runs {(command := self._commands.choice(commands))}")
                ledger.actors.update(one.name for one in self._computers)
                await asyncio.create_task(run(command))

        before, self._has_used_commands = set(ledger.discarded), True
        async with self._trouble(computer, "off"):
            await self._work(users, between)
        ledger.may_return |= ledger.discarded - before  # these commands copy a deleted file back

    async def _cut_connection(self, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        self._log("the connection that was used last breaks")
        self._last_used_link().drop("dropped by the test")

    async def _restore_backup(self, user: User) -> None:
        """Edit all files, restore their older versions, and choose the newer ones when the service asks."""
        self._log(f"-- a new day, {user.computer.name}: restored folder")
        tree = read_tree(user.computer.folder)
        backup = {name: item for name, item in tree.items() if name in FILES and stat.S_ISREG(item.mode)}
        for name in backup:
            user.act(lambda name=name: user.write(name))
        await self._check(compares=False)
        wanted, discarded = set(self._ledger.wanted), set(self._ledger.discarded)
        user.act(lambda: user.restore(backup))
        if len(backup) >= 3 and 2 * len(backup) > sum(not item.is_directory for item in tree.values()):
            self._ledger.wanted, self._ledger.discarded, self._answer = wanted, discarded, "keep"
        else:
            self._ledger.discarded -= tokens_in(backup)
            self._ledger.wanted |= tokens_in(backup)

    # -- checks

    async def _settle(self) -> None:
        """Wait until all services report that they are in sync, and answer their questions."""
        began, was_quiet = self._loop.time(), False
        while (waited_s := self._loop.time() - began) < _SETTLE_S:
            count = len(self._changes)
            await asyncio.sleep(_QUIET_S if was_quiet else max(_QUIET_S, waited_s / 4))
            self._check_sentinel()
            states = [one.state() for one in self._computers]
            for computer, state in zip(self._computers, states, strict=True):
                if state.state == "waits" and computer.has_answered():
                    self._log(f"{computer.name}: answers '{self._answer}' to: {state.questions[0].text}")
                    computer.service.wish(self._answer)
            was_quiet = not self._lift_moved_exclusions() and all(
                state.state == "same" and not state.problems for state in states
            )
            if was_quiet and count == len(self._changes) and all(one.has_answered() for one in self._computers):
                return
        raise AssertionError("convergence: the services never report that they are in sync")

    def _lift_moved_exclusions(self) -> bool:
        """Delete the rules that a renamed directory got, as their notice offers. Return whether there were any."""
        copies = [path for one in self._computers for path in one.folder.rglob(".dfsignore.kept-*")]
        copies = [path for path in copies if path.read_text().startswith(MOVED_MARK)]
        for path in copies:
            self._log(f"a user deletes {path.relative_to(self._sentinel.folder.parent)}")
            self._ledger.lifted.update(PATTERNS)
            self._ledger.actors.update(one.name for one in self._computers)
            path.unlink()
        return bool(copies)

    async def _snapshot(self) -> laws.Snapshot:
        prefix = self._world.key("k/")
        entries = (await self._world.client.page_keys(prefix, folders=True, hashes=True)).entries
        stored = {one.key[len(prefix) :]: one for one in entries}
        return laws.Snapshot({one: read_tree(one.folder) for one in self._computers}, stored)

    async def _check(self, *, compares: bool) -> None:
        """Wait until the machines are in sync, and check the laws. With `compares`, a full comparison follows."""
        ledger = self._ledger
        await self._settle()
        snapshot = await self._snapshot()
        laws.check_secrets(ledger, self._stored_tokens)
        if not self._has_used_commands:  # unlike the service, each of them stores a growing file at once
            laws.check_downloads(self._changes)
        self._has_used_commands = False
        laws.check_contents(snapshot, ledger)
        self._check_single_user()
        laws.check_stored_attributes(snapshot, ledger)
        if compares:
            self._log("-- full comparisons")
            for computer in self._computers:
                computer.service.wish("run")
            await self._settle()
            laws.check_unchanged(snapshot, await self._snapshot())
        laws.check_convergence(snapshot)
        laws.check_conflict_lists(snapshot)
        ledger.in_sync([*snapshot.trees.values()], self._stored_tokens)
        for name in snapshot.stored.keys() & self._last_stored.keys():  # it stays if it was deleted while excluded
            ledger.may_return |= self._last_stored[name]
        self._start, self._changes, self._left, self._answer = snapshot, [], None, "remove"
        for user in self._users:
            user.vacated.clear()

    def _check_sentinel(self) -> None:
        accesses = self._sentinel.accesses()
        assert not accesses, f"confinement: files outside the folder were accessed: {accesses}"

    def _check_single_user(self) -> None:
        if self._left is not None and len(self._ledger.actors) == 1:
            computer, tree = self._left
            laws.check_single_user(computer, self._start, tree, read_tree(computer.folder))


@contextlib.asynccontextmanager
async def _running_world(place: Path) -> AsyncIterator[World]:
    with (
        simulated_disks(),
        patch.object(scheduler, "PASS_BYTES", 0),  # files of some kilobytes take the path of large ones
        patch.object(new_files, "BATCH_FILES", BATCH_FILES),
        asyncio.get_running_loop().as_system_clock(),
    ):
        async with World.running(place) as world:
            yield world


@contextlib.contextmanager
def _as_remote_clients() -> Iterator[None]:
    """Make the computers transfer deltas like clients on other machines, even for files of a few bytes."""
    with (
        patch.object(connection, "PLAIN_ROLES", frozenset()),
        patch.object(upload_calls, "DELTA_BYTES_MIN", 1),
        patch.object(batch, "DELTA_BYTES_MIN", 1),
        patch("tests.soak.sync_model.user.PADDING_BYTES", 5000),  # enough for an edit to keep some blocks
        patch.object(delta_upload, "LOOKUP_BYTES_MIN", 1),
    ):
        yield


async def _live(world: World, seed: int, kind: type[Month]) -> list[str]:
    world.folder, place = f"month {seed}", world.place / str(seed)
    await asyncio.sleep(1 - asyncio.get_running_loop().time() % 1)
    month = kind(world, place, seed)
    try:
        with _as_remote_clients() if seed % 2 == 0 else contextlib.nullcontext():
            await month.live()
    finally:
        await world.empty()
        world.requests.clear()
        shutil.rmtree(place)
    return month.diary


@contextlib.contextmanager
def months(place: Path, kind: type[Month] = Month) -> Iterator[Callable[[int], list[str]]]:
    """Start a node in the directory `place`, and yield a function that runs one seed and returns its diary."""
    with asyncio.Runner(loop_factory=SkippingLoop) as runner:
        stack = contextlib.AsyncExitStack()
        world = runner.run(stack.enter_async_context(_running_world(place)))
        try:
            yield lambda seed: runner.run(_live(world, seed, kind))
        finally:
            runner.run(stack.aclose())
