"""Audit the copies of chunks, one partition at a time, and derive the health of the cluster.

1. `expected_copies` computes from the references and the layout which chunks each node should hold. A node whose
   partition sum (`PartitionSum`) equals the expected sum holds exactly these chunks.
2. `partition_audit.py` compares the expected chunks with the chunk lists of the nodes whose sums differ.
3. `cluster_health`, which runs on the leader, turns the totals into one of these states:

    LOST       a chunk of a file has no copy, and no offline node or failed disk could have one
    AT RISK    a chunk has at most one reachable copy, or the log has no majority
    DEGRADED   a chunk is under-replicated, a node that stores chunks is offline or failed, a full node or the witness
               lags behind the log, a chunk of a catalog snapshot is lost, or the audit is incomplete or outdated
    HEALTHY    none of these; misplaced copies do not matter

A copy *counts* if its node is reachable, reports its inventory, and is joined or draining. Copies on offline nodes and
on failed storage do not count, but are not reported missing either: whether to replace them is decided when the node is
marked out.

The target number of copies is set by the chunk's folder, or else by the setting `copies`. It applies however few nodes
there are: two nodes cannot keep three copies, and a single node loses everything with its disk. Users who want fewer
copies must lower the number. A folder that is set to a single copy is healthy with it, but the report names it.
"""

from __future__ import annotations

import datetime
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from dfs_core.limits import SNAPSHOTS_KEPT
from dfs_core.model.audit.health_finding import as_finding
from dfs_core.model.audit.replacement_advice import add_instead_of, replace_absent
from dfs_core.model.audit.single_copies import single_copy_suggestions
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import EMPTY_SUM, PARTITION_COUNT, Address, NodeId, PartitionSum, digest_term
from dfs_core.model.members.member import Member
from dfs_core.model.receipt import Receipt
from dfs_core.model.space.fullness import why_full
from dfs_core.model.storage_state import WHY_SLOW, Storage
from dfs_core.problems import health_kinds as kinds
from dfs_core.problems.advice import (
    ADD_OR_FEWER,
    ADD_OR_FEWER_IN,
    ADD_VAULT,
    CHOOSE_RESTORE,
    FASTER_DISK,
    FIND_DISK,
    FREE_DISK,
    FREE_SPACE,
    IMPORT_CHUNKS,
    INVITE,
    MAKE_VAULT_SPACE,
    REJOIN,
    REPAIR_STORAGE,
    SAVE_CHUNKS,
    SEE_STATUS,
    START,
    UNDO_DRAIN,
    invite_command,
    it,
    with_advice,
)
from dfs_core.problems.cluster_kinds import DISK_CROWDED, NODE_FULL, OTHER_RESTORE, REJECTED, UNREACHABLE
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import Problem

_MODULUS = 2**128


@dataclass(frozen=True, slots=True)
class ExpectedCopies:
    """The copies that should exist in one partition, according to the catalog and the layout."""

    chunks: Sequence[tuple[bytes, int]] = ()  # address and size, in order
    placed: Sequence[tuple[NodeId, ...]] = ()  # the holders of each chunk
    sums: Mapping[NodeId, PartitionSum] = field(default_factory=dict)
    copies: Mapping[bytes, int] = field(default_factory=dict)  # target copies of chunks that override the setting

    def sum_of(self, node: NodeId) -> PartitionSum:
        """Return the checksum that `node` should report for this partition if it holds exactly the expected chunks."""
        return self.sums.get(node, EMPTY_SUM)


NO_EXPECTED_COPIES = ExpectedCopies()


@dataclass(slots=True)
class MissingCopies:
    """The number and size of the copies that one node lacks in a partition."""

    copies: int = 0
    chunk_bytes: int = 0


