"""One thrash: a cluster, its clients, its faults, the figures it reports, and what must hold at the end."""

import asyncio
import re
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from blake3 import blake3

from dfs_core.catalog.query import CatalogReader
from dfs_core.client import Client, DfsError, KeyNotFound, NoMajority, NotEnoughCopies
from dfs_core.limits import DEFER_FSYNC_AFTER_BYTES, KIB, MIB
from tests.thrash.nodes import NODES, ThrashCluster, ThrashNode
from tests.thrash.skewed import ASLEEP, CONDEMNED

KILLED, PAUSED, PARTED, CUT, FILLED = "killed", "paused", "parted", "cut", "filled"
SKEWED, SLEPT, COLLECTED = "clocks set wrong", "asleep before a commit", "copies collected"
AGAIN, CONDEMNED_MEANWHILE = "stores of what nothing referred to", "commits refused for what was condemned"
LATE = "large files, answered before all copies were synced"
OUT, OLD_COPIES = "declared out", "returns with copies that the others had deleted"
WANTED = (KILLED, PAUSED, PARTED, CUT, SKEWED, SLEPT, COLLECTED, AGAIN, LATE, OUT, OLD_COPIES)
# FILLED too, where one may mount

_TOLD = {
    SLEPT: re.compile(re.escape(ASLEEP)),
    CONDEMNED_MEANWHILE: re.compile(re.escape(CONDEMNED)),
    COLLECTED: re.compile(r"(\d[\d,]*) chunks without references were deleted"),
    OUT: re.compile(r" as out: "),
}


def told_by(lines: Iterable[str]) -> Counter[str]:
    """What the lines of a node's log tell of, and how often."""
    counted: Counter[str] = Counter()
    for line in lines:
        for what, pattern in _TOLD.items():
            found = pattern.search(line)
            if found is not None:
                counted[what] += int(found[1].replace(",", "")) if found.groups() else 1
    return counted


@dataclass
class Figures:
    """What was done to a cluster, what happened to it by that, and how it came out."""

    storm_s: float
    happened: Counter[str] = field(default_factory=Counter)
    acknowledged: int = 0
    failed: int = 0
    read: int = 0
    clean_s: float = 0.0
    pending_bytes: int = 0
    collected_s: float = 0.0

    def lacks(self) -> list[str]:
        """What should have happened by now and has not."""
        return [what for what in WANTED if not self.happened[what]]

    def __str__(self) -> str:
        happened = ", ".join(f"{count} {what}" for what, count in sorted(self.happened.items()))
        return (
            f"{self.storm_s:.0f} s: {happened}; {self.acknowledged} changes acknowledged, {self.failed} failed, "
            f"{self.read} reads; clean after {self.clean_s:.0f} s; {self.pending_bytes:,} bytes shown as pending, "
            f"gone after {self.collected_s:.0f} s"
        )


KEYS_EACH = 12
ANSWER_WITHIN_S = 150.0  # whatever happens, a client is not left without an answer for longer
_SIZES = (0, 100, 4 * KIB, 70 * KIB, MIB, MIB + 1, 3 * MIB)
_LARGE = DEFER_FSYNC_AFTER_BYTES + 8 * MIB  # the last copies of its last chunks are synced after the answer


@dataclass
class Key:
    """One key and what it may hold."""

    name: str
    may_hold: set[bytes | None] = field(default_factory=lambda: {None})
    told: list[str] = field(default_factory=list)  # what was done to it, and what came of that

    def check(self, content: bytes | None, at: str) -> None:
        """AssertionError, with what was done to the key, when this is not what it holds, read through `at`."""
        told = "\n".join(self.told[-20:])
        assert content in self.may_hold, f"{self.name} through {at} is read as {_short(content)}:\n{told}"

    @property
    def certain(self) -> bool:
        return len(self.may_hold) == 1


@dataclass(frozen=True)
class Pace:
    """How soon a cluster gives up on a node and on what nothing refers to, and how much is done to it."""

    out_after_s: float
    grace_s: float
    fault_every_s: float
    sizes: tuple[int, ...]
    large_one_in: int  # stores, after the first

    @classmethod
    def of(cls, storm_s: float):
        """Such that a storm so long sees both often. A short one leaves the processor to the tests beside it."""
        return cls(15.0, 5.0, 1.25, _SIZES, 40) if storm_s >= 60.0 else cls(4.0, 1.0, 0.6, _SIZES[:4], 1000)

    @property
    def absent_s(self) -> float:
        """The first node to be killed stays away for so long: it goes out, and what it holds is collected."""
        return 2.0 * self.out_after_s


