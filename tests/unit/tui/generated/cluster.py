"""A simulated cluster for the dashboard's tests: nodes, keys, copies, repair and transfers, generated from a seed.

It behaves like a real cluster as far as the dashboard can see. A killed node is suspect after three seconds and down
after ten, and its copies are rebuilt elsewhere once it is out. The copies of a returning node count immediately. An
upload ends when its copies exist. The simulation uses no disk, no tasks and no real time, so a test can advance it by
an hour almost instantly.
"""

import hashlib
import heapq
import itertools
import random
from dataclasses import dataclass, field, replace
from functools import cache

from msgspec.structs import replace as changed

from dfs_core.client import KeyEntry, LayoutPreviewed, NodeBytes
from dfs_core.client import Transfer as NodeTransfer
from dfs_core.client.progress.job_progress import Job
from dfs_tui.cluster import events
from dfs_tui.cluster.key_listing import NEWEST_MAX
from dfs_tui.cluster.shared_value_types import (
    Direction,
    Level,
    LocalNode,
    NodeProposal,
    ProcessState,
    TransferState,
    with_defaults,
)
from tests.unit.tui.generated.content import (
    CAPACITY_BYTES,
    CHUNK_BYTES,
    COPIES,
    GeneratedKey,
    GeneratedNode,
    GeneratedRepair,
    GeneratedTransfer,
    acknowledged,
    entry_of,
    generate_keys,
    node_reports,
    random_failure,
    workers,
)

OLDER_MAX = 3  # a generated key has fewer older versions than this
CONTENT_LINES = 24
_WORDS = ("alpine", "lake", "meeting", "budget", "draft", "review", "harbour", "garden", "release", "idea")


@dataclass
class DemoHistory:
    """The version history of the generated cluster. `versions` has the versions of each key, newest first."""

    versions: dict[str, list[KeyEntry]] = field(default_factory=dict)

    def begin(self, entries, rng):
        """Start the history with the current `entries`, and invent older versions for some of the *.md keys."""
        for key, entry in entries.items():
            made = [entry]
            for older in range(rng.randrange(OLDER_MAX) if entry.key.endswith(".md") else 0):
                size = max(int(entry.size * rng.uniform(0.7, 1.1)), 1)
                at_s = entry.stored_ms / 1000 - 86400 * (older + 1)
                made.append(entry_of(key, -older - 1, size, at_s, author=entry.author))
            numbers = sorted((rng.randrange(1, max(entry.version, 2)) for _ in made[1:]), reverse=True)
            self.versions[key] = [entry, *(changed(v, version=n) for v, n in zip(made[1:], numbers, strict=True))]

    def of(self, key):
        """Return the versions of a key, newest first. The list is empty if the key never existed."""
        return self.versions.get(key, [])

    def newest(self):
        """Return the event with the newest changes."""
        changes = itertools.chain.from_iterable(self.versions.values())
        newest = heapq.nlargest(NEWEST_MAX, changes, key=lambda change: (change.stored_ms, change.version))
        return events.NewestChangesListed(tuple(newest))

    def add(self, entry):
        """Add a new current version, or a tombstone."""
        self.versions.setdefault(entry.key, []).insert(0, entry)

    def find(self, key, version):
        """Return a version of a key, or None if there is none. Version 0 means the newest that is not a tombstone."""
        for found in self.of(key):
            if found.version == version or (not version and not found.removed):
                return changed(found, hash=content_hash(key, found.version)) if not found.removed else found
        return None


@cache
def content(key, version):
    """Return deterministic text for a version of a key. Versions of the same key differ in a few lines."""
    lines = [f"This stands for the demo's {key!r}."]
    for number in range(CONTENT_LINES):
        rng = random.Random(f"{key} {number}")
        if random.Random(f"{key} {number} {version}").random() < 0.15:
            rng = random.Random(f"{key} {number} {version} changed")
        lines.append(" ".join(rng.choice(_WORDS) for _ in range(rng.randrange(2, 8))))
    return "\n".join(lines) + "\n"


def content_hash(key, version):
    """Return a stand-in for the content hash of a version."""
    return hashlib.blake2s(content(key, version).encode()).hexdigest()


OUT_S = 15.0
PORTS = {1: 3000, 2: 7000, 3: 5000}
CREATION_STEPS = ("joining", "joined, starting")  # the steps shown while a node is being created
START_S, STOP_S, ELECTION_S = 0.8, 0.5, 1.0
RATE_BYTES_S = 42 << 20  # of one transfer
REPAIRED_KEYS_S = 40
REPORT_S = 1.0