@dataclass(slots=True)
class ChunkCounts:
    """The counters of an audit, for one partition or for all of them."""

    chunks: int = 0
    chunk_bytes: int = 0
    by_copies: dict[int, int] = field(default_factory=dict)  # number of counted copies → number of chunks
    # (counted copies, target copies) → number of chunks, for under-replicated chunks only
    by_shortfall: dict[tuple[int, int], int] = field(default_factory=dict)
    under_chunks: int = 0  # under-replicated chunks
    under_bytes: int = 0
    absent: int = 0  # chunks without a counted copy, which a node that was not counted may still have
    lost: int = 0  # chunks without a copy although all nodes were counted
    surplus: int = 0
    surplus_kept: int = 0  # of these, the copies in their grace period
    surplus_unconfirmed: int = 0  # and those that stay because a proper holder has no copy that counts
    off_vaults: int = 0  # chunks without a counted copy on any vault; 0 if there are no vaults
    orphan_chunks: int = 0  # orphans: chunks that a node holds but nothing references
    orphan_bytes: int = 0
    on_vault: dict[NodeId, int] = field(default_factory=dict)  # by vault: the bytes that it should hold, and has

    def count_on_vaults(self, vaults: Iterable[NodeId], size_bytes: int) -> None:
        for vault in vaults:
            self.on_vault[vault] = self.on_vault.get(vault, 0) + size_bytes


@dataclass(slots=True)
class Finding(ChunkCounts):
    """The result of auditing one partition."""

    under_replicated: dict[bytes, int] = field(
        default_factory=dict
    )  # address of an under-replicated chunk → its copies
    missing_on: dict[NodeId, MissingCopies] = field(default_factory=dict)
    orphans: dict[bytes, int] = field(default_factory=dict)  # address of an orphan → its size
    orphans_on: dict[NodeId, int] = field(default_factory=dict)

    @property
    def is_empty(self) -> bool:
        """Whether the partition has neither referenced chunks nor orphans."""
        return not self.chunks and not self.orphan_chunks


@dataclass(slots=True)
class RepairAdvice:
    """The repair work that an audit found: which chunks each node should fetch, and which it may delete."""

    to_fetch: dict[NodeId, list[tuple[bytes, int]]] = field(default_factory=dict)  # address, `_repair_priority`
    # Address, and the chunk's target number of copies (0 for the setting).
    to_release: dict[NodeId, list[tuple[bytes, int]]] = field(default_factory=dict)

    @property
    def nodes(self) -> frozenset[NodeId]:
        """The nodes that have chunks to fetch or delete."""
        return frozenset({*self.to_fetch, *self.to_release})


def expected_copies(
    chunks: Sequence[tuple[bytes, int]], layout: Layout, copies: Mapping[bytes, int] | None = None
) -> ExpectedCopies:
    """Compute which nodes should hold each chunk of one partition, and the checksum that each node should report.

    `copies` has the target number of copies for the chunks that override the cluster's setting. Takes about 10 µs per
    chunk, so call it in a thread.
    """
    copies = copies or {}
    placed = [holders(address, layout, copies.get(address, 0)) for address, _ in chunks]
    digests: dict[NodeId, int] = {}
    counts: dict[NodeId, int] = {}
    for (address, _), nodes in zip(chunks, placed, strict=True):
        half = digest_term(address)
        for node in nodes:
            digests[node] = digests.get(node, 0) + half
            counts[node] = counts.get(node, 0) + 1
    sums = {node: PartitionSum(digest % _MODULUS, counts[node]) for node, digest in digests.items()}
    return ExpectedCopies(chunks, placed, sums, copies)


def not_placed_on(expected: ExpectedCopies, nodes: Collection[NodeId]) -> list[Address]:
    """Return the chunks that the layout places on none of `nodes`."""
    chunks = zip(expected.chunks, expected.placed, strict=True)
    return [Address(address) for (address, _), placed in chunks if not any(node in nodes for node in placed)]


HEALTHY, DEGRADED, AT_RISK, LOST = "HEALTHY", "DEGRADED", "AT RISK", "LOST"
STATES = (HEALTHY, DEGRADED, AT_RISK, LOST)  # from best to worst
OUTDATED_S = 30.0  # older counts no longer show that data is safe


