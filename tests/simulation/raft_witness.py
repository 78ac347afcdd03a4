"""Two full voters and a witness under random faults, until the disk of one full voter is lost for ever.

Then the other one and the witness must go on, with every acknowledged command. `dfs_core.model.raft_witness` decides
what the witness may forget, as in a real one. Each rule can be left out, to see what it is for.
"""

from contextlib import suppress
from dataclasses import replace
from random import Random

from dfs_core.errors import InvalidInput, NotLeader
from dfs_core.model.raft import Raft
from dfs_core.model.raft_types import RaftMessage, Ready, Role, SnapshotPlace, SnapshotWanted
from dfs_core.model.raft_witness import WitnessCompaction, committed_here, shared_position
from tests.simulation.raft_cluster import SETTINGS, Disk, RaftCluster, RaftViolation, SimNode, node_id

WITNESS = node_id(3)
KEEPS_BYTES = "it acknowledges an entry only with all of its bytes"
KEEPS_ENTRIES = "it forgets only what every full voter has"
ONLY_COMMITTED = "only committed entries of a leader count"
BEGINS_LATER = "without entries that no leader has, it begins where the leader's log does"
HANDS_OVER = "it hands the leadership over"
RULES = (KEEPS_BYTES, KEEPS_ENTRIES, ONLY_COMMITTED, BEGINS_LATER, HANDS_OVER)
CALM_S = 20.0
ROOMY = 10**9


class TermsOnly(Disk):
    """The disk of a witness that keeps index and term of its entries."""

    def write(self, ready: Ready) -> None:
        super().write(replace(ready, entries=tuple(type(one)(one.index, one.term, one.kind) for one in ready.entries)))


class WitnessCluster(RaftCluster):
    """Nodes 1 and 2 are full, node 3 is the witness. `without`: the rule that it breaks."""

    def __init__(self, random: Random, without: str = "", entries_max: int = ROOMY) -> None:
        """`entries_max`: more than this has no room in the log of the witness."""
        self.without, self.entries_max = without, entries_max
        super().__init__(random, voters=3, pipelined=random.random() < 0.5)

    @property
    def full(self) -> list[SimNode]:
        return [node for node in self.nodes.values() if node.id != WITNESS]

    def start(self, node: SimNode) -> None:
        if node.id == WITNESS and self.without == KEEPS_BYTES and not isinstance(node.disk, TermsOnly):
            node.disk = TermsOnly()
        if node.id == WITNESS:
            self.forgetting = WitnessCompaction()
        settings = self._settings
        delay_s = 1.5 * SETTINGS.election_timeout_s_max
        self._settings = replace(settings, election_delay_s=delay_s) if node.id == WITNESS else settings
        super().start(node)
        self._settings = settings

    def taken(self, receiver: SimNode, raft: Raft, message: RaftMessage) -> RaftMessage:
        """A full witness takes no entries, and goes on to vote."""
        is_full = receiver.id == WITNESS and raft.last_index - raft.first_index >= self.entries_max
        return raft.without_entries(message) if is_full else message

    def look_after(self) -> None:
        witness = self.nodes[WITNESS]
        if witness.raft is None:
            return
        if witness in self.leaders() and self.without != HANDS_OVER:
            with suppress(NotLeader, InvalidInput):
                self.act(witness, lambda raft, now: raft.transfer_leadership(None, now))
        self.ask(witness, None)

    def ask(self, witness: SimNode, wanted: SnapshotWanted | None) -> None:
        """Ask the leader which entries all have. Question and answer take their time, and may be lost."""
        leader = self.nodes.get(self.core(witness).leader or b"", witness)
        if leader is witness:
            return

        def answer(raft: Raft) -> None:
            if raft.role is not Role.LEADER or self.weather.cut & {(WITNESS, leader.id), (leader.id, WITNESS)}:
                return
            place = shared_position(
                raft, {one.id for one in self.full}, b"" if self.without == BEGINS_LATER else WITNESS
            )
            committed = raft.durable_index if self.without == ONLY_COMMITTED else committed_here(raft)
            self.at(self._travel_s(), self.in_this_life(witness, lambda own: told(own, place, committed)))

        def told(own: Raft, place: SnapshotPlace | None, committed: int) -> None:
            if wanted is not None and place is not None and place.index >= wanted.index:
                own.install_snapshot(place, self.clock(witness))
                return
            self.forgetting.record(leader.id, committed)
            last = self.forgetting.last(own.possible_voters() - {WITNESS}, place.index if place else 0)
            self.checkpoint(witness)
            self.compact(witness, 0 if self.without == KEEPS_ENTRIES else max(0, witness.disk.applied - last))

        self.at(self._travel_s(), self.in_this_life(leader, answer))

    def _travel_s(self) -> float:
        return self.random.uniform(self.weather.delay_s_min, self.weather.delay_s_max)

    def _fetch_page(self, node: SimNode, wanted: SnapshotWanted, place: SnapshotPlace | None, pages: int) -> None:
        if WITNESS in (node.id, wanted.source):  # neither needs nor has a catalog
            node.fetching = False
            if node.id == WITNESS:
                self.ask(node, wanted)
            return
        super()._fetch_page(node, wanted, place, pages)


class WitnessChaos:
    """One seed's history."""

    def __init__(self, seed: int, without: str = "") -> None:
        self.random = Random(seed)
        self.cluster = WitnessCluster(self.random, without, 20 if seed % 4 == 0 else ROOMY)
        self.proposed = 0

    def run(self) -> int:
        """Returns how many commands were acknowledged. RaftViolation: one is lost, or the survivors cannot go on."""
        cluster, dice = self.cluster, self.random
        actions = [self.propose] * 6
        actions += [self.crash, self.part, self.cluster.heal, self.start_one, self.start_one, self.trim]
        for _ in range(150):
            cluster.run_for(dice.uniform(0, 0.15))
            dice.choice(actions)()
            cluster.look_after()
        self.lose_one()
        return len(cluster.checks.acknowledged)

    def lose_one(self) -> None:
        cluster = self.cluster
        gone, stays = self.random.sample(cluster.full, 2)
        cluster.crash(gone)
        cluster.heal()
        cluster.start(stays)
        witness = cluster.nodes[WITNESS]
        cluster.start(witness)
        if max(stays.disk.last_index, witness.disk.last_index) - witness.disk.cut > cluster.entries_max // 2:
            # More than a full node keeps of its log, which is far less than a real witness has room for.
            cluster.entries_max = ROOMY
        before = len(cluster.checks.acknowledged)

        def goes_on() -> bool:
            cluster.look_after()
            if stays in cluster.leaders() and cluster.core(stays).term not in stays.proposals.values():
                self.propose()  # those of lost terms may wait for ever
            return len(cluster.checks.acknowledged) > before

        for _ in range(int(CALM_S / 0.1)):
            cluster.run_for(0.1)
            if goes_on():
                cluster.checks.check_survival(stays.applied)
                return
        raise RaftViolation(f"without node {gone.id[0]}, nothing can be stored")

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

    def part(self) -> None:
        self.cluster.heal()
        self.cluster.isolate(self.random.choice(list(self.cluster.nodes.values())))

    def trim(self) -> None:
        """A full node cuts off its log, so that who lags needs a snapshot."""
        node = self.random.choice(self.cluster.full)
        if node.raft is not None:
            self.cluster.checkpoint(node)
            self.cluster.compact(node, self.random.choice([0, 3]))