class ThrashClient:
    """`work` until `stopping`. AssertionError: it was told something that cannot be."""

    def __init__(self, name, nodes, random, contents, pace):
        """`contents` are shared by all."""
        self._pace = pace
        self._began = time.monotonic()
        self.at = ""  # the node that was asked last
        self.keys = [Key(f"{name}/{number:02}") for number in range(KEYS_EACH)]
        self._nodes, self._random, self._contents = nodes, random, contents
        self.stopping = False
        self.acknowledged = self.failed = self.read = self.again = self.large = 0
        # Else a short storm would have to last until chance has done it.
        self._begins_large, self._begins_again = name == "c0", name == "c1"

    async def work(self) -> None:
        kinds = (self.store, self.retrieve, self.remove, self.copy, self.store_again)
        while not self.stopping:
            running = [node for node in self._nodes() if node.process is not None and node.control]
            if running:
                node = self._random.choice(running)
                kind = self._random.choices(kinds, (6, 6, 2, 2, 1))[0]
                if self._begins_again and not self.again:
                    kind = self.store_again
                try:
                    async with asyncio.timeout(ANSWER_WITHIN_S):
                        await self._ask(node, kind)
                except TimeoutError:
                    if not node.paused:
                        raise AssertionError(f"{kind.__name__} through {node.name} had no answer") from None
            await asyncio.sleep(self._random.uniform(0.0, 0.2))

    async def _ask(self, node: ThrashNode, kind: Callable[[Client, Key], Awaitable[None]]) -> None:
        certain = [key for key in self.keys if key.certain]
        if not certain:
            return
        key = self._random.choice(certain)
        self.at = node.name
        try:
            client = await Client.connect(node.control, timeout_s=2.0)
        except DfsError:
            return
        async with client:
            await kind(client, key)

    async def _change(self, key: Key, content: bytes | None, work: Awaitable[object], what: str) -> None:
        """Carry a change out and note what the key may hold from then on."""
        what = f"{time.monotonic() - self._began:.2f} s, {self.at}: {what} {_short(content)}"
        before = set(key.may_hold)
        key.may_hold.add(content)  # also if this task is cancelled on the way
        try:
            await work
        except (NotEnoughCopies, NoMajority, KeyNotFound) as error:  # nothing was changed, for certain
            key.may_hold = before
            self.failed += 1
            key.told.append(f"not {what}: {error}")
        except DfsError as error:
            self.failed += 1
            key.told.append(f"perhaps {what}: {error}")
        else:
            key.told.append(what)
            key.may_hold = {content}
            self.acknowledged += 1

    async def store(self, client: Client, key: Key) -> None:
        """New bytes, or such as somebody stored before."""
        if self._contents and self._random.random() < 0.4:
            content = self._random.choice(self._contents)
        else:
            large = self._random.randrange(self._pace.large_one_in) == 0 or (self._begins_large and not self.large)
            content = self._random.randbytes(_LARGE if large else self._random.choice(self._pace.sizes))
            self._contents.append(content)
            del self._contents[:-20]
        await self._change(key, content, client.store(key.name, content), "stored")
        self.large += len(content) == _LARGE and key.may_hold == {content}

    async def copy(self, client: Client, key: Key) -> None:
        sources = [other for other in self.keys if other.certain and other is not key and None not in other.may_hold]
        if sources:
            source = self._random.choice(sources)
            (content,) = source.may_hold
            await self._change(key, content, client.copy(source.name, key.name), f"copied from {source.name}")

    async def remove(self, client: Client, key: Key) -> None:
        purge = self._random.random() < 0.5
        await self._change(key, None, client.remove([key.name], purge=purge), "purged" if purge else "removed")

    async def store_again(self, client: Client, key: Key) -> None:
        """Store, purge, and store the same about when it is collected: the second store counts on what is going."""
        content = self._random.randbytes(70 * KIB)
        await self._change(key, content, client.store(key.name, content), "stored")
        if key.may_hold == {content}:
            await self._change(key, None, client.remove([key.name], purge=True), "purged")
        if key.may_hold != {None}:
            return
        if self.again:  # the first time it is surely not gone yet
            await asyncio.sleep(self._random.uniform(0.0, 2.0 * self._pace.grace_s))

        async def stored() -> None:
            answer = await client.store(key.name, content)
            self.again += answer.new_chunks < answer.chunks

        await self._change(key, content, stored(), "stored again")

    async def retrieve(self, client: Client, key: Key) -> None:
        try:
            async with client.retrieve_stream(key.name) as file:
                stale = file.stale
                content = b"".join([bytes(block) async for block in file])
        except DfsError:
            return
        self.read += 1
        if not stale:
            key.check(content, self.at)