@dataclass(slots=True)
class Totals(ChunkCounts):
    """The audit counters of all partitions, added up."""

    left: int = 0  # copies still missing
    left_bytes: int = 0
    left_on: dict[NodeId, int] = field(default_factory=dict)  # these bytes, by the node that lacks them
    uncounted_partitions: int = 0
    behind_s: float = 0.0  # how long the most overdue partition has been waiting for its check
    failed: Mapping[NodeId, Storage] = field(default_factory=dict)  # nodes not counted because their storage failed
    has_failed_disks: bool = False  # they may have copies, which are not counted
    lost_of_snapshots: int = 0  # the lost chunks that belong to catalog snapshots
    stored: bool = False  # a file uses the setting `copies`; small files have no chunks
    # The folders that have files and their own number of copies, in printable form.
    folder_copies: Mapping[str, int] = field(default_factory=dict)

    def most_copies(self, layout: Layout) -> int:
        """Return the highest number of copies that applies to a file, or 0 if there are no files."""
        return max([layout.copies if self.stored else 0, *self.folder_copies.values()])

    def add(self, finding: Finding) -> None:
        """Add the audit result of one partition."""
        self.chunks += finding.chunks
        self.chunk_bytes += finding.chunk_bytes
        for copies, chunks in finding.by_copies.items():
            self.by_copies[copies] = self.by_copies.get(copies, 0) + chunks
        for few, chunks in finding.by_shortfall.items():
            self.by_shortfall[few] = self.by_shortfall.get(few, 0) + chunks
        self.under_chunks += finding.under_chunks
        self.under_bytes += finding.under_bytes
        self.absent += finding.absent
        self.lost += finding.lost
        self.surplus += finding.surplus
        self.surplus_kept += finding.surplus_kept
        self.surplus_unconfirmed += finding.surplus_unconfirmed
        self.off_vaults += finding.off_vaults
        self.orphan_chunks += finding.orphan_chunks
        self.orphan_bytes += finding.orphan_bytes
        for vault, size_bytes in finding.on_vault.items():
            self.on_vault[vault] = self.on_vault.get(vault, 0) + size_bytes

    def histogram(self) -> list[int]:
        """Return the number of chunks with 0, 1, 2, … copies, or an empty list if there are no chunks."""
        return [self.by_copies.get(copies, 0) for copies in range(max(self.by_copies) + 1)] if self.by_copies else []


def cluster_health(
    totals: Totals,
    layout: Layout,
    reachable: Collection[NodeId],
    counting: Collection[NodeId],
    without_space: Collection[NodeId] = (),
    behind: Collection[NodeId] = (),
    rejected: Collection[NodeId] = (),
    add_command: str = INVITE,
    crowded: Collection[NodeId] = (),
    chunk_bytes: int = 0,
    of_other_restore: Collection[NodeId] = (),
) -> tuple[str, list[Problem]]:
    """Return the health state of the cluster and the reasons for it. Runs on the leader.

    `counting` are the nodes whose copies count, `without_space` the nodes whose disks are full, `behind` the nodes that
    lag behind the log, and `rejected` the nodes that the leader has rejected permanently. `add_command` adds a node.
    `crowded` are the nodes whose disks other data has filled. `chunk_bytes` is the cluster's setting.
    `of_other_restore` are the vaults that follow a rival restore.
    """
    absent = _absent_nodes(totals, layout, reachable, rejected)
    verdicts = [
        _failed_storage(totals),
        _expected_absences(absent.expected, totals),
        _missed_nodes(absent.missed, reachable, rejected, of_other_restore),
        _replaced_nodes(absent.replaced),
        _lagging_nodes(totals, layout, behind),
        _incomplete_count(totals, layout, reachable, counting),
        _lost_snapshot_chunks(totals),
        _lost_file_chunks(totals),
        _unreachable_chunks(totals),
        _under_replicated_chunks(totals),
        _single_copies(totals, layout),
        _nodes_without_space(without_space, crowded, chunk_bytes),
        _vaults_without_space(layout, without_space),
        _too_few_nodes(totals, layout, absent.missed, add_command),
    ]
    state = max((verdict.state for verdict in verdicts), key=STATES.index)
    reasons = [reason for verdict in verdicts for reason in verdict.reasons]
    return state, reasons


@dataclass(frozen=True, slots=True)
class _Verdict:
    """The problems of one kind, and the best state that the cluster can have with them."""

    state: str
    reasons: Sequence[Problem]


_NOTHING_FOUND = _Verdict(HEALTHY, ())


