"""The thrasher: run clients and random faults against real node processes, then check that no data was lost.

S3 clients run too (`s3_clients.py`), and their history must be linearizable.

The nodes have wrong clocks, and are killed, paused, disconnected and filled under load. A run of a minute or more then
imitates busy machines for a third of that time, by pausing every node again and again for up to 4 s. Afterwards
everything acknowledged must be readable through every node. Then everything is purged, and every chunk must leave every
disk.
"""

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
from dfs_core.limits import KIB, MIB
from dfs_core.model.ids import UPLOADS
from tests.soak.thrash.nodes import NODES, ThrashCluster, ThrashNode
from tests.soak.thrash.overload import overload
from tests.soak.thrash.s3_clients import BUCKET, S3Workload
from tests.soak.thrash.skewed import CONDEMNED, DELAYING

KILLED, PAUSED, PARTITIONED, CUT, FILLED = "killed", "paused", "partitioned", "cut", "filled"
SKEWED, DELAYED, COLLECTED = "skewed clocks", "delayed commits", "copies collected"
REUSED, COMMIT_REFUSED = "uploads that reused purged chunks", "commits refused for condemned chunks"
LARGE_UPLOADS = "large uploads"
SHORT_PAUSES = "short pauses"
OUT, OLD_COPIES = "marked out", "restarts with copies that the others had deleted"
REQUIRED_EVENTS = (
    KILLED,
    PAUSED,
    PARTITIONED,
    CUT,
    SKEWED,
    DELAYED,
    COLLECTED,
    REUSED,
    LARGE_UPLOADS,
    OUT,
    OLD_COPIES,
)
# FILLED is expected too, if the user may mount a file system.

_LOG_PATTERNS = {
    DELAYED: re.compile(re.escape(DELAYING)),
    COMMIT_REFUSED: re.compile(re.escape(CONDEMNED)),
    COLLECTED: re.compile(r"(\d[\d,]*) chunks without references were deleted"),
    OUT: re.compile(r" as out: "),
}


def count_log_events(lines: Iterable[str]) -> Counter[str]:
    """Count the events of each kind in `_LOG_PATTERNS` that the log `lines` report."""
    counted: Counter[str] = Counter()
    for line in lines:
        for what, pattern in _LOG_PATTERNS.items():
            found = pattern.search(line)
            if found is not None:
                counted[what] += int(found[1].replace(",", "")) if found.groups() else 1
    return counted


@dataclass
class Stats:
    """Statistics of one run: the faults and events, the client operations and the recovery times."""

    fault_phase_s: float
    happened: Counter[str] = field(default_factory=Counter)
    acknowledged: int = 0
    failed: int = 0
    read: int = 0
    s3_answered: int = 0
    s3_unavailable: int = 0
    clean_s: float = 0.0
    pending_bytes: int = 0
    collected_s: float = 0.0

    def lacks(self) -> list[str]:
        """Return the required kinds of events that have not occurred yet."""
        return [what for what in REQUIRED_EVENTS if not self.happened[what]]

    def __str__(self) -> str:
        happened = ", ".join(f"{count} {what}" for what, count in sorted(self.happened.items()))
        return (
            f"{self.fault_phase_s:.0f} s: {happened}; {self.acknowledged} changes acknowledged, {self.failed} failed, "
            f"{self.read} reads; {self.s3_answered} S3 requests linearizable, {self.s3_unavailable} without a result; "
            f"clean after {self.clean_s:.0f} s; {self.pending_bytes:,} bytes shown as pending, "
            f"gone after {self.collected_s:.0f} s"
        )


KEYS_EACH = 12
RESPONSE_TIMEOUT_S = 150.0  # a client must get a response within this time, under any faults
_SIZES = (0, 100, 4 * KIB, 70 * KIB, MIB, MIB + 1, 3 * MIB)
_LARGE = 40 * MIB  # a fault then finds chunks at every step of their chains


@dataclass
class Key:
    """A key and the set of contents that it may have, given the outcomes of its writes. None means absent."""

    name: str
    may_hold: set[bytes | None] = field(default_factory=lambda: {None})
    history: list[str] = field(default_factory=list)  # the writes to this key and their outcomes

    def check(self, content: bytes | None, at: str) -> None:
        """Assert that the key may have `content`, which was read through the node `at`. The error lists recent
        writes.
        """
        history = "\n".join(self.history[-20:])
        assert content in self.may_hold, f"{self.name} through {at} is read as {_short(content)}:\n{history}"

    @property
    def certain(self) -> bool:
        return len(self.may_hold) == 1


