"""Audits the copies of chunks, bucket by bucket, and derives the health of the cluster.

1. `expected_copies` computes from references and layout which chunks each node should hold. A node whose bucket sum
   (`BucketSum`) equals the expected one holds exactly these.
2. `audit_bucket` compares the expected chunks with the lists of the nodes whose sums differ.
3. `judge_cluster` turns the totals into one of these states, on the leader:

    LOST       a referenced chunk has no copy, and no absent node could have one
    AT RISK    a chunk has at most one reachable copy, or the log has no majority
    DEGRADED   a chunk has fewer copies than wanted, a node that stores chunks is away, a full node or the witness does
               not follow the log, or the count is incomplete
    HEALTHY    none of these; misplaced copies do not matter

A copy *counts* if its node is reachable, reports its inventory, and is joined or draining. Copies on absent nodes do
not count, but are not reported missing either: whether to replace them is decided when the node is declared out.

The number of wanted copies is that of the chunk's folder, or else the setting `copies`, however few nodes there are:
two nodes cannot keep three copies, and a single node loses everything with its disk. Users who want fewer copies change
the number. Folders that want a single copy are healthy with it, and are named.
"""

from __future__ import annotations

import datetime
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from dfs_core.advice import (
    ADD,
    ADD_OR_FEWER,
    ADD_VAULT,
    ASK_THERE,
    FIND_DISK,
    MAKE_ROOM,
    REPLACE,
    START,
    advised,
    fact_of,
    it,
)
from dfs_core.model.ids import BUCKET_COUNT, EMPTY, Address, BucketSum, NodeId, half_of
from dfs_core.model.layout import Layout
from dfs_core.model.member import Member
from dfs_core.model.placement import holders, ranked

_MODULUS = 2**128


@dataclass(frozen=True, slots=True)
class ExpectedCopies:
    """The copies that should exist in one bucket, by catalog and layout."""

    chunks: Sequence[tuple[bytes, int]] = ()  # address and size, in order
    placed: Sequence[tuple[NodeId, ...]] = ()  # the holders of each chunk
    sums: Mapping[NodeId, BucketSum] = field(default_factory=dict)
    copies: Mapping[bytes, int] = field(default_factory=dict)  # that a chunk needs, if not as many as the setting says

    def sum_of(self, node: NodeId) -> BucketSum:
        """The node's expected bucket sum."""
        return self.sums.get(node, EMPTY)


NOTHING_WANTED = ExpectedCopies()


@dataclass(slots=True)
class MissingCopies:
    """Copies of a bucket's chunks that one node lacks."""

    copies: int = 0
    chunk_bytes: int = 0


@dataclass(slots=True)
class ChunkCounts:
    """What an audit counts, in one bucket or in all."""

    chunks: int = 0
    chunk_bytes: int = 0
    found: dict[int, int] = field(default_factory=dict)  # number of copies that count → chunks
    few: dict[tuple[int, int], int] = field(
        default_factory=dict
    )  # copies that count, and more that are wanted → chunks
    under: int = 0  # with fewer copies than wanted
    under_bytes: int = 0
    absent: int = 0  # no copy counts, but a node that does not count may have one
    lost: int = 0  # none counts, and every node does
    surplus: int = 0
    off_vaults: int = 0  # chunks of which no copy on a vault counts, where there are vaults
    unknown_chunks: int = 0  # held, and nothing refers to them
    unknown_bytes: int = 0


@dataclass(slots=True)
class Finding(ChunkCounts):
    """The result of auditing one bucket."""

    short: dict[bytes, int] = field(default_factory=dict)  # chunks with too few copies → how many they have
    lacks: dict[NodeId, MissingCopies] = field(default_factory=dict)
    unknown: dict[bytes, int] = field(default_factory=dict)  # chunks to which nothing refers → their bytes
    unknown_on: dict[NodeId, int] = field(default_factory=dict)

    @property
    def is_trivial(self) -> bool:
        """The bucket is empty."""
        return not self.chunks and not self.unknown


@dataclass(slots=True)
class RepairAdvice:
    """Which chunks each node should fetch, and which it may delete."""

    owed: dict[NodeId, list[tuple[bytes, int]]] = field(default_factory=dict)  # address and copies that count
    released: dict[NodeId, list[tuple[bytes, int]]] = field(
        default_factory=dict
    )  # copies that it needs; 0: the setting

    @property
    def concerned(self) -> frozenset[NodeId]:
        """The nodes that have something to do."""
        return frozenset({*self.owed, *self.released})