@dataclass(slots=True)
class _AbsentNodes:
    """The nodes that are unreachable, or whose storage has failed."""

    expected: list[NodeId] = field(default_factory=list)  # intermittent nodes that are merely offline
    replaced: list[NodeId] = field(default_factory=list)  # other nodes have their copies; may also be expected
    missed: list[Member] = field(default_factory=list)  # all others


def _absent_nodes(
    totals: Totals, layout: Layout, reachable: Collection[NodeId], rejected: Collection[NodeId]
) -> _AbsentNodes:
    absent = _AbsentNodes()
    may_be_offline = layout.intermittent.difference(rejected, totals.failed)
    for member in layout.members:
        is_working = member.node in reachable and member.node not in totals.failed
        if is_working or not member.is_node:
            continue
        if member.node in may_be_offline:
            absent.expected.append(member.node)
        if _is_replaced(member, totals, layout):
            absent.replaced.append(member.node)
        elif member.node not in may_be_offline:
            absent.missed.append(member)
    return absent


def _is_replaced(member: Member, totals: Totals, layout: Layout) -> bool:
    """Return whether an absent node is marked out, and other nodes have taken over all its copies."""
    if totals.under_chunks or totals.uncounted_partitions:
        return False
    wanted = _wanted_copies(totals, layout) or layout.copies
    if len(layout.storing()) < wanted:
        return False
    is_failed_vault = member.node in totals.failed and layout.has_role(member.node, "vault")
    if is_failed_vault and totals.off_vaults:  # the owner expects a running vault to have its copies
        return False
    return member.state == "out"


def _wanted_copies(totals: Totals, layout: Layout) -> int:
    """Return the highest target of copies. Older versions and snapshots may want more than any current file."""
    unmet_targets = [target for _, target in totals.by_shortfall]
    return max([totals.most_copies(layout), *unmet_targets])


def _failed_storage(totals: Totals) -> _Verdict:
    """Name the nodes whose storage has failed. They lower the state only while they are missed (`_missed_nodes`)."""
    return _Verdict(HEALTHY, [_storage_failure(node, storage) for node, storage in totals.failed.items()])


def _expected_absences(nodes: Sequence[NodeId], totals: Totals) -> _Verdict:
    if not nodes:
        return _NOTHING_FOUND
    reason = offline_as_expected([node.short for node in nodes], are_needed=bool(totals.under_chunks))
    return _Verdict(HEALTHY, [reason])


def offline_as_expected(nodes: Sequence[str], *, are_needed: bool) -> Problem:
    """Return the reason that names the intermittent nodes with these short ids."""
    fact = f"intermittent nodes that are offline, as expected: {some_names(nodes)}"
    return kinds.OFFLINE_AS_EXPECTED(fact, START(it=it(len(nodes))) if are_needed else "", nodes=nodes)


def _missed_nodes(
    missed: Sequence[Member],
    reachable: Collection[NodeId],
    rejected: Collection[NodeId],
    of_other_restore: Collection[NodeId],
) -> _Verdict:
    state = DEGRADED if any(member.stores_chunks for member in missed) else HEALTHY
    refusing = [member for member in missed if member.node in of_other_restore]
    unreachable = [member for member in missed if member.node not in reachable and member not in refusing]
    return _Verdict(state, [*map(vault_of_other_restore, refusing), *_unreachable_reasons(unreachable, rejected)])


def _replaced_nodes(nodes: Sequence[NodeId]) -> _Verdict:
    if not nodes:
        return _NOTHING_FOUND
    fact = f"nodes that are marked out, and whose copies were replaced: {_names(nodes)}"
    return _Verdict(HEALTHY, [kinds.REPLACED(fact, nodes=nodes)])


def _lagging_nodes(totals: Totals, layout: Layout, behind: Collection[NodeId]) -> _Verdict:
    lagging = [node for node in behind if node not in totals.failed]
    if not lagging:
        return _NOTHING_FOUND
    full = [node for node in lagging if layout.has_role(node, "full")]
    return _Verdict(DEGRADED, list(_lagging_reasons(full, lagging)))