@dataclass(frozen=True)
class Timing:
    """The timing of a run: the cluster's out timeout and GC grace period, the fault rate and the file sizes."""

    out_after_s: float
    grace_s: float
    fault_every_s: float
    sizes: tuple[int, ...]
    large_one_in: int  # one in this many uploads is large, in addition to the first
    s3_pause_s: float
    overload_s: float = 0.0  # how long all nodes are busy after the other faults

    @classmethod
    def for_duration(cls, fault_phase_s: float):
        """Return a timing with which nodes go out and GC runs often within `fault_phase_s` seconds.

        A short run uses small files, to leave CPU time for tests that run in parallel.
        """
        if fault_phase_s >= 60.0:
            return cls(15.0, 5.0, 1.25, _SIZES, 40, 0.1, overload_s=fault_phase_s / 3)
        return cls(4.0, 1.0, 0.6, _SIZES[:4], 1000, 0.5)

    @property
    def absent_s(self) -> float:
        """How long the first killed node stays down: long enough to be marked out and to miss a garbage collection."""
        return 2.0 * self.out_after_s


class ThrashClient:
    """A client that sends random requests for its own keys until `stopping` is set.

    `work` raises AssertionError if a download returns impossible content or a request gets no response.
    """

    def __init__(self, name, nodes, random, contents, timing):
        """`contents` is shared by all clients, so that several of them store the same bytes."""
        self._timing = timing
        self._began = time.monotonic()
        self.at = ""  # the node that got the last request
        self.keys = [Key(f"{name}/{number:02}") for number in range(KEYS_EACH)]
        self._nodes, self._random, self._contents = nodes, random, contents
        self.stopping = False
        self.acknowledged = self.failed = self.read = self.reused = self.large = 0
        # Force these two cases early, so that a short run need not wait for them to occur by chance.
        self._begins_large, self._begins_with_reuse = name == "c0", name == "c1"

    async def work(self) -> None:
        kinds = (self.store, self.retrieve, self.remove, self.copy, self.store_again)
        while not self.stopping:
            running = [node for node in self._nodes() if node.process is not None and node.control]
            if running:
                node = self._random.choice(running)
                kind = self._random.choices(kinds, (6, 6, 2, 2, 1))[0]
                if self._begins_with_reuse and not self.reused:
                    kind = self.store_again
                try:
                    async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                        await self._request(node, kind)
                except TimeoutError:
                    if not node.paused:
                        raise AssertionError(f"{kind.__name__} through {node.name} got no response") from None
            await asyncio.sleep(self._random.uniform(0.0, 0.2))

    async def _request(self, node: ThrashNode, kind: Callable[[Client, Key], Awaitable[None]]) -> None:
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
        """Await the write `work`, and update the contents that `key` may have according to its outcome."""
        what = f"{time.monotonic() - self._began:.2f} s, {self.at}: {what} {_short(content)}"
        before = set(key.may_hold)
        key.may_hold.add(content)  # added first, in case this task is cancelled
        try:
            await work
        except (NotEnoughCopies, NoMajority, KeyNotFound) as error:  # the key is certainly unchanged
            key.may_hold = before
            self.failed += 1
            key.history.append(f"not {what}: {error}")
        except DfsError as error:
            self.failed += 1
            key.history.append(f"perhaps {what}: {error}")
        else:
            key.history.append(what)
            key.may_hold = {content}
            self.acknowledged += 1

    async def store(self, client: Client, key: Key) -> None:
        """Store new random bytes, or content that a client has stored before."""
        if self._contents and self._random.random() < 0.4:
            content = self._random.choice(self._contents)
        else:
            large = self._random.randrange(self._timing.large_one_in) == 0 or (self._begins_large and not self.large)
            content = self._random.randbytes(_LARGE if large else self._random.choice(self._timing.sizes))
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
        """Store, purge, and store the same content again around the time of its GC, to reuse chunks being deleted."""
        content = self._random.randbytes(70 * KIB)
        await self._change(key, content, client.store(key.name, content), "stored")
        if key.may_hold == {content}:
            await self._change(key, None, client.remove([key.name], purge=True), "purged")
        if key.may_hold != {None}:
            return
        if self.reused:  # no pause the first time, so that the chunks certainly still exist
            await asyncio.sleep(self._random.uniform(0.0, 2.0 * self._timing.grace_s))

        async def stored() -> None:
            answer = await client.store(key.name, content)
            self.reused += answer.new_chunks < answer.chunks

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
DOWN_AT_ONCE_MAX = 2  # of five voters; together with partitions, this sometimes leaves no majority
CLEAN_WITHIN_S = 360.0
COLLECTED_WITHIN_S = 180.0
FINAL_GRACE_S = 2.0  # the grace period at the end, during which purged bytes are shown as pending
DOOMED = "doomed"  # a key that is purged while the first killed node is down
DOOMED_BYTES = 8 * MIB  # enough chunks that some are certainly on that node
EXTENSION_FACTOR_MAX = 10.0  # the fault phase is extended up to this factor while a required event is missing