@dataclass
class GeneratedCluster:
    """The state of a simulated cluster. `advance` moves its time forward and returns the resulting events."""

    seed: int = 1
    nodes_wanted: int = 5
    keys_wanted: int = 1204
    busy: bool = True  # whether other clients upload and download now and then
    wall_s: float = 1_760_000_000.0
    now: float = 0.0
    nodes: dict[str, GeneratedNode] = field(default_factory=dict)
    keys: dict[str, GeneratedKey] = field(default_factory=dict)
    announced: list = field(default_factory=list)  # entries that count in the totals, but have no content or copies
    transfers: dict[str, GeneratedTransfer] = field(default_factory=dict)
    leader: str = ""
    repair_limit: int = 0  # bytes per second and node, or 0 for no limit
    recovery_confirmed: bool = True
    freed: set[str] = field(default_factory=set)  # the kinds of `Freeable` that have been freed
    copies_chosen: dict[str, int] = field(default_factory=dict)  # the target number of copies, by folder
    _repair_budget: float = 0.0  # bytes that the repair limit still allows to be copied
    made: int = 0  # nodes created so far, so that no name is reused
    repair_progress: GeneratedRepair = field(default_factory=GeneratedRepair)
    past: DemoHistory = field(default_factory=DemoHistory)
    _events: list[events.SourceEvent] = field(default_factory=list)
    _reported_at: float = -REPORT_S
    _next_busy_s: float = 2.0
    _serial: int = 0

    def __post_init__(self):
        self._random = random.Random(self.seed)
        self._failures = random.Random(self.seed)  # separate, so that failures do not change what else happens
        for number in range(1, self.nodes_wanted + 1):
            self._make_node(number)
        self.made = self.nodes_wanted
        for node in self.nodes.values():
            node.state = ProcessState.RUNNING
        self.keys = generate_keys(self._random, self.keys_wanted, list(self.nodes), self.wall_s)
        self.past.begin({name: key.entry for name, key in self.keys.items()}, self._random)
        self._serial = self.keys_wanted
        self._elect()

    # -- actions

    def start(self, name):
        node = self.nodes[name]
        if node.state in (ProcessState.STOPPED, ProcessState.KILLED, ProcessState.FAILED):
            node.pid = 4000 + self._random.randrange(1000)
            self._set_state(node, ProcessState.STARTING)

    def stop(self, name):
        node = self.nodes[name]
        if node.state is ProcessState.RUNNING:
            self._set_state(node, ProcessState.STOPPING)

    def kill(self, name):
        node = self.nodes[name]
        if node.state in (ProcessState.RUNNING, ProcessState.STARTING, ProcessState.STOPPING):
            self._set_state(node, ProcessState.KILLED)
            self._events.append(events.LinkDropped(name))
            self._lose(node)

    def add(self, name="", port=0):
        self.made += 1
        node = self._make_node(self.made, name, port)
        node.step = CREATION_STEPS[0]
        self._set_state(node, ProcessState.STARTING)
        self._note(Level.INFO, f"{node.name} joins the cluster", "")
        return node.name

    def store(self, key, size_bytes, moved, ended):
        return self.begin(Direction.STORE, key, size_bytes, moved, ended)

    def remove(self, key):
        if self.keys.pop(key, None) is None:
            return False
        self._serial += 1
        self.past.add(entry_of(key, self._serial, 0, self.wall_s + self.now, author=self._first_up(), removed=True))
        self._events += [events.KeyRemoved(key, self._serial), self.past.newest()]
        self._note(Level.INFO, f"removed {key}", self._first_up())
        return True

    def restore(self, key, version):
        """Make an older version the current one again. Return the new version number, or 0 if there is nothing to
        restore.

        Version 0 means the newest that is not a tombstone.
        """
        found = self.past.find(key, version)
        if found is None or found.removed:
            return 0
        made = self.hold(key, found.size, found.author)
        self._note(Level.INFO, f"restored {key}", self._first_up())
        return made

    def announce(self, entries):
        """Return the events that add `entries` to the list and to the totals of the nodes."""
        self.announced += entries
        repair = self.repair_progress.report(self.keys, self.now, begun=False)
        return [*map(events.KeyStored, entries), *node_reports(self, random.Random(0), repair, moving=False)]

    def remove_node(self, name):
        """Remove a node permanently. Its copies are rebuilt on other nodes."""
        node = self.nodes.pop(name)
        self._events += [self.local_nodes(), events.LinkDropped(name)]
        self._note(Level.WARNING, f"{node.name} was removed from the cluster", self._first_up())
        self._recount({name})

    def drain(self, identity, *, undo):
        """Start draining a node, or stop if `undo` is set. Returns False if it is unknown or too few nodes would
        remain.
        """
        node = next((node for node in self.nodes.values() if node.node == identity), None)
        if node is None or (not undo and len(self._staying() - {node.name}) < COPIES):
            return False
        node.draining = not undo
        what = "is no longer draining" if undo else "is draining: its chunks move to the others"
        self._note(Level.INFO, f"{node.name} {what}", self._first_up())
        return True

    # -- time

    def advance(self, seconds):
        """Advance the simulation by `seconds`, and return the events of that time in order."""
        self.now += seconds
        for node in list(self.nodes.values()):
            self._step_process(node)
        self._elect()
        self._repair(seconds)
        self._move_off(seconds)
        for transfer in list(self.transfers.values()):
            self._step_transfer(transfer, seconds)
        if self.busy and self.now >= self._next_busy_s:
            self._next_busy_s = self.now + self._random.uniform(2.0, 9.0)
            self._start_random_transfer()
        if self.now - self._reported_at >= REPORT_S:
            self._reported_at = self.now
            repair = self.repair_progress.report(
                self.keys, self.now, begun=any(node.out for node in self.nodes.values())
            )
            moving = bool(self.transfers or repair.rate)
            self._events += node_reports(self, self._random, repair, moving=moving)
            self._events += [events.WorkersReported(node.name, workers(repair, self.now, node)) for node in self._up()]
        happened, self._events = self._events, []
        return happened

    def local_nodes(self):
        """Return a `LocalNodesListed` event with the current state of all node processes."""
        pids = {node.name: node.pid if self._is_alive(node) else 0 for node in self.nodes.values()}
        made = (LocalNode(n.name, n.node, n.state, pids[n.name], n.listen, n.step) for n in self.nodes.values())
        return events.LocalNodesListed(tuple(made))

    # -- internals

    def _make_node(self, number, name="", port=0):
        identity = f"{self._random.getrandbits(256):064x}"
        listen = f"127.0.0.1:{port or PORTS.get(number, 5000 + number)}"
        node = GeneratedNode(name or f"n{number}", identity, listen, 4200 + number)
        self.nodes[node.name] = node
        return node

    @staticmethod
    def _is_alive(node):
        return node.state in (ProcessState.STARTING, ProcessState.RUNNING, ProcessState.STOPPING)

    def _up(self):
        return [node for node in self.nodes.values() if node.state is ProcessState.RUNNING]

    def _first_up(self):
        return next((node.name for node in self._up()), "")

    def _set_state(self, node, state):
        node.state, node.since = state, self.now
        node.step = node.step if state is ProcessState.STARTING else ""
        self._events.append(self.local_nodes())

    def _note(self, level, text, node):
        self._events.append(events.Noted(level, text, node, self.wall_s + self.now))

    def _step_process(self, node):
        waited = self.now - node.since
        if node.step and node.step != (
            step := CREATION_STEPS[min(int(waited / START_S * len(CREATION_STEPS)), len(CREATION_STEPS) - 1)]
        ):
            node.step = step
            self._events.append(self.local_nodes())
        if node.state is ProcessState.STARTING and waited >= START_S:
            node.up_since, node.out = self.now, False
            self._set_state(node, ProcessState.RUNNING)
            self._events.append(events.LinkOpened(node.name))
            self._note(Level.INFO, f"{node.name} is up at {node.listen}", self._first_up())
            self._recount({node.name})
        elif node.state is ProcessState.STOPPING and waited >= STOP_S:
            self._set_state(node, ProcessState.STOPPED)
            self._events.append(events.LinkDropped(node.name))
            self._note(Level.INFO, f"{node.name} stopped", "")
            self._lose(node)
        elif not self._is_alive(node) and not node.out and waited >= OUT_S and len(self.nodes) > COPIES:
            node.out = True
            self._note(Level.WARNING, f"{node.name} is out: its copies are made elsewhere", self._first_up())

    def _lose(self, node):
        for transfer in [t for t in self.transfers.values() if t.via == node.name]:
            transfer.via = self._first_up()
            if not transfer.via:
                self._finish(transfer, "no node is running: start one with S")
        self._recount({node.name})

    def _staying(self):
        return {node.name for node in self._up() if not node.draining}

    def _move_off(self, seconds):
        """Copy keys from draining nodes to others, then delete them there."""
        draining = {node.name for node in self.nodes.values() if node.draining}
        budget = max(int(REPAIRED_KEYS_S * seconds), 1) if draining else 0
        for key in self.keys.values():
            free = sorted(self._staying() - key.holders) if budget else []
            if free and key.holders & draining:
                key.holders.remove(min(key.holders & draining))
                key.holders.add(self._random.choice(free))
                budget -= 1

    def _live_copies(self, key):
        return sum(node.state is ProcessState.RUNNING for name in key.holders if (node := self.nodes.get(name)))

    def _recount(self, names):
        for key in self.keys.values():
            if key.holders & names:
                self._update_copies(key)

    def _update_copies(self, key):
        old = key.entry
        key.entry = changed(old, copies=self._live_copies(key))
        if old != key.entry:
            self._events.append(events.KeyStored(key.entry))

    def _elect(self):
        up = self._up()
        majority = len(up) > len(self.nodes) // 2
        has_lost_majority = 2 * sum(map(self._is_alive, self.nodes.values())) < len(self.nodes)
        if any(node.name == self.leader for node in up) and not has_lost_majority:
            return
        quiet = all(self.now - node.since >= ELECTION_S for node in self.nodes.values() if not self._is_alive(node))
        before, self.leader = self.leader, up[0].name if up and majority and quiet else ""
        if self.leader and self.now and before != self.leader:
            self._note(Level.INFO, f"{self.leader} leads", self.leader)

    def _repair(self, seconds):
        out = {node.name for node in self.nodes.values() if node.out}
        out |= {name for key in self.keys.values() for name in key.holders} - set(self.nodes)
        places = [node.name for node in self._up() if "resync" not in node.paused]
        if not places:
            return
        budget = max(int(REPAIRED_KEYS_S * seconds), 1)
        self._repair_budget = min(self._repair_budget, 0.0) + self.repair_limit * len(places) * seconds
        for key in self.keys.values():
            if not budget or (self.repair_limit and self._repair_budget <= 0):
                return
            if not key.holders & out and len(key.holders) >= COPIES:  # a new key may lack a holder
                continue
            free = [name for name in places if name not in key.holders]
            if free and self._live_copies(key) < COPIES:
                key.holders -= out
                key.holders.add(self._random.choice(free))
                self.repair_progress.made(key.entry.size, self.now)
                self._repair_budget -= key.entry.size
                self._update_copies(key)
                budget -= 1

    def begin(self, direction, key, size_bytes, moved=None, ended=None):
        """Start an upload or download, and return its id. Without `moved` and `ended`, it belongs to another client."""
        self._serial += 1
        via = self._first_up()
        transfer = GeneratedTransfer(f"t{self._serial}", direction, key, size_bytes, via, self.now, 0, moved, ended)
        if moved is None:
            transfer.fails = random_failure(direction, self._failures, sorted(self.nodes))
        if via:
            self.transfers[transfer.id] = transfer
        elif ended is not None:
            ended("no node is running: start one with S")
        return transfer.id

    def _step_transfer(self, transfer, seconds):
        pace = self._random.uniform(0.7, 1.3) * RATE_BYTES_S * seconds
        size = min(int(pace), transfer.size_bytes - transfer.done_bytes)
        transfer.done_bytes += size
        self.nodes[transfer.via].meter.count(transfer.direction, size, "", transfer.key, self.now)
        for other in [node for node in self._up() if node.name != transfer.via][1 - COPIES :]:
            if transfer.direction is Direction.STORE and transfer.via in self.nodes:
                self.nodes[transfer.via].sent[other.name] += int(pace)
        if transfer.moved is not None:
            transfer.moved(transfer.done_bytes)
        if transfer.fails and 2 * transfer.done_bytes >= transfer.size_bytes:
            self._finish(transfer, transfer.fails)
        elif transfer.done_bytes >= transfer.size_bytes:
            self._finish(transfer, "")
        elif transfer.moved is None or transfer.direction is Direction.STORE:
            self._report(transfer, TransferState.ACTIVE)

    def _finish(self, transfer, error):
        self.transfers.pop(transfer.id, None)
        if not error and transfer.direction is Direction.STORE:
            self.hold(transfer.key, transfer.size_bytes, transfer.via)
            self._note(Level.INFO, f"stored {transfer.key}", transfer.via)
        if transfer.ended is not None:
            transfer.ended(error)
        else:
            self._report(transfer, TransferState.FAILED if error else TransferState.DONE, error)

    def hold(self, key, size_bytes, via):
        """Add a version of `key`, held by up to COPIES running nodes. Return its version number."""
        self._serial += 1
        up = [node.name for node in self._up()]
        holders = set(self._random.sample(up, min(COPIES, len(up))))
        entry = entry_of(key, self._serial, size_bytes, self.wall_s + self.now, len(holders), via)
        self.keys[key] = GeneratedKey(entry, holders)
        self.past.add(entry)
        self._events += [events.KeyStored(entry), self.past.newest()]
        return self._serial

    def _report(self, transfer, state, error=""):
        chunks: dict[str, int] = {}
        durable, copied = transfer.done_bytes, 0
        if transfer.direction is Direction.STORE and state is not TransferState.DONE:
            durable, copied, chunks = acknowledged(transfer, self._up())
        status = NodeTransfer(
            *(transfer.id, transfer.direction, transfer.key, state, durable, transfer.size_bytes),
            rate=0.0,
            elapsed_s=self.now - transfer.begun_at,
            error=error,
            copies=chunks,
            bytes_copied=copied,
            job=transfer.id,
        )
        if transfer.moved is None:
            job = Job(
                transfer.id,
                transfer.direction,
                transfer.key,
                source="command line",
                state=state,
                files=1,
                size=transfer.size_bytes,
                bytes_done=transfer.done_bytes,
                error=error,
            )
            self._events.append(events.JobReported(transfer.via, job))
        self._events.append(events.TransferReported(transfer.via, status))

    def _start_random_transfer(self):
        if self._random.random() < 0.4 and self.keys:
            key = self._random.choice(list(self.keys))
            self.begin(Direction.RETRIEVE, key, self.keys[key].entry.size)
            return
        size = int(self._random.uniform(20, 900)) << 20
        self.begin(Direction.STORE, f"photos/2025/trip-{self._serial:04}.raw", size)