def _incomplete_count(
    totals: Totals, layout: Layout, reachable: Collection[NodeId], counting: Collection[NodeId]
) -> _Verdict:
    if totals.uncounted_partitions:
        done = PARTITION_COUNT - totals.uncounted_partitions
        fact = f"copies are being counted: {done:,} of {PARTITION_COUNT:,} partitions are done"
        return _Verdict(DEGRADED, [kinds.COUNTING("copies are being counted", details=fact)])
    uncounted = set(reachable).difference(counting, totals.failed)
    storing = [member for member in layout.members if member.is_node and member.stores_chunks]
    silent = [member.node for member in storing if member.node in uncounted and member.state != "out"]
    if not silent:
        return _NOTHING_FOUND
    fact = f"the leader has no list of stored chunks yet from {_names(silent)}"
    return _Verdict(DEGRADED, [kinds.COUNTING(f"copies are being counted on {_names(silent)}", details=fact)])


def _lost_snapshot_chunks(totals: Totals) -> _Verdict:
    if not totals.lost_of_snapshots:
        return _NOTHING_FOUND
    fact = (
        f"in catalog snapshots, {_chunks(totals.lost_of_snapshots)} no copy anywhere; no file is affected, and"
        f" this ends after {SNAPSHOTS_KEPT} newer snapshots"
    )
    summary = "a backup of the list of files is damaged; no file is affected"
    return _Verdict(DEGRADED, [kinds.SNAPSHOT_DAMAGED(summary, details=fact)])


def _lost_file_chunks(totals: Totals) -> _Verdict:
    lost = totals.lost - totals.lost_of_snapshots
    if not lost:
        return _NOTHING_FOUND
    fact = f"{_chunks(lost)} no copy anywhere"
    return _Verdict(
        LOST, [kinds.DATA_LOST("some data has no copy anywhere", FIND_DISK(), IMPORT_CHUNKS(), details=fact)]
    )


def _unreachable_chunks(totals: Totals) -> _Verdict:
    if not totals.absent:
        return _NOTHING_FOUND
    lack = "no reachable copy; an offline node may have one"
    if totals.has_failed_disks or totals.failed:
        lack = "no copy on working storage; failed storage is still read where possible"
    advice = SAVE_CHUNKS() if totals.has_failed_disks else ""
    return _Verdict(AT_RISK, [unreadable_data(totals.absent, lack, advice)])


def unreadable_data(chunks: int, lack: str, advice: str = "") -> Problem:
    """Return the reason about `chunks` that cannot be read now. `lack` says what they lack."""
    return kinds.DATA_UNREACHABLE(f"some data has {lack}", advice, details=f"{_chunks(chunks)} {lack}")


def _under_replicated_chunks(totals: Totals) -> _Verdict:
    state = HEALTHY
    reasons = []
    for (copies, target), chunks in sorted(totals.by_shortfall.items()):
        if copies == 0:  # reported as lost or unreachable
            continue
        state = _worse(state, AT_RISK if copies == 1 else DEGRADED)
        few = copies_of(copies, target)
        reasons.append(kinds.FEW_COPIES(f"some data has {few}", details=f"{_chunks(chunks)} {few}", subject=few))
    return _Verdict(state, reasons)


def copies_of(copies: int, target: int) -> str:
    """Return the subject of a shortfall."""
    return f"{copies} of {target} copies"


def _single_copies(totals: Totals, layout: Layout) -> _Verdict:
    return _Verdict(HEALTHY, list(single_copy_suggestions(layout, totals.folder_copies)))


def _nodes_without_space(without_space: Collection[NodeId], crowded: Collection[NodeId], chunk_bytes: int) -> _Verdict:
    return _Verdict(HEALTHY, list(space_reasons(without_space, crowded, chunk_bytes)))


def _vaults_without_space(layout: Layout, without_space: Collection[NodeId]) -> _Verdict:
    uses_vaults = layout.vault_copies and layout.vaults
    if not uses_vaults or not layout.vaults.issubset(without_space):
        return _NOTHING_FOUND
    fact = "new files get no copy on a vault, because every vault is full"
    return _Verdict(HEALTHY, [kinds.VAULTS_FULL(fact, MAKE_VAULT_SPACE())])


