"""Simulate two full voters and a witness under random faults, and then lose one full voter permanently.

The other full voter and the witness must continue with every acknowledged command. As in a real witness,
`dfs_core.model.consensus.raft_witness` decides which entries may be discarded. Each rule in `RULES` can be disabled to
show that it is needed.
"""

from contextlib import suppress
from dataclasses import replace
from random import Random

from dfs_core.errors import InvalidInput, NotLeader
from dfs_core.model.consensus.raft import Raft
from dfs_core.model.consensus.raft_types import RaftMessage, Ready, Role, SnapshotPlace, SnapshotWanted
from dfs_core.model.consensus.raft_witness import WitnessCompaction, committed_here, shared_position
from tests.soak.simulation.raft_cluster import SETTINGS, Disk, RaftCluster, RaftViolation, SimNode, node_id

WITNESS = node_id(3)
KEEPS_BYTES = "it acknowledges an entry only with all of its bytes"
KEEPS_ENTRIES = "it discards only entries that every full voter has"
ONLY_COMMITTED = "only committed entries of a leader count"
BEGINS_LATER = "if it lacks compacted entries, it restarts at the start of the leader's log"
TRANSFERS_LEADERSHIP = "it transfers leadership to a full node"
RULES = (KEEPS_BYTES, KEEPS_ENTRIES, ONLY_COMMITTED, BEGINS_LATER, TRANSFERS_LEADERSHIP)
RECOVER_WITHIN_S = 20.0
UNLIMITED = 10**9


class TermsOnly(Disk):
    """The disk of a faulty witness that stores only the index, term and kind of each entry, not its data."""

    def write(self, ready: Ready) -> None:
        super().write(replace(ready, entries=tuple(type(one)(one.index, one.term, one.kind) for one in ready.entries)))


class WitnessCluster(RaftCluster):
    """A Raft cluster in which nodes 1 and 2 are full nodes and node 3 is a witness."""

    def __init__(self, random: Random, without: str = "", entries_max: int = UNLIMITED) -> None:
        """`without` is the rule to disable, if any. `entries_max` is the capacity of the witness's log."""
        self.without, self.entries_max = without, entries_max
        super().__init__(random, voters=3, pipelined=random.random() < 0.5)

    @property
    def full(self) -> list[SimNode]:
        return [node for node in self.nodes.values() if node.id != WITNESS]

    def start(self, node: SimNode) -> None:
        if node.id == WITNESS and self.without == KEEPS_BYTES and not isinstance(node.disk, TermsOnly):
            node.disk = TermsOnly()
        if node.id == WITNESS:
            self.compaction = WitnessCompaction()
        settings = self._settings
        delay_s = 1.5 * SETTINGS.election_timeout_s_max
        self._settings = replace(settings, election_delay_s=delay_s) if node.id == WITNESS else settings
        super().start(node)
        self._settings = settings

    def accepted_part(self, receiver: SimNode, raft: Raft, message: RaftMessage) -> RaftMessage:
        """Strip the entries from a message to a witness whose log is full. The witness still votes."""
        is_full = receiver.id == WITNESS and raft.last_index - raft.first_index >= self.entries_max
        return raft.without_entries(message) if is_full else message

    def maintain_witness(self) -> None:
        witness = self.nodes[WITNESS]
        if witness.raft is None:
            return
        if witness in self.leaders() and self.without != TRANSFERS_LEADERSHIP:
            with suppress(NotLeader, InvalidInput):
                self.act(witness, lambda raft, now: raft.transfer_leadership(None, now))
        self.query_leader(witness, None)

    def query_leader(self, witness: SimNode, wanted: SnapshotWanted | None) -> None:
        """Query the leader for the entries that all full voters have, then compact or restart the witness's log.

        The request and the response are delayed and may be lost.
        """
        leader = self.nodes.get(self.core(witness).leader or b"", witness)
        if leader is witness:
            return

        def on_request(raft: Raft) -> None:
            if raft.role is not Role.LEADER or self.conditions.cut & {(WITNESS, leader.id), (leader.id, WITNESS)}:
                return
            position = shared_position(
                raft, {one.id for one in self.full}, b"" if self.without == BEGINS_LATER else WITNESS
            )
            committed = raft.durable_index if self.without == ONLY_COMMITTED else committed_here(raft)
            self.at(
                self._travel_s(), self.unless_restarted(witness, lambda raft: on_response(raft, position, committed))
            )

        def on_response(raft: Raft, position: SnapshotPlace | None, committed: int) -> None:
            if wanted is not None and position is not None and position.index >= wanted.index:
                raft.install_snapshot(position, self.clock(witness))
                return
            self.compaction.record(leader.id, committed)
            last = self.compaction.last(raft.possible_voters() - {WITNESS}, position.index if position else 0)
            self.checkpoint(witness)
            self.compact(witness, 0 if self.without == KEEPS_ENTRIES else max(0, witness.disk.applied - last))

        self.at(self._travel_s(), self.unless_restarted(leader, on_request))

    def _travel_s(self) -> float:
        return self.random.uniform(self.conditions.delay_s_min, self.conditions.delay_s_max)

    def _fetch_page(self, node: SimNode, wanted: SnapshotWanted, position: SnapshotPlace | None, pages: int) -> None:
        if WITNESS in (node.id, wanted.source):  # a witness neither needs nor has a catalog
            node.fetching = False
            if node.id == WITNESS:
                self.query_leader(node, wanted)
            return
        super()._fetch_page(node, wanted, position, pages)