class Thrash:
    """One run of the thrasher. Call `run` only once."""

    def __init__(
        self, root: Path, seed: int, report: Callable[[str], None] = lambda text: None, nodes: int = NODES
    ) -> None:
        """`root` is an empty directory. The seed drives the random choices, but real processes are not
        deterministic.
        """
        self._root, self._seed, self._report = root, seed, report
        self._node_count = nodes
        self._random = Random(f"thrash {seed}")
        self.clients: list[ThrashClient] = []
        self._absent: ThrashNode | None = None

    async def run(self, fault_phase_s: float) -> Stats:
        """Create the cluster, inject faults under load, wait for recovery, compare all nodes, and purge everything.

        Raises AssertionError if a check fails.
        """
        timing = Timing.for_duration(fault_phase_s)
        self.stats = Stats(fault_phase_s)
        self.cluster = ThrashCluster(
            self._root,
            Random(f"cluster {self._seed}"),
            out_after_s=timing.out_after_s,
            commit_delay_s=2.0 * timing.grace_s,
            nodes=self._node_count,
        )
        contents: list[bytes] = []
        self.clients = [
            ThrashClient(f"c{n}", lambda: self.cluster.nodes, Random(f"client {n} {self._seed}"), contents, timing)
            for n in range(CLIENTS)
        ]
        try:
            await self.cluster.create()
            await self._set_grace(timing.grace_s)
            self._report("created")
            stats, s3 = self.stats, S3Workload(Random(f"s3 {self._seed}"), timing.s3_pause_s)
            async with s3.gateways(self._s3_nodes()):
                await self._run_workload(fault_phase_s, timing, s3)
                stats.clean_s = await self._until(self._clean, "the cluster is healthy", CLEAN_WITHIN_S)
                self._report("clean")
                await s3.read_everywhere()
            s3.check()
            stats.s3_answered, stats.s3_unavailable = s3.answered, s3.unavailable
            await self._compare()
            self._report("compared")
            await self._set_grace(FINAL_GRACE_S)
            stats.pending_bytes = await self._remove_everything()
            stats.collected_s = await self._until(self._collected, "only snapshots are left", COLLECTED_WITHIN_S)
            self.cluster.check_alive()
            return stats
        finally:
            await self.cluster.close()

    def _s3_nodes(self) -> list[ThrashNode]:
        """Return the nodes with S3 clients. Checking a history takes time exponential in the number of clients."""
        return self.cluster.nodes[-NODES:]

    async def _set_grace(self, grace_s: float) -> None:
        async with await Client.connect(self.cluster.nodes[0].control) as client:
            await client.change_setting("grace_ms", int(grace_s * 1000))

    async def _run_workload(self, fault_phase_s: float, timing: Timing, s3: S3Workload) -> None:
        stats, clients = self.stats, self.clients
        async with asyncio.TaskGroup() as group:
            for client in clients:
                group.create_task(client.work())
            for node in self._s3_nodes():
                group.create_task(s3.work(node))
            content = Random(f"doomed {self._seed}").randbytes(DOOMED_BYTES)
            await self._at_any_node(lambda client: client.store(DOOMED, content))
            await self._inject_faults(fault_phase_s, timing)
            await self._end_faults()
            if timing.overload_s:
                stats.happened[SHORT_PAUSES] = await overload(self.cluster, self._seed, timing.overload_s)
            for client in (*clients, s3):
                client.stopping = True
        stats.acknowledged = sum(client.acknowledged for client in clients)
        stats.failed = sum(client.failed for client in clients)
        stats.read = sum(client.read for client in clients)
        self._count_events()

    async def _at_any_node(self, work: Callable[[Client], Awaitable[object]]) -> None:
        """Run `work` on a random active node, retrying on errors, since the leader may just have been killed."""
        async with asyncio.timeout(CLEAN_WITHIN_S):
            while True:
                try:
                    async with await Client.connect(self._random.choice(self._up()).control) as client:
                        await work(client)
                except DfsError:
                    await asyncio.sleep(0.2)
                else:
                    return

    def _count_events(self) -> None:
        happened = self.stats.happened
        # The logs are recounted from the start, so keep the larger count.
        happened |= count_log_events(self.cluster.log_lines())
        happened[SKEWED] = self.cluster.skewed
        happened[REUSED] = sum(client.reused for client in self.clients)
        happened[LARGE_UPLOADS] = sum(client.large for client in self.clients)

    # -- faults

    async def _inject_faults(self, fault_phase_s: float, timing: Timing) -> None:
        kinds: Sequence[tuple[Callable[[], Awaitable[str]], int]] = (
            (self._kill, 5),
            (self._start, 6),
            (self._pause, 3),
            (self._resume, 4),
            (self._partition, 2),
            (self._cut, 1),
            (self._heal, 4),
            (self._fill, 1),
            (self._empty_disk, 2),
        )
        faults, weights = zip(*kinds, strict=True)
        first = [self._pause, self._partition, self._cut, *([self._fill] if self.cluster.may_fill else [])]
        self._random.shuffle(first)
        first.append(self._kill)  # the list is used from its end
        began = time.monotonic()
        while not self._is_over(time.monotonic() - began, fault_phase_s):
            await asyncio.sleep(self._random.expovariate(1.0 / timing.fault_every_s))
            self.cluster.check_alive()
            if not first:
                self._record(await self._random.choices(faults, weights)[0]())
            elif self._record(await first[-1]()):
                first.pop()
            else:  # too many nodes are down already
                self._record(await self._random.choice((self._start, self._resume))())
            if self._may_return((time.monotonic() - began) / timing.absent_s):
                self._absent = None

    def _may_return(self, away: float) -> bool:
        """Return whether the first killed node may restart: usually once it has chunks that the others have deleted.

        `away` is its downtime as a multiple of `Timing.absent_s`.
        """
        if self._absent is None or away <= 1.0:
            return False
        return away > 3.0 or bool(self.cluster.deleted_elsewhere(self._absent))

    def _is_over(self, lasted_s: float, fault_phase_s: float) -> bool:
        """Return whether the fault phase may end. It is extended while a required kind of event is missing."""
        if lasted_s < fault_phase_s:
            return False
        self._count_events()
        return not self.stats.lacks() or lasted_s > EXTENSION_FACTOR_MAX * fault_phase_s

    def _record(self, what: str) -> bool:
        if what:
            self.stats.happened[what.split()[0]] += 1
            self._report(what)
        return bool(what)

    def _up(self) -> list[ThrashNode]:
        return [node for node in self.cluster.nodes if node.process is not None and not node.paused]

    def _may_take_one_down(self) -> bool:
        return len(self._up()) > self._node_count - DOWN_AT_ONCE_MAX

    async def _kill(self) -> str:
        if not self._may_take_one_down():
            return ""
        first = not self.stats.happened[KILLED]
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
            self.stats.happened[OLD_COPIES] += 1
        await self.cluster.start(node)
        return f"started {node.name}" + (f", with {old} copies that the others had deleted" if old else "")

    async def _pause(self) -> str:
        if not self._may_take_one_down():
            return ""
        node = self._random.choice(self._up())
        self.cluster.pause(node)
        return f"{PAUSED} {node.name}"

    async def _resume(self) -> str:
        paused = [node for node in self.cluster.nodes if node.paused]
        for node in paused:
            self.cluster.resume(node)
        return ""

    async def _partition(self) -> str:
        names = [node.name for node in self.cluster.nodes]
        self._random.shuffle(names)
        at = self._random.randint(1, 2)
        for one in names[:at]:
            for other in names[at:]:
                self.cluster.proxies.cut(one, other)
                self.cluster.proxies.cut(other, one)
        return f"{PARTITIONED} {' '.join(names[:at])} from the others"

    async def _cut(self) -> str:
        one, other = self._random.sample(self.cluster.nodes, 2)
        self.cluster.proxies.cut(one.name, other.name)
        return f"{CUT} {one.name} → {other.name}"

    async def _heal(self) -> str:
        await self.cluster.proxies.heal()
        return ""

    async def _fill(self) -> str:
        node = self.cluster.nodes[-1]
        return f"{FILLED} {node.name}" if node.process is not None and self.cluster.fill(node) else ""

    async def _empty_disk(self) -> str:
        self.cluster.empty(self.cluster.nodes[-1])
        return ""

    async def _end_faults(self) -> None:
        await self.cluster.proxies.heal()
        for node in self.cluster.nodes:
            self.cluster.empty(node)
            self.cluster.resume(node)
            if node.process is None:
                self._record(await self._start_one(node))
        self._report("no more faults")

    # -- after the faults

    async def _until(self, problem: Callable[[], Awaitable[str]], what: str, within_s: float) -> float:
        """Poll `problem` until it returns "", and return the seconds that took. Raises AssertionError after
        `within_s`.
        """
        began = time.monotonic()
        while True:
            self.cluster.check_alive()
            try:
                description = await problem()
            except DfsError as error:
                description = str(error)
            took = time.monotonic() - began
            if not description:
                return took
            assert took < within_s, f"not within {within_s:g} s: {what}: {description}"
            await asyncio.sleep(0.5)

    async def _clean(self) -> str:
        """Return "" if all nodes are healthy and agree on the catalog, or else a description of the problem."""
        states = []
        for node in self.cluster.nodes:
            async with await Client.connect(node.control) as client:
                status = await client.status()
            if status.health != "HEALTHY" or status.resync_length:
                return f"{node.name}: {status.health}, {status.resync_length} pending repairs, {status.reasons}"
            states.append((status.applied_index, status.keys, status.versions))
        return "" if len(set(states)) == 1 else f"they differ: {states}"

    def _keys(self) -> list[Key]:
        return [key for client in self.clients for key in client.keys]

    async def _compare(self) -> None:
        """Check that all nodes list the same hash for each key, and that one node returns an allowed content for it."""
        hashes: dict[str, set[str]] = {}
        for turn, node in enumerate(self.cluster.nodes):
            async with await Client.connect(node.control) as client:
                page = await client.page_keys(hashes=True, patient=True)
                assert not page.stale and not page.after, "the list of keys is stale or incomplete"
                listed = {entry.key: entry.hash for entry in page.entries}
                for number, key in enumerate(self._keys()):
                    found = listed.get(key.name, "")
                    if key.name not in listed:
                        key.check(None, node.name)
                    elif number % self._node_count == turn:
                        content = await client.retrieve(key.name)
                        key.check(content, node.name)
                        assert found == blake3(content).hexdigest()
                    hashes.setdefault(key.name, set()).add(found)
        for name, found_by_all in hashes.items():
            assert len(found_by_all) == 1, f"nodes have different contents for {name}"

    async def _remove_everything(self) -> int:
        """Purge all keys, and return the number of bytes that the cluster reports as pending deletion."""
        async with await Client.connect(self.cluster.nodes[0].control) as client:
            names = [client.keys[0].name.partition("/")[0] for client in self.clients]
            await client.remove([*names, BUCKET, UPLOADS], True, True)
            pending = (await client.status()).pending_free
        assert pending.bytes > 0, "no bytes are reported as pending deletion"
        return pending.bytes

    async def _collected(self) -> str:
        """Return "" if only snapshot chunks are left and no deletion is pending, or else a description of what is
        left.
        """
        if unknown := await asyncio.to_thread(self._unknown_chunks):
            return unknown
        async with await Client.connect(self.cluster.nodes[0].control) as client:
            pending = (await client.status()).pending_free
        return f"still pending deletion: {pending}" if pending.chunks else ""

    def _unknown_chunks(self) -> str:
        """Describe the unreferenced chunks on the nodes' disks, or return "" if there are none.

        After everything is purged, only catalog snapshots refer to chunks.
        """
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