def _too_few_nodes(totals: Totals, layout: Layout, missed: Sequence[Member], add_command: str) -> _Verdict:
    wanted = _wanted_copies(totals, layout)
    placed = len(layout.storing())
    if placed >= wanted:
        return _NOTHING_FOUND
    state = AT_RISK if placed <= 1 else DEGRADED
    return _Verdict(state, [_too_few_nodes_reason(totals, layout, wanted, missed, add_command)])


def space_reasons(
    without_space: Collection[NodeId], crowded: Collection[NodeId], chunk_bytes: int = 0
) -> Iterator[Problem]:
    """Name the nodes that are full, and those whose disks other data has filled, with the advice for each cause.

    If `chunk_bytes`, the cluster's setting, is given, the text says how much space a chunk needs.
    """
    if crowded:
        fact = f"the disk or quota of {_names(crowded)} is full of other data"
        yield DISK_CROWDED(fact, *space_advice(crowded, crowded), nodes=crowded)
    if full := [node for node in without_space if node not in crowded]:
        why = f" ({why_full(chunk_bytes)})" if chunk_bytes else ""
        fact = f"no room for another chunk on {_names(full)}{why}"
        yield NODE_FULL(f"no room for more files on {_names(full)}", FREE_SPACE(), details=fact, nodes=full)


def space_advice(lacking: Collection[NodeId], crowded: Collection[NodeId]) -> Iterator[str]:
    """Yield the advice for the nodes in `lacking`, which need more space."""
    if filled := [node for node in lacking if node in crowded]:
        yield FREE_DISK(disk=f"the disk of {_names(filled)}")
    if len(filled) < len(lacking):
        yield FREE_SPACE()


def _unreachable_reasons(away: Sequence[Member], rejected: Collection[NodeId]) -> Iterator[Problem]:
    if offline := [member.node.short for member in away if member.node not in rejected]:
        yield unreachable_nodes(offline)
    yield from (rejected_node(member) for member in away if member.node in rejected)


def unreachable_nodes(nodes: Sequence[str]) -> Problem:
    """Return the reason that names the offline nodes with these short ids."""
    # No total: a report can be older than the list of members that is shown beside it.
    count = "1 node" if len(nodes) == 1 else f"{len(nodes)} nodes"
    return UNREACHABLE(f"{count} cannot be reached: {some_names(nodes)}", START(it=it(len(nodes))), nodes=nodes)


def _storage_failure(node: NodeId, storage: Storage) -> Problem:
    """Return the description of a node whose storage has failed, with advice."""
    return kinds.STORAGE_FAILED(
        f"the storage of {node.short} has failed: {storage.reason}", REPAIR_STORAGE(), nodes=[node]
    )


def is_named_as_failed(node: NodeId, reasons: Sequence[Problem]) -> bool:
    """Return whether one of `reasons` says that the storage of `node` has failed."""
    return any(reason.kind == kinds.STORAGE_FAILED.name and node.short in reason.nodes for reason in reasons)


def with_storage_reasons(
    state: str, reasons: list[Problem], failed: Mapping[NodeId, Storage], slow: Collection[NodeId]
) -> tuple[str, list[Problem]]:
    """Add the slow nodes to the leader's report, and the failed ones that it does not name.

    The leader's audit may hang on its own disk.
    """
    unnamed = [node for node in failed if not is_named_as_failed(node, reasons)]
    reasons = [*reasons, *(_storage_failure(node, failed[node]) for node in unnamed)]
    if slow:
        reasons.append(
            kinds.STORAGE_SLOW(f"the storage of {_names(slow)} is slow: {WHY_SLOW}", FASTER_DISK(), nodes=slow)
        )
    return _worse(state, DEGRADED) if unnamed else state, reasons


def rejected_node(member: Member) -> Problem:
    """Return the description of a member that was rejected permanently, with advice."""
    node = member.node
    rejoin = REJOIN(node=node.short, invite=invite_command(member.role, member.capacity))
    fact = f"{node.short} is rejected, because it ran on an outdated copy of its data directory"
    return REJECTED(fact, f"unless the current data directory still exists, {rejoin}", nodes=[node])


