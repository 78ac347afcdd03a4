"""The data of the generated cluster: nodes, keys with plausible names and sizes, transfers and status reports.

All randomness comes from a seeded generator, so the data is reproducible.
"""

import math
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import starmap

from msgspec.structs import replace as changed

from dfs_core.client import KeyEntry, Load, NodeStatus, PeerStatus, Repair, WorkerStatus
from dfs_core.encoding.space_messages import DataSize, Room
from dfs_core.model.autolock_report import AutolockSetup
from dfs_core.model.ids import NodeId
from dfs_core.problems import wordings
from dfs_core.problems.health_kinds import FEW_COPIES
from dfs_core.server.problems.reported_problems import attributed
from dfs_core.util.format import short_id
from dfs_core.util.traffic_meter import TrafficMeter
from dfs_tui.cluster.events import NodeReported
from dfs_tui.cluster.shared_value_types import Direction, ProcessState, with_defaults

COPIES = 3
CAPACITY_BYTES = 250 << 30
CHUNK_BYTES = 1 << 20

_FOLDERS = {
    "photos/2024": ("alps", "beach", "dunes", "family", "img"),
    "backups": ("home.tar", "etc.tar", "mail.tar"),
    "notes": ("q1", "q2", "q3", "ideas", "todo"),
    "music/flac": ("side-a", "side-b"),
    "vm": ("disk0", "disk1"),
}
_ENDINGS = {"photos/2024": "raw", "backups": "zst", "notes": "md", "music/flac": "flac", "vm": "qcow2"}
_SIZES = {"photos/2024": 24 << 20, "backups": 300 << 20, "notes": 9 << 10, "music/flac": 31 << 20, "vm": 1 << 30}


@dataclass(slots=True)
class GeneratedNode:
    """A simulated node. `state` is the state of its process, and `since` is when that last changed."""

    name: str
    node: str
    listen: str
    pid: int
    state: ProcessState = ProcessState.STOPPED
    since: float = 0.0
    up_since: float = 0.0
    out: bool = False
    draining: bool = False
    paused: set[str] = field(default_factory=set)  # names of workers
    paces: dict[str, float] = field(default_factory=dict)
    frozen_at: float = -1.0  # when its process was frozen, or -1 if it is not frozen
    bans: dict[str, float] = field(default_factory=dict)  # the end time of each ban, by node id
    sent: Counter[str] = field(default_factory=Counter)  # bytes of chunks, by the name of the receiver
    meter: TrafficMeter = field(default_factory=TrafficMeter)
    step: str = ""  # the current step while the node is being created


@dataclass(slots=True)
class GeneratedKey:
    """A key and the names of the nodes that hold its chunks."""

    entry: KeyEntry
    holders: set[str]


@dataclass(slots=True)
class GeneratedTransfer:
    """A simulated upload or download.

    `moved` is called with the number of bytes done so far. `ended` is called once, with the error or an empty string.
    """

    id: str
    direction: Direction
    key: str
    size_bytes: int
    via: str
    begun_at: float
    done_bytes: int = 0
    moved: Callable[[int], None] | None = None
    ended: Callable[[str], None] | None = None
    fails: str = ""  # if set, the transfer fails halfway with this error


FAILURE_ONE_IN = 12
# In an upload, durable bytes lag this far behind sent bytes, and fully replicated bytes twice as far
WINDOW_BYTES = 16 << 20


def random_failure(direction, rng, nodes):
    """Return a realistic error for one in FAILURE_ONE_IN transfers of other clients, and otherwise an empty string."""
    if rng.randrange(FAILURE_ONE_IN) or len(nodes) < COPIES:
        return ""
    one, two = rng.sample(nodes, 2)
    if direction is Direction.STORE:
        return f"only 1 of 2 required copies could be made: {one}: no answer within 60 s; {two}: the disk is full"
    rng.getrandbits(48)  # the stored screens depend on the sequence of random numbers
    return f"{one}: some data is on no reachable node ({one} no answer within 30 s)"