TOO_FEW = "no such node, or too few others to move its chunks to"


def preview(cluster, changes):
    """Return the preview of layout changes that all set the same state: joined, draining or removed."""
    nodes = [each for each in cluster.nodes.values() if each.node in {change.node for change in changes}]
    stay = [each for each in cluster.nodes.values() if each not in nodes and not each.draining]
    leaves = all(change.state != "joined" for change in changes)
    leaving = [size for node in nodes if leaves for size in held(cluster, node.name)]
    refused = TOO_FEW if not nodes or (leaves and len(stay) < COPIES) else ""
    return with_defaults(
        LayoutPreviewed,
        copies_before=COPIES,
        copies_after=COPIES,
        exact=True,
        moved_chunks=sum(size // CHUNK_BYTES + 1 for size in leaving),
        moved_bytes=sum(leaving),
        usable_before=len(cluster.nodes) * CAPACITY_BYTES // COPIES,
        usable_after=(len(stay) if leaves else len(cluster.nodes)) * CAPACITY_BYTES // COPIES,
        nodes=[] if refused else _shares(cluster, nodes, stay, sum(leaving)),
        refused=refused,
    )


def held(cluster, name):
    return [key.entry.size for key in cluster.keys.values() if name in key.holders]


def _shares(cluster, nodes, stay, moved):
    if not moved:
        return []
    others = [(each.node, sum(held(cluster, each.name)), moved // len(stay)) for each in stay]
    emptied = [NodeBytes(node.node, sum(held(cluster, node.name)), 0) for node in nodes]
    return [*emptied, *(NodeBytes(one, size, size + more) for one, size, more in others)]


FREE_BYTES = 212 << 30


def proposal(cluster, new):
    """Validate the name and port of the node `new` and fill in defaults, as for a real node. Creates no directory."""
    ports = {int(node.listen.rpartition(":")[2]): node.name for node in cluster.nodes.values()}
    troubles = {}
    if new.name in cluster.nodes:
        troubles["name"] = f"there is a node {new.name} here already; choose another name"
    if new.port in ports:
        free = next(port for port in range(new.port, 65536) if port not in ports)
        troubles["port"] = f"port {new.port} is {ports[new.port]}'s; {free} is free"
    number = next(each for each in itertools.count(cluster.made + 1) if f"n{each}" not in cluster.nodes)
    name = new.name or f"n{number}"
    port = next(port for port in range(PORTS.get(number, 5000 + number), 65536) if port not in ports)
    chosen = replace(new, name=name, folder=new.folder or f"~/.local/share/dfs/local/{name}", port=new.port or port)
    return NodeProposal(chosen, troubles, FREE_BYTES)