def vault_of_other_restore(member: Member) -> Problem:
    """Return the description of a vault that follows a restore other than this cluster, with advice."""
    node = member.node
    invite = invite_command(member.role, member.capacity)
    advice = CHOOSE_RESTORE(node=node.short, invite=f"'{invite}'")
    fact = f"the vault {node.short} belongs to another restore of this cluster"
    return OTHER_RESTORE(fact, advice, nodes=[node])


def _too_few_nodes_reason(
    totals: Totals, layout: Layout, wanted: int, away: Sequence[Member], add_command: str
) -> Problem:
    """Return the reason and the advice for a cluster that has fewer storing nodes than `wanted` copies.

    Lowering the target is suggested only if no node is out or draining, since it could otherwise delete existing
    copies.
    """
    placed = len(layout.storing())
    folder = next((path for path, copies in totals.folder_copies.items() if copies == wanted), "")
    if totals.stored and layout.copies > placed:
        folder, wanted = "", layout.copies
    is_setting = not folder and wanted == layout.copies
    subject = folder or ("each chunk" if is_setting else "older versions and removed files")
    draining = [each.node for each in layout.members if each.is_node and each.state == "draining"]
    storing = "1 node stores" if placed == 1 else f"{placed} nodes store"
    besides = f", not counting {_names(draining)} (draining)" if draining else ""
    leaving = [each for each in layout.members if each.node in layout.possible_holders and not each.placed]
    if missed := [each for each in away if each.stores_chunks]:
        advice = replace_absent(missed, add_command)
    elif leaving or not placed:
        advice = add_instead_of([(each.role, each.capacity) for each in leaving], add_command)
    elif is_setting:
        advice = ADD_OR_FEWER(copies=placed)
    else:
        advice = ADD_OR_FEWER_IN(copies=placed)
    copies = "1 copy" if wanted == 1 else f"{wanted} copies"
    kind = kinds.FEW_NODES if is_setting else kinds.FEW_NODES_FOR_FOLDER
    return kind(
        f"too few nodes for {copies} of {'each file' if is_setting else 'some files'}",
        advice,
        UNDO_DRAIN(node=draining[0].short) if draining else "",
        details=f"{subject} should have {copies}, but only {storing} chunks{besides}",
    )


def _lagging_reasons(full: Collection[NodeId], behind: Collection[NodeId]) -> Iterator[Problem]:
    if full:
        fact = f"nodes that are not catching up with the cluster's log: {_names(full)}"
        yield kinds.LAGGING(fact, SEE_STATUS(), nodes=full)
    if witnesses := [node for node in behind if node not in full]:
        fact = f"the witness {_names(witnesses)} lags behind: if a full node fails, nothing can be stored"
        yield kinds.LAGGING(fact, SEE_STATUS(), nodes=witnesses)


def displayed_health(
    state: str, reasons: list[Problem], age_s: float, *, leaderless: Problem | None
) -> tuple[str, list[Problem]]:
    """Return the health state and reasons that a node displays, given the leader's last report of age `age_s`.

    `leaderless` explains why there is no leader, or is None if there is one. Without a leader nothing is repaired, so
    this reason comes first, and the advice in the report is dropped because it may no longer work. The same goes for a
    report that is outdated: it never counts as HEALTHY.
    """
    counted = f"as last counted, {age_s:.0f} s ago: "
    summary = counted + "; ".join(reason.summary for reason in reasons)
    details = counted + "; ".join(reason.statement for reason in reasons)
    nodes = [node for reason in reasons for node in as_finding(reason).nodes]
    known = [kinds.EARLIER(summary, details=details, nodes=nodes)] if reasons else []
    if leaderless:
        return _worse(state or AT_RISK, AT_RISK), [leaderless, *known]
    if not state:
        return DEGRADED, [kinds.COUNTING("copies are being counted: the leader has not reported yet")]
    if age_s >= OUTDATED_S:
        unknown = f"the state of the copies is unknown: the leader last counted them all {age_s:.0f} s ago"
        return _worse(state, DEGRADED), [kinds.COUNT_OUTDATED(unknown), *known]
    return state, reasons


def _worse(one: str, other: str) -> str:
    return max(one, other, key=STATES.index)