def expected_copies(
    chunks: Sequence[tuple[bytes, int]], layout: Layout, copies: Mapping[bytes, int] | None = None
) -> ExpectedCopies:
    """The holders and sums for the chunks of one bucket. Takes about 10 µs for each chunk: call it in a thread.

    `copies`: how many those chunks need for which the setting does not count.
    """
    copies = copies or {}
    placed = [holders(address, layout, copies.get(address, 0)) for address, _ in chunks]
    digests: dict[NodeId, int] = {}
    counts: dict[NodeId, int] = {}
    for (address, _), nodes in zip(chunks, placed, strict=True):
        half = half_of(address)
        for node in nodes:
            digests[node] = digests.get(node, 0) + half
            counts[node] = counts.get(node, 0) + 1
    sums = {node: BucketSum(digest % _MODULUS, counts[node]) for node, digest in digests.items()}
    return ExpectedCopies(chunks, placed, sums, copies)


def audit_bucket(
    wanted: ExpectedCopies,
    layout: Layout,
    counting: Collection[NodeId],
    held: Mapping[NodeId, Mapping[bytes, int]],
    *,
    all_count: bool,
    without_space: Collection[NodeId] = (),
) -> tuple[Finding, RepairAdvice]:
    """Compare the wanted copies of a bucket with the existing ones.

    `held`: chunks and their sizes, for each counting node whose sum differs. `all_count`: the copies of all storing
    nodes count, so a chunk that none of them has is lost. If all vaults that should hold a chunk are `without_space`,
    another vault gets it. Nobody waits for the copies of a node that comes and goes and is away.
    """
    finding, advice = Finding(chunks=len(wanted.chunks)), RepairAdvice()
    differing = sorted(held)
    away = layout.guests.difference(counting)
    for (address, size), places in zip(wanted.chunks, wanted.placed, strict=True):
        number = wanted.copies.get(address, 0)
        placed = [node for node in places if node not in away] if away else places
        finding.chunk_bytes += size
        having = [node for node in placed if node in counting and (address in held[node] if node in held else True)]
        elsewhere = [node for node in differing if address in held[node] and node not in placed]
        copies = len(having) + len(elsewhere)
        finding.found[copies] = finding.found.get(copies, 0) + 1
        if layout.vaults and layout.vaults.isdisjoint((*having, *elsewhere)):
            finding.off_vaults += 1
            refused = without_space and layout.vaults.intersection(placed).issubset(without_space)
            if refused and copies and layout.vault_copies:
                takers = (node for node in ranked(address, layout) if node in layout.vaults)
                for node in [node for node in takers if node in counting and node not in without_space][:1]:
                    advice.owed.setdefault(node, []).append((address, copies))
        if copies < (number or layout.copies):
            few = copies, number or layout.copies
            finding.few[few] = finding.few.get(few, 0) + 1
            finding.under += 1
            finding.under_bytes += size
            finding.short[address] = copies
        if copies == 0:
            finding.lost += all_count
            finding.absent += not all_count
        elif len(having) < len(placed):
            lacking = [node for node in placed if node in held and node not in having]
            _note_missing(finding, advice, (address, size), _urgency(copies, number, layout), lacking)
        elif len(placed) >= layout.wanted_copies(number):
            for node in elsewhere:
                advice.released.setdefault(node, []).append((address, number))
        finding.surplus += len(elsewhere)
    _note_unknown(finding, wanted, held)
    return finding, advice


def _urgency(copies: int, number: int, layout: Layout) -> int:
    """The number of copies by which a missing one is put into the queue of its node.

    Nodes make those first of which there are fewer than the setting says (`replication/workers/resync.py`). So a chunk
    with enough copies for its folder has at least as many, and one that needs more has fewer.
    """
    usual = layout.wanted_copies()
    if not number:
        return copies
    return min(copies, usual - 1) if copies < layout.wanted_copies(number) else max(copies, usual)


def _note_missing(
    finding: Finding, advice: RepairAdvice, chunk: tuple[bytes, int], copies: int, nodes: Sequence[NodeId]
) -> None:
    address, size = chunk
    for node in nodes:
        lack = finding.lacks.setdefault(node, MissingCopies())
        lack.copies += 1
        lack.chunk_bytes += size
        advice.owed.setdefault(node, []).append((address, copies))


def _note_unknown(finding: Finding, wanted: ExpectedCopies, held: Mapping[NodeId, Mapping[bytes, int]]) -> None:
    referenced = {address for address, _ in wanted.chunks} if held else set()
    for node in sorted(held):
        for address, size in held[node].items():
            if address not in referenced:
                finding.unknown[address] = size
                finding.unknown_on[node] = finding.unknown_on.get(node, 0) + 1
    finding.unknown_chunks, finding.unknown_bytes = len(finding.unknown), sum(finding.unknown.values())