def _short(content: bytes | None) -> str:
    return "nothing" if content is None else f"{len(content)} bytes {content[:4].hex()}"


CLIENTS = 6
DOWN_AT_ONCE_MAX = 2  # of five: the log can go on, and sometimes it cannot
CLEAN_WITHIN_S = 360.0
COLLECTED_WITHIN_S = 180.0
SHOWN_FOR_S = 2.0  # what is to be freed at the end is seen for so long before
DOOMED = "doomed"  # a key that is purged while the first node that was killed is away
DOOMED_BYTES = 8 * MIB  # chunks enough that surely some are on that node
STORM_TIMES_MAX = 10.0  # as long as it was asked for, when something has not happened yet


class Thrash:
    """`run` it once."""

    def __init__(self, root: Path, seed: int, say: Callable[[str], None] = lambda text: None) -> None:
        """`root` exists and is empty. The seed decides what is done, not what comes of it: these are real processes."""
        self._root, self._seed, self._say = root, seed, say
        self._random = Random(f"thrash {seed}")
        self.clients: list[ThrashClient] = []
        self._absent: ThrashNode | None = None

    async def run(self, storm_s: float) -> Figures:
        """Found, storm, settle, compare, empty. AssertionError: something does not hold."""
        pace = Pace.of(storm_s)
        self.figures = Figures(storm_s)
        self.cluster = ThrashCluster(
            self._root, Random(f"cluster {self._seed}"), out_after_s=pace.out_after_s, asleep_s=2.0 * pace.grace_s
        )
        contents: list[bytes] = []
        self.clients = [
            ThrashClient(f"c{n}", lambda: self.cluster.nodes, Random(f"client {n} {self._seed}"), contents, pace)
            for n in range(CLIENTS)
        ]
        try:
            await self.cluster.found()
            await self._set_grace(pace.grace_s)
            self._say("founded")
            await self._storm_over_clients(storm_s, pace)
            figures = self.figures
            figures.clean_s = await self._until(self._clean, "the cluster is healthy", CLEAN_WITHIN_S)
            self._say("clean")
            await self._compare()
            self._say("compared")
            await self._set_grace(SHOWN_FOR_S)
            figures.pending_bytes = await self._remove_everything()
            figures.collected_s = await self._until(self._collected, "only snapshots are left", COLLECTED_WITHIN_S)
            self.cluster.check_alive()
            return figures
        finally:
            await self.cluster.close()

    async def _set_grace(self, grace_s: float) -> None:
        async with await Client.connect(self.cluster.nodes[0].control) as client:
            await client.change_setting("grace_ms", int(grace_s * 1000))

    async def _storm_over_clients(self, storm_s: float, pace: Pace) -> None:
        figures, clients = self.figures, self.clients
        async with asyncio.TaskGroup() as group:
            for client in clients:
                group.create_task(client.work())
            content = Random(f"doomed {self._seed}").randbytes(DOOMED_BYTES)
            await self._at_any_node(lambda client: client.store(DOOMED, content))
            await self._storm(storm_s, pace)
            await self._end_faults()
            for client in clients:
                client.stopping = True
        figures.acknowledged = sum(client.acknowledged for client in clients)
        figures.failed = sum(client.failed for client in clients)
        figures.read = sum(client.read for client in clients)
        self._look_around()

    async def _at_any_node(self, work: Callable[[Client], Awaitable[object]]) -> None:
        """Have it done by one of the nodes that are up, whatever it takes: the leader may have just been killed."""
        async with asyncio.timeout(CLEAN_WITHIN_S):
            while True:
                try:
                    async with await Client.connect(self._random.choice(self._up()).control) as client:
                        await work(client)
                except DfsError:
                    await asyncio.sleep(0.2)
                else:
                    return

    def _look_around(self) -> None:
        happened = self.figures.happened
        happened |= told_by(self.cluster.log_lines())  # counted from their beginning, so the larger number is it
        happened[SKEWED] = self.cluster.skewed
        happened[AGAIN] = sum(client.again for client in self.clients)
        happened[LATE] = sum(client.large for client in self.clients)

    # -- bad luck

    async def _storm(self, storm_s: float, pace: Pace) -> None:
        kinds: Sequence[tuple[Callable[[], Awaitable[str]], int]] = (
            (self._kill, 5),
            (self._start, 6),
            (self._pause, 3),
            (self._resume, 4),
            (self._part, 2),
            (self._cut, 1),
            (self._repair, 4),
            (self._fill, 1),
            (self._empty_disk, 2),
        )
        faults, weights = zip(*kinds, strict=True)
        first = [self._pause, self._part, self._cut, *([self._fill] if self.cluster.may_fill else [])]
        self._random.shuffle(first)
        first.append(self._kill)  # taken from the end
        began = time.monotonic()
        while not self._is_over(time.monotonic() - began, storm_s):
            await asyncio.sleep(self._random.expovariate(1.0 / pace.fault_every_s))
            self.cluster.check_alive()
            if not first:
                self._noted(await self._random.choices(faults, weights)[0]())
            elif self._noted(await first[-1]()):
                first.pop()
            else:  # too many are away already
                self._noted(await self._random.choice((self._start, self._resume))())
            if self._may_return((time.monotonic() - began) / pace.absent_s):
                self._absent = None

    def _may_return(self, away: float) -> bool:
        """The node that was killed first, once it has something that the others deleted; 1 is as long as planned."""
        if self._absent is None or away <= 1.0:
            return False
        return away > 3.0 or bool(self.cluster.deleted_elsewhere(self._absent))

    def _is_over(self, lasted_s: float, storm_s: float) -> bool:
        """After its time, and a little later when it was not what it should be."""
        if lasted_s < storm_s:
            return False
        self._look_around()
        return not self.figures.lacks() or lasted_s > STORM_TIMES_MAX * storm_s

    def _noted(self, what: str) -> bool:
        if what:
            self.figures.happened[what.split()[0]] += 1
            self._say(what)
        return bool(what)

    def _up(self) -> list[ThrashNode]:
        return [node for node in self.cluster.nodes if node.process is not None and not node.paused]

    def _may_fall(self) -> bool:
        return len(self._up()) > NODES - DOWN_AT_ONCE_MAX

    async def _kill(self) -> str:
        if not self._may_fall():
            return ""
        first = not self.figures.happened[KILLED]
        # The last node has a small disk and holds little that could be collected while it is away.
        node = self._random.choice([node for node in self._up() if not first or node is not self.cluster.nodes[-1]])
        await self.cluster.kill(node)
        if first:
            self._absent = node
            await self._at_any_node(lambda client: client.remove([DOOMED], purge=True))
        return f"{KILLED} {node.name}"

    async def _start(self) -> str:
        down = [node for node in self.cluster.nodes if node.process is None and node.ballast is None]
        down = [node for node in down if node is not self._absent]
        if not down:
            return ""
        return await self._start_one(self._random.choice(down))

    async def _start_one(self, node: ThrashNode) -> str:
        if old := len(self.cluster.deleted_elsewhere(node)):
            self.figures.happened[OLD_COPIES] += 1
        await self.cluster.start(node)
        return f"started {node.name}" + (f", with {old} copies that the others had deleted" if old else "")

    async def _pause(self) -> str:
        if not self._may_fall():
            return ""
        node = self._random.choice(self._up())
        self.cluster.pause(node)
        return f"{PAUSED} {node.name}"

    async def _resume(self) -> str:
        paused = [node for node in self.cluster.nodes if node.paused]
        for node in paused:
            self.cluster.resume(node)
        return ""

    async def _part(self) -> str:
        names = [node.name for node in self.cluster.nodes]
        self._random.shuffle(names)
        at = self._random.randint(1, 2)
        for one in names[:at]:
            for other in names[at:]:
                self.cluster.proxies.cut(one, other)
                self.cluster.proxies.cut(other, one)
        return f"{PARTED} {' '.join(names[:at])} from the others"

    async def _cut(self) -> str:
        one, other = self._random.sample(self.cluster.nodes, 2)
        self.cluster.proxies.cut(one.name, other.name)
        return f"{CUT} {one.name} → {other.name}"

    async def _repair(self) -> str:
        await self.cluster.proxies.repair()
        return ""

    async def _fill(self) -> str:
        node = self.cluster.nodes[-1]
        return f"{FILLED} {node.name}" if node.process is not None and self.cluster.fill(node) else ""

    async def _empty_disk(self) -> str:
        self.cluster.empty(self.cluster.nodes[-1])
        return ""

    async def _end_faults(self) -> None:
        await self.cluster.proxies.repair()
        for node in self.cluster.nodes:
            self.cluster.empty(node)
            self.cluster.resume(node)
            if node.process is None:
                self._noted(await self._start_one(node))
        self._say("no more faults")

    # -- afterwards

    async def _until(self, holds: Callable[[], Awaitable[str]], what: str, within_s: float) -> float:
        """How long it took until `holds` had nothing to say against it."""
        began = time.monotonic()
        while True:
            self.cluster.check_alive()
            try:
                why_not = await holds()
            except DfsError as error:
                why_not = str(error)
            took = time.monotonic() - began
            if not why_not:
                return took
            assert took < within_s, f"not within {within_s:g} s: {what}: {why_not}"
            await asyncio.sleep(0.5)

    async def _clean(self) -> str:
        """Every node says that all is well, and all say the same."""
        said = []
        for node in self.cluster.nodes:
            async with await Client.connect(node.control) as client:
                status = await client.status()
            if status.health != "HEALTHY" or status.resync_length:
                return f"{node.name}: {status.health}, {status.resync_length} owed, {status.reasons}"
            said.append((status.applied_index, status.keys, status.versions))
        return "" if len(set(said)) == 1 else f"they differ: {said}"

    def _keys(self) -> list[Key]:
        return [key for client in self.clients for key in client.keys]

    async def _compare(self) -> None:
        """Every node has the same hash for each key, and one of them returns the content, which the key may hold."""
        hashes: dict[str, set[str]] = {}
        for turn, node in enumerate(self.cluster.nodes):
            async with await Client.connect(node.control) as client:
                page = await client.page_keys(hashes=True, patient=True)
                assert not page.stale and not page.after, "the list of keys is not whole"
                listed = {entry.key: entry.hash for entry in page.entries}
                for number, key in enumerate(self._keys()):
                    found = listed.get(key.name, "")
                    if key.name not in listed:
                        key.check(None, node.name)
                    elif number % NODES == turn:
                        content = await client.retrieve(key.name)
                        key.check(content, node.name)
                        assert found == blake3(content).hexdigest()
                    hashes.setdefault(key.name, set()).add(found)
        for name, found_by_all in hashes.items():
            assert len(found_by_all) == 1, f"nodes have different contents for {name}"

    async def _remove_everything(self) -> int:
        """Purge all. How many bytes the cluster shows to be freed by that."""
        async with await Client.connect(self.cluster.nodes[0].control) as client:
            names = [client.keys[0].name.partition("/")[0] for client in self.clients]
            await client.remove(names, True, True)
            pending = (await client.status()).pending_free
        assert pending.bytes > 0, "nothing is shown as to be freed"
        return pending.bytes

    async def _collected(self) -> str:
        """The only chunks on disks are those of the catalog's snapshots, and none is shown as to be freed."""
        if unknown := await asyncio.to_thread(self._unknown_chunks):
            return unknown
        async with await Client.connect(self.cluster.nodes[0].control) as client:
            pending = (await client.status()).pending_free
        return f"still shown as to be freed: {pending}" if pending.chunks else ""

    def _unknown_chunks(self) -> str:
        """Which disks have chunks that nothing refers to. Without files and uploads, only snapshots refer to any."""
        catalog = CatalogReader(self.cluster.nodes[0].data_dir / "catalog.sqlite")
        try:
            counts = catalog.counts()
            if counts.keys or counts.versions or counts.uploads:
                return f"not everything is purged: {counts}"
            left = {node.name: self.cluster.chunks_of(node) for node in self.cluster.nodes}
            known = catalog.references([bytes.fromhex(name) for name in set().union(*left.values())])
        finally:
            catalog.close()
        unknown = {name: sum(not known[bytes.fromhex(each)] for each in chunks) for name, chunks in left.items()}
        return f"chunks left: {unknown}" if any(unknown.values()) else ""