def _names(nodes: Collection[NodeId]) -> str:
    return some_names(node.short for node in nodes)


def _chunks(count: int) -> str:
    return "1 chunk has" if count == 1 else f"{count:,} chunks have"


@dataclass(frozen=True, slots=True)
class LatestSnapshot:
    """The vaults' newest restore point, and how much has changed since its snapshot was taken."""

    taken_ms: int = 0  # by the leader's clock; 0 if there is no snapshot
    newer: int = 0  # files stored or removed since the snapshot, and `deleted`
    files: int = 0  # files in the cluster now
    held_up: str = ""  # why chunks are not placed on vaults yet
    past_ms: int = 0  # arrival time of the oldest snapshot that vaults still have; 0 if none is recorded
    current: int = 0  # the number of the cluster's newest snapshot
    complete_on: Mapping[NodeId, int] = field(default_factory=dict)  # the newest complete snapshot of each vault
    chunks: frozenset[bytes] = frozenset()  # of all snapshots that the cluster keeps
    deleted: int = 0  # versions that were purged or have expired since the snapshot
    receipts: Mapping[NodeId, Receipt] = field(default_factory=dict)
    issuers: Sequence[NodeId] = ()  # the vaults whose receipts vouch for it
    is_intact: bool = True
    is_reachable: bool = True


def restorable(
    vaults: int, full_nodes: int, missing: int, sealed: LatestSnapshot, age: str = ""
) -> tuple[bool, str, str]:
    """Return whether the vaults alone could restore the cluster, a text that quotes their receipt, and its summary.

    A receipt is not enough, since a vault may have lost its data unnoticed: the audit must also find every referenced
    chunk on a vault. `missing` is the number of chunks that are on none, or -1 if the audit is incomplete. `age` is
    that of the restore point, in words.
    """
    if not vaults:
        nodes = {1: "the only full node", 2: "both full nodes"}.get(full_nodes, f"all {full_nodes} full nodes")
        files = "1 file" if sealed.files == 1 else f"all {sealed.files:,} files"
        lost = f": losing {nodes} would lose {files}" if sealed.files else ""
        return False, with_advice(f"no, there is no vault{lost}", ADD_VAULT()), ""
    if missing < 0:
        return False, "not known yet: copies are being counted", ""
    taken = datetime.datetime.fromtimestamp(sealed.taken_ms / 1000, datetime.UTC)
    as_of = f"as of {taken:%Y-%m-%d %H:%M} UTC"
    if sealed.issuers:
        as_of += f" ({age} ago, receipt from {_names(sealed.issuers)})"
    last = f"; the last restore point is {as_of}" if sealed.issuers and sealed.is_intact else ""
    if missing:
        why = f"; {sealed.held_up}" if sealed.held_up else ""
        return _not_restorable(f"{_counted(missing, 'chunk')} not on any reachable vault{last}", why)
    if not sealed.taken_ms:
        return _not_restorable("no vault has completed a restore point yet")
    if not sealed.is_reachable:
        return _not_restorable(f"no reachable vault has a restore point{last}")
    if not sealed.is_intact and not sealed.deleted:
        return _not_restorable(f"data is missing from the restore point {as_of}")
    later = f"; {_counted(sealed.newer, 'later change')} not included yet" if sealed.newer else ""
    oldest = datetime.datetime.fromtimestamp(sealed.past_ms / 1000, datetime.UTC)
    # `past_ms` is a time of arrival, so it is later than `taken_ms` while the newest snapshot is the only one.
    has_older = sealed.past_ms and sealed.past_ms // 60_000 < sealed.taken_ms // 60_000
    earlier = f"; older snapshots back to {oldest:%Y-%m-%d %H:%M} UTC" if has_older else ""
    what = "the remaining files" if sealed.deleted and not (sealed.issuers and sealed.is_intact) else "everything"
    return True, f"yes, {what} {as_of}{later}{earlier}", f"{what} {as_of}"


def _not_restorable(why: str, remarks: str = "") -> tuple[bool, str, str]:
    return False, f"no: {why}{remarks}", why


def _counted(count: int, what: str) -> str:
    return f"1 {what} is" if count == 1 else f"{count:,} {what}s are"