def reachable_only_on(
    wanted: ExpectedCopies,
    counting: Collection[NodeId],
    held: Mapping[NodeId, Mapping[bytes, int]],
    nodes: Collection[NodeId],
) -> list[Address]:
    """The chunks that only `nodes` hold, among the nodes whose copies count."""
    others = [node for node in sorted(held) if node not in nodes]
    found = []
    for (address, _), placed in zip(wanted.chunks, wanted.placed, strict=True):
        kept = any(node in counting and node not in nodes and node not in held for node in placed)
        if not kept and not any(address in held[node] for node in others):
            found.append(Address(address))
    return found


HEALTHY, DEGRADED, AT_RISK, LOST = "HEALTHY", "DEGRADED", "AT RISK", "LOST"
STATES = (HEALTHY, DEGRADED, AT_RISK, LOST)  # from best to worst
_NAMES_MAX = 5


@dataclass(slots=True)
class Totals(ChunkCounts):
    """The sum of the findings of all buckets."""

    left: int = 0  # copies still missing
    left_bytes: int = 0
    uncounted_buckets: int = 0
    stored: bool = False  # the catalog keeps a file; small ones have no chunks
    single: Sequence[str] = ()  # folders that want one copy, in printable form

    def add(self, finding: Finding) -> None:
        """Add the finding of another bucket."""
        self.chunks += finding.chunks
        self.chunk_bytes += finding.chunk_bytes
        for copies, chunks in finding.found.items():
            self.found[copies] = self.found.get(copies, 0) + chunks
        for few, chunks in finding.few.items():
            self.few[few] = self.few.get(few, 0) + chunks
        self.under += finding.under
        self.under_bytes += finding.under_bytes
        self.absent += finding.absent
        self.lost += finding.lost
        self.surplus += finding.surplus
        self.off_vaults += finding.off_vaults
        self.unknown_chunks += finding.unknown_chunks
        self.unknown_bytes += finding.unknown_bytes

    def histogram(self) -> list[int]:
        """The number of chunks with 0, 1, 2, … copies; empty if there are no chunks."""
        return [self.found.get(copies, 0) for copies in range(max(self.found) + 1)] if self.found else []


def judge_cluster(
    totals: Totals,
    layout: Layout,
    reachable: Collection[NodeId],
    counting: Collection[NodeId],
    without_space: Collection[NodeId] = (),
    behind: Collection[NodeId] = (),
) -> tuple[str, list[str]]:
    """The state and its reasons, for the leader.

    `counting`: nodes whose copies count; `without_space`: nodes with full disks; `behind`: those not following the log.
    """
    state, reasons = HEALTHY, []
    wanted, placed = layout.copies, len(layout.storing())
    nodes = [each for each in layout.members if each.is_node]
    absent = [each for each in nodes if each.node not in reachable]
    if expected := [each.node for each in absent if each.node in layout.guests]:
        steps = (START(it=it(len(expected))),) if totals.under else ()
        reasons.append(advised(f"away, as expected of them: {_names(expected)}", *steps))
    out = [each.node for each in nodes if each.state == "out"]
    replaced = [each.node for each in absent if each.node in out]
    if placed < wanted or totals.under or totals.uncounted_buckets:  # nobody could make all of their copies
        replaced = []
    if away := [each for each in absent if each.node not in (*expected, *replaced)]:
        names = _names([each.node for each in away])
        text = f"{len(away)} of {len(nodes)} nodes cannot be reached: {names}"
        reasons.append(advised(text, START(it=it(len(away)))))
        if any(each.stores_chunks for each in away):
            state = DEGRADED
    if replaced:
        reasons.append(f"out, and made up for by others: {_names(replaced)}")
    if behind:
        state = _worse(state, DEGRADED)
        reasons += _behind([node for node in behind if layout.has_role(node, "full")], behind)
    silent = [each.node for each in nodes if each.stores_chunks and each.node in reachable]
    silent = [node for node in silent if node not in counting and node not in out]
    if totals.uncounted_buckets:
        state = _worse(state, DEGRADED)
        looked = BUCKET_COUNT - totals.uncounted_buckets
        reasons.append(f"copies are being counted: {looked:,} of {BUCKET_COUNT:,} buckets are done")
    elif silent:
        state = _worse(state, DEGRADED)
        reasons.append(f"not told yet what they hold: {_names(silent)}")
    if totals.lost:
        state = LOST
        lost = f"{_chunks(totals.lost)} no copy anywhere: lost, unless a removed disk comes back"
        reasons.append(advised(lost, FIND_DISK()))
    if totals.absent:
        state = _worse(state, AT_RISK)
        reasons.append(f"{_chunks(totals.absent)} no copy that can be reached; a node that is away may have one")
    for copies, of in sorted(few for few in totals.few if few[0]):
        state = _worse(state, AT_RISK if copies == 1 else DEGRADED)
        reasons.append(f"{_chunks(totals.few[copies, of])} {copies} of {of} copies")
    if totals.single:
        more = len(totals.single) - _NAMES_MAX
        folders = ", ".join(totals.single[:_NAMES_MAX]) + (" and others" if more > 0 else "")
        reasons.append(f"1 copy by choice, lost with its disk: {folders}")
    if without_space:
        reasons.append(advised(f"no room left for chunks on {_names(without_space)}", MAKE_ROOM()))
    if placed < wanted and (totals.under or totals.stored):
        state = _worse(state, AT_RISK if placed <= 1 else DEGRADED)
        takers = "1 node takes" if placed == 1 else f"{placed} nodes take"
        reasons.append(advised(f"{wanted} copies are wanted and {takers} chunks", _more_copies(layout, away)))
    return state, reasons


