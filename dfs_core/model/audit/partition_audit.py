"""Compare the expected copies of one partition with the actual ones, and advise which nodes fetch or delete which.

Each rule is one method of `_Auditor`. The advice to delete passes `check_releases`, which does not rely on the rules.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from dfs_core.model.audit.health import ExpectedCopies, Finding, MissingCopies, RepairAdvice
from dfs_core.model.audit.surplus_copies import GracePeriod
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import ranked
from dfs_core.model.ids import NodeId

_Held = Mapping[NodeId, Mapping[bytes, int]]


def audit_partition(
    expected: ExpectedCopies,
    layout: Layout,
    counting: Collection[NodeId],
    held: Mapping[NodeId, Mapping[bytes, int]],
    *,
    all_count: bool,
    without_space: Collection[NodeId] = (),
    of_snapshots: Collection[bytes] = (),
) -> tuple[Finding, RepairAdvice]:
    """Compare the expected copies of a partition with the copies that nodes actually hold.

    - `counting` are the nodes whose copies are counted.
    - `held` lists the chunks, with sizes, of each such node whose checksum differs from the expected one.
    - `all_count` is true if `counting` includes all storing nodes. A chunk without a copy is then lost.
    - `without_space` are the nodes that are full. Other nodes are advised to fetch the copies that these lack. If all
      vaults that should hold a chunk are full, so is another vault.
    - `of_snapshots` are the chunks of the catalog snapshots, which a vault fetches first.

    No copies are expected on an intermittent node that is offline.
    """
    auditor = _Auditor(layout, frozenset(counting), held, all_count, without_space, of_snapshots)
    for (address, size), places in zip(expected.chunks, expected.placed, strict=True):
        auditor.audit(auditor.locate(address, size, expected.copies.get(address, 0), places))
    finding, advice = auditor.finding, auditor.advice
    finding.surplus_unconfirmed = finding.surplus - sum(map(len, advice.to_release.values()))
    _note_orphans(finding, expected, held)
    check_releases(advice, expected, layout, counting, held)
    return finding, advice


@dataclass(slots=True)
class _Chunk:
    """A referenced chunk, and where its copies are."""

    address: bytes
    size: int
    number: int  # its own target number of copies, or 0 for the setting
    placed: Sequence[NodeId]  # its holders, without intermittent ones that are offline
    having: list[NodeId]  # the holders with a copy that counts
    elsewhere: list[NodeId]  # the other nodes with one
    copies: int


@dataclass(slots=True)
class _Auditor:
    layout: Layout
    counting: Collection[NodeId]
    held: _Held
    all_count: bool
    without_space: Collection[NodeId]
    of_snapshots: Collection[bytes]
    finding: Finding = field(default_factory=Finding)
    advice: RepairAdvice = field(default_factory=RepairAdvice)
    _away: frozenset[NodeId] = field(init=False)
    _listed_by: dict[bytes, list[NodeId]] = field(default_factory=dict)  # the nodes in `held` that have each chunk

    def __post_init__(self) -> None:
        self._away = self.layout.intermittent.difference(self.counting)
        for node in sorted(self.held):
            for address in self.held[node]:
                self._listed_by.setdefault(address, []).append(node)

    def locate(self, address: bytes, size: int, number: int, places: Sequence[NodeId]) -> _Chunk:
        held = self.held
        placed = [node for node in places if node not in self._away] if self._away else places
        having = [node for node in placed if node in self.counting and (node not in held or address in held[node])]
        elsewhere = [node for node in self._listed_by.get(address, ()) if node not in placed]
        return _Chunk(address, size, number, placed, having, elsewhere, len(having) + len(elsewhere))

    def audit(self, chunk: _Chunk) -> None:
        self._count(chunk)
        if self.layout.vaults and self.layout.vaults.isdisjoint((*chunk.having, *chunk.elsewhere)):
            self.finding.off_vaults += 1
            self._fetch_to_another_vault(chunk)
        if chunk.copies == 0:
            self._count_without_copy()
            self._fetch_from_hold(chunk)
        elif len(chunk.having) < len(chunk.placed):
            self._fetch_missing_copies(chunk)
        else:
            self._release_surplus(chunk)

    # -- counting

    def _count(self, chunk: _Chunk) -> None:
        finding = self.finding
        finding.chunks += 1
        finding.chunk_bytes += chunk.size
        finding.by_copies[chunk.copies] = finding.by_copies.get(chunk.copies, 0) + 1
        finding.surplus += len(chunk.elsewhere)
        finding.count_on_vaults(self.layout.vaults.intersection(chunk.having), chunk.size)
        wanted = chunk.number or self.layout.copies
        if chunk.copies < wanted:
            shortfall = chunk.copies, wanted
            finding.by_shortfall[shortfall] = finding.by_shortfall.get(shortfall, 0) + 1
            finding.under_chunks += 1
            finding.under_bytes += chunk.size
            finding.under_replicated[chunk.address] = chunk.copies

    def _count_without_copy(self) -> None:
        if self.all_count:
            self.finding.lost += 1
        else:
            self.finding.absent += 1

    # -- fetching

    def _fetch(self, chunk: _Chunk, priority: int, nodes: Sequence[NodeId]) -> None:
        for node in nodes:
            own = self._priority_on_vault(chunk, priority) if node in self.layout.vaults else priority
            self.advice.to_fetch.setdefault(node, []).append((chunk.address, own))

    def _priority_on_vault(self, chunk: _Chunk, priority: int) -> int:
        """Put the snapshots ahead of the files, because no file on a vault can be found without the catalog.

        The priority stays on its side of the target number of copies, so the chunk stays with its worker, and with the
        pause and the hours of that worker.
        """
        target = self.layout.target_copies()
        if chunk.address in self.of_snapshots:
            return 0 if priority < target else target
        return priority if priority < target else priority + 1

    def _others(self, chunk: _Chunk, number: int = 0) -> list[NodeId]:
        """Return the counted nodes that are not holders of `chunk`, in placement order."""
        in_order = ranked(chunk.address, self.layout, number)
        return [node for node in in_order if node in self.counting and node not in chunk.placed]

    def _with_space(self, nodes: Sequence[NodeId]) -> list[NodeId]:
        return [node for node in nodes if node not in self.without_space]

    def _fetch_to_another_vault(self, chunk: _Chunk) -> None:
        """If no vault has `chunk` because those that should are full, have the next vault with space fetch it."""
        vaults = self.layout.vaults
        if not self.without_space or not self.layout.vault_copies or not chunk.copies:
            return
        if not vaults.intersection(chunk.placed).issubset(self.without_space):
            return
        counted = [node for node in ranked(chunk.address, self.layout) if node in vaults and node in self.counting]
        self._fetch(chunk, chunk.copies, self._with_space(counted)[:1])

    def _fetch_from_hold(self, chunk: _Chunk) -> None:
        """Have a chunk fetched of which no copy counts, since a vault's deletion hold may have it.

        That is so after an earlier catalog was restored. Held chunks are in no inventory, so only a fetch finds them.
        If the holders are full, another node stands in, or else every vault: taking back a held chunk needs no space.
        """
        vaults = self.layout.vaults
        if vaults.isdisjoint(self.counting):
            return
        takers = [node for node in chunk.placed if node in self.counting]
        if takers and not self._with_space(takers):
            others = self._others(chunk)
            takers += self._with_space(others)[:1] or [node for node in others if node in vaults]
        self._fetch(chunk, 0, takers)

    def _fetch_missing_copies(self, chunk: _Chunk) -> None:
        """Have each counted holder without a copy fetch one, and other nodes stand in for those that are full."""
        priority = _repair_priority(chunk.copies, chunk.number, self.layout)
        lacking = [node for node in chunk.placed if node in self.held and node not in chunk.having]
        full = [node for node in lacking if node in self.without_space and node not in self.layout.intermittent]
        if full:
            replaced, stand_ins = self._stand_ins(chunk, full)
            self._fetch(chunk, priority, replaced)  # they fetch once they have space, but no repair waits for that
            lacking = [*(node for node in lacking if node not in replaced), *stand_ins]
        self._fetch(chunk, priority, lacking)
        for node in lacking:
            lack = self.finding.missing_on.setdefault(node, MissingCopies())
            lack.copies += 1
            lack.chunk_bytes += chunk.size

    def _stand_ins(self, chunk: _Chunk, full: Sequence[NodeId]) -> tuple[list[NodeId], list[NodeId]]:
        """Choose nodes to hold `chunk` in place of its `full` holders, as an upload does.

        Returns the holders for which no repair needs to wait, and the nodes that should fetch a copy.
        """
        vaults = self.layout.vaults
        others = [node for node in self._others(chunk, chunk.number) if node not in self.layout.intermittent]
        standing_in = [node for node in chunk.elsewhere if node in others]
        able = [node for node in self._with_space(others) if node not in chunk.elsewhere]
        chosen = able[: max(0, len(full) - len(standing_in))]
        if len(standing_in) < len(chunk.elsewhere):
            return [], chosen  # a draining node gives up its copy only to the proper holders
        on_a_vault = not vaults.isdisjoint((*chunk.having, *standing_in, *chosen))
        replaceable = [node for node in full if on_a_vault or node not in vaults]
        return replaceable[: len(standing_in) + len(chosen)], chosen

    # -- deleting

    def _release_surplus(self, chunk: _Chunk) -> None:
        """Release the other copies of a chunk that all its holders have, unless there are too few holders."""
        if chunk.elsewhere and len(chunk.placed) >= self.layout.target_copies(chunk.number):
            for node in chunk.elsewhere:
                self.advice.to_release.setdefault(node, []).append((chunk.address, chunk.number))


def check_releases(
    advice: RepairAdvice, expected: ExpectedCopies, layout: Layout, counting: Collection[NodeId], held: _Held
) -> None:
    """Raise AssertionError unless each chunk keeps its target number of counted copies after all advised deletions."""
    releasing: dict[bytes, set[NodeId]] = {}
    for node, chunks in advice.to_release.items():
        for address, _ in chunks:
            releasing.setdefault(address, set()).add(node)
    if not releasing:
        return
    places = {address: placed for (address, _), placed in zip(expected.chunks, expected.placed, strict=True)}
    for address, nodes in releasing.items():
        keeping = [node for node in places.get(address, ()) if node in counting and node not in nodes]
        copies = sum(node not in held or address in held[node] for node in keeping)
        if copies < max(1, layout.target_copies(expected.copies.get(address, 0))):
            raise AssertionError(f"the audit would leave only {copies} copies of chunk {address.hex()}")


def keep_surplus(finding: Finding, advice: RepairAdvice, grace: GracePeriod, while_offline: Layout) -> None:
    """Take the copies that are in their grace period out of `advice`, and count them in `finding`."""
    for node, chunks in list(advice.to_release.items()):
        released = advice.to_release[node] = [each for each in chunks if not grace.keeps(node, *each, while_offline)]
        finding.surplus_kept += len(chunks) - len(released)
        if not released:
            del advice.to_release[node]


def _repair_priority(copies: int, number: int, layout: Layout) -> int:
    """Return the priority of a missing copy in the repair queue. Lower values are repaired first.

    The priority is normally `copies`, the number of existing copies, and nodes treat values below the cluster's setting
    as urgent (`replication/workers/resync.py`). If the chunk has its own target `number` (0 if not), the value is
    adjusted so that it is urgent exactly when the chunk is below that target.
    """
    usual = layout.target_copies()
    if not number:
        return copies
    return min(copies, usual - 1) if copies < layout.target_copies(number) else max(copies, usual)


def _note_orphans(finding: Finding, expected: ExpectedCopies, held: _Held) -> None:
    referenced = {address for address, _ in expected.chunks} if held else set()
    for node in sorted(held):
        for address, size in held[node].items():
            if address not in referenced:
                finding.orphans[address] = size
                finding.orphans_on[node] = finding.orphans_on.get(node, 0) + 1
    finding.orphan_chunks, finding.orphan_bytes = len(finding.orphans), sum(finding.orphans.values())