class WitnessChaos:
    """One randomized run of a `WitnessCluster`, determined by its seed."""

    def __init__(self, seed: int, without: str = "") -> None:
        self.random = Random(seed)
        self.cluster = WitnessCluster(self.random, without, 20 if seed % 4 == 0 else UNLIMITED)
        self.proposed = 0

    def run(self) -> int:
        """Run the simulation and return the number of acknowledged commands.

        Raises RaftViolation if one of them is lost, or if the surviving nodes make no progress.
        """
        cluster, rng = self.cluster, self.random
        actions = [self.propose] * 6
        actions += [self.crash, self.partition, self.cluster.heal, self.start_one, self.start_one, self.compact]
        for _ in range(150):
            cluster.run_for(rng.uniform(0, 0.15))
            rng.choice(actions)()
            cluster.maintain_witness()
        self.lose_one()
        return len(cluster.checks.acknowledged)

    def lose_one(self) -> None:
        cluster = self.cluster
        lost, survivor = self.random.sample(cluster.full, 2)
        cluster.crash(lost)
        cluster.heal()
        cluster.start(survivor)
        witness = cluster.nodes[WITNESS]
        cluster.start(witness)
        if max(survivor.disk.last_index, witness.disk.last_index) - witness.disk.cut > cluster.entries_max // 2:
            # This exceeds what a full node keeps of its log. A real witness has space for far more than that.
            cluster.entries_max = UNLIMITED
        before = len(cluster.checks.acknowledged)

        def makes_progress() -> bool:
            cluster.maintain_witness()
            if survivor in cluster.leaders() and cluster.core(survivor).term not in survivor.proposals.values():
                self.propose()  # proposals of older terms may never finish
            return len(cluster.checks.acknowledged) > before

        for _ in range(int(RECOVER_WITHIN_S / 0.1)):
            cluster.run_for(0.1)
            if makes_progress():
                cluster.checks.check_survival(survivor.applied)
                return
        raise RaftViolation(f"without node {lost.id[0]}, nothing can be stored")

    def propose(self) -> None:
        for node in [each for each in self.cluster.leaders() if each.id != WITNESS]:
            for _ in range(self.random.choice([1, 1, 5])):
                self.proposed += 1
                with suppress(NotLeader):
                    self.cluster.propose(node, b"%d" % self.proposed + b"." * self.random.choice([0, 50]))

    def crash(self) -> None:
        node = self.random.choice(list(self.cluster.nodes.values()))
        self.cluster.crash(node, self.random.randint(0, len(node.writes)))

    def start_one(self) -> None:
        if down := [node for node in self.cluster.nodes.values() if node.raft is None]:
            self.cluster.start(self.random.choice(down))

    def partition(self) -> None:
        self.cluster.heal()
        self.cluster.isolate(self.random.choice(list(self.cluster.nodes.values())))

    def compact(self) -> None:
        """Compact the log of a random full node, so that a lagging node needs a snapshot."""
        node = self.random.choice(self.cluster.full)
        if node.raft is not None:
            self.cluster.checkpoint(node)
            self.cluster.compact(node, self.random.choice([0, 3]))