def _more_copies(layout: Layout, away: Sequence[Member]) -> str:
    """What to do if too few nodes take chunks. To want fewer copies costs none only if no other node may have some."""
    if missed := sum(each.stores_chunks for each in away):
        return REPLACE(it=it(missed))
    placed = len(layout.storing())
    return ADD_OR_FEWER(copies=placed) if 0 < placed == len(layout.keeping) else ADD()


def _behind(full: Collection[NodeId], behind: Collection[NodeId]) -> Iterator[str]:
    if full:
        yield advised(f"not catching up with what was stored: {_names(full)}", ASK_THERE())
    if witnesses := [node for node in behind if node not in full]:
        fact = f"if a full node fails, nothing can be stored: the witness {_names(witnesses)} does not follow"
        yield advised(fact, ASK_THERE())


def as_seen(state: str, reasons: list[str], age_s: float, *, leaderless: str) -> tuple[str, list[str]]:
    """What a node shows of the leader's last report, which is `age_s` old.

    `leaderless`: why there is no leader, or empty. Without a leader nothing is repaired, so this reason comes first,
    and what was advised before may not work.
    """
    if leaderless:
        known = [f"as last counted, {age_s:.0f} s ago: {fact_of(reason)}" for reason in reasons]
        return _worse(state or AT_RISK, AT_RISK), [leaderless, *known]
    if not state:
        return DEGRADED, ["copies are being counted: the leader has not reported yet"]
    return state, reasons


def _worse(one: str, other: str) -> str:
    return max(one, other, key=STATES.index)


def _names(nodes: Collection[NodeId]) -> str:
    names = [node.short for node in nodes]
    more = len(names) - _NAMES_MAX
    return ", ".join(names[:_NAMES_MAX]) + (f" and {more} more" if more > 0 else "")


def _chunks(count: int) -> str:
    return "1 chunk has" if count == 1 else f"{count:,} chunks have"


@dataclass(frozen=True, slots=True)
class SealedCatalog:
    """The newest catalog snapshot that vaults have a pointer to, and what changed since."""

    taken_ms: int = 0  # by the leader's clock; 0: there is none
    newer: int = 0  # files stored or removed since
    files: int = 0  # stored now
    held_up: str = ""  # why chunks are not placed on vaults yet
    past_ms: int = 0  # since when vaults have earlier states; 0: none is recorded


def restorable(vaults: int, full_nodes: int, missing: int, sealed: SealedCatalog) -> tuple[bool, str]:
    """Whether the vaults alone could restore the cluster, and the reason or the time of the snapshot.

    This takes a catalog snapshot that a vault points to, and a copy of every referenced chunk on a vault. `missing`:
    how many chunks are on no vault; -1: the count is incomplete.
    """
    if not vaults:
        nodes = "the only full node is" if full_nodes == 1 else f"all {full_nodes} full nodes are"
        lost = f": if {nodes} lost, so {_are(sealed.files)}" if sealed.files else ""
        return False, advised(f"no, there is no vault{lost}", ADD_VAULT())
    if missing < 0:
        return False, "not known yet: copies are being counted"
    if missing:
        why = f"; {sealed.held_up}" if sealed.held_up else ""
        return False, f"no: {_counted(missing, 'chunk')} on no vault that can be reached{why}"
    if not sealed.taken_ms:
        return False, "no: no vault leads to a catalog snapshot yet"
    moment = datetime.datetime.fromtimestamp(sealed.taken_ms / 1000, datetime.UTC)
    later = f"; {_counted(sealed.newer, 'later change')} not in it yet" if sealed.newer else ""
    past = datetime.datetime.fromtimestamp(sealed.past_ms / 1000, datetime.UTC)
    earlier = f"; earlier states since {past:%Y-%m-%d %H:%M} UTC" if sealed.past_ms else ""
    return True, f"yes, everything as of {moment:%Y-%m-%d %H:%M} UTC{later}{earlier}"


def _are(files: int) -> str:
    return "is the only file" if files == 1 else f"are all {files:,} files"


def _counted(count: int, what: str) -> str:
    return f"1 {what} is" if count == 1 else f"{count:,} {what}s are"