def acknowledged(transfer, nodes):
    """Return the progress of an upload: durable bytes, fully replicated bytes, and the number of chunks by node id."""
    window = min(WINDOW_BYTES, transfer.size_bytes // 8)
    durable, replicated = (max(transfer.done_bytes - count * window, 0) for count in (1, 2))
    chunks = durable // CHUNK_BYTES
    last = COPIES - 1
    found = {node.node: chunks if at < last else replicated // CHUNK_BYTES for at, node in enumerate(nodes[:COPIES])}
    return durable, replicated, found if chunks else {}


def entry_of(key, version, size, stored_s, copies=-1, author="", *, removed=False):
    """Return the `KeyEntry` for one version of a key."""
    chunks = 0 if removed else size // CHUNK_BYTES + 1
    stored_ms = round(stored_s * 1000)
    return KeyEntry(key, version, size, stored_ms * 10**6, 0, stored_ms, chunks, removed, copies=copies, author=author)


def generate_keys(rng, count, nodes, wall_s):
    """Return `count` keys by name, each held by some of `nodes` and uploaded within the last 40 days."""
    keys: dict[str, GeneratedKey] = {}
    folders = list(_FOLDERS)
    for number in range(count):
        folder = folders[min(int(rng.expovariate(0.9)), len(folders) - 1)]
        key = f"{folder}/{rng.choice(_FOLDERS[folder])}-{number:04}.{_ENDINGS[folder]}"
        size = max(int(_SIZES[folder] * rng.uniform(0.2, 1.8)), 1)
        stored_s = wall_s - rng.uniform(60, 40 * 86400)
        holders = set(rng.sample(nodes, min(COPIES, len(nodes))))
        keys[key] = GeneratedKey(entry_of(key, number + 1, size, stored_s, len(holders), nodes[0]), holders)
    return keys


WINDOW_S = 3.0


@dataclass
class GeneratedRepair:
    """The progress of a simulated repair, in chunks. The counts are reset whenever nothing is left to repair."""

    total: int = 0
    done: int = 0
    _made: deque[tuple[float, int]] = field(default_factory=deque)

    def made(self, size_bytes, now):
        """Record that a key of `size_bytes` got one more copy."""
        self._made.append((now, size_bytes))
        self.done += size_bytes // CHUNK_BYTES + 1

    def report(self, keys, now, *, begun):
        """Return the `Repair` status. `begun` means that the missing copies are being made, so there is a rate and an
        ETA.
        """
        missing = [(COPIES - key.entry.copies, key.entry.size) for key in keys.values()]
        left = sum(number * (size // CHUNK_BYTES + 1) for number, size in missing if number > 0)
        left_bytes = sum(number * size for number, size in missing if number > 0)
        if not left:
            self.total = self.done = 0
            self._made.clear()
            return Repair()
        self.total = max(self.total, self.done + left)
        rate = self._rate(now)
        eta_s = left_bytes / rate if rate > 0 and begun else -1.0
        return Repair(self.total, left, left_bytes, rate if begun else 0.0, eta_s)

    def _rate(self, now):
        while self._made and now - self._made[0][0] > WINDOW_S:
            self._made.popleft()
        return sum(size for _, size in self._made) / WINDOW_S


def copies_found(keys):
    """Return a histogram: the number of chunks with 0, 1, ... COPIES copies."""
    counts = [0] * (COPIES + 1)
    for key in keys.values():
        counts[min(max(key.entry.copies, 0), COPIES)] += key.entry.size // CHUNK_BYTES + 1
    return counts


def workers(repair, now, node=None):
    """Return the status of a node's workers. If `node` is given, its pause and throttle settings are applied."""
    busy = repair.rate > 0
    made = partial(with_defaults, WorkerStatus, oldest_s=-1.0)
    found = (
        made(name="audit", state="busy" if repair.left else "idle", done=int(now), detail="4096 of 4096 partitions"),
        made(
            name="resync",
            state="busy" if busy else "idle",
            waiting=repair.left,
            rate_bytes=repair.rate,
            done=repair.total - repair.left,
        ),
        made(name="scrub", state="resting", pace=4.0, waiting=3, oldest_s=86400.0, done=int(now * 7), rate=7.0),
        made(name="collect", state="idle"),
    )
    return tuple(_with_settings(worker, node) for worker in found) if node is not None else found


def _with_settings(worker, node):
    paused = worker.name in node.paused
    pace = node.paces.get(worker.name, worker.pace)
    return changed(worker, paused=paused, pace=pace, state="paused" if paused else worker.state)


SUSPECT_S, DOWN_S = 3.0, 10.0


def node_reports(cluster, rng, repair, *, moving):
    """Yield a `NodeReported` event for every running node. `moving` means that transfers or repairs are in progress."""
    nodes, keys, now = cluster.nodes, cluster.keys, cluster.now
    held = dict.fromkeys(nodes, 0)
    chunks = dict.fromkeys(nodes, 0)
    for key in keys.values():
        for name in key.holders & nodes.keys():
            held[name] += key.entry.size
            chunks[name] += key.entry.size // CHUNK_BYTES + 1
    health, reasons = health_of(keys)
    problems = [*reasons, *_other_problems(cluster)]
    traffic = {node.node: node.meter.measure(now) for node in nodes.values()}
    found = copies_found(keys)
    under_bytes = sum(key.entry.size for key in keys.values() if key.entry.copies < COPIES)
    loads = [(node, _load(place, len(nodes), now, moving=moving)) for place, node in enumerate(nodes.values())]
    for node, _ in loads:
        if node.state is not ProcessState.RUNNING or node.frozen_at >= 0:
            continue
        report = with_defaults(
            NodeStatus,
            state="ready",
            role="full",
            recovery_confirmed=cluster.recovery_confirmed,
            node=node.node,
            name=node.name,
            cluster="demo",
            version="demo",
            listen=node.listen,
            pid=node.pid,
            up_s=now - node.up_since + 3600.0 * (node.up_since == 0.0),
            health=health,
            problems=problems,
            copies=COPIES,
            leader=nodes[cluster.leader].node if cluster.leader else "",
            keys=len(keys) + len(cluster.announced),
            copies_found=found,
            under_chunks=sum(found[:COPIES]),
            under_bytes=under_bytes,
            absent_chunks=found[0],
            repair=repair,
            repair_bytes_s=cluster.repair_limit,
            health_age_s=0.2,
            logical_bytes=(
                logical := sum(one.size for one in (*(key.entry for key in keys.values()), *cluster.announced))
            ),
            data=DataSize(logical, logical - logical // 4, logical // 4),
            room=Room(free_bytes=(len(nodes) * CAPACITY_BYTES - sum(held.values())) // COPIES),
            chunks=chunks[node.name],
            bytes=held[node.name],
            capacity=CAPACITY_BYTES,
            free=CAPACITY_BYTES - held[node.name],
            peers=[
                _peer(node, other, held[other.name], chunks[other.name], other.name == cluster.leader, now, rng, load)
                for other, load in loads
            ],
        )
        yield NodeReported(node.name, report, traffic)


def _other_problems(cluster):
    for node in cluster.nodes.values():
        paused = map(wordings.paused_worker, sorted(node.paused))
        bans = ((short_id(peer), until - cluster.now) for peer, until in node.bans.items() if until > cluster.now)
        for problem in (*paused, *starmap(wordings.banned_peer, bans)):
            named = attributed(problem, NodeId.parse(node.node))
            for each in cluster.nodes.values():
                named = named.map(partial(_with_name, each))
            yield named
    if not cluster.recovery_confirmed:
        yield wordings.unconfirmed_sheet()


def _with_name(node, text):
    return text.replace(short_id(node.node), node.name)


def _load(place, count, now, *, moving):
    """Return the `Load` of the node with index `place`.

    All `count` nodes share one machine. Each has its own disk, and the third node's disk is slow.
    """
    wave = 0.55 + 0.45 * math.sin(now / 4) if moving else 0.0
    cpu = 12 + round(60 * wave)
    return Load(
        processor=cpu,
        memory=46,
        disk=round((96 if place == 2 else 30 + 3 * place) * wave),
        written_bytes_s=round(wave * 45e6),
        received_bytes_s=round(wave * 52e6),
        sent_bytes_s=round(wave * 21e6),
        own_processor=cpu * 4 // (5 * count),
        own_memory_bytes=(70 + 4 * place) << 20,
    )


def health_of(keys):
    """Return the cluster's health, such as "DEGRADED", and the list of reasons."""
    worst = min((key.entry.copies for key in keys.values()), default=COPIES)
    fewer = sum(key.entry.copies < COPIES for key in keys.values())
    if worst >= COPIES:
        return "HEALTHY", []
    few = f"{worst} of {COPIES} copies"
    reason = changed(FEW_COPIES(f"some data has {few}", details=f"{fewer} chunks have {few}"), in_health=True)
    return ("LOST" if worst == 0 else "AT RISK" if worst == 1 else "DEGRADED"), [reason]


GATEWAY = "http://127.0.0.1:7480"


def _peer(node, other, held, chunks, leads, now, rng, load):
    frozen = other.frozen_at >= 0
    silent = now - (other.frozen_at if frozen else other.since)
    banned_s = max(node.bans.get(other.node, 0.0) - now, 0.0)
    refused = other.bans.get(node.node, 0.0) > now
    if other is node:
        liveness = "self"
    elif banned_s or refused:
        liveness = "down"
    elif other.state is ProcessState.RUNNING and not frozen:
        liveness = "up"
    elif other.state is ProcessState.STOPPED:
        liveness = "down"
    else:
        liveness = "up" if silent < SUSPECT_S else "suspect" if silent < DOWN_S else "down"
    return with_defaults(
        PeerStatus,
        role="full",
        voter=True,
        name=other.name,
        node=other.node,
        liveness=liveness,
        member_state="out" if other.out else "draining" if other.draining else "joined",
        addresses=[other.listen],
        leader=leads,
        seen_s=0.0 if liveness in ("self", "up") else silent,
        load=load if liveness in ("self", "up") else Load(),
        rtt_ms=rng.uniform(0.3, 0.9) if liveness == "up" else -1.0,
        chunks=chunks,
        bytes=held,
        capacity=CAPACITY_BYTES,
        free=CAPACITY_BYTES - held,
        version="demo",
        error="it is banned on this node for a while ('dfs-core peers ban')" if refused else "",
        autolock=AutolockSetup() if liveness in ("self", "up") else None,
        banned_s=banned_s,
        gateways=[GATEWAY] if other.name == "n1" and liveness in ("self", "up") else [],
        up_s=now - other.up_since if liveness == "up" else 0.0,
        sent_bytes=node.sent[other.name] + int(now * rng.uniform(4500, 4501)),
        received_bytes=other.sent[node.name] + int(now * rng.uniform(4500, 4501)),
    )
